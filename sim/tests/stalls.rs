//! A healthy majority that commits nothing fails a run that asks for it, and is reported otherwise.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use plimsoll::thunk::Increment;
use plimsoll_sim::Kit;
use plimsoll_sim::internal::bundled;
use plimsoll_sim::internal::report::{Judgement, Report};
use plimsoll_sim::internal::run_once;
use plimsoll_sim::scenario::Scenario;

/// Three nodes, of which these are paused from the first second to the fourteenth.
fn with_paused(nodes: &[u32], suspect_after_ms: u32) -> Scenario {
    let pauses = Vec::from_iter(
        nodes
            .iter()
            .map(|node| format!("{{ place = {node}, at_s = 1, for_s = 13 }}")),
    );
    let text = format!(
        "[world]
        regions = ['here']
        nodes_per_region = 3
        rtt_ms.here.here = 20
        load_s = 15
        profile = {{ active_tick_ms = 20, suspect_after_ms = {suspect_after_ms} }}
        [workload]
        clients_per_region = 3
        arrivals.closed.think_ms = 100
        deadline_ms = 1000
        [faults]
        pause = [{}]",
        pauses.join(", ")
    );
    Scenario::parse("paused.toml", &text, &[]).unwrap()
}

fn report(scenario: &Scenario, fail_on_stall: bool) -> Report {
    let mut scenario = scenario.clone();
    scenario.checks.fail_on_stall = fail_on_stall;
    crate::simulate(&scenario, 1).report
}

#[test]
fn a_stall_that_ends_is_reported_and_fails_only_a_run_that_asks() {
    let scenario = with_paused(&[1], 600_000);
    let lenient = report(&scenario, false);
    assert_eq!((lenient.judgement(), lenient.faults["stall"]), (Judgement::Pass, 1));
    let strict = report(&scenario, true);
    assert_eq!(
        Vec::from_iter(strict.violations.iter().map(|found| &found.check)),
        ["progress"]
    );
}

#[test]
fn a_node_that_is_only_slow_or_has_a_wrong_clock_excuses_no_stall() {
    for fault in [
        "clock_step = [{ place = 2, at_s = 0.5, by_ms = 1 }]",
        "link = [{ from = 2, to = 3, delay_ms = 5 }]",
        "slow = [{ place = 2, part = 'disk', factor = 2, from_s = 0, until_s = 15 }]",
    ] {
        let mut scenario = with_paused(&[1], 600_000);
        let pause = std::mem::take(&mut scenario.faults.pause);
        scenario.faults = toml::from_str(fault).unwrap();
        scenario.faults.pause = pause;
        // Only the callers of the sound node count, so some must be there all the time.
        scenario.workload.clients_per_region = 9;
        assert_eq!(report(&scenario, true).checks["progress"], Judgement::Fail, "{fault}");
    }
}

#[test]
fn neither_a_failover_nor_a_lost_majority_is_a_stall() {
    for paused in [&[1][..], &[1, 2]] {
        let report = report(&with_paused(paused, 800), true);
        assert_eq!(
            (report.checks["progress"], report.judgement()),
            (Judgement::Pass, Judgement::Pass)
        );
    }
}

#[test]
fn a_kit_counts_a_stall_and_fails_on_it_if_asked() {
    let paused = with_paused(&[1], 600_000);
    let kit = Kit::new()
        .workload(|_| Increment {
            key: "counter".into(),
            amount: 1,
        })
        .scenario(move |scenario| (scenario.world, scenario.faults) = (paused.world.clone(), paused.faults.clone()));
    assert_eq!(run_once(&kit, 1).unwrap().faults["stall"], 1);
    let failed = run_once(&kit.fail_on_stall(), 1).unwrap_err();
    assert_eq!(Vec::from_iter(failed.iter().map(|(check, _)| check)), ["progress"]);
}

#[test]
fn the_swarm_fails_with_a_failure_timeout_of_ten_minutes() {
    let scenario = bundled::load("swarm", &["world.profile.suspect_after_ms=600000".to_owned()]).unwrap();
    let stalls = |seed| crate::simulate_without_waiting(&scenario, seed).report.checks["progress"] == Judgement::Fail;
    assert!((1..21).any(stalls));
}

/// Such a node is heard, but never gets to say which thunks it has.
#[test]
fn a_node_whose_disk_hangs_as_the_cluster_starts_holds_nobody_back() {
    for (from_s, groups) in [(2.03, "groups.count = 3"), (2.06, "groups.count = 3"), (2.06, "")] {
        let crashes = [1, 2, 3].map(|node| format!("{{ place = {node}, at_s = 1, restart_after_s = 1 }}"));
        let text = format!(
            "[world]
            regions = ['a', 'b', 'c']
            nodes_per_region = 1
            rtt_ms = {{ a = {{ b = 100, c = 100 }}, b = {{ c = 100 }} }}
            load_s = 15
            {groups}
            [workload]
            clients_per_region = 3
            arrivals.closed.think_ms = 100
            deadline_ms = 1000
            [faults]
            crash = [{}]
            slow = [{{ place = 1, part = 'disk', factor = 1e5, from_s = {from_s}, until_s = 14 }}]",
            crashes.join(", ")
        );
        let report = report(&Scenario::parse("hung.toml", &text, &[]).unwrap(), true);
        assert_eq!(report.judgement(), Judgement::Pass, "{:?}", report.violations);
        assert!(report.transactions.committed > 300, "{:?}", report.transactions);
    }
}

#[test]
fn records_that_one_group_has_not_run_when_its_build_goes_are_voided_together() {
    // The second group falls behind the first, so its records lie between ones that have results.
    let slow =
        [2, 4, 6].map(|node| format!("{{ place = {node}, part = 'cpu', factor = 3000, from_s = 1.5, until_s = 2.1 }}"));
    let text = format!(
        "[world]
        regions = ['us-east-1', 'us-west-2', 'eu-west-1']
        nodes_per_region = 2
        delays = 'aws'
        load_s = 5
        drain_s = 40
        profile = {{ active_tick_ms = 20 }}
        groups = {{ count = 2, members = [[1, 3, 5], [2, 4, 6]] }}
        [workload]
        kind = 'list-append'
        keys = 400
        clients_per_region = 20
        [features]
        waiting = true
        [checks]
        fail_on_stall = true
        [faults]
        slow = [{}]",
        slow.join(", ")
    );
    let finished = crate::simulate(&Scenario::parse("gaps.toml", &text, &[]).unwrap(), 6);
    let crashes_us = Vec::from_iter(finished.crashes.iter().map(|crash| crash.time_us));
    assert_eq!(crashes_us, [2_100_000; 6], "the seed must deploy to all nodes at once");
    let report = &finished.report;
    assert_eq!(report.judgement(), Judgement::Pass, "{:?}", report.violations);
    // A decree for each record would make it 17.
    assert!(finished.epoch_changes <= 8, "{:?}", finished.epochs_us);
}
