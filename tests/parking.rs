//! A coordinator without clients promises ahead of its clock, so that nobody waits for it.

use crate::cluster;

use cluster::{Cluster, node};
use plimsoll::Profile;

/// Clients of these nodes submit a transaction every 10 ms, and the third node dies `late_ms`
/// after one of them, at about 5 s.
/// *Gives* the longest time between two answers to clients of the first node, in milliseconds.
fn longest_wait_ms(mut cluster: Cluster, busy: &[u32], late_ms: u64) -> f64 {
    const DIES_MS: u64 = 5_000;
    let mut of_first = Vec::new();
    cluster.run_until_ms(2_000);
    for at_ms in (2_000..DIES_MS + 2_000).step_by(10) {
        for id in busy.iter().filter(|id| at_ms < DIES_MS || **id != 3) {
            let request = cluster.submit(node(*id), at_ms * 10 + u64::from(*id));
            of_first.extend((*id == 1).then_some(request));
        }
        if at_ms + 10 == DIES_MS {
            cluster.run_until_ms(at_ms + late_ms);
            cluster.crash(node(3));
        }
        cluster.run_until_ms(at_ms + 10);
    }
    cluster.run_until_ms(DIES_MS + 5_000);
    let answered = of_first.iter().map(|request| cluster.answered_at_ms(*request));
    let mut answered: Vec<f64> = answered.collect();
    answered.sort_by(f64::total_cmp);
    let waits = answered.windows(2).map(|pair| pair[1] - pair[0]);
    waits.fold(0.0, f64::max)
}

#[test]
fn the_death_of_a_coordinator_without_clients_costs_the_others_little_or_nothing() {
    let apart = |profile: Profile, delay_ms, late_ms| {
        let wait_ms = |busy| longest_wait_ms(Cluster::new(3, delay_ms, profile.clone()), busy, late_ms);
        (wait_ms(&[1]), wait_ms(&[1, 3]))
    };
    // A transaction that meets the change of the epoch waits for it, which takes up to four round
    // trips. None waits until the death is noticed.
    for late_ms in [2, 6, 10] {
        let (parked, busy) = apart(Profile::lan(), 1, late_ms);
        assert!(parked < 19.0 && busy > 50.0, "{parked} and {busy} ms");
    }
    let (parked, busy) = apart(Profile::wan(), 40, 10);
    assert!(parked < busy - 100.0, "{parked} and {busy} ms");
}

/// It has promised what lies ahead, so its first transaction lies there too, and the others' next
/// promises reach it.
#[test]
fn the_first_transaction_of_a_parked_coordinator_costs_one_round_trip_more_at_most() {
    let mut cluster = Cluster::new(3, 40, Profile::wan());
    cluster.run_until_ms(500);
    for at_ms in (500..3_000).step_by(10) {
        cluster.submit(node(1), at_ms);
        cluster.run_until_ms(at_ms + 10);
    }
    let first = cluster.submit(node(3), 1);
    cluster.run_until_ms(4_000);
    let took_ms = cluster.answered_at_ms(first) - 3_000.0;
    assert!((80.0..165.0).contains(&took_ms), "{took_ms} ms");
}

/// A clock may be ahead by as much as the promise, and the two together by more than the others
/// take for a clock.
#[test]
fn what_is_promised_ahead_is_not_taken_for_a_clock() {
    let mut cluster = Cluster::new(3, 1, Profile::lan());
    cluster.offset_ms.insert(node(3), 400);
    cluster.run_until_ms(500);
    for at_ms in (500..3_000).step_by(10) {
        cluster.submit(node(1), at_ms);
        cluster.run_until_ms(at_ms + 10);
    }
    for id in [1, 2] {
        assert_eq!(cluster.node(node(id)).counters().ahead_of_clock, 0, "at n{id}");
    }
}
