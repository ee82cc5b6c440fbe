//! The changes that operators request of a cluster, and why one may be refused.

use std::fmt;
use std::sync::Arc;

use super::config::Membership;
use super::placement::Placement;
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::groups::SeatingError;
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::time::Timestamp;

/// What the next decree should change: the members, the coordinators, or what is evaluated.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Change {
    /// A learner becomes a member. It also coordinates, if the placement allows it.
    Join(NodeId),
    /// A member leaves, and no longer stores data or coordinates. It may be dead.
    Leave(NodeId),
    /// Both in one decree.
    Replace {
        /// The member that leaves. It may be dead.
        leaves: NodeId,
        /// The learner that takes its place.
        joins: NodeId,
    },
    /// Every replica skips the record at this timestamp. Evaluation has stopped before it
    /// everywhere, because no node has its code, or because it ends every process that evaluates
    /// it.
    Skip(Timestamp),
    /// Operators want these members to issue the timestamps from now on, if they can.
    Place(Placement),
    /// A learner becomes a member of a cluster with groups. It serves clients, and holds no group.
    JoinZone {
        /// The learner.
        joins: NodeId,
        /// Its zone, counted from 1.
        zone: u32,
    },
    /// Each of these members takes over a group from the member in its zone.
    Move {
        /// The group.
        group: GroupId,
        /// At most one node of each zone.
        to: Vec<NodeId>,
    },
    /// The node that is asked replaces its quarantined replica of a group by a snapshot.
    Rebuild(GroupId),
}

impl Change {
    pub(crate) fn joins(&self) -> Option<NodeId> {
        match self {
            Self::Join(joins) | Self::Replace { joins, .. } | Self::JoinZone { joins, .. } => Some(*joins),
            Self::Leave(_) | Self::Skip(_) | Self::Place(_) | Self::Move { .. } | Self::Rebuild(_) => None,
        }
    }

    pub(super) fn leaves(&self) -> Option<NodeId> {
        match self {
            Self::Leave(leaves) | Self::Replace { leaves, .. } => Some(*leaves),
            _ => None,
        }
    }

    /// The members after the change, ascending.
    pub(super) fn applied_to(&self, members: &[NodeId]) -> Vec<NodeId> {
        let stay = members.iter().copied().filter(|member| Some(*member) != self.leaves());
        let mut members: Vec<NodeId> = stay.chain(self.joins()).collect();
        members.sort_unstable();
        members.dedup();
        members
    }

    /// The placement after the change.
    pub(super) fn placed(&self, before: &Membership) -> Result<Placement, SeatingError> {
        let seating = match (self, before.placement.seating()) {
            (Self::Place(wished), _) => return Ok(wished.clone()),
            (Self::JoinZone { .. } | Self::Move { .. } | Self::Rebuild(_), None) => Err(SeatingError::Undivided),
            (_, None) | (Self::Skip(_) | Self::Rebuild(_), _) => return Ok(before.placement.clone()),
            (Self::Join(_), Some(seating)) => Err(SeatingError::NeedsZone {
                zones: seating.zone_count(),
            }),
            (Self::Leave(leaves), Some(seating)) => seating.check_free(*leaves).map(|()| (**seating).clone()),
            (Self::JoinZone { joins, zone }, Some(seating)) => seating.joined(*joins, *zone),
            (Self::Replace { leaves, joins }, Some(seating)) => seating.replaced(*leaves, *joins),
            (Self::Move { group, to }, Some(seating)) => seating.moved(*group, to, &before.members),
        };
        Ok(Placement::Seated(Arc::new(seating?)))
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Join(joins) => write!(f, "join of {joins}"),
            Self::Leave(leaves) => write!(f, "leave of {leaves}"),
            Self::Replace { leaves, joins } => write!(f, "replacement of {leaves} by {joins}"),
            Self::Skip(record) => write!(f, "skip of the transaction at {record}"),
            Self::Place(placement) => write!(f, "choice of the coordinators ({placement})"),
            Self::JoinZone { joins, zone } => write!(f, "join of {joins} in zone {zone}"),
            Self::Move { group, to } => {
                let to: Vec<String> = to.iter().map(ToString::to_string).collect();
                write!(f, "move of group {} to {}", group.number(), to.join(", "))
            }
            Self::Rebuild(group) => write!(f, "rebuild of a replica of group {}", group.number()),
        }
    }
}

