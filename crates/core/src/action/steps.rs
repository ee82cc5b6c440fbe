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

use super::attempt::{AttemptEnd, Lease, Report};
use super::definition::{Action, Failed};
use crate::codec::call::decode_output;
use crate::groups::Layout;
use crate::key::Value;
use crate::limits::{ACTIONS_IN_LEASE_MAX, EVALUATION_COST_MAX, OUTPUT_BYTES_MAX};
use crate::thunk::action_queue::{ActionId, Pending, loss_of};
use crate::thunk::action_tally::Tally;
use crate::thunk::{Evaluation, Partitions, Readability, Registry, RegistryError, Restoring, Thunk, job};
use crate::transaction::{Abort, ThunkId};

/// A full lease outlasts the timeout by this much, so that the worker can receive it and report.
const LEASE_MARGIN: Duration = Duration::from_secs(5);
/// How long a short lease lasts, from its grant or its last renewal.
pub const SHORT_LEASE: Duration = Duration::from_secs(20);
const BACKOFF_MAX: Duration = Duration::from_secs(600);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(86_400);
/// The bytes of arguments that one transaction leases or renews.
pub const LEASED_BYTES_MAX: usize = OUTPUT_BYTES_MAX / 2;
/// The bytes of arguments that a lease reads of actions which other workers have taken.
const PASSED_BYTES_MAX: usize = EVALUATION_COST_MAX as usize / 4;

/// What a worker submits. It is logged by position, so it can only get further variants at the end.
///
/// Workers of this release submit none of the first three. Logs hold them, and a worker of 0.5.0
/// uses them until it has learnt the cluster's level.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Step {
    /// Begins an attempt at each of these actions that is due, with a full lease.
    Lease(Vec<ActionId>),
    /// Ends an attempt, and calls `then` if that ends the action.
    Finish(Report),
    /// The same, but `then` becomes a job. This keeps the result when `then` has aborted.
    Defer(Report),
    /// Begins attempts at the first `count` candidates that are due, with short leases. This and
    /// the following steps need level 6.
    Take {
        /// They lie in one group. A scan of the queue would involve all groups.
        candidates: Vec<ActionId>,
        /// How many the worker has room for.
        count: u32,
    },
    /// Extends the leases with these numbers, unless others have replaced them.
    Renew(Vec<(ActionId, u32)>),
    /// Ends an attempt, and counts it.
    End {
        /// How it has ended.
        report: Report,
        /// How long it has run.
        took: Duration,
        /// The pause before the next attempt, in place of the backoff.
        retry_after: Option<Duration>,
        /// How `then` gets the result.
        delivery: Delivery,
    },
}

impl Step {
    /// Whether it begins attempts.
    pub fn is_lease(&self) -> bool {
        matches!(self, Self::Lease(_) | Self::Take { .. })
    }

    /// Whether it calls `then` with the output of a successful attempt.
    pub fn delivers_output(&self) -> bool {
        match self {
            Self::Finish(report)
            | Self::End {
                report,
                delivery: Delivery::Call,
                ..
            } => matches!(report.end, AttemptEnd::Output(_)),
            _ => false,
        }
    }

    fn needs_level_6(&self) -> bool {
        matches!(self, Self::Take { .. } | Self::Renew(_) | Self::End { .. })
    }

    fn partitions(&self) -> Partitions {
        let ids = match self {
            Self::Lease(ids) => ids.clone(),
            Self::Take { candidates, .. } => {
                let by_shard = BTreeMap::from_iter(candidates.iter().map(|id| (job::placed_by(&id.row_key()), *id)));
                by_shard.into_values().collect()
            }
            Self::Renew(leases) => leases.iter().map(|(id, _)| *id).collect(),
            Self::Finish(report) | Self::Defer(report) | Self::End { report, .. } => vec![report.id],
        };
        let shards = ids.iter().filter_map(|id| job::placed_by(&id.row_key()));
        Partitions(shards.map(|shard| xxh3_64(shard.as_bytes())).collect())
    }
}

/// How `then` gets a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Delivery {
    /// In the transaction that ends the attempt.
    Call,
    /// In a job, which holds the result for as long as `then` aborts.
    Job,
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
        self.0.partitions()
    }

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<Vec<Lease>, Abort> {
        Terms::of::<A>().evaluate(tx, &self.0)
    }
}

/// What the steps and the workers need of an action, without its type.
#[derive(Clone, Copy, Debug)]
pub struct Terms {
    pub name: &'static str,
    pub attempts: u32,
    timeout: Duration,
    backoff: Duration,
    conclude: fn(&mut Evaluation<'_>, Ending<'_>) -> Result<(), Abort>,
}

/// An action that has its result.
struct Ending<'a> {
    id: ActionId,
    action: Pending,
    result: Result<&'a Value, Failed>,
    delivery: Delivery,
}

impl Terms {
    /// Those of this action.
    pub fn of<A: Action>() -> Self {
        Self {
            name: A::NAME,
            attempts: A::ATTEMPTS,
            timeout: A::TIMEOUT,
            backoff: A::BACKOFF,
            conclude: conclude::<A>,
        }
    }

