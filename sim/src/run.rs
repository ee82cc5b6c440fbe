//! One run from a scenario to its report: the clients, the world, the checkers.
//!
//! [`run`] takes a scenario and a seed, and returns the report with the history on which it is
//! based. Only this module and the main program read the wall clock, to report the speed of the
//! simulation. Nothing in the simulation depends on that.

mod busy;
pub(crate) mod judge;
mod latency;
mod spans;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use plimsoll::id::NodeId;
use plimsoll::thunk::Registry;
use plimsoll::time::Hlc;
use plimsoll_protocol::LogEntry;
use plimsoll_workload::check::{FinalCounters, WatermarkSample};
use plimsoll_workload::history::{History, Phase};
use plimsoll_workload::random::Seed;
use plimsoll_workload::{Arrivals, build, counter_of, registry_for};

use crate::bound::{commit_ms, limit_ms};
use crate::client::{Doubts, Fleet, FleetSettings, Mix, Pace, Scripts, Spanning, Spread, scripts};
use crate::clock::START_UNIX_MS;
use crate::report::{Report, RunFacts};
use crate::scenario::{CutConfig, Layout, Planted, Problem, Scenario};
use crate::swarm;
use crate::topology::Topology;
use crate::world::subscriber::Neighbours;
use crate::world::waiting::{self, Unit};
use crate::world::{
    Breach, Content, Crash, DiskSample, Ending, MessageCounts, NodeSummary, Pauses, Progress, Release, Run, TraceEntry,
    World,
};

/// A finished run.
#[derive(Clone, Debug)]
pub struct Finished {
    /// Its report.
    pub report: Report,
    /// What the clients saw.
    pub history: History,
    /// Epochs that more than one node tried to end.
    pub contested_epochs: u64,
    /// How many epochs were begun after the first.
    pub epoch_changes: u64,
    /// When the first node was in each of them, in virtual microseconds.
    pub epochs_us: Vec<u64>,
    /// How far each node had come, sampled from time to time.
    pub watermarks: Vec<WatermarkSample>,
    /// For each crash of a coordinator, the time from it until the next epoch had its first answer,
    /// in virtual microseconds.
    pub recoveries_us: Vec<Range<u64>>,
    /// The times in which clients waited, and nothing got an outcome.
    pub pauses: Pauses,
    /// The first rule that a node broke, of those that the world itself checks.
    pub first_breach: Option<Breach>,
    /// The crashes, in the order of time.
    pub crashes: Vec<Crash>,
    /// The faults that lasted to the end, in words, each with its start in virtual microseconds.
    pub lasting_faults: Vec<(u64, String)>,
    /// What was on each node's disk, sampled every minute.
    pub disks: Vec<DiskSample>,
    /// What each node did, by its place.
    pub nodes: Vec<NodeSummary>,
    /// What the nodes sent.
    pub messages: MessageCounts,
    /// How long the run was, in virtual microseconds.
    pub virtual_us: u64,
    /// The last events of the world, oldest first.
    pub last_events: Vec<TraceEntry>,
}

