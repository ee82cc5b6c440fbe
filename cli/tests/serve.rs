//! What `plimsoll serve` is started with, and what it refuses.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::fs;
use std::process::Command;
use std::time::Duration;

use crate::support::{Cluster, PROGRAM, plimsoll, refused, succeeded};
use plimsoll::key::Value;
use plimsoll::net::Authority;
use plimsoll::thunk::Put;
use rustix::process::Signal;

#[test]
fn a_folder_that_is_a_file_and_what_is_no_address_are_named_with_what_is_needed() {
    let cluster = Cluster::new(1);
    let file = cluster.folder().join("file");
    fs::write(&file, "").unwrap();
    let credentials = cluster.credentials("node-1");
    let (file, credentials) = (file.to_str().unwrap(), credentials.to_str().unwrap());
    let serve = |listen| {
        plimsoll(&[
            "serve",
            "--folder",
            file,
            "--credentials",
            credentials,
            "--listen",
            listen,
        ])
    };
    let told = refused(&serve("127.0.0.1:0"), 1);
    assert!(
        told.contains("file: cannot open it: it is a file, not a directory"),
        "{told}"
    );
    assert!(!told.contains("acknowledged"), "{told}");
    let told = refused(&serve("foo"), 2);
    assert!(
        told.contains("expected an address and a port, as in 127.0.0.1:7400"),
        "{told}"
    );
}

#[test]
fn a_file_that_cannot_be_used_is_refused_with_its_line() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("node.toml");
    let path = path.to_str().unwrap();
    let told = refused(&plimsoll(&["serve", "--config", path]), 2);
    assert!(told.contains("node.toml: cannot be read"), "{told}");
    for (text, expected) in [
        (
            "log = \"json\"\nfoldr = \"x\"\n",
            &["node.toml", "line 2", "unknown field `foldr`", "expected one of"][..],
        ),
        ("folder = \n", &["line 1"]),
        ("folder = \"x\"\n", &["listens on all addresses", "PLIMSOLL_ADVERTISE"]),
        (
            "listen = \"127.0.0.1:0\"\n",
            &["folder is not set", "PLIMSOLL_FOLDER", "--folder"],
        ),
    ] {
        fs::write(path, text).unwrap();
        let told = refused(&plimsoll(&["serve", "--config", path]), 2);
        for part in expected {
            assert!(told.contains(part), "{text}: {told}");
        }
    }
}

#[test]
fn a_flag_is_over_the_environment_and_that_over_the_file() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("node.toml");
    fs::write(
        &path,
        "folder = \"data\"\nlog = \"human\"\nlog_level = \"error\"\nprofile = \"wan\"\n",
    )
    .unwrap();
    let output = Command::new(PROGRAM)
        .args(["serve", "--print-config", "--log-level", "debug", "--config"])
        .arg(&path)
        .env("PLIMSOLL_LOG", "json")
        .env("PLIMSOLL_LOG_LEVEL", "trace")
        .env("PLIMSOLL_PEERS", "2=db2:7400,3=db3:7400")
        .output()
        .unwrap();
    let printed = succeeded(&output);
    let beside = format!("folder = {:?}", folder.path().join("data"));
    for line in [
        beside.as_str(),
        "log = \"json\"",
        "log_level = \"debug\"",
        "profile = \"wan\"",
        "listen = \"0.0.0.0:7400\"",
        "peers = { 2 = \"db2:7400\", 3 = \"db3:7400\" }",
        "# credentials =",
    ] {
        assert!(printed.lines().any(|found| found == line), "{line} in {printed}");
    }
}

