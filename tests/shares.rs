//! Clients whose transactions are costly, beside others: over a cluster on loopback. The rules of
//! their shares are tested in `crates/engine/src/engine/quota/share.rs`.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use crate::loopback;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use loopback::Cluster;
use plimsoll::Plimsoll;
use plimsoll::key::Value;
use plimsoll::net::Caller;
use plimsoll::thunk::Put;
use tokio::task::JoinSet;
use tokio::time::sleep;

fn put(key: String, bytes: usize) -> Put {
    Put {
        entries: vec![(key.as_str().into(), Value::new(vec![7; bytes]))],
    }
}

/// Many large puts at once wait at the doors for their turn, and nobody has to be told.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_with_much_to_write_gets_no_error_and_neither_do_others() {
    const CALLERS: usize = 6;
    const PUTS: usize = 2;
    let cluster = Cluster::new("shares", 3);
    let mut nodes = Vec::new();
    for node in 1..=3 {
        nodes.push(cluster.open(node).await);
    }
    let mut clients = Vec::new();
    for name in ["large", "small"] {
        let credentials = cluster.credentials_of(&Caller::Writer(name.parse().unwrap()));
        let handle = (1..=3).fold(Plimsoll::remote(credentials), |handle, node| {
            handle.node(node, cluster.address(node))
        });
        clients.push(handle.deadline(crate::loopback::PATIENCE).open().await.unwrap());
    }
    let [large, small] = [clients[0].clone(), clients[1].clone()];
    let is_done = Arc::new(AtomicBool::new(false));
    let others = tokio::spawn({
        let is_done = Arc::clone(&is_done);
        async move {
            let mut count = 0;
            while !is_done.load(Ordering::Relaxed) {
                small.submit(&put("small".into(), 8)).await.unwrap();
                count += 1;
                sleep(Duration::from_millis(20)).await;
            }
            count
        }
    });
    let mut writing = JoinSet::new();
    for caller in 0..CALLERS {
        let large = large.clone();
        writing.spawn(async move {
            for number in 0..PUTS {
                large.submit(&put(format!("{caller}/{number}"), 300_000)).await.unwrap();
            }
        });
    }
    while let Some(written) = writing.join_next().await {
        written.unwrap();
    }
    is_done.store(true, Ordering::Relaxed);
    assert!(others.await.unwrap() > 0);
    for database in nodes.into_iter().chain(clients) {
        database.shutdown().await;
    }
}
