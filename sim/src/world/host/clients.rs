//! A machine's clients: their requests become calls of the engine, and its answers go back to them.

use plimsoll::Known;
use plimsoll::id::NodeId;
use plimsoll::id::TransactionId;
use plimsoll::thunk::Thunk;
use plimsoll::time::Timestamp;
use plimsoll_core::groups::Route;
use plimsoll_core::groups::steering::first_partition;
use plimsoll_core::record::Submitted;
use plimsoll_core::transaction::{Abort, Outcome, Settlement, ThunkId, Transaction};
use plimsoll_engine::client;
use plimsoll_engine::client::failover::Miss;
use plimsoll_engine::client::paging::{PageRequest, Paged, PartialRead};
use plimsoll_engine::client::quorum_read::testified_mode;
use plimsoll_engine::engine::{Answer, Call, Done, Input, LocalReader, Page, Question, Relayed};
use plimsoll_protocol::node::witness::Testimony;
use plimsoll_protocol::{ChangeError, Query, Refusal, Reply};
use plimsoll_workload::trial::Thread;

use super::super::caller::Caller;
use super::super::faults::Trigger;
use super::super::machines::Job;
use super::super::outcome::Rule;
use super::super::outside::Outside;
use super::{Host, Running};
use crate::calibration::Effort;
use crate::port::{ClientRequest, ClientResponse, RequestBody, ResponseBody};

/// On a machine without calibration, the calls of handles that arrive within so long are one batch.
const READ_EVERY_US: u64 = 100;

/// A client's read, which gets all its pages in one answer.
pub(super) enum Reading {
    First(Query),
    Later(PartialRead),
}

impl Running {
    /// Returns the whole answer, or queues the call for the next page of a read.
    fn join_pages(&mut self, caller: Caller, mut answer: Answer) -> Option<Answer> {
        let Caller::Client { client, call, .. } = caller else {
            return Some(answer);
        };
        let (Some(reading), Answer::Rows(Ok(page), _)) = (self.reads.remove(&(client, call)), &mut answer) else {
            return Some(answer);
        };
        let (found, end) = (std::mem::take(&mut page.found), page.end.take());
        let paged = match reading {
            Reading::First(query) => Paged::first(&query, page.at, found, end),
            Reading::Later(partial) => partial.on_page(found, end),
        };
        match paged {
            Paged::Whole(found) => {
                page.found = found;
                Some(answer)
            }
            Paged::Partial(partial) => {
                let PageRequest { mode, query } = partial.request().clone();
                self.reads.insert((client, call), Reading::Later(partial));
                self.calls.push((caller, Call::Read { mode, query }));
                None
            }
        }
    }

    /// Converts a request to a call.
    pub(super) fn call_of(&self, body: RequestBody) -> Result<Call, Refusal> {
        let node = self.engine.node().id();
        let admit = |id, call| {
            client::admit_submitted(self.engine.registry(), id, call).map_err(|error| Refusal::NotAdmitted {
                node,
                reason: error.to_string(),
            })
        };
        Ok(match body {
            RequestBody::Submit { id, call } => Call::Submit {
                ticket: self.gate.enter()?,
                partition: None,
                transaction: admit(id, call)?,
            },
            RequestBody::Resolve { id, target } => Call::Submit {
                ticket: self.gate.enter()?,
                partition: None,
                transaction: client::resolve(id, target),
            },
            RequestBody::Status { id } => Call::Status(id),
            RequestBody::Read { mode, query } => Call::Read { mode, query },
        })
    }

    /// The early answer of a planted bug: the result that the transaction would have now.
    fn early_answer(&mut self, transaction: &Transaction) -> Option<Settlement> {
        let node = self.engine.node();
        let (at, id) = (node.evaluated(), transaction.id);
        let record = Timestamp {
            hlc: at,
            node: node.id(),
        };
        let dry_run = Question::DryRun {
            at,
            request: transaction.clone().into(),
            caller: Caller::Simulator,
        };
        let mut done = Vec::new();
        self.stores.reader.run(dry_run, &mut done).ok()?;
        match done.pop() {
            Some(Done::Answer(_, Answer::Tried(Ok((_, Some(run))), _))) => Some(Settlement {
                record,
                id,
                effective: record,
                outcome: run.into_thunk()?.outcome,
            }),
            _ => None,
        }
    }
}

