//! The methods of a handle that only Plimsoll's other crates use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_core::thunk::ignored::Ignored;
use plimsoll_core::thunk::meter::Figures;
use plimsoll_engine::engine::LongRun;

use super::database::Plimsoll;
use crate::runtime::SubmitError;
use crate::runtime::remote::status::Part;
use plimsoll_core::id::{NodeId, TransactionId};
use plimsoll_core::record::Submitted;
use plimsoll_core::transaction::{Settlement, ThunkId};
use plimsoll_engine::client::admit_submitted;

#[doc(hidden)]
impl Plimsoll {
    /// A handle for one call, which a build that has one of these fields refuses.
    #[must_use]
    pub fn ignoring(&self, ignored: Ignored) -> Self {
        Self {
            ignored: Some(Arc::new(ignored)),
            ..self.clone()
        }
    }

    /// Settles a call on terms that no handle would choose, such as one of an earlier release.
    pub async fn settle_call(&self, id: TransactionId, call: Submitted) -> Result<Settlement, SubmitError> {
        self.settle(admit_submitted(&self.registry(), id, call)?).await
    }

    /// For how long these nodes have run. Those that do not answer are left out.
    pub async fn uptimes_of(&self, nodes: Vec<NodeId>) -> BTreeMap<NodeId, Duration> {
        self.poll(nodes, Part::Uptime, |status| status.uptime).await
    }

    /// The figures of their functions, likewise. The replicas of an embedded database share theirs,
    /// which are listed under the first.
    pub async fn figures_of(&self, mut nodes: Vec<NodeId>) -> BTreeMap<NodeId, Vec<Figures>> {
        let is_own = |node: &NodeId| self.shared.own.iter().any(|replica| replica.node == *node);
        let first = nodes.iter().copied().filter(is_own).min();
        nodes.retain(|node| Some(*node) == first || !is_own(node));
        self.poll(nodes, Part::Figures, |status| status.figures).await
    }

    /// The beginning of the id of each thunk's last panic that any of these nodes has logged. Ids
    /// begin with their time, so the greatest is the latest.
    pub async fn last_panics_of(&self, nodes: Vec<NodeId>) -> BTreeMap<ThunkId, String> {
        let by_node: Vec<_> = self.poll(nodes, Part::Panics, |status| status.panics).await;
        let mut latest = BTreeMap::<ThunkId, String>::new();
        for (thunk, id) in by_node.into_iter().flat_map(|(_, panics)| panics) {
            let known = latest.entry(thunk).or_default();
            if id > *known {
                *known = id;
            }
        }
        latest
    }

    /// The queries and dry runs that have been running for seconds, likewise.
    pub async fn long_runs_of(&self, nodes: Vec<NodeId>) -> BTreeMap<NodeId, Vec<LongRun>> {
        self.poll(nodes, Part::LongRuns, |status| status.long_runs).await
    }
}
