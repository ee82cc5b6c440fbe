//! Scenarios of deployments: each key has the effect that it promises, and nonsense is refused.

use plimsoll_sim::internal::bundled;
use plimsoll_sim::internal::report::Judgement;
use plimsoll_sim::internal::run::{Finished, run};
use plimsoll_sim::scenario::{Scenario, ScenarioError};
use plimsoll_workload::history::Phase;

fn load(name: &str, settings: &[&str]) -> Result<Scenario, ScenarioError> {
    let short = ["world.load_s=3", "world.warm_up_s=1"];
    let settings: Vec<String> = short.iter().chain(settings).map(ToString::to_string).collect();
    bundled::load(name, &settings)
}

fn finish(name: &str, settings: &[&str]) -> Finished {
    let scenario = load(name, settings).unwrap_or_else(|error| panic!("{error}"));
    run(name, &scenario, 1, &mut |_| {}).expect("the scenario is valid")
}

#[track_caller]
fn sound(name: &str, settings: &[&str]) -> Finished {
    let finished = finish(name, settings);
    assert_eq!(
        finished.report.judgement(),
        Judgement::Pass,
        "{}",
        finished.report.table()
    );
    finished
}

fn p50_ms(finished: &Finished, region: usize) -> f64 {
    finished.report.regions[region]
        .1
        .commit_ms
        .p50
        .expect("the region has commits")
}

#[test]
fn each_region_has_its_own_load_and_one_without_a_replica_pays_the_way_to_the_nearest() {
    let finished = sound("deployment", &[]);
    let (regions, table) = (&finished.report.regions, finished.report.table());
    for ((_, region), rate) in regions.iter().zip([180.0, 45.0, 90.0, 45.0]) {
        assert!((0.7..1.3).contains(&(region.throughput / rate)), "{table}");
    }
    let way_ms = load("deployment", &[]).unwrap().check().unwrap().distance_ms(3, 1);
    assert_eq!(regions[3].1.bound_ms, regions[1].1.bound_ms + way_ms);
    assert!(
        way_ms > 90.0 && (p50_ms(&finished, 3) - p50_ms(&finished, 1) - way_ms).abs() < 3.0,
        "{table}"
    );
}

#[test]
fn a_closed_loop_has_as_many_clients_as_each_region_is_given() {
    let clients = "workload.clients_in={us-east-1=3,us-west-2=0,ap-northeast-1=2}";
    let finished = sound("deployment", &[clients, "workload.arrivals={closed={think_ms=0}}"]);
    let first = finished
        .history
        .entries
        .iter()
        .take_while(|entry| entry.time_us <= 10_000);
    let mut regions: Vec<usize> = first.map(|entry| entry.region).collect();
    regions.sort_unstable();
    assert_eq!(regions, [0, 0, 0, 2, 3, 3]);
}

#[test]
fn several_workloads_have_their_shares_and_each_has_its_checker() {
    let also = "workload.also=[{kind='counter',share=0.2,keys=5},{kind='list-append',share=0.4,keys=5}]";
    let finished = sound("deployment", &[also, "workload.keys=20"]);
    let calls = || finished.history.entries.iter().filter(|entry| entry.id.is_some());
    for (function, share) in [("increment", 0.2), ("txn", 0.4), ("timeline", 0.2)] {
        let own = calls().filter(|entry| entry.function == function).count();
        assert!(
            (own as f64 / calls().count() as f64 - share).abs() < 0.05,
            "{function}: {own}"
        );
    }
    assert!(finished.report.checks.contains_key("counters"));
    let planted = finish("deployment", &[also, "workload.keys=20", "faults.planted=early-reply"]);
    for check in ["registers", "list-append"] {
        assert_eq!(planted.report.checks[check], Judgement::Fail, "{check}");
    }
}

#[test]
fn large_values_fill_a_narrow_link_and_are_read_back_whole() {
    let with = |bytes| {
        let narrow = "world.network.bandwidth_mbit_per_s=8";
        let light = "workload.clients_in={}";
        sound(
            "deployment",
            &[narrow, light, "workload.kind=put2", "workload.keys=200", bytes],
        )
    };
    // Two values of 10,001 bytes take 20 ms on such a link.
    let [small, large] = ["workload.value_bytes=8", "workload.value_bytes=10001"].map(|bytes| p50_ms(&with(bytes), 0));
    assert!(large > small + 15.0, "{small} and {large}");
}

#[test]
fn a_region_of_three_nodes_dies_for_good_and_its_clients_commit_elsewhere() {
    let finished = sound("region-lost", &["world.load_s=7"]);
    let mut late = finished
        .history
        .entries
        .iter()
        .filter(|entry| entry.time_us > 4_000_000);
    assert!(late.any(|entry| entry.region == 2 && entry.phase == Phase::Ok && entry.id.is_some()));
    assert_eq!(finished.report.faults["crash"], 3);
}

#[test]
fn the_final_reads_do_not_wait_for_a_dead_region() {
    let first_dies = "faults.crash=[{place='us-east-1',at_s=2}]";
    sound("region-lost", &[first_dies, "workload.retry=0", "world.drain_s=3"]);
}

#[test]
fn nonsense_is_refused_with_its_key_and_what_to_do() {
    for (setting, says) in [
        ("world.drain_s=9.9", "world.drain_s: 9.9 s is shorter than the deadline"),
        (
            "workload.clients_in.mars=1",
            "clients_in.mars: mars is not in world.regions",
        ),
        ("workload.quiet_regions=['us-east-1']", "keep one of the two"),
        ("workload.value_bytes=7", "value_bytes: 7 is outside 8 to 65536"),
        ("workload.kind=list-append", "value_bytes: only the values of retwis"),
        (
            "workload.also=[{kind='put2',share=0.1}]",
            "also.0.kind: an earlier workload",
        ),
        ("workload.also=[{kind='counter',share=1}]", "must be below 1"),
        (
            "workload.also=[{kind='counter',share=0.1,keys=0}]",
            "also.0.keys: 0 is outside",
        ),
        ("workload.also=[{kind='cycle',share=0.1,keys=2}]", "workload.also.0: "),
        ("faults.link=[{from=1,to=2}]", "set loss or delay_ms"),
        ("faults.link=[{from=1,to=4,loss=0.1}]", "link.0.to: there is no node 4"),
        (
            "faults.crash=[{place='ap-northeast-1',at_s=1}]",
            "ap-northeast-1 has no node",
        ),
        ("world.delays_file='none.csv'", "delays_file: none.csv cannot be read"),
        ("swarm.world=drawn", "a random world has its own regions"),
    ] {
        let error = load("deployment", &[setting]).unwrap_err().to_string();
        assert!(error.contains(says), "{setting}: {error}");
    }
}
