//! The driver of a replica: it connects the protocol core, the log, the worker and the callers.
//!
//! It fulfils the contract at the head of [`protocol`](crate::protocol). Log entries accumulate
//! until the shell has no more inputs, so one sync covers all of them. A flush waits for the log
//! entries before it. `room.rs` says what happens when memory or disk space is short.

mod answers;
mod builds;
mod callers;
mod calls;
mod claiming;
mod durability;
mod following;
mod gathering;
mod healing;
mod replay;
mod retention;
mod scrubbing;
mod steps;

mod jobs;
mod levels;
mod relay;
mod reports;
mod room;
mod throttle;
mod vitals;
mod voiding;

pub use builds::Rollout;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::call::{Answer, Call, Caller};
use super::code::CodeWatch;
use super::gate::Gate;
use super::latencies::Latencies;
use super::log::Write;
use super::observer::Observer;
use super::policy::Policy;
use super::published::{Notice, Publisher};
use super::shape::Shape;
use super::shared::GroupSizes;
use super::traces::Traces;
use super::watchdog::Watchdog;
use super::work::{Question, Report, Work};
use super::worker::Worker;
use crate::id::{GroupId, NodeId};
use crate::protocol::config::NodeConfig;
use crate::protocol::host::{Host, HostEffects, HostInput, News, Restart};
use crate::protocol::message::Message;
use crate::protocol::node::Node;
use crate::protocol::node::witness::Testimony;
use crate::protocol::{self, SyncMark};
use crate::replica::ReplicaState;
use crate::store::versions::Flush;
use crate::thunk::{Level, Registry};
use crate::time::{Hlc, Monotonic, Now};
use crate::transaction::ThunkId;
use callers::{Asker, Callers, Waiting, refuse};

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

/// Drives one process.
#[derive(Debug)]
pub struct Driver<C> {
    pub(super) host: Host,
    /// The node of the root group.
    node: Node,
    /// What the host is told after the present input, and its effects until they are routed.
    inputs: Vec<HostInput>,
    out: HostEffects,
    policy: Policy,
    callers: Callers<C>,
    durability: durability::Durability,
    limits: Limits<C>,
    code: CodeWatch,
    builds: builds::Builds,
    following: following::Following,
    voids: voiding::Voids,
    healing: healing::Healing,
    jobs: jobs::Jobs,
    claiming: claiming::Claiming,
    meters: Meters,
    start: Start,
}

/// How this process has begun.
#[derive(Debug)]
struct Start {
    at: Monotonic,
    /// The highest record that it found in its log.
    highest_record: Hlc,
    /// Whether it was the only member.
    is_alone: bool,
    /// Whether the process before it may have lost its last results.
    has_doubt: bool,
}

/// What keeps a process within its memory and disk, and its callers from waiting in vain.
#[derive(Debug)]
struct Limits<C> {
    room: room::Room<C>,
    backpressure: answers::Backpressure,
    vitals: vitals::Vitals,
    watchdog: Watchdog,
}

/// What is only measured, see [`ReplicaStatus`](super::ReplicaStatus).
#[derive(Debug, Default)]
struct Meters {
    transactions: Latencies,
    traces: Traces,

