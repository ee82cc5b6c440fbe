//! The faults of a machine: its node crashes and restarts, is paused, is slow, has a wrong clock,
//! or is asked for a change.

use std::sync::Arc;

use plimsoll::id::{Epoch, GenesisId, GroupId, NodeId, StorageId};
use plimsoll::thunk::Registry;
use plimsoll_core::groups::Layout;
use plimsoll_core::time::{Hlc, Monotonic, Timestamp};
use plimsoll_core::transaction::Record;
use plimsoll_core::transaction::{ThunkId, Transaction};
use plimsoll_engine::engine::{Budget, Call, Engine, Gate, Input};
use plimsoll_protocol::config::{Membership, NodeConfig};
use plimsoll_protocol::host::Restart;
use plimsoll_protocol::node::Counters;
use plimsoll_protocol::{Change, LogEntry};

use super::super::caller::Caller;
use super::super::crash::Crash;
use super::super::event::content_of;
use super::super::faults::{Replacement, Trigger};
use super::super::journal::Results;
use super::super::outcome::Rule;
use super::super::outside::Outside;
use super::super::storage::{Found, POLICY, Trouble};
use super::log::records;
use super::replicas::Trail;
use super::{Host, Running};
use crate::cost::Cpu;
use crate::scenario::SlowPart;

/// When a node is started again after its disk has stopped it, in microseconds.
pub(super) const RESTART_US: u64 = 1_000_000;

impl Host {
    /// The node stops. What it held in memory is gone, and so is what its disk has not synced.
    /// Syncs and evaluations in transit to it no longer count. Returns whether it stopped: `false`
    /// if none runs.
    pub(in crate::world) fn crash(&mut self, time_us: u64, outside: &mut Outside) -> bool {
        let syncing = self.disk.syncing();
        let Some(running) = self.stop(time_us, outside) else {
            return false;
        };
        running.leave(syncing, &mut self.storage);
        true
    }

    /// Ends the node. Returns what was left of it, or `None` if none runs.
    pub(super) fn stop(&mut self, time_us: u64, outside: &mut Outside) -> Option<Running> {
        self.counted = self.counters();
        let running = self.running.take()?;
        self.armed = None;
        self.unanswered_since_us = None;
        self.paused_until_us = 0;
        self.protocol.crash(time_us);
        self.executor.crash(time_us);
        if let Some(machines) = &mut outside.machines {
            machines.kill(self.machine);
        }
        let crash = self.crash_of(&running, time_us, outside);
        outside.crashes.push(crash);
        if !self.has_lost_disk {
            outside.watcher.on_crash(self.id);
        }
        self.disk.crash();
        if !self.is_twice {
            outside.tell_gone(time_us, self.place);
        }
        self.incarnation += 1;
        Some(running)
    }

    /// What the node has written, or will write, and is not durable.
    fn unsynced<'a>(&'a self, running: &'a Running) -> impl Iterator<Item = &'a LogEntry> {
        self.storage.pending().chain(running.unwritten())
    }

    /// The state of the node at its crash.
    fn crash_of(&self, running: &Running, time_us: u64, outside: &Outside) -> Crash {
        let (evaluated, flushed) = (running.engine.node().evaluated(), self.storage.flushed(GroupId::ROOT));
        let (own, others): (Vec<_>, Vec<_>) = records(self.storage.logged())
            .chain(records(self.unsynced(running)))
            .filter(|(_, _, record)| record.hlc > evaluated)
            .partition(|(_, coordinator, _)| *coordinator == self.id);
        let is_synced =
            |(_, _, record): &&(_, NodeId, &Record)| outside.durability.is_on(self.place, record.transaction.id);
        let forgotten = self.trails.iter().flat_map(|(group, trail)| {
            trail
                .evaluated
                .iter()
                .filter(|one| one.timestamp.hlc > self.storage.flushed(*group))
        });
        Crash {
            time_us,
            node: self.id,
            is_coordinator: running.engine.node().membership().is_coordinator(self.id),
            calls_open: running.engine.calls_open(),
            records_unsynced: records(self.unsynced(running)).count(),
            records_unevaluated: others.iter().filter(is_synced).count(),
            holders: own
                .iter()
                .map(|(_, _, record)| outside.durability.holders(record.transaction.id))
                .collect(),
            evaluated,
            flushed,
            forgotten: forgotten.map(|one| one.id).collect(),
            others_evaluated: Vec::new(),
        }
    }

    /// Lets the node crash at that moment.
    pub(in crate::world) fn arm(&mut self, trigger: Trigger, restart_after_us: Option<u64>) {
        if self.running.is_some() {
            self.armed = Some((trigger, restart_after_us));
        }
    }

