//! Checks the keys that describe a deployment: where the load is, what it consists of, and which
//! links are poor. Its tests are in `tests/deployments.rs`.

use plimsoll_workload::{Data, REGISTER_BYTES, WorkloadConfig};

use super::{Places, Problems, check_window};
use crate::client::scripts;
use crate::scenario::{Place, Scenario, SwarmWorld};

pub(super) fn check(scenario: &Scenario, problems: &mut Problems) {
    let (world, workload) = (&scenario.world, &scenario.workload);
    let deadline_s = workload.deadline_ms / 1e3;
    if world.drain_s < deadline_s {
        let message = format!(
            "{} s is shorter than the deadline of the last call, so a healthy cluster could fail: set at least \
             {deadline_s}, or lower workload.deadline_ms",
            world.drain_s
        );
        problems.add("world.drain_s", message);
    }
    if world.delays_file.is_some() {
        problems.add(
            "world.delays_file",
            "a file can be named only in the scenario file itself: set world.rtt_ms",
        );
    }
    let is_drawn = scenario
        .swarm
        .as_ref()
        .is_some_and(|swarm| swarm.world == SwarmWorld::Drawn);
    let is_plain = workload.clients_in.is_empty() && workload.also.is_empty() && workload.value_bytes.is_none();
    if is_drawn && !(is_plain && scenario.faults.link.is_empty()) {
        let message = "a random world has its own regions and workload: set \"given\" to use workload.clients_in, \
             workload.also, workload.value_bytes or faults.link";
        problems.add("swarm.world", message);
    }
    check_clients(scenario, problems);
    check_parts(workload, problems);
    check_links(scenario, problems);
}

fn check_clients(scenario: &Scenario, problems: &mut Problems) {
    let (places, workload) = (Places::new(&scenario.world), &scenario.workload);
    for (region, clients) in &workload.clients_in {
        let key = format!("workload.clients_in.{region}");
        if *clients > 0 && workload.quiet_regions.contains(region) {
            problems.add(
                &key,
                "the region is in workload.quiet_regions as well: keep one of the two",
            );
        }
        places.check(key, &Place::Region(region.clone()), problems);
    }
}

fn check_parts(workload: &WorkloadConfig, problems: &mut Problems) {
    let parts = workload.parts();
    if let Some(bytes) = workload.value_bytes {
        let (low, high) = (*REGISTER_BYTES.start() as f64, *REGISTER_BYTES.end() as f64);
        problems.number("workload.value_bytes", bytes as f64, low, high);
        if parts.iter().all(|(_, part)| part.kind.data() != Data::Registers) {
            problems.add(
                "workload.value_bytes",
                "only the values of retwis, ycsb+t and put2 have a size: use one of these",
            );
        }
    }
    if parts[0].0 < 1e-9 {
        problems.add(
            "workload.also",
            "no call is left for workload.kind: the shares together must be below 1",
        );
    }
    for (number, (share, part)) in parts[1..].iter().enumerate() {
        let (key, data) = (format!("workload.also.{number}"), part.kind.data());
        problems.number(format!("{key}.share"), *share, 1e-6, 1.0);
        if parts[..=number].iter().any(|(_, other)| other.kind.data() == data) {
            let message = "an earlier workload has the same keys: take at most one of retwis, ycsb+t and put2, \
                           one of transfer, counter and cycle, and one list-append";
            problems.add(format!("{key}.kind"), message);
        }
        let keys_max = i64::MAX as u64 / part.initial_balance.max(1);
        problems.number(format!("{key}.keys"), part.keys as f64, 1.0, keys_max as f64);
        if problems.0.is_empty()
            && let Err(error) = scripts(part, None)
        {
            problems.add(key, error.to_string());
        }
    }
}

fn check_links(scenario: &Scenario, problems: &mut Problems) {
    let places = Places::of_nodes(&scenario.world);
    for (number, link) in scenario.faults.link.iter().enumerate() {
        let key = format!("faults.link.{number}");
        check_window(&key, link.from_s, link.until_s, problems);
        places.check(format!("{key}.from"), &link.from, problems);
        places.check(format!("{key}.to"), &link.to, problems);
        problems.share(&format!("{key}.loss"), link.loss);
        problems.millis(&format!("{key}.delay_ms"), link.delay_ms);
        if link.from == link.to && matches!(link.to, Place::Node(_)) {
            problems.add(
                format!("{key}.to"),
                "a node has no link to itself: choose two different ends",
            );
        }
        if link.loss == 0.0 && link.delay_ms == 0.0 {
            problems.add(key, "the link fault has no effect: set loss or delay_ms");
        }
    }
}
