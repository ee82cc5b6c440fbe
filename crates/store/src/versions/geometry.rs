//! How a store divides its runs into files, and which of their indexes it keeps in memory.

use std::sync::Arc;

use super::super::Space;
use super::super::runs::{IndexBytes, Run};
use plimsoll_core::key::Key;
use plimsoll_core::table::range_of;

/// A step of a merge writes one file while a flush waits. Writers have about as much room meanwhile
/// as the cache has, so a file has twice the cache's bytes, within these bounds.
const FILE_BYTES: (u64, u64) = (16 << 20, 64 << 20);

/// On a small disk, files are so small that one of each of so many runs fit into a step.
const RUNS_IN_A_STEP: u64 = 16;
const FILE_BYTES_MIN: u64 = 256 << 10;

/// Their filter takes 2 KiB.
const SECTION_KEYS: u64 = 1_638;

/// Every flush lists all files, so a store that would have more joins its small ones.
const FILES_WANTED: u64 = 4_096;

#[derive(Clone, Copy, Debug)]
pub(super) struct Geometry {
    pub(super) file_bytes: u64,
    pub(super) section_keys: u64,
    /// New files are paged once the indexes in memory take so many bytes.
    pub(super) resident_bytes: u64,
    /// They are also paged once those and the filters of paged files take so many bytes together.
    pub(super) filtering_bytes: u64,
    /// How many bytes the merges of one flush read at least.
    pub(super) merged_bytes: u64,
}

impl Geometry {
    pub(super) fn new(cache_bytes: u64, space: Option<Space>) -> Self {
        let usual = cache_bytes.saturating_mul(2).clamp(FILE_BYTES.0, FILE_BYTES.1);
        let fitting = space.map_or(usual, |space| space.step_bytes_max() / RUNS_IN_A_STEP);
        Self {
            file_bytes: fitting.clamp(FILE_BYTES_MIN, usual),
            section_keys: SECTION_KEYS,
            resident_bytes: (cache_bytes / 4).max(1 << 20),
            filtering_bytes: (cache_bytes / 4 * 3).max(1 << 20),
            merged_bytes: usual,
        }
    }

    /// Gives a few rows the structure of a large store. For tests and simulators.
    pub(super) fn tiny(file_bytes: u64) -> Self {
        Self {
            file_bytes,
            section_keys: 5,
            resident_bytes: 0,
            filtering_bytes: 0,
            merged_bytes: file_bytes / 4,
        }
    }

    /// Whether a new file is paged beside files with these indexes. A plain file keeps its whole
    /// index in memory, where several times as many keys could have their filters.
    pub(super) fn pages(self, indexes: IndexBytes) -> bool {
        indexes.resident >= self.resident_bytes || indexes.resident + indexes.filters >= self.filtering_bytes
    }

    /// From how many bytes on a merge takes over a file that overlaps no other, without reading it.
    pub(super) fn kept_bytes(self, stored_bytes: u64) -> u64 {
        (stored_bytes / FILES_WANTED).clamp(self.file_bytes / 16, self.file_bytes / 2)
    }

    /// The keys that no new file should span, ascending: the bounds of the tables that make up most
    /// of these runs. Rows that are appended to such a table then overlap no other file.
    pub(super) fn cuts(self, runs: &[Arc<Run>], stored_bytes: u64) -> Vec<Key> {
        let mut cuts = Vec::new();
        for run in runs.iter().filter(|_| stored_bytes >= 2 * self.file_bytes) {
            let least = self.kept_bytes(stored_bytes).max(run.totals.data_bytes / 8);
            let large = run
                .table_sizes
                .largest(4)
                .into_iter()
                .filter(|(_, bytes)| *bytes >= least);
            for table in large.filter_map(|(name, _)| name.map(range_of)) {
                cuts.extend([table.start()].into_iter().chain(table.end()).cloned());
            }
        }
        cuts.sort_unstable();
        cuts
    }
}
