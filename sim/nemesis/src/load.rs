//! The clients of one workload: what they ask for goes through the library, and what they see into
//! a record.
//!
//! Each client prefers the node of one seat. It opens a new handle from time to time, so that it
//! comes back to that node after the library has gone on to another one.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::query::ReadMode;
use plimsoll::runtime::SubmitError;
use plimsoll::time::Timestamp;
use plimsoll_core::transaction::{Abort, Outcome, Settlement};
use plimsoll_workload::history::{History, MicroOperation, function};
use plimsoll_workload::random::{Seed, Stream};
use plimsoll_workload::record::{Caller, End, Record};
use plimsoll_workload::{Call, Work, Workload, WorkloadConfig};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::trouble::Trouble;

/// How long a client waits for an answer.
const DEADLINE: Duration = Duration::from_secs(5);

/// How long a client keeps a handle.
const HANDLE_LIFE: Duration = Duration::from_secs(10);

/// The longest time between an answer and the next call of a client: a cluster at its limit would
/// hide what faults do.
const THINK_MAX: Duration = Duration::from_millis(20);

/// How long a client waits after a call that was refused, or whose end is unknown.
const REFUSED_PAUSE: Duration = Duration::from_millis(50);

/// The shares of the calls that are reads outside transactions.
const STRICT_READS: f64 = 0.10;
const SNAPSHOT_READS: f64 = 0.05;
const AFTER_READS: f64 = 0.05;

/// How often a transaction whose end is unknown is submitted again under its id, at most, and the
/// share of those that are.
const ATTEMPTS_MAX: u32 = 4;
const RETRIED: f64 = 0.7;

/// How long a node may need for one read at the end.
const FINAL_PATIENCE: Duration = Duration::from_secs(60);

/// Clients at work on a cluster.
pub(crate) struct Load {
    shared: Arc<Shared>,
    clients: JoinSet<Result<(), Trouble>>,
}

/// What the clients of a workload have in common.
struct Shared {
    cluster: Arc<Cluster>,
    workload: Mutex<Box<dyn Workload>>,
    record: Record,
    /// The next process of the history that no client has been.
    next_process: AtomicU64,
    is_over: AtomicBool,
    /// How many transactions were answered with their output.
    committed: AtomicU64,
    /// The first answer that no correct database gives.
    wrong: Mutex<Option<String>>,
}

struct Client {
    shared: Arc<Shared>,
    seat: usize,
    process: u64,
    random: Stream,
    /// The latest place that it has seen.
    seen: Option<Timestamp>,
}

impl Load {
    /// Starts so many clients, which take the seats in turn. `start` is the time 0 of the history.
    ///
    /// # Errors
    ///
    /// The workload cannot be drawn as it is described.
    pub(crate) fn start(
        cluster: &Arc<Cluster>,
        config: &WorkloadConfig,
        clients: usize,
        seed: Seed,
        start: Instant,
    ) -> Result<Self, Trouble> {
        let workload = plimsoll_workload::build(config).map_err(|error| Trouble::harness("the workload", error))?;
        let shared = Arc::new(Shared {
            cluster: Arc::clone(cluster),
            workload: Mutex::new(workload),
            record: Record::new(move || start.elapsed().as_micros() as u64),
            next_process: AtomicU64::new(0),
            is_over: AtomicBool::new(false),
            committed: AtomicU64::new(0),
            wrong: Mutex::default(),
        });
        let mut load = Self {
            shared,
            clients: JoinSet::new(),
        };
        for number in 0..clients {
            let client = Client {
                process: load.shared.new_process(),
                shared: Arc::clone(&load.shared),
                seat: number % cluster.seats(),
                random: seed.stream(&format!("nemesis.{:?}.{number}", config.kind)),
                seen: None,
            };
            load.clients.spawn(client.run());
        }
        Ok(load)
    }

    /// How many transactions have committed.
    pub(crate) fn committed(&self) -> u64 {
        self.shared.committed.load(Ordering::Relaxed)
    }

