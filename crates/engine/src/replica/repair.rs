//! What can be done for a replica whose stores are damaged.
//!
//! A node may only continue as the same member if it still has everything that it has acknowledged,
//! promised and voted, because other nodes rely on it. Only versions can be restored, from a log
//! that is whole and by the code that has run it. If anything else is damaged and not flushed, the
//! node has lost something that a majority may have been counted with.
//! Such a node comes back as a new one, which its peers fill, and never speaks
//! for the old one. See `docs/internals/storage.md#corruption`. Tests: `tests/store/repair.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::deployed::Deployed;
use super::inspection::{Depth, Inspection, check_versions, names};
use super::provenance::Provenance;
use super::state::PREFIX;
use plimsoll_core::groups::Layout;
use plimsoll_core::id::GroupId;
use plimsoll_core::time::Hlc;
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;
use plimsoll_store::segments::SegmentOptions;

/// How the reason of a [`Repair::Replace`] ends if only the code keeps the log from being replayed.
pub const OTHER_CODE: &str = "replaying the log could change acknowledged results, because an earlier or unknown \
                              version of the program has run some of it";

/// The result of a check of a replica's stores.
#[derive(Clone, Debug)]
pub enum Repair {
    /// Nothing is damaged.
    Sound,
    /// The versions were damaged and are set aside. The log is whole, and the program that ran
    /// last has run all of it: the node continues as the same member, and evaluates it again.
    Dropped(StoreError),
    /// The damage cannot be repaired here, and nothing was changed. A node that starts all the same
    /// heals. Otherwise it has lost something that it has acknowledged or voted with.
    /// Start a node with a new number in an empty folder, and change the members so that it
    /// replaces this one: see [`Change::Replace`](plimsoll_protocol::Change::Replace).
    Replace(StoreError),
}

/// Checks everything in the stores on `disk`, and repairs what can be repaired. No node may have
/// them open.
///
/// `groups` are the disks with the versions of its groups, if it has any. If any versions are set
/// aside, all are: a group needs the contributions of the others once more. If nothing on `disk`
/// says which program has run there, the caller must replay the log with unchanged thunks.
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
    let is_vouched = Provenance::load(&**disk)?.program().is_none() && !Deployed::load(&**disk)?.has_thunks();
    set_aside((&inspection, disk), groups.iter().chain([disk]), checked, is_vouched)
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

/// Checks the versions of all groups of a replica, and sets those aside that it can compute again.
/// Returns also the groups of these.
///
/// A group that is computed again needs the contributions of the others, which have long forgotten
/// them. So a replica that has to do without a peer's snapshot sets all groups aside. If other
/// nodes of a cluster with this first `layout` have all its groups too, it keeps the sound ones,
/// each of which may be the last good copy of its group.
///
/// # Errors
///
/// The same as for [`repair`].
pub fn repair_versions(
    inspection: &Inspection,
    disks: &BTreeMap<GroupId, Arc<dyn Disk>>,
    layout: Option<&Layout>,
    is_vouched: bool,
) -> Result<(Repair, Vec<GroupId>), StoreError> {
    let mut damaged = BTreeMap::new();
    for (group, disk) in disks {
        match inspection.check(*group, disk, Depth::Blocks) {
            Err(error) if error.is_damage() => drop(damaged.insert(*group, error)),
            checked => drop(checked?),
        }
    }
    let has_peers = layout.is_some_and(|first| {
        disks.keys().all(|group| {
            let log = inspection.recovered.of(*group);
            log.members().unwrap_or(first.members(*group)).len() > 1
        })
    });
    let is_chosen = |group: &GroupId| !has_peers || damaged.contains_key(group);
    let mut groups = Vec::from_iter(disks.keys().copied().filter(is_chosen));
    let checked = damaged.into_values().next().map_or(Ok(()), Err);
    let chosen = groups.iter().map(|group| &disks[group]);
    let repair = set_aside((inspection, &disks[&GroupId::ROOT]), chosen, checked, is_vouched)?;
    groups.retain(|_| matches!(repair, Repair::Dropped(_)));
    Ok((repair, groups))
}

/// Sets the versions on `disks` aside if their check has found damage. Unless someone vouches for
/// the code, it does so only if the last program would compute them again alike.
fn set_aside<'a>(
    (inspection, log): (&Inspection, &Arc<dyn Disk>),
    disks: impl Iterator<Item = &'a Arc<dyn Disk>>,
    checked: Result<(), StoreError>,
    is_vouched: bool,
) -> Result<Repair, StoreError> {
    let Err(error) = checked else {
        return Ok(inspection.log_damage.clone().map_or(Repair::Sound, Repair::Replace));
    };
    let (StoreError::Damaged { file, place, reason }, true) = (&error, inspection.recovered.is_whole()) else {
        return lost(error);
    };
    if !is_vouched && !is_reproducible(log)? {
        let (file, place, reason) = (file.clone(), place.clone(), format!("{reason}; {OTHER_CODE}"));
        return Ok(Repair::Replace(StoreError::Damaged { file, place, reason }));
    }
    // The damaged ones go last, so that a repair that was interrupted is done again.
    let mut disks = Vec::from_iter(disks);
    disks.sort_by_key(|disk| file.rsplit_once('/').is_some_and(|(folder, _)| folder == disk.path()));
    disks.into_iter().try_for_each(|disk| set_versions_aside(&**disk))?;
    Ok(Repair::Dropped(error))
}

/// Whether the program that ran last on `disk` gives every record of the log its earlier result.
fn is_reproducible(disk: &Arc<dyn Disk>) -> Result<bool, StoreError> {
    let (provenance, log) = (Provenance::load(&**disk)?, Inspection::keeping(disk, |_| true)?);
    let (build, log) = (
        provenance.program().map(|last| last.build),
        log.map(|log| log.recovered).unwrap_or_default(),
    );
    let mut records = log.groups().flat_map(|group| log.records(group));
    Ok(records.all(|(at, record)| provenance.reproduces(build, (at, &record.transaction))))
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
