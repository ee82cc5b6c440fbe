//! Copies the versions of a replica from folder to folder.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::folders::folder_when_free;
use crate::runtime::setup::group_folders::group_folder;
use plimsoll_core::id::GroupId;
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;

/// Turns an error of the system into one that names the folder.
pub(super) fn store_failed(folder: &Path, action: &'static str) -> impl FnOnce(io::Error) -> StoreError {
    let folder = folder.display().to_string();
    move |source| StoreError::Folder {
        folder,
        action,
        source: Arc::new(source),
    }
}

/// The same, as an error of opening.
pub(in super::super) fn failed(folder: &Path, action: &'static str) -> impl FnOnce(io::Error) -> OpenError {
    let in_folder = store_failed(folder, action);
    move |source| in_folder(source).into()
}

/// Where a replica has the versions of a group.
pub(super) fn versions_in(folder: &Path, group: GroupId) -> PathBuf {
    match group {
        GroupId::ROOT => folder.to_owned(),
        _ => group_folder(folder, group.number()),
    }
}

/// Checks that a folder is missing, or as good as empty.
pub(super) fn check_empty(folder: &Path) -> Result<(), OpenError> {
    match plimsoll_store::disk::stray::is_empty_directory(folder).is_ok_and(|is_empty| !is_empty) {
        true => Err(OpenError::NotRebuilt {
            folder: folder.to_owned(),
            reason: "it is not empty; rebuild into a new directory".to_owned(),
        }),
        false => Ok(()),
    }
}

/// Copies the versions of one group, durably. No process may write them.
pub(super) fn copy_versions(from: &Path, to: &Path) -> Result<(), StoreError> {
    let disk = folder_when_free(to)?;
    for entry in fs::read_dir(from).map_err(store_failed(from, "list it"))? {
        let name = entry.map_err(store_failed(from, "list it"))?.file_name();
        if let Some(name) = name
            .to_str()
            .filter(|name| name.starts_with("versions-") || *name == "groups")
        {
            let copied = fs::copy(from.join(name), to.join(name)).and_then(|_| disk.open(name)?.sync());
            copied.map_err(store_failed(to, "copy the data into it"))?;
        }
    }
    disk.sync().map_err(store_failed(to, "sync it"))
}
