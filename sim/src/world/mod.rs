//! The world: takes events in the order of time, and drives the production core, the clients and
//! everything between them.
//!
//! A run begins with a load phase, in which clients send. A drain follows, in which everything must
//! be answered and every replica must reach one bound. If a run does not get there within its
//! limit, the cluster is not live. There is one thread, virtual time and one seed: the same
//! scenario, seed and code give the same trace hash in every process.
//!
//! The world checks only what no other part can see, such as a request that is answered twice, or a
//! bound that goes back. All other checks are done by the checkers. Syncs, wakes and evaluations in
//! transit to a node carry the incarnation for which they were meant. Frames do not.

pub(crate) mod afterlife;
mod caller;
pub(crate) mod consumer;
mod crash;
mod deploys;
pub(crate) mod divergence;
mod durability;
mod ending;
mod event;
mod excuses;
mod faults;
mod host;
mod injection;
mod journal;
mod late_rules;
mod leads;
mod library;
mod logged;
mod machines;
mod observed;
mod outcome;
mod outside;
mod planted;
pub(crate) mod poison_call;
mod reads;
mod relays;
mod requests;
pub(crate) mod rot;
mod section;
pub(crate) mod sickness;
mod site;
mod slow_stop;
pub(crate) mod stalls;
mod storage;
mod stranger;
pub(crate) mod subscriber;
pub(crate) mod tape;
pub(crate) mod waiting;
mod witnesses;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use plimsoll::id::{Epoch, GroupId, NodeId, StorageId};
use plimsoll::time::Hlc;
use plimsoll_core::feed::Advance;
use plimsoll_core::thunk::Thunk as _;
use plimsoll_core::thunk::administer::Administer;
use plimsoll_core::thunk::job::MAINTENANCE_PREFIX;
use plimsoll_core::thunk::{Level, Registry};
use plimsoll_core::transaction::Transaction;
use plimsoll_engine::engine::Budget;
use plimsoll_protocol::LogEntry;
use plimsoll_protocol::config::{Membership, NodeConfig, Start};
use plimsoll_protocol::host::first_membership;
use plimsoll_workload::check::WatermarkSample;
use plimsoll_workload::random::{Seed, Stream};
use xxhash_rust::xxh3::xxh3_64;

pub use crash::Crash;
pub(crate) use deploys::Release;
pub use event::{EventKind, TraceEntry};
pub(crate) use host::Glance;
pub use machines::ThreadSummary;
pub(crate) use observed::Observed;
pub use outcome::{
    Breach, Content, DISK_SAMPLE_US, DiskSample, Ending, MessageCounts, NodeSummary, Pauses, Progress, Rule, Run,
    SAMPLE_US,
};

use event::{Event, Trace, content_of};
use faults::Fault;
use host::Host;
use outside::Outside;
pub(crate) use outside::Positions;
use storage::Storage;

use crate::clock::Clock;
use crate::cost::{Disk, us};
use crate::port::{Action, ClientResponse, Clients, ResponseBody};
use crate::scenario::{Problem, Scenario};

/// How many events lie between two reports of progress.
const PROGRESS_EVENTS: u64 = 1 << 16;

/// How often nodes are told which others they can reach, in microseconds. It is a multiple of the
/// time between samples.
const REACH_US: u64 = 2_000_000;

/// This many events at one moment mean that a node or client is in an endless loop.
const EVENTS_AT_ONE_MOMENT_MAX: u64 = 10_000_000;

