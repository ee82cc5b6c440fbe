//! Migrates a data directory of [format 1](super::first_format) where it is.
//!
//! A migration is a [rebuild](super::rebuild) into a folder beside the original files, which then
//! move to `format-1`. See `docs/operate/upgrading.md#format-1`. Tests:
//! `tests/compat/tests/first.rs`.

use std::path::Path;
use std::{fs, io};

use super::failure::OpenError;
use super::first_format::Log;
use super::rebuild::files::failed;
use super::storage::{folder_when_free, replicas_in};
use crate::id::NodeId;
use crate::runtime::handle::database::Plimsoll;
use crate::store::disk::{Disk, FolderDisk};
use crate::thunk::Registry;

/// Where the original files are moved to.
const ORIGINALS: &str = "format-1";

/// The new files while the originals are moved away, and after that.
const NEW: &str = "migrated.new";
const READY: &str = "migrated.ready";

/// Migrates the folder of an embedded database of so many replicas, if it has format 1.
pub(super) fn migrate_embedded(folder: &Path, replicas: usize, registry: &Registry) -> Result<(), OpenError> {
    let found = replicas_in(folder);
    in_place(folder, |new| {
        if found.is_empty() || Log::read(&found[0])?.is_none() {
            return Ok(());
        }
        if found.len() != replicas {
            return Err(OpenError::OtherReplicas {
                folder: folder.to_owned(),
                found: found.len(),
                asked: replicas,
            });
        }
        FolderDisk::make_private(folder).map_err(failed(folder, "restrict its permissions"))?;
        Plimsoll::rebuild([folder])
            .registry(registry.clone())
            .into_embedded(new, replicas as u32)
            .map(drop)
    })
}

/// Migrates the folder of a node, if it has format 1. `is_alone` says that the node has no peers.
pub(super) fn migrate_node(folder: &Path, own: NodeId, is_alone: bool, registry: &Registry) -> Result<(), OpenError> {
    in_place(folder, |new| match Log::read(folder)? {
        None => Ok(()),
        Some(log) if is_alone && log.recovered.members().unwrap_or(&log.members) == [own] => {
            Plimsoll::rebuild([folder])
                .registry(registry.clone())
                .into_nodes([(own.number(), new)])
                .map(drop)
        }
        Some(_) => Err(OpenError::FirstFormat {
            folder: folder.to_owned(),
            reason: "the nodes of a cluster must be migrated together; stop all of them, copy their data directories \
                     to one machine, and run `plimsoll rebuild DIR... --nodes N --out NEW`"
                .to_owned(),
        }),
    })
}

/// Fails if the replica in `folder` has format 1.
pub(super) fn refuse(folder: &Path) -> Result<(), OpenError> {
    Log::read(folder)?.map_or(Ok(()), |_| {
        Err(OpenError::FirstFormat {
            folder: folder.to_owned(),
            reason: "nothing is damaged; open it with this release, or run `plimsoll rebuild`".to_owned(),
        })
    })
}

/// Has `migrate` write the new files into the folder that it gets, if there is something to
/// migrate, and puts them in the place of the originals. After a crash it goes on where it was.
fn in_place(folder: &Path, migrate: impl FnOnce(&Path) -> Result<(), OpenError>) -> Result<(), OpenError> {
    let (new, ready) = (folder.join(NEW), folder.join(READY));
    let is_written = || new.join("genesis").exists();
    if !ready.exists() && !is_written() {
        if folder.join("genesis").exists() {
            return Ok(());
        }
        if new.exists() {
            fs::remove_dir_all(&new).map_err(failed(&new, "remove it"))?;
        }
        let migrated = migrate(&new);
        if !is_written() {
            let _ = fs::remove_dir_all(&new);
            return migrated;
        }
    }
    let (disk, originals) = (folder_when_free(folder)?, folder.join(ORIGINALS));
    if is_written() {
        let is_original = |name: &str| {
            ["replica-", "log-", "versions-", "identity"]
                .iter()
                .any(|own| name.starts_with(own))
        };
        let kept = folder_when_free(&originals)?;
        let moved = move_all(folder, &originals, is_original)
            .and_then(|()| kept.sync())
            .and_then(|()| disk.sync());
        moved
            .and_then(|()| fs::rename(&new, &ready))
            .and_then(|()| disk.sync())
            .map_err(failed(folder, "set the old files aside"))?;
    }
    let moved = move_all(&ready, folder, |name| name != "lock").and_then(|()| disk.sync());
    moved
        .and_then(|()| fs::remove_dir_all(&ready))
        .map_err(failed(folder, "put the migrated files in place"))?;
    tracing::warn!(originals = %originals.display(), "migrated a data directory of format 1; delete the originals once you have checked the data");
    Ok(())
}

fn move_all(from: &Path, to: &Path, is_moved: impl Fn(&str) -> bool) -> io::Result<()> {
    let names = fs::read_dir(from)?
        .map(|entry| Ok(entry?.file_name()))
        .collect::<io::Result<Vec<_>>>()?;
    let mut moved = names.iter().filter(|name| name.to_str().is_some_and(&is_moved));
    moved.try_for_each(|name| fs::rename(from.join(name), to.join(name)))
}
