//! The commands of the recovery page, as they are written there, and what health checks say of a
//! node that cannot serve.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::thunk::Put;
use reqwest::Client;
use rustix::process::Signal;
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use crate::full::{compiled, fill, shim};
use crate::http::http;
use crate::support::{Cluster, PATIENCE, PROGRAM, plimsoll, refused, succeeded};

const PAGE: &str = include_str!("../../docs/operate/recovery.md");
const NODES: [u32; 3] = [1, 2, 3];
const HTTP: &str = "http = '127.0.0.1:0'\nhttp_open = true";

/// The shell blocks of the page, in their order.
#[derive(Clone, Copy)]
enum Procedure {
    Repair,
    Replace,
    Copy,
    Recover,
    Grow,
    Delete,
    Compact,
    Rebuild,
}

fn blocks() -> Vec<&'static str> {
    PAGE.split("```sh\n")
        .skip(1)
        .map(|rest| rest.split("```").next().unwrap())
        .collect()
}

/// Runs a procedure in the folder of a cluster, and answers its questions with `yes`.
async fn follow(cluster: &Cluster, nodes: &[u32], procedure: Procedure) -> String {
    let (folder, data) = (cluster.folder(), cluster.folder().join("data"));
    if fs::create_dir(&data).is_ok() {
        NODES
            .iter()
            .for_each(|node| symlink(format!("../data-{node}"), data.join(format!("node-{node}"))).unwrap());
    }
    let path = format!(
        "{}:{}",
        Path::new(PROGRAM).parent().unwrap().display(),
        std::env::var("PATH").unwrap()
    );
    let places: Vec<String> = nodes
        .iter()
        .map(|node| format!("{node}={}", cluster.address(*node)))
        .collect();
    let script = format!("exec <<<yes\n{}", blocks()[procedure as usize]);
    let mut shell = Command::new("bash");
    shell.args(["-ec", &script]).current_dir(folder).env("PATH", path);
    shell
        .env("PLIMSOLL_CREDENTIALS", "credentials/client")
        .env("PLIMSOLL_NODES", places.join(","));
    succeeded(&shell.output().await.unwrap())
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let waiting = async {
        while !holds().await {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(2 * PATIENCE, waiting).await.expect(what);
}

async fn stop(cluster: &mut Cluster, node: u32) {
    cluster.signal(node, Signal::TERM);
    assert!(cluster.ended(node).await.success());
}

async fn started(mut cluster: Cluster) -> Cluster {
    for node in NODES {
        cluster.start_with(node, &NODES, HTTP, "serves at").await;
    }
    cluster.asked(&[1], &["put", "fruit", "apple"]).await;
    cluster
}

#[test]
fn every_block_of_the_page_is_a_procedure_here() {
    assert_eq!(blocks().len(), Procedure::Rebuild as usize + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_checked_and_replaced_and_the_stopped_cluster_is_rebuilt() {
    let mut cluster = started(Cluster::new(4)).await;
    stop(&mut cluster, 3).await;
    follow(&cluster, &[1], Procedure::Repair).await;
    cluster.start_with(4, &[1], HTTP, "serves at").await;
    until("a learner is not ready", async || {
        says(&cluster, 4, "readyz", 503, "learning").await
    })
    .await;
    assert!(says(&cluster, 4, "v1/kv/fruit", 503, "").await);
    follow(&cluster, &[1, 2, 4], Procedure::Replace).await;
    assert_eq!(cluster.asked(&[4], &["get", "fruit"]).await.trim(), "apple");
    for node in [1, 2, 4] {
        stop(&mut cluster, node).await;
    }
    let shop = Plimsoll::builder()
        .folder(cluster.folder().join("shop"))
        .open()
        .await
        .unwrap();
    shop.submit(&Put {
        entries: vec![("fruit".into(), "pear".into())],
    })
    .await
    .unwrap();
    shop.shutdown().await;
    follow(&cluster, &[1], Procedure::Rebuild).await;
    let replicated = Plimsoll::builder()
        .replicas(3)
        .folder(cluster.folder().join("shop-replicated"));
    assert_eq!(
        replicated.open().await.unwrap().get("fruit").await.unwrap(),
        Some("pear".into())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_lost_its_majority_is_copied_recovered_and_grown() {
    let mut cluster = started(Cluster::new(5)).await;
    for node in [2, 3] {
        cluster.kill(node).await;
    }
    let status = async || String::from_utf8(cluster.ask(&[1], &["status", "--deadline", "1"]).await.stdout).unwrap();
    until("status names the way out", async || {
        status().await.contains("`plimsoll recover`")
    })
    .await;
    until("and the dead links", async || {
        status().await.contains("hears nothing from n2 n3")
    })
    .await;
    cluster.kill(1).await;
    follow(&cluster, &[1], Procedure::Copy).await;
    assert!(
        fs::read_to_string(cluster.folder().join("rows.jsonl"))
            .unwrap()
            .contains("apple")
    );

    let folder = cluster.folder().join("data-1");
    let unconfirmed = refused(&cluster.ask(&[1], &["recover", folder.to_str().unwrap()]).await, 1);
    assert!(
        unconfirmed.contains("only [n2, n3] held are lost") && unconfirmed.contains("nothing was changed"),
        "{unconfirmed}"
    );
    follow(&cluster, &[1], Procedure::Recover).await;
    cluster.start(1, &NODES).await;
    for node in [4, 5] {
        cluster.start_learner(node, 1).await;
    }
    follow(&cluster, &[1], Procedure::Grow).await;
    cluster.kill(1).await;
    assert_eq!(cluster.asked(&[4, 5], &["get", "fruit"]).await.trim(), "apple");
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_are_deleted_while_all_disks_are_full() {
    let mut cluster = Cluster::new(3);
    let full = cluster.folder().join("full");
    cluster.environment = vec![("LD_PRELOAD", shim(cluster.folder())), ("FULL_FILE", full.clone())];
    let mut cluster = started(cluster).await;
    cluster.asked(&NODES, &["put", "events/2025-01", "old"]).await;
    fs::write(&full, "").unwrap();
    fill(&cluster.handle(&NODES).await).await;
    follow(&cluster, &NODES, Procedure::Delete).await;
    assert_eq!(cluster.asked(&NODES, &["scan", "--prefix", "events/"]).await, "");
    refused(&cluster.ask(&NODES, &["delete", "--prefix", ""]).await, 2);
    fs::remove_file(&full).unwrap();
    stop(&mut cluster, 1).await;
    follow(&cluster, &NODES, Procedure::Compact).await;
}

fn client() -> Client {
    Client::builder().no_proxy().tls_certs_only([]).build().unwrap()
}

fn free_address() -> String {
    crate::shape::ports::reserve().to_string()
}

/// Whether a node answers a request with this status and text.
async fn says(cluster: &Cluster, node: u32, path: &str, status: u16, text: &str) -> bool {
    let client = client();
    let answer = client
        .get(format!("{}/{path}", http(cluster, node)))
        .send()
        .await
        .unwrap();
    answer.status() == status && answer.text().await.unwrap().contains(text)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_disk_hangs_or_whose_restore_is_unfinished_is_not_ready() {
    let mut cluster = Cluster::new(3);
    for node in [1, 2] {
        cluster.start(node, &NODES).await;
    }
    let (slow, library) = (
        cluster.folder().join("slow"),
        compiled(cluster.folder(), "../sim/nemesis/src/disk.c"),
    );
    cluster.environment = vec![("LD_PRELOAD", library), ("NEMESIS_DISK", slow.clone())];
    cluster.start_with(3, &NODES, HTTP, "serves at").await;
    until("it is ready", async || says(&cluster, 3, "readyz", 200, "sound").await).await;
    let marking =
        |value| plimsoll_core::thunk::administer::Administer::Load(vec![("plimsoll.restoring".into(), value)]);
    let restorer = cluster.handle(&[3]).await;
    restorer.submit(&marking(Some("1".into()))).await.unwrap();
    until("it is half restored", async || {
        says(&cluster, 3, "readyz", 503, "restoring").await
    })
    .await;
    restorer.submit(&marking(None)).await.unwrap();
    restorer.shutdown().await;

    fs::write(&slow, "600000").unwrap();
    cluster.asked(&[1, 2], &["put", "fruit", "apple"]).await;
    until("it is behind", async || {
        says(&cluster, 3, "readyz", 503, "behind").await
    })
    .await;
    until("it refuses", async || {
        says(&cluster, 3, "v1/kv/fruit", 503, "use another node").await
    })
    .await;
    assert!(says(&cluster, 3, "livez", 200, "alive").await);
    assert_eq!(cluster.asked(&[3, 1], &["get", "fruit"]).await.trim(), "apple");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_alive_and_not_ready_while_its_directory_is_opened() {
    let cluster = Cluster::new(1);
    let (slow, library) = (
        cluster.folder().join("slow"),
        compiled(cluster.folder(), "../sim/nemesis/src/disk.c"),
    );
    Plimsoll::begin([(1, cluster.folder().join("data"))]).unwrap();
    fs::write(&slow, "600000").unwrap();
    let address = free_address();
    let mut serve = Command::new(PROGRAM);
    serve.args([
        "serve",
        "--folder=data",
        "--credentials=credentials/node-1",
        "--listen",
        &cluster.address(1),
        "--http-open",
        "--http",
        &address,
    ]);
    let _node = serve
        .current_dir(cluster.folder())
        .env("LD_PRELOAD", library)
        .env("NEMESIS_DISK", slow)
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let client = client();
    let status = async |path| {
        Some(
            client
                .get(format!("http://{address}/{path}"))
                .send()
                .await
                .ok()?
                .status()
                .as_u16(),
        )
    };
    until("it is alive", async || status("livez").await == Some(200)).await;
    assert_eq!(status("readyz").await, Some(503));
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_the_clocks_that_keep_a_cluster_from_starting() {
    let mut cluster = Cluster::new(3);
    cluster.start(1, &NODES).await;
    let offset = cluster.folder().join("offset");
    fs::write(&offset, "120000").unwrap();
    cluster.environment = vec![
        ("LD_PRELOAD", compiled(cluster.folder(), "tests/cases/clock.c")),
        ("CLOCK_OFFSET_FILE", offset),
    ];
    cluster.start(2, &NODES).await;
    let status = async || String::from_utf8(cluster.ask(&[1], &["status", "--deadline", "2"]).await.stdout).unwrap();
    until("status names it", async || {
        status().await.contains("; the clock of n2 is 1")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_has_the_metrics_that_the_alerts_ask_for_and_its_archive_is_looked_after() {
    let cluster = started(Cluster::new(3)).await;
    let (archive, address) = (cluster.folder().join("archive"), free_address());
    let archive = archive.to_str().unwrap();
    let mut follow = Command::new(PROGRAM);
    follow.args([
        "backup",
        archive,
        "--follow",
        "--metrics",
        &address,
        "--node",
        &format!("1={}", cluster.address(1)),
    ]);
    let follower = follow
        .env("PLIMSOLL_CREDENTIALS", cluster.credentials("client"))
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let metrics = async || {
        client()
            .get(format!("http://{address}/metrics"))
            .send()
            .await
            .ok()?
            .text()
            .await
            .ok()
    };
    let is_restorable = |text: String| text.contains("\nplimsoll_backup_restorable_timestamp_seconds 1");
    until("something can be restored", async || {
        metrics().await.is_some_and(is_restorable)
    })
    .await;
    let (text, alerts) = (metrics().await.unwrap(), include_str!("../../packaging/alerts.yaml"));
    let words = alerts.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    assert!(
        words
            .filter(|word| word.starts_with("plimsoll_backup_"))
            .all(|name| text.contains(name)),
        "{text}"
    );
    drop(follower);

    cluster.asked(&NODES, &["backup", archive]).await;
    let offline = |arguments: &[&str]| succeeded(&plimsoll(&[&["backup"], arguments, &[archive]].concat()));
    assert_eq!(
        offline(&["verify"])
            .lines()
            .filter(|line| !line.starts_with("gap"))
            .count(),
        2
    );
    let ambiguous = plimsoll(&["backup", "prune", "archive", "--keep", "6m"]);
    assert!(refused(&ambiguous, 2).contains("minutes or months"));
    offline(&["prune", "--keep", "1"]);
    assert!(offline(&["list"]).lines().last().unwrap().starts_with("incremental"));
    let early = refused(
        &cluster
            .ask(&NODES, &["restore", archive, "--at", "2025-12-26T21:00:00+01:00"])
            .await,
        1,
    );
    assert!(early.contains("has no backup of 2025-12-26T20:00:00.000Z"), "{early}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_wrong_clock_commits_what_comes_over_http() {
    let mut cluster = Cluster::new(3);
    for node in [1, 2] {
        cluster.start(node, &NODES).await;
    }
    let offset = cluster.folder().join("offset");
    fs::write(&offset, "120000").unwrap();
    cluster.environment = vec![
        ("LD_PRELOAD", compiled(cluster.folder(), "tests/cases/clock.c")),
        ("CLOCK_OFFSET_FILE", offset),
    ];
    cluster.start_with(3, &NODES, HTTP, "serves at").await;
    until("it is ready", async || says(&cluster, 3, "readyz", 200, "sound").await).await;
    let client = client();
    let answer = client
        .put(format!("{}/v1/kv/fruit", http(&cluster, 3)))
        .body("apple")
        .send()
        .await
        .unwrap();
    assert_ne!(answer.status(), 409);
}
