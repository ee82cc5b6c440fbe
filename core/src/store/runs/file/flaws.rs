//! The damaged blocks of a run, and the patches that stand in for them until it is written again.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard, PoisonError};

use xxhash_rust::xxh3::xxh3_64;

use super::super::block::{Block, BlockBuilder};
use super::super::compression::compress;
use super::super::name::{cut, row_name, timestamp_of};
use super::{Run, file_name};
use crate::key::{Key, Value};
use crate::names::tracing;
use crate::store::StoreError;
use crate::store::disk::Disk;
use crate::time::{Hlc, Timestamp};

#[derive(Debug, Default)]
pub(super) struct Flaws(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    holes: BTreeMap<usize, StoreError>,
    patches: BTreeMap<usize, Block>,
    /// Whether the file has lost its index or its name. An open run needs neither.
    cannot_reopen: bool,
}

/// What the index says of the rows of a damaged block.
#[derive(Clone, Debug)]
pub(in crate::store) struct Hole {
    pub(in crate::store) block: usize,
    pub(in crate::store) first: (Key, Timestamp),
    /// The first row of the next block, or the last row of the run.
    pub(in crate::store) end: (Key, Timestamp),
    pub(in crate::store) is_last: bool,
    pub(in crate::store) newest: Option<Hlc>,
}

/// A block that was put together from another replica's rows.
#[derive(Debug)]
pub(in crate::store) struct Patch {
    number: usize,
    block: Block,
    /// Whether it has the checksum of the lost block.
    pub(in crate::store) is_exact: bool,
}

impl Hole {
    pub(in crate::store) fn contains(&self, row: &(Key, Timestamp)) -> bool {
        self.first <= *row && (*row < self.end || self.is_last && *row == self.end)
    }
}

impl Run {
    fn known(&self) -> MutexGuard<'_, Known> {
        // Each change is one step.
        self.flaws.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn raise_alarm(&self) {
        self.cache
            .alarm
            .get()
            .inspect(|alarm| alarm.store(true, Ordering::Release));
    }

    /// The patch of a block that does not match its checksum. Without one, the block is a hole.
    pub(super) fn patched(&self, number: usize, error: StoreError) -> Result<Block, StoreError> {
        let mut known = self.known();
        if let Some(patch) = known.patches.get(&number) {
            return Ok(patch.clone());
        }
        known.holes.insert(number, error.clone());
        self.raise_alarm();
        Err(error)
    }

    pub(in crate::store) fn holes(&self) -> Vec<usize> {
        self.known().holes.keys().copied().collect()
    }

    /// What is wrong with the first hole.
    pub(in crate::store) fn damage(&self) -> Option<StoreError> {
        self.known().holes.values().next().cloned()
    }

    pub(in super::super) fn has_hole_in(&self, blocks: Range<usize>) -> bool {
        self.known().holes.range(blocks).next().is_some()
    }

    /// How many parts of the file are damaged, patched or not.
    pub(in crate::store) fn flaws(&self) -> usize {
        let known = self.known();
        known.holes.len() + known.patches.len() + usize::from(known.cannot_reopen)
    }

    /// Whether the file is damaged, and every row can be read.
    pub(in crate::store) fn awaits_rewrite(&self) -> bool {
        self.flaws() > 0 && self.damage().is_none()
    }

    pub(in crate::store) fn hole(&self, block: usize) -> Hole {
        let row = |name| (Key::new(cut(name).0), timestamp_of(cut(name).1));
        let is_last = block + 1 == self.blocks();
        Hole {
            block,
            first: row(self.index.name(block)),
            end: row(if is_last {
                &self.index.last
            } else {
                self.index.name(block + 1)
            }),
            is_last,
            newest: self.index.newest.get(block).copied(),
        }
    }

    /// Each block with its file and offset, for tests that damage some.
    #[cfg(any(test, feature = "planted"))]
    pub(in crate::store) fn extents(&self, owner: &str) -> impl Iterator<Item = (String, u64, Hole)> {
        (0..self.blocks()).map(|block| {
            (
                file_name(owner, self.entry.number),
                self.starts[block],
                self.hole(block),
            )
        })
    }

    /// Makes a patch of these rows. There must be one at least.
    pub(in crate::store) fn patch_of(&self, number: usize, rows: &BTreeMap<(Key, Timestamp), Option<Value>>) -> Patch {
        let (mut builder, mut bytes) = (BlockBuilder::default(), Vec::new());
        for ((key, at), value) in rows {
            builder.add(&row_name(key.as_bytes(), *at), value.as_ref().map(Value::as_bytes));
        }
        builder.finish(&mut bytes);
        let (block, plain_sum) = (
            Block::new(bytes[..].into()).expect("it was just built"),
            xxh3_64(&bytes),
        );
        compress(&mut bytes, 0);
        let is_exact = [plain_sum, xxh3_64(&bytes)].contains(&self.index.sums[number]);
        Patch {
            number,
            block,
            is_exact,
        }
    }

    pub(in crate::store) fn install(&self, Patch { number, block, .. }: Patch) {
        let mut known = self.known();
        known.holes.remove(&number);
        known.patches.insert(number, block);
    }

    /// Reads about so many bytes from the block `first` on from the medium, and the index after the
    /// last block. Returns how many bytes that were, and the block to go on with.
    pub(in crate::store) fn scrub(
        &self,
        (disk, owner): (&dyn Disk, &str),
        first: usize,
        bytes_max: u64,
    ) -> (u64, Option<usize>) {
        let blocks = self.blocks_within(&(first..self.blocks()), bytes_max);
        let bytes = self.starts.get(blocks.end).unwrap_or(&self.entry.data_bytes) - self.starts[first];
        self.file.evict(self.starts[first], bytes);
        // The read itself notes the holes.
        drop(self.read(blocks.clone()));
        if blocks.end < self.blocks() {
            return (bytes, Some(blocks.end));
        }
        let mut index = vec![0; self.entry.index_bytes as usize];
        self.file.evict(self.entry.data_bytes, self.entry.index_bytes);
        let has_index =
            self.file.read(self.entry.data_bytes, &mut index).is_ok() && xxh3_64(&index) == self.entry.index_sum;
        let is_missing = disk
            .names()
            .is_ok_and(|names| !names.contains(&file_name(owner, self.entry.number)));
        if (!has_index || is_missing) && !self.is_obsolete.load(Ordering::Relaxed) {
            tracing::warn!(
                file = self.path,
                "a sorted run is missing, or its index is damaged; writing it again"
            );
            self.known().cannot_reopen = true;
            self.raise_alarm();
        }
        (bytes + self.entry.index_bytes, None)
    }
}
