//! The features of a seed. Each has random numbers of its own, so that a further one changes no other.

use plimsoll_workload::random::Seed;
use plimsoll_workload::{Arrivals, Distribution, WorkloadConfig, WorkloadKind};

use crate::scenario::{ClientKind, FaultsConfig, Scenario, SwarmWorld};
use crate::world::consumer::OWN_TABLE;
use crate::world::sickness::{has_room_for_sickness, make_room_for_sickness};

/// The shares of the seeds that have each of these.
const COLD: f64 = 0.3;
const LIVE_QUERIES: f64 = 0.3;
const FEED: f64 = 0.3;
const LATE_RULES: f64 = 0.6;
const UPGRADE: f64 = 0.4;
const LASTING_FAULT: f64 = 1.0 / 3.0;
const LIBRARY_CLIENT: f64 = 0.5;

/// The share that has a migration and deletions, of the seeds that [can have them](has_room_for_waiting).
const WAITING: f64 = 0.8;

/// This share of the seeds with lasting faults has no others, and an open load of this length, whose
/// latency is judged.
const OPEN_LOAD: f64 = 0.5;
const OPEN_LOAD_S: f64 = 30.0;

/// A quorum read succeeds only between writes. So in this share of the seeds with the library's
/// client, nearly all calls are reads.
const MOSTLY_READS: f64 = 0.3;
const READS_SHARE: f64 = 0.9;

/// Ticks dominate the cost of simulating groups, so their short load gets this many times the clients.
const GROUPS_CLIENTS_FACTOR: usize = 5;

/// The share of such loads that have hot keys.
const SKEW: f64 = 0.75;

/// Adds the features of `seed` to a scenario whose faults are drawn. Its clients and faults change
/// only if its `world` was drawn too.
pub(super) fn draw(scenario: &mut Scenario, world: SwarmWorld, seed: Seed) {
    let features = &mut scenario.features;
    features.drawn = false;
    features.cold |= seed.stream("swarm.cold").chance(COLD);
    features.live_queries |= seed.stream("swarm.live").chance(LIVE_QUERIES);
    features.late_rules |= seed.stream("swarm.late-rules").chance(LATE_RULES);
    features.upgrade |= seed.stream("swarm.upgrade").chance(UPGRADE) && !features.waiting;
    if seed.stream("swarm.feed").chance(FEED) {
        features.feed.get_or_insert_with(|| OWN_TABLE.to_owned());
    }
    scenario.checks.strict = true;

    let wants_lasting_fault = seed.stream("swarm.sickness").chance(LASTING_FAULT);
    if world == SwarmWorld::Drawn {
        draw_client(scenario, seed);
        if wants_lasting_fault && !scenario.faults.beyond_budget {
            make_room_for_sickness(&mut scenario.faults);
        }
        if wants_lasting_fault && can_judge_latency(scenario) && seed.stream("swarm.latency").chance(OPEN_LOAD) {
            open_the_load(scenario);
        } else if scenario.world.groups.is_some() {
            contend(&mut scenario.workload, seed);
        }
    }
    scenario.faults.lasting |= wants_lasting_fault && has_room_for_sickness(scenario);
    if world == SwarmWorld::Drawn && has_room_for_waiting(scenario) {
        scenario.features.waiting |= seed.stream("swarm.waiting").chance(WAITING);
    }
}

/// A deploy restarts every node. Beside a sick minority that takes away the majority, which would
/// excuse the very stalls and slow calls that such a seed looks for. The operator who skips a poison
/// transaction knows nothing of builds, and the one who deploys may leave a node behind, so that no
/// build has a member in every group if each has only one.
fn has_room_for_waiting(scenario: &Scenario) -> bool {
    let faults = &scenario.faults;
    let mut members = scenario.world.groups.iter().flat_map(|groups| &groups.members);
    members.all(|members| members.len() > 1)
        && scenario.obstacle_to_waiting().is_none()
        && !faults.lasting
        && !faults.beyond_budget
        && faults.poison.is_empty()
}

/// Whether some region stays healthy, and calls do not wait for each other's reservations.
fn can_judge_latency(scenario: &Scenario) -> bool {
    let is_staged = matches!(scenario.workload.kind, WorkloadKind::Cycle | WorkloadKind::Mixed);
    scenario.world.regions.len() > 1 && !is_staged && !scenario.faults.beyond_budget
}

/// Leaves the lasting faults as the only reason for a slow or failed call.
fn open_the_load(scenario: &mut Scenario) {
    scenario.faults = FaultsConfig {
        hosts_live: scenario.faults.hosts_live,
        ..FaultsConfig::default()
    };
    scenario.world.load_s = OPEN_LOAD_S;
    let workload = &mut scenario.workload;
    workload.arrivals = Arrivals::Open { rate_per_s: 2.0 };
    workload.keys = 2_000;
    workload.roaming_clients = 0;
    workload.id_age_ms_max = 0.0;
}

fn draw_client(scenario: &mut Scenario, seed: Seed) {
    if !seed.stream("swarm.client").chance(LIBRARY_CLIENT) {
        return;
    }
    scenario.world.client = ClientKind::Library;
    if seed.stream("swarm.reads").chance(MOSTLY_READS) {
        let workload = &mut scenario.workload;
        let others = workload.snapshot_reads + workload.after_reads + workload.bounded_reads;
        workload.strict_reads = workload.strict_reads.max(READS_SHARE - others);
    }
}

/// Gives groups the load of chains. Reservations form none: each takes an exchange, here often
/// between regions, and a run would end before such a load is worked off.
fn contend(workload: &mut WorkloadConfig, seed: Seed) {
    let mut random = seed.stream("swarm.skew");
    if workload.kind == WorkloadKind::Cycle {
        return;
    }
    workload.clients_per_region *= GROUPS_CLIENTS_FACTOR;
    // The checker cannot tell which of many unsure transfers a hot account has seen.
    if workload.kind != WorkloadKind::Transfer && random.chance(SKEW) {
        let (theta, think_ms) = (0.9 + 0.6 * random.unit(), 20.0 * random.unit());
        (workload.distribution, workload.arrivals) = (Distribution::Zipf { theta }, Arrivals::Closed { think_ms });
    }
}
