//! Counts and times the runs of one of a program's functions. No result depends on it.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::encoding::{Decode, Encode};
use crate::limits::{EVALUATION_COST_MAX, QUERY_COST_MAX};
use crate::transaction::{Abort, ThunkId};

/// Reading the clock would cost a quick function too much, so only one run in so many is timed, and
/// stands for the others.
const SAMPLED_ONE_IN: u64 = 16;

/// So many runs in a row are timed at the start, and after one that was found to be slow.
const EXACT_RUNS: u64 = 64;
const SLOW_NANOS: u64 = 200_000;

/// A shell's steady clock.
pub type Clock = fn() -> Duration;

/// What a process has seen of a function since its database was opened.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Figures {
    /// The function.
    pub function: ThunkId,
    /// Whether it is a query, and not a thunk.
    pub is_query: bool,
    /// The runs whose result was used.
    pub calls: u64,
    /// Those of them that aborted, by a panic or otherwise.
    pub aborts: u64,
    /// Those that panicked.
    pub panics: u64,
    /// The time of all runs, including dry runs and those that were repeated.
    pub time: Duration,
    /// The highest cost of a call.
    pub highest_cost: u64,
    /// The cost beyond which it aborts.
    pub cost_limit: u64,
    /// Its live subscriptions in this process.
    pub subscribers: u64,
}

impl Figures {
    /// `thunk` or `query`.
    pub fn kind(&self) -> &'static str {
        if self.is_query { "query" } else { "thunk" }
    }

    /// Whether a call has passed half of the cost limit.
    pub fn is_costly(&self) -> bool {
        self.highest_cost > self.cost_limit / 2
    }
}

pub struct Meter {
    function: ThunkId,
    is_query: bool,
    clock: Clock,
    counts: Counts,
}

#[derive(Default)]
struct Counts {
    runs: AtomicU64,
    last_slow_run: AtomicU64,
    nanos: AtomicU64,
    calls: AtomicU64,
    aborts: AtomicU64,
    panics: AtomicU64,
    highest_cost: AtomicU64,
    subscribers: AtomicU64,
}

/// Times a run until it is dropped.
pub struct Timer<'a> {
    meter: &'a Meter,
    began: Duration,
    /// How many runs this one stands for.
    weight: u64,
}

impl Meter {
    pub(super) fn new(function: ThunkId, is_query: bool, clock: Clock) -> Self {
        let counts = Counts::default();
        Self {
            function,
            is_query,
            clock,
            counts,
        }
    }

    /// Begins a run. Returns `None` unless it is to be timed.
    #[inline]
    pub fn start(&self) -> Option<Timer<'_>> {
        let run = self.counts.runs.fetch_add(1, Relaxed);
        let weight = match run < self.counts.last_slow_run.load(Relaxed) + EXACT_RUNS {
            true => 1,
            // Steps of the golden ratio keep in phase with no period of the workload.
            false if run.wrapping_mul(0x9E37_79B9_7F4A_7C15) <= u64::MAX / SAMPLED_ONE_IN => SAMPLED_ONE_IN,
            false => return None,
        };
        let (meter, began) = (self, (self.clock)());
        Some(Timer { meter, began, weight })
    }

    /// Counts a run whose result is used.
    #[inline]
    pub fn count(&self, abort: Option<&Abort>, cost: u64) {
        if let Some(abort) = abort {
            // Such a call is made again, and its caller sees nothing of this run.
            if matches!(abort, Abort::Void { .. }) {
                return;
            }
            self.counts.aborts.fetch_add(1, Relaxed);
            self.counts
                .panics
                .fetch_add(matches!(abort, Abort::Panicked { .. }).into(), Relaxed);
        }
        self.counts.calls.fetch_add(1, Relaxed);
        if cost > self.counts.highest_cost.load(Relaxed) {
            self.on_highest(cost);
        }
    }

    #[cold]
    fn on_highest(&self, cost: u64) {
        let (before, limit) = (self.counts.highest_cost.fetch_max(cost, Relaxed), self.cost_limit());
        if (before..cost).contains(&(limit / 2)) {
            tracing::warn!(
                function = &*self.function.name,
                cost,
                limit,
                "a function has passed half of its cost limit, beyond which it aborts; make it touch fewer rows"
            );
        }
    }

    fn cost_limit(&self) -> u64 {
        if self.is_query {
            QUERY_COST_MAX
        } else {
            EVALUATION_COST_MAX
        }
    }

    pub fn add_subscribers(&self, change: i64) {
        self.counts.subscribers.fetch_add(change.cast_unsigned(), Relaxed);
    }

    /// `None` if the function has not been used.
    pub(crate) fn figures(&self) -> Option<Figures> {
        let (counts, subscribers) = (&self.counts, self.counts.subscribers.load(Relaxed));
        (counts.runs.load(Relaxed) > 0 || subscribers > 0).then(|| Figures {
            function: self.function.clone(),
            is_query: self.is_query,
            calls: counts.calls.load(Relaxed),
            aborts: counts.aborts.load(Relaxed),
            panics: counts.panics.load(Relaxed),
            time: Duration::from_nanos(counts.nanos.load(Relaxed)),
            highest_cost: counts.highest_cost.load(Relaxed),
            cost_limit: self.cost_limit(),
            subscribers,
        })
    }
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        let Meter { clock, counts, .. } = self.meter;
        let nanos = clock().saturating_sub(self.began).as_nanos() as u64;
        counts.nanos.fetch_add(nanos.saturating_mul(self.weight), Relaxed);
        if nanos >= SLOW_NANOS {
            counts.last_slow_run.store(counts.runs.load(Relaxed), Relaxed);
        }
    }
}
