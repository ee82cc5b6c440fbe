//! Sorts many keys. They share long prefixes, such as the name of their table, so comparing whole
//! keys would spend most of its time on equal bytes, and on waiting for memory.
//!
//! Keys are sorted by their first bytes, those that tie by the next ones, and so on. A *rank* is a
//! number that holds these bytes of a key, and below them the key's position in the input.

/// How many bytes of a key a rank holds.
const RANKED_BYTES: usize = 12;
const POSITION_BITS: u128 = u32::MAX as u128;

/// The positions of `keys` in ascending order of the keys. Equal keys keep their order, and
/// stretches that already ascend are only merged.
pub fn ascending(keys: &[&[u8]]) -> impl ExactSizeIterator<Item = usize> + use<> {
    let count = u32::try_from(keys.len()).expect("so many keys would not fit into memory");
    let mut ranks = Vec::from_iter((0..count).map(u128::from));
    // Each has some ranks, and the number of bytes in which their keys agree.
    let mut unsorted = vec![(0..ranks.len(), 0)];
    while let Some((group, depth)) = unsorted.pop() {
        let mut start = group.start;
        let ranks = &mut ranks[group];
        let have_ended = ranks.iter().all(|rank| keys[position_in(*rank)].len() <= depth);
        for rank in &mut *ranks {
            let key = keys[position_in(*rank)];
            let head = match have_ended {
                // They differ at most in the number of zeros at their ends.
                true => (key.len() as u128) << u32::BITS,
                false => head_of(key, depth),
            };
            *rank = head & !POSITION_BITS | *rank & POSITION_BITS;
        }
        ranks.sort_by_key(|rank| rank | POSITION_BITS);
        if have_ended {
            continue;
        }
        for tied in ranks.chunk_by(|one, other| one ^ other <= POSITION_BITS) {
            if tied.len() > 1 {
                unsorted.push((start..start + tied.len(), depth + RANKED_BYTES));
            }
            start += tied.len();
        }
    }
    ranks.into_iter().map(position_in)
}

#[inline(always)]
fn position_in(rank: u128) -> usize {
    rank as u32 as usize
}

/// The 16 bytes of `key` from `depth` on, with zeros behind its end.
#[inline(always)]
fn head_of(key: &[u8], depth: usize) -> u128 {
    let rest = key.get(depth..).unwrap_or_default();
    if let Some(head) = rest.first_chunk() {
        return u128::from_be_bytes(*head);
    }
    if let Some(last) = key.last_chunk::<16>() {
        return u128::from_be_bytes(*last).unbounded_shl(8 * (16 - rest.len() as u32));
    }
    let mut head = [0; 16];
    head[..rest.len()].copy_from_slice(rest);
    u128::from_be_bytes(head)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Keys that are often equal, begin with each other, end in zeros, or differ late.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        let part = (proptest::sample::select(&[0, 1, 255][..]), 1..14_usize);
        vec(part.prop_map(|(byte, times)| vec![byte; times]), 0..4).prop_map(|parts| parts.concat())
    }

    proptest! {
        #[test]
        fn the_order_is_that_of_a_stable_sort_by_whole_keys(keys in vec(key(), 0..120)) {
            let keys = Vec::from_iter(keys.iter().map(Vec::as_slice));
            let mut expected = Vec::from_iter(0..keys.len());
            expected.sort_by_key(|position| keys[*position]);
            prop_assert_eq!(Vec::from_iter(ascending(&keys)), expected);
        }
    }
}
