//! Lets the runs of a handle's live queries take turns, so that a crowd of them neither misses its
//! deadlines nor holds up other calls.
//!
//! A run passes two [windows](Window). The first is that of its client and function, which share a
//! queue in the replica's pool. The second is that of the whole handle, for crowds of clients.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_engine::client::live_window::Window;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::error::{QueryError, ReadError};
use plimsoll_core::role::ClientName;
use plimsoll_core::time::Monotonic;
use plimsoll_core::transaction::ThunkId;
use plimsoll_engine::client::failover::is_passing;
use plimsoll_protocol::Refusal;

/// The floor of the handle's window is that of so many lanes.
const LANES_AT_ONCE: usize = 8;

/// A run that takes longer leaves the handle's window, so that slow functions hold up only their
/// own lanes. It is well above the time that a window of runs waits at the replica.
const COUNTED_FOR: Duration = Duration::from_secs(2);

/// A client, if it has a name, and a function.
pub(super) type Lane = (Option<ClientName>, ThunkId);

pub(super) struct Turns {
    /// How many functions the replicas run at once.
    threads: usize,
    deadline: Duration,
    all: Queue,
    /// Each with the number of runs that wait in it or are under way. An empty lane is removed.
    lanes: Mutex<BTreeMap<Lane, (Arc<Queue>, usize)>>,
}

impl Turns {
    pub(super) fn new(threads: usize, deadline: Duration) -> Self {
        Self {
            threads,
            deadline,
            all: Queue::new(LANES_AT_ONCE * threads, deadline),
            lanes: Mutex::default(),
        }
    }

    /// Awaits `run` when it is its turn.
    pub(super) async fn take<T, F>(&self, lane: Lane, run: impl Fn() -> F) -> Result<T, QueryError>
    where
        F: Future<Output = Result<T, QueryError>>,
    {
        let member = self.join(lane);
        let mut is_first_attempt = true;
        loop {
            let own_turn = member.queue.enter().await?;
            let mut is_on_credit = own_turn.is_on_credit;
            let result = match self.all.enter().await {
                Ok(turn) => {
                    is_on_credit |= turn.is_on_credit;
                    self.run_within(turn, run()).await
                }
                Err(error) => Err(error),
            };
            let error = result.as_ref().err();
            member.queue.on_ended(error.filter(|error| concerns_lane(error)));
            // A window that quick runs have widened may have let in too many slow ones.
            let is_late = matches!(error, Some(QueryError::NotRun(ReadError::Deadline(_))));
            if !(is_late && is_on_credit && is_first_attempt) {
                return result;
            }
            is_first_attempt = false;
        }
    }

    async fn run_within<T>(
        &self,
        turn: Turn<'_>,
        run: impl Future<Output = Result<T, QueryError>>,
    ) -> Result<T, QueryError> {
        let mut run = pin!(run);
        let result = match timeout(COUNTED_FOR, &mut run).await {
            Ok(result) => result,
            Err(_) => {
                drop(turn);
                run.await
            }
        };
        let error = result.as_ref().err();
        self.all.on_ended(error.filter(|error| concerns_all(error)));
        result
    }

    fn join(&self, lane: Lane) -> Member<'_> {
        let mut lanes = self.lanes();
        let new = || (Arc::new(Queue::new(self.threads, self.deadline)), 0);
        let (queue, members) = lanes.entry(lane.clone()).or_insert_with(new);
        *members += 1;
        Member {
            turns: self,
            lane,
            queue: Arc::clone(queue),
        }
    }

    fn lanes(&self) -> MutexGuard<'_, BTreeMap<Lane, (Arc<Queue>, usize)>> {
        self.lanes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether the error has nothing to do with the arguments of the run that has met it.
fn concerns_lane(error: &QueryError) -> bool {
    match error {
        QueryError::NotRun(ReadError::Deadline(_)) => true,
        QueryError::NotRun(ReadError::Refused(refusal)) => {
            is_passing(refusal) || matches!(refusal, Refusal::Overloaded { .. } | Refusal::Resigned { .. })
        }
        _ => false,
    }
}

/// Whether it has nothing to do with the function either.
fn concerns_all(error: &QueryError) -> bool {
    let is_of_function = matches!(
        error,
        QueryError::NotRun(ReadError::Refused(
            Refusal::IndexBuilding { .. } | Refusal::Overloaded { .. }
        ))
    );
    concerns_lane(error) && !is_of_function
}

/// Keeps a lane in existence.
struct Member<'a> {
    turns: &'a Turns,
    lane: Lane,
    queue: Arc<Queue>,
}

impl Drop for Member<'_> {
    fn drop(&mut self) {
        let mut lanes = self.turns.lanes();
        let (_, members) = lanes.get_mut(&self.lane).expect("a lane outlives its members");
        *members -= 1;
        if *members == 0 {
            lanes.remove(&self.lane);
        }
    }
}

