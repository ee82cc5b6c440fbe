//! Puts new files in the place of those of a data directory, and keeps the originals beside them.
//!
//! Once the new files are whole, every open finishes the swap first. So a crash never leaves a
//! directory that looks empty.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::rebuild::files::failed;
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::folders::folder_when_free;
use plimsoll_store::disk::{Disk, FolderDisk};

/// The folders within a data directory by which its files are replaced.
pub(super) struct Swap {
    /// The new files while the originals are moved away, and after that.
    pub(super) new: &'static str,
    pub(super) ready: &'static str,
    pub(super) originals: &'static str,
    pub(super) is_original: fn(&str) -> bool,
}

impl Swap {
    /// Whether the new files are whole. Their genesis is written last.
    pub(super) fn is_due(&self, folder: &Path) -> bool {
        folder.join(self.ready).exists() || folder.join(self.new).join("genesis").exists()
    }

    /// Carries out a swap that is due, or its rest. `disk` is the locked `folder`. Returns where
    /// the originals are.
    pub(super) fn finish(&self, folder: &Path, disk: &FolderDisk) -> Result<PathBuf, OpenError> {
        let [new, ready, originals] = [self.new, self.ready, self.originals].map(|name| folder.join(name));
        if !ready.exists() {
            let kept = folder_when_free(&originals)?;
            let moved = move_all(folder, &originals, self.is_original)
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
            .map_err(failed(folder, "put the new files in place"))?;
        Ok(originals)
    }
}

fn move_all(from: &Path, to: &Path, is_moved: impl Fn(&str) -> bool) -> io::Result<()> {
    let names = fs::read_dir(from)?
        .map(|entry| Ok(entry?.file_name()))
        .collect::<io::Result<Vec<_>>>()?;
    let mut moved = names.iter().filter(|name| name.to_str().is_some_and(&is_moved));
    moved.try_for_each(|name| fs::rename(from.join(name), to.join(name)))
}
