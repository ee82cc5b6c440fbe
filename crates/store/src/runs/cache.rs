//! Blocks, sections and filters that were read, kept in memory for the next read.

use std::hash::{BuildHasherDefault, Hasher};
use std::iter::Sum;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};

use super::block::{BLOCK_BYTES, Block};
use super::filter::Filter;
use super::section::Section;
use super::spares::Spares;
use crate::StoreError;

/// How many parts have their own lock. The number is fixed, so that the content of the cache does
/// not depend on the machine.
const SHARDS: usize = 16;

/// Further reads are not counted, so that readers do not pass the counter back and forth. The
/// largest flush has about eight times as many keys.
const READS_COUNTED: u64 = 1 << 17;

/// The number of a file, and the number of a block or a section in it.
type Place = (u64, usize);

/// About how much memory the indexes of some files take, or would take if all were cached.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct IndexBytes {
    /// What is always in memory.
    pub(crate) resident: u64,
    /// The sections of paged files, and their filters alone.
    pub(crate) sections: u64,
    pub(crate) filters: u64,
}

impl Sum for IndexBytes {
    fn sum<I: Iterator<Item = Self>>(files: I) -> Self {
        files.fold(Self::default(), |all, file| Self {
            resident: all.resident + file.resident,
            sections: all.sections + file.sections,
            filters: all.filters + file.filters,
        })
    }
}

/// The blocks of the runs of one store.
#[derive(Debug)]
pub(crate) struct BlockCache {
    blocks: Cache<Place, Block, ByBytes, BuildHasherDefault<PlaceHasher>>,
    /// They have a share of their own, because each spares a read for many blocks.
    sections: Cache<Place, Arc<Section>, ByBytes, BuildHasherDefault<PlaceHasher>>,
    /// The filters of sections, once more. A look-up asks one in every run but needs the rest of a
    /// section, which is several times as large, only in the run that has its key.
    filters: Cache<Place, Arc<Filter>, ByBytes, BuildHasherDefault<PlaceHasher>>,
    has_had_flaws: AtomicBool,
    spares: Mutex<Spares>,
    bytes: AtomicU64,
    /// How many reads have asked for a block since the last flush began.
    reads: AtomicU64,
    /// Raised by every read of a damaged block. A store without one fails at such a read.
    pub(crate) alarm: OnceLock<Arc<AtomicBool>>,
}

/// Mixes the two numbers of a place, in the same way on every machine and in every run. In the
/// simulator a read that finds its block here has no fault of the disk. So the content of the cache
/// must not depend on chance.
#[derive(Clone, Copy, Debug, Default)]
struct PlaceHasher(u64);

impl Hasher for PlaceHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 ^= self.0 >> 32;
    }

    fn write_usize(&mut self, number: usize) {
        self.write_u64(number as u64);
    }
}

#[derive(Clone, Debug)]
struct ByBytes;

impl Weighter<Place, Block> for ByBytes {
    fn weight(&self, _: &Place, block: &Block) -> u64 {
        block.bytes() as u64
    }
}

impl Weighter<Place, Arc<Section>> for ByBytes {
    fn weight(&self, _: &Place, section: &Arc<Section>) -> u64 {
        section.memory_bytes()
    }
}

impl Weighter<Place, Arc<Filter>> for ByBytes {
    fn weight(&self, _: &Place, filter: &Arc<Filter>) -> u64 {
        filter.cached_bytes()
    }
}

fn cache_of<T: Clone>(bytes: usize) -> Cache<Place, T, ByBytes, BuildHasherDefault<PlaceHasher>>
where
    ByBytes: Weighter<Place, T>,
{
    let options = OptionsBuilder::new()
        .estimated_items_capacity(bytes / BLOCK_BYTES)
        .weight_capacity(bytes as u64)
        .shards(SHARDS)
        .build()
        .expect("both capacities are given");
    Cache::with_options(
        options,
        ByBytes,
        BuildHasherDefault::default(),
        DefaultLifecycle::default(),
    )
}

impl BlockCache {
    /// A cache for about `bytes` bytes.
    pub(crate) fn new(bytes: usize) -> Self {
        Self {
            blocks: cache_of(bytes),
            sections: cache_of(bytes / 2),
            filters: cache_of(bytes / 4 * 3),
            has_had_flaws: AtomicBool::new(false),
            spares: Mutex::default(),
            bytes: AtomicU64::new(bytes as u64),
            alarm: OnceLock::new(),
            reads: AtomicU64::new(0),
        }
    }

    /// Divides its bytes. It leaves room for what is always in memory, but keeps an eighth in any
    /// case. Of the rest the filters may take three quarters, then the sections up to half, and the
    /// blocks get what those two do not need.
    pub(crate) fn share_with(&self, indexes: IndexBytes) {
        let left = self.bytes().saturating_sub(indexes.resident).max(self.bytes() / 8);
        let filters_max = left / 4 * 3;
        let without_filters = left - indexes.filters.min(filters_max);
        let sections_max = (left / 2).min(without_filters / 3 * 2);
        self.filters.set_capacity(filters_max);
        self.sections.set_capacity(sections_max);
        self.blocks
            .set_capacity(without_filters - indexes.sections.min(sections_max));
    }

    /// Whether a store with this cache goes on after the error.
    pub(crate) fn outlives(&self, error: &StoreError) -> bool {
        error.is_damage() && self.alarm.get().is_some()
    }

