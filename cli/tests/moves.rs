//! A cluster of processes with two groups grows under load, and replaces a node that has lost its
//! disk. No call fails, and a watch and a backup miss nothing.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::query::{ReadMode, Scan};
use plimsoll::thunk::Put;
use plimsoll::time::{Hlc, Timestamp};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value as Json, json};
use tokio::time::{Instant, sleep, timeout};

use crate::backup::{Changes, spawn, state_at, write};
use crate::support::{Cluster, PATIENCE, refused};

const FIRST: [u32; 3] = [1, 2, 3];

async fn content(database: &Plimsoll, mode: ReadMode) -> BTreeMap<Key, Value> {
    let snapshot = database.snapshot(mode).await.unwrap();
    let (mut rows, mut all) = (
        snapshot.scan(Scan::forward(KeyRange::prefix("k/".into()), usize::MAX)),
        BTreeMap::new(),
    );
    while let Some((key, found)) = rows.next().await.unwrap() {
        all.insert(key, found.value);
    }
    all
}

/// Starts a move to node 4, and lets that node run only now and then until the time is over.
async fn throttle_move(cluster: &Cluster, lasts: Duration) {
    let begins = async { while !cluster.asked(&[1], &["group", "list"]).await.contains("moving to n4") {} };
    // The cluster goes on without the command.
    tokio::select! {
        () = begins => {}
        said = cluster.asked(&[1], &["group", "move", "2", "--to", "4"]) => panic!("it has ended: {said}"),
    }
    let began = Instant::now();
    while began.elapsed() < lasts {
        cluster.signal(4, Signal::STOP);
        sleep(Duration::from_secs(4)).await;
        cluster.signal(4, Signal::CONT);
        sleep(Duration::from_millis(10)).await;
    }
    let listed = cluster.asked(&[1], &["group", "list"]).await;
    assert!(listed.contains("moving to n4"), "the move needs more ballast: {listed}");
    while cluster.asked(&[1], &["group", "list"]).await.contains("moving to") {
        assert!(began.elapsed() < 3 * lasts, "the move does not end");
        sleep(Duration::from_secs(1)).await;
    }
}

/// Only an administrator adds rules, and only for keys without rows.
async fn place_late(cluster: &Cluster) {
    let file = cluster.folder().join("rules.toml");
    let command = ["group", "place", "--place", file.to_str().unwrap()];
    let rule = |prefix: &str| std::fs::write(&file, format!("[[place]]\nprefix = '{prefix}'\ngroup = 2\n")).unwrap();
    rule("k/");
    assert!(refused(&cluster.ask(&[1], &command).await, 1).contains("has rows"));
    rule("later/");
    assert!(!cluster.ask_as("client", &[1], &command).await.status.success());
    assert_eq!(cluster.asked(&[1], &command).await, "the rules hold\n");
}

