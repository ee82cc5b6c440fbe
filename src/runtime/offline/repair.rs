//! Repairs the folder of a replica that no process has open, or gives back the disk space that it
//! does not use.

use std::path::Path;
use std::sync::Arc;

use super::migration;
use crate::runtime::handle::database::Plimsoll;
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::folders::{folder_when_free, has_replica};
use crate::runtime::setup::inspection::Inspected;
use crate::runtime::setup::storage::{embedding, load_genesis, lost_genesis};
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_engine::replica::inspection::Depth;
use plimsoll_engine::replica::provenance::Provenance;
use plimsoll_engine::replica::repair::{lost, repair_versions};
use plimsoll_engine::replica::{DiskState, Identity, Repair, StateOptions, load_layout};
use plimsoll_protocol::LogEntry;
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;
use plimsoll_store::segments::SegmentLog;

/// The result of repairing the folder of a replica.
#[derive(Clone, Debug)]
pub struct Repaired {
    /// The node whose folder it is; `None` if that is damaged too.
    pub node: Option<NodeId>,
    /// What was found, and what was done.
    pub repair: Repair,
}

/// The size of a replica's folder before and after compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compacted {
    /// The bytes of its files before.
    pub bytes_before: u64,
    /// The bytes of its files now.
    pub bytes: u64,
}

impl Plimsoll {
    /// Checks everything in the folder of a replica, and repairs what it can. [`Repair`] lists the
    /// possible results.
    ///
    /// `folder` is the folder of a node, or `replica-N` in that of a database within one process.
    /// The check reads every byte that is in use.
    ///
    /// # Errors
    ///
    /// There is no replica in the folder, a process has it open, the disk fails, or the files have
    /// a later format. Nothing was changed.
    pub fn repair(folder: impl AsRef<Path>) -> Result<Repaired, OpenError> {
        repair(folder.as_ref(), false)
    }

    /// [`Plimsoll::repair`], where you vouch for the next program that opens the folder. It then
    /// runs every logged transaction whose result is missing, even if other code has run it before
    /// or has crashed in it. **Where the code differs, acknowledged results change.** Prefer a
    /// start with the earlier program, the other replicas, or a backup.
    ///
    /// # Errors
    ///
    /// The same as for [`Plimsoll::repair`].
    pub fn repair_trusting_code(folder: impl AsRef<Path>) -> Result<Repaired, OpenError> {
        repair(folder.as_ref(), true)
    }

    /// Gives back all space that deleted data and unused parts of the log take in the folder of a
    /// replica. A running replica gives back most of it by itself.
    ///
    /// `folder` is as for [`Plimsoll::repair`]. The call reads all data, and writes what is in use
    /// beside the old files. Returns the size before and after.
    ///
    /// # Errors
    ///
    /// There is no replica in the folder, a process has it open, the disk fails, or the files are
    /// damaged or have a later format.
    pub fn compact(folder: impl AsRef<Path>) -> Result<Compacted, OpenError> {
        let disk = open(folder.as_ref())?;
        let mut compacted = Compacted {
            bytes_before: 0,
            bytes: 0,
        };
        let disks = match Inspected::of(folder.as_ref(), &disk)? {
            Some(found) => {
                found.check_versions(Depth::Blocks)?;
                found.log.log_damage.map_or(Ok(found.disks), Err)?
            }
            None => [(GroupId::ROOT, disk)].into(),
        };
        for disk in disks.values() {
            compacted.bytes_before += bytes(&**disk)?;
            DiskState::compact(disk, StateOptions::default())?;
            if let Some(identity) = Identity::load(&**disk)? {
                SegmentLog::<LogEntry>::trim(&**disk, identity.storage)?;
            }
            compacted.bytes += bytes(&**disk)?;
        }
        Ok(compacted)
    }
}

fn repair(folder: &Path, is_vouched: bool) -> Result<Repaired, OpenError> {
    let disk = open(folder)?;
    let node = match Identity::load(&*disk) {
        Ok(identity) => identity.map(|identity| identity.node),
        Err(StoreError::Damaged { .. }) => None,
        Err(error) => return Err(error.into()),
    };
    let repair = match Inspected::of(folder, &disk) {
        Ok(Some(found)) => {
            let layout = load_layout(&*disk)?;
            let (repair, _) = repair_versions(&found.log, &found.disks, layout.as_ref(), is_vouched)?;
            let has_versions = || matches!(repair, Repair::Sound) || found.check_versions(Depth::Blocks).is_ok();
            if is_vouched && (matches!(repair, Repair::Dropped(_)) || has_versions()) {
                Provenance::vouch(&*disk)?;
            }
            repair
        }
        Ok(None) => Repair::Sound,
        Err(error) => lost(error)?,
    };
    Ok(Repaired { node, repair })
}

/// Opens the folder of a replica that no process has open.
fn open(folder: &Path) -> Result<Arc<dyn Disk>, OpenError> {
    if !has_replica(folder) {
        let folder = folder.to_owned();
        return Err(OpenError::NoReplica { folder });
    }
    migration::refuse(folder)?;
    let disk = folder_when_free(folder)?;
    let is_embedded = folder.canonicalize().is_ok_and(|path| {
        path.file_name()
            .is_some_and(|name| name.to_string_lossy().starts_with("replica-"))
    });
    match (load_genesis(folder, &disk)?, embedding(folder)) {
        (None, Some(above)) => drop(load_genesis(above, &folder_when_free(above)?)?),
        (None, None) if !is_embedded => return Err(lost_genesis(folder)),
        _ => {}
    }
    Ok(Arc::new(disk))
}

/// The total length of all files.
fn bytes(disk: &dyn Disk) -> Result<u64, StoreError> {
    let names = disk.names();
    let names = names.map_err(|error| StoreError::of_medium(disk, "", "list", error))?;
    let length = |name: String| {
        let length = disk.open(&name).and_then(|file| file.len());
        length.map_err(|error| StoreError::of_medium(disk, &name, "inspect", error))
    };
    names.into_iter().map(length).sum()
}
