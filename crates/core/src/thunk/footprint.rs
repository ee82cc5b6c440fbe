//! Methods that build footprints and query them.

use crate::key::{Key, KeyRange};
use crate::transaction::Footprint;

impl Footprint {
    /// The footprint of an open transaction.
    #[inline]
    #[doc(hidden)]
    pub fn of_all_keys() -> Self {
        Self {
            ranges: vec![KeyRange::from(Key::default())],
            ..Self::new()
        }
    }

    /// A footprint that touches nothing.
    pub const fn new() -> Self {
        Self {
            reads: Vec::new(),
            ranges: Vec::new(),
            writes: Vec::new(),
        }
    }

    /// Adds a key that may be read.
    #[must_use]
    pub fn read(mut self, key: impl Into<Key>) -> Self {
        insert(&mut self.reads, key.into());
        self
    }

    /// Adds keys that may be read.
    #[must_use]
    pub fn read_all(self, keys: impl IntoIterator<Item: Into<Key>>) -> Self {
        keys.into_iter().fold(self, Self::read)
    }

    /// Adds a range that may be scanned.
    #[must_use]
    pub fn scan(mut self, range: KeyRange) -> Self {
        insert(&mut self.ranges, range);
        self
    }

    /// Adds ranges that may be scanned.
    #[must_use]
    pub fn scan_all(self, ranges: impl IntoIterator<Item = KeyRange>) -> Self {
        ranges.into_iter().fold(self, Self::scan)
    }

    /// Adds a key that may be written, and read as well.
    #[must_use]
    pub fn write(mut self, key: impl Into<Key>) -> Self {
        insert(&mut self.writes, key.into());
        self
    }

    /// Adds keys that may be written, and read as well.
    #[must_use]
    pub fn write_all(self, keys: impl IntoIterator<Item: Into<Key>>) -> Self {
        keys.into_iter().fold(self, Self::write)
    }

    /// Adds everything that another footprint declares.
    #[must_use]
    pub fn and(self, other: &Self) -> Self {
        let all = self.read_all(other.reads.iter().cloned());
        all.scan_all(other.ranges.iter().cloned())
            .write_all(other.writes.iter().cloned())
    }

    /// Sorts every list and removes duplicates. The lists are public, so a thunk may fill them in
    /// any order, but peers refuse a record whose footprint is out of order.
    #[must_use]
    #[inline]
    pub fn in_order(mut self) -> Self {
        if !self.is_empty() {
            put_in_order(&mut self.reads);
            put_in_order(&mut self.ranges);
            put_in_order(&mut self.writes);
        }
        self
    }

    /// Whether `key` may be read. A range gives no key that belongs to Plimsoll.
    pub fn may_read(&self, key: &Key) -> bool {
        has(&self.writes, key)
            || has(&self.reads, key)
            || !key.is_system() && self.ranges.iter().any(|range| range.contains(key))
    }

    /// Whether `range` may be scanned. One declared range must cover all of it.
    pub fn may_scan(&self, range: &KeyRange) -> bool {
        range.is_empty() || self.ranges.iter().any(|declared| declared.covers(range))
    }

    /// Whether `key` may be written.
    pub fn may_write(&self, key: &Key) -> bool {
        has(&self.writes, key)
    }

    /// Whether one footprint may write what the other may touch. If not, their transactions may be
    /// evaluated in either order, or at the same time.
    ///
    /// *Cost*: one search in the other footprint for every written key.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        self.writes.iter().any(|key| other.may_read(key)) || other.writes.iter().any(|key| self.may_read(key))
    }

    /// A declared key, or the start of a declared range, that belongs to Plimsoll.
    pub(super) fn system_key(&self) -> Option<&Key> {
        let keys = self.reads.iter().chain(&self.writes);
        let mut keys = keys.chain(self.ranges.iter().map(KeyRange::start));
        keys.find(|key| key.is_system())
    }

    /// The single keys that it reads or writes, each once.
    #[doc(hidden)]
    pub fn named(&self) -> impl Iterator<Item = &Key> + Clone {
        let read = self.reads.iter().filter(|key| !self.may_write(key));
        read.chain(&self.writes)
    }

    /// How many keys and ranges are declared.
    #[inline]
    pub fn len(&self) -> usize {
        self.reads.len() + self.ranges.len() + self.writes.len()
    }

    /// Whether nothing is declared.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// All keys that the footprint names, including the ends of ranges.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        let ends = self
            .ranges
            .iter()
            .flat_map(|range| [Some(range.start()), range.end()])
            .flatten();
        self.reads.iter().chain(&self.writes).chain(ends)
    }
}

