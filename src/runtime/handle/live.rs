//! Live queries: a new result whenever what a query function has read changes.

use std::fmt;
use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::Shared;
use futures_util::stream::{Stream, unfold};
use plimsoll_core::thunk::query::{Queried, is_report, query_arguments, query_call, query_id};
use plimsoll_engine::client::live::Due;
use plimsoll_engine::client::live_results::{Fingerprint, Update};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::database::Plimsoll;
use super::error::{QueryError, ReadError};
use super::live_turns::Turns;
use super::query::Answered;
use super::shared::check_runtime;
use super::subscribed::{Run, State, Topic};
use super::{Compiled, feed};
use plimsoll_core::key::Value;
use plimsoll_core::limits::LIVE_QUERIES_MAX;
use plimsoll_core::thunk::QueryFn;
use plimsoll_core::time::Timestamp;
use plimsoll_core::transaction::Transaction;
use plimsoll_engine::engine::Budget;
use plimsoll_protocol::{ReadMode, Refusal};

/// The pause before a query runs again that could not run.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The least share of the memory budget for the arguments of all live queries, and again for the
/// keys that they have read.
const SHARE_BYTES_MIN: usize = 16 << 20;

/// The pool of a node elsewhere has two to eight threads, and the handle does not know how many.
const REMOTE_THREADS: usize = 4;

fn arguments_bytes_max(budget: Budget) -> usize {
    SHARE_BYTES_MIN.max(budget.bytes() / 16)
}

fn reads_bytes_max(budget: Budget) -> usize {
    SHARE_BYTES_MIN.max(budget.bytes() / 8)
}

/// A subscription to a query function. Dropping it ends the subscription.
///
/// Each result is that of one snapshot, and no snapshot is older than the one before. A subscriber
/// that is slow skips results, and gets the current one when it asks.
pub struct Live<O> {
    subscriber: Subscriber,
    decode: fn(Answered<Value>) -> Result<Answered<O>, QueryError>,
}

struct Subscriber {
    database: Plimsoll,
    topic: Topic,
    id: u64,
    /// The last result that was returned.
    returned: Option<Fingerprint>,
    /// The run that it waits for, which a dropped call leaves for the next one.
    run: Option<Shared<Run>>,
    /// When to try again after an error.
    retry_at: Option<Instant>,
}

impl Plimsoll {
    /// Subscribes to a query function. The first result is strict, and another follows whenever a
    /// write, an expiry or a deploy changes it. The subscription outlives the failure of any node.
    ///
    /// When many live queries are due at once, they take turns. The handle's deadline counts from a
    /// query's turn.
    ///
    /// # Errors
    ///
    /// The query cannot run or has raised its cost limit, or the handle has [`LIVE_QUERIES_MAX`]
    /// others, or their arguments fill their part of the memory budget. That the function aborts is
    /// a result, which [`Live::next`] returns.
    pub async fn live<Q: QueryFn>(&self, query: &Q) -> Result<Live<Q::Output>, QueryError> {
        // A remote handle need not have registered the query.
        if is_report(Q::__COST_MAX) {
            return Err(QueryError::NotLive(Q::NAME.to_owned()));
        }
        let Live { subscriber, .. } = self.live_encoded(Q::NAME, query_arguments(query)?).await?;
        Ok(Live {
            subscriber,
            decode: Answered::decoded,
        })
    }

