//! How a driver submits the jobs that are due, and collects what has expired, in rounds.
//!
//! Nothing here is needed for a job to take effect at most once, and nothing is persisted: the
//! evaluation of a run checks that it is still due. The driver only sees to it that some node
//! submits each run, and that mostly only one does. See `docs/internals/protocol.md#jobs`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_128;

use super::super::call::{Answer, Caller};
use super::super::observer::Observer;
use super::super::work::Work;
use super::throttle::Throttle;
use super::{Driver, Effect, Waiting};
use crate::client::{NotSubmitted, admit, admit_dry_run, arguments};
use crate::id::{GroupId, RequestId, TransactionId};
use crate::key::Value;
use crate::limits::JOBS_IN_ROUND_MAX;
use crate::names::tracing;
use crate::protocol::{self, Refusal, Reply};
use crate::thunk::job::{Job, MAINTENANCE_PREFIX, Run};
use crate::thunk::{Agenda, Collect, FootprintError, Keys, Level, RunFailed, Wrapped};
use crate::time::{Hlc, Monotonic, Now};
use crate::transaction::{Abort, Footprint, Outcome, Settlement, ThunkId, Transaction};

/// For how long the first due job must stay unrun before the next coordinator stands in.
const STAND_IN_AFTER: Duration = Duration::from_secs(2);

/// The pause after a round in which a run had no outcome, or had to yield.
const PAUSE: Duration = Duration::from_millis(20);

/// The longest sleep before a job, since the time may step meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// A job fails if its keys differ so often in a row from those of its dry run.
const MISSES_MAX: u32 = 32;

