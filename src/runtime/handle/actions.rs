//! The worker that runs actions. It is an ordinary client: it reads which actions are due, leases
//! them, and submits their results.

use std::fmt;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join_all, try_join_all};
use plimsoll_core::internal::actions::{Lease, Report, Step, StepOf, by_group, due_entry, due_range};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::Compiled;
use super::database::Plimsoll;
use super::error::{ReadError, SubmitError, Unavailable};
use super::shared::check_runtime;
use crate::action::{Action, ActionError, ActionId};
use crate::limits::{ACTIONS_AT_ONCE_MAX, ACTIONS_IN_LEASE_MAX};
use crate::protocol::{Query, ReadMode, Refusal, Scan};
use crate::time::{Hlc, Timestamp};
use crate::transaction::ThunkId;

const LOG_TARGET: &str = "plimsoll::action";

/// The pause after a call to the database has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The pause after a lease that got nothing, because another worker was first or this clock is
/// ahead.
const EMPTY_LEASE_PAUSE: Duration = Duration::from_millis(20);
/// The longest sleep, since the time may step meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(5);
/// A report that cannot be committed for this long gives up its slot. The action then runs again.
const REPORT_WITHIN: Duration = Duration::from_secs(300);

/// Runs actions in this process. [`Plimsoll::worker`] makes one.
#[must_use = "a worker does nothing until `run` is awaited"]
pub struct ActionWorker<S> {
    database: Plimsoll,
    state: Arc<S>,
    actions: Vec<Served<S>>,
    at_once: usize,
}

/// An action without its type.
struct Served<S> {
    name: &'static str,
    thunk: ThunkId,
    serve: fn(Context<S>) -> Compiled<'static, Result<(), WorkerError>>,
}

/// Why a worker cannot work. It outlasts all other errors.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WorkerError {
    /// It was given no action.
    #[error("the worker has no action; add `.action::<A>()` before `.run()`")]
    NoActions,
    /// Its handle lacks the action of this name.
    #[error("action {0} is not registered; add `.action::<A>()` where this handle and the nodes are opened")]
    NotRegistered(&'static str),
    /// This number is not possible for [`at_once`](ActionWorker::at_once).
    #[error("a worker runs 1 to {ACTIONS_AT_ONCE_MAX} actions at once, not {0}")]
    AtOnce(usize),
    /// The role or the scope of its handle is too narrow.
    #[error("the worker may not lease actions: {0}")]
    Denied(Refusal),
    /// It runs outside a tokio runtime.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

impl Plimsoll {
    /// Makes a worker for [actions](crate::guide::actions), which lends `state` to each attempt.
    /// Any number of workers may serve the same actions, on any kind of handle.
    pub fn worker<S: Send + Sync + 'static>(&self, state: S) -> ActionWorker<S> {
        ActionWorker {
            database: self.clone(),
            state: Arc::new(state),
            actions: Vec::new(),
            at_once: 16,
        }
    }
}

