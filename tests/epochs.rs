//! The end of an epoch by scripts: who dies, who is cut off, what was on its way, and what becomes
//! of it.

use crate::cluster;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster::{Answer, Cluster, START_MS, node};
use plimsoll::Profile;
use plimsoll::time::Hlc;
use plimsoll_core::id::{Epoch, NodeId, RequestId};
use plimsoll_core::transaction::Record;
use plimsoll_protocol::decree::{self, Ballot, Decree};
use plimsoll_protocol::message::{Accept, Append, Message, Prepare};
use plimsoll_protocol::node::Node;
use plimsoll_protocol::{Change, Effect, Input, LogEntry, Placement, ReadMode, Reply};

/// Nodes 40 ms apart that have been active for a while.
fn warm(count: u32) -> Cluster {
    let mut cluster = Cluster::new(count, 40, Profile::wan());
    cluster.run_until_ms(500);
    cluster.submit(node(1), 0);
    cluster.run_until_ms(1000);
    cluster
}

fn epoch(cluster: &Cluster, id: u32) -> Epoch {
    cluster.node(node(id)).membership().epoch
}

fn coordinators(cluster: &Cluster, id: u32) -> Vec<NodeId> {
    cluster.node(node(id)).membership().coordinators.clone()
}

fn assert_agree(cluster: &Cluster, ids: &[u32]) {
    let orders: Vec<_> = ids.iter().map(|id| &cluster.evaluated[&node(*id)]).collect();
    for order in &orders {
        assert_eq!(*order, orders[0]);
    }
}

fn assert_settled(cluster: &Cluster, request: RequestId) {
    assert!(
        matches!(
            cluster.answers.get(&request),
            Some((_, Answer::Reply(Reply::Settled(_))))
        ),
        "{request:?}: {:?}",
        cluster.answers.get(&request)
    );
}

#[test]
fn a_dead_coordinator_is_put_out_and_the_others_go_on() {
    for dead in 1..=3 {
        let mut cluster = warm(3);
        cluster.dead.insert(node(dead));
        let alive: Vec<u32> = (1..=3).filter(|id| *id != dead).collect();
        let request = cluster.submit(node(alive[0]), 1);
        cluster.run_until_ms(6000);
        assert_settled(&cluster, request);
        let stall = cluster.answered_at_ms(request) - 1000.0;
        // Suspicion, the turn of the second node, prepare and accept, and the commit itself.
        assert!(stall < 2000.0 + 1300.0 + 4.0 * 80.0, "n{dead}: {stall} ms");
        for id in &alive {
            assert!(epoch(&cluster, *id) > Epoch::FIRST);
            assert_eq!(
                coordinators(&cluster, *id),
                alive.iter().map(|id| node(*id)).collect::<Vec<_>>()
            );
        }
        assert_agree(&cluster, &alive);
    }
}

/// One of them lies above the bound with which its clock has started again, and the next epoch must
/// start above it.
#[test]
fn who_answers_for_the_end_of_an_epoch_counts_the_records_that_it_holds() {
    let cluster = Cluster::new(3, 1, Profile::lan());
    let (own, asks, epoch) = (node(1), node(2), Epoch::FIRST);
    let at_ms = |ms| Hlc::from_unix_millis(START_MS + ms);
    let transaction = cluster::transaction(1);
    let held = LogEntry::Records {
        epoch,
        coordinator: asks,
        records: vec![Arc::new(Record {
            hlc: at_ms(400),
            transaction,
        })],
    };
    let started = cluster.recovered(own, &[LogEntry::Ceiling(at_ms(100)), held]);
    let answer = answer_to_prepare(&cluster, started, asks, Vec::new());
    assert!(answer.clock >= at_ms(400), "{answer:?}");
}

