//! How a scenario is run. The types of a scenario are released and cannot grow, so these settings
//! travel beside it.

use plimsoll::thunk::Registry;
use plimsoll_engine::internal::builds::set_build;
use plimsoll_workload::random::Seed;
use plimsoll_workload::{Arrivals, Distribution, FurtherWorkload, WorkloadConfig, WorkloadKind, registry_for};

use crate::scenario::{ClientKind, Layout, Scenario, SwarmWorld};
use crate::world::sickness::make_room_for_sickness;
use crate::world::subscriber::Neighbours;
use crate::{bundled, swarm};

/// One seed in this many runs old records, where features are drawn.
const OLD_RECORDS_EVERY: u64 = 10;

/// The share of the seeds with live queries, and that with the library's client.
const LIVE_QUERIES: f64 = 0.3;
const LIBRARY_CLIENT: f64 = 0.5;

/// A quorum read succeeds only between writes. So in this share of the seeds with the library's
/// client, nearly all calls are reads.
const MOSTLY_READS: f64 = 0.3;
const READS_SHARE: f64 = 0.9;

/// Ticks dominate the cost of simulating groups, so their short load gets this many times the clients.
const GROUPS_CLIENTS_FACTOR: usize = 5;

/// The share of such loads that have hot keys.
const SKEW: f64 = 0.75;

/// How a scenario is run. The default is what [`run`](super::run) does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Whether a stall, unanswered final reads and a run without work are failures.
    pub fails_on_stall: bool,
    /// Which features of the product the run uses.
    pub features: Features,
}

/// Which features of the product a run uses, beyond those that its scenario names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Features {
    /// Calls are wrapped, stamped and marked with a build, as in a new cluster.
    #[default]
    Current,
    /// The seed draws old records, live queries, hot keys, late rules, the kind of client and a fault
    /// that lasts. Progress is judged for each group and node.
    Drawn,
    /// Old records and no build, for seeds that tests have pinned for the trace that they give.
    Pinned,
}

impl Options {
    /// The options of the command line for the scenario that was loaded under `name`.
    pub fn of(name: &str, scenario: &Scenario) -> Self {
        let is_bundled = bundled::is_bare_name(name);
        Self {
            fails_on_stall: is_bundled,
            features: match is_bundled && scenario.swarm.is_some() {
                true => Features::Drawn,
                false => Features::Current,
            },
        }
    }

    /// The command line's flags that give a scenario file these options, each after a space.
    pub fn flags(self) -> String {
        let flags = [
            (self.fails_on_stall, " --fail-on-stall"),
            (self.features == Features::Drawn, " --draw-features"),
        ];
        flags
            .into_iter()
            .filter_map(|(is_set, flag)| is_set.then_some(flag))
            .collect()
    }

    /// [`swarm::draw`], and those drawn features that a scenario can express.
    pub fn draw(self, scenario: &Scenario, seed: u64) -> Scenario {
        let mut drawn = swarm::draw(scenario, seed);
        let draws_world = scenario
            .swarm
            .as_ref()
            .is_some_and(|swarm| swarm.world == SwarmWorld::Drawn);
        if self.features == Features::Drawn && draws_world {
            if Seed(seed).stream("swarm.client").chance(LIBRARY_CLIENT) {
                drawn.world.client = ClientKind::Library;
                if Seed(seed).stream("swarm.reads").chance(MOSTLY_READS) {
                    let workload = &mut drawn.workload;
                    let others = workload.snapshot_reads + workload.after_reads + workload.bounded_reads;
                    workload.strict_reads = workload.strict_reads.max(READS_SHARE - others);
                }
            }
            if self.features.has_sickness(Seed(seed)) && !drawn.faults.beyond_budget {
                make_room_for_sickness(&mut drawn.faults);
            }
            if drawn.world.groups.is_some() && !self.features.has_old_records(Seed(seed)) {
                contend(&mut drawn.workload, Seed(seed));
            }
        }
        drawn
    }
}

/// Gives groups the load of chains. Old records and reservations form none: each takes an exchange,
/// here often between regions, and a run would end before such a load is worked off.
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

impl Features {
    /// Whether nodes have no build, and workloads without open transactions submit the bare records
    /// of 0.1.0.
    pub(super) fn has_old_records(self, seed: Seed) -> bool {
        match self {
            Self::Current => false,
            Self::Drawn => seed.0.is_multiple_of(OLD_RECORDS_EVERY),
            Self::Pinned => true,
        }
    }

