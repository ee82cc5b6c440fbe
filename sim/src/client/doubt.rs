//! What a client does about a transaction with an unknown outcome, and about one that it submits
//! twice.
//!
//! A client has three ways to learn an unknown outcome: the same id again, `status` and `resolve`.
//! Each is tried at one node after the other until one answers. The answer becomes the end of the
//! call in the history, so the checkers judge whether ids take effect once. A call may have several
//! requests under way at once. Those that are answered when the call is over must say the same as
//! the first answer.

use plimsoll::id::TransactionId;
use plimsoll::thunk::Resolution;
use plimsoll::time::Timestamp;
use plimsoll_core::record::Submitted;
use plimsoll_core::transaction::{Abort, Outcome, Settlement};
use plimsoll_engine::client;
use plimsoll_engine::executor::{Known, Status};

use super::Fleet;
use super::recorder::Caller;
use super::script::Reply;
use super::slot::{Open, State};
use crate::port::{Action, ClientRequest, RequestBody, ResponseBody};

/// The reason for an end that was caused by a resolving transaction.
pub(super) const CANCELLED: &str = "cancelled by its client";

/// The least number of nodes that are asked for a status: an answer comes at once or not at all.
const STATUS_ATTEMPTS_MIN: u64 = 4;

/// How clients handle unknown outcomes and double submits. Each value is a share of transactions,
/// from 0 to 1. The first three together are at most 1. A client that does none of them leaves the
/// outcome unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Doubts {
    /// The share of unknown outcomes for which the client submits the same id again until there is
    /// an answer.
    pub retry: f64,
    /// The share of unknown outcomes for which the client sends `resolve` until there is an answer.
    pub resolve: f64,
    /// The share of unknown outcomes for which the client asks for the status, for as long again as
    /// it had waited for an answer.
    pub status: f64,
    /// The share of all transactions that are submitted to two nodes at once.
    pub double_submit: f64,
    /// A planted bug: a transaction that is also submitted to another node gets another id there.
    pub is_id_renewed: bool,
}

/// How a client tries to learn the outcome of its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pursuit {
    /// By submitting the same id again.
    Retry,
    /// By a resolving transaction with this id, the same at each attempt.
    Resolve(TransactionId),
    /// By asking for the status, until this moment.
    Status { until_us: u64 },
}

/// The request of a call that is under way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Request {
    Submit {
        id: TransactionId,
        call: Submitted,
    },
    /// A read, which is never repeated.
    Read,
    /// No request: the call waits until its deadline.
    Pause,
}

/// The meaning of an answer.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Told {
    Reply(Reply),
    /// The request did nothing, for this reason.
    Refused(String),
    /// The request may have done something, for this reason.
    Doubt(String),
    /// The answer says nothing yet.
    NotYet,
}

/// What the first answer to a request said. Later answers must say the same.
#[derive(Clone, Debug)]
pub(super) struct Ended {
    caller: Caller,
    request: Request,
    resolver: Option<TransactionId>,
    reply: Reply,
}

impl Request {
    /// The id under which it is submitted; `None` for a read.
    pub(super) fn id(&self) -> Option<TransactionId> {
        match self {
            Self::Submit { id, .. } => Some(*id),
            Self::Read | Self::Pause => None,
        }
    }
}

impl Fleet {
    /// Also submits the client's transaction to another node, if it belongs to the share that is
    /// submitted twice.
    pub(super) fn double(&mut self, client: usize, actions: &mut Vec<Action>) {
        let share = self.settings.doubts.double_submit;
        // If the share is zero, nothing is drawn. So the other draws of the scenario stay as they
        // are.
        if share > 0.0 && self.slots[client].random.unit() < share {
            self.recorder.counts.doubled += 1;
            let node = self.node_after(client, 1);
            self.send_again(client, node, actions);
        }
    }

    /// The outcome of the client's request is unknown: the deadline has passed, or an answer says
    /// so.
    pub(super) fn doubt(&mut self, now_us: u64, client: usize, why: String, actions: &mut Vec<Action>) {
        match self.draw_pursuit(now_us, client) {
            Some(pursuit) => {
                self.recorder.counts.pursued += 1;
                self.open_of(client).pursuit = Some(pursuit);
                self.pursue(now_us, client, actions);
            }
            None => self.replied(now_us, client, Reply::Unknown(why), actions),
        }
    }

    fn draw_pursuit(&mut self, now_us: u64, client: usize) -> Option<Pursuit> {
        let Doubts {
            retry, resolve, status, ..
        } = self.settings.doubts;
        let is_submit = self.open_of(client).request.id().is_some();
        if !is_submit || retry + resolve + status <= 0.0 {
            return None;
        }
        let slot = &mut self.slots[client];
        let draw = slot.random.unit();
        if draw < retry {
            Some(Pursuit::Retry)
        } else if draw < retry + resolve {
            Some(Pursuit::Resolve(
                slot.transaction_id(self.settings.wall_start_us + now_us),
            ))
        } else if draw < retry + resolve + status {
            let until_us = now_us + self.settings.deadline_us;
            Some(Pursuit::Status { until_us })
        } else {
            None
        }
    }

