//! One simulated machine: it runs the production engine, and adds the costs of its processors and
//! disk.
//!
//! It decides nothing: it carries out what the engine and its machines want, in virtual
//! time and with faults. The protocol's processor takes inputs one after the other. If it is busy,
//! the engine still steps through the input at once, but with the clock of the moment at which the
//! processor gets to it. That is correct, because nothing else can change the node before. Effects
//! leave in order, as their cost is worked off. A batch and the reads share the executor's
//! processor. On a calibrated machine, `threads` decides when each of these things is done.

mod captures;
mod clients;
mod cold;
mod faults;
mod glance;
mod log;
mod poison;
mod probe;
mod progress;
mod rebuilt;
mod relay;
mod replicas;
mod stores;
mod threads;
mod thunks;
mod upkeep;
mod worker;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use plimsoll::id::{GroupId, NodeId};
use plimsoll::time::Hlc;
use plimsoll_core::thunk::{Level, Registry, registry_at};
use plimsoll_engine::engine::{Call, Effect, Engine, Gate, Input, Write};
use plimsoll_invariants::{Violation, Watching};
use plimsoll_protocol::config::{Membership, NodeConfig};
use plimsoll_protocol::message::Message;
use plimsoll_protocol::node::Counters;
use plimsoll_store::versions::Flush;

pub(crate) use glance::Glance;
pub(super) use progress::is_ready;
use replicas::Trail;
pub(super) use replicas::entries;
use worker::{Desk, Task};

use super::caller::Caller;
use super::event::Event;
use super::faults::Trigger;
use super::machines::Job;
use super::outcome::{Breach, NodeSummary, Rule};
use super::outside::{Outside, Packet};
use super::storage::{POLICY, Storage, Stores};
use super::stranger::{STRANGER, forged};
use crate::calibration::Effort;
use crate::clock::Clock;
use crate::cost::{Cpu, Disk, bytes_ns};
use plimsoll_workload::check::WatermarkSample;
use plimsoll_workload::trial::Thread;

/// A machine that runs at most one node.
pub(super) struct Host {
    /// The place of its node in the topology.
    place: usize,
    /// Its own number among the machines. This is the node's place, except for a machine with a
    /// copy of a disk.
    machine: usize,
    id: NodeId,
    clock: Clock,
    protocol: Cpu,
    executor: Cpu,
    disk: Disk,
    /// How many times a node was started here before. Events that were meant for an earlier start
    /// do not count.
    incarnation: u32,
    running: Option<Running>,
    config: NodeConfig,
    genesis: Membership,
    storage: Storage,
    /// Whether its first disk is gone, or the log on it. Then it no longer belongs to the cluster.
    has_lost_disk: bool,
    /// Whether its disk is a copy of the first one, so that the cluster may take it for the node.
    has_copy: bool,
    /// A copy of its disk, made for another machine.
    copied: Option<Storage>,
    /// Whether another machine runs the same node.
    is_twice: bool,
    /// What its replicas have evaluated.
    trails: BTreeMap<GroupId, Trail>,
    /// The crash that waits for its moment, and the time after which the node starts again.
    armed: Option<(Trigger, Option<u64>)>,
    /// Until when the process is paused.
    paused_until_us: u64,
    /// Whether the deadly transaction ends the process here when it is evaluated.
    is_deadly: bool,
    /// Whether a poison call has ended its last process, and no other has started since.
    has_ended_itself: bool,
    /// How many times as long single transactions take to evaluate here.
    thunk_factor: f64,
    /// Whether code was installed since its node last started.
    has_new_code: bool,
    /// Whether its node does not declare the level of this release yet.
    withholds_level: bool,
    /// The thunks with which the node has started, while it runs without that declaration.
    withheld: Option<Arc<Registry>>,
    /// The counters of earlier nodes on this machine.
    counted: Counters,
    breaches: Vec<Breach>,
    /// The dump that its replica wrote when it found itself different from a majority.
    dump: Option<String>,
    /// Whether it was made to diverge, and has been quarantined.
    has_diverged: bool,
    /// Since when its node has reported ready without answering a probe.
    unanswered_since_us: Option<u64>,
}