    /// Waits until another transaction has committed, but no longer than this.
    pub(crate) async fn goes_on(&self, patience: Duration) {
        let (until, before) = (Instant::now() + patience, self.committed());
        while self.committed() == before && Instant::now() < until {
            sleep(REFUSED_PAUSE).await;
        }
    }

    /// Lets every client end its last call.
    ///
    /// # Errors
    ///
    /// A client could not go on, or got an answer that no correct database gives.
    pub(crate) async fn end(&mut self) -> Result<(), Trouble> {
        self.shared.is_over.store(true, Ordering::Relaxed);
        while let Some(ended) = self.clients.join_next().await {
            ended.map_err(|error| Trouble::harness("a client", error))??;
        }
        let wrong = self.shared.wrong.lock().unwrap_or_else(PoisonError::into_inner).take();
        wrong.map_or(Ok(()), |wrong| Err(Trouble::Violation(wrong)))
    }

    /// Reads everything that was ever written, from the node of one seat alone.
    ///
    /// # Errors
    ///
    /// It does not answer.
    pub(crate) async fn read_all(&self, seat: usize) -> Result<(), Trouble> {
        let cluster = &self.shared.cluster;
        let resident = cluster.resident(seat);
        // The library would go on to another node.
        cluster.links().admit_clients(Some(resident.host));
        let database = cluster.handle("client", seat, FINAL_PATIENCE).await?;
        let calls = self.shared.workload().final_reads();
        let mut reader = Client {
            process: self.shared.new_process(),
            shared: Arc::clone(&self.shared),
            seat,
            random: Seed(0).stream("unused"),
            seen: None,
        };
        for call in calls {
            let read = reader
                .read(&database, call, function::STRICT_READ, ReadMode::Strict)
                .await;
            read.map_err(|why| Trouble::Violation(format!("n{} does not answer in the end: {why}", resident.node)))?;
        }
        cluster.links().admit_clients(None);
        Ok(())
    }

    /// What was seen until now.
    pub(crate) fn history(&self) -> History {
        self.shared.record.history()
    }
}

impl Shared {
    fn new_process(&self) -> u64 {
        self.next_process.fetch_add(1, Ordering::Relaxed)
    }

    fn workload(&self) -> std::sync::MutexGuard<'_, Box<dyn Workload>> {
        // A panic while it draws ends the run.
        self.workload.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wrong_answer(&self, call: &Call, what: impl std::fmt::Display) {
        let mut wrong = self.wrong.lock().unwrap_or_else(PoisonError::into_inner);
        wrong.get_or_insert_with(|| format!("a {} was answered by what is no answer to it: {what}", call.function));
    }
}

impl Client {
    async fn run(mut self) -> Result<(), Trouble> {
        while !self.is_over() {
            let database = self.shared.cluster.handle("client", self.seat, DEADLINE).await?;
            let opened = Instant::now();
            while !self.is_over() && opened.elapsed() < HANDLE_LIFE {
                let is_answered = self.call(&database).await;
                sleep(match is_answered {
                    true => THINK_MAX.mul_f64(self.random.unit()),
                    false => REFUSED_PAUSE,
                })
                .await;
            }
        }
        Ok(())
    }

    fn is_over(&self) -> bool {
        self.shared.is_over.load(Ordering::Relaxed)
    }

    /// Makes one call. Returns whether it was answered.
    async fn call(&mut self, database: &Plimsoll) -> bool {
        let share = self.random.unit();
        let (function, mode) = match self.seen {
            _ if share < STRICT_READS => (function::STRICT_READ, ReadMode::Strict),
            _ if share < STRICT_READS + SNAPSHOT_READS => (function::SNAPSHOT_READ, ReadMode::Snapshot),
            Some(seen) if share < STRICT_READS + SNAPSHOT_READS + AFTER_READS => {
                (function::AFTER_READ, ReadMode::After(seen))
            }
            _ => return self.transact(database).await,
        };
        let call = self.shared.workload().read(&mut self.random);
        self.read(database, call, function, mode).await.is_ok()
    }

