//! How transactions change the schedule: they add and cancel jobs, and each run removes its own.
//!
//! A run removes its job in the transaction in which the job's thunk commits. That is why a job
//! takes effect once, however many nodes submit it. See `docs/internals/protocol.md#jobs`. Tests:
//! `tests/table/schedule.rs`, and under faults `sim/tests/tables.rs`.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::action_queue::ActionId;
use super::job::{Failure, Job, JobId, Run};
use super::{Evaluation, Thunk};
use crate::codec::{self, EncodeError};
use crate::key::{Key, Value};
use crate::limits::JOB_ARGUMENTS_BYTES_MAX;
use crate::names::type_name;
use crate::record::Rules;
use crate::time::Hlc;
use crate::transaction::{Abort, ThunkId};

/// A job that could not be run is put off by the first time, and then by twice as long each time,
/// up to the second.
const POSTPONED_BY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

impl Evaluation<'_> {
    /// Schedules `thunk` as a transaction of its own, at `at` or as soon as possible after it. The
    /// job exists only if this transaction commits. It then takes effect once, unless it aborts or
    /// is [cancelled](Evaluation::cancel).
    ///
    /// # Errors
    ///
    /// The program has not registered the thunk, this transaction is not
    /// [open](Thunk::FINDS_KEYS), or the encoded thunk has more than [`JOB_ARGUMENTS_BYTES_MAX`]
    /// bytes.
    pub fn schedule<T: Thunk>(&mut self, at: Hlc, thunk: &T) -> Result<JobId, Abort> {
        self.check_open("schedules a job")?;
        self.check_schedulable(&ThunkId::of::<T>(), type_name::<T>)?;
        let job = job_of(ThunkId::of::<T>(), thunk, at, None)?;
        let id = self.next_job_id(&job.name, &job.arguments);
        self.keeping_books(|this| this.put_job(id, &job))?;
        self.bind(id)?;
        Ok(id)
    }

    /// Schedules `thunk` to run once in each `period`, the first time one period from now.
    ///
    /// It replaces the recurring job of the same `name`, and keeps that job's next time if the
    /// period is the same. So a program can call this at every start. Runs that are missed while
    /// the database is down become a single run.
    ///
    /// # Errors
    ///
    /// The same as for [`schedule`](Evaluation::schedule), or the period is below a millisecond.
    pub fn schedule_every<T: Thunk>(&mut self, name: &str, period: Duration, thunk: &T) -> Result<JobId, Abort> {
        self.schedule_recurring(name, None, period, thunk)
    }

    /// Like [`schedule_every`](Evaluation::schedule_every), at `first` and at whole periods after
    /// it. Those of these times that have passed are left out, so 03:00 of any day since 2024 with
    /// a period of a day means every day at 03:00.
    ///
    /// A job of this `name` and period keeps its next time if that is one of these and has come, so
    /// a call at every start loses no run that is overdue.
    ///
    /// # Errors
    ///
    /// The same as for [`schedule_every`](Evaluation::schedule_every), or `first` is
    /// [`Hlc::ZERO`], which stands for every time before 2024.
    pub fn schedule_every_from<T: Thunk>(
        &mut self,
        name: &str,
        first: Hlc,
        period: Duration,
        thunk: &T,
    ) -> Result<JobId, Abort> {
        if first == Hlc::ZERO && codec::follows(Rules::Level7) {
            return Err(Abort::Malformed(format!(
                "the job {name:?} begins no later than 1 January 2024 at 00:00 UTC, where timestamps begin, so its \
                 time of day is lost; give a later time"
            )));
        }
        self.schedule_recurring(name, Some(first), period, thunk)
    }

    fn schedule_recurring<T: Thunk>(
        &mut self,
        name: &str,
        first: Option<Hlc>,
        period: Duration,
        thunk: &T,
    ) -> Result<JobId, Abort> {
        self.check_open("schedules a job")?;
        self.check_schedulable(&ThunkId::of::<T>(), type_name::<T>)?;
        if period < Duration::from_millis(1) {
            let text = format!("the job {name:?} has a period of {period:?}, but the shortest is 1ms");
            return Err(Abort::Malformed(text));
        }
        let (id, now) = (JobId::named(name), self.now().hlc);
        let mut job = job_of(
            ThunkId::of::<T>(),
            thunk,
            first.unwrap_or(now.plus(period)),
            Some(period),
        )?;
        if job.due < now {
            job = job.after(now).expect("the job recurs");
        }
        let before = self.keeping_books(|this| this.job(id))?;
        self.unbind(id, before.is_some())?;
        if let Some(before) = before {
            self.keeping_books(|this| this.remove_job(id, &before))?;
            let is_overdue_run = |first: Hlc| {
                let since = before.due.unix_millis().checked_sub(first.unix_millis());
                before.due <= now && since.is_some_and(|ms| u128::from(ms).is_multiple_of(period.as_millis()))
            };
            if before.period == job.period && first.is_none_or(is_overdue_run) {
                job.due = before.due;
            }
        }
        self.keeping_books(|this| this.put_job(id, &job))?;
        self.bind(id)?;
        Ok(id)
    }

    /// Schedules one of Plimsoll's own thunks, in place of the job with this id. Its scope stays.
    pub(crate) fn schedule_as<T: Serialize + DeserializeOwned>(
        &mut self,
        id: JobId,
        at: Hlc,
        (thunk, arguments): (ThunkId, &T),
    ) -> Result<(), Abort> {
        self.keeping_books(|this| {
            this.unschedule(id)?;
            this.put_job(id, &job_of(thunk, arguments, at, None)?)
        })
    }

    /// Cancels a job, and removes the record of its failure if there is one. Returns whether the
    /// job was still waiting: if so, it will not run again.
    ///
    /// # Errors
    ///
    /// This transaction is not [open](Thunk::FINDS_KEYS).
    pub fn cancel(&mut self, id: JobId) -> Result<bool, Abort> {
        self.check_open("cancels a job")?;
        self.keeping_books(|this| {
            let had_failed = this.rules >= Rules::Level7 && this.failure(id)?.is_some();
            let was_waiting = this.unschedule(id)?;
            // An action may have this id too, and keeps its scope.
            if was_waiting || had_failed {
                this.unbind(id, true)?;
            }
            crate::table::deletion::release(this, id)?;
            Ok(was_waiting)
        })
    }

    fn unschedule(&mut self, id: JobId) -> Result<bool, Abort> {
        self.check_open("cancels a job")?;
        if self.get(&id.failure_key())?.is_some() {
            self.write_own(&id.failure_key(), None)?;
            if self.has_failed_action(id)? {
                self.set_action(ActionId(id), None)?;
            }
        }
        let job = self.job(id)?;
        if let Some(job) = &job {
            self.remove_job(id, job)?;
            self.take_kept_action(id)?;
        }
        Ok(job.is_some())
    }

    /// Takes a run off the schedule, before its thunk is evaluated, which may then cancel the next
    /// one. Fails with [`Abort::Stale`] unless this very call is due.
    pub(super) fn begin_run(&mut self, run: Run, thunk: &ThunkId, arguments: &Value) -> Result<(), Abort> {
        // A job of 0.2.0 has its arguments by position, and its run has them as the build does.
        let is_marked = self.is_marked;
        let is_arranged = |job: &Job| is_marked && codec::Annexed::of(job.arguments.as_bytes()).is_none();
        let is_called = |job: &Job| job.thunk() == *thunk && (job.arguments == *arguments || is_arranged(job));
        let Some(job) = self.due_job(run)?.filter(is_called) else {
            let (at, keys) = (run.due, vec![run.id.job_key()]);
            return Err(Abort::Stale { at, keys });
        };
        if job.postponed > 0 {
            self.write_own(&run.id.failure_key(), None)?;
        }
        if job.period.is_none() {
            self.take_kept_action(run.id)?;
        }
        self.descend_from(run.id, job.period.map(|_| job.due));
        self.replace_job(run.id, &job, job.after(self.now().hlc))?;
        self.inherit(run.id, job.period.is_none())
    }

    /// Begins a [chained](super::Keys::Batch) run, and returns the arguments of its batch.
    #[cold]
    pub(super) fn begin_batch(&mut self, run: Run, thunk: &ThunkId, next: Hlc) -> Result<Value, Abort> {
        let arguments = self.job(run.id)?.map(|job| job.arguments).unwrap_or_default();
        self.begin_run(run, thunk, &arguments)?;
        self.chain_batch(next);
        Ok(arguments)
    }

    /// The job with this id. A value of another type, which only a raw write can leave, is no job.
    fn job(&mut self, id: JobId) -> Result<Option<Job>, Abort> {
        let stored = self.get(&id.job_key())?;
        Ok(stored.and_then(|stored| codec::decode_value(&stored).ok()))
    }

    /// The job of a run, if the run has neither happened nor been cancelled, and its time has come.
    fn due_job(&mut self, run: Run) -> Result<Option<Job>, Abort> {
        let now = self.now().hlc;
        Ok(self.job(run.id)?.filter(|job| job.due == run.due && job.due <= now))
    }

    fn failure(&mut self, id: JobId) -> Result<Option<Failure>, Abort> {
        Ok(self
            .get(&id.failure_key())?
            .and_then(|stored| codec::decode_value(&stored).ok()))
    }

    /// Makes a job that has failed due now, and returns whether it did. One that has failed for
    /// good or is paused stays so, unless this `revives` it.
    pub(super) fn retry(&mut self, id: JobId, revives: bool) -> Result<bool, Abort> {
        let Some(mut failure) = self.failure(id)?.filter(|failure| failure.will_retry || revives) else {
            return Ok(false);
        };
        if !failure.will_retry && self.has_failed_action(id)? {
            // The job would only repeat its refusal of the unknown outcome.
            self.forget_refusal(ActionId(id))?;
            return self.retry_action(ActionId(id));
        }
        let Some(job) = self.job(id)?.or(revives.then(|| failure.job.clone())) else {
            return Ok(false);
        };
        // The run of a job that was put off removes its failure.
        self.set_job(
            id,
            Some(Job {
                due: self.now().hlc,
                postponed: 1,
                ..job
            }),
        )?;
        if revives && self.has_short_leases() && failure.is_pause() {
            return self.write_own(&id.failure_key(), None).map(|()| true);
        }
        failure.will_retry = true;
        self.put_own(&id.failure_key(), &failure).map(|()| true)
    }

    pub(super) fn set_job(&mut self, id: JobId, job: Option<Job>) -> Result<(), Abort> {
        if let Some(before) = self.job(id)? {
            self.remove_job(id, &before)?;
        }
        job.map_or(Ok(()), |job| self.put_job(id, &job))
    }

    pub(crate) fn write_own(&mut self, key: &Key, value: Option<Value>) -> Result<(), Abort> {
        self.with_privilege(true, |this| match value {
            Some(value) => this.put(key, value),
            None => this.delete(key),
        })
    }

    pub(super) fn put_own<T: Serialize + DeserializeOwned>(&mut self, key: &Key, value: &T) -> Result<(), Abort> {
        let value = self.encoded(key, codec::encode_value(value))?;
        self.write_own(key, Some(value))
    }

    fn replace_job(&mut self, id: JobId, job: &Job, next: Option<Job>) -> Result<(), Abort> {
        self.remove_job(id, job)?;
        next.map_or(Ok(()), |next| self.put_job(id, &next))
    }

    fn put_job(&mut self, id: JobId, job: &Job) -> Result<(), Abort> {
        self.put_own(&id.job_key(), job)?;
        // The time may differ from that in a dry run.
        self.write_unchecked(&Run { due: job.due, id }.key(), Some(Value::default()))?;
        self.count_needed(job.needed_key(id), 1)
    }

    fn remove_job(&mut self, id: JobId, job: &Job) -> Result<(), Abort> {
        self.write_own(&id.job_key(), None)?;
        self.write_unchecked(&Run { due: job.due, id }.key(), None)?;
        self.count_needed(job.needed_key(id), -1)
    }

    pub(super) fn count_needed(&mut self, key: Key, change: i64) -> Result<(), Abort> {
        let count = self
            .get(&key)?
            .and_then(|count| codec::decode_value::<u64>(&count).ok());
        match count.unwrap_or(0).saturating_add_signed(change) {
            0 => self.write_own(&key, None),
            count => self.put_own(&key, &count),
        }
    }
}

