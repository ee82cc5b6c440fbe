//! Clients that ask their own node, one transaction after the other, and note when each answer
//! came.
//!
//! Each client has a handle, whose first node is that of its seat and which knows the
//! others. What it sees is not judged: [`load`](crate::load) is for that.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll_workload::random::{Seed, Stream};
use plimsoll_workload::{Work, Workload, WorkloadConfig, WorkloadKind};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::trouble::Trouble;

/// How long a client waits for an answer.
pub(crate) const DEADLINE: Duration = Duration::from_secs(10);

/// How long a client waits after a call that failed.
const FAILED_PAUSE: Duration = Duration::from_millis(50);

/// One call of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Called {
    pub(crate) began: Instant,
    pub(crate) ended: Instant,
    /// Whether it was answered that the transaction is committed.
    pub(crate) is_committed: bool,
}

/// Clients at work. They stop when this is dropped.
pub(crate) struct Callers {
    is_over: Arc<AtomicBool>,
    /// The calls of each client.
    clients: JoinSet<Vec<Called>>,
}

impl Callers {
    /// Starts a client for each handle, which waits for `think` between an answer and the next call.
    pub(crate) fn start(handles: impl Iterator<Item = Plimsoll>, think: Duration) -> Result<Self, Trouble> {
        let mut callers = Self {
            is_over: Arc::default(),
            clients: JoinSet::new(),
        };
        let config = WorkloadConfig {
            kind: WorkloadKind::Transfer,
            ..WorkloadConfig::default()
        };
        for (number, database) in handles.enumerate() {
            let workload =
                plimsoll_workload::build(&config).map_err(|error| Trouble::harness("the workload", error))?;
            let random = Seed(0).stream(&format!("nemesis.callers.{number}"));
            let is_over = Arc::clone(&callers.is_over);
            callers
                .clients
                .spawn(async move { call(&database, workload, random, think, &is_over).await });
        }
        Ok(callers)
    }

    /// Lets every client end its last call. Returns the calls of all.
    ///
    /// # Errors
    ///
    /// A client has panicked.
    pub(crate) async fn end(mut self) -> Result<Vec<Called>, Trouble> {
        self.is_over.store(true, Ordering::Relaxed);
        let mut calls = Vec::new();
        while let Some(ended) = self.clients.join_next().await {
            calls.extend(ended.map_err(|error| Trouble::harness("a client", error))?);
        }
        Ok(calls)
    }
}

/// One client: one transaction after the other.
async fn call(
    database: &Plimsoll,
    mut workload: Box<dyn Workload>,
    mut random: Stream,
    think: Duration,
    is_over: &AtomicBool,
) -> Vec<Called> {
    let mut calls = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        let Work::Transaction { thunk, arguments } = workload.transaction(&mut random).work else {
            unreachable!("a workload's transactions are no reads");
        };
        let began = Instant::now();
        let answer = database.submit_encoded(Plimsoll::new_id(), thunk, arguments).await;
        let (ended, is_committed) = (Instant::now(), answer.is_ok());
        calls.push(Called {
            began,
            ended,
            is_committed,
        });
        let pause = if is_committed { think } else { FAILED_PAUSE };
        // The shortest sleep lasts until the next millisecond.
        if !pause.is_zero() {
            sleep(pause).await;
        }
    }
    calls
}
