//! Limits how many records across groups a front has under way while they trust nobody.
//!
//! Such records end a chain of held results, so each takes a round trip of its own, and everything
//! behind them waits. Between regions, a burst of them in the middle of a deploy would keep all
//! nodes unready for many seconds, and so would stop the deploy that ends this state. A call that
//! waits at its front instead gets its trust only when it is issued.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use plimsoll_core::time::{Hlc, Monotonic};

/// By Little's law, a window of as many records as were answered within this time keeps their
/// latency near it. With a lower latency the window grows exponentially.
const LATENCY_TARGET: Duration = Duration::from_secs(1);

/// A record leaves the window after this time, so one that is stuck or void blocks no other.
const COUNTS_FOR: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Default)]
pub(super) struct HeldWindow {
    /// When each record in the window was issued.
    open: BTreeMap<Hlc, Monotonic>,
    /// When records of the window were answered, the oldest first.
    answers: VecDeque<Monotonic>,
}

impl HeldWindow {
    pub(super) fn is_full(&mut self, now: Monotonic) -> bool {
        while let Some(oldest) = self.open.first_entry()
            && now.since(*oldest.get()) >= COUNTS_FOR
        {
            oldest.remove();
        }
        let outdated = self.answers.partition_point(|at| now.since(*at) >= LATENCY_TARGET);
        self.answers.drain(..outdated);
        self.open.len() > self.answers.len()
    }

    pub(super) fn on_issued(&mut self, hlc: Hlc, now: Monotonic) {
        self.open.insert(hlc, now);
    }

    /// Takes the answer to any record of this front.
    #[inline]
    pub(super) fn on_answered(&mut self, hlc: Hlc, now: Monotonic) {
        if self.open.remove(&hlc).is_some() {
            self.answers.push_back(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The most records under way, and how many are answered, in ten seconds of unlimited demand.
    /// The groups answer one record in each `service_ms`, and none before `latency_ms`.
    fn run(service_ms: u64, latency_ms: u64) -> (usize, usize) {
        let mut window = HeldWindow::default();
        let mut queue = VecDeque::new();
        let (mut hlc, mut last_answer_ms, mut peak, mut answered) = (Hlc::ZERO, 0, 0, 0);
        for ms in 0..10_000 {
            let now = Monotonic(ms * 1000);
            while let Some((record, _)) = queue.pop_front_if(|(_, due_ms)| *due_ms <= ms) {
                window.on_answered(record, now);
                answered += 1;
            }
            while queue.len() < 500 && !window.is_full(now) {
                hlc = hlc.next();
                window.on_issued(hlc, now);
                last_answer_ms = (last_answer_ms + service_ms).max(ms + latency_ms);
                queue.push_back((hlc, last_answer_ms));
            }
            peak = peak.max(queue.len());
        }
        (peak, answered)
    }

    #[test]
    fn slow_records_leave_a_backlog_of_about_a_second_and_keep_their_rate() {
        let (peak, answered) = run(150, 150);
        assert!(peak <= 8 && answered >= 65, "{peak} under way, {answered} answered");
    }

    #[test]
    fn records_that_do_not_wait_for_each_other_are_soon_unlimited() {
        assert_eq!(run(0, 200).0, 500);
    }

    #[test]
    fn a_record_that_is_never_answered_blocks_others_only_briefly() {
        assert_eq!(run(60_000, 0), (5, 0));
    }
}
