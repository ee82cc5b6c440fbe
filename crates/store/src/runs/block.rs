//! Blocks: rows one behind the other, and where each of them ends.
//!
//! | bytes | what |
//! |---|---|
//! | of each row | length of the name (2), the name, the content |
//! | behind the rows | end of each row, from the start of the block (4 each); number of rows (4) |
//!
//! Numbers are little-endian.

use std::ops::Range;
use std::sync::Arc;

use super::name::{DELETION, TIMESTAMP_BYTES, VALUE, bytes_of, count_while, cut, is_row};
use super::row::Row;
use crate::chain::Version;
use crate::touch::front_of;
use plimsoll_core::key::{Key, Value};
use plimsoll_core::time::Timestamp;

/// A block ends with the first row that makes it as large as this.
pub(super) const BLOCK_BYTES: usize = 4 << 10;

/// Bytes of a number at the end of a block.
const NUMBER_BYTES: usize = 4;

/// Bytes of the length of a name.
const LENGTH_BYTES: usize = 2;

/// Most comparisons of a name end within so many bytes.
const NAME_BYTES_USUAL: usize = 24;

/// A block that was read. All its rows are checked.
#[derive(Clone, Debug, Default)]
pub(super) struct Block {
    bytes: Arc<[u8]>,
    rows: usize,
}

/// Where the parts of a row begin in its block, and where it ends.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RowSpan {
    name: usize,
    content: usize,
    end: usize,
}

impl Block {
    /// The block with these bytes; none if they are no block.
    pub(super) fn new(bytes: Arc<[u8]>) -> Option<Self> {
        let (rest, count) = bytes.split_last_chunk::<NUMBER_BYTES>()?;
        let rows = u32::from_le_bytes(*count) as usize;
        let rows_end = rest.len().checked_sub(rows.checked_mul(NUMBER_BYTES)?)?;
        let mut start = 0;
        for end in rest[rows_end..].as_chunks::<NUMBER_BYTES>().0 {
            let end = u32::from_le_bytes(*end) as usize;
            let row = bytes[..rows_end].get(start..end)?;
            let (length, row) = row.split_first_chunk::<LENGTH_BYTES>()?;
            let (name, content) = row.split_at_checked(usize::from(u16::from_le_bytes(*length)))?;
            if !is_row(name, content) {
                return None;
            }
            start = end;
        }
        (start == rows_end && rows > 0).then_some(Self { bytes, rows })
    }

    /// The block with these bytes, which this process has built with `rows` rows. They are copied
    /// into `buffer`, which must have their length.
    pub(super) fn built(mut buffer: Arc<[u8]>, bytes: &[u8], rows: usize) -> Self {
        Arc::make_mut(&mut buffer).copy_from_slice(bytes);
        Self { bytes: buffer, rows }
    }

    pub(super) fn into_bytes(self) -> Arc<[u8]> {
        self.bytes
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn rows(&self) -> usize {
        self.rows
    }

    #[inline]
    pub(super) fn row(&self, place: usize) -> Row<'_> {
        self.row_in(self.span(place))
    }

    /// Where a row lies.
    #[inline(always)]
    pub(super) fn span(&self, place: usize) -> RowSpan {
        self.span_between(self.start_of(place), self.end_of(place))
    }

    /// Where the row behind the one at `place` lies, which has this span.
    #[inline(always)]
    pub(super) fn span_after(&self, place: usize, span: RowSpan) -> RowSpan {
        self.span_between(span.end, self.end_of(place + 1))
    }

    #[inline(always)]
    fn span_between(&self, start: usize, end: usize) -> RowSpan {
        let name = start + LENGTH_BYTES;
        let content = name + usize::from(u16::from_le_bytes([self.bytes[start], self.bytes[start + 1]]));
        RowSpan { name, content, end }
    }

    #[inline]
    pub(super) fn row_in(&self, span: RowSpan) -> Row<'_> {
        Row {
            name: &self.bytes[span.name..span.content],
            content: &self.bytes[span.content..span.end],
        }
    }

    /// The version in a row. A value that is most of the block shares its memory.
    #[inline]
    pub(super) fn version(&self, span: RowSpan) -> Version {
        let row = self.row_in(span);
        let owned = |value: &[u8]| match value.len() > self.bytes.len() / 2 {
            true => self.shared_value(span),
            false => Value::new(value),
        };
        (row.at(), row.value().map(owned))
    }

    /// The key of a row, in the memory of the block unless it is short.
    #[inline(always)]
    pub(super) fn shared_key(&self, span: RowSpan) -> Key {
        Key::within(&self.bytes, span.name..span.content - TIMESTAMP_BYTES)
    }

    /// The same for the value of a row that is no deletion.
    #[inline(always)]
    pub(super) fn shared_value(&self, span: RowSpan) -> Value {
        Value::within(&self.bytes, span.content + 1..span.end)
    }

    /// Loads the beginning of a row, see [`touch`](crate::touch::touch).
    #[inline]
    pub(super) fn touch_name(&self, place: usize) -> u8 {
        let start = self.start_of(place);
        self.bytes[start] ^ self.bytes.get(start + NAME_BYTES_USUAL).unwrap_or(&0)
    }

    /// The same with its value.
    #[inline]
    pub(super) fn touch_row(&self, place: usize) -> u8 {
        front_of(&self.bytes[self.start_of(place)..])
    }

    #[inline(always)]
    fn start_of(&self, place: usize) -> usize {
        place.checked_sub(1).map_or(0, |before| self.end_of(before))
    }

    #[inline(always)]
    fn end_of(&self, place: usize) -> usize {
        // The numbers lie at the end of the block, and the last one is that of the rows.
        let (_, numbers) = self.bytes.as_rchunks::<NUMBER_BYTES>();
        let from_end = self.rows.wrapping_sub(place).wrapping_add(1);
        u32::from_le_bytes(numbers[numbers.len().wrapping_sub(from_end)]) as usize
    }

    /// How many rows from the first one on satisfy `is_before`. No row behind them may satisfy it.
    #[inline]
    pub(super) fn count_while(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        let (ends, _) = self.bytes[self.bytes.len() - (self.rows + 1) * NUMBER_BYTES..].as_chunks();
        count_while(
            self.rows,
            #[inline(always)]
            |place| {
                let start = place
                    .checked_sub(1)
                    .map_or(0, |before| u32::from_le_bytes(ends[before]));
                is_before(self.name_at(start as usize))
            },
        )
    }

    /// The key of a row. A search needs nothing else of it.
    #[inline(always)]
    pub(super) fn key(&self, place: usize) -> &[u8] {
        cut(self.name(place)).0
    }

    #[inline(always)]
    pub(super) fn name(&self, place: usize) -> &[u8] {
        self.name_at(self.start_of(place))
    }

    #[inline(always)]
    fn name_at(&self, start: usize) -> &[u8] {
        let (length, rest) = self.bytes[start..].split_first_chunk().expect("a row begins here");
        &rest[..usize::from(u16::from_le_bytes(*length))]
    }
}

