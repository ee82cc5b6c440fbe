//! The engine of a process: it routes inputs to the host and to its parts, and their results on.
//!
//! It fulfils the contract at the head of [`protocol`](plimsoll_protocol). Each step takes one
//! input, lets every part do what is due, and publishes the result.

mod frames;
mod rules;
mod submissions;

use std::sync::{Arc, Mutex};

use super::admission::Admission;
use super::admission::claims::check_partitions;
use super::admission::relay::answer_of;
use super::admission::resources::Resources;
use super::call::{Answer, Call, Caller};
use super::callers::{Callers, Waiting};
use super::context::{Context, Step};
use super::evaluation::Evaluation;
use super::evaluation::watchdog::Watchdog;
use super::inspection::{Inspection, Meters};
use super::jobs::Jobs;
use super::legacy::homes::{self, Homes};
use super::legacy::records;
use super::log::durability::Durability;
use super::messages::{Effect, Input, Prices, Question, Report, RowCheck, Task, Work};
use super::observer::{Observer, show};
use super::policy::Policy;
use super::quota::gate::Gate;
use super::reader::inquiry::Inquiry;
use super::reads::publication::Publication;
use super::reads::{Reads, dry_run_request};
use super::repair::Repair;
use super::rollout::builds::{Rollout, SwitchStep};
use super::rollout::code::CodeWatch;
use super::rollout::fitness::Own;
use super::rollout::following::own_exposure;
use super::rollout::levels::Levels;
use super::rollout::{Deploys, release_journal};
use super::shape::Shape;
use super::worker::Worker;
use crate::legacy::origin::Origin;
use crate::replica::ReplicaState;
use plimsoll_core::id::{GroupId, RequestId};
use plimsoll_core::record::Seed;
use plimsoll_core::thunk::build::Build;
use plimsoll_core::thunk::{Level, Registry};
use plimsoll_core::time::{Hlc, Monotonic, Now};
use plimsoll_protocol::config::NodeConfig;
use plimsoll_protocol::host::{self, Host, HostEffects, HostInput, News, Restart};
use plimsoll_protocol::node::{Node, Standing};
use plimsoll_protocol::{self as protocol, Change, Query, ReadMode, Reply};

/// For how many tasks a step leaves room. After a stall one step can have megabytes of them.
const TASKS_ROOM_MAX: usize = 1_024;

/// Drives one process.
#[derive(Debug)]
pub struct Engine<C> {
    cx: Context,
    /// The effects of the host until they are routed. It is kept for its buffers.
    out: HostEffects,
    callers: Callers<C>,
    log: Durability,
    admission: Admission<C>,
    evaluation: Evaluation,
    reads: Reads<C>,
    jobs: Jobs,
    deploys: Deploys<C>,
    levels: Levels,
    homes: Homes,
    code: CodeWatch,
    repair: Repair,
    meters: Meters,
}

impl<C: Caller> Engine<C> {
    /// The engine of a process. Without `restart` it has written and evaluated nothing.
    pub fn new(
        config: NodeConfig,
        shape: Shape,
        restart: Option<Restart<'_>>,
        policy: Policy,
        gate: Arc<Gate>,
    ) -> Self {
        let (genesis, seed) = (config.genesis, config.seed);
        let found = restart.map(|found| (found.now, found.recovered.highest_record()));
        let (started_at, highest_record) = found.unwrap_or((Monotonic(0), Hlc::ZERO));
        let (host, root) = match shape {
            Shape::Whole(first) => Host::undivided(config, first, restart),
            Shape::Groups(layout) => Host::new(&config, layout, restart),
        };
        let cx = Context::new(host, root, Origin::of(genesis), started_at, highest_record);
        cx.findings.raise_to(Level::at_genesis(genesis));
        Self {
            cx,
            out: HostEffects::default(),
            callers: Callers::new(gate),
            log: Durability::new(policy.prune_bytes),
            admission: Admission::new(seed),
            evaluation: Evaluation::default(),
            reads: Reads::new(),
            jobs: Jobs::default(),
            deploys: Deploys::new(),
            levels: Levels::default(),
            homes: Homes::default(),
            code: CodeWatch::default(),
            repair: Repair::default(),
            meters: Meters::default(),
        }
    }

