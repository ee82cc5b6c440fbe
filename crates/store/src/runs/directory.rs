//! The list of the sections of a paged file, which is all that stays in memory of its index.

use std::ops::Range;

use super::name::{compare_keys, count_while};
use crate::sizes::TableSizes;
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::key::Key;
use plimsoll_core::time::Hlc;

/// The end of a paged file.
#[derive(Debug, Default, Encode, Decode)]
pub(super) struct Directory {
    pub(super) first: Key,
    pub(super) last: Key,
    pub(super) table_sizes: TableSizes,
    /// The [separators](Self::separator) of all sections, one after the other.
    pub(super) separators: Vec<u8>,
    pub(super) sections: Vec<SectionEntry>,
}

#[derive(Debug, Encode, Decode)]
pub(super) struct SectionEntry {
    pub(super) separator_end: u32,
    /// How many blocks the file has up to the end of this section.
    pub(super) blocks_end: u32,
    /// The bytes of its blocks. The spare copy of its index follows them.
    pub(super) data: Range<u64>,
    /// Where its index lies, counted from the end of all sections.
    pub(super) index: Range<u32>,
    pub(super) index_sum: u64,
    /// No row is newer.
    pub(super) newest: Hlc,
}

impl Directory {
    /// A short key above all keys of the earlier sections, and not above any of this one.
    pub(super) fn separator(&self, section: usize) -> &[u8] {
        let start = self.before(section).map_or(0, |before| before.separator_end);
        &self.separators[start as usize..self.sections[section].separator_end as usize]
    }

    /// How many blocks lie before a section.
    pub(super) fn first_block(&self, section: usize) -> usize {
        self.before(section).map_or(0, |before| before.blocks_end as usize)
    }

    fn before(&self, section: usize) -> Option<&SectionEntry> {
        section.checked_sub(1).map(|before| &self.sections[before])
    }

    /// The only section that can have `key`.
    pub(super) fn section_for(&self, key: &[u8]) -> usize {
        let is_begun = |section| compare_keys(self.separator(section), key).is_le();
        count_while(self.sections.len(), is_begun).saturating_sub(1)
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (self.separators.len() + size_of_val(&self.sections[..])) as u64
    }

    /// Whether its lists match each other, and sections of `data_bytes` bytes.
    pub(super) fn is_whole(&self, data_bytes: u64) -> bool {
        let is_sound = |one: &SectionEntry| !one.data.is_empty() && one.data.end <= data_bytes;
        self.sections.last().map(|last| last.separator_end as usize) == Some(self.separators.len())
            && self.sections.is_sorted_by_key(|one| one.separator_end)
            && self.sections.iter().all(is_sound)
    }
}
