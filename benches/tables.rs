//! Tables and the schedule at full size: `cargo bench --bench tables -- [rows] [cold] [index] [jobs]`.
//!
//! - `rows`: bytes and time for a row of ten fields, with and without its annex, and in CBOR.
//! - `cold`: reads of single rows whose blocks are in the page cache, but not in that of the store.
//! - `index`: a unique index is added to a million rows under load, and a replica stops midway.
//! - `jobs`: 100,000 jobs run while each of three replicas crashes, and then single ones when idle.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a benchmark has clocks, and ends at an error"
)]

use std::hint::black_box;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use plimsoll::codec::{decode_value, encode_value};
use plimsoll::prelude::*;
use plimsoll::schedule::JOBS;
use plimsoll::table::catalog::TABLES;
use plimsoll::table::{Definition, IndexedTable};
use plimsoll::time::Hlc;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;

const ROWS: u64 = 1_000_000;
const JOB_COUNT: u64 = 100_000;
const CLIENTS: u64 = 64;
const STRICT: ReadMode = ReadMode::Strict;

#[derive(Serialize, Deserialize)]
struct User {
    id: u64,
    email: String,
    name: String,
    city: String,
    age: u8,
    balance: i64,
    visits: u32,
    is_active: bool,
    score: f64,
    phone: Option<String>,
}

fn user(id: u64) -> User {
    User {
        id,
        email: format!("user{}@example.org", id.wrapping_mul(0x9E37_79B9) % 0xFFFF_FFFB),
        name: "Ann Smith".into(),
        city: "Rome".into(),
        age: 31,
        balance: 120_000,
        visits: 17,
        is_active: true,
        score: 0.5,
        phone: None,
    }
}

const PLAIN: Table<u64, User> = Table::new("users");
const BY_EMAIL: Table<String, ()> = Table::new("users.by-email");
const USERS: IndexedTable<u64, User> = PLAIN
    .indexed(|_, user: &User, entries| entries.unique(BY_EMAIL, &user.email, &()))
    .declaring(&[BY_EMAIL.index(1)]);
/// How often each job has run, and whether it ever ran early.
const RUNS: Table<u64, (u32, bool)> = Table::new("runs");

#[thunk]
fn fill(tx: &mut Evaluation<'_>, first: u64, count: u64) -> Result<(), Abort> {
    (first..first + count).try_for_each(|id| PLAIN.put(tx, id, &user(id)))
}

#[thunk]
fn visit(tx: &mut Evaluation<'_>, id: u64) -> Result<(), Abort> {
    let user = USERS.get(tx, id)?.unwrap();
    USERS.put(
        tx,
        id,
        &User {
            visits: user.visits + 1,
            ..user
        },
    )
}

#[thunk]
fn run(tx: &mut Evaluation<'_>, number: u64, due: Hlc) -> Result<(), Abort> {
    let (count, was_early) = RUNS.get(tx, number)?.unwrap_or_default();
    RUNS.put(tx, number, &(count + 1, was_early || tx.now().hlc < due))
}

#[thunk]
fn plan(tx: &mut Evaluation<'_>, first: u64, count: u64, due: Hlc) -> Result<(), Abort> {
    (first..first + count).try_for_each(|number| tx.schedule(due, &run(number, due)).map(drop))
}

async fn open(folder: &Path, table: impl Into<Definition>) -> Plimsoll {
    let builder = Plimsoll::builder()
        .replicas(3)
        .folder(folder)
        .deadline(Duration::from_secs(60));
    builder
        .thunks::<(Fill, Visit, Run, Plan)>()
        .table(table)
        .open()
        .await
        .unwrap()
}

fn rows() {
    fn nanos<T>(work: impl Fn() -> T) -> u128 {
        let began = Instant::now();
        (0..200_000).for_each(|_| drop(black_box(work())));
        began.elapsed().as_nanos() / 200_000
    }
    let (row, key) = (user(7), PLAIN.key(7));
    let (plain, annexed) = (encode_value(&row).unwrap(), PLAIN.encode_value(&row).unwrap());
    let (write, read) = (nanos(|| encode_value(&row)), nanos(|| decode_value::<User>(&plain)));
    println!(
        "plain: {} bytes, written in {write} ns, read in {read} ns",
        plain.as_bytes().len()
    );
    let (write, read) = (
        nanos(|| PLAIN.encode_value(&row)),
        nanos(|| PLAIN.decode_value(&key, &annexed)),
    );
    println!(
        "with annex: {} bytes, written in {write} ns, read in {read} ns",
        annexed.as_bytes().len()
    );
    // A write reads its value back, as the other two do.
    let from_cbor = |bytes: &[u8]| cbor4ii::serde::from_slice::<User>(bytes).unwrap();
    let to_cbor = || cbor4ii::serde::to_vec(Vec::with_capacity(256), &row).unwrap();
    let cbor = to_cbor();
    let (write, read) = (nanos(|| from_cbor(&to_cbor())), nanos(|| from_cbor(&cbor)));
    println!("CBOR: {} bytes, written in {write} ns, read in {read} ns", cbor.len());
}

/// Commits a second while `work` lasts.
async fn rate_during(database: &Plimsoll, work: impl Future) -> f64 {
    let (commits, mut clients, began) = (Arc::new(AtomicU64::new(0)), JoinSet::new(), Instant::now());
    for client in 0..CLIENTS {
        let (database, commits) = (database.clone(), Arc::clone(&commits));
        clients.spawn(async move {
            for turn in 0_u64.. {
                let id = (turn * CLIENTS + client).wrapping_mul(0x9E37_79B9) % ROWS;
                commits.fetch_add(database.submit(&visit(id)).await.is_ok().into(), Ordering::Relaxed);
            }
        });
    }
    work.await;
    clients.shutdown().await;
    commits.load(Ordering::Relaxed) as f64 / began.elapsed().as_secs_f64()
}

