//! Three nodes whose disks are full: they refuse transactions, answer every read, start again, and
//! go on when there is room.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::support::{Cluster, PATIENCE, succeeded};
use plimsoll::Plimsoll;
use plimsoll::key::Value;
use plimsoll::thunk::Put;
use tokio::time::{Instant, sleep};

const NODES: [u32; 3] = [1, 2, 3];

/// A library that leaves no room on the disk of a process while a file is there.
pub(crate) fn shim(folder: &Path) -> PathBuf {
    compiled(folder, "tests/cases/full.c")
}

/// Compiles a library that is to be preloaded.
pub(crate) fn compiled(folder: &Path, source: &str) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(source);
    let library = folder.join(source.file_name().unwrap()).with_extension("so");
    let compiled = std::process::Command::new("cc")
        .args(["-shared", "-fPIC", "-O1", "-o"])
        .args([&library, &source])
        .arg("-ldl")
        .output()
        .expect("there is a compiler of C");
    succeeded(&compiled);
    library
}

/// Writes until there is no room. *Gives* how many large values were acknowledged.
pub(crate) async fn fill(database: &Plimsoll) -> u32 {
    const BYTES: usize = 400_000;
    for number in 0..200_u32 {
        let value = Value::new(vec![b'a' + number as u8 % 26; BYTES]);
        let key = format!("large-{number}").as_str().into();
        if let Err(error) = database
            .submit(&Put {
                entries: vec![(key, value)],
            })
            .await
        {
            let told = error.to_string();
            assert!(told.contains("is full; free some disk space there"), "{told}");
            return number;
        }
    }
    panic!("the disk never fills up");
}

/// Every node answers strict reads for longer than its clock was allowed to go ahead, and refuses
/// to write.
async fn assert_reads_go_on(cluster: &Cluster) {
    let until = Instant::now() + Duration::from_secs(4);
    while Instant::now() < until {
        for node in NODES {
            assert_eq!(cluster.asked(&[node], &["get", "fruit"]).await.trim(), "apple");
        }
    }
    for node in NODES {
        let refused = cluster.ask(&[node], &["put", "fruit", "pear"]).await;
        let told = String::from_utf8_lossy(&refused.stderr);
        assert!(refused.status.code() == Some(1) && told.contains("is full"), "{told}");
    }
    let status = cluster.ask(&NODES, &["status"]).await;
    let told = String::from_utf8_lossy(&status.stdout);
    assert_eq!(
        (status.status.code(), told.matches("full:").count()),
        (Some(1), 3),
        "{told}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_with_full_disks_answer_strict_reads_also_after_they_were_killed_and_write_again_with_room() {
    let mut cluster = Cluster::new(3);
    let full = cluster.folder().join("full");
    cluster.environment = vec![("LD_PRELOAD", shim(cluster.folder())), ("FULL_FILE", full.clone())];
    for node in NODES {
        cluster.start(node, &NODES).await;
    }
    cluster.asked(&NODES, &["put", "fruit", "apple"]).await;
    fs::write(&full, "").unwrap();
    let database = cluster.handle(&NODES).await;
    let written = fill(&database).await;
    assert!(written > 5, "only {written} values found room in the log");
    assert_reads_go_on(&cluster).await;

    for _ in 0..2 {
        for node in NODES {
            cluster.kill(node).await;
        }
        for node in NODES {
            cluster.start(node, &NODES).await;
        }
        assert_reads_go_on(&cluster).await;
    }

    fs::remove_file(&full).unwrap();
    let until = Instant::now() + PATIENCE;
    while cluster.ask(&NODES, &["put", "fruit", "pear"]).await.status.code() != Some(0) {
        assert!(Instant::now() < until, "nothing is written though there is room");
        sleep(Duration::from_millis(200)).await;
    }
    assert_eq!(cluster.asked(&NODES, &["get", "fruit"]).await.trim(), "pear");
    let last = format!("large-{}", written - 1);
    assert_eq!(cluster.asked(&NODES, &["get", &last]).await.trim_end().len(), 400_000);
}
