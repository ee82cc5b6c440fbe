//! The clients, and what they measure.
//!
//! A client has one call open at a time. In a closed loop it makes the next call when it has its
//! answer. In an open loop calls arrive by a Poisson process. Any free client takes the oldest one,
//! and latency counts from the arrival.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use hdrhistogram::Histogram;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use plimsoll::id::TransactionId;
use plimsoll::query::ReadMode;
use plimsoll::runtime::SubmitError;
use plimsoll::time::Timestamp;
use plimsoll_core::transaction::{Abort, Outcome, Settlement};
use plimsoll_workload::history::MicroOperation;
use plimsoll_workload::random::{Seed, Stream};
use plimsoll_workload::record::{Caller, End, Record};
use plimsoll_workload::{Call, Work, Workload};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until};

use super::Plan;
use super::cpu::processor_time;
use super::target::Target;
use crate::command::Failure;
use crate::signals::Interrupt;

/// How long a client of a closed loop waits after a call that was refused.
const REFUSED_PAUSE: Duration = Duration::from_millis(5);

/// How many tallies there are. Each is shared by several clients.
const TALLIES: usize = 16;

/// How often the progress is updated.
const PROGRESS_EVERY: Duration = Duration::from_millis(200);

/// How the calls ended.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ends {
    pub(crate) committed: u64,
    /// By reason.
    pub(crate) aborted: BTreeMap<String, u64>,
    /// Calls that certainly did nothing.
    pub(crate) refused: Refusals,
    pub(crate) unknown: u64,
    /// Arrivals of an open loop that no client took before the end.
    pub(crate) unsent: u64,
    /// Answers that no correct database gives, and the first of them.
    pub(crate) wrong_answers: u64,
    pub(crate) wrong_first: Option<String>,
    /// The latencies of committed transactions, in microseconds.
    pub(crate) latencies: Latencies,
    /// Reads outside of transactions that were answered, and those that failed.
    pub(crate) read: u64,
    pub(crate) unread: u64,
    /// The latencies of the former, in microseconds.
    pub(crate) read_latencies: Latencies,
}

/// Refusals by reason. There are few reasons: under overload nearly every call is refused, and all
/// for the same one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Refusals(Vec<(SubmitError, u64)>);

/// Latencies in microseconds, to three digits.
#[derive(Clone, Debug)]
pub(crate) struct Latencies(Histogram<u64>);

/// A load on a database.
pub(super) struct Load<'a> {
    pub(super) plan: &'a Plan,
    pub(super) target: &'a Target,
    pub(super) record: Option<Arc<Record>>,
}

/// The measurements of a load.
pub(super) struct Done {
    pub(super) measured: Ends,
    pub(super) measured_for: Duration,
    pub(super) cpu: Duration,
    pub(super) whole: Ends,
}

/// What all clients share.
struct Shared {
    workload: Mutex<Box<dyn Workload>>,
    /// Which part of the calls are reads, and what they see.
    reads: (f64, ReadMode),
    record: Option<Arc<Record>>,
    /// The measured time: from here until here, or until it was interrupted.
    from: Instant,
    until: Instant,
    interrupted: OnceLock<Instant>,
    /// When an open loop gives up the calls that still wait.
    patience: Instant,
    /// The next process number that is not used in the history.
    processes: AtomicU64,
    /// Transactions committed until now, for the progress.
    committed: AtomicU64,
    /// What the clients have measured. Several clients share a tally, because a histogram for each
    /// of many clients would take gigabytes.
    tallies: Vec<Mutex<Tally>>,
}

/// The measurements of some clients.
#[derive(Default)]
struct Tally {
    measured: Ends,
    whole: Ends,
}

struct Client {
    shared: Arc<Shared>,
    target: Target,
    process: u64,
    random: Stream,
    /// The random bytes of the ids. They do not depend on the seed: otherwise a second run on the
    /// same data would repeat the ids of the first.
    ids: Stream,
    /// The number of its tally.
    tally: usize,
}

/// When calls are made.
#[derive(Clone)]
enum Arrivals {
    /// Whenever a client is free.
    Closed,
    /// At these times.
    Open(Arc<Queue>),
}

/// The arrivals that no client has taken.
struct Queue {
    waiting: Mutex<VecDeque<Instant>>,
    /// One permit for each waiting arrival. It is closed after the last one.
    permits: Semaphore,
}

