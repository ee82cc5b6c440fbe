//! A job queue with leases: `cargo run --example jobs`.
//!
//! A worker takes a job by leasing it, and completes it before the lease ends. If the worker
//! stalls, the job falls due again and another one takes it. All workers want the head of the same
//! queue, and no transaction retries: each reads the queue as it is in its turn.
//!
//! Work may therefore be started twice, but each job is completed exactly once.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::table::{IndexedTable, Number};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

const JOB_COUNT: usize = 40;
const WORKERS: u32 = 4;
/// A worker's first lease on a job lasts this long, and each further lease twice as long as the one
/// before, so that a slow job finishes in the end.
const FIRST_LEASE_MS: u64 = 500;

#[derive(Debug, Serialize, Deserialize)]
struct Job {
    task: String,
    /// When a worker may take it, in Unix milliseconds: at once, or when its lease ends.
    due_ms: u64,
    /// How often it was leased. Only the latest lease can complete it.
    leases: u32,
}

/// The jobs that are not completed, by number.
const JOBS: IndexedTable<i64, Job> = Table::new("jobs").indexed(|number, job: &Job, entries| {
    entries.add(BY_DUE, (job.due_ms, number));
});
/// The queue: the job that is due first comes first.
const BY_DUE: Table<(u64, i64), ()> = Table::new("jobs.by-due");
const LAST_NUMBER: Table<(), Number> = Table::new("jobs.last-number");
/// The workers that completed each job. A second entry would be a bug.
const COMPLETED_BY: Table<i64, Vec<u32>> = Table::new("jobs.completed-by");

/// What a worker gets when it asks for a job.
#[derive(Debug, Serialize, Deserialize)]
enum Next {
    Leased { number: i64, job: Job },
    AllLeased { wait_ms: u64 },
    Empty,
}

/// Why a worker cannot complete a job.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("the lease on job {number} is lost")]
struct LeaseLost {
    number: i64,
}

/// Adds a job, and returns its number.
#[thunk(name = "jobs.push", version = 1)]
fn push(tx: &mut Evaluation<'_>, task: &str) -> Result<i64, Abort> {
    let number = LAST_NUMBER.next(tx, ())?;
    let job = Job {
        task: task.to_owned(),
        due_ms: tx.now().hlc.unix_millis(),
        leases: 0,
    };
    JOBS.put(tx, number, &job)?;
    Ok(number)
}

/// Leases the job that is due first. The time is the transaction's, so workers need no clocks.
#[thunk(name = "jobs.take", version = 1)]
fn take(tx: &mut Evaluation<'_>) -> Result<Next, Abort> {
    let now_ms = tx.now().hlc.unix_millis();
    let Some(((due_ms, number), ())) = BY_DUE.scan(tx, &BY_DUE.all(), 1, Direction::Forward)?.pop() else {
        return Ok(Next::Empty);
    };
    if due_ms > now_ms {
        let wait_ms = due_ms - now_ms;
        return Ok(Next::AllLeased { wait_ms });
    }
    let job = JOBS.get(tx, number)?;
    let mut job = job.ok_or_else(|| Abort::Malformed(format!("job {number} is queued and has no row")))?;
    job.due_ms = now_ms + (FIRST_LEASE_MS << job.leases.min(10));
    job.leases += 1;
    // This also moves its entry in the index.
    JOBS.put(tx, number, &job)?;
    Ok(Next::Leased { number, job })
}

/// Completes a job, unless it has been leased again since.
#[thunk(name = "jobs.complete", version = 1)]
fn complete(tx: &mut Evaluation<'_>, number: i64, lease: u32, worker: u32) -> Result<(), Abort> {
    if JOBS.get(tx, number)?.is_none_or(|job| job.leases != lease) {
        return Err(Abort::because(&LeaseLost { number }));
    }
    JOBS.delete(tx, number)?;
    let mut workers = COMPLETED_BY.get(tx, number)?.unwrap_or_default();
    workers.push(worker);
    COMPLETED_BY.put(tx, number, &workers)
}

/// Works until the queue is empty.
async fn work(queue: Plimsoll, worker: u32) -> Result<(), SubmitError> {
    loop {
        let next = queue.submit(&take()).await?.output;
        match next {
            Next::Leased { number, job } => {
                // The work itself.
                tokio::time::sleep(Duration::from_millis(10)).await;
                match queue.submit(&complete(number, job.leases, worker)).await {
                    Ok(_) => println!("worker {worker}: {} (lease {})", job.task, job.leases),
                    Err(error) if error.reason::<LeaseLost>().is_some() => println!("worker {worker}: {error}"),
                    Err(error) => return Err(error),
                }
            }
            Next::AllLeased { wait_ms } => tokio::time::sleep(Duration::from_millis(wait_ms)).await,
            Next::Empty => return Ok(()),
        }
    }
}

async fn open(directory: &Path) -> Result<Plimsoll, Box<dyn Error>> {
    let builder = Plimsoll::builder().replicas(3).folder(directory);
    let builder = builder.deadline(Duration::from_secs(60));
    Ok(builder.thunks::<(Push, Take, Complete)>().open().await?)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let queue = open(directory.path()).await?;
    let mut pushed = Vec::new();
    for photo in 1..=JOB_COUNT {
        let task = format!("resize photo {photo}");
        pushed.push(queue.submit(&push(task)).await?.output);
    }

    // Worker 0 takes a job and stalls. Its lease survives a restart, like the jobs.
    let Next::Leased { number, job } = queue.submit(&take()).await?.output else {
        return Err("no job is due".into());
    };
    println!("worker 0 abandons job {number}, and the database restarts");
    queue.shutdown().await;
    let queue = open(directory.path()).await?;

    let mut workers = JoinSet::new();
    for worker in 1..=WORKERS {
        workers.spawn(work(queue.clone(), worker));
    }
    while let Some(ended) = workers.join_next().await {
        ended??;
    }

    // Worker 0 wakes up too late.
    let late = queue.submit(&complete(number, job.leases, 0)).await;
    let Some(lost) = late.err().and_then(|error| error.reason::<LeaseLost>()) else {
        return Err("worker 0 was not told that its lease is lost".into());
    };
    println!("worker 0: {lost}");

    let all = Scan::forward(COMPLETED_BY.all(), usize::MAX);
    let completed = queue.rows(ReadMode::Strict, COMPLETED_BY, all).await?;
    let numbers: Vec<i64> = completed.iter().map(|(number, _)| *number).collect();
    assert_eq!(numbers, pushed, "every job is completed");
    assert!(completed.iter().all(|(_, by)| by.len() == 1), "{completed:?}");
    println!("each of {JOB_COUNT} jobs was completed exactly once");
    queue.shutdown().await;
    Ok(())
}
