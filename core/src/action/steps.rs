//! The transactions by which workers lease actions and report on them.
//!
//! The transaction that takes a result also removes the action, which is why a result is committed
//! once however often the action runs. Leases only keep workers from repeating each other's work.
//! Tests: `tests/table/actions.rs`, and under faults `cli/tests/actions/` and
//! `sim/tests/actions.rs`.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::definition::{Action, ActionError, Failed, Run, encode};
use crate::codec::call::decode_output;
use crate::codec::decode_strictly;
use crate::groups::Layout;
use crate::key::Value;
use crate::limits::{ACTION_ERROR_BYTES_MAX, ACTIONS_IN_LEASE_MAX, OUTPUT_BYTES_MAX};
use crate::thunk::action_queue::{ActionId, Pending};
use crate::thunk::{Evaluation, Partitions, Registry, RegistryError, Restoring, Thunk, job};
use crate::transaction::{Abort, ThunkId};

/// A lease outlasts the timeout by this much, so that the worker can receive it and report.
const LEASE_MARGIN: Duration = Duration::from_secs(5);
const BACKOFF_MAX: Duration = Duration::from_secs(600);

/// What a worker submits. This type and those within it are logged by position, so they can only
/// get further variants at the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Step {
    /// Begins an attempt at each of these actions that is due.
    Lease(Vec<ActionId>),
    /// Ends an attempt, and calls `then` if that ends the action.
    Finish(Report),
    /// The same, but `then` becomes a job. This keeps the result when `then` has aborted.
    Defer(Report),
}

/// An attempt that a worker is to make.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Lease {
    /// The action.
    pub id: ActionId,
    number: u32,
    attempt: u32,
    arguments: Value,
    /// That of the build which has granted the lease.
    pub timeout: Duration,
}

/// How an attempt has ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    id: ActionId,
    lease: u32,
    end: AttemptEnd,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum AttemptEnd {
    Output(Value),
    Retry(String),
    Failed(Failed),
    /// The action waits for a build that can read it, and the attempt does not count.
    Unreadable(String),
}

impl Lease {
    /// The arguments and the context of the attempt. Like a call, an action must not run without an
    /// argument that a later build has set.
    ///
    /// # Errors
    ///
    /// The report to submit if this build cannot read the arguments.
    pub fn begin<'a, A: Action, S>(&self, state: &'a S) -> Result<(A, Run<'a, S>), Report> {
        let (key, attempt) = (self.id.to_string(), self.attempt);
        match decode_strictly(&self.arguments) {
            Ok(action) => Ok((action, Run { state, key, attempt })),
            Err(error) => {
                let text = format!("the worker's build cannot read the arguments: {error}");
                Err(self.ended(AttemptEnd::Unreadable(shortened(text))))
            }
        }
    }

    /// The report on what the attempt has returned.
    pub fn report<A: Action>(&self, result: Result<A::Output, ActionError>) -> Report {
        self.ended(match result.map(|output| encode(&output)) {
            Ok(Ok(output)) => AttemptEnd::Output(output),
            Ok(Err(error)) => {
                let text = format!("the output cannot be stored: {error}");
                AttemptEnd::Failed(Failed::Unknown(shortened(text)))
            }
            Err(ActionError::Retry(text)) => AttemptEnd::Retry(shortened(text)),
            Err(ActionError::Fail(text)) => AttemptEnd::Failed(Failed::Refused(shortened(text))),
        })
    }

    fn ended(&self, end: AttemptEnd) -> Report {
        let (id, lease) = (self.id, self.number);
        Report { id, lease, end }
    }
}

impl Report {
    /// Why the attempt has no output.
    pub fn error(&self) -> Option<&str> {
        match &self.end {
            AttemptEnd::Output(_) => None,
            AttemptEnd::Retry(text)
            | AttemptEnd::Unreadable(text)
            | AttemptEnd::Failed(Failed::Refused(text) | Failed::Unknown(text)) => Some(text),
        }
    }
}

fn shortened(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(ACTION_ERROR_BYTES_MAX));
    text
}

