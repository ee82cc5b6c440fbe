//! What every way of opening needs to know of a folder.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use plimsoll_store::disk::platform::is_out_of_descriptors;
use plimsoll_store::patient::{DiskClock, patient};

use crate::runtime::descriptors;
use crate::runtime::time::Clocks;
use plimsoll_core::time::Monotonic;
use plimsoll_engine::replica::Seed;
use plimsoll_store::StoreError;
use plimsoll_store::disk::{Disk, FolderDisk};

/// How long the threads of a store may need to end after its last use, on a loaded machine.
const CLOSING: Duration = Duration::from_secs(10);

/// A path that leads to the same place after the program has changed its working directory.
pub(crate) fn absolute(folder: &Path) -> Result<PathBuf, StoreError> {
    if folder.is_absolute() {
        return Ok(folder.to_owned());
    }
    std::path::absolute(folder).map_err(|source| StoreError::Folder {
        folder: folder.display().to_string(),
        action: "find its absolute path",
        source: Arc::new(source),
    })
}

/// Whether there is a replica in `folder`, which need not exist.
pub(crate) fn has_replica(folder: &Path) -> bool {
    folder.join("identity").exists() || folder.join(Seed::NAME).exists()
}

/// Opens a folder. If this process has just closed a store there, this waits until the folder is
/// free. So call it on a thread that may wait.
pub(crate) fn folder_when_free(path: impl AsRef<Path>) -> Result<FolderDisk, StoreError> {
    const STEP: Duration = Duration::from_millis(10);
    let mut left = CLOSING;
    let mut refusals = 0_u32;
    loop {
        match FolderDisk::open(path.as_ref()) {
            Err(StoreError::InUse { is_own: true, .. }) if !left.is_zero() => {
                #[allow(clippy::disallowed_methods, reason = "who opens a folder has a thread that may wait")]
                std::thread::sleep(STEP);
                left = left.saturating_sub(STEP);
            }
            Err(StoreError::Folder { source, .. })
                if is_out_of_descriptors(&source) && descriptors::pause(path.as_ref(), refusals + 1) =>
            {
                refusals += 1;
            }
            opened => return opened,
        }
    }
}

/// The same for the stores of a replica or a group, which wait for file descriptors.
pub(super) fn disk_when_free(folder: &Path) -> Result<Arc<dyn Disk>, StoreError> {
    let clock = FolderClock {
        folder: folder.to_owned(),
        clocks: Clocks::start(),
    };
    Ok(patient(folder_when_free(folder)?, clock))
}

#[derive(Debug)]
struct FolderClock {
    folder: PathBuf,
    clocks: Clocks,
}

impl DiskClock for FolderClock {
    fn now(&self) -> Monotonic {
        self.clocks.now().monotonic
    }

    fn pause(&self, refusals: u32) -> bool {
        descriptors::pause(&self.folder, refusals)
    }
}
