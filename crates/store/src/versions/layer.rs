//! Versions in memory that lie on top of those on disk.
//!
//! Nearly every read is of a single key, and nearly every write is to an existing key. Both find
//! the key by its hash, which misses the processor's caches less often than a search in a tree.
//! Only the time of a search depends on the hash, and nothing else.

use indexmap::map::{Entry, RawEntryApiV1};

use super::arena::{Arena, Borrowed, Stored};
use super::order::Order;
use super::stretches::Chains;
use crate::touch::touch;
use plimsoll_core::key::{Key, KeyRange, TRANSIENT_PREFIX, Value};
use plimsoll_core::time::{Hlc, Timestamp};

/// The estimated size of a key, in addition to its versions and to its bytes if these are not kept
/// in place.
const KEY_BYTES: u64 = 64;

/// The estimated size of a key in an order that is kept, whose nodes are about half full.
const ORDERED_KEY_BYTES: u64 = 64;

/// How many keys a walk in their order touches at once.
const TOUCHED_AT_ONCE: usize = 32;

/// The versions that were written since the last flush began, or that a flush is writing. A
/// deletion in a layer hides what lies below.
#[derive(Debug, Default)]
pub(super) struct Layer {
    chains: Chains,
    arena: Arena,
    order: Order,
    /// Bytes of keys and values that were put here.
    bytes: u64,
    /// About how many bytes the keys take in memory.
    keys_bytes: u64,
    /// How many versions were put here.
    versions: u64,
    /// How many of them are [transient](TRANSIENT_PREFIX), and their bytes.
    transient: (u64, u64),
    /// No version here lies below this timestamp.
    lowest: Option<Timestamp>,
    /// No version here lies above this one.
    highest: Option<Timestamp>,
}

impl Layer {
    /// An empty layer for the versions after this one. It has room for a few more than this one
    /// has, because evaluation waits while a map grows. It takes over the memory of `spare`.
    pub(super) fn next(&self, spare: Self) -> Self {
        let more = |count: usize| count + count / 8;
        let Self { mut chains, arena, .. } = spare;
        chains.clear();
        chains.shrink_to(2 * self.keys());
        chains.reserve_exact(more(self.keys()));
        Self {
            chains,
            arena: arena.emptied(more(self.arena.bytes())),
            order: self.order.next(),
            ..Self::default()
        }
    }

    /// Takes out what is emptied at little cost, which keys with memory of their own are not.
    pub(super) fn take_buffers(&mut self) -> Self {
        if self.keys_bytes == KEY_BYTES * self.keys() as u64 {
            return std::mem::take(self);
        }
        Self {
            arena: std::mem::take(&mut self.arena),
            ..Self::default()
        }
    }

