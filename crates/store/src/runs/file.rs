//! One file of a sorted run.
//!
//! A *plain* file has one [section](Section), which stays in memory. A *paged* file has many, which
//! go through the cache like blocks. No peer could supply a lost index, so it stores each twice.

mod flaws;

pub(crate) use flaws::Hole;

use std::borrow::Cow;
use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use xxhash_rust::xxh3::xxh3_64;

use super::block::Block;
use super::cache::{BlockCache, IndexBytes};
use super::directory::Directory;
use super::filter::Filter;
use super::finger::Finger;
use super::name::{cut, is_upto};
use super::section::Section;
use crate::StoreError;
use crate::disk::{Disk, EIO, File};
use crate::hurry;
use crate::sizes::TableSizes;
use plimsoll_core::codec;
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::key::{Direction, Key, TRANSIENT_PREFIX};
use plimsoll_core::time::{Hlc, Timestamp};

/// What the owner of a file notes about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct FileEntry {
    /// The number of the file. No other file of the same owner has it.
    pub(crate) number: u64,
    /// Bytes of the sections.
    pub(crate) data_bytes: u64,
    /// Bytes of the index behind them, and its checksum or that of its directory.
    pub(crate) index_bytes: u64,
    pub(crate) index_sum: u64,
    pub(crate) rows: u64,
    /// The number of deletions, and of rows that a newer row of the same key covers. No snapshot
    /// from `garbage_until` on needs them.
    pub(crate) garbage: u64,
    pub(crate) garbage_until: Hlc,
    /// No row is newer. Runs of format 2 do not say it.
    pub(crate) newest: Option<Hlc>,
}

