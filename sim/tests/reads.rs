//! Quorum reads, paging, query functions and live queries under all faults of the swarms, wrong
//! clocks too.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::collections::BTreeMap;
use std::ops::Range;

use plimsoll_sim::internal::bundled;
use plimsoll_sim::internal::report::Report;

use crate::{chosen_seeds, plain_swarm, simulate, some_of};

/// What the clients of a sweep do.
#[derive(Clone, Copy)]
enum Load {
    /// The scenario's own calls, and live queries. Under so many writes, distant witnesses are seldom asked.
    Live,
    /// Nearly all calls are strict reads, so that quorum reads are admitted.
    MostlyReads,
}

/// Runs the seeds, and requires that each of `expected` happens more than once for each.
fn sweep(name: &str, seeds: Range<u64>, load: Load, expected: &[&str]) {
    let (mut counts, mut failed) = (BTreeMap::<String, u64>::new(), Vec::new());
    let mut scenario = plain_swarm(name);
    scenario.features.quorum_reads = true;
    match load {
        Load::Live => scenario.features.live_queries = true,
        Load::MostlyReads => scenario.workload.strict_reads = 0.98,
    }
    for seed in seeds.clone() {
        // Further seeds are shorter, and tick more slowly.
        if seed > 200 {
            (scenario.world.load_s, scenario.swarm.as_mut().unwrap().ticks_ms) = (6.0, Some([10.0, 25.0]));
        }
        let report = simulate(&scenario, seed).report;
        for (kind, times) in report.faults {
            *counts.entry(kind).or_default() += times;
        }
        failed.extend(
            report
                .violations
                .first()
                .map(|violation| format!("{seed}: {violation:?}")),
        );
    }
    println!("{name}: {counts:?}");
    assert!(failed.is_empty(), "{name}: {failed:#?}");
    for kind in expected {
        assert!(counts.get(*kind) > Some(&(seeds.end - seeds.start)), "{kind}");
    }
}

const LIVE: &[&str] = &["live-result", "live-vouched"];
const QUORUM: &[&str] = &["quorum-read", "quorum-read-again", "quorum-read-fallback", "short-page"];

#[test]
fn reads_are_strict_and_live_queries_current() {
    for (name, seeds) in chosen_seeds("swarm:1..9,groups-swarm:1..4") {
        sweep(&name, seeds, Load::Live, LIVE);
    }
}

#[test]
fn quorum_reads_of_a_swarm_with_few_writes_are_strict() {
    for (name, seeds) in chosen_seeds("swarm:1..4") {
        sweep(&name, seeds, Load::MostlyReads, QUORUM);
    }
}

/// The report of a run with the library's client, which must pass its checks.
fn passed(name: &str, settings: &[&str]) -> Report {
    let common = ["world.client=\"library\"", "world.warm_up_s=1"];
    let settings = Vec::from_iter(common.iter().chain(settings).map(ToString::to_string));
    let scenario = bundled::load(name, &settings).unwrap();
    let report = simulate(&scenario, 1).report;
    assert!(report.violations.is_empty(), "{:#?}", report.violations);
    report
}

#[test]
fn under_few_writes_a_strict_read_takes_one_round_trip_to_the_nearest_majority() {
    let settings = [
        "world.load_s=20",
        "workload.strict_reads=0.98",
        "workload.snapshot_reads=0",
    ];
    let regions = passed("three-regions", &settings).regions;
    let (_, ireland) = regions.iter().find(|(name, _)| name == "eu-west-1").unwrap();
    let median_ms = ireland.strict_read_ms.p50.unwrap();
    println!("in Ireland: {:?}", ireland.strict_read_ms);
    // Its nearest other member is 70.5 ms away, and a promise takes 104 ms.
    assert!((70.0..=80.0).contains(&median_ms), "{median_ms}");
}

/// Few keys make it likely that a stale snapshot, or a page of another one, shows in the history.
#[test]
fn reads_between_writes_are_strict_and_of_one_snapshot_across_pages_and_a_crash() {
    let settings = [
        "world.load_s=12",
        "workload.keys=4",
        "workload.strict_reads=0.9",
        "workload.snapshot_reads=0",
        "workload.arrivals={closed={think_ms=600.0}}",
        "faults.crash=[{place=1, at_s=5, restart_after_s=2}]",
    ];
    let faults = passed("list-append", &settings).faults;
    println!("{faults:?}");
    assert!(faults["quorum-read"] > 20 && faults["short-page"] > 20, "{faults:?}");
}

#[test]
#[ignore = "a sweep of the long tier"]
fn two_thousand_clusters_read_right() {
    sweep("swarm", some_of(1..1201), Load::Live, LIVE);
    sweep("swarm", some_of(1201..1601), Load::MostlyReads, QUORUM);
    sweep("groups-swarm", some_of(101..501), Load::Live, LIVE);
}
