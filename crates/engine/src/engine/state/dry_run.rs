//! Runs a thunk or a query function for a caller, outside of the log. Every such run passes the two
//! guards here that a transaction gets from its record: the caller's scope, and the active build.

use std::sync::Arc;

use super::confined::Confined;
use crate::engine::call::{Callee, DryRunResult, Tried};
use crate::executor::DryRun;
use plimsoll_core::id::NodeId;
use plimsoll_core::role::Client;
use plimsoll_core::thunk::build::Active;
use plimsoll_core::thunk::{Registry, View};
use plimsoll_core::time::Timestamp;
use plimsoll_core::transaction::Transaction;
use plimsoll_protocol::Refusal;

/// A dry run or the call of a query function, as the engine has admitted it.
#[derive(Debug)]
pub struct DryRunRequest {
    pub(crate) callee: Callee,
    pub(crate) transaction: Transaction,
    /// `None` for the program itself, and for callers without a name.
    pub(crate) client: Option<Arc<Client>>,
    /// If the caller has fixed the snapshot: the number of the switch that has made this build
    /// active. No retry would find a newer snapshot, so this build may read those before it.
    pub(crate) reads_before_switch: Option<u32>,
}

impl From<Transaction> for DryRunRequest {
    fn from(transaction: Transaction) -> Self {
        Self {
            callee: Callee::Thunk,
            transaction,
            client: None,
            reads_before_switch: None,
        }
    }
}

impl DryRunRequest {
    /// Runs the function at `node`, and discards its writes.
    pub(crate) fn run(
        &self,
        (node, registry): (NodeId, &Registry),
        now: Timestamp,
        view: &dyn View,
    ) -> Result<Tried, Refusal> {
        let run = |view| match self.callee {
            Callee::Thunk => {
                let effects = registry.try_out(&self.transaction, now, view).ok()?;
                Some(DryRunResult::Thunk(DryRun::from(effects)))
            }
            Callee::Query => registry
                .run_query(&self.transaction, (now.hlc, view))
                .map(DryRunResult::Query),
        };
        let call = &self.transaction.call;
        // Declared keys were compared with the scope before the call came here.
        let is_open = self.callee == Callee::Query || registry.finds_keys(&call.thunk);
        let client = self.client.as_deref();
        let limited = client.filter(|client| is_open && !client.scope.keys.is_empty());
        let confined = limited.map(|client| Confined::new(view, client));
        let tried = run(confined.as_ref().map_or(view, |confined| confined));
        // Admission has checked the build, but a switch may have come before the snapshot.
        if call.is_of_program() && !view.is_abandoned() && !is_active(registry, view, self.reads_before_switch) {
            return Err(Refusal::Behind { node });
        }
        confined.map_or(Ok(()), Confined::check).map(|()| tried)
    }
}

/// Whether the build of `registry` may run on this snapshot.
pub(crate) fn is_active(registry: &Registry, view: &dyn View, reads_before_switch: Option<u32>) -> bool {
    let Some(own) = registry.build() else { return true };
    let last = view.catalog(&Active::key()).and_then(|stored| Active::head_of(&stored));
    last.is_none_or(|(build, switches)| build == own || Some(switches) < reads_before_switch)
}
