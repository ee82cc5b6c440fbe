//! The covered versions of a flushed layer, packed for the half minute in which they can be read.
//!
//! Only reads of old snapshots come here, and these are rare. So the form is chosen for its size,
//! about half of the layer's. Keys lie in order and are found by a binary search. The bytes never
//! leave the process.
//!
//! A *cell* is the length of a key, the key, and some of its versions, ascending. A version is four
//! numbers and the value: the milliseconds since the version before, the counter of the time, the
//! node, and the length of the value plus one, or 0 for a deletion.

use std::ops::Range;

use super::arena::{Borrowed, read_number, write_number};
use plimsoll_core::id::NodeId;
use plimsoll_core::key::{Key, KeyRange};
use plimsoll_core::time::{Hlc, Timestamp};

/// A key with more versions has several cells, so that a read decodes no more than these.
const VERSIONS_IN_CELL: usize = 64;

/// Cells lie in blocks of this size, unless one is larger. An allocator uses their room again. One
/// buffer of some MiB for each flush would leave holes that the next one does not fit into.
const BLOCK_BYTES: usize = 64 << 10;

/// The most bytes that a version takes beside its value, or a key beside its own.
const NUMBERS_BYTES_MAX: usize = 24;

/// Versions by key and timestamp. They never change once all are added.
#[derive(Debug)]
pub(super) struct Packed {
    blocks: Vec<Vec<u8>>,
    cells: Vec<Cell>,
    /// The first version of each cell counts its milliseconds from this time.
    base: Hlc,
}

/// Where a cell begins. It ends at the next cell, or with its block.
#[derive(Clone, Copy, Debug)]
struct Cell {
    block: u32,
    start: u32,
}

impl Packed {
    /// No versions yet. Those that lie shortly above `base` take the fewest bytes.
    pub(super) fn above(base: Hlc) -> Self {
        let (blocks, cells) = (Vec::new(), Vec::new());
        Self { blocks, cells, base }
    }

    /// Adds the versions of a key, ascending. The key must be above all that were added before.
    pub(super) fn add(&mut self, key: &[u8], versions: &[Borrowed<'_>]) {
        for of_cell in versions.chunks(VERSIONS_IN_CELL) {
            let values: usize = of_cell
                .iter()
                .flat_map(|(_, value)| value)
                .map(|value| value.len())
                .sum();
            let mut before = self.base.parts().0;
            let bytes = self.begin_cell(key.len() + values + (1 + of_cell.len()) * NUMBERS_BYTES_MAX);
            write_number(key.len() as u64, bytes);
            bytes.extend_from_slice(key);
            for (at, value) in of_cell {
                let (millis, counter) = at.hlc.parts();
                let passed = millis.wrapping_sub(std::mem::replace(&mut before, millis));
                let length = value.map_or(0, |value| value.len() as u64 + 1);
                for number in [passed, counter, at.node.number().into(), length] {
                    write_number(number, bytes);
                }
                bytes.extend_from_slice(value.unwrap_or_default());
            }
        }
    }

    /// Begins a cell of at most so many bytes. Returns the block to which they are to be added.
    fn begin_cell(&mut self, bytes_max: usize) -> &mut Vec<u8> {
        let has_room = |block: &Vec<u8>| block.capacity() - block.len() >= bytes_max;
        if !self.blocks.last().is_some_and(has_room) {
            self.end_block();
            self.blocks.push(Vec::with_capacity(bytes_max.max(BLOCK_BYTES)));
        }
        let last = self.blocks.len() - 1;
        let (block, start) = (last as u32, self.blocks[last].len() as u32);
        self.cells.push(Cell { block, start });
        &mut self.blocks[last]
    }

    /// Gives back the room behind the last cell, if it is much.
    fn end_block(&mut self) {
        if let Some(block) = self.blocks.last_mut().filter(|block| block.len() < BLOCK_BYTES / 8 * 7) {
            block.shrink_to_fit();
        }
    }

    /// Gives back the room for further versions.
    pub(super) fn shrink(&mut self) {
        self.end_block();
        self.cells.shrink_to_fit();
    }

    /// About how many bytes it takes in memory.
    pub(super) fn memory_bytes(&self) -> u64 {
        (self.blocks.iter().map(Vec::len).sum::<usize>() + size_of_val(&self.cells[..])) as u64
    }

    /// The newest version of `key` at or below `at`, which may be a deletion.
    pub(super) fn reached(&self, key: &Key, at: Timestamp) -> Option<Borrowed<'_>> {
        let key = key.as_bytes();
        let begun = self.cells.partition_point(|cell| self.head(*cell) <= (key, at));
        let (found, version) = self.seen(begun.checked_sub(1)?, at)?;
        (found == key).then_some(version)
    }

