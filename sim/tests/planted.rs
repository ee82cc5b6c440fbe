//! Bugs planted at the boundary of the production nodes: each must be caught by the checks that are
//! meant for it, and the same run without it must pass.

use std::path::Path;

use plimsoll_sim::internal::report::Judgement;
use plimsoll_sim::scenario::Scenario;

/// The checks that fail in a short run of a bundled scenario with these settings.
fn failing(scenario: &str, settings: &[&str]) -> Vec<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("scenarios")
        .join(format!("{scenario}.toml"));
    let short = ["world.load_s=6", "world.warm_up_s=0", "world.drain_s=10"];
    let settings: Vec<String> = short.iter().chain(settings).map(ToString::to_string).collect();
    let scenario = Scenario::load(&path, &settings).unwrap_or_else(|error| panic!("{error}"));
    let checks = crate::simulate(&scenario, 1).report.checks.into_iter();
    let failed = checks.filter(|(_, judgement)| *judgement == Judgement::Fail);
    failed.map(|(name, _)| name).collect()
}

fn assert_caught(scenario: &str, settings: &[&str], bug: &str, by: &[&str]) {
    assert_eq!(failing(scenario, settings), Vec::<String>::new(), "without a bug");
    let planted = format!("faults.planted=\"{bug}\"");
    let settings: Vec<&str> = settings.iter().copied().chain([&planted[..]]).collect();
    let failing = failing(scenario, &settings);
    for check in by {
        assert!(
            failing.iter().any(|failed| failed == check),
            "{bug} must fail {check}, and failed {failing:?}"
        );
    }
}

#[test]
fn a_stale_strict_read_is_caught_by_the_histories_of_lists_and_of_timestamps() {
    assert_caught("list-append", &[], "stale-strict-read", &["list-append", "witness"]);
}

#[test]
fn a_reply_before_evaluation_is_caught_by_the_histories_and_by_the_disks() {
    assert_caught("list-append", &[], "early-reply", &["list-append", "witness"]);
}

#[test]
fn a_reply_before_evaluation_is_caught_by_registers_too() {
    assert_caught("ycsb-t", &["workload.keys=50"], "early-reply", &["registers"]);
}

#[test]
fn replicas_that_evaluate_in_another_order_are_caught_by_comparing_them() {
    assert_caught(
        "three-regions-busy",
        &["workload.keys=100"],
        "other-order",
        &["replica-agreement", "nodes", "invariants"],
    );
}

#[test]
fn a_transaction_that_is_hedged_under_another_id_is_caught_by_what_it_did_twice() {
    assert_caught(
        "list-append",
        &["workload.double_submit=0.3"],
        "hedge-new-id",
        &["list-append", "witness"],
    );
}

#[test]
fn a_watermark_from_a_minority_is_caught_by_the_disks() {
    // The first node hears everybody and nobody hears it, so nobody else can hold what it accepts.
    let unheard = "faults.cut=[{from=\"us-east-1\", to=\"eu-west-1\", from_s=2, until_s=5}, \
                   {from=\"us-east-1\", to=\"ap-northeast-1\", from_s=2, until_s=5}]";
    assert_caught(
        "list-append",
        &[unheard],
        "minority-watermark",
        &["durability", "invariants"],
    );
}

/// `tests/mutations/run.py` makes these changes, for hours: that each can still be made, and that
/// the test of each fault is there, is seen here.
#[test]
fn each_change_that_the_checks_must_notice_stands_once_in_its_file() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let read = |name: &str| std::fs::read_to_string(root.join(name)).unwrap_or_else(|error| panic!("{name}: {error}"));
    for (list, count) in [
        ("tests/mutations/changes.toml", 60),
        ("tests/mutations/faults.toml", 50),
    ] {
        let listed: toml::Table = read(list).parse().unwrap();
        let changes = listed["change"].as_array().unwrap();
        assert!(changes.len() > count);
        for change in changes {
            let edits = change.get("edits").and_then(toml::Value::as_array);
            for edit in edits.map_or(std::slice::from_ref(change), Vec::as_slice) {
                let [file, find] = ["file", "find"].map(|name| edit[name].as_str().unwrap());
                let times = read(file).matches(find).count();
                assert_eq!(times, 1, "{}: {file}: {find}", change["what"]);
            }
            if let Some((file, function)) = change.get("test").and_then(|test| test.as_str()?.split_once("::")) {
                assert!(read(file).contains(&format!("fn {function}(")), "{file}::{function}");
            }
        }
    }
}
