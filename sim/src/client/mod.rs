//! The simulated clients: closed and open loops over scripts, with deadlines, and the final reads.
//!
//! [`Fleet`] is all clients of a run, as one state machine behind [`Clients`]. The world tells it
//! of moments and answers. It returns requests, and moments at which it must be woken. It knows of
//! the cluster only what the answers say, and everything that it learns goes through the
//! [`Recorder`]. The [`Script`] decides what a call consists of; most calls are one request. Tests
//! are in `tests`.
//!
//! A *process* in the history has at most one call open. If a call's outcome stays unknown (no
//! answer before the deadline), its process is never used again. The client then goes on as a new
//! process.

mod blend;
mod calls;
mod cycle;
mod doubt;
#[cfg(test)]
mod doubt_tests;
#[cfg(test)]
pub(crate) mod fake;
mod open;
mod recorder;
mod script;
#[cfg(test)]
mod script_tests;
mod slot;
mod spanning;
mod spread;
mod staged;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use plimsoll::thunk::Registry;
use plimsoll_core::groups::Layout;
use plimsoll_workload::random::Seed;
use plimsoll_workload::registry_for;
use plimsoll_workload::{ChoiceError, WorkloadConfig, WorkloadKind, build};
use std::sync::Arc;

use crate::port::{Action, ClientResponse, Clients};
pub use doubt::Doubts;
use doubt::Ended;
pub use recorder::{CallKind, Counts, End, Latencies, Recorder, RegionMeasures};
pub use script::{Ask, Ending, Event, Next, Reply, Script, Scripts, Turn};
use slot::{Role, Slot, State};
pub(crate) use spanning::Spanning;
pub use spread::Spread;
pub(crate) use staged::{Noted, StagedScript, new_id};

/// How often the steward checks whether the load is over, in microseconds.
const STEWARD_US: u64 = 20_000;

/// About so many clients make a light load.
const LIGHT_CLIENTS: usize = 5;

/// How many attempts are made at one final read, each at another node, before it is given up.
const FINAL_ATTEMPTS_MAX: usize = 100;

/// The least time over which the starts of closed clients are spread, in microseconds.
const START_SPREAD_US: u64 = 10_000;

/// Makes the scripts of a workload, with one request for each call or with stages. `layout` has the
/// groups of their cluster.
///
/// # Errors
///
/// A parameter of the distribution is outside its range, or there are too few keys.
pub fn scripts(config: &WorkloadConfig, layout: Option<&Arc<Layout>>) -> Result<Box<dyn Scripts>, ChoiceError> {
    let mut registry = registry_for(config);
    if let Some(layout) = layout {
        layout.divide(&mut registry);
    }
    if !config.also.is_empty() {
        let mut blend = blend::Blend::default();
        for (share, part) in config.parts() {
            blend.add(share, scripts(&part, layout)?);
        }
        return Ok(Box::new(blend));
    }
    Ok(match config.kind {
        WorkloadKind::Cycle => Box::new(cycle::Cycle::new(config, registry)?),
        kind if kind.is_open() => Box::new(open::OpenScripts::new(config, registry)?),
        _ => Box::new(build(config)?),
    })
}

/// The settings of a run's clients.
#[derive(Clone, Debug, PartialEq)]
pub struct FleetSettings {
    /// The seed of all draws of the clients.
    pub seed: Seed,
    /// The nodes of each region, by their places. Clients send to nodes of their own region, and to
    /// the others while those fail. A region without a node has clients only if distances count.
    pub nodes: Vec<Vec<usize>>,
    /// How many clients a region has.
    pub clients_per_region: usize,
    /// How many further clients go from node to node.
    pub roaming_clients: usize,
    /// The places of regions that have no clients of their own.
    pub quiet_regions: Vec<usize>,
    /// How the regions differ.
    pub spread: Spread,
    /// When the clients call.
    pub pace: Pace,
    /// Which calls they make.
    pub mix: Mix,
    /// What they do about unknown outcomes.
    pub doubts: Doubts,
    /// The greatest age of an id at its submission, in microseconds.
    pub id_age_us_max: u64,
    /// How long a client waits for an answer, in microseconds.
    pub deadline_us: u64,
    /// How long a client of a closed loop waits after a refusal or an unknown outcome, in
    /// microseconds.
    pub refused_wait_us: u64,
    /// The time at which the run begins, in microseconds since the Unix epoch. It is used in
    /// transaction ids.
    pub wall_start_us: u64,
    /// Calls meant to be made before this moment are not measured.
    pub warm_up_us: u64,
    /// When the load ends.
    pub load_us: u64,
}

/// When clients call.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Pace {
    /// Each client calls again this long after the end of its last call.
    Closed {
        /// The time between, in microseconds.
        think_us: u64,
    },
    /// The calls of a region arrive by a Poisson process, and none waits for another.
    Open {
        /// Calls per second and client.
        rate_per_s: f64,
    },
}

