//! A cluster takes on a level once every member supports it, and data from below the floor starts
//! at the floor. A registry without the last raise stands for the release before, and `tests/compat`
//! runs the real ones.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::fs;
use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use plimsoll::id::NodeId;
use plimsoll::net::Caller;
use plimsoll::prelude::*;
use plimsoll::runtime::{NodeBuilder, OpenError};
use plimsoll_core::thunk::administer::{Administer, SortedBatch};
use plimsoll_core::thunk::{Level, Registry, registry_at};
use plimsoll_engine::replica::Genesis;
use plimsoll_store::disk::FolderDisk;
use quinn::{Connection, ConnectionError};
use tokio::time::timeout;

use super::clusters::{node, three};
use super::ledger::{BALANCES, Limited, Pay, balance, embedded, files, pay_thousand, soon};
use crate::loopback::{Cluster, PATIENCE};
use crate::net::intruder::Intruder;

/// The formats of an identity file: as 0.3.0 and 0.5.0 leave it, once it is lifted, and at level 7.
const OF_LEVEL_4: u32 = 3;
const OF_LEVEL_6: u32 = 5;
const LIFTED: u32 = 6;
const OF_LEVEL_7: u32 = 7;

pub(super) async fn level(db: &Plimsoll) -> Level {
    db.code().await.pop_first().expect("it answers").1.level
}

/// Three nodes that a release of this level has initialised, and an address for a fourth.
pub(super) fn begun_at(name: &str, level: Level, groups: u32) -> Cluster {
    let name = format!("{name}-{level}-{groups}");
    let cluster = Cluster::begun(&name, 4, 3, Plimsoll::cluster().groups(groups));
    set_first_level(&cluster, level, 3);
    cluster
}

fn set_first_level(cluster: &Cluster, level: Level, members: u32) {
    let genesis = Genesis::new(level.genesis(7), (1..=members).map(NodeId::new)).unwrap();
    for number in 1..=members {
        let disk = FolderDisk::open(folder(cluster, number)).unwrap();
        genesis.save(&disk).unwrap();
    }
}

fn folder(cluster: &Cluster, number: u32) -> PathBuf {
    cluster.folder.join(format!("node-{number}"))
}

fn format_of(replica: &Path) -> u32 {
    let identity = fs::read(replica.join("identity")).unwrap();
    u32::from_le_bytes(identity[8..12].try_into().unwrap())
}

fn set_format(replica: &Path, format: u32) {
    let mut identity = fs::read(replica.join("identity")).unwrap();
    identity[8..12].copy_from_slice(&format.to_le_bytes());
    let (content, sum) = identity.split_last_chunk_mut().unwrap();
    *sum = xxhash_rust::xxh3::xxh3_64(content).to_le_bytes();
    fs::write(replica.join("identity"), identity).unwrap();
}

/// Makes a node one that supports no level above the floor.
fn staying(node: NodeBuilder) -> NodeBuilder {
    node.registry(registry_at(Registry::with_builtins(), Level::FLOOR))
        .table(super::ledger::BALANCES)
}

/// Connects to node `to` with the protocol version of 0.3.0 to 0.5.0.
async fn connect_as_earlier(cluster: &Cluster, caller: Caller, to: u32) -> Result<Connection, ConnectionError> {
    let issued = cluster.authority().issue(&caller, None).unwrap();
    let shown = Some((&*issued.certificate, &*issued.key));
    let earlier =
        Intruder::new(cluster.authority(), shown, b"plimsoll/3+details").calling(cluster.authority().cluster());
    earlier.connect(to, cluster.addresses[to as usize - 1]).await
}

fn fifth_node() -> Caller {
    Caller::Node(NodeId::new(5))
}

/// Asserts that the other end answers on this connection: it ends a stream of no requests.
async fn assert_is_served(connection: &Connection) {
    let (mut requests, mut answers) = connection.open_bi().await.unwrap();
    requests.finish().unwrap();
    timeout(PATIENCE, answers.read_to_end(0)).await.unwrap().unwrap();
}

