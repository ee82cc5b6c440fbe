//! How the bytes of keys and values are kept: few bytes in place, more bytes shared.
//!
//! Most keys and many values have less than two dozen bytes. In place they need no allocation.
//! Three replicas in one process pass no count of owners from core to core. A search in a tree of
//! keys has no further cache miss for them.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;

/// The number of bytes that are kept in place. With them and their length, a string is no larger
/// than a shared slice and a tag.
pub(super) const SHORT_BYTES: usize = 22;

/// A byte string, ordered as bytes.
#[derive(Clone)]
pub(super) enum ByteString {
    /// The bytes behind `length` are zero, see [`rank`].
    Short { length: u8, bytes: [u8; SHORT_BYTES] },
    /// A string that is too long to lie in place.
    Long(Arc<[u8]>),
    /// The same within a larger buffer, which it keeps alive.
    Part { whole: Arc<[u8]>, start: u16, length: u32 },
}

const _: () = assert!(
    size_of::<Option<ByteString>>() == 24,
    "what may be absent takes no more room"
);

impl ByteString {
    #[inline]
    pub(super) fn new(given: &[u8]) -> Self {
        let mut bytes = [0; SHORT_BYTES];
        match bytes.get_mut(..given.len()) {
            Some(place) => {
                place.copy_from_slice(given);
                let length = given.len() as u8;
                Self::Short { length, bytes }
            }
            None => Self::Long(given.into()),
        }
    }

    /// These bytes of `whole`, which are copied only if they are few.
    #[inline(always)]
    pub(super) fn within(whole: &Arc<[u8]>, range: Range<usize>) -> Self {
        let bytes = &whole[range.clone()];
        match (u16::try_from(range.start), u32::try_from(bytes.len())) {
            (Ok(start), Ok(length)) if bytes.len() > SHORT_BYTES => {
                let whole = Arc::clone(whole);
                Self::Part { whole, start, length }
            }
            _ => Self::new(bytes),
        }
    }

    /// Copies its bytes if they are the lesser part of the buffer that it keeps alive.
    #[inline]
    pub(super) fn detach(&mut self) {
        if let Self::Part { whole, length, .. } = self
            && (*length as usize) < whole.len() / 2
        {
            *self = Self::Long(self.as_bytes().into());
        }
    }

    /// Makes a string of this length, which `fill` writes over zeros. Returns the error of `fill`,
    /// if it fails.
    #[inline]
    pub(super) fn filled<E>(length: usize, fill: impl FnOnce(&mut [u8]) -> Result<(), E>) -> Result<Self, E> {
        let mut bytes = [0; SHORT_BYTES];
        if let Some(place) = bytes.get_mut(..length) {
            fill(place)?;
            let length = length as u8;
            return Ok(Self::Short { length, bytes });
        }
        let mut shared = zeros(length);
        fill(Arc::get_mut(&mut shared).expect("nobody else has it yet"))?;
        Ok(Self::Long(shared))
    }

    #[inline(always)]
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Short { length, .. } => usize::from(*length),
            Self::Long(shared) => shared.len(),
            Self::Part { length, .. } => *length as usize,
        }
    }

    #[inline(always)]
    pub(super) fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Short { length, bytes } => &bytes[..usize::from(*length)],
            Self::Long(shared) => shared,
            Self::Part { whole, start, length } => {
                // The range was checked. Indexing would add the code of a panic to every caller.
                let start = usize::from(*start);
                whole.get(start..start + *length as usize).unwrap_or(&[])
            }
        }
    }
}

/// Returns numbers that have the same order as the strings. The bytes come first, with the zeros
/// behind them, and then the length. The length decides between two strings that differ only in
/// zeros at the end: the shorter one comes first.
#[inline]
fn rank(length: u8, bytes: &[u8; SHORT_BYTES]) -> (u64, u64, u64, u8) {
    let word = |at: usize| u64::from_be_bytes(*bytes[at..].first_chunk().expect("eight bytes follow"));
    // The last word overlaps the one before. To pad it in memory would stall the processor.
    (word(0), word(8), word(SHORT_BYTES - 8), length)
}

impl Default for ByteString {
    fn default() -> Self {
        Self::Short {
            length: 0,
            bytes: [0; SHORT_BYTES],
        }
    }
}

