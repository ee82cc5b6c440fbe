//! A replica that has diverged never serves again, whatever it is restarted with.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::join_all;
use plimsoll::prelude::*;
use plimsoll_protocol::node::Standing;
use serde::{Deserialize, Serialize};

use super::clusters::node;
use super::ledger::{BALANCES, balance, embedded, soon};
use super::rollouts::build_of;
use crate::loopback::Cluster;

/// Stands for a thunk that is not deterministic.
#[derive(Serialize, Deserialize)]
struct Raffle<const PRIZE: u64>;

impl<const PRIZE: u64> Thunk for Raffle<PRIZE> {
    const NAME: &'static str = "raffle";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new().write(BALANCES.key(0))
    }

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<(), Abort> {
        BALANCES.put(tx, 0, &PRIZE)
    }
}

async fn open<const PRIZE: u64>(cluster: &Cluster, number: u32, build: &str) -> Plimsoll {
    let builder = node(cluster, number).build_name(build).thunk::<Raffle<PRIZE>>();
    builder.open().await.unwrap()
}

async fn quarantined(db: &Plimsoll) -> Vec<u32> {
    let replicas = db.replicas().await.into_iter();
    let found = replicas.filter(|replica| replica.standing == Standing::Quarantined);
    found.map(|replica| replica.node.number()).collect()
}

async fn until_quarantined(db: &Plimsoll) -> Vec<u32> {
    soon(async || Some(quarantined(db).await).filter(|found| !found.is_empty())).await
}

/// Three nodes, of which the third has drawn another prize.
async fn diverged(cluster: &Cluster) -> Vec<Plimsoll> {
    let nodes = tokio::join!(
        open::<0>(cluster, 1, "a"),
        open::<0>(cluster, 2, "a"),
        open::<1>(cluster, 3, "a")
    );
    let nodes = Vec::from(<[_; 3]>::from(nodes));
    join_all(nodes.iter().map(build_of)).await;
    nodes[0].submit(&Raffle::<0>).await.unwrap();
    until_quarantined(&nodes[2]).await;
    nodes
}

#[tokio::test(flavor = "multi_thread")]
async fn a_diverged_node_stays_quarantined_while_the_fix_is_deployed() {
    let cluster = Cluster::new("quarantine-kept", 3);
    let mut nodes = diverged(&cluster).await;
    nodes.pop().unwrap().shutdown().await;
    let wrong = open::<0>(&cluster, 3, "b").await;
    assert_eq!(quarantined(&wrong).await, [3]);

    nodes.pop().unwrap().shutdown().await;
    nodes.push(open::<0>(&cluster, 2, "b").await);
    for db in &nodes {
        db.submit(&Raffle::<0>).await.unwrap();
        assert_eq!(balance(db).await, Some(0));
    }
    assert_eq!(quarantined(&wrong).await, [3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_notices_that_it_has_diverged() {
    let cluster = Cluster::new("quarantine-follower", 3);
    let mut nodes = diverged(&cluster).await;
    nodes.pop().unwrap().shutdown().await;
    // As if it had been stopped before the others' digests came.
    std::fs::remove_file(cluster.folder.join("node-3/quarantine")).unwrap();
    until_quarantined(&open::<0>(&cluster, 3, "b").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_passes_over_a_quarantined_source() {
    let cluster = Cluster::new("quarantine-rebuild", 3);
    join_all(diverged(&cluster).await.into_iter().map(Plimsoll::shutdown)).await;
    let (sources, new) = (
        [3, 1, 2].map(|number| format!("node-{number}")),
        cluster.folder.join("new"),
    );
    let rebuild = || Plimsoll::rebuild(sources.iter().map(|name| cluster.folder.join(name)));
    // Feeds would go on, although their consumers may have read from that node.
    let refusal = rebuild().groups(2).into_embedded(&new, 1).unwrap_err().to_string();
    assert!(refusal.contains("node-3: it is quarantined"), "{refusal}");
    rebuild().into_embedded(&new, 1).unwrap();
    assert_eq!(balance(&embedded(&new, 1).open().await.unwrap()).await, Some(0));
}

/// Only the replica that runs it first draws a prize.
#[thunk(writes(BALANCES.key(0)))]
fn first_wins(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    static RUNS: AtomicU64 = AtomicU64::new(0);
    BALANCES.put(tx, 0, &u64::from(RUNS.fetch_add(1, Ordering::Relaxed) == 0))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_database_opens_beside_its_quarantined_replica() {
    let folder = tempfile::tempdir().unwrap();
    let open = async || {
        embedded(folder.path(), 3)
            .evaluate_once()
            .thunk::<FirstWins>()
            .open()
            .await
            .unwrap()
    };
    let db = open().await;
    db.submit(&first_wins()).await.unwrap();
    let wrong = until_quarantined(&db).await;
    db.shutdown().await;

    let db = open().await;
    assert_eq!(quarantined(&db).await, wrong);
    for _ in 0..9 {
        assert_eq!(db.row(ReadMode::Snapshot, BALANCES, 0).await.unwrap(), Some(0));
    }
    db.submit(&first_wins()).await.unwrap();
    db.shutdown().await;
}
