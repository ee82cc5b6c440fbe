//! The driver of a replica: it connects the protocol core, the log, the worker and the callers.
//!
//! It fulfils the contract at the head of [`protocol`](crate::protocol). Log entries accumulate
//! until the shell has no more inputs, so one sync covers all of them. A flush waits for the log
//! entries before it. `room.rs` says what happens when memory or disk space is short.

mod answers;
mod calls;
mod closing;
mod gathering;
mod groups;
mod jobs;
mod levels;
mod relay;
mod room;
mod throttle;
mod vitals;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::call::{Answer, Call, Caller, Page};
use super::code::CodeWatch;
use super::gate::{Gate, Ticket};
use super::latencies::Latencies;
use super::ledger::HeldBytes;
use super::listeners::Listeners;
use super::log::Write;
use super::observer::Observer;
use super::policy::Policy;
use super::published::{Published, Publisher};
use super::trial::Trial;

use super::shape::Shape;
use super::snapshot::read_by_dry_run;

use super::traces::Traces;
use super::unwritten::Unwritten;
use super::watchdog::Watchdog;
use super::work::{Prices, Question, Report, Work};
use super::worker::Worker;
use crate::executor;
use crate::id::{GroupId, NodeId, RequestId};
use crate::names::tracing;
use crate::protocol::config::NodeConfig;
use crate::protocol::host::{Host, HostInput, Restart};
use crate::protocol::message::Message;
use crate::protocol::node::Node;
use crate::protocol::{self, Query, Reply, SyncMark};
use crate::replica::ReplicaState;
use crate::store::TableSizes;
use crate::store::versions::Flush;
use crate::thunk::{Level, Registry};
use crate::time::{Hlc, Monotonic, Now};
use crate::transaction::{ThunkId, Transaction};

/// An input of a driver.
#[derive(Debug)]
pub enum Input<C> {
    /// These thunks are registered from now on. This is the first of all inputs, and comes again
    /// when the process has registered more thunks.
    Load(Arc<Registry>),
    /// A frame has arrived from this peer, which the transport has authenticated.
    Frame {
        /// The sender.
        from: NodeId,
        /// The messages of the frame, in order.
        messages: Vec<protocol::message::Message>,
    },
    /// The transport reaches this node now.
    Reachable(NodeId),
    /// The machine of this node reports that nothing listens at the node's address any more: its
    /// process has ended.
    Gone(NodeId),
    /// Another node has thunks with these hashes; none if it is gone.
    PeerCode(NodeId, BTreeMap<ThunkId, u64>),
    /// A caller makes a call.
    Call(C, Call),
    /// The moment of [`Driver::wake_at`] has come.
    Wake,
    /// The log is durable up to this mark.
    Persisted(SyncMark),
    /// The log has no room, or will have none once its present space is used up.
    LogFull,
    /// The log has room again.
    LogHasRoom,
    /// The worker reports.
    Report(Report),
    /// A sync of the log has taken this long. Only metrics use it, so a shell may leave it out.
    SyncTook(Duration),
    /// The same for a flush.
    FlushTook(Duration),
    /// A part of the replica has failed, for this reason.
    Failed(String),
    /// Several callers make calls. The protocol takes one step for all of them, so their
    /// transactions share a frame and a log entry.
    Calls(Vec<(C, Call)>),
}

/// An action that a driver wants the shell to carry out.
#[derive(Debug)]
pub enum Effect<C> {
    /// Send these messages to this peer, as one frame.
    Send {
        /// The peer.
        to: NodeId,
        /// The messages, in order.
        messages: Vec<Message>,
    },
    /// Hand this to the [`LogWriter`](super::LogWriter).
    Write(Write),
    /// Hand this to the [`Worker`](super::Worker).
    Work(Work),
    /// Hand this to the [`Reader`](super::Reader).
    Ask(Question<C>),
    /// Hand this to a second reader, if there is one, and otherwise to the first. It may run a
    /// thunk that never ends.
    Try(Question<C>),
    /// Write these versions in parallel with everything else. Hand the result to the worker as
    /// [`Work::EndFlush`].
    Flush(Flush),
    /// Answer this caller.
    Answer(C, Answer),
    /// Stop the replica, for this reason.
    Halt(String),
}

