//! The keys of the [history of rows](crate::table::history), as far as scopes, groups and the
//! schedule need to know them. An entry goes with its row in all of those.
//!
//! ```text
//! entry:  ~plimsoll.history 00   | key of the row | part | timestamp
//! state:  ~plimsoll.histories 00 | name of the table 00
//! list:   ~plimsoll.histories 00
//! ```

use super::{Key, KeyRange};
use crate::id::NodeId;
use crate::time::{Hlc, Timestamp};

/// The key of the list of the tables with history, which every write reads. The keys of their
/// states begin with it.
pub const HISTORIES: &[u8] = b"~plimsoll.histories\0";

const ENTRIES: &[u8] = b"~plimsoll.history\0";
const ENTRIES_END: &[u8] = b"~plimsoll.history\x01";

/// Bytes of the part and the timestamp.
const SUFFIX_BYTES: usize = 1 + 8 + 4;

/// How much longer the key of an entry is than that of its row.
pub const ADDED_BYTES: usize = ENTRIES.len() + SUFFIX_BYTES;

/// Below the timestamps of all entries.
pub(crate) const BEGINNING: Timestamp = Timestamp {
    hlc: Hlc::ZERO,
    node: NodeId::new(0),
};

/// What an entry holds. The numbers are stored.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Part {
    Change = 0,
    /// The end of an earlier value that is too large for one entry.
    Tail = 1,
    /// Who has last erased the row's history. It lies outside the range that is erased.
    Forgetting = 2,
}

pub(crate) fn entry_key(row: &Key, part: Part, at: Timestamp) -> Key {
    let hlc = at.hlc.bits().to_be_bytes();
    let node = at.node.number().to_be_bytes();
    Key::joined([ENTRIES, row.as_bytes(), &[part as u8], &hlc, &node])
}

/// The timestamp in the key of an entry; `None` unless it is an entry of `row`.
pub(crate) fn timestamp_in(key: &Key, row: &Key) -> Option<Timestamp> {
    if row_in(key)? != row.as_bytes() {
        return None;
    }
    timestamp_at_end(key)
}

/// Whether this is an entry of the transaction at `at`. No earlier one has written that key.
#[inline]
pub fn is_entry_at(key: &Key, at: Timestamp) -> bool {
    row_in(key).is_some() && timestamp_at_end(key) == Some(at)
}

#[inline]
fn timestamp_at_end(key: &Key) -> Option<Timestamp> {
    let (rest, node) = key.as_bytes().split_last_chunk()?;
    Some(Timestamp {
        hlc: Hlc::from_bits(u64::from_be_bytes(*rest.last_chunk()?)),
        node: NodeId::new(u32::from_be_bytes(*node)),
    })
}

/// The key of the row to which an entry belongs; `None` for any other key.
#[inline]
pub fn row_in(key: &Key) -> Option<&[u8]> {
    let rest = key.as_bytes().strip_prefix(ENTRIES)?;
    Some(&rest[..rest.len().checked_sub(SUFFIX_BYTES)?])
}

pub fn state_key(table: &str) -> Key {
    Key::joined([HISTORIES, table.as_bytes(), &[0]])
}

/// What the keys of a table's rows begin with, if this is the key of its state.
pub(crate) fn rows_of_state(key: &Key) -> Option<&[u8]> {
    key.as_bytes().strip_prefix(HISTORIES).filter(|rows| !rows.is_empty())
}

/// Whether this is the key of an entry, of a state or of the list.
#[inline]
pub fn contains(key: &Key) -> bool {
    (HISTORIES..ENTRIES_END).contains(&key.as_bytes())
}

/// Whether a range may hold such a key.
#[inline]
pub fn overlaps(range: &KeyRange) -> bool {
    range
        .end()
        .is_none_or(|end| end.as_bytes() > HISTORIES && end > range.start())
        && range.start().as_bytes() < ENTRIES_END
}

/// Whether a range begins among the entries.
#[inline]
pub(crate) fn begins_among_entries(range: &KeyRange) -> bool {
    range.start().as_bytes().starts_with(ENTRIES)
}

pub fn all_entries() -> KeyRange {
    KeyRange::prefix(Key::new(ENTRIES))
}

/// The entries of all rows in a range.
pub fn entries_of(rows: &KeyRange) -> KeyRange {
    let bound = |row: &Key| Key::joined([ENTRIES, row.as_bytes()]);
    KeyRange::new(bound(rows.start()), rows.end().map_or(Key::new(ENTRIES_END), bound))
}

/// The range whose deletion erases the history of one row.
pub fn past_of(row: &Key) -> KeyRange {
    let bound = |part| entry_key(row, part, BEGINNING);
    KeyRange::new(bound(Part::Change), bound(Part::Forgetting))
}

/// The row between whose entries a range lies.
pub(crate) fn sole_row(range: &KeyRange) -> Option<Key> {
    let row = row_in(range.start())?;
    (row_in(range.end()?)? == row).then(|| Key::new(row))
}
