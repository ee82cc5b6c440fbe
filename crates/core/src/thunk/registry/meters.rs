//! The meters of a registry's functions. Each lies beside its code, so a run needs no second
//! lookup.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::{Code, RESERVED_PREFIX, Registry};
use crate::thunk::Evaluation;
use crate::thunk::coldness::Coldness;
use crate::thunk::cost::Effects;
use crate::thunk::job::{MAINTENANCE_PREFIX, wraps_program};
use crate::thunk::meter::{Clock, Figures, Meter};
use crate::transaction::ThunkId;

/// Whose code a function runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Owner {
    Plimsoll,
    /// The program's, as a part of the builds and migrations of a table.
    Table,
    Program,
}

impl Owner {
    fn of(id: &ThunkId) -> Self {
        if id.name.starts_with(MAINTENANCE_PREFIX) {
            Self::Table
        } else if wraps_program(id) || !id.name.starts_with(RESERVED_PREFIX) {
            Self::Program
        } else {
            Self::Plimsoll
        }
    }
}

/// A registered thunk or query.
#[derive(Clone)]
pub(in crate::thunk) struct Function {
    code: Arc<dyn Code>,
    pub(super) owner: Owner,
    /// Whether it has drawn random numbers in this process.
    draws: Arc<AtomicBool>,
    /// `None` for Plimsoll's own thunks, and in a registry without a clock.
    pub(super) meter: Option<Arc<Meter>>,
    /// Whether only thunks, jobs and actions may call it.
    pub(super) is_internal: bool,
    /// Only queries use it.
    pub(super) coldness: Arc<Coldness>,
    /// Whether it has panicked at the error that ends the search for its first key.
    pub(super) unwraps: Arc<AtomicBool>,
}

impl Function {
    pub(super) fn new(id: &ThunkId, is_query: bool, code: Arc<dyn Code>, clock: Option<Clock>) -> Self {
        let clock = clock.filter(|_| !id.name.starts_with(RESERVED_PREFIX));
        let meter = clock.map(|clock| Arc::new(Meter::new(id.clone(), is_query, code.cost_max(), clock)));
        Self {
            is_internal: code.is_internal(),
            code,
            owner: Owner::of(id),
            draws: Arc::default(),
            meter,
            coldness: Arc::default(),
            unwraps: Arc::default(),
        }
    }

    #[inline]
    pub(super) fn note_draws(&self, evaluation: &Evaluation<'_>) {
        if evaluation.has_drawn() && !self.draws.load(Ordering::Relaxed) {
            self.draws.store(true, Ordering::Relaxed);
        }
    }
}

impl Deref for Function {
    type Target = dyn Code;

    fn deref(&self) -> &Self::Target {
        &*self.code
    }
}

#[doc(hidden)]
impl Registry {
    /// Gives the program's functions new meters, which later clones of this registry share.
    pub fn measure_by(&mut self, clock: Clock) {
        self.clock = Some(clock);
        let thunks = self.thunks.iter_mut().map(|thunk| (thunk, false));
        for ((id, function), is_query) in thunks.chain(self.queries.iter_mut().map(|query| (query, true))) {
            *function = Function {
                is_internal: function.is_internal,
                ..Function::new(id, is_query, Arc::clone(&function.code), self.clock)
            };
        }
    }

    pub fn figures(&self) -> Vec<Figures> {
        let all = self.thunks.values().chain(self.queries.values());
        all.filter_map(|function| function.meter.as_ref()?.figures()).collect()
    }

    /// Whether this process has seen the thunk draw random numbers.
    pub fn has_drawn(&self, thunk: &ThunkId) -> bool {
        self.find(thunk).is_some_and(|code| code.draws.load(Ordering::Relaxed))
    }

    /// How long a run of the thunk takes in this process, if that is known.
    pub fn mean_time(&self, thunk: &ThunkId) -> Option<Duration> {
        self.find(thunk)?.meter.as_ref()?.mean_time()
    }

    /// The cost of the thunk's last call in this process, if that is known.
    pub fn last_cost(&self, thunk: &ThunkId) -> Option<u64> {
        Some(self.find(thunk)?.meter.as_ref()?.last_cost())
    }

    /// What is measured of a query; `None` if there is no such query.
    pub fn query_meters(&self, id: &ThunkId) -> Option<(Option<&Meter>, &Coldness)> {
        let query = self.queries.get(id)?;
        Some((query.meter.as_deref(), &query.coldness))
    }

    /// Counts a speculative run, now that its effects are used.
    pub fn count_adopted(&self, thunk: &ThunkId, effects: &Effects) {
        if let Some(meter) = self.find(thunk).and_then(|function| function.meter.as_ref()) {
            meter.count(effects.abort(), effects.cost);
        }
    }

    /// Notes that subscriptions to a query have begun or ended.
    pub fn add_subscribers(&self, query: &ThunkId, change: i64) {
        if let Some((Some(meter), _)) = self.query_meters(query) {
            meter.add_subscribers(change);
        }
    }
}
