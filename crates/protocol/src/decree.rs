//! Decrees, which end one epoch and begin the next, and the ballots and answers that decide them.
//!
//! Only a decree can make a record void. See `docs/internals/protocol.md#epoch-changes`.

use std::fmt;

use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::record::Skip;

use super::config::Membership;
use super::placement::Placement;
use plimsoll_core::groups::Seating;
use plimsoll_core::id::{Epoch, NodeId};
use plimsoll_core::time::Hlc;

/// The agreed record that ends one epoch and begins the next.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Decree {
    /// The epoch that it begins.
    pub epoch: Epoch,
    /// The last valid position in every stream of the epoch that it ends, ascending by coordinator.
    /// Records above it were never stable, and are void.
    pub cut: Vec<(NodeId, Hlc)>,
    /// Every timestamp of the new epoch lies above it. It lies above every record, cut and
    /// watermark of the epoch before.
    pub start: Hlc,
    /// The nodes that store data in the new epoch, ascending.
    pub members: Vec<NodeId>,
    /// The nodes that may issue timestamps in the new epoch, ascending.
    pub coordinators: Vec<NodeId>,
    /// Which nodes operators want as coordinators from now on.
    pub placement: Placement,
    /// The records of this epoch or an earlier one that all replicas skip or void from now on. No
    /// replica has evaluated them, and none will.
    pub skipped: Option<Skip>,
}

impl Decree {
    /// The epoch that the decree ends.
    pub fn ends(&self) -> Epoch {
        Epoch::new(self.epoch.number() - 1)
    }

    /// Checks that an epoch of this membership can end with this decree, whatever happened in it.
    ///
    /// # Errors
    ///
    /// The decree is not possible. The error says why.
    pub fn judge(&self, ending: &Membership) -> Result<(), &'static str> {
        if self.epoch != ending.epoch.next() {
            return Err("it does not start the next epoch");
        }
        if !self.cut.iter().map(|(node, _)| node).eq(&ending.coordinators) {
            return Err("its cut does not list the coordinators of the epoch that it closes");
        }
        // If a coordinator had resigned, its cut lies above every clock.
        if self.cut.iter().any(|(_, cut)| *cut >= self.start && *cut < Hlc::MAX) {
            return Err("I-6: it starts below its own cut");
        }
        let joins = self.members.iter().filter(|member| !ending.is_member(**member)).count();
        let leaves = ending
            .members
            .iter()
            .filter(|member| !self.members.contains(member))
            .count();
        match joins > 1 || leaves > 1 {
            true => Err("it changes more members than one reconfiguration can"),
            false => Ok(()),
        }
    }

    /// The start of its epoch and its seating, if it is one of a root group with zones.
    pub fn seating(&self) -> Option<(Hlc, &Seating)> {
        Some((self.start, self.placement.seating()?))
    }

    /// The seating of the epoch in which a time lies, by the root group's decrees in their order.
    /// Returns `None` for the first epoch.
    #[inline]
    pub fn seating_at<'a>(mut decrees: impl DoubleEndedIterator<Item = &'a Self>, time: Hlc) -> Option<&'a Seating> {
        Some(decrees.rfind(|decree| decree.start < time)?.placement.seating()?)
    }

    /// The last valid position in the stream of `coordinator`.
    pub fn cut_of(&self, coordinator: NodeId) -> Hlc {
        match self.cut.binary_search_by_key(&coordinator, |(node, _)| *node) {
            Ok(place) => self.cut[place].1,
            Err(_) => Hlc::ZERO,
        }
    }

    /// The coordinators that it removes for ill health.
    pub(crate) fn suspended(&self) -> Vec<NodeId> {
        let ended = Vec::from_iter(self.cut.iter().map(|(coordinator, _)| *coordinator));
        let mut removed = self.placement.left_out(&ended, &self.coordinators);
        // The stream of one that has resigned reaches to the end of time.
        removed.retain(|coordinator| self.cut_of(*coordinator) != Hlc::MAX);
        removed
    }

    /// Whether it changes nothing and follows no clean shutdown, as when a coordinator returns from
    /// a crash before the others have removed it.
    pub(crate) fn only_renews(&self) -> bool {
        let ended = self.cut.iter().map(|(coordinator, _)| coordinator);
        let has_resignation = self.cut.iter().any(|(_, cut)| *cut == Hlc::MAX);
        ended.eq(&self.coordinators) && !has_resignation && self.skipped.is_none()
    }

    /// The members and coordinators of the epoch that the decree begins.
    pub fn membership(&self) -> Membership {
        Membership {
            epoch: self.epoch,
            members: self.members.clone(),
            coordinators: self.coordinators.clone(),
            placement: self.placement.clone(),
        }
    }
}

/// One attempt to decide a decree. Ballots have a total order, and two proposers never use the same
/// one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Ballot {
    /// Counts attempts.
    pub round: u64,
    /// The proposer; breaks ties.
    pub proposer: NodeId,
}

impl Ballot {
    /// It lies below every ballot that is used.
    pub const ZERO: Self = Self {
        round: 0,
        proposer: NodeId::new(0),
    };
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.round, self.proposer)
    }
}

/// What a member answers to a prepare, once everything in it is durable.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Answer {
    /// How far the member durably holds each stream of the epoch that ends. Its row never rises
    /// above this in that epoch.
    pub positions: Vec<(NodeId, Hlc)>,
    /// It lies at or above everything that the member ever issued, promised or acknowledged.
    pub clock: Hlc,
    /// The decree that the member has accepted with the highest ballot. It may have been decided.
    pub accepted: Option<(Ballot, Decree)>,
    /// Up to where the member may have evaluated, in this run or an earlier one. The prepare may
    /// name a record to skip. If earlier runs certainly did not evaluate that record, the records
    /// that they evaluated above it do not count here. The member then evaluates nothing at or
    /// above the record before the epoch has ended.
    pub evaluated: Hlc,
}
