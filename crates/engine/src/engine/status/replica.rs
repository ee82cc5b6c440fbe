//! The status of a replica, as the replica reports it.

use std::collections::BTreeMap;

use plimsoll_core::encoding::{Decode, Encode};

use super::latencies::Latencies;
use super::queues::Queues;
use super::refusals::Refusals;
use super::traces::Stages;
use plimsoll_core::id::{Epoch, GroupId, NodeId};
use plimsoll_core::time::{Hlc, WallTime};
use plimsoll_core::transaction::ThunkId;
use plimsoll_protocol::hello::{Chain, Unwelcome};
use plimsoll_protocol::node::{Counters, Rest, Standing};
use plimsoll_protocol::{Divergence, Placement, Trace};
use plimsoll_store::TableSizes;

/// The status of a replica.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub struct ReplicaStatus {
    /// The id of the node.
    pub node: NodeId,
    /// The founding of its cluster: the same on all nodes of a cluster, and on no others.
    pub genesis: Chain,
    /// The present epoch of the node.
    pub epoch: Epoch,
    /// The nodes that store data in this epoch, ascending.
    pub members: Vec<NodeId>,
    /// The nodes that issue timestamps in this epoch, ascending.
    pub coordinators: Vec<NodeId>,
    /// Which nodes operators want as coordinators.
    pub placement: Placement,
    /// This node knows every transaction with a timestamp at or below this bound.
    pub watermark: Hlc,
    /// Every transaction at or below this bound is evaluated here.
    pub evaluated: Hlc,
    /// The thunk that stops evaluation because it is not registered here; `None` in a healthy
    /// replica.
    pub blocked: Option<ThunkId>,
    /// The thunks that are registered here, ascending.
    pub thunks: Vec<ThunkId>,
    /// Those of these thunks that some members do not have, as far as this node knows, with these
    /// members. This node refuses transactions of such a thunk.
    pub lacking: BTreeMap<ThunkId, Vec<NodeId>>,
    /// Why the replica has stopped serving; `None` in a healthy replica.
    pub divergence: Option<Divergence>,
    /// The time at the replica when it answered. The bounds above lie behind it.
    pub now: WallTime,
    /// The state of the replica, with the reason and what to do.
    pub standing: Standing,
    /// The members that were removed from the coordinators and cannot coordinate yet, as far as
    /// this node knows.
    pub resting: BTreeMap<NodeId, Rest>,
    /// The nodes from which this node accepts nothing, and why.
    pub refused: BTreeMap<NodeId, Unwelcome>,
    /// How long a message from each other node takes to this one, in microseconds. This is half of
    /// the shortest recent round trip. Nodes that this one does not hear are absent.
    pub one_way_us: BTreeMap<NodeId, u64>,
    /// By how many milliseconds the machine's wall clock is ahead of the cluster's time; negative
    /// if it is behind, `None` while this is not known.
    pub clock_ahead_ms: Option<i64>,
    /// The same for the wall clock of each other node, as far as this node knows.
    pub clocks_ahead_ms: BTreeMap<NodeId, i64>,
    /// Up to where a majority durably holds what each coordinator has issued or promised. The
    /// watermark waits for the lowest of these. Coordinators that have resigned are absent.
    pub coordinators_reached: BTreeMap<NodeId, Hlc>,
    /// The last second at which the node's certificate is valid, since the Unix epoch; `None`
    /// without a network. The shell with the network sets it.
    pub certificate_ends_unix_s: Option<u64>,
    /// What the node has counted since it started.
    pub counters: Counters,
    /// The size of all records that the node keeps for other nodes, in bytes.
    pub records_bytes_kept: u64,
    /// How often the node has refused a call since it started. The engine sets it.
    pub refusals: Refusals,
    /// What waits at the node. The engine sets it.
    pub queues: Queues,
    /// How long the transactions of this replica's callers took until they were answered with their
    /// outcome. The engine sets it.
    pub transactions: Latencies,
    /// How long the transactions that this node has issued took until they had passed each stage.
    /// The engine sets it.
    pub stages: Stages,
    /// The slowest transactions that this node has issued and evaluated within the last minute, the
    /// slowest first. There are five at most. The engine sets them.
    pub slowest: Vec<Trace>,
    /// How long strict reads took until their snapshot was evaluated. The engine sets it.
    pub strict_reads: Latencies,
    /// How long syncs of the log took. The engine sets it.
    pub syncs: Latencies,
    /// How long flushes of versions took. The engine sets it.
    pub flushes: Latencies,
    /// How much of the disk each table takes, as of the last flush. The engine sets it.
    pub tables: TableSizes,
    /// The groups that own keys, ascending; empty without groups. With groups, the epoch and the
    /// bounds above are those of the root group.
    pub groups: Vec<GroupStatus>,
}

/// One group, as one replica sees it.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub struct GroupStatus {
    /// The group.
    pub group: GroupId,
    /// Its present epoch.
    pub epoch: Epoch,
    /// The nodes that store its data, ascending.
    pub members: Vec<NodeId>,
    /// The nodes that issue its timestamps, ascending.
    pub coordinators: Vec<NodeId>,
    /// Its records at or below this bound are final.
    pub watermark: Hlc,
    /// Its records at or below this bound are evaluated here.
    pub evaluated: Hlc,
    /// How many of its records were evaluated here since the replica started.
    pub records: u64,
    /// Whether it makes progress. If not, this replica refuses what touches it.
    pub is_available: bool,
}

/// What one node knows of the load of a group.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub struct GroupLoad {
    /// The group.
    pub group: GroupId,
    /// Its present epoch.
    pub epoch: Epoch,
    /// The nodes that store its data, by zone.
    pub members: Vec<NodeId>,
    /// The nodes to which it is moving.
    pub learners: Vec<NodeId>,
    /// How many transactions the node has issued in it since it started.
    pub issued: u64,
    /// How many of them touch another group too.
    pub issued_across: u64,
    /// The size of its rows on this node's disk; `None` if the node has no replica.
    pub stored_bytes: Option<u64>,
    /// The groups with which it may share no transactions, because their results have differed.
    pub differs_from: Vec<GroupId>,
}
