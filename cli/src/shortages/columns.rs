//! What is under way during a shortage: opening, commits, cold reads, queries, a flush and a
//! snapshot. They all meet the same one, in a cluster of three nodes of which one has lost its rows.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;
use std::{env, fs};

use futures_util::future::join_all;
use plimsoll::Profile;
use plimsoll::id::{ClusterId, NodeId};
use plimsoll::net::{Authority, Credentials};
use plimsoll::prelude::*;
use plimsoll::runtime::OpenError;
use plimsoll_engine::engine::ReplicaStatus;
use tokio::time::sleep;

use super::rows::Shortage;
use super::{RESTORED, TIME_MAX, ports};

const ROWS: u64 = 120;

/// Each row has a number of edits, and enough text to lie in a block of its own.
const NOTES: Table<u64, (u64, String)> = Table::new("notes");

/// A shortage that may delay work lasts this long. A flush is due after five seconds.
const LASTS: Duration = Duration::from_secs(7);

#[thunk]
fn fill(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    (0..ROWS).try_for_each(|id| NOTES.put(tx, id, &(0, text(id))))
}

#[thunk]
fn edit(tx: &mut Evaluation<'_>, id: u64) -> Result<u64, Abort> {
    let (edits, text) = NOTES.get(tx, id)?.unwrap();
    NOTES.put(tx, id, &(edits + 1, text))?;
    Ok(edits + 1)
}

/// An unwind, an error or a missing row would poison its lock.
#[query]
fn text_of(db: &mut Evaluation<'_>, id: u64) -> Result<String, Abort> {
    static RENDERER: Mutex<()> = Mutex::new(());
    let _held = RENDERER.lock().unwrap();
    Ok(NOTES.get(db, id).unwrap().unwrap().1)
}

fn text(id: u64) -> String {
    format!("{id:08}").repeat(512)
}

/// Each column has a third of the rows, so that none warms those of another.
fn ids(third: u64) -> impl Iterator<Item = u64> {
    (third * ROWS / 3..(third + 1) * ROWS / 3).step_by(8)
}

struct Cluster {
    row: Shortage,
    authority: Authority,
    sockets: [SocketAddr; 3],
}

impl Cluster {
    async fn open(&self, node: u32) -> Plimsoll {
        let issued = self.authority.node(NodeId::new(node), None).unwrap();
        let credentials = Credentials::from_pem(&issued.certificate, &issued.key, self.authority.certificate());
        let socket = |node: u32| self.sockets[node as usize - 1];
        let mut builder = Plimsoll::node(credentials.unwrap())
            .folder(format!("node-{node}"))
            .listen(socket(node))
            .advertise(self.row.address(socket(node)))
            .build_name("shortages")
            .profile(Profile {
                suspect_after: Duration::from_secs(2),
                ..Profile::lan()
            })
            .evaluation_threads(2)
            .deadline(TIME_MAX)
            .table(NOTES)
            .thunks::<(Fill, Edit)>()
            .query::<TextOf>();
        for peer in (1..=3).filter(|peer| *peer != node) {
            builder = builder.peer(peer, self.row.address(socket(peer)));
        }
        builder.open().await.unwrap()
    }
}

async fn open_embedded(folder: &Path) -> Result<Plimsoll, OpenError> {
    let builder = Plimsoll::builder().folder(folder).evaluation_threads(2);
    builder.deadline(TIME_MAX).open().await
}

/// Has the kernel forget the files below `path`.
fn evict(path: &Path) {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().for_each(|entry| evict(&entry.path())),
        Err(_) => {
            drop(fs::File::open(path).map(|file| rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)))
        }
    }
}

/// The status of a node that is still running.
async fn status(node: &Plimsoll) -> ReplicaStatus {
    node.replicas().await.pop().expect("the node has not stopped")
}

async fn until(node: &Plimsoll, holds: impl Fn(&ReplicaStatus) -> bool) {
    while !holds(&status(node).await) {
        sleep(Duration::from_millis(50)).await;
    }
}

async fn commits(node: &Plimsoll, edits: u64) {
    join_all(ids(0).map(async |id| assert_eq!(node.submit(&edit(id)).await.unwrap().output, edits))).await;
}