/// The coordinator's clock is 400 ms fast, and it promises 250 ms beyond that. When it resigns, it
/// repeats the promise without the lead, which is too far ahead for this member's clock to follow.
#[test]
fn the_next_epoch_starts_above_the_last_promise_of_a_resigned_coordinator() {
    let cluster = Cluster::new(3, 1, Profile::lan());
    let (coordinator, promise) = (node(2), Hlc::from_unix_millis(START_MS + 650));
    let appends = [
        (Hlc::ZERO, promise, 250),
        (Hlc::ZERO, promise, 0),
        (promise, Hlc::MAX, 0),
    ];
    let appends = appends.map(|(prev, upto, ahead_ms)| {
        Message::Append(Append {
            epoch: Epoch::FIRST,
            coordinator,
            prev,
            upto,
            ahead_ms,
            records: Vec::new(),
        })
    });
    let answer = answer_to_prepare(&cluster, cluster.node(node(1)).clone(), coordinator, appends.into());
    assert!(answer.positions.contains(&(coordinator, Hlc::MAX)), "{answer:?}");
    assert!(answer.clock >= promise, "{answer:?}");
}

/// What `member` answers when `from` sends it these messages and then asks to end the first epoch.
fn answer_to_prepare(cluster: &Cluster, mut member: Node, from: NodeId, mut messages: Vec<Message>) -> decree::Answer {
    let (mut now, mut effects) = (cluster.now(member.id()), Vec::new());
    let (epoch, round, skip) = (Epoch::FIRST, 9, None);
    let ballot = Ballot { round, proposer: from };
    messages.push(Message::Prepare(Prepare { epoch, ballot, skip }));
    member.step(now, Input::Receive { from, messages }, &mut effects);
    let marks = effects.iter().filter_map(|effect| match effect {
        Effect::Persist { mark, .. } => Some(*mark),
        _ => None,
    });
    let mark = marks.max().expect("the promise is written first");
    member.step(now, Input::Persisted(mark), &mut effects);
    // The frame has a slot of its own.
    now.monotonic = now.monotonic.plus(Duration::from_millis(200));
    member.step(now, Input::Wake, &mut effects);
    let sent = effects.into_iter().filter_map(|effect| match effect {
        Effect::Send { messages, .. } => Some(messages),
        _ => None,
    });
    let answer = sent.flatten().find_map(|message| match message {
        Message::Promise(promise) => Some(promise.answer),
        _ => None,
    });
    answer.expect("the member answers")
}

#[test]
fn two_of_five_may_die_at_once() {
    let mut cluster = warm(5);
    cluster.dead.extend([node(1), node(4)]);
    let requests: Vec<RequestId> = [2, 3, 5].map(|at| cluster.submit(node(at), u64::from(at))).to_vec();
    cluster.run_until_ms(8000);
    for request in requests {
        assert_settled(&cluster, request);
    }
    assert_eq!(coordinators(&cluster, 3), [node(2), node(3), node(5)]);
    assert_agree(&cluster, &[2, 3, 5]);
}

#[test]
fn a_majority_that_is_dead_stops_everything_and_decides_nothing() {
    let mut cluster = warm(3);
    cluster.dead.extend([node(1), node(2)]);
    let request = cluster.submit(node(3), 1);
    cluster.run_until_ms(20_000);
    assert!(!cluster.answers.contains_key(&request));
    assert_eq!(epoch(&cluster, 3), Epoch::FIRST);
}

#[test]
fn the_record_of_a_dead_coordinator_that_a_majority_holds_is_kept() {
    let mut cluster = warm(3);
    cluster.submit(node(1), 1);
    cluster.run_until_ms(1041);
    // Both others have it on their disks; the coordinator dies before any row can have come back.
    cluster.dead.insert(node(1));
    cluster.run_until_ms(6000);
    assert_eq!(cluster.evaluated[&node(2)].len(), 2);
    assert_agree(&cluster, &[2, 3]);
}

