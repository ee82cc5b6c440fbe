//! The transactions that a node has issued recently, and how long each took until each stage.

use std::collections::VecDeque;
use std::time::Duration;

use super::latencies::Latencies;
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::TransactionId;
use plimsoll_core::time::Monotonic;
use plimsoll_core::transaction::LOG_TARGET;
use plimsoll_protocol::Trace;

/// How many transactions are kept for questions. Under load these are the transactions of the last
/// moments, and on a quiet day all of them.
const RECENT_MAX: usize = 8_192;

/// A transaction that takes this long is slow, and the log says where its time went.
const SLOW: Duration = Duration::from_secs(1);

/// At most one slow transaction is logged in this time.
const LOGGED_EVERY: Duration = Duration::from_secs(1);

/// How many of the slowest transactions are kept, for each period and for the answer.
const SLOWEST_MAX: usize = 5;

/// The slowest transactions are those of the last six periods: a minute.
const PERIOD: Duration = Duration::from_secs(10);
const PERIODS: u32 = 6;

/// How long a node's transactions took until they had passed each stage, see [`Trace`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Stages {
    /// Until the record was on the node's own disk.
    pub logged: Latencies,
    /// Until the record was on the disks of a majority.
    pub replicated: Latencies,
    /// Until the record was below the watermark.
    pub ordered: Latencies,
    /// Until the record was evaluated.
    pub evaluated: Latencies,
}

#[derive(Debug, Default)]
pub(crate) struct Traces {
    recent: VecDeque<(TransactionId, Trace)>,
    stages: Stages,
    /// The slowest transactions of each period, and when the period began. The slowest is the
    /// first.
    slowest: VecDeque<(Monotonic, Vec<Trace>)>,
    logged_at: Option<Monotonic>,
}

impl Traces {
    pub(crate) fn note(&mut self, id: TransactionId, trace: Trace, now: Monotonic) {
        let Stages {
            logged,
            replicated,
            ordered,
            evaluated,
        } = &mut self.stages;
        logged.note_us(trace.logged_us);
        replicated.note_us(trace.replicated_us);
        ordered.note_us(trace.ordered_us);
        evaluated.note_us(trace.evaluated_us);
        let is_logged = trace.evaluated_us >= SLOW.as_micros() as u64
            && self
                .logged_at
                .is_none_or(|logged_at| now >= logged_at.plus(LOGGED_EVERY));
        let Trace {
            at,
            logged_us,
            replicated_us,
            ordered_us,
            evaluated_us,
            waited_for,
            ..
        } = trace;
        tracing::trace!(
            target: LOG_TARGET, node = %at.node, %id, %at, logged_us, replicated_us, ordered_us, evaluated_us, ?waited_for,
            "transaction answered"
        );
        if is_logged {
            self.logged_at = Some(now);
            tracing::warn!(%id, %at, ?trace, "slow transaction");
        }
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.note_slowest(&trace, now);
        self.recent.push_back((id, trace));
    }

    fn note_slowest(&mut self, trace: &Trace, now: Monotonic) {
        if self.slowest.back().is_none_or(|(began, _)| now >= began.plus(PERIOD)) {
            self.slowest.push_back((now, Vec::new()));
            self.slowest.retain(|(began, _)| is_recent(*began, now));
        }
        let Some((_, slowest)) = self.slowest.back_mut() else {
            return;
        };
        let is_slower = |other: &Trace| other.evaluated_us >= trace.evaluated_us;
        if !slowest.get(SLOWEST_MAX - 1).is_some_and(is_slower) {
            let place = slowest.partition_point(is_slower);
            slowest.insert(place, trace.clone());
            slowest.truncate(SLOWEST_MAX);
        }
    }

    /// The slowest transactions of the last minute, the slowest first.
    pub(crate) fn slowest(&self, now: Monotonic) -> Vec<Trace> {
        let periods = self.slowest.iter().filter(|(began, _)| is_recent(*began, now));
        let mut slowest: Vec<Trace> = periods.flat_map(|(_, slowest)| slowest).cloned().collect();
        slowest.sort_by_key(|trace| std::cmp::Reverse(trace.evaluated_us));
        slowest.truncate(SLOWEST_MAX);
        slowest
    }

    /// The last transaction under this id.
    pub(crate) fn find(&self, id: TransactionId) -> Option<Trace> {
        let found = self.recent.iter().rev().find(|(found, _)| *found == id);
        found.map(|(_, trace)| trace.clone())
    }

    pub(crate) fn stages(&self) -> Stages {
        self.stages
    }
}

/// Whether a period that began then is one of the last ones.
fn is_recent(began: Monotonic, now: Monotonic) -> bool {
    now < began.plus(PERIOD * PERIODS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_core::id::NodeId;
    use plimsoll_core::time::{Hlc, Timestamp};
    use plimsoll_core::transaction::ThunkId;

    #[test]
    fn the_slowest_of_the_last_minute_are_kept_and_no_older_ones() {
        let mut traces = Traces::default();
        let at = |second: u64| Monotonic(second * 1_000_000);
        let mut note = |second, evaluated_us| {
            let trace = Trace {
                thunk: ThunkId {
                    name: "test".into(),
                    version: 1,
                },
                at: Timestamp {
                    hlc: Hlc::ZERO,
                    node: NodeId::new(1),
                },
                logged_us: 0,
                replicated_us: 0,
                ordered_us: 0,
                evaluated_us,
                waited_for: None,
            };
            traces.note(TransactionId::from_u128(0), trace, at(second));
        };
        note(0, 900);
        for quick in 0..100 {
            note(30, quick);
        }
        note(31, 800);
        note(45, 850);
        let slowest = |second| {
            let slowest = traces.slowest(at(second)).into_iter();
            slowest.map(|trace| trace.evaluated_us).collect::<Vec<_>>()
        };
        assert_eq!(slowest(59), [900, 850, 800, 99, 98]);
        assert_eq!(slowest(60), [850, 800, 99, 98, 97]);
        assert_eq!(slowest(100), [850]);
        assert!(slowest(200).is_empty());
    }
}
