//! An idle cluster sends little, and answers the first transaction at once.

use crate::cluster;

use cluster::{Cluster, node};
use plimsoll::Profile;

/// The cluster, after a transaction and 100 s in which nothing was asked of it.
fn asleep(mut cluster: Cluster) -> Cluster {
    cluster.run_until_ms(500);
    let first = cluster.submit(node(1), 1);
    cluster.run_until_ms(100_000);
    cluster.settlement(first);
    cluster
}

fn epoch(cluster: &Cluster) -> u64 {
    cluster.node(node(1)).membership().epoch.number()
}

#[test]
fn a_cluster_without_traffic_for_a_minute_sends_a_frame_a_second_and_answers_as_before() {
    for (delay_ms, profile) in [(1, Profile::lan()), (40, Profile::wan())] {
        let mut cluster = asleep(Cluster::asking(3, delay_ms, profile));
        let (began, frames) = (epoch(&cluster), |cluster: &Cluster| {
            cluster.node(node(2)).counters().frames
        });
        let before = frames(&cluster);
        cluster.run_until_ms(120_000);
        let sent = frames(&cluster) - before;
        assert!((40..=100).contains(&sent), "{sent} frames to two peers in 20 s");
        let next = cluster.submit(node(1), 2);
        cluster.run_until_ms(125_000);
        let took_ms = cluster.answered_at_ms(next) - 120_000.0;
        let most_ms = (4 * delay_ms + 10) as f64;
        assert!(took_ms < most_ms, "{took_ms} ms over ways of {delay_ms} ms");
        assert_eq!(epoch(&cluster), began, "no node was taken for dead");
    }
}

#[test]
fn who_has_died_meanwhile_is_left_out_as_soon_as_somebody_waits() {
    for after_ms in [500, 2_000, 30_000] {
        let mut cluster = asleep(Cluster::asking(3, 1, Profile::lan()));
        cluster.crash(node(3));
        cluster.run_until_ms(100_000 + after_ms);
        let next = cluster.submit(node(1), 2);
        cluster.run_until_ms(110_000 + after_ms);
        let took_ms = cluster.answered_at_ms(next) - (100_000 + after_ms) as f64;
        assert!(took_ms < 600.0, "{took_ms} ms, {after_ms} ms after the death");
    }
}

#[test]
fn who_starts_while_the_others_sleep_takes_them_for_alive() {
    let mut cluster = asleep(Cluster::asking(3, 1, Profile::lan()));
    cluster.crash(node(3));
    cluster.run_until_ms(100_300);
    cluster.restart(node(3));
    cluster.run_until_ms(110_000);
    let settled = epoch(&cluster);
    assert_eq!(cluster.node(node(1)).membership().coordinators.len(), 3);
    cluster.run_until_ms(300_000);
    assert_eq!(epoch(&cluster), settled);
}
