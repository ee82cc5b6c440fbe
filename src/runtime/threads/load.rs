//! Whether the processors are what limits a replica.
//!
//! That needs two things. The process keeps the processors busy, and many transactions wait. Few
//! clients can keep processors busy too, with a sync for each transaction. But they have nothing
//! else to do, so they would only lose by a wait.

use std::time::Duration;

use plimsoll_core::time::Monotonic;

/// How often the load is judged. Transactions come in bursts, because clients send the next ones
/// when they get answers.
const JUDGED_EVERY: Duration = Duration::from_millis(20);

/// So many waiting transactions keep a replica busy for longer than it waits for more of them.
const WAITING_MIN: u64 = 64;

/// From this part of their time on, processors count as busy. Threads that wait for each other
/// never use all of it.
const BUSY_FROM: f64 = 0.7;

/// Judges the load from what it is told now and then.
pub(super) struct Load {
    processors: u32,
    /// When the present interval began, and the processor time of the process until then.
    since: (Monotonic, Duration),
    /// The most transactions that were seen waiting in it.
    waiting: u64,
    is_full: bool,
}

impl Load {
    pub(super) fn on(processors: u32) -> Self {
        Self {
            processors,
            since: (Monotonic(0), Duration::MAX),
            waiting: 0,
            is_full: false,
        }
    }

    /// Notes how many transactions wait. `used` gives the processor time of the process so far, if
    /// the system tells it.
    pub(super) fn note(&mut self, now: Monotonic, waiting: u64, used: impl FnOnce() -> Option<Duration>) {
        self.waiting = self.waiting.max(waiting);
        let passed = now.since(self.since.0);
        if passed >= JUDGED_EVERY {
            let used = used().unwrap_or_default();
            let is_busy = used.saturating_sub(self.since.1) >= (passed * self.processors).mul_f64(BUSY_FROM);
            self.is_full = is_busy && self.waiting >= WAITING_MIN;
            (self.since, self.waiting) = ((now, used), 0);
        }
    }

    /// Whether the processors were the limit in the last interval.
    pub(super) fn is_full(&self) -> bool {
        self.is_full
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processors_are_the_limit_if_they_are_busy_while_many_transactions_wait() {
        let mut load = Load::on(2);
        let mut is_full = |ms: u64, waiting, used_ms| {
            load.note(Monotonic(ms * 1_000), waiting, || Some(Duration::from_millis(used_ms)));
            load.is_full()
        };
        assert!(!is_full(20, 100, 900), "what was used before the start does not count");
        assert!(!is_full(40, 10, 940), "few wait");
        assert!(!is_full(60, 100, 960), "one processor is free");
        assert!(!is_full(70, 100, 978), "it is not judged yet");
        assert!(is_full(80, 10, 996), "many have waited meanwhile");
        assert!(!is_full(100, 10, 1_036));
    }
}
