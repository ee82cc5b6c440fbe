//! Nodes over QUIC with different builds of a program, and the ways in which a cluster begins.

use std::fs;
use std::time::Duration;

use futures_util::future::join_all;
use plimsoll::Change;
use plimsoll::id::NodeId;
use plimsoll::prelude::*;
use plimsoll::runtime::{NodeBuilder, OpenError};
use plimsoll::thunk::Put;
use plimsoll::transaction::ThunkId;

use super::ledger::{BALANCES, Limited, Pay, balance, embedded, limited, pay, pay_thousand, soon};
use crate::loopback::{Cluster, PATIENCE};

pub(super) fn node(cluster: &Cluster, number: u32) -> NodeBuilder {
    cluster
        .node(number, cluster.credentials(Some(number)))
        .deadline(PATIENCE)
        .table(BALANCES)
}

/// Opens nodes 1 to 3 at once.
pub(super) async fn three(cluster: &Cluster, build: impl Fn(NodeBuilder) -> NodeBuilder) -> Vec<Plimsoll> {
    join_all([1, 2, 3].map(async |number| build(node(cluster, number)).open().await.expect("it opens"))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_is_killed_and_edited_keeps_what_any_node_has_acknowledged() {
    let cluster = Cluster::new("killed-and-edited", 3);
    let mut nodes = three(&cluster, NodeBuilder::thunk::<Pay>).await;
    nodes[2].submit(&pay(0)).await.unwrap();
    // The third node evaluates none of the payments.
    nodes.pop().unwrap().shutdown().await;
    pay_thousand(&nodes[0]).await;
    drop(nodes);

    let nodes = three(&cluster, NodeBuilder::thunk::<Limited>).await;
    for db in &nodes {
        assert_eq!(balance(db).await, Some(1000));
    }
    let refused = nodes[2].submit(&limited(1)).await;
    assert!(matches!(refused, Err(SubmitError::Aborted { .. })), "{refused:?}");
    join_all(nodes.into_iter().map(Plimsoll::shutdown)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_an_active_build_nodes_name_a_thunk_whose_body_differs_and_refuse_its_calls() {
    // No build has a member in every group, so none takes over.
    let cluster = Cluster::begun("edited-warning", 3, 3, Plimsoll::cluster().groups(3).replicas(1));
    let apart = async |number: u32| {
        node(&cluster, number)
            .build_name(number.to_string())
            .thunk::<Pay>()
            .open()
            .await
            .unwrap()
    };
    let mut nodes = join_all([1, 2, 3].map(apart)).await;
    nodes.pop().unwrap().shutdown().await;
    let edited = node(&cluster, 3).thunk::<Limited>().open().await.unwrap();
    let named = async |db: &Plimsoll| {
        db.code()
            .await
            .pop_first()
            .unwrap()
            .1
            .edited
            .remove(&ThunkId::of::<Pay>())
    };
    assert_eq!(soon(async || named(&nodes[0]).await).await, [NodeId::new(3)]);
    soon(async || named(&edited).await.filter(|others| others.len() == 2)).await;
    let hasty = Plimsoll::remote(cluster.credentials(None)).node(3, cluster.address(3));
    let hasty = hasty.thunk::<Pay>().deadline(Duration::from_secs(2)).connect_lazily();
    let hasty = hasty.open().await.unwrap();
    soon(async || {
        let refused = hasty.submit(&pay(5)).await.unwrap_err().to_string();
        refused.contains("--build-name").then_some(())
    })
    .await;

    edited.shutdown().await;
    let _restored = node(&cluster, 3).thunk::<Pay>().open().await.unwrap();
    soon(async || named(&nodes[0]).await.is_none().then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn adding_a_node_that_lacks_a_thunk_names_the_thunk() {
    let cluster = Cluster::new("joiner-lacks-code", 4);
    let nodes = three(&cluster, NodeBuilder::thunk::<Pay>).await;
    pay_thousand(&nodes[0]).await;
    let join = async || {
        let node = NodeId::new(4);
        let change = match crate::shape::groups() {
            1 => Change::Join(node),
            _ => Change::JoinZone { joins: node, zone: 1 },
        };
        nodes[0].change_members(1, change).await
    };
    let lacking = node(&cluster, 4).open().await.unwrap();
    soon(async || {
        join()
            .await
            .expect_err("it lacks code")
            .to_string()
            .contains("pay v1")
            .then_some(())
    })
    .await;

    lacking.shutdown().await;
    let complete = node(&cluster, 4).thunk::<Pay>().open().await.unwrap();
    soon(async || join().await.ok()).await;
    assert_eq!(balance(&complete).await, Some(1000));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_joiner_with_edited_code_runs_no_call_from_before_the_first_switch() {
    let cluster = Cluster::begun("joiner-is-edited", 4, 3, Plimsoll::cluster());
    let open = async |(number, name): (u32, &str)| {
        node(&cluster, number)
            .thunk::<Pay>()
            .build_name(name)
            .open()
            .await
            .unwrap()
    };
    // No build has a majority until the third node restarts.
    let mut nodes = join_all([(1, "a"), (2, "b"), (3, "c")].map(&open)).await;
    pay_thousand(&nodes[0]).await;
    nodes.pop().unwrap().shutdown().await;
    nodes.push(open((3, "a")).await);
    join_all(nodes.iter().map(super::rollouts::build_of)).await;

    let edited = node(&cluster, 4).thunk::<Limited>().open().await.unwrap();
    soon(async || nodes[0].change_members(1, Change::Join(NodeId::new(4))).await.ok()).await;
    assert_eq!(balance(&edited).await, Some(1000));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_founder_that_starts_late_with_edited_code_does_not_run_the_first_calls() {
    let cluster = Cluster::new("founder-is-edited", 3);
    let first = async |number| node(&cluster, number).thunk::<Pay>().open().await.unwrap();
    // The call is admitted before a majority runs, and so before any switch.
    let one = first(1).await;
    let call = pay(1000);
    let (paid, two) = tokio::join!(one.submit(&call), first(2));
    assert_eq!(paid.unwrap().output, 1000);
    super::rollouts::build_of(&two).await;

    let edited = node(&cluster, 3).thunk::<Limited>().open().await.unwrap();
    assert_eq!(balance(&edited).await, Some(1000));
}

#[tokio::test(flavor = "multi_thread")]
async fn named_members_found_one_cluster_and_a_node_that_lost_its_disk_founds_no_second() {
    let cluster = Cluster::new("founding", 3);
    fs::remove_dir_all(&cluster.folder).unwrap();
    let nodes = three(&cluster, |node| node.members([1, 2, 3])).await;
    nodes[2]
        .submit(&Put {
            entries: vec![("k".into(), "v".into())],
        })
        .await
        .unwrap();
    join_all(nodes.into_iter().map(Plimsoll::shutdown)).await;

    // A majority has lost its disks, while the last node is down.
    let genesis = |number: u32| fs::read(cluster.folder.join(format!("node-{number}/genesis"))).ok();
    for number in [1, 2] {
        fs::remove_dir_all(cluster.folder.join(format!("node-{number}"))).unwrap();
    }
    let open = async |number| {
        node(&cluster, number)
            .members([1, 2, 3])
            .deadline(Duration::from_secs(1))
            .open()
            .await
    };
    let empty = [open(1).await.unwrap(), open(2).await.unwrap()];
    empty[0].get("k").await.expect_err("there is no cluster");
    assert_eq!((genesis(1), genesis(2)), (None, None));
    let _last = open(3).await.unwrap();
    soon(async || (genesis(1) == genesis(3)).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_in_the_folder_of_an_embedded_database_is_told_how_to_go_on() {
    let (cluster, folder) = (Cluster::new("serve-embedded", 3), tempfile::tempdir().unwrap());
    embedded(folder.path(), 1).open().await.unwrap().shutdown().await;
    let error = node(&cluster, 1).folder(folder.path()).open().await.unwrap_err();
    assert!(matches!(error, OpenError::Embedded { .. }), "{error}");
}
