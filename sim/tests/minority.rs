//! A sick minority among five regions does not slow the calls of the others.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::collections::BTreeMap;

use plimsoll_sim::internal::report::Judgement;
use plimsoll_sim::scenario::Scenario;
use plimsoll_workload::history::Phase;

const REGIONS: [&str; 5] = ["us-east-1", "us-west-2", "eu-west-1", "eu-central-1", "ap-northeast-1"];

fn scenario(world: &str, sick_nodes: &[usize], faults: &str) -> Scenario {
    let quiet_regions = Vec::from_iter(sick_nodes.iter().map(|node| REGIONS[node - 1]));
    let text = format!(
        "[world]
        regions = {REGIONS:?}
        delays = 'aws'
        load_s = 35
        client = 'library'
        network.transport = 'quic'
        profile.active_tick_ms = 12
        {world}
        [workload]
        keys = 2000
        clients_per_region = 2
        arrivals.open.rate_per_s = 5.0
        quiet_regions = {quiet_regions:?}
        [checks]
        fail_on_stall = true
        [faults]
        {faults}"
    );
    Scenario::parse("minority.toml", &text, &[]).unwrap()
}

fn links_of_node_1(fault: &str) -> String {
    let links =
        [2, 3, 4, 5].map(|to| format!("{{ from = 1, to = {to}, both = true, {fault}, from_s = 3, until_s = 35 }}"));
    format!("link = [{}]", links.join(", "))
}

/// Requires that at most one in twenty calls after the tenth second fails or takes over a second.
fn assert_quick(scenario: &Scenario, seeds: u64) {
    let (mut calls, mut slow) = (0, 0);
    for seed in 1..=seeds {
        let finished = crate::simulate(scenario, seed);
        assert_eq!(finished.report.judgement(), Judgement::Pass);
        let mut invoked_us = BTreeMap::new();
        for entry in &finished.history.entries {
            if entry.phase == Phase::Invoke {
                invoked_us.insert(entry.process, entry.time_us);
            } else if (10_000_000..35_000_000).contains(&invoked_us[&entry.process]) {
                calls += 1;
                slow += u32::from(entry.phase != Phase::Ok || entry.time_us - invoked_us[&entry.process] > 1_000_000);
            }
        }
    }
    assert!(calls > 1_000 && 20 * slow <= calls, "{slow} of {calls} calls were slow");
}

#[test]
fn a_node_in_a_crash_loop_does_not_readmit_one_with_slow_links() {
    let crash = |at_s| format!("{{ place = 4, at_s = {at_s}, restart_after_s = 0.6 }}");
    let crashes = Vec::from_iter((4..34).step_by(2).map(crash)).join(", ");
    let faults = format!("{}\ncrash = [{crashes}]", links_of_node_1("delay_ms = 900"));
    assert_quick(&scenario("", &[1, 4], &faults), 2);
}

#[test]
fn a_front_with_lossy_links_stays_out_of_all_groups() {
    assert_quick(&scenario("groups.count = 3", &[1], &links_of_node_1("loss = 0.7")), 4);
}

#[test]
fn the_check_of_latency_fails_if_sick_coordinators_are_replaced_too_late() {
    let mut scenario = scenario("profile.suspect_after_ms = 600_000", &[], "lasting = true");
    scenario.world.load_s = 15.0;
    let is_slow = |seed| crate::simulate(&scenario, seed).report.checks["latency"] == Judgement::Fail;
    assert!((1..6).any(is_slow));
}
