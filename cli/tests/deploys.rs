//! Versions and levels in the output, clusters that begin with `--members`, `rebuild`, and what
//! `status` says during a deploy.

use plimsoll::Plimsoll;
use plimsoll::thunk::Put;
use rustix::process::Signal;
use serde_json::Value;

use crate::support::{Cluster, PATIENCE, plimsoll, refused, succeeded};

#[test]
fn the_version_names_release_commit_and_level() {
    let version = succeeded(&plimsoll(&["--version"]));
    assert!(
        version.starts_with("plimsoll 0.6.0 (commit ") && version.ends_with(", level 7)\n"),
        "{version}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_with_empty_directories_begin_a_cluster_of_the_members_that_they_are_given() {
    let mut cluster = Cluster::new(3);
    cluster.has_begun = true;
    for node in [3, 1, 2] {
        cluster
            .start_with(node, &[1, 2, 3], "members = [1, 2, 3]", "serves at")
            .await;
    }
    cluster.asked(&[2], &["put", "k", "v"]).await;
    cluster.kill(1).await;
    cluster
        .start_with(1, &[1, 2, 3], "members = [1, 2, 3]", "serves at")
        .await;
    assert_eq!(cluster.asked(&[1], &["get", "k"]).await.trim(), "v");

    let said = String::from_utf8(cluster.ask(&[1, 2, 3], &["status"]).await.stderr).unwrap();
    assert!(
        said.contains("level 7) on n1 n2 n3") && said.contains("the cluster is at level 7\n"),
        "{said}"
    );
    let status: Value = serde_json::from_slice(&cluster.ask(&[1], &["status", "--json"]).await.stdout).unwrap();
    let code = &status["nodes"][0]["code"];
    assert!(code["release"] == "0.6.0" && code["level"] == 7, "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_database_is_rebuilt_into_a_cluster() {
    let mut cluster = Cluster::new(3);
    let (source, out) = (cluster.folder().join("embedded"), cluster.folder().join("new"));
    let database = Plimsoll::builder().folder(&source).open().await.unwrap();
    database
        .submit(&Put {
            entries: vec![("k".into(), "v".into())],
        })
        .await
        .unwrap();
    let rebuild = || {
        plimsoll(&[
            "rebuild",
            source.to_str().unwrap(),
            "--nodes",
            "3",
            "--out",
            out.to_str().unwrap(),
        ])
    };
    assert!(refused(&rebuild(), 1).contains("has this store open"));
    database.shutdown().await;
    assert_eq!(succeeded(&rebuild()).lines().count(), 3);
    assert!(refused(&rebuild(), 1).contains("not empty"));

    cluster.has_begun = true;
    for node in 1..=3 {
        std::fs::rename(
            out.join(format!("node-{node}")),
            cluster.folder().join(format!("data-{node}")),
        )
        .unwrap();
        cluster.start(node, &[1, 2, 3]).await;
    }
    cluster.asked(&[1], &["put", "other", "w"]).await;
    cluster.signal(1, Signal::TERM);
    assert!(cluster.ended(1).await.success());
    assert_eq!(cluster.asked(&[3], &["get", "k"]).await.trim(), "v");
}

/// Restarts a node with the build of this name.
async fn deploy(cluster: &mut Cluster, node: u32, members: &[u32], build: &str) {
    cluster.signal(node, Signal::TERM);
    cluster.ended(node).await;
    cluster.environment = vec![("PLIMSOLL_BUILD_NAME", build.into())];
    cluster.start(node, members).await;
}

/// Waits until `status` exits with this code and says this, and returns all that it says.
async fn status_says(cluster: &Cluster, code: i32, part: &str) -> String {
    let began = tokio::time::Instant::now();
    loop {
        let output = cluster.ask(&[1, 2, 3], &["status"]).await;
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        if output.status.code() == Some(code) && said.contains(part) {
            return said;
        }
        assert!(began.elapsed() < 2 * PATIENCE, "{said}");
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn status_fails_once_one_group_is_two_restarts_ahead_and_while_it_has_no_evaluator() {
    let (mut cluster, all) = (Cluster::of_groups(2, 3).await, [1, 2, 3, 4, 5, 6]);
    status_says(&cluster, 0, "on n1 n2 n3 n4 n5 n6 is active").await;
    deploy(&mut cluster, 6, &all, "new").await;
    status_says(&cluster, 0, "on n6 follows").await;
    let plan = cluster.asked(&all, &["deploy", "plan"]).await;
    assert!(
        plan.ends_with("restart   zone 3: n3 n6\nrestart   zone 1: n1 n4\nrestart   zone 2: n2 n5\n"),
        "{plan}"
    );

    deploy(&mut cluster, 5, &all, "new").await;
    let said = status_says(&cluster, 1, "error: the deploy is out of order: n5 and n6 of group 2").await;
    assert!(said.contains("give n2 the new build next"), "{said}");
    deploy(&mut cluster, 4, &all, "new").await;
    status_says(&cluster, 1, "error: no running member").await;

    // The advice ends both faults, and the two members that the switch leaves behind are none.
    deploy(&mut cluster, 2, &all, "new").await;
    status_says(&cluster, 0, "on n1 n3 follows").await;
}