    /// The same for a query that is known by name, with encoded arguments and outputs.
    #[doc(hidden)]
    #[inline(never)]
    pub fn live_encoded<'a>(
        &'a self,
        name: &'a str,
        arguments: Value,
    ) -> Compiled<'a, Result<Live<Value>, QueryError>> {
        Box::pin(async move {
            check_runtime().map_err(ReadError::from)?;
            if self.registry().is_report(&query_id(name)) {
                return Err(QueryError::NotLive(name.to_owned()));
            }
            let client = self.client.as_ref().and_then(|caller| caller.client().cloned());
            let subscriber = Subscriber::join(self, (query_id(name), arguments, client, self.ignored.clone()))?;
            subscriber.run_in(ReadMode::Strict).await?;
            Ok(Live { subscriber, decode: Ok })
        })
    }

    /// Runs a live query when it is its turn.
    async fn run_live(&self, mode: ReadMode, call: &Transaction) -> Result<Queried, QueryError> {
        let turns = self.shared.live.turns.get_or_init(|| {
            let threads = match &self.shared.own[..] {
                [] => REMOTE_THREADS,
                own => own.iter().map(|replica| replica.pool.size()).sum(),
            };
            Turns::new(threads, self.deadline())
        });
        let client = self.client.as_ref().and_then(|caller| caller.client());
        let lane = (client.map(|client| client.name.clone()), call.call.thunk.clone());
        // The box keeps the tasks small while they wait.
        turns.take(lane, || Box::pin(self.run_patiently(mode, call))).await
    }

    /// Runs a query, and outlasts a node that is busy or is shutting down.
    async fn run_patiently(&self, mode: ReadMode, call: &Transaction) -> Result<Queried, QueryError> {
        let began = Instant::now();
        loop {
            match self.run_query(mode, call, false).await {
                Err(QueryError::NotRun(ReadError::Refused(Refusal::Overloaded { .. } | Refusal::Resigned { .. })))
                    if began.elapsed() < self.deadline() =>
                {
                    sleep(RETRY_PAUSE).await
                }
                run => return run,
            }
        }
    }
}

impl<O> Live<O> {
    /// Returns the current result as soon as it differs from the last one that was returned.
    ///
    /// The future may be dropped at any time: nothing is lost, and the next call goes on.
    ///
    /// # Errors
    ///
    /// The function has aborted, or could not run within the handle's deadline. The subscription
    /// goes on in either case.
    pub async fn next(&mut self) -> Result<Answered<O>, QueryError> {
        (self.decode)(self.subscriber.next().await?)
    }

    /// The same results and errors as a stream, which ends when the database has stopped.
    pub fn into_stream(self) -> impl Stream<Item = Result<Answered<O>, QueryError>> + Send {
        unfold(self, async |mut live| match live.next().await {
            Err(QueryError::NotRun(ReadError::Unavailable(_))) => None,
            next => Some((next, live)),
        })
    }
}

impl<O> fmt::Debug for Live<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Live").field(&self.subscriber.topic.0.name).finish()
    }
}

impl Subscriber {
    fn join(database: &Plimsoll, topic: Topic) -> Result<Self, QueryError> {
        let State {
            subscriptions,
            results,
            ids,
            last_id,
            queries,
            ..
        } = &mut *database.shared.live.state();
        let (topic, id) = match ids.get_key_value(&topic) {
            // The budget counts the arguments once, so subscribers share their bytes.
            Some((shared, id)) => (shared.clone(), *id),
            None if ids.len() >= LIVE_QUERIES_MAX => return Err(QueryError::TooManyLive),
            None => {
                *last_id += 1;
                // Very long keys can exceed their share even at one range for each query.
                let excess = subscriptions.bytes().saturating_sub(reads_bytes_max(database.budget()));
                let limit = arguments_bytes_max(database.budget()).saturating_sub(excess);
                results.add(*last_id, &topic.1, limit).map_err(ReadError::Refused)?;
                ids.insert(topic.clone(), *last_id);
                (topic, *last_id)
            }
        };
        queries.entry(id).or_default().subscribers += 1;
        database.registry().add_subscribers(&topic.0, 1);
        Ok(Self {
            database: database.clone(),
            topic,
            id,
            returned: None,
            run: None,
            retry_at: None,
        })
    }

