//! The folders in which a replica has the versions of its groups, one for each.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::folders::{disk_when_free, has_replica};
use crate::runtime::descriptors;
use plimsoll_core::groups::{GroupSet, Layout};
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::thunk::Registry;
use plimsoll_engine::engine::GroupStores;
use plimsoll_engine::replica::{DiskState, Partition, StateOptions};
use plimsoll_protocol::Recovered;
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;
use plimsoll_store::disk::platform::is_out_of_descriptors;

/// The open folders, by group.
pub(crate) type GroupDisks = BTreeMap<GroupId, Arc<dyn Disk>>;

/// The folder in which the replica in `folder` has the versions of a group.
pub(crate) fn group_folder(folder: &Path, group: u32) -> PathBuf {
    folder.join(format!("group-{group}"))
}

/// Opens the folders of these groups. A new replica gets them, and an old one must have them.
pub(crate) fn open(folder: &Path, groups: GroupSet) -> Result<GroupDisks, StoreError> {
    open_or_create(folder, groups, |_| !has_replica(folder))
}

/// Opens the folders of all groups of an embedded replica.
pub(crate) fn open_all(folder: &Path, disk: &dyn Disk) -> Result<GroupDisks, StoreError> {
    let all = Partition::load(disk)?.map(|partition| (1..=partition.groups).map(GroupId::new).collect());
    open(folder, all.unwrap_or_default())
}

/// Opens the folders of the groups that `node` holds according to its log.
pub(crate) fn open_held(
    folder: &Path,
    (node, first): (NodeId, &Layout),
    recovered: &Recovered,
) -> Result<GroupDisks, StoreError> {
    open_or_create(folder, recovered.held(first, node), |group| recovered.is_new(group))
}

fn open_or_create(folder: &Path, groups: GroupSet, is_new: impl Fn(GroupId) -> bool) -> Result<GroupDisks, StoreError> {
    let open = |group: GroupId| {
        let own = group_folder(folder, group.number());
        if !is_new(group) && !own.exists() {
            return Err(StoreError::Damaged {
                file: own.display().to_string(),
                place: "the whole directory".to_owned(),
                reason: "it is missing, with the rows of its group".to_owned(),
            });
        }
        Ok((group, disk_when_free(&own)?))
    };
    groups.iter().map(open).collect()
}

/// The memory of each of so many groups.
pub(crate) fn share(options: StateOptions, groups: usize) -> StateOptions {
    StateOptions {
        cache_bytes: options.cache_bytes / groups.max(1),
        retained_bytes: options.retained_bytes / groups.max(1) as u64,
        ..options
    }
}

/// Makes and removes the folders of a node as groups move.
#[derive(Debug)]
pub(crate) struct Moving {
    pub(crate) folder: PathBuf,
    /// The [`inode`] of `folder` when the node was opened.
    pub(crate) inode: Option<(u64, u64)>,
    /// The node's own folder, which is open.
    pub(crate) disk: Arc<dyn Disk>,
    /// For a group that moves here.
    pub(crate) options: StateOptions,
    /// The cache of all groups together.
    pub(crate) cache_bytes: usize,
}

/// The device and the inode to which a path leads. Windows needs none, since it does not move a
/// directory in which a file is open.
pub(crate) fn inode(path: &Path) -> Option<(u64, u64)> {
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt;
        fs::metadata(path).ok().map(|found| (found.dev(), found.ino()))
    }
    #[cfg(not(unix))]
    {
        let _ = path;
        None
    }
}

impl Moving {
    /// Fails if the node's folder was moved, because its path may lead to another node's by now.
    fn folder_of(&self, group: GroupId) -> Result<PathBuf, StoreError> {
        if inode(&self.folder) != self.inode {
            return Err(StoreError::Folder {
                folder: self.folder.display().to_string(),
                action: "move a group",
                source: Arc::new(io::Error::other(
                    "the data directory was moved; start the node with its new path",
                )),
            });
        }
        Ok(group_folder(&self.folder, group.number()))
    }
}

fn remove_all(folder: &Path) -> io::Result<()> {
    let mut refusals = 0;
    loop {
        refusals += 1;
        match fs::remove_dir_all(folder) {
            Err(error) if is_out_of_descriptors(&error) && descriptors::pause(folder, refusals) => {}
            removed => return removed,
        }
    }
}

impl GroupStores<DiskState> for Moving {
    fn create(&self, group: GroupId, registry: Arc<Registry>) -> Result<DiskState, StoreError> {
        DiskState::open(disk_when_free(&self.folder_of(group)?)?, registry, self.options)
    }

    fn divide(&self, state: &mut DiskState, groups: usize) {
        state.resize_cache(self.cache_bytes / groups.max(1));
    }

    fn delete(&self, group: GroupId) -> Result<(), StoreError> {
        let own = self.folder_of(group)?;
        match remove_all(&own).and_then(|()| self.disk.sync()) {
            Err(source) if source.kind() != ErrorKind::NotFound => Err(StoreError::Folder {
                folder: own.display().to_string(),
                action: "delete the directory",
                source: Arc::new(source),
            }),
            _ => Ok(()),
        }
    }
}
