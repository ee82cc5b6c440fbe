//! A number of things that a server may have at once. Nothing waits for one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

#[derive(Debug)]
pub(crate) struct Quota {
    free: Arc<Semaphore>,
    pub(crate) limit: usize,
    refusals: AtomicU64,
}

/// What the metrics show of a limit.
pub(crate) struct Usage {
    pub(crate) used: usize,
    pub(crate) limit: usize,
    pub(crate) refusals: u64,
}

impl Quota {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            free: Arc::new(Semaphore::new(limit)),
            limit,
            refusals: AtomicU64::new(0),
        })
    }

    /// Takes so many until the permit is dropped, or counts a refusal.
    pub(crate) fn take(&self, count: u32) -> Option<OwnedSemaphorePermit> {
        let taken = Arc::clone(&self.free).try_acquire_many_owned(count).ok();
        self.refusals.fetch_add(taken.is_none().into(), Ordering::Relaxed);
        taken
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage {
            used: self.limit - self.free.available_permits(),
            limit: self.limit,
            refusals: self.refusals.load(Ordering::Relaxed),
        }
    }
}
