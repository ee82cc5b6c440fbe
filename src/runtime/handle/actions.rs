//! The worker that runs actions. It is an ordinary client, which carries out the tasks of a
//! [`Worker`]: reads, submissions and attempts.

use std::fmt;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use plimsoll_core::action::attempt::{Lease, Report};
use plimsoll_core::action::steps::{Step, StepOf, Terms};
use plimsoll_engine::client::worker::{Look, Setback, Survey, Task, Ticket, Worker};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{sleep, sleep_until, timeout};

use super::Compiled;
use super::database::Plimsoll;
use super::error::{ReadError, SubmitError, Unavailable};
use super::shared::check_runtime;
use plimsoll_core::action::Action;
use plimsoll_core::limits::ACTIONS_AT_ONCE_MAX;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::ThunkId;
use plimsoll_protocol::{ReadMode, Refusal};

/// The pause after a watch has failed, or before a lease in doubt is submitted again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Runs actions in this process. [`Plimsoll::worker`] makes one.
#[must_use = "a worker does nothing until `run` is awaited"]
pub struct ActionWorker<S> {
    database: Plimsoll,
    state: Arc<S>,
    actions: Vec<Served<S>>,
    at_once: usize,
}

type Submitted = Result<Vec<Lease>, SubmitError>;

/// An action without its type.
struct Served<S> {
    terms: Terms,
    thunk: ThunkId,
    submit: fn(Plimsoll, Step) -> Compiled<'static, Submitted>,
    attempt: fn(Arc<S>, Lease) -> Compiled<'static, Report>,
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
    /// Another cluster has taken the addresses of its handle's, as after a rebuild.
    #[error("the worker's cluster was replaced by another one; open a new handle, and start the worker on that")]
    ClusterReplaced,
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
            terms: Terms::of::<A>(),
            thunk: ThunkId::of::<StepOf<A>>(),
            submit: |database, step| Box::pin(submit::<A>(database, step)),
            attempt: |state, lease| Box::pin(attempt::<A>(state, lease)),
        });
        self
    }

    /// Sets how many attempts it makes at a time, of all its actions together. The default is 16.
    /// One of several actions gets at most three quarters of them.
    pub fn at_once(mut self, attempts: usize) -> Self {
        self.at_once = attempts;
        self
    }

    /// Works until its handle is [shut down](Plimsoll::shutdown). That gives the running attempts
    /// ten seconds to finish, and waits for their reports. Dropping the future drops them at once,
    /// and they are then repeated like those of a process that has crashed.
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
            return Err(WorkerError::NotRegistered(missing.terms.name()));
        }
        // In a task of its own, so that a shutdown need not wait until this future is polled.
        let mut task = JoinSet::new();
        task.spawn(self.work());
        match task.join_next().await.and_then(unless_cancelled) {
            None | Some(Err(WorkerError::Unavailable(Unavailable::Stopped))) => Ok(()),
            Some(ended) => ended,
        }
    }

    async fn work(self) -> Result<(), WorkerError> {
        let shared = &self.database.shared;
        // A shutdown waits until this is dropped.
        let mut stopping = shared.stops_workers.subscribe();
        let terms = self.actions.iter().map(|action| action.terms);
        let mut worker = Worker::new(terms, self.at_once, uuid::Uuid::new_v4().as_u128() as u64);
        let interrupt = watch::Sender::new(false);
        let mut tasks = JoinSet::new();
        loop {
            if *stopping.borrow_and_update() {
                worker.stop(shared.now());
            }
            if worker.is_done(shared.now()) {
                return Ok(());
            }
            let now = shared.now();
            for task in worker.poll(&self.database.registry(), now) {
                self.begin(task, &mut tasks, &interrupt);
            }
            let mut ended = tokio::select! {
                Some(ended) = tasks.join_next() => Some(ended),
                _ = stopping.changed() => None,
                () = sleep_until(shared.instant(worker.wake_at(now))) => None,
            };
            let registry = self.database.registry();
            while let Some(one) = ended {
                match unless_cancelled(one) {
                    Some(Ended::Look(action, found)) => worker.on_survey(&registry, shared.now(), action, found?),
                    Some(Ended::Submit(ticket, result)) => {
                        worker.on_submitted(&registry, shared.now(), ticket, result?)
                    }
                    Some(Ended::Run(ticket, report)) => worker.on_returned(shared.now(), ticket, report),
                    None => return Ok(()),
                }
                ended = tasks.try_join_next();
            }
        }
    }

    fn begin(&self, task: Task, tasks: &mut JoinSet<Ended>, interrupt: &watch::Sender<bool>) {
        let database = self.database.clone();
        match task {
            Task::Look { action, look } => {
                tasks.spawn(async move { Ended::Look(action, survey(database, look).await) });
            }
            Task::Submit {
                ticket,
                action,
                step,
                after,
            } => {
                let is_lease = step.is_lease();
                let submitting = (self.actions[action].submit)(database, step);
                tasks.spawn(async move {
                    if !after.is_zero() {
                        sleep(after).await;
                    }
                    Ended::Submit(ticket, submitted(submitting.await, is_lease))
                });
            }
            Task::Run { ticket, action, lease } => {
                let running = (self.actions[action].attempt)(Arc::clone(&self.state), lease.clone());
                let supervised = supervise(running, lease, interrupt.subscribe());
                tasks.spawn(async move { Ended::Run(ticket, supervised.await) });
            }
            Task::Interrupt => drop(interrupt.send_replace(true)),
        }
    }
}

