//! A run that can be read.

mod flaws;

pub(in crate::store) use flaws::Hole;

use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use xxhash_rust::xxh3::xxh3_64;

use super::block::Block;
use super::cache::BlockCache;
use super::filter::{Filter, hash_of};
use super::name::{TIMESTAMP_BYTES, compare, compare_keys, count_while, cut, is_upto};
use super::row::Row;
use super::tree::BlockTree;
use crate::codec;
use crate::encoding::{Decode, Encode};
use crate::key::{Key, KeyRange, TRANSIENT_PREFIX};
use crate::store::StoreError;
use crate::store::disk::{Disk, File};
use crate::store::hurry;
use crate::store::sizes::TableSizes;
use crate::table::name_in;
use crate::time::{Hlc, Timestamp};

/// How many bytes of a removed run are given back at once. Some media answer no other write while
/// they free space: a few hundred MiB took them a quarter of a second.
const FREED_AT_ONCE: u64 = 16 << 20;

/// What the owner of a run notes about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(in crate::store) struct RunEntry {
    /// The number of the run. No other run of the same owner has it.
    pub(in crate::store) number: u64,
    /// Bytes of the blocks.
    pub(in crate::store) data_bytes: u64,
    /// Bytes of the index behind them, and their checksum.
    pub(in crate::store) index_bytes: u64,
    pub(in crate::store) index_sum: u64,
    pub(in crate::store) rows: u64,
    /// The number of deletions, and of rows that a newer row of the same key covers. No snapshot
    /// from `garbage_until` on needs them.
    pub(in crate::store) garbage: u64,
    pub(in crate::store) garbage_until: Hlc,
    /// No row is newer. Runs of format 2 do not say it.
    pub(in crate::store) newest: Option<Hlc>,
}

impl RunEntry {
    pub(in crate::store) fn new(number: u64) -> Self {
        Self {
            number,
            data_bytes: 0,
            index_bytes: 0,
            index_sum: 0,
            rows: 0,
            garbage: 0,
            garbage_until: Hlc::ZERO,
            newest: None,
        }
    }
}

/// The part of a run behind its blocks.
#[derive(Debug, Default, Encode, Decode)]
pub(super) struct Index {
    /// The names of the first rows of all blocks, one behind the other, and where each of them
    /// ends.
    pub(super) names: Vec<u8>,
    pub(super) name_ends: Vec<u64>,
    /// Bytes of each block.
    pub(super) lengths: Vec<u32>,
    /// The checksum of each block.
    pub(super) sums: Vec<u64>,
    /// The name of the last row.
    pub(super) last: Vec<u8>,
    /// The bytes of the filter.
    pub(super) filter: Vec<u8>,
    /// The time of the newest row of each block. Runs of format 2 do not have this list.
    pub(super) newest: Vec<Hlc>,
}

impl Index {
    pub(super) fn name(&self, block: usize) -> &[u8] {
        let start = block.checked_sub(1).map_or(0, |before| self.name_ends[before]);
        &self.names[start as usize..self.name_ends[block] as usize]
    }

    /// The first key of a block.
    pub(super) fn key(&self, block: usize) -> &[u8] {
        cut(self.name(block)).0
    }

    /// How many blocks from the first one on have first names that satisfy `is_before`. No block
    /// behind them may satisfy it.
    pub(super) fn count_while(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        count_while(self.lengths.len(), |block| is_before(self.name(block)))
    }

    fn table_sizes(&self) -> TableSizes {
        let (mut sizes, mut begin) = (TableSizes::default(), 0);
        while begin < self.lengths.len() {
            let table = name_in(self.key(begin));
            let end = match table {
                // The rows of a table lie side by side: the blocks between need no look.
                Some(name) => {
                    let behind = [name.as_bytes(), &[1]].concat();
                    self.count_while(|first| cut(first).0 < &behind[..])
                }
                None => begin + 1,
            };
            let lengths = self.lengths[begin..end].iter();
            sizes.add(table, lengths.map(|length| u64::from(*length)).sum());
            begin = end;
        }
        sizes
    }

