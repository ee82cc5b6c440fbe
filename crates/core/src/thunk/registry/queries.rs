//! The query functions of a registry. Nodes do not declare them, and no record can name one.

use std::sync::Arc;

use super::{Code, CodeOf, Function, RESERVED_PREFIX, Registry, RegistryError, arguments, check_name};
use crate::codec::call::always_reads_back;
use crate::thunk::Evaluation;
use crate::thunk::meter::Meter;
use crate::thunk::query::{AsThunk, Queried, QueryFn, is_report, query_id};
use crate::thunk::unwind::catch;
use crate::thunk::view::View;
use crate::time::Hlc;
use crate::transaction::{ThunkId, Transaction};

impl Registry {
    /// Adds a query function.
    ///
    /// # Errors
    ///
    /// The name is taken or not allowed. Then nothing has changed.
    pub fn query<Q: QueryFn>(&mut self) -> Result<&mut Self, RegistryError> {
        let mut code = CodeOf::<AsThunk<Q>>::new(Some(arguments::of::<AsThunk<Q>>()));
        code.has_safe_output = catch(always_reads_back::<Q::Output>) == Ok(true);
        code.cost_max = Q::__COST_MAX;
        self.add_query(Q::NAME, Arc::new(code))
    }

    fn add_query(&mut self, name: &'static str, code: Arc<dyn Code>) -> Result<&mut Self, RegistryError> {
        let id = query_id(name);
        check_name(name)?;
        if name.starts_with(RESERVED_PREFIX) {
            return Err(RegistryError::Reserved { name: name.into() });
        } else if self.any_code(&id).is_ok() {
            // A thunk of version 0 takes the name too, since clients of 0.5.0 call both alike.
            return Err(RegistryError::QueryTwice(name));
        }
        let function = Function::new(&id, true, code, self.clock);
        self.queries.insert(id, function);
        Ok(self)
    }

    /// The names of the registered query functions, ascending.
    pub fn queries(&self) -> impl Iterator<Item = &str> {
        self.queries.keys().map(|id| &*id.name)
    }
}

#[doc(hidden)]
impl Registry {
    pub fn is_query(&self, id: &ThunkId) -> bool {
        self.queries.contains_key(id)
    }

    /// Whether this is a query with a raised cost limit.
    pub fn is_report(&self, id: &ThunkId) -> bool {
        self.queries.get(id).is_some_and(|code| is_report(code.cost_max()))
    }

    /// Runs the call of a query. Returns `None` if that is not registered.
    pub fn run_query(&self, transaction: &Transaction, snapshot: (Hlc, &dyn View)) -> Option<Queried> {
        let (call, seed) = (&transaction.call, transaction.header.seed.as_deref());
        let code = self.queries.get(&call.thunk)?;
        let run = |evaluation: &mut Evaluation<'_>| code.evaluate(&call.arguments, evaluation);
        let _timer = code.meter.as_deref().and_then(Meter::start);
        let (run, cost) = code
            .coldness
            .observe(|| Queried::run((&call.thunk, self.program(), seed), snapshot, code.cost_max(), run));
        code.coldness.note_cost(cost);
        if let Some(meter) = code.meter.as_ref().filter(|_| !snapshot.1.is_abandoned()) {
            meter.count(run.result.as_ref().err(), cost);
        }
        Some(run)
    }
}
