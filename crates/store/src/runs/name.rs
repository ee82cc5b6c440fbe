//! The bytes of rows: a name, which is a key and a timestamp, and a value or a deletion.
//!
//! A name consists of the bytes of the key, then 8 bytes of the hybrid time and 4 of the node,
//! big-endian. Names are ordered by key and then by timestamp. This is not the order of their bytes
//! if one key begins with another. The content of a row is a 1 and the bytes of the value, or a 0
//! for a deletion.

use std::cmp::Ordering;
use std::hint::select_unpredictable;

use plimsoll_core::id::NodeId;
use plimsoll_core::key::Direction;
use plimsoll_core::time::{Hlc, Timestamp};

/// Bytes of a timestamp in the name of a row.
pub(super) const TIMESTAMP_BYTES: usize = 12;

pub(super) const DELETION: u8 = 0;
pub(super) const VALUE: u8 = 1;

/// The timestamp in front of all others.
pub(crate) const FRONT: Timestamp = Timestamp {
    hlc: Hlc::ZERO,
    node: NodeId::new(0),
};

/// Whether these bytes can be a row.
#[inline]
pub(super) fn is_row(name: &[u8], content: &[u8]) -> bool {
    name.len() >= TIMESTAMP_BYTES && matches!(content, [DELETION] | [VALUE, ..])
}

#[inline(always)]
pub(super) fn bytes_of(at: Timestamp) -> [u8; TIMESTAMP_BYTES] {
    let mut bytes = [0; TIMESTAMP_BYTES];
    bytes[..8].copy_from_slice(&at.hlc.bits().to_be_bytes());
    bytes[8..].copy_from_slice(&at.node.number().to_be_bytes());
    bytes
}

/// The name of the row of `key` at `at`.
pub(crate) fn row_name(key: &[u8], at: Timestamp) -> Vec<u8> {
    [key, &bytes_of(at)].concat()
}

/// The order of names: by key, and then by timestamp.
#[inline]
pub(crate) fn compare(left: &[u8], right: &[u8]) -> Ordering {
    let ((left_key, left_at), (right_key, right_at)) = (cut(left), cut(right));
    compare_keys(left_key, right_key).then_with(|| compare_keys(left_at, right_at))
}

/// Whether a name is not above that of `key` at `at`.
#[inline(always)]
pub(super) fn is_upto(name: &[u8], key: &[u8], at: Timestamp) -> bool {
    let (own_key, own_at) = cut(name);
    compare_keys(own_key, key)
        .then_with(|| timestamp_of(own_at).cmp(&at))
        .is_le()
}

/// The order of bytes. Most keys are so short that a call of `memcmp` would be most of the work.
#[inline]
pub(crate) fn compare_keys(left: &[u8], right: &[u8]) -> Ordering {
    const WORD: usize = size_of::<u64>();
    let Some(last) = left.len().min(right.len()).checked_sub(WORD) else {
        return left.cmp(right);
    };
    for (one, other) in std::iter::zip(left.as_chunks::<WORD>().0, right.as_chunks().0) {
        if one != other {
            return u64::from_be_bytes(*one).cmp(&u64::from_be_bytes(*other));
        }
    }
    // The last word overlaps the one before, whose bytes are equal.
    let word = |bytes: &[u8]| u64::from_be_bytes(*bytes[last..].first_chunk().expect("eight bytes follow"));
    (word(left), left.len()).cmp(&(word(right), right.len()))
}

/// Whether a scan in this direction comes to `key` before it comes to `other`.
#[inline]
pub(crate) fn precedes(key: &[u8], other: &[u8], direction: Direction) -> bool {
    match direction {
        Direction::Forward => compare_keys(key, other).is_lt(),
        Direction::Backward => compare_keys(key, other).is_gt(),
    }
}

/// How many of `places` ordered places satisfy `is_before`, from the first one on. No place behind
/// them may satisfy it.
#[inline]
pub(crate) fn count_while(places: usize, is_before: impl Fn(usize) -> bool) -> usize {
    let (mut first, mut left) = (0, places);
    while left > 1 {
        let middle = first + left / 2;
        first = select_unpredictable(is_before(middle), middle, first);
        left -= left / 2;
    }
    first + usize::from(first > 0 || places > 0 && is_before(0))
}

/// Splits a name into the bytes of the key and those of the timestamp.
#[inline]
pub(super) fn cut(name: &[u8]) -> (&[u8], &[u8]) {
    name.split_at(name.len() - TIMESTAMP_BYTES)
}

/// Returns the timestamp at the beginning of these bytes, and the rest. Returns `None` if there are
/// too few bytes.
pub(crate) fn split_timestamp(bytes: &[u8]) -> Option<(Timestamp, &[u8])> {
    let (timestamp, rest) = bytes.split_at_checked(TIMESTAMP_BYTES)?;
    Some((timestamp_of(timestamp), rest))
}

#[inline]
pub(super) fn timestamp_of(bytes: &[u8]) -> Timestamp {
    let (hlc, node) = bytes.split_at(8);
    Timestamp {
        hlc: Hlc::from_bits(u64::from_be_bytes(hlc.try_into().expect("eight bytes"))),
        node: NodeId::new(u32::from_be_bytes(node.try_into().expect("four bytes"))),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use plimsoll_core::key::Key;

    proptest! {
        #[test]
        fn keys_are_ordered_like_their_bytes_wherever_they_differ(
            common in 0..26_usize,
            ends in proptest::collection::vec(proptest::collection::vec(0..3_u8, 0..12), 2),
        ) {
            let [left, right] = [0, 1].map(|key| [vec![1; common], ends[key].clone()].concat());
            prop_assert_eq!(compare_keys(&left, &right), left.cmp(&right));
        }

        #[test]
        fn names_are_ordered_by_key_and_then_by_timestamp(
            rows in proptest::collection::vec((proptest::collection::vec(0..3_u8, 0..4), 0..4_u64, 0..3_u32), 2),
        ) {
            let [left, right] = [0, 1].map(|row: usize| {
                let (key, hlc, node) = rows[row].clone();
                (Key::new(key), Timestamp { hlc: Hlc::from_bits(hlc), node: NodeId::new(node) })
            });
            let [left_name, right_name] = [&left, &right].map(|(key, at)| row_name(key.as_bytes(), *at));
            prop_assert_eq!(compare(&left_name, &right_name), left.cmp(&right));
            let (key, at) = cut(&left_name);
            prop_assert_eq!((key, timestamp_of(at)), (left.0.as_bytes(), left.1));
        }
    }
}
