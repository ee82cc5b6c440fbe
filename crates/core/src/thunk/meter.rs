//! Counts and times the runs of one of a program's functions. No result depends on it.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::encoding::{Decode, Encode};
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

    /// The figures of a function in the status page's JSON, and in that of `plimsoll functions`.
    pub fn shown(&self) -> impl serde::Serialize {
        #[derive(serde::Serialize)]
        struct Shown<'a> {
            name: &'a str,
            kind: &'static str,
            version: Option<u32>,
            calls: u64,
            aborts: u64,
            panics: u64,
            time_ms: f64,
            highest_cost: u64,
            cost_limit: u64,
            costly: bool,
            subscribers: u64,
        }
        Shown {
            name: &self.function.name,
            kind: self.kind(),
            version: (!self.is_query).then_some(self.function.version),
            calls: self.calls,
            aborts: self.aborts,
            panics: self.panics,
            time_ms: self.time.as_secs_f64() * 1e3,
            highest_cost: self.highest_cost,
            cost_limit: self.cost_limit,
            costly: self.is_costly(),
            subscribers: self.subscribers,
        }
    }
}

pub struct Meter {
    function: ThunkId,
    is_query: bool,
    cost_limit: u64,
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
    last_cost: AtomicU64,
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
    pub(super) fn new(function: ThunkId, is_query: bool, cost_limit: u64, clock: Clock) -> Self {
        let counts = Counts::default();
        Self {
            function,
            is_query,
            cost_limit,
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
            if abort.is_void() {
                return;
            }
            self.counts.aborts.fetch_add(1, Relaxed);
            self.counts
                .panics
                .fetch_add(matches!(abort, Abort::Panicked { .. }).into(), Relaxed);
        }
        self.counts.calls.fetch_add(1, Relaxed);
        self.counts.last_cost.store(cost, Relaxed);
        if cost > self.counts.highest_cost.load(Relaxed) {
            self.on_highest(cost);
        }
    }

    #[cold]
    fn on_highest(&self, cost: u64) {
        let (before, limit) = (self.counts.highest_cost.fetch_max(cost, Relaxed), self.cost_limit);
        if (before..cost).contains(&(limit / 2)) {
            tracing::warn!(
                function = &*self.function.name,
                cost,
                limit,
                "a function has passed half of its cost limit, beyond which it aborts; make it touch fewer rows"
            );
        }
    }

    /// How long a run takes on average; `None` before the first one.
    pub fn mean_time(&self) -> Option<Duration> {
        let nanos = self.counts.nanos.load(Relaxed);
        let mean = nanos.checked_div(self.counts.runs.load(Relaxed))?;
        Some(Duration::from_nanos(mean))
    }

    /// The cost of the last call; 0 before the first one.
    pub fn last_cost(&self) -> u64 {
        self.counts.last_cost.load(Relaxed)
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
            cost_limit: self.cost_limit,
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

/// Combines the figures of several nodes, with the longest time first. Every replica evaluates a
/// thunk, so that gets the highest figure of any node, while those of a query add up.
pub fn combined<'a>(all: impl IntoIterator<Item = &'a Figures>) -> Vec<Figures> {
    let mut by_function = BTreeMap::<_, Figures>::new();
    for one in all {
        let join = if one.is_query { u64::saturating_add } else { u64::max };
        let add = |sum: &mut Figures| {
            sum.calls = join(sum.calls, one.calls);
            sum.aborts = join(sum.aborts, one.aborts);
            sum.panics = join(sum.panics, one.panics);
            sum.subscribers = join(sum.subscribers, one.subscribers);
            sum.highest_cost = sum.highest_cost.max(one.highest_cost);
            sum.time = match one.is_query {
                true => sum.time.saturating_add(one.time),
                false => sum.time.max(one.time),
            };
        };
        let entry = by_function.entry((&one.function, one.is_query));
        entry.and_modify(add).or_insert_with(|| one.clone());
    }
    let mut combined = Vec::from_iter(by_function.into_values());
    combined.sort_by_key(|figures| std::cmp::Reverse(figures.time));
    combined
}