/// Divides actions by their groups, so that no lease spans two.
pub fn by_group(registry: &Registry, ids: impl IntoIterator<Item = ActionId>) -> Vec<Vec<ActionId>> {
    let (layout, mut groups) = (Layout::of(registry), BTreeMap::<_, Vec<_>>::new());
    for id in ids {
        let group = layout.as_ref().map(|layout| layout.map().owner(&id.row_key()));
        groups.entry(group).or_default().push(id);
    }
    groups.into_values().collect()
}

/// The thunk of an action's workers.
#[derive(Serialize, Deserialize)]
#[serde(transparent, bound = "")]
pub struct StepOf<A>(Step, #[serde(skip)] PhantomData<fn() -> A>);

impl<A> From<Step> for StepOf<A> {
    fn from(step: Step) -> Self {
        Self(step, PhantomData)
    }
}

impl<A: Action> Thunk for StepOf<A> {
    const NAME: &'static str = A::THUNK;
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    const BODY_HASH: Option<u64> = A::Then::BODY_HASH;
    type Output = Vec<Lease>;

    fn named_partitions(&self) -> Partitions {
        let ids = match &self.0 {
            Step::Lease(ids) => &ids[..],
            Step::Finish(report) | Step::Defer(report) => std::slice::from_ref(&report.id),
        };
        let shards = ids.iter().filter_map(|id| job::placed_by(&id.row_key()));
        Partitions(shards.map(|shard| xxh3_64(shard.as_bytes())).collect())
    }

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<Vec<Lease>, Abort> {
        tx.check_actions("works on an action")?;
        match &self.0 {
            Step::Lease(ids) => return lease::<A>(tx, ids),
            Step::Finish(report) => finish::<A>(tx, report, Delivery::Call)?,
            Step::Defer(report) => finish::<A>(tx, report, Delivery::Job)?,
        }
        Ok(Vec::new())
    }
}

/// How `then` gets a result.
#[derive(Clone, Copy)]
enum Delivery {
    Call,
    Job,
}

fn load<A: Action>(tx: &mut Evaluation<'_>, id: ActionId) -> Result<Option<Pending>, Abort> {
    Ok(tx.action(id)?.filter(|action| action.name == A::NAME))
}

fn lease<A: Action>(tx: &mut Evaluation<'_>, ids: &[ActionId]) -> Result<Vec<Lease>, Abort> {
    // Like jobs, actions must not meet rows that are only partly there.
    if tx.catalog(&Restoring::UNFINISHED.into()).is_some() {
        return Err(Abort::Refused(
            "actions wait until the restore or import has finished".to_owned(),
        ));
    }
    let (now, mut leases, mut bytes) = (tx.now().hlc, Vec::new(), 0);
    for &id in ids.iter().take(ACTIONS_IN_LEASE_MAX) {
        let is_due = |action: &Pending| action.due.is_some_and(|due| due <= now);
        let Some(mut action) = load::<A>(tx, id)?.filter(is_due) else {
            continue;
        };
        bytes += action.arguments.as_bytes().len();
        if bytes > OUTPUT_BYTES_MAX / 2 {
            break;
        }
        if action.is_leased {
            action.error = Some(format!("the worker of attempt {} has not reported", action.attempts));
        }
        if action.attempts >= A::ATTEMPTS {
            // An abort of `then` must not undo the other leases.
            let failed = Failed::Unknown(action.error.clone().unwrap_or_default());
            conclude::<A>(tx, (id, action), Err(failed), Delivery::Job)?;
            continue;
        }
        action.attempts += 1;
        action.leases = action.leases.saturating_add(1);
        (action.due, action.is_leased) = (Some(now.plus(A::TIMEOUT).plus(LEASE_MARGIN)), true);
        tx.set_action(id, Some(&action))?;
        leases.push(Lease {
            id,
            number: action.leases,
            attempt: action.attempts,
            arguments: action.arguments,
            timeout: A::TIMEOUT,
        });
    }
    Ok(leases)
}

fn finish<A: Action>(tx: &mut Evaluation<'_>, report: &Report, delivery: Delivery) -> Result<(), Abort> {
    let id = report.id;
    let Some(mut action) = load::<A>(tx, id)? else {
        return Ok(());
    };
    let result = match &report.end {
        AttemptEnd::Output(output) => Ok(output),
        // A later attempt may still succeed, or this report has come twice.
        _ if !action.is_leased || action.leases != report.lease => return Ok(()),
        AttemptEnd::Failed(failed) => Err(failed.clone()),
        AttemptEnd::Retry(error) if action.attempts >= A::ATTEMPTS => Err(Failed::Unknown(error.clone())),
        AttemptEnd::Retry(error) => return postpone::<A>(tx, (id, action), error),
        AttemptEnd::Unreadable(error) => {
            action.attempts = action.attempts.saturating_sub(1);
            return postpone::<A>(tx, (id, action), error);
        }
    };
    conclude::<A>(tx, (id, action), result, delivery)
}

fn postpone<A: Action>(
    tx: &mut Evaluation<'_>,
    (id, mut action): (ActionId, Pending),
    error: &str,
) -> Result<(), Abort> {
    action.due = Some(tx.now().hlc.plus(backoff(A::BACKOFF, id, action.leases)));
    (action.is_leased, action.error) = (false, Some(error.to_owned()));
    tx.set_action(id, Some(&action))
}

fn backoff(first: Duration, id: ActionId, failures: u32) -> Duration {
    let doubled = first.saturating_mul(2_u32.saturating_pow(failures.saturating_sub(1)));
    let pause = doubled.min(BACKOFF_MAX.max(first));
    let jitter = xxh3_64_with_seed(id.row_key().as_bytes(), failures.into()) as u8;
    pause.saturating_add(pause / 1_024 * jitter.into())
}

/// Ends an action with its result.
fn conclude<A: Action>(
    tx: &mut Evaluation<'_>,
    (id, action): (ActionId, Pending),
    result: Result<&Value, Failed>,
    delivery: Delivery,
) -> Result<(), Abort> {
    let Some(then) = A::THEN else {
        return match result {
            Ok(_) => tx.set_action(id, None),
            Err(failed) => park(tx, (id, action), failed.to_string()),
        };
    };
    // The effect has happened, so fields that only another build knows must not hold up its result.
    let result = match result {
        Ok(output) => decode_output(output).map(Ok),
        Err(failed) => Ok(Err(failed)),
    };
    let (Ok(call), Ok(result)) = (decode_output(&action.arguments), result) else {
        let error = "it has run, but the active build cannot read its arguments or its output";
        return park(tx, (id, action), error.to_owned());
    };
    tx.set_action(id, None)?;
    let then = then(call, result);
    match delivery {
        Delivery::Call => {
            tx.descend_from(id.0, None);
            tx.call(&then).map(drop)
        }
        Delivery::Job => tx.schedule_as(id.0, tx.now().hlc, (ThunkId::of::<A::Then>(), &then)),
    }
}

/// Keeps an action whose end the program cannot take, until an operator retries or cancels it.
fn park(tx: &mut Evaluation<'_>, (id, mut action): (ActionId, Pending), error: String) -> Result<(), Abort> {
    (action.due, action.is_leased, action.error) = (None, false, Some(error));
    tx.set_action(id, Some(&action))
}

impl Registry {
    /// Adds an action, and the thunk of its `then` unless that is registered already. The nodes
    /// need it, and so does each handle that runs a worker for it.
    ///
    /// # Errors
    ///
    /// The same as for [`register`](Self::register). Then nothing has changed.
    pub fn action<A: Action>(&mut self) -> Result<&mut Self, RegistryError> {
        let mut extended = self.clone();
        extended.add::<StepOf<A>>().map_err(|error| match error {
            RegistryError::Twice(_) => RegistryError::ActionTwice(A::NAME),
            error => error,
        })?;
        if A::THEN.is_some() && !self.has_type(&ThunkId::of::<A::Then>(), TypeId::of::<A::Then>()) {
            extended.register::<A::Then>()?;
        }
        *self = extended;
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_doubles_up_to_its_limit_and_differs_between_actions() {
        let pause = |id, failures| backoff(Duration::from_secs(1), ActionId(job::JobId(id)), failures);
        for (failures, least) in [(1, 1.0), (2, 2.0), (10, 512.0), (11, 600.0), (u32::MAX, 600.0)] {
            assert!((least..1.25 * least).contains(&pause(7, failures).as_secs_f64()));
        }
        assert!((1..9).any(|id| pause(id, 1) != pause(0, 1)));
    }
}