impl<S> fmt::Debug for ActionWorker<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = Vec::from_iter(self.actions.iter().map(|action| action.terms.name()));
        f.debug_tuple("ActionWorker").field(&names).finish()
    }
}

/// The result of a call, unless it ends the worker.
type Answered<T> = Result<Result<T, Setback>, WorkerError>;

/// A task that has ended.
enum Ended {
    Look(usize, Answered<Survey>),
    Submit(Ticket, Answered<Vec<Lease>>),
    Run(Ticket, Report),
}

/// Passes on the panic of a task. A task is cancelled only when its runtime ends.
fn unless_cancelled<T>(joined: Result<T, JoinError>) -> Option<T> {
    match joined.map_err(JoinError::try_into_panic) {
        Ok(output) => Some(output),
        Err(Ok(panic)) => resume_unwind(panic),
        Err(Err(_)) => None,
    }
}

fn is_denial(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::NotAllowed { .. } | Refusal::OutOfScope { .. })
}

async fn survey(database: Plimsoll, look: Look) -> Answered<Survey> {
    if let Some((after, longest)) = look.wait {
        let _ = timeout(longest, changed(&database, &look, after)).await;
    }
    let shared = &database.shared;
    let rows = match database.read(ReadMode::Strict, look.query).await {
        Ok(rows) => rows,
        Err(ReadError::Refused(refusal)) if is_denial(&refusal) => return Err(WorkerError::Denied(refusal)),
        Err(ReadError::Unavailable(why)) => return Err(why.into()),
        Err(_) if shared.network.as_ref().is_some_and(|network| network.is_replaced()) => {
            return Err(WorkerError::ClusterReplaced);
        }
        Err(error) => return Ok(Err(Setback::Passing(error.to_string()))),
    };
    Ok(Ok(Survey::new(rows.at, shared.now_ms(), rows.answer)))
}

/// Waits until the queue has changed.
async fn changed(database: &Plimsoll, look: &Look, after: Hlc) {
    let mut watch = database.watch(look.watched.clone()).after(Timestamp::last_at(after));
    loop {
        match watch.next().await {
            Ok(batch) if batch.changes.is_empty() => {}
            Ok(_) => return,
            // The next read reports an error that lasts.
            Err(_) => return sleep(RETRY_PAUSE).await,
        }
    }
}

async fn submit<A: Action>(database: Plimsoll, step: Step) -> Submitted {
    let is_lease = step.is_lease();
    let step = StepOf::<A>::from(step);
    let mut result = database.submit(&step).await;
    // A lease that nobody learns of would cost each of its actions an attempt.
    while is_lease && let Err(SubmitError::Unknown { id, .. }) = result {
        sleep(RETRY_PAUSE).await;
        result = database.submit_as(id, &step).await;
    }
    Ok(result?.output)
}

fn submitted(result: Submitted, is_lease: bool) -> Answered<Vec<Lease>> {
    match result {
        Ok(leases) => Ok(Ok(leases)),
        Err(SubmitError::Unavailable(why)) => Err(why.into()),
        // A report may be denied because of its `then` alone, and goes through a job in that case.
        Err(SubmitError::Refused(refusal)) if is_lease && is_denial(&refusal) => Err(WorkerError::Denied(refusal)),
        Err(error) if error.is_worth_retrying() => Ok(Err(Setback::Passing(error.to_string()))),
        Err(error) => Ok(Err(Setback::Lasting(error.to_string()))),
    }
}

async fn attempt<A: Action>(state: Arc<A::State>, lease: Lease) -> Report {
    match lease.begin::<A, _>(&*state) {
        Ok((action, run)) => lease.report::<A>(action.run(run).await),
        Err(report) => report,
    }
}

/// Gives an attempt a report whether it returns, panics, times out or is interrupted.
async fn supervise(running: Compiled<'static, Report>, lease: Lease, mut interrupt: watch::Receiver<bool>) -> Report {
    let ended = tokio::select! {
        biased;
        _ = interrupt.wait_for(|is_set| *is_set) => return lease.retry("its worker was shut down".to_owned()),
        ended = timeout(lease.timeout, AssertUnwindSafe(running).catch_unwind()) => ended,
    };
    match ended {
        Ok(Ok(report)) => report,
        Ok(Err(panic)) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or(panic.downcast_ref::<&str>().copied());
            lease.retry(format!("panicked: {}", text.unwrap_or("no message")))
        }
        Err(_) => lease.retry(format!("timed out after {:?}", lease.timeout)),
    }
}
