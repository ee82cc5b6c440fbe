//! What every way of opening needs to know of a folder.

use std::path::Path;
use std::time::Duration;

use crate::replica::Seed;
use crate::store::StoreError;
use crate::store::disk::FolderDisk;

/// How long the threads of a store may need to end after its last use.
const CLOSING: Duration = Duration::from_secs(2);

/// Whether there is a replica in `folder`, which need not exist.
pub(crate) fn has_replica(folder: &Path) -> bool {
    folder.join("identity").exists() || folder.join(Seed::NAME).exists()
}

/// Opens a folder. If this process has just closed a store there, this waits until the folder is
/// free. So call it on a thread that may wait.
pub(crate) fn folder_when_free(path: impl AsRef<Path>) -> Result<FolderDisk, StoreError> {
    const STEP: Duration = Duration::from_millis(10);
    let mut left = CLOSING;
    loop {
        match FolderDisk::open(path.as_ref()) {
            Err(StoreError::InUse { is_own: true, .. }) if !left.is_zero() => {
                #[allow(clippy::disallowed_methods, reason = "who opens a folder has a thread that may wait")]
                std::thread::sleep(STEP);
                left = left.saturating_sub(STEP);
            }
            opened => return opened,
        }
    }
}