async fn cold() {
    const COUNT: u64 = 200_000;
    let folder = tempfile::tempdir().unwrap();
    let open = || {
        Plimsoll::builder()
            .folder(folder.path())
            .cache(1 << 20)
            .thunk::<Fill>()
            .open()
    };
    let database = open().await.unwrap();
    for first in (0..COUNT).step_by(5_000) {
        database.submit(&fill(first, 5_000)).await.unwrap();
    }
    database.shutdown().await;
    let (database, began) = (open().await.unwrap(), Instant::now());
    for id in (0..COUNT).map(|turn| turn * 0x9E37_79B9 % COUNT) {
        assert_eq!(
            database.row(ReadMode::Snapshot, PLAIN, id).await.unwrap().unwrap().id,
            id
        );
    }
    println!("a cold row is read in {:.1?}", began.elapsed() / COUNT as u32);
    database.shutdown().await;
}

async fn index() {
    let folder = tempfile::tempdir().unwrap();
    let database = open(folder.path(), PLAIN).await;
    for first in (0..ROWS).step_by(5_000) {
        database.submit(&fill(first, 5_000)).await.unwrap();
    }
    let before = rate_during(&database, sleep(Duration::from_secs(10))).await;
    database.shutdown().await;
    let (database, began) = (open(folder.path(), USERS).await, Instant::now());
    let half = async {
        while database
            .row(STRICT, TABLES, "users")
            .await
            .unwrap()
            .unwrap()
            .building
            .is_some_and(|passed| passed < ROWS / 2)
        {
            sleep(Duration::from_millis(100)).await;
        }
    };
    let during = rate_during(&database, half).await;
    println!(
        "{before:.0} commits/s before the build, {during:.0} during its first half: {:.2}",
        during / before
    );
    database.stop_replica(1).await.unwrap();
    let rest = rate_during(&database, async { database.table_ready("users").await.unwrap() }).await;
    println!(
        "{rest:.0} commits/s with a replica stopped; built after {:.0?}",
        began.elapsed()
    );
    let snapshot = database.snapshot(STRICT).await.unwrap().leased().await.unwrap();
    let (mut rows, mut emails) = (snapshot.rows(USERS, Scan::forward(USERS.all(), usize::MAX)), Vec::new());
    while let Some((_, user)) = rows.next().await.unwrap() {
        emails.push(user.email);
    }
    emails.sort_unstable();
    let mut entries = snapshot.rows(BY_EMAIL, Scan::forward(BY_EMAIL.all(), usize::MAX));
    for email in emails.iter().map(Some).chain([None]) {
        assert_eq!(entries.next().await.unwrap().as_ref().map(|(email, ())| email), email);
    }
    println!("the index equals one computed from the {} rows", emails.len());
    database.shutdown().await;
}

async fn jobs() {
    let folder = tempfile::tempdir().unwrap();
    let mut database = open(folder.path(), PLAIN).await;
    let start = database.snapshot(STRICT).await.unwrap().at();
    for first in (0..JOB_COUNT).step_by(1_000) {
        let due = start.plus(Duration::from_millis(3_000 + first / 5));
        database.submit(&plan(first, 1_000, due)).await.unwrap();
    }
    for replica in 1..=3 {
        let until_run = async |number| {
            while database.row(STRICT, RUNS, number).await.unwrap().is_none() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        until_run(u64::from(replica) * 30_000 - 20_000).await;
        database.stop_replica(replica).await.unwrap();
        until_run(u64::from(replica) * 30_000).await;
        for other in 1..=3 {
            database.stop_replica(other).await.unwrap();
        }
        drop(database);
        database = open(folder.path(), PLAIN).await;
    }
    while !database.scan(JOBS.all(), 1).await.unwrap().is_empty() {
        sleep(Duration::from_millis(100)).await;
    }
    let runs = database
        .rows(STRICT, RUNS, Scan::forward(RUNS.all(), usize::MAX))
        .await
        .unwrap();
    assert!(runs.len() as u64 == JOB_COUNT && runs.iter().all(|(_, ran)| *ran == (1, false)));
    println!("each of {JOB_COUNT} jobs ran once, and none early");
    for (number, idle_s) in (JOB_COUNT..).zip([1, 3, 15]) {
        let due = database
            .snapshot(STRICT)
            .await
            .unwrap()
            .at()
            .plus(Duration::from_secs(idle_s));
        database.submit(&plan(number, 1, due)).await.unwrap();
        sleep(Duration::from_secs(idle_s + 1)).await;
        let found = database
            .read(STRICT, Query::keys([RUNS.key(number)]))
            .await
            .unwrap()
            .answer
            .keys
            .remove(0);
        println!(
            "after {idle_s} s idle, a job ran {} ms late",
            found.unwrap().timestamp.hlc.unix_millis() - due.unix_millis()
        );
    }
    database.shutdown().await;
}

#[tokio::main]
async fn main() {
    let chosen: Vec<String> = std::env::args().skip(1).filter(|word| !word.starts_with('-')).collect();
    let is_chosen = |name: &str| chosen.is_empty() || chosen.iter().any(|word| word == name);
    if is_chosen("rows") {
        rows();
    }
    if is_chosen("cold") {
        cold().await;
    }
    if is_chosen("jobs") {
        jobs().await;
    }
    if is_chosen("index") {
        index().await;
    }
}
