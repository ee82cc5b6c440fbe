//! What a database costs that is larger than what is kept in memory:
//! `cargo bench --bench large -- ROWS SECONDS BYTES`. Those that are left out are a million rows,
//! 60 s, and about 100 bytes a row.
//!
//! Three replicas in a folder are loaded with these rows, and 256 tasks transfer between
//! rows that are drawn at random. Then the process is killed, and another one opens the folder, and
//! reads rows that are in no memory but the system's.

#![expect(clippy::disallowed_methods, reason = "a bench measures time")]

mod support;

use std::io::{BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use plimsoll::Plimsoll;
use plimsoll::protocol::ReadMode;
use plimsoll::table::Table;
use plimsoll::thunk::{Evaluation, Put, Thunk};
use plimsoll::transaction::{Abort, Footprint};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use support::{draw, processor_seconds, processor_seconds_by_thread};

const ACCOUNTS: Table<u64, Account> = Table::new("accounts");
const ROWS_AT_ONCE: u64 = 1_000;
const BYTES_BESIDE_OWNER: u64 = 10;
const LOADING: u64 = 16;
const TRANSFERRING: u64 = 256;
const READING: u64 = 2;

/// What is looked at for moments in which nothing commits.
const MOMENT: Duration = Duration::from_millis(100);
const MOMENTS_IN_WINDOW: usize = 100;

/// Set in the process that is killed.
const CHILD: &str = "PLIMSOLL_BENCH_FOLDER";

#[derive(Serialize, Deserialize)]
struct Account {
    balance: i64,
    owner: String,
}

/// Moves one from an account to another.
#[derive(Serialize, Deserialize)]
struct Transfer {
    from: u64,
    to: u64,
}

impl Thunk for Transfer {
    const NAME: &'static str = "bench.transfer";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new()
            .write(ACCOUNTS.key(self.from))
            .write(ACCOUNTS.key(self.to))
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        for (number, change) in [(self.from, -1), (self.to, 1)] {
            let account = ACCOUNTS.get(evaluation, number)?;
            let mut account = account.ok_or_else(|| Abort::Refused("there is no such account".into()))?;
            account.balance += change;
            ACCOUNTS.put(evaluation, number, &account)?;
        }
        Ok(())
    }
}

async fn open(folder: &Path) -> Plimsoll {
    let database = Plimsoll::builder().replicas(3).thunk::<Transfer>().folder(folder);
    database.open().await.expect("a folder of its own")
}

async fn load(database: &Plimsoll, rows: u64, bytes: u64) {
    let began = Instant::now();
    let mut tasks = JoinSet::new();
    for task in 0..LOADING {
        let database = database.clone();
        tasks.spawn(async move {
            for first in (task * ROWS_AT_ONCE..rows).step_by((LOADING * ROWS_AT_ONCE) as usize) {
                let row = |number| {
                    let owner = "x".repeat(bytes.saturating_sub(BYTES_BESIDE_OWNER) as usize);
                    ACCOUNTS.entry(number, &Account { balance: 0, owner })
                };
                let entries = (first..rows.min(first + ROWS_AT_ONCE)).map(row);
                let entries = entries.collect::<Result<_, _>>().expect("it has an encoding");
                database
                    .submit(&Put { entries })
                    .await
                    .expect("three replicas are there");
            }
        });
    }
    tasks.join_all().await;
    let seconds = began.elapsed().as_secs_f64();
    println!("loaded {rows} rows in {seconds:.1} s; {}", held());
}

async fn transfer(
    database: Plimsoll,
    rows: u64,
    task: u64,
    moments: Arc<Vec<AtomicU32>>,
    began: Instant,
) -> Histogram<u32> {
    // A list of all latencies would count as memory of the database.
    let (mut state, mut latencies) = (task, Histogram::new(2).expect("two digits are allowed"));
    loop {
        let (from, to) = (draw(&mut state, rows), draw(&mut state, rows));
        let submitted = Instant::now();
        let moved = database.submit(&Transfer { from, to }).await;
        moved.expect("three replicas are there");
        latencies += submitted.elapsed().as_micros() as u64;
        let moment = (began.elapsed().as_millis() / MOMENT.as_millis()) as usize;
        let Some(moment) = moments.get(moment) else {
            return latencies;
        };
        moment.fetch_add(1, Ordering::Relaxed);
    }
}

