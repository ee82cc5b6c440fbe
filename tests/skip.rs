//! Transactions that no replica can evaluate, and how they are passed over: only where nobody has
//! evaluated them.

use crate::cluster;

use cluster::{Answer, Cluster, node};
use plimsoll::Profile;
use plimsoll::time::Timestamp;
use plimsoll_core::id::RequestId;
use plimsoll_core::transaction::ThunkId;
use plimsoll_protocol::{Change, ChangeError, LogEntry, Refusal, Reply};

/// Three nodes of which these stand still before a transaction. *Gives* its place as well.
fn poisoned(nodes: &[u32]) -> (Cluster, Timestamp) {
    let mut cluster = Cluster::new(3, 1, Profile::lan());
    cluster.poisoned = nodes.iter().copied().map(node).collect();
    let poison = submit_poison(&mut cluster, 0);
    (cluster, poison)
}

/// Has a transaction submitted that some cannot evaluate, one before it and one behind it. *Gives*
/// its place, before which the first node stands still. The third one takes so long to evaluate it.
fn submit_poison(cluster: &mut Cluster, evaluation_us: u64) -> Timestamp {
    cluster.run_until_ms(100);
    cluster.submit(node(1), 1);
    cluster.run_until_ms(110);
    cluster.evaluation_us.insert(node(3), evaluation_us);
    let mut poison = cluster::transaction(2);
    poison.call.thunk = ThunkId {
        name: "poison".into(),
        version: 1,
    };
    cluster.submit_transaction(node(2), poison);
    cluster.run_until_ms(200);
    cluster.submit(node(3), 3);
    cluster.run_until_ms(400);
    let stop = cluster.node(node(1)).stands_before();
    stop.expect("it stands still").at
}

fn reply(cluster: &Cluster, request: RequestId) -> Option<&Reply> {
    match &cluster.answers.get(&request)?.1 {
        Answer::Reply(reply) => Some(reply),
        other => panic!("{other:?}"),
    }
}

fn not_skipped(record: Timestamp) -> Reply {
    let seconds = 30;
    Reply::Refused(Refusal::Change(ChangeError::NotSkipped { record, seconds }))
}

#[test]
fn what_nobody_can_evaluate_is_passed_over_and_all_go_on() {
    let (mut cluster, poison) = poisoned(&[1, 2, 3]);
    assert_eq!(cluster.evaluated[&node(1)].len(), 1, "what comes after it waits");
    let skip = cluster.change(node(2), Change::Skip(poison));
    cluster.run_until_ms(3_000);
    assert!(matches!(reply(&cluster, skip), Some(Reply::Changed { .. })));
    let request = cluster.submit(node(1), 4);
    cluster.run_until_ms(4_000);
    cluster.settlement(request);
    for id in 1..=3 {
        assert_eq!(cluster.evaluated[&node(id)].len(), 3);
        assert_eq!(cluster.node(node(id)).stands_before(), None);
    }
    assert_eq!(
        &*cluster.records[&poison].transaction.call.thunk.name,
        "plimsoll.skipped"
    );
}

#[test]
fn what_a_replica_has_evaluated_is_not_passed_over() {
    let (mut cluster, poison) = poisoned(&[1, 2]);
    assert_eq!(cluster.evaluated[&node(3)].len(), 3);
    let skip = cluster.change(node(1), Change::Skip(poison));
    cluster.run_until_ms(40_000);
    assert_eq!(reply(&cluster, skip), Some(&not_skipped(poison)));
    // With the code with which it was evaluated the others go on.
    cluster.poisoned.clear();
    cluster.run_until_ms(41_000);
    for id in 1..=3 {
        assert_eq!(cluster.evaluated[&node(id)].len(), 3);
    }
    assert_eq!(&*cluster.records[&poison].transaction.call.thunk.name, "poison");
}

#[test]
fn nobody_waits_for_a_skip_once_the_record_could_be_evaluated() {
    let (mut cluster, poison) = poisoned(&[1, 2]);
    let skip = cluster.change(node(1), Change::Skip(poison));
    cluster.run_until_ms(600);
    assert_eq!(reply(&cluster, skip), None);
    cluster.poisoned.clear();
    cluster.run_until_ms(3_000);
    let passed = Reply::Refused(Refusal::Change(ChangeError::NotStandingBefore(poison)));
    assert_eq!(reply(&cluster, skip), Some(&passed));
}