#[test]
fn the_record_of_a_dead_coordinator_that_one_node_holds_is_kept_or_void_but_the_same_everywhere() {
    for answers in [true, false] {
        let mut cluster = warm(3);
        cluster.cuts.insert((node(1), node(3)));
        cluster.submit(node(1), 1);
        cluster.run_until_ms(1041);
        cluster.dead.insert(node(1));
        if !answers {
            // Who holds it is not heard while the epoch ends; the majority must then be the two
            // others, so nothing can be decided.
            cluster.cuts.extend([(node(2), node(3)), (node(3), node(2))]);
        }
        cluster.run_until_ms(5000);
        if !answers {
            assert_eq!(epoch(&cluster, 3), Epoch::FIRST);
            cluster.cuts.clear();
            cluster.run_until_ms(12_000);
        }
        assert_eq!(
            cluster.evaluated[&node(3)].len(),
            2,
            "the one who holds it answered, so it is in the cut"
        );
        assert_agree(&cluster, &[2, 3]);
    }
}

#[test]
fn a_living_coordinator_that_was_cut_off_issues_its_void_records_again() {
    let mut cluster = warm(3);
    for other in [2, 3] {
        cluster.cuts.extend([(node(1), node(other)), (node(other), node(1))]);
    }
    let requests: Vec<RequestId> = (1..=5).map(|number| cluster.submit(node(1), number)).collect();
    let elsewhere = cluster.submit(node(2), 100);
    cluster.run_until_ms(6000);
    assert_settled(&cluster, elsewhere);
    assert_eq!(coordinators(&cluster, 2), [node(2), node(3)]);
    assert!(requests.iter().all(|request| !cluster.answers.contains_key(request)));
    cluster.cuts.clear();
    cluster.run_until_ms(16_000);
    for request in &requests {
        assert_settled(&cluster, *request);
    }
    assert_eq!(cluster.node(node(1)).counters().reissued, 5);
    assert_eq!(
        coordinators(&cluster, 3),
        [node(1), node(2), node(3)],
        "it was heard again, and is back"
    );
    assert_agree(&cluster, &[1, 2, 3]);
    let order: BTreeSet<_> = cluster.evaluated[&node(1)].iter().collect();
    assert_eq!(order.len(), 7, "each once");
}

#[test]
fn a_strict_read_of_an_epoch_that_ends_starts_over() {
    let mut cluster = warm(3);
    cluster.dead.insert(node(1));
    let read = cluster.read(node(2), ReadMode::Strict);
    cluster.run_until_ms(6000);
    let (_, Answer::Read(at)) = &cluster.answers[&read] else {
        panic!("no read")
    };
    assert!(*at > cluster.node(node(2)).epoch_start(), "{at}");
}

#[test]
fn a_member_that_slept_through_epochs_is_given_the_chain_and_catches_up() {
    let mut cluster = warm(5);
    let sleeper = node(5);
    for other in 1..=4 {
        cluster.cuts.extend([(sleeper, node(other)), (node(other), sleeper)]);
    }
    cluster.run_until_ms(5000);
    cluster.dead.insert(node(1));
    cluster.run_until_ms(10_000);
    for number in 0..20 {
        cluster.submit(node(2 + number % 3), u64::from(number) + 10);
        cluster.run_until_ms(10_000 + u64::from(number) * 20);
    }
    assert!(epoch(&cluster, 2) >= Epoch::new(3));
    cluster.cuts.clear();
    cluster.run_until_ms(20_000);
    assert_eq!(epoch(&cluster, 5), epoch(&cluster, 2));
    assert_eq!(cluster.evaluated[&sleeper].len(), 21);
    assert_agree(&cluster, &[2, 3, 4, 5]);
    assert_eq!(coordinators(&cluster, 2), [node(2), node(3), node(4), node(5)]);
}

#[test]
fn a_cluster_at_peace_stays_in_its_epoch() {
    let mut cluster = warm(5);
    cluster.run_until_ms(30_000);
    assert_eq!(epoch(&cluster, 3), Epoch::FIRST);
}

#[test]
fn an_attempt_that_hangs_in_its_second_half_asks_for_no_wake_in_the_past() {
    let mut cluster = warm(3);
    cluster.dead.insert(node(1));
    // The first half is answered only just before the proposer would give up, and the second half
    // never.
    cluster.cuts.insert((node(3), node(2)));
    cluster.run_until_ms(6700);
    cluster.cuts.clear();
    cluster.run_until_ms(6900);
    cluster.cuts.extend([(node(2), node(3)), (node(3), node(2))]);
    cluster.run_until_ms(20_000);
    cluster.cuts.clear();
    let request = cluster.submit(node(2), 1);
    cluster.run_until_ms(30_000);
    assert_settled(&cluster, request);
    assert_agree(&cluster, &[2, 3]);
}