    /// # Errors
    ///
    /// Why nothing was read.
    async fn read(
        &mut self,
        database: &Plimsoll,
        call: Call,
        function: &'static str,
        mode: ReadMode,
    ) -> Result<(), String> {
        let caller = Caller {
            process: self.process,
            function,
            id: None,
        };
        self.shared.record.invoked(&caller, &call.steps);
        let failed = match database.read(mode, call.query()).await {
            Ok(rows) => match call.steps_of_answer(&rows.answer) {
                Ok(steps) => {
                    self.saw(&caller, steps, Timestamp::last_at(rows.at));
                    return Ok(());
                }
                Err(error) => {
                    self.shared.wrong_answer(&call, &error);
                    error.to_string()
                }
            },
            Err(error) => error.to_string(),
        };
        self.shared
            .record
            .ended(&caller, call.steps, End::Failed(failed.clone()));
        Err(failed)
    }

    /// Submits a transaction, and mostly again under its id while its end is unknown.
    async fn transact(&mut self, database: &Plimsoll) -> bool {
        let call = self.shared.workload().transaction(&mut self.random);
        let Work::Transaction { thunk, arguments } = &call.work else {
            unreachable!("a workload's transactions are no reads");
        };
        let id = Plimsoll::new_id();
        for _ in 0..ATTEMPTS_MAX {
            let caller = Caller {
                process: self.process,
                function: call.function,
                id: Some(id),
            };
            self.shared.record.invoked(&caller, &call.steps);
            let answer = database.submit_encoded(id, thunk.clone(), arguments.clone()).await;
            let end = match self.judged(&call, answer) {
                Ok((steps, timestamp)) => {
                    self.saw(&caller, steps, timestamp);
                    self.shared.committed.fetch_add(1, Ordering::Relaxed);
                    return true;
                }
                Err(end) => end,
            };
            let is_unknown = matches!(end, End::Unknown(_));
            self.shared.record.ended(&caller, call.steps.clone(), end);
            if !is_unknown {
                return false;
            }
            // The process may be at work for ever: this client goes on as another one.
            self.process = self.shared.new_process();
            self.seen = None;
            if self.is_over() || !self.random.chance(RETRIED) {
                return false;
            }
            sleep(REFUSED_PAUSE).await;
        }
        false
    }

    /// The steps of a transaction that took effect with what they read, and where.
    ///
    /// # Errors
    ///
    /// It did not take effect, or that is unknown.
    fn judged(
        &self,
        call: &Call,
        answer: Result<Settlement, SubmitError>,
    ) -> Result<(Vec<MicroOperation>, Timestamp), End> {
        let settlement = answer.map_err(|error| match error.may_have_happened() {
            true => End::Unknown(error.to_string()),
            false => End::Failed(error.to_string()),
        })?;
        match &settlement.outcome {
            Outcome::Committed(output) => match call.steps_of_output(output) {
                Ok(steps) => Ok((steps, settlement.effective)),
                Err(error) => {
                    self.shared.wrong_answer(call, &error);
                    Err(End::Unknown(error.to_string()))
                }
            },
            Outcome::Aborted(abort @ Abort::Refused(_)) => Err(End::Failed(abort.to_string())),
            // The library may have submitted it to two nodes, and only one of them says this.
            Outcome::Aborted(abort @ (Abort::Expired { .. } | Abort::FromFuture { .. })) => {
                Err(End::Unknown(abort.to_string()))
            }
            Outcome::Aborted(abort) => {
                self.shared.wrong_answer(call, abort);
                Err(End::Failed(abort.to_string()))
            }
        }
    }

    fn saw(&mut self, caller: &Caller, steps: Vec<MicroOperation>, at: Timestamp) {
        self.seen = self.seen.max(Some(at));
        self.shared.record.ended(caller, steps, End::Ok(at));
    }
}
