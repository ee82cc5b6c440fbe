//! Which leases of snapshots a node renews for one client.
//!
//! The client reports its progress, because most nodes do not see its reads: it asks only one, and
//! the others keep the snapshot for a failover or for their groups. A client that makes its
//! progress up is still bound by [`LEASED_SNAPSHOT_AGE_MAX`].

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use plimsoll_core::limits::{LEASED_SNAPSHOT_AGE_MAX, LEASED_SNAPSHOT_PAUSE_MAX};
use plimsoll_core::time::Hlc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How many leases one client may hold. A long read has three or four that overlap.
const LEASES_AT_ONCE: usize = 256;

/// The progress of so many snapshots of one client is remembered.
const SNAPSHOTS_MAX: usize = 4_096;

pub(super) struct Leases {
    /// One for each lease that the client holds.
    permits: Arc<Semaphore>,
    reads: Mutex<BTreeMap<Hlc, Progress>>,
}

/// How far the read of a snapshot has come, and since when.
#[derive(Clone, Copy)]
struct Progress {
    reported: u64,
    since: Duration,
}

impl Default for Leases {
    fn default() -> Self {
        Self {
            permits: Arc::new(Semaphore::new(LEASES_AT_ONCE)),
            reads: Mutex::default(),
        }
    }
}

impl Leases {
    /// The permit for one more lease, unless the read has stalled or the client has too many.
    pub(super) fn permit(&self, at: Hlc, reported: u64, now: Duration) -> Option<OwnedSemaphorePermit> {
        let permit = Arc::clone(&self.permits).try_acquire_owned().ok()?;
        // Each change is one step, so the data is complete even if a thread has panicked.
        let mut reads = self.reads.lock().unwrap_or_else(PoisonError::into_inner);
        reads.retain(|_, progress| now.saturating_sub(progress.since) <= LEASED_SNAPSHOT_AGE_MAX);
        if reads.len() >= SNAPSHOTS_MAX && !reads.contains_key(&at) {
            return None;
        }
        let latest = Progress { reported, since: now };
        let progress = reads.entry(at).or_insert(latest);
        if progress.reported != reported {
            *progress = latest;
        }
        if now.saturating_sub(progress.since) > LEASED_SNAPSHOT_PAUSE_MAX {
            return None;
        }
        Some(permit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_renewed_only_while_its_read_makes_progress() {
        let leases = Leases::default();
        let is_renewed = |at_ms, reported, minute: u64| {
            let now = Duration::from_secs(60 * minute);
            leases.permit(Hlc::from_unix_millis(at_ms), reported, now).is_some()
        };
        let [one, other] = [1_800_000_000_000, 1_800_000_001_000];
        assert!(is_renewed(one, 5, 0) && is_renewed(one, 6, 9) && is_renewed(one, 6, 19));
        assert!(is_renewed(other, 7, 19));
        assert!(!is_renewed(one, 6, 20) && is_renewed(other, 7, 20));
    }
}