/// A cluster with its clients, from the first event to the last.
pub struct World<C> {
    hosts: Vec<Host>,
    outside: Outside,
    clients: C,
    actions: Vec<Action>,
    trace: Trace,
    watermarks: Vec<WatermarkSample>,
    disks: Vec<DiskSample>,
    /// After how many syncs of votes the logs are kept; `None` for never.
    logs_after: Option<u32>,
    logs: Option<Vec<Vec<LogEntry>>>,
    answers: u64,
    /// The faults of machines, each with its moment in microseconds.
    plan: Vec<(u64, Fault)>,
    /// Thunks that will be installed, as the plan numbers them.
    registries: Vec<Arc<Registry>>,
    /// How many members the first epoch has.
    members: usize,
    load_us: u64,
    limit_us: u64,
    /// The moment of the last event.
    last_us: u64,
    phase: Phase,
    /// Whether crashes leave the journals; `None` if some do.
    keeps_journals: Option<bool>,
    /// Whether nodes that report ready are checked.
    is_probed: bool,
    operator: Option<deploys::Operator>,
    rot: Option<rot::Rot>,
    divergence: Option<divergence::Divergence>,
    sickness: Option<sickness::Sickness>,
    slow_stop: Option<slow_stop::SlowStop>,
    placer: Option<late_rules::Placer>,
    captures: Option<ending::Captures>,
    rebuilds: Option<afterlife::Rebuilds>,
    subscriber: Option<subscriber::Subscriber>,
    feed_copy: Option<consumer::FeedCopy>,
    waiting_client: Option<waiting::WaitingClient>,
    /// Whether nodes declare their tables and wake failed jobs.
    keeps_up: bool,
    reads: reads::Reads,
    leading: leads::Leading,
    stalls: stalls::StallMonitor,
}

/// The phase of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Clients send.
    Load,
    /// A few clients go on until a strict run has seen progress, but no further fault is caused.
    Tail,
    /// Clients finish what is open.
    Finish,
    /// Everything is answered. Every replica must reach this bound.
    Settle(Hlc),
    /// Every replica has reached it.
    Settled(Hlc),
}

/// Whether no client of the workload submits such a transaction: it is for jobs, tables, a feed,
/// a switch, a level or a divergence.
pub(crate) fn is_of_nodes(transaction: &Transaction) -> bool {
    let name = transaction.call.thunk.name.as_str();
    transaction.is_submitted_by_nodes()
        || name == Level::THUNK
        || divergence::is_trigger(transaction)
        || name.starts_with(MAINTENANCE_PREFIX)
        || [Administer::NAME, Advance::NAME].contains(&name)
}

