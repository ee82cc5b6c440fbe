//! Which executable each node gets of a release.

use std::sync::Arc;

use plimsoll::id::GroupId;
use plimsoll::thunk::Registry;

use crate::topology::Topology;

/// A release of the program: its build for each node.
pub(crate) struct Release(Vec<Arc<Registry>>);

impl Release {
    /// Deals builds of one source to the zones, or without groups to the nodes. If a zone lacks a
    /// member in some group, its build could not serve, so all nodes get the first.
    pub(crate) fn new(builds: &[Arc<Registry>], topology: &Topology) -> Self {
        let is_in_zones = |group| {
            let nodes = topology.nodes_of(group);
            nodes.len() == topology.nodes_of(GroupId::FIRST).len()
                && nodes
                    .iter()
                    .enumerate()
                    .all(|(zone, node)| zone_of(*node, topology) == Some(zone))
        };
        let has_zones = topology
            .layout()
            .map(|layout| layout.map().all().iter().all(is_in_zones));
        let build_for = |node| match has_zones {
            None => &builds[node % builds.len()],
            Some(true) => &builds[zone_of(node, topology).unwrap_or(0) % builds.len()],
            Some(false) => &builds[0],
        };
        Self((0..topology.node_count()).map(build_for).cloned().collect())
    }

    pub(super) fn build_for(&self, node: usize) -> &Arc<Registry> {
        &self.0[node]
    }

    pub(super) fn is_separate(&self) -> bool {
        self.0.iter().any(|build| !Arc::ptr_eq(build, &self.0[0]))
    }
}

/// The first position that a node has among the members of a group.
pub(super) fn zone_of(node: usize, topology: &Topology) -> Option<usize> {
    let position = |group| topology.nodes_of(group).iter().position(|member| *member == node);
    topology.groups().filter_map(position).min()
}