impl<S: Send + Sync + 'static> ActionWorker<S> {
    /// Adds an action to those that it runs.
    pub fn action<A: Action<State = S>>(mut self) -> Self {
        self.actions.push(Served {
            name: A::NAME,
            thunk: ThunkId::of::<StepOf<A>>(),
            serve: |context| Box::pin(context.serve::<A>()),
        });
        self
    }

    /// Sets how many attempts it makes at a time, of all its actions together. The default is 16.
    pub fn at_once(mut self, attempts: usize) -> Self {
        self.at_once = attempts;
        self
    }

    /// Works until its handle is shut down. That drops the running attempts, as dropping the future
    /// does, and they are then repeated like those of a process that has crashed.
    ///
    /// # Errors
    ///
    /// See [`WorkerError`].
    pub async fn run(self) -> Result<(), WorkerError> {
        check_runtime()?;
        let registry = self.database.registry();
        if self.actions.is_empty() {
            return Err(WorkerError::NoActions);
        } else if !(1..=ACTIONS_AT_ONCE_MAX).contains(&self.at_once) {
            return Err(WorkerError::AtOnce(self.at_once));
        } else if let Some(missing) = self.actions.iter().find(|action| !registry.contains(&action.thunk)) {
            return Err(WorkerError::NotRegistered(missing.name));
        }
        let slots = Arc::new(Semaphore::new(self.at_once));
        let context = || Context {
            database: self.database.clone(),
            state: Arc::clone(&self.state),
            slots: Arc::clone(&slots),
        };
        let loops = Vec::from_iter(self.actions.iter().map(|action| (action.serve)(context())));
        let ended = tokio::select! {
            ended = try_join_all(loops) => ended,
            // The loops make no call that would tell them while attempts hold all slots.
            () = self.database.shared.until_shut_down() => return Ok(()),
        };
        match ended {
            Ok(_) | Err(WorkerError::Unavailable(Unavailable::Stopped)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl<S> fmt::Debug for ActionWorker<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = Vec::from_iter(self.actions.iter().map(|action| action.name));
        f.debug_tuple("ActionWorker").field(&names).finish()
    }
}

/// What the loops of a worker's actions share.
struct Context<S> {
    database: Plimsoll,
    state: Arc<S>,
    slots: Arc<Semaphore>,
}

/// Why a round has ended early.
enum Setback {
    Fatal(WorkerError),
    Passing(String),
}

impl From<Refusal> for Setback {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NotAllowed { .. } | Refusal::OutOfScope { .. } => Self::Fatal(WorkerError::Denied(refusal)),
            _ => Self::Passing(refusal.to_string()),
        }
    }
}

impl From<ReadError> for Setback {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Refused(refusal) => refusal.into(),
            ReadError::Unavailable(why) => Self::Fatal(why.into()),
            error => Self::Passing(error.to_string()),
        }
    }
}

impl From<SubmitError> for Setback {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::Refused(refusal) => refusal.into(),
            SubmitError::Unavailable(why) => Self::Fatal(why.into()),
            error => Self::Passing(error.to_string()),
        }
    }
}

impl<S: Send + Sync + 'static> Context<S> {
    async fn serve<A: Action<State = S>>(self) -> Result<(), WorkerError> {
        let (mut attempts, mut logged) = (JoinSet::new(), None);
        loop {
            match self.round::<A>(&mut attempts).await {
                Ok(()) => logged = None,
                Err(Setback::Fatal(error)) => return Err(error),
                Err(Setback::Passing(error)) => {
                    if logged.as_ref() != Some(&error) {
                        tracing::warn!(target: LOG_TARGET, action = A::NAME, error, "cannot lease actions; retrying");
                    }
                    logged = Some(error);
                    sleep(RETRY_PAUSE).await;
                }
            }
            while let Some(ended) = attempts.try_join_next() {
                if let Err(Ok(panic)) = ended.map_err(|error| error.try_into_panic()) {
                    resume_unwind(panic);
                }
            }
        }
    }

    /// Fills the free slots with actions that are due, or waits until there may be some.
    async fn round<A: Action<State = S>>(&self, attempts: &mut JoinSet<()>) -> Result<(), Setback> {
        // The slot comes first, because what is due would be outdated after waiting for one.
        let first = Arc::clone(&self.slots).acquire_owned().await;
        let head = Head::read(&self.database, A::NAME).await?;
        if head.due.is_empty() {
            drop(first);
            head.changed(&self.database, A::NAME).await;
            return Ok(());
        }
        let further = std::iter::from_fn(|| Arc::clone(&self.slots).try_acquire_owned().ok());
        let mut slots = Vec::from_iter(first.into_iter().chain(further).take(head.due.len()));
        let batches = by_group(&self.database.registry(), head.due.into_iter().take(slots.len()));
        let (before, mut result) = (slots.len(), Ok(()));
        let leasing = Vec::from_iter(batches.into_iter().map(|ids| lease::<A>(&self.database, ids)));
        for leased in join_all(leasing).await {
            for lease in leased.map_err(|error| result = Err(error.into())).unwrap_or_default() {
                let slot = slots.pop().expect("each id was given a slot");
                attempts.spawn(attempt::<A>(
                    self.database.clone(),
                    Arc::clone(&self.state),
                    lease,
                    slot,
                ));
            }
        }
        if slots.len() == before {
            slots.clear();
            sleep(EMPTY_LEASE_PAUSE).await;
        }
        result
    }
}

/// The first actions of one name, at a snapshot.
struct Head {
    at: Hlc,
    due: Vec<ActionId>,
    /// The time until the first one is due.
    wait: Duration,
}

