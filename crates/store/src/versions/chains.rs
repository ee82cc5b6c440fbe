//! The keys of a layer, each with the *head* of its chain of versions: the place of the newest one
//! in the arena.
//!
//! Keys are copied into one buffer, so they need no allocation and keep no memory of a write set
//! alive. A table with linear probing finds them. Its hash has a secret seed, so nobody can choose
//! keys that collide, and only the time of a search depends on it.

use std::hash::{BuildHasher, Hasher};

use ahash::RandomState;

use crate::touch::touch;

/// The size of a record's header, and what records are aligned to.
const WORD: usize = 8;

const SLOTS_MIN: usize = 16;

/// A key with the head of its chain.
pub(super) type Chain<'a> = (&'a [u8], usize);

/// A map from keys to heads. The *place* of a key is the number of keys that came before it.
#[derive(Debug, Default)]
pub(super) struct Chains {
    hasher: RandomState,
    /// Zero if free, and otherwise a key's hash above the start of its record. At least half of
    /// them are free, and their number is zero or a power of two.
    slots: Vec<u64>,
    /// For each key a word with its head above 16 bits for its length, and then its bytes.
    records: Vec<u8>,
    /// Where the record of each place starts, in words.
    starts: Vec<u32>,
}

impl Chains {
    /// An empty map with room for a few more keys than `like` has, in the memory of this one.
    pub(super) fn emptied(mut self, like: &Self) -> Self {
        fn empty<T>(list: &mut Vec<T>, length: usize) {
            list.clear();
            list.shrink_to(2 * length);
            list.reserve_exact(length + length / 8);
        }

        empty(&mut self.records, like.records.len());
        empty(&mut self.starts, like.len());
        let slots = match like.len() {
            0 => 0,
            keys => (2 * (keys + keys / 8)).next_power_of_two(),
        };
        if self.slots.len() == slots {
            self.slots.fill(0);
        } else {
            self.slots = vec![0; slots];
        }
        self
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.starts.len()
    }