    /// Whether its parts match each other, and match blocks of `data_bytes` bytes.
    pub(super) fn is_whole(&self, data_bytes: u64) -> bool {
        let blocks = self.name_ends.len();
        let ends = [0].iter().chain(&self.name_ends);
        let are_names = ends.zip(&self.name_ends).all(|(start, end)| {
            end.checked_sub(*start)
                .is_some_and(|length| length as usize >= TIMESTAMP_BYTES)
        });
        are_names
            && blocks > 0
            && self.name_ends.last().map(|end| *end as usize) == Some(self.names.len())
            && (self.lengths.len(), self.sums.len()) == (blocks, blocks)
            && (self.newest.len() == blocks || self.newest.is_empty())
            && self.lengths.iter().map(|length| u64::from(*length)).sum::<u64>() == data_bytes
            && self.last.len() >= TIMESTAMP_BYTES
            && (1..blocks).all(|block| compare(self.name(block - 1), self.name(block)).is_lt())
            && compare(self.name(blocks - 1), &self.last).is_le()
    }
}

/// The name of the file of a run.
pub(super) fn file_name(owner: &str, number: u64) -> String {
    format!("{owner}-{number:016x}.run")
}

/// A run: ordered rows that never change.
pub(in crate::store) struct Run {
    entry: RunEntry,
    path: String,
    file: Arc<dyn File>,
    index: Index,
    /// Where each block begins.
    starts: Vec<u64>,
    filter: Filter,
    tree: BlockTree,
    table_sizes: TableSizes,
    cache: Arc<BlockCache>,
    is_obsolete: AtomicBool,
    flaws: flaws::Flaws,
    /// Blocks that hold the versions of one key and nothing else, ascending. Only the process that
    /// wrote the run knows them, which is enough because versions are soon merged away.
    pub(super) chains: Vec<Range<usize>>,
    /// About how many of its bytes are neither covered nor transient. The process that wrote the
    /// run has counted them, and another goes by the number of rows.
    pub(in crate::store) live_bytes: u64,
}

impl Run {
    pub(super) fn new(
        entry: RunEntry,
        path: String,
        file: Arc<dyn File>,
        mut index: Index,
        cache: Arc<BlockCache>,
    ) -> Self {
        let filter = Filter::of_bytes(std::mem::take(&mut index.filter)).expect("it was looked at, or made here");
        let starts = index.lengths.iter().scan(0, |next, length| {
            let start = *next;
            *next += u64::from(*length);
            Some(start)
        });
        Self {
            live_bytes: entry.data_bytes / entry.rows.max(1) * entry.rows.saturating_sub(entry.garbage),
            starts: starts.collect(),
            tree: BlockTree::new(index.lengths.len(), |block| index.key(block), cut(&index.last).0),
            table_sizes: index.table_sizes(),
            entry,
            path,
            file,
            filter,
            index,
            cache,
            is_obsolete: AtomicBool::new(false),
            flaws: flaws::Flaws::default(),
            chains: Vec::new(),
        }
    }

    /// Opens the run beside the file `owner` that has this entry. It fails if the medium fails, or
    /// if the file is not what was noted.
    pub(in crate::store) fn open(
        disk: &dyn Disk,
        owner: &str,
        entry: RunEntry,
        cache: &Arc<BlockCache>,
    ) -> Result<Self, StoreError> {
        let name = file_name(owner, entry.number);
        let path = format!("{}/{name}", disk.path());
        let failed = |action| {
            let path = path.clone();
            move |error| StoreError::of_file(path, action, error)
        };
        let damaged = |reason: &str| StoreError::Damaged {
            file: path.clone(),
            place: "the index".to_owned(),
            reason: reason.to_owned(),
        };
        let file = disk.open(&name).map_err(failed("open the file"))?;
        let bytes = file.len().map_err(failed("read the file size"))?;
        if bytes != entry.data_bytes + entry.index_bytes {
            let expected = entry.data_bytes + entry.index_bytes;
            return Err(damaged(&format!("the file has {bytes} bytes, expected {expected}")));
        }
        let mut index = vec![0; entry.index_bytes as usize];
        file.read(entry.data_bytes, &mut index)
            .map_err(failed("read the index"))?;
        if xxh3_64(&index) != entry.index_sum {
            return Err(damaged("it does not match the recorded checksum"));
        }
        if entry.newest.is_none() {
            // Format 2 ends before the last list, which is then empty.
            codec::encode_plain(&Vec::<Hlc>::new(), &mut index);
        }
        let index: Index = codec::decode_verified(&index).map_err(|error| damaged(&error.to_string()))?;
        if !index.is_whole(entry.data_bytes) || Filter::of_bytes(index.filter.clone()).is_none() {
            return Err(damaged("its parts are inconsistent"));
        }
        Ok(Self::new(entry, path, file, index, Arc::clone(cache)))
    }

