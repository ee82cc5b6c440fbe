//! The keys of feeds. Each begins with its kind, its group and its table, so that it lies in that
//! group and within the scope of those who may read the table.

use serde::{Deserialize, Serialize};

use crate::codec::table_in;
use crate::encoding::{Decode, Encode};
use crate::groups::keys::PREFIX;
use crate::key::{Key, KeyRange};
use crate::limits::TABLE_NAME_BYTES_MAX;

/// What a key holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// The states of a table's feeds, in the first group. Another group may have older copies.
    States = b'S',
    /// The last order to a group's executor.
    Order = b'O',
    /// The executor writes trackers and markers outside of any footprint, so no thunk may read
    /// them.
    Tracker = b'T',
    Marker = b'M',
}

impl Kind {
    pub const ALL: [Self; 4] = [Self::States, Self::Order, Self::Tracker, Self::Marker];

    #[inline]
    pub fn of(key: &Key) -> Option<Self> {
        let tag = *key.as_bytes().strip_prefix(&PREFIX)?.first()?;
        Self::ALL.into_iter().find(|kind| *kind as u8 == tag)
    }

    pub fn range(self) -> KeyRange {
        KeyRange::prefix(Key::joined([&PREFIX, &[self as u8]]))
    }
}

/// Which feed of which table.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct FeedName {
    /// The name of the table.
    pub table: String,
    /// The name of the feed.
    pub feed: String,
}

impl FeedName {
    pub(crate) fn is_valid(&self) -> bool {
        is_name(&self.table) && is_name(&self.feed)
    }

    /// The key of the states of all feeds of its table.
    pub fn states_key(&self) -> Key {
        self.states_key_in(1)
    }

    pub fn states_key_in(&self, group: u8) -> Key {
        Key::joined([&PREFIX, &[Kind::States as u8, group], self.table.as_bytes(), &[0]])
    }

    /// A database without groups uses the keys of group 1.
    pub fn key(&self, kind: Kind, group: u8) -> Key {
        let (table, feed) = (self.table.as_bytes(), self.feed.as_bytes());
        Key::joined([&PREFIX, &[kind as u8, group], table, &[0], feed, &[0]])
    }
}

/// Feeds are named like tables.
pub(crate) const fn is_name(name: &str) -> bool {
    let mut rest = name.as_bytes();
    while let [b'!'..=b'~', further @ ..] = rest {
        rest = further;
    }
    rest.is_empty() && !name.is_empty() && name.len() <= TABLE_NAME_BYTES_MAX
}

/// A marker has the hash of its row's key, because that key may have the greatest length already.
#[inline]
pub fn marker(prefix: &Key, round: u64, hash: u128) -> Key {
    Key::joined([prefix.as_bytes(), &round.to_be_bytes(), &hash.to_be_bytes()])
}

pub fn hash_in(marker: &Key) -> u128 {
    marker.as_bytes().last_chunk().copied().map_or(0, u128::from_be_bytes)
}

/// The bytes of a feed's key up to the end of its table's name, and that name.
fn head_of(key: &Key) -> Option<(&[u8], &str)> {
    const TABLE_START: usize = PREFIX.len() + 2;
    Kind::of(key)?;
    let table = table_in(key.as_bytes().get(TABLE_START..)?)?;
    Some((&key.as_bytes()[..=TABLE_START + table.len()], table))
}

/// The table to whose feeds a key belongs.
pub fn table_of_key(key: &Key) -> Option<&str> {
    head_of(key).map(|(_, table)| table)
}

/// Whether a range holds nothing but markers of one table in one group.
#[inline]
pub fn is_of_markers(range: &KeyRange) -> bool {
    Kind::of(range.start()) == Some(Kind::Marker)
        && head_of(range.start()).is_some_and(|head| Some(head) == range.end().and_then(head_of))
}

/// The part of a range that a client's read sees. Markers are the only keys of the system in it.
#[inline]
pub fn readable(range: &KeyRange) -> KeyRange {
    if is_of_markers(range) {
        range.clone()
    } else {
        range.of_users()
    }
}
