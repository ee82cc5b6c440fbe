//! The swarms with so little memory that nearly every batch is cut, in clusters that began below
//! the floor and rise to the level of this release meanwhile.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::ops::Range;

use plimsoll_engine::internal::level;
use plimsoll_sim::world::World;
use plimsoll_sim::{bundled, internal};

use crate::{PINNED, some_of};

fn sweep(name: &str, seeds: Range<u64>) {
    let scenario = bundled::load(name, &[]).unwrap();
    let violation = |seed: u64| {
        let prepare = |world: &mut World<_>| {
            world.limit_memory([128 << 10, 512 << 10][seed as usize % 2]);
            internal::begin_at(world, level(3));
        };
        let report = PINNED.run(name, &scenario, seed, prepare, &mut |_| {}).unwrap().report;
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
