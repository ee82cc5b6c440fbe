//! Versions and levels in the output, clusters that begin with `--members`, and `rebuild`.

use plimsoll::Plimsoll;
use plimsoll::thunk::Put;
use rustix::process::Signal;
use serde_json::Value;

use crate::support::{Cluster, plimsoll, refused, succeeded};

#[test]
fn the_version_names_release_commit_and_level() {
    let version = succeeded(&plimsoll(&["--version"]));
    assert!(
        version.starts_with("plimsoll 0.4.0 (commit ") && version.ends_with(", level 5)\n"),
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
        said.contains("level 5) on n1 n2 n3") && said.contains("the cluster is at level 5\n"),
        "{said}"
    );
    let status: Value = serde_json::from_slice(&cluster.ask(&[1], &["status", "--json"]).await.stdout).unwrap();
    let code = &status["nodes"][0]["code"];
    assert!(code["release"] == "0.4.0" && code["level"] == 5, "{status}");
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
