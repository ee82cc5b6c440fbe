//! How long an operation on a data directory waits for a file descriptor.
//!
//! While a replica serves, it waits for as long as the shortage lasts. Opening and closing give up
//! soon, because the program waits for them, and may be the one that holds the descriptors.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(20);

/// Two seconds of pauses.
const REFUSALS_MAX: u32 = 100;

/// The data directories of the replicas that serve.
fn serving() -> MutexGuard<'static, Vec<PathBuf>> {
    static SERVING: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
    SERVING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Between its beginning and its end, operations in a replica's data directory and those below it
/// never give up. A replica shares it with its handle, because the event loop may be among those
/// that wait, and then hears no order to stop.
#[derive(Clone, Default)]
pub(crate) struct Serving(Arc<Mutex<Option<PathBuf>>>);

impl Serving {
    fn folder(&self) -> MutexGuard<'_, Option<PathBuf>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn begin(&self, folder: PathBuf) {
        serving().push(folder.clone());
        *self.folder() = Some(folder);
    }

    pub(crate) fn end(&self) {
        let Some(own) = self.folder().take() else { return };
        let mut serving = serving();
        if let Some(index) = serving.iter().position(|folder| *folder == own) {
            serving.swap_remove(index);
        }
    }
}

/// Waits a moment after an operation in `folder` has been refused a descriptor so many times.
/// Returns `false` if the operation should fail instead.
pub(crate) fn pause(folder: &Path, refusals: u32) -> bool {
    if refusals > REFUSALS_MAX && !serving().iter().any(|replica| folder.starts_with(replica)) {
        return false;
    }
    if refusals == REFUSALS_MAX {
        let folder = folder.display();
        tracing::warn!(%folder, "waiting for a file descriptor; close files or connections, or raise `ulimit -n`");
    }
    #[allow(clippy::disallowed_methods, reason = "a thread that uses the disk may wait")]
    std::thread::sleep(PAUSE);
    true
}
