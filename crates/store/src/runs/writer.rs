//! Writes one file of a run.

use std::ops::Range;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::block::{BLOCK_BYTES, Block, BlockBuilder};
use super::cache::BlockCache;
use super::compression;
use super::directory::{Directory, SectionEntry};
use super::file::{FileEntry, FileIndex, RunFile, file_name};
use super::filter::{Filter, hash_of};
use super::name::{FRONT, TIMESTAMP_BYTES, bytes_of, compare_keys, cut, row_name, timestamp_of};
use super::row::Row;
use super::section::{Index, Section};
use crate::StoreError;
use crate::disk::{Disk, File};
use crate::touch::touch;
use plimsoll_core::codec;
use plimsoll_core::key::{Key, TRANSIENT_PREFIX};
use plimsoll_core::time::Timestamp;

/// How many bytes are written and made durable at once. If hundreds of MiB were synced at the end,
/// the log, which is on the same medium, would wait for them.
const WRITE_BYTES: usize = 2 << 20;

/// A section of a paged file ends with the key that gives it so many blocks, or so many bytes of
/// their names. With usual keys its index then takes about as long to read as a block.
const SECTION_BLOCKS: usize = 64;
const SECTION_NAME_BYTES: usize = 32 << 10;

/// A file is full with so large an index, which is in memory until it ends.
const INDEX_BYTES_MAX: usize = 1 << 20;

/// The sections of a paged file that have ended.
#[derive(Debug, Default)]
struct Paging {
    /// A section has at most so many keys.
    keys_max: u64,
    directory: Directory,
    /// Their indexes, for the end of the file.
    indexes: Vec<u8>,
    /// Their filters, for the cache.
    filters: Vec<Filter>,
}

/// A file that is being written. It counts only after it is [finished](FileWriter::finish) and
/// named in the manifest.
#[derive(Debug)]
pub(crate) struct FileWriter {
    file: Arc<dyn File>,
    path: String,
    entry: FileEntry,
    paging: Option<Paging>,
    /// How many blocks and bytes lie before the present section, and how many keys it has.
    first_block: usize,
    section_start: u64,
    keys: u64,
    filter: Filter,
    /// The hashes of the keys in the block. They go into the filter together.
    hashes: Vec<u64>,
    index: Index,
    block: BlockBuilder,
    /// Blocks that are not written yet.
    buffer: Vec<u8>,
    /// The last key of the last block that has ended.
    ended_key: Vec<u8>,
    /// The timestamp of the last row.
    last_at: Timestamp,
    /// The cache that keeps its blocks for reads that come soon.
    cache: Option<Arc<BlockCache>>,
    compresses: bool,
    /// Memory for compressing a block.
    scratch: Vec<u8>,
    /// See [`Section::chains`], and the first block that begins with the last key or a later one.
    chains: Vec<Range<usize>>,
    chain_start: usize,
    /// The bytes of all rows, of the live ones, and of the last one if it is live.
    row_bytes: u64,
    live_bytes: u64,
    last_bytes: u64,
}

impl FileWriter {
    /// A plain file is full with so many keys, whose filter takes 1 MiB.
    pub(crate) const KEYS_MAX: u64 = 800_000;

    /// Begins the file of this number beside the file `owner`. Its filter has room for `keys_max`
    /// keys. With many more, it rules out no key.
    pub(crate) fn create(disk: &dyn Disk, owner: &str, number: u64, keys_max: u64) -> Result<Self, StoreError> {
        let name = file_name(owner, number);
        let path = format!("{}/{name}", disk.path());
        let file = disk.open(&name);
        Ok(Self {
            file: file.map_err(|error| StoreError::of_file(&path, "create the file", error))?,
            path,
            entry: FileEntry::new(number),
            paging: None,
            first_block: 0,
            section_start: 0,
            keys: 0,
            filter: Filter::for_keys(keys_max),
            hashes: Vec::new(),
            index: Index::default(),
            block: BlockBuilder::default(),
            buffer: Vec::new(),
            ended_key: Vec::new(),
            last_at: FRONT,
            cache: None,
            compresses: false,
            scratch: Vec::new(),
            chains: Vec::new(),
            chain_start: 0,
            row_bytes: 0,
            live_bytes: 0,
            last_bytes: 0,
        })
    }