    /// The newest version of `key` at or below `at`, which may be a deletion. If it is `None`, the
    /// reader sees what lies below the layer.
    pub(super) fn reached(&self, key: &Key, at: Timestamp) -> Option<Borrowed<'_>> {
        self.arena.reached(*self.chains.get(key)?, at).map(Stored::version)
    }

    /// The timestamp of the newest version of `key`.
    pub(super) fn newest(&self, key: &Key) -> Option<Timestamp> {
        Some(self.arena.get(*self.chains.get(key)?).at)
    }

    /// [Touches](crate::touch) the newest versions of `keys`, and removes the keys that were
    /// found from the list.
    pub(super) fn fetch(&self, keys: &mut Vec<&Key>) {
        let hashes: Vec<u64> = keys.iter().map(|key| self.chains.hasher().hash_one(key)).collect();
        // To compare the keys here would wait for each of them in turn.
        let likely = |hash: &u64| self.chains.raw_entry_v1().from_hash(*hash, |_| true);
        let entries: Vec<_> = hashes.iter().map(likely).collect();
        self.touch(entries.iter().flatten());
        let mut entries = entries.into_iter();
        // Which of two like hashes comes first depends on the hasher's seed, and must not show.
        let is_other = |key: &Key, found: &Key| found != key && !self.chains.contains_key(key);
        keys.retain(|key| entries.next().flatten().is_none_or(|(found, _)| is_other(key, found)));
    }

    /// Touches what a write of `keys` will look at first.
    pub(super) fn touch_slots(&self, keys: &[&Key]) {
        let likely = |key: &&Key| {
            let hash = self.chains.hasher().hash_one(key);
            self.chains.raw_entry_v1().from_hash(hash, |_| true)
        };
        self.touch(Vec::from_iter(keys.iter().map(likely)).iter().flatten());
    }

    fn touch<'a>(&self, entries: impl Iterator<Item = &'a (&'a Key, &'a usize)> + Clone) {
        touch(entries.clone().map(|(key, head)| (key.as_bytes().len() ^ **head) as u8));
        touch(entries.map(|(_, head)| self.arena.touch(**head)));
    }

    /// The keys of `range`, ascending, with the version that a snapshot at `at` sees of each. Keys
    /// of which the snapshot sees only what lies below are left out.
    pub(super) fn scan(
        &self,
        range: &KeyRange,
        at: Timestamp,
    ) -> impl DoubleEndedIterator<Item = (&[u8], Borrowed<'_>)> + use<'_> {
        // A scan of an older snapshot must not make the layer keep an order.
        let is_seen = !range.is_empty() && self.lowest.is_some_and(|lowest| lowest <= at);
        let chains = is_seen.then(|| self.order.between(&self.chains, range.start(), range.end()));
        let chains = chains.into_iter().flatten();
        chains.filter_map(move |(key, head)| Some((key.as_bytes(), self.arena.reached(*head, at)?.version())))
    }

    /// The keys from `start` on, ascending. Each comes with the versions that a snapshot at or
    /// above `oldest` can see, the newest first.
    pub(super) fn chains_from<'a>(
        &'a self,
        start: Option<&Key>,
        oldest: Hlc,
    ) -> impl Iterator<Item = (&'a [u8], impl Iterator<Item = Borrowed<'a>> + use<'a>)> + use<'a> {
        let mut ordered = self.order.between(&self.chains, start.unwrap_or(&Key::default()), None);
        let touched = std::iter::from_fn(move || {
            let next: Vec<_> = ordered.by_ref().take(TOUCHED_AT_ONCE).collect();
            self.touch(next.iter());
            self.arena.touch_kept(next.iter().map(|(_, head)| **head), oldest);
            (!next.is_empty()).then_some(next)
        });
        let chains = touched.flatten();
        chains.map(move |(key, head)| (key.as_bytes(), self.arena.kept(*head, oldest).map(Stored::version)))
    }

    /// Adds a version. It must be above all versions of its key that lie below this layer. Panics
    /// if this layer has a version of the key that is not below the new one.
    ///
    /// No scan may come before a new key is [ordered](Self::order_from).
    pub(super) fn add(&mut self, key: &Key, at: Timestamp, value: Option<&[u8]>) {
        self.versions += 1;
        let key_bytes = key.len();
        let bytes = (key_bytes + value.map_or(0, <[u8]>::len)) as u64;
        self.bytes += bytes;
        if key.as_bytes().starts_with(TRANSIENT_PREFIX) {
            self.transient = (self.transient.0 + 1, self.transient.1 + bytes);
        }
        self.lowest = Some(self.lowest.map_or(at, |lowest| lowest.min(at)));
        self.highest = self.highest.max(Some(at));
        match self.chains.entry(key.clone()) {
            Entry::Vacant(place) => {
                self.keys_bytes += KEY_BYTES + apart(key_bytes);
                place.insert(self.arena.push(at, value, None));
            }
            Entry::Occupied(mut head) => {
                let last = self.arena.get(*head.get()).at;
                assert!(
                    last < at,
                    "{} has a version at {last}, so none can be written at {at}",
                    head.key()
                );
                head.insert(self.arena.push(at, value, Some(*head.get())));
            }
        }
    }

    /// Orders the keys that were added since the layer had `known_keys`. They must ascend.
    #[inline]
    pub(super) fn order_from(&mut self, known_keys: usize) {
        self.order.add(&self.chains, known_keys);
    }

    fn put(&mut self, key: &Key, at: Timestamp, value: Option<&[u8]>) {
        let known_keys = self.keys();
        self.add(key, at, value);
        self.order_from(known_keys);
    }

    /// Adds the versions of a newer layer.
    pub(super) fn absorb(&mut self, newer: &Self) {
        let mut versions = Vec::new();
        for (key, head) in &newer.chains {
            versions.extend(newer.arena.kept(*head, Hlc::ZERO));
            for version in versions.drain(..).rev() {
                self.put(key, version.at, version.value);
            }
        }
    }

    /// Whether its keys were written again and again, so that the next layer will be like it.
    pub(super) fn is_hot(&self) -> bool {
        let covered = self.versions - self.keys() as u64;
        covered * 4 > self.versions
    }

    /// The bytes of transient rows, and of the others if they have four versions each on average.
    pub(super) fn churned_bytes(&self) -> u64 {
        let (rows, bytes) = self.transient;
        match self.versions - rows >= 4 * (self.keys() as u64).saturating_sub(rows) {
            true => self.bytes,
            false => bytes,
        }
    }

    pub(super) fn highest(&self) -> Option<Timestamp> {
        self.highest
    }

    /// Bytes of keys and values that were put here.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// About how many bytes everything that was put here takes in memory.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.keys_bytes + self.arena.bytes() as u64
    }

    /// About how many bytes the order of the keys takes beside that.
    pub(super) fn order_bytes(&self) -> u64 {
        ORDERED_KEY_BYTES * self.order.kept_keys() as u64
    }

    /// The number of versions that were put here.
    pub(super) fn versions(&self) -> u64 {
        self.versions
    }

    /// How many keys the next scan may have to sort.
    pub(super) fn unsorted_keys(&self) -> usize {
        self.order.unsorted_keys(&self.chains)
    }

    /// The number of keys that have versions.
    pub(super) fn keys(&self) -> usize {
        self.chains.len()
    }
}

/// How many bytes of a key lie outside of the key itself.
fn apart(bytes: usize) -> u64 {
    if bytes > Value::SHORT_BYTES { bytes as u64 } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at;

    #[test]
    fn only_a_scan_that_sees_the_layer_makes_it_keep_an_order() {
        let (mut layer, all) = (Layer::default(), KeyRange::from(Key::default()));
        // The versions of a checkpoint come in the order of their keys, and not of their times.
        layer.put(&"a".into(), at(7), Some(b"x"));
        layer.put(&"b".into(), at(5), Some(b"x"));
        assert_eq!(layer.scan(&all, at(4)).count(), 0);
        layer.put(&"c".into(), at(8), None);
        assert_eq!(layer.order_bytes(), 0);
        assert_eq!(layer.scan(&all, at(5)).count(), 1);
        layer.put(&"d".into(), at(9), None);
        assert_eq!(layer.order_bytes(), 4 * ORDERED_KEY_BYTES);
    }
}
