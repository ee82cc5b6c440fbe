//! `backup` beside writers, and `restore` to moments within it: what comes out is what a witness
//! saw at that moment.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use crate::support::{Cluster, PATIENCE, PROGRAM, refused};
use plimsoll::Plimsoll;
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::thunk::{Delete, Put};
use plimsoll::time::{Hlc, Timestamp};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value as Json;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

const KEYS: u64 = 2_500;

pub(crate) fn key(number: u64) -> Key {
    Key::new(format!("k/{number:05}"))
}

/// Writes and deletes keys all over until it is stopped.
pub(crate) async fn write(database: Plimsoll, first: u64) {
    let mut random = first;
    loop {
        random = random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        let (key, value) = (key((random >> 33) % KEYS), Value::new((random >> 40).to_le_bytes()));
        match random >> 60 {
            0..4 => drop(database.submit(&Delete { keys: vec![key] }).await.unwrap()),
            _ => drop(
                database
                    .submit(&Put {
                        entries: vec![(key, value)],
                    })
                    .await
                    .unwrap(),
            ),
        }
    }
}

pub(crate) type Changes = Vec<(Timestamp, Key, Option<Value>)>;

pub(crate) fn state_at(changes: &Changes, at: Hlc) -> BTreeMap<Key, Value> {
    let mut state = BTreeMap::new();
    for (_, key, value) in changes.iter().filter(|(timestamp, ..)| timestamp.hlc <= at) {
        match value {
            Some(value) => drop(state.insert(key.clone(), value.clone())),
            None => drop(state.remove(key)),
        }
    }
    state
}

/// Starts a command against these nodes.
pub(crate) fn spawn(cluster: &Cluster, nodes: &[u32], arguments: &[&str]) -> Child {
    let nodes: Vec<String> = nodes
        .iter()
        .map(|node| format!("{node}={}", cluster.address(*node)))
        .collect();
    Command::new(PROGRAM)
        .args(arguments)
        .env("PLIMSOLL_CREDENTIALS", cluster.credentials("client"))
        .env("PLIMSOLL_NODES", nodes.join(","))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}

/// How many moments are restored. `docs/internals/verification.md` says how to try more of them.
fn moments() -> u64 {
    std::env::var("BACKUP_MOMENTS").map_or(3, |count| count.parse().expect("a number"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_is_restored_as_it_was_at_any_moment_although_node_and_restore_were_killed() {
    back_up_and_restore(1, 1, moments()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_groups_is_restored_into_one_with_other_groups() {
    back_up_and_restore(2, 3, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_gets_groups_by_a_restore() {
    back_up_and_restore(1, 2, 1).await;
}

async fn back_up_and_restore(groups: u32, groups_after: u32, count: u64) {
    let (mut cluster, all) = (Cluster::of_groups(groups, 3).await, Vec::from_iter(1..=3 * groups));
    let database = cluster.handle(&[2, 3]).await;
    let mut watch = database.watch(KeyRange::from(Key::default()));
    watch.begin().await.unwrap();
    let entries = (0..KEYS).map(|number| (key(number), Value::from("first"))).collect();
    database.submit(&Put { entries }).await.unwrap();
    let writers: Vec<_> = (1..=4)
        .map(|first| tokio::spawn(write(database.clone(), first)))
        .collect();

    // An object store that has its objects in a folder: both are places for a backup.
    let folder = cluster.folder().join("backup");
    let store = format!("file://{}", folder.display());
    let backup = spawn(&cluster, &all, &["backup", &store, "--follow", "--json"]);
    let is_whole = || {
        std::fs::read_dir(&folder).is_ok_and(|files| {
            let mut names = files.map(|file| file.unwrap().file_name());
            names.any(|name| folder.join(name).join("index").exists())
        })
    };
    let waited = async {
        while !is_whole() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, waited).await.expect("a small database is read soon");
    cluster.kill(1).await;
    sleep(Duration::from_secs(1)).await;
    cluster.start(1, &all).await;
    let number = Pid::from_raw(backup.id().expect("it runs").cast_signed()).unwrap();
    kill_process(number, Signal::TERM).unwrap();
    let output = timeout(PATIENCE, backup.wait_with_output())
        .await
        .expect("it ends soon")
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    writers.iter().for_each(|writer| writer.abort());
    let taken: Json = serde_json::from_slice(&output.stdout).unwrap();
    let bound = |name: &str| taken[name].as_str().unwrap().parse::<Hlc>().unwrap();
    let (from, to) = (bound("from"), bound("to"));

    let mut changes = Changes::new();
    while watch.resume().unwrap() < Timestamp::last_at(to) {
        if let Ok(batch) = timeout(Duration::from_millis(100), watch.next()).await {
            let batch = batch.unwrap().changes.into_iter();
            changes.extend(batch.map(|change| (change.timestamp, change.key, change.value)));
        }
    }
    assert_ne!(state_at(&changes, from), state_at(&changes, to), "it was in use");
    for number in 0..=count {
        let at = Hlc::from_bits(from.bits() + (to.bits() - from.bits()) / count * number);
        let again = Cluster::of_groups(groups_after, 1).await;
        let (text, folder) = (at.to_string(), folder.to_str().unwrap());
        let place = if number % 2 == 0 { folder } else { &store };
        let arguments = ["restore", place, "--at", &text];
        let mut killed = spawn(&again, &[1], &arguments);
        sleep(Duration::from_millis(20 * (number % 16))).await;
        killed.kill().await.unwrap();
        let told = again.ask(&[1], &arguments).await;
        // It may have been done before it was killed.
        assert!(told.status.success() || refused(&told, 1).contains("the database is not empty"));
        let found = again.handle(&[1]).await;
        let found = found.scan(KeyRange::from(Key::default()), usize::MAX).await.unwrap();
        let found: BTreeMap<Key, Value> = found.into_iter().collect();
        assert!(found == state_at(&changes, at), "it differs at {at}");
    }
    let early = from.minus(Duration::from_secs(60)).to_string();
    let mut empty = Cluster::new(1);
    empty.start(1, &[1]).await;
    let told = refused(&empty.ask(&[1], &["restore", &store, "--at", &early]).await, 1);
    assert!(
        told.contains("has no backup of") && told.contains(&from.to_string()),
        "{told}"
    );
}
