//! A node that returns far behind.

use std::time::Duration;

use futures_util::future::join_all;
use plimsoll::id::NodeId;
use plimsoll::prelude::*;
use plimsoll_protocol::node::Standing;
use tokio::time::{sleep, timeout};

use super::{fill, key, node, three};
use crate::loopback::{Cluster, PATIENCE};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_missed_more_than_a_snapshot_takes_one_and_is_not_ready_before_it_has_the_rows() {
    let cluster = Cluster::new("far-behind", 3);
    let mut nodes = three(&cluster).await;
    fill(&nodes[2], "early/", 1, 1).await;
    drop(nodes.pop());
    for _ in 0..20 {
        fill(&nodes[0], "row/", 100, 10_000).await;
    }
    let has_dropped = async |database: &Plimsoll| {
        let unheard = async || {
            database
                .health_of([1, 2].map(NodeId::new))
                .await
                .pop_first()
                .unwrap()
                .1
                .unheard
        };
        while database.replicas().await[0].counters.bytes_dropped_for_room == 0 || unheard().await != [NodeId::new(3)] {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(PATIENCE, join_all(nodes.iter().map(has_dropped)))
        .await
        .expect("the others give up its records");

    let back = node(&cluster, 3).await;
    let is_ready = async {
        while back.replicas().await[0].standing != Standing::Serving {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(PATIENCE, is_ready).await.unwrap();
    assert!(
        back.snapshot(ReadMode::Snapshot)
            .await
            .unwrap()
            .get(key("row/", 99))
            .await
            .unwrap()
            .is_some()
    );
    assert_ne!(back.replicas().await[0].counters.snapshots_installed, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_cluster_of_one_member_is_not_behind() {
    let cluster = Cluster::begun("alone-and-idle", 1, 1, crate::shape::cluster(1));
    let alone = node(&cluster, 1).await;
    fill(&alone, "row/", 1, 1).await;
    let serves_with_an_old_bound = async {
        loop {
            let status = alone.replicas().await.remove(0);
            if status.standing != Standing::Serving {
                // This keeps it awake, since a sleeping node is allowed more lag anyway.
                fill(&alone, "row/", 1, 1).await;
            } else if status.evaluated.unix_millis() + 3000 < status.now.unix_millis() {
                break;
            }
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, serves_with_an_old_bound).await.unwrap();
}
