//! The methods of a [`Node`] that handlers call too. Each passes the node's own process to the
//! method of the same name in [`GroupState`](super::GroupState).

use std::collections::BTreeMap;
use std::time::Duration;

use super::super::Refusal;
use super::super::config::Membership;
use super::super::hello::Unwelcome;
use super::super::message::Message;
use super::{Node, Rest, Stop};
use plimsoll_core::id::NodeId;
use plimsoll_core::lattice::Row;
use plimsoll_core::time::{Hlc, Monotonic, Now};
use plimsoll_core::transaction::ThunkId;

impl Node {
    /// The record before which evaluation has stopped here; none if it goes on.
    pub fn stands_before(&self) -> Option<Stop> {
        self.state.stands_before(&self.process)
    }

    /// The nodes that take nothing from this node, ascending, and why.
    pub fn refused_by(&self) -> impl Iterator<Item = (NodeId, Unwelcome)> {
        self.state.refused_by(&self.process)
    }

    /// The first message of a frame to `peer`. There is none if the node was started with
    /// [`Start::AtOnce`](crate::config::Start::AtOnce).
    pub fn introduction(&self, peer: NodeId, raw: Now) -> Option<Message> {
        self.state.introduction(&self.process, peer, raw)
    }

    /// Whether this node stores the data of its group.
    pub fn is_member(&self) -> bool {
        self.state.is_member()
    }

    /// The highest bound below which the set of transactions is final, as far as this node knows.
    pub fn watermark(&self) -> Hlc {
        self.state.watermark()
    }

    /// Everything at or below it is in this replica's versions.
    pub fn evaluated(&self) -> Hlc {
        self.state.evaluated()
    }

    /// The current epoch, with its members and coordinators.
    pub fn membership(&self) -> &Membership {
        self.state.membership()
    }

    /// Every timestamp of the current epoch lies above it. It is [`Hlc::ZERO`] in the first epoch.
    pub fn epoch_start(&self) -> Hlc {
        self.state.epochs.epoch_start()
    }

    /// The thunk that is not registered here and stops this replica's evaluation; none if
    /// evaluation goes on.
    pub fn blocked_by(&self) -> Option<&ThunkId> {
        self.state.replica.blocked_by()
    }

    /// The size of all records of streams that this node keeps for nodes that may need them, in
    /// bytes.
    pub fn records_bytes_kept(&self) -> usize {
        self.state.epochs.records_bytes_kept()
    }

    /// Whether so much waits for evaluation here that clients of other nodes get their answers long
    /// before clients of this one would.
    pub fn is_behind(&self) -> bool {
        self.state.is_behind()
    }

    /// The members that were removed from the coordinators within the last ten minutes and do not
    /// coordinate now, as far as this node knows.
    pub fn resting(&self, now: Monotonic) -> BTreeMap<NodeId, Rest> {
        self.state.resting(&self.process, now)
    }

    /// When the next [`Input::Wake`](super::super::Input::Wake) is due; [`Monotonic::NEVER`] if
    /// nothing is.
    pub fn wake_at(&self) -> Monotonic {
        self.state.wake_at(&self.process)
    }

    pub fn is_settled_in(&self, now: Monotonic) -> bool {
        self.state.is_settled_in(&self.process, now)
    }

    pub(crate) fn one_way(&self, peer: NodeId) -> Duration {
        self.state.one_way(&self.process, peer)
    }

    pub fn logs_records(&self) -> bool {
        self.state.logs_records()
    }

    pub(crate) fn is_seated(&self) -> bool {
        self.state.is_seated(&self.process)
    }

    pub fn row_of(&self, member: NodeId) -> Option<&Row> {
        self.state.epochs.row_of(member)
    }

    pub fn own_bytes_waiting(&self) -> (usize, usize) {
        self.state.own_bytes_waiting()
    }

    pub fn check_answers(&self, now: Monotonic) -> Result<(), Refusal> {
        self.state.check_answers(&self.process, now)
    }

    pub fn check_serves(&self) -> Result<(), Refusal> {
        self.state.check_serves(&self.process)
    }
}
