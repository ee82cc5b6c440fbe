//! Transactions without declared keys over several groups. `sim/model/tests/claims.rs` has their
//! interleavings, and `sim/tests/partitions.rs` their faults.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use futures_util::future::join_all;
use plimsoll::groups::GroupMap;
use plimsoll::prelude::*;
use plimsoll::role::Client;
use plimsoll::schedule::JOBS;
use plimsoll::time::Hlc;

use super::cluster::{close, node};
use super::{ACCOUNTS, by_tens};
use crate::loopback::{Cluster, PATIENCE};

const NEXT: Table<String, u64> = Table::new("next").partitioned_by::<String>();
const LINES: Table<u64, String> = Table::new("lines");

#[thunk(partitions(tenant))]
fn count(tx: &mut Evaluation<'_>, tenant: &str) -> Result<u64, Abort> {
    let number = NEXT.get(tx, tenant)?.unwrap_or(0);
    NEXT.put(tx, tenant, &(number + 1)).map(|()| number)
}

/// Numbers its lines by a sequence, so that no dry run finds their keys under contention.
#[thunk]
fn append(tx: &mut Evaluation<'_>, lines: u64, bytes: usize) -> Result<u64, Abort> {
    let number = tx.call(&count("all"))?;
    (0..lines)
        .try_for_each(|line| LINES.put(tx, 1_000 * number + line, &"x".repeat(bytes)))
        .map(|()| number)
}

static RUNS: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];

/// Each run writes another number to both groups.
#[thunk(writes(ACCOUNTS.key(10), ACCOUNTS.key(20)))]
fn declared(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    let runs = RUNS[0].fetch_add(1, SeqCst) as i64;
    ACCOUNTS.put(tx, 10, &runs).and(ACCOUNTS.put(tx, 20, &runs))
}

#[thunk(partitions(..tenants))]
fn remind(tx: &mut Evaluation<'_>, tenants: Vec<String>) -> Result<(), Abort> {
    RUNS[1].fetch_add(1, SeqCst);
    tenants.iter().try_for_each(|tenant| tx.call(&count(tenant)).map(drop))
}

#[thunk]
fn later(tx: &mut Evaluation<'_>, tenant: &str) -> Result<plimsoll::schedule::JobId, Abort> {
    tx.call(&count(tenant))?;
    tx.schedule(Hlc::MAX, &count(tenant))
}

async fn open(name: &str) -> (Cluster, Vec<Plimsoll>) {
    let divided = Plimsoll::cluster().groups(2).replicas(1).place(by_tens(2));
    let cluster = Cluster::begun(name, 2, 2, divided.place([NEXT.hashed_by::<String>()]));
    let opening = |number| {
        node(&cluster, number)
            .thunks::<(Count, Append, Declared, Remind, Later)>()
            .evaluate_once()
            .table(NEXT)
            .table(LINES)
            .open()
    };
    let nodes = join_all([1, 2].map(opening))
        .await
        .into_iter()
        .map(Result::unwrap)
        .collect();
    (cluster, nodes)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_contended_sequence_over_all_groups_misses_at_most_twice_and_then_seldom() {
    let (_cluster, nodes) = open("claims-sequence").await;
    let client = async |_| {
        let mut numbers = Vec::new();
        for _ in 0..20 {
            numbers.push(nodes[0].submit(&append(20, 1)).await.unwrap().output);
        }
        numbers
    };
    let mut numbers = join_all((0..8).map(client)).await.concat();
    numbers.sort_unstable();
    assert!(numbers.into_iter().eq(0..160));
    let misses: u64 = nodes[0]
        .builds_of(nodes[0].asked_nodes())
        .await
        .values()
        .filter_map(|build| build.misses.get("append"))
        .sum();
    assert!((1..=48).contains(&misses), "{misses}");
    assert_eq!(nodes[1].scan(LINES.all(), 9_999).await.unwrap().len(), 3_200);
    close(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_may_be_larger_than_a_frame() {
    let (_cluster, nodes) = open("claims-large").await;
    nodes[0].submit(&append(150, 100_000)).await.unwrap();
    assert_eq!(nodes[1].scan(LINES.all(), 999).await.unwrap().len(), 150);
    close(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_group_runs_a_thunk_and_named_partitions_need_no_dry_run() {
    let (_cluster, nodes) = open("claims-once").await;
    nodes[0].submit(&declared()).await.unwrap();
    for account in [10, 20] {
        assert_eq!(
            nodes[1].row(ReadMode::Strict, ACCOUNTS, account).await.unwrap(),
            Some(0)
        );
    }
    nodes[0].submit(&remind(vec!["ann".to_owned()])).await.unwrap();
    assert_eq!(RUNS.each_ref().map(|runs| runs.load(SeqCst)), [1, 1]);
    close(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_lie_with_their_tenants_and_claims_stay_within_a_scope() {
    let (_cluster, nodes) = open("claims-jobs").await;
    let map = GroupMap::new(2, [NEXT.hashed_by::<String>()]).unwrap();
    for tenant in (0..16).map(|number| number.to_string()) {
        let job = nodes[0].submit(&later(&tenant)).await.unwrap().output;
        assert_eq!(map.owner(&JOBS.key(job)), map.owner(&NEXT.key(&tenant)));
    }
    let mut client: Client = "counter".parse().unwrap();
    client.scope.keys.push(NEXT.all().start().clone());
    let limited = nodes[0].limited_to(client);
    let refused = limited.submit(&append(1, 1)).await.unwrap_err();
    assert!(
        matches!(refused, SubmitError::Refused(plimsoll::Refusal::OutOfScope { .. })),
        "{refused}"
    );
    assert_eq!(limited.submit(&count("all")).await.unwrap().output, 0);
    close(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_keeps_the_placement_with_which_its_database_began() {
    for declares in [[true, false, true], [false, true, false]] {
        let folder = tempfile::tempdir().unwrap();
        for (opened, declares) in (0..).zip(declares) {
            let builder = Plimsoll::builder()
                .replicas(1)
                .groups(4)
                .folder(folder.path())
                .deadline(PATIENCE);
            let database = builder
                .table(if declares { NEXT } else { Table::new("next") })
                .thunk::<Count>()
                .open()
                .await
                .unwrap();
            for tenant in ["a", "b", "c", "d", "e"] {
                assert_eq!(database.submit(&count(tenant)).await.unwrap().output, opened);
            }
            database.shutdown().await;
        }
    }
}
