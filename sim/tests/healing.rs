//! The stores of many replicas are damaged at once, under load and other faults. Nothing may be
//! lost, and a run ends only when every file has healed.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::collections::BTreeMap;
use std::ops::Range;

use plimsoll_sim::scenario::Damage;
use plimsoll_sim::scenario::FaultClass::*;

use crate::{plain_swarm, simulate, some_of};

/// Odd seeds damage all replicas. Even ones spare one, and crash nodes before they have healed.
fn sweep(name: &str, seeds: Range<u64>) {
    let (mut faults, mut failed) = (BTreeMap::<String, u64>::new(), Vec::new());
    for seed in seeds.clone() {
        let damage = [Damage::AllButOne, Damage::Everywhere][seed as usize % 2];
        let mut scenario = plain_swarm(name);
        let swarm = scenario.swarm.as_mut().unwrap();
        swarm.ticks_ms = Some([10.0, 25.0]);
        swarm.classes = vec![Loss, Duplicate, Reorder, Late, Pause, CutSymmetric, SlowDisk, SlowCpu];
        swarm.classes.extend(
            [Crash, CrashAtSync, Resign]
                .into_iter()
                .filter(|_| damage == Damage::AllButOne),
        );
        // A node that stayed down could take the last good copy with it.
        let mut scenario = plimsoll_sim::internal::swarm::draw(&scenario, seed);
        scenario
            .faults
            .crash
            .retain(|crash| crash.restart_after_s.is_some() && damage == Damage::AllButOne);
        scenario.faults.damage = Some(damage);
        scenario.world.memory_bytes = (seed % 3 == 0).then_some(256 << 10);
        let report = simulate(&scenario, seed).report;
        report
            .faults
            .into_iter()
            .for_each(|(kind, times)| *faults.entry(kind).or_default() += times);
        failed.extend(
            report
                .violations
                .into_iter()
                .next()
                .map(|violation| format!("{seed}: {violation:?}")),
        );
    }
    println!("{name}: {faults:?}");
    assert!(failed.is_empty(), "{name}: {failed:#?}");
    assert!(faults["disk-rot"] >= 4 * (seeds.end - seeds.start));
    assert!(seeds.end - seeds.start < 8 || faults["disk-flushed-log-passed"] > 0);
    assert!(!faults.contains_key("disk-beyond-repair") && !faults.contains_key("disk-stopped-node"));
}

#[test]
fn damaged_replicas_heal_each_other() {
    for (name, seeds) in crate::chosen_seeds("swarm:1..9,groups-swarm:1..5") {
        sweep(&name, seeds);
    }
}

#[test]
#[ignore = "a sweep of the long tier"]
fn a_thousand_damaged_clusters_heal() {
    sweep("swarm", some_of(1..751));
    sweep("groups-swarm", some_of(1..251));
}
