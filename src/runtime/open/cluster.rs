//! Begins a cluster: writes the first contents of its nodes' folders.

use std::path::Path;

use crate::runtime::handle::database::Plimsoll;
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::storage;
use plimsoll_core::groups::implied::implied_rules;
use plimsoll_core::groups::{GroupMap, GroupsError, Layout, Rule};
use plimsoll_core::id::NodeId;
use plimsoll_core::thunk::Registry;

/// How many nodes hold a group, unless the builder sets another number or there are fewer.
const REPLICAS: u32 = 3;

/// The groups with which a cluster begins, see [`Plimsoll::cluster`].
#[derive(Clone, Debug)]
#[must_use = "nothing is written before `begin`"]
pub struct ClusterBuilder {
    groups: u32,
    replicas: Option<u32>,
    rules: Vec<Rule>,
}

impl Plimsoll {
    /// Begins a new cluster: writes into the folder of each of its first nodes which node it is and
    /// who the others are. `folders` holds the number and the folder of each node. Call this once
    /// for a cluster. The folders may then be moved to other machines.
    ///
    /// # Errors
    ///
    /// A folder belongs to a cluster already, or cannot be written. The folders before it are
    /// written.
    pub fn begin<P: AsRef<Path>>(folders: impl IntoIterator<Item = (u32, P)>) -> Result<(), OpenError> {
        Self::cluster().begin(folders)
    }

    /// Like [`Plimsoll::begin`], for a cluster whose keys are divided among groups of nodes. Nodes
    /// and clients are then opened as without groups.
    pub fn cluster() -> ClusterBuilder {
        ClusterBuilder {
            groups: 1,
            replicas: None,
            rules: Vec::new(),
        }
    }
}

impl ClusterBuilder {
    /// Sets among how many groups the keys are divided. The default is 1, where every node holds
    /// everything.
    pub fn groups(mut self, count: u32) -> Self {
        self.groups = count;
        self
    }

    /// Sets how many nodes hold each group; the default is 3. The nodes are dealt to as many zones,
    /// in the order of their numbers, and each group has one member in each zone.
    pub fn replicas(mut self, count: u32) -> Self {
        self.replicas = Some(count);
        self
    }

    /// Adds rules that say where keys are kept. Where rules overlap, the later one counts. Keys
    /// without a rule are hashed.
    pub fn place(mut self, rules: impl IntoIterator<Item = Rule>) -> Self {
        self.rules.extend(rules);
        self
    }

    /// Places the registered tables that are partitioned, by their definitions or by the rules so
    /// far, and keeps their indexes with their rows.
    pub fn place_tables(mut self, registry: &Registry) -> Self {
        self.rules = [implied_rules(registry, &self.rules), self.rules].concat();
        self
    }

    /// Writes the folders, as [`Plimsoll::begin`] does.
    ///
    /// # Errors
    ///
    /// As there. If the groups or a rule are not possible, nothing is written.
    pub fn begin<P: AsRef<Path>>(self, folders: impl IntoIterator<Item = (u32, P)>) -> Result<(), OpenError> {
        let folders: Vec<(u32, P)> = folders.into_iter().collect();
        let genesis = storage::new_genesis(folders.iter().map(|(node, _)| NodeId::new(*node)))?;
        let layout = self.layout(&genesis.first.members)?;
        folders
            .iter()
            .try_for_each(|(_, folder)| storage::begin(folder.as_ref(), &genesis, layout.as_ref()))
    }

    fn layout(self, nodes: &[NodeId]) -> Result<Option<Layout>, GroupsError> {
        let (map, count) = (GroupMap::new(self.groups, self.rules)?, nodes.len() as u32);
        match self.groups {
            1 if self.replicas.is_some_and(|replicas| replicas != count) => Err(GroupsError::Undivided),
            1 => Ok(None),
            _ => Layout::zoned(map, nodes, self.replicas.unwrap_or(REPLICAS.min(count))).map(Some),
        }
    }
}
