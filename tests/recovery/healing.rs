//! Replicas with damaged files heal each other, and a node that was away catches up from a log.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use plimsoll::key::Value;
use plimsoll::prelude::*;
use plimsoll::thunk::{DeleteRange, Put};
use plimsoll_engine::replica::Repair;

use super::{count, fill, key};
use crate::loopback::{Cluster, PATIENCE};

const ROWS: usize = 2_000;

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(2 * PATIENCE, waiting).await.expect(what);
}

/// The largest file with this in its name, in a directory or those of its groups.
fn largest(folder: &Path, part: &str) -> Option<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let files = paths.filter_map(|path| {
        if path.is_dir() {
            largest(&path, part)
        } else {
            Some(path)
        }
    });
    files
        .filter(|path| path.file_name().unwrap().to_string_lossy().contains(part))
        .max_by_key(|path| path.metadata().unwrap().len())
}

fn flip(file: &Path, place: impl FnOnce(&[u8]) -> usize) {
    use std::io::{Seek, SeekFrom, Write};
    let bytes = fs::read(file).unwrap();
    let (at, mut file) = (place(&bytes), fs::File::options().write(true).open(file).unwrap());
    file.seek(SeekFrom::Start(at as u64)).unwrap();
    file.write_all(&[bytes[at] ^ 4]).unwrap();
}

/// An embedded database with so many groups and replicas, whose rows are in sorted runs.
struct Site(tempfile::TempDir, u32, u32);

impl Site {
    async fn new(groups: u32) -> Self {
        Self::of(groups, 3).await
    }

    async fn of(groups: u32, replicas: u32) -> Self {
        let site = Self(tempfile::tempdir().unwrap(), groups, replicas);
        let database = site.open().await;
        let entries = (0..ROWS)
            .map(|row| (key("row/", row), Value::new(vec![7; 60])))
            .collect();
        let done = database.submit(&Put { entries }).await.unwrap().timestamp.hlc;
        until("all have the rows", async || {
            database
                .replicas()
                .await
                .iter()
                .all(|one| one.evaluated >= done && one.groups.iter().all(|group| group.evaluated >= done))
        })
        .await;
        database.shutdown().await;
        site
    }

    async fn open(&self) -> Plimsoll {
        Plimsoll::builder()
            .replicas(self.2)
            .groups(self.1)
            .folder(self.0.path())
            .deadline(PATIENCE)
            .open()
            .await
            .unwrap()
    }

    fn file(&self, replica: usize, part: &str) -> PathBuf {
        largest(&self.0.path().join(format!("replica-{replica}")), part).unwrap()
    }

    fn flip_a_block_of_each(&self) {
        (1..=3).for_each(|replica| flip(&self.file(replica, ".run"), |bytes| bytes.len() * replica / 4));
    }

    async fn heals(&self, database: Plimsoll, rows: usize) {
        for node in database.asked_nodes() {
            database.begin_scrub(node).await.unwrap();
        }
        until("all heal", async || {
            database
                .healing_of(database.asked_nodes())
                .await
                .values()
                .all(|one| !one.is_scrubbing && one.damaged == 0)
        })
        .await;
        assert_eq!(count(&database, "row/").await, rows);
        assert!(
            database
                .replicas()
                .await
                .iter()
                .filter(|one| one.divergence.is_none())
                .count()
                == 3
        );
        database.shutdown().await;
        for replica in 1..=3 {
            let found = Plimsoll::repair(self.0.path().join(format!("replica-{replica}"))).unwrap();
            assert!(matches!(found.repair, Repair::Sound), "{found:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_and_a_deletion_pass_although_every_replica_has_a_damaged_block() {
    for (groups, deletes) in [(1, false), (1, true), (2, false), (2, true)] {
        let site = Site::new(groups).await;
        site.flip_a_block_of_each();
        let (database, left) = (site.open().await, if deletes { 10 } else { ROWS });
        if deletes {
            database
                .submit(&DeleteRange {
                    range: KeyRange::new(key("row/", 10), key("row/", ROWS)),
                })
                .await
                .unwrap();
        }
        assert_eq!(count(&database, "row/").await, left);
        site.heals(database, left).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sole_replica_stops_at_a_transaction_that_needs_a_damaged_row() {
    for groups in [1, 2] {
        let site = Site::of(groups, 1).await;
        flip(&site.file(1, ".run"), |bytes| bytes.len() / 2);
        let (database, range) = (site.open().await, KeyRange::new(key("row/", 0), key("row/", ROWS)));
        let deletion = DeleteRange { range: range.clone() };
        // Its outcome is known before it is applied, so it may yet be answered.
        _ = database.submit(&deletion).await;
        let read = database.scan(range, ROWS).await;
        assert_eq!(format!("{read:?}"), "Err(Unavailable(Stopped))", "with {groups} groups");
        database.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_without_a_run_or_a_manifest_get_snapshots_from_an_idle_one() {
    for groups in [1, 2] {
        let site = Site::new(groups).await;
        fs::remove_file(site.file(1, ".run")).unwrap();
        fs::remove_file(site.0.path().join("replica-3/versions-a")).unwrap();
        site.heals(site.open().await, ROWS).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn running_replicas_replace_their_logs_manifests_and_indexes() {
    for groups in [1, 2] {
        let site = Site::new(groups).await;
        let database = site.open().await;
        for replica in 1..=3 {
            flip(&site.file(replica, "log-0"), |_| 2_000);
            flip(&site.file(replica, ".sums"), |_| 3);
            flip(&site.file(replica, ".run"), |bytes| bytes.len() - 1);
        }
        site.heals(database, ROWS).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_missed_more_than_memory_keeps_needs_no_snapshot() {
    let cluster = Cluster::new("from-the-log", 3);
    let open = async |node| {
        cluster
            .node(node, cluster.credentials(Some(node)))
            .memory(128 << 20)
            .deadline(PATIENCE)
            .open()
            .await
    };
    let mut nodes = Vec::from_iter(join_all([1, 2, 3].map(&open)).await.into_iter().map(Result::unwrap));
    for part in 0..24 {
        fill(&nodes[2], &format!("old/{part}/"), 30, 100_000).await;
    }
    nodes.pop().unwrap().shutdown().await;
    fill(&nodes[0], "new/", 160, 100_000).await;
    assert!(nodes[0].replicas().await[0].counters.bytes_dropped_for_room > 0);
    until("its address is free", async || {
        open(3).await.map(|node| nodes.push(node)).is_ok()
    })
    .await;
    assert_eq!(count(&nodes[2], "new/").await, 160);
    assert_eq!(nodes[2].replicas().await[0].counters.snapshots_installed, 0);
    join_all(nodes.into_iter().map(async |node| node.shutdown().await)).await;
}
