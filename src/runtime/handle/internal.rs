//! The methods of a handle that only Plimsoll's other crates use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_core::thunk::ignored::Ignored;
use plimsoll_engine::engine::LongRun;
use plimsoll_engine::internal::figures::Figures;
use plimsoll_engine::internal::handle::Handle;

use super::database::Plimsoll;
use crate::runtime::remote::wire::{Request, Response};
use plimsoll_core::id::{NodeId, TransactionId};
use plimsoll_core::key::Value;
use plimsoll_core::transaction::ThunkId;

#[doc(hidden)]
impl Handle for Plimsoll {
    fn ignoring(&self, ignored: Ignored) -> Self {
        Self {
            ignored: Some(Arc::new(ignored)),
            ..self.clone()
        }
    }

    async fn id_for_encoded(&self, thunk: &ThunkId, arguments: &Value) -> TransactionId {
        self.id_for_client(thunk, arguments).await
    }

    async fn uptimes_of(&self, nodes: Vec<NodeId>) -> BTreeMap<NodeId, Duration> {
        let uptime = |response| match response {
            Response::Uptime(uptime) => Some(uptime),
            _ => None,
        };
        self.poll(nodes, || Request::Uptime, uptime).await
    }

    async fn figures_of(&self, mut nodes: Vec<NodeId>) -> BTreeMap<NodeId, Vec<Figures>> {
        let is_own = |node: &NodeId| self.shared.own.iter().any(|replica| replica.node == *node);
        let first = nodes.iter().copied().filter(is_own).min();
        nodes.retain(|node| Some(*node) == first || !is_own(node));
        let figures = |response| match response {
            Response::Figures(figures) => Some(figures),
            _ => None,
        };
        self.poll(nodes, || Request::Figures, figures).await
    }

    async fn long_runs_of(&self, nodes: Vec<NodeId>) -> BTreeMap<NodeId, Vec<LongRun>> {
        let runs = |response| match response {
            Response::LongRuns(runs) => Some(runs),
            _ => None,
        };
        self.poll(nodes, || Request::LongRuns, runs).await
    }
}
