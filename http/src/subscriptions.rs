//! The subscriptions of a stream, which take turns at its client.
//!
//! Each has a task, so that a client that stops reading never leaves a run half done, holding what
//! other clients wait for. A task asks for no further result until the stream has taken its last one,
//! so a slow client skips results, and a result that was taken is not kept.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::mem::replace;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll::key::Value;
use plimsoll::runtime::{Answered, Live, QueryError};
use plimsoll::time::Hlc;
use plimsoll::transaction::Abort;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout};

use crate::Door;
use crate::arguments::{Called, Handling};
use crate::caller::Caller;
use crate::flight::{Flight, Need};
use crate::limits::SUBSCRIPTION_ARGUMENT_BYTES;
use crate::problem::Problem;

/// How many subscriptions of a stream may work on their first result at once. So a long list starts
/// no faster than its client reads.
const STARTING_MAX: usize = 32;

/// A subscription that the server has admitted, and that has not run yet.
pub(crate) struct Requested {
    called: Called<'static>,
    counted: OwnedSemaphorePermit,
    flight: Arc<Flight>,
}

pub(crate) struct Subscription {
    flight: Arc<Flight>,
    query: Arc<str>,
    live: Live<Value>,
    _counted: OwnedSemaphorePermit,
}

/// A new result of a query.
pub(crate) struct Update {
    pub(crate) query: Arc<str>,
    pub(crate) at: Hlc,
    pub(crate) result: Result<Answered<Value>, Abort>,
    _counted: OwnedSemaphorePermit,
}

impl Update {
    pub(crate) fn bytes(&self) -> usize {
        bytes_of(&self.result)
    }
}

/// Aborts are bounded to a few kilobytes, and are not counted.
fn bytes_of(result: &Result<Answered<Value>, Abort>) -> usize {
    result.as_ref().map_or(0, |answered| answered.output.as_bytes().len())
}

impl Requested {
    pub(crate) fn new(door: &Door, caller: &Caller, query: &str, arguments: &str) -> Result<Self, Problem> {
        caller.check_function(query)?;
        let called = Called::query(&caller.database, query, arguments)?.into_owned();
        let weight = 1 + arguments.len() / SUBSCRIPTION_ARGUMENT_BYTES;
        let counted = door.subscriptions.take(weight as u32).ok_or_else(|| {
            Problem::busy(&format!(
                "this node's limit of {} subscriptions is reached; retry later or at another node, or raise --memory",
                door.subscriptions.limit
            ))
        })?;
        let flight = Arc::clone(&door.flight);
        Ok(Self {
            called,
            counted,
            flight,
        })
    }

    pub(crate) async fn start(self, handling: Handling) -> Result<Subscription, Problem> {
        let Self {
            called,
            counted,
            flight,
        } = self;
        called.check(handling).await?;
        let query = Arc::<str>::from(&*called.thunk.name);
        let live = called.database.live_encoded(&query, called.arguments).await?;
        Ok(Subscription {
            flight,
            query,
            live,
            _counted: counted,
        })
    }
}

impl Subscription {
    /// The future may be dropped at any time. An error should end the subscription, because another
    /// node may do better.
    pub(crate) async fn next(&mut self) -> Result<Update, Problem> {
        let (at, result) = match self.live.next().await {
            Ok(answered) => (answered.at, Ok(answered)),
            Err(QueryError::Aborted { at, abort, .. }) => (at, Err(abort)),
            Err(error) => return Err(error.into()),
        };
        let query = Arc::clone(&self.query);
        let _counted = self.flight.hold_unconverted(bytes_of(&result))?;
        Ok(Update {
            query,
            at,
            result,
            _counted,
        })
    }
}

/// An update or the end of the subscription at a position in the list.
type Delivery = (usize, Result<Update, Problem>);

/// The subscriptions of one stream. Dropping it ends them.
pub(crate) struct Subscriptions {
    _tasks: JoinSet<()>,
    /// By their positions.
    running: BTreeMap<usize, AbortHandle>,
    /// Has at most one, since a task must take a turn to send.
    deliveries: mpsc::UnboundedReceiver<Delivery>,
    turns: Arc<Turns>,
    is_turn_offered: bool,
}

