//! Nodes that are not who they say: a lost disk, an older copy of it, a copy beside the original,
//! another cluster, a stranger. Whoever has forgotten what it acknowledged never counts in a
//! majority again (invariant I-15), and is told why.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use crate::cluster;

use cluster::{Cluster, START_MS, node, transaction};
use plimsoll::Profile;
use plimsoll::id::{Epoch, NodeId};
use plimsoll::time::Hlc;
use plimsoll_protocol::decree::Decree;
use plimsoll_protocol::hello::Unwelcome;
use plimsoll_protocol::message::{Append, Decided, Message};
use plimsoll_protocol::node::Standing;
use plimsoll_protocol::{Change, ChangeError, LogEntry, Refusal, Reply};

const N1: u32 = 1;

/// Three nodes that have committed something.
fn warm() -> Cluster {
    let mut cluster = Cluster::asking(3, 1, Profile::lan());
    cluster.run_until_ms(200);
    let request = cluster.submit(node(N1), 1);
    cluster.run_until_ms(1_000);
    cluster.settlement(request);
    cluster
}

fn refused(cluster: &Cluster, at: u32, peer: u32) -> Option<Unwelcome> {
    let mut refused = cluster.node(node(at)).refused_peers();
    refused.find(|(refused, _)| *refused == node(peer)).map(|(_, why)| why)
}

fn standing(cluster: &Cluster, at: u32) -> Standing {
    let at = node(at);
    cluster.node(at).standing(cluster.now(at).monotonic)
}

#[test]
fn a_node_with_an_empty_disk_is_refused_and_helps_no_majority() {
    // An acknowledged write that only 1 and 2 have seen.
    let mut cluster = warm();
    cluster.cuts.extend([
        (node(1), node(3)),
        (node(2), node(3)),
        (node(3), node(1)),
        (node(3), node(2)),
    ]);
    cluster.run_until_ms(3_000);
    let secret = cluster.submit(node(1), 42);
    cluster.run_until_ms(4_000);
    let written = cluster.settlement(secret).record;
    cluster.crash(node(1));
    cluster.crash(node(2));
    cluster.cuts.clear();
    cluster.others.insert(node(2), (99, 8));
    cluster.replace_disk(node(2), Vec::new());
    cluster.restart(node(2));
    cluster.run_until_ms(20_000);
    assert!(matches!(refused(&cluster, 3, 2), Some(Unwelcome::Storage { .. })));
    let second = standing(&cluster, 2);
    assert!(
        matches!(second, Standing::Outcast { by, .. } if by == node(3)),
        "{second:?}"
    );
    assert!(
        matches!(standing(&cluster, 3), Standing::NoMajority { .. }),
        "{:?}",
        standing(&cluster, 3)
    );
    assert_eq!(
        cluster.node(node(3)).membership().epoch,
        Epoch::FIRST,
        "nothing was decided without 1"
    );
    // With 1 and its disk the write is there, and 2 is still out.
    cluster.restart(node(1));
    let after = cluster.submit(node(3), 43);
    cluster.run_until_ms(40_000);
    assert!(cluster.settlement(after).record > written);
    assert!(
        cluster.evaluated[&node(3)].contains(&written),
        "the acknowledged write is at 3"
    );
    assert!(matches!(refused(&cluster, 1, 2), Some(Unwelcome::Storage { .. })));
}

#[test]
fn who_comes_back_with_an_older_copy_of_its_disk_is_refused_also_by_those_that_have_restarted() {
    let mut cluster = warm();
    let copy: Vec<LogEntry> = cluster.log(node(3)).to_vec();
    for number in 2..6 {
        cluster.submit(node(1), number);
        cluster.run_until_ms(number * 2_000);
    }
    cluster.crash(node(3));
    cluster.crash(node(2));
    cluster.replace_disk(node(3), copy);
    cluster.restart(node(2));
    cluster.restart(node(3));
    cluster.run_until_ms(20_000);
    for at in [1, 2] {
        let why = refused(&cluster, at, 3);
        assert!(matches!(why, Some(Unwelcome::Restored { .. })), "n{at}: {why:?}");
    }
    let request = cluster.submit(node(2), 9);
    cluster.run_until_ms(22_000);
    cluster.settlement(request);
}

