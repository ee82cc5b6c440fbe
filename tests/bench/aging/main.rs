//! The program that benches/aging/run measures: `aging DIRECTORY STEP...` ages one embedded replica, and prints
//! what each step costs for a row or a call.
//!
//! - `load:ROWS` grows the table to so many rows, 500 a commit.
//! - `get:N` and `absent:N` read rows that exist and that do not.
//! - `hot:N` overwrites one row, `queue:N` pushes and pops, and `expire:N` writes rows that last two
//!   seconds. `trickle:N` updates one row a second.
//! - `half` deletes every other row, and `rest:SECONDS` waits.
//! - `reopen` restarts the database. `index` does so with one more index, and `clear` then clears
//!   the table and waits for its space.
#![allow(unsafe_code, reason = "it stands in for a system call")]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a bench measures time, and ends at an error"
)]

#[path = "../shared/embedded.rs"]
mod embedded;
#[path = "../shared/setting.rs"]
mod setting;
mod workload;

use std::ffi::c_int;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use plimsoll::prelude::*;
use tokio::task::JoinSet;
use tokio::time::sleep;

use embedded::{REFUSED, bytes_in, commit, mixed, noted, percentiles_ms, processor_us, resident_mib, syscall};
use workload::{Order, add, begin, count, edit, id, open, order, pass, remove, text};

/// How many rows a commit loads or deletes, and how many that expire.
const BATCH: u64 = 500;
const EXPIRING_BATCH: u64 = 20;

static WRITTEN_TO_RUNS: AtomicU64 = AtomicU64::new(0);

#[unsafe(no_mangle)]
unsafe extern "C" fn pwrite64(file: c_int, from: *const u8, bytes: u64, at: u64) -> i64 {
    const PWRITE: i64 = 18;
    if std::fs::read_link(format!("/proc/self/fd/{file}")).is_ok_and(|path| is_run(&path)) {
        WRITTEN_TO_RUNS.fetch_add(bytes, Relaxed);
    }
    unsafe { syscall(PWRITE, file, from, bytes, at) }
}

fn is_run(path: &Path) -> bool {
    path.extension().is_some_and(|end| end == "run")
}

fn stored(folder: &str) -> u64 {
    bytes_in(folder.as_ref(), is_run)
}

fn counts() -> [u64; 5] {
    let [reads, read, written] = ["syscr:", "rchar:", "wchar:"].map(|label| noted("/proc/self/io", label));
    [processor_us(), reads, read, written, WRITTEN_TO_RUNS.load(Relaxed)]
}

/// Makes one call of a step, in a table of so many rows.
async fn call(db: &Plimsoll, step: &str, nth: u64, rows: u64) {
    let batch = |size: u64| nth * size..(nth + 1) * size;
    let any_row = || id(mixed(nth) % rows);
    let exists = async |id| db.row(ReadMode::Strict, Order::TABLE, id).await.unwrap().is_some();
    match step {
        "load" => commit(db, &add(Vec::from_iter(batch(BATCH).map(|row| order(rows + row))))).await,
        "half" => commit(db, &remove(Vec::from_iter(batch(BATCH).map(|row| id(2 * row))))).await,
        "get" => assert!(exists(any_row()).await),
        "absent" => assert!(!exists(id(rows + nth)).await),
        "hot" => commit(db, &count(0)).await,
        "queue" => commit(db, &pass(text(nth))).await,
        "expire" => commit(db, &begin(Vec::from_iter(batch(EXPIRING_BATCH).map(text)))).await,
        "trickle" => {
            commit(db, &edit(any_row())).await;
            sleep(Duration::from_secs(1)).await;
        }
        _ => panic!("there is no step {step}"),
    }
}

/// Lets so many clients make the calls of a step, and returns how long each took.
async fn calls(db: &Plimsoll, step: &'static str, clients: u64, calls: u64, rows: u64) -> Vec<Duration> {
    let next = Arc::new(AtomicU64::new(0));
    let clients = (0..clients).map(|_| {
        let db = db.clone();
        let next = Arc::clone(&next);
        async move {
            let mut times = Vec::new();
            while let Some(nth) = Some(next.fetch_add(1, Relaxed)).filter(|nth| *nth < calls) {
                let asked = Instant::now();
                call(&db, step, nth, rows).await;
                times.push(asked.elapsed());
            }
            times
        }
    });
    JoinSet::from_iter(clients).join_all().await.concat()
}

async fn clear(db: &Plimsoll, folder: &str) {
    let before = stored(folder);
    let deadline = Instant::now() + Duration::from_secs(120);
    db.clear_table("orders").await.unwrap();
    while stored(folder) > before / 20 {
        assert!(
            Instant::now() < deadline,
            "the space of a cleared table does not return"
        );
        sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::main(worker_threads = 2)]
async fn main() {
    let words = Vec::from_iter(std::env::args().skip(1).map(|word| &*word.leak()));
    let [folder, ref steps @ ..] = words[..] else {
        panic!("start this through benches/aging/run")
    };
    let mut db = open(folder, false).await;
    let mut rows = 0;
    for word in steps {
        let (step, number) = word.split_once(':').unwrap_or((word, "0"));
        let number: u64 = number.parse().unwrap();
        let began = Instant::now();
        let before = counts();
        if ["reopen", "index", "clear"].contains(&step) {
            db.shutdown().await;
            db = open(folder, step == "index").await;
        }
        match step {
            "clear" => clear(&db, folder).await,
            "rest" => sleep(Duration::from_secs(number)).await,
            _ => {}
        }
        let (done, times) = match step {
            "reopen" | "index" | "clear" | "rest" => (rows, vec![began.elapsed()]),
            "load" => (number - rows, calls(&db, step, 2, (number - rows) / BATCH, rows).await),
            "half" => (rows / 2, calls(&db, step, 2, rows / 2 / BATCH, rows).await),
            "expire" => (number, calls(&db, step, 16, number / EXPIRING_BATCH, rows).await),
            "hot" => (number, calls(&db, step, 512, number, rows).await),
            "queue" => (number, calls(&db, step, 256, number, rows).await),
            "trickle" => (number, calls(&db, step, 1, number, rows).await),
            _ => (number, calls(&db, step, 16, number, rows).await),
        };
        if step == "load" {
            rows = number;
        }
        let rate = done as f64 / began.elapsed().as_secs_f64();
        let after = counts();
        let [cpu, reads, read, written, runs] = std::array::from_fn(|at| (after[at] - before[at]) as f64 / done as f64);
        let [p50, p99, max] = percentiles_ms(times);
        let [_, rss] = resident_mib();
        println!(
            "{word:15} rate={rate:.0} ms={p50:.1}/{p99:.0}/{max:.0} cpu_us={cpu:.1} reads={reads:.2} read={read:.0} written={written:.0} runs={runs:.0} rss_mib={rss} disk_kib={} refused={}",
            stored(folder) >> 10,
            REFUSED.swap(0, Relaxed)
        );
    }
    db.shutdown().await;
}
