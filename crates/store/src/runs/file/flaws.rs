//! The damaged blocks of a file, and the patches that stand in for them until it is written again.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use xxhash_rust::xxh3::xxh3_64;

use super::super::block::{Block, BlockBuilder};
use super::super::compression::compress;
use super::super::filter::Filter;
use super::super::name::{cut, timestamp_of};
use super::super::section::Section;
use super::{FileIndex, RunFile, file_name};
use crate::StoreError;
use crate::disk::Disk;
use plimsoll_core::key::{Key, KeyRange, Value};
use plimsoll_core::time::{Hlc, Timestamp};

#[derive(Debug, Default)]
pub(super) struct Flaws(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    holes: BTreeMap<usize, (Hole, StoreError)>,
    patches: BTreeMap<usize, Block>,
    /// Whether the file has lost its name, or a part of its index of which there is a copy.
    has_damaged_index: bool,
    /// The damage to a section of which there is no copy. No patch can mend that.
    lost: Option<StoreError>,
}

/// What the index says of the rows of a damaged block.
#[derive(Clone, Debug)]
pub(crate) struct Hole {
    /// Its number in the file, and its checksum.
    block: usize,
    sum: u64,
    section: Arc<Section>,
    pub(crate) first: (Key, Timestamp),
    /// The first row of the next block, or the last row of the section.
    pub(crate) end: (Key, Timestamp),
    pub(crate) is_last: bool,
    pub(crate) newest: Option<Hlc>,
}

/// A block that was put together from another replica's rows.
#[derive(Debug)]
pub(crate) struct Patch {
    number: usize,
    block: Block,
    /// Whether it has the checksum of the lost block.
    pub(crate) is_exact: bool,
}

impl Hole {
    fn new(section: &Arc<Section>, block: usize) -> Self {
        let row = |name| (Key::new(cut(name).0), timestamp_of(cut(name).1));
        let (index, is_last) = (&section.index, block + 1 == section.blocks());
        Self {
            block: section.first_block + block,
            sum: index.sums[block],
            section: Arc::clone(section),
            first: row(index.name(block)),
            end: row(if is_last { &index.last } else { index.name(block + 1) }),
            is_last,
            newest: index.newest.get(block).copied(),
        }
    }

    /// It knows the keys of the block, among others.
    pub(crate) fn filter(&self) -> &Filter {
        &self.section.filter
    }

    pub(crate) fn contains(&self, row: &(Key, Timestamp)) -> bool {
        self.first <= *row && (*row < self.end || self.is_last && *row == self.end)
    }

    /// Makes a patch of these rows. There must be one at least.
    pub(crate) fn patch_of(&self, rows: &BTreeMap<(Key, Timestamp), Option<Value>>) -> Patch {
        let (mut builder, mut bytes) = (BlockBuilder::default(), Vec::new());
        for ((key, at), value) in rows {
            builder.add(key.as_bytes(), *at, value.as_ref().map(Value::as_bytes));
        }
        builder.finish(&mut bytes);
        let (block, plain_sum) = (
            Block::new(bytes[..].into()).expect("it was just built"),
            xxh3_64(&bytes),
        );
        compress(&mut bytes, 0, &mut Vec::new());
        let is_exact = [plain_sum, xxh3_64(&bytes)].contains(&self.sum);
        Patch {
            number: self.block,
            block,
            is_exact,
        }
    }
}

impl RunFile {
    fn known(&self) -> MutexGuard<'_, Known> {
        // Each change is one step.
        self.flaws.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The patch of a block that does not match its checksum. Without one, the block is a hole.
    pub(super) fn patched(
        &self,
        section: &Arc<Section>,
        number: usize,
        error: StoreError,
    ) -> Result<Block, StoreError> {
        let (mut known, hole) = (self.known(), Hole::new(section, number));
        if let Some(patch) = known.patches.get(&hole.block) {
            return Ok(patch.clone());
        }
        known.holes.insert(hole.block, (hole, error.clone()));
        self.cache.raise_alarm();
        Err(error)
    }

    pub(super) fn note_damaged_index(&self) {
        if !self.is_obsolete.load(Ordering::Relaxed) && !std::mem::replace(&mut self.known().has_damaged_index, true) {
            tracing::warn!(
                file = self.path,
                "a sorted run is missing, or its index is damaged; writing it again"
            );
            self.cache.raise_alarm();
        }
    }

