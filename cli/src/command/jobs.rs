//! `jobs`: lists, retries and cancels scheduled transactions and actions.

mod change;

use std::collections::BTreeSet;

use clap::{Args, ValueEnum};
use plimsoll::Plimsoll;
use plimsoll::action::{ACTIONS, ActionId, Pending};
use plimsoll::query::{ReadMode, Scan};
use plimsoll::runtime::{ReadError, Snapshot};
use plimsoll::table::TableKey;
use plimsoll::time::Hlc;
use plimsoll_core::codec::{Datum, decode_value};
use plimsoll_core::schedule::{self, FAILURES, JOBS, Job, JobId};
use plimsoll_core::thunk::action_queue::{failing_entry, failing_range, is_failing};
use serde_json::{Value as Json, json};

use super::{Answer, Failure};
use crate::ask::Ask;
use crate::ask::access::Access;
use change::Change;

const EXIT_STATUS: &str = "\
Exit status:
  0  the jobs were listed, or all were changed
  1  the read or the transaction failed
  2  invalid arguments; nothing was sent
  3  one of the jobs does not exist, or is to be retried and has not failed; or none has the name";

/// List, retry or cancel scheduled transactions and actions.
#[derive(Args)]
#[command(after_help = EXIT_STATUS)]
pub(crate) struct JobsArguments {
    /// What to do.
    #[arg(value_enum, default_value_t = Action::List)]
    action: Action,
    /// The jobs to retry or cancel, by the ids in the list.
    #[arg(value_name = "ID", value_parser = job_id)]
    ids: Vec<JobId>,
    /// In place of ids: all actions of this name, or all jobs of the thunk of this name.
    #[arg(long, value_name = "NAME", conflicts_with = "ids")]
    name: Option<String>,
    /// Take only the jobs that have failed, and actions that have failed for good or five times.
    #[arg(long, conflicts_with = "ids")]
    failed: bool,
    /// Maximum number of jobs to list. Those that have failed come first. Default: 1000
    #[arg(long, value_name = "N", conflicts_with_all = ["ids", "name"])]
    limit: Option<usize>,
    /// With --name, only count the jobs that would be retried or cancelled.
    #[arg(long, requires = "name", conflicts_with = "ids")]
    dry_run: bool,
    #[command(flatten)]
    access: Access,
}

#[derive(Clone, Copy, ValueEnum)]
enum Action {
    /// Print the id, state, time, thunk, arguments and last error of each job.
    List,
    /// Run jobs that have failed now, also those that are paused because they crashed the nodes.
    Retry,
    /// Remove jobs and their failures. An action is removed even if it has begun, without its `then`.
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
        let unread = |error: ReadError| Failure::Failed(error.to_string());
        let change = match self.action {
            Action::List => return self.list(database).await.map_err(unread),
            Action::Retry => Change::Retry,
            Action::Cancel => Change::Cancel,
        };
        let Some(name) = &self.name else {
            return Ok(change.by_ids(database, &self.ids).await);
        };
        let ids = change.named(database, name, self.failed).await.map_err(unread)?;
        if ids.is_empty() {
            return Ok(change.none_named(name, self.failed));
        }
        if self.dry_run {
            return Ok(change.would_change(ids.len()));
        }
        Ok(change.all_of(database, &ids).await)
    }
}

