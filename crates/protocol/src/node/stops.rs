//! Records that a process with groups cannot evaluate, and how they are skipped (I-31).
//!
//! The executor of a group keeps its batches, and evaluates out of order. So the node does not hand
//! it such a record at all. A decree of the root group skips the record in all groups, and the root
//! group's node answers the prepare for all of them.

use std::collections::BTreeMap;

use super::super::declared::Declarations;
use super::{GroupState, Node, Process, Stop};
use plimsoll_core::groups::Forget;
use plimsoll_core::id::{Epoch, NodeId};
use plimsoll_core::record::Skip;
use plimsoll_core::thunk::Resolve;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::Transaction;

/// Where the groups of a process stop.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Stops {
    /// The records that have ended earlier processes.
    pub(crate) deadly: Vec<Timestamp>,
    /// The record before which this node's group has stopped.
    pub(super) own: Option<Stop>,
    /// In the root group: those of all groups here, and whether each may have been evaluated here.
    pub(crate) all: BTreeMap<Timestamp, bool>,
    /// In the root group: what the engine proposes.
    pub(crate) proposal: Option<SkipProposal>,
    /// In the root group: the skip or voiding to which the engine consents.
    pub(crate) consent: Option<Skip>,
}

/// How the engine wants a [`Change::Skip`](crate::Change::Skip) of its own to be made.
#[derive(Clone, Debug, Hash)]
pub(crate) struct SkipProposal {
    /// The record that the change names, and for which evaluation waits.
    pub(crate) record: Timestamp,
    pub(crate) skip: Skip,
    /// The epoch whose end is to decide it; `None` once the engine has withdrawn it.
    pub(crate) epoch: Option<Epoch>,
    /// The members whose consent it does not need.
    pub(crate) unasked: Vec<NodeId>,
}

impl Stops {
    /// Why a record must not be handed out, if so.
    pub(super) fn check(&self, at: Timestamp, transaction: &Transaction, code: &Declarations) -> Option<Stop> {
        // These run no registered code, and their footprints do not name their groups.
        if Resolve::is(&transaction.call.thunk) || Forget::of(transaction).is_some() {
            return None;
        }
        if code.is_foreign(transaction.header.build) {
            return None;
        }
        let call = &transaction.call;
        let is_registered = code.has(&call.thunk) || call.is_switch();
        if is_registered && !self.deadly.contains(&at) {
            return None;
        }
        Some(Stop {
            at,
            id: transaction.id,
            thunk: call.thunk.clone(),
            is_registered,
            awaited_build: None,
        })
    }

    /// The evaluated bound for the answer to a prepare that would skip `record`.
    pub(super) fn reached(&self, record: Timestamp) -> Hlc {
        match self.all.get(&record) {
            Some(false) => record.hlc.prev(),
            Some(true) | None => Hlc::MAX,
        }
    }

    /// Whether a group here has stopped before `record`.
    pub(super) fn has(&self, record: Timestamp) -> bool {
        self.all.contains_key(&record)
    }
}

/// Whether a call is void because it names no build and comes after a switch, so that it needs no
/// code.
pub(super) fn is_outdated(transaction: &Transaction, has_switched: bool) -> bool {
    has_switched && transaction.header.build.is_none() && transaction.call.is_of_program()
}

/// The node of a group that owns keys.
impl Node {
    /// Takes over the records that the root group skips. Returns whether one is new.
    pub(crate) fn follow_skips(&mut self, root: &Self) -> bool {
        let is_new = self.state.epochs.skipped != root.state.epochs.skipped;
        if is_new {
            self.state.epochs.skipped.clone_from(&root.state.epochs.skipped);
        }
        is_new
    }

    /// Whether the record was handed out in this run, or may have been evaluated in an earlier one.
    pub(crate) fn may_have_evaluated(&self, record: Timestamp) -> bool {
        self.state.replica.evaluation.reached(Some(record)) >= record.hlc
    }

    /// Whether this node of the root group knows a decree that skips the record.
    pub fn knows_skip_of(&self, record: Timestamp) -> bool {
        self.skips(Hlc::ZERO).any(|(skipped, _)| skipped == record)
    }

    /// Whether this node of the root group knows a decree since a time that skips or voids records.
    pub fn has_decreed_since(&self, time: Hlc) -> bool {
        self.voidings(time).next().is_some() || self.skips(time).next().is_some()
    }
}

/// The handlers of a group that owns keys.
impl GroupState {
    pub(super) fn set_stop(&mut self, process: &mut Process, stop: Option<Stop>) {
        let before = std::mem::replace(&mut self.replica.stops.own, stop);
        self.note_blocked(process, before.as_ref().map(|stop| &stop.thunk));
    }

    /// Ends the stop if the record is skipped, pardoned or void, its code has come, or a snapshot
    /// covers it.
    pub(super) fn review_stop(&mut self, process: &mut Process) {
        let is_over = |stop: &Stop| {
            self.epochs.skips(stop.at)
                || process.declarations.has(&stop.thunk) != stop.is_registered
                || stop.is_registered && !self.replica.stops.deadly.contains(&stop.at)
                || self.evaluated() >= stop.at.hlc
                || self
                    .transaction_at(stop.at)
                    .is_some_and(|one| is_outdated(one, self.replica.has_switched))
        };
        if self.replica.stop().is_some_and(is_over) {
            self.set_stop(process, None);
        }
    }
}

/// The node of the root group.
impl Node {
    /// The earliest of what the end of this epoch may skip or void. All groups here stop before it.
    pub fn may_skip(&self) -> Option<&Skip> {
        self.state.epochs.succession.acceptor().waits_before.as_ref()
    }

    /// How far groups may evaluate.
    pub(crate) fn limit_of_groups(&self) -> Hlc {
        self.may_skip()
            .map_or(Hlc::MAX, |skip| skip.start().prev())
            .min(self.watermark())
    }
}