/// `ballast` is the number of rows of 100 kB that have to be copied too.
async fn grow(ballast: u32, throttled: Option<Duration>) {
    let mut cluster = Cluster::new(7);
    let folders = FIRST.map(|node| (node, cluster.folder().join(format!("data-{node}"))));
    Plimsoll::cluster().groups(2).begin(folders).unwrap();
    cluster.has_begun = true;
    for node in FIRST {
        cluster.start_calmly(node, &FIRST).await;
    }
    let database = cluster.handle(&FIRST).await;
    let mut random = 1_u64;
    for from in (0..ballast).step_by(10) {
        let mut noise = || {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (random >> 32) as u32
        };
        let row = |number| {
            (
                Key::new(format!("ballast/{number}")),
                Value::new(Vec::from_iter((0..25_000).flat_map(|_| noise().to_le_bytes()))),
            )
        };
        database
            .submit(&Put {
                entries: (from..from + 10).map(row).collect(),
            })
            .await
            .unwrap();
    }
    let mut watch = database.watch(KeyRange::prefix("k/".into()));
    watch.begin().await.unwrap();
    let (tell_end, mut end) = tokio::sync::watch::channel(Timestamp::last_at(Hlc::MAX));
    let watching = tokio::spawn(async move {
        let mut changes = Changes::new();
        while watch.resume().unwrap() < *end.borrow_and_update() {
            if let Some(batch) = watch.advance().await.unwrap() {
                let batch = batch.changes.into_iter();
                changes.extend(batch.map(|change| (change.timestamp, change.key, change.value)));
            }
        }
        changes
    });
    let folder = cluster.folder().join("backup").display().to_string();
    let backup = spawn(&cluster, &FIRST, &["backup", &folder, "--follow", "--json"]);
    let writers = [1, 2, 3, 4].map(|first| tokio::spawn(write(database.clone(), first)));

    for (node, zone) in [(4, "1"), (5, "2"), (6, "3")] {
        cluster.start_calmly(node, &FIRST).await;
        cluster
            .asked(&[1], &["member", "add", &node.to_string(), "--zone", zone])
            .await;
    }
    assert!(cluster.asked(&[1], &["member", "list"]).await.contains("n5 zone 2"));
    // On a busy machine a node may first refuse for a reason that passes, such as a late peer.
    let mut refusals: Vec<String> = Vec::new();
    while refusals.last().is_none_or(|told| !told.contains("same zone")) {
        assert!(refusals.len() < 5, "{refusals:?}");
        let output = cluster.ask(&[1], &["group", "move", "2", "--to", "1,4"]).await;
        refusals.push(refused(&output, 1));
    }
    place_late(&cluster).await;
    if let Some(lasts) = throttled {
        throttle_move(&cluster, lasts).await;
    }
    cluster.asked(&[1], &["group", "move", "2", "--to", "4"]).await;
    let planned = async || cluster.asked(&[1], &["rebalance", "--dry-run"]).await;
    assert_eq!(
        planned().await,
        "would move group 2 from n2 to n5\nwould move group 2 from n3 to n6\n"
    );
    tokio::select! {
        () = async { while planned().await.contains("n5") {} } => {}
        _ = cluster.asked(&[1], &["rebalance"]) => {}
    }
    cluster.asked(&[1], &["rebalance"]).await;
    assert_eq!(planned().await, "the groups are spread evenly\n");
    assert!(refused(&cluster.ask(&[1], &["member", "remove", "5"]).await, 1).contains("still holds group 2"));
    cluster.kill(2).await;
    std::fs::remove_dir_all(cluster.folder().join("data-2")).unwrap();
    cluster.start_calmly(7, &[1]).await;
    cluster.asked(&[1], &["member", "replace", "2", "7"]).await;
    // Group 1 now needs the new node for its majority.
    cluster.kill(1).await;
    let listed: Json = serde_json::from_str(&cluster.asked(&[3], &["group", "list", "--json"]).await).unwrap();
    assert_eq!(
        [0, 1].map(|index| &listed["groups"][index]["members"]),
        [&json!([1, 7, 3]), &json!([4, 5, 6])]
    );
    assert!(!cluster.folder().join("data-3/group-2").exists());

    kill_process(Pid::from_raw(backup.id().unwrap().cast_signed()).unwrap(), Signal::TERM).unwrap();
    let output = timeout(PATIENCE, backup.wait_with_output()).await.unwrap().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    for writer in writers {
        writer.abort();
        assert!(writer.await.unwrap_err().is_cancelled(), "a call has failed");
    }
    let last = database.snapshot(ReadMode::Strict).await.unwrap().at();
    let present = content(&database, ReadMode::At(last)).await;
    tell_end.send(Timestamp::last_at(last)).unwrap();
    let changes = timeout(PATIENCE, watching).await.unwrap().unwrap();
    assert_eq!(state_at(&changes, last), present);

    let taken: Json = serde_json::from_slice(&output.stdout).unwrap();
    let again = Cluster::of_groups(1, 1).await;
    again.asked(&[1], &["restore", &folder]).await;
    let restored = content(&again.handle(&[1]).await, ReadMode::Strict).await;
    assert_eq!(
        restored,
        state_at(&changes, taken["to"].as_str().unwrap().parse().unwrap())
    );
    assert!(!restored.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_grow_to_six_and_one_is_replaced() {
    grow(20, None).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes four minutes"]
async fn a_move_that_lasts_two_minutes_ends() {
    grow(600, Some(Duration::from_secs(120))).await;
}