impl Load<'_> {
    /// Runs all clients to the end.
    pub(super) async fn run(self, workload: Box<dyn Workload>, interrupt: &mut Interrupt) -> Result<Done, Failure> {
        let plan = self.plan;
        let from = Instant::now() + plan.warm_up;
        let until = from + plan.measured;
        let shared = Arc::new(Shared {
            workload: Mutex::new(workload),
            reads: (plan.reads, plan.mode),
            record: self.record,
            from,
            until,
            interrupted: OnceLock::new(),
            patience: until + plan.deadline,
            processes: AtomicU64::new(u64::from(plan.clients)),
            committed: AtomicU64::new(0),
            tallies: (0..TALLIES).map(|_| Mutex::default()).collect(),
        });
        let seed = Seed(plan.seed);
        let arrivals = match plan.rate {
            None => Arrivals::Closed,
            Some(rate) => arrivals(rate, until, seed.stream("arrivals"))?,
        };
        let entropy = Seed(uuid::Uuid::new_v4().as_u64_pair().0);
        let clients: Vec<_> = (0..u64::from(plan.clients))
            .map(|number| {
                let client = Client {
                    shared: Arc::clone(&shared),
                    target: self.target.handle(),
                    process: number,
                    random: seed.stream(&format!("client.{number}")),
                    ids: entropy.stream(&format!("ids.{number}")),
                    tally: number as usize % TALLIES,
                };
                tokio::spawn(client.run(arrivals.clone()))
            })
            .collect();
        let cpu = watch(&shared, interrupt).await;
        let (mut measured, mut whole) = (Ends::default(), Ends::default());
        for client in clients {
            let ended = client.await;
            ended.map_err(|error| Failure::Failed(format!("a client has panicked: {error}")))?;
        }
        for tally in &shared.tallies {
            let tally = std::mem::take(&mut *tally.lock().unwrap_or_else(PoisonError::into_inner));
            measured.add(tally.measured);
            whole.add(tally.whole);
        }
        if let Arrivals::Open(queue) = arrivals {
            let left = queue.waiting().len() as u64;
            measured.unsent += left;
            whole.unsent += left;
        }
        let measured_for = shared.until().saturating_duration_since(from);
        if measured_for.is_zero() {
            return Err(Failure::Failed(
                "interrupted while it warmed up, and nothing was measured".to_owned(),
            ));
        }
        Ok(Done {
            measured,
            measured_for,
            cpu,
            whole,
        })
    }
}

/// Shows the progress until the measured time is over. Returns the processor time used in it.
async fn watch(shared: &Shared, interrupt: &mut Interrupt) -> Duration {
    // This draws only if standard error is a terminal.
    let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
    let style = ProgressStyle::with_template("{spinner} {elapsed} {msg}");
    bar.set_style(style.expect("the template is a constant that parses"));
    let mut before = None;
    loop {
        let now = Instant::now();
        if now >= shared.from && before.is_none() {
            before = Some(processor_time());
        }
        if now >= shared.until() {
            break;
        }
        let committed = shared.committed.load(Ordering::Relaxed);
        let phase = if before.is_none() { "warming up" } else { "measuring" };
        let left = (shared.until - now).as_secs_f64();
        bar.set_message(format!("{phase}, {left:.0} s left, {committed} committed"));
        bar.tick();
        let next = if before.is_none() { shared.from } else { shared.until };
        tokio::select! {
            () = sleep_until(next.min(now + PROGRESS_EVERY)) => {}
            _ = interrupt.recv() => drop(shared.interrupted.set(Instant::now())),
        }
    }
    bar.finish_and_clear();
    before.map_or(Duration::ZERO, |before| processor_time().saturating_sub(before))
}

impl Shared {
    /// When the measured time ends.
    fn until(&self) -> Instant {
        self.interrupted.get().copied().unwrap_or(self.until)
    }
}

/// The arrivals of a Poisson process with this rate, until then.
///
/// They come from a thread of their own, because a timer of milliseconds would make them late.
/// Returns an error if the machine cannot start the thread.
#[allow(clippy::disallowed_methods, reason = "a measurement follows the real clock")]
fn arrivals(rate: f64, until: Instant, mut random: Stream) -> Result<Arrivals, Failure> {
    let queue = Arc::new(Queue {
        waiting: Mutex::default(),
        permits: Semaphore::new(0),
    });
    let (arriving, begin) = (Arc::clone(&queue), Instant::now());
    let thread = std::thread::Builder::new().name("arrivals".to_owned()).spawn(move || {
        let mut offset_s = 0.0;
        loop {
            offset_s += random.exponential() / rate;
            let next = begin + Duration::from_secs_f64(offset_s);
            if next >= until {
                arriving.permits.close();
                return;
            }
            std::thread::sleep(next.saturating_duration_since(Instant::now()));
            arriving.waiting().push_back(next);
            arriving.permits.add_permits(1);
        }
    });
    thread.map_err(|error| Failure::Failed(format!("the thread of the arrivals cannot be started: {error}")))?;
    Ok(Arrivals::Open(queue))
}