fn job_of<T: Serialize + DeserializeOwned>(
    id: ThunkId,
    thunk: &T,
    due: Hlc,
    period: Option<Duration>,
) -> Result<Job, Abort> {
    let what = || format!("the arguments of the scheduled thunk {id}");
    let arguments = encode_arguments(thunk).map_err(|error| match error {
        EncodeError::Oversized { bytes, limit } => Abort::TooLarge {
            what: what(),
            bytes: bytes as u64,
            limit: limit as u64,
        },
        error => Abort::Malformed(format!("{}: {error}", what())),
    })?;
    Ok(Job {
        name: id.name.to_string(),
        version: id.version,
        arguments,
        due,
        period,
        postponed: 0,
    })
}

/// Encodes arguments like a row, because a later build may be the one that reads them.
fn encode_arguments<T: Serialize + DeserializeOwned>(thunk: &T) -> Result<Value, EncodeError> {
    let limit = JOB_ARGUMENTS_BYTES_MAX;
    if !codec::is_exact() {
        return codec::encode_value_within(thunk, limit);
    }
    let named = codec::encode_row(thunk, &[], 1)?;
    match codec::without_annex(named.as_bytes()).len() {
        bytes if bytes > limit => Err(EncodeError::Oversized { bytes, limit }),
        _ => Ok(named),
    }
}