/// Drives one replica.
#[derive(Debug)]
pub struct Driver<C> {
    /// With groups, this is the node of the root group.
    node: Node,
    groups: Option<Box<groups::Groups<C>>>,
    registry: Arc<Registry>,
    policy: Policy,
    gate: Arc<Gate>,
    /// The callers that wait for an answer of the core.
    waiting: BTreeMap<RequestId, Waiting<C>>,
    requests: u64,
    /// The callers that wait until another set of nodes is silent.
    listeners: Listeners<C>,
    /// The callers that wait until the node has resigned.
    resigning: Vec<C>,
    has_resigned: bool,
    /// The last mark of the core: it covers everything in `unwritten`.
    mark: SyncMark,
    /// The entries that accumulate for the log until [`Driver::write_out`].
    unwritten: Unwritten,
    /// Bytes of logged records since the driver last checked what the log can drop.
    unpruned_bytes: usize,
    /// Everything up to this mark is durable.
    durable: SyncMark,
    room: room::Room<C>,
    backpressure: answers::Backpressure,
    vitals: vitals::Vitals,
    jobs: jobs::Jobs,
    watchdog: Watchdog,
    code: CodeWatch,
    /// From when on to try to raise the level; never while an attempt is under way.
    raise_at: Monotonic,
    /// The group whose replicas differ, and the boundaries between which they came to.
    dispute: Option<(GroupId, (Hlc, Hlc))>,
    /// Tells callers of this process how far they may read without a call.
    publisher: Publisher,
    /// The prices of the transactions that the core answers at the moment.
    prices: Prices,
    /// How long the transactions took that were submitted here.
    transactions: Latencies,
    /// The stages of the transactions that were issued here.
    traces: Traces,
    /// How long strict reads took until their snapshot was evaluated.
    strict_reads: Latencies,
    /// How long syncs of the log took.
    syncs: Latencies,
    /// How long flushes of versions took.
    flushes: Latencies,
    /// How much of the disk each table takes, as the worker notes it.
    table_sizes: Arc<Mutex<TableSizes>>,
    /// A flush of versions that waits until the log is durable up to this mark.
    flush: Option<(SyncMark, Flush)>,
    /// The effects of the core, between its step and their routing.
    steps: Vec<protocol::Effect>,
}

/// A request to the core, and the caller that gets the answer.
#[derive(Debug)]
enum Waiting<C> {
    /// The time is that of the call.
    Submit(C, Ticket, Monotonic),
    Change(C),
    /// The time is that of the call, for strict reads.
    Read(C, Option<Monotonic>),
    DryRun(C, Transaction),
    /// A dry run over groups elsewhere. While it runs, the reader has the trial.
    Trial(gathering::Asker<C>, Option<Box<Trial>>),
    /// The record that raises the level, which has no caller.
    Raise(Level),
    /// The run of a job, or another transaction of the same round.
    Job(Option<Box<jobs::Attempt>>),
    /// A request whose caller was sent to another replica.
    Abandoned,
}

impl<C: Caller> Driver<C> {
    /// The driver of a replica. Without `restart` it has written and evaluated nothing.
    pub fn new(
        config: NodeConfig,
        shape: Shape,
        restart: Option<Restart<'_>>,
        policy: Policy,
        gate: Arc<Gate>,
    ) -> Self {
        let code = CodeWatch::default();
        code.findings.raise_to(Level::at_genesis(config.genesis));
        let (node, groups) = match shape {
            Shape::Whole(first) => (Restart::node(restart, GroupId::ROOT, config, first), None),
            Shape::Groups(layout) => {
                code.findings.raise_to(Level::GROUPS);
                let (host, root) = Host::new(&config, layout, restart);
                (root, Some(Box::new(groups::Groups::new(host))))
            }
        };
        Self {
            node,
            groups,
            registry: Arc::default(),
            policy,
            gate,
            waiting: BTreeMap::new(),
            requests: 0,
            listeners: Listeners::default(),
            resigning: Vec::new(),
            has_resigned: false,
            mark: SyncMark::default(),
            unwritten: Unwritten::default(),
            unpruned_bytes: 0,
            durable: SyncMark::default(),
            room: room::Room::new(Default::default()),
            backpressure: answers::Backpressure::default(),
            vitals: vitals::Vitals::default(),
            jobs: jobs::Jobs::default(),
            watchdog: Watchdog::default(),
            code,
            raise_at: Monotonic(0),
            dispute: None,
            publisher: Publisher::new(Published::new()),
            prices: Prices::default(),
            transactions: Latencies::default(),
            traces: Traces::default(),
            strict_reads: Latencies::default(),
            syncs: Latencies::default(),
            flushes: Latencies::default(),
            table_sizes: Arc::default(),
            flush: None,
            steps: Vec::new(),
        }
    }

