//! Which keys a run may have: a Bloom filter whose probes for one key lie in one line of the
//! processor's cache.
//!
//! It is written to the disk with the run, so the places of its bits must never change. If another
//! version of a library looked for a key at other places, the key would seem to be missing. The
//! filter has 10 to 20 bits for each key. Of the keys that the run does not have, it reports about
//! one in a hundred as possible.

use xxhash_rust::xxh3::xxh3_64;

/// Bytes of a cache line.
const LINE_BYTES: usize = 64;

/// How many bits are set for each key.
const PROBES: u32 = 7;

/// How many bits the place of a bit in a line has.
const PLACE_BITS: u32 = (LINE_BYTES * 8).ilog2();

const BITS_PER_KEY: usize = 10;

/// What a cached filter takes beside its bits, which is as much again if its rows are large.
const CACHE_ENTRY_BYTES: usize = 128;

/// The hash by which a filter knows a key.
#[inline]
pub(crate) fn hash_of(key: &[u8]) -> u64 {
    xxh3_64(key)
}

/// The lines. Their number is a power of two.
#[derive(Clone, Debug)]
pub(crate) struct Filter(Vec<u8>);

impl Filter {
    /// An empty filter for up to `keys` keys.
    pub(super) fn for_keys(keys: u64) -> Self {
        Self(vec![0; bytes_for(keys)])
    }

    /// The filter with these bytes; none if no filter can have them.
    pub(crate) fn of_bytes(bytes: Vec<u8>) -> Option<Self> {
        let is_whole = bytes.len().is_multiple_of(LINE_BYTES) && (bytes.len() / LINE_BYTES).is_power_of_two();
        is_whole.then_some(Self(bytes))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// About how much memory a filter of so many keys takes in the cache.
    pub(super) fn cached_bytes_for(keys: u64) -> u64 {
        (bytes_for(keys) + CACHE_ENTRY_BYTES) as u64
    }

    pub(super) fn cached_bytes(&self) -> u64 {
        (self.0.len() + CACHE_ENTRY_BYTES) as u64
    }

    #[inline(always)]
    pub(super) fn insert(&mut self, hash: u64) {
        let line = self.line_of(hash);
        let (words, _) = self.0[line..][..LINE_BYTES].as_chunks_mut();
        for (word, bit) in probes(hash) {
            words[word] = (u64::from_le_bytes(words[word]) | 1 << bit).to_le_bytes();
        }
    }

    /// Loads the bits of a key, see [`touch`](crate::touch::touch).
    #[inline]
    pub(super) fn touch(&self, hash: u64) -> u8 {
        let line = self.line_of(hash);
        self.0[line] ^ self.0[line + LINE_BYTES - 1]
    }

    /// Whether a key with this hash may have been inserted.
    #[inline]
    pub(crate) fn may_have(&self, hash: u64) -> bool {
        let (words, _) = self.0[self.line_of(hash)..][..LINE_BYTES].as_chunks();
        // To stop at the first missing bit would be a branch that the processor cannot predict.
        probes(hash).fold(1, |all, (word, bit)| all & u64::from_le_bytes(words[word]) >> bit) != 0
    }

    /// Frees the memory that `keys` keys do not need. Each line takes the bits of the line half of
    /// the length behind it.
    pub(super) fn shrink_to(&mut self, keys: u64) {
        let needed = bytes_for(keys);
        while self.0.len() > needed {
            let half = self.0.split_off(self.0.len() / 2);
            for (byte, other) in self.0.iter_mut().zip(half) {
                *byte |= other;
            }
        }
        self.0.shrink_to_fit();
    }

    #[inline]
    fn line_of(&self, hash: u64) -> usize {
        let lines = self.0.len() / LINE_BYTES;
        ((hash >> 32) as usize & (lines - 1)) * LINE_BYTES
    }
}

/// The bits of a key in its line: the number of a little-endian word, and that of the bit in it.
#[inline(always)]
fn probes(hash: u64) -> impl Iterator<Item = (usize, usize)> {
    let places = (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (0..PROBES).map(move |probe| {
        let place = (places >> (probe * PLACE_BITS)) as usize % (LINE_BYTES * 8);
        (place / 64, place % 64)
    })
}

fn bytes_for(keys: u64) -> usize {
    let lines = (keys as usize * BITS_PER_KEY).div_ceil(LINE_BYTES * 8);
    lines.next_power_of_two() * LINE_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_inserted_is_found_also_after_shrinking_and_of_the_rest_a_hundredth() {
        for (room, keys) in [(1, 0), (1, 1), (50_000, 50_000), (400_000, 50_000)] {
            let mut filter = Filter::for_keys(room);
            let hash = |number: u64| hash_of(&number.to_be_bytes());
            (0..keys).for_each(|number| filter.insert(hash(number)));
            filter.shrink_to(keys);
            assert!(filter.bytes().len() <= bytes_for(keys), "{room} {keys}");
            assert!((0..keys).all(|number| filter.may_have(hash(number))), "{room} {keys}");
            let wrong = (keys..keys + 100_000)
                .filter(|number| filter.may_have(hash(*number)))
                .count();
            assert!(wrong < 2_000, "{wrong} of 100,000 with {keys} keys in room for {room}");
        }
    }

    #[test]
    fn its_bits_stay_where_they_are() {
        let mut filter = Filter::for_keys(100);
        filter.insert(hash_of(b"a key"));
        let bits: Vec<usize> = (0..filter.bytes().len() * 8)
            .filter(|bit| filter.bytes()[bit / 8] & (1 << (bit % 8)) != 0)
            .collect();
        assert_eq!(bits, [52, 112, 165, 410, 425, 430, 433]);
    }
}
