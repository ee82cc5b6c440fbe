//! Makes a cluster of one member from the data directory of a node whose majority is lost.
//!
//! It is a [rebuild](super::rebuild) in place. The new cluster has a genesis of its own, so it
//! takes nothing from the old members. See `docs/operate/recovery.md#a-lost-majority`. Tests:
//! `tests/recovery/majority.rs`.

use std::fs;
use std::path::Path;

use super::rebuild::Rebuilt;
use super::rebuild::files::failed;
use super::swap::Swap;
use crate::runtime::handle::database::Plimsoll;
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::folders::{absolute, folder_when_free, has_replica};
use crate::runtime::setup::storage::genesis_of;
use plimsoll_core::thunk::Registry;
use plimsoll_engine::replica::Identity;
use plimsoll_store::disk::Disk;

/// The new files until the operator has confirmed them.
const PROPOSED: &str = "recovered.proposed";

const NEW: &str = "recovered.new";
const ORIGINALS: &str = "before-recovery";

const SWAP: Swap = Swap {
    new: NEW,
    ready: "recovered.ready",
    originals: ORIGINALS,
    is_original: |name| !["lock", "lost+found", NEW, ORIGINALS].contains(&name),
};

impl Plimsoll {
    /// Turns the folder of a stopped node into that of a new cluster, of which it is the only
    /// member. `confirm` learns what the cluster would hold. If it declines, nothing changes, and
    /// the result is `None`.
    ///
    /// # Errors
    ///
    /// The same as for [`Rebuild::into_nodes`](super::rebuild::Rebuild::into_nodes). The data is as it
    /// was.
    #[doc(hidden)]
    pub fn recover(
        folder: &Path,
        thunks: Registry,
        confirm: impl FnOnce(&Rebuilt) -> bool,
    ) -> Result<Option<Rebuilt>, OpenError> {
        let folder = &absolute(folder)?;
        finish(folder)?;
        let no_replica = || OpenError::NoReplica {
            folder: folder.to_owned(),
        };
        if !folder.is_dir() || genesis_of(folder)?.is_none() || !has_replica(folder) {
            return Err(no_replica());
        }
        if folder.join(ORIGINALS).exists() {
            return Err(OpenError::NotRebuilt {
                folder: folder.to_owned(),
                reason: format!("it has been recovered before; move `{ORIGINALS}` away first"),
            });
        }
        let node = Identity::load(&folder_when_free(folder)?)?.ok_or_else(no_replica)?.node;
        let proposed = folder.join(PROPOSED);
        let discard = || drop(fs::remove_dir_all(&proposed));
        discard();
        let rebuilt = Self::rebuild([folder])
            .registry(thunks)
            .accept_loss()
            .into_nodes([(node.number(), &proposed)]);
        let rebuilt = rebuilt.inspect_err(|_| discard())?;
        // No node may use the folder while the operator decides.
        let disk = folder_when_free(folder)?;
        if !confirm(&rebuilt) {
            discard();
            return Ok(None);
        }
        fs::rename(&proposed, folder.join(NEW))
            .and_then(|()| disk.sync())
            .map_err(failed(folder, "put the new files in place"))?;
        SWAP.finish(folder, &disk).map(|_| Some(rebuilt))
    }
}

/// Finishes a recovery that was confirmed and then interrupted.
pub(crate) fn finish(folder: &Path) -> Result<(), OpenError> {
    match SWAP.is_due(folder) {
        true => SWAP.finish(folder, &folder_when_free(folder)?).map(drop),
        false => Ok(()),
    }
}