/// The shares of calls that are reads outside transactions, each from 0 to 1. The rest are
/// transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Mix {
    /// Strict reads.
    pub strict_reads: f64,
    /// Snapshot reads.
    pub snapshot_reads: f64,
    /// Reads after what the client has seen. As long as it has seen nothing, these are snapshot
    /// reads.
    pub after_reads: f64,
    /// Reads of bounded age.
    pub bounded_reads: f64,
    /// That bound, in microseconds.
    pub bound_us: u64,
}

/// All clients of a run.
pub struct Fleet {
    settings: FleetSettings,
    scripts: Box<dyn Scripts>,
    recorder: Recorder,
    slots: Vec<Slot>,
    /// The clients of each region's open loop that have no call at present.
    free: Vec<Vec<usize>>,
    next_process: u64,
    next_call: u64,
    /// After so many retries a client resolves its transaction, which no active build may take.
    pub(crate) retries_max: usize,
    /// The thunks with which clients wrap the bare calls of their scripts, as a handle does; `None`
    /// to submit those as they are.
    pub(crate) wrapping: Option<Arc<Registry>>,
    /// Calls without an answer.
    open: usize,
    /// Requests under way whose calls are over.
    echoes: BTreeMap<u64, Ended>,
    phase: Phase,
    /// Whether only a few clients of a closed loop go on.
    is_light: bool,
}

/// The phase of the run.
enum Phase {
    Load,
    /// Nothing new is sent, and open calls end.
    Draining,
    /// The final reads: those that are still to be made, each with its attempts so far, and how
    /// many of all are not answered.
    Final {
        waiting: VecDeque<(Box<dyn Script>, usize)>,
        unanswered: usize,
    },
}

impl Fleet {
    /// Makes clients that have not begun.
    ///
    /// # Panics
    ///
    /// No region has a node, or there are no clients.
    pub fn new(settings: FleetSettings, scripts: impl Scripts + 'static) -> Self {
        let regions = settings.nodes.len();
        assert!(
            settings.nodes.iter().any(|nodes| !nodes.is_empty()),
            "there is no node to talk to"
        );
        assert!(settings.clients_per_region > 0, "there is no client");
        Self {
            recorder: Recorder::new(regions, settings.warm_up_us..settings.load_us),
            scripts: Box::new(scripts),
            slots: Vec::new(),
            free: vec![Vec::new(); regions],
            next_process: 0,
            next_call: 0,
            retries_max: usize::MAX,
            wrapping: None,
            open: 0,
            echoes: BTreeMap::new(),
            phase: Phase::Load,
            is_light: false,
            settings,
        }
    }

    /// What the clients have seen so far.
    pub fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    /// Returns what the clients saw.
    pub fn into_recorder(self) -> Recorder {
        self.recorder
    }

    /// How many final reads have no answer; `None` if they have not begun.
    pub fn final_reads_unanswered(&self) -> Option<usize> {
        match &self.phase {
            Phase::Final { unanswered, .. } => Some(*unanswered),
            Phase::Load | Phase::Draining => None,
        }
    }

    fn add(&mut self, role: Role, region: usize) -> usize {
        let place = self.slots.len();
        let process = self.new_process();
        self.slots
            .push(Slot::new(place, role, region, process, self.settings.seed));
        place
    }

    fn new_process(&mut self) -> u64 {
        self.next_process += 1;
        self.next_process - 1
    }

    /// The client has no open call. Its role decides what it does next.
    fn go_on(&mut self, now_us: u64, client: usize, actions: &mut Vec<Action>) {
        let is_load = matches!(self.phase, Phase::Load);
        match self.slots[client].role {
            Role::Steward => self.steward(now_us, client, actions),
            Role::Closed | Role::Roaming if is_load && !self.sits_out(client) => {
                self.call_next(now_us, now_us, client, actions)
            }
            Role::Arrivals { next_us } if is_load => self.arrive(now_us, next_us, client, actions),
            Role::Closed | Role::Roaming | Role::Arrivals { .. } => self.slots[client].state = State::Idle,
            Role::Pooled => {
                self.slots[client].state = State::Idle;
                self.free[self.slots[client].region].push(client);
            }
            Role::FinalReader => self.read_final(now_us, client, actions),
        }
    }

    /// A light load keeps the first clients of each region.
    fn sits_out(&self, client: usize) -> bool {
        let is_alike = |other: &&Slot| matches!(other.role, Role::Closed) && other.region == self.slots[client].region;
        let kept = LIGHT_CLIENTS.div_ceil(self.settings.nodes.len());
        self.is_light && self.slots[..client].iter().filter(is_alike).count() >= kept
    }

    /// Begins the final reads once everything else has ended.
    fn steward(&mut self, now_us: u64, client: usize, actions: &mut Vec<Action>) {
        if !matches!(self.phase, Phase::Draining) || self.open > 0 {
            self.slots[client].wait_until(now_us + STEWARD_US, actions);
            return;
        }
        self.slots[client].state = State::Idle;
        let reads = self.scripts.final_reads().into_iter();
        let waiting: VecDeque<_> = reads.map(|script| (script, 0)).collect();
        self.phase = Phase::Final {
            unanswered: waiting.len(),
            waiting,
        };
        let mut regions = self.inhabited_regions();
        regions.retain(|region| !self.settings.spread.dead.contains(region));
        for region in regions {
            let reader = self.add(Role::FinalReader, region);
            self.read_final(now_us, reader, actions);
        }
    }

