//! The data of commit b3330cb, which has format 1, is migrated whole.

#[path = "../programs/first.rs"]
mod program;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use plimsoll::Plimsoll;
use plimsoll::runtime::OpenError;

use crate::support::unpacked;

/// The content of every file below a directory, except for locks.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let below = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        false if path.ends_with("lock") => BTreeMap::new(),
        false => [(path.clone(), fs::read(path).unwrap())].into(),
    };
    fs::read_dir(directory)
        .unwrap()
        .flat_map(|entry| below(entry.unwrap().path()))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_was_killed_under_load_opens_whole_and_goes_on() {
    let directory = unpacked("first-killed.tar.xz");
    let data = directory.path().join("data");
    let db = program::builder(&data).open().await.unwrap();
    let posts = program::check(&db, directory.path()).await.unwrap();
    for turn in 9_000..9_006 {
        program::publish(&db, turn % 4, turn).await;
    }
    drop(db);
    let db = program::builder(&data).open().await.unwrap();
    assert_eq!(program::check(&db, directory.path()).await.unwrap(), posts + 6);
    assert!(data.join("format-1/replica-1").exists());
    db.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_that_lacks_a_thunk_names_it_and_changes_nothing() {
    let directory = unpacked("first-killed.tar.xz");
    let (data, before) = (directory.path().join("data"), files(directory.path()));
    let error = Plimsoll::builder().replicas(3).folder(&data).open().await.unwrap_err();
    assert!(error.to_string().contains("first.publish"), "{error}");
    let error = Plimsoll::builder().folder(&data).open().await.unwrap_err();
    assert!(matches!(error, OpenError::OtherReplicas { found: 3, .. }), "{error}");
    assert!(files(directory.path()) == before);
}

#[tokio::test(flavor = "multi_thread")]
async fn values_that_may_be_typed_or_not_are_migrated_as_the_operator_says() {
    let directory = unpacked("first-mixed.tar.xz");
    let (data, new) = (directory.path().join("data"), directory.path().join("new"));
    let error = program::builder(&data).open().await.unwrap_err();
    assert!(error.to_string().contains("typed_keys"), "{error}");
    let rebuild = Plimsoll::rebuild([&data])
        .thunk::<program::Publish>()
        .typed_keys(["latest/".into()]);
    assert!(rebuild.into_embedded(&new, 3).unwrap().replayed > 0);
    let db = program::builder(&new).open().await.unwrap();
    program::check(&db, directory.path()).await.unwrap();
    assert_eq!(db.get("bytes").await.unwrap(), Some("as they are".into()));
    db.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_nodes_of_a_cluster_that_was_killed_under_load_are_migrated_together() {
    let directory = unpacked("first-cluster.tar.xz");
    let acknowledged = fs::read_to_string(directory.path().join("acknowledged.txt")).unwrap();
    let node = |number: u32| directory.path().join(format!("node-{number}"));
    let alone = Plimsoll::rebuild([node(1)]).into_embedded(directory.path().join("alone"), 1);
    assert!(alone.unwrap_err().to_string().contains("one node of a cluster"));
    for sources in [vec![1, 2, 3], vec![3, 1]] {
        let new = directory.path().join(format!("of-{}", sources.len()));
        Plimsoll::rebuild(sources.into_iter().map(node))
            .into_embedded(&new, 1)
            .unwrap();
        let db = Plimsoll::builder().folder(&new).open().await.unwrap();
        assert!(acknowledged.lines().count() > 50);
        for (key, value) in acknowledged.lines().map(|line| line.split_once(' ').unwrap()) {
            assert_eq!(db.get(key).await.unwrap(), Some(value.into()), "{key}");
        }
        db.shutdown().await;
    }
}