/// What the tasks of a stream share.
struct Turns {
    /// Gets a permit whenever the stream is ready for a delivery.
    offered: Semaphore,
    starting: Semaphore,
    flight: Arc<Flight>,
    /// Runs while the client is reading an event. A result that waits for a busy node is no fault
    /// of the client's.
    client_time: Mutex<Stopwatch>,
}

#[derive(Default)]
struct Stopwatch {
    before: Duration,
    running_since: Option<Instant>,
}

impl Stopwatch {
    fn total(&self) -> Duration {
        self.before + self.running_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn stop(&mut self) {
        (self.before, self.running_since) = (self.total(), None);
    }
}

impl Subscriptions {
    pub(crate) fn start(
        list: impl Iterator<Item = Result<Requested, Problem>>,
        handling: Handling,
        flight: &Arc<Flight>,
    ) -> Self {
        let turns = Arc::new(Turns {
            offered: Semaphore::new(0),
            starting: Semaphore::new(STARTING_MAX),
            flight: Arc::clone(flight),
            client_time: Mutex::default(),
        });
        let ((sender, deliveries), mut tasks) = (mpsc::unbounded_channel(), JoinSet::new());
        let spawn = |(position, requested)| {
            let (turns, sender) = (Arc::clone(&turns), sender.clone());
            let deliver = move |update| drop(sender.send((position, update)));
            let task = tasks.spawn(async move {
                let Err(problem) = turns.follow(requested, handling, &deliver).await;
                turns.take().await;
                deliver(Err(problem));
            });
            (position, task)
        };
        Self {
            running: list.enumerate().map(spawn).collect(),
            _tasks: tasks,
            deliveries,
            turns,
            is_turn_offered: false,
        }
    }

    /// Returns `None` once all have [ended](Self::end). The future may be dropped at any time.
    pub(crate) async fn next(&mut self) -> Option<Delivery> {
        self.turns.client_time().stop();
        while !self.running.is_empty() {
            if !replace(&mut self.is_turn_offered, true) {
                self.turns.offered.add_permits(1);
            }
            let delivery = self.deliveries.recv().await?;
            self.is_turn_offered = false;
            // A task that is being aborted may still take a turn.
            if self.running.contains_key(&delivery.0) {
                return Some(delivery);
            }
        }
        None
    }

    /// Notes that an event goes to the client, who has it until the next call of `next`.
    pub(crate) fn on_sending(&self) {
        self.turns.client_time().running_since = Some(Instant::now());
    }

    pub(crate) fn end(&mut self, position: usize) {
        if let Some(task) = self.running.remove(&position) {
            task.abort();
        }
    }
}

impl Turns {
    fn client_time(&self) -> MutexGuard<'_, Stopwatch> {
        self.client_time.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Delivers the results of one subscription, and returns why it cannot go on.
    async fn follow(
        &self,
        requested: Result<Requested, Problem>,
        handling: Handling,
        deliver: &impl Fn(Result<Update, Problem>),
    ) -> Result<Infallible, Problem> {
        let requested = requested?;
        let mut starting = self.starting.acquire().await.ok();
        let mut subscription = Box::pin(requested.start(handling)).await?;
        loop {
            let update = subscription.next().await?;
            self.take_for(update.bytes()).await?;
            deliver(Ok(update));
            drop(starting.take());
        }
    }

    async fn take(&self) {
        self.offered.acquire().await.expect("it is never closed").forget();
    }

    /// Takes a turn for a result. Results that wait for slow clients have a smaller limit, so that
    /// they leave room for those of others.
    async fn take_for(&self, bytes: usize) -> Result<(), Problem> {
        let mut turn = pin!(self.take());
        let (began, slow_after) = (self.client_time().total(), self.flight.stalled_after());
        let is_slow = || self.client_time().total() - began >= slow_after;
        while !is_slow() {
            if timeout(slow_after, &mut turn).await.is_ok() {
                return Ok(());
            }
        }
        let _queued = self.flight.hold(bytes, Need::Queued)?;
        turn.await;
        Ok(())
    }
}