    /// Keeps the blocks of the file in memory as if they had been read. The merged blocks were in
    /// use, and would otherwise have to be read again.
    pub(crate) fn keep_in(mut self, cache: &Arc<BlockCache>) -> Self {
        self.cache = Some(Arc::clone(cache));
        self
    }

    /// Compresses the blocks that have rows of tables. Those repeat their descriptions and links,
    /// while raw values may be anything.
    pub(crate) fn compressing(mut self) -> Self {
        self.compresses = true;
        self
    }

    /// Makes it a paged file, with at most so many keys in a section.
    pub(crate) fn paged(self, keys_max: u64) -> Self {
        Self {
            paging: Some(Paging {
                keys_max,
                ..Paging::default()
            }),
            filter: Filter::for_keys(keys_max),
            ..self
        }
    }

    /// Whether it has so many bytes, or as large an index as a file should have.
    #[inline]
    pub(crate) fn is_full(&self, bytes_max: u64) -> bool {
        let ended = self.paging.as_ref().map_or(0, |paging| paging.indexes.len());
        self.offset() + self.block.bytes() as u64 >= bytes_max
            || ended + self.index.names.len() >= INDEX_BYTES_MAX
            || self.keys >= Self::KEYS_MAX
    }

    /// Where the next block begins.
    fn offset(&self) -> u64 {
        self.entry.data_bytes + self.buffer.len() as u64
    }

    /// Adds a row of another run.
    pub(crate) fn add_row(&mut self, row: Row<'_>) -> Result<(), StoreError> {
        self.add_named(row.name, row.value())
    }

    pub(crate) fn add_named(&mut self, name: &[u8], value: Option<&[u8]>) -> Result<(), StoreError> {
        let (key, at) = cut(name);
        self.add(key, timestamp_of(at), value)
    }

    /// Adds a row with this value; none is a deletion. Panics unless the row's name is above that
    /// of the last row.
    #[inline(always)]
    pub(crate) fn add(&mut self, key: &[u8], at: Timestamp, value: Option<&[u8]>) -> Result<(), StoreError> {
        let is_first = self.entry.rows == 0;
        let covers = !is_first && {
            let by_key = compare_keys(self.block.last_key().unwrap_or(&self.ended_key), key);
            assert!(
                by_key.is_lt() || by_key.is_eq() && self.last_at < at,
                "a run is written in order"
            );
            by_key.is_eq()
        };
        if !covers {
            self.end_chain()?;
            if self.paging.as_ref().is_some_and(|paging| self.is_section_full(paging)) {
                self.end_section()?;
            }
            self.keys += 1;
            self.hashes.push(hash_of(key));
        } else if let Some(cache) = &self.cache
            && self.block.is_empty()
            && self.chain_start < self.index.lengths.len()
        {
            // The last block has only covered versions, which hardly any read asks for.
            cache.remove((self.entry.number, self.first_block + self.index.lengths.len() - 1));
        }
        let hlc = at.hlc;
        if covers || value.is_none() {
            self.entry.garbage += 1;
            self.entry.garbage_until = self.entry.garbage_until.max(hlc);
        }
        let bytes = (key.len() + TIMESTAMP_BYTES + value.map_or(0, <[u8]>::len)) as u64;
        let live = if value.is_some() && !key.starts_with(TRANSIENT_PREFIX) {
            bytes
        } else {
            0
        };
        self.live_bytes = self.live_bytes + live - if covers { self.last_bytes } else { 0 };
        (self.row_bytes, self.last_bytes) = (self.row_bytes + bytes, live);
        self.entry.rows += 1;
        if self.block.is_empty() {
            self.begin_block(key, at);
        } else if let Some(newest) = self.index.newest.last_mut() {
            *newest = hlc.max(*newest);
        }
        self.block.add(key, at, value);
        self.last_at = at;
        if self.block.bytes() >= BLOCK_BYTES {
            self.end_block()?;
        }
        Ok(())
    }

    #[inline(never)]
    fn begin_block(&mut self, key: &[u8], at: Timestamp) {
        self.index.names.extend_from_slice(key);
        self.index.names.extend_from_slice(&bytes_of(at));
        self.index.name_ends.push(self.index.names.len() as u64);
        self.index.newest.push(at.hlc);
    }

    #[inline]
    fn is_section_full(&self, paging: &Paging) -> bool {
        self.index.lengths.len() >= SECTION_BLOCKS
            || self.index.names.len() >= SECTION_NAME_BYTES
            || self.keys >= paging.keys_max
    }

