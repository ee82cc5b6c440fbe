//! Jobs, health and the way out of a lost majority, where they meet groups.

#![allow(clippy::disallowed_methods, reason = "these tests wait for real time")]

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use plimsoll::prelude::*;
use plimsoll::query::Scan;
use plimsoll::runtime::{OpenError, Rebuilt};
use plimsoll::schedule::{FAILURES, JOBS};
use plimsoll::thunk::Registry;
use plimsoll_engine::replica::Repair;
use plimsoll_protocol::node::Standing;
use plimsoll_store::disk::FolderDisk;

use super::cluster::{close, cluster, declared, open, until};
use super::{ACCOUNTS, Pay, audit, by_tens, pay};
use crate::deploys::rollouts::build_of;
use crate::loopback::{Cluster, PATIENCE};

/// Takes the next number in group 1, and writes under it in group 2.
#[thunk]
fn bill(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    let number = ACCOUNTS.get(tx, 10)?.unwrap_or(0);
    ACCOUNTS.put(tx, 10, &(number + 1))?;
    ACCOUNTS.put(tx, 20 + number as u64, &1)
}

#[thunk]
fn bill_soon(tx: &mut Evaluation<'_>, count: u32) -> Result<(), Abort> {
    let at = tx.now().hlc.plus(Duration::from_secs(2));
    (0..count).try_for_each(|_| tx.schedule(at, &bill()).map(drop))
}

async fn embedded(folder: &Path) -> Plimsoll {
    let builder = Plimsoll::builder()
        .in_memory()
        .groups(2)
        .place(by_tens(2))
        .deadline(PATIENCE);
    builder
        .folder(folder)
        .thunks::<(Bill, BillSoon, Pay)>()
        .table(super::ACCOUNTS)
        .open()
        .await
        .unwrap()
}

