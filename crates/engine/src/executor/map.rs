//! The map of the groups, as the first rows of the root group.
//!
//! Every front applies the same rows before any record. From then on they are part of flushes,
//! digests and snapshots like all data.

use super::computed::Computed;
use super::serial::SerialExecutor;
use plimsoll_core::groups::GroupMap;
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::{Direction, Key, KeyRange, SYSTEM_PREFIX};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_store::{Portion, Versions};

/// The key of a row. With `&[]` it is the prefix of all of them.
fn key(place: &[u8]) -> Key {
    Key::new([&SYSTEM_PREFIX[..], b"map", place].concat())
}

/// Whether `row` is the key of a row of the map.
pub(crate) fn is_of_map(row: &Key) -> bool {
    let number = row.as_bytes().strip_prefix(key(&[]).as_bytes());
    number.is_some_and(|number| number.len() == size_of::<u32>())
}

impl Computed {
    /// The writes of the map, for a root group that has evaluated up to `bound`.
    pub(crate) fn of_map(map: &GroupMap, bound: Hlc) -> Self {
        let rows = (0_u32..).zip(map.rows());
        Self::passed(Timestamp::last_at(bound.next()), TransactionId::from_u128(0))
            .writing(rows.map(|(place, row)| (key(&place.to_be_bytes()), Some(row))))
    }
}

impl<V: Versions> SerialExecutor<V> {
    /// The map in the state of a root group. None in any other state, and if the store has failed.
    pub fn group_map(&self) -> Option<GroupMap> {
        let (range, newest) = (KeyRange::prefix(key(&[])), Timestamp::last_at(Hlc::MAX));
        let rows = self
            .versions
            .portion(&range, newest, Portion::of_entries(usize::MAX), Direction::Forward);
        let rows = self.unless_failed(rows).ok()?;
        GroupMap::from_rows(rows.iter().map(|(_, row)| &row.value))
    }
}