    /// The keys of `range`, ascending, each with its newest version at or below `at`. Keys without
    /// one are left out.
    pub(super) fn scan(
        &self,
        range: &KeyRange,
        at: Timestamp,
    ) -> impl DoubleEndedIterator<Item = (&[u8], Borrowed<'_>)> + use<'_> {
        let cells = self.cells_between(Some(range.start()), range.end());
        cells.filter_map(move |cell| self.seen(cell, at))
    }

    /// All versions of the keys from `start` on, ascending.
    pub(super) fn versions_from(&self, start: Option<&Key>) -> impl Iterator<Item = (&[u8], Borrowed<'_>)> + use<'_> {
        self.cells_between(start, None).flat_map(|cell| {
            let (key, versions) = self.read(self.bytes_of(cell));
            versions.map(move |version| (key, version))
        })
    }

    /// The cells of the keys from `start` on that lie below `end`.
    fn cells_between(&self, start: Option<&Key>, end: Option<&Key>) -> Range<usize> {
        let below = |key: &Key| self.cells.partition_point(|cell| self.head(*cell).0 < key.as_bytes());
        start.map_or(0, below)..end.map_or(self.cells.len(), below)
    }

    /// The key of a cell, and the version that a snapshot at `at` sees, if that is in this cell.
    fn seen(&self, cell: usize, at: Timestamp) -> Option<(&[u8], Borrowed<'_>)> {
        let (key, versions) = self.read(self.bytes_of(cell));
        let next = self.cells.get(cell + 1).map(|next| self.head(*next));
        let seen = versions.take_while(|(written, _)| *written <= at).last()?;
        next.is_none_or(|next| next > (key, at)).then_some((key, seen))
    }

    /// The key and the first timestamp of a cell.
    fn head(&self, cell: Cell) -> (&[u8], Timestamp) {
        let (key, mut versions) = self.read(&self.blocks[cell.block as usize][cell.start as usize..]);
        (key, versions.next().expect("no cell is empty").0)
    }

    /// The bytes of the cell with this number.
    fn bytes_of(&self, cell: usize) -> &[u8] {
        let Cell { block, start } = self.cells[cell];
        let next = self.cells.get(cell + 1).filter(|next| next.block == block);
        let block = &self.blocks[block as usize];
        &block[start as usize..next.map_or(block.len(), |next| next.start as usize)]
    }

    /// The key and the versions in these bytes.
    fn read<'a>(&self, mut bytes: &'a [u8]) -> (&'a [u8], impl Iterator<Item = Borrowed<'a>> + use<'a>) {
        let length = read_number(&mut bytes);
        let key = take(&mut bytes, length);
        let mut millis = self.base.parts().0;
        let versions = std::iter::from_fn(move || {
            bytes.first()?;
            millis = millis.wrapping_add(read_number(&mut bytes));
            let hlc = Hlc::from_parts(millis, read_number(&mut bytes)).expect("they are those of a time");
            let node = NodeId::new(read_number(&mut bytes) as u32);
            let length = read_number(&mut bytes).checked_sub(1);
            Some((Timestamp { hlc, node }, length.map(|length| take(&mut bytes, length))))
        });
        (key, versions)
    }
}

fn take<'a>(bytes: &mut &'a [u8], length: u64) -> &'a [u8] {
    bytes.split_off(..length as usize).expect("as many were added")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    type Chains = BTreeMap<Key, BTreeMap<Timestamp, Option<Vec<u8>>>>;

    fn key() -> impl Strategy<Value = Key> {
        vec(0..3_u8, 0..3).prop_map(Key::new)
    }

    fn timestamp() -> impl Strategy<Value = Timestamp> {
        (0..200_u64, 0..3_u64, 1..3_u32).prop_map(|(millis, counter, node)| Timestamp {
            hlc: Hlc::from_parts(millis, counter * 200).expect("they are small"),
            node: NodeId::new(node),
        })
    }

    fn chains() -> impl Strategy<Value = Chains> {
        // A few large values fill a block.
        let length = prop_oneof![50 => 0..3_usize, 1 => 0..BLOCK_BYTES];
        let value = (any::<u8>(), length).prop_map(|(byte, length)| vec![byte; length]);
        let versions = btree_map(timestamp(), proptest::option::of(value), 1..3 * VERSIONS_IN_CELL);
        btree_map(key(), versions, 0..6)
    }

    proptest! {
        #[test]
        fn every_read_finds_what_a_map_finds_also_over_cells_and_blocks_and_below_the_base(
            chains in chains(),
            (base, at) in (timestamp(), timestamp()),
            (start, end) in (key(), key()),
        ) {
            let borrowed = |key: &Key| -> Vec<Borrowed<'_>> {
                let versions = chains.get(key).into_iter().flatten();
                versions.map(|(at, value)| (*at, value.as_deref())).collect()
            };
            let mut packed = Packed::above(base.hlc);
            for key in chains.keys() {
                packed.add(key.as_bytes(), &borrowed(key));
            }
            let reached = |key: &Key| borrowed(key).into_iter().rfind(|(written, _)| *written <= at);
            for key in chains.keys().chain([&start]) {
                prop_assert_eq!(packed.reached(key, at), reached(key));
            }
            let range = KeyRange::new(start.clone(), end);
            let seen = chains.keys().filter(|key| range.contains(key));
            prop_assert!(packed.scan(&range, at).eq(seen.filter_map(|key| Some((key.as_bytes(), reached(key)?)))));
            let all = chains.range(&start..).flat_map(|(key, _)| borrowed(key).into_iter().map(|version| (key.as_bytes(), version)));
            prop_assert!(packed.versions_from(Some(&start)).eq(all));
        }
    }
}