    syncs: Latencies,
    flushes: Latencies,
    table_sizes: GroupSizes,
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
        let first_level = Level::at_genesis(config.genesis);
        code.findings.raise_to(first_level);
        let (started_at, highest_record) = restart.as_ref().map_or((Monotonic(0), Hlc::ZERO), |found| {
            (found.now, found.recovered.highest_record())
        });
        let (host, node) = match shape {
            Shape::Whole(first) => Host::undivided(config, first, restart),
            Shape::Groups(layout) => {
                code.findings.raise_to(Level::GROUPS);
                Host::new(&config, layout, restart)
            }
        };
        Self {
            start: Start {
                at: started_at,
                highest_record,
                is_alone: node.all_members() == [node.id()],
                has_doubt: false,
            },
            host,
            node,
            inputs: Vec::new(),
            out: HostEffects::default(),
            policy,
            callers: Callers::new(gate),
            durability: Default::default(),
            limits: Limits {
                room: room::Room::new(Default::default()),
                backpressure: Default::default(),
                vitals: Default::default(),
                watchdog: Watchdog::default(),
            },
            code,
            builds: builds::Builds::new(first_level),
            following: Default::default(),
            voids: Default::default(),
            healing: Default::default(),
            jobs: Default::default(),
            claiming: Default::default(),
            meters: Meters::default(),
        }
    }

    /// Plants a bug in the core, to show that a checker finds it. Never use this in production.
    #[cfg(feature = "planted")]
    pub fn plant(&mut self, bug: crate::protocol::Bug) {
        self.node.plant(bug);
        self.host.plant(bug);
    }

    /// Watches over the worker of this replica, which reports the record that it is evaluating.
    /// From now on the driver counts large outputs together with the answers of the readers beside
    /// the worker. It also publishes how far each [`LocalReader`](super::LocalReader) beside the
    /// worker may read.
    pub fn watch_over<S: ReplicaState>(&mut self, worker: &Worker<S>) {
        self.limits.watchdog = Watchdog::over(worker.pipeline());
        let before = std::mem::replace(&mut self.code.findings, Arc::clone(&worker.findings));
        self.code.findings.raise_to(before.level());
        self.callers.gate.count_answers(Arc::clone(worker.shared().answers()));
        self.callers.publisher = Publisher::new(Arc::clone(worker.shared().published()));
        self.meters.table_sizes = Arc::clone(worker.shared().table_sizes());

        self.callers.answers = Arc::clone(worker.shared().answers());
        self.limits.room = room::Room::new(worker.gauge());
        self.bound_records();
        self.on_applied();
        self.note_log_damage();
        self.start.has_doubt = self.claim().doubtful_upto > self.start.highest_record;
    }

    /// Stops the replica: from now on no [`LocalReader`](super::LocalReader) can read it.
    pub fn end(&mut self) {
        self.callers.publisher.end();
    }

    /// The time at which the next [`Input::Wake`] is due; [`Monotonic::NEVER`] if none is.
    pub fn wake_at(&self) -> Monotonic {
        self.host
            .wake_at(&self.node)
            .min(self.callers.relay.wake_at)
            .min(self.limits.watchdog.wake_at())
            .min(self.limits.room.wake_at())
            .min(self.limits.backpressure.wake_at())
            .min(self.jobs.wake_at)
            .min(self.healing.wake_at.unwrap_or(Monotonic::NEVER))
            .min(self.builds.wake_at())
            .min(self.following.wake_at.unwrap_or(Monotonic::NEVER))
    }

    /// The protocol core, for inspection.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// The nodes of all groups, from that of the root group on, for inspection.
    pub fn nodes(&self) -> impl Iterator<Item = (GroupId, &Node)> {
        self.host.all(&self.node)
    }

    /// Whether the effects of the last inputs wait for an [`Input::Wake`], which is due now. A
    /// shell gives it when no more inputs wait, and before many more.
    pub fn is_in_step(&self) -> bool {
        self.host.is_in_step()
    }

    /// The thunks that are registered here.
    pub fn registry(&self) -> &Registry {
        &self.code.registry
    }

    /// How many calls the core has accepted and not answered.
    pub fn calls_open(&self) -> usize {
        let own = [
            self.code.raise_at == Monotonic::NEVER,
            self.builds.is_switching,
            self.voids.is_proposing,
        ];
        self.callers
            .waiting
            .values()
            .filter(|one| !matches!(one, Waiting::Trial(Asker::Claims(_), ..)))
            .count()
            .saturating_sub(self.jobs.open + own.map(usize::from).iter().sum::<usize>())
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
        mut input: Input<C>,
        effects: &mut Vec<Effect<C>>,
    ) {
        self.watch_worker(observer, now, effects);
        let said = match &mut input {
            Input::Frame { from, messages } => {
                let mut said = following::take_said(messages);
                self.screen(*from, messages, said.as_mut().map(|(_, said)| said), now.monotonic);
                Some(*from).zip(said)
            }
            _ => None,
        };
        let is_report = matches!(input, Input::Report(Report::Evaluated(..) | Report::Groups(_)));
        if let Some(input) = self.take_in(observer, now, input, effects) {
            self.step_host(observer, now, input, effects);
        }
        if let Some((from, said)) = said {
            self.on_said(from, said, now, effects);
        }
        if is_report {
            self.on_evaluated(now, effects);
        }
        self.tend_healing(now, effects);
        self.prune(now.monotonic, effects);
        self.tend_room(observer, now, effects);
        self.tend_vitals(now, effects);
        self.raise_level(now);
        self.tend_builds(now, effects);
        let relay = &mut self.callers.relay;
        relay.look((&self.host, &self.node), now.monotonic, &mut self.inputs, effects);
        self.tend_jobs(now, effects);
        self.tend_claims(now, effects);
        while !self.inputs.is_empty() {
            for input in std::mem::take(&mut self.inputs) {
                self.step_host(observer, now, input, effects);
            }
            self.tend_jobs(now, effects);
            self.tend_claims(now, effects);
        }
        effects.extend(self.limits.backpressure.grant(&self.callers.gate, now.monotonic));
        self.look_for_disputes(effects);
        // This happens before the effects are carried out. So a caller that is told of a commit
        // finds it in every snapshot that is read here.
        if !self.is_in_step() {
            let runs_queries = !self.follows(self.node.id()) && !self.builds.applied.is_fenced;
            self.callers.publisher.post(Notice {
                testimony: self.testify(),
                runs_queries,
            });
            self.callers.publish(self.host.readable(&self.node), effects);
        }
        let answers = self.callers.listeners.answers(&self.node, now.monotonic).into_iter();
        effects.extend(answers.map(|(caller, answer)| Effect::Answer(caller, answer)));
    }

    fn testify(&self) -> Option<Testimony> {
        let is_fit = self.host.layout().is_uniform() && !self.limits.vitals.turns_away;
        is_fit.then(|| self.node.testify(self.nodes().map(|(_, node)| node)))?
    }

    /// Lets the log drop what no replica needs, if that is due.
    fn prune(&mut self, now: Monotonic, effects: &mut Vec<Effect<C>>) {
        // A host in the middle of a step has entries that it has not handed over yet (P-2).
        if self.durability.unpruned_bytes >= self.policy.prune_bytes && !self.is_in_step() {
            let bytes = std::mem::take(&mut self.durability.unpruned_bytes);
            let (floor, mut restated) = self.host.restate(&self.node);
            let floor = self.retain_for_peers((floor, bytes), now);
            let floor = self.outrun_damage(&mut restated).unwrap_or(floor);
            // The restated entries must stand after everything that the node has logged before.
            self.write_out(effects);
            effects.push(Effect::Write(Write::Prune { floor, restated }));
        }
    }

    /// Hands the accumulated entries to the log, so that one sync makes them durable.
    pub fn write_out(&mut self, effects: &mut Vec<Effect<C>>) {
        effects.extend(self.durability.write_out());
    }

    /// Converts an input into one for the host. Returns `None` if the host need not know of it.
    fn take_in(
        &mut self,
        observer: &mut impl Observer,
        now: Now,
        input: Input<C>,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<HostInput> {
        let node = |input| Some(HostInput::Node(input));
        match input {
            Input::Frame { from, messages } => return node(protocol::Input::Receive { from, messages }),
            Input::Call(caller, call) => return self.on_call(now, caller, call, effects),
            Input::Calls(calls) => return self.on_calls(observer, now, calls, effects),
            Input::Reachable(peer) => return node(protocol::Input::Reachable(peer)),
            Input::Gone(peer) => return node(protocol::Input::Gone(peer)),
            Input::Wake => return node(protocol::Input::Wake),
            Input::Report(report) => return self.on_report(now, report, effects),
            Input::Persisted(mark) => {
                effects.extend(self.durability.on_persisted(mark));
                return node(protocol::Input::Persisted(mark));
            }
            Input::Load(registry) => {
                // The worker and the readers get the thunks before the node declares them.
                effects.push(Effect::Work(Work::Load(Arc::clone(&registry))));
                effects.push(Effect::Try(Question::Load(Arc::clone(&registry))));

                self.code.load(&registry, self.node.evaluated(), now.monotonic);
                self.code.registry = registry;
                self.check_partitions();
                return Some(self.declaration());
            }
            // Only one of two builds evaluates.
            Input::PeerCode(peer, _) if self.follows(peer) || self.follows(self.node.id()) => {
                self.code.compare(self.node.id(), peer, &BTreeMap::new())
            }
            Input::PeerCode(peer, hashes) => self.code.compare(self.node.id(), peer, &hashes),
            Input::LogFull => self.limits.room.is_log_full = true,
            Input::LogHasRoom => self.limits.room.on_log_has_room(),
            Input::SyncTook(lasted) => self.meters.syncs.note(lasted),
            Input::FlushTook(lasted) => self.meters.flushes.note(lasted),
            Input::Failed(why) => effects.push(self.halt(why)),
        }
        None
    }

    fn halt(&mut self, why: String) -> Effect<C> {
        self.end();
        Effect::Halt(why)
    }

    fn on_report(&mut self, now: Now, report: Report, effects: &mut Vec<Effect<C>>) -> Option<HostInput> {
        let node = |input| Some(HostInput::Node(input));
        self.on_applied();
        // The digests of a follower are copies, which must not decide a dispute.
        let is_witness = !self.follows(self.node.id());
        match report {
            // The snapshot that is being installed takes the place of these batches.
            Report::Evaluated(..) if self.node.handed().is_none() => {}
            Report::Evaluated(mut evaluated, prices) => {
                evaluated.digests.retain(|_| is_witness);
                if prices.has_small_of_others {
                    self.callers.gate.note(None, now.monotonic);
                }
                self.callers.prices = prices;
                self.limits.watchdog.on_evaluated(&evaluated);
                self.jobs.on_evaluated(&evaluated.settlements);
                return node(protocol::Input::Evaluated(evaluated));
            }
            Report::Groups(mut news) => {
                for (_, news) in &mut news {
                    if let News::Node(protocol::Input::Evaluated(evaluated)) = news {
                        evaluated.digests.retain(|_| is_witness);
                    }
                    let News::Ended(settlements) = news else { continue };
                    self.jobs.on_evaluated(settlements);
                    if settlements.iter().any(|ended| ended.record.node != self.node.id()) {
                        self.callers.gate.note(None, now.monotonic);
                    }
                }
                return Some(HostInput::News(news));
            }
            Report::Pressure(pressure) => return node(self.on_pressure(pressure, now)),
            Report::ChunkTaken(taken) => return node(protocol::Input::ChunkTaken(taken)),
            Report::Restored(bound) => {
                self.limits.watchdog.on_restored();
                return node(protocol::Input::Restored { bound });
            }
            Report::ChunkRead { to, epoch, bytes } => return node(protocol::Input::ChunkServed { to, epoch, bytes }),
            Report::Closed => {}
            Report::Trial(request, trial) => self.on_trial(request, trial, now, effects),
            Report::Agenda(agenda) => self.jobs.on_agenda(agenda, now.monotonic),
            Report::Flush { flush, behind } => {
                self.release_journal(flush.bound(), now.monotonic);
                effects.extend(self.durability.on_flush(flush, behind));
            }
        }
        None
    }

    /// Lets the journal drop what no other member of any group needs, once it is flushed here. A
    /// sole member needs nothing up to `flushing`, which saves it from waiting for the flush after
    /// this one.
    fn release_journal(&self, flushing: Hlc, now: Monotonic) {
        let floor = match self.node.membership().members == [self.node.id()] {
            true => flushing,
            false => self
                .host
                .log_floor(&self.node)
                .min(self.host.needed_above(now))
                .min(self.healing.retention.floor()),
        };
        self.limits.watchdog.pipeline().journal().release(floor);
    }

    /// Begins to close the replica: it flushes what it has evaluated, and nothing else. From now
    /// on, give it only the inputs of its own log and worker, through [`Driver::step_closing`].
    pub fn close(&mut self, effects: &mut Vec<Effect<C>>) {
        self.end();
        self.write_out(effects);
        self.release_journal(self.node.evaluated(), Monotonic(0));
        effects.push(Effect::Work(Work::Close));
    }

    /// Processes an input of a replica that closes. Returns whether there is more to wait for.
    pub fn step_closing(&mut self, input: Input<C>, effects: &mut Vec<Effect<C>>) -> bool {
        match input {
            Input::Persisted(mark) => effects.extend(self.durability.on_persisted(mark)),
            Input::Report(Report::Flush { flush, behind }) => effects.extend(self.durability.on_flush(flush, behind)),
            Input::Report(Report::Closed) | Input::Failed(_) => return false,
            Input::LogFull => self.limits.room.is_log_full = true,
            _ => {}
        }
        // A flush would wait for a log that has no room.
        !self.limits.room.is_log_full || self.durability.flush.is_none()
    }
}
