//! A sorted run: files whose keys follow each other.

use std::borrow::Cow;
use std::sync::Arc;

use super::block::Block;
use super::cache::BlockCache;
use super::file::{FileEntry, FileIndex, RunFile};
use super::filter::hash_of;
use super::name::compare_keys;
use super::row::Row;
use super::section::Section;
use crate::StoreError;
use crate::chain::Version;
use crate::disk::Disk;
use crate::sizes::TableSizes;
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::key::{Key, KeyRange};
use plimsoll_core::time::{Hlc, Timestamp};

/// What the owner of a run notes about it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct RunEntry {
    parts: Vec<PartEntry>,
    joins_older: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
struct PartEntry {
    file: FileEntry,
    directory_bytes: Option<u64>,
    /// `None` if the whole file counts.
    first: Option<Key>,
}

impl From<FileEntry> for RunEntry {
    fn from(file: FileEntry) -> Self {
        let (directory_bytes, first) = (None, None);
        Self {
            parts: vec![PartEntry {
                file,
                directory_bytes,
                first,
            }],
            joins_older: false,
        }
    }
}

/// The rows of a file that belong to a run.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    pub(crate) file: Arc<RunFile>,
    /// The rows of lower keys have been merged into other files, and must not be read.
    pub(crate) first: Key,
}

impl From<RunFile> for Part {
    fn from(file: RunFile) -> Self {
        Self {
            first: file.first.clone(),
            file: Arc::new(file),
        }
    }
}

impl Part {
    pub(crate) fn number(&self) -> u64 {
        self.file.entry().number
    }

    #[inline]
    pub(crate) fn last(&self) -> &Key {
        &self.file.last
    }

    /// About how many bytes at the beginning of the file no longer count.
    pub(crate) fn trimmed_bytes(&self) -> u64 {
        self.file.offset_of(&self.first).min(self.file.entry().data_bytes - 1)
    }

    /// About how many bytes its rows take.
    pub(crate) fn bytes(&self) -> u64 {
        self.file.entry().data_bytes - self.trimmed_bytes()
    }

    /// About how many rows it has.
    pub(crate) fn rows(&self) -> u64 {
        self.share_of(self.file.entry().rows)
    }

    /// Its share of a figure of the whole file.
    fn share_of(&self, whole: u64) -> u64 {
        (u128::from(whole) * u128::from(self.bytes())).div_ceil(self.file.entry().data_bytes.into()) as u64
    }

    #[inline(always)]
    pub(super) fn spans(&self, key: &[u8]) -> bool {
        compare_keys(self.first.as_bytes(), key).is_le() && compare_keys(key, self.last().as_bytes()).is_le()
    }

    /// The section that may have rows of `key`, which has [this hash](hash_of).
    #[inline(always)]
    pub(super) fn section_with(&self, key: &[u8], hash: u64) -> Result<Option<Cow<'_, Arc<Section>>>, StoreError> {
        Ok(match &self.file.index {
            FileIndex::Plain(one) => (one.filter.may_have(hash) && self.spans(key)).then_some(Cow::Borrowed(one)),
            FileIndex::Paged(..) if !self.spans(key) => None,
            FileIndex::Paged(all, _) => {
                let section = self.file.section_if_it_may_have(all.section_for(key), hash)?;
                section.filter(|one| one.spans(key))
            }
        })
    }
}

/// The figures of all parts of a run together. Any change of the parts changes them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Totals {
    /// The highest number of a file.
    pub(crate) number: u64,
    pub(crate) data_bytes: u64,
    /// About how many of those are neither covered nor transient.
    pub(crate) live_bytes: u64,
    /// The size of all files, and that of the largest.
    pub(crate) stored_bytes: u64,
    pub(crate) largest_file: u64,
    pub(crate) rows: u64,
    /// See [`FileEntry::garbage`].
    pub(crate) garbage: u64,
    pub(crate) garbage_until: Hlc,
    /// No row is newer.
    pub(crate) newest: Hlc,
}

/// Ordered rows that never change. Of any key, a newer run has only newer versions.
#[derive(Debug)]
pub(crate) struct Run {
    /// Ascending, and never empty.
    parts: Vec<Part>,
    /// Whether it is being merged with the next older run.
    pub(crate) joins_older: bool,
    pub(crate) totals: Totals,
    /// About how many bytes each table has in its files.
    pub(crate) table_sizes: TableSizes,
}

