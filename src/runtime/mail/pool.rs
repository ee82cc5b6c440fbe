//! The queue of the threads that make dry runs and run query functions.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_engine::engine::{LongRun, Pool, Question, RunId, Turn};
use plimsoll_store::hurry::Waiter;

use super::calls::Caller;
use crate::runtime::time::Clocks;
use plimsoll_core::thunk::Registry;
use plimsoll_core::time::Monotonic;

/// After a wait for the disk no thread ends for this long, since further waits will need them.
const SPARE_FOR: Duration = Duration::from_secs(1);

pub(crate) struct SharedPool {
    state: Mutex<State>,
    /// Wakes an idle thread, and at the end the one that waits for all.
    changed: Condvar,
    clocks: Clocks,
}

struct State {
    pool: Pool<Question<Caller>>,
    size: usize,
    registry: Arc<Registry>,
    threads: usize,
    /// How many of the threads wait for work, or are about to.
    idle: usize,
    spare_until: Monotonic,
    has_ended: bool,
}

/// The next work of a thread.
pub(crate) struct Job {
    pub(crate) turn: Turn<Question<Caller>>,
    pub(crate) registry: Arc<Registry>,
    /// Whether the thread must first start another, because it was the last idle one.
    pub(crate) needs_successor: bool,
}

/// Counts a thread of the pool, from before its start until it is dropped.
pub(crate) struct Seat {
    shared: Arc<SharedPool>,
    is_idle: bool,
}

impl SharedPool {
    pub(crate) fn new() -> Arc<Self> {
        let state = State {
            pool: Pool::new(0),
            size: 0,
            registry: Arc::default(),
            threads: 0,
            idle: 0,
            spare_until: Monotonic::default(),
            has_ended: false,
        };
        Arc::new(Self {
            state: Mutex::new(state),
            changed: Condvar::new(),
            clocks: Clocks::start(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets [the size](Pool::new) before the first call, and returns the first thread's seat.
    pub(crate) fn open(self: &Arc<Self>, size: usize) -> Seat {
        let mut state = self.state();
        (state.pool, state.size) = (Pool::new(size), size);
        drop(state);
        self.seat()
    }

    pub(crate) fn size(&self) -> usize {
        self.state().size
    }

    fn seat(self: &Arc<Self>) -> Seat {
        let mut state = self.state();
        state.threads += 1;
        state.idle += 1;
        Seat {
            shared: Arc::clone(self),
            is_idle: true,
        }
    }

    pub(crate) fn ask(&self, question: Question<Caller>) {
        let mut state = self.state();
        match (question.function(), question) {
            (Some((owner, function)), question) => state.pool.push(owner, function, question),
            (None, Question::Load(registry)) => state.registry = registry,
            (None, question) => unreachable!("{question:?} runs no function"),
        }
        drop(state);
        self.changed.notify_one();
    }

    pub(crate) fn long_runs(&self) -> Vec<LongRun> {
        self.state().pool.long_runs(self.clocks.now().monotonic)
    }

    /// Drops the calls that wait, and lets every thread end after its present run.
    pub(crate) fn end(&self) {
        let mut state = self.state();
        state.has_ended = true;
        state.pool.clear();
        self.changed.notify_all();
    }

    /// Waits for the threads to end, but not for those whose functions are known to take long.
    pub(crate) fn join(&self, timeout: Duration) {
        let lasts = |state: &mut State| state.threads > state.pool.long_runs(self.clocks.now().monotonic).len();
        drop(self.changed.wait_timeout_while(self.state(), timeout, lasts));
    }
}

/// Lets other calls begin while a run waits for the disk.
struct Running(Arc<SharedPool>, RunId);

impl Waiter for Running {
    fn set_waiting(&self, is_waiting: bool) {
        let mut state = self.0.state();
        state.pool.set_awaiting_disk(self.1, is_waiting);
        state.spare_until = self.0.clocks.now().monotonic.plus(SPARE_FOR);
        if is_waiting && state.pool.has_waiting() {
            self.0.changed.notify_one();
        }
    }
}

impl Seat {
    pub(crate) fn waiter(&self, run: RunId) -> Arc<dyn Waiter> {
        Arc::new(Running(Arc::clone(&self.shared), run))
    }

    pub(crate) fn another(&self) -> Self {
        self.shared.seat()
    }

    /// Waits for the work after the run that has `ended`. Returns `None` if the thread should end.
    pub(crate) fn next(&mut self, ended: Option<RunId>) -> Option<Job> {
        let SharedPool { changed, clocks, .. } = &*self.shared;
        let mut state = self.shared.state();
        if let Some(run) = ended {
            state.pool.on_ended(run);
            if state.idle > state.size && clocks.now().monotonic >= state.spare_until {
                changed.notify_one();
                return None;
            }
            state.idle += 1;
            self.is_idle = true;
        }
        while !state.has_ended {
            let now = clocks.now().monotonic;
            if let Some(turn) = state.pool.next(now) {
                self.is_idle = matches!(turn, Turn::Refuse(..));
                state.idle -= usize::from(!self.is_idle);
                // An idle thread must watch the clock for the other calls.
                if state.pool.has_waiting() {
                    changed.notify_one();
                }
                return Some(Job {
                    turn,
                    registry: Arc::clone(&state.registry),
                    needs_successor: state.idle == 0,
                });
            }
            state = match state.pool.wake_at(now) {
                Monotonic::NEVER => changed.wait(state).unwrap_or_else(PoisonError::into_inner),
                at => {
                    let waited = changed.wait_timeout(state, at.since(now));
                    waited.unwrap_or_else(PoisonError::into_inner).0
                }
            };
        }
        None
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut state = self.shared.state();
        state.threads -= 1;
        state.idle -= usize::from(self.is_idle);
        self.shared.changed.notify_all();
    }
}
