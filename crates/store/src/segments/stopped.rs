//! Reads a log that no process has open, on both sides of any damage. It changes nothing.

use std::ops::Range;

use super::super::StoreError;
use super::super::disk::Disk;
use super::recovery::{Found, look};
use plimsoll_core::encoding::Decode;
use plimsoll_core::id::StorageId;

/// A log as stretches of sound entries, numbered from 0, with a gap between any two.
pub struct StoppedLog(Found);

impl StoppedLog {
    pub fn of(disk: &dyn Disk, storage: StorageId) -> Result<Self, StoreError> {
        look(disk, storage, &mut |_, _| {}).map(Self)
    }

    /// Fails if there is damage, unless the `needed` entries lie in the last stretch.
    pub fn check(&self, needed: Option<&Range<u64>>) -> Result<(), StoreError> {
        self.0.check(needed)
    }

    /// The number of the last stretch, which is 0 in a sound log.
    pub fn last_stretch(&self) -> usize {
        self.0.before_damage.len()
    }

    /// The numbers of the entries in the last stretch.
    pub fn numbers(&self) -> Range<u64> {
        self.0.numbers()
    }

    /// Shows the entries of a stretch with their numbers.
    pub fn read<E: Decode<()>>(&self, stretch: usize, visit: &mut dyn FnMut(u64, E)) -> Result<(), StoreError> {
        let segments = self.0.before_damage.get(stretch).unwrap_or(&self.0.segments);
        segments.iter().try_for_each(|segment| {
            segment.read(segment.first(), usize::MAX, &mut |number, bytes| {
                segment.decode(number, bytes).map(|entry| visit(number, entry))
            })
        })
    }
}
