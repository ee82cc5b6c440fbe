//! How a driver submits the jobs that are due, and collects what has expired, in rounds.
//!
//! Nothing here is needed for a job to take effect at most once, and nothing is persisted: the
//! evaluation of a run checks that it is still due. The driver only sees to it that some node
//! submits each run, and that mostly only one does. See `docs/internals/protocol.md#jobs`.

use std::collections::VecDeque;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_128;

use super::super::call::Caller;
use super::super::observer::Observer;
use super::super::work::Work;
use super::throttle::Throttle;
use super::{Driver, Effect, Waiting};
use crate::client::{NotSubmitted, admit, arguments};
use crate::id::{RequestId, TransactionId};
use crate::key::Value;
use crate::limits::JOBS_IN_ROUND_MAX;
use crate::names::tracing;
use crate::protocol::{self, Refusal, Reply};
use crate::thunk::job::{Job, MAINTENANCE_PREFIX, Run};
use crate::thunk::{Agenda, Collect, FootprintError, Keys, Level, RunFailed, Wrapped};
use crate::time::{Hlc, Monotonic, Now};
use crate::transaction::{Abort, Outcome, Settlement, ThunkId, Transaction};

/// For how long the first due job must stay unrun before the next coordinator stands in.
const STAND_IN_AFTER: Duration = Duration::from_secs(2);

/// The pause after a round in which a run had no outcome, or had to yield.
const PAUSE: Duration = Duration::from_millis(20);

/// The longest sleep before a job, since the time may step meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// The bits of a transaction id that are neither its time nor fixed by the UUID format.
type Mark = u64;

#[derive(Debug)]
pub(super) struct Jobs {
    /// When to look again, if no input comes before.
    pub(super) wake_at: Monotonic,
    /// How many of the driver's transactions wait for their end.
    pub(super) open: usize,
    /// Whether the worker has yet to answer with an agenda.
    is_asking: bool,
    paused_until: Monotonic,
    /// The time at which this process began.
    began: Hlc,
    /// The first job that is due, and since when it has been that.
    overdue: Option<(Hlc, Monotonic)>,
    /// Whether this node submits although it is not the first coordinator.
    stands_in: bool,
    /// What is to be submitted after the present step.
    agenda: Agenda,
    failed: Vec<RunFailed>,
    /// The last transactions that an operator has skipped. A run among them must not be repeated,
    /// and the process that submitted it has mostly died of it.
    skipped: VecDeque<Mark>,
    throttle: Throttle,
}

impl Default for Jobs {
    fn default() -> Self {
        Self {
            wake_at: Monotonic::NEVER,
            open: 0,
            is_asking: false,
            paused_until: Monotonic(0),
            began: Hlc::MAX,
            overdue: None,
            stands_in: false,
            agenda: Agenda::default(),
            failed: Vec::new(),
            skipped: VecDeque::new(),
            throttle: Throttle::default(),
        }
    }
}

impl Jobs {
    pub(super) fn on_agenda(&mut self, agenda: Agenda, now: Monotonic) {
        if agenda.runs.is_empty() && agenda.expired.is_none() {
            self.paused_until = now.plus(PAUSE);
        }
        (self.agenda, self.is_asking) = (agenda, false);
    }

    /// Notes the skipped ones among the transactions of all nodes.
    pub(super) fn on_evaluated(&mut self, settlements: &[Settlement]) {
        for settlement in settlements {
            if matches!(settlement.outcome, Outcome::Aborted(Abort::Skipped)) {
                self.skipped.truncate(JOBS_IN_ROUND_MAX);
                self.skipped.push_front(mark_of(settlement.id));
            }
        }
    }

