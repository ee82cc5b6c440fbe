//! Open transactions in simulated clusters: contention costs them nothing, and the checks catch
//! bugs in their speculative evaluation.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use plimsoll_sim::internal::bundled;
use plimsoll_sim::internal::report::{Judgement, Report};

fn report(scenario: &str, settings: &[&str]) -> Report {
    let settings: Vec<String> = settings.iter().map(ToString::to_string).collect();
    let scenario = bundled::load(scenario, &settings).unwrap_or_else(|error| panic!("{error}"));
    crate::simulate(&scenario, 1).report
}

fn failing(report: &Report) -> Vec<&str> {
    let failed = report.checks.iter().filter(|(_, end)| **end == Judgement::Fail);
    failed.map(|(name, _)| name.as_str()).collect()
}

#[test]
fn contended_open_transactions_commit_near_the_bound_in_every_region() {
    for kind in ["queue", "sequence", "indexed"] {
        let kind = format!("workload.kind=\"{kind}\"");
        let report = report("three-regions-queue", &[&kind, "world.load_s=8"]);
        assert_eq!(failing(&report), [""; 0], "{kind}");
        for (_, region) in &report.regions {
            let (p50, bound) = (region.commit_ms.p50.unwrap(), region.bound_ms);
            assert!(p50 <= 1.05 * bound, "{kind}: {p50} ms beside a bound of {bound}");
        }
    }
}

#[test]
fn the_counters_of_a_node_that_has_left_need_not_have_later_additions() {
    let report = report("all-replaced", &["workload.kind=\"queue\"", "faults.crash=[]"]);
    assert_eq!(failing(&report), [""; 0]);
    assert_eq!(report.checks["counters"], Judgement::Pass);
}

#[test]
fn helpers_evaluate_in_groups_too() {
    let groups = "world.groups.count=2";
    assert_eq!(failing(&report("speculation", &[groups])), [""; 0]);
}

#[test]
fn results_that_are_adopted_without_a_whole_validation_are_caught() {
    assert_eq!(failing(&report("speculation", &[])), [""; 0]);
    for bug in ["unvalidated-speculation", "missed-insert"] {
        let report = report("speculation", &[&format!("faults.bug=\"{bug}\"")]);
        assert!(
            failing(&report).contains(&"replica-agreement"),
            "{bug}: {:?}",
            failing(&report)
        );
    }
}