/// The runs that wait for one window, in the order of their arrival.
struct Queue {
    free: Semaphore,
    state: Mutex<State>,
    deadline: Duration,
    began: Instant,
}

struct State {
    window: Window<QueryError>,
    /// The free permits and the turns. There are more than the window's size only while the turns
    /// alone exceed it.
    permits: usize,
}

/// Room for one run in a window.
struct Turn<'a> {
    queue: &'a Queue,
    /// Whether the window was above its floor.
    is_on_credit: bool,
}

impl Queue {
    fn new(floor: usize, deadline: Duration) -> Self {
        Self {
            free: Semaphore::new(floor),
            state: Mutex::new(State {
                window: Window::new(floor),
                permits: floor,
            }),
            deadline,
            began: Instant::now(),
        }
    }

    async fn enter(&self) -> Result<Turn<'_>, QueryError> {
        let since = self.now();
        self.resize(&mut self.state());
        let permit = self.free.acquire().await.expect("it is never closed");
        let state = self.state();
        if let Some(error) = state.window.failure_for(since, self.deadline, self.now()) {
            return Err(error.clone());
        }
        permit.forget();
        Ok(Turn {
            queue: self,
            is_on_credit: state.window.is_widened(),
        })
    }

    fn on_ended(&self, failure: Option<&QueryError>) {
        let mut state = self.state();
        let was_full = self.free.available_permits() == 0;
        state.window.on_ended(failure.cloned(), was_full, self.now());
    }

    fn resize(&self, state: &mut State) {
        let size = state.window.size(self.now());
        if size > state.permits {
            self.free.add_permits(size - state.permits);
            state.permits = size;
        } else {
            state.permits -= self.free.forget_permits(state.permits - size);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Monotonic {
        Monotonic(self.began.elapsed().as_micros() as u64)
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut state = self.queue.state();
        state.permits -= 1;
        self.queue.resize(&mut state);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::pending;

    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use plimsoll_core::thunk::query::query_id;
    use tokio::task::yield_now;
    use tokio::time::sleep;

    use super::*;

    const DEADLINE: Duration = Duration::from_millis(10);

    fn lane(client: usize) -> Lane {
        (format!("c{client}").parse().ok(), query_id("page"))
    }

    fn late() -> Result<(), QueryError> {
        Err(ReadError::Deadline(DEADLINE).into())
    }

    #[tokio::test]
    async fn a_crowd_that_takes_many_deadlines_is_served_whole() {
        let turns = Turns::new(2, DEADLINE);
        let run = || sleep(DEADLINE).map(Ok);
        let results = join_all((0..200).map(|_| turns.take(lane(0), run))).await;
        assert_eq!(results, vec![Ok(()); 200]);
        assert!(turns.lanes().is_empty());
    }

    #[tokio::test]
    async fn runs_wait_for_their_lane_and_for_the_handle_and_give_back_their_turns_when_dropped() {
        let turns = Turns::new(2, DEADLINE);
        for (clients, expected) in [(1, 2), (3, 6), (25, 16), (1, 2)] {
            let begun = Cell::new(0);
            let run = || {
                begun.set(begun.get() + 1);
                pending::<Result<(), _>>()
            };
            join_all((0..25).map(|number| turns.take(lane(number % clients), run))).now_or_never();
            assert_eq!(begun.get(), expected);
            yield_now().await;
        }
    }

    #[tokio::test]
    async fn a_crowd_hears_of_an_outage_without_a_deadline_for_each_run() {
        for clients in [1, 500] {
            let turns = Turns::new(2, DEADLINE);
            let begun = Cell::new(0);
            let run = || {
                begun.set(begun.get() + 1);
                sleep(DEADLINE).then(async |()| {
                    // By now the whole crowd waits, even on a loaded machine.
                    sleep(10 * DEADLINE).await;
                    late()
                })
            };
            let results = join_all((0..500).map(|number| turns.take(lane(number % clients), run))).await;
            assert_eq!(results, vec![late(); 500]);
            assert!(begun.get() < 250, "{begun:?}");
        }
    }

    #[tokio::test]
    async fn a_run_that_a_widened_window_has_made_late_gets_a_second_turn() {
        let turns = Turns::new(2, Duration::from_secs(3_600));
        let attempts = Cell::new(0);
        let run = || {
            attempts.set(attempts.get() + 1);
            std::future::ready(late())
        };
        assert_eq!((turns.take(lane(0), run).await, attempts.take()), (late(), 1));
        turns.all.state().window.on_ended(None, true, Monotonic(3_600_000_000));
        assert_eq!((turns.take(lane(0), run).await, attempts.take()), (late(), 2));
    }
}