impl JobsArguments {
    /// Refuses what the parser cannot, before anything is sent.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        let wrong = match self.action {
            Action::List if !self.ids.is_empty() => "`jobs list` takes no ids",
            Action::List if self.name.is_some() => "`--name` is for `jobs retry` and `jobs cancel`",
            Action::Retry | Action::Cancel if self.ids.is_empty() && self.name.is_none() => {
                "give the <ID> of each job, or --name"
            }
            _ => return Ok(()),
        };
        Err(Failure::Usage(wrong.to_owned()))
    }

    async fn list(&self, database: &Plimsoll) -> Result<Answer, ReadError> {
        let (snapshot, mut all) = (database.snapshot(ReadMode::Strict).await?, Vec::new());
        let limit = self.limit.unwrap_or(1_000);
        let wanted = limit.saturating_add(1);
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
        let all = Vec::from_iter(all.into_iter().map(Listed::job));
        let actions = self.actions(&snapshot, wanted).await?;
        // An action whose `then` has refused an unknown outcome is a failed job too. It gets one line.
        let kept = BTreeSet::from_iter(actions.iter().filter(|one| one.due.is_none()).map(|one| one.id.clone()));
        let (refusals, mut all): (Vec<_>, Vec<_>) = all.into_iter().partition(|job| kept.contains(&job.id));
        all.extend(actions);
        all.sort_by_key(|listed| (!listed.has_failed, listed.due));
        let has_more = all.len() > limit;
        all.truncate(limit);
        let mut text = String::from_iter(all.iter().map(|listed| listed.line.as_str()));
        text.extend(has_more.then_some("there are more; raise --limit\n"));
        // Readers of `jobs` rely on fields that actions lack.
        let mut json = json!({ "jobs": [], "more": has_more });
        for listed in refusals.into_iter().take(limit).chain(all) {
            match &mut json[listed.list] {
                Json::Array(list) => list.push(listed.json),
                absent => *absent = json!([listed.json]),
            }
        }
        Ok(Answer::new(text, json))
    }

    async fn actions(&self, snapshot: &Snapshot, wanted: usize) -> Result<Vec<Listed>, ReadError> {
        let (mut failing, mut all) = (snapshot.scan(Scan::forward(failing_range(), wanted)), Vec::new());
        while let Some((key, _)) = failing.next().await? {
            if let Some((_, id)) = failing_entry(&key) {
                all.extend(
                    snapshot
                        .row(ACTIONS, id)
                        .await?
                        .map(|action| Listed::action(id, action)),
                );
            }
        }
        let mut rows = snapshot.rows(ACTIONS, Scan::forward(ACTIONS.all(), wanted));
        while !self.failed
            && let Some((id, action)) = rows.next().await?
        {
            all.extend((!is_failing(&action)).then(|| Listed::action(id, action)));
        }
        Ok(all)
    }
}

/// A job or an action as it is printed.
struct Listed {
    id: String,
    has_failed: bool,
    due: Option<Hlc>,
    line: String,
    /// The field of the JSON output that lists it.
    list: &'static str,
    json: Json,
}

impl Listed {
    fn job((id, job, failure): (JobId, Job, Option<schedule::Failure>)) -> Self {
        let state = match &failure {
            None => "waiting",
            Some(failure) if failure.will_retry => "retrying",
            Some(_) => "failed",
        };
        let (failures, error) = failure.map(|failure| (failure.count, failure.error)).unzip();
        let arguments = json!(decode_value::<Datum>(&job.arguments).ok());
        let columns = [
            id.to_string(),
            state.to_owned(),
            time(job.due),
            format!("{} v{}", job.name, job.version),
            arguments.to_string(),
        ];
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
        Self {
            id: id.to_string(),
            has_failed: error.is_some(),
            due: Some(job.due),
            line: line(columns, error),
            list: "jobs",
            json,
        }
    }

    fn action(id: ActionId, action: Pending) -> Self {
        let state = match (action.due, &action.error) {
            (None, _) => "failed",
            _ if action.is_leased => "running",
            (_, Some(_)) => "retrying",
            (_, None) => "waiting",
        };
        let arguments = json!(decode_value::<Datum>(&action.arguments).ok());
        let columns = [
            id.to_string(),
            state.to_owned(),
            action.due.map_or_else(|| "-".to_owned(), time),
            format!("action {}", action.name),
            arguments.to_string(),
        ];
        let json = json!({
            "id": id.to_string(),
            "state": state,
            "due_ms": action.due.map(Hlc::unix_millis),
            "action": action.name,
            "arguments": arguments,
            "attempts": action.attempts,
            "error": action.error,
        });
        Self {
            id: id.to_string(),
            has_failed: is_failing(&action),
            due: action.due,
            line: line(columns, action.error),
            list: "actions",
            json,
        }
    }
}

fn time(at: Hlc) -> String {
    let time = chrono::DateTime::from_timestamp_millis(at.unix_millis() as i64);
    format!("{:?}", time.unwrap_or_default())
}

fn line(columns: [String; 5], error: Option<String>) -> String {
    let columns = columns.into_iter().chain(error);
    Vec::from_iter(columns.map(|column| column.replace(char::is_control, " "))).join("\t") + "\n"
}
