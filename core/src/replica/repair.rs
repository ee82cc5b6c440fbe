//! What can be done for a replica whose stores are damaged.
//!
//! A node may only continue as the same member if it still has everything that it has acknowledged,
//! promised and voted, because other nodes rely on it. Only versions can be restored, from a log
//! that is whole. If anything else is damaged, the node has lost something that a majority may have
//! been counted with. Such a node comes back as a new one, which its peers fill, and never speaks
//! for the old one. See `docs/internals/storage.md#corruption`. Tests: `tests/store/repair.rs`.

use std::ops::ControlFlow;
use std::sync::Arc;

use super::identity::Identity;
use super::log::ReplicaLog;
use super::state::DiskState;
use crate::protocol::LogEntry;
use crate::store::disk::Disk;
use crate::store::segments::{SegmentLog, SegmentOptions};
use crate::store::{History, StoreError};

/// The result of a check of a replica's stores.
#[derive(Clone, Debug)]
pub enum Repair {
    /// Nothing is damaged.
    Sound,
    /// The versions were damaged and are deleted. The log is whole: the node continues as the same
    /// member, and evaluates everything in the log again.
    Dropped(StoreError),
    /// The node has lost something that it has acknowledged or voted with. Nothing was deleted.
    /// Start a node with a new number in an empty folder, and change the members so that it
    /// replaces this one: see [`Change::Replace`](crate::protocol::Change::Replace).
    Replace(StoreError),
}

/// Checks everything in the stores on `disk`, and repairs what can be repaired. No node may have
/// them open.
///
/// `groups` are the disks with the versions of its groups, if it has any. If any versions are
/// deleted, all are: a group needs the contributions of the others once more.
///
/// *Cost*: reads every byte that is in use.
///
/// # Errors
///
/// The medium fails, or the stores are of a later format.
pub fn repair(
    disk: &Arc<dyn Disk>,
    groups: &[Arc<dyn Disk>],
    segments: SegmentOptions,
    cache_bytes: usize,
) -> Result<Repair, StoreError> {
    let lost = |error| match error {
        StoreError::Damaged { .. } => Ok(Repair::Replace(error)),
        error => Err(error),
    };
    let identity = match Identity::load(&**disk) {
        Ok(Some(identity)) => identity,
        Ok(None) => return Ok(Repair::Sound),
        Err(error) => return lost(error),
    };
    let opened = SegmentLog::<LogEntry>::open(Arc::clone(disk), identity.storage, segments, &mut |_, _| {});
    let replayed = opened.and_then(|(log, _)| ReplicaLog::open(log, usize::MAX, &mut |_| {}));
    let recovered = match replayed {
        Ok((_, recovered)) => recovered,
        Err(error) => return lost(error),
    };
    let all = || groups.iter().chain([disk]);
    match all().try_for_each(|disk| verify_versions(disk, cache_bytes).map_err(|error| (disk, error))) {
        Ok(()) => Ok(Repair::Sound),
        Err((damaged, error @ StoreError::Damaged { .. })) if recovered.is_whole() => {
            // The damaged ones go last, so that a repair that was interrupted is done again.
            let others = all().filter(|disk| !Arc::ptr_eq(disk, damaged));
            others
                .chain([damaged])
                .try_for_each(|disk| DiskState::discard_versions(&**disk))?;
            Ok(Repair::Dropped(error))
        }
        Err((_, error)) => lost(error),
    }
}

/// Reads all versions and all outcomes.
fn verify_versions(disk: &Arc<dyn Disk>, cache_bytes: usize) -> Result<(), StoreError> {
    let versions = DiskState::open_versions(disk, cache_bytes)?;
    versions.history(versions.oldest(), None, &mut |_, _, _| ControlFlow::Continue(()));
    versions.settled(None, &mut |_, _| ControlFlow::Continue(()));
    versions.checked(())
}
