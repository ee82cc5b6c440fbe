//! The requests that the engine has made of the host, and who waits for each.

use std::sync::Arc;

use ahash::RandomState;
use indexmap::IndexMap;

use super::call::{Answer, Caller};
use super::context::Context;
use super::jobs::Attempt;
use super::messages::{Effect, Prices};
use super::quota::gate::{Gate, Ticket};
use super::quota::ledger::AnswerLedger;
use super::state::dry_run::DryRunRequest;
use plimsoll_core::id::{NodeId, RequestId};
use plimsoll_core::limits::ANSWERS_BYTES_MAX;
use plimsoll_core::thunk::Level;
use plimsoll_core::time::Monotonic;
use plimsoll_core::transaction::{Outcome, Settlement};
use plimsoll_protocol::{Doubt, Refusal, Reply};

/// Shorter outputs do not count as held answers, since the number of transactions bounds them.
const COUNTED_FROM_BYTES: usize = 4 << 10;

#[derive(Debug)]
pub(crate) struct Callers<C> {
    pub(crate) gate: Arc<Gate>,
    pub(crate) answers: Arc<AnswerLedger>,
    /// In no useful order. A tree would move several of these large entries for each change.
    waiting: IndexMap<RequestId, Waiting<C>, RandomState>,
    /// The prices of the transactions that the host answers at the moment.
    pub(crate) prices: Prices,
}

/// Who gets the host's answer to a request.
#[derive(Debug)]
pub(crate) enum Waiting<C> {
    /// The time is that of the call.
    Submit(C, Ticket, Monotonic),
    Change(C),
    /// The time is that of the call, for strict reads.
    Read(C, Option<Monotonic>),
    DryRun(C, Box<DryRunRequest>),
    /// The record that raises the cluster to this level.
    Raise(Level),
    /// The record from which on calls have their homes by id.
    Homes,
    /// The switch to this node's build.
    Switch,
    /// The late rules for its tables.
    Rules,
    /// The decree that voids records of another build.
    Void,
    /// An operator's skip of such a record.
    Skip(C),
    /// The run of a job, or another transaction of the same round.
    Job(Option<Box<Attempt>>),
    /// A relayed outcome waits until this replica has evaluated its record.
    CatchUp,
    /// The caller was sent to another replica.
    Abandoned,
}

impl<C: Caller> Callers<C> {
    pub(crate) fn new(gate: Arc<Gate>) -> Self {
        Self {
            gate,
            answers: AnswerLedger::new(ANSWERS_BYTES_MAX),
            waiting: IndexMap::default(),
            prices: Prices::default(),
        }
    }

    /// Returns the number of a new request.
    pub(crate) fn wait(&mut self, cx: &mut Context, waiting: Waiting<C>) -> RequestId {
        let request = cx.next_request();
        self.waiting.insert(request, waiting);
        request
    }

    pub(crate) fn get(&self, request: RequestId) -> Option<&Waiting<C>> {
        self.waiting.get(&request)
    }

    pub(crate) fn take(&mut self, request: RequestId) -> Option<Waiting<C>> {
        self.waiting.swap_remove(&request)
    }

    /// How many of the open requests came from callers, and not from the engine itself.
    pub(crate) fn calls_open(&self) -> usize {
        let is_own = |waiting: &&Waiting<C>| {
            matches!(
                waiting,
                Waiting::Raise(_)
                    | Waiting::Homes
                    | Waiting::Switch
                    | Waiting::Rules
                    | Waiting::Void
                    | Waiting::Job(_)
                    | Waiting::CatchUp
            )
        };
        self.waiting.values().filter(|waiting| !is_own(waiting)).count()
    }

    /// The answer to the caller of a transaction. It returns the ticket before the caller wakes up,
    /// because the caller may need one for its next transaction.
    pub(crate) fn outcome(&self, node: NodeId, mut ticket: Ticket, reply: Reply, now: Monotonic) -> Answer {
        let Reply::Settled(settlement) = reply else {
            return Answer::Reply(reply);
        };
        let costly = &self.prices.costly;
        let found = costly.binary_search_by_key(&settlement.record, |(record, _)| *record);
        let price = found.map_or(0, |index| costly[index].1);
        let is_committed = matches!(settlement.outcome, Outcome::Committed(_));
        let held = ticket.end((price, is_committed), counted_bytes(&settlement), now);
        match held.bytes() > 0 && self.gate.answers_exceed(2) {
            // The outcome is stored, and a handle asks for it again under the same id.
            true => Answer::Reply(Reply::Unknown(Doubt::Behind { node })),
            false => Answer::Settled(settlement, held),
        }
    }

    /// Sends the callers that need a current replica from `node` to other members.
    pub(crate) fn abandon(&mut self, node: NodeId, effects: &mut Vec<Effect<C>>) {
        self.waiting.sort_unstable_keys();
        for waiting in self.waiting.values_mut() {
            match std::mem::replace(waiting, Waiting::Abandoned) {
                Waiting::Submit(caller, ..) => {
                    let unknown = Reply::Unknown(Doubt::Behind { node });
                    effects.push(Effect::Answer(caller, Answer::Reply(unknown)));
                }
                Waiting::Read(caller, Some(_)) | Waiting::DryRun(caller, _) => {
                    effects.push(Effect::refuse(caller, Refusal::Behind { node }))
                }
                other => *waiting = other,
            }
        }
    }
}

fn counted_bytes(settlement: &Settlement) -> usize {
    match &settlement.outcome {
        Outcome::Committed(output) if output.as_bytes().len() >= COUNTED_FROM_BYTES => output.as_bytes().len(),
        Outcome::Committed(_) | Outcome::Aborted(_) => 0,
    }
}