impl Run {
    /// The run of these parts, if there are any.
    pub(crate) fn new(parts: Vec<Part>, joins_older: bool) -> Option<Arc<Self>> {
        let is_ordered = parts.is_sorted_by(|one, next| *one.last() < next.first);
        assert!(is_ordered, "the files of a sorted run overlap");
        let (mut totals, mut table_sizes) = (Totals::default(), TableSizes::default());
        for part in &parts {
            let entry = part.file.entry();
            totals = Totals {
                number: totals.number.max(entry.number),
                data_bytes: totals.data_bytes + part.bytes(),
                live_bytes: totals.live_bytes + part.share_of(part.file.live_bytes),
                stored_bytes: totals.stored_bytes + part.file.bytes(),
                largest_file: totals.largest_file.max(part.file.bytes()),
                rows: totals.rows + part.rows(),
                garbage: totals.garbage + part.share_of(entry.garbage),
                garbage_until: totals.garbage_until.max(entry.garbage_until),
                newest: totals.newest.max(entry.newest.unwrap_or(Hlc::MAX)),
            };
            table_sizes.join(&part.file.table_sizes);
        }
        (!parts.is_empty()).then(|| {
            Arc::new(Self {
                parts,
                joins_older,
                totals,
                table_sizes,
            })
        })
    }

    /// Opens the run with this entry beside the file `owner`, and shows each file to `opened`.
    pub(crate) fn open(
        (disk, owner): (&dyn Disk, &str),
        entry: &RunEntry,
        cache: &Arc<BlockCache>,
        mut opened: impl FnMut(&RunFile),
    ) -> Result<Option<Arc<Self>>, StoreError> {
        let mut parts = Vec::new();
        for PartEntry {
            file,
            directory_bytes,
            first,
        } in &entry.parts
        {
            let file = Arc::new(RunFile::open(disk, owner, (*file, *directory_bytes), cache)?);
            opened(&file);
            let first = first.as_ref().unwrap_or(&file.first).clone();
            parts.push(Part { file, first });
        }
        Ok(Self::new(parts, entry.joins_older))
    }

    pub(crate) fn entry(&self) -> RunEntry {
        let entry = |Part { file, first }: &Part| PartEntry {
            file: *file.entry(),
            directory_bytes: file.directory_bytes(),
            first: (*first != file.first).then(|| first.clone()),
        };
        RunEntry {
            parts: self.parts.iter().map(entry).collect(),
            joins_older: self.joins_older,
        }
    }

    #[inline]
    pub(crate) fn parts(&self) -> &[Part] {
        &self.parts
    }

    /// The parts with damaged files. This costs nothing in a store that has never had any.
    pub(crate) fn flawed(&self) -> impl Iterator<Item = &Part> {
        let count = if self.parts[0].file.cache.has_had_flaws() {
            self.parts.len()
        } else {
            0
        };
        self.parts[..count].iter().filter(|part| part.file.flaws() > 0)
    }

    /// The first damage that keeps rows from being read.
    pub(crate) fn damage(&self) -> Option<StoreError> {
        self.flawed().find_map(|part| part.file.damage())
    }

    pub(crate) fn last(&self) -> &Key {
        self.parts[self.parts.len() - 1].last()
    }

    /// The only part that can have `key`.
    #[inline(always)]
    pub(crate) fn part_for(&self, key: &[u8]) -> &Part {
        match &self.parts[..] {
            [one] => one,
            all => &all[all[1..].partition_point(|part| compare_keys(part.first.as_bytes(), key).is_le())],
        }
    }

    /// The parts that may have keys of a range.
    #[inline]
    pub(crate) fn parts_within(&self, range: &KeyRange) -> &[Part] {
        let from = &self.parts[self.parts.partition_point(|part| part.last() < range.start())..];
        &from[..from.partition_point(|part| range.end().is_none_or(|end| part.first < *end))]
    }

    /// About how many bytes the rows of these keys take. It reads nothing.
    pub(crate) fn bytes_within(&self, range: &KeyRange) -> u64 {
        let bytes = |Part { file, first }: &Part| {
            let end = range.end().map_or(file.entry().data_bytes, |end| file.offset_of(end));
            end.saturating_sub(file.offset_of(first.max(range.start())))
        };
        self.parts_within(range).iter().map(bytes).sum()
    }

    /// Finds the newest row of `key` at or below `at`, and returns what `read` makes of it. `runs`
    /// must be ordered with the newest first.
    pub(crate) fn find<T>(
        runs: &[Arc<Self>],
        (key, at): (&[u8], Timestamp),
        read: impl FnOnce(Row<'_>) -> T,
    ) -> Result<Option<T>, StoreError> {
        Ok(Self::locate(runs, (key, at), hash_of(key))?.map(|(block, row)| read(block.row(row))))
    }

    /// The same for the version in that row. The key has [this hash](hash_of).
    pub(crate) fn version(
        runs: &[Arc<Self>],
        (key, at): (&[u8], Timestamp),
        hash: u64,
    ) -> Result<Option<Version>, StoreError> {
        Ok(Self::locate(runs, (key, at), hash)?.map(|(block, row)| block.version(block.span(row))))
    }

    #[inline(always)]
    fn locate(
        runs: &[Arc<Self>],
        (key, at): (&[u8], Timestamp),
        hash: u64,
    ) -> Result<Option<(Block, usize)>, StoreError> {
        for run in runs {
            let part = run.part_for(key);
            if let Some(section) = part.section_with(key, hash)?
                && let found @ Some(_) = part.file.find(&section, (key, at))?
            {
                return Ok(found);
            }
        }
        Ok(None)
    }
}