/// Runs `scenario` with `seed` and judges it. `name` is the name of the scenario for the report.
/// `on_progress` is called from time to time with how far the run has come.
///
/// # Errors
///
/// The scenario cannot be run, and nothing was run. The error lists all reasons.
pub fn run(
    name: &str,
    scenario: &Scenario,
    seed: u64,
    on_progress: &mut dyn FnMut(Progress),
) -> Result<Finished, Vec<Problem>> {
    let scenario = &swarm::draw(scenario, seed);
    let topology = scenario.check()?;
    let mut world = world(scenario, &topology, Seed(seed))?;
    let (stalls, commits) = (world.note_stalls(), world.note_commits());

    #[allow(
        clippy::disallowed_methods,
        reason = "the speed of the simulation is measured, not simulated"
    )]
    let begin = Instant::now();
    let mut virtual_us = 0;
    let mut on_progress = |progress: Progress| {
        virtual_us = progress.time_us;
        on_progress(progress);
    };
    let mut finals = Vec::new();
    let mut on_end = |node, content: &Content| finals.push((content.at, counters(node, content)));
    let (outcome, fleet) = world.run(&mut on_progress, &mut on_end);
    let wall_seconds = begin.elapsed().as_secs_f64();

    let final_reads_unanswered = fleet.final_reads_unanswered();
    let recorder = fleet.into_recorder();
    let replicated = judge::Replicated {
        finals: up_to_date(finals, &outcome.ending),
        commits: commits.take(),
    };
    let mut verdicts = judge::judge(scenario, &outcome, &recorder, final_reads_unanswered, replicated);
    judge::require_progress(&mut verdicts, scenario, &recorder, &stalls.borrow());
    if let Some(verdict) = latency::judge(scenario, &topology, &outcome.lasting_faults, &recorder.history) {
        verdicts.insert("latency", verdict);
    }
    let facts = RunFacts {
        scenario: name.to_owned(),
        seed,
        trace_hash: outcome.trace_hash,
        virtual_us,
        wall_seconds,
        events: outcome.events,
        busiest: busy::busiest(&outcome, &scenario.world),
        regions: by_region(&topology, commit_ms),
        limit_ms: BTreeMap::from_iter(by_region(&topology, limit_ms)),
        spans: spans::spans(&scenario.world, &topology, &recorder.history),
        faults: faults(scenario, &outcome),
    };
    Ok(Finished {
        contested_epochs: outcome.proposers.values().filter(|nodes| nodes.len() > 1).count() as u64,
        epoch_changes: outcome.epochs.len() as u64,
        epochs_us: outcome.epochs.iter().map(|(begun_us, _)| *begun_us).collect(),
        recoveries_us: recoveries(&outcome, &recorder.history),
        watermarks: outcome.watermarks,
        pauses: outcome.pauses,
        first_breach: outcome.breaches.into_iter().next(),
        crashes: outcome.crashes,
        lasting_faults: outcome.lasting_faults.into_values().collect(),
        nodes: outcome.nodes,
        messages: outcome.messages,
        disks: outcome.disks,
        virtual_us,
        report: Report::new(facts, &recorder, &verdicts),
        history: recorder.history,
        last_events: outcome.last_events,
    })
}

/// Runs `scenario` with `seed` to get the logs of its nodes at a step of an epoch's end. Judges
/// nothing. Returns the logs by the places of the nodes, or `None` if that step never comes, see
/// [`World::keep_logs`].
///
/// # Errors
///
/// The scenario cannot be run, and nothing was run. The error lists all reasons.
pub fn logs_at_epoch_end(
    scenario: &Scenario,
    seed: u64,
    step: u32,
) -> Result<Option<Vec<Vec<LogEntry>>>, Vec<Problem>> {
    let scenario = &swarm::draw(scenario, seed);
    let mut world = world(scenario, &scenario.check()?, Seed(seed))?;
    world.keep_logs(step);
    let (run, _) = world.run(&mut |_| {}, &mut |_, _| {});
    Ok(run.logs)
}

/// Makes the cluster of a scenario with its clients, at the first moment. The scenario must
/// already be drawn.
pub(crate) fn world(scenario: &Scenario, topology: &Topology, seed: Seed) -> Result<World<Fleet>, Vec<Problem>> {
    let groups = scenario.world.groups.as_ref().filter(|groups| !groups.spans.is_empty());
    let scripts = match groups.zip(topology.layout()) {
        Some((groups, layout)) => build(&scenario.workload)
            .map(|workload| -> Box<dyn Scripts> { Box::new(Spanning::over(workload, layout, &groups.spans)) }),
        None => scripts(&scenario.workload, topology.layout()),
    };
    let scripts = scripts.map_err(|error| {
        vec![Problem {
            line: None,
            key: "workload.distribution".to_owned(),
            message: error.to_string(),
        }]
    })?;
    let has_waiting = scenario.features.waiting;
    let registry = node_registry(scenario, topology, has_waiting.then_some(Unit::Euros));
    let mut fleet = Fleet::new(settings(scenario, topology, seed), scripts);
    let mut of_clients = (*registry).clone();
    topology.layout().inspect(|layout| layout.divide(&mut of_clients));
    fleet.wrapping = Some(Arc::new(of_clients));
    let mut world = World::new(scenario, seed, fleet, &registry)?;
    if scenario.features.live_queries {
        world.add_subscriber(seed.stream("subscriber"));
    }
    if let Some(table) = &scenario.features.feed {
        world.add_consumer(table, Default::default(), seed.stream("consumer"));
    }
    if has_waiting {
        let builds = [registry, node_registry(scenario, topology, Some(Unit::Cents))];
        world.add_waiting_client(builds.map(|build| Release::new(&[build], topology)), seed);
    }
    Ok(world)
}

