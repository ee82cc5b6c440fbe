//! How a driver submits the jobs that are due, and collects what has expired, in rounds.
//!
//! Nothing here is needed for a job to take effect at most once, and nothing is persisted: the
//! evaluation of a run checks that it is still due. The driver only sees to it that some node
//! submits each run, and that mostly only one does. See `docs/internals/protocol.md#jobs`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_128;

use super::super::call::{Answer, Caller};
use super::super::work::Work;
use super::callers::{Asker, Attempt};
use super::throttle::Throttle;
use super::{Driver, Effect, Waiting};
use crate::client::{NotSubmitted, admit, admit_dry_run, arguments};
use crate::id::{GroupId, TransactionId};
use crate::key::Value;
use crate::limits::JOBS_IN_ROUND_MAX;
use crate::names::tracing;

use crate::protocol::{Refusal, Reply};
use crate::thunk::job::{Job, MAINTENANCE_PREFIX, Run};
use crate::thunk::stamp::stamp;
use crate::thunk::{Agenda, Collect, FootprintError, Keys, Level, RunFailed, Wrapped};
use crate::time::{Hlc, Monotonic, Now};
use crate::transaction::{Abort, Footprint, Outcome, Settlement, ThunkId, Transaction};

/// For how long the first due job must stay unrun before the next coordinator stands in.
const STAND_IN_AFTER: Duration = Duration::from_secs(2);

/// The pause after a round in which a run had no outcome, or had to yield.
const PAUSE: Duration = Duration::from_millis(20);

/// The longest sleep before a job, since the time may step meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// A job is put off if its keys differ so often in a row from those of its dry run.
const MISSES_MAX: u32 = 32;

/// The bits of a transaction id that are neither its time nor fixed by the UUID format.
type Mark = u64;

#[derive(Debug, Default)]
pub(super) struct Jobs {
    /// When to look again, if no input comes before.
    pub(super) wake_at: Monotonic,
    /// How many of the driver's transactions wait for their end.
    pub(super) open: usize,
    /// Whether the worker has yet to answer with an agenda.
    is_asking: bool,
    paused_until: Monotonic,
    /// The time at which this process began.
    began: Option<Hlc>,
    /// The first job of each group that is due, and since when it has been that.
    overdue: BTreeMap<GroupId, (Hlc, Monotonic)>,
    /// The groups for which this node submits although it is not their first coordinator.
    stands_in: BTreeSet<GroupId>,
    /// The snapshot for dry runs, which covers every run that has ended.
    settled: Hlc,
    /// Attempts that need a dry run, and those that have had it. They count as open.
    to_find: Vec<Attempt>,
    found: Vec<(Attempt, Footprint)>,
    /// What is to be submitted after the present step.
    agenda: Agenda,
    failed: Vec<(String, RunFailed)>,
    /// The last transactions that an operator has skipped. A run among them must not be repeated,
    /// and the process that submitted it has mostly died of it.
    skipped: VecDeque<Mark>,
    throttle: Throttle,
}

impl Jobs {
    pub(super) fn on_agenda(&mut self, agenda: Agenda, now: Monotonic) {
        if agenda.runs.is_empty() && agenda.expired.is_empty() {
            self.paused_until = now.plus(PAUSE);
        }
        (self.agenda, self.is_asking) = (agenda, false);
    }

    /// Notes the skipped ones among the transactions of all nodes.
    pub(super) fn on_evaluated(&mut self, settlements: &[Settlement]) {
        for settlement in settlements {
            // The records that delete contributions end as skipped too, and have no time.
            if matches!(settlement.outcome, Outcome::Aborted(Abort::Skipped)) && settlement.id.unix_millis() > 0 {
                self.skipped.truncate(JOBS_IN_ROUND_MAX);
                self.skipped.push_front(mark_of(settlement.id));
            }
        }
    }

