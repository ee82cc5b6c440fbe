//! Where the clients are: how many each region has, and which nodes are nearest to them.

use std::collections::BTreeMap;

use super::FleetSettings;
use crate::scenario::{Place, Scenario};
use crate::topology::Topology;

/// How regions differ for their clients. By default they do not. Regions are named by their places.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spread {
    /// The regions that have their own number of clients.
    pub clients: BTreeMap<usize, usize>,
    /// For each region, all regions: itself first, then the nearest. Empty if distances do not count
    /// for clients.
    pub nearest: Vec<Vec<usize>>,
    /// The regions that die for good. No final read begins there.
    pub dead: Vec<usize>,
}

impl Spread {
    /// The clients of a valid scenario.
    pub fn of(scenario: &Scenario, topology: &Topology) -> Self {
        let named = || topology.regions().iter().enumerate();
        let clients = named().filter_map(|(region, name)| Some((region, *scenario.workload.clients_in.get(name)?)));
        let travelling = named().filter(|_| scenario.world.has_client_distances());
        let dead = named().filter(|(_, name)| {
            let (place, mut crashes) = (Place::Region((*name).clone()), scenario.faults.crash.iter());
            crashes.any(|crash| crash.place == place && crash.restart_after_s.is_none())
        });
        Self {
            clients: clients.collect(),
            nearest: travelling.map(|(region, _)| topology.nearest_regions(region)).collect(),
            dead: dead.map(|(region, _)| region).collect(),
        }
    }
}

impl FleetSettings {
    /// How many clients of its own a region has.
    pub(super) fn clients_in(&self, region: usize) -> usize {
        let has_no_way = self.nodes[region].is_empty() && self.spread.nearest.is_empty();
        match has_no_way || self.quiet_regions.contains(&region) {
            true => 0,
            false => *self.spread.clients.get(&region).unwrap_or(&self.clients_per_region),
        }
    }

    /// All nodes in the order in which a client of `region` tries them, if distances count. `home`
    /// spreads the clients over the nodes of each region.
    pub(super) fn nearest_nodes(&self, region: usize, home: usize) -> Option<impl Iterator<Item = usize> + Clone> {
        let regions = self.spread.nearest.get(region)?.iter();
        Some(regions.flat_map(move |region| {
            let nodes = &self.nodes[*region];
            (0..nodes.len()).map(move |turn| nodes[(home + turn) % nodes.len()])
        }))
    }
}