impl FileEntry {
    pub(crate) fn new(number: u64) -> Self {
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

/// The name of a file.
pub(super) fn file_name(owner: &str, number: u64) -> String {
    format!("{owner}-{number:016x}.run")
}

/// What stays in memory of the index of a file.
pub(super) enum FileIndex {
    Plain(Arc<Section>),
    /// With the stored length of the directory.
    Paged(Directory, u64),
}

/// Ordered rows that never change.
pub(crate) struct RunFile {
    entry: FileEntry,
    path: String,
    file: Arc<dyn File>,
    pub(super) index: FileIndex,
    pub(super) first: Key,
    pub(super) last: Key,
    pub(super) table_sizes: TableSizes,
    pub(super) cache: Arc<BlockCache>,
    is_obsolete: AtomicBool,
    flaws: flaws::Flaws,
    /// About how many of its bytes are neither covered nor transient. The process that wrote the
    /// file has counted them, and another goes by the number of rows.
    pub(super) live_bytes: u64,
}

impl RunFile {
    pub(super) fn new(
        entry: FileEntry,
        path: String,
        file: Arc<dyn File>,
        mut index: FileIndex,
        cache: Arc<BlockCache>,
    ) -> Self {
        let (first, last, table_sizes) = match &mut index {
            FileIndex::Plain(one) => (Key::new(one.keys().0), Key::new(one.keys().1), one.index.table_sizes()),
            FileIndex::Paged(all, _) => (
                all.first.clone(),
                all.last.clone(),
                std::mem::take(&mut all.table_sizes),
            ),
        };
        Self {
            live_bytes: entry.data_bytes / entry.rows.max(1) * entry.rows.saturating_sub(entry.garbage),
            entry,
            path,
            file,
            index,
            first,
            last,
            table_sizes,
            cache,
            is_obsolete: AtomicBool::new(false),
            flaws: flaws::Flaws::default(),
        }
    }

    /// Opens the file with this entry beside the file `owner`. It fails if the medium fails, or if
    /// the file is not what was noted.
    pub(super) fn open(
        disk: &dyn Disk,
        owner: &str,
        (entry, directory_bytes): (FileEntry, Option<u64>),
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
        let length = directory_bytes.unwrap_or(entry.index_bytes).min(bytes);
        let mut stored = vec![0; length as usize];
        file.read(bytes - length, &mut stored)
            .map_err(failed("read the index"))?;
        if xxh3_64(&stored) != entry.index_sum {
            return Err(damaged("it does not match the recorded checksum"));
        }
        if entry.newest.is_none() {
            // Format 2 ends before the last list, which is then empty.
            codec::encode_plain(&Vec::<Hlc>::new(), &mut stored);
        }
        let index = if directory_bytes.is_some() {
            let directory = codec::decode_verified::<Directory>(&stored).ok();
            let directory = directory.filter(|directory| directory.is_whole(entry.data_bytes));
            FileIndex::Paged(directory.ok_or_else(|| damaged("its parts are inconsistent"))?, length)
        } else {
            let section = Section::decode(&stored, 0, 0..entry.data_bytes);
            FileIndex::Plain(Arc::new(section.map_err(|reason| damaged(&reason))?))
        };
        Ok(Self::new(entry, path, file, index, Arc::clone(cache)))
    }

    /// Removes the files of runs beside the file `owner` from `disk`, except those that `is_kept`
    /// names.
    pub(crate) fn remove_others(disk: &dyn Disk, owner: &str, is_kept: impl Fn(u64) -> bool) -> Result<(), StoreError> {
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

    /// Lets the medium close the file between reads, see [`File::set_aside`].
    pub(crate) fn set_aside(&self) {
        self.file.set_aside();
    }

    /// Notes that no manifest names the file any more.
    pub(crate) fn set_obsolete(&self) {
        self.is_obsolete.store(true, Ordering::Relaxed);
    }

    pub(crate) fn entry(&self) -> &FileEntry {
        &self.entry
    }

    /// Its size on disk.
    pub(crate) fn bytes(&self) -> u64 {
        self.entry.data_bytes + self.entry.index_bytes
    }

    /// The stored length of its directory, if it is paged.
    pub(crate) fn directory_bytes(&self) -> Option<u64> {
        match self.index {
            FileIndex::Plain(_) => None,
            FileIndex::Paged(_, bytes) => Some(bytes),
        }
    }

    /// About how much memory it takes beside the cache.
    pub(crate) fn resident_bytes(&self) -> u64 {
        self.directory()
            .map_or(self.entry.index_bytes / 2 * 3, Directory::memory_bytes)
    }

    pub(crate) fn index_bytes(&self) -> IndexBytes {
        let mut bytes = IndexBytes {
            resident: self.resident_bytes(),
            ..IndexBytes::default()
        };
        if let Some(directory) = self.directory() {
            let sections = directory.sections.len() as u64;
            bytes.sections = self.entry.index_bytes / 2 * 3;
            bytes.filters = sections * Filter::cached_bytes_for(self.entry.rows / sections);
        }
        bytes
    }

    #[inline]
    pub(super) fn directory(&self) -> Option<&Directory> {
        match &self.index {
            FileIndex::Plain(_) => None,
            FileIndex::Paged(directory, _) => Some(directory),
        }
    }

    #[inline]
    pub(super) fn sections(&self) -> usize {
        self.directory().map_or(1, |directory| directory.sections.len())
    }

    /// The only section that can have `key`.
    #[inline]
    pub(super) fn section_for(&self, key: &[u8]) -> usize {
        self.directory().map_or(0, |directory| directory.section_for(key))
    }

    /// The section that is nearest to the byte at `offset`.
    pub(super) fn section_at(&self, offset: u64) -> usize {
        let begun = |all: &Directory| all.sections[1..].partition_point(|one| one.data.start <= offset);
        self.directory().map_or(0, begun)
    }

    /// The key that divides a section from the one before it, if the file has both.
    #[inline]
    pub(super) fn separator(&self, section: usize) -> Option<&[u8]> {
        let directory = self
            .directory()
            .filter(|all| (1..all.sections.len()).contains(&section))?;
        Some(directory.separator(section))
    }

    /// About where the rows from `key` on begin. It reads nothing.
    pub(super) fn offset_of(&self, key: &Key) -> u64 {
        match &self.index {
            _ if *key <= self.first => 0,
            _ if *key > self.last => self.entry.data_bytes,
            FileIndex::Plain(one) => one.start_of(one.index.count_while(|name| cut(name).0 < key.as_bytes())),
            FileIndex::Paged(all, _) => all.sections[all.section_for(key.as_bytes())].data.end,
        }
    }

    /// Returns a section, and keeps it in the cache from then on as long as there is space.
    #[inline]
    pub(super) fn section(&self, number: usize) -> Result<Cow<'_, Arc<Section>>, StoreError> {
        match &self.index {
            FileIndex::Plain(section) => Ok(Cow::Borrowed(section)),
            FileIndex::Paged(directory, _) => {
                let read = || self.read_section(directory, number);
                self.cache.section((self.entry.number, number), read).map(Cow::Owned)
            }
        }
    }

    /// The same for upkeep, which leaves the cache to the reads of users.
    pub(super) fn section_once(&self, number: usize) -> Result<Arc<Section>, StoreError> {
        match &self.index {
            FileIndex::Plain(section) => Ok(Arc::clone(section)),
            FileIndex::Paged(directory, _) => match self.cache.peek_section((self.entry.number, number)) {
                Some(section) => Ok(section),
                None => self.read_section(directory, number),
            },
        }
    }

    /// Returns a section of a paged file unless its filter rules out the key with this hash. If it
    /// does, only the filter is kept in the cache.
    pub(super) fn section_if_it_may_have(
        &self,
        number: usize,
        hash: u64,
    ) -> Result<Option<Cow<'_, Arc<Section>>>, StoreError> {
        let place = (self.entry.number, number);
        if let Some(may_have) = self.cache.ask_filter(place, hash) {
            return may_have.then(|| self.section(number)).transpose();
        }
        let section = self.section_once(number)?;
        self.cache.insert_filter(place, section.filter.clone());
        if !section.filter.may_have(hash) {
            return Ok(None);
        }
        self.cache.section(place, || Ok(section)).map(Cow::Owned).map(Some)
    }

    /// Whether the cache has the filter of a section, and that rules out the key with this hash.
    pub(super) fn is_known_to_lack(&self, section: usize, hash: u64) -> bool {
        self.directory().is_some() && self.cache.peek_filter((self.entry.number, section), hash) == Some(false)
    }

    /// Tells the medium that the section of `key`, which has this hash, will be read, unless memory
    /// has all that a look-up needs.
    pub(super) fn announce_section(&self, key: &[u8], hash: u64) {
        let number = self.section_for(key);
        if let Some(directory) = self.directory()
            && !self.is_known_to_lack(number, hash)
            && self.cache.peek_section((self.entry.number, number)).is_none()
        {
            let [first, _] = self.copies_of(directory, number);
            self.file.announce(first, directory.sections[number].index.len() as u64);
        }
    }

    /// Where the two copies of a section's index begin. The first ones of all sections lie side by
    /// side, so that they take few pages of the system's cache.
    fn copies_of(&self, directory: &Directory, section: usize) -> [u64; 2] {
        let entry = &directory.sections[section];
        [self.entry.data_bytes + u64::from(entry.index.start), entry.data.end]
    }

    #[inline(never)]
    fn read_section(&self, directory: &Directory, number: usize) -> Result<Arc<Section>, StoreError> {
        let entry = &directory.sections[number];
        let damaged = |reason: String| StoreError::Damaged {
            file: self.path.clone(),
            place: format!("the index at byte {}", entry.data.end),
            reason,
        };
        let mut bytes = vec![0; entry.index.len()];
        for offset in self.copies_of(directory, number) {
            self.read_at(offset, &mut bytes, None)?;
            if xxh3_64(&bytes) == entry.index_sum {
                let section = Section::decode(&bytes, directory.first_block(number), entry.data.clone());
                return section.map(Arc::new).map_err(damaged);
            }
            self.note_damaged_index();
        }
        Err(self.note_lost(damaged("checksum mismatch in both copies".to_owned())))
    }

    /// The newest row of `key` at or below `at`, as its block and its position there. The key must
    /// lie between the first and the last one of the section.
    #[inline(always)]
    pub(super) fn find(
        &self,
        section: &Arc<Section>,
        (key, at): (&[u8], Timestamp),
    ) -> Result<Option<(Block, usize)>, StoreError> {
        let finger = Finger::last();
        let guessed = finger.block_in(section, (key, at));
        let number = guessed.unwrap_or_else(|| {
            let mut descent = section.tree.root();
            let is_begun = |block| is_upto(section.index.name(block), key, at);
            while section.tree.descend(&mut descent, key, is_begun) {}
            descent.place
        });
        let block = self.block(section, number, None)?;
        let rows = match guessed.and_then(|_| finger.rows_in(&block, (key, at))) {
            Some(rows) => rows,
            None => block.count_while(
                #[inline(always)]
                |name| is_upto(name, key, at),
            ),
        };
        finger.move_to(section.first_block + number, rows);
        let row = rows.checked_sub(1);
        Ok(row.filter(|row| block.key(*row) == key).map(|row| (block, row)))
    }

    /// Returns a block, and keeps it in the cache from then on as long as there is space. A `scan`
    /// is likely to need the next blocks in its direction.
    pub(super) fn block(
        &self,
        section: &Arc<Section>,
        number: usize,
        scan: Option<Direction>,
    ) -> Result<Block, StoreError> {
        hurry::spend(1)?;
        let place = (self.entry.number, section.first_block + number);
        if let Some(block) = self.cache.get(place) {
            return Ok(block);
        }
        let mut bytes = self.cache.buffer(section.index.lengths[number] as usize);
        self.read_at(section.start_of(number), Arc::make_mut(&mut bytes), scan)?;
        let block = self.verified(section, number, bytes)?;
        // Scans of neighbouring keys may enter the first and the last block of transient rows.
        let is_transient = |block| block < section.blocks() && section.index.key(block).starts_with(TRANSIENT_PREFIX);
        if !(number > 0 && is_transient(number - 1) && is_transient(number + 1)) {
            self.cache.insert(place, block.clone());
        }
        Ok(block)
    }

    /// Returns a block if it is in the cache. Otherwise it tells the medium of the coming read.
    pub(super) fn cached_or_announced(&self, section: &Section, number: usize) -> Option<Block> {
        let block = self.cache.peek((self.entry.number, section.first_block + number));
        if block.is_none() {
            self.file
                .announce(section.start_of(number), section.index.lengths[number].into());
        }
        block
    }

    /// Reads these blocks at once.
    pub(super) fn read(&self, section: &Arc<Section>, blocks: Range<usize>) -> Result<Vec<Block>, StoreError> {
        let start = section.start_of(blocks.start);
        let mut bytes = vec![0; (section.start_of(blocks.end) - start) as usize];
        self.read_at(start, &mut bytes, None)?;
        let mut rest = &bytes[..];
        let parts = blocks.map(|number| {
            let block = rest.split_off(..section.index.lengths[number] as usize);
            self.verified(section, number, block.expect("as many bytes were read").into())
        });
        // Every block is checked, so that all damage among them is known afterwards.
        Vec::from_iter(parts).into_iter().collect()
    }

    fn read_at(&self, offset: u64, bytes: &mut [u8], scan: Option<Direction>) -> Result<(), StoreError> {
        let is_lost = |error: &io::Error| {
            matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::NotFound)
                || error.raw_os_error() == Some(EIO)
        };
        match hurry::read(&self.file, offset, bytes, scan) {
            // The checksums then show which blocks are missing.
            Err(error) if is_lost(&error) && self.cache.alarm.get().is_some() => Ok(()),
            read => read.map_err(|error| StoreError::of_file(&self.path, "read the file", error)),
        }
    }

