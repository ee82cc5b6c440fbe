//! Finds the entries in an encoded list of keys and values, for readers that need no copy of them.

use std::ops::Range;

use super::envelope::verified_payload;
use super::{DecodeError, Kind};
use crate::key::{Key, Value};

/// Where the bytes of one entry lie in an envelope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Located {
    pub key: Range<usize>,
    pub value: Option<Range<usize>>,
}

/// Locates the entries in the envelope of a `Vec<(Key, Option<Value>)>`.
///
/// # Errors
///
/// The same as for [`decode`](super::decode).
pub fn locate_entries(kind: Kind, envelope: &[u8]) -> Result<Vec<Located>, DecodeError> {
    let mut rest = verified_payload(kind, envelope)?;
    let place_of = |part: &[u8]| {
        let start = part.as_ptr().addr() - envelope.as_ptr().addr();
        start..start + part.len()
    };
    let count: u64 = take(&mut rest)?;
    // The count may be wrong, so it is trusted only as far as there are bytes.
    let mut entries = Vec::with_capacity(count.min((rest.len() / size_of::<Located>()) as u64) as usize);
    for _ in 0..count {
        let (key, value) = match take_short(&mut rest) {
            Some(entry) => entry,
            None => take(&mut rest)?,
        };
        entries.push(Located {
            key: place_of(key),
            value: value.map(place_of),
        });
    }
    if !rest.is_empty() {
        return Err(DecodeError::TrailingBytes { bytes: rest.len() });
    }
    Ok(entries)
}

/// Takes an entry with a value, if each of its lengths has one byte. Nearly all have, and bincode
/// takes several times as long for them.
#[inline]
fn take_short<'a>(rest: &mut &'a [u8]) -> Option<(&'a [u8], Option<&'a [u8]>)> {
    let [key_bytes @ ..=250, after @ ..] = *rest else {
        return None;
    };
    let (key, [1, value_bytes @ ..=250, after @ ..]) = after.split_at_checked(usize::from(*key_bytes))? else {
        return None;
    };
    let (value, after) = after.split_at_checked(usize::from(*value_bytes))?;
    *rest = after;
    Some((key, Some(value)))
}

/// Decodes a `T` that allocates nothing, and so needs no bound on its claims.
#[inline]
fn take<'a, T: bincode::BorrowDecode<'a, ()>>(rest: &mut &'a [u8]) -> Result<T, DecodeError> {
    let (value, read) = bincode::borrow_decode_from_slice(rest, bincode::config::standard())
        .map_err(|error| DecodeError::of_bincode::<Vec<(Key, Option<Value>)>>(error, rest.len()))?;
    *rest = &rest[read..];
    Ok(value)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::codec::{Encode, decode, encode};

    fn check_like_decode(content: &impl Encode) {
        let mut envelope = Vec::new();
        encode(Kind::Backup, content, &mut envelope).unwrap();
        let copied = |Located { key, value }| (Key::new(&envelope[key]), value.map(|at| Value::new(&envelope[at])));
        let located = locate_entries(Kind::Backup, &envelope).ok();
        let located = located.map(|entries| Vec::from_iter(entries.into_iter().map(copied)));
        assert_eq!(located, decode(Kind::Backup, &envelope).ok());
    }

    proptest! {
        #[test]
        fn the_entries_are_those_that_are_decoded(
            entries in vec((vec(any::<u8>(), 0..9), proptest::option::of(vec(any::<u8>(), 0..300))), 0..5),
            noise in proptest::array::uniform6(prop_oneof![9 => 0..3_u8, 1 => any::<u8>()]),
        ) {
            check_like_decode(&entries);
            check_like_decode(&noise);
        }
    }
}