impl Host {
    /// The members of the group with a request's data, as a handle learns them from this node.
    pub(in crate::world) fn home_of(&self, body: &RequestBody) -> Option<&[NodeId]> {
        let engine = &self.running.as_ref()?.engine;
        let layout = engine.host()?.layout();
        Some(layout.members(match body {
            RequestBody::Submit { .. } => self.route_of(body)?.home,
            RequestBody::Read { query, .. } => layout.map().sole_owner(query)?,
            RequestBody::Resolve { .. } | RequestBody::Status { .. } => return None,
        }))
    }

    /// The route that the declared keys give a submission; `None` without groups.
    pub(super) fn route_of(&self, body: &RequestBody) -> Option<Route> {
        let RequestBody::Submit { id, call } = body else {
            return None;
        };
        let engine = &self.running.as_ref()?.engine;
        let layout = engine.host()?.layout();
        let mut transaction = client::admit_submitted(engine.registry(), *id, call.clone()).ok()?;
        layout.mark(&mut transaction);
        Some(Route::of(&transaction, layout.map()))
    }

    /// A client's request has arrived.
    pub(in crate::world) fn on_request(&mut self, time_us: u64, request: ClientRequest, outside: &mut Outside) {
        let ClientRequest { client, call, mut body } = request;
        let is_testified = self.testify(call, &mut body, outside);
        let Some(running) = &mut self.running else {
            return;
        };
        if self.config.genesis != outside.genesis() {
            // The client's own side says this, because it knows the cluster with which it began.
            let (node, reason) = (self.id, "it belongs to another cluster".to_owned());
            let body = ResponseBody::Refused(reason.clone());
            outside.expect_miss(call, Some(Miss::Refused(Refusal::Unreachable { node, reason })));
            return outside.respond(time_us, client, ClientResponse { call, body });
        }
        let about = match &body {
            RequestBody::Status { id } => Some(*id),
            _ => None,
        };
        let mut caller = Caller::Client {
            client,
            call,
            about,
            is_testified,
        };
        let mut asked = match running.call_of(body) {
            Ok(asked) => asked,
            Err(why) => {
                self.protocol.begin(time_us);
                let at_us = self.protocol.work(outside.prices.call);
                let body = ResponseBody::Refused(match &why {
                    Refusal::NotAdmitted { reason, .. } => reason.clone(),
                    other => other.to_string(),
                });
                outside.expect_miss(call, Some(Miss::Refused(why)));
                return outside.respond(at_us, client, ClientResponse { call, body });
            }
        };
        match &mut asked {
            Call::Read { mode, query } => {
                *mode = outside.planted.map_or(*mode, |planted| planted.read_mode(*mode));
                running.reads.insert((client, call), Reading::First(query.clone()));
            }
            Call::Submit { transaction, .. }
                if outside.planted.is_some_and(|planted| planted.answers_early(self.place)) =>
            {
                if let Some(settlement) = running.early_answer(transaction) {
                    let body = ResponseBody::Settled(settlement);
                    outside.respond(time_us, client, ClientResponse { call, body });
                    caller = Caller::Answered;
                }
            }
            Call::Submit {
                transaction, partition, ..
            } => {
                let layout = self.storage.layout();
                *partition = layout.and_then(|layout| first_partition(layout, running.engine.registry(), transaction));
            }
            _ => {}
        }
        if outside.library.is_none() {
            return self.step(time_us, outside.prices.call, Input::Call(caller, asked), outside);
        }
        running.calls.push((caller, asked));
        match &mut outside.machines {
            Some(machines) => {
                running.calls_unread += 1;
                machines.post(self.machine, Thread::Protocol, Effort::items(1), Job::Call);
            }
            None => self.wake_at(
                self.protocol.free_at_us().max(time_us).next_multiple_of(READ_EVERY_US),
                outside,
            ),
        }
    }

