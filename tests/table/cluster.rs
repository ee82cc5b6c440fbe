//! A table's definition is deployed to nodes one at a time, while they write.

use std::sync::RwLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::table::catalog::TABLES;
use plimsoll::table::{Definition, IndexedTable};
use serde::{Deserialize, Serialize};

use super::{STRICT, all, until};
use crate::loopback::{Cluster, PATIENCE};

#[derive(Serialize, Deserialize)]
struct Member {
    name: String,
}

const BY_NAME: Table<String, ()> = Table::new("members.by-name");
const PLAIN: Table<u64, Member> = Table::new("members");
const RULE: IndexedTable<u64, Member> =
    PLAIN.indexed(|_, member: &Member, entries| entries.unique(BY_NAME, &member.name, &()));
const INDEXED: IndexedTable<u64, Member> = RULE.declaring(&[BY_NAME.index(1)]);

/// The same thunk in each build of the program, which has only its own definition of the table.
#[derive(Serialize, Deserialize)]
struct Join<const BUILD: u8>(u64);

impl<const BUILD: u8> Thunk for Join<BUILD> {
    const NAME: &'static str = "members.join";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    type Output = ();

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<(), Abort> {
        let name = format!("m{}", self.0);
        match BUILD {
            0 => PLAIN.put(tx, self.0, &Member { name }),
            _ => INDEXED.put(tx, self.0, &Member { name }),
        }
    }
}

/// Evaluation waits in [`Wait`] while this is locked.
static HELD: RwLock<()> = RwLock::new(());
static IS_WAITING: AtomicBool = AtomicBool::new(false);

#[thunk(name = "members.wait", version = 1)]
fn wait(_tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    IS_WAITING.store(true, Ordering::Relaxed);
    drop(HELD.read());
    Ok(())
}