    /// Makes the next attempt, at the next node.
    pub(super) fn pursue(&mut self, now_us: u64, client: usize, actions: &mut Vec<Action>) {
        if let Some(Pursuit::Status { until_us }) = self.open_of(client).pursuit
            && until_us <= now_us
        {
            let why = "no status told of its end".to_owned();
            self.replied(now_us, client, Reply::Unknown(why), actions);
            return;
        }
        let open = self.open_of(client);
        open.attempts += 1;
        let turns = open.attempts;
        if open.pursuit == Some(Pursuit::Retry) && turns > self.retries_max {
            let resolver = self.slots[client].transaction_id(self.settings.wall_start_us + now_us);
            self.open_of(client).pursuit = Some(Pursuit::Resolve(resolver));
        }
        let node = self.node_after(client, turns);
        self.send_again(client, node, actions);
        let wait_us = match self.open_of(client).pursuit {
            Some(Pursuit::Status { .. }) => self.settings.deadline_us.div_ceil(STATUS_ATTEMPTS_MIN),
            _ => self.settings.deadline_us,
        };
        self.wait_for(now_us + wait_us, client, actions);
    }

    /// An attempt has shown nothing. The next one is made after a wait, unless another is under
    /// way.
    pub(super) fn pursue_later(&mut self, now_us: u64, client: usize, call: u64, actions: &mut Vec<Action>) {
        if self.open_of(client).latest == call {
            self.wait_for(now_us + self.settings.refused_wait_us, client, actions);
        }
    }

    fn wait_for(&mut self, due_us: u64, client: usize, actions: &mut Vec<Action>) {
        self.open_of(client).deadline_us = due_us;
        self.slots[client].arm(due_us, actions);
    }

    /// Sends the client's request once more.
    fn send_again(&mut self, client: usize, node: usize, actions: &mut Vec<Action>) {
        self.next_call += 1;
        let (call, is_id_renewed) = (self.next_call, self.settings.doubts.is_id_renewed);
        let open = self.open_of(client);
        open.calls.push(call);
        open.latest = call;
        let Request::Submit { id, call: submitted } = &open.request else {
            unreachable!("only transactions are asked for again");
        };
        let id = match open.pursuit {
            None if is_id_renewed => id.attempt(1),
            _ => *id,
        };
        let body = match open.pursuit {
            None | Some(Pursuit::Retry) => RequestBody::Submit {
                id,
                call: submitted.clone(),
            },
            Some(Pursuit::Resolve(resolver)) => RequestBody::Resolve {
                id: resolver,
                target: id,
            },
            Some(Pursuit::Status { .. }) => RequestBody::Status { id },
        };
        let request = ClientRequest { client, call, body };
        actions.push(Action::Send { node, request });
    }

    /// Returns the node that is this many turns behind the present node of the client: first the
    /// nodes of its region, then all others.
    pub(super) fn node_after(&self, client: usize, turns: usize) -> usize {
        let slot = &self.slots[client];
        if let Some(mut nodes) = self.settings.nearest_nodes(slot.region, slot.home) {
            let turn = (slot.turn + turns) % nodes.clone().count();
            return nodes.nth(turn).expect("there is a node to talk to");
        }
        let own = &self.settings.nodes[slot.region];
        let home = slot.home % own.len();
        let others = self.settings.nodes.iter().flatten().filter(|node| !own.contains(node));
        let all = own[home..].iter().chain(&own[..home]).chain(others);
        let count: usize = self.settings.nodes.iter().map(Vec::len).sum();
        *all.cycle()
            .nth((slot.turn + turns) % count)
            .expect("there is a node to talk to")
    }

    pub(super) fn open_of(&mut self, client: usize) -> &mut Open {
        match &mut self.slots[client].state {
            State::Open(open) => open,
            state => unreachable!("the client has no call: {state:?}"),
        }
    }

    /// The client's request is answered. Later answers from other nodes will be compared with this
    /// one.
    pub(super) fn expect_echoes(&mut self, client: usize, reply: &Reply) {
        let open = self.open_of(client);
        let (calls, resolver) = (std::mem::take(&mut open.calls), open.resolver());
        let (caller, request) = (open.caller, open.request.clone());
        for call in calls {
            let ended = Ended {
                caller,
                request: request.clone(),
                resolver,
                reply: reply.clone(),
            };
            self.echoes.insert(call, ended);
        }
    }