    /// If a request is an attempt at a quorum read, testifies, and makes the read cover that.
    fn testify(&self, call: u64, body: &mut RequestBody, outside: &mut Outside) -> bool {
        let request = outside
            .library
            .as_ref()
            .map_or(Some(call), |library| library.request_of(call));
        let request = request.filter(|request| outside.testified.contains_key(request));
        let (Some(request), RequestBody::Read { mode, .. }) = (request, body) else {
            return false;
        };
        let testimony = self.testimony(outside);
        *mode = testified_mode(*mode, testimony);
        outside.testified.insert(request, testimony);
        true
    }

    /// Makes a call that does not cross the network.
    pub(in crate::world) fn call_as(&mut self, time_us: u64, caller: Caller, call: Call, outside: &mut Outside) {
        if self.is_of_cluster(outside) {
            self.step(time_us, outside.prices.call, Input::Call(caller, call), outside);
        }
    }

    /// The call that submits a thunk here, if the node runs and knows it.
    pub(in crate::world) fn submission<T: Thunk>(&self, time_us: u64, random: [u8; 10], thunk: &T) -> Option<Call> {
        let body = RequestBody::Submit {
            id: TransactionId::from_parts(self.clock.now(time_us).wall.unix_millis(), random),
            call: Submitted::bare(ThunkId::of::<T>(), client::arguments(thunk).ok()?),
        };
        self.running.as_ref()?.call_of(body).ok()
    }

    /// The same for a thunk of the program, whose call has terms that let it find its keys.
    pub(in crate::world) fn program_submission<T: Thunk>(
        &self,
        time_us: u64,
        random: [u8; 10],
        thunk: &T,
    ) -> Option<Call> {
        let running = self.running.as_ref()?;
        let id = TransactionId::from_parts(self.clock.now(time_us).wall.unix_millis(), random);
        let arguments = client::arguments(thunk).ok()?;
        let admitted = client::admit_call(running.engine.registry(), id, &ThunkId::of::<T>(), &arguments);
        let call = admitted.ok()?.call;
        running.call_of(RequestBody::Submit { id, call }).ok()
    }

    /// Submits a transaction whose answer nobody awaits.
    pub(in crate::world) fn submit<T: Thunk>(
        &mut self,
        time_us: u64,
        random: [u8; 10],
        thunk: &T,
        outside: &mut Outside,
    ) -> Option<()> {
        let call = self
            .submission(time_us, random, thunk)
            .filter(|_| self.is_of_cluster(outside))?;
        self.call_as(time_us, Caller::Simulator, call, outside);
        Some(())
    }

    /// Handles ask no node of another cluster.
    pub(super) fn is_of_cluster(&self, outside: &Outside) -> bool {
        self.config.genesis == outside.genesis()
    }

    /// What it would testify if its clock were no help.
    pub(in crate::world) fn testimony(&self, outside: &Outside) -> Option<Testimony> {
        self.is_of_cluster(outside).then_some(())?;
        LocalReader::beside(&self.running.as_ref()?.stores.worker).testimony()
    }

    /// Steps the engine with the calls of handles that have arrived. Returns whether there were any.
    pub(super) fn take_calls(&mut self, time_us: u64, outside: &mut Outside) -> bool {
        let running = self
            .running
            .as_mut()
            .filter(|running| running.calls_unread == 0 && !running.calls.is_empty());
        let Some(calls) = running.map(|running| std::mem::take(&mut running.calls)) else {
            return false;
        };
        self.step_now(
            time_us,
            outside.prices.call * calls.len() as u64,
            Input::Calls(calls),
            outside,
        );
        true
    }

