//! Groups that move between nodes, over QUIC. `cli/tests/groups.rs` has the same under load with
//! real processes, and `sim/tests/moves.rs` under faults.

use plimsoll::Change;
use plimsoll::Refusal;
use plimsoll::id::NodeId;
use plimsoll::prelude::*;
use plimsoll::runtime::{ChangeMembersError, OpenError};
use plimsoll_core::groups::GroupId;

use super::cluster::{Mark, client, close, node, open, until};
use super::{ACCOUNTS, by_tens, pay};
use crate::loopback::Cluster;

fn has_folder(cluster: &Cluster, node: u32, group: u32) -> bool {
    cluster.folder.join(format!("node-{node}/group-{group}")).exists()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_moves_away_and_back_and_the_last_node_that_had_it_leaves() {
    let divided = Plimsoll::cluster().groups(2).replicas(1).place(by_tens(2));
    let cluster = Cluster::begun("groups-moves", 2, 1, divided);
    let mut nodes = open(&cluster, [1]).await;
    let client = client(&cluster, 1).await;
    client.submit(&pay(10, 20, 5)).await.unwrap();
    nodes.extend(open(&cluster, [2]).await);
    let (one, joins) = (NodeId::new(1), NodeId::new(2));
    let refusal = async |change| client.change_members(1, change).await.unwrap_err().to_string();
    let unmoved = async |group| client.move_group(group, [2]).await.unwrap_err().to_string();
    assert!(refusal(Change::Join(joins)).await.contains("--zone"));
    assert!(refusal(Change::JoinZone { joins, zone: 2 }).await.contains("no zone 2"));
    assert!(unmoved(2).await.contains("member add"));
    client
        .change_members(1, Change::JoinZone { joins, zone: 1 })
        .await
        .unwrap();
    assert!(unmoved(3).await.contains("no group 3"));

    for (group, to, held) in [(2, 2, 6), (2, 1, 7), (1, 2, 8), (2, 2, 9)] {
        client.move_group(group, [to]).await.unwrap();
        assert_eq!(client.submit(&pay(10, 20, 1)).await.unwrap().output, held);
        until("the old replica is deleted", async || {
            !has_folder(&cluster, 3 - to, group)
        })
        .await;
    }
    assert!(refusal(Change::Leave(joins)).await.contains("still holds group 1"));
    nodes[1].change_members(2, Change::Leave(one)).await.unwrap();
    close(nodes).await;

    let nodes = open(&cluster, [2]).await;
    assert_eq!(nodes[0].row(ReadMode::Strict, ACCOUNTS, 10).await.unwrap(), Some(-9));
    close(nodes).await;
    std::fs::remove_dir_all(cluster.folder.join("node-2/group-2")).unwrap();
    let lost = node(&cluster, 2).open().await.err().unwrap();
    assert!(
        matches!(lost, OpenError::Store(_)) && lost.to_string().contains("group-2"),
        "{lost}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quarantined_replica_is_rebuilt_from_the_majority() {
    let cluster = Cluster::begun("groups-rebuild", 3, 3, Plimsoll::cluster().groups(2).place(by_tens(2)));
    let mut nodes = Vec::new();
    for number in [1, 2] {
        nodes.push(node(&cluster, number).thunk::<Mark<1>>().open().await.unwrap());
    }
    let wrong = node(&cluster, 3).thunk::<Mark<2>>().open().await.unwrap();
    client(&cluster, 1).await.submit(&Mark::<1>).await.unwrap();
    let row = async |account| wrong.row(ReadMode::Strict, ACCOUNTS, account).await;
    for account in [10, 20] {
        let is_refused = |error: &_| format!("{error}").contains("quarantined");
        until("the replica is quarantined", async || {
            row(account).await.as_ref().is_err_and(is_refused)
        })
        .await;
    }
    let rebuild = async |group| wrong.change_members(3, Change::Rebuild(GroupId::new(group))).await;
    assert!(matches!(
        rebuild(3).await,
        Err(ChangeMembersError::Refused(Refusal::Change(_)))
    ));
    for group in [1, 2] {
        rebuild(group).await.unwrap();
    }
    assert_eq!([row(10).await.unwrap(), row(20).await.unwrap()], [Some(1); 2]);
    assert_eq!(wrong.submit(&pay(10, 20, 1)).await.unwrap().output, 2);
    assert!(!cluster.folder.join("node-3/quarantine").exists());
    nodes.push(wrong);
    close(nodes).await;
}