/// Records that a run has failed, and takes it off the schedule.
///
/// An aborted transaction writes nothing, so this is a transaction of its own. The error is among
/// its arguments, because replicas of different builds may word the same abort differently.
#[derive(Debug, Serialize, Deserialize)]
pub struct RunFailed {
    pub run: Run,
    pub error: String,
    /// Whether the run is tried again.
    pub will_retry: bool,
}

impl Thunk for RunFailed {
    const NAME: &'static str = "plimsoll.run_failed";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    type Output = ();

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        let (id, now) = (self.run.id, evaluation.now().hlc);
        let Some(job) = evaluation.job(id)?.filter(|job| job.due == self.run.due) else {
            return evaluation.write_own(&self.run.key(), None);
        };
        let next = match self.will_retry {
            true => Some(Job {
                due: now.plus(POSTPONED_BY.1.min(POSTPONED_BY.0 * (1 << job.postponed.min(16)))),
                postponed: job.postponed.saturating_add(1),
                ..job.clone()
            }),
            false => job.after(now),
        };
        evaluation.replace_job(id, &job, next)?;
        if !self.will_retry
            && let Some(action) = evaluation.take_kept_action(id)?
            // The program may have enqueued another one under the same key meanwhile.
            && evaluation.action(ActionId(id))?.is_none()
        {
            evaluation.set_action(ActionId(id), Some(&action))?;
        }
        let before = evaluation.failure(id)?;
        let failure = Failure {
            job,
            at: now,
            error: self.error.clone(),
            will_retry: self.will_retry,
            count: before.map_or(1, |before| before.count.saturating_add(1)),
        };
        evaluation.put_own(&id.failure_key(), &failure)
    }
}