/// The program of every node. With a `unit`, it includes that build of the waiting client's program.
fn node_registry(scenario: &Scenario, topology: &Topology, unit: Option<Unit>) -> Arc<Registry> {
    let mut registry = registry_for(&scenario.workload);
    registry.query::<Neighbours>().expect("its name is free");
    if let Some(unit) = unit {
        waiting::register(&mut registry, unit);
        topology.layout().inspect(|layout| layout.divide(&mut registry));
    }
    registry.seal();
    // The replicas of an embedded database change their code together, and so have no build.
    let machine = scenario.world.machine.as_ref();
    if machine.is_none_or(|machine| machine.layout != Layout::Embedded) {
        registry.set_build(unit.map_or(0, |unit| unit as u64));
    }
    Arc::new(registry)
}

/// Returns the counters of a replica. Returns `None` if a value does not have the form of a
/// counter. Then the other checks judge: the agreement of replicas, and the answers to clients.
fn counters(node: NodeId, content: &Content) -> Option<FinalCounters> {
    let values = content
        .entries
        .iter()
        .filter_map(|(key, versioned)| counter_of(key.as_bytes(), &versioned.value));
    let values = values.collect::<Result<_, _>>().ok()?;
    Some(FinalCounters { node, values })
}

/// The counters of the replicas that have come to the end, or else furthest. A node that has left
/// or was refused still runs, with the data of an earlier time.
fn up_to_date(finals: Vec<(Hlc, Option<FinalCounters>)>, ending: &Ending) -> Vec<FinalCounters> {
    let furthest = finals.iter().map(|(at, _)| *at).max().unwrap_or_default();
    let end = match ending {
        Ending::Settled { bound, .. } => furthest.min(*bound),
        Ending::OutOfTime { .. } => furthest,
    };
    let reached = finals.into_iter().filter(|(at, _)| *at >= end);
    reached.filter_map(|(_, counters)| counters).collect()
}

/// Whether a node is a member at some time: clients use only such nodes.
fn serves(scenario: &Scenario, node: usize) -> bool {
    let number = node as u32 + 1;
    let mut joins = scenario.faults.change.iter().filter_map(|change| change.joins);
    scenario.first_members().contains(&number) || joins.any(|joins| joins == number)
}

/// The settings of the clients in a scenario.
pub(crate) fn settings(scenario: &Scenario, topology: &Topology, seed: Seed) -> FleetSettings {
    let (world, workload) = (&scenario.world, &scenario.workload);
    let regions = 0..topology.regions().len();
    FleetSettings {
        seed,
        nodes: regions
            .clone()
            .map(|region| {
                topology
                    .fronts_in(region)
                    .filter(|node| serves(scenario, *node))
                    .collect()
            })
            .collect(),
        clients_per_region: workload.clients_per_region,
        roaming_clients: workload.roaming_clients,
        quiet_regions: regions
            .clone()
            .filter(|region| workload.quiet_regions.contains(&topology.regions()[*region]))
            .collect(),
        spread: Spread::of(scenario, topology),
        pace: match workload.arrivals {
            Arrivals::Closed { think_ms } => Pace::Closed {
                think_us: micros(think_ms),
            },
            Arrivals::Open { rate_per_s } => Pace::Open { rate_per_s },
        },
        mix: Mix {
            strict_reads: workload.strict_reads,
            snapshot_reads: workload.snapshot_reads,
            after_reads: workload.after_reads,
            bounded_reads: workload.bounded_reads,
            bound_us: micros(workload.bounded_age_ms),
        },
        doubts: Doubts {
            retry: workload.retry,
            resolve: workload.resolve,
            status: workload.status,
            double_submit: workload.double_submit,
            is_id_renewed: scenario.faults.planted == Some(Planted::HedgeNewId),
        },
        id_age_us_max: micros(workload.id_age_ms_max),
        deadline_us: micros(workload.deadline_ms).max(1),
        refused_wait_us: micros(workload.retry_wait_ms).max(1),
        wall_start_us: START_UNIX_MS * 1_000,
        warm_up_us: micros(world.warm_up_s * 1e3),
        load_us: micros(world.load_s * 1e3),
    }
}

/// Converts milliseconds to microseconds. The number must be finite and not negative, which
/// validation checks.
fn micros(millis: f64) -> u64 {
    (millis * 1e3).round() as u64
}