    /// Whether a crash waits for its moment.
    pub(in crate::world) fn is_armed(&self) -> bool {
        self.armed.is_some()
    }

    /// Something has happened for which a crash may wait. Returns whether the node has crashed
    /// because of it.
    pub(super) fn trip(&mut self, time_us: u64, what: fn(&mut Trigger) -> bool, outside: &mut Outside) -> bool {
        let Some((trigger, restart_after_us)) = self.armed.as_mut() else {
            return false;
        };
        let (is_due, name, restart_after_us) = (what(trigger), trigger.name(), *restart_after_us);
        let is_tripped = is_due && self.crash(time_us, outside);
        if is_tripped {
            *outside.faults.entry(name).or_default() += 1;
            outside.fallen.push((self.machine, restart_after_us));
        }
        is_tripped
    }

    /// Keeps a copy of what is durable on the disk.
    pub(in crate::world) fn keep_copy(&mut self) {
        self.storage.keep_copy();
    }

    /// Copies the disk for another machine, unless a node runs on it.
    pub(in crate::world) fn copy_disk(&mut self) {
        if self.running.is_none() && !self.has_lost_disk {
            self.copied = Some(self.storage.twin());
        }
    }

    /// Returns the other machine with the copy, on which nothing runs yet; `None` while no node
    /// runs here.
    pub(in crate::world) fn twin(&mut self, machine: usize) -> Option<Self> {
        if self.running.is_none() || self.has_lost_disk {
            return None;
        }
        let storage = self.copied.take()?;
        self.is_twice = true;
        Some(Self {
            place: self.place,
            machine,
            id: self.id,
            clock: self.clock.clone(),
            protocol: Cpu::default(),
            executor: Cpu::default(),
            disk: self.disk.clone(),
            incarnation: 0,
            running: None,
            storage,
            copied: None,
            has_lost_disk: true,
            has_copy: true,
            is_twice: true,
            config: self.config.clone(),
            genesis: self.genesis.clone(),
            trails: self.trails.clone(),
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
        })
    }

    /// Replaces the disk. Returns whether it did: not while a node runs on it.
    pub(in crate::world) fn lose_disk(&mut self, by: Replacement, outside: &mut Outside) -> bool {
        if self.running.is_some() {
            return false;
        }
        if by == Replacement::Anew {
            self.config.genesis = GenesisId::new(content_of(&self.config.storage).into());
            self.genesis = Membership::new(Epoch::FIRST, [self.id], [self.id]).expect("one member, once");
        }
        if by == Replacement::Copy {
            let Some(storage) = self.storage.bring_back() else {
                return false;
            };
            self.config.storage = storage;
        } else {
            self.trails.clear();
            self.config.storage = StorageId::new(content_of(&self.config.storage).into());
            self.storage.replace(self.config.storage);
        }
        self.on_disk_lost(by, outside);
        true
    }

    /// Notes that the node has lost writes which it had reported durable.
    fn on_disk_lost(&mut self, by: Replacement, outside: &mut Outside) {
        self.has_lost_disk = true;
        outside.watcher.on_gone(self.id);
        if by == Replacement::Copy {
            self.has_copy = true;
            outside.watcher.on_copied(self.id);
        }
    }

    /// Pauses the process until then. Returns whether there is one.
    pub(in crate::world) fn pause(&mut self, until_us: u64, outside: &mut Outside) -> bool {
        if let Some(machines) = &mut outside.machines {
            machines.pause(self.machine, until_us);
        }
        self.protocol.pause(until_us);
        self.executor.pause(until_us);
        self.paused_until_us = self.paused_until_us.max(until_us);
        self.running.is_some()
    }

    /// Whether a process runs and is not paused.
    pub(in crate::world) fn is_up(&self, time_us: u64) -> bool {
        self.running.is_some() && self.paused_until_us <= time_us
    }

    /// From now on a part of the machine takes this many times as long.
    pub(in crate::world) fn slow(&mut self, part: SlowPart, factor: f64, outside: &mut Outside) {
        if let Some(machines) = &mut outside.machines
            && machines.slow(self.machine, part, factor)
        {
            return;
        }
        match part {
            SlowPart::Disk => self.disk.slow(factor),
            SlowPart::Cpu | SlowPart::Quota => {
                self.protocol.slow(factor);
                self.executor.slow(factor);
            }
            SlowPart::Thunk => self.thunk_factor = factor,
            SlowPart::Link => {}
        }
    }