impl PartialEq for ByteString {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (
                Self::Short { length, bytes },
                Self::Short {
                    length: other_length,
                    bytes: other_bytes,
                },
            ) => length == other_length && bytes == other_bytes,
            (Self::Long(one), Self::Long(other)) => Arc::ptr_eq(one, other) || one[..] == other[..],
            // The length alone decides whether the bytes lie in place.
            (Self::Short { .. }, _) | (_, Self::Short { .. }) => false,
            _ => have_same_bytes(self, other),
        }
    }
}

/// It is not inlined, because keys are compared in many places and are seldom parts.
#[inline(never)]
fn have_same_bytes(one: &ByteString, other: &ByteString) -> bool {
    let (one, other) = (one.as_bytes(), other.as_bytes());
    std::ptr::eq(one, other) || one == other
}

impl Eq for ByteString {}

impl PartialOrd for ByteString {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ByteString {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (
                Self::Short { length, bytes },
                Self::Short {
                    length: other_length,
                    bytes: other_bytes,
                },
            ) => rank(*length, bytes).cmp(&rank(*other_length, other_bytes)),
            _ => self.as_bytes().cmp(other.as_bytes()),
        }
    }
}

impl Hash for ByteString {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

/// It is not generic, so it is compiled here. In a caller's crate that is not optimised, the loop
/// would take most of the time of decoding a large value.
#[inline(never)]
fn zeros(length: usize) -> Arc<[u8]> {
    std::iter::repeat_n(0, length).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_keep_their_bytes_and_order_across_the_length_up_to_which_they_lie_in_place() {
        let lengths = [0, 1, 2, 15, 16, 17, SHORT_BYTES - 1, SHORT_BYTES, SHORT_BYTES + 1, 100];
        let mut all = Vec::new();
        for length in lengths {
            for byte in [0, 1, 127, 128, 255] {
                let mut bytes = vec![byte; length];
                all.push(bytes.clone());
                for place in [0, 7, 15, 16, SHORT_BYTES - 1] {
                    if let Some(changed) = bytes.get_mut(place) {
                        *changed ^= 1;
                        all.push(bytes.clone());
                    }
                }
            }
        }
        for one in &all {
            let string = ByteString::new(one);
            assert_eq!(string.as_bytes(), one);
            assert_eq!(matches!(string, ByteString::Short { .. }), one.len() <= SHORT_BYTES);
            let filled = ByteString::filled(one.len(), |place| {
                place.copy_from_slice(one);
                Ok::<_, ()>(())
            });
            assert_eq!(filled.map(|filled| filled.as_bytes().to_vec()), Ok(one.clone()));
            for other in &all {
                assert_eq!(
                    string.cmp(&ByteString::new(other)),
                    one.cmp(other),
                    "{one:?} and {other:?}"
                );
            }
        }
    }

    #[test]
    fn a_part_is_like_a_copy_and_keeps_its_buffer_only_if_it_is_most_of_it() {
        let whole: Arc<[u8]> = (0..140_000).map(|number| (number % 251) as u8).collect();
        for (range, is_shared, stays_shared) in [
            (5..5 + SHORT_BYTES, false, false),
            (5..6 + SHORT_BYTES, true, false),
            (70_000..70_100, false, false),
            (9..140_000, true, true),
        ] {
            let copy = ByteString::new(&whole[range.clone()]);
            let other = ByteString::within(&whole, range.start - 1..range.end - 1);
            let mut part = ByteString::within(&whole, range);
            assert!(part == copy && part != other && part.cmp(&other) == copy.cmp(&other));
            drop(other);
            assert_eq!((part.len(), Arc::strong_count(&whole) > 1), (copy.len(), is_shared));
            part.detach();
            assert_eq!(Arc::strong_count(&whole) > 1, stays_shared);
            assert_eq!(part.as_bytes(), copy.as_bytes());
        }
    }

    #[test]
    fn a_string_that_cannot_be_filled_is_none() {
        for length in [SHORT_BYTES, SHORT_BYTES + 1] {
            let refused = ByteString::filled(length, |_| Err("no more"));
            assert!(matches!(refused, Err("no more")));
        }
    }
}