    /// Takes the end of a run, or with `None` that of a collection or of the record of a failure.
    pub(super) fn on_reply(&mut self, run: Option<Run>, reply: Reply, now: Monotonic) {
        self.open -= 1;
        let abort = match reply {
            Reply::Settled(settlement) => match settlement.outcome {
                Outcome::Committed(_) => return,
                Outcome::Aborted(abort) => Some(abort),
            },
            Reply::Refused(refusal @ Refusal::Lacking { .. }) if let Some(run) = run => {
                return self.fail(run, &refusal, true);
            }
            _ => None,
        };
        match run.zip(abort) {
            Some((run, abort)) if is_final(run, &abort) => self.fail(run, &abort, false),
            _ => (self.paused_until, self.stands_in) = (now.plus(PAUSE), false),
        }
    }

    fn fail(&mut self, run: Run, error: &dyn std::fmt::Display, lacks_code: bool) {
        let error = error.to_string();
        self.failed.push(RunFailed { run, error, lacks_code });
    }
}

/// Whether an abort is the job's own. The others say that this attempt came at a bad moment.
fn is_final(run: Run, abort: &Abort) -> bool {
    match abort {
        Abort::Stale { keys, .. } => *keys != [run.id.job_key()],
        Abort::Reserved { .. } | Abort::Expired { .. } | Abort::FromFuture { .. } => false,
        Abort::Cancelled { .. } | Abort::IdTaken { .. } => false,
        _ => true,
    }
}

/// The id of an attempt at `run`, or at recording its failure. All attempts have the same mark.
fn id_of(run: Run, is_failure: bool, unix_millis: u64) -> TransactionId {
    let seed = [run.id.0, run.due.bits().into(), is_failure.into()].map(u128::to_le_bytes);
    id_of_bytes(seed.as_flattened(), unix_millis)
}

fn id_of_bytes(seed: &[u8], unix_millis: u64) -> TransactionId {
    let [random @ .., _, _, _, _, _, _] = xxh3_128(seed).to_le_bytes();
    TransactionId::from_parts(unix_millis, random)
}

fn mark_of(id: TransactionId) -> Mark {
    id.as_u128() as Mark
}

impl<C: Caller> Driver<C> {
    /// Submits what the last step has left, or begins a round if one is due.
    pub(super) fn tend_jobs(&mut self, observer: &mut impl Observer, now: Now, effects: &mut Vec<Effect<C>>) {
        let time_ms = self.node.time(now).unix_millis();
        let time = Hlc::from_unix_millis(time_ms);
        self.jobs.began = self.jobs.began.min(time);
        if self.jobs.open == 0 {
            self.jobs
                .throttle
                .on_round_ended(self.node.counters().evaluated, now.monotonic);
        }
        let Agenda { runs, expired } = std::mem::take(&mut self.jobs.agenda);
        if let Some((keys, upto)) = expired {
            let id = id_of_bytes(upto.as_bytes(), time_ms);
            let arguments = arguments(&Collect { keys, upto }).expect("an agenda is bounded");
            let admitted = admit(&self.registry, id, ThunkId::of::<Collect>(), arguments);
            self.submit_unless_refused(observer, now, admitted, effects);
        }
        let mut is_holding = false;
        for (run, job) in runs {
            if job.as_ref().is_some_and(|job| job.name.starts_with(MAINTENANCE_PREFIX))
                && !self.jobs.throttle.admits(now.monotonic)
            {
                is_holding = true;
            } else if let Some(transaction) = self.transaction_of(run, job, time_ms) {
                self.submit_own(observer, now, (Some(run), transaction), effects);
            }
        }
        if is_holding && self.jobs.open == 0 {
            // Another job may become due meanwhile.
            self.jobs.paused_until = self.jobs.throttle.resumes_at.min(now.monotonic.plus(PAUSE));
        }
        while let Some(failed) = self.jobs.failed.pop() {
            let (node, job, error) = (self.node.id(), failed.run.id, &failed.error);
            tracing::warn!(%node, %job, error, will_retry = failed.lacks_code, "a scheduled transaction failed");
            let call = (
                ThunkId::of::<RunFailed>(),
                arguments(&failed).expect("an error is short"),
            );
            let admitted = self.admit_own(id_of(failed.run, true, time_ms), call, Keys::Open);
            self.submit_unless_refused(observer, now, admitted, effects);
        }
        self.jobs.wake_at = self.next_round(time, now);
        if self.jobs.wake_at <= now.monotonic {
            (self.jobs.wake_at, self.jobs.is_asking) = (Monotonic::NEVER, true);
            effects.push(Effect::Work(Work::Agenda(time)));
        }
    }