/// A node during one run of its process.
struct Running {
    engine: Engine<Caller>,
    /// Admits transactions.
    gate: Arc<Gate>,
    stores: Stores,
    desk: Desk,
    /// The moment of the only wake in the queue that counts; `u64::MAX` if there is none.
    wake_us: u64,
    /// What the engine has handed to the log, but the log does not have yet.
    writes: VecDeque<Write>,
    /// Whether the engine knows that the log has no space.
    is_full: bool,
    /// The versions that are being written.
    flush: Option<Flush>,
    /// Changes of the members that were requested and not answered.
    changes: usize,
    /// The watermark and the evaluated bound after the last step.
    bounds: (Hlc, Hlc),
    effects: Vec<Effect<Caller>>,
    /// The calls of handles that the engine takes together, and how many of them a calibrated
    /// machine has still to receive.
    calls: Vec<(Caller, Call)>,
    calls_unread: usize,
    /// The reads under way, by client and call.
    reads: BTreeMap<(usize, u64), clients::Reading>,
    keeper: Option<upkeep::Keeper>,
}

impl Running {
    fn new(mut engine: Engine<Caller>, gate: Arc<Gate>, stores: Stores) -> Self {
        engine.watch_over(&stores.worker);
        Self {
            bounds: (engine.node().watermark(), engine.node().evaluated()),
            engine,
            gate,
            stores,
            desk: Desk::default(),
            wake_us: u64::MAX,
            writes: VecDeque::new(),
            is_full: false,
            flush: None,
            changes: 0,
            effects: Vec::new(),
            calls: Vec::new(),
            calls_unread: 0,
            reads: BTreeMap::new(),
            keeper: None,
        }
    }
}

impl Host {
    /// A machine that starts with a new node. A spare machine has an empty disk until it is to
    /// join.
    pub(super) fn new(
        place: usize,
        config: NodeConfig,
        genesis: Membership,
        clock: Clock,
        disk: Disk,
        mut storage: Storage,
    ) -> Self {
        let is_fixed = storage.layout().is_some_and(|layout| layout.seating().is_none());
        let running = (genesis.is_member(config.id) || is_fixed).then(|| {
            let gate = Gate::new(config.profile.submissions_max);
            let engine = Engine::new(config.clone(), storage.shape(&genesis), None, POLICY, Arc::clone(&gate));
            let found = storage
                .open(Vec::new())
                .unwrap_or_else(|_| unreachable!("the disk is empty and sound"));
            Running::new(engine, gate, found.stores)
        });
        Self {
            place,
            machine: place,
            id: config.id,
            clock,
            protocol: Cpu::default(),
            executor: Cpu::default(),
            disk,
            incarnation: 0,
            running,
            storage,
            has_lost_disk: false,
            has_copy: false,
            copied: None,
            is_twice: false,
            config,
            genesis,
            trails: BTreeMap::new(),
            armed: None,
            paused_until_us: 0,
            is_deadly: false,
            has_ended_itself: false,
            thunk_factor: 1.0,
            has_new_code: false,
            withholds_level: false,
            withheld: None,
            counted: Counters::default(),
            breaches: Vec::new(),
            dump: None,
            has_diverged: false,
            unanswered_since_us: None,
        }
    }

    /// Whether an event that was meant for this incarnation still counts.
    pub(super) fn is_current(&self, incarnation: u32) -> bool {
        self.running.is_some() && self.incarnation == incarnation
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// The members of the node's epoch; `None` if no node runs.
    pub(super) fn membership(&self) -> Option<&Membership> {
        self.running.as_ref().map(|running| running.engine.node().membership())
    }

    /// Whether a change of the members was requested at the node and not answered.
    pub(super) fn is_changing(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.changes > 0)
    }

    pub(super) fn place(&self) -> usize {
        self.place
    }

    pub(super) fn id(&self) -> NodeId {
        self.id
    }

    pub(super) fn has_lost_disk(&self) -> bool {
        self.has_lost_disk
    }

    /// Whether the cluster may count on its node: it has its disk, and no other machine has a copy
    /// of it.
    pub(super) fn is_counted_on(&self) -> bool {
        !self.has_lost_disk && !self.is_twice
    }

    /// How far all its replicas have evaluated; `None` if no node runs.
    pub(super) fn evaluated(&self) -> Option<Hlc> {
        self.bounds().map(|(_, bound)| bound).min()
    }

    /// Whether this is a spare machine that has not been switched on yet.
    pub(super) fn is_unused(&self) -> bool {
        self.running.is_none() && self.incarnation == 0 && !self.genesis.is_member(self.id)
    }