async fn balances(database: &Plimsoll) -> Vec<(u64, i64)> {
    let all = Scan::forward(ACCOUNTS.all(), 999);
    database.rows(ReadMode::Strict, ACCOUNTS, all).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_that_contend_over_groups_all_run_after_a_restart_without_a_write() {
    let folder = tempfile::tempdir().unwrap();
    let database = embedded(folder.path()).await;
    database.submit(&bill_soon(60)).await.unwrap();
    database.shutdown().await;
    let database = embedded(folder.path()).await;
    let waiting = async || {
        database
            .rows(ReadMode::Strict, JOBS, Scan::forward(JOBS.all(), 1))
            .await
    };
    until("the jobs run", async || waiting().await.unwrap().is_empty()).await;
    let failed = database.rows(ReadMode::Strict, FAILURES, Scan::forward(FAILURES.all(), 1));
    assert_eq!((balances(&database).await.len(), failed.await.unwrap()), (61, vec![]));
    let records = database.replicas().await[0].counters.submitted;
    assert!(records < 60 * 10, "{records} records");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_counts_for_its_groups_and_is_as_healthy_as_its_worst_replica() {
    let cluster = cluster("groups-health", 2, 3);
    let (nodes, lost) = tokio::join!(open(&cluster, 1..=4), open(&cluster, [5, 6]));
    for _ in 0..3 {
        nodes[3].submit(&pay(20, 21, 1)).await.unwrap();
    }
    let status = async |index: usize| nodes[index].replicas().await.remove(0);
    until("they are counted", async || status(3).await.counters.evaluated >= 3).await;
    drop(lost);
    until(
        "the last member is unhealthy, and the others name the group",
        async || {
            let (other, last) = (status(0).await, status(3).await);
            matches!(last.standing, Standing::NoMajority { .. })
                && other.standing == Standing::Serving
                && other.groups.iter().map(|group| group.is_available).eq([true, false])
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_sets_aside_only_the_damaged_group() {
    let cluster = Cluster::begun("groups-repair", 3, 3, Plimsoll::cluster().groups(2).place(by_tens(2)));
    let nodes = open(&cluster, 1..=3).await;
    nodes[0].submit(&pay(10, 20, 5)).await.unwrap();
    let before = balances(&nodes[0]).await;
    close(nodes).await;
    let files = |group: u32, prefix: &str| {
        let all = fs::read_dir(cluster.folder.join(format!("node-1/group-{group}"))).unwrap();
        let paths = all.map(|entry| entry.unwrap().path());
        Vec::from_iter(paths.filter(|path| path.file_name().unwrap().to_string_lossy().starts_with(prefix)))
    };
    for path in files(1, "versions-")
        .iter()
        .filter(|path| path.extension().is_some_and(|end| end == "run"))
    {
        fs::write(path, "damaged").unwrap();
    }
    let repaired = Plimsoll::repair(cluster.folder.join("node-1")).unwrap();
    assert!(matches!(repaired.repair, Repair::Dropped(_)), "{repaired:?}");
    assert!(!files(1, "damaged-").is_empty() && files(2, "damaged-").is_empty());
    assert_eq!(balances(&open(&cluster, 1..=3).await[0]).await, before);
}

/// Replaces the directories of a cluster by those of so many nodes, which are made from `sources`.
fn rebuild(cluster: &Cluster, sources: &[u32], nodes: u32) -> Result<Rebuilt, OpenError> {
    let path = |name: &str, node: u32| -> PathBuf { cluster.folder.join(format!("{name}-{node}")) };
    let rebuild = Plimsoll::rebuild(sources.iter().map(|node| path("node", *node)))
        .thunk::<Pay>()
        .table(super::ACCOUNTS)
        .table(super::discovery::QUEUE)
        .accept_loss();
    let rebuilt = rebuild.into_nodes((1..=nodes).map(|node| (node, path("new", node))))?;
    for node in 1..=nodes {
        fs::remove_dir_all(path("node", node)).unwrap();
        fs::rename(path("new", node), path("node", node)).unwrap();
    }
    Ok(rebuilt)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_that_the_survivor_of_a_group_has_missed_is_completed_from_its_partner() {
    let cluster = cluster("groups-survivor", 2, 3);
    let (nodes, survivor) = tokio::join!(open(&cluster, [1, 2, 3, 5, 6]), open(&cluster, [4]));
    // The survivor is to miss transfers only. A switch or a declaration under way would leave a hole
    // in its log.
    join_all(nodes.iter().chain(&survivor).map(build_of)).await;
    declared(&[&nodes[..], &survivor].concat()).await;
    nodes[0].submit(&pay(10, 20, 1)).await.unwrap();
    assert_eq!(balances(&survivor[0]).await, [(10, -1), (20, 1)]);
    close(survivor).await;
    nodes[0].submit(&pay(10, 20, 2)).await.unwrap();
    // This one is lost with its group's majority, so the next one would have had another result.
    nodes[0].submit(&pay(22, 21, 4)).await.unwrap();
    let torn = nodes[0].submit(&pay(10, 21, 8)).await.unwrap().id;
    close(nodes).await;
    let refusal = Plimsoll::recover(&cluster.folder.join("node-1"), Registry::with_builtins(), |_| true).unwrap_err();
    assert!(refusal.to_string().contains("has all of group 2"), "{refusal}");
    let rebuilt = rebuild(&cluster, &[1, 2, 3, 4], 6).unwrap();
    assert_eq!((rebuilt.groups_without_majority, rebuilt.torn), (vec![2], vec![torn]));
    let nodes = open(&cluster, 1..=6).await;
    nodes[5].submit(&pay(10, 20, 16)).await.unwrap();
    assert_eq!(balances(&nodes[0]).await, [(10, -27), (20, 19), (21, 12)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_was_killed_under_load_is_rebuilt_on_fewer_nodes_with_all_that_it_acknowledged() {
    let cluster = cluster("groups-killed", 2, 3);
    let nodes = open(&cluster, 1..=6).await;
    let acknowledged = std::cell::Cell::new(0);
    let write = async |writer: u64| loop {
        let (node, thunk) = (&nodes[writer as usize % 6], pay(10, 20 + writer, 1));
        let is_done = node.submit(&thunk).await.is_ok();
        acknowledged.set(acknowledged.get() + i64::from(is_done));
    };
    tokio::select! {
        _ = join_all((0..24).map(write)) => {}
        () = until("transfers commit", async || acknowledged.get() > 200) => {}
    }
    drop(nodes);
    // On a loaded machine a dropped node can hold its directory for longer than a rebuild waits.
    let is_free = |node| FolderDisk::open(cluster.folder.join(format!("node-{node}"))).is_ok();
    until("the nodes have ended", async || (1..=6).all(is_free)).await;
    let rebuilt = rebuild(&cluster, &[2, 3, 4, 6], 3).unwrap();
    let again = rebuild(&cluster, &[1, 2, 3], 3).unwrap_err().to_string();
    assert!(again.contains("start it once"), "{again}");
    assert_eq!((rebuilt.groups_without_majority, rebuilt.torn), (vec![], vec![]));
    let nodes = open(&cluster, 1..=3).await;
    let accounts = nodes[0].submit(&audit(99)).await.unwrap().output;
    assert_eq!(accounts.iter().map(|(_, balance)| balance).sum::<i64>(), 0);
    assert!(-accounts.last().unwrap().1 >= acknowledged.get(), "{accounts:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_database_is_rebuilt_from_its_log_without_its_thunks() {
    let folder = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| folder.path().join(name));
    embedded(&old).await.shutdown().await;
    let database = embedded(&old).await;
    for to in [20, 11, 21] {
        database.submit(&pay(10, to, 1)).await.unwrap();
    }
    database.submit(&bill_soon(0)).await.unwrap();
    let before = balances(&database).await;
    drop(database);
    Plimsoll::rebuild([&old]).into_embedded(&new, 1).unwrap();
    assert_eq!(balances(&embedded(&new).await).await, before);
}