impl<C: Clients> World<C> {
    /// Makes the world of a scenario, at its first moment. `registry` has the thunks of every node.
    ///
    /// # Errors
    ///
    /// The scenario cannot be run. The error lists all reasons.
    pub fn new(scenario: &Scenario, seed: Seed, clients: C, registry: &Arc<Registry>) -> Result<Self, Vec<Problem>> {
        let topology = scenario.check()?;
        let is_spare = |node: &usize| scenario.world.node.get(*node).is_some_and(|node| node.is_spare);
        let first = (0..topology.node_count()).filter(|node| !is_spare(node));
        let first: Vec<_> = first.map(|node| topology.id_of(node)).collect();
        let membership = match topology.layout() {
            Some(layout) => first_membership(layout, GroupId::ROOT),
            None => Membership::new(Epoch::FIRST, first.clone(), first)
                .expect("a checked scenario has 1 to the most nodes, each once"),
        };
        let outside = Outside::new(scenario, topology, &membership, seed);
        let topology = &outside.topology;
        let mut clocks = seed.stream("clock");
        let mut seeds = seed.stream("node.seed");
        let start = |place: usize| {
            let drawn = seeds.bits();
            let config = NodeConfig {
                id: topology.id_of(place),
                cluster: outside.cluster,
                genesis: outside.genesis(),
                storage: StorageId::new(u128::from(drawn)),
                start: Start::Asking,
                profile: scenario.world.profile.resolve(),
                seed: drawn,
            };
            let storage = Storage::new(&config, topology.layout().cloned(), Arc::clone(registry), seed);
            Host::new(
                place,
                config,
                membership.clone(),
                Clock::new(&scenario.world.clock, &mut clocks),
                Disk::new(&scenario.world.disk),
                storage,
            )
        };
        let hosts = (0..topology.node_count()).map(start).collect();
        let plan = faults::plan(scenario, topology);
        let load_us = us(scenario.world.load_s * 1e3);
        let mut world = Self {
            hosts,
            outside,
            clients,
            actions: Vec::new(),
            trace: Trace::new(),
            watermarks: Vec::new(),
            disks: Vec::new(),
            logs_after: None,
            logs: None,
            answers: 0,
            plan,
            registries: Vec::new(),
            members: membership.members.len(),
            load_us,
            limit_us: load_us + us(scenario.world.drain_s * 1e3),
            last_us: 0,
            phase: Phase::Load,
            keeps_journals: None,
            is_probed: scenario.checks.readiness,
            operator: None,
            rot: None,
            divergence: None,
            sickness: None,
            slow_stop: None,
            placer: None,
            captures: None,
            rebuilds: None,
            subscriber: None,
            feed_copy: None,
            waiting_client: None,
            keeps_up: false,
            reads: reads::Reads::new(scenario, seed),
            leading: leads::Leading::new(),
            stalls: stalls::StallMonitor::new(scenario),
        };
        if let Some(bytes) = scenario.world.memory_bytes {
            world.hosts.iter_mut().for_each(|host| host.limit(Budget::new(bytes)));
        }
        if let Some(number) = scenario.world.first_level {
            world.begin_at(Level::new(number));
        }
        if scenario.features.upgrade {
            world.upgrade_under_load(scenario, seed.stream("upgrade"));
        }
        if let Some(damage) = scenario.faults.damage {
            world.let_rot(damage, seed.stream("rot"));
        }
        if scenario.faults.lasting {
            world.let_sicken(&scenario.workload.arrivals, seed.stream("sickness"));
        }
        if scenario.features.late_rules {
            world.add_rules_late(seed.stream("late-rules"));
        }
        Ok(world)
    }

    /// Installs other code on a machine at a moment, in seconds since the start. From its next
    /// start on, the machine's node has only these thunks. With a crash of the scenario that
    /// restarts the node, this is a step of a rolling upgrade.
    ///
    /// # Panics
    ///
    /// There is no such node.
    pub fn install(&mut self, at_s: f64, node: usize, registry: Arc<Registry>) {
        assert!(node < self.hosts.len(), "node {node} of {}", self.hosts.len());
        let number = self.registries.len();
        self.registries.push(registry);
        let install = Fault::Install { node, registry: number };
        self.plan_first(us(at_s * 1e3), install);
        self.keeps_journals.get_or_insert(true);
    }

    /// Makes every crash a power cut that loses the node's journal of results. Without this call half
    /// of the crashes do, and none in a world where code is [installed](World::install).
    pub fn lose_journals(&mut self) {
        self.keeps_journals = Some(false);
    }

    /// Plans a fault before all others of the same moment, so that a node that starts then has it.
    fn plan_first(&mut self, at_us: u64, fault: Fault) {
        let place = self.plan.partition_point(|(planned_us, _)| *planned_us < at_us);
        self.plan.insert(place, (at_us, fault));
    }

    /// Keeps the cluster at the level of the last release until each node has been upgraded, at a
    /// moment of its own within the load. Until then all nodes write that release's formats.
    fn upgrade_under_load(&mut self, scenario: &Scenario, mut random: Stream) {
        self.begin_at(self.outside.first_level.min(Level::FLOOR));
        let last_s = random.unit() * scenario.world.load_s;
        for node in 0..self.hosts.len() {
            self.hosts[node].withhold_level();
            let at_s = if node == 0 { last_s } else { random.unit() * last_s };
            self.plan_first(us(at_s * 1e3), Fault::Upgrade { node });
        }
    }

    fn begin_at(&mut self, level: Level) {
        self.outside.first_level = level;
        let genesis = self.outside.genesis();
        self.hosts.iter_mut().for_each(|host| host.begin_as(genesis));
    }

