//! Members that do not coordinate serve their clients all the same: coordinators issue for them.

use crate::cluster;

use cluster::{Answer, Cluster, node};
use plimsoll::Profile;
use plimsoll_protocol::{Change, ReadMode, Reply};

/// Three members, of which 3 was cut off, and rests before it coordinates again; 1 is 10 ms away
/// from it, and 2 is 40 ms. *Gives* the time as well.
fn two_of_three() -> (Cluster, u64) {
    let mut cluster = Cluster::new(3, 40, Profile::wan());
    cluster.set_delay_ms(node(1), node(3), 10);
    cluster.run_until_ms(1000);
    let links = [(1, 3), (2, 3), (3, 1), (3, 2)].map(|(from, to)| (node(from), node(to)));
    cluster.cuts.extend(links);
    cluster.run_until_ms(4000);
    cluster.cuts.clear();
    let coordinates = |cluster: &Cluster| cluster.node(node(3)).membership().is_coordinator(node(3));
    let known = (4000..5000).find(|time| {
        cluster.run_until_ms(*time);
        !coordinates(&cluster)
    });
    (cluster, known.expect("3 hears that it was put out"))
}

#[test]
fn a_transaction_gets_its_place_from_a_coordinator_and_its_answer_here() {
    let (mut cluster, now) = two_of_three();
    let requests: Vec<_> = (1..=20).map(|number| cluster.submit(node(3), number)).collect();
    cluster.run_until_ms(now + 500);
    for request in requests {
        let settlement = cluster.settlement(request);
        assert_ne!(settlement.record.node, node(3));
        assert_eq!(settlement.record, settlement.effective, "it was issued once");
    }
    assert_eq!(cluster.evaluated[&node(2)].len(), 20);
}

#[test]
fn a_strict_read_waits_for_a_promise_that_was_made_after_it_began() {
    let (mut cluster, now) = two_of_three();
    // The watcher sees to it that the read holds everything that was answered before it began.
    let mut reads = Vec::new();
    for number in 1..=20 {
        cluster.submit(node(1 + number as u32 % 2), number);
        cluster.run_until_ms(now + number * 50);
        reads.push(cluster.read(node(3), ReadMode::Strict));
    }
    cluster.run_until_ms(now + 1500);
    for read in reads {
        assert!(
            matches!(cluster.answers[&read].1, Answer::Read(_)),
            "{:?}",
            cluster.answers[&read]
        );
    }
}

#[test]
fn what_is_lost_on_the_way_is_asked_of_the_next_and_takes_effect_once() {
    let (mut cluster, now) = two_of_three();
    cluster.cuts.insert((node(3), node(1)));
    let write = cluster.submit(node(3), 1);
    let read = cluster.read(node(3), ReadMode::Strict);
    cluster.run_until_ms(now + 900);
    assert!(!cluster.answers.contains_key(&write));
    cluster.run_until_ms(now + 1900);
    cluster.settlement(write);
    assert!(matches!(cluster.answers[&read].1, Answer::Read(_)));
    cluster.cuts.clear();
    let again = cluster.submit(node(2), 1);
    cluster.run_until_ms(now + 3000);
    assert_eq!(cluster.settlement(again).effective, cluster.settlement(write).effective);
}

#[test]
fn what_a_dead_coordinator_had_taken_is_asked_of_another() {
    let (mut cluster, now) = two_of_three();
    let write = cluster.submit(node(3), 1);
    cluster.run_until_ms(now + 11);
    cluster.crash(node(1));
    cluster.run_until_ms(now + 8000);
    assert_ne!(cluster.settlement(write).record.node, node(1));
}

#[test]
fn who_leaves_the_members_refuses_nothing_that_it_has_passed_on() {
    let (mut cluster, now) = two_of_three();
    cluster.run_until_ms(now + 200);
    cluster.cuts.extend([(node(1), node(3)), (node(2), node(3))]);
    let write = cluster.submit(node(3), 1);
    cluster.run_until_ms(now + 300);
    let change = cluster.change(node(1), Change::Leave(node(3)));
    cluster.run_until_ms(now + 4000);
    assert!(matches!(
        &cluster.answers[&change].1,
        Answer::Reply(Reply::Changed { .. })
    ));
    cluster.cuts.clear();
    cluster.run_until_ms(now + 8000);
    assert_eq!(cluster.evaluated[&node(2)].len(), 1, "it has taken effect");
    let told = &cluster.answers[&write].1;
    let is_honest = matches!(told, Answer::Reply(Reply::Settled(_) | Reply::Unknown(_)));
    assert!(is_honest, "{told:?}");
}