    /// Plants a bug in the core, to show that a checker finds it. Never use this in production.
    #[cfg(feature = "planted")]
    pub fn plant(&mut self, bug: crate::protocol::Bug) {
        self.node.plant(bug);
        if let Some(groups) = &mut self.groups {
            groups.host.plant(bug);
        }
    }

    /// Watches over the worker of this replica, which reports the record that it is evaluating.
    /// From now on the driver counts large outputs together with the answers of the readers beside
    /// the worker. It also publishes how far each [`LocalReader`](super::LocalReader) beside the
    /// worker may read.
    pub fn watch_over<S: ReplicaState>(&mut self, worker: &Worker<S>) {
        self.watchdog = Watchdog::over(worker.pipeline());
        let before = std::mem::replace(&mut self.code.findings, worker.findings());
        self.code.findings.raise_to(before.level());
        self.gate.count_answers(worker.answers());
        self.publisher = Publisher::new(Arc::clone(worker.shared().published()));
        self.table_sizes = Arc::clone(worker.shared().table_sizes());
        if let Some(groups) = &mut self.groups {
            groups.watch_over(&worker.shared());
        }
        self.room = room::Room::new(worker.gauge());
        self.bound_records();
    }

    /// Stops the replica: from now on no [`LocalReader`](super::LocalReader) can read it.
    pub fn end(&mut self) {
        self.publisher.end();
    }

    /// The time at which the next [`Input::Wake`] is due; [`Monotonic::NEVER`] if none is.
    pub fn wake_at(&self) -> Monotonic {
        let of_core = self
            .groups
            .as_ref()
            .map_or_else(|| self.node.wake_at(), |groups| groups.wake_at(&self.node));
        of_core
            .min(self.watchdog.wake_at())
            .min(self.room.wake_at())
            .min(self.backpressure.wake_at())
            .min(self.jobs.wake_at)
    }

    /// The protocol core, for inspection.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// The thunks that are registered here.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// How many calls the core has accepted and not answered.
    pub fn calls_open(&self) -> usize {
        self.waiting.len() - self.jobs.open - usize::from(self.raise_at == Monotonic::NEVER)
    }

    /// Processes an input, and adds the effects to `effects`, in order. Call [`Driver::write_out`]
    /// when no more inputs wait.
    pub fn step(&mut self, now: Now, input: Input<C>, effects: &mut Vec<Effect<C>>) {
        self.step_before(&mut (), now, input, effects);
    }

    /// The same, with an observer of the core.
    pub fn step_before(
        &mut self,
        observer: &mut impl Observer,
        now: Now,
        input: Input<C>,
        effects: &mut Vec<Effect<C>>,
    ) {
        self.step_core(observer, now, input, effects);
        self.tend_room(observer, now, effects);
        self.tend_vitals(now, effects);
        self.raise_level(observer, now, effects);
        self.tend_jobs(observer, now, effects);
        self.tend_groups(observer, now, effects);
        self.grant_credit(now, effects);
        self.look_for_disputes(effects);
        // This happens before the effects are carried out. So a caller that is told of a commit
        // finds it in every snapshot that is read here.
        let readable = self.groups.as_ref().map(|groups| groups.readable);
        self.publisher.publish(readable.unwrap_or_else(|| self.node.readable()));
        let answers = self.listeners.answers(&self.node, now.monotonic);
        effects.extend(
            answers
                .into_iter()
                .map(|(caller, answer)| Effect::Answer(caller, answer)),
        );
    }

