//! The callers that wait at a process. They all wait in the root group, wherever their keys are.

use std::collections::VecDeque;

use super::super::config::Profile;
use super::super::forwarding::Forwarding;
use super::super::read::Reads;
use super::super::submission::{Routed, Submission, Submissions};
use super::super::{Doubt, Effect, Query, Refusal, Reply};
use plimsoll_core::id::{NodeId, RequestId};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{Settlement, Transaction};

/// What waits until this node may issue.
#[derive(Clone, Debug, Hash)]
pub(crate) enum HeldBack {
    /// A client's transaction. It is new, or a decree has made it void. Without a request, no
    /// caller waits for it here.
    Transaction {
        request: Option<RequestId>,
        transaction: Transaction,
    },
    /// The same for other groups.
    Routed(RequestId, Box<Routed>),
    /// A strict read: it needs a promise.
    Strict { request: RequestId, query: Query },
}

#[derive(Clone, Default, Hash)]
pub(crate) struct Front {
    pub(crate) submissions: Submissions,
    /// The requests of this node's clients that coordinators serve.
    pub(super) forwarding: Forwarding,
    pub(super) reads: Reads,
    /// Requests that came while nothing could be issued, and transactions that a decree has made
    /// void.
    pub(crate) held_back: VecDeque<HeldBack>,

    /// The node is being shut down.
    pub(super) is_resigning: bool,
    /// The driver has been told that the node may stop.
    pub(crate) has_resigned: bool,
    /// The last timestamp that was drawn for other groups.
    pub(super) stamped: Hlc,
    /// In those, the records of this node that a decree has cut off. The host issues them again.
    pub(crate) void: Vec<Hlc>,
}

impl Front {
    /// Whether the process is being shut down, and has answered all transactions.
    pub(crate) fn is_done(&self) -> bool {
        self.is_resigning && self.submissions.is_empty() && self.held_back.is_empty() && self.forwarding.is_empty()
    }

    pub(crate) fn hold_back(&mut self, held_back: HeldBack, profile: &Profile) -> Result<(), Refusal> {
        let (what, limit) = ("requests wait for the next epoch".into(), profile.submissions_max);
        if self.held_back.len() >= limit {
            return Err(Refusal::Overloaded { what, limit });
        }
        self.held_back.push_back(held_back);
        Ok(())
    }

    /// Removes the first request that waits for the root group alone.
    pub(super) fn release(&mut self) -> Option<HeldBack> {
        let is_own = |one: &HeldBack| !matches!(one, HeldBack::Routed(..));
        self.held_back.remove(self.held_back.iter().position(is_own)?)
    }

    /// Lets the transaction that was issued at `hlc` in other groups wait for another timestamp.
    pub(crate) fn take_back(&mut self, hlc: Hlc) {
        if let Some(Submission { request, routed }) = self.submissions.take(hlc) {
            self.held_back
                .extend(routed.map(|routed| HeldBack::Routed(request, routed)));
        }
    }

    /// Removes the requests that only repeat this transaction, and were held back when it was
    /// issued.
    pub(crate) fn take_repetitions(&mut self, issued: &Routed) -> Vec<RequestId> {
        let (of, mut requests) = (&issued.record.transaction, Vec::new());
        self.held_back.retain(|held_back| {
            let HeldBack::Routed(request, routed) = held_back else {
                return true;
            };
            let other = &routed.record.transaction;
            let is_same = other.id == of.id && other.call == of.call && routed.since <= issued.since;
            requests.extend(is_same.then_some(*request));
            !is_same
        });
        requests
    }

    /// The transactions in other groups, whether they are issued or held back.
    pub(crate) fn all_routed(&mut self) -> impl Iterator<Item = &mut Routed> {
        let held_back = self.held_back.iter_mut().filter_map(|held_back| match held_back {
            HeldBack::Routed(_, routed) => Some(&mut **routed),
            HeldBack::Transaction { .. } | HeldBack::Strict { .. } => None,
        });
        self.submissions.routed(Hlc::ZERO..=Hlc::MAX).chain(held_back)
    }

    /// Answers the callers of `own` whose transactions the root group has evaluated.
    pub(super) fn answer(&mut self, own: NodeId, settlements: Vec<Settlement>, effects: &mut Vec<Effect>) {
        let forwarded = self.forwarding.on_evaluated(&settlements).into_iter();
        let forwarded = Vec::from_iter(forwarded.map(|(request, one)| (request, Reply::Settled(one.clone()))));
        let answers = forwarded
            .into_iter()
            .chain(self.submissions.on_evaluated(own, settlements));
        effects.extend(answers.map(|(request, reply)| Effect::Reply { request, reply }));
    }

    /// Answers every caller that waits for an evaluation that this node will not see.
    pub(super) fn abandon(&mut self, doubt: &Doubt, refusal: &Refusal, effects: &mut Vec<Effect>) {
        let passed_on = self.forwarding.take_transactions().map(|(request, _)| request);
        let doubts = self.submissions.abandon().chain(passed_on);
        effects.extend(doubts.map(|request| Reply::Unknown(doubt.clone()).to(request)));
        let asked = self.forwarding.take_reads().map(|(request, _)| request);
        let refusals = self.reads.abandon().chain(asked);
        effects.extend(refusals.map(|request| Reply::Refused(refusal.clone()).to(request)));
    }
}
