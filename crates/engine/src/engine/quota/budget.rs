//! The memory budget of a replica, and the share of each part that holds data.
//!
//! The shares leave room for the program itself, and for memory that the allocator has not given
//! back. See `docs/internals/storage.md#memory`. Tests: `tests/recovery/memory.rs`.

use crate::replica::StateOptions;
use plimsoll_core::handoff::PIECES_IN_FLIGHT;
use plimsoll_core::limits::{
    AHEAD_BYTES_MAX, ANSWERS_BYTES_MAX, CHANGES_RECENT_BYTES_MAX, CONTRIBUTIONS_WAITING_BYTES_MAX, MEMORY_BYTES_MIN,
    PAGE_BYTES_MAX, REMEMBERED_BYTES_MAX,
};

/// About what a process takes without any data. It comes out of the cache's share.
const PROGRAM_BYTES: usize = 32 << 20;

/// About how many times as much memory a small record takes if it waits for other groups.
const GROUPS_RECORD_FACTOR: usize = 3;

const EXCHANGES_BYTES_MAX: usize = 4 << 20;

/// How much memory one replica may take. The default has no bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget(usize);

impl Default for Budget {
    fn default() -> Self {
        Self(usize::MAX)
    }
}

impl Budget {
    /// A budget of so many bytes.
    pub const fn new(bytes: usize) -> Self {
        Self(bytes)
    }

    /// All bytes.
    pub const fn bytes(self) -> usize {
        self.0
    }

    /// Blocks, indexes and filters of the versions on disk.
    pub fn cache_bytes(self) -> usize {
        (self.0 / 4).saturating_sub(PROGRAM_BYTES).max(self.0 / 16)
    }

    /// The options of versions on disk with this cache.
    pub fn state_options(self, cache_bytes: usize) -> StateOptions {
        let options = StateOptions::default();
        StateOptions {
            cache_bytes,
            retained_bytes: options.retained_bytes.min(self.0 as u64 / 16),
            intake_bytes: options.intake_bytes.min(self.0 as u64 / 32),
            piece_bytes: (self.in_flight_bytes() / PIECES_IN_FLIGHT).min(options.piece_bytes / 2),
        }
    }

    /// Requests that are worked on, and as much again for what is on its way to or from each peer.
    pub fn in_flight_bytes(self) -> usize {
        (self.0 / 32).max(PAGE_BYTES_MAX)
    }

    /// Answers that callers have not taken yet.
    pub fn answers_bytes(self) -> usize {
        (self.0 / 16).clamp(4 * PAGE_BYTES_MAX, ANSWERS_BYTES_MAX)
    }

    /// What the worker may read, write and return before the engine has to renew its credit.
    pub(crate) fn credit_bytes(self) -> u64 {
        match self == Self::default() {
            true => u64::MAX,
            false => (self.0 / 64).clamp(1, ANSWERS_BYTES_MAX / 4) as u64,
        }
    }

    /// Results that were computed before their turn.
    pub(crate) fn ahead_bytes(self) -> usize {
        (self.0 / 64).clamp(1, AHEAD_BYTES_MAX)
    }

    /// What a runner has written in other groups, for start values.
    pub(crate) fn remembered_bytes(self) -> usize {
        (self.0 / 64).min(REMEMBERED_BYTES_MAX)
    }

    /// What other groups have given for the last evaluated records, for captures.
    pub(crate) fn exchanges_bytes(self) -> usize {
        (self.0 / 128).min(EXCHANGES_BYTES_MAX)
    }

    /// What other groups have given for records that are not evaluated yet.
    pub(crate) fn received_bytes(self) -> usize {
        (self.0 / 16).clamp(PAGE_BYTES_MAX, CONTRIBUTIONS_WAITING_BYTES_MAX)
    }

    /// An equal part of the budget, for one of so many groups.
    pub(crate) fn of_each(self, groups: usize) -> Self {
        Self(self.0 / groups.max(1))
    }

    /// The budget from which records have their shares. They count by their weights, which leave
    /// out what a group adds to each: its placement, and its entries in the schedule.
    pub(crate) fn for_records(self, has_groups: bool) -> Self {
        Self(self.0 / if has_groups { GROUPS_RECORD_FACTOR } else { 1 })
    }

    /// Versions and outcomes that wait for a flush. One begins at half of this, and evaluation
    /// pauses at all.
    pub(crate) fn unflushed_versions_bytes(self) -> u64 {
        self.0 as u64 / 16
    }

    /// Records that wait for a flush. One begins at half of this, and new transactions wait at all.
    pub(crate) fn unflushed_records_bytes(self) -> usize {
        self.0 / 16
    }

    /// Beyond this, records that only other members need are dropped. If as many wait for
    /// evaluation, further ones are not taken in. The end of an epoch can make a node take all that
    /// its peers keep on top of its own, so the share is small.
    pub(crate) fn records_bytes(self) -> usize {
        self.0 / 16
    }

    /// Evaluated records that are kept for captures and for the dump of a divergence. Only
    /// simulations have budgets below the minimum, and they need their dumps.
    pub(crate) fn dump_bytes(self) -> usize {
        self.0.max(MEMORY_BYTES_MIN) / 64
    }

    /// The last changes, for watches, of one of so many groups.
    pub(crate) fn changes_bytes(self, groups: usize) -> usize {
        ((self.0 / 64).min(CHANGES_RECENT_BYTES_MAX) / groups).max(PAGE_BYTES_MAX)
    }
}
