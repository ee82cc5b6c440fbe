//! A new cluster from the one node that is left.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use plimsoll::id::{NodeId, StorageId, TransactionId};
use plimsoll::prelude::*;
use plimsoll::runtime::OpenError;
use plimsoll::thunk::{Put, Registry};
use plimsoll::time::Hlc;
use plimsoll_core::transaction::{Record, ThunkId};
use plimsoll_engine::client;
use plimsoll_engine::replica::{Genesis, Identity};
use plimsoll_protocol::LogEntry;
use plimsoll_protocol::decree::Decree;
use plimsoll_store::Log;
use plimsoll_store::disk::FolderDisk;
use plimsoll_store::segments::{SegmentLog, SegmentOptions};
use tokio::time::{sleep, timeout};

use super::{count, fill, key, node, three};
use crate::loopback::{Cluster, PATIENCE};

#[tokio::test(flavor = "multi_thread")]
async fn the_survivor_keeps_what_only_its_log_holds_and_the_old_members_stay_out() {
    let cluster = Cluster::new("lost-majority", 3);
    let (nodes, folder) = (three(&cluster).await, cluster.folder.join("node-1"));
    fill(&nodes[0], "row/", 1_000, 100).await;
    let recover = |is_confirmed| Plimsoll::recover(&folder, Registry::with_builtins(), |_| is_confirmed);
    assert!(matches!(recover(true), Err(OpenError::Store(_))), "it is running");
    drop(nodes);

    let genesis = fs::read(folder.join("genesis")).unwrap();
    assert_eq!(recover(false).unwrap(), None);
    assert_eq!(fs::read(folder.join("genesis")).unwrap(), genesis);
    assert_eq!(recover(true).unwrap().unwrap().missing, [2, 3].map(NodeId::new));
    assert_eq!(fs::read(folder.join("before-recovery/genesis")).unwrap(), genesis);

    // As if it had been interrupted after the confirmation, with the old files set aside.
    let (new, names) = (folder.join("recovered.new"), fs::read_dir(&folder).unwrap());
    let names: Vec<_> = names.map(|entry| entry.unwrap().file_name()).collect();
    fs::create_dir(&new).unwrap();
    for name in names.iter().filter(|name| *name != "before-recovery") {
        fs::rename(folder.join(name), new.join(name)).unwrap();
    }

    let nodes = three(&cluster).await;
    fill(&nodes[0], "new/", 1, 1).await;
    assert_eq!(count(&nodes[0], "").await, 1_001);
    let is_refused = async {
        while nodes[0].replicas().await[0].refused.is_empty() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, is_refused)
        .await
        .expect("the old members call, and are refused");
    assert_eq!(nodes[0].members().await.unwrap().members, [NodeId::new(1)]);
    drop(nodes);
    assert_eq!(count(&node(&cluster, 1).await, "").await, 1_001);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_behind_a_hole_in_the_log_is_replayed() {
    let (own, other) = (NodeId::new(1), NodeId::new(2));
    let at = |ms: u64| Hlc::from_unix_millis(1_800_000_000_000 + ms);
    let put = |epoch, coordinator, ms| {
        let id = TransactionId::from_parts(at(ms).unix_millis(), [0; 10]);
        let put = Put {
            entries: vec![(key("row/", ms as usize), "x".into())],
        };
        let transaction = client::admit(
            &Registry::with_builtins(),
            id,
            ThunkId::of::<Put>(),
            client::arguments(&put).unwrap(),
        )
        .unwrap();
        LogEntry::Records {
            epoch,
            coordinator,
            records: vec![Arc::new(Record {
                hlc: at(ms),
                transaction,
            })],
        }
    };
    for (cut, replayed_and_left_out) in [(1, (3, 0)), (5, (1, 2))] {
        let cluster = Cluster::begun("hole", 3, 3, Plimsoll::cluster());
        let folder = cluster.folder.join("node-1");
        let (disk, storage) = (Arc::new(FolderDisk::open(&folder).unwrap()), StorageId::new(1));
        let first = Genesis::load(&*disk).unwrap().unwrap().first;
        Identity {
            cluster: cluster.id(),
            node: own,
            storage,
        }
        .create(&*disk)
        .unwrap();
        let decree = Decree {
            epoch: first.epoch.next(),
            cut: vec![(own, at(7)), (other, at(cut))],
            start: at(8),
            members: first.members.clone(),
            coordinators: first.coordinators.clone(),
            placement: first.placement.clone(),
            skipped: None,
        };
        let options = SegmentOptions {
            segment_bytes: 1 << 20,
            spares_max: 0,
        };
        let (mut log, _) = SegmentLog::open(disk, storage, options, &mut |_, _| {}).unwrap();
        for entry in [
            put(first.epoch, other, 1),
            put(first.epoch, own, 7),
            LogEntry::Decree(decree),
            put(first.epoch.next(), other, 9),
        ] {
            log.append(entry).unwrap();
        }
        log.sync().unwrap();
        drop(log);
        let rebuilt = Plimsoll::recover(&folder, Registry::with_builtins(), |_| true)
            .unwrap()
            .unwrap();
        assert_eq!((rebuilt.replayed, rebuilt.left_out), replayed_and_left_out);
        assert_eq!(count(&node(&cluster, 1).await, "row/").await as u64, rebuilt.replayed);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_that_has_seen_a_lost_transaction_does_not_resume() {
    let cluster = Cluster::new("lost-change", 3);
    let mut nodes = three(&cluster).await;
    fill(&nodes[0], "row/", 1, 1).await;
    nodes.remove(0).shutdown().await;
    let entries = vec![("lost".into(), "row".into())];
    let seen = nodes[0].submit(&Put { entries }).await.unwrap().timestamp;
    drop(nodes);
    // Timestamps may run ahead of the clock by this much.
    sleep(plimsoll::Profile::lan().clock_offset_max).await;
    Plimsoll::recover(&cluster.folder.join("node-1"), Registry::with_builtins(), |_| true).unwrap();
    let survivor = node(&cluster, 1).await;
    fill(&survivor, "later/", 1, 1).await;
    let resumed = survivor
        .watch(plimsoll::key::KeyRange::prefix("l".into()))
        .after(seen)
        .next()
        .await;
    assert!(
        matches!(resumed, Err(plimsoll::runtime::WatchError::Collected { .. })),
        "{resumed:?}"
    );
}