    /// Sets the wall clock. Returns how far it is off now, in nanoseconds.
    pub(in crate::world) fn set_clock(&mut self, time_us: u64, by_ns: i64) -> i64 {
        self.clock.set(by_ns);
        self.clock.offset_ns_at(time_us)
    }

    /// Asks the node for a change of the members. Returns whether a node runs that can be asked.
    pub(in crate::world) fn change(&mut self, time_us: u64, change: Change, outside: &mut Outside) -> bool {
        let Some(running) = &mut self.running else {
            return false;
        };
        running.changes += 1;
        let change = match running.engine.host() {
            Some(host) => among_groups(change, host.layout()),
            None => change,
        };
        let caller = match change {
            Change::Place(_) => Caller::Placement,
            Change::Move { .. } => Caller::Move,
            _ => Caller::Change,
        };
        let call = Input::Call(caller, Call::Change(change));
        self.step(time_us, outside.prices.call, call, outside);
        true
    }

    /// Asks the node to add a rule to the map of the groups.
    pub(in crate::world) fn add_rule(&mut self, time_us: u64, rule: plimsoll::groups::Rule, outside: &mut Outside) {
        if let Some(running) = &mut self.running {
            running.changes += 1;
            let call = Input::Call(Caller::Rule, Call::Place(vec![rule]));
            self.step(time_us, outside.prices.call, call, outside);
        }
    }

    /// The node has these thunks at its next start.
    pub(in crate::world) fn install(&mut self, registry: Arc<Registry>) {
        self.storage.install(registry);
        self.has_new_code = true;
    }

    /// Keeps the node from declaring the level of this release, before its first step.
    pub(in crate::world) fn withhold_level(&mut self) {
        self.withholds_level = true;
    }

    /// Ends that. The process goes on, so that an upgrade takes nothing from the budget of faults.
    pub(in crate::world) fn upgrade(&mut self, time_us: u64, outside: &mut Outside) {
        self.withholds_level = false;
        if let Some(registry) = self.withheld.take()
            && self.running.is_some()
        {
            self.step(time_us, 0, Input::Load(registry), outside);
        }
    }

    /// Gives the node other code, before its first step.
    pub(in crate::world) fn begin_with(&mut self, registry: Arc<Registry>) {
        self.storage.install(registry);
        self.begin_again();
    }

    /// A record that the node has yet to evaluate.
    pub(in crate::world) fn record_at(&self, at: Timestamp) -> Option<&Transaction> {
        self.engine()
            .flat_map(Engine::nodes)
            .find_map(|(_, node)| node.transaction_at(at))
    }

    /// Whether its node has this thunk, or will have it at its next start.
    pub(in crate::world) fn has_thunk(&self, thunk: &ThunkId) -> bool {
        self.engine().any(|engine| engine.registry().contains(thunk)) || self.storage.registry().contains(thunk)
    }

    pub(in crate::world) fn has_new_code(&self) -> bool {
        self.has_new_code
    }

    /// The results in its journal.
    pub(in crate::world) fn results(&self) -> Results {
        self.storage.unsynced().results()
    }

    /// Whether its last crash has left the journal, if only some crashes do.
    pub(in crate::world) fn keeps_journal(&self) -> bool {
        content_of(&(self.config.seed, self.incarnation)).is_multiple_of(2)
    }

    /// Loses the journal, unless a node runs.
    pub(in crate::world) fn lose_journal(&mut self) {
        if self.running.is_none() {
            self.storage.unsynced().lose_journal();
        }
    }

    /// Gives the cluster another genesis, before the node's first step.
    pub(in crate::world) fn begin_as(&mut self, genesis: GenesisId) {
        self.config.genesis = genesis;
        self.begin_again();
    }

    /// Gives the node a memory budget, and lets its disk tell its space, before its first step.
    pub(in crate::world) fn limit(&mut self, budget: Budget) {
        self.storage.limit(budget);
        self.begin_again();
    }

    /// The same for a node that reads every block from its disk.
    pub(in crate::world) fn cache_nothing(&mut self, retains: bool) {
        self.storage.cache_nothing(retains);
        self.begin_again();
    }

    fn begin_again(&mut self) {
        if self.running.take().is_some() {
            self.open_first();
        }
    }

    /// Prepares the first node of a disk that is empty, or has only the versions of a rebuild.
    pub(super) fn open_first(&mut self) {
        let Ok(Found { stores, recovered, .. }) = self.storage.open(Vec::new()) else {
            unreachable!("the disk is new and sound")
        };
        let flushed = stores.flushed();
        let restart = (recovered.highest_covered() > Hlc::ZERO).then_some(Restart {
            recovered: &recovered,
            flushed: &flushed,
            now: Monotonic(0),
        });
        let (shape, gate) = (
            self.storage.shape(&self.genesis),
            Gate::new(self.config.profile.submissions_max),
        );
        let engine = Engine::new(self.config.clone(), shape, restart, POLICY, Arc::clone(&gate));
        self.running = Some(Running::new(engine, gate, stores));
    }