#[test]
fn an_older_copy_is_refused_however_often_it_is_started() {
    // It hears its refusals, or runs alone at first.
    for is_alone in [false, true] {
        let mut cluster = warm();
        let copy: Vec<LogEntry> = cluster.log(node(3)).to_vec();
        cluster.submit(node(1), 2);
        cluster.run_until_ms(3_000);
        cluster.crash(node(1));
        cluster.crash(node(3));
        cluster.replace_disk(node(3), copy);
        if is_alone {
            cluster.cuts.extend([(node(2), node(3)), (node(3), node(2))]);
        }
        for round in 1..=40 {
            if round > 30 {
                cluster.cuts.clear();
            }
            cluster.restart(node(3));
            cluster.run_until_ms(3_000 + round * 500);
            let standing = standing(&cluster, 3);
            let is_refused = matches!(
                standing,
                Standing::Outcast {
                    why: Unwelcome::Restored { .. },
                    ..
                }
            );
            assert!(is_refused || !cluster.cuts.is_empty(), "start {round}: {standing:?}");
            cluster.crash(node(3));
        }
    }
}

#[test]
fn a_copy_that_misses_a_single_write_is_refused_and_one_that_misses_none_is_taken() {
    for misses in [true, false] {
        let mut cluster = warm();
        let copy: Vec<LogEntry> = cluster.log(node(3)).to_vec();
        if misses {
            let request = cluster.submit(node(1), 2);
            cluster.run_until_ms(1_010);
            cluster.settlement(request);
        }
        cluster.crash(node(3));
        cluster.replace_disk(node(3), copy);
        if !misses {
            // The node is taken in, so the checker must see its votes.
            cluster.unwatched.remove(&node(3));
        }
        cluster.restart(node(3));
        cluster.run_until_ms(6_000);
        let why = refused(&cluster, 1, 3);
        assert_eq!(matches!(why, Some(Unwelcome::Restored { .. })), misses, "{why:?}");
    }
}

#[test]
fn a_second_process_from_the_same_folder_is_found_out_and_one_start_later_all_is_well() {
    let mut cluster = warm();
    cluster.crash(node(3));
    let folder: Vec<LogEntry> = cluster.log(node(3)).to_vec();
    // The copy runs for a while, and then the original is started as well: two runs of one number.
    cluster.restart(node(3));
    cluster.run_until_ms(1_500);
    cluster.crash(node(3));
    cluster.others.insert(node(3), (3, 8));
    cluster.replace_disk(node(3), folder);
    cluster.restart(node(3));
    cluster.run_until_ms(3_000);
    assert_eq!(cluster.halted.len(), 1, "{:?}", cluster.halted);
    assert!(cluster.halted[0].1.contains("running twice"), "{:?}", cluster.halted);
    let request = cluster.submit(node(1), 9);
    cluster.run_until_ms(6_000);
    cluster.settlement(request);
}

#[test]
fn a_node_that_restarts_in_order_is_taken_in_again() {
    let mut cluster = warm();
    for round in 0..3 {
        cluster.crash(node(2));
        cluster.restart(node(2));
        cluster.run_until_ms(3_000 + round * 2_000);
        assert_eq!(standing(&cluster, 2), Standing::Serving);
    }
    assert_eq!((refused(&cluster, 1, 2), refused(&cluster, 3, 2)), (None, None));
}

