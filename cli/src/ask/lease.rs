//! A snapshot that lasts while a long read of it makes progress.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::key::Key;
use plimsoll::limits::{LEASED_SNAPSHOT_AGE_MAX, LEASED_SNAPSHOT_PAUSE_MAX, VERSION_RETENTION};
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

/// A snapshot whose lease is renewed. The runtime's thread must not block meanwhile.
pub(crate) struct Leased {
    pub(crate) snapshot: Snapshot,
    /// How often it has been read.
    progress: Arc<AtomicU64>,
    renewing: JoinHandle<()>,
}

impl Leased {
    pub(crate) async fn take(database: &Plimsoll, mode: ReadMode) -> Result<Self, Failure> {
        let snapshot = database.snapshot(mode).await.map_err(failed)?;
        // This succeeds only with `--folder`, where the replica is in this process.
        let snapshot = snapshot.leased().await.unwrap_or(snapshot);
        let progress = Arc::<AtomicU64>::default();
        let renewing = tokio::spawn(renew(database.clone(), snapshot.at(), Arc::clone(&progress)));
        Ok(Self {
            snapshot,
            progress,
            renewing,
        })
    }

    /// The next entry of a scan of this snapshot.
    pub(crate) async fn next(&self, entries: &mut Entries) -> Result<Option<(Key, Versioned)>, Failure> {
        self.progress.fetch_add(1, Ordering::Relaxed);
        entries.next().await.map_err(failed)
    }

    pub(crate) async fn read(&self, query: Query) -> Result<Answer, Failure> {
        self.progress.fetch_add(1, Ordering::Relaxed);
        self.snapshot.read(query).await.map_err(failed)
    }
}

impl Drop for Leased {
    fn drop(&mut self) {
        self.renewing.abort();
    }
}

async fn renew(database: Plimsoll, at: Hlc, progress: Arc<AtomicU64>) {
    loop {
        sleep(RENEW_EVERY).await;
        database.renew_lease(at, progress.load(Ordering::Relaxed)).await;
    }
}

fn failed(error: ReadError) -> Failure {
    let ReadError::Snapshot(SnapshotError::Collected { .. }) = error else {
        return Failure::Failed(error.to_string());
    };
    Failure::Failed(format!(
        "{error}; a snapshot lasts up to {} minutes, unless its reader pauses for {}, the nodes restart, or \
         the client's scope has no whole table",
        LEASED_SNAPSHOT_AGE_MAX.as_secs() / 60,
        LEASED_SNAPSHOT_PAUSE_MAX.as_secs() / 60,
    ))
}
