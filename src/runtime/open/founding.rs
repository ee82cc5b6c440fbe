//! How a node with an empty folder finds its cluster, or founds one.
//!
//! A cluster is founded only if every one of its first members has an empty folder and proposes the
//! same members. The lowest of them then draws the genesis, and the others fetch it as a joining
//! node does. So a node that has lost its disk never begins a second cluster while a member of the
//! first is left, even if that member is down.
//!
//! With the genesis, a node takes over the storages that its peers have met. Otherwise two members
//! that have lost their disks could accept each other before a frame of the third has warned them,
//! and be a majority with an empty database (I-15).

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::legacy::{Joining, ask_to_join};
use crate::runtime::remote::wire::{Request, Response};
use crate::runtime::server::neighbours::Neighbours;
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::{folders, storage};
use plimsoll_core::groups::Layout;
use plimsoll_core::id::{GenesisId, NodeId};
use plimsoll_core::thunk::Level;
use plimsoll_engine::replica::{Acquaintances, Genesis, load_layout, save_layout};
use plimsoll_protocol::hello::Acquaintance;

/// The pause before the other nodes are asked again.
const ASK_AGAIN: Duration = Duration::from_millis(200);

/// The subdirectory of an empty folder that says which cluster its node should found with the
/// others. It holds the files that [`Plimsoll::begin`](crate::Plimsoll::begin) writes. Unlike those
/// files in the folder itself, it is safe to put into every empty folder, as a manifest does.
const PROPOSAL: &str = "proposal";

/// The cluster of a node.
pub(super) struct Founded {
    pub(super) genesis: Genesis,
    pub(super) layout: Option<Layout>,
    /// A level that the cluster is known to have reached.
    pub(super) level: Level,
    /// The storages that the peers have met, if the cluster was just fetched from them.
    met: Vec<Acquaintance>,
}

impl Founded {
    /// A cluster of which nothing more is known than how it began.
    pub(super) fn new(genesis: Genesis, layout: Option<Layout>) -> Self {
        let level = Level::at_genesis(genesis.id);
        Self {
            genesis,
            layout,
            level,
            met: Vec::new(),
        }
    }

    /// Makes the empty `folder` belong to this cluster. The genesis is written last, because a node
    /// that finds it at a restart asks its peers for nothing.
    pub(super) fn save(&self, folder: &Path) -> Result<(), OpenError> {
        let disk = folders::folder_when_free(folder)?;
        let acquaintances = Acquaintances {
            genesis: self.genesis.id,
            met: self.met.clone(),
        };
        acquaintances.save(&disk)?;
        save_layout(&disk, self.layout.as_ref())?;
        Ok(self.genesis.save(&disk)?)
    }

    /// The cluster to which `folder` belongs, if there is one.
    pub(super) fn load(folder: &Path) -> Result<Option<Self>, OpenError> {
        let genesis = storage::genesis_of(folder)?;
        let layout = load_layout(&folders::folder_when_free(folder)?)?;
        Ok(genesis.map(|genesis| Self::new(genesis, layout)))
    }

    /// The cluster that an empty folder proposes, if there is one.
    pub(super) fn proposed_in(folder: &Path) -> Result<Option<Self>, OpenError> {
        let proposal = folder.join(PROPOSAL);
        if !proposal.is_dir() {
            return Ok(None);
        }
        Self::load(&proposal)
    }
}

/// What a node with an empty folder knows of its cluster.
pub(super) struct Founders {
    own: NodeId,
    /// The nodes to ask.
    others: Vec<NodeId>,
    /// The cluster that this node would found with the others.
    proposal: Option<Genesis>,
    /// The groups of that cluster, if it has any.
    layout: Option<Layout>,
    /// Whether its members were named, and not taken from the peers.
    is_named: bool,
    /// The last peer that could not be joined because of its release.
    pub(super) outdated_peer: Option<NodeId>,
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
            layout: None,
            is_named: named.is_some(),
            outdated_peer: None,
        })
    }

    /// Proposes a cluster with the members and groups of `model`. It gets an id of its own, since
    /// an earlier cluster may have been founded from the same files.
    pub(super) fn like(self, model: Founded) -> Result<Self, OpenError> {
        let founders = Self::new(self.own, Some(&model.genesis.first.members), self.others.into_iter())?;
        Ok(Self {
            layout: model.layout,
            ..founders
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
    pub(super) async fn find(&mut self, neighbours: &Neighbours) -> Option<Founded> {
        let (proposed, mut reported) = (self.proposed(), None);
        loop {
            let ask = async |node: &NodeId| (*node, neighbours.ask(*node, &Request::Genesis).await);
            let mut missing: Vec<NodeId> = proposed.iter().copied().filter(|member| *member != self.own).collect();
            let answers = join_all(self.others.iter().map(ask)).await;
            let mut has_cluster = false;
            for (node, answer) in answers.iter().cloned() {
                match answer {
                    Some(Response::Genesis(id, members)) => {
                        has_cluster = true;
                        let level = match ask_to_join(neighbours, node, id).await {
                            Some(Joining::At(level)) => level,
                            Some(Joining::PeerIsOutdated) => {
                                if self.outdated_peer.replace(node).is_none() {
                                    tracing::warn!("{}", OpenError::OutdatedPeer { peer: node });
                                }
                                continue;
                            }
                            None => continue,
                        };
                        let layout = neighbours.ask(node, &Request::Layout).await;
                        if let Some(layout) = layout.and_then(Response::into_layout)
                            && let Some(met) = fetch_acquaintances(neighbours, node, id, &answers).await
                        {
                            let genesis = Genesis::new(id, members).ok()?;
                            return Some(Founded {
                                genesis,
                                layout,
                                level,
                                met,
                            });
                        }
                    }
                    Some(Response::Unfounded(theirs)) if theirs == proposed => missing.retain(|member| *member != node),
                    _ => {}
                }
            }
            if !has_cluster && missing.is_empty() && proposed.first() == Some(&self.own) {
                tracing::info!(members = ?proposed, "every first member has an empty data directory; founding the cluster");
                return Some(Founded::new(self.proposal.clone()?, self.layout.clone()));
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

/// Collects the storages that were met by the peers whose `answers` name this genesis. Returns
/// `None` unless `source`, through which the node joins, is among those that answer.
async fn fetch_acquaintances(
    neighbours: &Neighbours,
    source: NodeId,
    genesis: GenesisId,
    answers: &[(NodeId, Option<Response>)],
) -> Option<Vec<Acquaintance>> {
    let mut requests = Vec::new();
    for (peer, answer) in answers {
        if matches!(answer, Some(Response::Genesis(id, _)) if *id == genesis) {
            requests.push(async move { (*peer, neighbours.ask(*peer, &Request::Acquaintances).await) });
        }
    }
    let mut all = Vec::new();
    for (peer, answer) in join_all(requests).await {
        match answer {
            Some(Response::Acquaintances(met)) => all.extend(met),
            // A node of 0.5.0 tells of them only in its frames.
            Some(Response::Malformed(_)) => {}
            _ if peer == source => return None,
            _ => {}
        }
    }

    // Of two storages under one node id, the one that was met first counts.
    all.sort_by_key(|told| (told.met, told.storage));
    let mut by_node = BTreeMap::new();
    for told in all {
        let known = by_node.entry(told.node).or_insert(told);
        if known.storage == told.storage {
            *known = known.joined(told);
        }
    }
    Some(by_node.into_values().collect())
}
