//! Wrong clocks: a minority of them is corrected by the others, moves nobody, and leaves nothing
//! behind. A step of all of them stops nothing.

use crate::cluster;

use cluster::{Cluster, START_MS, node};
use plimsoll::Profile;
use plimsoll_protocol::node::Standing;

const HOUR_MS: i64 = 3_600_000;
const OFF_MS: [i64; 10] = [
    200,
    -200,
    1_000,
    -1_000,
    HOUR_MS,
    -HOUR_MS,
    24 * HOUR_MS,
    -24 * HOUR_MS,
    365 * 24 * HOUR_MS,
    -365 * 24 * HOUR_MS,
];

/// Submits at every node in turn for so long, and gives the longest answer in milliseconds.
fn slowest_ms(cluster: &mut Cluster, nodes: u32, from_ms: u64, for_ms: u64) -> f64 {
    let mut slowest = 0.0_f64;
    for step in 0..for_ms / 100 {
        let at_ms = from_ms + step * 100;
        cluster.run_until_ms(at_ms);
        let request = cluster.submit(node(step as u32 % nodes + 1), 1_000 + at_ms);
        cluster.run_until_ms(at_ms + 99);
        slowest = slowest.max(cluster.answered_at_ms(request) - at_ms as f64);
    }
    slowest
}

#[test]
fn one_clock_of_three_or_five_is_wrong_in_flight_for_a_moment_or_for_ever_and_nobody_waits_for_it() {
    // For ever includes the first moment.
    for (nodes, is_for_ever, offsets) in [
        (3, true, &OFF_MS[..]),
        (3, false, &OFF_MS[3..6]),
        (5, true, &OFF_MS[4..6]),
    ] {
        for &off_ms in offsets {
            let mut cluster = Cluster::asking(nodes, 1, Profile::lan());
            cluster.run_until_ms(1_000);
            cluster.offset_ms.insert(node(nodes), off_ms);
            let slowest = slowest_ms(&mut cluster, nodes, 1_000, 1_000);
            assert!(slowest < 20.0, "{slowest} ms while n{nodes} is {off_ms} ms off");
            if !is_for_ever {
                cluster.offset_ms.clear();
            }
            let slowest = slowest_ms(&mut cluster, nodes, 2_000, 1_000);
            assert!(slowest < 20.0, "{slowest} ms after n{nodes} was {off_ms} ms off");
            let epochs: u64 = (1..=nodes)
                .map(|id| cluster.node(node(id)).counters().epoch_changes)
                .sum();
            assert_eq!(epochs, 0, "{off_ms}");
            let now = cluster.node(node(1)).watermark().unix_millis();
            assert!(now.abs_diff(START_MS + 3_000) < 1_000, "time has gone elsewhere: {now}");
        }
    }
}

#[test]
fn a_node_that_boots_with_a_wrong_clock_goes_by_the_others_and_leaves_nothing_behind() {
    for off_ms in OFF_MS {
        let mut cluster = Cluster::asking(3, 1, Profile::lan());
        cluster.run_until_ms(1_000);
        cluster.crash(node(3));
        cluster.offset_ms.insert(node(3), off_ms);
        cluster.restart(node(3));
        cluster.run_until_ms(1_250);
        cluster.crash(node(3));
        cluster.offset_ms.clear();
        cluster.restart(node(3));
        cluster.run_until_ms(4_000);
        let slowest = slowest_ms(&mut cluster, 3, 4_000, 1_000);
        assert!(slowest < 20.0, "{slowest} ms after n3 had booted {off_ms} ms off");
    }
}