    /// When the next round may begin, as far as that is known now.
    fn next_round(&mut self, time: Hlc, now: Now) -> Monotonic {
        let Some(due) = self.code.findings.next_job() else {
            return Monotonic::NEVER;
        };
        let mut coordinators = self.node.membership().coordinators.iter();
        let Some(rank) = coordinators.position(|coordinator| *coordinator == self.node.id()) else {
            return Monotonic::NEVER;
        };
        if self.jobs.is_asking || self.jobs.open > 0 || self.groups.is_some() || self.level() < Level::CURRENT {
            return Monotonic::NEVER;
        }
        if time <= due {
            let until = Duration::from_millis(due.unix_millis() - time.unix_millis() + 1);
            return now.monotonic.plus(until.min(SLEEP_MAX));
        }
        let known = self.jobs.overdue.filter(|(first, _)| *first == due);
        let (_, since) = *self.jobs.overdue.insert(known.unwrap_or((due, now.monotonic)));
        let turn = since.plus(STAND_IN_AFTER * rank as u32);
        self.jobs.stands_in |= rank > 0 && turn <= now.monotonic;
        // What a replica has not evaluated may hold the same run already. If that run is poison, an
        // operator would have to skip each copy.
        let is_current = self.node.evaluated() >= self.jobs.began && self.behind_by(now).is_none();
        if !is_current || self.room.is_full() || self.is_short_of_memory() {
            return now.monotonic.plus(PAUSE);
        }
        match self.jobs.stands_in {
            true => self.jobs.paused_until,
            false => self.jobs.paused_until.max(turn),
        }
    }

    /// The record of a run. Returns `None`, and notes a failure, if there can be none.
    fn transaction_of(&mut self, run: Run, job: Option<Job>, time_ms: u64) -> Option<Transaction> {
        let id = id_of(run, false, time_ms);
        let Some(job) = job else {
            self.jobs.fail(run, &"its row was changed by a raw write", false);
            return None;
        };
        if self.jobs.skipped.contains(&mark_of(id)) {
            self.jobs.fail(run, &Abort::Skipped, false);
            return None;
        }
        let admitted = self.admit_own(id, (job.thunk(), job.arguments), Keys::Scheduled(run));
        let lacks_code = matches!(
            admitted,
            Err(NotSubmitted::NoFootprint(FootprintError::UnknownThunk(_)))
        );
        admitted.map_err(|error| self.jobs.fail(run, &error, lacks_code)).ok()
    }

    fn admit_own(
        &self,
        id: TransactionId,
        (thunk, arguments): (ThunkId, Value),
        keys: Keys,
    ) -> Result<Transaction, NotSubmitted> {
        let wrapped = Wrapped::new(thunk, arguments, keys);
        admit(&self.registry, id, Wrapped::id(), wrapped.encode())
    }

    /// Submits a transaction of a built-in thunk, which a registry need not have.
    fn submit_unless_refused(
        &mut self,
        observer: &mut impl Observer,
        now: Now,
        admitted: Result<Transaction, NotSubmitted>,
        effects: &mut Vec<Effect<C>>,
    ) {
        match admitted {
            Ok(transaction) => self.submit_own(observer, now, (None, transaction), effects),
            Err(_) => self.jobs.paused_until = now.monotonic.plus(SLEEP_MAX),
        }
    }

    fn submit_own(
        &mut self,
        observer: &mut impl Observer,
        now: Now,
        (run, transaction): (Option<Run>, Transaction),
        effects: &mut Vec<Effect<C>>,
    ) {
        self.requests += 1;
        self.jobs.open += 1;
        let request = RequestId(self.requests);
        self.waiting.insert(request, Waiting::Job(run));
        self.step_node(observer, now, protocol::Input::Submit { request, transaction }, effects);
    }
}