impl Head {
    async fn read(database: &Plimsoll, name: &str) -> Result<Self, ReadError> {
        let scan = Scan::forward(due_range(name), ACTIONS_IN_LEASE_MAX);
        let rows = database.read(ReadMode::Strict, Query::scan(scan)).await?;
        let now_ms = database.shared.now_ms().max(rows.at.unix_millis());
        let entries = || {
            rows.answer
                .ranges
                .iter()
                .flatten()
                .filter_map(|(key, _)| due_entry(key))
        };
        let wait = |due: Hlc| Duration::from_millis(due.unix_millis().saturating_sub(now_ms));
        let mut due = Vec::from_iter(entries().take_while(|(due, _)| wait(*due).is_zero()).map(|(_, id)| id));
        // Workers that all began with the first action would ask for the same ones.
        let start = uuid::Uuid::new_v4().as_u128() as usize % due.len().max(1);
        due.rotate_left(start);
        let (at, wait) = (rows.at, entries().next().map_or(SLEEP_MAX, |(due, _)| wait(due)));
        Ok(Self { at, due, wait })
    }

    /// Waits until the first action is due, or the queue has changed.
    async fn changed(&self, database: &Plimsoll, name: &str) {
        let mut watch = database.watch(due_range(name)).after(Timestamp::last_at(self.at));
        let change = async {
            loop {
                match watch.next().await {
                    Ok(batch) if batch.changes.is_empty() => {}
                    Ok(_) => return,
                    // The next read reports an error that lasts.
                    Err(_) => return sleep(RETRY_PAUSE).await,
                }
            }
        };
        let _ = timeout(self.wait.min(SLEEP_MAX), change).await;
    }
}

async fn lease<A: Action>(database: &Plimsoll, ids: Vec<ActionId>) -> Result<Vec<Lease>, SubmitError> {
    let step = StepOf::<A>::from(Step::Lease(ids));
    let mut result = database.submit(&step).await;
    // A lease that nobody learns of would cost each of its actions an attempt.
    while let Err(SubmitError::Unknown { id, .. }) = result {
        sleep(RETRY_PAUSE).await;
        result = database.submit_as(id, &step).await;
    }
    Ok(result?.output)
}

async fn attempt<A: Action>(database: Plimsoll, state: Arc<A::State>, lease: Lease, _slot: OwnedSemaphorePermit) {
    let running = async {
        match lease.begin::<A, _>(&*state) {
            Ok((action, run)) => lease.report::<A>(action.run(run).await),
            Err(report) => report,
        }
    };
    let retry = |error| lease.report::<A>(Err(ActionError::Retry(error)));
    let report = match timeout(lease.timeout, AssertUnwindSafe(running).catch_unwind()).await {
        Ok(Ok(report)) => report,
        Ok(Err(panic)) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or(panic.downcast_ref::<&str>().copied());
            retry(format!("panicked: {}", text.unwrap_or("no message")))
        }
        Err(_) => retry(format!("timed out after {:?}", lease.timeout)),
    };
    let (action, id) = (A::NAME, lease.id);
    if let Some(error) = report.error() {
        tracing::warn!(target: LOG_TARGET, action, %id, error, "an attempt at an action failed");
    }
    if let Err(error) = commit::<A>(&database, report).await {
        tracing::warn!(target: LOG_TARGET, action, %id, %error, "cannot commit the result of an action; it may run again");
    }
}

/// Submits a report until it commits. A second commit of it changes nothing.
async fn commit<A: Action>(database: &Plimsoll, report: Report) -> Result<(), SubmitError> {
    let (began, mut step) = (Instant::now(), Step::Finish(report.clone()));
    loop {
        let Err(error) = database.submit(&StepOf::<A>::from(step.clone())).await else {
            return Ok(());
        };
        let is_deferred = matches!(step, Step::Defer(_));
        if error.is_worth_retrying() && began.elapsed() < REPORT_WITHIN {
            sleep(RETRY_PAUSE).await;
        } else if is_deferred {
            return Err(error);
        }
        // `then` may be the cause of a refusal or a timeout too, as when it needs an unfinished
        // index.
        step = Step::Defer(report.clone());
    }
}
