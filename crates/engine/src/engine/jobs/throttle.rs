//! Paces the batches of index builds, migrations and deletions by the time that they take to
//! evaluate, so that other transactions keep their share of the replicas. Builds and migrations
//! also wait while a low disk recovers, because each row that they write again leaves its old
//! version on disk for as long as a snapshot may read it.

use std::time::Duration;

use plimsoll_core::id::TransactionId;
use plimsoll_core::time::Monotonic;
use plimsoll_core::transaction::{Outcome, Settlement};

/// Beside other traffic, batches leave this many times as much time free as they take. Their writes
/// are flushed and merged later, which costs about as much again as evaluating them.
const PAUSE_TIMES: u32 = 6;

/// It stays well below the time after which another coordinator stands in.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// With no more other transactions than this from one round to the next, the database counts as
/// idle.
const IDLE_TRANSACTIONS_MAX: u64 = 8;

/// Old versions stay for half a minute, and sweeping them takes some flushes. A disk that is still
/// low after this long gets its garbage from other writers, and a build would wait for ever.
const WAIT_FOR_SPACE_MAX: Duration = Duration::from_secs(120);

/// The most batches of one round.
const WINDOW_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// When the batches that are under way were submitted.
    began: Option<Monotonic>,
    /// Those of them that are chained, how many of these have committed, and the worker's time for
    /// them.
    chained: Vec<TransactionId>,
    committed: usize,
    worked: Duration,
    window: usize,
    /// How many transactions had been evaluated when the last batches ended.
    evaluated: u64,
    pub(super) resumes_at: Monotonic,
    /// Since when builds and migrations have waited for disk space.
    waiting_since: Option<Monotonic>,
}

impl Throttle {
    /// Whether a batch may be submitted now. If so, it counts as begun.
    pub(super) fn admits(&mut self, now: Monotonic) -> bool {
        let is_due = now >= self.resumes_at;
        self.began = self.began.or(is_due.then_some(now));
        is_due
    }

    /// Whether a batch of a build or a migration still waits for a disk that is recovering.
    pub(super) fn waits_for_space(&mut self, now: Monotonic) -> bool {
        now.since(*self.waiting_since.get_or_insert(now)) < WAIT_FOR_SPACE_MAX
    }

    pub(super) fn on_enough_space(&mut self) {
        self.waiting_since = None;
    }

    pub(super) fn is_in_round(&self) -> bool {
        self.began.is_some()
    }

    /// How many chained batches a round may have.
    pub(super) fn window(&self) -> usize {
        self.window.max(1)
    }

    pub(super) fn on_chained(&mut self, id: TransactionId) {
        self.chained.push(id);
    }

    /// Notes how long the worker has taken for these transactions.
    pub(super) fn on_worked(&mut self, settlements: &[Settlement], took: Duration) {
        let mut own = settlements
            .iter()
            .filter(|one| self.chained.contains(&one.id))
            .peekable();
        if own.peek().is_some() {
            self.worked += took;
            self.committed += own.filter(|one| matches!(one.outcome, Outcome::Committed(_))).count();
        }
    }

    /// Notes that no batch is under way, how many transactions have been evaluated in all, and for
    /// how long every commit waits for the network.
    pub(super) fn on_round_ended(&mut self, evaluated: u64, round_trip: Duration, now: Monotonic) {
        let Some(began) = self.began.take() else { return };
        let (count, lasted) = (std::mem::take(&mut self.chained).len(), now.since(began));
        let others = evaluated.saturating_sub(std::mem::replace(&mut self.evaluated, evaluated) + count as u64);
        let is_busy = others > IDLE_TRANSACTIONS_MAX;
        let worked = match std::mem::take(&mut self.worked) {
            worked if count > 0 => worked,
            _ => lasted.saturating_sub(round_trip),
        };
        if is_busy {
            let pause = (worked * (PAUSE_TIMES + 1)).saturating_sub(lasted);
            self.resumes_at = now.plus(pause.min(PAUSE_MAX));
        }
        // So many that the wait for the network is all the pause that they need.
        let room = round_trip / if is_busy { PAUSE_TIMES } else { 1 };
        let fitting = (room.as_micros() * count as u128 / worked.as_micros().max(1)) as usize;
        self.window = match std::mem::take(&mut self.committed) >= count {
            true => fitting.min(2 * count).min(WINDOW_MAX),
            false => 1,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_followed_by_a_pause_only_beside_other_traffic() {
        let (mut throttle, ms) = (Throttle::default(), |ms: u64| Monotonic(ms * 1_000));
        assert!(throttle.admits(ms(0)));
        throttle.on_round_ended(1, Duration::ZERO, ms(10));
        assert!(throttle.admits(ms(10)));
        throttle.on_round_ended(100, Duration::ZERO, ms(20));
        assert!(!throttle.admits(ms(79)));
        throttle.on_round_ended(200, Duration::ZERO, ms(79));
        assert!(throttle.admits(ms(80)));
        throttle.on_round_ended(300, Duration::ZERO, ms(1_000));
        assert_eq!(throttle.resumes_at, ms(1_000).plus(PAUSE_MAX));
    }

    /// Ends a round whose batches take 2 ms each, over a round trip of 72 ms. Returns the next
    /// window.
    fn after_round(throttle: &mut Throttle, others: u64, outcome: &Outcome) -> usize {
        let (now, count) = (throttle.resumes_at, throttle.window());
        assert!(throttle.admits(now));
        let record = crate::testing::at(1);
        let settlements = Vec::from_iter((0..count as u128).map(|number| Settlement {
            record,
            id: TransactionId::from_u128(number),
            effective: record,
            outcome: outcome.clone(),
        }));
        settlements.iter().for_each(|one| throttle.on_chained(one.id));
        let (worked, trip) = (Duration::from_millis(2) * count as u32, Duration::from_millis(72));
        throttle.on_worked(&[], Duration::from_secs(1));
        throttle.on_worked(&settlements, worked);
        throttle.on_round_ended(
            throttle.evaluated + others + count as u64,
            trip,
            now.plus(trip + worked),
        );
        throttle.window()
    }

    #[test]
    fn the_window_grows_with_successes_up_to_the_share_that_other_traffic_leaves() {
        let (throttle, committed) = (&mut Throttle::default(), Outcome::Committed(Default::default()));
        assert_eq!(
            [100; 4].map(|others| after_round(throttle, others, &committed)),
            [2, 4, 6, 6]
        );
        assert_eq!(
            [0; 3].map(|others| after_round(throttle, others, &committed)),
            [12, 24, WINDOW_MAX]
        );
        let failed = Outcome::Aborted(plimsoll_core::transaction::Abort::Skipped);
        assert_eq!(after_round(throttle, 0, &failed), 1);
    }
}
