//! What a node reports of itself, to its driver and to an observer of the whole cluster. Nothing
//! here changes the node.

use super::super::Divergence;
use super::super::acceptor::Acceptor;
use super::super::config::Membership;
use super::super::decree::Decree;
use super::super::stream::Stream;
use super::counters::Counters;
use super::{GroupState, Node};
use plimsoll_core::id::{Epoch, NodeId};
use plimsoll_core::time::{Hlc, Monotonic};

impl Node {
    /// How far the versions are known to be durable.
    pub fn flushed(&self) -> Hlc {
        self.state.flushed()
    }

    /// The other nodes that hold the data, ascending.
    pub fn holders(&self) -> Vec<NodeId> {
        self.state.other_members()
    }

    /// This node's id.
    pub fn id(&self) -> NodeId {
        self.state.config.id
    }

    /// The difference from a majority because of which this replica has stopped serving clients;
    /// none in a sound replica.
    pub fn quarantine(&self) -> Option<&Divergence> {
        self.state.replica.quarantine.as_ref()
    }

    /// The number of records of all nodes that are not evaluated here, and the number from which on
    /// this node may refuse transactions.
    pub fn records_waiting(&self) -> (usize, usize) {
        (self.state.waiting_for_evaluation(), self.state.waiting_max())
    }

    /// The number of reads that wait for their snapshot.
    pub fn reads_waiting(&self) -> usize {
        self.state.front.reads.count()
    }

    /// Up to where a majority durably holds the stream of each coordinator, as far as this node
    /// knows. Coordinators that have resigned are left out.
    pub fn coordinators_reached(&self) -> impl Iterator<Item = (NodeId, Hlc)> {
        let coordinators = self.membership().coordinators.iter();
        let reached = coordinators.map(|coordinator| (*coordinator, self.stable(*coordinator)));
        reached.filter(|(_, reached)| *reached != Hlc::MAX)
    }

    /// The boundaries between which replicas came to differ, while no majority agrees.
    pub fn dispute_arose(&self) -> Option<(Hlc, Hlc)> {
        self.state.replica.agreement.dispute_arose()
    }

    /// Whether all members have reported their states, and no majority agrees with this one.
    pub fn is_deadlocked(&self, now: Monotonic) -> bool {
        let others = self.state.disputed_with(now).len();
        others > 0 && others + 1 == self.membership().members.len() && self.quarantine().is_none()
    }

    /// What this node has counted since it started.
    pub fn counters(&self) -> &Counters {
        &self.state.counters
    }

    /// Every decree installed here, ascending.
    pub fn decrees(&self) -> &[Decree] {
        &self.state.epochs.decrees
    }

    /// What this member has promised and accepted for the end of the current epoch.
    pub fn vote(&self) -> &Acceptor {
        self.state.epochs.succession.acceptor()
    }

    /// What a majority durably holds of the stream of `coordinator` in the current epoch, as far as
    /// this node knows.
    pub fn stable(&self, coordinator: NodeId) -> Hlc {
        self.state.epochs.period.watermark().stable(coordinator)
    }

    /// Whether that lies above `bound`, for the stream with this place and coordinator.
    pub fn is_stable_above(&self, bound: Hlc, coordinator: NodeId) -> bool {
        self.state.epochs.period.watermark().is_stable_above(bound, coordinator)
    }

    /// The streams of the epochs that this node still keeps. The oldest epoch comes first, and its
    /// streams ascend by coordinator.
    pub fn streams_held(&self) -> impl Iterator<Item = (Epoch, NodeId, &Stream)> {
        self.state.epochs.periods().flat_map(|period| {
            let epoch = period.membership().epoch;
            let streams = period.streams().iter();
            streams.map(move |(coordinator, stream)| (epoch, *coordinator, stream))
        })
    }
}

impl GroupState {
    pub(crate) fn watermark(&self) -> Hlc {
        self.epochs.period.watermark().watermark()
    }

    pub(crate) fn evaluated(&self) -> Hlc {
        self.replica.evaluation.evaluated()
    }

    pub(crate) fn membership(&self) -> &Membership {
        self.epochs.period.membership()
    }

    /// The size of this node's own records that a majority does not hold yet, and of those whose
    /// versions are not flushed, in bytes.
    pub(crate) fn own_bytes_waiting(&self) -> (usize, usize) {
        let flushed = self.flushed();
        let kept = self.epochs.periods().map(|period| period.kept_bytes(flushed)).sum();
        (self.epochs.period.unstable_bytes(), kept)
    }
}