    /// The result of a read that upkeep can do without, or `None` if it has met damage.
    pub(crate) fn unless_damaged<T>(&self, read: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
        match read {
            Err(error) if self.outlives(&error) => Ok(None),
            read => read.map(Some),
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Says that a file has noted damage.
    pub(super) fn raise_alarm(&self) {
        self.has_had_flaws.store(true, Ordering::Release);
        self.alarm.get().inspect(|alarm| alarm.store(true, Ordering::Release));
    }

    pub(super) fn has_had_flaws(&self) -> bool {
        self.has_had_flaws.load(Ordering::Acquire)
    }

    /// Forgets all that it has. For simulators.
    pub(crate) fn clear(&self) {
        self.blocks.clear();
        self.sections.clear();
        self.filters.clear();
    }

    /// Whether the filter of a section knows this hash, if the filter is here.
    pub(super) fn ask_filter(&self, place: Place, hash: u64) -> Option<bool> {
        self.filters.get(&place).map(|filter| filter.may_have(hash))
    }

    /// The same, which does not count as a read.
    pub(super) fn peek_filter(&self, place: Place, hash: u64) -> Option<bool> {
        self.filters.peek(&place).map(|filter| filter.may_have(hash))
    }

    pub(super) fn insert_filter(&self, place: Place, filter: Filter) {
        self.filters.insert(place, Arc::new(filter));
    }

    /// Returns a section, which `read` supplies if it is not here.
    pub(super) fn section(
        &self,
        place: Place,
        read: impl FnOnce() -> Result<Arc<Section>, StoreError>,
    ) -> Result<Arc<Section>, StoreError> {
        match self.sections.get(&place) {
            Some(section) => Ok(section),
            None => read().inspect(|section| self.sections.insert(place, Arc::clone(section))),
        }
    }

    /// Returns a section, which does not count as read.
    pub(super) fn peek_section(&self, place: Place) -> Option<Arc<Section>> {
        self.sections.peek(&place)
    }

    /// Removes a section and its filter.
    pub(super) fn remove_section(&self, place: Place) {
        self.filters.remove(&place);
        self.sections.remove(&place);
    }

    /// Sets its bytes, from the next flush on.
    pub(crate) fn resize(&self, bytes: usize) {
        self.bytes.store(bytes as u64, Ordering::Relaxed);
    }

    /// Whether a read has asked for a block since the last flush began. While transactions only
    /// write, it does not pay to fetch blocks.
    pub(crate) fn is_read(&self) -> bool {
        self.reads.load(Ordering::Relaxed) > 0
    }

    /// Notes that a flush of so many keys begins. Returns whether its blocks are worth keeping: at
    /// least one read for eight keys has asked for a block. With fewer, nearly all reads end in the
    /// layers, and the blocks would only fill the memory.
    pub(crate) fn begin_flush(&self, keys: u64) -> bool {
        self.reads.swap(0, Ordering::Relaxed) >= (keys / 8).clamp(1, READS_COUNTED)
    }

    pub(super) fn get(&self, place: Place) -> Option<Block> {
        if self.reads.load(Ordering::Relaxed) < READS_COUNTED {
            self.reads.fetch_add(1, Ordering::Relaxed);
        }
        self.blocks.get(&place)
    }

    /// Returns a block, which does not count as read.
    pub(super) fn peek(&self, place: Place) -> Option<Block> {
        self.blocks.peek(&place)
    }

    /// Memory for a block that is about to be inserted. It has any content, and no other owner.
    pub(super) fn buffer(&self, length: usize) -> Arc<[u8]> {
        let spare = self.spares().take(length);
        spare.unwrap_or_else(|| std::iter::repeat_n(0, length).collect())
    }

    pub(super) fn insert(&self, place: Place, block: Block) {
        let mut evicted = [None, None];
        self.blocks.insert_with_lifecycle(place, block, &mut evicted);
        self.keep_memory(evicted.into_iter().flatten());
    }

    /// Removes a block that no read is expected to ask for.
    pub(super) fn remove(&self, place: Place) {
        self.keep_memory(self.blocks.remove(&place));
    }

    fn keep_memory(&self, gone: impl IntoIterator<Item = (Place, Block)>) {
        for (_, block) in gone {
            self.spares().put(block.into_bytes());
        }
    }

    fn spares(&self) -> MutexGuard<'_, Spares> {
        // Each change is one step, so the spares are whole even if a thread has panicked.
        self.spares.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_blocks_of_a_flush_are_kept_if_runs_were_read_often_for_its_size() {
        let cache = BlockCache::new(1 << 20);
        let is_kept = |reads: u64, keys| {
            (0..reads).for_each(|_| drop(cache.get((0, 0))));
            cache.begin_flush(keys)
        };
        assert_eq!([is_kept(0, 0), is_kept(1, 0)], [false, true]);
        assert_eq!(
            [is_kept(99, 800), is_kept(99, 800), is_kept(100, 800)],
            [false, false, true]
        );
        assert!(is_kept(READS_COUNTED + 1, u64::MAX));
    }

    #[test]
    fn blocks_that_are_evicted_or_removed_leave_their_memory_to_later_ones() {
        let cache = BlockCache::new(1 << 20);
        let is_new = |place: Place| {
            let buffer = cache.buffer(BLOCK_BYTES);
            let is_new = buffer[0] == 0;
            cache.insert(place, Block::built(buffer, &[1; BLOCK_BYTES], 1));
            is_new
        };
        let made = (0..2_000).filter(|block| is_new((1, *block))).count();
        assert!(made <= (1 << 20) / BLOCK_BYTES + 1, "{made}");
        (0..2_000).for_each(|block| cache.remove((1, block)));
        assert!(!(0..100).any(|block| is_new((2, block))));
    }
}