/// Why a change was not made. Nothing was changed by it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Encode, Decode)]
#[non_exhaustive]
pub enum ChangeError {
    /// The node to leave is no member.
    #[error("{0} is not a member, so it cannot be removed")]
    NotMember(NodeId),
    /// The node that should join is already a member, though not through this change.
    #[error("{0} is already a member; choose another node as the replacement")]
    IsMember(NodeId),
    /// The node that should join was a member before, and has left. What it had acknowledged then
    /// would count again.
    #[error(
        "{0} was removed from the cluster, and node ids cannot be reused; start the node with a new id and an empty \
         data directory, and add that id"
    )]
    UsedUp(NodeId),
    /// A node that should coordinate is no member.
    #[error("{0} is not a member, so it cannot coordinate; list only members, or add it first")]
    CannotCoordinate(NodeId),
    /// The choice names no coordinators, or its nodes are not ascending.
    #[error("invalid coordinators: give a count of at least 1, or distinct nodes in ascending order")]
    NoPlacement,
    /// No member that holds the data would be left.
    #[error("{0} is the last member that holds the data; add another member first")]
    LastMember(NodeId),
    /// There are as many members as possible.
    #[error("the cluster already has the maximum of {0} members; remove one first")]
    TooMany(usize),
    /// The new members could not decide anything, because no majority of them is heard.
    #[error(
        "no majority: only {live} of the {members} members after the change are reachable; start more \
         of them first, or ask another node if this one's links are slow or lossy"
    )]
    NoMajority {
        /// How many of the new members were heard recently.
        live: usize,
        /// How many new members there are.
        members: usize,
    },
    /// The learner was heard, but is too far behind, or is not heard any more.
    #[error(
        "{node} did not catch up within {seconds} s; check that it runs as a learner and can reach the members, \
         then retry"
    )]
    NotCaughtUp {
        /// The learner.
        node: NodeId,
        /// How long this node waited for it.
        seconds: u64,
    },
    /// The node that was asked has itself left the members, through a change that was requested
    /// elsewhere.
    #[error("{0} was removed from the cluster before it could complete the change; send the request to a member")]
    HasLeft(NodeId),
    /// Evaluation at the node that was asked has not stopped before this record.
    #[error(
        "evaluation is not blocked by a transaction at {0}; `plimsoll status` shows the one that blocks it, if any"
    )]
    NotStandingBefore(Timestamp),
    /// Not every member has confirmed in time that it has not evaluated the record.
    #[error(
        "the transaction at {record} was not skipped: not every member confirmed within {seconds} s that it never \
         evaluated it; start all members, remove those that are permanently lost, and retry, which revokes any \
         answer that those have given; if a member has evaluated it, deploy that member's code to the others"
    )]
    NotSkipped {
        /// The record.
        record: Timestamp,
        /// How long this node waited for the members.
        seconds: u64,
    },
    /// Another change is under way at this node.
    #[error("the {0} is still in progress; wait for it to finish")]
    Busy(Change),
    /// The learner was not heard since the change was requested.
    #[error(
        "{0} is not reachable; start it with an empty data directory and a member's address (`plimsoll serve`), \
         check its log for errors, and retry"
    )]
    NotHeard(NodeId),
    /// The zones or the groups of the cluster do not allow the change.
    #[error(transparent)]
    Groups(#[from] SeatingError),
    /// The record waits for its build, and a member that may have answered it is not heard.
    #[error(
        "the transaction at {record} was not skipped: {member} may have answered it, and is not reachable; start \
         {member} with any build, or if it is permanently lost, remove it and retry, which revokes any answer that \
         it has given"
    )]
    MayHaveAnswered {
        /// The record.
        record: Timestamp,
        /// The member.
        member: NodeId,
    },
}