    /// Whether the data is larger than the memory.
    pub(super) fn is_cold(self, seed: Seed) -> bool {
        self == Self::Drawn && seed.stream("swarm.cold").chance(0.3)
    }

    /// Whether one node gets a fault that lasts.
    pub(super) fn has_sickness(self, seed: Seed) -> bool {
        self == Self::Drawn && seed.stream("swarm.sickness").chance(1.0 / 3.0)
    }

    pub(super) fn has_late_rules(self, seed: Seed) -> bool {
        self == Self::Drawn && !self.has_old_records(seed) && seed.stream("swarm.late-rules").chance(0.6)
    }

    pub(super) fn has_feed(self, seed: Seed) -> bool {
        self == Self::Drawn && !self.has_old_records(seed) && seed.stream("swarm.feed").chance(0.3)
    }

    pub(super) fn has_live_queries(self, seed: Seed) -> bool {
        self == Self::Drawn && seed.stream("swarm.live").chance(LIVE_QUERIES)
    }
}

/// The thunks of a workload, with the wrapper unless the records are old.
pub(crate) fn workload_registry(workload: &WorkloadConfig, has_old_records: bool) -> Registry {
    let mut workload = workload.clone();
    // `registry_for` keeps the wrapper only if a part of the workload is open.
    workload.also.extend((!has_old_records).then_some(FurtherWorkload {
        kind: WorkloadKind::Queue,
        share: 0.0,
        keys: None,
        distribution: None,
    }));
    registry_for(&workload)
}

/// The program of every node.
pub(super) fn node_registry(scenario: &Scenario, has_old_records: bool) -> Registry {
    let mut registry = workload_registry(&scenario.workload, has_old_records);
    registry.query::<Neighbours>().expect("its name is free");
    // The replicas of an embedded database change their code together, and so have no build.
    let machine = scenario.world.machine.as_ref();
    if !has_old_records && machine.is_none_or(|machine| machine.layout != Layout::Embedded) {
        set_build(&mut registry, 0);
    }
    registry
}

#[cfg(test)]
mod tests {
    use plimsoll_core::thunk::Wrapped;
    use plimsoll_engine::internal::builds::{Active, Build};

    use super::*;
    use crate::run::world;

    /// How many of a short run's records are wrapped calls of a build, how many are switches, and
    /// how many transactions were committed.
    fn records(features: Features, seed: u64) -> (usize, usize, usize) {
        let settings = ["world.load_s=1".to_owned(), "world.warm_up_s=0".to_owned()];
        let scenario = bundled::load("list-append", &settings).unwrap();
        let mut world = world(&scenario, &scenario.check().unwrap(), Seed(seed), features).unwrap();
        let noted = world.note_jobs();
        let (_, fleet) = world.run(&mut |_| {}, &mut |_, _| {});
        let marked = Vec::from_iter(noted.take().into_values().filter(|one| Build::of(one).is_some()));
        let calls = marked
            .iter()
            .filter(|one| Wrapped::of(&one.thunk, &one.arguments).is_some());
        let switches = marked.iter().filter(|one| one.footprint.may_write(&Active::key()));
        (
            calls.count(),
            switches.count(),
            fleet.recorder().counts.committed as usize,
        )
    }

    #[test]
    fn calls_are_wrapped_and_name_a_build_unless_the_records_are_old() {
        for (features, seed) in [(Features::Current, 10), (Features::Drawn, 9)] {
            let (calls, switches, committed) = records(features, seed);
            assert!(
                calls >= committed && committed > 0 && switches > 0,
                "{calls}, {switches}, {committed}"
            );
        }
        for (features, seed) in [(Features::Pinned, 9), (Features::Drawn, 10)] {
            assert!(matches!(records(features, seed), (0, 0, 1..)));
        }
    }

    #[test]
    fn only_bundled_scenarios_fail_on_a_stall_unasked() {
        let swarm = bundled::load("swarm", &[]).unwrap();
        assert_eq!(Options::of("swarm", &swarm).flags(), " --fail-on-stall --draw-features");
        assert_eq!(Options::of("mine/swarm.toml", &swarm), Options::default());
    }
}
