//! Holds back the batches of index builds, migrations and deletions while other transactions need
//! the replicas.

use std::time::Duration;

use crate::time::Monotonic;

/// Beside other traffic, a batch is followed by a pause this many times as long as it took. Its
/// writes are flushed and merged later, which costs about as much again as evaluating it.
const PAUSE_TIMES: u32 = 6;

/// A batch between regions mostly waits for the network, which keeps nobody from working. The limit
/// also stays well below the time after which another coordinator stands in.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// With no more transactions than this from one batch to the next, the database counts as idle.
const IDLE_TRANSACTIONS_MAX: u64 = 8;

#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// When the batches that are under way were submitted.
    began: Option<Monotonic>,
    /// How many transactions had been evaluated when the last batches ended.
    evaluated: u64,
    pub(super) resumes_at: Monotonic,
}

impl Throttle {
    /// Whether a batch may be submitted now. If so, it counts as begun.
    pub(super) fn admits(&mut self, now: Monotonic) -> bool {
        let is_due = now >= self.resumes_at;
        self.began = self.began.or(is_due.then_some(now));
        is_due
    }

    /// Notes that no batch is under way, and how many transactions have been evaluated in all.
    pub(super) fn on_round_ended(&mut self, evaluated: u64, now: Monotonic) {
        let Some(began) = self.began.take() else { return };
        if evaluated - std::mem::replace(&mut self.evaluated, evaluated) > IDLE_TRANSACTIONS_MAX {
            self.resumes_at = now.plus((now.since(began) * PAUSE_TIMES).min(PAUSE_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_followed_by_a_pause_only_beside_other_traffic() {
        let (mut throttle, ms) = (Throttle::default(), |ms: u64| Monotonic(ms * 1_000));
        assert!(throttle.admits(ms(0)));
        throttle.on_round_ended(1, ms(10));
        assert!(throttle.admits(ms(10)));
        throttle.on_round_ended(100, ms(20));
        assert!(!throttle.admits(ms(79)));
        throttle.on_round_ended(200, ms(79));
        assert!(throttle.admits(ms(80)));
        throttle.on_round_ended(300, ms(1_000));
        assert_eq!(throttle.resumes_at, ms(1_000).plus(PAUSE_MAX));
    }
}
