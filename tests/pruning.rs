//! The log of a node loses its front, and the node starts again from what is left.

use crate::cluster;

use std::collections::BTreeMap;

use cluster::{Cluster, node};
use plimsoll::Profile;
use plimsoll::time::Hlc;
use plimsoll_core::id::{NodeId, RequestId};
use plimsoll_protocol::{Change, LogEntry, Recovered};

const N1: NodeId = NodeId::new(1);
const N2: NodeId = NodeId::new(2);
const N3: NodeId = NodeId::new(3);

fn pruned(count: u32) -> Cluster {
    let mut cluster = Cluster::new(count, 10, Profile::wan());
    (cluster.is_flushing, cluster.is_pruning) = (true, true);
    cluster.run_until_ms(500);
    cluster
}

/// This many transactions at a node, ten milliseconds apart, each of which must be settled in time.
fn write(cluster: &mut Cluster, at: NodeId, count: u64) {
    let first = 1_000_000 * u64::from(at.number()) + cluster.now_us;
    let requests: Vec<RequestId> = (0..count)
        .map(|number| {
            run_for(cluster, 10);
            cluster.submit(at, first + number)
        })
        .collect();
    run_for(cluster, 4_000);
    for request in requests {
        cluster.settlement(request);
    }
}

fn run_for(cluster: &mut Cluster, ms: u64) {
    let until_ms = cluster.now_us / 1000 + ms;
    cluster.run_until_ms(until_ms);
}

/// How many records a log holds.
fn records(log: &[LogEntry]) -> usize {
    let records = log.iter().map(|entry| match entry {
        LogEntry::Records { records, .. } => records.len(),
        _ => 0,
    });
    records.sum()
}

#[test]
fn what_every_member_has_flushed_is_dropped_and_a_restart_needs_it_no_more() {
    let mut cluster = pruned(3);
    for round in 0..5 {
        write(&mut cluster, node(1 + round % 3), 50);
        for id in [N1, N2, N3] {
            assert!(records(cluster.log(id)) < 50, "{id}: {}", records(cluster.log(id)));
            assert!(cluster.log(id).len() < 200, "{id}: {}", cluster.log(id).len());
        }
        let restarted = node(1 + (round + 1) % 3);
        cluster.crash(restarted);
        run_for(&mut cluster, 100);
        cluster.restart(restarted);
        run_for(&mut cluster, 3_000);
    }
    assert!(
        cluster.pruned.values().all(|count| *count > 200),
        "{:?}",
        cluster.pruned
    );
    let orders: Vec<_> = [N1, N2, N3].map(|id| cluster.evaluated[&id].clone()).to_vec();
    assert_eq!(orders[0].len(), 250);
    assert!(orders.iter().all(|order| *order == orders[0]));
}

#[test]
fn a_member_is_down_and_the_others_keep_what_it_lacks() {
    let mut cluster = pruned(3);
    write(&mut cluster, N1, 20);
    cluster.crash(N3);
    write(&mut cluster, N1, 60);
    assert!(records(cluster.log(N1)) >= 60 && records(cluster.log(N2)) >= 60);
    // All that is left of the records lies in two pruned logs.
    cluster.crash(N1);
    cluster.crash(N2);
    for id in [N1, N2, N3] {
        cluster.restart(id);
    }
    run_for(&mut cluster, 4_000);
    write(&mut cluster, N2, 5);
    assert_eq!(cluster.evaluated[&N3].len(), 85);
    assert_eq!(
        cluster.node(N3).counters().snapshots_installed,
        0,
        "the records came from the logs"
    );
    assert!(records(cluster.log(N1)) < 30, "now they are gone");
}

