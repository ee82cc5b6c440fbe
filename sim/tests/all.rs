//! The tests of the simulator in one program, which is built in a fraction of the time that a
//! program for each file takes. `cargo test -p plimsoll-sim --test all kit` runs those of `kit.rs`.

mod actions;
mod boards;
mod calibrated;
mod captures;
mod chains;
mod churn;
mod classic;
mod clocks;
mod command_line;
mod deployments;
mod deploys;
mod everything;
mod fail_over;
mod files;
mod found;
mod groups;
mod healing;
mod held;
mod history;
mod kit;
mod kit_seats;
mod kit_staged;
mod late_rules;
mod majority;
mod minority;
mod moves;
mod open;
mod outages;
mod pages;
mod partitions;
mod planted;
mod rare;
mod reads;
mod regions;
mod shortages;
mod stalls;
mod tables;
mod tight;
mod totals;
mod tpcc;
mod upgrade;
mod waiting;

use plimsoll_sim::internal::run::{Finished, run};
use plimsoll_sim::internal::{bundled, swarm};
use plimsoll_sim::scenario::{ChecksConfig, Scenario};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs one seed of a valid scenario.
fn simulate(scenario: &Scenario, seed: u64) -> Finished {
    run("test", scenario, seed, &mut |_| {}).expect("the scenario is valid")
}

/// Runs a seed of a swarm without a deploy, for a test that relies on what its seeds do without one.
fn simulate_without_waiting(scenario: &Scenario, seed: u64) -> Finished {
    let mut drawn = swarm::draw(scenario, seed);
    drawn.features.waiting = false;
    simulate(&drawn, seed)
}

/// The worlds and faults of a bundled swarm, for a test that chooses its own features and checks.
fn plain_swarm(name: &str) -> Scenario {
    let mut scenario = bundled::load(name, &[]).expect("it is bundled");
    scenario.features.drawn = false;
    scenario.checks = ChecksConfig::default();
    scenario
}

/// The first `SEEDS_PERCENT` of the seeds of a long sweep, and at least five.
fn some_of(seeds: std::ops::Range<u64>) -> std::ops::Range<u64> {
    let percent = std::env::var("SEEDS_PERCENT").map_or(100, |text| text.parse().expect("SEEDS_PERCENT is a number"));
    seeds.start..seeds.start + ((seeds.end - seeds.start) * percent / 100).max(5)
}

/// The scenarios and seeds that `SEEDS` names, like `swarm:1..9,groups-swarm:1..5`, or else these.
fn chosen_seeds(default: &str) -> Vec<(String, std::ops::Range<u64>)> {
    let parse = |part: &str| {
        let (name, seeds) = part.split_once(':')?;
        let (first, end) = seeds.split_once("..")?;
        Some((name.to_owned(), first.parse().ok()?..end.parse().ok()?))
    };
    let chosen = std::env::var("SEEDS").unwrap_or(default.to_owned());
    chosen
        .split(',')
        .map(|part| parse(part).expect("SEEDS names scenarios and ranges"))
        .collect()
}

/// Prints the nodes' logs from the level that `LOG` names, if it is set.
fn show_chosen_logs() {
    if let Ok(level) = std::env::var("LOG") {
        let level: tracing::Level = level.parse().expect("LOG names a level");
        let lines = tracing_subscriber::fmt().without_time().with_ansi(false);
        // An earlier sweep of this process may have done so already.
        drop(lines.with_max_level(level).try_init());
    }
}
