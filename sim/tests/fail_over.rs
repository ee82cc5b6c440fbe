//! One machine dies, stands still or limps, and what that costs the clients of the others: the
//! bundled scenarios of `fail-over`, for each machine that it may be.

use plimsoll_sim::internal::bundled;
use plimsoll_sim::internal::report::Judgement;
use plimsoll_sim::internal::run::Finished;

/// Runs a bundled scenario with these settings. It must pass all its checks, also that of the
/// longest time without a commit.
fn passes(name: &str, settings: &[&str]) -> Finished {
    let given: Vec<String> = settings.iter().map(|setting| (*setting).to_owned()).collect();
    let scenario = bundled::load(name, &given).unwrap_or_else(|error| panic!("{error}"));
    let finished = crate::simulate(&scenario, 1);
    let (violations, undecided) = (&finished.report.violations, &finished.report.undecided);
    assert_eq!(
        finished.report.judgement(),
        Judgement::Pass,
        "{name} {settings:?}: {violations:?} {undecided:?}"
    );
    finished
}

/// Few clients, so that a run takes a few seconds of an unoptimised build.
const FEW: [&str; 2] = [
    "workload.clients_per_region=3",
    "workload.arrivals={closed={think_ms=5}}",
];

/// Lets each of these nodes die in turn after three seconds, and stand still for two.
fn each_fails(name: &str, nodes: &[(u32, &str)], more: &[&str]) {
    let short = [&FEW[..], &["world.warm_up_s=2", "world.load_s=6"], more].concat();
    for (node, region) in nodes {
        let harmed = format!("expect.gap.harmed=[{region:?}]");
        let dies = format!("faults.crash=[{{place={node},at_s=3}}]");
        let stops = format!("faults.pause=[{{place={node},at_s=3,for_s=2}}]");
        passes(name, &[&short[..], &[&dies, &harmed]].concat());
        passes(name, &[&short[..], &["faults.crash=[]", &stops, &harmed]].concat());
    }
}

#[test]
#[ignore = "for the long tier"]
fn in_a_data_centre_clients_wait_for_a_tenth_of_a_second() {
    each_fails("fail-over-lan", &[(1, "a"), (2, "b"), (3, "c")], &[]);
}

#[test]
fn over_regions_clients_wait_for_about_half_a_second() {
    each_fails("fail-over-wan", &[(2, "b"), (3, "c")], &[]);
    // The first node is the nearest one of both others, which then commit over the longest link.
    each_fails("fail-over-wan", &[(1, "a")], &["expect.gap.max_ms=540"]);
}

#[test]
fn the_death_of_a_node_without_clients_is_no_event() {
    passes("fail-over-parked", &FEW);
}

#[test]
#[ignore = "for the long tier"]
fn with_nine_nodes_in_five_regions_clients_wait_for_half_a_second() {
    for (node, region) in [(1, "us-east-1"), (5, "ap-southeast-2"), (8, "eu-west-1")] {
        let dies = format!("faults.crash=[{{place={node},at_s=2.2}}]");
        let harmed = format!("expect.gap.harmed=[{region:?}]");
        let short = ["world.warm_up_s=1", "world.load_s=3.6", &dies, &harmed];
        passes("fail-over-nine", &[&FEW[..], &short].concat());
    }
}

/// A machine that holds all nodes stands still now and then. That says nothing of how long a single
/// node may be silent.
#[test]
fn clients_wait_no_longer_after_the_whole_machine_stood_still() {
    let all = |at_s: f64, for_s: f64| -> String {
        let one = |node| format!("{{place={node},at_s={at_s},for_s={for_s}}}");
        [1, 2, 3].map(one).join(",")
    };
    for before in ["", "{place=3,at_s=3,for_s=0.045},"] {
        let pauses = format!("faults.pause=[{before}{}]", all(4.7, 0.085));
        passes("fail-over-lan", &[&FEW[..], &[&pauses, "world.warm_up_s=4.9"]].concat());
    }
}

/// Runs three nodes of a data centre, the last of which limps from 5 s to 25 s. The others must keep
/// 0.8 of their throughput from the third second on.
fn limps(how: &str) -> u64 {
    let limping = [
        "faults.crash=[]",
        "expect.gap.max_ms=600",
        "world.load_s=25",
        "workload.clients_per_region=2",
        "workload.arrivals={closed={think_ms=20}}",
        "expect.throughput={share=0.8,before_s=[2,5],after_s=[8,25],without=[\"c\"]}",
        how,
    ];
    passes("fail-over-lan", &limping).epoch_changes
}

/// The process of the last node is stopped for the first part of each period.
fn stutters(stopped_s: f64, period_s: f64) -> u64 {
    let periods = (20.0 / period_s) as u32;
    let pause = |period| {
        let at_s = 5.0 + f64::from(period) * period_s;
        format!("{{place=3,at_s={at_s},for_s={stopped_s}}}")
    };
    let pauses: Vec<String> = (0..periods).map(pause).collect();
    limps(&format!("faults.pause=[{}]", pauses.join(",")))
}

#[test]
fn a_node_that_is_stopped_again_and_again_ends_few_epochs() {
    let epochs = [stutters(0.4, 0.5), stutters(1.0, 2.0)];
    assert!(epochs.iter().all(|epochs| *epochs <= 4), "{epochs:?}");
}

#[test]
fn a_node_whose_disk_is_slow_or_full_ends_few_epochs() {
    let slow = limps("faults.slow=[{place=3,part=\"disk\",factor=400,from_s=5,until_s=25}]");
    let full = limps("faults.disk=[{place=3,fault=\"full\",at_s=5,for_s=20}]");
    assert!(slow <= 4 && full <= 4, "{slow} and {full}");
}

/// Lost frames are not waited for, as the next one says the same and more.
#[test]
fn lost_packets_hardly_delay_a_commit() {
    let medians = |loss: f64| {
        let loss = format!("faults.loss={loss}");
        let light = ["faults.crash=[]", "world.load_s=15", "workload.clients_per_region=4"];
        let report = passes("fail-over-wan", &[&light[..], &[&loss]].concat()).report;
        let regions = report.regions.into_iter();
        let medians: Vec<f64> = regions.filter_map(|(_, region)| region.commit_ms.p50).collect();
        medians
    };
    let none = medians(0.0);
    for (loss, most) in [(0.01, 1.1), (0.05, 1.25)] {
        for (lossy_ms, none_ms) in medians(loss).into_iter().zip(&none) {
            assert!(
                lossy_ms <= none_ms * most,
                "{lossy_ms} ms in place of {none_ms} ms, {loss} lost"
            );
        }
    }
}
