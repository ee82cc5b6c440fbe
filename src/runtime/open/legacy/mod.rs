//! Starts a node in a cluster that may have nodes of earlier releases (M-2).
//!
//! See `docs/internals/deploys.md#data-from-below-the-floor`. Tests: `tests/deploys/levels.rs`.

pub(super) mod heir;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::runtime::mail::calls::Calls;
use crate::runtime::remote::wire::{Request, Response};
use crate::runtime::server::neighbours::Neighbours;
use plimsoll_core::id::{GenesisId, NodeId};
use plimsoll_core::thunk::Level;
use plimsoll_engine::engine::{Answer, Call};

/// How often a node that admits earlier releases checks whether the level has risen.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// What an empty node learns from a peer before it joins the peer's cluster.
pub(super) enum Joining {
    /// The cluster has reached this level. If that is below the floor, the node is lifted.
    At(Level),
    /// The peer runs an earlier release below the floor, so this node must not talk to it.
    PeerIsOutdated,
}

/// Asks `peer`, whose cluster has this genesis. Returns `None` if it does not answer.
///
/// The level in a peer's status would not do for a peer of this release, since a lifted one reports
/// the floor too. A node that took its word could carry new records to an old member.
pub(super) async fn ask_to_join(neighbours: &Neighbours, peer: NodeId, genesis: GenesisId) -> Option<Joining> {
    let first = Level::at_genesis(genesis);
    if first >= Level::FLOOR {
        return Some(Joining::At(first));
    }
    match neighbours.ask(peer, &Request::AdmitsEarlierNodes).await? {
        Response::AdmitsEarlierNodes(true) => Some(Joining::At(Level::FLOOR)),
        Response::AdmitsEarlierNodes(false) => Some(Joining::At(first)),
        Response::Malformed(_) => {
            if neighbours.code_of(peer).await?.level < Level::FLOOR {
                return Some(Joining::PeerIsOutdated);
            }
            Some(Joining::At(Level::FLOOR))
        }
        _ => None,
    }
}

/// Refuses nodes of earlier releases once the cluster has risen above the floor. Every member has
/// this release by then, but a learner may not, and a member may have gone back at the last moment.
pub(super) async fn refuse_earlier_nodes_above_floor(neighbours: Arc<Neighbours>, calls: Calls) {
    loop {
        if let Ok(answer) = calls.send(Call::Code)
            && let Ok(Answer::Code(code)) = answer.await
            && code.level > Level::FLOOR
        {
            break;
        }
        sleep(POLL_EVERY).await;
    }
    if let Some(endpoint) = neighbours.endpoint() {
        endpoint.refuse_earlier_nodes();
    }
}