    /// Handles an answer to a request that is over. Nothing is learned from it, but it may
    /// contradict the first answer.
    pub(super) fn on_echo(&mut self, now_us: u64, call: u64, body: ResponseBody) {
        let Some(ended) = self.echoes.remove(&call) else {
            self.recorder.counts.late += 1;
            return;
        };
        self.recorder.counts.echoes += 1;
        let wrong = match told(&ended.request, ended.resolver, body) {
            Ok(Told::Reply(reply)) if reply.is_answer() && reply != ended.reply => {
                format!("it was answered {:?} first and {reply:?} later", ended.reply)
            }
            Ok(_) => return,
            Err(wrong) => wrong,
        };
        self.recorder.wrong_answer(now_us, &ended.caller, &wrong);
    }
}

impl Open {
    /// The transaction that was sent to end the doubt, if there is one.
    pub(super) fn resolver(&self) -> Option<TransactionId> {
        match self.pursuit {
            Some(Pursuit::Resolve(resolver)) => Some(resolver),
            _ => None,
        }
    }
}

/// Interprets the answer to a request. `resolver` is the transaction that was sent to resolve it,
/// if there is one. The error says why no correct system answers like this.
pub(super) fn told(request: &Request, resolver: Option<TransactionId>, body: ResponseBody) -> Result<Told, String> {
    match (body, request.id()) {
        (ResponseBody::Refused(reason), _) => Ok(Told::Refused(reason)),
        (ResponseBody::Unknown(reason), _) => Ok(Told::Doubt(reason)),
        (ResponseBody::Settled(settlement), Some(own)) => {
            let Settlement {
                id, effective, outcome, ..
            } = settlement;
            if id == own {
                told_by_outcome(resolver, effective, outcome)
            } else if Some(id) == resolver {
                told_by_resolver(resolver, &outcome)
            } else {
                Err(format!("it was answered with the end of transaction {id}"))
            }
        }
        (ResponseBody::Status(Status { known, .. }), Some(_)) => match known {
            Known::NotYet => Ok(Told::NotYet),
            Known::Settled { effective, outcome, .. } => told_by_outcome(resolver, effective, outcome),
            Known::Expired => Ok(expired()),
        },
        (ResponseBody::Rows { at, answer }, None) => Ok(Told::Reply(Reply::Rows { at, answer })),
        (ResponseBody::Settled(_) | ResponseBody::Status(_), None) => {
            Err("a read was answered as a transaction".to_owned())
        }
        (ResponseBody::Rows { .. }, Some(_)) => Err("a transaction was answered as a read".to_owned()),
    }
}

fn told_by_resolver(resolver: Option<TransactionId>, outcome: &Outcome) -> Result<Told, String> {
    let resolution = client::resolution(outcome).map_err(|error| error.to_string())?;
    match resolution {
        Ok(Resolution::Committed {
            effective,
            output: Some(output),
        }) => told_by_outcome(resolver, effective, Outcome::Committed(output)),
        Ok(Resolution::Aborted { effective, abort }) => told_by_outcome(resolver, effective, Outcome::Aborted(abort)),
        Ok(Resolution::Cancelled { effective, by }) => {
            told_by_outcome(resolver, effective, Outcome::Aborted(Abort::Cancelled { by }))
        }
        Ok(Resolution::Expired) | Err(Abort::Expired { .. }) => Ok(expired()),
        // No workload has such a large output, and no world has such a wrong clock.
        Ok(Resolution::Committed { output: None, .. }) => Err("its output was left out as too large".to_owned()),
        Err(abort) => Err(format!("its resolving transaction was aborted: {abort}")),
    }
}

fn told_by_outcome(resolver: Option<TransactionId>, at: Timestamp, outcome: Outcome) -> Result<Told, String> {
    match outcome {
        Outcome::Committed(output) => Ok(Told::Reply(Reply::Committed { at, output })),
        Outcome::Aborted(abort @ (Abort::Refused(_) | Abort::Declined { .. })) => {
            Ok(Told::Reply(Reply::Aborted(abort)))
        }
        // Only the resolver can have cancelled it: no other client knows the id.
        Outcome::Aborted(abort @ Abort::Cancelled { by }) if Some(by) == resolver => {
            Ok(Told::Reply(Reply::Aborted(abort)))
        }
        Outcome::Aborted(Abort::Expired { .. }) => Ok(expired()),
        Outcome::Aborted(abort) if abort.ends_attempt() => Ok(Told::Reply(Reply::Stale { at, abort })),
        // No thunk that keeps to its footprint and its own arguments causes any of the others.
        Outcome::Aborted(other) => Err(format!("it was aborted: {other}")),
    }
}

/// The client has asked for too long, and will never know the outcome.
fn expired() -> Told {
    Told::Reply(Reply::Unknown("its id has expired".to_owned()))
}
