//! The newest versions of recently written keys, kept in memory across flushes.
//!
//! A row that was just written is likely to be read by the next transactions. Finding it here
//! misses the processor's caches once or twice, which is a fraction of a search in the layers and
//! the sorted runs.
//!
//! Every write passes through, so a row that is here is the newest version of its key. A key
//! belongs to one set of slots, whose rows are replaced in turn once it is full. The hash is fixed:
//! it decides which reads go to the disk, and a simulated disk may fail them.

use crate::runs::hash_of;
use crate::touch::touch;
use plimsoll_core::codec::is_only_annex;
use plimsoll_core::id::NodeId;
use plimsoll_core::key::{Key, KeyRange, Value};
use plimsoll_core::time::{Hlc, Timestamp};

/// Larger values would push many others out, and take long to decode in any case.
const VALUE_BYTES_MAX: usize = 2 << 10;

/// What an allocation takes beside its bytes.
const ALLOCATION_BYTES: usize = 32;

/// The slots of a set. With so many, hardly any set overflows in a table that is half full.
const WAYS: usize = 16;

/// How many sets there are at first. They double when half of their slots are taken.
const SETS_MIN: usize = 8;

const SET_BYTES: usize = size_of::<Tags>() + size_of::<u8>() + WAYS * size_of::<Option<Row>>();

/// A row fills one line of the processor's caches.
#[derive(Debug)]
#[repr(align(64))]
struct Row {
    key: Key,
    value: Value,
    /// A timestamp as a whole would leave no room for the address.
    hlc: Hlc,
    node: NodeId,
    address: Address,
}

const _: () = assert!(size_of::<Option<Row>>() == 64);

/// A byte for each slot of a set: zero if it is free, and otherwise seven bits of its key's hash
/// below a set bit. A search looks at all of them at once, and at few rows but the right one.
#[derive(Clone, Copy, Debug, Default)]
struct Tags([u8; WAYS]);

/// The tag of a key, above 24 bits of its hash that choose its set.
#[derive(Clone, Copy, Debug)]
struct Address(u32);

/// The hot rows of one store.
#[derive(Debug, Default)]
pub(super) struct HotRows {
    /// The number of sets is zero or a power of two.
    tags: Vec<Tags>,
    /// For each set, the way whose row is replaced next.
    turns: Vec<u8>,
    slots: Vec<Option<Row>>,
    rows: usize,
    /// The bytes of keys and values that are too long to lie in their slot.
    apart_bytes: usize,
    bytes_max: usize,
    /// A bit for the length of each key that has been here, modulo 64. Most keys of index entries
    /// are ruled out by that alone.
    lengths: u64,
}

impl Address {
    #[inline(always)]
    fn of(hash: u64) -> Self {
        Self(((hash >> 56) as u32 | 0x80) << 24 | hash as u32 & 0xff_ffff)
    }

    #[inline(always)]
    fn tag(self) -> u8 {
        (self.0 >> 24) as u8
    }

    /// Its set among so many, which is a power of two.
    #[inline(always)]
    fn set(self, sets: usize) -> usize {
        self.0 as usize & 0xff_ffff & sets.wrapping_sub(1)
    }
}

impl Tags {
    /// This takes a few instructions for all ways together, as long as the loop has no exit.
    #[inline(always)]
    fn has(self, tag: u8) -> bool {
        self.0.iter().fold(false, |has, own| has | (*own == tag))
    }

    /// The ways that have this tag, ascending.
    #[inline(always)]
    fn ways(self, tag: u8) -> impl Iterator<Item = usize> {
        const LOW: u128 = u128::from_ne_bytes([0x7f; WAYS]);
        let differences = u128::from_le_bytes(self.0) ^ u128::from_ne_bytes([tag; WAYS]);
        // Only in a byte that is zero does the sum leave the highest bit clear.
        let mut found = !((differences & LOW).wrapping_add(LOW) | differences | LOW);
        std::iter::from_fn(move || {
            let way = (found != 0).then(|| found.trailing_zeros() as usize / 8)?;
            found &= found.wrapping_sub(1);
            Some(way)
        })
    }
}

impl Row {
    #[inline]
    fn apart_bytes(&self) -> usize {
        apart_bytes(self.key.len()) + apart_bytes(self.value.len())
    }
}