/// One attempt at a run.
#[derive(Debug)]
pub(super) struct Attempt {
    run: Run,
    job: Job,
    /// The time in its id.
    time_ms: u64,
    /// How many attempts before it have missed a key. With groups, the first is open in the group
    /// of the job, and the later ones have dry runs.
    misses: u32,
}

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
    /// The first job of each group that is due, and since when it has been that.
    overdue: BTreeMap<GroupId, (Hlc, Monotonic)>,
    /// The groups for which this node submits although it is not their first coordinator.
    stands_in: BTreeSet<GroupId>,
    /// Attempts that need a dry run at a snapshot, and those that have had it. They count as open.
    to_find: Vec<(Attempt, Hlc)>,
    found: Vec<(Attempt, Footprint)>,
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
            overdue: BTreeMap::new(),
            stands_in: BTreeSet::new(),
            to_find: Vec::new(),
            found: Vec::new(),
            agenda: Agenda::default(),
            failed: Vec::new(),
            skipped: VecDeque::new(),
            throttle: Throttle::default(),
        }
    }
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
    pub(super) fn on_reply(&mut self, attempt: Option<Box<Attempt>>, reply: Reply, now: Monotonic) {
        let run = attempt.as_ref().map(|attempt| attempt.run);
        if let (Some(mut attempt), Reply::Settled(Settlement { outcome, record, .. })) = (attempt, &reply)
            && matches!(outcome, Outcome::Aborted(Abort::KeyMissed { .. }))
            && attempt.misses < MISSES_MAX
        {
            attempt.misses += 1;
            return self.to_find.push((*attempt, record.hlc));
        }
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
            _ => self.pause(now),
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
                self.fail(attempt.run, &refusal, false)
            }
            _ => self.pause(now),
        }
    }

    fn pause(&mut self, now: Monotonic) {
        self.paused_until = now.plus(PAUSE);
        self.stands_in.clear();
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
        for (keys, upto) in expired {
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
            } else if let Some(job) = job {
                let (keys, misses) = (self.open_keys(run, Some(run)), 0);
                self.submit_run(
                    observer,
                    now,
                    (
                        Attempt {
                            run,
                            job,
                            time_ms,
                            misses,
                        },
                        keys,
                    ),
                    effects,
                );
            } else {
                self.jobs.fail(run, &"its row was changed by a raw write", false);
            }
        }
        self.tend_attempts(observer, now, time_ms, effects);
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
            let admitted = self.admit_own(id_of(failed.run, true, time_ms), call, self.open_keys(failed.run, None));
            self.submit_unless_refused(observer, now, admitted, effects);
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
    fn tend_attempts(&mut self, observer: &mut impl Observer, now: Now, time_ms: u64, effects: &mut Vec<Effect<C>>) {
        while let Some((mut attempt, at)) = self.jobs.to_find.pop() {
            attempt.time_ms = time_ms.max(attempt.time_ms + 1);
            let (id, job) = (id_of(attempt.run, false, attempt.time_ms), &attempt.job);
            match admit_dry_run(&self.registry, id, (&job.thunk(), &job.arguments), true) {
                Ok(transaction) if self.groups.is_some() => {
                    self.begin_trial(Box::new(attempt).into(), (at, transaction), now, effects);
                }
                // Without groups the thunk itself has given that reason, and gives it again.
                _ => self.jobs.found.push((attempt, Footprint::new())),
            }
        }
        while let Some((attempt, found)) = self.jobs.found.pop() {
            self.jobs.open -= 1;
            let (run, id) = (attempt.run, attempt.run.id);
            let keys = match self.groups {
                Some(_) => Keys::DiscoveredRun(
                    found.write_all([id.job_key(), id.failure_key(), attempt.job.needed_key(id)]),
                    run,
                ),
                None => Keys::Scheduled(run),
            };
            self.submit_run(observer, now, (attempt, keys), effects);
        }
    }

    /// The keys of a transaction that may touch the rows of this run's job, and all beside them.
    fn open_keys(&self, of: Run, run: Option<Run>) -> Keys {
        match self.host() {
            Some(host) => Keys::in_group(host.layout().map().owner(&of.id.job_key()), run),
            None => run.map_or(Keys::Open, Keys::Scheduled),
        }
    }

    /// When the next round of a group may begin, as far as that is known now.
    fn next_round(&mut self, (group, due): (GroupId, Hlc), time: Hlc, now: Now) -> Monotonic {
        let (_, node) = self
            .nodes()
            .find(|(of, _)| *of == group)
            .expect("a schedule is that of a group here");
        let is_member = |coordinator: &&_| group == GroupId::ROOT || node.membership().is_member(**coordinator);
        let mut coordinators = self.node.membership().coordinators.iter().filter(is_member);
        let (rank, evaluated) = (
            coordinators.position(|coordinator| *coordinator == self.node.id()),
            node.evaluated(),
        );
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
        self.jobs
            .stands_in
            .extend((rank > 0 && turn <= now.monotonic).then_some(group));
        // What a replica has not evaluated may hold the same run already. If that run is poison, an
        // operator would have to skip each copy.
        let is_current = evaluated >= self.jobs.began && self.behind_by(now).is_none();
        if !is_current || self.room.is_full() || self.is_short_of_memory() {
            return now.monotonic.plus(PAUSE);
        }
        match self.jobs.stands_in.contains(&group) {
            true => self.jobs.paused_until,
            false => self.jobs.paused_until.max(turn),
        }
    }

    /// Submits the record of a run, or notes a failure if there can be none.
    fn submit_run(
        &mut self,
        observer: &mut impl Observer,
        now: Now,
        (attempt, keys): (Attempt, Keys),
        effects: &mut Vec<Effect<C>>,
    ) {
        let (run, id) = (attempt.run, id_of(attempt.run, false, attempt.time_ms));
        if self.jobs.skipped.contains(&mark_of(id)) {
            return self.jobs.fail(run, &Abort::Skipped, false);
        }
        match self.admit_own(id, (attempt.job.thunk(), attempt.job.arguments.clone()), keys) {
            Ok(transaction) => self.submit_own(observer, now, (Some(Box::new(attempt)), transaction), effects),
            Err(error) => {
                let lacks_code = matches!(error, NotSubmitted::NoFootprint(FootprintError::UnknownThunk(_)));
                self.jobs.fail(run, &error, lacks_code);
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
        (attempt, transaction): (Option<Box<Attempt>>, Transaction),
        effects: &mut Vec<Effect<C>>,
    ) {
        self.requests += 1;
        self.jobs.open += 1;
        let request = RequestId(self.requests);
        self.waiting.insert(request, Waiting::Job(attempt));
        self.step_node(observer, now, protocol::Input::Submit { request, transaction }, effects);
    }
}
