//! The sums of all blocks, in memory, and which of them must be written.

use std::collections::BTreeSet;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::disk::SECTOR_BYTES;

/// How many sums are written together: those in one sector.
const CHUNK_SUMS: usize = (SECTOR_BYTES / SUM_BYTES) as usize;

/// The size of a sum.
pub(super) const SUM_BYTES: u64 = size_of::<u64>() as u64;

/// The sum of a block that was never written. Such a block is zeros.
const NEVER_WRITTEN: u64 = 0;

/// One sum for each block of the file.
#[derive(Debug, Default)]
pub(super) struct Sums {
    sums: Vec<u64>,
    /// The chunks with changes.
    changed: BTreeSet<usize>,
    /// The lowest number of blocks since the last call of [`Sums::take_changes`]. What was written
    /// behind them is gone.
    cut: Option<usize>,
}

/// The sums that must be written.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The file is cut to so many sums before the runs are written.
    pub(super) cut: Option<u64>,
    /// Runs of sums, each with the number of its first one.
    pub(super) runs: Vec<(u64, Vec<u8>)>,
}

impl Changes {
    pub(super) fn is_empty(&self) -> bool {
        self.cut.is_none() && self.runs.is_empty()
    }
}

impl Sums {
    /// Reads the sums of a file of `blocks` blocks from their bytes. Blocks without a sum were
    /// never written. Sums without a block are ignored.
    pub(super) fn from_bytes(bytes: &[u8], blocks: u64) -> Self {
        let sums = bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes);
        let mut sums = Self {
            sums: sums.collect(),
            ..Self::default()
        };
        sums.set_blocks(blocks);
        sums
    }

    /// Adapts the sums to the length of the file.
    pub(super) fn set_blocks(&mut self, blocks: u64) {
        let blocks = usize::try_from(blocks).expect("a sum for each block fits the memory");
        if blocks < self.sums.len() {
            self.cut = Some(self.cut.map_or(blocks, |cut| cut.min(blocks)));
            self.changed.split_off(&blocks.div_ceil(CHUNK_SUMS));
        }
        self.sums.resize(blocks, NEVER_WRITTEN);
    }

    /// Notes what was written to a block.
    pub(super) fn set(&mut self, block: u64, bytes: &[u8]) {
        let place = block as usize;
        self.sums[place] = sum(block, bytes);
        self.changed.insert(place / CHUNK_SUMS);
    }

    /// Checks whether these bytes are those that were last written to the block. The error says why
    /// not.
    pub(super) fn verify(&self, block: u64, bytes: &[u8]) -> Result<(), String> {
        let expected = self.sums[block as usize];
        if expected == NEVER_WRITTEN {
            if bytes.iter().all(|byte| *byte == 0) {
                return Ok(());
            }
            return Err("it was never written, but is not all zeros".to_owned());
        }
        let found = sum(block, bytes);
        if found == expected {
            return Ok(());
        }
        Err(format!("its checksum is {found:016x}, expected {expected:016x}"))
    }

    /// Returns the changes since the last call.
    pub(super) fn take_changes(&mut self) -> Changes {
        let mut runs: Vec<(u64, Vec<u8>)> = Vec::new();
        let mut end = None;
        for chunk in std::mem::take(&mut self.changed) {
            let first = chunk * CHUNK_SUMS;
            let last = (first + CHUNK_SUMS).min(self.sums.len());
            let bytes = self.sums[first..last].iter().flat_map(|sum| sum.to_le_bytes());
            match runs.last_mut() {
                Some((_, run)) if end == Some(first) => run.extend(bytes),
                _ => runs.push((first as u64, bytes.collect())),
            }
            end = Some(last);
        }
        Changes {
            cut: self.cut.take().map(|cut| cut as u64),
            runs,
        }
    }
}

/// The sum of a block. The same bytes have another sum in another block.
fn sum(block: u64, bytes: &[u8]) -> u64 {
    xxh3_64_with_seed(bytes, block).max(NEVER_WRITTEN + 1)
}
