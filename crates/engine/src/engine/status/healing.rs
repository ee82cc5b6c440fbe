//! What an operator sees of damage and healing.

use plimsoll_core::encoding::{Decode, Encode};

/// What a node knows of damage to its files, and how far it is with a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub struct HealingStatus {
    /// How many blocks and files are damaged and not healed yet.
    pub damaged: u64,
    /// How many have been healed since the node started.
    pub healed: u64,
    /// How many scrubs it has completed since then.
    pub scrubs: u64,
    /// How many bytes they and the present one have read.
    pub scrubbed_bytes: u64,
    /// Whether a scrub that was asked for is still under way.
    pub is_scrubbing: bool,
    /// While it receives snapshots: how many of their entries have come, and how many there are.
    pub transfer: Option<(u64, u64)>,
    /// What an operator should know.
    pub warning: Option<String>,
}

impl HealingStatus {
    /// The warning and the progress of a snapshot, in words.
    pub fn remarks(&self) -> Vec<String> {
        let progress = self
            .transfer
            .map(|(come, all)| format!("has received {}% of a snapshot", 100 * come / all.max(1)));
        self.warning.iter().cloned().chain(progress).collect()
    }
}
