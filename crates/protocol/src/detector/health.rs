//! The one verdict on a node's health. Every choice of whom to ask, wait for or readmit follows it.
//! Only the removal of a coordinator has further reasons, such as a stream that stands still.
//!
//! It is only advice: a wrong verdict costs time, and no rule of safety depends on it.

use super::{Detector, Liveness};
use crate::config::{Membership, Profile};
use plimsoll_core::id::NodeId;
use plimsoll_core::quorum::majority;
use plimsoll_core::time::Monotonic;

/// What one node concludes about another, or about itself. The better verdict sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerHealth {
    /// It echoes this node's frames in time, and reports no fault of its own.
    Healthy,
    /// It is heard, but nothing should wait for it. It is deaf, lossy or far too slow, or it
    /// reports that it cannot evaluate.
    Sick,
    /// It has not been heard for `suspect_after`, or its process has ended.
    Absent,
}

impl PeerHealth {
    /// Whether it is worth waiting for.
    pub fn is_healthy(self) -> bool {
        self == Self::Healthy
    }

    /// Whether it is there at all. A sick node may still vote, or hold what no other node has.
    pub fn is_heard(self) -> bool {
        self != Self::Absent
    }
}

impl Detector {
    /// The verdict on `node`. This node is never absent, and is sick only by its own report.
    pub(crate) fn health(
        &self,
        liveness: &Liveness,
        node: NodeId,
        membership: &Membership,
        now: Monotonic,
        profile: &Profile,
    ) -> PeerHealth {
        if node != self.own {
            let heard = self.heard(liveness, node);
            if !liveness.nodes.contains_key(&node) || heard.is_gone || now.since(heard.at) >= profile.suspect_after {
                return PeerHealth::Absent;
            }
        }
        if liveness.has_reported_fault(node, now) {
            return PeerHealth::Sick;
        }
        if !self.is_responsive(liveness, node, now, profile) && self.can_judge(liveness, membership, now, profile) {
            return PeerHealth::Sick;
        }
        PeerHealth::Healthy
    }

    pub(super) fn is_responsive(&self, liveness: &Liveness, node: NodeId, now: Monotonic, profile: &Profile) -> bool {
        node == self.own || liveness.is_responsive(node, now, profile)
    }

    /// Whether this node's own links are healthy, which shows in a responsive majority. Otherwise
    /// it cannot judge the links of any other node.
    pub(crate) fn can_judge(
        &self,
        liveness: &Liveness,
        membership: &Membership,
        now: Monotonic,
        profile: &Profile,
    ) -> bool {
        let is_responsive = |member: &&NodeId| self.is_responsive(liveness, **member, now, profile);
        membership.members.iter().filter(is_responsive).count() >= majority(membership.members.len())
    }
}