    /// Ends the last block of a section, and adds its index to the buffer. Returns the index, and
    /// where it begins there.
    fn write_index(&mut self) -> Result<(Index, usize), StoreError> {
        if !self.block.is_empty() {
            self.end_block()?;
        }
        self.filter.shrink_to(self.keys);
        let index = Index {
            filter: self.filter.bytes().to_vec(),
            last: row_name(&self.ended_key, self.last_at),
            ..std::mem::take(&mut self.index)
        };
        let start = self.buffer.len();
        codec::encode_plain(&index, &mut self.buffer);
        Ok((index, start))
    }

    #[cold]
    fn end_section(&mut self) -> Result<(), StoreError> {
        let (index, start) = self.write_index()?;
        let Paging {
            keys_max,
            directory,
            indexes,
            filters,
        } = self.paging.as_mut().expect("only paged files have several");
        let (first, stored) = (index.key(0), &self.buffer[start..]);
        if directory.sections.is_empty() {
            directory.first = Key::new(first);
        } else {
            let pairs = first.iter().zip(directory.last.as_bytes());
            let common = pairs.take_while(|(one, other)| one == other).count();
            directory.separators.extend(&first[..=common]);
        }
        self.first_block += index.lengths.len();
        directory.last = Key::new(cut(&index.last).0);
        directory.table_sizes.join(&index.table_sizes());
        directory.sections.push(SectionEntry {
            separator_end: directory.separators.len() as u32,
            blocks_end: self.first_block as u32,
            data: self.section_start..self.entry.data_bytes + start as u64,
            index: indexes.len() as u32..(indexes.len() + stored.len()) as u32,
            index_sum: xxh3_64(stored),
            newest: index.newest.iter().copied().max().unwrap_or_default(),
        });
        indexes.extend(stored);
        filters.push(std::mem::replace(&mut self.filter, Filter::for_keys(*keys_max)));
        (self.section_start, self.keys, self.chain_start) = (self.offset(), 0, 0);
        Ok(())
    }

    /// Gives the versions of the last key their blocks to themselves, if they fill more than one.
    #[inline(always)]
    fn end_chain(&mut self) -> Result<(), StoreError> {
        let blocks = self.index.name_ends.len();
        let chain = std::mem::replace(&mut self.chain_start, blocks)..blocks;
        if chain.len() > 1 {
            self.chains.push(chain);
            if !self.block.is_empty() {
                self.end_block()?;
            }
        }
        Ok(())
    }

    fn end_block(&mut self) -> Result<(), StoreError> {
        let last_key = self.block.last_key().expect("only a block with rows ends");
        last_key.clone_into(&mut self.ended_key);
        self.entry.newest = self.entry.newest.max(self.index.newest.last().copied());
        touch(self.hashes.iter().map(|hash| self.filter.touch(*hash)));
        for hash in &self.hashes {
            self.filter.insert(*hash);
        }
        self.hashes.clear();
        let start = self.buffer.len();
        let rows = self.block.finish(&mut self.buffer);
        let block = &self.buffer[start..];
        if let Some(cache) = &self.cache
            && !self.ended_key.starts_with(TRANSIENT_PREFIX)
        {
            let place = (self.entry.number, self.first_block + self.index.lengths.len());
            cache.insert(place, Block::built(cache.buffer(block.len()), block, rows));
        }
        // The contributions of a bulk write copy its rows, and would outweigh them. Small ones are
        // deleted too soon to be worth the effort.
        let last = &self.ended_key;
        let copies_rows = last.starts_with(TRANSIENT_PREFIX) && block.len() >= 2 * BLOCK_BYTES;
        if self.compresses && (copies_rows || codec::table_in(last).is_some()) {
            compression::compress(&mut self.buffer, start, &mut self.scratch);
        }
        let block = &self.buffer[start..];
        self.index.lengths.push(block.len() as u32);
        self.index.sums.push(xxh3_64(block));
        match self.buffer.len() >= WRITE_BYTES {
            true => self.write_buffer(),
            false => Ok(()),
        }
    }

    /// Makes the buffer durable, piece by piece.
    fn write_buffer(&mut self) -> Result<(), StoreError> {
        for piece in self.buffer.chunks(WRITE_BYTES) {
            let written = self.file.write(self.entry.data_bytes, piece);
            written.map_err(|error| StoreError::of_file(&self.path, "write the file", error))?;
            let synced = self.file.sync();
            synced.map_err(|error| StoreError::of_file(&self.path, "sync the file", error))?;
            self.entry.data_bytes += piece.len() as u64;
        }
        self.buffer.clear();
        Ok(())
    }