    /// Takes the end of a run, or with `None` that of a collection or of the record of a failure.
    pub(super) fn on_reply(&mut self, mut attempt: Option<Box<Attempt>>, reply: Reply, now: Monotonic) {
        if let (Some(_), Reply::Settled(Settlement { outcome, record, .. })) = (&attempt, &reply) {
            self.settled = self.settled.max(record.hlc);
            if let Some(mut attempt) = attempt.take_if(|_| matches!(outcome, Outcome::Aborted(Abort::KeyMissed { .. })))
            {
                attempt.misses += 1;
                return self.to_find.push(*attempt);
            }
        }
        self.open -= 1;
        let abort = match reply {
            Reply::Settled(settlement) => match settlement.outcome {
                Outcome::Committed(_) => return,
                Outcome::Aborted(abort) => Some(abort),
            },
            Reply::Refused(refusal @ Refusal::Lacking { .. }) => match &attempt {
                Some(attempt) => return self.fail(attempt, &refusal, true),
                None => None,
            },
            _ => None,
        };
        match attempt.zip(abort) {
            Some((attempt, abort)) if is_own(attempt.run, &abort) => {
                let is_meant = matches!(abort, Abort::Refused(_) | Abort::Declined { .. } | Abort::Skipped);
                let needs_index = matches!(abort, Abort::Void { .. });
                self.fail(&attempt, &abort, needs_index || !is_meant && is_kept(&attempt.job));
            }
            _ => self.pause(now),
        }
    }

    /// The next attempt that gets a dry run. Those that have missed a key after one go one at a
    /// time, because each would change the keys of the others again.
    fn next_to_find(&mut self) -> Option<Attempt> {
        match self.to_find.iter().rposition(|attempt| attempt.misses == 1) {
            Some(index) => Some(self.to_find.remove(index)),
            None => (self.open == self.to_find.len()).then(|| self.to_find.pop())?,
        }
    }

    /// Takes the keys that the dry run of an attempt has found.
    pub(super) fn on_found(&mut self, attempt: Attempt, mut found: Footprint) {
        found.reads.retain(|key| !key.is_system());
        self.found.push((attempt, found));
    }

    /// Takes the reason why the dry run of an attempt has no result.
    pub(super) fn on_not_found(&mut self, attempt: &Attempt, why: Answer, now: Monotonic) {
        self.open -= 1;
        match why {
            Answer::Reply(Reply::Refused(refusal @ Refusal::TooLarge { .. })) => {
                self.fail(attempt, &refusal, is_kept(&attempt.job))
            }
            _ => self.pause(now),
        }
    }

    fn pause(&mut self, now: Monotonic) {
        self.paused_until = now.plus(PAUSE);
        self.stands_in.clear();
    }

    fn fail(&mut self, attempt: &Attempt, error: &dyn std::fmt::Display, will_retry: bool) {
        let (run, error) = (attempt.run, error.to_string());
        self.failed
            .push((attempt.job.name.clone(), RunFailed { run, error, will_retry }));
    }
}

/// Whether a run that has failed against its thunk's will waits for a better build. A recurring job
/// has its next run for that, and a table is declared again.
fn is_kept(job: &Job) -> bool {
    job.period.is_none() && !job.name.starts_with(MAINTENANCE_PREFIX)
}

/// Whether an abort is the job's own. The others say that this attempt came at a bad moment.
fn is_own(run: Run, abort: &Abort) -> bool {
    match abort {
        Abort::Stale { keys, .. } => *keys != [run.id.job_key()],
        Abort::Reserved { .. } | Abort::Expired { .. } | Abort::FromFuture { .. } => false,
        Abort::Cancelled { .. } | Abort::IdTaken { .. } | Abort::Void { index: None, .. } => false,
        _ => true,
    }
}

/// The id of an attempt at `run`, or at recording its failure. All attempts have the same mark.
fn id_of(run: Run, is_failure: bool, unix_millis: u64) -> TransactionId {
    let seed = [run.id.0, run.due.bits().into(), is_failure.into()].map(u128::to_le_bytes);
    id_of_bytes(seed.as_flattened(), unix_millis)
}

pub(super) fn id_of_bytes(seed: &[u8], unix_millis: u64) -> TransactionId {
    let [random @ .., _, _, _, _, _, _] = xxh3_128(seed).to_le_bytes();
    TransactionId::from_parts(unix_millis, random)
}

fn mark_of(id: TransactionId) -> Mark {
    id.as_u128() as Mark
}

