//! Nodes that say nothing any more, and clients that wait for them. A stopped process keeps its
//! port, so nothing but its silence tells of it, and its connections end only after 5 s. A dry run
//! may take long by right, so no clock of its own sends it to another node.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::net::UdpSocket;
use std::time::Duration;

use crate::support::{Cluster, PATIENCE};
use plimsoll::Plimsoll;
use plimsoll::query::ReadMode;
use plimsoll::thunk::Get;
use rustix::process::Signal;
use tokio::time::{Instant, timeout};

/// Less than the idle time-out of a connection, and much more than it takes on a machine that has
/// nothing else to do.
const SOON: Duration = Duration::from_secs(3);

async fn three() -> Cluster {
    let mut cluster = Cluster::new(3);
    for node in 1..=3 {
        cluster.start(node, &[1, 2, 3]).await;
    }
    cluster
}

/// How long a dry run takes, whose snapshot is this.
async fn dry_run(database: &Plimsoll, mode: ReadMode) -> Duration {
    let (began, nothing) = (Instant::now(), Get { keys: Vec::new() });
    let run = database.dry_run_at(mode, &nothing);
    timeout(PATIENCE, run).await.expect("another node answers").unwrap();
    began.elapsed()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_leaves_a_node_that_the_others_do_not_hear() {
    let cluster = three().await;
    let database = cluster.handle(&[1, 2, 3]).await;
    dry_run(&database, ReadMode::Strict).await;
    cluster.signal(1, Signal::STOP);
    let first = dry_run(&database, ReadMode::Strict).await;
    let second = dry_run(&database, ReadMode::Snapshot).await;
    assert!(first < SOON && second < SOON, "{first:?}, then {second:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_leaves_a_node_whose_connection_says_nothing() {
    let cluster = three().await;
    let database = cluster.handle(&[1, 2, 3]).await;
    dry_run(&database, ReadMode::Snapshot).await;
    // The third hears no majority, and so it says nothing of the others.
    cluster.signal(1, Signal::STOP);
    cluster.signal(2, Signal::STOP);
    let took = dry_run(&database, ReadMode::Snapshot).await;
    assert!(took < SOON, "{took:?}");
}

/// Eight machines are gone that stand first in the list: packets to them come to nothing.
#[tokio::test(flavor = "multi_thread")]
async fn a_command_waits_for_no_dead_node_that_stands_first_in_its_list() {
    let mut cluster = Cluster::new(9);
    cluster.start(9, &[9]).await;
    let gone: Vec<_> = (1..9)
        .map(|node| UdpSocket::bind(cluster.address(node)).unwrap())
        .collect();
    let all: Vec<u32> = (1..=9).collect();
    for command in [&["put", "greeting", "hello"][..], &["get", "greeting"]] {
        let began = Instant::now();
        cluster.asked(&all, command).await;
        let took = began.elapsed();
        assert!(took < Duration::from_secs(gone.len() as u64), "{command:?}: {took:?}");
    }
}