    /// The nodes that its node calls silent; none if it cannot say so.
    pub(super) fn silent(&self, time_us: u64) -> Vec<NodeId> {
        let running = self.running.as_ref().filter(|_| self.is_up(time_us));
        // A node that waits for a core has not seen what has come since its last step.
        let now = self.clock.now(self.protocol.free_at_us().min(time_us)).monotonic;
        running.map_or_else(Vec::new, |running| running.engine.node().silent(now))
    }

    /// The state of its node in a group, in words.
    pub(super) fn standing(&self, group: GroupId, time_us: u64) -> String {
        let Some((_, node)) = self.engine().flat_map(Engine::nodes).find(|(of, _)| *of == group) else {
            return "it is not running".to_owned();
        };
        let counters = node.counters();
        let epoch = node.membership().epoch;
        let root = self.engine().next().map_or(node, Engine::node);
        let standing = node.standing_beside(root, self.clock.now(time_us).monotonic);
        format!("{standing}; in {epoch}, {} decrees refused", counters.decrees_refused)
    }

    /// What a stranger that has listened to this node would tell it. Returns `None` if no node
    /// runs, or if the node does not introduce itself yet.
    pub(super) fn forged(&self, time_us: u64) -> Option<Vec<Message>> {
        let running = self.running.as_ref()?;
        forged(&running.engine, self.clock.now(time_us))
    }

    /// Makes the first step of a new node.
    pub(super) fn start(&mut self, time_us: u64, outside: &mut Outside) {
        let mut registry = self.storage.registry();
        if self.withholds_level {
            self.withheld = Some(Arc::clone(&registry));
            registry = Arc::new(registry_at(Registry::clone(&registry), Level::FLOOR));
        }
        if let (Some(bug), Some(running)) = (outside.bug, &mut self.running) {
            running.engine.plant(bug);
        }
        self.allow_relaying();
        self.start_threads(outside);
        self.start_disk_threads(outside);
        self.step_now(time_us, 0, Input::Load(registry), outside);
    }

    /// A frame has arrived and was decoded.
    pub(super) fn on_frame(
        &mut self,
        time_us: u64,
        packet: &Packet,
        mut messages: Vec<Message>,
        outside: &mut Outside,
    ) {
        let cost_ns = outside.prices.frame + bytes_ns(packet.bytes.len(), outside.prices.kib);
        if let (Some(planted), Some(running)) = (outside.planted, &self.running) {
            planted.tell(self.place, running.engine.node().watermark(), &mut messages);
        }
        let (from, effort) = (packet.from, Effort::frame(packet.bytes.len(), &messages));
        let frame = messages.into();
        let input = Input::Frame { from, frame };
        match &mut outside.machines {
            Some(machines) if machines.is_flooded(self.machine) => outside.messages.unreceived += 1,
            Some(machines) => machines.receive(self.machine, effort, input),
            None => self.step_now(time_us, cost_ns, input, outside),
        }
    }

    /// Tells the node that its transport reaches all others.
    pub(super) fn reach_all(&mut self, time_us: u64, outside: &mut Outside) {
        for place in 0..outside.topology.node_count() {
            let other = outside.topology.id_of(place);
            if other != self.id {
                self.step(time_us, 0, Input::Reachable(other), outside);
            }
        }
    }

    /// The process of another node has ended.
    pub(super) fn on_gone(&mut self, time_us: u64, gone: NodeId, outside: &mut Outside) {
        self.step(time_us, 0, Input::Gone(gone), outside);
    }

    /// A wake has come. Returns whether the node still wants it.
    pub(super) fn on_wake(&mut self, time_us: u64, outside: &mut Outside) -> bool {
        let Some(running) = &mut self.running else {
            return false;
        };
        if running.wake_us != time_us {
            // An earlier wake has replaced it.
            return false;
        }
        running.wake_us = u64::MAX;
        let wake_us = self.clock.moment_us(running.engine.wake_at());
        if self.take_calls(time_us, outside) {
            return true;
        }
        if wake_us > time_us {
            self.wake_at(wake_us, outside);
            return false;
        }
        self.step(time_us, 0, Input::Wake, outside);
        true
    }

    /// The disk has finished a sync. Returns the mark of the sync.
    pub(super) fn on_synced(&mut self, time_us: u64, outside: &mut Outside) -> u64 {
        let Some(machines) = &mut outside.machines else {
            return self.end_sync(time_us, outside);
        };
        machines.post(self.machine, Thread::Log, Effort::default(), Job::Synced);
        self.disk.syncing().unwrap_or_default().0
    }

