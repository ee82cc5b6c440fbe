//! Quorum reads, query functions and live queries under all faults of the swarms, wrong clocks too.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::collections::BTreeMap;
use std::ops::Range;

use plimsoll_sim::run::run_prepared;
use plimsoll_sim::{bundled, internal};

use crate::{chosen_seeds, some_of};

fn sweep(name: &str, seeds: Range<u64>) {
    let (mut counts, mut failed) = (BTreeMap::<String, u64>::new(), Vec::new());
    let mut scenario = bundled::load(name, &[]).unwrap();
    for seed in seeds.clone() {
        // Further seeds are shorter, and tick more slowly.
        if seed > 200 {
            (scenario.world.load_s, scenario.swarm.as_mut().unwrap().ticks_ms) = (6.0, Some([10.0, 25.0]));
        }
        let report = run_prepared(
            name,
            &scenario,
            seed,
            |world| internal::add_readers(world, seed),
            &mut |_| {},
        )
        .unwrap()
        .report;
        report
            .faults
            .into_iter()
            .for_each(|(kind, times)| *counts.entry(kind).or_default() += times);
        failed.extend(
            report
                .violations
                .first()
                .map(|violation| format!("{seed}: {violation:?}")),
        );
    }
    println!("{name}: {counts:?}");
    assert!(failed.is_empty(), "{name}: {failed:#?}");
    for kind in ["live-result", "live-vouched"]
        .into_iter()
        .chain((name == "swarm").then_some("quorum-read"))
    {
        assert!(counts[kind] > seeds.end - seeds.start, "{kind}");
    }
}

#[test]
fn reads_are_strict_and_live_queries_current() {
    for (name, seeds) in chosen_seeds("swarm:1..9,groups-swarm:1..4") {
        sweep(&name, seeds);
    }
}

#[test]
#[ignore = "a sweep of the long tier"]
fn two_thousand_clusters_read_right() {
    sweep("swarm", some_of(1..1601));
    sweep("groups-swarm", some_of(101..501));
}