/// The memory that a key or value of this length takes outside of its slot.
#[inline]
fn apart_bytes(length: usize) -> usize {
    match length > Value::SHORT_BYTES {
        true => length + ALLOCATION_BYTES,
        false => 0,
    }
}

/// Index entries, which have nothing but an annex, outnumber rows and are seldom read by their
/// keys.
#[inline]
fn is_worth_keeping(value: &Value) -> bool {
    let bytes = value.as_bytes();
    bytes.len() <= VALUE_BYTES_MAX && !is_only_annex(bytes)
}

impl HotRows {
    /// No rows yet, and room for about `bytes_max` bytes of them.
    pub(super) fn within(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            ..Self::default()
        }
    }

    /// Whether `key` may be here.
    #[inline(always)]
    fn may_have(&self, key: &Key) -> bool {
        self.lengths >> (key.len() % 64) & 1 != 0
    }

    /// The slots that may hold the key with this address.
    #[inline(always)]
    fn candidates(&self, address: Address) -> impl Iterator<Item = usize> + use<> {
        let set = address.set(self.tags.len());
        self.tags[set].ways(address.tag()).map(move |way| (set * WAYS) | way)
    }

    #[inline(always)]
    fn find(&self, address: Address, key: &Key) -> Option<usize> {
        if !self.tags.get(address.set(self.tags.len()))?.has(address.tag()) {
            return None;
        }
        let has_key = |slot: &usize| self.slots[*slot].as_ref().is_some_and(|row| row.key == *key);
        self.candidates(address).find(has_key)
    }

    /// The newest version of `key`, which has [this hash](hash_of), if it is here and a snapshot at
    /// `at` sees it.
    #[inline(always)]
    pub(super) fn reached(&self, key: &Key, hash: u64, at: Timestamp) -> Option<(Timestamp, Value)> {
        let row = self.slots[self.find(Address::of(hash), key)?].as_ref()?;
        let written = Timestamp {
            hlc: row.hlc,
            node: row.node,
        };
        (written <= at).then(|| (written, row.value.clone()))
    }

    /// [Touches](crate::touch) the rows of `keys`, and removes the keys that are probably
    /// here from the list.
    pub(super) fn fetch(&self, keys: &mut Vec<&Key>) {
        let sets = self.tags.len();
        if sets == 0 {
            return;
        }
        let addresses = Vec::from_iter(keys.iter().map(|key| Address::of(hash_of(key.as_bytes()))));
        touch(addresses.iter().map(|address| self.tags[address.set(sets)].0[0]));
        let (mut addresses, mut touched) = (addresses.into_iter(), false);
        keys.retain(|_| {
            let slot = addresses.next().and_then(|address| self.candidates(address).next());
            touched ^= slot.is_some_and(|slot| self.slots[slot].is_some());
            slot.is_none()
        });
        touch([touched.into()].into_iter());
    }

    /// Notes the newest version of a key. `None` is a deletion.
    #[inline(always)]
    pub(super) fn put(&mut self, key: Key, at: Timestamp, value: Option<Value>) {
        match value {
            Some(value) if is_worth_keeping(&value) => self.keep(key, at, value),
            _ => self.forget(&key),
        }
    }

    /// Notes that the newest version of a key is not to be kept.
    #[inline(always)]
    pub(super) fn forget(&mut self, key: &Key) {
        if self.may_have(key)
            && let Some(slot) = self.find(Address::of(hash_of(key.as_bytes())), key)
        {
            self.remove(slot);
        }
    }

    fn keep(&mut self, mut key: Key, at: Timestamp, mut value: Value) {
        if self.rows >= self.slots.len() / 2 {
            self.grow();
        }
        if self.tags.is_empty() {
            return;
        }
        // Either may lie in a buffer with the rest of its write set.
        key.detach();
        value.detach();
        let address = Address::of(hash_of(key.as_bytes()));
        if let Some(own) = self.find(address, &key) {
            let (bytes, bytes_left) = (apart_bytes(value.len()), self.bytes_max - self.bytes());
            match &mut self.slots[own] {
                Some(row) if bytes <= bytes_left => {
                    self.apart_bytes = self.apart_bytes + bytes - apart_bytes(row.value.len());
                    (row.hlc, row.node, row.value) = (at.hlc, at.node, value);
                    return;
                }
                _ => self.remove(own),
            }
        }
        self.add(Row {
            key,
            value,
            hlc: at.hlc,
            node: at.node,
            address,
        });
    }

    #[inline(always)]
    fn add(&mut self, row: Row) {
        let (set, tag) = (row.address.set(self.tags.len()), row.address.tag());
        let bytes = row.apart_bytes();
        self.lengths |= 1 << (row.key.len() % 64);
        // Two rows may go, so the room of rows that are no longer written goes to others in time.
        for _ in 0..=2 {
            let fits = self.bytes() + bytes <= self.bytes_max;
            if let Some(way) = self.tags[set].ways(0).next().filter(|_| fits) {
                (self.rows, self.apart_bytes) = (self.rows + 1, self.apart_bytes + bytes);
                (self.tags[set].0[way], self.slots[set * WAYS + way]) = (tag, Some(row));
                return;
            }
            self.evict(set);
        }
    }

    /// Removes the row of a set whose turn it is.
    fn evict(&mut self, set: usize) {
        let mut ways = (0..WAYS).map(|later| (usize::from(self.turns[set]) + later) % WAYS);
        if let Some(way) = ways.find(|way| self.tags[set].0[*way] != 0) {
            self.turns[set] = way as u8 + 1;
            self.remove(set * WAYS + way);
        }
    }

    /// Forgets the rows of a range that is deleted as a whole.
    pub(super) fn erase(&mut self, range: &KeyRange) {
        for slot in 0..self.slots.len() {
            if self.slots[slot].as_ref().is_some_and(|row| range.contains(&row.key)) {
                self.remove(slot);
            }
        }
    }

    fn remove(&mut self, slot: usize) {
        if let Some(row) = self.slots[slot].take() {
            self.tags[slot / WAYS].0[slot % WAYS] = 0;
            (self.rows, self.apart_bytes) = (self.rows - 1, self.apart_bytes - row.apart_bytes());
        }
    }

    #[inline]
    fn bytes(&self) -> usize {
        self.tags.len() * SET_BYTES + self.apart_bytes
    }

    /// Doubles the sets, if that leaves room for twice as many rows like the present ones.
    fn grow(&mut self) {
        let sets = SETS_MIN.max(2 * self.tags.len());
        if sets * SET_BYTES + 2 * self.apart_bytes > self.bytes_max {
            return;
        }
        let slots = Vec::from_iter(std::iter::repeat_with(|| None).take(sets * WAYS));
        let before = std::mem::replace(&mut self.slots, slots);
        (self.tags, self.turns) = (vec![Tags::default(); sets], vec![0; sets]);
        // A set gets rows from only one that was before, so they fit.
        let mut taken = vec![0_u8; sets];
        for row in before.into_iter().flatten() {
            let (set, tag) = (row.address.set(sets), row.address.tag());
            let way = usize::from(taken[set]);
            taken[set] += 1;
            (self.tags[set].0[way], self.slots[set * WAYS + way]) = (tag, Some(row));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::testing::at;

    fn key(number: u16) -> Key {
        Key::joined([&number.to_be_bytes(), &[0; 2][..usize::from(number % 3)]])
    }

    fn reached(hot: &HotRows, key: &Key, time: u64) -> Option<(Timestamp, Value)> {
        hot.reached(key, hash_of(key.as_bytes()), at(time))
    }

    #[test]
    fn nearly_all_rows_are_kept_while_there_is_room_and_the_last_ones_when_there_is_not() {
        let kept = |bytes_max, numbers: std::ops::Range<u16>| {
            let mut hot = HotRows::within(bytes_max);
            (0..10_000).for_each(|number| hot.put(key(number), at(number.into()), Some(Value::new([7; 100]))));
            numbers
                .filter(|number| reached(&hot, &key(*number), 10_000).is_some())
                .count()
        };
        assert!(kept(16 << 20, 0..10_000) > 9_900);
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
                    prop_assert_eq!(reached(&hot, &key(number), time - 1), None);
                }
                prop_assert!(hot.bytes() <= bytes_max);
            }
            for key in (0..300).map(key) {
                let found = reached(&hot, &key, 1_000);
                prop_assert!(found.is_none() || found.as_ref() == newest.get(&key).and_then(Option::as_ref));
            }
        }
    }
}