    /// Returns a map that the run fills with the transactions that nodes submit for the schedule.
    pub(crate) fn note_jobs(&mut self) -> outside::Noted {
        self.outside.of_schedule.get_or_insert_default().clone()
    }

    /// Returns a map that the run fills with the records that any replica evaluates.
    pub(crate) fn note_positions(&mut self) -> Positions {
        self.outside.positions.get_or_insert_default().clone()
    }

    /// Returns a map that the run fills with the transactions that any replica commits.
    pub(crate) fn note_commits(&mut self) -> outside::Commits {
        self.outside.commits.get_or_insert_default().clone()
    }

    /// Makes the nodes declare their tables and wake failed jobs, as those of a cluster do.
    pub(crate) fn keep_up_tables(&mut self) {
        self.keeps_up = true;
    }

    /// Counts something among the faults of the run and their consequences.
    pub(crate) fn count(&mut self, kind: &'static str) {
        *self.outside.faults.entry(kind).or_default() += 1;
    }

    /// Keeps the content of every log for [`Run::logs`] at one step of the end of an epoch: when a
    /// vote or a decree becomes durable at any node for the `step`-th time, counted from 1. This
    /// does not change the run.
    ///
    /// Nothing is kept if a node has lost its disk before: then the logs do not belong to one
    /// cluster.
    pub fn keep_logs(&mut self, step: u32) {
        self.logs_after = Some(step);
    }

    /// Runs to the end. Returns what happened, and the clients with what they saw.
    ///
    /// `on_progress` is called from time to time with how far the run has come. `on_end` is called
    /// for each replica at the end. With groups, it gets one replica of each group together.
    ///
    /// # Panics
    ///
    /// Virtual time stands still, because a node or a client asks for new events at one moment
    /// without end.
    pub fn run(mut self, on_progress: &mut dyn FnMut(Progress), on_end: &mut dyn FnMut(NodeId, &Content)) -> (Run, C) {
        self.begin();
        self.advance(u64::MAX, on_progress);
        let last_us = self.last_us;
        on_progress(self.progress(last_us));
        self.finish(last_us, on_end)
    }

    /// Starts the nodes and the clients.
    fn begin(&mut self) {
        for host in &mut self.hosts {
            host.start(0, &mut self.outside);
        }
        self.outside.queue.push(SAMPLE_US, Event::Sample);
        for (number, (at_us, _)) in self.plan.iter().enumerate() {
            let number = number as u32;
            self.outside.queue.push(*at_us, Event::Fault { number });
        }
        self.clients.start(&mut self.actions);
        self.act(0);
        self.on_look(0);
    }

    /// Takes the events up to and at `until_us`. Returns whether the run goes on after them.
    fn advance(&mut self, until_us: u64, on_progress: &mut dyn FnMut(Progress)) -> bool {
        let mut events_at_this_moment = 0;
        while let Some((time_us, event)) = self.next_event(until_us) {
            if self.phase == Phase::Load && time_us >= self.load_us {
                match self.stalls.is_strict {
                    true => self.begin_tail(),
                    false => self.end_load(),
                }
            }
            if matches!(self.phase, Phase::Settled(_)) || time_us >= self.limit_us {
                return false;
            }
            events_at_this_moment = if time_us == self.last_us {
                events_at_this_moment + 1
            } else {
                0
            };
            assert!(
                events_at_this_moment < EVENTS_AT_ONE_MOMENT_MAX,
                "virtual time stands still at {time_us} us: the last event was {event:?}"
            );
            self.last_us = time_us;
            // Log messages of the nodes carry the virtual time.
            let _at = tracing::error_span!("at", s = time_us as f64 / 1e6).entered();
            self.on_event(time_us, event);
            if self.logs_after.is_some_and(|step| step <= self.outside.syncs_of_votes) {
                self.logs_after = None;
                let is_whole = self.hosts.iter().all(Host::is_counted_on);
                self.logs = is_whole.then(|| self.hosts.iter().map(Host::durable_log).collect());
            }
            if !self.outside.fallen.is_empty() {
                self.pick_up(time_us);
            }
            if self.trace.total().is_multiple_of(PROGRESS_EVENTS) {
                on_progress(self.progress(time_us));
            }
        }
        true
    }