    /// Ends the file. It is then durable, except for its name. Returns `None` if it has no rows.
    pub(crate) fn finish(mut self, cache: &Arc<BlockCache>) -> Result<Option<RunFile>, StoreError> {
        if self.entry.rows == 0 {
            return Ok(None);
        }
        self.end_chain()?;
        // One small section is not worth a directory.
        if self.paging.is_some() && (self.first_block > 0 || self.index.lengths.len() > SECTION_BLOCKS) {
            self.end_section()?;
        }
        let mut new_filters = Vec::new();
        let (index, start) = match self.paging.take().filter(|_| self.first_block > 0) {
            Some(Paging {
                mut directory,
                indexes,
                filters,
                ..
            }) => {
                new_filters = filters;
                self.entry.index_bytes = indexes.len() as u64;
                self.buffer.extend(indexes);
                let start = self.buffer.len();
                codec::encode_plain(&directory, &mut self.buffer);
                directory.sections.shrink_to_fit();
                directory.separators.shrink_to_fit();
                (FileIndex::Paged(directory, (self.buffer.len() - start) as u64), start)
            }
            None => {
                let (index, start) = self.write_index()?;
                let mut section = Section::new(index, 0, 0).expect("its filter was made here");
                section.chains = std::mem::take(&mut self.chains);
                (FileIndex::Plain(Arc::new(section)), start)
            }
        };
        self.entry.index_bytes += (self.buffer.len() - start) as u64;
        self.entry.index_sum = xxh3_64(&self.buffer[start..]);
        self.write_buffer()?;
        self.entry.data_bytes -= self.entry.index_bytes;
        // Every write of a row asks them, so they would otherwise be read back at once.
        for (section, filter) in new_filters.into_iter().enumerate() {
            cache.insert_filter((self.entry.number, section), filter);
        }
        let mut file = RunFile::new(self.entry, self.path, self.file, index, Arc::clone(cache));
        file.live_bytes =
            (u128::from(self.entry.data_bytes) * u128::from(self.live_bytes) / u128::from(self.row_bytes)) as u64;
        Ok(Some(file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::disk::SimulatedDisk;
    use plimsoll_core::time::Hlc;

    #[test]
    fn the_cache_gets_the_newest_versions_of_hot_keys_and_not_their_history() {
        for bytes in [BLOCK_BYTES / 10, BLOCK_BYTES * 2] {
            let cache = Arc::new(BlockCache::new(64 << 20));
            let mut writer = FileWriter::create(&SimulatedDisk::new(1), "versions", 1, 3)
                .unwrap()
                .keep_in(&cache);
            for key in [b"a", b"b", b"c"] {
                for at in (1..100).map(Hlc::from_bits).map(Timestamp::last_at) {
                    writer.add(key, at, Some(&vec![7; bytes])).unwrap();
                }
            }
            let run = writer.finish(&cache).unwrap().unwrap();
            let cached = Vec::from_iter((0..300).filter(|block| cache.peek((1, *block)).is_some()));
            assert_eq!(cached, [0, 1, 2].map(|key| run.section(0).unwrap().chains[key].end - 1));
        }
    }

    #[test]
    fn transient_rows_are_neither_cached_nor_counted_as_live() {
        let cache = Arc::new(BlockCache::new(64 << 20));
        let mut writer = FileWriter::create(&SimulatedDisk::new(1), "versions", 1, 101)
            .unwrap()
            .keep_in(&cache);
        let transient = (0..100).map(|row| [TRANSIENT_PREFIX, &[row]].concat());
        for key in std::iter::once(b"a".to_vec()).chain(transient) {
            writer
                .add(&key, Timestamp::last_at(Hlc::ZERO), Some(&[7; BLOCK_BYTES]))
                .unwrap();
        }
        let run = writer.finish(&cache).unwrap().unwrap();
        assert_eq!(run.live_bytes / BLOCK_BYTES as u64, 1);
        (0..=100).for_each(|block| drop(run.block(&run.section(0).unwrap(), block, None).unwrap()));
        assert_eq!(
            Vec::from_iter((0..=100).filter(|block| cache.peek((1, *block)).is_some())),
            [0, 1, 100]
        );
    }
}
