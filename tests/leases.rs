//! A snapshot with a lease is read for as long as the lease lasts, and is collected afterwards.

use std::sync::Arc;
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::query::{Query, ReadMode, Scan};
use plimsoll::runtime::{ReadError, Snapshot};
use plimsoll::thunk::{Delete, Put};
use plimsoll_engine::executor::SnapshotError;
use plimsoll_engine::replica::{DiskState, MemoryState, ReplicaState, StateOptions};
use plimsoll_store::disk::SimulatedDisk;
use tokio::time::{sleep, timeout};

use crate::loopback::Cluster;
use crate::records::{at_ms, batch, full_registry, id_made_at_ms, stamped};

/// Far longer than versions are kept without a lease.
const PATIENCE: Duration = Duration::from_secs(200);

fn keys() -> impl Iterator<Item = Key> {
    (0..8).map(|key| Key::new([key]))
}

fn put_all(value: u64) -> Put {
    let entries = keys().map(|key| (key, value.to_string().into())).collect();
    Put { entries }
}

fn everything() -> Scan {
    Scan::forward(KeyRange::from(Key::default()), usize::MAX)
}

/// Overwrites or deletes all keys in each of these seconds, and flushes in every fifth one.
fn live(state: &mut impl ReplicaState, seconds: std::ops::Range<u64>) {
    for second in seconds {
        let (at, id) = (at_ms(second * 1_000), id_made_at_ms(second * 1_000, 0));
        let record = match second % 7 {
            0 => stamped(at, 1, id, &Delete { keys: keys().collect() }),
            _ => stamped(at, 1, id, &put_all(second)),
        };
        state.evaluate(&batch(&[&record], at)).expect("a sound disk");
        if let Some(flush) = (second % 5 == 0).then(|| state.begin_flush(1)).flatten() {
            state.end_flush(flush.write()).expect("a sound disk");
        }
    }
}

fn keeps_what_is_leased(mut state: impl ReplicaState) {
    let (at, mut query) = (at_ms(3_000), Query::keys(keys()));
    query.ranges.push(everything());
    live(&mut state, 1..5);
    let before = state.read(at, &query).expect("it is young");
    assert_eq!(before.ranges[0][0].1.value, "3".into());
    let lease = state.executor().lease(at).expect("it is young");
    live(&mut state, 5..200);
    assert_eq!(state.read(at, &query), Ok(before));
    let earlier = state.executor().lease(at.prev());
    assert!(matches!(earlier, Err(SnapshotError::Collected { oldest, .. }) if oldest == at));
    drop(lease);
    live(&mut state, 200..201);
    assert!(matches!(state.read(at, &query), Err(SnapshotError::Collected { .. })));
}

#[test]
fn a_leased_snapshot_is_read_until_its_lease_ends_whatever_is_flushed_and_merged() {
    keeps_what_is_leased(MemoryState::new(full_registry()));
    // Covered versions stay in memory: never, until there is no more room, and always.
    for retained_bytes in [0, 3_000, u64::MAX] {
        let options = StateOptions {
            retained_bytes,
            ..StateOptions::default()
        };
        let state = DiskState::open(Arc::new(SimulatedDisk::new(1)), full_registry(), options);
        keeps_what_is_leased(state.expect("a sound disk"));
    }
}

/// Writes to all databases until a snapshot of one of them can no longer be read.
async fn write_until_collected(databases: &[&Plimsoll], snapshot: &Snapshot) {
    let writing = async {
        while !matches!(
            snapshot.get(Key::new([0])).await,
            Err(ReadError::Snapshot(SnapshotError::Collected { .. }))
        ) {
            for database in databases {
                database.submit(&put_all(2)).await.expect("nothing is in the way");
            }
            sleep(Duration::from_millis(200)).await;
        }
    };
    timeout(PATIENCE, writing).await.expect("it has no lease");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_of_a_leased_snapshot_outlasts_snapshots_without_a_lease_also_over_groups() {
    let folder = tempfile::tempdir().expect("a folder");
    let plain = crate::shape::builder().replicas(3).folder(folder.path().join("plain"));
    let plain = plain.open().await.expect("a folder of its own");
    let grouped = crate::shape::builder().groups(2).open().await.expect("threads");
    let unleased = crate::shape::builder().open().await.expect("threads");
    let followed = crate::shape::builder().open().await.expect("threads");
    followed.submit(&put_all(1)).await.expect("nothing is in the way");
    let (mut entries, mut watch) = followed.follow(everything().range).await.expect("alive");
    let mut scans = Vec::new();
    for database in [&plain, &grouped] {
        database.submit(&put_all(1)).await.expect("nothing is in the way");
        let snapshot = database.snapshot(ReadMode::Strict).await.expect("alive");
        let scan = snapshot.leased().await.expect("it is young").scan(everything());
        scans.push((database, snapshot, scan));
    }
    // Replicas collect every four seconds, each at its own times.
    sleep(Duration::from_secs(6)).await;
    let later = unleased.snapshot(ReadMode::Strict).await.expect("alive");
    write_until_collected(&[&plain, &grouped, &followed, &unleased], &later).await;
    let (_, first) = entries.next().await.expect("it is leased").expect("it was written");
    assert_eq!(first.value, Value::from("1"));
    drop(entries);
    assert!(!watch.next().await.expect("its changes are kept").changes.is_empty());
    assert!(matches!(
        later.leased().await,
        Err(ReadError::Snapshot(SnapshotError::Collected { .. }))
    ));
    for (database, snapshot, mut scan) in scans {
        for key in keys() {
            let (found, versioned) = scan.next().await.expect("it is leased").expect("it was written");
            assert_eq!((found, versioned.value), (key, Value::from("1")));
        }
        drop(scan);
        write_until_collected(&[database], &snapshot).await;
    }
    for database in [plain, grouped, followed, unleased] {
        database.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_leases_a_snapshot_and_a_client_elsewhere_is_told_that_it_cannot() {
    let cluster = Cluster::new("leases", 3);
    let nodes = [cluster.open(1).await, cluster.open(2).await, cluster.open(3).await];
    let client = cluster.client(&[1]).await;
    let leased = async |database: &Plimsoll| {
        let snapshot = database.snapshot(ReadMode::Strict).await.expect("alive");
        snapshot.leased().await.map(drop)
    };
    assert_eq!(leased(&nodes[0]).await, Ok(()));
    assert_eq!(leased(&client).await, Err(ReadError::NoReplicaHere));
    client.shutdown().await;
    for node in nodes {
        node.shutdown().await;
    }
}
