//! Where the time of a transaction goes: when it passed each stage at the coordinator that issued
//! it.
//!
//! Three of the stages are bounds that rise. So it costs little to follow them for every
//! transaction: only the transactions between the old and the new value of a bound are touched.
//! Nothing here influences the protocol. Tests: here, and `tests/traces.rs`.

use std::collections::VecDeque;

use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::{NodeId, TransactionId};
use plimsoll_core::time::{Hlc, Monotonic, Timestamp};
use plimsoll_core::transaction::{Settlement, ThunkId, Transaction};

/// How many traces are kept until the driver takes them.
const ENDED_MAX: usize = 4_096;

/// How long one transaction took to pass each stage, in microseconds since its coordinator issued
/// it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Trace {
    /// The thunk of the transaction.
    pub thunk: ThunkId,
    /// The timestamp of the transaction. The node in it is the coordinator that issued it.
    pub at: Timestamp,
    /// When it was on the coordinator's disk.
    pub logged_us: u64,
    /// When it was on the disks of a majority.
    pub replicated_us: u64,
    /// When the watermark passed it. By then every coordinator had promised to issue nothing before
    /// it.
    pub ordered_us: u64,
    /// When the coordinator's replica had evaluated it. The client was answered then.
    pub evaluated_us: u64,
    /// The coordinator whose promise came last; none if it is not known.
    pub waited_for: Option<NodeId>,
}

/// The transactions of this node that are under way, and those that have ended.
#[derive(Clone, Debug, Default)]
pub(crate) struct Traces {
    /// Ascending by place.
    open: VecDeque<Open>,
    /// How far each stage has come.
    passed: [Hlc; 3],
    ended: VecDeque<(TransactionId, Trace)>,
}

#[derive(Clone, Debug)]
struct Open {
    id: TransactionId,
    thunk: ThunkId,
    at: Hlc,
    began: Monotonic,
    /// When it passed each stage; zero if it has not.
    stages_us: [u64; 3],
    waited_for: Option<NodeId>,
}

impl Traces {
    /// Notes that this node has issued the transaction at `at`.
    pub(crate) fn begin(&mut self, transaction: &Transaction, at: Hlc, now: Monotonic) {
        self.open.push_back(Open {
            id: transaction.id,
            thunk: transaction.call.thunk.clone(),
            at,
            began: now,
            stages_us: [0; 3],
            waited_for: None,
        });
    }

    /// Whether a transaction has not passed the last of the three stages.
    pub(crate) fn are_under_way(&self) -> bool {
        self.open.back().is_some_and(|last| last.at > self.passed[2])
    }

    /// Notes how far the three stages have come: this node's disk, the disks of a majority, and the
    /// watermark. `waited_for` is the coordinator for which the watermark last waited.
    pub(crate) fn pass(&mut self, bounds: [Hlc; 3], waited_for: Option<NodeId>, now: Monotonic) {
        for (stage, bound) in bounds.into_iter().enumerate() {
            let before = self.passed[stage];
            if bound <= before {
                continue;
            }
            self.passed[stage] = bound;
            let first = self.open.partition_point(|open| open.at <= before);
            for open in self.open.range_mut(first..).take_while(|open| open.at <= bound) {
                // Zero means "not passed", so a transaction that passes at once gets 1.
                open.stages_us[stage] = (now.since(open.began).as_micros() as u64).max(1);
                open.waited_for = waited_for;
            }
        }
    }

    /// Notes that these transactions were evaluated.
    pub(crate) fn end(&mut self, own: NodeId, settlements: &[Settlement], now: Monotonic) {
        for settlement in settlements.iter().filter(|settlement| settlement.record.node == own) {
            let at = settlement.record.hlc;
            let first = self.open.pop_front_if(|first| first.at == at);
            let later = || {
                self.open
                    .remove(self.open.binary_search_by_key(&at, |open| open.at).ok()?)
            };
            let Some(open) = first.or_else(later) else {
                continue;
            };
            let evaluated_us = now.since(open.began).as_micros() as u64;
            // A transaction may be evaluated in the step in which it passes a stage. Then this
            // comes before the stage was noted.
            let [logged_us, replicated_us, ordered_us] =
                open.stages_us.map(|us| if us == 0 { evaluated_us } else { us });
            if self.ended.len() == ENDED_MAX {
                self.ended.pop_front();
            }
            let trace = Trace {
                thunk: open.thunk,
                at: settlement.record,
                logged_us,
                replicated_us,
                ordered_us,
                evaluated_us,
                waited_for: open.waited_for,
            };
            self.ended.push_back((open.id, trace));
        }
    }

    /// Notes that another epoch has begun. Void transactions are issued again, and the bounds begin
    /// again.
    pub(crate) fn begin_epoch(&mut self) {
        self.open.clear();
        self.passed = [Hlc::ZERO; 3];
    }

    /// Removes and returns the traces that have ended since the last call, with the ids of their
    /// transactions.
    pub(crate) fn take_ended(&mut self) -> impl Iterator<Item = (TransactionId, Trace)> {
        self.ended.drain(..)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{hlc, node, transaction};
    use super::*;
    use plimsoll_core::key::Value;
    use plimsoll_core::transaction::Outcome;

    #[test]
    fn each_transaction_is_told_when_it_passed_each_stage() {
        let mut traces = Traces::default();
        let id = |number| TransactionId::from_u128(number);
        let settled = |at| Settlement {
            record: Timestamp {
                hlc: hlc(at),
                node: node(1),
            },
            id: id(u128::from(at)),
            effective: Timestamp {
                hlc: hlc(at),
                node: node(1),
            },
            outcome: Outcome::Committed(Value::default()),
        };
        traces.begin(&transaction(3), hlc(3), Monotonic(100));
        traces.begin(&transaction(5), hlc(5), Monotonic(200));
        traces.pass([hlc(5), hlc(3), hlc(0)], None, Monotonic(300));
        traces.pass([hlc(5), hlc(5), hlc(4)], Some(node(2)), Monotonic(400));
        assert!(traces.are_under_way());
        traces.end(node(1), &[settled(3)], Monotonic(450));
        traces.pass([hlc(6), hlc(6), hlc(6)], Some(node(3)), Monotonic(500));
        assert!(!traces.are_under_way());
        traces.end(node(1), &[settled(5), settled(9)], Monotonic(600));
        let ended: Vec<_> = traces.take_ended().collect();
        let stages = ended.iter().map(|(_, trace)| {
            let stages = [
                trace.logged_us,
                trace.replicated_us,
                trace.ordered_us,
                trace.evaluated_us,
            ];
            (trace.at.hlc, stages, trace.waited_for)
        });
        assert_eq!(
            stages.collect::<Vec<_>>(),
            [
                (hlc(3), [200, 200, 300, 350], Some(node(2))),
                (hlc(5), [100, 200, 300, 400], Some(node(3)))
            ]
        );
    }
}
