//! Leases: snapshots that stay readable for longer than versions are usually kept.
//!
//! A lease concerns one replica only. It delays the collection of old versions, on which no outcome
//! depends. Tests: here, `tests/leases.rs`, and `src/engine/tests/permuted.rs`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use plimsoll_core::time::Hlc;

/// The leased snapshots of one executor, each with the number of its leases.
#[derive(Clone, Debug, Default)]
pub(super) struct Leases(Arc<Mutex<BTreeMap<Hlc, usize>>>);

/// Keeps a snapshot of one executor, and all newer ones, until it is dropped.
#[derive(Debug)]
#[must_use = "the snapshot is kept only as long as this value"]
pub struct Lease {
    leases: Leases,
    at: Hlc,
}

impl Leases {
    /// Leases the snapshot at `at`, which the caller has found to be kept.
    pub(super) fn take(&self, at: Hlc) -> Lease {
        *self.counts().entry(at).or_default() += 1;
        let leases = self.clone();
        Lease { leases, at }
    }

    /// The oldest snapshot to keep, if those from `unleased` on are kept in any case.
    pub(super) fn oldest(&self, unleased: Hlc) -> Hlc {
        let lowest = self.counts().first_key_value().map(|(at, _)| *at);
        lowest.map_or(unleased, |lowest| lowest.min(unleased))
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<Hlc, usize>> {
        // Each change is one step, so the counts are whole even if a thread has panicked.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut counts = self.leases.counts();
        let count = counts.get_mut(&self.at).expect("it was counted when it was taken");
        *count -= 1;
        if *count == 0 {
            counts.remove(&self.at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_snapshot_is_kept_until_its_last_lease_ends() {
        let leases = Leases::default();
        let oldest = |unleased| leases.oldest(Hlc::from_bits(unleased)).bits();
        let [high, low, again] = [5, 3, 3].map(|at| leases.take(Hlc::from_bits(at)));
        assert_eq!([oldest(2), oldest(9)], [2, 3]);
        drop(low);
        assert_eq!(oldest(9), 3);
        drop(again);
        assert_eq!(oldest(9), 5);
        drop(high);
        assert_eq!(oldest(9), 9);
    }
}
