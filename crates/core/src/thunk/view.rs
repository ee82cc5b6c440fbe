//! The snapshots that thunks read.

use crate::id::GroupId;
use crate::key::{Direction, Key, KeyRange, Value, WriteSet};
use crate::time::Hlc;
use crate::transaction::{Outcome, Versioned};

/// A snapshot that a thunk reads.
pub trait View {
    /// The value at `key` and the timestamp at which it was written. Returns `None` if there is
    /// none.
    fn get(&self, key: &Key) -> Option<Versioned>;

    /// The first portion of `range` in this direction.
    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)>;

    /// The same, but it may pass over any rows that have expired at this time, as if they were
    /// deleted. Which of them it still returns may differ between replicas.
    fn scan_skipping(
        &self,
        range: &KeyRange,
        portion: Portion,
        direction: Direction,
        _expired_at: Option<Hlc>,
    ) -> Vec<(Key, Versioned)> {
        self.scan(range, portion, direction)
    }

    /// Announces that these keys are about to be read. This has no visible effect.
    fn announce(&self, _keys: &[Key]) {}

    /// Whether the result of the evaluation is no longer wanted. Then what was read last may be
    /// wrong, and the thunk gets an error in its place.
    fn is_abandoned(&self) -> bool {
        false
    }

    /// Whether the database has groups.
    fn has_groups(&self) -> bool {
        false
    }

    /// The group that owns `key`, if there are groups.
    fn owner(&self, _key: &Key) -> Option<GroupId> {
        None
    }

    /// Has the last word on the effects of a record. If the view is still abandoned then, they do
    /// not count.
    fn conclude(&self, _outcome: &mut Outcome, _writes: &mut WriteSet) {}

    /// Whether a transaction that is open in `group` may touch `key`.
    fn is_in(&self, _group: GroupId, _key: &Key) -> bool {
        true
    }

    /// The same for all keys of a range.
    fn is_all_in(&self, _group: GroupId, _range: &KeyRange) -> bool {
        true
    }

    /// A row of the catalog, which no footprint declares.
    fn catalog(&self, key: &Key) -> Option<Value> {
        self.get(key).map(|found| found.value)
    }

    /// The rows of the catalog in this range.
    fn scan_catalog(&self, range: &KeyRange) -> Vec<(Key, Versioned)> {
        self.scan(range, Portion::of_entries(usize::MAX), Direction::Forward)
    }

    /// The same snapshot with the values that have expired, if this one hides them.
    fn with_expired(&self) -> Option<&dyn View> {
        None
    }
}

/// How much a scan returns at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Portion {
    /// How many entries.
    pub entries: usize,
    /// How many bytes of keys and values. The entry that reaches this number is the last one, so a
    /// scan returns at least one entry if there is any.
    pub bytes: usize,
}

impl Portion {
    /// A portion of so many entries, whatever their size.
    pub fn of_entries(entries: usize) -> Self {
        let bytes = usize::MAX;
        Self { entries, bytes }
    }

    /// Whether `found` fills the portion, so that there may be more entries after it. `found` is
    /// the result of a scan with this portion, which must allow at least one entry.
    pub fn is_filled_by(&self, found: &[(Key, Versioned)]) -> bool {
        let is_filled = || found.len() >= self.entries || found.iter().map(Self::bytes_of).sum::<usize>() >= self.bytes;
        !found.is_empty() && is_filled()
    }

    /// Bytes of the key and the value of an entry.
    #[inline]
    pub fn bytes_of((key, found): &(Key, Versioned)) -> usize {
        key.len() + found.value.len()
    }

    /// The portion of a range that several groups share. `found` has the portion of each.
    pub fn of_unordered(&self, mut found: Vec<(Key, Versioned)>, direction: Direction) -> Vec<(Key, Versioned)> {
        found.sort_by(|(one, _), (other, _)| match direction {
            Direction::Forward => one.cmp(other),
            Direction::Backward => other.cmp(one),
        });
        self.of(found.into_iter())
    }

    /// Takes entries from the front until the portion is full, and reads no further entry.
    pub fn of(&self, entries: impl Iterator<Item = (Key, Versioned)>) -> Vec<(Key, Versioned)> {
        let (mut taken, mut bytes) = (Vec::new(), 0);
        for entry in entries.take(self.entries) {
            bytes += Self::bytes_of(&entry);
            taken.push(entry);
            if bytes >= self.bytes {
                break;
            }
        }
        taken
    }
}
