//! The `[world.groups]` block: how the keys are divided, and which nodes hold each group.

use plimsoll::groups::Rule;
use serde::{Deserialize, Serialize};

/// The groups of a cluster. Nodes and groups are named by their numbers, counted from 1.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct GroupsConfig {
    /// How many groups own keys.
    pub count: u32,
    /// The members of the root group, which serve the clients; empty for all nodes.
    pub fronts: Vec<u32>,
    /// The members of each group. Without this and `replicas`, all nodes hold all groups.
    pub members: Vec<Vec<u32>>,
    /// How many members each group is dealt, from one region after the other. Fronts are dealt only
    /// if all nodes are fronts.
    pub replicas: Option<usize>,
    /// Keys of the workloads that have a fixed group. All others are hashed.
    pub place: Vec<PlacedKeys>,
    /// The same for any keys. Only a program can set it.
    #[serde(skip)]
    pub rules: Vec<Rule>,
    /// The shares of the transactions that touch one group, two, and so on. If it is empty, that is
    /// left to chance.
    pub spans: Vec<f64>,
}

/// Accounts, registers, lists and queues that one group owns.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PlacedKeys {
    /// The number of the first key, counted from 0.
    pub from: u64,
    /// The number behind the last one.
    pub until: u64,
    /// Their group.
    pub group: u32,
}
