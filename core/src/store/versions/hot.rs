//! The newest versions of recently written keys, kept in memory across flushes.
//!
//! A row that was just written is likely to be read by the next transactions. Finding it here
//! misses the processor's caches once, which is a fraction of a search in the layers and the sorted
//! runs.
//!
//! Every write passes through, so a row that is here is the newest version of its key. A key has
//! two places, and replaces the older of the rows in them. The hash is fixed: it decides which
//! reads go to the disk, and a simulated disk may fail them.

use xxhash_rust::xxh3::xxh3_64;

use crate::codec::Annexed;
use crate::key::{Key, KeyRange, Value};
use crate::store::touch::touch;
use crate::time::Timestamp;

/// Larger values would push many others out, and take long to decode in any case.
const VALUE_BYTES_MAX: usize = 2 << 10;

/// What an allocation takes beside its bytes.
const ALLOCATION_BYTES: usize = 32;

/// How many buckets there are at first. They double when half of their places are taken.
const BUCKETS_MIN: usize = 64;

#[derive(Clone, Debug)]
struct Row {
    key: Key,
    at: Timestamp,
    value: Value,
}

/// The two places of some keys. Processors load such a pair of cache lines together.
#[derive(Clone, Debug, Default)]
#[repr(align(128))]
struct Bucket([Option<Row>; 2]);

/// The hot rows of one store.
#[derive(Debug, Default)]
pub(super) struct HotRows {
    /// Their number is zero or a power of two.
    buckets: Vec<Bucket>,
    rows: usize,
    /// The bytes of keys and values that are too long to lie in their bucket.
    apart_bytes: usize,
    bytes_max: usize,
}

impl Row {
    #[inline]
    fn apart_bytes(&self) -> usize {
        apart_bytes(self.key.len()) + apart_bytes(self.value.len())
    }
}

/// The memory that a key or value of this length takes outside of its bucket.
#[inline]
fn apart_bytes(length: usize) -> usize {
    match length > Value::SHORT_BYTES {
        true => length + ALLOCATION_BYTES,
        false => 0,
    }
}

/// Index entries, which have nothing but an annex, outnumber rows and are seldom read by their
/// keys.
fn is_worth_keeping(value: &Value) -> bool {
    let bytes = value.as_bytes();
    bytes.len() <= VALUE_BYTES_MAX && Annexed::of(bytes).is_none_or(|row| !row.plain.is_empty())
}