    fn progress(&self, time_us: u64) -> Progress {
        Progress {
            time_us,
            load_us: self.load_us,
            events: self.trace.total(),
            answers: self.answers,
        }
    }

    fn on_event(&mut self, time_us: u64, event: Event) {
        match event {
            Event::Frame { node, slot } => self.on_frame(time_us, node, slot),
            Event::Wake { node, incarnation } => {
                let host = &mut self.hosts[usize::from(node)];
                if host.is_current(incarnation) && host.on_wake(time_us, &mut self.outside) {
                    self.note(time_us, EventKind::Wake, node.into(), 0);
                }
            }
            Event::Synced { node, incarnation } => {
                let host = &mut self.hosts[usize::from(node)];
                if host.is_current(incarnation) {
                    let mark = host.on_synced(time_us, &mut self.outside);
                    self.note(time_us, EventKind::Synced, node.into(), mark);
                }
            }
            Event::Freed { node, incarnation } => {
                if self.hosts[usize::from(node)].is_current(incarnation) {
                    self.hosts[usize::from(node)].free(time_us, &mut self.outside);
                    self.note(time_us, EventKind::Freed, node.into(), 0);
                }
            }
            Event::Worked { node, incarnation } => {
                let host = &mut self.hosts[usize::from(node)];
                if host.is_current(incarnation) {
                    let content = host.on_worked(time_us, &mut self.outside);
                    self.note(time_us, EventKind::Worked, node.into(), content);
                    self.look_for_the_end();
                }
            }
            Event::Loaded { node, incarnation } => {
                if self.hosts[usize::from(node)].is_current(incarnation) {
                    self.hosts[usize::from(node)].on_loaded(time_us, &mut self.outside);
                }
            }
            Event::Flushed { node, incarnation } => {
                let host = &mut self.hosts[usize::from(node)];
                if host.is_current(incarnation) {
                    host.on_flushed(time_us, &mut self.outside);
                    self.note(time_us, EventKind::Flushed, node.into(), 0);
                }
            }
            Event::ClientWake { client } => {
                self.note(time_us, EventKind::ClientWake, client, 0);
                self.clients.on_wake(time_us, client as usize, &mut self.actions);
                self.act(time_us);
                self.look_for_the_end();
            }
            Event::Request { node, slot } => {
                let request = self.outside.requests.take(slot);
                self.note(time_us, EventKind::Request, node.into(), request.call);
                self.outside.record(|tape| tape.on_request(time_us, request.call));
                self.stalls.on_request(time_us, &self.hosts, node.into(), &request);
                self.note_lead(time_us, node.into(), &request);
                self.hosts[usize::from(node)].on_request(time_us, request, &mut self.outside);
            }
            Event::Response { slot } => {
                let (client, response) = self.outside.responses.take(slot);
                let content = content_of_response(&response);
                self.check_testimonies(&response.body);
                self.note(time_us, EventKind::Response, client as u32, content);
                self.outside.record(|tape| tape.on_response(time_us, &response));
                self.stalls.on_response(time_us, &response);
                self.check_lead(time_us, &response);
                self.on_response(time_us, client, response);
            }
            Event::Look => self.on_look(time_us),
            Event::Read { slot } => self.on_read_event(time_us, slot),
            Event::Relay { slot } => self.on_relay_event(time_us, slot),
            Event::Thread { thread } => self.on_thread(time_us, thread),
            Event::Timer {
                node,
                incarnation,
                timer,
            } => self.hosts[usize::from(node)].on_timer(time_us, incarnation, timer, &mut self.outside),
            Event::Fault { number } => {
                self.note(time_us, EventKind::Fault, number, 0);
                self.on_fault(time_us, self.plan[number as usize].1.clone());
            }
            Event::Gone { node, gone } => {
                self.note(time_us, EventKind::Gone, node.into(), gone.into());
                let gone = self.outside.topology.id_of(gone.into());
                self.hosts[usize::from(node)].on_gone(time_us, gone, &mut self.outside);
            }
            Event::Sample => {
                self.note(time_us, EventKind::Sample, 0, 0);
                let samples = self.hosts.iter().filter_map(|host| host.sample(time_us));
                self.watermarks.extend(samples);
                if time_us.is_multiple_of(REACH_US) {
                    for host in &mut self.hosts {
                        host.reach_all(time_us, &mut self.outside);
                    }
                }
                self.look_for_a_stall(time_us);
                self.look_for_the_end_of_the_tail(time_us);
                self.step_sickness(time_us);
                self.step_slow_stop(time_us);
                self.step_placer(time_us);
                self.step_divergence(time_us);
                self.try_rebuilds(time_us);
                self.operate(time_us);
                self.spread_rot(time_us);
                self.step_subscriber(time_us);
                self.step_consumer(time_us);
                self.step_waiting_client(time_us);
                // An open call may be waiting for its table to be declared.
                if self.keeps_up && matches!(self.phase, Phase::Load | Phase::Tail | Phase::Finish) {
                    for host in &mut self.hosts {
                        host.keep_up(time_us, &mut self.outside);
                    }
                }
                if self.is_probed {
                    self.hosts
                        .iter_mut()
                        .for_each(|host| host.probe(time_us, &mut self.outside));
                }
                if time_us.is_multiple_of(DISK_SAMPLE_US) {
                    let samples = self.hosts.iter().filter_map(|host| host.sample_disk(time_us));
                    self.disks.extend(samples);
                }
                self.outside.queue.push(time_us + SAMPLE_US, Event::Sample);
            }
        }
    }