#[test]
fn a_node_that_restarts_coordinates_again_in_the_next_epoch_and_has_lost_nothing() {
    for restarted in 1..=3 {
        for down_ms in [1, 100, 5000] {
            let mut cluster = warm(3);
            let before = cluster.submit(node(restarted), 1);
            cluster.run_until_ms(1200);
            assert_settled(&cluster, before);
            cluster.crash(node(restarted));
            cluster.run_until_ms(1200 + down_ms);
            cluster.restart(node(restarted));
            let installed = epoch(&cluster, restarted);
            let request = cluster.submit(node(restarted), 2);
            let elsewhere = cluster.submit(node(restarted % 3 + 1), 3);
            cluster.run_until_ms(1200 + down_ms + 4000);
            assert!(
                epoch(&cluster, restarted) > installed,
                "n{restarted}, down for {down_ms} ms"
            );
            assert_settled(&cluster, request);
            assert_settled(&cluster, elsewhere);
            assert_eq!(coordinators(&cluster, restarted), [1, 2, 3].map(node));
            assert_agree(&cluster, &[1, 2, 3]);
            assert_eq!(cluster.evaluated[&node(1)].len(), 4);
        }
    }
}

#[test]
fn everybody_may_crash_at_once_and_what_was_answered_is_still_there() {
    let mut cluster = warm(3);
    let requests = [1, 2, 3].map(|at| cluster.submit(node(at), u64::from(at)));
    cluster.run_until_ms(1300);
    for request in requests {
        assert_settled(&cluster, request);
    }
    (1..=3).for_each(|id| cluster.crash(node(id)));
    cluster.run_until_ms(2000);
    (1..=3).for_each(|id| cluster.restart(node(id)));
    let request = cluster.submit(node(2), 4);
    cluster.run_until_ms(12_000);
    assert_settled(&cluster, request);
    assert_eq!(cluster.evaluated[&node(3)].len(), 5);
    assert_agree(&cluster, &[1, 2, 3]);
}

#[test]
fn a_record_that_the_coordinator_forgot_and_others_hold_is_kept_and_its_place_is_not_used_again() {
    let mut cluster = warm(3);
    // It never gets to its own disk.
    cluster.sync_us.insert(node(1), None);
    cluster.submit(node(1), 1);
    cluster.run_until_ms(1060);
    cluster.crash(node(1));
    cluster.sync_us.insert(node(1), Some(100));
    cluster.run_until_ms(1100);
    cluster.restart(node(1));
    let request = cluster.submit(node(1), 2);
    cluster.run_until_ms(6000);
    assert_settled(&cluster, request);
    assert_eq!(
        cluster.evaluated[&node(1)].len(),
        3,
        "the first, the forgotten and the new one"
    );
    assert_agree(&cluster, &[1, 2, 3]);
}

#[test]
fn a_member_that_restarts_with_a_vote_stays_fenced() {
    let mut cluster = warm(3);
    cluster.crash(node(1));
    // Long enough for promises, too short for a decision: the proposer hears nobody.
    cluster.run_until_ms(2990);
    cluster.cuts.extend([(node(3), node(2))]);
    cluster.run_until_ms(3500);
    assert_eq!(epoch(&cluster, 3), Epoch::FIRST);
    cluster.crash(node(3));
    cluster.restart(node(3));
    let request = cluster.submit(node(3), 1);
    cluster.run_until_ms(4000);
    cluster.cuts.clear();
    cluster.run_until_ms(12_000);
    assert_settled(&cluster, request);
    assert_agree(&cluster, &[2, 3]);
}