    fn inhabited_regions(&self) -> Vec<usize> {
        let regions = 0..self.settings.nodes.len();
        regions
            .filter(|region| !self.settings.nodes[*region].is_empty())
            .collect()
    }

    /// Makes all arrivals that are due, each with a client of its own.
    fn arrive(&mut self, now_us: u64, mut next_us: f64, client: usize, actions: &mut Vec<Action>) {
        let region = self.slots[client].region;
        while next_us <= now_us as f64 {
            let caller = match self.free[region].pop() {
                Some(free) => free,
                None => self.add(Role::Pooled, region),
            };
            self.call_next(now_us, next_us as u64, caller, actions);
            next_us += self.gap_us(client);
        }
        let slot = &mut self.slots[client];
        slot.role = Role::Arrivals { next_us };
        slot.wait_until(next_us.ceil() as u64, actions);
    }

    /// Draws the time to the next arrival of a region's open loop.
    fn gap_us(&mut self, client: usize) -> f64 {
        let Pace::Open { rate_per_s } = self.settings.pace else {
            unreachable!("only an open loop has arrivals");
        };
        let clients = self.settings.clients_in(self.slots[client].region);
        self.slots[client].random.exponential() * 1e6 / (rate_per_s * clients as f64)
    }

    /// Makes the next of the waiting final reads.
    fn read_final(&mut self, now_us: u64, client: usize, actions: &mut Vec<Action>) {
        let Phase::Final { waiting, .. } = &mut self.phase else {
            unreachable!("final readers are made with the final reads");
        };
        match waiting.pop_front() {
            Some((script, attempts)) => self.begin_final(now_us, client, script, attempts, actions),
            None => self.slots[client].state = State::Idle,
        }
    }

    /// Queues a failed final read again, unless it was tried too often.
    fn retry_final(&mut self, script: Box<dyn Script>, attempts: usize) {
        let Phase::Final { waiting, .. } = &mut self.phase else {
            unreachable!("final readers are made with the final reads");
        };
        if attempts < FINAL_ATTEMPTS_MAX {
            waiting.push_back((script, attempts));
        }
    }
}

impl Clients for Fleet {
    fn start(&mut self, actions: &mut Vec<Action>) {
        assert!(self.slots.is_empty(), "the clients have started before");
        self.add(Role::Steward, 0);
        for region in 0..self.settings.nodes.len() {
            if self.settings.clients_in(region) == 0 {
                continue;
            }
            match self.settings.pace {
                Pace::Closed { .. } => {
                    for _ in 0..self.settings.clients_in(region) {
                        self.add(Role::Closed, region);
                    }
                }
                Pace::Open { .. } => {
                    let arrivals = self.add(Role::Arrivals { next_us: 0.0 }, region);
                    let next_us = self.gap_us(arrivals);
                    self.slots[arrivals].role = Role::Arrivals { next_us };
                }
            }
        }
        let first = self.inhabited_regions()[0];
        for _ in 0..self.settings.roaming_clients {
            self.add(Role::Roaming, first);
        }
        for slot in &mut self.slots {
            // Closed clients start at different moments, so that they do not call in step.
            let start_us = match (slot.role, self.settings.pace) {
                (Role::Arrivals { next_us }, _) => next_us.ceil() as u64,
                (Role::Closed | Role::Roaming, Pace::Closed { think_us }) => {
                    slot.random.below(think_us.max(START_SPREAD_US))
                }
                _ => 0,
            };
            slot.wait_until(start_us, actions);
        }
    }

    fn on_wake(&mut self, now_us: u64, client: usize, actions: &mut Vec<Action>) {
        if !self.slots[client].is_due(now_us) {
            return;
        }
        match &self.slots[client].state {
            State::Idle => {}
            State::Until(due_us) if *due_us > now_us => {
                let due_us = *due_us;
                self.slots[client].arm(due_us, actions);
            }
            State::Until(_) => self.go_on(now_us, client, actions),
            State::Open(open) if open.deadline_us > now_us => {
                let due_us = open.deadline_us;
                self.slots[client].arm(due_us, actions);
            }
            State::Open(_) => self.give_up(now_us, client, actions),
        }
    }

    fn on_response(&mut self, now_us: u64, client: usize, response: ClientResponse, actions: &mut Vec<Action>) {
        self.receive(now_us, client, response, actions);
    }

    fn region_of(&self, client: usize) -> Option<usize> {
        let slot = self.slots.get(client)?;
        (!self.settings.spread.nearest.is_empty()).then_some(slot.region)
    }

    fn is_idle(&self) -> bool {
        matches!(&self.phase, Phase::Final { waiting, .. } if waiting.is_empty()) && self.open == 0
    }

    fn lighten(&mut self) {
        self.is_light = true;
    }

    fn stop(&mut self) {
        if matches!(self.phase, Phase::Load) {
            self.phase = Phase::Draining;
        }
    }
}
