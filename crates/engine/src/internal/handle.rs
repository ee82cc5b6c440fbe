//! What Plimsoll's other crates need of a handle. As methods of its own, they would be promised.

use std::collections::BTreeMap;
use std::time::Duration;

use super::figures::Figures;
use crate::engine::LongRun;
use plimsoll_core::id::{NodeId, TransactionId};
use plimsoll_core::key::Value;
use plimsoll_core::thunk::ignored::Ignored;
use plimsoll_core::transaction::ThunkId;

/// Only `Plimsoll` implements this.
pub trait Handle {
    /// A handle for one call, which a build that has one of these fields refuses.
    #[must_use]
    fn ignoring(&self, ignored: Ignored) -> Self;

    /// `Plimsoll::id_for` for a client's call. None of the program's code runs on the runtime.
    fn id_for_encoded(&self, thunk: &ThunkId, arguments: &Value) -> impl Future<Output = TransactionId> + Send;

    /// For how long these nodes have run. Those that do not answer are left out, and so are those
    /// of releases before 0.4.0.
    fn uptimes_of(&self, nodes: Vec<NodeId>) -> impl Future<Output = BTreeMap<NodeId, Duration>> + Send;

    /// The figures of their functions, likewise. The replicas of an embedded database share theirs,
    /// which are listed under the first.
    fn figures_of(&self, nodes: Vec<NodeId>) -> impl Future<Output = BTreeMap<NodeId, Vec<Figures>>> + Send;

    /// The queries and dry runs that have been running for seconds, likewise.
    fn long_runs_of(&self, nodes: Vec<NodeId>) -> impl Future<Output = BTreeMap<NodeId, Vec<LongRun>>> + Send;
}
