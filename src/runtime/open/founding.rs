//! How a node with an empty folder finds its cluster, or founds one.
//!
//! A cluster is founded only if every one of its first members has an empty folder and proposes the
//! same members. The lowest of them then draws the genesis, and the others fetch it as a joining
//! node does. So a node that has lost its disk never begins a second cluster while a member of the
//! first is left, even if that member is down.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use crate::runtime::remote::wire::{Request, Response};
use crate::runtime::server::neighbours::Neighbours;
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::storage;
use plimsoll_core::groups::Layout;
use plimsoll_core::id::NodeId;
use plimsoll_engine::replica::Genesis;

/// The pause before the other nodes are asked again.
const ASK_AGAIN: Duration = Duration::from_millis(200);

/// How a cluster began, and its groups if it has any.
pub(super) type Founded = (Genesis, Option<Layout>);

/// What a node with an empty folder knows of its cluster.
pub(super) struct Founders {
    own: NodeId,
    /// The nodes to ask.
    others: Vec<NodeId>,
    /// The cluster that this node would found with the others.
    proposal: Option<Genesis>,
    /// Whether its members were named, and not taken from the peers.
    is_named: bool,
}

impl Founders {
    /// Fails if `named` are no possible members.
    pub(super) fn new(
        own: NodeId,
        named: Option<&[NodeId]>,
        peers: impl Iterator<Item = NodeId>,
    ) -> Result<Self, OpenError> {
        let others: Vec<NodeId> = peers.filter(|peer| *peer != own).collect();
        let proposal = match named {
            Some(named) if named.contains(&own) => Some(storage::new_genesis(named.iter().copied())?),
            None if !others.is_empty() => storage::new_genesis(others.iter().copied().chain([own])).ok(),
            _ => None,
        };
        Ok(Self {
            own,
            others,
            proposal,
            is_named: named.is_some(),
        })
    }

    /// The members that this node proposes, ascending; none if it only joins.
    pub(super) fn proposed(&self) -> Vec<NodeId> {
        self.proposal
            .as_ref()
            .map(|genesis| genesis.first.members.clone())
            .unwrap_or_default()
    }

    /// Whether the node waits for the others without a deadline.
    pub(super) fn are_awaited(&self) -> bool {
        self.is_named && self.proposal.is_some() && !self.others.is_empty()
    }

    /// Returns the genesis of the cluster as soon as there is one; `None` if there never will be.
    pub(super) async fn find(&self, neighbours: &Neighbours) -> Option<Founded> {
        let (proposed, mut reported) = (self.proposed(), None);
        loop {
            let ask = async |node: &NodeId| (*node, neighbours.ask(*node, &Request::Genesis).await);
            let mut missing: Vec<NodeId> = proposed.iter().copied().filter(|member| *member != self.own).collect();
            for (node, answer) in join_all(self.others.iter().map(ask)).await {
                match answer {
                    Some(Response::Genesis(id, members)) => {
                        if let Some(layout) = neighbours
                            .ask(node, &Request::Layout)
                            .await
                            .and_then(Response::into_layout)
                        {
                            return Some((Genesis::new(id, members).ok()?, layout));
                        }
                    }
                    Some(Response::Unfounded(theirs)) if theirs == proposed => missing.retain(|member| *member != node),
                    _ => {}
                }
            }
            if missing.is_empty() && proposed.first() == Some(&self.own) {
                tracing::info!(members = ?proposed, "every first member has an empty data directory; founding the cluster");
                return Some((self.proposal.clone()?, None));
            }
            if self.others.is_empty() {
                return None;
            }
            if reported.as_ref() != Some(&missing) {
                tracing::info!(awaited = ?missing, "the data directory is empty; waiting for a peer that has a cluster, or for all first members to run with the same member list");
                reported = Some(missing);
            }
            sleep(ASK_AGAIN).await;
        }
    }
}