    /// Runs the query, and leaves the result for all its subscribers.
    fn run_in(&self, mode: ReadMode) -> Run {
        let (database, id, call) = (
            self.database.clone(),
            self.id,
            query_call(self.topic.0.clone(), self.topic.1.clone()),
        );
        let run = async move {
            let shared = &database.shared;
            let run = database.run_live(mode, &call).await?;
            let State {
                subscriptions,
                results,
                queries,
                ..
            } = &mut *shared.live.state();
            if let Some(slot) = queries.get(&id)
                && subscriptions.on_run(id, &run.basis, shared.now())
            {
                subscriptions.fit(reads_bytes_max(database.budget()));
                results.store(id, run, database.budget().answers_bytes());
                slot.changed.notify_waiters();
            }
            if subscriptions.has_news() {
                shared.live.news.notify_one();
            }
            Ok(())
        };
        // As a task it takes the answer even if no subscriber polls it. The answer would otherwise
        // stay in the replica's response buffer, which all reads need.
        let mut task = JoinSet::new();
        task.spawn(run);
        Box::pin(async move {
            match task.join_next().await {
                Some(Ok(ended)) => ended,
                Some(Err(error)) if error.is_panic() => resume_unwind(error.into_panic()),
                // Its runtime has ended, so the query is still due.
                _ => Ok(()),
            }
        })
    }

    #[inline(never)]
    fn next(&mut self) -> Compiled<'_, Result<Answered<Value>, QueryError>> {
        Box::pin(async move {
            check_runtime().map_err(ReadError::from)?;
            let shared = Arc::clone(&self.database.shared);
            let changed = Arc::clone(&shared.live.state().queries[&self.id].changed);
            loop {
                if let Some(at) = self.retry_at {
                    sleep_until(at).await;
                }
                let mut changed = pin!(changed.notified());
                changed.as_mut().enable();
                let due = self.look(&mut shared.live.state());
                if let Some(run) = &mut self.run {
                    let ended = run.await;
                    (self.run, self.retry_at) = (None, ended.is_err().then(|| Instant::now() + RETRY_PAUSE));
                    // The result after an error shows that it has passed, even if it is the same.
                    ended.inspect_err(|_| self.returned = None)?;
                }
                // Under constant writes a result is outdated at once, and must be returned anyway.
                let update = shared.live.state().results.update(self.id, self.returned);
                match (update, due) {
                    (Some(Update::New(at, fingerprint, result)), _) => {
                        self.returned = Some(fingerprint);
                        return Answered::of(at, result);
                    }
                    (None, Due::At(at)) => drop(timeout_at(shared.instant(at), changed).await),
                    (Some(Update::Dropped(_)), _) | (None, Due::Now(_)) => {}
                }
            }
        })
    }

    /// Sees to it that the feed runs, and the query if it is due.
    fn look(
        &mut self,
        State {
            subscriptions,
            results,
            queries,
            feed,
            ..
        }: &mut State,
    ) -> Due {
        let shared = &self.database.shared;
        // The runtime of an earlier subscriber may have ended.
        if feed.as_ref().is_none_or(|feed| feed.is_finished()) {
            *feed = Some(tokio::spawn(feed::run(Arc::clone(shared))).abort_handle());
        }
        let due = match (
            subscriptions.due(self.id, shared.now()),
            results.update(self.id, self.returned),
        ) {
            (Due::At(_), Some(Update::Dropped(at))) => Due::Now(ReadMode::After(Timestamp::last_at(at))),
            (due, _) => due,
        };
        if let (Due::Now(mode), None, Some(slot)) = (due, &self.run, queries.get_mut(&self.id)) {
            let begun = slot
                .run
                .as_ref()
                .and_then(|run| run.upgrade())
                .filter(|run| run.peek().is_none());
            slot.run = self
                .run
                .insert(begun.unwrap_or_else(|| self.run_in(mode).shared()))
                .downgrade();
        }
        due
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.database.registry().add_subscribers(&self.topic.0, -1);
        let State {
            subscriptions,
            results,
            ids,
            queries,
            ..
        } = &mut *self.database.shared.live.state();
        let slot = queries.get_mut(&self.id).expect("a query outlives its subscribers");
        slot.subscribers -= 1;
        if slot.subscribers == 0 {
            queries.remove(&self.id);
            ids.remove(&self.topic);
            subscriptions.remove(self.id);
            results.remove(self.id);
        }
        // The feed holds the database, which must stop with its last handle.
        if queries.is_empty() {
            self.database.shared.live.news.notify_one();
        }
    }
}