impl HotRows {
    /// No rows yet, and room for about `bytes_max` bytes of them.
    pub(super) fn within(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            ..Self::default()
        }
    }

    fn place_of(&self, key: &Key) -> Option<usize> {
        Some(xxh3_64(key.as_bytes()) as usize & self.buckets.len().checked_sub(1)?)
    }

    /// The newest version of `key`, if it is here and a snapshot at `at` sees it.
    pub(super) fn reached(&self, key: &Key, at: Timestamp) -> Option<(Timestamp, Value)> {
        let row = self.find(self.place_of(key)?, key)?;
        (row.at <= at).then(|| (row.at, row.value.clone()))
    }

    fn find(&self, place: usize, key: &Key) -> Option<&Row> {
        self.buckets[place].0.iter().flatten().find(|row| row.key == *key)
    }

    /// [Touches](crate::store::touch) the rows of `keys`, and removes those that are here from
    /// `missing`, which has some of these keys in the same order.
    pub(super) fn fetch(&self, keys: &[&Key], missing: &mut Vec<&Key>) {
        let Some(mask) = self.buckets.len().checked_sub(1) else {
            return;
        };
        let places = Vec::from_iter(keys.iter().map(|key| xxh3_64(key.as_bytes()) as usize & mask));
        let rows = places.iter().map(|place| &self.buckets[*place].0);
        touch(rows.map(|[first, second]| u8::from(first.is_some()) ^ u8::from(second.is_some())));
        let mut placed = keys.iter().zip(places);
        missing.retain(|key| {
            let place = placed.find(|(other, _)| std::ptr::eq(**other, *key));
            place.is_none_or(|(_, place)| self.find(place, key).is_none())
        });
    }

    /// Notes the newest version of a key. `None` is a deletion.
    pub(super) fn put(&mut self, key: Key, at: Timestamp, value: Option<Value>) {
        if self.rows >= self.buckets.len() {
            self.grow();
        }
        let Some(place) = self.place_of(&key) else { return };
        let (value, bytes_left) = (value.filter(is_worth_keeping), self.bytes_max - self.bytes());
        let rows = &mut self.buckets[place].0;
        let own = rows
            .iter()
            .position(|row| row.as_ref().is_some_and(|row| row.key == key));
        let Some(value) = value else {
            return own.into_iter().for_each(|own| self.remove(place, own));
        };
        if let Some(row) = own.and_then(|own| rows[own].as_mut())
            && apart_bytes(value.len()) <= bytes_left
        {
            self.apart_bytes = self.apart_bytes + apart_bytes(value.len()) - apart_bytes(row.value.len());
            (row.at, row.value) = (at, value);
            return;
        }
        let written_at = |number: usize| rows[number].as_ref().map(|row| row.at);
        let number = own.unwrap_or_else(|| usize::from(written_at(1) < written_at(0)));
        self.remove(place, number);
        let row = Row { key, at, value };
        let bytes = row.apart_bytes();
        if self.bytes() + bytes > self.bytes_max {
            // So the room of rows that are no longer written goes to others in time.
            self.remove(place, 1 - number);
        }
        if self.bytes() + bytes <= self.bytes_max {
            (self.rows, self.apart_bytes) = (self.rows + 1, self.apart_bytes + bytes);
            self.buckets[place].0[number] = Some(row);
        }
    }

    /// Forgets the rows of a range that is deleted as a whole.
    pub(super) fn erase(&mut self, range: &KeyRange) {
        for (place, number) in (0..self.buckets.len()).flat_map(|place| [(place, 0), (place, 1)]) {
            if self.buckets[place].0[number]
                .as_ref()
                .is_some_and(|row| range.contains(&row.key))
            {
                self.remove(place, number);
            }
        }
    }

    #[inline]
    fn remove(&mut self, place: usize, number: usize) {
        if let Some(row) = self.buckets[place].0[number].take() {
            (self.rows, self.apart_bytes) = (self.rows - 1, self.apart_bytes - row.apart_bytes());
        }
    }

    fn bytes(&self) -> usize {
        size_of_val(&self.buckets[..]) + self.apart_bytes
    }

    /// Doubles the buckets, if that leaves room for twice as many rows like the present ones.
    fn grow(&mut self) {
        let count = BUCKETS_MIN.max(2 * self.buckets.len());
        if count * size_of::<Bucket>() + 2 * self.apart_bytes > self.bytes_max {
            return;
        }
        let before = std::mem::replace(&mut self.buckets, vec![Bucket::default(); count]);
        for row in before.into_iter().flat_map(|bucket| bucket.0).flatten() {
            let place = self.place_of(&row.key).expect("there are buckets");
            let free = self.buckets[place].0.iter_mut().find(|row| row.is_none());
            *free.expect("a bucket gets rows from only one that was before") = Some(row);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::time::at;

    fn key(number: u16) -> Key {
        Key::new(number.to_be_bytes())
    }

    #[test]
    fn nearly_all_rows_are_kept_while_there_is_room_and_the_last_ones_when_there_is_not() {
        let kept = |bytes_max, numbers: std::ops::Range<u16>| {
            let mut hot = HotRows::within(bytes_max);
            (0..10_000).for_each(|number| hot.put(key(number), at(number.into()), Some(Value::new([7; 100]))));
            numbers
                .filter(|number| hot.reached(&key(*number), at(10_000)).is_some())
                .count()
        };
        assert!(kept(16 << 20, 0..10_000) > 8_000);
        assert!(kept(256 << 10, 9_900..10_000) > 80 && kept(256 << 10, 0..1_000) < 20);
        assert_eq!(kept(0, 0..10_000), 0);
    }

    proptest! {
        #[test]
        fn a_row_that_is_found_is_the_newest_and_the_rows_stay_within_their_bytes(
            bytes_max in 0..60_000_usize,
            writes in proptest::collection::vec((0..300_u16, 0..VALUE_BYTES_MAX + 200, 0..20_u16), 1..600),
        ) {
            let (mut hot, mut newest) = (HotRows::within(bytes_max), BTreeMap::new());
            for ((number, length, kind), time) in writes.into_iter().zip(1..) {
                let value = (kind > 2).then(|| Value::new(vec![1; if kind > 6 { length % 30 } else { length }]));
                if kind == 0 {
                    let range = KeyRange::new(key(number), key(number + 20));
                    hot.erase(&range);
                    newest.retain(|key, _| !range.contains(key));
                } else {
                    hot.put(key(number), at(time), value.clone());
                    newest.insert(key(number), value.map(|value| (at(time), value)));
                    prop_assert_eq!(hot.reached(&key(number), at(time - 1)), None);
                }
                prop_assert!(hot.bytes() <= bytes_max);
            }
            for key in (0..300).map(key) {
                let found = hot.reached(&key, at(1_000));
                prop_assert!(found.is_none() || found.as_ref() == newest.get(&key).and_then(Option::as_ref));
            }
        }
    }
}