async fn measure(database: &Plimsoll, folder: &Path, rows: u64, seconds: u64) {
    let count = seconds as usize * 1_000 / MOMENT.as_millis() as usize;
    let moments: Arc<Vec<AtomicU32>> = Arc::new((0..count).map(|_| AtomicU32::new(0)).collect());
    let (began, mut used, written) = (Instant::now(), processor_seconds(), written_bytes(folder));
    let before = processor_seconds_by_thread();
    let mut tasks = JoinSet::new();
    for task in 0..TRANSFERRING {
        tasks.spawn(transfer(database.clone(), rows, task, Arc::clone(&moments), began));
    }
    let mut total = 0;
    for (number, window) in moments.chunks(MOMENTS_IN_WINDOW).enumerate() {
        let end = MOMENT * (number * MOMENTS_IN_WINDOW + window.len()) as u32;
        tokio::time::sleep_until((began + end).into()).await;
        let committed: Vec<u32> = window.iter().map(|moment| moment.load(Ordering::Relaxed)).collect();
        let sum = committed.iter().sum::<u32>();
        let rate = f64::from(sum) / (MOMENT * window.len() as u32).as_secs_f64();
        let least = f64::from(*committed.iter().min().expect("there is one")) / MOMENT.as_secs_f64();
        let now = processor_seconds();
        let cost = (now - std::mem::replace(&mut used, now)) * 1e6 / f64::from(sum);
        println!(
            "{rate:>7.0} transfers/s, {cost:.1} processor us each, {least:.0}/s in the slowest 100 ms; {}",
            held()
        );
        total += u64::from(sum);
    }
    let latencies: Histogram<u32> = tasks.join_all().await.into_iter().sum();
    let [middle, high] = [0.5, 0.999].map(|part| latencies.value_at_quantile(part) as f64 / 1e3);
    let [bytes, at_device] = [0, 1].map(|kind| (written_bytes(folder)[kind] - written[kind]) / total.max(1));
    println!(
        "p50 {middle:.1} ms, p99.9 {high:.1} ms; {bytes} bytes written a transfer, {at_device} at the device, of all replicas"
    );
    let threads = processor_seconds_by_thread().into_iter().filter_map(|(kind, seconds)| {
        let cost = (seconds - before.get(&kind).unwrap_or(&0.0)) * 1e6 / total.max(1) as f64;
        (cost >= 0.1).then(|| format!("{kind} {cost:.1}"))
    });
    println!(
        "processor us a transfer by threads: {}",
        threads.collect::<Vec<_>>().join(", ")
    );
}

/// Reads rows at random. *Gives* how many a second.
async fn read(database: &Plimsoll, rows: u64) -> f64 {
    let is_over = Arc::new(AtomicBool::new(false));
    let mut tasks = JoinSet::new();
    let began = Instant::now();
    for task in 0..READING {
        let (database, is_over) = (database.clone(), Arc::clone(&is_over));
        tasks.spawn(async move {
            let (mut state, mut reads) = (task, 0_u32);
            while !is_over.load(Ordering::Relaxed) {
                let row = database.row(ReadMode::Snapshot, ACCOUNTS, draw(&mut state, rows)).await;
                assert!(row.expect("three replicas are there").is_some());
                reads += 1;
            }
            reads
        });
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    is_over.store(true, Ordering::Relaxed);
    f64::from(tasks.join_all().await.into_iter().sum::<u32>()) / began.elapsed().as_secs_f64()
}

/// What stands behind this name in a file of the system about this process.
fn of_process(file: &str, name: &str) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/self/{file}")).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    let number = line.and_then(|rest| rest.split_whitespace().next());
    number.and_then(|number| number.parse().ok()).unwrap_or_default()
}

/// What this process has handed to the system to be written, and what all processes have written to
/// the device of `folder`.
fn written_bytes(folder: &Path) -> [u64; 2] {
    const SECTOR_BYTES: u64 = 512;
    let device = std::fs::metadata(folder).map_or(0, |found| found.dev());
    let (major, minor) = (device >> 8 & 0xfff, device & 0xff | device >> 12 & 0xf_ff00);
    let counts = std::fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).unwrap_or_default();
    let sectors = counts.split_whitespace().nth(6).and_then(|count| count.parse().ok());
    [of_process("io", "wchar:"), sectors.unwrap_or(0) * SECTOR_BYTES]
}

fn held() -> String {
    let [now, most] = ["VmRSS:", "VmHWM:"].map(|name| of_process("status", name) >> 10);
    format!("{now} MiB resident, at most {most}")
}

/// The part that ends with a kill.
async fn live(folder: &Path, [rows, seconds, bytes]: [u64; 3]) {
    let database = open(folder).await;
    load(&database, rows, bytes).await;
    if seconds > 0 {
        measure(&database, folder, rows, seconds).await;
    }
    println!("{CHILD}");
    std::future::pending::<()>().await;
}

#[tokio::main(worker_threads = 2)]
async fn main() {
    let mut given = std::env::args().filter_map(|argument| argument.parse().ok());
    let numbers @ [rows, ..] = [1_000_000, 60, 100].map(|default: u64| given.next().unwrap_or(default));
    if let Some(folder) = std::env::var_os(CHILD) {
        return live(Path::new(&folder), numbers).await;
    }
    let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("bench-large-{}", std::process::id()));
    let mut child = Command::new(std::env::current_exe().expect("this program"))
        .args(numbers.map(|number| number.to_string()))
        .env(CHILD, &folder)
        .stdout(Stdio::piped())
        .spawn()
        .expect("a process");
    let lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    for line in lines.map_while(Result::ok).take_while(|line| line != CHILD) {
        println!("{line}");
    }
    child.kill().and_then(|()| child.wait()).expect("it is our own");
    let began = Instant::now();
    let database = open(&folder).await;
    let seconds = began.elapsed().as_secs_f64();
    let replicas = database.replicas().await;
    let again: u64 = replicas.iter().map(|status| status.counters.evaluated).sum();
    println!(
        "opened after a kill in {seconds:.2} s, with {again} evaluations in all replicas; {}",
        held()
    );
    let first = read(&database, rows).await;
    println!(
        "{first:.0} reads/s by {READING} tasks, then {:.0}; {}",
        read(&database, rows).await,
        held()
    );
    database.shutdown().await;
    // What cannot be removed stays below the target folder.
    let _ = std::fs::remove_dir_all(&folder);
}