impl<C: Caller> Driver<C> {
    /// Submits what the last step has left, or begins a round if one is due.
    pub(super) fn tend_jobs(&mut self, now: Now, effects: &mut Vec<Effect<C>>) {
        let time_ms = self.node.time(now).unix_millis();
        let time = Hlc::from_unix_millis(time_ms);
        self.jobs.began = Some(self.jobs.began.map_or(time, |began| began.min(time)));
        if self.jobs.open == 0 {
            let evaluated = self.nodes().map(|(_, node)| node.counters().evaluated).sum();
            self.jobs.throttle.on_round_ended(evaluated, now.monotonic);
        }
        let Agenda { runs, expired } = std::mem::take(&mut self.jobs.agenda);
        for (keys, upto) in expired {
            let id = id_of_bytes(upto.as_bytes(), time_ms);
            let arguments = arguments(&Collect { keys, upto }).expect("an agenda is bounded");
            let admitted = admit(&self.code.registry, id, ThunkId::of::<Collect>(), arguments);
            self.submit_unless_refused(now, admitted);
        }
        let mut is_holding = false;
        for (run, job) in runs {
            if job.as_ref().is_some_and(|job| job.name.starts_with(MAINTENANCE_PREFIX))
                && !self.jobs.throttle.admits(now.monotonic)
            {
                is_holding = true;
            } else if let Some(mut job) = job {
                let arranged = self
                    .builds
                    .active
                    .as_ref()
                    .and_then(|active| self.code.registry.arranged(&job.thunk(), &job.arguments, active));
                job.arguments = arranged.unwrap_or(job.arguments);
                let attempt = Attempt {
                    run,
                    job,
                    time_ms,
                    misses: 0,
                };
                self.submit_run(attempt, self.open_keys(run, Some(run)));
            } else {
                let (error, will_retry) = ("its row was changed by a raw write".to_owned(), false);
                self.jobs
                    .failed
                    .push((String::new(), RunFailed { run, error, will_retry }));
            }
        }
        self.tend_attempts(now, time_ms, effects);
        if is_holding && self.jobs.open == 0 {
            // Another job may become due meanwhile.
            self.jobs.paused_until = self.jobs.throttle.resumes_at.min(now.monotonic.plus(PAUSE));
        }
        while let Some((thunk, failed)) = self.jobs.failed.pop() {
            let (node, job, error) = (self.node.id(), failed.run.id, &failed.error);
            tracing::warn!(%node, %job, thunk, error, will_retry = failed.will_retry, "a scheduled transaction failed");
            let call = (
                ThunkId::of::<RunFailed>(),
                arguments(&failed).expect("an error is short"),
            );
            let admitted = self.admit_own(id_of(failed.run, true, time_ms), call, self.open_keys(failed.run, None));
            self.submit_unless_refused(now, admitted);
        }
        self.jobs.wake_at = Monotonic::NEVER;
        if self.jobs.is_asking || self.jobs.open > 0 {
            return;
        }
        let mut groups = Vec::new();
        for (group, due) in self.code.findings.next_jobs() {
            let round_at = self.next_round((group, due), time, now);
            self.jobs.wake_at = self.jobs.wake_at.min(round_at);
            groups.extend((round_at <= now.monotonic).then_some(group));
        }
        if !groups.is_empty() {
            (self.jobs.wake_at, self.jobs.is_asking) = (Monotonic::NEVER, true);
            effects.push(Effect::Work(Work::Agenda(time, groups)));
        }
    }

    /// Begins the dry runs that are needed, and submits the attempts that have had theirs.
    fn tend_attempts(&mut self, now: Now, time_ms: u64, effects: &mut Vec<Effect<C>>) {
        while let Some(mut attempt) = self.jobs.next_to_find() {
            attempt.time_ms = time_ms.max(attempt.time_ms + 1);
            let (id, job) = (id_of(attempt.run, false, attempt.time_ms), &attempt.job);
            match admit_dry_run(&self.code.registry, id, (&job.thunk(), &job.arguments), true) {
                // Without groups the thunk itself has given that reason, and would give it again.
                _ if attempt.misses > MISSES_MAX || !self.host.is_divided => {
                    self.jobs.open -= 1;
                    let error = format!("key discovery failed after {} attempts", attempt.misses);
                    self.jobs.fail(&attempt, &error, self.host.is_divided);
                }
                Ok(mut transaction) => {
                    stamp(&mut transaction, self.level());
                    self.begin_trial(
                        Asker::Job(Box::new(attempt)),
                        (self.jobs.settled, transaction),
                        now,
                        effects,
                    );
                }
                Err(_) => self.jobs.found.push((attempt, Footprint::new())),
            }
        }
        while let Some((attempt, found)) = self.jobs.found.pop() {
            self.jobs.open -= 1;
            let (run, id) = (attempt.run, attempt.run.id);
            let found = found.write_all([id.job_key(), id.failure_key(), attempt.job.needed_key(id)]);
            self.submit_run(attempt, Keys::DiscoveredRun(found, run));
        }
    }