    /// Removes the runs beside the file `owner` from `disk`, except those that `is_kept` names.
    pub(in crate::store) fn remove_others(
        disk: &dyn Disk,
        owner: &str,
        is_kept: impl Fn(u64) -> bool,
    ) -> Result<(), StoreError> {
        let failed = |name: &str, action| {
            let path = format!("{}/{name}", disk.path());
            move |error| StoreError::of_file(path, action, error)
        };
        for name in disk.names().map_err(failed(owner, "list its directory"))? {
            let number = name.strip_prefix(owner).and_then(|rest| rest.strip_prefix('-'));
            let number = number.and_then(|rest| rest.strip_suffix(".run"));
            let number = number.and_then(|digits| u64::from_str_radix(digits, 16).ok());
            if number.is_some_and(|number| !is_kept(number)) {
                disk.remove(&name).map_err(failed(&name, "remove the file"))?;
            }
        }
        Ok(())
    }

    /// Notes that the run will seldom be read, see [`File::set_aside`].
    pub(in crate::store) fn set_aside(&self) {
        self.file.set_aside();
    }

    /// Notes that no manifest names the run any more.
    pub(in crate::store) fn set_obsolete(&self) {
        self.is_obsolete.store(true, Ordering::Relaxed);
    }

    /// Drops the run. If it is obsolete, this first gives most of its space back, piece by piece.
    /// That takes long, so it is for a thread for which nothing waits. Closing the file does the
    /// rest.
    pub(in crate::store) fn retire(self) {
        if !self.is_obsolete.load(Ordering::Relaxed) {
            return;
        }
        let mut bytes = self.entry.data_bytes + self.entry.index_bytes;
        let mut is_sound = true;
        while is_sound && bytes > FREED_AT_ONCE {
            bytes -= FREED_AT_ONCE;
            is_sound = self.file.set_len(bytes).and_then(|()| self.file.sync()).is_ok();
        }
    }

    pub(in crate::store) fn entry(&self) -> &RunEntry {
        &self.entry
    }

    /// The key of the first row, and that of the last.
    pub(in crate::store) fn keys(&self) -> (&[u8], &[u8]) {
        (self.index.key(0), cut(&self.index.last).0)
    }

    /// About how many bytes each table has in it.
    pub(in crate::store) fn table_sizes(&self) -> &TableSizes {
        &self.table_sizes
    }

    /// Whether it may have rows of `key`, which has [this hash](hash_of).
    #[inline]
    pub(super) fn may_have(&self, key: &[u8], hash: u64) -> bool {
        self.filter.may_have(hash) && {
            let (first, last) = self.keys();
            compare_keys(first, key).is_le() && compare_keys(key, last).is_le()
        }
    }

