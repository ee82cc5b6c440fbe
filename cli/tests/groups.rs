//! `init --groups` and `group`, with real processes.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Output;

use plimsoll::prelude::{KeyRange, ReadMode, Scan};
use plimsoll::query::Query;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::{Cluster, plimsoll, refused, succeeded};

fn init(folder: &Path, options: &str, rules: &str) -> Output {
    let file = folder.join("rules.toml");
    fs::write(&file, rules).unwrap();
    let paths = [
        "init",
        "--out",
        folder.to_str().unwrap(),
        "--place",
        file.to_str().unwrap(),
    ];
    plimsoll(&Vec::from_iter(paths.into_iter().chain(options.split(' '))))
}

#[test]
fn impossible_groups_and_rules_are_named_and_nothing_is_written() {
    let (folder, six) = (tempfile::tempdir().unwrap(), "--nodes 6 --groups 2");
    for (options, rule, cause) in [
        ("--nodes 5 --groups 2", "table = 'a', group = 1", "3 equal zones"),
        ("--nodes 6 --groups 0", "table = 'a', group = 1", "1 to 64 groups"),
        (
            "--nodes 6 --groups 1 --replicas 3",
            "table = 'a', group = 1",
            "at least two groups",
        ),
        (six, "table = 'a', group = 3", "group 3, which does not exist"),
        (six, "table = 'a', hashed_by = 'int'", "cannot be hashed by `int`"),
        (
            six,
            "table = 'a', group = 1, buckets = 8",
            "rule 1 needs exactly one of",
        ),
        (six, "prefix = 'a', hashed_by = 'u8'", "needs `table`"),
        (six, "tabel = 'a', group = 1", "unknown field `tabel`"),
    ] {
        let told = refused(&init(folder.path(), options, &format!("place = [{{ {rule} }}]")), 2);
        assert!(told.contains(cause) && !folder.path().join("node-1").exists(), "{told}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_are_listed_as_they_were_placed_and_only_administrators_resume_them() {
    let mut cluster = Cluster::new(2);
    let rules = "\u{feff}[[place]]\r\ntable = 'prices'\r\ngroup = 2\r\n";
    succeeded(&init(cluster.folder(), "--nodes 2 --groups 2 --replicas 1", rules));
    cluster.has_begun = true;
    // The second node starts with an empty directory, and learns the layout from the first.
    fs::rename(cluster.folder().join("node-1"), cluster.folder().join("data-1")).unwrap();
    for node in [1, 2] {
        cluster.start(node, &[1, 2]).await;
    }
    cluster.asked(&[2], &["put", "a", "1"]).await;
    let listed: Value = serde_json::from_str(&cluster.asked(&[2], &["group", "list", "--json"]).await).unwrap();
    let seen = [0, 1].map(|index| {
        let group = &listed["groups"][index];
        (
            group["members"].clone(),
            group["keys"].as_array().unwrap().contains(&json!("table prices")),
        )
    });
    assert_eq!(seen, [(json!([1]), false), (json!([2]), true)]);
    let resume = ["group", "resume", "1", "2"];
    assert!(refused(&cluster.ask(&[1], &resume).await, 1).contains("admin"));
    assert!(succeeded(&cluster.ask_as("admin", &[1], &resume).await).contains("were not being refused"));
    let healthy = cluster.ask(&[1], &["group", "rebuild", "1", "--at", "1"]).await;
    assert!(refused(&healthy, 1).contains("n1 has no quarantined replica"));

    let undivided = Cluster::of_groups(1, 1).await;
    assert!(refused(&undivided.ask(&[1], &["group", "list"]).await, 3).contains("has no groups"));
}

/// How many rows a cluster has, and how many transactions have written them in several groups.
async fn rows_and_writers_across(cluster: &Cluster) -> (usize, usize) {
    let database = cluster.handle(&[1]).await;
    let all = Query::scan(Scan::forward(KeyRange::prefix("row/".into()), usize::MAX));
    let rows = database
        .read(ReadMode::Strict, all)
        .await
        .unwrap()
        .answer
        .ranges
        .concat();
    let mut owners = BTreeMap::<_, BTreeSet<_>>::new();
    for (key, row) in &rows {
        let owner = database.layout().unwrap().map().owner(key);
        owners.entry(row.timestamp).or_default().insert(owner);
    }
    (rows.len(), owners.values().filter(|groups| groups.len() > 1).count())
}

#[tokio::test(flavor = "multi_thread")]
async fn imports_and_restores_write_the_rows_of_each_group_apart() {
    let (first, second) = tokio::join!(Cluster::of_groups(2, 1), Cluster::of_groups(2, 1));
    let [file, archive] = ["rows", "archive"].map(|name| first.folder().join(name).to_str().unwrap().to_owned());
    let line = |number| format!("{}\n", json!({ "key": format!("row/{number}"), "value": "1" }));
    fs::write(&file, String::from_iter((0..5_000).map(line))).unwrap();
    first.asked(&[1], &["import", &file]).await;
    // Of the 50 batches, those that were read before the first answer are mixed.
    let (rows, across) = rows_and_writers_across(&first).await;
    assert!(rows == 5_000 && across <= 20, "{rows} rows, {across} across");

    first.asked(&[1], &["backup", &archive]).await;
    succeeded(&second.ask_as("admin", &[1], &["restore", &archive]).await);
    assert_eq!(rows_and_writers_across(&second).await, (5_000, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_front_that_is_suspended_relays_its_transactions() {
    let (mut cluster, all) = (Cluster::new(3), [1, 2, 3]);
    plimsoll::Plimsoll::cluster()
        .groups(2)
        .begin(all.map(|node| (node, cluster.folder().join(format!("data-{node}")))))
        .unwrap();
    cluster.has_begun = true;
    for node in all {
        cluster
            .start_with(
                node,
                &all,
                "profile = 'wan'\ntick = '25ms'\nhttp = '127.0.0.1:0'\nhttp_open = true",
                "it answers http://",
            )
            .await;
    }
    let log = cluster.log(3);
    let address = log.split("it answers http://").nth(1).unwrap().lines().next().unwrap();
    let body = r#"{"operations":[{"add":{"key":"n","number":1}}]}"#;
    let add = || {
        let (mut stream, mut response) = (TcpStream::connect(address).unwrap(), String::new());
        let head = format!(
            "Host: {address}\r\nContent-Type: application/json\r\nContent-Length: {}",
            body.len()
        );
        write!(stream, "POST /v1/txn HTTP/1.0\r\n{head}\r\n\r\n{body}").unwrap();
        stream.read_to_string(&mut response).unwrap();
        response
    };
    // On a slow machine a suspension may end before the next call, but each is longer than the last.
    for _ in 0..6 {
        assert!((0..1_000).any(|_| add().contains("@n3")), "{}", add());
        cluster.signal(3, Signal::STOP);
        cluster.asked(&[1], &["put", "a", "1"]).await;
        cluster.signal(3, Signal::CONT);
        if (0..3)
            .map(|_| add())
            .any(|response| response.contains("@n1") || response.contains("@n2"))
        {
            return;
        }
    }
    panic!("node 3 has issued all its transactions itself");
}
