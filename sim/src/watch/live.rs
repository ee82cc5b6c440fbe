//! The world that is being watched, and the picture of it that the page draws.

use std::collections::BTreeMap;

use plimsoll_workload::history::Phase;
use plimsoll_workload::random::Seed;
use serde_json::{Value, json};

use crate::client::Fleet;
use crate::cost::us;
use crate::run::world;
use crate::scenario::{Problem, Scenario};
use crate::topology::Topology;
use crate::world::tape::position_ms;
use crate::world::{EventKind, Glance, Observed, TraceEntry};

/// How long a record stays in the picture, in microseconds.
const RECORDS_US: u64 = 3_000_000;

/// The most records, and the most frames, in a picture. Of more, the newest records and the most
/// notable frames are shown.
const SHOWN_MAX: usize = 4_000;

/// After this many events an advance ends early, so that the page still answers to clicks.
const ADVANCE_EVENTS_MAX: u64 = 30_000;

/// Into how many bars the time line divides the load.
const BARS: u64 = 200;

pub(super) struct Live {
    pub(super) world: Observed<Fleet>,
    pub(super) topology: Topology,
    /// How many entries of the history are counted in `bars`.
    counted: usize,
    /// When each process invoked its open operation.
    invoked_us: BTreeMap<u64, u64>,
    bar_us: u64,
    /// For each piece of the time: the commits, and the longest that one took, in microseconds.
    bars: Vec<(u64, u64)>,
}

impl Live {
    pub(super) fn new(scenario: &Scenario, seed: u64) -> Result<Self, Vec<Problem>> {
        let topology = scenario.check()?;
        Ok(Self {
            world: Observed::begin(world(scenario, &topology, Seed(seed))?, 0..u64::MAX),
            topology,
            counted: 0,
            invoked_us: BTreeMap::new(),
            bar_us: (us(scenario.world.load_s * 1e3) / BARS).max(10_000),
            bars: Vec::new(),
        })
    }

    pub(super) fn run_until(&mut self, until_us: u64) {
        self.world.tape().window.start = until_us.saturating_sub(RECORDS_US);
        self.world.run_until(until_us);
    }

    pub(super) fn advance(&mut self, by_us: u64) {
        let until_us = self.world.now_us().saturating_add(by_us);
        let events_max = self.world.events() + ADVANCE_EVENTS_MAX;
        while !self.world.is_over() && self.world.now_us() < until_us && self.world.events() < events_max {
            self.run_until(until_us.min(self.world.now_us() + 5_000));
        }
    }

    /// Goes on to the next moment at which something happens, and tells that.
    pub(super) fn step(&mut self) -> Vec<String> {
        let events = self.world.step();
        events.into_iter().map(|event| self.tell(event)).collect()
    }

    fn tell(&mut self, event: TraceEntry) -> String {
        let node = self.topology.id_of(event.place as usize);
        match event.kind {
            EventKind::Frame => {
                let mut flights = self.world.tape().flights.iter().filter(|flight| !flight.is_lost);
                let found = flights.find(|flight| (flight.to, flight.due_us) == (event.place as usize, event.time_us));
                let from = found.map_or_else(String::new, |flight| {
                    format!(" from {}", self.topology.id_of(flight.from))
                });
                format!("a frame{from} arrives at {node}")
            }
            EventKind::Wake => format!("a timer wakes {node}"),
            EventKind::Synced => format!("{node} has synced its log"),
            EventKind::Worked | EventKind::Freed => format!("the executor of {node} has finished a task"),
            EventKind::Flushed => format!("{node} has flushed its versions"),
            EventKind::Gone => format!("{node} hears that a process has ended"),
            EventKind::Request => format!("a call arrives at {node}"),
            EventKind::Response => format!("client {} gets an answer", event.place),
            EventKind::ClientWake => format!("a timer wakes client {}", event.place),
            EventKind::Fault => "a fault begins or ends".to_owned(),
            EventKind::Sample => "the checkers note the watermarks".to_owned(),
        }
    }

    pub(super) fn picture(&mut self) -> Value {
        self.count_commits();
        let (now_us, epochs_us) = (self.world.now_us(), self.world.epochs_us());
        let glances = self.world.glances().into_iter().enumerate();
        let nodes: Value = glances.map(|(node, glance)| self.node(node, glance)).collect();
        let tape = self.world.tape();
        tape.keep_present(now_us);
        let mut flights: Vec<_> = tape.flights.iter().filter(|flight| flight.sent_us <= now_us).collect();
        flights.sort_by_key(|flight| flight.cargo);
        let records = tape.records.keys().rev().take(SHOWN_MAX);
        let records: Vec<_> = records
            .map(|at| (self.topology.node_of(at.node), position_ms(at.hlc)))
            .collect();
        json!({
            "now_us": now_us,
            "nodes": nodes,
            "flights": flights[flights.len().saturating_sub(SHOWN_MAX)..],
            "flights_all": flights.len(),
            "records": records,
            "epochs_us": epochs_us,
            "bar_us": self.bar_us,
            "bars": self.bars,
        })
    }

    fn node(&self, node: usize, glance: Option<Glance>) -> Value {
        let topology = &self.topology;
        let delays = (0..topology.node_count()).map(|other| topology.one_way_ms(node, other));
        json!({
            "region": topology.regions()[topology.region_of(node)],
            "farthest_ms": delays.fold(0.0, f64::max),
            "waits_for": glance.as_ref().and_then(Glance::waits_for),
            "glance": glance,
        })
    }

    fn count_commits(&mut self) {
        let entries = &self.world.clients().recorder().history.entries;
        for entry in &entries[self.counted..] {
            if entry.phase == Phase::Invoke {
                self.invoked_us.insert(entry.process, entry.time_us);
            } else if let Some(invoked_us) = self.invoked_us.remove(&entry.process)
                && entry.phase == Phase::Ok
                && entry.id.is_some()
            {
                let bar = (entry.time_us / self.bar_us) as usize;
                self.bars.resize(self.bars.len().max(bar + 1), (0, 0));
                let (commits, longest_us) = self.bars[bar];
                self.bars[bar] = (commits + 1, longest_us.max(entry.time_us - invoked_us));
            }
        }
        self.counted = entries.len();
    }
}