    /// Connects the engine to the worker of its process and the readers beside it, before any step.
    pub fn watch_over<S: ReplicaState>(&mut self, worker: &Worker<S>) {
        let (cx, shared) = (&mut self.cx, worker.shared());
        worker.findings.raise_to(cx.level());
        if homes::depend_on_raise(cx) {
            worker.findings.await_homes_by_id();
        }
        (cx.pipeline, cx.findings) = (worker.pipeline(), Arc::clone(&worker.findings));
        cx.start.has_stops = cx.pipeline.notes().deadly().next().is_some();
        cx.start.has_doubt = own_exposure(cx).doubtful_upto > cx.start.highest_record;
        self.evaluation.watchdog = Watchdog::over(worker.pipeline());
        self.callers.answers = Arc::clone(shared.answers());
        self.callers.gate.count_answers(Arc::clone(shared.answers()));
        self.reads.publication = Publication::new(Arc::clone(shared.published()));
        self.meters.table_sizes = Arc::clone(shared.table_sizes());
        self.admission.resources = Resources::new(worker.gauge());
        self.admission.resources.bound_records(cx);
        self.deploys.builds.on_applied(cx);
        self.repair.healing.note_log_damage(cx);
    }

    /// Uses the level of this release from the start. Every replica must be in this process.
    pub fn assume_current_level(&mut self) {
        self.cx.findings.raise_to(Level::CURRENT);
    }

    /// Sets the secret from which the random numbers of thunks follow. Without one they follow from
    /// the seed of the configuration, as a simulation needs.
    pub fn set_secret(&mut self, secret: [u8; 16]) {
        self.admission.probation.secret = Seed(secret);
    }

    /// Sets the commit that the replica reports as that of its program.
    pub fn set_commit(&mut self, commit: &'static str) {
        self.code.commit = commit;
    }

    /// Keeps `shown` up to date for other threads, and names the build for which it may stand in.
    pub fn show_builds(&mut self, shown: Arc<Mutex<Rollout>>, stand_in: Option<Build>) {
        (self.deploys.builds.shown, self.deploys.voids.stand_in) = (shown, stand_in);
    }

    /// Runs no job and collects no expired row, so that the data stays as it was found.
    pub fn stop_jobs(&mut self) {
        self.jobs.is_stopped = true;
    }

    /// Replaces no other build before an [`Input::RowsChecked`] has allowed it.
    pub fn await_row_checks(&mut self) {
        self.deploys.builds.row_check = Some(RowCheck::default());
    }

    /// Allows [`Effect::Relay`] for the callers that [may be relayed](Caller::may_be_relayed).
    pub fn allow_relaying(&mut self) {
        self.admission.relay.is_allowed = true;
    }

    /// Plants a bug in the protocol, to show that a checker finds it.
    pub fn plant(&mut self, bug: protocol::Bug) {
        self.cx.root.plant(bug);
        self.cx.host.plant(bug);
    }

    /// The node of the root group, for inspection.
    pub fn node(&self) -> &Node {
        &self.cx.root
    }

    /// The nodes of all groups, from that of the root group on, for inspection.
    pub fn nodes(&self) -> impl Iterator<Item = (GroupId, &Node)> {
        self.cx.nodes()
    }

    /// The groups beside the root group, for inspection; none in a cluster without groups.
    pub fn host(&self) -> Option<&Host> {
        self.cx.host.is_divided.then_some(&self.cx.host)
    }

    /// The thunks that are registered here.
    pub fn registry(&self) -> &Registry {
        &self.cx.registry
    }