/// A block that is being filled.
#[derive(Debug, Default)]
pub(super) struct BlockBuilder {
    bytes: Vec<u8>,
    ends: Vec<[u8; NUMBER_BYTES]>,
    /// Where the key of the last row lies.
    last_key: Range<usize>,
}

impl BlockBuilder {
    /// Adds a row with this value; none is a deletion.
    #[inline(always)]
    pub(super) fn add(&mut self, key: &[u8], at: Timestamp, value: Option<&[u8]>) {
        let length = u16::try_from(key.len() + TIMESTAMP_BYTES).expect("a key has no more than 4 KiB");
        self.bytes.extend_from_slice(&length.to_le_bytes());
        let start = self.bytes.len();
        self.bytes.extend_from_slice(key);
        self.last_key = start..self.bytes.len();
        let mut middle = [if value.is_some() { VALUE } else { DELETION }; TIMESTAMP_BYTES + 1];
        middle[..TIMESTAMP_BYTES].copy_from_slice(&bytes_of(at));
        self.bytes.extend_from_slice(&middle);
        if let Some(value) = value {
            self.bytes.extend_from_slice(value);
        }
        let end =
            u32::try_from(self.bytes.len()).expect("a block ends soon behind 4 KiB, and a value has 1 MiB at most");
        self.ends.push(end.to_le_bytes());
    }

    /// The key of the last row, unless the block is empty.
    #[inline(always)]
    pub(super) fn last_key(&self) -> Option<&[u8]> {
        self.bytes.get(self.last_key.clone()).filter(|_| !self.is_empty())
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len() + (self.ends.len() + 1) * NUMBER_BYTES
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Adds the block to `out`, and begins an empty one. Returns how many rows it has.
    pub(super) fn finish(&mut self, out: &mut Vec<u8>) -> usize {
        out.append(&mut self.bytes);
        out.extend_from_slice(self.ends.as_flattened());
        let rows = self.ends.len();
        out.extend_from_slice(&(rows as u32).to_le_bytes());
        self.ends.clear();
        rows
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::name::timestamp_of;
    use super::*;

    type Rows = Vec<(Vec<u8>, Option<Vec<u8>>)>;

    fn rows() -> impl Strategy<Value = Rows> {
        let bytes = |range| proptest::collection::vec(any::<u8>(), range);
        proptest::collection::vec((bytes(12..30), proptest::option::of(bytes(0..20))), 1..12)
    }

    fn block(rows: &Rows) -> Vec<u8> {
        let (mut builder, mut bytes) = (BlockBuilder::default(), Vec::new());
        for (name, value) in rows {
            let (key, at) = cut(name);
            builder.add(key, timestamp_of(at), value.as_deref());
            assert_eq!(builder.last_key(), Some(key));
        }
        let expected = builder.bytes();
        builder.finish(&mut bytes);
        assert_eq!((bytes.len(), builder.is_empty()), (expected, true));
        bytes
    }

    proptest! {
        #[test]
        fn a_block_has_the_rows_that_were_added(rows in rows()) {
            let block = Block::new(block(&rows).into()).expect("it was built");
            prop_assert_eq!(block.rows, rows.len());
            for (place, (name, value)) in rows.iter().enumerate() {
                let content = value.as_ref().map_or(vec![0], |value| [&[1], &value[..]].concat());
                let row = block.row(place);
                prop_assert_eq!((row.name, row.content), (name.as_slice(), content.as_slice()));
            }
        }

        #[test]
        fn any_bytes_are_no_block_or_one_whose_rows_can_be_read(
            rows in rows(),
            changes in proptest::collection::vec((any::<proptest::sample::Index>(), any::<u8>()), 0..4),
            cut in any::<proptest::sample::Index>(),
        ) {
            let mut bytes = block(&rows);
            for (place, byte) in changes {
                let place = place.index(bytes.len());
                bytes[place] = byte;
            }
            for bytes in [&bytes[..], &bytes[cut.index(bytes.len())..]] {
                if let Some(block) = Block::new(Arc::from(bytes)) {
                    prop_assert!((0..block.rows).all(|place| is_row(block.row(place).name, block.row(place).content)));
                }
            }
        }
    }
}
