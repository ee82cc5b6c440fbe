//! Worlds on calibrated machines, with the library's client and the transport of real nodes.

use std::process::{Command, Output};

use plimsoll_sim::internal::bundled;
use plimsoll_sim::internal::report::{Judgement, Report};
use plimsoll_sim::internal::run::run;

const REAL: [&str; 3] = [
    "world.machine.calibration=two-cores",
    "world.client=library",
    "world.network.transport=quic",
];

/// Runs a scenario that must pass all its checks.
fn passes(name: &str, seed: u64, settings: &[&str]) -> Report {
    let given: Vec<String> = REAL.iter().chain(settings).map(|one| (*one).to_owned()).collect();
    let scenario = bundled::load(name, &given).unwrap_or_else(|error| panic!("{error}"));
    let report = run(name, &scenario, seed, &mut |_| {}).expect("it was checked").report;
    assert_eq!(
        report.judgement(),
        Judgement::Pass,
        "{name} {seed} {settings:?}: {report:?}"
    );
    report
}

fn lan(settings: &[&str]) -> Report {
    let short = ["world.warm_up_s=0.05", "world.load_s=0.2", "workload.keys=100"];
    passes("lan", 1, &[&short, settings].concat())
}

fn share(report: &Report, part: &str) -> f64 {
    let found = report.busiest.iter().find(|busy| busy.part == part);
    found.expect("the report has this part").share
}

#[test]
fn nodes_that_share_one_core_fill_it_and_commit_less() {
    let (apart, together) = (
        lan(&[]),
        lan(&["world.machine.layout=together", "world.machine.cores=1"]),
    );
    assert!(
        share(&apart, "cores") < 0.8 && share(&together, "cores") > 0.9,
        "{apart:?} {together:?}"
    );
    assert!(together.throughput_per_virtual_second < 0.9 * apart.throughput_per_virtual_second);
    assert_eq!(apart.trace_hash, lan(&[]).trace_hash);
}

#[test]
fn a_narrow_link_is_named_as_busy() {
    let narrow = lan(&["world.network.bandwidth_mbit_per_s=2"]);
    assert!(share(&narrow, "link") > 0.8, "{:?}", narrow.busiest);
}

#[test]
fn a_node_with_a_twentieth_of_a_core_holds_the_others_back() {
    let starved = lan(&["faults.slow=[{place=3,part='quota',factor=20,from_s=0.05,until_s=0.2}]"]);
    assert!(starved.throughput_per_virtual_second < 0.7 * lan(&[]).throughput_per_virtual_second);
}

#[test]
fn with_the_library_no_transaction_stays_unknown_when_its_node_dies() {
    let dies = ["faults.crash=[{place=1,at_s=0.1}]", "workload.deadline_ms=2000"];
    assert_eq!(lan(&dies).transactions.unknown, 0);
    assert!(lan(&[dies[0], dies[1], "world.client=plain"]).transactions.unknown > 0);
}

#[test]
fn the_checks_hold_under_drawn_faults() {
    for seed in 1..3 {
        passes("swarm", seed, &["world.load_s=3", "features.drawn=false"]);
    }
}

fn calibrate(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_plimsoll-sim"));
    command
        .args(["calibrate", "--nemesis", "no-such-program"])
        .args(arguments);
    command.output().expect("the program was built")
}

#[test]
fn kept_measurements_are_predicted_without_measuring_again() {
    let kept = concat!("--measurements=", env!("CARGO_MANIFEST_DIR"), "/data/two-cores.json");
    let ended = calibrate(&[
        "--validate",
        "--calibration=two-cores",
        kept,
        "--runs=1",
        "--only=5 nodes, WAN, 10 ",
    ]);
    let table = String::from_utf8_lossy(&ended.stdout);
    assert!(
        table.contains("commits/s: 1 of 1") && table.contains("p50, ms: 1 of 1"),
        "{ended:?}"
    );
}

#[test]
fn what_cannot_be_measured_is_refused_with_a_remedy() {
    for (arguments, remedy) in [
        (&[][..], "--nemesis"),
        (&["--validate", "--only=7"], "5 nodes, one killed"),
    ] {
        let ended = calibrate(arguments);
        assert_eq!(ended.status.code(), Some(64));
        assert!(String::from_utf8_lossy(&ended.stderr).contains(remedy), "{ended:?}");
    }
}
