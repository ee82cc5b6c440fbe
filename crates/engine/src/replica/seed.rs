//! The mark of a folder whose versions were copied from another database, and that has no log yet.
//!
//! The replica continues from these versions as if they had come as a snapshot. Its log must say
//! so, and its clock must begin above them. The mark stays until both are durable. Tests:
//! `tests/deploys/rebuild.rs`.

use std::collections::BTreeMap;

use super::identity::{load_sealed, save_sealed};
use super::log::ReplicaLog;
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::GroupId;
use plimsoll_core::time::Hlc;
use plimsoll_protocol::{LogEntry, Recovered};
use plimsoll_store::disk::Disk;
use plimsoll_store::{Log, StoreError};

const FILE: (&str, [u8; 8]) = (Seed::NAME, *b"seeded01");

/// How far the copied versions of each group reach.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Seed(pub BTreeMap<GroupId, Hlc>);

impl Seed {
    /// The name of the file.
    pub const NAME: &'static str = "seeded";

    /// Marks the folder on `disk`, durably.
    ///
    /// # Errors
    ///
    /// The medium fails.
    pub fn save(&self, disk: &dyn Disk) -> Result<(), StoreError> {
        save_sealed(disk, FILE, self)
    }

    /// If the folder on `disk` has the mark, begins its log and removes the mark.
    ///
    /// # Errors
    ///
    /// The medium fails, or the mark is damaged. The call can be repeated.
    pub fn sow<L: Log<Entry = LogEntry, Error = StoreError>>(
        disk: &dyn Disk,
        log: &mut ReplicaLog<L>,
        recovered: &mut Recovered,
    ) -> Result<(), StoreError> {
        let Some(Self(bounds)) = load_sealed(disk, FILE, "it does not say how far the data reaches", Some)? else {
            return Ok(());
        };
        let covered = bounds
            .iter()
            .map(|(&group, &bound)| LogEntry::Covered { bound }.of(group));
        let ceiling = LogEntry::Ceiling(bounds.values().copied().max().unwrap_or_default());
        let entries: Vec<LogEntry> = covered.chain([ceiling]).collect();
        log.append(entries.clone())?;
        log.sync()?;
        entries.into_iter().for_each(|entry| recovered.add(entry));
        let removed = disk.remove(Self::NAME).and_then(|()| disk.sync());
        removed.map_err(|error| StoreError::of_medium(disk, Self::NAME, "remove", error))
    }
}
