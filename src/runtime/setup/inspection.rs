//! The inspection of a stopped replica's directory, with those of its groups.

use std::path::Path;
use std::sync::Arc;

use super::group_folders::{self, GroupDisks, group_folder};
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_engine::engine::Opening;
use plimsoll_engine::replica::inspection::{Depth, Inspection, missing};
use plimsoll_engine::replica::{Partition, load_layout};
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;

/// A replica whose identity and log are sound, and whose directories are all there.
pub(crate) struct Inspected {
    pub(crate) log: Inspection,
    /// Where the versions are, those of the root group too.
    pub(crate) disks: GroupDisks,
}

impl Inspected {
    /// `disk` is the locked `folder`. Returns `None` if no replica has run there.
    pub(crate) fn of(folder: &Path, disk: &Arc<dyn Disk>) -> Result<Option<Self>, StoreError> {
        let Some(log) = Inspection::of(disk)? else {
            return Ok(None);
        };
        let mut disks = match load_layout(&**disk)? {
            Some(layout) => group_folders::open_held(folder, (log.identity.node, &layout), &log.recovered)?,
            None => {
                check_knows_groups(folder, &**disk)?;
                group_folders::open_all(folder, &**disk)?
            }
        };
        disks.insert(GroupId::ROOT, Arc::clone(disk));
        Ok(Some(Self { log, disks }))
    }

    pub(crate) fn check_versions(&self, depth: Depth) -> Result<(), StoreError> {
        self.disks
            .iter()
            .try_for_each(|(group, disk)| self.log.check(*group, disk, depth).map(drop))
    }
}

/// Checks all that a start reads, before the start writes anything. Damaged versions are no error
/// if there are other members to fetch them from.
pub(crate) fn check_starts(
    folder: &Path,
    disk: &Arc<dyn Disk>,
    first_members: &[NodeId],
) -> Result<Opening, StoreError> {
    let mut opening = Opening::default();
    if let Some(Inspected { log, disks }) = Inspected::of(folder, disk)? {
        disks
            .iter()
            .try_for_each(|(group, disk)| opening.inspect(&log, *group, disk))?;
        let is_alone = log.recovered.members().unwrap_or(first_members) == [log.identity.node];
        opening.lost.values().find(|_| is_alone).cloned().map_or(Ok(()), Err)?;
    }
    Ok(opening)
}

/// Without its layout or map, a replica with groups would pass for an empty one without.
pub(crate) fn check_knows_groups(folder: &Path, disk: &dyn Disk) -> Result<(), StoreError> {
    let has_groups = || (1..=u8::MAX).any(|group| group_folder(folder, group.into()).exists());
    if load_layout(disk)?.is_none() && Partition::load(disk)?.is_none() && has_groups() {
        let name = if folder.join("genesis").exists() {
            "layout"
        } else {
            "groups"
        };
        return Err(missing(
            disk,
            name,
            "there are directories of groups; this file is the same on every node, so copy it from another one",
        ));
    }
    Ok(())
}