    /// The node learns that its sync is over. Returns the mark of the sync.
    fn end_sync(&mut self, time_us: u64, outside: &mut Outside) -> u64 {
        let is_last = |trigger: &mut Trigger| match trigger {
            Trigger::AtSync(syncs) => {
                *syncs -= 1;
                *syncs == 0
            }
            _ => false,
        };
        if self.trip(time_us, is_last, outside) {
            return 0;
        }
        if !self.write_log(time_us, outside) {
            return 0;
        }
        if let Some(tape) = &mut outside.tape {
            tape.on_synced(time_us, self.machine, &outside.durability);
        }
        let (mark, next_us) = self.disk.on_synced(time_us);
        self.expect_sync(next_us, outside);
        self.step(time_us, 0, Input::Persisted(mark), outside);
        self.look_for_room(time_us, outside);
        mark.0
    }

    /// Gives the node an input, which waits for a thread if the machine is calibrated.
    fn step(&mut self, time_us: u64, cost_ns: u64, input: Input<Caller>, outside: &mut Outside) {
        match outside.machines.is_some() && self.is_running() {
            true => self.post_input(input, outside),
            false => self.step_now(time_us, cost_ns, input, outside),
        }
    }

    /// Steps the engine with an input that arrives at `time_us`, and carries out the effects.
    fn step_now(&mut self, time_us: u64, cost_ns: u64, input: Input<Caller>, outside: &mut Outside) {
        let begin_us = self.protocol.begin(time_us);
        let Some(running) = &mut self.running else {
            return;
        };
        let mut effects = std::mem::take(&mut running.effects);
        let now = self.clock.now(begin_us);
        let mut watching = match self.has_lost_disk {
            false => Some(Watching::Node(&mut outside.watcher)),
            true => self.has_copy.then_some(Watching::Copy(&mut outside.watcher)),
        };
        running.engine.step(&mut watching.as_mut(), now, input, &mut effects);
        running.engine.write_out(&mut effects);
        let node = running.engine.node();
        let bounds = (node.watermark(), node.evaluated());
        let (wake_us, epoch) = (
            self.clock.moment_us(running.engine.wake_at()),
            node.membership().epoch.number(),
        );
        if epoch as usize > outside.epochs.len() + 1 && !self.has_lost_disk {
            outside.epochs.push((begin_us, node.epoch_start()));
            outside.begin_epoch(node.membership());
        }
        let before = std::mem::replace(&mut running.bounds, bounds);
        if let Some(tape) = outside.tape.as_mut().filter(|_| !self.has_lost_disk) {
            tape.on_step(time_us..begin_us, self.place, bounds, node.coordinators_reached());
        }
        if bounds.0 < before.0 || bounds.1 < before.1 || bounds.1 > bounds.0 {
            self.breaches.push(Breach {
                time_us: begin_us,
                node: self.id,
                rule: Rule::Conduct,
                what: format!("I-12: watermark and evaluated bound went from {before:?} to {bounds:?}"),
            });
        }
        if outside.watcher.has_found() {
            self.note_violations(begin_us, outside);
        }
        self.protocol.work(cost_ns);
        for effect in effects.drain(..) {
            self.carry_out(effect, outside);
            if self.running.is_none() {
                // The node has crashed in the middle.
                break;
            }
        }
        if let Some(running) = &mut self.running {
            running.effects = effects;
        }
        self.help(begin_us);
        if wake_us != u64::MAX {
            self.wake_at(wake_us.max(begin_us), outside);
        }
    }

    fn carry_out(&mut self, effect: Effect<Caller>, outside: &mut Outside) {
        match effect {
            Effect::Send { frame, .. } if outside.withholding == Some(self.place) && frame.carries_results() => {}
            Effect::Send { to, frame } => self.send(to, frame.into(), outside),
            Effect::Relay(to, caller, call) => self.relay(to, caller, *call, outside),
            Effect::Write(write) => self.write(write, outside),
            Effect::Work(work) => self.work(Task::Work(work), outside),
            Effect::Ask(question) | Effect::Try(question) => self.work(Task::Question(question), outside),
            Effect::Flush(flush) => self.flush(flush, outside),
            Effect::Answer(caller, answer) => {
                let at_us = self.protocol.work(0);
                self.answer(at_us, caller, answer, outside);
            }
            // Simulated handles ask the node for its layout.
            Effect::Remapped(_) => *outside.faults.entry("new-map").or_default() += 1,
            // A node whose disk is not the newest, or that runs twice, is expected to stop.
            Effect::Halt(_) if !self.is_counted_on() => {
                let now_us = self.protocol.work(0);
                if self.crash(now_us, outside) {
                    *outside.faults.entry("halted").or_default() += 1;
                }
            }
            Effect::Halt(why) => self.breach(Rule::Conduct, format!("stops for good: {why}")),
        }
    }