/// What a certified node says that has no part in the cluster. Its hello is in order.
fn from_stranger(cluster: &mut Cluster, messages: impl Fn(&Cluster) -> Vec<Message>) {
    let stranger = node(9);
    cluster.start_learner(stranger);
    cluster.run_until_ms(2_000);
    for to in [1, 2, 3] {
        let hello = cluster.node(stranger).introduction(node(to), cluster.now(stranger));
        let mut said = vec![hello.unwrap()];
        said.extend(messages(cluster));
        cluster.receive(node(to), stranger, said);
    }
}

#[test]
fn nobody_else_ends_the_stream_of_a_coordinator() {
    let mut cluster = warm();
    from_stranger(&mut cluster, |_| {
        vec![Message::Append(Append {
            epoch: Epoch::FIRST,
            coordinator: node(1),
            prev: Hlc::ZERO,
            upto: Hlc::MAX,
            ahead_ms: 0,
            records: Vec::new(),
        })]
    });
    let request = cluster.submit(node(1), 2);
    cluster.run_until_ms(4_000);
    cluster.settlement(request);
    let strangers: u64 = (1..=3).map(|id| cluster.node(node(id)).counters().strangers).sum();
    assert!(strangers >= 3, "{strangers}");
    assert_eq!(cluster.node(node(2)).membership().epoch, Epoch::FIRST);
}

#[test]
fn a_decree_that_only_a_stranger_knows_of_ends_nothing() {
    let mut cluster = warm();
    from_stranger(&mut cluster, |cluster| {
        let ending = cluster.node(node(1)).membership().clone();
        let far = Hlc::from_unix_millis(START_MS + 2_100);
        let decree = Decree {
            skipped: None,
            placement: Default::default(),
            epoch: ending.epoch.next(),
            cut: ending
                .coordinators
                .iter()
                .map(|coordinator| (*coordinator, far))
                .collect(),
            start: far.next(),
            members: vec![node(1), node(2), node(9)],
            coordinators: vec![node(9)],
        };
        let follows = cluster.node(node(1)).chain();
        vec![Message::Decided(Decided { follows, decree })]
    });
    cluster.run_until_ms(4_000);
    for id in 1..=3 {
        assert_eq!(cluster.node(node(id)).membership().epoch, Epoch::FIRST, "n{id}");
    }
}

#[test]
fn the_copy_of_an_only_member_serves_nobody_once_others_have_joined() {
    let mut cluster = Cluster::asking(1, 1, Profile::lan());
    cluster.run_until_ms(500);
    let copy: Vec<LogEntry> = cluster.log(node(1)).to_vec();
    for joins in [2, 3] {
        cluster.start_learner(node(joins));
        let at_ms = 4_000 * u64::from(joins);
        cluster.run_until_ms(at_ms);
        let change = cluster.change(node(1), Change::Join(node(joins)));
        cluster.run_until_ms(at_ms + 3_000);
        let answer = &cluster.answers[&change].1;
        assert!(
            matches!(answer, cluster::Answer::Reply(Reply::Changed { .. })),
            "{answer:?}"
        );
    }
    cluster.crash(node(1));
    cluster.replace_disk(node(1), copy);
    cluster.restart(node(1));
    cluster.run_until_ms(25_000);
    assert_eq!(
        cluster.node(node(1)).membership().members,
        [node(1)],
        "it knows no others"
    );
    assert!(
        matches!(standing(&cluster, 1), Standing::Outcast { .. }),
        "{:?}",
        standing(&cluster, 1)
    );
    let request = cluster.submit(node(2), 9);
    cluster.run_until_ms(27_000);
    cluster.settlement(request);
}

