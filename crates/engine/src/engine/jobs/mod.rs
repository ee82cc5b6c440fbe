//! How the engine submits the jobs that are due, and collects what has expired, in rounds.
//!
//! Nothing here is needed for a job to take effect at most once, and nothing is persisted: the
//! evaluation of a run checks that it is still due. The engine only sees to it that some node
//! submits each run, and that mostly only one does. See `docs/internals/protocol.md#jobs`.

mod throttle;
mod unregistered;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::context::{Context, id_from_seed};
use super::messages::{DiskRoom, Work};
use crate::client::{NotSubmitted, admit, admit_submitted, arguments};
use plimsoll_core::id::{GroupId, TransactionId};
use plimsoll_core::key::Value;
use plimsoll_core::limits::JOBS_IN_ROUND_MAX;
use plimsoll_core::table::deletion::DeleteLater;
use plimsoll_core::thunk::job::{BACKDATED, Failure, Job, MAINTENANCE_PREFIX, Run};
use plimsoll_core::thunk::{Agenda, Collect, FootprintError, Keys, RunFailed, Submitted, Thunk};
use plimsoll_core::time::{Hlc, Monotonic, Now};
use plimsoll_core::transaction::{Abort, Outcome, Settlement, ThunkId, Transaction};
use plimsoll_protocol::{Refusal, Reply};
use throttle::Throttle;
use unregistered::Unregistered;

/// For how long the first due job must stay unrun before the next coordinator stands in.
const STAND_IN_AFTER: Duration = Duration::from_secs(2);

/// The pause after a round in which a run had no outcome, or had to yield.
const PAUSE: Duration = Duration::from_millis(20);

/// The pause after a round whose runs all had to wait for disk space.
const PAUSE_FOR_SPACE: Duration = Duration::from_millis(100);

/// The longest sleep before a job, since the time may step meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// The bits of a transaction id that are neither its time nor fixed by the UUID format.
type Mark = u64;

/// One attempt at a run.
#[derive(Debug)]
pub(crate) struct Attempt {
    run: Run,
    job: Job,
    /// The time in its id.
    time_ms: u64,
}

/// What the engine does for the jobs.
#[derive(Debug)]
pub(crate) enum JobStep {
    /// Submit a run, or without an attempt a collection or the record of a failure.
    Submit(Option<Box<Attempt>>, Transaction),
    /// Ask the worker what is due.
    Ask(Work),
}

#[derive(Debug, Default)]
pub(crate) struct Jobs {
    /// Whether this node runs no job and collects no expired row.
    pub(crate) is_stopped: bool,
    /// When to look again, if no input comes before.
    wake_at: Monotonic,
    /// How many of the engine's transactions wait for their end.
    open: usize,
    /// Whether the worker has yet to answer with an agenda.
    is_asking: bool,
    paused_until: Monotonic,
    /// The time at which this process began.
    began: Option<Hlc>,
    /// The first job of each group that is due, and since when it has been that.
    overdue: BTreeMap<GroupId, (Hlc, Monotonic)>,
    /// The groups for which this node submits although it is not their first coordinator.
    stands_in: BTreeSet<GroupId>,
    /// What is to be submitted after the present step.
    agenda: Agenda,
    failed: Vec<(String, RunFailed)>,
    /// The last transactions that were skipped. A run among them must not be repeated,
    /// and the process that submitted it has mostly died of it.
    skipped: VecDeque<Mark>,
    throttle: Throttle,
    /// How many records were void. Calls that wait for a batch must not slow it down.
    voided: u64,
    unregistered: Unregistered,
    /// The result of the present call of `tend`.
    steps: Vec<JobStep>,
}

impl Jobs {
    pub(crate) fn wake_at(&self) -> Monotonic {
        self.wake_at
    }

    pub(crate) fn on_agenda(&mut self, agenda: Agenda, now: Monotonic) {
        if agenda.runs.is_empty() && agenda.expired.is_empty() {
            self.paused_until = now.plus(PAUSE);
        }
        (self.agenda, self.is_asking) = (agenda, false);
    }

