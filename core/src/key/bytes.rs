//! Helpers for short byte strings, where a call of the allocator or of the general routine would be
//! most of the work.

use std::cell::RefCell;
use std::str::Utf8Error;

/// A buffer that has grown beyond this is freed after its use.
pub(crate) const KEPT_BYTES_MAX: usize = 16 << 10;

/// Lends an empty buffer that is used again.
#[inline]
pub(crate) fn with_buffer<T>(work: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    thread_local! {
        // A row is assembled in the second while the first holds the type of its key.
        static BUFFERS: [RefCell<Vec<u8>>; 2] = const { [RefCell::new(Vec::new()), RefCell::new(Vec::new())] };
    }
    BUFFERS.with(|[first, second]| {
        let (mut lent, mut own) = (first.try_borrow_mut().or_else(|_| second.try_borrow_mut()), None);
        let bytes = lent.as_deref_mut().unwrap_or_else(|_| own.insert(Vec::new()));
        bytes.clear();
        let result = work(bytes);
        if bytes.capacity() > KEPT_BYTES_MAX {
            *bytes = Vec::new();
        }
        result
    })
}

/// Does what [`str::from_utf8`] does, which checks a short text byte by byte.
#[inline]
#[allow(unsafe_code, reason = "the standard library has no stable way from ASCII to a `str`")]
pub(crate) fn text_of(bytes: &[u8]) -> Result<&str, Utf8Error> {
    let word = |at: usize| u64::from_ne_bytes(*bytes[at..].first_chunk().expect("eight bytes follow"));
    let half = |at: usize| u32::from_ne_bytes(*bytes[at..].first_chunk().expect("four bytes follow"));
    // The pieces overlap, and together cover every byte.
    let bits = match bytes.len() {
        length @ 1..4 => u64::from(bytes[0] | bytes[length / 2] | bytes[length - 1]),
        length @ 4..8 => u64::from(half(0) | half(length - 4)),
        length @ 8..16 => word(0) | word(length - 8),
        length @ 16..=32 => word(0) | word(8) | word(length - 16) | word(length - 8),
        _ => u64::MAX,
    };
    match bits & 0x8080_8080_8080_8080 {
        // SAFETY: no byte has its highest bit set, and ASCII is UTF-8.
        0 => Ok(unsafe { str::from_utf8_unchecked(bytes) }),
        _ => str::from_utf8(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_beyond_ascii_is_noticed_at_every_position() {
        for length in 0..40 {
            for position in 0..=length {
                let mut bytes = vec![b'a'; length];
                bytes.iter_mut().skip(position).take(1).for_each(|byte| *byte = 0x80);
                assert_eq!(text_of(&bytes), str::from_utf8(&bytes));
            }
        }
    }

    #[test]
    fn nested_buffers_are_empty_and_distinct() {
        fn nest(depth: u8) {
            with_buffer(|bytes| {
                bytes.push(depth);
                depth.checked_sub(1).into_iter().for_each(nest);
                assert_eq!(*bytes, [depth]);
            });
        }
        [3, 3].into_iter().for_each(nest);
    }
}