    /// Passes an answer on, at `at_us`.
    pub(super) fn answer(&mut self, at_us: u64, caller: Caller, answer: Answer, outside: &mut Outside) {
        let whole = match &mut self.running {
            Some(running) => running.join_pages(caller, answer),
            None => Some(answer),
        };
        let Some(answer) = whole else {
            return self.wake_at(at_us, outside);
        };
        match caller {
            Caller::Client {
                client, call, about, ..
            } => {
                // A cancelled transaction may have no record anywhere.
                if let (Some(id), Answer::Status(status)) = (about, &answer)
                    && let Known::Settled { outcome, .. } = &status.known
                    && !matches!(outcome, Outcome::Aborted(Abort::Cancelled { .. }))
                {
                    self.check_durable(id, outcome, outside);
                }
                self.count_if_ahead(&answer, outside);
                outside.expect_miss(call, miss_of(&answer));
                let body = self.body_of(answer, outside);
                let response = ClientResponse { call, body };
                match outside.networked() {
                    Some(all) => all.post(
                        self.machine,
                        all.network,
                        Effort::items(1),
                        Job::Respond(client, response),
                    ),
                    None => outside.respond(at_us, client, response),
                }
            }
            Caller::Answered | Caller::Simulator => {}
            Caller::Peer(relayed) => outside.answer_relayed(at_us, relayed, Relayed::Answered(Box::new(answer))),
            Caller::Subscriber { call, .. } => outside.for_subscriber.push((call, answer)),
            Caller::Consumer(call) => outside.for_consumer.push((call, answer)),
            Caller::Waiting(call) => {
                let for_client = outside.for_waiting_client.as_mut().expect("that client has called");
                for_client.answers.push((call, answer));
            }
            Caller::Upkeep(call) => self.on_chore_ended(call, answer, outside),
            Caller::Probe => self.on_probed(at_us, &answer),
            Caller::Change => {
                let kind = match answer {
                    Answer::Reply(Reply::Changed { .. }) => "membership-change",
                    Answer::Reply(Reply::Refused(Refusal::Change(ChangeError::UsedUp(_)))) => "number-reused",
                    _ => "membership-change-refused",
                };
                *outside.faults.entry(kind).or_default() += 1;
                if let Some(running) = &mut self.running {
                    running.changes -= 1;
                }
            }
            Caller::Skip | Caller::Placement | Caller::Move | Caller::Rule => {
                let is_done = matches!(answer, Answer::Reply(Reply::Changed { .. }));
                let kind = match (caller, is_done) {
                    (Caller::Skip, true) => "skip",
                    (Caller::Skip, false) => "skip-refused",
                    (Caller::Move, true) => "move",
                    (Caller::Move, false) => "move-unfinished",
                    (Caller::Rule, true) => "late-rule",
                    (Caller::Rule, false) => "late-rule-refused",
                    (_, true) => "placement",
                    (_, false) => "placement-refused",
                };
                *outside.faults.entry(kind).or_default() += 1;
                if let Some(running) = &mut self.running {
                    running.changes -= 1;
                }
            }
            Caller::Resign => {
                self.trip(at_us, |trigger| *trigger == Trigger::Resigned, outside);
            }
        }
    }

    /// Converts an answer for the client. The answer must rest on a majority of disks.
    fn body_of(&mut self, answer: Answer, outside: &Outside) -> ResponseBody {
        match answer {
            Answer::Settled(settlement, _) => {
                self.check_durable(settlement.id, &settlement.outcome, outside);
                ResponseBody::Settled(settlement)
            }
            Answer::Reply(Reply::Refused(refusal)) => ResponseBody::Refused(refusal.to_string()),
            Answer::Reply(Reply::Unknown(doubt)) => ResponseBody::Unknown(doubt.to_string()),
            Answer::Rows(Ok(Page { at, found, end: None }), _) => ResponseBody::Rows { at, answer: found },
            Answer::Rows(Err(why), _) => ResponseBody::Refused(why.to_string()),
            Answer::Status(status) => ResponseBody::Status(status),
            other => {
                let what = format!("answers a client with {other:?}, which nobody here had asked for");
                self.breach(Rule::Conduct, what.clone());
                ResponseBody::Unknown(what)
            }
        }
    }

    fn check_durable(&mut self, id: TransactionId, outcome: &Outcome, outside: &Outside) {
        if let Err(what) = outside.durability.check(id, outcome) {
            self.breach(Rule::Durability, what);
        }
    }
}

/// Why an answer is no result, if it is none.
fn miss_of(answer: &Answer) -> Option<Miss> {
    match answer {
        Answer::Reply(Reply::Refused(refusal)) => Some(Miss::Refused(refusal.clone())),
        Answer::Reply(Reply::Unknown(doubt)) => Some(Miss::Unknown(Some(doubt.clone()))),
        Answer::Rows(Err(error), _) => Some(Miss::Unreadable(*error)),
        _ => None,
    }
}