    /// Finds the newest row of `key` at or below `at`, and returns what `read` makes of it. `runs`
    /// must be ordered with the newest first.
    pub(in crate::store) fn find<T>(
        runs: &[Arc<Self>],
        (key, at): (&[u8], Timestamp),
        read: impl FnOnce(Row<'_>) -> T,
    ) -> Result<Option<T>, StoreError> {
        let hash = hash_of(key);
        for run in runs.iter().filter(|run| run.may_have(key, hash)) {
            let mut descent = run.tree.root();
            let is_begun = |block| is_upto(run.index.name(block), key, at);
            while run.tree.descend(&mut descent, key, is_begun) {}
            let block = run.block(descent.place)?;
            let place = block.count_while(|name| is_upto(name, key, at)).checked_sub(1);
            if let Some(row) = place.map(|place| block.row(place)).filter(|row| row.key() == key) {
                return Ok(Some(read(row)));
            }
        }
        Ok(None)
    }

    pub(in crate::store) fn filter(&self) -> &Filter {
        &self.filter
    }

    pub(super) fn tree(&self) -> &BlockTree {
        &self.tree
    }

    pub(super) fn blocks(&self) -> usize {
        self.starts.len()
    }

    /// The block with the byte at `offset`, and the place of that byte in it.
    pub(super) fn block_at(&self, offset: u64) -> (usize, u64) {
        let block = self.starts.partition_point(|start| *start <= offset) - 1;
        (block, offset - self.starts[block])
    }

    /// About how many bytes the rows of these keys take. It reads nothing.
    pub(in crate::store) fn bytes_within(&self, range: &KeyRange) -> u64 {
        let start_of = |key: &Key| {
            self.starts
                .get(self.index.count_while(|name| cut(name).0 < key.as_bytes()))
        };
        let offset_of = |key: Option<&Key>| key.and_then(start_of).copied().unwrap_or(self.entry.data_bytes);
        offset_of(range.end()).saturating_sub(offset_of(Some(range.start())))
    }

    pub(super) fn index(&self) -> &Index {
        &self.index
    }

    /// Returns a block, and keeps it in the cache from then on as long as there is space.
    pub(super) fn block(&self, number: usize) -> Result<Block, StoreError> {
        hurry::spend(1)?;
        let place = (self.entry.number, number);
        if let Some(block) = self.cache.get(place) {
            return Ok(block);
        }
        hurry::spend(usize::MAX)?;
        let mut bytes = self.cache.buffer(self.index.lengths[number] as usize);
        self.read_from(number, Arc::make_mut(&mut bytes))?;
        let block = self.verified(number, bytes)?;
        // Scans of neighbouring keys may enter the first and the last block of transient rows.
        let is_transient = |block| block < self.blocks() && self.index.key(block).starts_with(TRANSIENT_PREFIX);
        if !(number > 0 && is_transient(number - 1) && is_transient(number + 1)) {
            self.cache.insert(place, block.clone());
        }
        Ok(block)
    }

    /// Returns a block if it is in the cache. Otherwise it tells the medium of the coming read.
    pub(super) fn cached_or_announced(&self, number: usize) -> Option<Block> {
        let block = self.cache.peek((self.entry.number, number));
        if block.is_none() {
            self.file
                .announce(self.starts[number], self.index.lengths[number].into());
        }
        block
    }

    /// The first of these blocks that have at most about `bytes_max` bytes together, but at least
    /// one.
    pub(super) fn blocks_within(&self, blocks: &Range<usize>, bytes_max: u64) -> Range<usize> {
        let end_max = self.starts[blocks.start] + bytes_max;
        let count = self.starts[blocks.clone()].partition_point(|start| *start < end_max);
        // A compressed block takes more memory than disk space.
        blocks.start..blocks.start + count.min(bytes_max as usize / super::block::BLOCK_BYTES).max(1)
    }

    /// Reads these blocks at once.
    pub(super) fn read(&self, blocks: Range<usize>) -> Result<Vec<Block>, StoreError> {
        let lengths = &self.index.lengths[blocks.clone()];
        let mut bytes = vec![0; lengths.iter().map(|length| *length as usize).sum()];
        self.read_from(blocks.start, &mut bytes)?;
        let mut rest = &bytes[..];
        let parts = blocks.zip(lengths).map(|(number, length)| {
            let block = rest.split_off(..*length as usize).expect("as many bytes were read");
            self.verified(number, block.into())
        });
        // Every block is checked, so that all damage among them is known afterwards.
        Vec::from_iter(parts).into_iter().collect()
    }

    fn read_from(&self, block: usize, bytes: &mut [u8]) -> Result<(), StoreError> {
        let read = self.file.read(self.starts[block], bytes);
        /// What a medium answers for a bad sector.
        const EIO: i32 = 5;
        let is_lost =
            |error: &io::Error| error.kind() == io::ErrorKind::UnexpectedEof || error.raw_os_error() == Some(EIO);
        match read {
            // The checksums then show which blocks are missing.
            Err(error) if is_lost(&error) && self.cache.alarm.get().is_some() => Ok(()),
            read => read.map_err(|error| StoreError::of_file(&self.path, "read the file", error)),
        }
    }

    /// The block of this number, if these are its bytes.
    fn verified(&self, number: usize, bytes: Arc<[u8]>) -> Result<Block, StoreError> {
        let damaged = |reason: &str| StoreError::Damaged {
            file: self.path.clone(),
            place: format!("the block at byte {}", self.starts[number]),
            reason: reason.to_owned(),
        };
        if xxh3_64(&bytes) != self.index.sums[number] {
            return self.patched(number, damaged("checksum mismatch"));
        }
        super::compression::content_of(bytes, |length| self.cache.buffer(length))
            .and_then(Block::new)
            .ok_or_else(|| damaged("its rows cannot be decoded"))
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        for block in 0..self.blocks() {
            self.cache.remove((self.entry.number, block));
        }
    }
}

impl fmt::Debug for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Run")
            .field("path", &self.path)
            .field("entry", &self.entry)
            .finish_non_exhaustive()
    }
}