#[test]
fn credentials_that_are_no_nodes_and_a_folder_that_is_another_nodes_are_refused() {
    let cluster = Cluster::new(2);
    let data = cluster.folder().join("data");
    let serve = |name: &str| {
        let credentials = cluster.credentials(name);
        let (data, credentials) = (data.to_str().unwrap(), credentials.to_str().unwrap());
        plimsoll(&[
            "serve",
            "--listen",
            "127.0.0.1:0",
            "--folder",
            data,
            "--credentials",
            credentials,
        ])
    };
    assert!(refused(&serve("client"), 1).contains("these are a client's credentials"));
    assert!(refused(&serve("none"), 1).contains("none/certificate.pem: cannot be read"));
    assert!(refused(&serve("authority"), 1).contains("it is an authority's"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_says_that_it_serves_and_ends_in_order_when_it_is_told_to() {
    let mut cluster = Cluster::new(2);
    for (signal, node) in [(Signal::TERM, 1), (Signal::INT, 1)] {
        cluster.start(node, &[node]).await;
        let log = cluster.log(node);
        assert!(
            log.contains("its data directory is ") && log.contains("data-1"),
            "{log}"
        );
        cluster.asked(&[node], &["put", "a", "1"]).await;
        cluster.signal(node, signal);
        let status = cluster.ended(node).await;
        assert_eq!(status.code(), Some(0), "{signal:?}: {}", cluster.log(node));
    }
    // The folder is the first node's now.
    fs::rename(cluster.folder().join("data-1"), cluster.folder().join("data")).unwrap();
    let (data, second) = (cluster.folder().join("data"), cluster.credentials("node-2"));
    let arguments = [
        "serve",
        "--listen",
        "127.0.0.1:0",
        "--folder",
        data.to_str().unwrap(),
        "--credentials",
        second.to_str().unwrap(),
    ];
    let told = refused(&plimsoll(&arguments), 1);
    assert!(told.contains("n2 failed to start"), "{told}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_can_be_json_on_every_line() {
    let mut cluster = Cluster::new(1);
    let settings = "log = \"json\"\nlog_level = \"debug\"\n";
    cluster.start_with(1, &[1], settings, "\"message\":\"serves\"").await;
    cluster.asked(&[1], &["put", "a", "1"]).await;
    cluster.signal(1, Signal::TERM);
    assert_eq!(cluster.ended(1).await.code(), Some(0));
    let log = cluster.log(1);
    assert!(log.lines().count() > 1, "{log}");
    for line in log.lines() {
        let parsed: Result<serde_json::Value, _> = serde_json::from_str(line);
        assert!(parsed.is_ok_and(|parsed| parsed.is_object()), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_fails_ends_the_process_and_says_why() {
    const VALUE_BYTES: usize = 1_000_000;
    let mut cluster = Cluster::new(1);
    cluster.start(1, &[1]).await;
    let database = cluster.handle(&[1]).await;
    // The next file cannot be made, be it one of the log or of the versions.
    let folder = cluster.folder().join("data-1");
    // The node may create a file meanwhile, which keeps the directory from being removed.
    assert!((0..100).any(|_| fs::remove_dir_all(&folder).is_ok()));
    let fill = async {
        for number in 0..100 {
            let entries = vec![("a".into(), Value::new(vec![number; VALUE_BYTES]))];
            if database.submit(&Put { entries }).await.is_err() {
                // It ends now.
                return std::future::pending().await;
            }
        }
    };
    tokio::select! {
        () = fill => {}
        status = cluster.ended(1) => {
            assert_eq!(status.code(), Some(1));
            let log = cluster.log(1);
            assert!(log.contains("no later write is acknowledged"), "{log}");
            assert!(log.ends_with("error: n1 stopped unexpectedly; see the log\n"), "{log}");
            return;
        }
    }
    panic!("the node still takes transactions: {}", cluster.log(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_nobody_hears_ends_in_order_all_the_same_and_at_once_when_it_is_told_twice() {
    let mut cluster = Cluster::new(2);
    for (signals, expected) in [(1, 0), (2, 1)] {
        cluster.start(1, &[1, 2]).await;
        cluster.signal(1, Signal::TERM);
        if signals == 2 {
            // Signals of one kind that come together count once.
            while !cluster.log(1).contains("shutting down") {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            cluster.signal(1, Signal::TERM);
        }
        let status = cluster.ended(1).await;
        assert_eq!(status.code(), Some(expected), "{}", cluster.log(1));
    }
    assert!(
        cluster.log(1).contains("received a second signal"),
        "{}",
        cluster.log(1)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_begun_alone_and_is_given_peers_says_that_they_store_nothing_and_how_they_would() {
    let mut cluster = Cluster::new(3);
    cluster.start(1, &[1]).await;
    cluster.signal(1, Signal::TERM);
    assert!(cluster.ended(1).await.success());
    cluster.start(1, &[1, 2, 3]).await;
    let warned = async {
        while !cluster.log(1).contains("peers are not members and store nothing") {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(crate::support::PATIENCE, warned)
        .await
        .expect("it says so");
    let log = cluster.log(1);
    let line = log.lines().find(|line| line.contains("store nothing")).unwrap();
    assert!(
        line.contains("n2, n3") && line.contains("plimsoll member add N"),
        "{line}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reads_its_credentials_again_when_they_change_and_when_it_is_told_to() {
    let mut cluster = Cluster::new(1);
    cluster.start(1, &[1]).await;
    cluster.asked(&[1], &["put", "a", "1"]).await;
    let path = |name: &str| cluster.credentials(name).to_str().unwrap().to_owned();
    let (authority, node, client, admin) = (path("authority"), path("node-1"), path("client"), path("admin"));
    succeeded(&plimsoll(&["certs", "revoke", &client, "--authority", &authority]));
    succeeded(&plimsoll(&[
        "certs",
        "renew",
        &node,
        &admin,
        "--days",
        "7",
        "--authority",
        &authority,
    ]));
    cluster.signal(1, Signal::HUP);
    let is_refused = async {
        loop {
            let output = cluster.ask(&[1], &["get", "a"]).await;
            if !output.status.success() {
                break String::from_utf8(output.stderr).unwrap();
            }
        }
    };
    let began = tokio::time::Instant::now();
    let told = is_refused.await;
    assert!(told.contains("rejects our certificate as revoked"), "{told}");
    assert!(
        began.elapsed() < Duration::from_secs(5),
        "it was told, and does not wait until it looks"
    );
    let output = cluster.ask_as("admin", &[1], &["get", "a"]).await;
    assert_eq!(succeeded(&output), "1\n");
    let output = cluster.ask_as("admin", &[1], &["status"]).await;
    let status = succeeded(&output);
    assert!(
        status.contains("its certificate expires on") && status.contains("within 7 days"),
        "{status}"
    );
    let is_warned = async {
        while !cluster.log(1).contains("certificate expires soon") {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(crate::support::PATIENCE, is_warned)
        .await
        .expect("the log names it from 30 days before");

    // Nobody tells it of the next change.
    fs::remove_file(cluster.credentials("node-1").join("revoked.txt")).unwrap();
    let is_taken = async { while !cluster.ask(&[1], &["get", "a"]).await.status.success() {} };
    tokio::time::timeout(crate::support::PATIENCE, is_taken)
        .await
        .expect("it looks every few seconds");
    fs::write(cluster.credentials("node-1").join("certificate.pem"), "nothing").unwrap();
    cluster.signal(1, Signal::HUP);
    let says = async {
        while !cluster
            .log(1)
            .contains("cannot reload the credentials; still using the previous ones")
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(crate::support::PATIENCE, says)
        .await
        .expect("it says so");
    cluster.asked(&[1], &["get", "a"]).await;
}

#[test]
fn a_client_whose_certificate_has_ended_is_told_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    succeeded(&plimsoll(&["certs", "all", "--nodes", "1", "--out", &path("")]));
    let ended = std::time::UNIX_EPOCH + Duration::from_secs(1_000_000_000);
    let read = |name: &str| fs::read_to_string(folder.path().join(name)).unwrap();
    let authority = Authority::from_pem(&read("authority/certificate.pem"), &read("authority/key.pem")).unwrap();
    let certificate = authority.renew(&read("client/certificate.pem"), Some(ended)).unwrap();
    fs::write(folder.path().join("client/certificate.pem"), certificate).unwrap();
    let began = tokio::time::Instant::now();
    let told = refused(
        &plimsoll(&["get", "a", "--cluster", &path("client"), "--node", "1=127.0.0.1:9"]),
        1,
    );
    assert!(
        told.contains("the certificate of writer client expired on 2001-09-09"),
        "{told}"
    );
    assert!(began.elapsed() < Duration::from_secs(2), "the file alone tells");
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn the_command_gets_no_transparent_huge_pages() {
    let mut cluster = Cluster::new(1);
    cluster.start(1, &[1]).await;
    let status = fs::read_to_string(format!("/proc/{}/status", cluster.process_id(1))).unwrap();
    assert!(status.contains("THP_enabled:\t0"), "{status}");
}