#[test]
fn what_is_being_evaluated_counts_as_evaluated() {
    let mut cluster = Cluster::new(3, 1, Profile::lan());
    cluster.poisoned = [node(1), node(2)].into();
    let poison = submit_poison(&mut cluster, 400_000);
    let skip = cluster.change(node(1), Change::Skip(poison));
    cluster.run_until_ms(40_000);
    assert_eq!(reply(&cluster, skip), Some(&not_skipped(poison)));
    assert_eq!(&*cluster.records[&poison].transaction.call.thunk.name, "poison");
}

#[test]
fn what_was_evaluated_before_a_restart_is_not_passed_over_although_nobody_can_evaluate_it_any_more() {
    let (mut cluster, poison) = poisoned(&[1, 2]);
    cluster.crash(node(3));
    cluster.poisoned.insert(node(3));
    cluster.restart(node(3));
    cluster.run_until_ms(2_000);
    assert!(cluster.node(node(3)).stands_before().is_some());
    let skip = cluster.change(node(1), Change::Skip(poison));
    cluster.run_until_ms(40_000);
    assert_eq!(reply(&cluster, skip), Some(&not_skipped(poison)));
}

#[test]
fn nothing_is_passed_over_while_a_member_is_missing_that_may_have_evaluated_it() {
    let (mut cluster, poison) = poisoned(&[1, 2, 3]);
    cluster.crash(node(3));
    let skip = cluster.change(node(1), Change::Skip(poison));
    cluster.run_until_ms(40_000);
    assert_eq!(reply(&cluster, skip), Some(&not_skipped(poison)));
    let skip = cluster.change(node(2), Change::Skip(poison));
    cluster.run_until_ms(41_000);
    cluster.restart(node(3));
    cluster.run_until_ms(50_000);
    assert!(matches!(reply(&cluster, skip), Some(Reply::Changed { .. })));
    for id in 1..=3 {
        assert_eq!(cluster.evaluated[&node(id)].len(), 2);
    }
}

#[test]
fn who_has_promised_to_wait_does_so_until_the_epoch_has_ended_and_after_a_restart() {
    [false, true].into_iter().for_each(assert_waits);
}

#[track_caller]
fn assert_waits(restarts: bool) {
    let (mut cluster, poison) = poisoned(&[1, 2, 3]);
    // The third one promises, and the second one never answers.
    cluster.sync_us.insert(node(2), None);
    cluster.change(node(1), Change::Skip(poison));
    let has_promised = |entry: &LogEntry| match entry {
        LogEntry::Vote { acceptor, .. } => acceptor.waits_before == Some(plimsoll_core::record::Skip::Record(poison)),
        _ => false,
    };
    cluster.run_until_ms(420);
    assert!(cluster.log(node(3)).iter().any(has_promised));
    cluster.poisoned.clear();
    if restarts {
        cluster.crash(node(3));
        cluster.restart(node(3));
    }
    let epoch = |cluster: &Cluster| cluster.node(node(3)).membership().epoch;
    let (promised_in, mut ms) = (epoch(&cluster), 420);
    while cluster.evaluated[&node(3)].len() < 2 {
        ms += 1;
        cluster.run_until_ms(ms);
    }
    assert!(
        epoch(&cluster) > promised_in,
        "it could go on, and has promised to wait for the end of the epoch"
    );
}

#[test]
fn only_that_is_passed_over_before_which_evaluation_stands_still() {
    let (mut cluster, poison) = poisoned(&[1, 2, 3]);
    let other = Timestamp::last_at(poison.hlc.next());
    let skip = cluster.change(node(1), Change::Skip(other));
    let refused = Reply::Refused(Refusal::Change(ChangeError::NotStandingBefore(other)));
    assert_eq!(reply(&cluster, skip), Some(&refused));
}

#[test]
fn a_node_that_stands_in_an_ended_epoch_says_which_records_it_holds() {
    let (mut cluster, poison) = poisoned(&[1]);
    cluster.crash(node(3));
    cluster.run_until_ms(3_000);
    let request = cluster.submit(node(2), 4);
    cluster.run_until_ms(4_000);
    let (later, stands) = (cluster.settlement(request).record, cluster.node(node(1)));
    assert!(stands.evaluated() < stands.epoch_start());
    let none = Timestamp {
        hlc: poison.hlc.next(),
        ..poison
    };
    let is_held = [poison, none, later].map(|at| stands.transaction_at(at).is_some());
    assert_eq!(is_held, [true, false, true]);
}
