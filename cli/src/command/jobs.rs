//! `jobs`: lists, retries and cancels scheduled transactions.

use clap::{Args, ValueEnum};
use plimsoll::Plimsoll;
use plimsoll::codec::{Datum, decode_value};
use plimsoll::protocol::{ReadMode, Scan};
use plimsoll::runtime::ReadError;
use plimsoll::schedule::{self, FAILURES, JOBS, Job, JobId};
use plimsoll::table::TableKey;
use plimsoll_core::internal::Administer;
use serde_json::{Value as Json, json};

use super::{Answer, Failure};
use crate::ask::Ask;
use crate::ask::access::Access;

const EXIT_STATUS: &str = "\
Exit status:
  0  the jobs were listed, or all were changed
  1  the read or the transaction failed
  2  invalid arguments; nothing was sent
  3  one of the jobs does not exist, or is to be retried and has not failed";

/// List, retry or cancel scheduled transactions.
#[derive(Args)]
#[command(after_help = EXIT_STATUS)]
pub(crate) struct JobsArguments {
    /// What to do.
    #[arg(value_enum, default_value_t = Action::List)]
    action: Action,
    /// The jobs to retry or cancel, by the ids in the list.
    #[arg(value_name = "ID", value_parser = job_id, required_if_eq_any = [("action", "retry"), ("action", "cancel")])]
    ids: Vec<JobId>,
    /// List only the jobs that have failed.
    #[arg(long, conflicts_with = "ids")]
    failed: bool,
    /// Maximum number of jobs to list. Those that have failed come first.
    #[arg(long, value_name = "N", default_value_t = 1_000, conflicts_with = "ids")]
    limit: usize,
    #[command(flatten)]
    access: Access,
}

#[derive(Clone, Copy, ValueEnum)]
enum Action {
    /// Print the id, state, time, thunk, arguments and last error of each job.
    List,
    /// Run jobs that have failed now.
    Retry,
    /// Remove jobs and their failures.
    Cancel,
}

fn job_id(text: &str) -> Result<JobId, &'static str> {
    let number = u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32);
    number
        .and_then(|number| JobId::decode(&mut &number.to_be_bytes()[..]).ok())
        .ok_or("the id of a job has 32 hexadecimal digits; see `plimsoll jobs`")
}

impl Ask for JobsArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        let (thunk, done, why_not) = match self.action {
            Action::List if !self.ids.is_empty() => return Err(Failure::Usage("`jobs list` takes no ids".to_owned())),
            Action::List => {
                return self
                    .list(database)
                    .await
                    .map_err(|error| Failure::Failed(error.to_string()));
            }
            Action::Retry => (Administer::Retry(self.ids.clone()), "retried", "no such job has failed"),
            Action::Cancel => (
                Administer::Cancel(self.ids.clone()),
                "cancelled",
                "there is no such job",
            ),
        };
        let count = database
            .submit(&thunk)
            .await
            .map_err(|error| Failure::Failed(error.to_string()))?
            .output;
        let answer = Answer::new(format!("{count} {done}\n"), json!({ done: count }));
        Ok(match self.ids.len() as u64 - count {
            0 => answer,
            left => answer.absent(format!("{left} not {done}: {why_not}")),
        })
    }
}

impl JobsArguments {
    async fn list(&self, database: &Plimsoll) -> Result<Answer, ReadError> {
        let (snapshot, mut all) = (database.snapshot(ReadMode::Strict).await?, Vec::new());
        let wanted = self.limit.saturating_add(1);
        let mut failures = snapshot.rows(FAILURES, Scan::forward(FAILURES.all(), wanted));
        while let Some((id, failure)) = failures.next().await? {
            let job = snapshot.row(JOBS, id).await?.unwrap_or_else(|| failure.job.clone());
            all.push((id, job, Some(failure)));
        }
        let (mut jobs, failed) = (snapshot.rows(JOBS, Scan::forward(JOBS.all(), wanted)), all.len());
        while !self.failed
            && let Some((id, job)) = jobs.next().await?
        {
            if all[..failed].binary_search_by_key(&id, |(id, ..)| *id).is_err() {
                all.push((id, job, None));
            }
        }
        all.sort_by_key(|(_, job, failure)| (failure.is_none(), job.due));
        let has_more = all.len() > self.limit;
        let (mut text, jobs): (String, Vec<_>) = all.into_iter().take(self.limit).map(shown).unzip();
        text.extend(has_more.then_some("there are more; raise --limit\n"));
        Ok(Answer::new(text, json!({ "jobs": jobs, "more": has_more })))
    }
}

fn shown((id, job, failure): (JobId, Job, Option<schedule::Failure>)) -> (String, Json) {
    let state = match &failure {
        None => "waiting",
        Some(failure) if failure.will_retry => "retrying",
        Some(_) => "failed",
    };
    let (failures, error) = failure.map(|failure| (failure.count, failure.error)).unzip();
    let arguments = json!(decode_value::<Datum>(&job.arguments).ok());
    let due = chrono::DateTime::from_timestamp_millis(job.due.unix_millis() as i64).unwrap_or_default();
    let columns = [
        id.to_string(),
        state.to_owned(),
        format!("{due:?}"),
        format!("{} v{}", job.name, job.version),
        arguments.to_string(),
    ];
    let columns: Vec<_> = columns
        .iter()
        .chain(&error)
        .map(|column| column.replace(char::is_control, " "))
        .collect();
    let json = json!({
        "id": id.to_string(),
        "state": state,
        "due_ms": job.due.unix_millis(),
        "period_ms": job.period.map(|period| period.as_millis() as u64),
        "thunk": job.name,
        "version": job.version,
        "arguments": arguments,
        "failures": failures.unwrap_or(0),
        "error": error,
    });
    (columns.join("\t") + "\n", json)
}