#[test]
fn who_resigns_costs_the_others_no_stall_and_coordinates_again_when_it_returns() {
    for resigns in 1..=3 {
        let mut cluster = warm(3);
        let own = cluster.submit(node(resigns), 1);
        cluster.resign(node(resigns));
        cluster.run_until_ms(1500);
        assert_settled(&cluster, own);
        assert_eq!(cluster.resigned.len(), 1);
        cluster.crash(node(resigns));
        let other = resigns % 3 + 1;
        for number in 2..60 {
            let at_ms = 1500 + number * 100;
            cluster.run_until_ms(at_ms);
            let request = cluster.submit(node(other), number);
            cluster.run_until_ms(at_ms + 100);
            let took = cluster.answered_at_ms(request) - at_ms as f64;
            assert!(took < 95.0, "n{resigns}, {number}: {took} ms");
        }
        assert_eq!(epoch(&cluster, other), Epoch::FIRST);
        cluster.restart(node(resigns));
        let again = cluster.submit(node(resigns), 100);
        cluster.run_until_ms(9000);
        assert_settled(&cluster, again);
    }
}

/// It speaks, and does not hear: its promises go on from the last that it heard, an hour behind
/// everybody.
#[test]
fn who_promises_what_the_others_passed_long_ago_is_put_out_like_a_dead_one() {
    let mut cluster = Cluster::new(3, 1, Profile::lan());
    cluster.run_until_ms(500);
    cluster.submit(node(1), 0);
    cluster.run_until_ms(1000);
    cluster.offset_ms.insert(node(3), -3_600_000);
    cluster.cuts.extend([(node(1), node(3)), (node(2), node(3))]);
    for number in 1..50 {
        cluster.submit(node(1), number);
        cluster.run_until_ms(1000 + number * 100);
    }
    let request = cluster.submit(node(2), 100);
    cluster.run_until_ms(6100);
    assert_settled(&cluster, request);
    assert_eq!(coordinators(&cluster, 1), [node(1), node(2)]);
}

#[test]
fn a_member_votes_for_no_decree_that_cannot_have_been_built_from_a_majority() {
    let mut cluster = warm(3);
    let ending = cluster.node(node(1)).membership().clone();
    let decree = Decree {
        skipped: None,
        placement: Default::default(),
        epoch: ending.epoch.next(),
        cut: ending
            .coordinators
            .iter()
            .map(|coordinator| (*coordinator, Hlc::ZERO))
            .collect(),
        start: Hlc::from_unix_millis(START_MS + 1),
        members: ending.members,
        coordinators: ending.coordinators,
    };
    assert!(decree.start < cluster.node(node(1)).watermark());
    let ballot = Ballot {
        round: 9,
        proposer: node(3),
    };
    for to in [1, 2] {
        let decree = decree.clone();
        cluster.receive(node(to), node(3), vec![Message::Accept(Accept { ballot, decree })]);
    }
    cluster.run_until_ms(3000);
    for to in [1, 2] {
        assert_eq!(cluster.node(node(to)).counters().decrees_refused, 1);
        assert_eq!(epoch(&cluster, to), Epoch::FIRST);
    }
}

/// What it issued before the decree is durable it would have forgotten, and others would hold.
#[test]
fn who_crashes_while_a_decree_is_on_its_way_to_the_disk_issues_nothing_twice() {
    for later_ms in (50..1000).step_by(150) {
        let mut cluster = Cluster::new(3, 1, Profile::lan());
        cluster.run_until_ms(500);
        cluster.submit(node(1), 0);
        cluster.run_until_ms(1000);
        cluster.crash(node(3));
        cluster.sync_us.insert(node(2), Some(1_000_000));
        let (mut number, mut at_ms, mut crash_ms) = (0, 1000, u64::MAX);
        while at_ms < crash_ms {
            number += 1;
            at_ms += 10;
            cluster.submit(node(2), number);
            cluster.run_until_ms(at_ms);
            if crash_ms == u64::MAX && epoch(&cluster, 2) > Epoch::FIRST {
                crash_ms = at_ms + later_ms;
            }
        }
        cluster.crash(node(2));
        cluster.sync_us.insert(node(2), Some(100));
        cluster.restart(node(2));
        cluster.run_until_ms(at_ms + 4000);
        let request = cluster.submit(node(2), number + 1);
        cluster.run_until_ms(at_ms + 5000);
        assert_settled(&cluster, request);
        assert_agree(&cluster, &[1, 2]);
    }
}

