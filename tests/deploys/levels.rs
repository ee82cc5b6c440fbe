//! A cluster takes on a level once every member supports it. Registries without some thunks stand
//! for earlier releases; `tests/compat/tests/rolling.rs` runs the real ones.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::fs;

use plimsoll::id::NodeId;
use plimsoll::prelude::*;
use plimsoll_core::thunk::{DeleteRange, Level, Registry};
use plimsoll_engine::internal;
use plimsoll_engine::replica::Genesis;
use plimsoll_store::disk::FolderDisk;

use super::clusters::{node, three};
use super::ledger::{Pay, balance, embedded, files, pay_thousand, soon};
use crate::loopback::Cluster;

pub(super) async fn level(db: &Plimsoll) -> Level {
    db.code().await.pop_first().expect("it answers").1.level
}

/// Three nodes that a release of this level has initialised.
pub(super) fn begun_at(name: &str, level: Level, groups: u32) -> Cluster {
    let cluster = Cluster::begun(
        &format!("{name}-{level}-{groups}"),
        3,
        3,
        Plimsoll::cluster().groups(groups),
    );
    let genesis = Genesis::new(level.genesis(7), [1, 2, 3].map(NodeId::new)).unwrap();
    for number in 1..=3 {
        genesis
            .save(&FolderDisk::open(cluster.folder.join(format!("node-{number}"))).unwrap())
            .unwrap();
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn the_level_rises_when_the_last_member_has_it_and_stays_after_a_restart() {
    let [two, three, four, five] = [2, 3, 4, 5].map(internal::level);
    tokio::join!(upgrade(two, 1), upgrade(three, 1), upgrade(three, 2));
    tokio::join!(upgrade(four, 1), upgrade(four, 2), upgrade(five, 1), upgrade(five, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_was_raised_once_keeps_that_level_beside_a_newer_node() {
    let (cluster, middle) = (begun_at("raised-once", Level::OLDEST, 1), internal::level(3));
    let earlier = || internal::registry_at(Registry::with_builtins(), middle);
    let mut nodes = three(&cluster, |node| node.registry(earlier())).await;
    soon(async || (level(&nodes[0]).await == middle).then_some(())).await;
    drop(nodes.remove(0));
    let newer = node(&cluster, 1).open().await.unwrap();
    let range = KeyRange::prefix("row/".into());
    newer.submit(&DeleteRange { range }).await.expect("level 3 has it");
    assert_eq!(level(&newer).await, middle);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_began_at_a_later_level_is_refused() {
    let cluster = begun_at("later-level", internal::level(9), 1);
    let error = node(&cluster, 1).open().await.unwrap_err().to_string();
    assert!(error.contains("version that wrote it"), "{error}");
}

const BILLS: Table<u64, u64> = Table::new("bills");

/// Takes the next number, and writes rows under it in both groups.
#[thunk]
fn bill(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    let number = BILLS.get(tx, 0)?.unwrap_or(0) + 1;
    BILLS.put(tx, 0, &number)?;
    (0..10).try_for_each(|line| BILLS.put(tx, 10 * number + line, &1))
}

#[thunk]
fn bill_now(tx: &mut Evaluation<'_>, count: u64) -> Result<(), Abort> {
    (0..count).try_for_each(|_| tx.schedule(tx.now().hlc, &bill()).map(drop))
}

#[tokio::test(flavor = "multi_thread")]
async fn without_claims_jobs_that_contend_over_groups_discover_their_keys_in_turn() {
    const JOBS: u64 = 40;
    let cluster = begun_at("contending-jobs", internal::level(3), 2);
    let earlier = || internal::registry_at(Registry::with_builtins(), internal::level(3));
    let nodes = three(&cluster, |node| node.registry(earlier()).thunks::<(Bill, BillNow)>()).await;
    nodes[0].submit(&bill_now(JOBS)).await.unwrap();
    let billed = async || nodes[0].row(ReadMode::Snapshot, BILLS, 0).await.ok().flatten();
    soon(async || billed().await.filter(|count| *count == JOBS)).await;
    let records = nodes[0].replicas().await[0].counters.submitted;
    assert!(records < 12 * JOBS, "{records} records");
}

async fn upgrade(first: Level, groups: u32) {
    let cluster = begun_at("levels", first, groups);
    let folder = |number: u32| cluster.folder.join(format!("node-{number}"));
    let earlier = || internal::registry_at(Registry::with_builtins(), first);
    let mut nodes = three(&cluster, |node| node.registry(earlier()).thunk::<Pay>()).await;
    pay_thousand(&nodes[0]).await;
    let first_format = fs::read(folder(1).join("identity")).unwrap();

    for number in 1..=3 {
        assert_eq!(level(&nodes[0]).await, first);
        assert_eq!(
            fs::read(folder(1).join("identity")).unwrap(),
            first_format,
            "the node can go back"
        );
        nodes.remove(0).shutdown().await;
        nodes.push(node(&cluster, number).thunk::<Pay>().open().await.unwrap());
        pay_thousand(&nodes[2]).await;
    }
    for db in &nodes {
        soon(async || (level(db).await == Level::CURRENT).then_some(())).await;
    }
    assert_eq!(balance(&nodes[0]).await, Some(4000));
    nodes.remove(0).shutdown().await;
    assert_ne!(fs::read(folder(1).join("identity")).unwrap(), first_format);
    drop(nodes);
    let alone = node(&cluster, 1).thunk::<Pay>().open().await.unwrap();
    soon(async || (level(&alone).await == Level::CURRENT).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_a_later_format_is_refused_by_name_and_left_as_it_is() {
    let folder = tempfile::tempdir().unwrap();
    embedded(folder.path(), 1).open().await.unwrap().shutdown().await;
    let replica = folder.path().join("replica-1");

    let mut identity = fs::read(replica.join("identity")).unwrap();
    identity[8..12].copy_from_slice(&9_u32.to_le_bytes());
    let (content, sum) = identity.split_last_chunk_mut().unwrap();
    *sum = xxhash_rust::xxh3::xxh3_64(content).to_le_bytes();
    fs::write(replica.join("identity"), identity).unwrap();
    let contents = || {
        files(folder.path())
            .into_keys()
            .map(|path| fs::read(path).unwrap())
            .collect::<Vec<_>>()
    };
    let before = contents();
    let error = embedded(folder.path(), 1).open().await.unwrap_err().to_string();
    assert!(
        error.contains("format 9") && error.contains("version that wrote it"),
        "{error}"
    );
    assert!(contents() == before);
}
