//! A cluster takes on the level of this release once every member has it. A registry without the
//! wrapper stands for the release before; `tests/compat/tests/rolling.rs` runs the real one.

use std::fs;

use plimsoll::id::NodeId;
use plimsoll::prelude::*;
use plimsoll::replica::Genesis;
use plimsoll::store::disk::FolderDisk;
use plimsoll::thunk::{Level, Registry};

use super::clusters::{node, three};
use super::ledger::{Pay, balance, embedded, files, pay_thousand, soon};
use crate::loopback::Cluster;

async fn level(db: &Plimsoll) -> Level {
    db.code().await.pop_first().expect("it answers").1.level
}

#[tokio::test(flavor = "multi_thread")]
async fn the_level_rises_when_the_last_member_has_it_and_stays_after_a_restart() {
    let cluster = Cluster::new("levels", 3);
    let folder = |number: u32| cluster.folder.join(format!("node-{number}"));
    fs::remove_dir_all(&cluster.folder).unwrap();
    let genesis = Genesis::new(Level::OLDEST.genesis(7), [1, 2, 3].map(NodeId::new)).unwrap();
    (1..=3).for_each(|number| genesis.save(&FolderDisk::open(folder(number)).unwrap()).unwrap());
    let earlier = || Registry::with_builtins().without_wrapper();
    let mut nodes = three(&cluster, |node| node.registry(earlier()).thunk::<Pay>()).await;
    pay_thousand(&nodes[0]).await;
    let first_format = fs::read(folder(1).join("identity")).unwrap();

    for number in 1..=3 {
        assert_eq!(level(&nodes[0]).await, Level::OLDEST);
        assert_eq!(
            fs::read(folder(1).join("identity")).unwrap(),
            first_format,
            "the node can go back"
        );
        nodes.remove(0).shutdown().await;
        nodes.push(node(&cluster, number).thunk::<Pay>().open().await.unwrap());
        pay_thousand(&nodes[2]).await;
    }
    for db in &nodes {
        soon(async || (level(db).await == Level::CURRENT).then_some(())).await;
    }
    assert_eq!(balance(&nodes[0]).await, Some(4000));
    nodes.remove(0).shutdown().await;
    assert_ne!(fs::read(folder(1).join("identity")).unwrap(), first_format);
    drop(nodes);
    let alone = node(&cluster, 1).thunk::<Pay>().open().await.unwrap();
    soon(async || (level(&alone).await == Level::CURRENT).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_a_later_format_is_refused_by_name_and_left_as_it_is() {
    let folder = tempfile::tempdir().unwrap();
    embedded(folder.path(), 1).open().await.unwrap().shutdown().await;
    let replica = folder.path().join("replica-1");

    let mut identity = fs::read(replica.join("identity")).unwrap();
    identity[8..12].copy_from_slice(&9_u32.to_le_bytes());
    let (content, sum) = identity.split_last_chunk_mut().unwrap();
    *sum = xxhash_rust::xxh3::xxh3_64(content).to_le_bytes();
    fs::write(replica.join("identity"), identity).unwrap();
    let contents = || {
        files(folder.path())
            .into_keys()
            .map(|path| fs::read(path).unwrap())
            .collect::<Vec<_>>()
    };
    let before = contents();
    let error = embedded(folder.path(), 1).open().await.unwrap_err().to_string();
    assert!(
        error.contains("format 9") && error.contains("version that wrote it"),
        "{error}"
    );
    assert!(contents() == before);
}