/// As a virtual machine that was moved to another host, which took six seconds.
#[test]
fn a_machine_that_stood_still_and_comes_back_with_a_clock_that_lags_costs_no_more_than_a_dead_one() {
    for off_ms in [-20_000, -660_000] {
        let mut cluster = Cluster::asking(3, 1, Profile::lan());
        cluster.run_until_ms(1_000);
        for other in [1, 2] {
            cluster.cuts.extend([(node(3), node(other)), (node(other), node(3))]);
        }
        cluster.run_until_ms(7_000);
        cluster.cuts.clear();
        cluster.offset_ms.insert(node(3), off_ms);
        let mut slowest = 0.0_f64;
        for at_ms in (7_000..12_000).step_by(50) {
            cluster.run_until_ms(at_ms);
            let request = cluster.submit(node((at_ms / 50 % 2) as u32 + 1), at_ms);
            cluster.run_until_ms(at_ms + 49);
            slowest = slowest.max(cluster.answered_at_ms(request) - at_ms as f64);
        }
        assert!(slowest < 20.0, "{slowest} ms beside a machine that is {off_ms} ms off");
        let last = slowest_ms(&mut cluster, 3, 12_000, 1_000);
        assert!(last < 20.0, "{last} ms, and n3 is {off_ms} ms off");
    }
}

#[test]
fn all_clocks_step_and_commits_go_on_at_a_time_that_correct_ids_fit() {
    for nodes in [1, 3] {
        for (step_ms, restarts) in [
            (-2_000, false),
            (-HOUR_MS, false),
            (-HOUR_MS, true),
            (HOUR_MS, false),
            (60_000, false),
        ] {
            let mut cluster = Cluster::asking(nodes, 1, Profile::lan());
            cluster.run_until_ms(1_000);
            cluster.offset_ms.extend((1..=nodes).map(|id| (node(id), step_ms)));
            let what = format!("{nodes} nodes, a step of {step_ms} ms");
            assert!(slowest_ms(&mut cluster, nodes, 1_000, 8_000) < 20.0, "{what}");
            if restarts {
                (1..=nodes).for_each(|id| cluster.crash(node(id)));
                (1..=nodes).for_each(|id| cluster.restart(node(id)));
            } else if step_ms > 0 {
                cluster.offset_ms.clear();
            }
            assert!(slowest_ms(&mut cluster, nodes, 12_000, 8_000) < 20.0, "{what}");
            let now = cluster.node(node(1)).watermark().unix_millis();
            assert!(now.abs_diff(START_MS + 20_000) < 61_000, "{what}: the time is {now}");
        }
    }
}

#[test]
fn clocks_that_are_apart_within_the_limit_cost_nothing() {
    let mut cluster = Cluster::asking(3, 1, Profile::lan());
    cluster.offset_ms.extend([(node(1), 490), (node(2), -490)]);
    cluster.run_until_ms(8_000);
    let slowest = slowest_ms(&mut cluster, 3, 8_000, 2_000);
    assert!(slowest < 20.0, "{slowest} ms");
}

#[test]
fn who_hears_nobody_after_a_start_says_so_and_promises_nothing() {
    let mut cluster = Cluster::asking(3, 1, Profile::lan());
    cluster.run_until_ms(1_000);
    for id in 1..=3 {
        cluster.crash(node(id));
    }
    cluster.offset_ms.insert(node(3), HOUR_MS);
    cluster.restart(node(3));
    cluster.run_until_ms(3_000);
    let standing = cluster.node(node(3)).standing(cluster.now(node(3)).monotonic);
    let missing = vec![node(1), node(2)];
    assert_eq!(standing, Standing::Starting { missing });
    cluster.restart(node(1));
    cluster.restart(node(2));
    cluster.run_until_ms(6_000);
    let slowest = slowest_ms(&mut cluster, 3, 6_000, 1_000);
    assert!(slowest < 20.0, "{slowest} ms");
}

#[test]
fn the_others_are_not_behind_because_one_is_dead() {
    let profile = Profile::lan();
    // Nobody asks for anything, so promises come with every idle frame.
    let usual_ms = 2 * profile.idle_tick.as_millis() as u64;
    let mut cluster = Cluster::asking(3, 1, profile);
    cluster.run_until_ms(1_000);
    cluster.crash(node(3));
    for at_ms in (2_000..8_000).step_by(333) {
        cluster.run_until_ms(at_ms);
        for id in [1, 2] {
            let (node, now) = (cluster.node(node(id)), cluster.now(node(id)));
            let behind_ms = node.time(now).unix_millis() - node.evaluated().unix_millis();
            assert!(behind_ms < usual_ms, "{behind_ms} ms behind at {at_ms} ms");
        }
    }
}