    fn on_frame(&mut self, time_us: u64, node: u16, slot: u32) {
        let packet = self.outside.packets.take(slot);
        self.note(time_us, EventKind::Frame, node.into(), xxh3_64(&packet.bytes));
        let host = &mut self.hosts[usize::from(node)];
        if !host.is_running() {
            self.outside.messages.unreceived += 1;
        } else if let Some(messages) = self.outside.open(&packet) {
            host.on_frame(time_us, &packet, messages, &mut self.outside);
        }
        self.outside.recycle(packet);
    }

    fn note(&mut self, time_us: u64, kind: EventKind, place: u32, content: u64) {
        self.trace.add(TraceEntry {
            time_us,
            kind,
            place,
            content,
        });
    }

    /// Carries out the actions of the clients.
    fn act(&mut self, now_us: u64) {
        let mut actions = std::mem::take(&mut self.actions);
        for action in actions.drain(..) {
            match action {
                Action::Send { node, request } => self.on_call(now_us, node, request),
                Action::WakeAt { client, time_us } => {
                    let client = u32::try_from(client).expect("fewer than 2^32 clients");
                    self.outside
                        .queue
                        .push(time_us.max(now_us), Event::ClientWake { client });
                }
            }
        }
        self.actions = actions;
    }
}

fn content_of_response(response: &ClientResponse) -> u64 {
    match &response.body {
        ResponseBody::Settled(settlement) => content_of(&(response.call, settlement)),
        ResponseBody::Rows { at, answer } => {
            let keys = answer.keys.iter().flatten();
            let entries = answer.ranges.iter().flatten().map(|(_, versioned)| versioned);
            let versions = keys.chain(entries).fold(0, |folded: u64, versioned| {
                content_of(&(folded, versioned.timestamp, &versioned.value))
            });
            content_of(&(response.call, at, versions))
        }
        ResponseBody::Status(status) => content_of(&(response.call, "status", status)),
        ResponseBody::Refused(why) => content_of(&(response.call, "refused", why)),
        ResponseBody::Unknown(why) => content_of(&(response.call, "unknown", why)),
    }
}
