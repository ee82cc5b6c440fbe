//! What can be done for a replica whose stores are damaged.
//!
//! A node may only continue as the same member if it still has everything that it has acknowledged,
//! promised and voted, because other nodes rely on it. Only versions can be restored, from a log
//! that is whole. If anything else is damaged, the node has lost something that a majority may have
//! been counted with. Such a node comes back as a new one, which its peers fill, and never speaks
//! for the old one. See `docs/internals/storage.md#corruption`. Tests: `tests/store/repair.rs`.

use std::sync::Arc;

use super::inspection::{Depth, Inspection, check_versions, names};
use super::state::PREFIX;
use crate::id::GroupId;
use crate::store::StoreError;
use crate::store::disk::Disk;
use crate::store::segments::SegmentOptions;
use crate::time::Hlc;

/// The result of a check of a replica's stores.
#[derive(Clone, Debug)]
pub enum Repair {
    /// Nothing is damaged.
    Sound,
    /// The versions were damaged and are set aside. The log is whole: the node continues as the
    /// same member, and evaluates everything in the log again.
    Dropped(StoreError),
    /// The node has lost something that it has acknowledged or voted with. Nothing was deleted.
    /// Start a node with a new number in an empty folder, and change the members so that it
    /// replaces this one: see [`Change::Replace`](crate::protocol::Change::Replace).
    Replace(StoreError),
}

/// Checks everything in the stores on `disk`, and repairs what can be repaired. No node may have
/// them open.
///
/// `groups` are the disks with the versions of its groups, if it has any. If any versions are set
/// aside, all are: a group needs the contributions of the others once more.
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
    // An inspection appends to no log, and reads each block once.
    let _ = (segments, cache_bytes);
    let inspection = match Inspection::of(disk) {
        Ok(Some(inspection)) => inspection,
        Ok(None) => return Ok(Repair::Sound),
        Err(error) => return lost(error),
    };
    let checked = groups
        .iter()
        .try_for_each(|disk| check_versions(disk, Hlc::ZERO, Depth::Blocks).map(drop));
    let checked = checked.and_then(|()| inspection.check(GroupId::ROOT, disk, Depth::Blocks).map(drop));
    repair_versions(&inspection, groups.iter().chain([disk]), checked)
}

/// What follows from damage that cannot be repaired.
///
/// # Errors
///
/// The error is no damage.
pub fn lost(error: StoreError) -> Result<Repair, StoreError> {
    match error {
        StoreError::Damaged { .. } => Ok(Repair::Replace(error)),
        error => Err(error),
    }
}

/// Acts on the check of all versions of a replica, which are on `disks`.
///
/// # Errors
///
/// The same as for [`repair`].
pub fn repair_versions<'a>(
    inspection: &Inspection,
    disks: impl Iterator<Item = &'a Arc<dyn Disk>>,
    checked: Result<(), StoreError>,
) -> Result<Repair, StoreError> {
    let Err(error) = checked else { return Ok(Repair::Sound) };
    let (StoreError::Damaged { file, .. }, true) = (&error, inspection.recovered.is_whole()) else {
        return lost(error);
    };
    // The damaged ones go last, so that a repair that was interrupted is done again.
    let mut disks = Vec::from_iter(disks);
    disks.sort_by_key(|disk| file.rsplit_once('/').is_some_and(|(folder, _)| folder == disk.path()));
    disks.into_iter().try_for_each(|disk| set_versions_aside(&**disk))?;
    Ok(Repair::Dropped(error))
}

/// The names ascend, so a manifest goes before its runs.
fn set_versions_aside(disk: &dyn Disk) -> Result<(), StoreError> {
    names(disk)?
        .iter()
        .filter(|name| name.starts_with(PREFIX))
        .try_for_each(|name| {
            let moved = disk.rename(name, &format!("damaged-{name}")).and_then(|()| disk.sync());
            moved.map_err(|error| StoreError::of_medium(disk, name, "move aside", error))
        })
}
