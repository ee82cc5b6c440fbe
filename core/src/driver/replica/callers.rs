//! The callers that wait at a process, and the answers that they get of the protocol.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::super::call::{Answer, Caller};
use super::super::gate::{Gate, Ticket};
use super::super::ledger::AnswerLedger;
use super::super::listeners::Listeners;
use super::super::published::{Published, Publisher};
use super::super::trial::Trial;
use super::super::work::{Prices, Question};
use super::Effect;
use super::relay::Relay;
use crate::id::{NodeId, RequestId};
use crate::limits::ANSWERS_BYTES_MAX;
use crate::protocol::{Doubt, Refusal, Reply};
use crate::thunk::Level;
use crate::thunk::job::{Job, Run};
use crate::time::{Hlc, Monotonic};
use crate::transaction::Transaction;

/// A watch is answered before the readable bound has risen by this much.
const WATCHED_FOR: std::time::Duration = std::time::Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Callers<C> {
    pub(super) gate: Arc<Gate>,
    pub(super) answers: Arc<AnswerLedger>,
    /// Those that wait for the host, and the number of the last request to it.
    pub(super) waiting: BTreeMap<RequestId, Waiting<C>>,
    requests: u64,
    /// Those that wait until another set of nodes is silent.
    pub(super) listeners: Listeners<C>,
    pub(super) relay: Relay<C>,
    /// Those that wait until the node has resigned; `None` once it has.
    pub(super) resigning: Option<Vec<C>>,
    /// The prices of the transactions that the host answers at the moment.
    pub(super) prices: Prices,
    /// Tells those in this process how far they may read without a call.
    pub(super) publisher: Publisher,
    /// That bound, and the same when a watch over several groups last asked.
    pub(super) readable: Option<Hlc>,
    pub(super) watched: Option<Hlc>,
}

/// Who waits for a trial.
#[derive(Debug)]
pub(super) enum Asker<C> {
    Caller(C),
    /// The run of a job whose keys lie in several groups, at level 3.
    Job(Box<Attempt>),
    /// The transaction of this request, for its claims.
    Claims(RequestId),
}

/// One attempt at a run.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) run: Run,
    pub(super) job: Job,
    /// The time in its id.
    pub(super) time_ms: u64,
    /// How many attempts before it have missed a key. With groups at level 3, the first is open in
    /// the group of the job, and the later ones have dry runs.
    pub(super) misses: u32,
}

/// A request to the core, and the caller that gets the answer.
#[derive(Debug)]
pub(super) enum Waiting<C> {
    /// The time is that of the call.
    Submit(C, Ticket, Monotonic),
    Change(C),
    /// The time is that of the call, for strict reads.
    Read(C, Option<Monotonic>),
    DryRun(C, Transaction),
    /// A dry run over groups elsewhere, and its size. While it runs, the reader has the trial.
    Trial(Asker<C>, Option<Box<Trial>>, usize),
    /// The record that raises the level, which has no caller.
    Raise(Level),
    /// The switch to this node's build, and the decree that voids records of another one.
    Switch,
    Void,
    /// The run of a job, or another transaction of the same round.
    Job(Option<Box<Attempt>>),
    /// A request whose caller was sent to another replica.
    Abandoned,
}

impl<C: Caller> Callers<C> {
    pub(super) fn new(gate: Arc<Gate>) -> Self {
        Self {
            gate,
            answers: AnswerLedger::new(ANSWERS_BYTES_MAX),
            waiting: BTreeMap::new(),
            requests: 0,
            listeners: Listeners::default(),
            relay: Relay::default(),
            resigning: Some(Vec::new()),
            prices: Prices::default(),
            publisher: Publisher::new(Published::new()),
            readable: None,
            watched: None,
        }
    }

    /// Returns the number of a new request.
    pub(super) fn wait(&mut self, waiting: Waiting<C>) -> RequestId {
        self.requests += 1;
        self.waiting.insert(RequestId(self.requests), waiting);
        RequestId(self.requests)
    }

    /// Publishes how far all keys may be read. A watch waits for the slowest group, which may go on
    /// without a batch for the worker, so the reader is told here.
    pub(super) fn publish(&mut self, readable: Option<Hlc>, effects: &mut Vec<Effect<C>>) {
        self.publisher.publish(readable);
        let before = std::mem::replace(&mut self.readable, readable);
        if before < readable && self.watched.is_some_and(|at| before <= Some(at.plus(WATCHED_FOR))) {
            effects.push(Effect::Ask(Question::Changed));
        }
    }

    /// Sends those that need the present from `node` to other members.
    pub(super) fn abandon(&mut self, node: NodeId, effects: &mut Vec<Effect<C>>) {
        for waiting in self.waiting.values_mut() {
            match std::mem::replace(waiting, Waiting::Abandoned) {
                Waiting::Submit(caller, ..) => {
                    let unknown = Reply::Unknown(Doubt::Behind { node });
                    effects.push(Effect::Answer(caller, Answer::Reply(unknown)));
                }
                Waiting::Read(caller, Some(_)) | Waiting::DryRun(caller, _) => {
                    effects.push(refuse(caller, Refusal::Behind { node }))
                }
                other => *waiting = other,
            }
        }
    }
}

pub(super) fn refuse<C>(caller: C, refusal: Refusal) -> Effect<C> {
    Effect::Answer(caller, Answer::Reply(Reply::Refused(refusal)))
}
