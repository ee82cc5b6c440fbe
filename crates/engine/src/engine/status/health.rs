//! What a replica knows of its disk, its memory, its links and the clocks of its peers.

use std::collections::BTreeMap;

use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::NodeId;

/// The resources of a replica. Its [status](crate::engine::ReplicaStatus) says whether it can
/// serve.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub struct Health {
    /// The free bytes of its disk; `None` in memory, and where the system does not tell.
    pub disk_free_bytes: Option<u64>,
    /// With fewer free bytes than this, it accepts only deletions.
    pub disk_reserve_bytes: u64,
    /// Whether the disk is full, or will be soon.
    pub is_disk_low: bool,
    /// Its memory budget.
    pub memory_budget_bytes: u64,
    /// For how long a sync of its log has been under way, in milliseconds.
    pub sync_wait_ms: u64,
    /// The members from which nothing has come directly for some seconds, ascending.
    pub unheard: Vec<NodeId>,
    /// While clocks keep it from starting: by how many milliseconds those of other members are
    /// ahead of its own.
    pub clocks_apart_ms: BTreeMap<NodeId, i64>,
    /// How much lag of the watermark is normal at present, because idle nodes send seldom, in
    /// milliseconds. It delays no transaction, since traffic wakes them.
    pub idle_lag_ms: u64,
}
