//! Walks through clusters of groups: all checks hold, and each rule that is left out breaks one.

use plimsoll_core::groups::GroupBug;
use plimsoll_model::groups::sweep;

#[test]
fn walks_through_groups_break_nothing_and_see_void_records_and_snapshots() {
    let swept = sweep(0..16, None);
    assert!(swept.failed.is_none(), "{swept}");
    for what in [
        "records absent from a participant",
        "records outside their tenure",
        "resignations",
        "snapshots installed",
        "dry runs",
        "outcomes looked up",
        "watches with changes",
        "wrong nodes contained",
        "wrong groups noticed",
        "late rules that hold",
    ] {
        assert!(swept.counts.contains_key(what), "no {what}:\n{swept}");
    }
}

#[test]
#[ignore = "a sweep of the long tier"]
fn every_rule_that_is_left_out_breaks_a_check() {
    // The walks have neither moves nor staged transactions. Chains and late rules have their own tests.
    let elsewhere = [GroupBug::LearnerForgotten, GroupBug::EarlyDelete, GroupBug::HomeByKey];
    let elsewhere = [&elsewhere, GroupBug::OF_CHAINS, GroupBug::OF_LATE_RULES].concat();
    for bug in GroupBug::ALL.iter().filter(|bug| !elsewhere.contains(bug)) {
        // A few seeds are enough, but a change of the protocol changes which ones.
        let (seed, ..) = sweep(0..500, Some(*bug))
            .failed
            .unwrap_or_else(|| panic!("{bug} is not found"));
        let sound = sweep([seed], None);
        assert!(sound.failed.is_none(), "{sound}");
    }
}

#[test]
#[ignore = "a sweep of the long tier"]
fn late_rules_hold_and_each_that_is_left_out_breaks_a_check() {
    let seeds = || (5..2_400).step_by(8);
    let sound = sweep(seeds(), None);
    assert!(sound.failed.is_none(), "{sound}");
    println!("{sound}");
    for bug in GroupBug::OF_LATE_RULES {
        let failed = sweep(seeds(), Some(*bug)).failed;
        let (seed, _, violation) = failed.unwrap_or_else(|| panic!("{bug} is not found"));
        println!("{bug}: seed {seed} fails {:?}", violation.check);
    }
}
