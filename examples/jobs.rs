//! A job queue with leases: `cargo run --example jobs`.
//!
//! A worker takes a job by leasing it, and completes it before the lease ends. If the worker
//! stalls or gives up, a scheduled transaction puts the job back for another one. All workers want the head of the same
//! queue, and no transaction retries: each reads the queue as it is in its turn.
//!
//! Work may therefore be started twice, but each job is completed exactly once.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::schedule::JobId;
use plimsoll::table::Number;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

const JOB_COUNT: usize = 40;
const WORKERS: u32 = 4;
/// A worker's first lease on a job lasts this long, and each further lease twice as long as the one
/// before, so that a slow job finishes in the end.
const FIRST_LEASE: Duration = Duration::from_millis(500);
/// A job that a worker has given up returns to the queue after this time.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// A job that is not completed.
#[derive(Debug, Serialize, Deserialize, Row)]
#[row(table = "jobs", key = number)]
struct Job {
    number: i64,
    task: String,
    /// How often it was leased. Only the latest lease can complete it.
    leases: u32,
    /// The scheduled transaction that puts it back. Jobs without one are the queue.
    #[row(index)]
    timer: Option<JobId>,
}

const LAST_NUMBER: Table<(), Number> = Table::new("jobs.last-number");
/// The workers that completed each job. A second entry would be a bug.
const COMPLETED_BY: Table<i64, Vec<u32>> = Table::new("jobs.completed-by");

/// What a worker gets when it asks for a job.
#[derive(Debug, Serialize, Deserialize)]
enum Next {
    Leased(Job),
    AllLeased,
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
        number,
        task: task.to_owned(),
        leases: 0,
        timer: None,
    };
    job.save(tx)?;
    Ok(number)
}

/// Leases the first job of the queue. The time is the transaction's, so workers need no clocks.
#[thunk(name = "jobs.take", version = 1)]
fn take(tx: &mut Evaluation<'_>) -> Result<Next, Abort> {
    // `None` sorts first in the index.
    match Job::TABLE
        .scan_by(tx, &Job::BY_TIMER.all(), 1, Direction::Forward)?
        .pop()
    {
        None => Ok(Next::Empty),
        Some((_, job)) if job.timer.is_some() => Ok(Next::AllLeased),
        Some((number, mut job)) => {
            let ends = tx.now().hlc.plus(FIRST_LEASE * (1 << job.leases.min(10)));
            job.timer = Some(tx.schedule(ends, &put_back(number))?);
            job.leases += 1;
            job.save(tx)?;
            Ok(Next::Leased(job))
        }
    }
}

/// Returns a job to the queue. The database runs it when the job's timer is due.
#[thunk(name = "jobs.put-back", version = 1)]
fn put_back(tx: &mut Evaluation<'_>, number: i64) -> Result<(), Abort> {
    match Job::load(tx, number)? {
        Some(job) => Job { timer: None, ..job }.save(tx),
        None => Ok(()),
    }
}

/// Ends a lease: the job is completed, or tried again later. Fails if it has been leased again since.
#[thunk(name = "jobs.finish", version = 1)]
fn finish(tx: &mut Evaluation<'_>, number: i64, lease: u32, worker: u32, is_done: bool) -> Result<(), Abort> {
    let job = Job::load(tx, number)?.filter(|job| job.leases == lease);
    let job = job.ok_or_else(|| Abort::because(&LeaseLost { number }))?;
    if let Some(timer) = job.timer {
        tx.cancel(timer)?;
    }
    if !is_done {
        let timer = Some(tx.schedule(tx.now().hlc.plus(RETRY_AFTER), &put_back(number))?);
        return Job { timer, ..job }.save(tx);
    }
    job.remove(tx)?;
    let mut workers = COMPLETED_BY.get(tx, number)?.unwrap_or_default();
    workers.push(worker);
    COMPLETED_BY.put(tx, number, &workers)
}

/// Works until the queue is empty.
async fn work(queue: Plimsoll, worker: u32) -> Result<(), SubmitError> {
    loop {
        let next = queue.submit(&take()).await?.output;
        match next {
            Next::Leased(Job {
                number, task, leases, ..
            }) => {
                // The work itself. That of every tenth job fails at first.
                tokio::time::sleep(Duration::from_millis(10)).await;
                let is_done = number % 10 != 0 || leases > 1;
                match queue.submit(&finish(number, leases, worker, is_done)).await {
                    Ok(_) if is_done => println!("worker {worker}: {task} (lease {leases})"),
                    Ok(_) => println!("worker {worker}: {task} failed, and will be tried again"),
                    Err(error) if error.reason::<LeaseLost>().is_some() => println!("worker {worker}: {error}"),
                    Err(error) => return Err(error),
                }
            }
            Next::AllLeased => tokio::time::sleep(Duration::from_millis(50)).await,
            Next::Empty => return Ok(()),
        }
    }
}

async fn open(directory: &Path) -> Result<Plimsoll, Box<dyn Error>> {
    let builder = Plimsoll::builder().replicas(3).folder(directory);
    let builder = builder.deadline(Duration::from_secs(60));
    Ok(builder
        .thunks::<(Push, Take, PutBack, Finish)>()
        .table(Job::TABLE)
        .open()
        .await?)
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
    let Next::Leased(Job { number, leases, .. }) = queue.submit(&take()).await?.output else {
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
    let late = queue.submit(&finish(number, leases, 0, true)).await;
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