    /// The block of this number, if these are its bytes.
    fn verified(&self, section: &Arc<Section>, number: usize, bytes: Arc<[u8]>) -> Result<Block, StoreError> {
        let damaged = |reason: &str| StoreError::Damaged {
            file: self.path.clone(),
            place: format!("the block at byte {}", section.start_of(number)),
            reason: reason.to_owned(),
        };
        if xxh3_64(&bytes) != section.index.sums[number] {
            return self.patched(section, number, damaged("checksum mismatch"));
        }
        super::compression::content_of(bytes, |length| self.cache.buffer(length))
            .and_then(Block::new)
            .ok_or_else(|| damaged("its rows cannot be decoded"))
    }
}

impl Drop for RunFile {
    fn drop(&mut self) {
        let blocks = match &self.index {
            FileIndex::Plain(section) => section.blocks(),
            FileIndex::Paged(directory, _) => directory.first_block(self.sections()),
        };
        (0..blocks).for_each(|block| self.cache.remove((self.entry.number, block)));
        (0..self.sections()).for_each(|section| self.cache.remove_section((self.entry.number, section)));
    }
}

impl fmt::Debug for RunFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RunFile")
            .field("path", &self.path)
            .field("entry", &self.entry)
            .finish_non_exhaustive()
    }
}