    fn step_core(&mut self, observer: &mut impl Observer, now: Now, input: Input<C>, effects: &mut Vec<Effect<C>>) {
        if self.watchdog.is_held_up(now.monotonic) && self.groups.is_none() {
            self.tell_ahead(observer, now, effects);
        }
        if let Some((record, lasts)) = self.watchdog.remarkable(now.monotonic) {
            let (node, transaction) = (
                self.node.id(),
                self.nodes().find_map(|(_, node)| node.transaction_at(record)),
            );
            let (id, thunk) = transaction
                .map(|transaction| (transaction.id, transaction.submitted_thunk()))
                .unzip();
            tracing::warn!(%node, ?id, ?thunk, ?lasts, "a transaction is taking long to evaluate and blocks those that may read its writes");
        }
        if let Input::Report(Report::Groups(news)) = input {
            return self.on_news(observer, now, news, effects);
        }
        let Some(input) = self.take_in(observer, now, input, effects) else {
            return;
        };
        let is_evaluated = matches!(input, protocol::Input::Evaluated(_));
        self.step_node(observer, now, input, effects);
        if is_evaluated {
            self.gate.set_behind(self.node.is_behind());
            let (own, coordinators) = (self.node.id(), &self.node.membership().coordinators);
            let place = coordinators.iter().position(|coordinator| *coordinator == own);
            self.gate.set_place(place.unwrap_or_default(), coordinators.len());
            if self.node.has_unflushed(self.room.budget.unflushed_records_bytes() / 2) {
                self.urge(now, effects);
            }
        }
        // A host in the middle of a step has entries that it has not handed over yet.
        if self.unpruned_bytes >= self.policy.prune_bytes && !self.is_in_step() {
            self.unpruned_bytes = 0;
            let (floor, restated) = match self.host() {
                Some(host) => host.restate(&self.node),
                None => (self.node.log_floor(), self.node.restate()),
            };
            // The restated entries must stand after everything that the node has logged before.
            self.write_out(effects);
            effects.push(Effect::Write(Write::Prune { floor, restated }));
        }
    }

    fn step_node(
        &mut self,
        observer: &mut impl Observer,
        now: Now,
        input: protocol::Input,
        effects: &mut Vec<Effect<C>>,
    ) {
        if self.groups.is_some() {
            return self.step_host(observer, now, HostInput::Node(input), effects);
        }
        let mut steps = std::mem::take(&mut self.steps);
        observer.on_input(self.node.id(), &input);
        self.node.step(now, input, &mut steps);
        for (id, trace) in self.node.take_traces() {
            self.traces.note(id, trace, now.monotonic);
        }
        observer.on_step(&self.node, &steps);
        for effect in steps.drain(..) {
            self.route(now, effect, effects);
        }
        self.steps = steps;
    }

    /// Answers callers that need not wait for the record that holds up the worker, because
    /// everything that concerns them is evaluated.
    fn tell_ahead(&mut self, observer: &mut impl Observer, now: Now, effects: &mut Vec<Effect<C>>) {
        let looks_at_reads = self
            .watchdog
            .looks_at_reads(self.node.reads_ahead().count(), now.monotonic);
        let pipeline = self.watchdog.pipeline();
        let ahead = pipeline.take_settled();
        let is_settled = |(request, at, query): &(_, _, &Query)| match self.waiting.get(request) {
            Some(Waiting::Read(..)) => pipeline.is_settled(query, *at),
            Some(Waiting::DryRun(_, transaction)) => {
                read_by_dry_run(transaction, &self.registry).is_some_and(|query| pipeline.is_settled(&query, *at))
            }
            _ => false,
        };
        let reads = self.node.reads_ahead().filter(|_| looks_at_reads);
        let reads: Vec<RequestId> = reads.filter(is_settled).map(|(request, ..)| request).collect();
        if ahead.is_empty() && reads.is_empty() {
            return;
        }
        pipeline.notes().write_journal();
        self.prices = Prices::default();
        for (settlement, price) in &ahead {
            self.prices.note(self.node.id(), (settlement.record, *price));
        }
        let settlements = ahead.into_iter().map(|(settlement, _)| settlement).collect();
        self.step_node(observer, now, protocol::Input::Settled { settlements, reads }, effects);
    }

    /// Hands the accumulated entries to the log, so that one sync makes them durable.
    pub fn write_out(&mut self, effects: &mut Vec<Effect<C>>) {
        let (mark, entries) = (self.mark, self.unwritten.take());
        if !entries.is_empty() {
            effects.push(Effect::Write(Write::Entries { mark, entries }));
        }
    }