impl Queue {
    fn waiting(&self) -> MutexGuard<'_, VecDeque<Instant>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Arrivals {
    /// Returns when the next call was meant to be made, or `None` after the last one.
    async fn next(&self, shared: &Shared) -> Option<Instant> {
        match self {
            Self::Closed => {
                let now = Instant::now();
                (now < shared.until()).then_some(now)
            }
            Self::Open(queue) => {
                match queue.permits.acquire().await {
                    Ok(permit) => permit.forget(),
                    // The arrivals that still wait must be handled.
                    Err(_) if Instant::now() >= shared.patience => return None,
                    Err(_) => {}
                }
                // After an interrupt no new call begins.
                queue
                    .waiting()
                    .pop_front()
                    .filter(|_| shared.interrupted.get().is_none())
            }
        }
    }
}

impl Client {
    async fn run(mut self, arrivals: Arrivals) {
        while let Some(intended) = arrivals.next(&self.shared).await {
            let was_refused = self.call(intended).await;
            if was_refused && matches!(arrivals, Arrivals::Closed) {
                sleep(REFUSED_PAUSE).await;
            }
        }
    }

    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.shared.tallies[self.tally]
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes one call. Returns whether it was refused.
    async fn call(&mut self, intended: Instant) -> bool {
        let (reads, mode) = self.shared.reads;
        let is_read = reads > 0.0 && self.random.chance(reads);
        let mut call = {
            let mut workload = self.shared.workload.lock().unwrap_or_else(PoisonError::into_inner);
            match is_read {
                true => workload.read(&mut self.random),
                false => workload.transaction(&mut self.random),
            }
        };
        if is_read {
            return self.read(&call, mode, intended).await;
        }
        // The rest of the call is needed to check the answer.
        let Work::Transaction { thunk, arguments } = std::mem::replace(&mut call.work, Work::Read) else {
            unreachable!("a workload's transactions are no reads");
        };
        let id = self.new_id();
        let caller = Caller {
            process: self.process,
            function: call.function,
            id: Some(id),
        };
        if let Some(record) = &self.shared.record {
            record.invoked(&caller, &call.steps);
        }
        let result = self.target.submit(id, thunk, arguments).await;
        let was_refused = matches!(&result, Err(error) if !error.may_have_happened());
        self.on_answer(&call, &caller, intended, result);
        was_refused
    }

    /// Reads outside of a transaction. Returns whether that failed.
    async fn read(&mut self, call: &Call, mode: ReadMode, intended: Instant) -> bool {
        let caller = Caller {
            process: self.process,
            function: call.function,
            id: None,
        };
        if let Some(record) = &self.shared.record {
            record.invoked(&caller, &call.steps);
        }
        let rows = self.target.read(mode, call.query()).await;
        let now = Instant::now();
        let is_measured = now >= self.shared.from && now < self.shared.until();
        let rows = match rows {
            Ok(rows) => rows,
            Err(error) => {
                self.count(is_measured, |ends| ends.unread += 1);
                self.record(&caller, call.steps.clone(), End::Failed(error.to_string()));
                return true;
            }
        };
        self.count(is_measured, |ends| ends.read += 1);
        if is_measured && intended >= self.shared.from {
            self.tally().measured.read_latencies.record(now - intended);
        }
        match call.steps_of_answer(&rows.answer) {
            Ok(steps) => self.record(&caller, steps, End::Ok(Timestamp::last_at(rows.at))),
            Err(error) => {
                self.wrong_answer(&caller, &error);
                self.record(&caller, call.steps.clone(), End::Unknown(error.to_string()));
            }
        }
        false
    }