#[test]
fn a_node_resigns_after_the_last_answer_to_its_own_clients() {
    let mut cluster = warm(3);
    // A majority is near, and what the answer waits for takes long.
    cluster.set_delay_ms(node(1), node(3), 1);
    cluster.evaluation_us.insert(node(1), 200_000);
    let request = cluster.submit(node(1), 1);
    cluster.resign(node(1));
    cluster.run_until_ms(1500);
    let [(_, resigned_us)] = cluster.resigned[..] else {
        panic!("{:?}", cluster.resigned)
    };
    assert!(resigned_us as f64 / 1000.0 >= cluster.answered_at_ms(request));
}

/// Others would take it for another run, once its disk has forgotten this one.
#[test]
fn a_node_says_nothing_before_it_is_durable_that_it_runs() {
    let mut cluster = Cluster::asking(3, 1, Profile::lan());
    cluster.run_until_ms(500);
    for id in [1, 2, 3] {
        cluster.crash(node(id));
    }
    cluster.sync_us.insert(node(1), None);
    cluster.restart(node(1));
    let before = cluster.frames;
    cluster.run_until_ms(2000);
    assert_eq!(cluster.frames, before);
}

/// It cannot judge yet what lies too far ahead, nor whose word counts.
#[test]
fn who_comes_back_takes_nothing_in_before_it_knows_what_time_it_is() {
    let mut cluster = Cluster::asking(5, 1, Profile::lan());
    cluster.run_until_ms(500);
    cluster.crash(node(1));
    cluster.run_until_ms(2000);
    // It reaches one of them, which is no majority.
    for other in [3, 4, 5] {
        cluster.cuts.extend([(node(1), node(other)), (node(other), node(1))]);
    }
    cluster.restart(node(1));
    let mut number = 0;
    let mut work_until = |cluster: &mut Cluster, end_ms: u64| {
        while cluster.now_us < end_ms * 1_000 {
            number += 1;
            cluster.submit(node(2), number);
            cluster.run_until_ms(cluster.now_us / 1_000 + 50);
        }
        cluster.node(node(1)).counters().records_held
    };
    assert_eq!(work_until(&mut cluster, 3000), 0);
    cluster.cuts.clear();
    assert!(work_until(&mut cluster, 5000) > 0);
}

#[test]
fn when_everybody_has_resigned_the_cluster_can_be_started_again() {
    let mut cluster = warm(3);
    (1..=3).for_each(|id| cluster.resign(node(id)));
    let refused = cluster.submit(node(1), 1);
    assert!(matches!(&cluster.answers[&refused].1, Answer::Reply(Reply::Refused(_))));
    cluster.run_until_ms(2000);
    assert_eq!(cluster.resigned.len(), 3);
    for id in 1..=3 {
        cluster.crash(node(id));
        cluster.restart(node(id));
    }
    let request = cluster.submit(node(2), 2);
    cluster.run_until_ms(9000);
    assert_settled(&cluster, request);
    assert_agree(&cluster, &[1, 2, 3]);
}

/// Over a lossy stream, frames come in bursts, and a round trip takes longer than twice `suspect_after`.
#[test]
fn nodes_that_have_seen_long_pauses_let_a_slow_attempt_finish() {
    let mut cluster = Cluster::new(3, 1, Profile::lan());
    let mut now_ms = 0;
    let mut run_busily = |cluster: &mut Cluster, for_ms: u64| {
        for _ in 0..for_ms / 10 {
            now_ms += 10;
            cluster.submit(node(1), now_ms);
            cluster.run_until_ms(now_ms);
        }
    };
    // Each pause is one that the others have learnt to tolerate.
    for pause_ms in [30, 70, 170] {
        for paused in [1, 2, 3] {
            run_busily(&mut cluster, 100);
            cluster.cuts.extend([1, 2, 3].map(|to| (node(paused), node(to))));
            cluster.cuts.remove(&(node(paused), node(paused)));
            run_busily(&mut cluster, pause_ms);
            cluster.cuts.clear();
        }
    }
    run_busily(&mut cluster, 100);
    assert_eq!(epoch(&cluster, 1), Epoch::FIRST);
    cluster.crash(node(3));
    for step in 1..=12 {
        cluster.set_delay_ms(node(1), node(2), step * 50);
        run_busily(&mut cluster, 10);
    }
    // A second attempt would end after 5 s.
    run_busily(&mut cluster, 4_000);
    assert_eq!(coordinators(&cluster, 1), [node(1), node(2)]);
}