    fn send(&mut self, to: NodeId, messages: Vec<Message>, outside: &mut Outside) {
        if to == STRANGER {
            return;
        }
        let Some(to) = outside.topology.node_of(to) else {
            self.breach(Rule::Conduct, format!("sends to {to}, who is not in this world"));
            return;
        };
        let is_last = |trigger: &mut Trigger| match trigger {
            Trigger::AtSend(frames) => {
                *frames -= 1;
                *frames == 0
            }
            _ => false,
        };
        let now_us = self.protocol.work(0);
        if self.trip(now_us, is_last, outside) {
            return;
        }
        let mut effort = Effort::frame(0, &messages);
        let packet = outside.encode(self.id, messages);
        let cost_ns = outside.prices.frame + bytes_ns(packet.bytes.len(), outside.prices.kib);
        let at_us = self.protocol.work(cost_ns);
        effort.bytes = packet.bytes.len() as u64;
        match outside.networked() {
            Some(machines) if machines.is_flooded(self.machine) => outside.messages.unreceived += 1,
            Some(machines) => machines.post(self.machine, machines.network, effort, Job::Send(to, packet)),
            None => outside.send(at_us, self.place, to, packet),
        }
    }

    /// Makes sure that the node is woken at `wake_us` or before. A later wake stays in the queue,
    /// but no longer counts.
    fn wake_at(&mut self, wake_us: u64, outside: &mut Outside) {
        if let Some(running) = self.running.as_mut().filter(|running| wake_us < running.wake_us) {
            running.wake_us = wake_us;
            let (node, incarnation) = (self.machine as u16, self.incarnation);
            outside.queue.push(wake_us, Event::Wake { node, incarnation });
        }
    }

    fn expect_sync(&self, synced_us: Option<u64>, outside: &mut Outside) {
        if let Some(synced_us) = synced_us {
            let (node, incarnation) = (self.machine as u16, self.incarnation);
            outside.queue.push(synced_us, Event::Synced { node, incarnation });
        }
    }

    fn note_violations(&mut self, time_us: u64, outside: &mut Outside) {
        let found = outside.watcher.take_violations().into_iter();
        self.breaches
            .extend(found.map(|Violation { invariant, node, what }| Breach {
                time_us,
                node,
                rule: Rule::Invariant,
                what: format!("{invariant}: {what}"),
            }));
    }

    pub(super) fn breach(&mut self, rule: Rule, what: String) {
        let time_us = self.protocol.work(0);
        let node = self.id;
        self.breaches.push(Breach {
            time_us,
            node,
            rule,
            what,
        });
    }

    pub(super) fn sample(&self, time_us: u64) -> Option<WatermarkSample> {
        let sound = self.running.as_ref().filter(|_| !self.has_lost_disk);
        sound.map(|running| WatermarkSample {
            time_us,
            node: self.id,
            run: self.incarnation,
            watermark: running.engine.node().watermark(),
            evaluated: running.engine.node().evaluated(),
        })
    }

    /// Returns what the machine did, and the rules that it broke.
    pub(super) fn finish(self, time_us: u64, region: usize) -> (NodeSummary, Vec<Breach>) {
        let (counters, divergence) = (
            self.counters(),
            self.engine()
                .flat_map(Engine::nodes)
                .find_map(|(_, node)| node.quarantine().cloned()),
        );
        let level = self.engine().map(Engine::level).next();
        let summary = NodeSummary {
            node: self.id,
            region,
            counters,
            is_running: self.running.is_some(),
            level,
            protocol_busy_us: self.protocol.busy_us(),
            executor_busy_us: self.executor.busy_us(),
            disk_busy_us: self.disk.busy_us(),
            syncs: self.disk.syncs(),
            bytes_logged: self.disk.bytes(),
            dump: self.dump,
            divergence: divergence.filter(|_| !self.has_diverged),
            clock_offset_ns: self.clock.offset_ns_at(time_us),
        };
        (summary, self.breaches)
    }
}
