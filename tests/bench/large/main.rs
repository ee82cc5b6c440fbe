//! The program that benches/large/run measures: `large ours|sqlite DIRECTORY ROWS STEP...` opens the database,
//! and prints a line for each step. A row has about 930 bytes that do not compress, and one index.
//!
//! - `load`: all rows in the order of their keys, 500 a commit. `purge` deletes nine in ten, and
//!   `rest:SECONDS` waits.
//! - `CALL:CLIENTS[:SECONDS]`: see [`Call`]. Each client waits for its answer.
//! - `cloud` and `local` choose the disk for the following steps, `skewed` and `uniform` the keys.
#![allow(unsafe_code, reason = "it calls SQLite, and stands in for system calls")]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a bench measures time, and ends at an error"
)]

#[path = "../shared/sqlite.rs"]
mod binding;
mod disk;
#[path = "../shared/embedded.rs"]
mod embedded;
mod ours;
#[path = "../shared/setting.rs"]
mod setting;
mod sqlite;
mod workload;

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use disk::{COLD, IS_CLOUD, WRITTEN};
use embedded::{REFUSED, bytes_in, noted, percentiles_ms, processor_us, resident_mib};
use ours::ours;
use sqlite::{Sqlite, sqlite};
use workload::{BATCH, Call, IS_SKEWED, ROWS, Step};

static DISK_PEAK: AtomicU64 = AtomicU64::new(0);
fn counts() -> (Instant, [u64; 4]) {
    (
        Instant::now(),
        [
            processor_us(),
            COLD.load(Relaxed),
            noted("/proc/self/io", "read_bytes:"),
            WRITTEN.load(Relaxed),
        ],
    )
}
fn show(name: &str, folder: &str, (began, before): (Instant, [u64; 4]), times: Vec<Duration>, rows_a_call: u64) {
    let ((now, after), done) = (counts(), (times.len() as u64 * rows_a_call) as f64);
    let [cpu, cold, read, written] = std::array::from_fn(|at| (after[at] - before[at]) as f64 / done);
    let [p50, p99, max] = percentiles_ms(times);
    let [rss, rss_peak] = resident_mib();
    let disk = bytes_in(folder.as_ref(), |_| true);
    println!(
        "{name:31} rate={:.0} ms={p50:.2}/{p99:.1}/{max:.0} cpu_us={cpu:.1} cold={cold:.2} read={read:.0} written={written:.0} rss_mib={rss}/{rss_peak} disk_mib={}/{} refused={}",
        done / (now - began).as_secs_f64(),
        disk >> 20,
        DISK_PEAK.swap(0, Relaxed).max(disk) >> 20,
        REFUSED.swap(0, Relaxed)
    );
}

#[tokio::main]
async fn main() {
    let words = Vec::from_iter(std::env::args().skip(1).map(|word| &*word.leak()));
    let [side, folder, rows, ref steps @ ..] = words[..] else {
        panic!("start this through benches/large/run")
    };
    ROWS.store(rows.parse::<u64>().unwrap().next_multiple_of(2000), Relaxed);
    std::thread::spawn(move || {
        loop {
            DISK_PEAK.fetch_max(bytes_in(folder.as_ref(), |_| true), Relaxed);
            std::thread::sleep(Duration::from_millis(500))
        }
    });
    let (before, mut db, mut _kept_open) = (counts(), None, None);
    if side == "ours" {
        db = Some(ours::open(folder).await);
    } else {
        std::fs::create_dir_all(folder).unwrap();
        _kept_open = Some(Sqlite::open(folder));
    }
    show(&format!("{side} open"), folder, before, vec![before.0.elapsed()], 1);
    for word in steps {
        let (parts, before) = (Vec::from_iter(word.split(':')), counts());
        let seconds = |at: usize| Duration::from_secs_f64(parts.get(at).map_or(1.0, |text| text.parse().unwrap()));
        let step = match parts[0] {
            "cloud" | "local" => {
                IS_CLOUD.store(*word == "cloud", Relaxed);
                continue;
            }
            "skewed" | "uniform" => {
                IS_SKEWED.store(*word == "skewed", Relaxed);
                continue;
            }
            "rest" => {
                tokio::time::sleep(seconds(1)).await;
                show(&format!("{side} rest"), folder, before, vec![seconds(1)], 1);
                continue;
            }
            "load" => Step::Load,
            "purge" => Step::Purge,
            name => {
                let calls = [
                    Call::Get,
                    Call::Index,
                    Call::Scan,
                    Call::Back,
                    Call::Update,
                    Call::Declared,
                    Call::Hot,
                    Call::Beside,
                ];
                Step::Calls(
                    calls
                        .into_iter()
                        .find(|call| format!("{call:?}").to_lowercase() == name)
                        .expect(name),
                    parts[1].parse().unwrap(),
                    seconds(2),
                )
            }
        };
        let times = match &db {
            Some(db) => ours(db, step).await,
            None => sqlite(folder, step),
        };
        let name = format!(
            "{side} {}.{}{}",
            if IS_CLOUD.load(Relaxed) { "cloud" } else { "local" },
            if IS_SKEWED.load(Relaxed) { "skewed_" } else { "" },
            parts[..parts.len().min(2)].join("_")
        );
        show(
            &name,
            folder,
            before,
            times,
            if let Step::Calls(..) = step { 1 } else { BATCH },
        );
    }
    if let Some(db) = db {
        db.shutdown().await
    }
}
