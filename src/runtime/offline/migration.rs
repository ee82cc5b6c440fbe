//! Migrates a data directory of [format 1](super::first_format) where it is.
//!
//! A migration is a [rebuild](super::rebuild) into a folder beside the original files, which then
//! move to `format-1`. See `docs/operate/earlier-releases.md#format-1`. Tests:
//! `tests/compat/tests/first.rs`.

use std::fs;
use std::path::Path;

use super::first_format::Log;
use super::rebuild::files::failed;
use super::swap::Swap;
use crate::runtime::handle::database::Plimsoll;
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::folders::folder_when_free;
use crate::runtime::setup::storage::replicas_in;
use plimsoll_core::id::NodeId;
use plimsoll_core::thunk::Registry;
use plimsoll_store::disk::FolderDisk;

const SWAP: Swap = Swap {
    new: "migrated.new",
    ready: "migrated.ready",
    originals: "format-1",
    is_original: |name| {
        ["replica-", "log-", "versions-", "identity"]
            .iter()
            .any(|own| name.starts_with(own))
    },
};

/// Migrates the folder of an embedded database of so many replicas, if it has format 1.
pub(crate) fn migrate_embedded(folder: &Path, replicas: usize, registry: &Registry) -> Result<(), OpenError> {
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
            .accept_loss()
            .into_embedded(new, replicas as u32)
            .map(drop)
    })
}

/// Migrates the folder of a node, if it has format 1. `is_alone` says that the node has no peers.
pub(crate) fn migrate_node(folder: &Path, own: NodeId, is_alone: bool, registry: &Registry) -> Result<(), OpenError> {
    in_place(folder, |new| match Log::read(folder)? {
        None => Ok(()),
        Some(log) if is_alone && log.recovered.members().unwrap_or(&log.members) == [own] => {
            Plimsoll::rebuild([folder])
                .registry(registry.clone())
                .accept_loss()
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
pub(crate) fn refuse(folder: &Path) -> Result<(), OpenError> {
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
    let new = folder.join(SWAP.new);
    if !SWAP.is_due(folder) {
        if folder.join("genesis").exists() {
            return Ok(());
        }
        if new.exists() {
            fs::remove_dir_all(&new).map_err(failed(&new, "remove it"))?;
        }
        let migrated = migrate(&new);
        if !SWAP.is_due(folder) {
            let _ = fs::remove_dir_all(&new);
            return migrated;
        }
    }
    let originals = SWAP.finish(folder, &folder_when_free(folder)?)?;
    tracing::warn!(originals = %originals.display(), "migrated a data directory of format 1; delete the originals once you have checked the data");
    Ok(())
}