/// As when each of two sites was begun by itself, with one authority for both.
#[test]
fn who_belongs_to_a_cluster_that_was_begun_apart_is_refused_on_both_sides_and_neither_history_changes() {
    let mut one = warm();
    let mut other = Cluster::asking(5, 1, Profile::lan());
    other.run_until_ms(2_000);
    let hello = |from: &Cluster, to| {
        let hello = from.node(node(3)).introduction(node(to), from.now(node(3)));
        vec![hello.expect("its run is durable")]
    };
    let (to_one, to_other) = (hello(&other, 1), hello(&one, 1));
    one.receive(node(1), node(3), to_one);
    other.receive(node(1), node(3), to_other);
    for cluster in [&mut one, &mut other] {
        let why = refused(cluster, 1, 3);
        assert!(matches!(why, Some(Unwelcome::Genesis { .. })), "{why:?}");
        let why = why.expect("just seen").to_string();
        assert!(
            why.contains("another cluster") && why.contains("`plimsoll init`"),
            "{why}"
        );
        assert_eq!(cluster.node(node(1)).membership().epoch, Epoch::FIRST);
    }
}

/// One cluster goes two ways from one beginning, as when a whole site was copied.
#[test]
fn who_has_come_another_way_from_the_same_beginning_is_refused() {
    let [mut one, other] = [3_000, 3_100].map(|joined_ms| {
        let mut cluster = warm();
        cluster.start_learner(node(4));
        cluster.run_until_ms(joined_ms);
        cluster.change(node(1), Change::Join(node(4)));
        cluster.run_until_ms(8_000);
        assert_eq!(cluster.node(node(4)).membership().members.len(), 4);
        cluster
    });
    let hello = other.node(node(4)).introduction(node(1), other.now(node(4)));
    one.receive(node(1), node(4), vec![hello.expect("its run is durable")]);
    let why = refused(&one, 1, 4);
    assert!(matches!(why, Some(Unwelcome::History { .. })), "{why:?}");
}

#[test]
fn the_number_of_a_member_that_has_left_is_used_up() {
    let mut cluster = warm();
    let leave = cluster.change(node(1), Change::Leave(node(3)));
    cluster.run_until_ms(4_000);
    assert!(matches!(
        cluster.answers[&leave].1,
        cluster::Answer::Reply(Reply::Changed { .. })
    ));
    let again = cluster.change(node(1), Change::Join(node(3)));
    let cluster::Answer::Reply(Reply::Refused(Refusal::Change(error))) = &cluster.answers[&again].1 else {
        panic!("it is refused at once: {:?}", cluster.answers[&again]);
    };
    assert_eq!(*error, ChangeError::UsedUp(node(3)));
    assert_eq!(standing(&cluster, 3), Standing::HasLeft);
}

#[test]
fn a_member_that_slept_while_all_others_were_replaced_finds_its_way() {
    let mut cluster = warm();
    let replaced: [(u32, u32); 2] = [(2, 4), (3, 5)];
    let isolated = |id: u32| {
        (1..=5)
            .filter(move |other| *other != id)
            .flat_map(move |other| [(node(id), node(other)), (node(other), node(id))])
    };
    for (_, joins) in replaced {
        cluster.start_learner(node(joins));
    }
    cluster.run_until_ms(2_000);
    cluster.cuts.extend(isolated(1));
    cluster.run_until_ms(5_000);
    for (place, (leaves, joins)) in replaced.into_iter().enumerate() {
        let at = if place == 0 { 3 } else { 4 };
        let (leaves, joins) = (node(leaves), node(joins));
        let change = cluster.change(node(at), Change::Replace { leaves, joins });
        cluster.run_until_ms(10_000 + 8_000 * place as u64);
        let answer = &cluster.answers[&change].1;
        assert!(
            matches!(answer, cluster::Answer::Reply(Reply::Changed { .. })),
            "{answer:?}"
        );
    }
    cluster.crash(node(2));
    cluster.crash(node(3));
    cluster.cuts.clear();
    cluster.run_until_ms(30_000);
    assert_eq!(cluster.node(node(1)).membership().members, [1, 4, 5].map(NodeId::new));
    let request = cluster.submit_transaction(node(1), transaction(77));
    cluster.run_until_ms(32_000);
    cluster.settlement(request);
}
