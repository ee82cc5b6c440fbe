//! Warns in the log of a node that coordinates although it is far from every majority.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use crate::net::{Address, Endpoint};
use crate::runtime::remote::replica::Remote;
use plimsoll_core::id::NodeId;
use plimsoll_engine::engine::{Distant, ReplicaStatus};
use plimsoll_protocol::Placement;

/// How long another node may take to report its status.
const PATIENCE: Duration = Duration::from_secs(2);

/// Whether this node was judged since members or coordinators were last chosen. An epoch that ends
/// because of a failure does not require a new judgement.
#[derive(Default)]
pub(super) struct Distances {
    chosen: (Vec<NodeId>, Placement),
    is_judged: bool,
}

impl Distances {
    /// Judges a node by its status; called from time to time. If the node is far from every
    /// majority, the log says so once for each choice of members, with what all nodes have
    /// measured.
    pub(super) async fn look(
        &mut self,
        status: ReplicaStatus,
        endpoint: &Arc<Endpoint>,
        addresses: BTreeMap<NodeId, Address>,
    ) {
        let (own, epoch) = (status.node, status.epoch);
        let chosen = (status.members.clone(), status.placement.clone());
        if self.chosen != chosen {
            // Until the next call the nodes measure how far they are from each other.
            (self.chosen, self.is_judged) = (chosen, false);
            return;
        }
        if self.is_judged || !status.coordinators.contains(&own) {
            return;
        }
        self.is_judged = true;
        let mut all = vec![status];
        for (node, address) in addresses.into_iter().filter(|(node, _)| *node != own) {
            let remote = Remote::new(node, Arc::clone(endpoint), address, Arc::default());
            all.extend(timeout(PATIENCE, remote.status()).await.ok().flatten());
        }
        if let Some(distant) = Distant::among(&all).iter().find(|distant| distant.node == own) {
            tracing::warn!(node = %own, %epoch, "this node is a coordinator, but {distant}; choose others with `plimsoll member coordinators`");
        }
    }
}
