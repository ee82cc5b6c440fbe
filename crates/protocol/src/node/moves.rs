//! How a group follows the seating: learners catch up, members keep for them what they need, and a
//! decree replaces one member at a time.
//!
//! See `docs/internals/groups.md#moving-a-replica`. The host decides which replicas the process
//! has. Tests: `tests/groups/moves.rs`, and `sim/tests/moves.rs`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::super::config::Membership;
use super::super::decree::Decree;
use super::super::placement::Placement;
use super::super::reconfiguration::NEARLY;
use super::super::{LogEntry, Recovered};
use super::succession::Aim;
use super::{Agreement, GroupState, Node, Process};
use plimsoll_core::groups::Seating;
use plimsoll_core::id::{Epoch, NodeId};
use plimsoll_core::lattice::Row;
use plimsoll_core::limits::CONTRIBUTIONS_KEPT_FOR;
use plimsoll_core::quorum::majority;
use plimsoll_core::time::{Hlc, Monotonic};

/// What the host wants of a group's members.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Plan {
    /// The epoch of the group for which it was made.
    pub(crate) epoch: Epoch,
    /// The nodes that may coordinate.
    pub(crate) fronts: Placement,
    /// Each learner, and the member in its zone.
    pub(crate) replacements: Vec<(NodeId, NodeId)>,
    /// The member that the last replacement has removed, until that is complete.
    pub(crate) leaver: Option<NodeId>,
    /// False only with a planted bug.
    pub(crate) keeps: bool,
}

/// The part of a group's node in moves.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Moves {
    plan: Option<Plan>,
    learners: BTreeMap<NodeId, Learner>,
    /// An epoch in which this node is a member, and which it cannot begin without a replica.
    called: Option<Epoch>,
    /// Whether a snapshot is to end the quarantine.
    is_rebuilding: bool,
    /// In the root group: the placement with which the host wants this epoch to end.
    wished: Option<(Epoch, Placement)>,
}

/// What a learner has last said of itself.
#[derive(Clone, Copy, Debug, Hash)]
struct Learner {
    evaluated: Hlc,
    flushed: Hlc,
    heard_at: Monotonic,
}

impl Node {
    /// Sets what the group should do next.
    pub(crate) fn pursue(&mut self, plan: Plan) {
        let moves = &mut self.state.epochs.moves;
        let is_learner = |node: &NodeId| plan.replacements.iter().any(|(joins, _)| joins == node);
        moves.learners.retain(|node, _| is_learner(node));
        moves.plan = Some(plan);
    }

    /// Lets the root group end its present epoch with this placement, or withdraws that wish.
    pub(crate) fn wish_for(&mut self, placement: Option<Placement>) {
        self.state.epochs.moves.wished = placement.map(|placement| (self.membership().epoch, placement));
    }

    /// The start and the seating of each epoch of the root group after the first.
    pub(crate) fn seatings(&self) -> impl Iterator<Item = (Hlc, &Seating)> {
        self.state.epochs.decrees.iter().filter_map(Decree::seating)
    }

    /// The seating of the epoch in which a time lies; `None` for the first one.
    #[inline]
    pub(crate) fn seating_at(&self, time: Hlc) -> Option<&Seating> {
        Decree::seating_at(self.state.epochs.decrees.iter(), time)
    }

    /// Starts the node again with nothing but its decrees, and with or without a replica. As after
    /// any restart, it issues nothing more in this epoch. `first` is the group's first membership.
    pub(crate) fn begin_anew(&mut self, first: Membership, stores: bool, ceiling: Hlc, now: Monotonic) {
        let old = &mut self.state;
        assert!(!old.is_member(), "I-39: {old:?} forgets what it has acknowledged");
        let decrees = old.epochs.decrees.iter().cloned().map(LogEntry::Decree);
        let recovered = Recovered::from_entries(decrees.chain([LogEntry::Ceiling(ceiling)]));
        let mut new = GroupState::recover(old.config.clone(), first, &recovered, Hlc::ZERO, now);
        (new.profile, new.counters, new.planted) = (old.profile.clone(), old.counters, old.planted);
        new.epochs.succession.plant(old.planted);
        new.epochs.succession.detector().join_process();
        (new.has_groups, new.replica.exists, new.replica.limit) = (true, stores, old.replica.limit);
        (new.links.peers, new.front) = (old.links.peers.clone(), old.front.clone());
        (new.epochs.moves, new.replica.stops) = (old.epochs.moves.clone(), old.replica.stops.clone());
        (new.epochs.moves.is_rebuilding, new.replica.stops.own) = (false, None);
        new.begin_hosted_epoch(&mut self.process);
        self.state = new;
    }

    /// Whether a decree that this node has heard of makes it a member.
    pub(crate) fn is_called(&self) -> bool {
        self.state.epochs.moves.called > Some(self.membership().epoch)
    }

    /// The start of the last epoch that has replaced a member, and that member.
    pub(crate) fn last_replacement(&self, first: &[NodeId]) -> Option<(Hlc, NodeId)> {
        let decrees = &self.state.epochs.decrees;
        decrees.iter().enumerate().rev().find_map(|(index, decree)| {
            let before = index.checked_sub(1).map_or(first, |index| &decrees[index].members);
            let leaver = before.iter().find(|member| !decree.members.contains(member))?;
            Some((decree.start, *leaver))
        })
    }