    /// The name of the action.
    pub fn name(&self) -> &'static str {
        self.name
    }

    fn evaluate(&self, tx: &mut Evaluation<'_>, step: &Step) -> Result<Vec<Lease>, Abort> {
        tx.check_actions("works on an action")?;
        if step.needs_level_6() && !tx.has_short_leases() {
            return Err(Abort::Malformed("short leases need level 6".to_owned()));
        }
        match step {
            Step::Lease(ids) => {
                let ids = &ids[..ids.len().min(ACTIONS_IN_LEASE_MAX)];
                return self.lease(tx, ids, ids.len(), Duration::MAX);
            }
            Step::Take { candidates, count } => {
                return self.lease(tx, candidates, ACTIONS_IN_LEASE_MAX.min(*count as usize), SHORT_LEASE);
            }
            Step::Renew(leases) => leases
                .iter()
                .try_for_each(|(id, number)| self.renew(tx, *id, *number))?,
            Step::Finish(report) => self.finish(tx, report, None, Delivery::Call)?,
            Step::Defer(report) => self.finish(tx, report, None, Delivery::Job)?,
            Step::End {
                report,
                took,
                retry_after,
                delivery,
            } => {
                self.count(tx, report, *took)?;
                self.finish(tx, report, *retry_after, *delivery)?;
            }
        }
        Ok(Vec::new())
    }

    fn load(&self, tx: &mut Evaluation<'_>, id: ActionId) -> Result<Option<Pending>, Abort> {
        Ok(tx.action(id)?.filter(|action| action.name == self.name))
    }

    /// Leases at most `count` of the candidates, for at most `longest`.
    fn lease(
        &self,
        tx: &mut Evaluation<'_>,
        candidates: &[ActionId],
        count: usize,
        longest: Duration,
    ) -> Result<Vec<Lease>, Abort> {
        // Like jobs, actions must not meet rows that are only partly there.
        if tx.catalog(&Restoring::UNFINISHED.into()).is_some() {
            return Err(Abort::Refused(
                "actions wait until the restore or import has finished".to_owned(),
            ));
        }
        let now = tx.now().hlc;
        let mut leases = Vec::new();
        let mut leased_bytes = 0;
        let mut passed_bytes = 0;
        for &id in candidates {
            if leases.len() == count || passed_bytes > PASSED_BYTES_MAX && tx.has_short_leases() {
                break;
            }
            let Some(mut action) = self.load(tx, id)? else {
                continue;
            };
            let bytes = action.arguments.as_bytes().len();
            if action.due.is_none_or(|due| due > now) {
                passed_bytes += bytes;
                continue;
            }
            leased_bytes += bytes;
            if leased_bytes > LEASED_BYTES_MAX {
                break;
            }
            if action.is_leased {
                action.error = Some(loss_of(action.attempts));
                if tx.has_short_leases() {
                    let lost = Tally {
                        lost: 1,
                        ..Tally::default()
                    };
                    tx.count_attempt(self.name, id, lost)?;
                }
            }
            if action.attempts >= self.attempts {
                let ending = Ending {
                    id,
                    result: Err(Failed::Unknown(action.error.clone().unwrap_or_default())),
                    action,
                    // An abort of `then` must not undo the other leases.
                    delivery: Delivery::Job,
                };
                (self.conclude)(tx, ending)?;
                continue;
            }
            action.attempts += 1;
            action.leases = action.leases.saturating_add(1);
            action.is_leased = true;
            // A worker that is only cut off still runs its attempt, so the outcome of the last one
            // must not count as unknown before its timeout.
            let full = self.timeout.saturating_add(LEASE_MARGIN);
            action.due = Some(match action.attempts < self.attempts && longest < full {
                true => now.plus(longest),
                false => now.plus(self.timeout).plus(LEASE_MARGIN),
            });
            tx.set_action(id, Some(&action))?;
            leases.push(Lease {
                id,
                number: action.leases,
                attempt: action.attempts,
                arguments: action.arguments,
                timeout: self.timeout,
            });
        }
        Ok(leases)
    }

    fn renew(&self, tx: &mut Evaluation<'_>, id: ActionId, number: u32) -> Result<(), Abort> {
        let until = Some(tx.now().hlc.plus(SHORT_LEASE));
        match self.load(tx, id)? {
            Some(action) if action.is_leased && action.leases == number && action.due < until => {
                tx.set_action(id, Some(&Pending { due: until, ..action }))
            }
            _ => Ok(()),
        }
    }

    /// Counts an attempt, unless its report has come before or it was counted as lost.
    fn count(&self, tx: &mut Evaluation<'_>, report: &Report, took: Duration) -> Result<(), Abort> {
        let is_current = |action: Pending| action.is_leased && action.leases == report.lease;
        if !self.load(tx, report.id)?.is_some_and(is_current) {
            return Ok(());
        }
        let has_output = matches!(report.end, AttemptEnd::Output(_));
        let attempt = Tally {
            succeeded: has_output.into(),
            failed: (!has_output).into(),
            lost: 0,
            millis: took.as_millis().try_into().unwrap_or(u64::MAX),
        };
        tx.count_attempt(self.name, report.id, attempt)
    }

    fn finish(
        &self,
        tx: &mut Evaluation<'_>,
        report: &Report,
        retry_after: Option<Duration>,
        delivery: Delivery,
    ) -> Result<(), Abort> {
        let id = report.id;
        let Some(mut action) = self.load(tx, id)? else {
            return Ok(());
        };
        let result = match &report.end {
            AttemptEnd::Output(output) => Ok(output),
            // A later attempt may still succeed, or this report has come twice.
            _ if !action.is_leased || action.leases != report.lease => return Ok(()),
            AttemptEnd::Failed(failed) => Err(failed.clone()),
            AttemptEnd::Retry(error) if action.attempts >= self.attempts => Err(Failed::Unknown(error.clone())),
            AttemptEnd::Retry(error) | AttemptEnd::Unreadable(error) => {
                if matches!(report.end, AttemptEnd::Unreadable(_)) {
                    action.attempts = action.attempts.saturating_sub(1);
                }
                let pause = match retry_after {
                    Some(pause) => jittered(pause.min(RETRY_AFTER_MAX), id, action.leases),
                    None => backoff(self.backoff, id, action.leases),
                };
                action.due = Some(tx.now().hlc.plus(pause));
                action.is_leased = false;
                action.error = Some(error.clone());
                return tx.set_action(id, Some(&action));
            }
        };
        if action.due.is_none() && tx.has_short_leases() {
            // A late success settles an outcome that `then` may have refused as unknown.
            tx.forget_refusal(id)?;
        }
        let ending = Ending {
            id,
            action,
            result,
            delivery,
        };
        (self.conclude)(tx, ending)
    }
}

