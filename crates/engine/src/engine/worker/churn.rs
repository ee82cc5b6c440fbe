//! Unflushed versions of rows that are rewritten again and again, or soon deleted.
//!
//! Waiting for more of them saves a flush no work. So they are bounded by the live data, however
//! large the budget is, and for all groups of a process together. Tests:
//! `tests/recovery/slices.rs`.

use crate::replica::ReplicaState;

/// From so many bytes on they are flushed.
const FLUSHED_FROM_BYTES: u64 = 16 << 20;

/// What even the smallest database may hold while another flush is written.
const HELD_BYTES: u64 = 24 << 20;

/// How many bytes they take, and how many the live data takes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Churn {
    pub(super) bytes: u64,
    live_bytes: u64,
}

impl Churn {
    pub(super) fn bytes_of(state: &impl ReplicaState) -> u64 {
        state.on_disk().map_or(0, |state| state.versions().churned_bytes())
    }

    /// Counts another group in.
    pub(super) fn with(self, state: &impl ReplicaState) -> Self {
        Self {
            bytes: self.bytes + Self::bytes_of(state),
            live_bytes: self.live_bytes + state.on_disk().map_or(0, |state| state.versions().live_bytes()),
        }
    }

    /// From how many unflushed bytes on the groups are flushed, if that is `usual` otherwise.
    pub(super) fn flush_bytes(self, usual: u64) -> u64 {
        match self.bytes >= FLUSHED_FROM_BYTES {
            true => usual.min(FLUSHED_FROM_BYTES),
            false => usual,
        }
    }

    /// Whether evaluation should wait for the flush that is being written.
    pub(super) fn is_outgrown(self) -> bool {
        self.bytes >= self.live_bytes.max(HELD_BYTES)
    }
}
