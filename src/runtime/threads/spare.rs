//! Whether the machine has a processor to spare for the worker's helpers.
//!
//! A helper repeats some work and wakes the worker, so where it has to take its time from other
//! threads, fewer transactions commit. The time that helpers use counts as spare too. Otherwise
//! they would be sent away as soon as they had filled the last idle processor.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::runtime::time::{Clocks, Threads, idle_time, processor_time};
use plimsoll_core::time::Monotonic;
use plimsoll_engine::engine::Helper;
use plimsoll_engine::replica::ReplicaState;

/// After how much of the worker's processor time the machine is asked again. It counts its idle
/// time in hundredths of a second.
const JUDGED_EVERY: Duration = Duration::from_millis(50);

/// The processor time that the helpers of one worker have used.
#[derive(Clone, Default)]
pub(super) struct HelpersTime {
    micros: Arc<AtomicU64>,
}

impl HelpersTime {
    /// Runs a helper on this thread, and adds its time.
    pub(super) fn run<S: ReplicaState>(&self, helper: &Helper<S>) {
        let mut counted_us = 0;
        helper.run_with(|| {
            let used_us = processor_time(Threads::This).map_or(0, |used| used.as_micros() as u64);
            self.micros
                .fetch_add(used_us.saturating_sub(counted_us), Ordering::Relaxed);
            counted_us = used_us;
        });
    }

    fn total(&self) -> Duration {
        Duration::from_micros(self.micros.load(Ordering::Relaxed))
    }
}

/// Watches the machine from the worker's thread.
pub(super) struct SpareTime {
    helpers: HelpersTime,
    clocks: Clocks,
    /// The worker's processor time from which on the machine is asked again.
    due_at: Duration,
    last: Option<Reading>,
}

#[derive(Clone, Copy)]
struct Reading {
    at: Monotonic,
    /// The time of all idle processors and of the helpers, until then.
    spare: Duration,
}

impl SpareTime {
    pub(super) fn new(helpers: HelpersTime, clocks: Clocks) -> Self {
        Self {
            helpers,
            clocks,
            due_at: JUDGED_EVERY,
            last: None,
        }
    }

    /// Now and then returns whether the machine is saturated. `effort` is the processor time of the
    /// worker so far.
    pub(super) fn poll(&mut self, effort: Duration) -> Option<bool> {
        if effort < self.due_at {
            return None;
        }
        self.due_at = effort + JUDGED_EVERY;
        let reading = idle_time().map(|idle| Reading {
            at: self.clocks.now().monotonic,
            spare: idle + self.helpers.total(),
        });
        Some(self.note(reading))
    }

    /// Whether less than half a processor was spare since the last reading. A system that does not
    /// tell counts as idle.
    fn note(&mut self, reading: Option<Reading>) -> bool {
        let before = std::mem::replace(&mut self.last, reading);
        let Some((before, now)) = before.zip(reading) else {
            return false;
        };
        2 * now.spare.saturating_sub(before.spare) < now.at.since(before.at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_is_saturated_while_less_than_half_a_processor_is_spare() {
        let mut spare = SpareTime::new(HelpersTime::default(), Clocks::start());
        let mut is_saturated = |ms: u64, spare_ms: Option<u64>| {
            let at = Monotonic(ms * 1_000);
            spare.note(spare_ms.map(Duration::from_millis).map(|spare| Reading { at, spare }))
        };
        assert!(!is_saturated(100, Some(900)), "nothing is known yet");
        assert!(is_saturated(200, Some(940)));
        assert!(!is_saturated(300, Some(1_000)));
        assert!(is_saturated(400, Some(1_000)));
        assert!(!is_saturated(500, None), "the system does not tell");
    }
}