    /// Ends a resignation if one of the node's groups is seconds behind the others.
    pub(in crate::world) fn stop_if_behind(&mut self, time_us: u64, outside: &mut Outside) {
        let furthest = self.bounds().map(|(_, bound)| bound).max();
        if self.evaluated() < furthest.map(|bound| bound.minus(std::time::Duration::from_secs(2))) {
            self.trip(time_us, |trigger| *trigger == Trigger::Resigned, outside);
        }
    }

    /// Asks the node to resign.
    pub(in crate::world) fn resign(&mut self, time_us: u64, outside: &mut Outside) {
        self.step(time_us, 0, Input::Call(Caller::Resign, Call::Resign), outside);
    }

    /// Starts the node again with what a crash has left. Returns whether it did: not if one runs.
    pub(in crate::world) fn restart(&mut self, time_us: u64, inherited: Results, outside: &mut Outside) -> bool {
        if self.running.is_some() {
            return false;
        }
        self.protocol.begin(time_us);
        let found = match self.storage.open(inherited) {
            Ok(found) => found,
            Err(trouble) => {
                self.on_trouble(trouble, outside);
                return false;
            }
        };
        let Found {
            stores,
            recovered,
            unsaid,
            installed,
            covered,
            are_versions_lost,
            is_older,
        } = found;
        if is_older {
            self.on_disk_lost(Replacement::Copy, outside);
            *outside.faults.entry("disk-last-sync-lost").or_default() += 1;
        }
        let flushed = stores.flushed();
        let now = self.clock.now(time_us).monotonic;
        // Each process draws a new seed, which tells it from others with the same disk.
        let config = NodeConfig {
            seed: content_of(&(self.config.seed, self.incarnation, self.machine as u64)),
            ..self.config.clone()
        };
        let (shape, gate) = (
            self.storage.shape(&self.genesis),
            Gate::new(config.profile.submissions_max),
        );
        let restart = Restart {
            recovered: &recovered,
            flushed: &flushed,
            now,
        };
        let engine = Engine::new(config, shape, Some(restart), POLICY, Arc::clone(&gate));
        self.trails.retain(|group, _| flushed.contains_key(group));
        self.trails
            .iter_mut()
            .for_each(|(group, trail)| trail.cut(flushed[group]));
        self.trails.extend(
            installed
                .iter()
                .map(|(group, bound)| (*group, Trail::from_snapshot(*bound))),
        );
        self.tell_durable(&unsaid, outside);
        if !self.has_lost_disk {
            if are_versions_lost {
                outside.watcher.on_versions_lost(self.id);
            }
            for (group, node) in engine.nodes() {
                outside.watcher.in_group(group, |watcher| watcher.on_restart(node));
            }
            for (group, bound) in installed.into_iter().chain(covered) {
                outside
                    .watcher
                    .in_group(group, |watcher| watcher.on_snapshot(self.id, bound));
            }
        }
        (self.has_new_code, self.has_ended_itself) = (false, false);
        self.running = Some(Running::new(engine, gate, stores));
        self.start(time_us, outside);
        true
    }

    /// The node does not start with its disk.
    fn on_trouble(&mut self, trouble: Trouble, outside: &mut Outside) {
        match trouble {
            // The node is started again later.
            Trouble::Passing => outside.fallen.push((self.machine, Some(RESTART_US))),
            Trouble::Damaged => {
                self.has_lost_disk = true;
                *outside.faults.entry("disk-beyond-repair").or_default() += 1;
            }
            Trouble::Broken(what) => self.breach(Rule::Storage, what),
        }
    }
}

/// What a scenario's change means with groups: nodes are dealt to the zones by their numbers, and
/// one that is a member already takes over the first group of the other.
fn among_groups(change: Change, layout: &Layout) -> Change {
    match (change, layout.seating()) {
        (Change::Join(joins), Some(seating)) => Change::JoinZone {
            joins,
            zone: (joins.number() - 1) % seating.zone_count() + 1,
        },
        (Change::Replace { leaves, joins }, _) if layout.fronts().contains(&joins) => Change::Move {
            group: layout.held_by(leaves).iter().next().unwrap_or(GroupId::new(1)),
            to: vec![joins],
        },
        (change, _) => change,
    }
}