/// Whether a sorted list has this key. To test for equality costs a fraction of a comparison.
#[inline]
fn has(list: &[Key], key: &Key) -> bool {
    match list.len() {
        ..=8 => list.contains(key),
        _ => list.binary_search(key).is_ok(),
    }
}

fn put_in_order<T: Ord>(list: &mut Vec<T>) {
    if !list.is_sorted_by(|one, next| one < next) {
        list.sort_unstable();
        list.dedup();
    }
}

/// Inserts `item` into a sorted list without duplicates. Keys mostly come in order.
fn insert<T: Ord>(list: &mut Vec<T>, item: T) {
    if list.last().is_none_or(|last| *last < item) {
        list.push(item);
    } else if let Err(place) = list.binary_search(&item) {
        list.insert(place, item);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Footprints of few one-byte keys, so that they often share some. Their lists are filled by
    /// hand, in any order.
    fn footprint() -> impl Strategy<Value = Footprint> {
        let keys = || proptest::collection::vec((0..8_u8).prop_map(|byte| Key::new(vec![byte])), 0..4);
        let ends = proptest::collection::vec((0..8_u8, 0..9_u8), 0..2);
        (keys(), ends, keys()).prop_map(|(reads, ends, writes)| Footprint {
            reads,
            ranges: ends
                .into_iter()
                .map(|(start, end)| KeyRange::new(Key::new(vec![start]), Key::new(vec![end])))
                .collect(),
            writes,
        })
    }

    fn all_keys() -> Vec<Key> {
        (0..9_u8).map(|byte| Key::new(vec![byte])).collect()
    }

    proptest! {
        #[test]
        fn footprints_conflict_when_one_writes_a_key_that_the_other_touches(one in footprint(), other in footprint()) {
            let (one, other) = (one.in_order(), other.in_order());
            let meets = |writer: &Footprint, reader: &Footprint| {
                all_keys().iter().any(|key| {
                    let touches = reader.reads.contains(key)
                        || reader.writes.contains(key)
                        || reader.ranges.iter().any(|range| range.contains(key));
                    writer.writes.contains(key) && touches
                })
            };
            prop_assert_eq!(one.conflicts_with(&other), meets(&one, &other) || meets(&other, &one));
            prop_assert_eq!(one.conflicts_with(&other), other.conflicts_with(&one));
        }

        #[test]
        fn a_footprint_put_in_order_is_what_the_builder_would_have_made(raw in footprint()) {
            let built = Footprint::new().read_all(raw.reads.clone()).write_all(raw.writes.clone());
            let built = raw.ranges.iter().cloned().fold(built, Footprint::scan);
            prop_assert_eq!(raw.in_order(), built);
        }
    }

    #[test]
    fn lists_are_sorted_and_hold_nothing_twice() {
        let footprint = Footprint::new()
            .write_all(["c", "a", "b", "a"].map(Key::from))
            .read("z");
        assert_eq!(footprint.writes, ["a", "b", "c"].map(Key::from));
        assert_eq!(footprint.len(), 4);
    }

    #[test]
    fn a_written_key_and_a_key_in_a_range_may_be_read_but_not_the_other_way_round() {
        let footprint = Footprint::new().write("w").read("r").scan(KeyRange::prefix("p".into()));
        assert!(["w", "r", "p1"].iter().all(|key| footprint.may_read(&Key::from(*key))));
        assert!(!footprint.may_read(&"x".into()));
        assert!(!footprint.may_write(&"r".into()) && !footprint.may_write(&"p1".into()));
        assert!(footprint.may_scan(&KeyRange::prefix("p1".into())));
        assert!(!footprint.may_scan(&KeyRange::prefix("w".into())));
    }
}
