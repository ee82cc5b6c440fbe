//! A cluster over QUIC in which one member runs a release without open transactions.

use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll_core::thunk::{Registry, Wrapped};
use tokio::time::{sleep, timeout};

use super::support::{insert, lease, registry, score};
use crate::loopback::{Cluster, PATIENCE};

async fn node(cluster: &Cluster, number: u32, registry: Registry) -> Plimsoll {
    let builder = cluster.node(number, cluster.credentials(Some(number)));
    builder.registry(registry).deadline(PATIENCE).open().await.unwrap()
}

async fn client(cluster: &Cluster, first: u32) -> Plimsoll {
    let builder = Plimsoll::remote(cluster.credentials(None)).registry(registry());
    let builder = builder.node(first, cluster.address(first));
    builder.deadline(PATIENCE).open().await.unwrap()
}

/// Waits until a node knows whether a member lacks the wrapper.
async fn until_lacking(node: &Plimsoll, is_lacking: bool) {
    let known = async {
        while node.replicas().await[0].lacking.contains_key(&Wrapped::id()) != is_lacking {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, known).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn handles_discover_keys_until_the_last_member_is_upgraded() {
    let cluster = Cluster::new("open-releases", 3);
    let old = || node(&cluster, 3, registry().without_wrapper());
    let (one, two, three) = tokio::join!(node(&cluster, 1, registry()), node(&cluster, 2, registry()), old());
    until_lacking(&one, true).await;
    until_lacking(&two, true).await;
    let (at_new, at_old) = (client(&cluster, 1).await, client(&cluster, 3).await);
    let mut before = Vec::new();
    for database in [&one, &at_new, &at_old] {
        before.push(database.submit(&insert(0)).await.unwrap());
        assert!(database.dry_run(&insert(0)).await.unwrap().outcome.is_ok());
        database.staged(async |_| Ok(score(1))).await.unwrap();
    }

    // The old member counts while it is away, so it can evaluate all that it has missed.
    three.shutdown().await;
    until_lacking(&two, false).await;
    assert_eq!(two.submit(&insert(0)).await.unwrap().output.0, 4);
    let three = old().await;
    assert_eq!(three.submit(&insert(0)).await.unwrap().output.0, 5);

    three.shutdown().await;
    let three = node(&cluster, 3, registry()).await;
    let opened = async {
        // Only an open transaction can have its time in a key.
        while at_new.submit(&lease(1)).await.is_err() {}
    };
    timeout(PATIENCE, opened).await.unwrap();
    for committed in before {
        assert_eq!(at_new.submit_as(committed.id, &insert(0)).await.unwrap(), committed);
    }
    assert_eq!(three.submit(&insert(0)).await.unwrap().output.0, 6);
    for database in [at_new, at_old, one, two, three] {
        database.shutdown().await;
    }
}