    /// Notes the skipped ones among the transactions of all nodes.
    pub(crate) fn on_evaluated(&mut self, settlements: &[Settlement]) {
        for settlement in settlements {
            self.voided += u64::from(settlement.outcome.is_void());
            // The records that delete contributions end as skipped too, and have no time.
            if matches!(settlement.outcome, Outcome::Aborted(Abort::Skipped)) && settlement.id.unix_millis() > 0 {
                self.note_skipped(settlement.id);
            }
        }
    }

    fn note_skipped(&mut self, id: TransactionId) {
        self.skipped.truncate(JOBS_IN_ROUND_MAX);
        self.skipped.push_front(mark_of(id));
    }

    /// Notes how long the worker has taken for these transactions.
    #[inline]
    pub(crate) fn on_worked(&mut self, settlements: &[Settlement], took: Duration) {
        if self.open > 0 {
            self.throttle.on_worked(settlements, took);
        }
    }

    /// Takes the end of a run, or with `None` that of a collection or of the record of a failure.
    pub(crate) fn on_reply(&mut self, attempt: Option<Box<Attempt>>, reply: Reply, now: Monotonic) {
        self.open -= 1;
        let abort = match reply {
            Reply::Settled(settlement) => match settlement.outcome {
                Outcome::Committed(_) => return,
                // The next round pauses or ends the job, as it would if this process had died.
                Outcome::Aborted(Abort::Skipped) => {
                    self.note_skipped(settlement.id);
                    None
                }
                Outcome::Aborted(abort) => Some(abort),
            },
            Reply::Refused(refusal @ Refusal::Lacking { .. }) => match &attempt {
                Some(attempt) => return self.fail(attempt, &refusal, true),
                None => None,
            },
            // The process is about to end, and every round until then would be refused too.
            Reply::Refused(Refusal::Resigned { .. }) => {
                self.paused_until = now.plus(SLEEP_MAX);
                return;
            }
            _ => None,
        };
        match attempt.zip(abort) {
            Some((attempt, abort)) if is_own(attempt.run, &abort) => {
                let is_meant = matches!(abort, Abort::Refused(_) | Abort::Declined { .. });
                let needs_index = matches!(abort, Abort::Void { .. });
                self.fail(&attempt, &abort, needs_index || !is_meant && is_kept(&attempt.job));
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

    /// Submits what the last step has left, or begins a round if one is due. A group's round waits
    /// while `has_capacity` is false for it.
    pub(crate) fn tend(
        &mut self,
        cx: &Context,
        now: Now,
        room: DiskRoom,
        has_capacity: impl Fn(GroupId) -> bool,
    ) -> Vec<JobStep> {
        let time_ms = cx.root.time(now).unix_millis();
        let time = Hlc::from_unix_millis(time_ms);
        self.began = Some(self.began.map_or(time, |began| began.min(time)));
        if self.open == 0 && self.throttle.is_in_round() {
            let evaluated: u64 = cx.nodes().map(|(_, node)| node.counters().evaluated).sum();
            let evaluated = evaluated.saturating_sub(self.voided);
            self.throttle
                .on_round_ended(evaluated, 2 * cx.root.standing_lead(), now.monotonic);
        }
        let is_short_of_space = self.hold_back_for(room, now.monotonic);
        let is_throttled = self.submit_agenda(cx, time_ms, now.monotonic);
        if is_throttled && self.open == 0 {
            // Another job may become due meanwhile.
            self.paused_until = self.throttle.resumes_at.min(now.monotonic.plus(PAUSE));
        }
        if is_short_of_space && self.open == 0 && !is_throttled {
            self.paused_until = now.monotonic.plus(PAUSE_FOR_SPACE);
        }
        self.submit_failures(cx, time_ms, now.monotonic);
        self.wake_at = Monotonic::NEVER;
        if !self.is_asking && self.open == 0 && !self.is_stopped {
            let mut groups = Vec::new();
            for (group, due) in cx.findings.next_jobs() {
                self.unregistered.tend(cx, now.monotonic);
                let round_at = self.next_round(cx, (group, due), (time, now.monotonic), &has_capacity);
                self.wake_at = self.wake_at.min(round_at);
                groups.extend((round_at <= now.monotonic).then_some(group));
            }
            if !groups.is_empty() {
                (self.wake_at, self.is_asking) = (Monotonic::NEVER, true);
                self.steps.push(JobStep::Ask(Work::Agenda(time, groups)));
            }
        }
        std::mem::take(&mut self.steps)
    }

    /// Takes the runs off the agenda for which the disk has no room, and returns whether there were
    /// any. They stay due.
    fn hold_back_for(&mut self, room: DiskRoom, now: Monotonic) -> bool {
        if room == DiskRoom::Enough {
            self.throttle.on_enough_space();
            return false;
        }
        let before = self.agenda.runs.len();
        self.agenda.runs.retain(|(_, job)| match job {
            Some(job) if room == DiskRoom::Full => job.name == DeleteLater::NAME,
            Some(job) if job.name.starts_with(MAINTENANCE_PREFIX) => !self.throttle.waits_for_space(now),
            _ => true,
        });
        self.agenda.runs.len() < before
    }

    /// Returns whether the throttle has held back a batch of maintenance.
    fn submit_agenda(&mut self, cx: &Context, time_ms: u64, now: Monotonic) -> bool {
        let Agenda { runs, errors, expired } = std::mem::take(&mut self.agenda);
        for (group, (keys, upto)) in expired {
            let id = id_from_seed(upto.as_bytes(), time_ms);
            let arguments = arguments(&Collect { keys, upto }).expect("an agenda is bounded");
            let mut admitted = admit(&cx.registry, id, ThunkId::of::<Collect>(), arguments);
            // L-5: the queue may name deleted keys that have another owner by now.
            if cx.host.is_divided
                && let Ok(transaction) = &mut admitted
            {
                transaction.header.placement.home = Some(group);
            }
            self.submit_builtin(admitted, now);
        }
        let mut is_throttled = false;
        let batches = runs
            .iter()
            .filter(|(_, job)| job.as_ref().is_some_and(is_batch))
            .count();
        for (run, job) in runs {
            let Some(mut job) = job else {
                let (error, will_retry) = ("its row was changed by a raw write".to_owned(), false);
                self.failed.push((String::new(), RunFailed { run, error, will_retry }));
                continue;
            };
            if is_batch(&job) && !self.throttle.admits(now) {
                is_throttled = true;
                continue;
            }
            let arranged = |active| cx.registry.arranged(&job.thunk(), &job.arguments, active);
            job.arguments = cx.active.as_deref().and_then(arranged).unwrap_or(job.arguments);
            let attempt = Attempt { run, job, time_ms };
            match errors.get(&run.id).filter(|error| pause_of(cx).as_ref() == Some(error)) {
                Some(pause) => self.fail(&attempt, pause, true),
                None if is_batch(&attempt.job) && may_chain(cx) => self.submit_chain(cx, attempt, batches),
                None => self.submit_run(cx, attempt, Keys::Scheduled(run)),
            }
        }
        is_throttled
    }

    /// Submits the runs of a job's next batches, as many as its share of the window among so many
    /// `jobs`. Each names the time at which the one before it leaves the job, so those behind a
    /// failed or skipped one do nothing.
    fn submit_chain(&mut self, cx: &Context, first: Attempt, jobs: usize) {
        let Attempt { mut run, job, time_ms } = first;
        let mut due = run.due.max(Hlc::from_unix_millis(time_ms).minus(BACKDATED));
        for _ in 0..self.throttle.window().div_ceil(jobs) {
            let (job, open) = (job.clone(), self.open);
            due = due.next();
            self.submit_run(cx, Attempt { run, job, time_ms }, Keys::Batch(run, due));
            if self.open == open {
                return;
            }
            self.throttle.on_chained(id_of(run, false, time_ms));
            run.due = due;
        }
    }

    fn submit_failures(&mut self, cx: &Context, time_ms: u64, now: Monotonic) {
        while let Some((thunk, failed)) = self.failed.pop() {
            let (node, job, error) = (cx.id(), failed.run.id, &failed.error);
            tracing::warn!(%node, %job, thunk, error, will_retry = failed.will_retry, "a scheduled transaction failed");
            let call = (
                ThunkId::of::<RunFailed>(),
                arguments(&failed).expect("an error is short"),
            );
            let keys = keys_of_failure(cx, failed.run);
            self.submit_builtin(admit_with_keys(cx, id_of(failed.run, true, time_ms), call, keys), now);
        }
    }

    /// When the next round of a group may begin, as far as that is known now.
    fn next_round(
        &mut self,
        cx: &Context,
        (group, due): (GroupId, Hlc),
        (time, now): (Hlc, Monotonic),
        has_capacity: impl Fn(GroupId) -> bool,
    ) -> Monotonic {
        let Some(rank) = rank_in(cx, group) else {
            return Monotonic::NEVER;
        };
        if time <= due {
            let until = Duration::from_millis(due.unix_millis() - time.unix_millis() + 1);
            return now.plus(until.min(SLEEP_MAX));
        }
        let (first, since) = self.overdue.entry(group).or_insert((due, now));
        if std::mem::replace(first, due) != due {
            *since = now;
        }
        let turn = since.plus(STAND_IN_AFTER * rank as u32);
        self.stands_in.extend((rank > 0 && turn <= now).then_some(group));
        // What a replica has not evaluated may hold the same run already. If that run is poison, an
        // operator would have to skip each copy.
        if Some(cx.node_of(group).evaluated()) < self.began || !has_capacity(group) {
            return now.plus(PAUSE);
        }
        match self.stands_in.contains(&group) {
            true => self.paused_until,
            false => self.paused_until.max(turn),
        }
    }

    /// Submits the record of a run, or notes a failure if there can be none.
    fn submit_run(&mut self, cx: &Context, attempt: Attempt, keys: Keys) {
        let id = id_of(attempt.run, false, attempt.time_ms);
        if self.skipped.contains(&mark_of(id)) {
            return match pause_of(cx) {
                Some(pause) => self.fail(&attempt, &pause, true),
                None => self.fail(&attempt, &Abort::Skipped, false),
            };
        }
        match admit_with_keys(cx, id, (attempt.job.thunk(), attempt.job.arguments.clone()), keys) {
            Ok(transaction) => self.submit(Some(Box::new(attempt)), transaction),
            Err(error) => {
                let lacks_code = matches!(error, NotSubmitted::NoFootprint(FootprintError::UnknownThunk(_)));
                self.fail(&attempt, &error, lacks_code || is_kept(&attempt.job));
            }
        }
    }

    /// Submits a transaction of a built-in thunk, which a registry need not have.
    fn submit_builtin(&mut self, admitted: Result<Transaction, NotSubmitted>, now: Monotonic) {
        match admitted {
            Ok(transaction) => self.submit(None, transaction),
            Err(_) => self.paused_until = now.plus(SLEEP_MAX),
        }
    }

    fn submit(&mut self, attempt: Option<Box<Attempt>>, transaction: Transaction) {
        self.open += 1;
        self.steps.push(JobStep::Submit(attempt, transaction));
    }
}

/// Whether a job is built in, and goes on batch by batch.
fn is_batch(job: &Job) -> bool {
    job.name.starts_with(MAINTENANCE_PREFIX) || job.name == DeleteLater::NAME
}

/// Whether several batches of one job are submitted at once, because each would mostly wait for the
/// network. With groups, a batch needs the claims that a dry run finds after the one before it.
fn may_chain(cx: &Context) -> bool {
    !cx.root.standing_lead().is_zero() && !cx.host.is_divided
}

/// The position of this node among those that submit the jobs of a group, if it is one of them.
fn rank_in(cx: &Context, group: GroupId) -> Option<usize> {
    let (root, members) = (cx.root.membership(), cx.node_of(group).membership());
    let submits = |node: &&_| (group == GroupId::ROOT || members.is_member(**node)) && !cx.follows(**node);
    // Other members submit only if no coordinator runs the active build.
    let has_none = cx.active.is_some() && !root.coordinators.iter().any(|node| submits(&node));
    let candidates = if has_none { &root.members } else { &root.coordinators };
    candidates.iter().filter(submits).position(|node| *node == cx.id())
}

/// The error of a job whose run was skipped, in a cluster that skips unaided. As long as this is
/// its last error, the job is put off without running, or it would crash the nodes again.
fn pause_of(cx: &Context) -> Option<String> {
    cx.active_build().map(Failure::pause)
}

/// The keys for recording the failure of a run, which touches only rows beside those of its job.
fn keys_of_failure(cx: &Context, run: Run) -> Keys {
    match cx.host.is_divided {
        true => Keys::in_group(cx.host.layout().map().owner(&run.id.job_key())),
        false => Keys::Open,
    }
}

fn admit_with_keys(
    cx: &Context,
    id: TransactionId,
    (thunk, arguments): (ThunkId, Value),
    keys: Keys,
) -> Result<Transaction, NotSubmitted> {
    admit_submitted(&cx.registry, id, Submitted::new(thunk, arguments, keys))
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
        Abort::Cancelled { .. } | Abort::IdTaken { .. } => false,
        Abort::Void { index: None, .. } | Abort::Unseeded { .. } => false,
        _ => true,
    }
}

/// The id of an attempt at `run`, or at recording its failure. All attempts have the same mark.
fn id_of(run: Run, is_failure: bool, unix_millis: u64) -> TransactionId {
    let seed = [run.id.0, run.due.bits().into(), is_failure.into()].map(u128::to_le_bytes);
    id_from_seed(seed.as_flattened(), unix_millis)
}

fn mark_of(id: TransactionId) -> Mark {
    id.as_u128() as Mark
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at;
    use plimsoll_core::thunk::job::JobId;

    /// The jobs that are left of an agenda with one of each kind.
    fn admitted(jobs: &mut Jobs, room: DiskRoom, second: u64) -> Vec<String> {
        let due = at(1).hlc;
        let run_of = |name: &str| {
            let job = job(name, due);
            (Run { due, id: JobId(7) }, Some(job))
        };
        jobs.agenda.runs = ["remind", MAINTENANCE_PREFIX, DeleteLater::NAME].map(run_of).into();
        let is_short = jobs.hold_back_for(room, Monotonic(second * 1_000_000));
        assert_eq!(is_short, jobs.agenda.runs.len() < 3);
        jobs.agenda.runs.drain(..).map(|(_, job)| job.unwrap().name).collect()
    }

    /// A job as it is read from its row.
    fn job(name: &str, due: Hlc) -> Job {
        let fields = (name.to_owned(), 1_u32, Value::default(), due, None::<Duration>, 0_u32);
        let row = plimsoll_core::codec::encode_value(&fields).expect("a small value");
        plimsoll_core::codec::decode_value(&row).expect("the fields of a job")
    }

    #[test]
    fn a_full_disk_admits_only_deletions_and_a_recovering_one_delays_builds_for_a_while() {
        let jobs = &mut Jobs::default();
        assert_eq!(admitted(jobs, DiskRoom::Full, 0), [DeleteLater::NAME]);
        assert_eq!(admitted(jobs, DiskRoom::Recovering, 1), ["remind", DeleteLater::NAME]);
        assert_eq!(admitted(jobs, DiskRoom::Recovering, 100).len(), 2);
        assert_eq!(admitted(jobs, DiskRoom::Recovering, 200).len(), 3);
        assert_eq!(admitted(jobs, DiskRoom::Enough, 201).len(), 3);
        assert_eq!(admitted(jobs, DiskRoom::Recovering, 202).len(), 2);
    }

    #[test]
    fn a_skipped_run_is_left_to_the_next_round_even_if_its_submitter_has_survived() {
        let run = Run {
            due: at(1).hlc,
            id: JobId(7),
        };
        let job = job("poison", run.due);
        let attempt = Attempt {
            run,
            job,
            time_ms: 1_000,
        };
        let skipped = Settlement {
            record: at(2),
            id: id_of(run, false, attempt.time_ms),
            effective: at(2),
            outcome: Outcome::Aborted(Abort::Skipped),
        };
        let mut jobs = Jobs {
            open: 1,
            ..Jobs::default()
        };
        jobs.on_reply(Some(Box::new(attempt)), Reply::Settled(skipped), Monotonic(0));
        assert!(jobs.failed.is_empty(), "it would end for good: {:?}", jobs.failed);
        assert!(jobs.skipped.contains(&mark_of(id_of(run, false, 2_000))));
    }
}