/// Asserts that the node answers a request of 0.5.0 for its uptime in the encoding of that release.
async fn assert_tells_uptime_as_earlier(connection: &Connection) {
    const HEADER_BYTES: usize = 13;
    const REQUEST: u8 = 26;
    const RESPONSE: u8 = 25;
    let (mut requests, mut answers) = connection.open_bi().await.unwrap();
    // The header has the length, the number of the request, and its kind.
    let request = [&1_u32.to_le_bytes()[..], &1_u64.to_le_bytes(), &[0, REQUEST]].concat();
    requests.write_all(&request).await.unwrap();
    requests.finish().unwrap();
    let answer = timeout(PATIENCE, answers.read_to_end(64)).await.unwrap().unwrap();
    assert_eq!(answer[HEADER_BYTES], RESPONSE, "{answer:?}");
}

async fn assert_is_told_to_upgrade(connected: Result<Connection, ConnectionError>) {
    let why = match connected {
        Ok(connection) => timeout(PATIENCE, connection.closed()).await.unwrap(),
        Err(error) => error,
    };
    assert!(why.to_string().contains("start it with the later release"), "{why}");
}

/// Its call has declared keys, so with groups it needs a home.
#[thunk(writes(BALANCES.key(account)))]
fn open_account(tx: &mut Evaluation<'_>, account: u64) -> Result<(), Abort> {
    BALANCES.put(tx, account, &0)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_level_rises_when_the_last_member_has_it_and_stays_after_a_restart() {
    tokio::join!(upgrade(1), upgrade(2));
}

async fn upgrade(groups: u32) {
    let cluster = begun_at("levels", Level::FLOOR, groups);
    let mut nodes = three(&cluster, |node| staying(node).thunk::<Pay>()).await;
    pay_thousand(&nodes[0]).await;

    let sorted = Administer::LoadSorted(SortedBatch::of(&[("key".into(), "value".into())]));
    assert!(!nodes[0].has_reached(Administer::SORTED_FROM).await);
    let error = nodes[0].submit(&sorted).await.unwrap_err().to_string();
    assert!(error.contains("needs level 7"), "{error}");

    let mut earlier = None;
    for number in 1..=3 {
        assert_eq!(level(&nodes[0]).await, Level::FLOOR);
        assert_eq!(format_of(&folder(&cluster, 1)), OF_LEVEL_6, "the node can go back");
        let connection = connect_as_earlier(&cluster, fifth_node(), 1).await.unwrap();
        assert_is_served(&connection).await;
        earlier = Some(connection);
        nodes.remove(0).shutdown().await;
        nodes.push(node(&cluster, number).thunk::<Pay>().open().await.unwrap());
        pay_thousand(&nodes[2]).await;
    }
    for db in &nodes {
        soon(async || (level(db).await == Level::CURRENT).then_some(())).await;
    }
    assert_is_told_to_upgrade(Ok(earlier.unwrap())).await;
    assert_eq!(balance(&nodes[0]).await, Some(4000));
    assert!(nodes[0].has_reached(Administer::SORTED_FROM).await);
    assert_eq!(nodes[0].submit(&sorted).await.unwrap().output, 1);
    nodes.remove(0).shutdown().await;
    assert_eq!(format_of(&folder(&cluster, 1)), OF_LEVEL_7);
    drop(nodes);

    let alone = node(&cluster, 1).thunk::<Pay>().open().await.unwrap();
    assert_eq!(level(&alone).await, Level::CURRENT);
    assert_is_told_to_upgrade(connect_as_earlier(&cluster, fifth_node(), 1).await).await;
    let client = Caller::Reader("ann".parse().unwrap());
    assert_tells_uptime_as_earlier(&connect_as_earlier(&cluster, client, 1).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_from_below_the_floor_serves_without_a_member_and_refuses_earlier_nodes() {
    tokio::join!(lifted(2, 1), lifted(3, 2));
    tokio::join!(lifted(4, 2), lifted(5, 2));
}

async fn lifted(first: u32, groups: u32) {
    let cluster = begun_at("lifted", Level::new(first), groups);
    let open = async |number| {
        let node = node(&cluster, number).thunks::<(Pay, OpenAccount)>();
        node.open().await.unwrap()
    };
    for start in 1..=2 {
        let nodes = join_all([1, 2].map(open)).await;
        assert_eq!(format_of(&folder(&cluster, 1)), LIFTED);
        assert_is_told_to_upgrade(connect_as_earlier(&cluster, fifth_node(), 1).await).await;
        nodes[0].submit(&open_account(start)).await.unwrap();
        assert_eq!(pay_thousand(&nodes[1]).await.output, 1000 * start);
        assert_eq!(level(&nodes[0]).await, Level::FLOOR);
        drop(nodes);
    }
    let nodes = join_all([1, 2, 3].map(open)).await;
    soon(async || (format_of(&folder(&cluster, 3)) == OF_LEVEL_7).then_some(())).await;
    nodes[2].submit(&open_account(3)).await.unwrap();
    assert_eq!(balance(&nodes[2]).await, Some(2000));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_node_admits_earlier_nodes_only_if_its_peers_do() {
    for format in [LIFTED, OF_LEVEL_6] {
        let cluster = begun_at(&format!("joined-{format}"), Level::new(4), 1);
        join_all(three(&cluster, staying).await.into_iter().map(Plimsoll::shutdown)).await;
        (1..=3).for_each(|number| set_format(&folder(&cluster, number), format));
        let _members = three(&cluster, staying).await;

        let _joined = node(&cluster, 4).members([]).open().await.unwrap();
        assert_eq!(format_of(&folder(&cluster, 4)), format);
        let connected = connect_as_earlier(&cluster, fifth_node(), 4).await;
        match format {
            LIFTED => assert_is_told_to_upgrade(connected).await,
            _ => assert_is_served(&connected.unwrap()).await,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_is_not_lifted_by_a_program_whose_code_is_refused() {
    // The payments must not be flushed yet, which a stalled machine may spoil.
    for attempt in 0..5 {
        let cluster = Cluster::begun(&format!("not-lifted-{attempt}"), 1, 1, Plimsoll::cluster());
        set_first_level(&cluster, Level::new(4), 1);
        let replica = folder(&cluster, 1);
        let db = staying(node(&cluster, 1)).thunk::<Pay>().open().await.unwrap();
        pay_thousand(&db).await;
        db.stop_replica(1).await.unwrap();
        drop(db);
        soon(async || FolderDisk::open(&replica).ok()).await;
        // This is what a power cut leaves of a node of 0.3.0.
        set_format(&replica, OF_LEVEL_4);
        for path in files(&replica).into_keys() {
            let name = path.file_name().unwrap().to_str().unwrap();
            if name == "evaluating" || name == "provenance" || name.starts_with("results-") {
                fs::remove_file(path).unwrap();
            }
        }

        match node(&cluster, 1).thunk::<Limited>().open().await {
            Err(OpenError::Edited { .. }) => assert_eq!(format_of(&replica), OF_LEVEL_4),
            opened => {
                assert_eq!(balance(&opened.unwrap()).await, Some(1000));
                continue;
            }
        }
        // Only the old format lets a program pass whose executable the directory does not name.
        let db = staying(node(&cluster, 1)).thunk::<Pay>().open().await.unwrap();
        assert_eq!(format_of(&replica), LIFTED);
        return assert_eq!(balance(&db).await, Some(1000));
    }
    panic!("no edit was refused");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_began_at_a_later_level_is_refused() {
    let cluster = begun_at("later-level", Level::new(9), 1);
    let error = node(&cluster, 1).open().await.unwrap_err().to_string();
    assert!(error.contains("version that wrote it"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_a_later_format_is_refused_by_name_and_left_as_it_is() {
    let folder = tempfile::tempdir().unwrap();
    embedded(folder.path(), 1).open().await.unwrap().shutdown().await;
    set_format(&folder.path().join("replica-1"), 9);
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
