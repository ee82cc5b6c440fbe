//! `jobs retry` and `jobs cancel`, which change any number of jobs and actions in batches.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::action::ACTIONS;
use plimsoll::query::{ReadMode, Scan};
use plimsoll::runtime::{ReadError, SubmitError};
use plimsoll::schedule::{FAILURES, JOBS, JobId};
use plimsoll::transaction::Abort;
use plimsoll_core::thunk::action_queue::{is_failing, job_id};
use plimsoll_core::thunk::administer::Administer;
use serde_json::json;

use crate::command::{Answer, say};

/// Ids in one transaction. It is halved where large arguments exceed the cost limit.
const BATCH: usize = 256;
/// How often a batch is submitted while the cluster may yet take it.
const SUBMISSIONS_MAX: usize = 3;
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Retry,
    Cancel,
}

impl Change {
    pub(super) async fn by_ids(self, database: &Plimsoll, ids: &[JobId]) -> Answer {
        let ids = BTreeSet::from_iter(ids.iter().copied());
        let why_not = match self {
            Self::Retry => "no such job has failed",
            Self::Cancel => "there is no such job",
        };
        match self.apply(database, &ids).await {
            Ok(count) if count < ids.len() => {
                let left = format!("{} not {}: {why_not}", ids.len() - count, self.done());
                self.answer(count).absent(left)
            }
            Ok(count) => self.answer(count),
            Err(answer) => answer,
        }
    }

    /// Those that have this name at one snapshot, and to which this change applies.
    pub(super) async fn named(
        self,
        database: &Plimsoll,
        name: &str,
        only_failed: bool,
    ) -> Result<BTreeSet<JobId>, ReadError> {
        let snapshot = database.snapshot(ReadMode::Strict).await?;
        let mut ids = BTreeSet::new();
        let mut failures = snapshot.rows(FAILURES, Scan::forward(FAILURES.all(), usize::MAX));
        while let Some((id, failure)) = failures.next().await? {
            ids.extend((failure.job.name == name).then_some(id));
        }
        if self == Self::Cancel && !only_failed {
            let mut jobs = snapshot.rows(JOBS, Scan::forward(JOBS.all(), usize::MAX));
            while let Some((id, job)) = jobs.next().await? {
                ids.extend((job.name == name).then_some(id));
            }
        }
        let mut pending = snapshot.rows(ACTIONS, Scan::forward(ACTIONS.all(), usize::MAX));
        while let Some((id, action)) = pending.next().await? {
            let is_meant = match self {
                _ if only_failed && !is_failing(&action) => false,
                Self::Retry => action.error.is_some() && !action.is_leased,
                Self::Cancel => true,
            };
            ids.extend((is_meant && action.name == name).then(|| job_id(id)));
        }
        Ok(ids)
    }

    pub(super) fn none_named(self, name: &str, only_failed: bool) -> Answer {
        let state = if self == Self::Retry || only_failed {
            "has failed"
        } else {
            "is listed"
        };
        self.answer(0)
            .absent(format!("no job or action named {name:?} {state}"))
    }

    pub(super) fn would_change(self, count: usize) -> Answer {
        let text = format!("{count} would be {}\n", self.done());
        Answer::new(text, json!({ self.done(): 0, "matching": count }))
    }

    /// Changes what [`Change::named`] has found. Some may have ended by their batch.
    pub(super) async fn all_of(self, database: &Plimsoll, ids: &BTreeSet<JobId>) -> Answer {
        say(format_args!("{} are to be {}", ids.len(), self.done()));
        let changed = self.apply(database, ids).await;
        changed.map_or_else(|failed| failed, |count| self.answer(count))
    }

    /// Returns how many were changed, or the answer that says how far it has come.
    async fn apply(self, database: &Plimsoll, ids: &BTreeSet<JobId>) -> Result<usize, Answer> {
        let ids = Vec::from_iter(ids.iter().copied());
        let mut rest = &ids[..];
        let mut size = BATCH;
        let mut count = 0;
        while !rest.is_empty() {
            let (batch, later) = rest.split_at(size.min(rest.len()));
            match self.submit(database, batch).await {
                Ok(changed) => {
                    count += changed as usize;
                    rest = later;
                }
                Err(SubmitError::Aborted {
                    abort: Abort::TooCostly { .. },
                    ..
                }) if batch.len() > 1 => size = batch.len() / 2,
                Err(error) => {
                    let left = format!("{error}; {} are left, so repeat the command", rest.len());
                    return Err(self.answer(count).failed(left));
                }
            }
        }
        Ok(count)
    }

    async fn submit(self, database: &Plimsoll, batch: &[JobId]) -> Result<u64, SubmitError> {
        let thunk = match self {
            Self::Retry => Administer::Retry(batch.to_vec()),
            Self::Cancel => Administer::Cancel(batch.to_vec()),
        };
        let mut result = database.submit(&thunk).await;
        for _ in 1..SUBMISSIONS_MAX {
            // Under the same id, or the count of a batch that has committed would be lost.
            if let Err(SubmitError::Unknown { id, .. }) = result {
                tokio::time::sleep(PAUSE).await;
                result = database.submit_as(id, &thunk).await;
            }
        }
        Ok(result?.output)
    }

    fn done(self) -> &'static str {
        match self {
            Self::Retry => "retried",
            Self::Cancel => "cancelled",
        }
    }

    fn answer(self, count: usize) -> Answer {
        Answer::new(format!("{count} {}\n", self.done()), json!({ self.done(): count }))
    }
}