    /// Whether a majority of the members has flushed everything up to `bound`.
    pub(crate) fn has_majority_flushed(&self, bound: Hlc) -> bool {
        let members = &self.membership().members;
        let has_flushed = |member: &&NodeId| self.row_of(**member).is_some_and(|row| row.flushed >= bound);
        members.iter().filter(has_flushed).count() >= majority(members.len())
    }

    /// The bound above which this member keeps the records for a learner; `None` without one. It
    /// rises when they outgrow their limit, and the learner then needs another snapshot anyway.
    pub(crate) fn kept_for_learners(&self) -> Option<Hlc> {
        let needed = self.state.needed_by_learners().filter(|_| self.is_member())?;
        let streams = self.streams_held().filter(|(_, _, stream)| stream.has_dropped());
        let dropped = streams.map(|(_, _, stream)| stream.dropped());
        Some(dropped.fold(needed, Hlc::max).min(self.state.flushed()))
    }
}

impl GroupState {
    /// The learners need the records above this bound (I-38). One that stays silent loses its
    /// claim.
    pub(super) fn needed_by_learners(&self) -> Option<Hlc> {
        let moves = Some(&self.epochs.moves).filter(|moves| moves.plan.as_ref().is_some_and(|plan| plan.keeps))?;
        let is_heard = |learner: &&Learner| self.last_step.since(learner.heard_at) < CONTRIBUTIONS_KEPT_FOR;
        moves
            .learners
            .values()
            .filter(is_heard)
            .map(|learner| learner.flushed)
            .min()
    }

    /// Returns whether `decree` must wait, because it makes this node a member before the host has
    /// given it a replica. Peers send it again.
    pub(super) fn must_first_store(&mut self, decree: &Decree) -> bool {
        let must_wait = !self.logs_records() && decree.members.contains(&self.config.id);
        if must_wait {
            self.epochs.moves.called = Some(decree.epoch);
        }
        must_wait
    }

    /// What the next epoch of the root group should bring for the host; `None` if nothing.
    pub(super) fn aim_of_wish(&self) -> Option<Aim> {
        let (epoch, placement) = self.epochs.moves.wished.as_ref()?;
        (*epoch == self.membership().epoch).then(|| Aim {
            members: self.membership().members.clone(),
            placement: placement.clone(),
            skip: None,
            unasked: Vec::new(),
        })
    }

    /// What the next epoch should bring for the plan; `None` if nothing now.
    pub(super) fn aim_of_plan(&self, process: &Process, now: Monotonic) -> Option<Aim> {
        let (moves, membership) = (&self.epochs.moves, self.membership());
        let plan = moves.plan.as_ref().filter(|plan| plan.epoch == membership.epoch)?;
        // A member that lags in the root group would undo what the others did for a later seating.
        if self.replica.limit?.min(self.watermark()) <= self.epochs.epoch_start() {
            return None;
        }
        let furthest = self.others_evaluated().fold(self.evaluated(), Hlc::max);
        let is_ready = |(joins, _): &&(NodeId, NodeId)| {
            let learner = moves
                .learners
                .get(joins)
                .filter(|_| self.health(process, *joins, now).is_heard() && plan.leaver.is_none());
            learner.is_some_and(|learner| learner.evaluated.plus(NEARLY) >= furthest)
        };
        // A dead or sick member goes first, since the group is then safe again.
        let next = plan
            .replacements
            .iter()
            .filter(is_ready)
            .min_by_key(|(_, leaves)| Reverse(self.health(process, *leaves, now)));
        let mut members = membership.members.clone();
        if let Some((joins, leaves)) = next {
            members.retain(|member| member != leaves);
            members.push(*joins);
            members.sort_unstable();
        }
        (next.is_some() || membership.placement != plan.fronts).then(|| Aim {
            members,
            placement: plan.fronts.clone(),
            skip: None,
            unasked: Vec::new(),
        })
    }

    /// Asks a member that agrees with the majority for a snapshot, if this replica is quarantined.
    pub(crate) fn rebuild(&mut self) {
        let quarantine = &self.replica.quarantine;
        if let Some(from) = quarantine.as_ref().and_then(|divergence| divergence.peers.first()) {
            let transfer = &mut self.replica.transfer;
            transfer.begin(*from, self.replica.evaluation.bound_out().next());
            self.epochs.moves.is_rebuilding = true;
        }
    }

    /// Whether this replica may take a snapshot.
    pub(super) fn takes_snapshots(&self) -> bool {
        self.replica.quarantine.is_none() || self.epochs.moves.is_rebuilding
    }

    /// Ends the quarantine if that was the purpose of the snapshot that has just been installed.
    pub(super) fn end_rebuild(&mut self) {
        if std::mem::take(&mut self.epochs.moves.is_rebuilding) {
            self.replica.quarantine = None;
            self.replica.agreement = Agreement::new(self.config.id, self.membership().members.len());
        }
    }
}

impl Moves {
    /// The member that has just left, and may still have what the others lack.
    pub(super) fn leaver(&self) -> Option<NodeId> {
        self.plan.as_ref()?.leaver
    }

    /// Notes how far a node has come, if it is a learner.
    pub(super) fn note_learner(&mut self, row: &Row, now: Monotonic) {
        let Self { plan, learners, .. } = self;
        let mut replacements = plan.iter().flat_map(|plan| &plan.replacements);
        if replacements.any(|(joins, _)| *joins == row.node) {
            let learner = Learner {
                evaluated: row.evaluated,
                flushed: row.flushed,
                heard_at: now,
            };
            learners.insert(row.node, learner);
        }
    }
}
