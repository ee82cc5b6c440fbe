//! What a backup and a restore take, and what a backup costs those who write at the same time:
//! `cargo bench -p plimsoll-backup -- MIB REPLICAS RATE FOLDER`, 1,024 MiB, 3 replicas and 10,000
//! writes a second unless they are given. The backups go into the folder, which may lie on another
//! disk.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a benchmark reads the clock, and ends with what fails"
)]

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use plimsoll::Plimsoll;
use plimsoll::key::{Key, Value};
use plimsoll::thunk::Put;
use plimsoll_backup::Archive;
use tokio::task::JoinSet;
use tokio::time::interval;

const VALUE_BYTES: usize = 1_000;
const ROWS_AT_ONCE: u64 = 250;
const LOADING: u64 = 16;

/// How long writes are measured without a backup.
const ALONE: Duration = Duration::from_secs(10);

fn entry(number: u64) -> (Key, Value) {
    let mut value = vec![number as u8; VALUE_BYTES];
    value[..8].copy_from_slice(&number.to_le_bytes());
    (Key::new(format!("row/{number:012}")), Value::new(value))
}

async fn open(folder: &Path, replicas: u32) -> Plimsoll {
    let database = Plimsoll::builder().replicas(replicas).folder(folder).open();
    database.await.unwrap()
}

async fn load(database: &Plimsoll, rows: u64) {
    let mut tasks = JoinSet::new();
    for task in 0..LOADING {
        let database = database.clone();
        tasks.spawn(async move {
            for first in (task * ROWS_AT_ONCE..rows).step_by((LOADING * ROWS_AT_ONCE) as usize) {
                let entries = (first..rows.min(first + ROWS_AT_ONCE)).map(entry).collect();
                database.submit(&Put { entries }).await.unwrap();
            }
        });
    }
    tasks.join_all().await;
}

/// Writes rows at a rate, which does not wait for answers, until `end`. Returns how long each took.
async fn write(database: &Plimsoll, rows: u64, rate: u64, end: impl Future<Output = ()>) -> Vec<Duration> {
    let mut end = std::pin::pin!(end);
    let (mut writes, mut ticks, mut number) = (JoinSet::new(), interval(Duration::from_millis(1)), 0_u64);
    let mut latencies = Vec::new();
    loop {
        tokio::select! {
            biased;
            () = &mut end => break,
            Some(latency) = writes.join_next() => latencies.push(latency.unwrap()),
            _ = ticks.tick() => {
                for _ in 0..rate / 1_000 {
                    number += 1;
                    let key = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) % rows;
                    let (database, entries) = (database.clone(), vec![entry(key)]);
                    writes.spawn(async move {
                        let submitted = Instant::now();
                        database.submit(&Put { entries }).await.unwrap();
                        submitted.elapsed()
                    });
                }
            }
        }
    }
    latencies.extend(writes.join_all().await);
    latencies.sort_unstable();
    latencies
}

fn shown(latencies: &[Duration]) -> String {
    let at = |part: f64| latencies[(latencies.len() as f64 * part) as usize].as_secs_f64() * 1e3;
    format!(
        "{} writes, p50 {:.1} ms, p99 {:.1} ms",
        latencies.len(),
        at(0.5),
        at(0.99)
    )
}

#[tokio::main]
async fn main() {
    let mut numbers = std::env::args()
        .skip(1)
        .filter_map(|argument| argument.parse::<u64>().ok());
    let (mib, replicas, rate) = (
        numbers.next().unwrap_or(1_024),
        numbers.next().unwrap_or(3),
        numbers.next().unwrap_or(10_000),
    );
    let rows = (mib << 20) / VALUE_BYTES as u64;
    let folder = tempfile::tempdir_in(std::env::var("CARGO_TARGET_TMPDIR").unwrap_or_else(|_| ".".into())).unwrap();
    let database = open(&folder.path().join("data"), replicas as u32).await;
    let took = |what: &str, began: Instant| {
        let seconds = began.elapsed().as_secs_f64();
        println!("{what}: {seconds:.1} s, {:.0} MiB/s", mib as f64 / seconds);
    };

    let began = Instant::now();
    load(&database, rows).await;
    took("load", began);
    let place = std::env::args().skip(1).find(|argument| argument.starts_with('/'));
    let place = place.map_or_else(|| folder.path().to_owned(), PathBuf::from);
    let archive = |name: &str| Archive::open(place.join(name).to_str().unwrap()).unwrap();
    let began = Instant::now();
    archive("rest").backup(&database).await.unwrap();
    took("backup at rest", began);
    let began = Instant::now();
    archive("rest").backup(&database).await.unwrap();
    took("incremental backup of nothing", began);
    std::fs::remove_dir_all(place.join("rest")).unwrap();

    let alone = write(&database, rows, rate, tokio::time::sleep(ALONE)).await;
    println!("without a backup: {}", shown(&alone));
    let began = Instant::now();
    let archive = archive("busy");
    let backup = async {
        archive.backup(&database).await.unwrap();
        took("backup beside these writes", began);
    };
    let beside = write(&database, rows, rate, backup).await;
    println!("beside a backup: {}", shown(&beside));
    database.shutdown().await;
    std::fs::remove_dir_all(folder.path().join("data")).unwrap();

    let database = open(&folder.path().join("again"), replicas as u32).await;
    let began = Instant::now();
    archive.restore(&database, None).await.unwrap();
    took("restore", began);
    std::fs::remove_dir_all(place.join("busy")).unwrap();
    database.shutdown().await;
}