    /// The level of the cluster, as far as this replica has evaluated.
    pub fn level(&self) -> Level {
        self.cx.level()
    }

    /// How many calls the protocol has accepted and not answered.
    pub fn calls_open(&self) -> usize {
        self.callers.calls_open() + self.reads.trials.calls_open()
    }

    /// What an operator sees of the node during a deploy.
    pub fn rollout(&self, now: Now) -> (Standing, Rollout) {
        (
            self.inspection().status(now).standing,
            Rollout::of(&self.cx, now.monotonic),
        )
    }

    fn inspection(&self) -> Inspection<'_, C> {
        Inspection {
            cx: &self.cx,
            gate: &self.callers.gate,
            meters: &self.meters,
            log: &self.log,
            resources: &self.admission.resources,
            health: &self.admission.health,
            watchdog: &self.evaluation.watchdog,
            publication: &self.reads.publication,
            deploys: &self.deploys,
        }
    }

    /// When the next [`Input::Wake`] is due; [`Monotonic::NEVER`] if none is.
    pub fn wake_at(&self) -> Monotonic {
        (self.cx.host.wake_at(&self.cx.root))
            .min(self.admission.wake_at())
            .min(self.evaluation.wake_at())
            .min(self.reads.inquiries.wake_at())
            .min(self.jobs.wake_at())
            .min(self.repair.wake_at())
            .min(self.deploys.wake_at())
    }

    /// Whether the effects of the last inputs wait for an [`Input::Wake`], which is due now.
    pub fn is_in_step(&self) -> bool {
        self.cx.host.is_in_step()
    }

    /// Takes an input, and adds its effects in order. Call [`Engine::write_out`] when no more
    /// inputs wait. `observer` is `()` except in checkers.
    pub fn step(&mut self, observer: &mut dyn Observer, now: Now, input: Input<C>, effects: &mut Vec<Effect<C>>) {
        let (step, at) = (&mut Step { now, observer, effects }, now.monotonic);
        if let Some(settled) = self.evaluation.watchdog.overtake(&mut self.cx, &mut self.callers, at) {
            self.step_node(step, settled);
        }
        self.on_input(step, input);
        self.tend_parts(step);
        loop {
            self.tend_submissions(step);
            if self.cx.inputs.is_empty() {
                break;
            }
            for input in std::mem::take(&mut self.cx.inputs) {
                self.step_host(step, input);
            }
        }
        step.emit(
            self.evaluation
                .backpressure
                .grant(&self.callers.gate, at)
                .map(Effect::Work),
        );
        step.emit(self.code.look_for_disputes(&self.cx).map(Effect::Work));
        let is_behind = self.admission.health.is_redirecting();
        self.reads.publish(&self.cx, is_behind, at, effects);
    }

    /// Hands the accumulated entries to the log, so that one sync makes them durable.
    pub fn write_out(&mut self, effects: &mut Vec<Effect<C>>) {
        effects.extend(self.log.write_out().map(Effect::Write));
    }

    /// Stops the replica: from now on no caller in this process can read it.
    pub fn end(&mut self) {
        self.reads.publication.end();
    }

    /// Begins to close the replica: it flushes what it has evaluated, and nothing else. From now
    /// on, give it only the inputs of its own threads, through [`Engine::step_closing`].
    pub fn close(&mut self, effects: &mut Vec<Effect<C>>) {
        self.end();
        self.write_out(effects);
        self.admission.relay.expire(Monotonic::NEVER, effects);
        release_journal(
            &self.cx,
            self.node().evaluated(),
            self.repair.retention.floor(),
            Monotonic(0),
        );
        effects.push(Effect::Work(Work::Close));
    }

    /// Takes an input of a replica that closes. Returns whether there is more to wait for.
    pub fn step_closing(&mut self, input: Input<C>, effects: &mut Vec<Effect<C>>) -> bool {
        match input {
            Input::Persisted(mark) => effects.extend(self.log.on_persisted(mark).map(Effect::Flush)),
            Input::Report(Report::Flush { flush, behind }) => {
                effects.extend(self.log.on_flush(flush, behind).map(Effect::Flush))
            }
            Input::Relayed(caller, _, relayed) => {
                effects.push(Effect::Answer(caller, answer_of(relayed, self.cx.id())))
            }
            Input::Report(Report::Closed) | Input::Failed(_) => return false,
            Input::LogFull => self.admission.resources.on_log_full(),
            _ => {}
        }
        // A flush would wait for a log that has no space.
        !(self.admission.resources.is_log_full() && self.log.holds_flush())
    }

    fn halt(&mut self, step: &mut Step<'_, C>, why: String) {
        self.end();
        step.emit(Effect::Halt(why));
    }

    fn on_input(&mut self, step: &mut Step<'_, C>, input: Input<C>) {
        let (cx, now) = (&mut self.cx, step.now.monotonic);
        match input {
            Input::Frame { from, frame } => self.on_frame(step, from, frame),
            Input::Call(caller, call) => self.on_calls(step, [(caller, call)]),
            Input::Calls(calls) => self.on_calls(step, calls),
            Input::Relayed(caller, ticket, relayed) => {
                let ended = (caller, ticket, relayed);
                step.emit(self.admission.relay.on_relayed(cx, &mut self.callers, ended, now));
            }
            Input::Report(report) => self.on_report(step, report),
            Input::Reachable(peer) => self.step_node(step, protocol::Input::Reachable(peer)),
            Input::Gone(peer) => self.step_node(step, protocol::Input::Gone(peer)),
            Input::Wake => self.step_node(step, protocol::Input::Wake),
            Input::Persisted(mark) => {
                step.emit(self.log.on_persisted(mark).map(Effect::Flush));
                self.step_node(step, protocol::Input::Persisted(mark));
            }
            Input::Load(registry) => {
                // The worker and the readers get the thunks before the node declares them.
                step.emit(Effect::Work(Work::Load(Arc::clone(&registry))));
                step.emit(Effect::Try(Question::Load(Arc::clone(&registry))));
                self.code.load(&registry, cx.root.evaluated(), now);
                cx.registry = registry;
                check_partitions(cx);
                self.step_host(step, self.deploys.builds.declaration(&self.cx));
            }
            Input::RowsChecked(check) => self.deploys.builds.row_check = Some(check),
            Input::PeerCode(peer, hashes) => self.code.compare(cx, peer, &hashes),
            Input::LogFull => {
                self.admission.resources.on_log_full();
                cx.root.set_log_full(true);
            }
            Input::LogHasRoom => {
                self.admission.resources.on_log_has_room();
                cx.root.set_log_full(false);
            }
            Input::SyncTook(lasted) => self.meters.syncs.note(lasted),
            Input::FlushTook(lasted) => self.meters.flushes.note(lasted),
            Input::Failed(why) => self.halt(step, why),
        }
    }

    /// Hands calls to the host within one of its steps, so that they share a frame and a log entry.
    fn on_calls(&mut self, step: &mut Step<'_, C>, calls: impl IntoIterator<Item = (C, Call)>) {
        let mut last = None;
        for call in calls {
            let wake = last.take().map(|input| {
                self.tell_host(step, HostInput::Node(input), false);
                protocol::Input::Wake
            });
            last = self.on_call(step, call).or(wake);
        }
        if let Some(input) = last {
            self.step_node(step, input);
        }
    }

    /// Returns the input that the host needs for a call, if it needs one now.
    fn on_call(&mut self, step: &mut Step<'_, C>, call: (C, Call)) -> Option<protocol::Input> {
        let (cx, callers, now, at) = (&mut self.cx, &mut self.callers, step.now, step.now.monotonic);
        let (caller, call) = self.admission.admit(cx, &callers.gate, call, now, step.effects)?;
        match call {
            Call::Submit {
                transaction,
                ticket,
                partition,
            } => return self.on_submission(step, Waiting::Submit(caller, ticket, at), transaction, partition),
            Call::Change(change) => {
                let is_proposed = match change {
                    Change::Skip(record) => self.deploys.propose_skip(cx, record, at),
                    _ => Ok(false),
                };
                let waiting = match is_proposed {
                    Ok(true) => Waiting::Skip(caller),
                    Ok(false) => Waiting::Change(caller),
                    Err(error) => {
                        step.answer(caller, Answer::Reply(Reply::Refused(error.into())));
                        return None;
                    }
                };
                let request = callers.wait(cx, waiting);
                return Some(protocol::Input::Change { request, change });
            }
            Call::Read { mode, query } => {
                let is_strict = mode == ReadMode::Strict || caller.is_testified();
                let request = callers.wait(cx, Waiting::Read(caller, is_strict.then_some(at)));
                return Some(protocol::Input::Read { request, mode, query });
            }
            Call::DryRun {
                callee,
                mode,
                transaction,
                client,
            } => {
                let mut run = dry_run_request(cx, mode, callee, transaction, client);
                self.admission.probation.seed(&mut run.transaction);
                // The host only chooses the snapshot.
                let (request, query) = (callers.wait(cx, Waiting::DryRun(caller, run.into())), Query::default());
                return Some(protocol::Input::Read { request, mode, query });
            }
            Call::Changes(query) => {
                self.reads.publication.on_watch(cx);
                step.emit(self.reads.inquiries.begin(cx, caller, Inquiry::Changes(query), at));
            }
            Call::AnnounceWatch => step.emit(self.reads.inquiries.begin(cx, caller, Inquiry::AnnounceWatch, at)),
            Call::Status(id) | Call::End(id) => {
                step.emit(self.reads.inquiries.begin(cx, caller, Inquiry::Status(id), at))
            }
            Call::Silent(known) => self.reads.listeners.add(known, caller),
            Call::Resign => match self.deploys.handover.wait(caller) {
                Some(caller) => step.answer(caller, Answer::Resigned),
                None => return Some(protocol::Input::Resign),
            },
            Call::Resume([one, other]) => {
                cx.inputs.push(HostInput::Resume([one.min(other), one.max(other)]));
                step.answer(caller, Answer::Groups(self.inspection().loads()));
            }
            Call::Place(rules) => self.on_place(step, caller, rules),
            Call::Capture(request) => step.emit(Effect::Try(Question::Capture { request, caller })),
            Call::Groups => step.answer(caller, Answer::Groups(self.inspection().loads())),
            Call::Trace(id) => step.answer(caller, Answer::Traced(self.meters.traces.find(id))),
            Call::Inspect => step.answer(caller, Answer::Inspected(Box::new(self.inspection().status(now)))),
            Call::Code => step.answer(caller, Answer::Code(Box::new(self.code.status(cx, at)))),
            Call::Health => step.answer(caller, Answer::Health(Box::new(self.inspection().health(now)))),
        }
        None
    }

    fn on_report(&mut self, step: &mut Step<'_, C>, report: Report) {
        let (cx, now) = (&mut self.cx, step.now.monotonic);
        self.deploys.builds.on_applied(cx);
        match report {
            Report::News { news, prices } => self.on_news(step, news, prices),
            // The host may have held batches back until a switch was applied.
            Report::Applied => self.on_news(step, Vec::new(), Prices::default()),
            Report::Pressure(pressure) => {
                self.evaluation.backpressure.on_pressure(&pressure, now);
                self.admission.resources.on_pressure(cx, &mut self.log, pressure, now);
                self.step_node(step, protocol::Input::Flushed(pressure.flushed));
            }
            Report::Flush { flush, behind } => {
                release_journal(cx, flush.bound(), self.repair.retention.floor(), now);
                step.emit(self.log.on_flush(flush, behind).map(Effect::Flush));
            }
            Report::Trial(request, trial) => {
                if let Some(ended) = self.reads.trials.on_run(cx, request, trial, step.now, step.effects) {
                    self.on_trial_ended(step, ended);
                }
            }
            Report::Agenda(agenda) => self.jobs.on_agenda(agenda, now),
            Report::Repair(report) => self.repair.on_event(cx, report.0, step.now, step.effects),
            Report::JournalSynced(awaited) => self.deploys.stuck.on_synced(awaited),
            Report::Closed => {}
        }
    }

    fn on_news(&mut self, step: &mut Step<'_, C>, mut news: Vec<(GroupId, News)>, mut prices: Prices) {
        let now = step.now.monotonic;
        let is_following = self.cx.follows(self.cx.id());
        self.cx.root.note_following(is_following);
        loop {
            let (parts, rest) = ((&mut self.callers, &mut self.jobs), (&mut news, &mut prices));
            if let Some(input) = self.evaluation.on_news(&self.cx, parts, rest, now) {
                self.step_host(step, input);
            }
            if news.is_empty() {
                break;
            }
        }
        let is_busy = self.evaluation.watchdog.has_batches();
        self.callers.gate.set_worker_busy(is_busy, now);
        let resources = &mut self.admission.resources;
        resources.on_evaluated(&mut self.cx, &self.callers.gate, now, step.effects);
    }

    /// Lets the parts do what is due after an input.
    fn tend_parts(&mut self, step: &mut Step<'_, C>) {
        let (now, at) = (step.now, step.now.monotonic);
        let parts = (&*self.callers.gate, &mut self.log);
        if let Some(why) = self.repair.tend(&mut self.cx, parts, now, step.effects) {
            self.halt(step, why);
        }
        // A host in the middle of a step has entries that it has not handed over yet (P-2).
        if let Some(bytes) = (!self.is_in_step()).then(|| self.log.take_prune()).flatten() {
            let prune = self.repair.plan_prune(&self.cx, &self.admission.resources, bytes, at);
            // The restated entries must stand after everything that the node has logged before.
            self.write_out(step.effects);
            step.emit(Effect::Write(prune));
        }
        self.admission.resources.declare_shortage(&mut self.cx);
        // This adds up the records of all groups, which is too costly to do for each input.
        if !self.is_in_step() {
            while let Some(call) = self.admission.resources.release(&self.cx) {
                self.on_calls(step, [call]);
            }
        }
        let parts = (&mut self.callers, &self.log);
        self.admission.tend(&self.cx, parts, now, step.effects);
        if let Some((level, raise)) = self.levels.next_raise(&self.cx, now) {
            self.submit(step, Waiting::Raise(level), raise);
        }
        if let Some(raise) = self.homes.tend(&self.cx, now, step.effects) {
            self.submit(step, Waiting::Homes, raise);
        }
        let own = Own {
            admission: &self.admission,
            log: &self.log,
            healing: &self.repair.healing,
            watchdog: &self.evaluation.watchdog,
        };
        if let Some(proposals) = self.deploys.tend(&mut self.cx, own, now, step.effects) {
            match proposals.switch {
                Some(SwitchStep::Place(sets)) => self.place(step, Waiting::Rules, sets),
                Some(SwitchStep::Submit(switch)) => self.submit(step, Waiting::Switch, *switch),
                None => {}
            }
            if let Some(change) = proposals.voiding {
                let request = self.callers.wait(&mut self.cx, Waiting::Void);
                let input = protocol::Input::Change { request, change };
                self.cx.inputs.push(HostInput::Node(input));
            }
        }
        self.reads.inquiries.tend(&mut self.cx, at, step.effects);
    }

    /// Gives the host an input as a part of its present step, which it may end.
    fn tell_host(&mut self, step: &mut Step<'_, C>, input: HostInput, ends: bool) {
        let Context { host, root, .. } = &mut self.cx;
        let observe = &mut show(step.observer, host.is_divided);
        host.take(root, step.now, input, ends.then_some(&mut self.out), observe);
    }

    fn step_node(&mut self, step: &mut Step<'_, C>, input: protocol::Input) {
        self.step_host(step, HostInput::Node(input));
    }

    /// Gives the host an input and ends its step. That takes long over many groups, so there only a
    /// wake ends it.
    fn step_host(&mut self, step: &mut Step<'_, C>, input: HostInput) {
        let ends = !self.cx.host.is_divided || matches!(input, HostInput::Node(protocol::Input::Wake));
        self.tell_host(step, input, ends);
        self.deploys.voids.on_host_input(&mut self.cx, step.effects);
        if !ends {
            return;
        }
        if let Some(layout) = self.cx.host.take_remapped() {
            self.on_remapped(step, layout);
        }
        for (id, trace) in self.cx.root.take_traces().chain(self.cx.host.take_traces()) {
            self.meters.traces.note(id, trace, step.now.monotonic);
        }
        self.callers.prices.costly.extend(self.cx.host.take_prices());
        let mut out = std::mem::take(&mut self.out);
        for effect in out.effects.drain(..) {
            self.on_host_effect(step, effect);
        }
        self.callers.prices.costly.clear();
        self.cx.send_notices(step.now, step.effects);
        if !out.tasks.is_empty() {
            self.hand_out(step, out.tasks.drain(..));
            out.tasks.shrink_to(TASKS_ROOM_MAX);
        }
        for read in out.gathered.drain(..) {
            let (cx, request) = (&mut self.cx, read.request);
            let read = (self.callers.take(request), read);
            if let Some(Waiting::CatchUp) = read.0 {
                step.emit(self.admission.relay.on_caught_up(request));
            } else if let Some(ended) = self
                .reads
                .on_gathered(cx, &self.callers.answers, read, step.now, step.effects)
            {
                self.on_trial_ended(step, ended);
            }
        }
        self.out = out;
    }

    fn on_host_effect(&mut self, step: &mut Step<'_, C>, effect: protocol::Effect) {
        let now = step.now.monotonic;
        match effect {
            protocol::Effect::Send { to, messages } => {
                let frame = self.cx.frame(messages);
                step.emit(Effect::Send { to, frame });
            }
            protocol::Effect::Persist { mark, entries } => match self.levels.prepare_for(&self.cx.pipeline, &entries) {
                Ok(()) => self.log.add(mark, entries),
                Err(error) => {
                    self.log.abandon();
                    self.halt(
                        step,
                        format!("cannot record the cluster's level in the data directory: {error}"),
                    );
                }
            },
            protocol::Effect::Reply { request, reply } => self.on_reply(step, request, reply),
            protocol::Effect::Read { request, at, query } => match self.callers.take(request) {
                Some(Waiting::CatchUp) => step.emit(self.admission.relay.on_caught_up(request)),
                Some(waiting) => step.emit(self.reads.on_snapshot(waiting, at, query, now)),
                None => self.halt(step, format!("the node reads for {request:?}, which is no open read")),
            },
            protocol::Effect::Resigned => self.deploys.handover.on_resigned(&self.cx, step.now, step.effects),
            protocol::Effect::Halt { why } => self.halt(step, why),
            task => self.hand_out(step, [(GroupId::ROOT, host::Task::Node(task))]),
        }
    }

    /// Passes the host's tasks on, and those for the worker as one step of it.
    fn hand_out(&mut self, step: &mut Step<'_, C>, all: impl IntoIterator<Item = (GroupId, host::Task)>) {
        let (cx, now, mut tasks) = (&mut self.cx, step.now.monotonic, Vec::new());
        let mut looked_up = Vec::new();
        for (group, task) in all {
            match task {
                host::Task::Inquired(id, question) => step.emit(Effect::Ask(Question::Inquired(group, id, question))),
                host::Task::Informed(inquiry, answer) if self.admission.retries.has(inquiry) => {
                    looked_up.extend(self.admission.retries.on_informed(cx, inquiry, group, &answer));
                }
                host::Task::Informed(request, answer) => {
                    let (inquiries, answers) = (&mut self.reads.inquiries, &self.callers.answers);
                    if let Some((caller, answer)) = inquiries.on_informed((request, group), &answer, answers, now) {
                        step.answer(caller, answer);
                    }
                }
                host::Task::Node(protocol::Effect::ServeRecords(request)) => {
                    if records::are_asked_separately(cx) {
                        cx.tell_node(group, protocol::Input::RecordsServed { request, piece: None });
                    } else {
                        let resources = &self.admission.resources;
                        self.repair
                            .serve_records(cx, resources, (group, request), step.now, step.effects);
                    }
                }
                task => {
                    let task = Task::from(task);
                    if let Task::Evaluate { batch, .. } = &task {
                        self.code.on_batch(batch, now);
                        if !batch.records.is_empty() {
                            self.callers.gate.set_worker_busy(true, now);
                        }
                    } else if let Task::Receive(_, given) = &task {
                        self.admission.claiming.fetching.on_received(cx, given, now);
                    } else if let Task::ServeChunk { to, request, .. } = &task {
                        self.repair.retention.on_snapshot_asked((group, *to), request, now);
                    }
                    let task = self.evaluation.assign(cx, (group, task), now, step.effects);
                    tasks.extend(task.map(|task| (group, task)));
                }
            }
        }
        if !tasks.is_empty() {
            let behind = self.log.mark();
            step.emit(Effect::Work(Work::Tasks { tasks, behind }));
        }
        for one in looked_up {
            self.on_looked_up(step, one);
        }
    }

    fn on_reply(&mut self, step: &mut Step<'_, C>, request: RequestId, reply: Reply) {
        let (node, now) = (self.cx.id(), step.now.monotonic);
        if let Some(thunk) = self.admission.claiming.on_reply(request, &reply) {
            return self.deploys.builds.count_miss(thunk);
        }
        self.admission.probation.on_reply(request, &reply);
        match self.callers.take(request) {
            Some(Waiting::Submit(caller, ticket, since)) => {
                let reply = self.deploys.builds.unless_void(reply, node, since);
                if let Reply::Settled(_) = &reply {
                    self.meters.transactions.note(now.since(since));
                }
                step.answer(caller, self.callers.outcome(node, ticket, reply, now));
            }
            Some(Waiting::Change(caller) | Waiting::Read(caller, _) | Waiting::DryRun(caller, _)) => {
                step.answer(caller, Answer::Reply(reply))
            }
            Some(Waiting::Job(attempt)) => self.jobs.on_reply(attempt, reply, now),
            Some(Waiting::Switch) => self.deploys.builds.on_switched(&reply, now),
            Some(Waiting::Rules) => self.deploys.builds.on_placed(&reply),
            Some(Waiting::Void) => self.deploys.voids.on_reply(&mut self.cx, &reply, now),
            Some(Waiting::Skip(caller)) => {
                self.deploys.voids.on_reply(&mut self.cx, &reply, now);
                step.answer(caller, Answer::Reply(reply));
            }
            Some(Waiting::Raise(level)) => self.levels.on_raised(&self.cx, level, &reply, now),
            Some(Waiting::Homes) => self.homes.on_raised(&reply),
            Some(Waiting::CatchUp) => step.emit(self.admission.relay.on_caught_up(request)),
            Some(Waiting::Abandoned) => {}
            None => match self.reads.trials.on_refused(request, reply) {
                Some(ended) => self.on_trial_ended(step, ended),
                None => self.halt(step, format!("the node answers {request:?}, which is not open")),
            },
        }
    }
}
