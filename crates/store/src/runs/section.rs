//! The index and the filter of some consecutive blocks of a file. All versions that the file has of
//! a key lie in one section.

use std::ops::Range;

use super::block::BLOCK_BYTES;
use super::filter::Filter;
use super::name::{TIMESTAMP_BYTES, compare, compare_keys, count_while, cut};
use super::tree::BlockTree;
use crate::sizes::TableSizes;
use plimsoll_core::codec;
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::table::name_in;
use plimsoll_core::time::Hlc;

/// The stored index of a section.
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

    pub(super) fn table_sizes(&self) -> TableSizes {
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

/// An index that is ready for searches. Its blocks are counted from 0.
#[derive(Debug)]
pub(super) struct Section {
    /// How many blocks of the file lie before it.
    pub(super) first_block: usize,
    pub(super) index: Index,
    /// Where each block begins in the file, and where the last one ends.
    starts: Vec<u64>,
    pub(super) filter: Filter,
    pub(super) tree: BlockTree,
    /// Blocks that hold the versions of one key and nothing else, ascending. Only the process that
    /// wrote the file knows them, which is enough because versions are soon merged away.
    pub(super) chains: Vec<Range<usize>>,
}

impl Section {
    /// The section that begins with this block, at this offset. `None` if its filter is malformed.
    pub(super) fn new(mut index: Index, first_block: usize, start: u64) -> Option<Self> {
        let mut starts = Vec::with_capacity(index.lengths.len() + 1);
        starts.push(start);
        for (block, length) in index.lengths.iter().enumerate() {
            starts.push(starts[block] + u64::from(*length));
        }
        Some(Self {
            filter: Filter::of_bytes(std::mem::take(&mut index.filter))?,
            tree: BlockTree::new(index.lengths.len(), |block| index.key(block), cut(&index.last).0),
            first_block,
            starts,
            index,
            chains: Vec::new(),
        })
    }

    /// Decodes the index of the blocks in the bytes `data` of a file, or says what is wrong with
    /// it.
    pub(super) fn decode(bytes: &[u8], first_block: usize, data: Range<u64>) -> Result<Self, String> {
        let index: Index = codec::decode_verified(bytes).map_err(|error| error.to_string())?;
        Some(index)
            .filter(|index| index.is_whole(data.end - data.start))
            .and_then(|index| Self::new(index, first_block, data.start))
            .ok_or_else(|| "its parts are inconsistent".to_owned())
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        /// The numbers of a block, and its share of the tree.
        const BLOCK_ENTRY_BYTES: usize = 44;
        let lists = self.index.names.len() + self.index.last.len() + self.filter.bytes().len();
        (2 * size_of::<Self>() + lists + self.blocks() * BLOCK_ENTRY_BYTES) as u64
    }

    #[inline]
    pub(super) fn blocks(&self) -> usize {
        self.index.lengths.len()
    }

    /// The key of the first row, and that of the last.
    pub(super) fn keys(&self) -> (&[u8], &[u8]) {
        (self.index.key(0), cut(&self.index.last).0)
    }

    /// Whether it may have rows of `key`, which has [this hash](super::hash_of).
    pub(super) fn may_have(&self, key: &[u8], hash: u64) -> bool {
        self.filter.may_have(hash) && self.spans(key)
    }

    pub(super) fn spans(&self, key: &[u8]) -> bool {
        let (first, last) = self.keys();
        compare_keys(first, key).is_le() && compare_keys(key, last).is_le()
    }

    /// Where a block begins in the file, or after the last one where that ends.
    pub(super) fn start_of(&self, block: usize) -> u64 {
        self.starts[block]
    }

    /// The block that is nearest to the byte at `offset`, and the position of that byte in it.
    pub(super) fn block_at(&self, offset: u64) -> (usize, u64) {
        let block = self.starts[1..self.blocks()].partition_point(|start| *start <= offset);
        (block, offset.saturating_sub(self.starts[block]))
    }

    /// The first of these blocks that have at most about `bytes_max` bytes together, but at least
    /// one.
    pub(super) fn blocks_within(&self, blocks: &Range<usize>, bytes_max: u64) -> Range<usize> {
        let end_max = self.starts[blocks.start] + bytes_max;
        let count = self.starts[blocks.clone()].partition_point(|start| *start < end_max);
        // A compressed block takes more memory than disk space.
        blocks.start..blocks.start + count.min(bytes_max as usize / BLOCK_BYTES).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_core::limits::FRAME_CLAIM_BYTES_MAX;

    /// A run of an earlier format has a single section, however many rows it has.
    #[test]
    fn an_index_that_is_larger_than_any_frame_is_decoded() {
        let index = Index {
            names: vec![0; TIMESTAMP_BYTES],
            name_ends: vec![TIMESTAMP_BYTES as u64],
            lengths: vec![9],
            sums: vec![0],
            last: vec![0; TIMESTAMP_BYTES],
            filter: vec![0; (FRAME_CLAIM_BYTES_MAX + 1).next_power_of_two()],
            newest: Vec::new(),
        };
        let bytes = codec::plain_value(&index);
        assert_eq!(Section::decode(bytes.as_bytes(), 0, 0..9).map(drop), Ok(()));
    }
}
