//! The file `held`: up to which record of each group a replica has promised to keep its results.
//!
//! After a power cut the journal cannot tell a lost result from one that it never had. This file
//! can, because it is synced before the replica tells anybody of a bound. Each group has a slot
//! with a timestamp and its XXH3, little-endian. No slot crosses a sector.

use std::collections::BTreeMap;
use std::io;

use xxhash_rust::xxh3::xxh3_64;

use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::maps::IntoMap;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;

const NAME: &str = "held";
const SLOT_BYTES: usize = 32;
/// A mark names a group in one byte.
const FILE_BYTES_MAX: u64 = 256 * SLOT_BYTES as u64;

/// What a replica has stored of its result bound in one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum StoredBound {
    /// It has never held a result there.
    #[default]
    None,
    Upto(Timestamp),
    Damaged,
}

impl StoredBound {
    pub(crate) fn known(self) -> Option<Timestamp> {
        match self {
            Self::Upto(bound) => Some(bound),
            Self::None | Self::Damaged => None,
        }
    }
}

fn slot_of(bound: Timestamp) -> Vec<u8> {
    let mut slot = [&bound.hlc.bits().to_le_bytes()[..], &bound.node.number().to_le_bytes()].concat();
    slot.extend(xxh3_64(&slot).to_le_bytes());
    slot.resize(SLOT_BYTES, 0);
    slot
}

fn bound_in(slot: &[u8]) -> Option<Timestamp> {
    let (hlc, rest) = slot.split_first_chunk()?;
    let bound = Timestamp {
        hlc: Hlc::from_bits(u64::from_le_bytes(*hlc)),
        node: NodeId::new(u32::from_le_bytes(*rest.first_chunk()?)),
    };
    (slot_of(bound) == slot).then_some(bound)
}

pub(super) fn load(disk: &dyn Disk) -> Result<BTreeMap<GroupId, StoredBound>, StoreError> {
    let read = || {
        if !disk.names()?.iter().any(|name| name == NAME) {
            return Ok(Vec::new());
        }
        // The last process may have been killed between its write and its sync.
        let file = disk.open(NAME)?;
        file.sync().and_then(|()| disk.sync())?;
        let mut bytes = vec![0; file.len()?.min(FILE_BYTES_MAX) as usize];
        file.read(0, &mut bytes).map(|()| bytes)
    };
    let bytes = read().map_err(|error| StoreError::of_medium(disk, NAME, "read", error))?;
    let slots = (0..).map(GroupId::new).zip(bytes.chunks(SLOT_BYTES));
    let written = slots.filter(|(_, slot)| slot.iter().any(|byte| *byte != 0));
    let parsed = written.map(|(group, slot)| (group, bound_in(slot).map_or(StoredBound::Damaged, StoredBound::Upto)));
    Ok(parsed.into_map())
}

/// Makes these bounds durable, and the name of the file if it `may_be_new`.
pub(super) fn store(disk: &dyn Disk, bounds: &[(GroupId, Timestamp)], may_be_new: bool) -> io::Result<()> {
    let file = disk.open(NAME)?;
    for (group, bound) in bounds {
        file.write(u64::from(group.number()) * SLOT_BYTES as u64, &slot_of(*bound))?;
    }
    file.sync()?;
    if may_be_new { disk.sync() } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::Journal;
    use super::*;
    use crate::testing::at;
    use plimsoll_store::disk::{Crash, SimulatedDisk};

    const GROUP: GroupId = GroupId::new(2);

    fn open(disk: &SimulatedDisk) -> Journal {
        Journal::open(Arc::new(disk.clone()), Hlc::ZERO).unwrap()
    }

    fn hold(journal: &Journal, time: u64) -> bool {
        journal.adopt([(at(time), "result".into())]);
        journal.keep(&[(GROUP, at(time)..=at(time))])
    }

    #[test]
    fn after_a_power_cut_at_any_step_a_bound_that_was_told_has_its_results() {
        for operation in 1..40 {
            let disk = SimulatedDisk::new(operation);
            let journal = open(&disk);
            disk.crash_at(disk.operations() + operation);
            for time in 1..=3 {
                hold(&journal, time);
                (time == 2).then(|| journal.seal());
            }
            let (told, reopened) = (journal.stored_bound(GROUP), open(&disk.crash(Crash::LoseAll)));
            let found = reopened.stored_bound(GROUP).known();
            assert!(found >= told.known() && (operation < 39 || found == Some(at(3))));
            assert!((1..=3).all(|time| Some(at(time)) > found || reopened.has(at(time))));
        }
    }

    #[test]
    fn a_result_that_met_a_full_disk_is_written_before_its_bound() {
        let disk = SimulatedDisk::new(1);
        let journal = open(&disk);
        disk.set_capacity(Some(0));
        assert!(!hold(&journal, 1) && journal.stored_bound(GROUP) == StoredBound::None);
        disk.set_capacity(None);
        assert!(hold(&journal, 1) && open(&disk.crash(Crash::LoseAll)).has(at(1)));
    }

    #[test]
    fn a_flipped_bit_is_not_taken_for_a_lower_bound() {
        let disk = SimulatedDisk::new(1);
        assert!(hold(&open(&disk), 7) && disk.flip(NAME, 2 * SLOT_BYTES as u64, 0));
        let found = [GroupId::FIRST, GROUP].map(|group| open(&disk).stored_bound(group));
        assert_eq!(found, [StoredBound::None, StoredBound::Damaged]);
    }
}
