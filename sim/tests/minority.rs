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

fn links_of(sick_nodes: &[usize], fault: &str) -> String {
    let link = |from, to| format!("{{ from = {from}, to = {to}, both = true, {fault}, from_s = 3, until_s = 35 }}");
    let of_node = |from: &usize| Vec::from_iter((1..=5).filter(|to| to != from).map(|to| link(*from, to)));
    format!(
        "link = [{}]",
        Vec::from_iter(sick_nodes.iter().flat_map(of_node)).join(", ")
    )
}

/// Node 4 crashes every two seconds.
fn crash_loop(down_s: f64) -> String {
    let crash = |at_s| format!("{{ place = 4, at_s = {at_s}, restart_after_s = {down_s} }}");
    format!("crash = [{}]", Vec::from_iter((4..34).step_by(2).map(crash)).join(", "))
}

fn epoch_changes(scenario: &Scenario) -> u64 {
    let finished = crate::simulate(scenario, 1);
    assert_eq!(finished.report.judgement(), Judgement::Pass);
    finished.epoch_changes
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
    let faults = format!("{}\n{}", links_of(&[1], "delay_ms = 900"), crash_loop(0.6));
    let scenario = scenario("", &[1, 4], &faults);
    assert_quick(&scenario, 2);
    assert_eq!(epoch_changes(&scenario), 2, "each is removed once");
}

#[test]
fn a_node_in_a_crash_loop_makes_no_requested_change() {
    let change = |(at_s, coordinators)| format!("{{ at_s = {at_s}, node = 4, coordinators = '{coordinators}' }}");
    let changes = [(13.5, "n1,n2,n3,n4"), (19.5, "n2,n3,n4,n5"), (25.5, "n1,n2,n3,n4")].map(change);
    let faults = format!("change = [{}]\n{}", changes.join(", "), crash_loop(0.6));
    assert_eq!(epoch_changes(&scenario("", &[4], &faults)), 1, "only its removal");
}

#[test]
fn a_front_with_lossy_links_stays_out_of_all_groups() {
    assert_quick(&scenario("groups.count = 3", &[1], &links_of(&[1], "loss = 0.7")), 4);
}

#[test]
fn two_nodes_with_slow_links_do_not_readmit_each_other() {
    assert_quick(&scenario("", &[1, 2], &links_of(&[1, 2], "delay_ms = 600")), 2);
}

#[test]
fn a_node_with_lossy_links_is_readmitted_only_when_the_loss_has_ended() {
    for loss in ["loss = 0.5", "loss = 0.37"] {
        let changes = epoch_changes(&scenario("", &[1], &links_of(&[1], loss)));
        assert!((1..=2).contains(&changes), "{changes} with {loss}");
    }
}

#[test]
fn a_lossy_front_is_removed_while_an_absent_member_keeps_the_level_from_rising() {
    let cut = |to| format!("{{ from = 5, to = {to}, both = true, until_s = 35 }}");
    let cuts = Vec::from_iter((1..5).map(cut)).join(", ");
    let faults = format!("cut = [{cuts}]\n{}", links_of(&[1], "loss = 0.7"));
    assert_quick(&scenario("first_level = 6\ngroups.count = 3", &[1, 5], &faults), 2);
}

#[test]
fn a_change_that_is_requested_of_a_node_with_slow_links_stalls_nobody() {
    let change = |(at_s, coordinators)| format!("{{ at_s = {at_s}, node = 5, coordinators = '{coordinators}' }}");
    let changes = [(12, "n1,n2,n3"), (20, "n1,n2,n4"), (28, "n1,n2,n3")].map(change);
    let faults = format!(
        "change = [{}]\n{}",
        changes.join(", "),
        links_of(&[5], "delay_ms = 900")
    );
    assert_quick(&scenario("", &[5], &faults), 2);
}

#[test]
fn a_node_in_a_crash_loop_is_suspended_although_it_is_always_back_at_once() {
    let faults = format!("hosts_live = false\n{}", crash_loop(0.02));
    let changes = epoch_changes(&scenario("", &[4], &faults));
    assert!((2..=7).contains(&changes), "{changes} epochs for 15 crashes");
}

#[test]
fn the_check_of_latency_fails_if_sick_coordinators_are_replaced_too_late() {
    let mut scenario = scenario("profile.suspect_after_ms = 600_000", &[], "lasting = true");
    scenario.world.load_s = 15.0;
    let is_slow = |seed| crate::simulate(&scenario, seed).report.checks["latency"] == Judgement::Fail;
    assert!((1..6).any(is_slow));
}