fn backoff(first: Duration, id: ActionId, failures: u32) -> Duration {
    let doubled = first.saturating_mul(2_u32.saturating_pow(failures.saturating_sub(1)));
    jittered(doubled.min(BACKOFF_MAX.max(first)), id, failures)
}

fn jittered(pause: Duration, id: ActionId, failures: u32) -> Duration {
    let jitter = xxh3_64_with_seed(id.row_key().as_bytes(), failures.into()) as u8;
    pause.saturating_add(pause / 1_024 * jitter.into())
}

/// Ends an action with its result.
fn conclude<A: Action>(tx: &mut Evaluation<'_>, ending: Ending<'_>) -> Result<(), Abort> {
    let Ending {
        id,
        action,
        result,
        delivery,
    } = ending;
    let Some(then) = A::THEN else {
        return match result {
            Ok(_) => tx.unbind(id.0, false).and_then(|()| tx.set_action(id, None)),
            Err(failed) => tx.set_action(id, Some(&parked(action, failed.to_string()))),
        };
    };
    let unknown = match &result {
        Err(unknown @ Failed::Unknown(_)) if tx.has_short_leases() => Some(unknown.to_string()),
        _ => None,
    };
    // The effect has happened, so fields that only another build knows must not hold up its result.
    let result = match result {
        Ok(output) => decode_output(output).map(Ok),
        Err(failed) => Ok(Err(failed)),
    };
    let (Ok(call), Ok(result)) = (decode_output(&action.arguments), result) else {
        let error = "it has run, but the active build cannot read its arguments or its output";
        return tx.set_action(id, Some(&parked(action, error.to_owned())));
    };
    tx.set_action(id, None)?;
    let then = then(call, result);
    match delivery {
        Delivery::Call => {
            tx.descend_from(id.0, None);
            tx.inherit(id.0, true)?;
            tx.call(&then).map(drop)
        }
        Delivery::Job => {
            tx.schedule_as(id.0, tx.now().hlc, (ThunkId::of::<A::Then>(), &then))?;
            // If the job refuses, the action comes back, so that a retry has the same key.
            unknown.map_or(Ok(()), |error| tx.keep_action(id, &parked(action, error)))
        }
    }
}

/// An action whose end the program cannot take. It stays until an operator retries or cancels it.
fn parked(action: Pending, error: String) -> Pending {
    Pending {
        due: None,
        is_leased: false,
        error: Some(error),
        ..action
    }
}

/// Whether a worker of this registry's program could run the action.
pub fn can_run(registry: &Registry, action: &Pending) -> bool {
    let reads = registry.actions.get(action.name.as_str());
    reads.is_some_and(|reads| reads(&action.arguments) == Readability::Whole)
}

/// Whether this program has the action, with arguments of another type.
pub fn has_other_arguments(registry: &Registry, action: &Pending) -> bool {
    let reads = registry.actions.get(action.name.as_str());
    reads.is_some_and(|reads| reads(&action.arguments) == Readability::Unreadable)
}

impl Registry {
    /// Adds an action, and the thunk of its `then` unless that is registered already. The nodes
    /// need it, and so does each handle that runs a worker for it. No client may call the `then`.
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
        if A::THEN.is_some() {
            // A client that called it could make up the action's result.
            extended.make_internal(&ThunkId::of::<A::Then>());
        }
        extended.actions.insert(A::NAME, Readability::of::<A>);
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