async fn cold_reads(node: &Plimsoll) {
    let read = async |id| {
        assert_eq!(
            node.row(ReadMode::Strict, NOTES, id).await.unwrap(),
            Some((0, text(id)))
        )
    };
    join_all(ids(1).map(read)).await;
}

/// Snapshot reads begin on the calling thread, and the others on the pool.
async fn queries(node: &Plimsoll) {
    for (id, mode) in ids(2).zip([ReadMode::Snapshot, ReadMode::Strict].into_iter().cycle()) {
        assert_eq!(node.query_at(mode, &text_of(id)).await.unwrap().output, text(id));
    }
}

/// A row that hangs shows which of its cells have ended.
async fn cell(column: &str, work: impl Future<Output = ()>) {
    work.await;
    println!("done: {column}");
}

pub(super) async fn run(row: Shortage) {
    let home = env::current_dir().unwrap();
    let embedded = home.join("embedded");
    let database = open_embedded(&embedded).await.unwrap();
    database
        .submit(&NOTES.putting(0, &(7, text(0))).unwrap())
        .await
        .unwrap();
    database.shutdown().await;

    let cluster = Cluster {
        row,
        authority: Authority::new(ClusterId::new(7), None).unwrap(),
        sockets: [(); 3].map(|()| ports::reserve()),
    };
    Plimsoll::begin((1..=3).map(|node| (node, format!("node-{node}")))).unwrap();
    let members = join_all([1, 2, 3].map(|node| cluster.open(node))).await;
    members[0].submit(&fill()).await.unwrap();
    for member in &members {
        member.row(ReadMode::Strict, NOTES, 0).await.unwrap().unwrap();
    }
    join_all(members.into_iter().map(Plimsoll::shutdown)).await;
    let mut members = join_all([1, 2].map(|node| cluster.open(node))).await;
    let mut flushes = Vec::new();
    for member in &members {
        member.row(ReadMode::Strict, NOTES, ROWS).await.unwrap();
        flushes.push(status(member).await.flushes.count());
    }
    evict(&home);
    // Without its manifest, the node needs a snapshot.
    fs::remove_file("node-3/versions-a").unwrap();
    members.push(cluster.open(3).await);

    let end = row.begin();
    println!("the shortage has begun");
    let opening = async {
        // It may fail, but then it must leave the directory free and whole.
        match open_embedded(&embedded).await {
            Ok(database) => database.shutdown().await,
            Err(error) => {
                let may_fail = [Shortage::Threads, Shortage::FileDescriptors, Shortage::AddressSpace];
                assert!(may_fail.contains(&row), "{error}");
            }
        }
    };
    let flush = async {
        for (member, before) in members.iter().zip(flushes) {
            until(member, |status| status.flushes.count() > before).await;
        }
    };
    let snapshot = until(&members[2], |status| status.counters.snapshots_installed > 0);
    let work = async {
        tokio::join!(
            cell("opening", opening),
            cell("commits", commits(&members[0], 1)),
            cell("cold reads", cold_reads(&members[1])),
            cell("queries", queries(&members[1])),
            cell("flush", flush),
            cell("snapshot", snapshot),
        );
    };
    let restore = move || {
        end();
        println!("{RESTORED}");
    };
    if row.may_delay() {
        tokio::join!(work, async {
            sleep(LASTS).await;
            restore();
        });
    } else {
        work.await;
        restore();
    }

    commits(&members[1], 2).await;
    let last = members[2].submit(&edit(ROWS - 1)).await.unwrap().timestamp;
    for member in &members {
        until(member, |status| {
            status.evaluated >= last.hlc && status.standing.is_sound()
        })
        .await;
        assert_eq!(status(member).await.divergence, None);
        for id in ids(0) {
            let found = member.row(ReadMode::After(last), NOTES, id).await.unwrap();
            assert_eq!(found, Some((2, text(id))));
        }
    }
    let database = open_embedded(&embedded).await.unwrap();
    assert_eq!(
        database.row(ReadMode::Strict, NOTES, 0).await.unwrap(),
        Some((7, text(0)))
    );
    // The program may free nothing until its databases have shut down.
    let end = row.begin();
    join_all(members.into_iter().chain([database]).map(Plimsoll::shutdown)).await;
    end();
    println!("done: shutdown");
}