/// Each region with the latency of its slowest node. A region without a node has that of the nearest
/// one with nodes, and the way there.
fn by_region(topology: &Topology, commit_ms: fn(&Topology, usize) -> f64) -> Vec<(String, f64)> {
    let regions = topology.regions().iter().enumerate();
    let bound = |region| {
        let mut nearest = topology.nearest_regions(region).into_iter();
        let asked = nearest
            .find(|asked| topology.fronts_in(*asked).next().is_some())
            .unwrap_or(region);
        let commits_ms = topology.fronts_in(asked).map(|node| commit_ms(topology, node));
        commits_ms.fold(0.0, f64::max) + topology.distance_ms(region, asked)
    };
    regions.map(|(region, name)| (name.clone(), bound(region))).collect()
}

/// The faults that really happened, by kind.
pub(crate) fn faults(scenario: &Scenario, run: &Run) -> BTreeMap<String, u64> {
    let counts = &run.network;
    let mut kinds = run.faults.clone();
    kinds.extend([
        ("loss", counts.lost),
        ("duplicate", counts.duplicated),
        ("reorder", counts.held_back),
        ("overtaking", counts.overtaking),
        ("late", counts.late),
        ("slow-link", counts.slow),
    ]);
    for (cut, frames) in scenario.faults.cut.iter().zip(&run.cut_frames) {
        *kinds.entry(kind_of(cut, scenario)).or_default() += frames;
    }
    let happened = kinds.into_iter().filter(|(_, times)| *times > 0);
    happened.map(|(kind, times)| (kind.to_owned(), times)).collect()
}

/// The kind of a cut: in one direction, between two places that both reach others, or one of
/// several that separate the nodes.
fn kind_of(cut: &CutConfig, scenario: &Scenario) -> &'static str {
    let is_at_once = |other: &&CutConfig| (other.from_s, other.until_s) == (cut.from_s, cut.until_s);
    match cut.both {
        false => "cut-one-way",
        true if scenario.faults.cut.iter().filter(is_at_once).count() == 1 => "cut-non-transitive",
        true => "cut-symmetric",
    }
}

/// For each crash of a coordinator, the time until the next epoch had its first answer, in
/// microseconds. The answer must be to a transaction that was submitted after the crash, and that
/// has its place in that epoch or a later one. If there was no such answer, the crash is left out.
fn recoveries(run: &Run, history: &History) -> Vec<Range<u64>> {
    let mut open = BTreeMap::new();
    let mut committed = Vec::new();
    for entry in &history.entries {
        match entry.phase {
            Phase::Invoke => {
                open.insert(entry.process, entry.time_us);
            }
            Phase::Ok if entry.id.is_some() => {
                let submitted_us = open.remove(&entry.process);
                let answered = submitted_us.zip(entry.timestamp);
                committed.extend(answered.map(|(submitted_us, at)| (submitted_us, at.hlc, entry.time_us)));
            }
            Phase::Ok | Phase::Fail | Phase::Info => {
                open.remove(&entry.process);
            }
        }
    }
    let first_after = |lost_us: &u64| {
        let (_, start) = run.epochs.iter().find(|(begun_us, _)| begun_us > lost_us)?;
        let after = committed
            .iter()
            .filter(|(submitted_us, hlc, _)| submitted_us > lost_us && hlc > start);
        Some(*lost_us..after.map(|(_, _, answered_us)| *answered_us).min()?)
    };
    let lost = run.crashes.iter().filter(|crash| crash.is_coordinator);
    lost.filter_map(|crash| first_after(&crash.time_us)).collect()
}

#[cfg(test)]
mod tests {
    use plimsoll_core::thunk::build::Active;

    use super::*;
    use crate::bundled;

    #[test]
    fn calls_have_terms_and_name_a_build() {
        let settings = ["world.load_s=1".to_owned(), "world.warm_up_s=0".to_owned()];
        let scenario = bundled::load("list-append", &settings).unwrap();
        let mut world = world(&scenario, &scenario.check().unwrap(), Seed(10)).unwrap();
        let noted = world.note_jobs();
        let (_, fleet) = world.run(&mut |_| {}, &mut |_, _| {});
        let marked = Vec::from_iter(noted.take().into_values().filter(|one| one.header.build.is_some()));
        let calls = marked.iter().filter(|one| one.call.terms().is_some());
        let committed = fleet.recorder().counts.committed as usize;
        assert!(calls.count() >= committed && committed > 0, "{committed}");
        assert!(marked.iter().any(|one| one.footprint.may_write(&Active::key())));
    }
}