    /// The keys of a transaction that may touch the rows of this run's job, and all beside them.
    fn open_keys(&self, of: Run, run: Option<Run>) -> Keys {
        match self.host().filter(|_| run.is_none() || self.level() < Level::CLAIMS) {
            Some(host) => Keys::in_group(host.layout().map().owner(&of.id.job_key()), run),
            None => run.map_or(Keys::Open, Keys::Scheduled),
        }
    }

    /// When the next round of a group may begin, as far as that is known now.
    fn next_round(&mut self, (group, due): (GroupId, Hlc), time: Hlc, now: Now) -> Monotonic {
        let found = self.nodes().find(|(of, _)| *of == group);
        let (_, node) = found.expect("a schedule is that of a group here");
        let is_member = |coordinator: &&_| group == GroupId::ROOT || node.membership().is_member(**coordinator);
        // Other members submit only if no coordinator runs the active build.
        let (root, admits) = (self.node.membership(), |node: &&_| {
            is_member(node) && !self.follows(**node)
        });
        let has_none = self.builds.active.is_some() && !root.coordinators.iter().any(|node| admits(&node));
        let mut coordinators = if has_none { &root.members } else { &root.coordinators }
            .iter()
            .filter(admits);
        let (own, evaluated) = (self.node.id(), node.evaluated());
        let rank = coordinators.position(|coordinator| *coordinator == own);
        let Some(rank) = rank.filter(|_| self.level() >= Level::JOBS) else {
            return Monotonic::NEVER;
        };
        if time <= due {
            let until = Duration::from_millis(due.unix_millis() - time.unix_millis() + 1);
            return now.monotonic.plus(until.min(SLEEP_MAX));
        }
        let (first, since) = self.jobs.overdue.entry(group).or_insert((due, now.monotonic));
        if std::mem::replace(first, due) != due {
            *since = now.monotonic;
        }
        let turn = since.plus(STAND_IN_AFTER * rank as u32);
        let stands_in = &mut self.jobs.stands_in;
        stands_in.extend((rank > 0 && turn <= now.monotonic).then_some(group));
        // What a replica has not evaluated may hold the same run already. If that run is poison, an
        // operator would have to skip each copy.
        let is_current = Some(evaluated) >= self.jobs.began && self.behind_by(now).is_none();
        if !is_current
            || self.limits.room.is_full()
            || self
                .short_of_memory()
                .iter()
                .any(|short| [group, GroupId::ROOT].contains(short))
        {
            return now.monotonic.plus(PAUSE);
        }
        match self.jobs.stands_in.contains(&group) {
            true => self.jobs.paused_until,
            false => self.jobs.paused_until.max(turn),
        }
    }

    /// Submits the record of a run, or notes a failure if there can be none.
    fn submit_run(&mut self, attempt: Attempt, keys: Keys) {
        let id = id_of(attempt.run, false, attempt.time_ms);
        if self.jobs.skipped.contains(&mark_of(id)) {
            return self.jobs.fail(&attempt, &Abort::Skipped, false);
        }
        match self.admit_own(id, (attempt.job.thunk(), attempt.job.arguments.clone()), keys) {
            Ok(transaction) => self.submit(Waiting::Job(Some(Box::new(attempt))), transaction),
            Err(error) => {
                let lacks_code = matches!(error, NotSubmitted::NoFootprint(FootprintError::UnknownThunk(_)));
                self.jobs.fail(&attempt, &error, lacks_code || is_kept(&attempt.job));
            }
        }
    }

    fn admit_own(
        &self,
        id: TransactionId,
        (thunk, arguments): (ThunkId, Value),
        keys: Keys,
    ) -> Result<Transaction, NotSubmitted> {
        let wrapped = Wrapped::new(thunk, arguments, keys);
        admit(&self.code.registry, id, Wrapped::id(), wrapped.encode())
    }

    /// Submits a transaction of a built-in thunk, which a registry need not have.
    fn submit_unless_refused(&mut self, now: Now, admitted: Result<Transaction, NotSubmitted>) {
        match admitted {
            Ok(transaction) => self.submit(Waiting::Job(None), transaction),
            Err(_) => self.jobs.paused_until = now.monotonic.plus(SLEEP_MAX),
        }
    }

    /// Submits a transaction of the driver's own.
    pub(super) fn submit(&mut self, waiting: Waiting<C>, transaction: Transaction) {
        self.jobs.open += usize::from(matches!(waiting, Waiting::Job(_)));
        let input = self.enter(waiting, transaction);
        self.inputs.extend(input);
    }
}
