//! What a replica reports of the code that runs in its cluster.

use std::collections::BTreeMap;

use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::NodeId;
use plimsoll_core::thunk::Level;
use plimsoll_core::transaction::ThunkId;

/// The code of a replica, and how it compares with that of the others.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub struct CodeStatus {
    /// The node.
    pub node: NodeId,
    /// Its release of Plimsoll, such as `0.2.0`.
    pub release: String,
    /// The commit from which its program was built; empty if that is not known.
    pub commit: String,
    /// The level of the cluster, as far as this node has evaluated.
    pub level: Level,
    /// The highest level that this node supports.
    pub level_max: Level,
    /// The [hash of the source](plimsoll_core::thunk::Thunk::BODY_HASH) of each thunk that has one.
    pub hashes: BTreeMap<ThunkId, u64>,
    /// The thunks that other nodes have with another source, and these nodes.
    pub edited: BTreeMap<ThunkId, Vec<NodeId>>,
    /// Thunks of which a later version is registered, that no member has to evaluate any more, and
    /// for which no job waits. Each comes with the seconds for which no client has submitted it.
    pub removable: BTreeMap<ThunkId, u64>,
    /// If all replicas have diverged from each other: the thunks that were evaluated at that time.
    pub suspects: Option<Vec<ThunkId>>,
}
