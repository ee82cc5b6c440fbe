//! Copies the versions of a replica from folder to folder.

use std::path::Path;
use std::sync::Arc;

use plimsoll_core::internal::{Depth, open_verified};
use std::{fs, io};

use crate::handoff::Batch;
use crate::replica::{DiskState, ReplicaState, StateOptions};
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::folders::folder_when_free;
use crate::store::StoreError;
use crate::store::disk::Disk;
use crate::thunk::Registry;
use crate::time::Hlc;

/// Turns an error of the system into one that names the folder.
pub(in super::super) fn failed(folder: &Path, action: &'static str) -> impl FnOnce(io::Error) -> OpenError {
    let folder = folder.display().to_string();
    move |source| {
        StoreError::Folder {
            folder,
            action,
            source: Arc::new(source),
        }
        .into()
    }
}

/// Checks that a folder is missing, or as good as empty.
pub(super) fn check_empty(folder: &Path) -> Result<(), OpenError> {
    match plimsoll_core::internal::is_empty_directory(folder).is_ok_and(|is_empty| !is_empty) {
        true => Err(OpenError::NotRebuilt {
            folder: folder.to_owned(),
            reason: "it is not empty; rebuild into a new directory".to_owned(),
        }),
        false => Ok(()),
    }
}

/// Copies the versions of one group, durably. No process may write them.
pub(super) fn copy_versions(from: &Path, to: &Path) -> Result<(), OpenError> {
    let disk = folder_when_free(to)?;
    for entry in fs::read_dir(from).map_err(failed(from, "list it"))? {
        let name = entry.map_err(failed(from, "list it"))?.file_name();
        if let Some(name) = name
            .to_str()
            .filter(|name| name.starts_with("versions-") || *name == "groups")
        {
            let copied = fs::copy(from.join(name), to.join(name)).and_then(|_| disk.open(name)?.sync());
            copied.map_err(failed(to, "copy the data into it"))?;
        }
    }
    disk.sync().map_err(failed(to, "sync it"))
}

/// Copies them, and opens the copy once every block of it is verified.
pub(super) fn open_copy(from: &Path, to: &Path, registry: &Arc<Registry>) -> Result<DiskState, OpenError> {
    copy_versions(from, to)?;
    let disk = Arc::new(folder_when_free(to)?) as _;
    open_verified(&disk, Depth::Blocks).map_err(|error| match error {
        StoreError::Damaged { file, place, reason } => OpenError::NotRebuilt {
            folder: from.to_owned(),
            reason: format!(
                "{}: {place} is damaged: {reason}; name the directory of another replica first",
                file.rsplit('/').next().unwrap_or_default()
            ),
        },
        error => error.into(),
    })?;
    Ok(DiskState::open(disk, Arc::clone(registry), StateOptions::default())?)
}

/// After so many bytes of new versions they are flushed.
pub(super) const FLUSH_BYTES: u64 = 64 << 20;

pub(super) fn flush(state: &mut DiskState, bytes_min: u64) -> Result<(), StoreError> {
    state
        .begin_flush(bytes_min)
        .map_or(Ok(()), |flush| state.end_flush(flush.write()).map(drop))
}

/// A batch without records.
pub(super) fn bound(upto: Hlc) -> Batch {
    let records = Vec::new();
    Batch { records, upto }
}

/// Raises the evaluated bound, and flushes from so many bytes on.
pub(super) fn raise(state: &mut DiskState, upto: Hlc, flush_bytes: u64) -> Result<(), StoreError> {
    state.finish(state.executor().begin(&bound(upto)))?;
    flush(state, flush_bytes)
}

/// Opens the versions that were gathered in `folder`.
pub(super) fn open(folder: &Path, registry: &Arc<Registry>) -> Result<DiskState, OpenError> {
    let disk = Arc::new(folder_when_free(folder)?);
    Ok(DiskState::open(disk, Arc::clone(registry), StateOptions::default())?)
}