#[test]
fn a_slow_attempt_names_no_coordinator_that_has_died_meanwhile() {
    let mut cluster = warm(3);
    cluster.sync_us.insert(node(2), Some(3_000_000));
    cluster.change(node(1), Change::Place(Placement::AtMost(3)));
    cluster.crash(node(3));
    let mut now_ms = 1_000;
    while epoch(&cluster, 1) == Epoch::FIRST && now_ms < 20_000 {
        now_ms += 10;
        cluster.run_until_ms(now_ms);
    }
    assert!(now_ms > 4_000, "the attempt is slow");
    assert_eq!(coordinators(&cluster, 1), [node(1), node(2)]);
}

#[test]
fn the_end_of_a_stream_is_fetched_from_the_member_that_has_voted() {
    let mut cluster = warm(7);
    // Only the last node gets the record, and nobody hears of that before the epoch is fenced.
    cluster
        .cuts
        .extend((2..=6).flat_map(|id| [(node(1), node(id)), (node(7), node(id))]));
    cluster.submit(node(1), 1);
    cluster.run_until_ms(1_100);
    [1, 3, 4].into_iter().for_each(|id| cluster.crash(node(id)));
    cluster.change(node(2), Change::Place(Placement::AtMost(3)));
    cluster.run_until_ms(1_400);
    cluster.cuts.clear();
    cluster.run_until_ms(2_400);
    for id in [2, 5, 6, 7] {
        assert!(epoch(&cluster, id) > Epoch::FIRST, "n{id}");
        assert_eq!(cluster.evaluated[&node(id)].len(), 2, "n{id}");
    }
}

#[test]
fn neighbours_that_both_lack_the_end_of_a_stream_get_it_without_a_timeout() {
    let mut cluster = warm(5);
    cluster.set_delay_ms(node(1), node(2), 5);
    [1, 2]
        .into_iter()
        .for_each(|id| cluster.set_delay_ms(node(id), node(5), 50));
    cluster.run_until_ms(1_490);
    cluster.submit(node(5), 1);
    cluster.run_until_ms(1_500);
    // The record reaches n3 before it fences the epoch, and the two neighbours only afterwards.
    cluster.dead.insert(node(4));
    cluster.change(node(1), Change::Place(Placement::AtMost(5)));
    // A request that times out would delay the votes beyond 1,900 ms.
    cluster.run_until_ms(1_800);
    for id in [1, 2] {
        assert!(epoch(&cluster, id) > Epoch::FIRST, "n{id}");
        assert_eq!(cluster.evaluated[&node(id)].len(), 2, "n{id}");
    }
}

#[test]
fn a_vote_brings_the_end_of_the_stream_of_a_coordinator_that_has_died_during_the_attempt() {
    let mut cluster = warm(3);
    cluster.set_delay_ms(node(1), node(3), 200);
    cluster.cuts.insert((node(2), node(1)));
    cluster.submit(node(2), 1);
    cluster.run_until_ms(1_020);
    cluster.crash(node(2));
    cluster.change(node(1), Change::Place(Placement::AtMost(3)));
    // Two round trips.
    cluster.run_until_ms(1_850);
    assert!(epoch(&cluster, 1) > Epoch::FIRST);
    assert_eq!(coordinators(&cluster, 1), [1, 2, 3].map(node));
    assert_eq!(cluster.evaluated[&node(1)].len(), 2);
}