    fn on_answer(&mut self, call: &Call, caller: &Caller, intended: Instant, result: Result<Settlement, SubmitError>) {
        let now = Instant::now();
        let is_measured = now >= self.shared.from && now < self.shared.until();
        let was_meant_in_time = intended >= self.shared.from && intended < self.shared.until();
        let end = match result {
            Ok(settlement) => match &settlement.outcome {
                Outcome::Committed(output) => {
                    self.shared.committed.fetch_add(1, Ordering::Relaxed);
                    self.count(is_measured, |ends| ends.committed += 1);
                    if was_meant_in_time {
                        self.tally().measured.latencies.record(now - intended);
                    }
                    match call.steps_of_output(output) {
                        Ok(steps) => {
                            self.record(caller, steps, End::Ok(settlement.effective));
                            return;
                        }
                        Err(error) => {
                            self.wrong_answer(caller, &error);
                            End::Unknown(error.to_string())
                        }
                    }
                }
                Outcome::Aborted(abort) => {
                    if !matches!(abort, Abort::Refused(_)) {
                        self.wrong_answer(caller, abort);
                    }
                    let reason = abort.to_string();
                    self.count(is_measured, |ends| {
                        *ends.aborted.entry(reason.clone()).or_default() += 1
                    });
                    End::Failed(format!("aborted: {abort}"))
                }
            },
            Err(error) if error.may_have_happened() => {
                // The call may end long after the measured time. It counts by the moment at which
                // it was meant to be made.
                self.count(was_meant_in_time, |ends| ends.unknown += 1);
                End::Unknown(error.to_string())
            }
            Err(error) => {
                self.count(is_measured, |ends| ends.refused.add(&error, 1));
                if self.shared.record.is_none() {
                    return;
                }
                End::Failed(error.to_string())
            }
        };
        let is_unknown = matches!(end, End::Unknown(_));
        self.record(caller, call.steps.clone(), end);
        if is_unknown {
            // The old process may never end, so this client continues as a new one.
            self.process = self.shared.processes.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn record(&self, caller: &Caller, steps: Vec<MicroOperation>, end: End) {
        if let Some(record) = &self.shared.record {
            record.ended(caller, steps, end);
        }
    }

    /// Counts in the whole run, and also in the measured time if `is_measured`.
    fn count(&self, is_measured: bool, mut add: impl FnMut(&mut Ends)) {
        let mut tally = self.tally();
        add(&mut tally.whole);
        if is_measured {
            add(&mut tally.measured);
        }
    }

    fn wrong_answer(&self, caller: &Caller, what: &dyn std::fmt::Display) {
        let mut tally = self.tally();
        tally.whole.wrong_answers += 1;
        let Caller { process, function, .. } = caller;
        tally
            .whole
            .wrong_first
            .get_or_insert_with(|| format!("{function} of client process {process}: {what}"));
    }

    #[allow(clippy::disallowed_methods, reason = "an id tells when it was made")]
    fn new_id(&mut self) -> TransactionId {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        let millis = now.map_or(0, |since| since.as_millis() as u64);
        let mut random = [0; 10];
        self.ids.fill(&mut random);
        TransactionId::from_parts(millis, random)
    }
}

impl Ends {
    /// Transactions that their thunk refused, for any reason.
    pub(crate) fn aborted_all(&self) -> u64 {
        self.aborted.values().sum()
    }

    /// Calls that did nothing, for any reason.
    pub(crate) fn refused_all(&self) -> u64 {
        self.refused.0.iter().map(|(_, count)| count).sum()
    }

    fn add(&mut self, other: Self) {
        self.committed += other.committed;
        self.unknown += other.unknown;
        self.unsent += other.unsent;
        self.wrong_answers += other.wrong_answers;
        self.wrong_first = self.wrong_first.take().or(other.wrong_first);
        for (reason, count) in other.aborted {
            *self.aborted.entry(reason).or_default() += count;
        }
        for (reason, count) in &other.refused.0 {
            self.refused.add(reason, *count);
        }
        self.read += other.read;
        self.unread += other.unread;
        self.latencies.add(&other.latencies);
        self.read_latencies.add(&other.read_latencies);
    }
}

impl Refusals {
    fn add(&mut self, reason: &SubmitError, count: u64) {
        match self.0.iter_mut().find(|(known, _)| known == reason) {
            Some((_, known)) => *known += count,
            None => self.0.push((reason.clone(), count)),
        }
    }

    /// How many refusals there were, by their text.
    pub(crate) fn by_text(&self) -> BTreeMap<String, u64> {
        let mut all = BTreeMap::new();
        for (reason, count) in &self.0 {
            *all.entry(reason.to_string()).or_default() += count;
        }
        all
    }
}

impl Latencies {
    fn record(&mut self, latency: Duration) {
        self.0
            .record(latency.as_micros() as u64)
            .expect("the histogram grows to whatever it is given");
    }

    fn add(&mut self, other: &Self) {
        self.0
            .add(&other.0)
            .expect("the histogram grows to whatever it is given");
    }

    /// The latency that `quantile` (0 to 1) of the calls did not exceed, in milliseconds; `None` if
    /// there were no calls.
    pub(crate) fn quantile_ms(&self, quantile: f64) -> Option<f64> {
        (!self.0.is_empty()).then(|| self.0.value_at_quantile(quantile) as f64 / 1e3)
    }
}

impl Default for Latencies {
    fn default() -> Self {
        Self(Histogram::new(3).expect("three digits are within what the histogram accepts"))
    }
}
