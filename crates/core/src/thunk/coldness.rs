//! Whether a query function has lately waited for the disk, or was too costly for its caller's
//! thread.
//!
//! A function cannot be stopped at a cold read, so it waits where it runs. To spare callers'
//! threads further waits, its next calls start on the pool. So does the call after a costly one,
//! because a run that is stopped for its cost must begin again there.

use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering};

/// After so many runs in a row without a wait, a function runs on its callers' threads again.
const WARM_RUNS: u32 = 16;

/// A query that costs more, which takes about a millisecond, does not run on its caller's thread.
pub const LOCAL_COST_MAX: u64 = 1 << 20;

thread_local! {
    /// How often this thread has waited for the disk.
    static WAITS: Cell<u32> = const { Cell::new(0) };
}

pub fn note_wait() {
    WAITS.set(WAITS.get().wrapping_add(1));
}

#[inline(always)]
fn waits() -> u32 {
    WAITS.try_with(Cell::get).unwrap_or(0)
}

#[derive(Debug, Default)]
pub struct Coldness {
    warm_runs_needed: AtomicU32,
}

impl Coldness {
    #[inline]
    pub fn is_cold(&self) -> bool {
        self.warm_runs_needed.load(Ordering::Relaxed) > 0
    }

    /// Makes one run of the function, and notes whether it has waited.
    #[inline]
    pub fn observe<T>(&self, run: impl FnOnce() -> T) -> T {
        let before = waits();
        let result = run();
        let needed = &self.warm_runs_needed;
        if waits() != before {
            needed.store(WARM_RUNS, Ordering::Relaxed);
        } else {
            let _ = needed.try_update(Ordering::Relaxed, Ordering::Relaxed, |needed| needed.checked_sub(1));
        }
        result
    }

    /// Notes the cost of a run on the pool, after it was [observed](Self::observe).
    pub fn note_cost(&self, cost: u64) {
        if cost > LOCAL_COST_MAX {
            self.warm_runs_needed.fetch_max(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_function_that_has_waited_is_cold_until_its_runs_stop_waiting() {
        let coldness = Coldness::default();
        note_wait();
        coldness.observe(|| ());
        assert!(!coldness.is_cold(), "the wait was another function's");
        coldness.observe(note_wait);
        for _ in 0..WARM_RUNS {
            assert!(coldness.is_cold());
            coldness.observe(|| ());
        }
        assert!(!coldness.is_cold());
    }

    #[test]
    fn only_the_call_after_a_costly_run_starts_on_the_pool() {
        let coldness = Coldness::default();
        for (cost, is_cold) in [(LOCAL_COST_MAX + 1, true), (u64::MAX, true), (LOCAL_COST_MAX, false)] {
            coldness.observe(|| ());
            coldness.note_cost(cost);
            assert_eq!(coldness.is_cold(), is_cold, "after a cost of {cost}");
        }
    }
}