    #[inline(always)]
    pub(super) fn at(&self, place: usize) -> Chain<'_> {
        self.record(self.starts[place])
    }

    #[inline(always)]
    pub(super) fn key(&self, place: usize) -> &[u8] {
        self.at(place).0
    }

    #[inline]
    pub(super) fn head_of(&self, key: &[u8]) -> Option<usize> {
        if self.starts.is_empty() {
            return None;
        }
        Some(self.search(key, self.hash_of(key)).ok()?.1)
    }

    /// The heads of several keys, whose slots and records are [touched](crate::touch) first.
    pub(super) fn heads_of<'a>(
        &'a self,
        keys: impl Iterator<Item = &'a [u8]> + Clone,
    ) -> impl Iterator<Item = Option<usize>> {
        assert!(!self.starts.is_empty(), "an empty map has no slots to touch");
        let hashes = Vec::from_iter(keys.clone().map(|key| self.hash_of(key)));
        let first_slots = hashes.iter().map(|hash| self.slots[home_of(*hash, self.slots.len())]);
        touch(first_slots.clone().map(|slot| slot as u8));
        touch(first_slots.map(|slot| self.records[slot as u32 as usize * WORD]));
        keys.zip(hashes).map(|(key, hash)| Some(self.search(key, hash).ok()?.1))
    }

    /// Gives `key` the head that `push` returns for its present one.
    #[inline(always)]
    pub(super) fn update(&mut self, key: &[u8], push: impl FnOnce(Option<usize>) -> usize) {
        if self.starts.len() >= self.slots.len() / 2 {
            self.grow();
        }
        let length = u16::try_from(key.len()).expect("a key has no more than 4 KiB");
        let hash = self.hash_of(key);
        let found = self.search(key, hash);
        let head = push(found.ok().map(|(_, head)| head));
        let header = ((head as u64) << u16::BITS | u64::from(length)).to_le_bytes();
        match found {
            Ok((start, _)) => self.records.as_chunks_mut().0[start as usize] = header,
            Err(free) => {
                let start = u32::try_from(self.records.len() / WORD).expect("a layer has less than 32 GiB of keys");
                self.slots[free] = u64::from(hash) << u32::BITS | u64::from(start);
                self.starts.push(start);
                self.records.extend_from_slice(&header);
                self.records.extend_from_slice(key);
                // To add a whole word and cut it costs less than to add a few bytes.
                self.records.extend_from_slice(&[0; WORD - 1]);
                self.records.truncate(self.records.len() / WORD * WORD);
            }
        }
    }

    /// It is never zero, so no taken slot is.
    #[inline(always)]
    fn hash_of(&self, key: &[u8]) -> u32 {
        let mut hasher = self.hasher.build_hasher();
        hasher.write(key);
        (hasher.finish() >> u32::BITS) as u32 | 1
    }

    /// The start of the record of `key` and its head, or else the free slot that it would take.
    #[inline(always)]
    fn search(&self, key: &[u8], hash: u32) -> Result<(u32, usize), usize> {
        let mut index = home_of(hash, self.slots.len());
        loop {
            let slot = self.slots[index];
            if slot == 0 {
                return Err(index);
            }
            if (slot >> u32::BITS) as u32 == hash {
                let (found, head) = self.record(slot as u32);
                if found == key {
                    return Ok((slot as u32, head));
                }
            }
            index = (index + 1) & (self.slots.len() - 1);
        }
    }

    #[inline(always)]
    fn record(&self, start: u32) -> Chain<'_> {
        let record = &self.records[start as usize * WORD..];
        let (header, rest) = record.split_first_chunk().expect("a record starts here");
        let header = u64::from_le_bytes(*header);
        (&rest[..usize::from(header as u16)], (header >> u16::BITS) as usize)
    }

    #[cold]
    fn grow(&mut self) {
        let mut slots = vec![0; SLOTS_MIN.max(2 * self.slots.len())];
        for slot in self.slots.iter().filter(|slot| **slot != 0) {
            let mut index = home_of((slot >> u32::BITS) as u32, slots.len());
            while slots[index] != 0 {
                index = (index + 1) & (slots.len() - 1);
            }
            slots[index] = *slot;
        }
        self.slots = slots;
    }
}

/// The slot at which a search begins. The highest bits choose it, so a table that grows is both
/// read and written in order.
#[inline(always)]
fn home_of(hash: u32, slots: usize) -> usize {
    (u64::from(hash).wrapping_mul(slots as u64) >> u32::BITS) as usize
}

#[cfg(test)]
mod tests {
    use indexmap::IndexMap;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn key() -> impl Strategy<Value = Vec<u8>> {
        (0..20_usize, vec(0..3_u8, 0..4)).prop_map(|(common, end)| [vec![0; common], end].concat())
    }

    proptest! {
        #[test]
        fn it_is_a_map_in_the_order_of_insertion_also_in_memory_that_was_used_before(
            layers in vec(vec(key(), 0..150), 1..4),
            others in vec(key(), 0..20),
        ) {
            let (mut chains, mut spare) = (Chains::default(), Chains::default());
            for keys in layers {
                let mut model = IndexMap::<_, _, RandomState>::default();
                for (key, head) in keys.iter().zip(1 << 30..) {
                    chains.update(key, |before| {
                        assert_eq!(before, model.insert(&key[..], head));
                        head
                    });
                }
                let all = (0..chains.len()).map(|place| chains.at(place));
                prop_assert!(all.eq(model.iter().map(|(key, head)| (*key, *head))));
                let asked = keys.iter().chain(&others).map(Vec::as_slice);
                let expected = Vec::from_iter(asked.clone().map(|key| model.get(key).copied()));
                prop_assert_eq!(&Vec::from_iter(asked.clone().map(|key| chains.head_of(key))), &expected);
                prop_assert!(keys.is_empty() || chains.heads_of(asked).eq(expected));
                let next = spare.emptied(&chains);
                spare = std::mem::replace(&mut chains, next);
            }
        }
    }
}
