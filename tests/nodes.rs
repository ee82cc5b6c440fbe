//! Nodes over QUIC on loopback, each with its folder and certificate, and a client elsewhere.

use crate::loopback;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use loopback::{Cluster, PATIENCE};
use plimsoll::Change;
use plimsoll::Plimsoll;
use plimsoll::id::NodeId;
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::query::{Query, ReadMode, Scan};
use plimsoll::runtime::{ChangeMembersError, OpenError, SubmitError, Unwelcome, WatchError};
use plimsoll::table::Table;
use plimsoll::thunk::{Evaluation, Put, Thunk};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll::transaction::{Abort, Footprint, ThunkId};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

fn put(number: u32) -> Put {
    Put {
        entries: vec![(key(number), Value::from(number.to_string().as_str()))],
    }
}

fn key(number: u32) -> Key {
    Key::from(format!("key {number:03}").as_str())
}

async fn put_all(database: &Plimsoll, numbers: std::ops::Range<u32>) {
    for number in numbers {
        database.submit(&put(number)).await.expect("a majority is there");
    }
}

async fn count(database: &Plimsoll) -> usize {
    let all = KeyRange::from(Key::from("key "));
    database.scan(all, 1_000).await.expect("a majority is there").len()
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_serve_a_client_and_each_of_them_may_be_down() {
    let cluster = Cluster::new("down", 3);
    let mut nodes = Vec::new();
    // In any order.
    for node in [3, 1, 2] {
        nodes.push((node, cluster.open(node).await));
    }
    let client = cluster.client(&[2]).await;
    put_all(&client, 0..10).await;
    put_all(&nodes[0].1, 10..20).await;
    assert_eq!(client.get(key(15)).await.unwrap(), Some(Value::from("15")));
    let members = client.members().await.unwrap();
    assert_eq!(members.members.len(), 3);
    // What is elsewhere is not this handle's to stop, and has not stopped.
    assert!(matches!(
        client.stop_replica(1).await,
        Err(ChangeMembersError::NoReplica(1))
    ));
    assert!(timeout(Duration::from_millis(50), client.stopped()).await.is_err());
    for down in [2, 1, 3] {
        let place = nodes.iter().position(|(node, _)| *node == down).unwrap();
        let (_, stopped) = nodes.remove(place);
        // As a crash would.
        stopped.stop_replica(down).await.unwrap();
        stopped.shutdown().await;
        let first = down * 100;
        put_all(&client, first..first + 10).await;
        nodes.push((down, cluster.open(down).await));
        put_all(&client, first + 10..first + 20).await;
    }
    assert_eq!(count(&client).await, 20 + 3 * 20);
    for (_, node) in &nodes {
        assert_eq!(count(node).await, 80);
    }
    client.shutdown().await;
    for (_, node) in nodes {
        node.shutdown().await;
    }
}

#[tokio::test]
async fn nothing_runs_for_a_client_any_more_whose_handle_is_gone() {
    let cluster = Cluster::new("gone", 3);
    let client = Plimsoll::remote(cluster.credentials(None)).node(1, cluster.address(1));
    let client = client.connect_lazily().open().await.expect("it opens");
    // Everything has begun that follows the nodes.
    sleep(Duration::from_millis(50)).await;
    drop(client);
    let tasks = tokio::runtime::Handle::current().metrics();
    let ended = async {
        while tasks.num_alive_tasks() > 0 {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, ended).await.expect("they end soon");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_keeps_to_the_cluster_with_which_it_began() {
    let cluster = Cluster::new("apart", 3);
    let apart = cluster.folder.join("node-3");
    std::fs::remove_dir_all(&apart).unwrap();
    Plimsoll::begin([(3, apart)]).expect("the folder is new");
    let (first, second, other) = (cluster.open(1).await, cluster.open(2).await, cluster.open(3).await);
    let client = Plimsoll::remote(cluster.credentials(None))
        .node(3, cluster.address(3))
        .node(1, cluster.address(1))
        .deadline(Duration::from_secs(10));
    let client = client.open().await.expect("n3 answers, alone in its cluster");
    put_all(&client, 0..10).await;
    // n3 refuses n1, which takes that for the whole answer until n2 has met it.
    let is_admitted = async {
        while first.get(key(0)).await.is_err() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, is_admitted).await.expect("n1 and n2 are a majority");
    // Whoever has answered first.
    let found = (count(&other).await, count(&first).await);
    match found {
        (10, 0) => other.stop_replica(3).await.unwrap(),
        (0, 10) => first.stop_replica(1).await.unwrap(),
        _ => panic!("{found:?}"),
    }
    // Its next node is there, and belongs to another cluster.
    client
        .submit(&put(11))
        .await
        .expect_err("nobody of its cluster is there");
    // Without n1 it has no majority, and still says what it has seen.
    let all = Query::scan(Scan::forward(KeyRange::from(Key::from("key ")), 1_000));
    let seen = second.read(ReadMode::Snapshot, all).await.expect("n2 is there");
    assert!(seen.answer.ranges[0].len() <= found.1, "nothing more: {seen:?}");
    for database in [client, first, second, other] {
        database.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_elsewhere_writes_rows_of_a_table_and_scans_them_from_either_end() {
    const SQUARES: Table<i32, u64> = Table::new("squares");
    let cluster = Cluster::new("rows", 3);
    let mut nodes = Vec::new();
    for node in 1..=3 {
        nodes.push(cluster.open(node).await);
    }
    let client = cluster.client(&[1, 2]).await;
    let entries = (-5..=5_i32).map(|number| SQUARES.entry(number, &u64::from(number.unsigned_abs().pow(2))));
    let entries = entries.collect::<Result<_, _>>().unwrap();
    client.submit(&Put { entries }).await.unwrap();
    assert_eq!(client.row(ReadMode::Strict, SQUARES, -4).await.unwrap(), Some(16));
    let rows = |scan| client.rows(ReadMode::Strict, SQUARES, scan);
    let last = rows(Scan::backward(SQUARES.range(..4), 2)).await.unwrap();
    assert_eq!(last, [(3, 9), (2, 4)]);
    let first = rows(Scan::forward(SQUARES.all(), 2)).await.unwrap();
    assert_eq!(first, [(-5, 25), (-4, 16)]);
    client.shutdown().await;
    for node in nodes {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_joins_and_takes_the_place_of_a_dead_one() {
    let cluster = Cluster::new("join", 4);
    let mut nodes = Vec::new();
    for node in 1..=3 {
        nodes.push(cluster.open(node).await);
    }
    let client = cluster.client(&[1, 2]).await;
    put_all(&client, 0..50).await;
    let dead = nodes.pop().unwrap();
    dead.stop_replica(3).await.unwrap();
    dead.shutdown().await;
    let fourth = cluster.open(4).await;
    let change = Change::Replace {
        leaves: NodeId::new(3),
        joins: NodeId::new(4),
    };
    timeout(PATIENCE, client.change_members(1, change))
        .await
        .unwrap()
        .unwrap();
    let learnt = async {
        loop {
            let members = client.members().await.unwrap();
            if members.addresses.contains_key(&NodeId::new(4)) {
                break members;
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    let members = timeout(PATIENCE, learnt).await.expect("clients learn of new nodes");
    assert_eq!(members.members, [1, 2, 4].map(NodeId::new));
    assert_eq!(members.addresses[&NodeId::new(4)], cluster.address(4));
    put_all(&client, 50..60).await;
    // Two of the three new members are enough.
    nodes[0].stop_replica(1).await.unwrap();
    put_all(&client, 60..70).await;
    assert_eq!(count(&fourth).await, 70);
    nodes.push(fourth);
    client.shutdown().await;
    for node in nodes {
        node.shutdown().await;
    }
}

async fn open_patiently(cluster: &Cluster, node: u32) -> Result<Plimsoll, OpenError> {
    let builder = cluster.node(node, cluster.credentials(Some(node)));
    builder.deadline(PATIENCE).open().await
}

async fn crash(database: Plimsoll, node: u32) {
    database.stop_replica(node).await.unwrap();
    database.shutdown().await;
}

/// Nodes 1 and 2 lose their disks. Those in `fetching` get the genesis from node 3 and end before
/// they have read a frame. Then node 3 dies, and the two start.
async fn lose_two_disks(name: &str, fetching: &[u32]) {
    let cluster = Cluster::new(name, 3);
    let folder_of = |node: u32| cluster.folder.join(format!("node-{node}"));
    let survivor = open_patiently(&cluster, 3).await.unwrap();
    for node in [1, 2] {
        // The survivor has no majority without this node, so the commit proves that they have met.
        let member = open_patiently(&cluster, node).await.unwrap();
        put_all(&survivor, node..node + 1).await;
        crash(member, node).await;
        // The directory itself stays, because a node refuses one that other users can read.
        for entry in std::fs::read_dir(folder_of(node)).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                std::fs::remove_dir_all(path).unwrap();
            } else {
                std::fs::remove_file(path).unwrap();
            }
        }
    }
    for &node in fetching {
        // The start fails at its first write after the genesis.
        let obstacle = folder_of(node).join("identity.new");
        std::fs::create_dir_all(&obstacle).unwrap();
        assert!(open_patiently(&cluster, node).await.is_err());
        assert!(folder_of(node).join("genesis").exists());
        std::fs::remove_dir(obstacle).unwrap();
    }
    crash(survivor, 3).await;

    // At the second start, only their logs can tell them.
    for _ in 0..2 {
        let first = open_patiently(&cluster, 1).await.unwrap();
        let second = open_patiently(&cluster, 2).await.unwrap();
        for (database, other) in [(&first, 2), (&second, 1)] {
            let refuses_other = async {
                loop {
                    if let Some(why) = database.replicas().await[0].refused.get(&NodeId::new(other)) {
                        break *why;
                    }
                    sleep(Duration::from_millis(20)).await;
                }
            };
            let why = timeout(PATIENCE, refuses_other).await.expect("the other is refused");
            assert!(matches!(why, Unwelcome::Storage { .. }), "{why}");
        }
        let read = timeout(Duration::from_secs(1), first.get(key(1))).await;
        assert!(!matches!(read, Ok(Ok(_))), "an empty database has answered");
        crash(first, 1).await;
        crash(second, 2).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_members_with_lost_disks_refuse_each_other_without_a_frame_of_the_survivor() {
    lose_two_disks("lost-disks", &[1, 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_members_with_lost_disks_refuse_each_other_if_one_has_the_genesis_from_the_other() {
    lose_two_disks("lost-disks-in-turn", &[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_opens_again_waits_for_an_address_that_is_freed_late() {
    let cluster = Cluster::begun("freed-late", 1, 1, Plimsoll::cluster());
    cluster.open(1).await.shutdown().await;
    // This socket stands for the node's own, whose connections drain slowly.
    let taken = async {
        loop {
            match std::net::UdpSocket::bind(cluster.addresses[0]) {
                Ok(socket) => break socket,
                Err(_) => sleep(Duration::from_millis(20)).await,
            }
        }
    };
    let socket = timeout(PATIENCE, taken).await.expect("the address is freed");
    tokio::spawn(async move {
        sleep(Duration::from_secs(4)).await;
        drop(socket);
    });
    cluster.open(1).await.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_moved_is_found_again() {
    let mut cluster = Cluster::new("moved", 4);
    let mut nodes = Vec::new();
    for node in 1..=3 {
        nodes.push(cluster.open(node).await);
    }
    let client = cluster.client(&[1]).await;
    put_all(&client, 0..5).await;
    nodes.remove(1).shutdown().await;
    // It comes back at another port, and nobody is told but by itself.
    cluster.addresses.swap(1, 3);
    nodes.push(cluster.open(2).await);
    nodes.remove(0).shutdown().await;
    put_all(&client, 5..10).await;
    assert_eq!(count(&client).await, 10);
    for node in nodes {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_from_elsewhere_goes_on_at_another_node_when_the_one_that_served_it_dies() {
    let cluster = Cluster::new("watch", 3);
    let mut nodes = BTreeMap::new();
    for node in 1..=3 {
        nodes.insert(node, cluster.open(node).await);
    }
    let client = cluster.client(&[1, 2, 3]).await;
    let range = KeyRange::from(Key::from("key "));
    let mut watch = client.watch(range.clone()).limit(3);
    let writer = cluster.client(&[3]).await;
    // This one is first asked after another client's write.
    let mut unasked = client.watch(KeyRange::prefix("early".into()));
    let entries = vec![("early".into(), "1".into())];
    let written = writer.submit(&Put { entries }).await.unwrap();
    assert_eq!(unasked.next().await.unwrap().changes[0].timestamp, written.timestamp);
    watch.begin().await.unwrap();
    let mut seen: Vec<Key> = Vec::new();
    // Which one comes back in front of each round, and which one dies.
    for (round, (up, down)) in [(None, None), (None, Some(1)), (Some(1), Some(2))]
        .into_iter()
        .enumerate()
    {
        if let Some(up) = up {
            nodes.insert(up, cluster.open(up).await);
        }
        if let Some(down) = down {
            let stopped: Plimsoll = nodes.remove(&down).unwrap();
            // As a crash would.
            stopped.stop_replica(down).await.unwrap();
            stopped.shutdown().await;
        }
        let first = round as u32 * 20;
        let writing = put_all(&writer, first..first + 20);
        let watching = async {
            while seen.len() < (first + 20) as usize {
                let batch = timeout(PATIENCE, watch.next())
                    .await
                    .expect("changes come soon")
                    .unwrap();
                assert!(batch.changes.is_sorted_by_key(|change| change.timestamp));
                seen.extend(batch.changes.into_iter().map(|change| change.key));
            }
        };
        tokio::join!(writing, watching);
    }
    assert_eq!(seen, (0..60).map(key).collect::<Vec<_>>());

    // One of a node itself asks that node alone, and sees the same from the same place.
    let resume = watch.resume().unwrap();
    put_all(&writer, 60..70).await;
    for watching in [&nodes[&1], &nodes[&3], &client] {
        let mut watch = watching.watch(range.clone()).after(resume);
        let mut seen = Vec::new();
        while seen.len() < 10 {
            let batch = timeout(PATIENCE, watch.next())
                .await
                .expect("changes come soon")
                .unwrap();
            seen.extend(batch.changes.into_iter().map(|change| change.key));
        }
        assert_eq!(seen, (60..70).map(key).collect::<Vec<_>>());
    }
    // From the very beginning it sees all, where a node still has that at hand, or is told that it
    // cannot.
    match client.watch(range).after(Timestamp::last_at(Hlc::ZERO)).next().await {
        Ok(batch) => assert_eq!(batch.changes.len(), 70),
        Err(error) => assert!(matches!(error, WatchError::Collected { .. }), "{error:?}"),
    }

    let run = client.dry_run(&put(100)).await.unwrap();
    assert_eq!((run.outcome, run.writes.len()), (Ok(()), 1));
    assert_eq!(client.get(key(100)).await.unwrap(), None, "nothing happened");
    let run = client.dry_run_at(ReadMode::Snapshot, &put(100)).await.unwrap();
    assert_eq!(run.writes[&key(100)], Some(Value::from("100")));
    for handle in nodes.into_values().chain([client, writer]) {
        handle.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_opened_or_asked_says_why() {
    let cluster = Cluster::new("errors", 1);
    let as_node = Plimsoll::node(cluster.credentials(None)).folder(&cluster.folder).open();
    assert!(matches!(as_node.await, Err(OpenError::NotANode)));
    let homeless = Plimsoll::node(cluster.credentials(Some(1))).open();
    assert!(matches!(homeless.await, Err(OpenError::NoFolder)));
    let nowhere = Plimsoll::remote(cluster.credentials(None)).open();
    assert!(matches!(nowhere.await, Err(OpenError::NoNode)));
    let alone = Plimsoll::remote(cluster.credentials(None))
        .node(1, cluster.address(1))
        .deadline(Duration::from_secs(1))
        .open();
    let error = alone.await.unwrap_err().to_string();
    assert!(error.contains("the replicas do not answer"), "{error}");
    Plimsoll::begin([(1, &cluster.folder)]).unwrap();
    let single = Plimsoll::node(cluster.credentials(Some(1)))
        .folder(&cluster.folder)
        .listen(cluster.addresses[0])
        .open()
        .await
        .unwrap();
    let client = Plimsoll::remote(cluster.credentials(None))
        .node(1, cluster.address(1))
        .deadline(Duration::from_secs(2))
        .open()
        .await
        .unwrap();
    client.submit(&put(1)).await.unwrap();
    single.shutdown().await;
    sleep(Duration::from_millis(100)).await;
    let error = client.submit(&put(2)).await.unwrap_err();
    assert!(
        matches!(&error, SubmitError::Refused(_) | SubmitError::Unknown { .. }),
        "{error:?}"
    );
}

/// Gives how often it was evaluated in this process, which no thunk may ask.
#[derive(Serialize, Deserialize)]
struct Counts;

impl Thunk for Counts {
    const NAME: &'static str = "counts";
    const VERSION: u32 = 1;
    type Output = u64;

    fn footprint(&self) -> Footprint {
        Footprint::new()
    }

    fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<u64, Abort> {
        static EVALUATIONS: AtomicU64 = AtomicU64::new(0);
        Ok(EVALUATIONS.fetch_add(1, Ordering::Relaxed))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thunk_is_not_deterministic_and_a_node_finds_out() {
    let cluster = Cluster::new("twice", 1);
    Plimsoll::begin([(1, &cluster.folder)]).unwrap();
    let node = || {
        Plimsoll::node(cluster.credentials(Some(1)))
            .folder(&cluster.folder)
            .listen(cluster.addresses[0])
            .thunk::<Counts>()
    };
    let database = node().open().await.expect("it opens");
    let error = database.submit(&Counts).await.expect_err("it is on probation");
    let is_found = matches!(&error, SubmitError::Aborted { abort: Abort::NotDeterministic { thunk, .. }, .. } if *thunk == ThunkId::of::<Counts>());
    assert!(is_found, "{error:?}");
    database.shutdown().await;
}

/// Declares a key of this length.
#[derive(Serialize, Deserialize)]
struct Touch(usize);

impl Thunk for Touch {
    const NAME: &'static str = "test.touch";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new().write(vec![b'k'; self.0])
    }

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<(), Abort> {
        tx.delete(&vec![b'k'; self.0].into())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_leaves_the_footprint_to_its_node_reports_a_bad_one_as_the_node_does() {
    let cluster = Cluster::new("bad-footprint", 3);
    let mut nodes = Vec::new();
    for node in 1..=3 {
        let node = cluster.node(node, cluster.credentials(Some(node))).thunk::<Touch>();
        nodes.push(node.deadline(PATIENCE).open().await.unwrap());
    }
    let client = Plimsoll::remote(cluster.credentials(None)).node(1, cluster.address(1));
    let client = client.thunk::<Touch>().deadline(PATIENCE).open().await.unwrap();
    // After this call the client knows that there are no groups.
    client.submit(&Touch(1)).await.unwrap();
    let too_long = Touch(plimsoll::limits::KEY_BYTES_MAX + 1);
    let error = client.submit(&too_long).await.unwrap_err();
    assert!(matches!(error, SubmitError::Invalid(_)), "{error}");
    assert_eq!(error, nodes[0].submit(&too_long).await.unwrap_err());
    for node in nodes {
        node.shutdown().await;
    }
}
