//! Versions in memory that lie on top of those on disk.
//!
//! Nearly every read is of a single key, and nearly every write is to an existing key. Both find
//! the key by its hash, which misses the processor's caches less often than a search in a tree.
//! Only the time of a search depends on the hash, and nothing else.

use super::arena::{Arena, Borrowed, Stamp, Stored};
use super::chains::Chains;
use super::order::{Order, apart};
use crate::touch::touch;
use plimsoll_core::key::{Key, KeyRange, TRANSIENT_PREFIX};
use plimsoll_core::time::{Hlc, Timestamp};

/// The estimated size of a key, in addition to its versions and to its bytes unless these are few.
const KEY_BYTES: u64 = 64;

/// How many keys a walk in their order touches at once.
pub(super) const TOUCHED_AT_ONCE: usize = 32;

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
        let Self { chains, arena, .. } = spare;
        Self {
            chains: chains.emptied(&self.chains),
            arena: arena.emptied(more(self.arena.bytes())),
            order: self.order.next(),
            ..Self::default()
        }
    }

    /// Takes out what is emptied at little cost, which the order is not.
    pub(super) fn take_buffers(&mut self) -> Self {
        Self {
            chains: std::mem::take(&mut self.chains),
            arena: std::mem::take(&mut self.arena),
            ..Self::default()
        }
    }

    /// The newest version of `key` at or below `at`, which may be a deletion. If it is `None`, the
    /// reader sees what lies below the layer.
    #[inline]
    pub(super) fn reached(&self, key: &[u8], at: Timestamp) -> Option<Borrowed<'_>> {
        self.arena.reached(self.chains.head_of(key)?, at).map(Stored::version)
    }

    /// The timestamp of the newest version of `key`.
    pub(super) fn newest(&self, key: &Key) -> Option<Timestamp> {
        Some(self.arena.get(self.chains.head_of(key.as_bytes())?).at)
    }

    /// [Touches](crate::touch) the newest versions of `keys`, and removes the keys that were
    /// found from the list.
    pub(super) fn fetch(&self, keys: &mut Vec<&Key>) {
        if self.keys() == 0 || keys.is_empty() {
            return;
        }
        let heads = Vec::from_iter(self.chains.heads_of(keys.iter().map(|key| key.as_bytes())));
        touch(heads.iter().flatten().map(|head| self.arena.touch(*head)));
        let mut heads = heads.into_iter();
        keys.retain(|_| heads.next().flatten().is_none());
    }

    /// Touches what a write of `keys` will look at first.
    pub(super) fn touch_slots(&self, keys: &[&Key]) {
        if self.keys() > 0 {
            let heads = self.chains.heads_of(keys.iter().map(|key| key.as_bytes()));
            touch(heads.flatten().map(|head| self.arena.touch(head)));
        }
    }

    /// Touches the versions of the keys at these places that a snapshot at or above `oldest` can
    /// see.
    pub(super) fn touch(&self, places: &[usize], oldest: Hlc) {
        let heads = places.iter().map(|place| self.chains.at(*place).1);
        touch(heads.clone().map(|head| self.arena.touch(head)));
        if self.versions > self.keys() as u64 {
            self.arena.touch_kept(heads, oldest);
        }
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
        let places = is_seen.then(|| self.order.between(&self.chains, range.start(), range.end()));
        places.into_iter().flatten().filter_map(move |place| {
            let (key, head) = self.chains.at(place);
            Some((key, self.arena.reached(head, at)?.version()))
        })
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
            let mut next = Vec::with_capacity(TOUCHED_AT_ONCE);
            next.extend(ordered.by_ref().take(TOUCHED_AT_ONCE));
            self.touch(&next, oldest);
            (!next.is_empty()).then_some(next)
        });
        touched.flatten().map(move |place| {
            let (key, head) = self.chains.at(place);
            (key, self.arena.kept(head, oldest).map(Stored::version))
        })
    }

    /// The places of all keys, in the order of the keys.
    pub(super) fn ordered_places(&self) -> Vec<usize> {
        self.order.all(&self.chains)
    }

    /// The key at a place, and its newest version.
    #[inline(always)]
    pub(super) fn newest_at(&self, place: usize) -> (&[u8], Stored<'_>) {
        let (key, head) = self.chains.at(place);
        (key, self.arena.get(head))
    }

    /// The versions of the key at a place that a snapshot at or above `oldest` can see, the newest
    /// first.
    pub(super) fn kept_at(&self, place: usize, oldest: Hlc) -> impl Iterator<Item = Borrowed<'_>> {
        self.arena.kept(self.chains.at(place).1, oldest).map(Stored::version)
    }

    /// Prepares to [add](Self::add) one or more versions at `at`.
    #[inline]
    pub(super) fn stamp(&mut self, at: Timestamp) -> Stamp {
        self.lowest = Some(self.lowest.map_or(at, |lowest| lowest.min(at)));
        self.highest = self.highest.max(Some(at));
        self.arena.stamp(at)
    }

    /// Adds a version. It must be above all versions of its key that lie below this layer. Panics
    /// if this layer has a version of the key that is not below the new one.
    ///
    /// No scan may come before a new key is [ordered](Self::order_from).
    #[inline(always)]
    pub(super) fn add(&mut self, key: &[u8], stamp: &Stamp, value: Option<&[u8]>) {
        self.versions += 1;
        let bytes = (key.len() + value.map_or(0, <[u8]>::len)) as u64;
        self.bytes += bytes;
        if key.starts_with(TRANSIENT_PREFIX) {
            self.transient = (self.transient.0 + 1, self.transient.1 + bytes);
        }
        self.chains.update(
            key,
            #[inline(always)]
            |before| {
                let Some(before) = before else {
                    self.keys_bytes += KEY_BYTES + apart(key.len());
                    return self.arena.push(stamp, value, None);
                };
                let (last, at) = (self.arena.get(before).at, stamp.at);
                assert!(
                    last < at,
                    "{} has a version at {last}, so none can be written at {at}",
                    Key::new(key)
                );
                self.arena.push(stamp, value, Some(before))
            },
        );
    }

    /// Orders the keys that were added since the layer had `known_keys`. They must ascend.
    #[inline]
    pub(super) fn order_from(&mut self, known_keys: usize) {
        self.order.add(&self.chains, known_keys);
    }

    fn put(&mut self, key: &[u8], at: Timestamp, value: Option<&[u8]>) {
        let known_keys = self.keys();
        let stamp = self.stamp(at);
        self.add(key, &stamp, value);
        self.order_from(known_keys);
    }

    /// Adds the versions of a newer layer.
    pub(super) fn absorb(&mut self, newer: &Self) {
        let mut versions = Vec::new();
        for place in 0..newer.keys() {
            versions.extend(newer.kept_at(place, Hlc::ZERO));
            for (at, value) in versions.drain(..).rev() {
                self.put(newer.chains.key(place), at, value);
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
        self.order.kept_bytes()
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at;

    #[test]
    fn only_a_scan_that_sees_the_layer_makes_it_keep_an_order() {
        let (mut layer, all) = (Layer::default(), KeyRange::from(Key::default()));
        // The versions of a checkpoint come in the order of their keys, and not of their times.
        layer.put(b"a", at(7), Some(b"x"));
        layer.put(b"b", at(5), Some(b"x"));
        assert_eq!(layer.scan(&all, at(4)).count(), 0);
        layer.put(b"c", at(8), None);
        assert_eq!(layer.order_bytes(), 0);
        assert_eq!(layer.scan(&all, at(5)).count(), 1);
        layer.put(b"d", at(9), None);
        assert_eq!(layer.order_bytes(), 4 * 64);
    }
}
