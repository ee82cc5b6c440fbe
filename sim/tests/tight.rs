//! The swarms with so little memory that nearly every batch is cut, in clusters that began below
//! the floor and rise to the level of this release meanwhile.

use std::ops::Range;

use crate::{plain_swarm, simulate, some_of};

fn sweep(name: &str, seeds: Range<u64>) {
    let mut scenario = plain_swarm(name);
    scenario.world.first_level = Some(3);
    let violation = |seed: u64| {
        scenario.world.memory_bytes = Some([128 << 10, 512 << 10][seed as usize % 2]);
        let report = simulate(&scenario, seed).report;
        Some((seed, report.violations.into_iter().next()?))
    };
    let failed = Vec::from_iter(seeds.filter_map(violation));
    assert!(failed.is_empty(), "{name}: {failed:#?}");
}

#[test]
fn batches_are_cut_under_faults() {
    sweep("swarm", 1..7);
    sweep("poison", 1..3);
}

#[test]
fn batches_of_groups_are_cut_under_faults() {
    sweep("groups-swarm", 1..5);
    sweep("groups-poison", 1..3);
}

#[test]
#[ignore = "a sweep of the long tier"]
fn many_seeds() {
    sweep("swarm", some_of(7..101));
    sweep("poison", some_of(3..21));
}

#[test]
#[ignore = "a sweep of the long tier"]
fn many_seeds_with_groups() {
    sweep("groups-swarm", some_of(5..61));
    sweep("groups-poison", some_of(3..21));
}
