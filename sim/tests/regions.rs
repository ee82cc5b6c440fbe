//! Commits across regions take about the round trip to the nearest majority, and the leads that give
//! this cost nothing when a node is lost or starts far away.
#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::collections::BTreeSet;

use plimsoll_sim::internal::bundled;
use plimsoll_sim::internal::delays::Delays;
use plimsoll_sim::internal::report::Judgement;
use plimsoll_sim::internal::run::Finished;
use plimsoll_sim::scenario::{DelayTable, Scenario};
use plimsoll_workload::random::Seed;

/// What ticks and disks add to a commit.
const OVERHEAD_MS: f64 = 3.0;

fn passed(name: &str, settings: &[&str]) -> (Scenario, Finished) {
    let settings = Vec::from_iter(settings.iter().map(|setting| (*setting).to_owned()));
    let scenario = bundled::load(name, &settings).unwrap();
    let finished = crate::simulate(&scenario, 1);
    let report = &finished.report;
    assert_eq!(
        report.judgement(),
        Judgement::Pass,
        "{settings:?}: {:?}",
        report.violations
    );
    (scenario, finished)
}

/// The median commit in each of these regions, as a multiple of its limit.
fn ratios(regions: &[&str], more: &[&str]) -> Vec<f64> {
    let regions = format!("world.regions={regions:?}");
    let load = [
        &regions,
        "world.load_s=7",
        "world.warm_up_s=2",
        "workload.arrivals.open.rate_per_s=2.0",
    ];
    let (_, finished) = passed("three-regions", &[&load, more].concat());
    let ratio = |(region, limit_ms): (String, f64)| {
        let (_, measured) = finished
            .report
            .regions
            .iter()
            .find(|(name, _)| *name == region)
            .unwrap();
        (measured.commit_ms.p50.unwrap() - OVERHEAD_MS) / limit_ms
    };
    finished.report.limit_ms.clone().into_iter().map(ratio).collect()
}

#[test]
fn every_region_commits_at_its_limit_also_with_groups() {
    for more in [&[][..], &["world.groups.count=2"]] {
        let ratios = ratios(&["eu-west-1", "eu-central-1", "us-east-1"], more);
        assert!(ratios.iter().all(|ratio| *ratio <= 1.05), "{more:?}: {ratios:?}");
    }
}

#[test]
#[ignore = "for the long tier"]
fn commits_in_any_three_regions_average_the_limit() {
    let (all, mut random) = (Delays::of(DelayTable::Aws).regions(), Seed(1).stream("regions"));
    let mut found = Vec::new();
    for _ in 0..50 {
        let mut chosen = BTreeSet::new();
        while chosen.len() < 3 {
            chosen.insert(all[random.below(all.len() as u64) as usize]);
        }
        found.extend(ratios(&Vec::from_iter(chosen), &[]));
    }
    let mean = found.iter().sum::<f64>() / found.len() as f64;
    println!("mean {mean:.3}, worst {:.3}", found.iter().copied().fold(0.0, f64::max));
    assert!(mean <= 1.05);
}

#[test]
fn leads_keep_the_pause_after_a_death_within_its_limit() {
    let short = [
        "workload.clients_per_region=3",
        "workload.arrivals={closed={think_ms=5}}",
        "world.warm_up_s=2",
        "world.load_s=5",
    ];
    for (node, region) in [(2, "b"), (3, "c")] {
        let dies = format!("faults.crash=[{{place={node},at_s=3}}]");
        let harmed = format!("expect.gap.harmed=[{region:?}]");
        passed("fail-over-wan", &[&short[..], &[&dies, &harmed]].concat());
    }
}

#[test]
fn a_distant_node_coordinates_from_a_cold_start() {
    let far = [
        "world.regions=['a','b','c']",
        "world.rtt_ms={a={b=20,c=260},b={c=270}}",
        "world.load_s=3",
        "world.warm_up_s=0",
        "workload.arrivals.open.rate_per_s=20.0",
    ];
    let (_, finished) = passed("three-regions", &far);
    assert!(
        finished.epoch_changes <= 1,
        "epochs began at {:?} us",
        finished.epochs_us
    );
}

/// Nodes 3 and 6 give each other their contributions, and would take an exchange for each record.
#[test]
fn distant_neighbours_get_a_backlog_from_the_members_that_are_done() {
    let text = "[world]
        regions = ['near', 'far']
        node = [{ region = 'near' }, { region = 'near' }, { region = 'far' },
                { region = 'near' }, { region = 'near' }, { region = 'near' }]
        rtt_ms = { near = { far = 250 } }
        groups = { count = 2, members = [[1, 2, 3], [4, 5, 6]] }
        load_s = 0.5
        warm_up_s = 0
        [workload]
        kind = 'list-append'
        keys = 4
        clients_per_region = 200
        deadline_ms = 20_000
        quiet_regions = ['far']
        arrivals.closed.think_ms = 1000
        [checks]
        fail_on_stall = true";
    let scenario = Scenario::parse("neighbours.toml", text, &[]).unwrap();
    let report = crate::simulate(&scenario, 1).report;
    assert_eq!(report.judgement(), Judgement::Pass, "{:?}", report.violations);
    assert!(report.transactions.committed > 60, "{:?}", report.transactions);
    // The run ends when every replica has caught up.
    assert!(report.virtual_seconds < 3.0, "{} s", report.virtual_seconds);
}
