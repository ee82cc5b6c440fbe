//! A snapshot that lasts while a long read of it makes progress.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::key::Key;
use plimsoll::limits::{LEASED_SNAPSHOT_AGE_MAX, VERSION_RETENTION};
use plimsoll::query::{Query, ReadMode};
use plimsoll::runtime::{Entries, ReadError, Snapshot};
use plimsoll::time::Hlc;
use plimsoll::transaction::Versioned;
use plimsoll_engine::executor::{Answer, SnapshotError};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::command::Failure;

/// A lease outlasts two renewals that fail. A read that ends before the first one needs none.
const RENEW_EVERY: Duration = Duration::from_secs(VERSION_RETENTION.as_secs() / 4);

/// A reader that has stopped for so long may never go on, and the nodes keep old versions for it.
const STALLED_AFTER: Duration = Duration::from_secs(600);

/// A snapshot whose lease is renewed. The runtime's thread must not block meanwhile.
pub(crate) struct Leased {
    pub(crate) snapshot: Snapshot,
    has_progressed: Arc<AtomicBool>,
    renewing: JoinHandle<()>,
}

impl Leased {
    pub(crate) async fn take(database: &Plimsoll, mode: ReadMode) -> Result<Self, Failure> {
        let snapshot = database.snapshot(mode).await.map_err(failed)?;
        // This succeeds only with `--folder`, where the replica is in this process.
        let snapshot = snapshot.leased().await.unwrap_or(snapshot);
        let has_progressed = Arc::<AtomicBool>::default();
        let renewing = tokio::spawn(renew(database.clone(), snapshot.at(), Arc::clone(&has_progressed)));
        Ok(Self {
            snapshot,
            has_progressed,
            renewing,
        })
    }

    /// The next entry of a scan of this snapshot.
    pub(crate) async fn next(&self, entries: &mut Entries) -> Result<Option<(Key, Versioned)>, Failure> {
        self.has_progressed.store(true, Ordering::Relaxed);
        entries.next().await.map_err(failed)
    }

    pub(crate) async fn read(&self, query: Query) -> Result<Answer, Failure> {
        self.has_progressed.store(true, Ordering::Relaxed);
        self.snapshot.read(query).await.map_err(failed)
    }
}

impl Drop for Leased {
    fn drop(&mut self) {
        self.renewing.abort();
    }
}

async fn renew(database: Plimsoll, at: Hlc, has_progressed: Arc<AtomicBool>) {
    let mut stalled_for = Duration::ZERO;
    while stalled_for < STALLED_AFTER {
        sleep(RENEW_EVERY).await;
        database.renew_lease(at).await;
        stalled_for += RENEW_EVERY;
        if has_progressed.swap(false, Ordering::Relaxed) {
            stalled_for = Duration::ZERO;
        }
    }
}

fn failed(error: ReadError) -> Failure {
    let ReadError::Snapshot(SnapshotError::Collected { .. }) = error else {
        return Failure::Failed(error.to_string());
    };
    Failure::Failed(format!(
        "{error}; a snapshot lasts up to {} minutes, unless its reader pauses for {} or the nodes restart",
        LEASED_SNAPSHOT_AGE_MAX.as_secs() / 60,
        STALLED_AFTER.as_secs() / 60,
    ))
}
