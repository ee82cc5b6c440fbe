//! Within a data centre, frames go at once to the node that waits for them, and seldom to others.

use crate::cluster;

use cluster::{Cluster, node};
use plimsoll::Profile;
use plimsoll::query::ReadMode;
use plimsoll_core::id::RequestId;

/// The time between two nodes, one way. It is that of a tick.
const WAY_MS: u64 = 1;

/// Nodes of which the first has had a transaction every half second, up to `until_ms`. After ten
/// seconds the others are parked.
fn active(nodes: u32, until_ms: u64) -> Cluster {
    let mut cluster = Cluster::new(nodes, WAY_MS, Profile::lan());
    for at_ms in (500..until_ms).step_by(500) {
        cluster.run_until_ms(at_ms);
        cluster.submit(node(1), at_ms);
    }
    cluster.run_until_ms(until_ms);
    cluster
}

/// The longest time that one of these requests takes. They come at every place in a quiet tick.
fn longest_ms(cluster: &mut Cluster, ask: impl Fn(&mut Cluster, u64) -> RequestId) -> f64 {
    let take = |_| {
        let at_ms = cluster.now_us / 1_000;
        let request = ask(cluster, at_ms);
        cluster.run_until_ms(at_ms + 21);
        cluster.answered_at_ms(request) - at_ms as f64
    };
    (0..10).map(take).fold(0.0, f64::max)
}

#[test]
fn between_requests_an_active_node_sends_once_in_a_quiet_tick() {
    let mut cluster = active(3, 1_600);
    let before = cluster.frames;
    cluster.run_until_ms(1_696);
    assert_eq!(cluster.frames - before, 6 * 96 / 8);
}

#[test]
fn a_lone_request_waits_for_no_tick() {
    // Of five nodes a third one has to acknowledge each promise, unless that was made ahead.
    for (nodes, until_ms, ways) in [(3, 2_000, 2), (3, 12_000, 2), (5, 2_000, 3), (5, 12_000, 2)] {
        let mut cluster = active(nodes, until_ms);
        let write_ms = longest_ms(&mut cluster, |cluster, number| cluster.submit(node(1), number));
        let read_ms = longest_ms(&mut cluster, |cluster, _| cluster.read(node(1), ReadMode::Strict));
        assert!(
            write_ms.max(read_ms) < (ways * WAY_MS) as f64 + 0.5,
            "{nodes} nodes after {until_ms} ms: {write_ms} and {read_ms} ms"
        );
    }
}

#[test]
fn acknowledgements_and_promises_are_not_hurried_to_a_node_that_does_not_wait() {
    let mut cluster = active(3, 2_000);
    let sent = |cluster: &Cluster| cluster.node(node(2)).counters().frames;
    let mut frames = 0;
    for number in 0..10 {
        let (at_ms, before) = (cluster.now_us / 1_000, sent(&cluster));
        cluster.submit(node(1), number);
        cluster.run_until_ms(at_ms + 2 * WAY_MS);
        frames += sent(&cluster) - before;
        cluster.run_until_ms(at_ms + 21);
    }
    // For each one frame to the first node, and now and then a quiet tick.
    assert!(frames <= 16, "{frames} frames for ten transactions");
}

#[test]
fn a_node_that_does_not_wait_evaluates_a_quiet_tick_later_at_most_or_two_ticks_among_five() {
    for (nodes, until_ms, later_ms) in [(3, 2_000, 8), (3, 12_000, 8), (5, 12_000, 2)] {
        let mut cluster = active(nodes, until_ms);
        for number in 0..10 {
            let (at_ms, before) = (cluster.now_us / 1_000, cluster.evaluated[&node(1)].len());
            cluster.submit(node(1), number);
            cluster.run_until_ms(at_ms + 2 * WAY_MS + later_ms);
            let counts: Vec<_> = cluster.evaluated.values().map(Vec::len).collect();
            assert_eq!(
                counts,
                vec![before + 1; nodes as usize],
                "{nodes} nodes after {until_ms} ms"
            );
            cluster.run_until_ms(at_ms + 21);
        }
    }
}

/// Submits a transaction at the first node every four ticks. Returns how long each took.
fn steady(cluster: &mut Cluster, count: u64) -> Vec<f64> {
    let from_ms = cluster.now_us / 1_000;
    let submit = |number| {
        let request = cluster.submit(node(1), from_ms + 4 * number);
        cluster.run_until_ms(from_ms + 4 * (number + 1));
        (request, from_ms + 4 * number)
    };
    let requests: Vec<_> = (0..count).map(submit).collect();
    cluster.run_until_ms(from_ms + 4 * count + 16);
    let took = |(request, at_ms)| cluster.answered_at_ms(request) - at_ms as f64;
    requests.into_iter().map(took).collect()
}

/// Three nodes without a delay between them, of which two are parked.
fn near() -> Cluster {
    let mut cluster = active(3, 12_000);
    for (one, other) in [(1, 2), (1, 3), (2, 3)] {
        cluster.set_delay_ms(node(one), node(other), 0);
    }
    steady(&mut cluster, 20);
    cluster
}

#[test]
fn a_record_goes_at_once_to_one_peer_and_to_the_other_with_its_quiet_tick() {
    let mut cluster = near();
    let sent = |cluster: &Cluster| cluster.node(node(1)).counters().frames;
    let before = sent(&cluster);
    assert!(steady(&mut cluster, 100).iter().all(|ms| *ms < 1.0));
    let frames = sent(&cluster) - before;
    assert!((150..160).contains(&frames), "{frames} frames in 416 ms");
}

#[test]
fn a_disk_that_hangs_costs_a_few_commits_three_ticks_whichever_node_has_it() {
    for hanging in 1..=3 {
        let mut cluster = near();
        cluster.sync_us.insert(node(hanging), None);
        let took = steady(&mut cluster, 50);
        let late = took.iter().filter(|ms| **ms >= 1.0).count();
        assert!(late <= 2 && took.iter().all(|ms| *ms < 4.0), "n{hanging}: {took:?}");
    }
}
