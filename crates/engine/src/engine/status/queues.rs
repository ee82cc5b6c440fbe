//! What waits in a replica, beside the limits from which on clients are refused.

use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::limits::{READS_WAITING_MAX, STREAM_BYTES_KEPT_MAX, UNSTABLE_BYTES_MAX};
use plimsoll_protocol::host::Host;
use plimsoll_protocol::node::Node;

/// How much waits in one queue, and the limit from which on the replica refuses clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Queue {
    /// How much waits now.
    pub length: u64,
    /// The limit.
    pub limit: u64,
}

impl Queue {
    pub(crate) fn new(length: usize, limit: usize) -> Self {
        let (length, limit) = (length as u64, limit as u64);
        Self { length, limit }
    }

    /// Of two measures of one queue, the one that has used more of its limit.
    fn or_fuller(self, other: Self) -> Self {
        let own_share = u128::from(self.length) * u128::from(other.limit);
        let other_share = u128::from(other.length) * u128::from(self.limit);
        if other_share > own_share { other } else { self }
    }
}

/// The queues whose limits make a replica refuse clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Queues {
    /// Transactions of this replica's callers that are not answered yet.
    pub transactions: Queue,
    /// Transactions of all nodes that are not evaluated here. Beyond the limit the replica refuses
    /// transactions if it is also behind by more than 0.1 s.
    pub unevaluated: Queue,
    /// Reads that wait for their snapshot.
    pub reads: Queue,
    /// Bytes of this node's transactions that a majority does not hold yet.
    pub unreplicated_bytes: Queue,
    /// Bytes of transactions whose writes are not flushed yet: this node's own or those of all
    /// nodes, whichever are nearer to their limit.
    pub unflushed_bytes: Queue,
    /// Bytes of answers that callers have not taken yet.
    pub answer_bytes: Queue,
}

impl Queues {
    /// The queues of a process, each in the group where it is longest, and those of its gate.
    pub(crate) fn of(host: &Host, node: &Node, transactions: Queue, answer_bytes: Queue) -> Self {
        let held = || host.all(node).map(|(_, one)| one).filter(|one| one.logs_records());
        let (unevaluated, unevaluated_max) = held().map(Node::records_waiting).max().unwrap_or_default();
        let longest = |all: (usize, usize), one: (usize, usize)| (all.0.max(one.0), all.1.max(one.1));
        let (unreplicated, unflushed) = held().map(Node::own_bytes_waiting).fold((0, 0), longest);
        let own_unflushed = Queue::new(unflushed, STREAM_BYTES_KEPT_MAX);
        // The memory budget limits the records of all coordinators. That limit comes first if the
        // budget is small, or if most transactions arrive at other nodes.
        let all_unflushed = Queue::new(held().map(Node::unflushed_bytes).sum(), host.limits.unflushed_bytes);
        Self {
            transactions,
            unevaluated: Queue::new(unevaluated, unevaluated_max),
            reads: Queue::new(node.reads_waiting(), READS_WAITING_MAX),
            unreplicated_bytes: Queue::new(unreplicated, UNSTABLE_BYTES_MAX),
            unflushed_bytes: own_unflushed.or_fuller(all_unflushed),
            answer_bytes,
        }
    }

    /// Each queue with its name.
    pub fn named(&self) -> impl Iterator<Item = (&'static str, Queue)> {
        let Self {
            transactions,
            unevaluated,
            reads,
            unreplicated_bytes,
            unflushed_bytes,
            answer_bytes,
        } = *self;
        [
            ("transactions", transactions),
            ("unevaluated", unevaluated),
            ("reads", reads),
            ("unreplicated_bytes", unreplicated_bytes),
            ("unflushed_bytes", unflushed_bytes),
            ("answer_bytes", answer_bytes),
        ]
        .into_iter()
    }
}