    pub(super) fn note_lost(&self, error: StoreError) -> StoreError {
        self.known().lost = Some(error.clone());
        self.cache.raise_alarm();
        error
    }

    pub(crate) fn holes(&self) -> Vec<Hole> {
        self.known().holes.values().map(|(hole, _)| hole.clone()).collect()
    }

    /// The first damage that keeps rows from being read.
    pub(crate) fn damage(&self) -> Option<StoreError> {
        let known = self.known();
        let first_hole = known.holes.values().map(|(_, error)| error).next();
        known.lost.as_ref().or(first_hole).cloned()
    }

    pub(crate) fn is_beyond_patches(&self) -> bool {
        self.known().lost.is_some()
    }

    /// Whether rows of these keys may be unreadable.
    pub(crate) fn has_hole_in(&self, range: &KeyRange) -> bool {
        let meets = |first: &Key, last: &Key| range.start() <= last && range.end().is_none_or(|end| first < end);
        let known = self.known();
        known.lost.is_some() && meets(&self.first, &self.last)
            || known.holes.values().any(|(hole, _)| meets(&hole.first.0, &hole.end.0))
    }

    /// How many parts of the file are damaged, patched or not.
    pub(crate) fn flaws(&self) -> usize {
        let known = self.known();
        known.holes.len() + known.patches.len() + usize::from(known.has_damaged_index)
    }

    /// Whether the file is damaged, and every row can be read.
    pub(crate) fn awaits_rewrite(&self) -> bool {
        self.flaws() > 0 && self.damage().is_none()
    }

    /// Each block with its file and offset, for tests that damage some.
    pub(crate) fn extents(&self, owner: &str) -> Vec<(String, u64, Hole)> {
        let (name, mut all) = (file_name(owner, self.entry.number), Vec::new());
        for section in (0..self.sections()).flat_map(|number| self.section_once(number)) {
            let extent = |block| (name.clone(), section.start_of(block), Hole::new(&section, block));
            all.extend((0..section.blocks()).map(extent));
        }
        all
    }

    pub(crate) fn install(&self, Patch { number, block, .. }: Patch) {
        let mut known = self.known();
        known.holes.remove(&number);
        known.patches.insert(number, block);
    }

    /// Reads about so many bytes of blocks from `offset` on from the medium, and each index after
    /// its last block. Returns how many bytes that were, and the offset to go on with.
    pub(crate) fn scrub(&self, (disk, owner): (&dyn Disk, &str), offset: u64, bytes_max: u64) -> (u64, Option<u64>) {
        let (number, mut bytes) = (self.section_at(offset), 0);
        // The reads themselves note the holes.
        if let Ok(section) = self.section_once(number) {
            let rest = section.block_at(offset).0..section.blocks();
            // A step takes the rest of a section along rather than leave little for the next.
            let blocks = match section.blocks_within(&rest, bytes_max) {
                _ if self.sections() > 1 && section.blocks_within(&rest, bytes_max.saturating_mul(2)) == rest => rest,
                blocks => blocks,
            };
            let (start, end) = (section.start_of(blocks.start), section.start_of(blocks.end));
            bytes = end - start;
            self.file.evict(start, bytes);
            drop(self.read(&section, blocks.clone()));
            if blocks.end < section.blocks() {
                return (bytes, Some(end));
            }
        }
        if let FileIndex::Paged(directory, _) = &self.index {
            let entry = &directory.sections[number];
            for copy in self.copies_of(directory, number) {
                bytes += self.scrub_index(copy, entry.index.len() as u64, entry.index_sum);
            }
            if let Some(next) = directory.sections.get(number + 1) {
                return (bytes, Some(next.data.start));
            }
        }
        let length = self.directory_bytes().unwrap_or(self.entry.index_bytes);
        bytes += self.scrub_index(self.bytes() - length, length, self.entry.index_sum);
        let name = file_name(owner, self.entry.number);
        if disk.names().is_ok_and(|names| !names.contains(&name)) {
            self.note_damaged_index();
        }
        (bytes, None)
    }

    /// Checks so many bytes of an index on the medium, and returns their number.
    fn scrub_index(&self, offset: u64, bytes: u64, sum: u64) -> u64 {
        let mut stored = vec![0; bytes as usize];
        self.file.evict(offset, bytes);
        if self.file.read(offset, &mut stored).is_err() || xxh3_64(&stored) != sum {
            self.note_damaged_index();
        }
        bytes
    }
}