#[test]
fn the_small_state_survives_the_entries_that_it_was_written_with() {
    let mut cluster = pruned(3);
    let change = cluster.change(N1, Change::Leave(N3));
    run_for(&mut cluster, 2_000);
    cluster.answered_at_ms(change);
    for _ in 0..3 {
        write(&mut cluster, N1, 60);
    }
    let epoch = cluster.node(N1).membership().epoch;
    let first = cluster
        .log(N1)
        .iter()
        .position(|entry| matches!(entry, LogEntry::Decree(_)));
    assert!(first.is_some_and(|place| place < 20), "it was restated: {first:?}");
    cluster.crash(N1);
    cluster.restart(N1);
    assert_eq!(cluster.node(N1).membership().epoch, epoch);
    assert_eq!(cluster.node(N1).membership().members, [N1, N2]);
    run_for(&mut cluster, 3_000);
    write(&mut cluster, N1, 5);
}

/// Whatever is dropped, the small state that stands in front of it is said again, and no less of
/// it.
#[test]
fn what_is_restated_is_no_less_than_what_was_written() {
    let mut cluster = Cluster::asking(3, 50, Profile::wan());
    run_for(&mut cluster, 1_000);
    write(&mut cluster, N1, 20);
    // The others end the epoch, which takes two round trips.
    cluster.crash(N3);
    let (mut votes, mut held) = (0, 0);
    for _ in 0..1_000 {
        run_for(&mut cluster, 5);
        let restated = Recovered::from_entries(cluster.node(N1).restate());
        let under_way = cluster
            .unsynced
            .get(&N1)
            .into_iter()
            .flatten()
            .flat_map(|(_, entries)| entries);
        let written = Recovered::from_entries(cluster.log(N1).iter().chain(under_way).cloned());
        assert!(restated.ceiling() >= written.ceiling(), "I-2");
        assert_eq!(restated.run(), written.run(), "I-18");
        let small = |entries: &[LogEntry]| -> Vec<LogEntry> {
            let is_small = |entry: &&LogEntry| matches!(entry, LogEntry::Decree(_) | LogEntry::Vote { .. });
            entries.iter().filter(is_small).cloned().collect()
        };
        let (again, before) = (small(&cluster.node(N1).restate()), small(cluster.log(N1)));
        let last_vote = before.iter().rfind(|entry| matches!(entry, LogEntry::Vote { .. }));
        for entry in before
            .iter()
            .filter(|entry| matches!(entry, LogEntry::Decree(_)))
            .chain(last_vote)
        {
            let is_over =
                matches!(entry, LogEntry::Vote { epoch, .. } if *epoch != cluster.node(N1).membership().epoch);
            assert!(is_over || again.contains(entry), "I-5: {entry:?} is not in {again:?}");
        }
        let current = cluster.node(N1).membership().epoch;
        let positions = |entries: &[LogEntry]| -> BTreeMap<NodeId, Hlc> {
            let of_epoch = entries.iter().filter_map(|entry| match entry {
                LogEntry::Held { epoch, positions } if *epoch == current => Some(positions),
                _ => None,
            });
            let mut highest = BTreeMap::new();
            for (coordinator, position) in of_epoch.flatten() {
                let known = highest.entry(*coordinator).or_insert(Hlc::ZERO);
                *known = (*known).max(*position);
            }
            highest
        };
        let again_held = positions(&cluster.node(N1).restate());
        for (coordinator, position) in positions(cluster.log(N1)) {
            assert!(
                again_held.get(&coordinator) >= Some(&position),
                "I-3: {coordinator}'s stream"
            );
            held += 1;
        }
        votes += usize::from(again.iter().any(|entry| matches!(entry, LogEntry::Vote { .. })));
    }
    assert!(votes > 10 && held > 10, "it had voted: {votes}, {held}");

    // The disk hangs, so the next ceiling stays on its way.
    cluster.sync_us.insert(N1, None);
    run_for(&mut cluster, 5_000);
    let under_way = cluster.unsynced[&N1].iter().flat_map(|(_, entries)| entries);
    let asked = Recovered::from_entries(under_way.cloned()).ceiling();
    assert!(asked > Recovered::from_entries(cluster.log(N1).to_vec()).ceiling());
    assert!(
        Recovered::from_entries(cluster.node(N1).restate()).ceiling() >= asked,
        "I-2"
    );
}