    /// Converts an input into one for the core. Returns `None` if the core need not know of it.
    fn take_in(
        &mut self,
        observer: &mut impl Observer,
        now: Now,
        input: Input<C>,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<protocol::Input> {
        match input {
            Input::Frame { from, messages } => Some(protocol::Input::Receive { from, messages }),
            Input::Call(caller, call) => self.on_call(now, caller, call, effects),
            Input::Calls(calls) => self.on_calls(observer, now, calls, effects),
            Input::Reachable(node) => Some(protocol::Input::Reachable(node)),
            Input::Gone(node) => Some(protocol::Input::Gone(node)),
            Input::PeerCode(peer, hashes) => {
                self.code.compare(self.node.id(), peer, &hashes);
                None
            }
            Input::Wake => Some(protocol::Input::Wake),
            Input::Persisted(mark) => {
                assert!(
                    self.durable <= mark && mark <= self.mark,
                    "{mark:?} is durable after {:?}, and {:?} was written",
                    self.durable,
                    self.mark
                );
                self.durable = mark;
                self.flush_behind_log(effects);
                Some(protocol::Input::Persisted(mark))
            }
            Input::LogFull => {
                self.room.is_log_full = true;
                None
            }
            Input::LogHasRoom => {
                self.room.on_log_has_room();
                None
            }
            Input::Report(report) => self.on_report(now, report, effects),
            Input::SyncTook(lasted) => {
                self.syncs.note(lasted);
                None
            }
            Input::FlushTook(lasted) => {
                self.flushes.note(lasted);
                None
            }
            Input::Load(registry) => {
                // The worker and the readers get the thunks before the node declares them.
                effects.push(Effect::Work(Work::Load(Arc::clone(&registry))));
                effects.push(Effect::Try(Question::Load(Arc::clone(&registry))));
                let thunks = registry.ids().cloned().collect();
                self.code.load(&registry, self.node.evaluated(), now.monotonic);
                self.registry = registry;
                Some(protocol::Input::Declare { thunks })
            }
            Input::Failed(why) => {
                effects.push(self.halt(why));
                None
            }
        }
    }

    fn halt(&mut self, why: String) -> Effect<C> {
        self.end();
        Effect::Halt(why)
    }

    fn on_report(&mut self, now: Now, report: Report, effects: &mut Vec<Effect<C>>) -> Option<protocol::Input> {
        match report {
            Report::Evaluated(evaluated, prices) => {
                if prices.has_small_of_others {
                    self.gate.note(None, now.monotonic);
                }
                self.prices = prices;
                self.watchdog.on_evaluated(&evaluated);
                self.jobs.on_evaluated(&evaluated.settlements);
                Some(protocol::Input::Evaluated(evaluated))
            }
            Report::Groups(_) => unreachable!("the host has taken it"),
            Report::Closed => None,
            Report::Trial(request, trial) => {
                self.on_trial(request, trial, now, effects);
                None
            }
            Report::Agenda(agenda) => {
                self.jobs.on_agenda(agenda, now.monotonic);
                None
            }
            Report::Pressure(pressure) => self.on_pressure(pressure, now),
            Report::ChunkTaken(taken) => Some(protocol::Input::ChunkTaken(taken)),
            Report::Restored(bound) => Some(protocol::Input::Restored { bound }),
            Report::ChunkRead { to, epoch, bytes } => Some(protocol::Input::ChunkServed { to, epoch, bytes }),
            Report::Flush { flush, behind } => {
                self.release_journal(flush.bound());
                self.bound_records();
                let before = self.flush.replace((behind, flush));
                assert!(before.is_none(), "the worker begins one flush at a time");
                self.flush_behind_log(effects);
                None
            }
        }
    }

    /// No replica needs the records at or below this bound from this one.
    fn log_floor(&self) -> Hlc {
        self.host()
            .map_or_else(|| self.node.log_floor(), |host| host.log_floor(&self.node))
    }

    /// Lets the journal drop what no other member needs, once it is flushed here. A sole member
    /// needs nothing up to `flushing`, which saves it from waiting for the flush after this one.
    fn release_journal(&self, flushing: Hlc) {
        let is_alone = self.node.membership().members == [self.node.id()];
        let floor = if is_alone { flushing } else { self.log_floor() };
        self.watchdog.pipeline().journal().release(floor);
    }

    /// Begins the waiting flush if the log allows it. Versions become durable no earlier than the
    /// log entries that were written before their batch.
    fn flush_behind_log(&mut self, effects: &mut Vec<Effect<C>>) {
        let durable = self.durable;
        let due = self.flush.take_if(|(behind, _)| *behind <= durable);
        effects.extend(due.map(|(_, flush)| Effect::Flush(flush)));
    }

    /// Converts an effect of the core into effects for the shell.
    fn route(&mut self, now: Now, effect: protocol::Effect, effects: &mut Vec<Effect<C>>) {
        effects.push(match effect {
            protocol::Effect::Send { to, messages } => Effect::Send { to, messages },
            protocol::Effect::Persist { mark, entries } => {
                assert!(self.mark < mark, "the node names {mark:?} after {:?}", self.mark);
                self.mark = mark;
                for entry in entries {
                    self.unpruned_bytes += self.unwritten.add(entry);
                }
                return;
            }
            protocol::Effect::Evaluate(batch) => {
                let (batch, behind) = (Arc::new(batch), self.mark);
                self.code.on_batch(&batch, now.monotonic);
                self.watchdog.on_batch(Arc::clone(&batch), now.monotonic);
                Effect::Work(Work::Evaluate { batch, behind })
            }
            protocol::Effect::Read { request, at, query } => match self.waiting.remove(&request) {
                Some(Waiting::Read(caller, since)) => {
                    if let Some(since) = since {
                        self.strict_reads.note(now.monotonic.since(since));
                    }
                    read_at(at, query, caller)
                }
                Some(Waiting::DryRun(caller, transaction)) => Effect::Try(Question::DryRun {
                    at,
                    transaction,
                    caller,
                }),
                Some(Waiting::Abandoned) => return,
                _ => self.halt(format!("the node reads for {request:?}, which is no open read")),
            },
            protocol::Effect::Reply { request, reply } => match self.waiting.remove(&request) {
                Some(Waiting::Submit(caller, ticket, since)) => {
                    if let Reply::Settled(_) = &reply {
                        self.transactions.note(now.monotonic.since(since));
                    }
                    let answer = self.end_of(ticket, reply, now);
                    Effect::Answer(caller, answer)
                }
                Some(Waiting::Change(caller) | Waiting::Read(caller, _) | Waiting::DryRun(caller, _)) => {
                    Effect::Answer(caller, Answer::Reply(reply))
                }
                Some(Waiting::Trial(asker, _)) => return self.end_trial(asker, Answer::Reply(reply), now, effects),
                Some(Waiting::Job(attempt)) => return self.jobs.on_reply(attempt, reply, now.monotonic),
                Some(Waiting::Abandoned) => return,
                Some(Waiting::Raise(level)) => return self.on_raised(level, &reply, now),
                None => self.halt(format!(
                    "the node answers {request:?}, which is not open, with {reply:?}"
                )),
            },
            protocol::Effect::ServeChunk { to, epoch, request } => {
                Effect::Ask(Question::ServeChunk { to, epoch, request })
            }
            protocol::Effect::AddChunk { bytes } => Effect::Work(Work::AddChunk(bytes)),
            protocol::Effect::Restore { bound } => Effect::Work(Work::Restore(bound)),
            protocol::Effect::DiscardChunks => Effect::Work(Work::DiscardChunks),
            protocol::Effect::Resigned => {
                self.has_resigned = true;
                let resigned = self.resigning.drain(..);
                effects.extend(resigned.map(|caller| Effect::Answer(caller, Answer::Resigned)));
                return;
            }
            protocol::Effect::Halt { why } => self.halt(why),
            protocol::Effect::Quarantine(divergence) => {
                let node = self.node.id();
                tracing::error!(%node, ?divergence, "quarantined: this replica diverged from the majority and has stopped serving");
                Effect::Work(Work::Dump(divergence))
            }
        });
    }
}

/// Has the reader answer a read of this snapshot. If the caller only asked which snapshot it is,
/// the reader is not needed.
fn read_at<C>(at: Hlc, query: Query, caller: C) -> Effect<C> {
    if query.parts() > 0 {
        return Effect::Ask(Question::Read { at, query, caller });
    }
    let (found, end) = (executor::Answer::default(), None);
    Effect::Answer(caller, Answer::Rows(Ok(Page { at, found, end }), HeldBytes::default()))
}