async fn open(cluster: &Cluster, node: u32, build: u8) -> Plimsoll {
    let mut opened = None;
    // The address of a node that has just shut down may not be free yet.
    until("the node opens", async || {
        let builder = cluster.node(node, cluster.credentials(Some(node))).deadline(PATIENCE);
        let (builder, table): (_, Definition) = match build {
            0 => (builder.thunk::<Join<0>>(), PLAIN.into()),
            _ => (builder.thunk::<Join<1>>(), INDEXED.into()),
        };
        opened = builder.thunk::<Wait>().table(table).open().await.ok();
        opened.is_some()
    })
    .await;
    opened.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_comes_and_goes_once_most_nodes_have_the_definition() {
    let cluster = Cluster::new("table-deploys", 3);
    let mut nodes = Vec::new();
    for node in 1..=3 {
        nodes.push(open(&cluster, node, 0).await);
    }
    nodes[0].table_ready("members").await.unwrap();
    let client = Plimsoll::remote(cluster.credentials(None))
        .deadline(PATIENCE)
        .thunk::<Join<0>>();
    let client = (1..=3).fold(client, |client, node| client.node(node, cluster.address(node)));
    let (client, mut count) = (client.open().await.unwrap(), 0);
    for (build, indexes_before, indexes_after) in [(1, 0, 1), (0, 1, 0)] {
        for node in 1..=3 {
            let state = client.row(STRICT, TABLES, "members").await.unwrap().unwrap();
            assert!(
                node == 3 || state.indexes.len() == indexes_before,
                "most nodes lack build {build}"
            );
            nodes.remove(0).shutdown().await;
            nodes.push(open(&cluster, node, build).await);
            let id = client.next_id();
            until("it commits", async || {
                client.submit_as(id, &Join::<0>(count)).await.is_ok()
            })
            .await;
            count += 1;
        }
        let state = nodes[0].table_ready("members").await.unwrap();
        assert_eq!(state.indexes.len(), indexes_after);
        // Each node answers from its own copy.
        for node in &nodes {
            assert_eq!(all(node, PLAIN).await.len(), count as usize);
            assert_eq!(all(node, BY_NAME).await.len(), count as usize * indexes_after);
        }
    }
    client.shutdown().await;
    for node in nodes {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[allow(clippy::await_holding_lock, reason = "only the replicas' own threads wait for it")]
async fn a_node_passes_a_record_of_its_former_definition_that_the_others_evaluate_only_after_its_restart() {
    let cluster = Cluster::new("table-former", 3);
    let (first, second, third) = tokio::join!(open(&cluster, 1, 0), open(&cluster, 2, 0), open(&cluster, 3, 0));
    first.table_ready("members").await.unwrap();
    first.shutdown().await;
    second.submit(&Join::<0>(0)).await.unwrap();
    let (held, waiting, former) = (HELD.write().unwrap(), wait(), Definition::from(PLAIN).thunk());
    let is_held = || until("evaluation waits", async || IS_WAITING.load(Ordering::Relaxed));
    let restart = async {
        is_held().await;
        tokio::time::sleep(Duration::from_millis(300)).await;
        let first = open(&cluster, 1, 1).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        drop(held);
        first
    };
    let entering = async {
        is_held().await;
        second
            .submit_encoded(second.next_id(), former, Default::default())
            .await
    };
    let (waited, entered, first) = tokio::join!(biased; second.submit(&waiting), entering, restart);
    assert!(waited.unwrap().timestamp < entered.unwrap().effective);
    assert_eq!(all(&first, PLAIN).await.len(), 1);
    for node in [first, second, third] {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn strict_pages_by_an_index_are_whole_and_current_beside_a_writer() {
    let cluster = Cluster::new("table-strict-pages", 3);
    let mut nodes = Vec::new();
    for node in 1..=3 {
        nodes.push(open(&cluster, node, 1).await);
    }
    nodes[0].table_ready("members").await.unwrap();
    let client = Plimsoll::remote(cluster.credentials(None)).deadline(PATIENCE);
    let client = (1..=3).fold(client, |client, node| client.node(node, cluster.address(node)));
    let client = client.open().await.unwrap();
    let joined = AtomicU64::new(100);
    let writing = async {
        for id in 100..140 {
            nodes[id as usize % 3].submit(&Join::<1>(id)).await.unwrap();
            joined.store(id + 1, Ordering::SeqCst);
        }
    };
    let reading = async |handle: &Plimsoll| {
        for size in [1, 2, 3, 7, 100].into_iter().cycle() {
            let (least, mut ids, mut after) = (joined.load(Ordering::SeqCst), Vec::new(), None);
            loop {
                let scan = Scan::forward(BY_NAME.all(), size);
                let page = handle.page(STRICT, INDEXED, scan, after.as_ref()).await.unwrap();
                assert!(page.rows.len() == size || page.next.is_none());
                ids.extend(page.rows.iter().map(|(id, _)| *id));
                after = page.next;
                if after.is_none() {
                    break;
                }
            }
            assert_eq!(ids, Vec::from_iter(100..least.max(100 + ids.len() as u64)));
            if least == 140 && size == 100 {
                break;
            }
        }
    };
    tokio::join!(writing, reading(&client), reading(&client), reading(&nodes[2]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_node_frees_its_directory_while_it_waits_to_declare_a_table() {
    let cluster = Cluster::new("table-dropped-node", 3);
    let builder = cluster.node(1, cluster.credentials(Some(1))).table(PLAIN);
    let alone = builder.deadline(Duration::from_secs(3600)).open().await.unwrap();
    // Without a majority, its own calls stay unanswered.
    let ready = tokio::time::timeout(Duration::from_secs(2), alone.table_ready("members")).await;
    assert!(ready.is_err(), "{ready:?}");
    drop(alone);
    let is_free = async || plimsoll_store::disk::FolderDisk::open(cluster.folder.join("node-1")).is_ok();
    until("the directory is free", is_free).await;
}
