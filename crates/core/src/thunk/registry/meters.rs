//! The meters of a registry's functions. Each lies beside its code, so a run needs no second
//! lookup.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::{Code, RESERVED_PREFIX, Registry};
use crate::thunk::coldness::Coldness;
use crate::thunk::cost::Effects;
use crate::thunk::meter::{Clock, Figures, Meter};
use crate::transaction::ThunkId;

/// A registered thunk or query.
#[derive(Clone)]
pub(in crate::thunk) struct Function {
    code: Arc<dyn Code>,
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
        let meter = clock.map(|clock| Arc::new(Meter::new(id.clone(), is_query, clock)));
        Self {
            is_internal: code.is_internal(),
            code,
            meter,
            coldness: Arc::default(),
            unwraps: Arc::default(),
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
