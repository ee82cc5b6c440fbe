//! The wire and disk format: bincode within bounds, and an envelope around it.
//!
//! This is the only module that calls bincode's functions, so that a codec of the same format can
//! replace it. [`encode`] and [`decode`] are for what Plimsoll itself sends and stores.
//! [`encode_raw`] and [`decode_value`] are for users' types, and need no bincode.
//!
//! Decoding accepts any bytes: it may refuse them, but it never panics. A length inside the bytes
//! cannot make it allocate more than a small multiple of the bytes that came ([`claim_bytes_max`]).
//! What a message may say is decided in the protocol, not here. Tests: in the parts,
//! `tests/codec.rs`, `tests/codec_allocation.rs`, `tests/codec_golden.rs`.

mod envelope;
mod error;
pub mod fields;
mod located;
pub mod notation;
pub mod value;

pub use envelope::{HEADER_BYTES, Header, Kind, decode, encode, encode_in_version};
pub use error::{DecodeError, EncodeError};
pub use located::{Located, locate_entries};
pub(crate) use value::added::{field_names, only_adds_nones};
#[cfg(test)]
pub(crate) use value::annex::expiring;
pub use value::annex::{Annexed, expiry_of, has_expired, without_annex};
pub(crate) use value::annex::{annex_at, append_expiry, has_same_parts};
pub use value::annex::{holds_annex, is_expired_row, is_only_annex, is_same_row, table_in};
pub(crate) use value::carry::{Difference, carry};
pub(crate) use value::counted::is_same_name;
pub use value::datum::Datum;
pub use value::dialect::{Dialect, Spoken, marked_as_first_format};
pub(crate) use value::dialect::{follows, inexactly, is_exact, is_revised, of_first_format, under};
pub use value::erased::AnyRow;
pub(crate) use value::erased::sample_with;
pub(crate) use value::erased::{Samples, sample};
pub(crate) use value::fit::{Fit, reads_variant_as_text};
pub use value::label::split_names;
pub(crate) use value::label::{has_other_label, is_named_as, labelled, unlabelled, with_names};
pub(crate) use value::lent::{Lent, Reusable, Spares};
pub(crate) use value::named::{Survey, Unknown};
pub(crate) use value::new_row::{NewRow, check_size};
pub use value::raw::encode_raw;
pub(crate) use value::row::{ExactAnnex, append_empty_row, decode_row, draft_row, empty_row, encode_like, encode_row};
pub(crate) use value::sample::Numbers;
pub(crate) use value::sample::Outline;
pub use value::sample::outline_of;
pub(crate) use value::scalar::{FieldPath, Fields, Scalar};
pub use value::shortcuts::{takes_shortcuts, without_shortcuts};
pub use value::{call, decode_strictly, decode_value, encode_trusted, encode_value, encode_value_within};

pub use crate::encoding::{Decode, Encode};

use bincode::enc::write::{SizeWriter, Writer};

use crate::key::{Value, WriteSet};
use crate::limits;

/// The two smaller bounds on claims, each with the largest encoding that it serves.
const SMALL_ENCODING: (usize, usize) = (2 << 10, 128 << 10);
const MEDIUM_ENCODING: (usize, usize) = (128 << 10, 8 << 20);

/// How many bytes the lists of a value may claim in memory when its encoding has `encoded` bytes.
///
/// A list states its length first, and memory for it is allocated before its elements are read.
/// Without a bound, a few bytes could ask for gigabytes. Every value that is written here stays
/// below the bound. A small encoding may claim at least 64 times its size. The emptiest element, a
/// key without bytes, takes 24 bytes in memory for one encoded byte. In a large encoding no
/// footprint or row is large compared with the whole, and the rest claims at most eight bytes for
/// each encoded byte ([`limits::FRAME_CLAIM_BYTES_MAX`]). Elements that really came take memory of
/// their own. In total, a value takes less than four times the bound. There are only three steps,
/// because each step is code of its own.
pub const fn claim_bytes_max(encoded: usize) -> usize {
    if encoded <= SMALL_ENCODING.0 {
        SMALL_ENCODING.1
    } else if encoded <= MEDIUM_ENCODING.0 {
        MEDIUM_ENCODING.1
    } else {
        limits::FRAME_CLAIM_BYTES_MAX
    }
}

/// Evaluates `$decode` with `$config` bound to bincode's configuration whose limit is that of
/// `$encoded` bytes.
macro_rules! within_claims {
    ($encoded:expr, $config:ident => $decode:expr) => {{
        let standard = bincode::config::standard();
        let encoded: usize = $encoded;
        if encoded <= $crate::codec::SMALL_ENCODING.0 {
            let $config = standard.with_limit::<{ $crate::codec::SMALL_ENCODING.1 }>();
            $decode
        } else if encoded <= $crate::codec::MEDIUM_ENCODING.0 {
            let $config = standard.with_limit::<{ $crate::codec::MEDIUM_ENCODING.1 }>();
            $decode
        } else {
            let $config = standard.with_limit::<{ $crate::limits::FRAME_CLAIM_BYTES_MAX }>();
            $decode
        }
    }};
}

/// The number of bytes that `value` takes when encoded, without an envelope. The function allocates
/// nothing.
///
/// # Panics
///
/// Panics if the value cannot be encoded: an unreadable lock, a path or a time outside the format.
/// None of Plimsoll's own types holds one.
pub fn encoded_len<T: Encode + ?Sized>(value: &T) -> usize {
    let mut size = SizeWriter::default();
    bincode::encode_into_writer(value, &mut size, bincode::config::standard())
        .expect("a size writer takes every byte, and Plimsoll's types hold nothing that cannot be encoded");
    size.bytes_written
}

/// Appends the encoding of `value` without an envelope to `out`: for hashing.
///
/// # Panics
///
/// Panics where [`encoded_len`] panics.
pub fn encode_plain<T: Encode + ?Sized>(value: &T, out: &mut Vec<u8>) {
    bincode::encode_into_writer(value, Appending(out), bincode::config::standard())
        .expect("a vector takes every byte, and Plimsoll's types hold nothing that cannot be encoded");
}

/// Appends the [plain encoding](encode_plain) of each write, without their number.
pub fn encode_writes(writes: &WriteSet, out: &mut Vec<u8>) {
    /// The longest length that is encoded as one byte.
    const SMALL: usize = 250;

    for (key, value) in writes.iter() {
        let (key_bytes, value_bytes) = (key.as_bytes(), value.as_ref().map(Value::as_bytes));
        if key_bytes.len() > SMALL {
            encode_plain(key, out);
        } else {
            out.push(key_bytes.len() as u8);
            out.extend_from_slice(key_bytes);
        }
        match value_bytes {
            None => out.push(0),
            Some(bytes) if bytes.len() > SMALL => encode_plain(value, out),
            Some(bytes) => {
                out.extend_from_slice(&[1, bytes.len() as u8]);
                out.extend_from_slice(bytes);
            }
        }
    }
}

/// The [plain encoding](encode_plain) of one of Plimsoll's own types, as a value.
pub fn plain_value(content: &impl Encode) -> Value {
    let mut bytes = Vec::new();
    encode_plain(content, &mut bytes);
    Value::new(bytes)
}

/// Decodes a value from `bytes`, which must be its whole encoding without an envelope. The code
/// that stores or sends such bytes ensures that they are whole, and knows what they are.
///
/// # Errors
///
/// The bytes are no encoding of a `T`, they claim more than [`claim_bytes_max`], or bytes are left
/// over.
pub fn decode_plain<T: Decode<()>>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (value, read) = within_claims!(bytes.len(), config => bincode::decode_from_slice(bytes, config))
        .map_err(|error| DecodeError::of_bincode::<T>(error, bytes.len()))?;
    if read < bytes.len() {
        return Err(DecodeError::TrailingBytes {
            bytes: bytes.len() - read,
        });
    }
    Ok(value)
}

/// Decodes a value that this program has written itself, and of which the caller has verified the
/// checksum. There is no bound on what it claims, because a store may hold larger values than a
/// frame.
///
/// # Errors
///
/// The same as for [`decode_plain`], except that bytes may be left over.
pub fn decode_verified<T: Decode<()>>(bytes: &[u8]) -> Result<T, DecodeError> {
    let decoded = bincode::decode_from_slice(bytes, bincode::config::standard());
    let (value, _) = decoded.map_err(|error| DecodeError::of_bincode::<T>(error, bytes.len()))?;
    Ok(value)
}

/// Appends to a buffer, up to a bound on the buffer's length.
struct BoundedWriter<'a> {
    out: &'a mut Vec<u8>,
    len_max: usize,
}

impl Writer for BoundedWriter<'_> {
    #[inline(always)]
    fn write(&mut self, bytes: &[u8]) -> Result<(), bincode::error::EncodeError> {
        if bytes.len() > self.len_max - self.out.len() {
            return Err(bincode::error::EncodeError::UnexpectedEnd);
        }
        Appending(self.out).write(bytes)
    }
}

/// Appends to a buffer.
struct Appending<'a>(&'a mut Vec<u8>);

impl Writer for Appending<'_> {
    #[inline(always)]
    fn write(&mut self, bytes: &[u8]) -> Result<(), bincode::error::EncodeError> {
        match bytes {
            // Most numbers take one byte, which is not worth a call to copy it.
            [byte] => self.0.push(*byte),
            _ => self.0.extend_from_slice(bytes),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Key;

    #[test]
    fn writes_of_any_lengths_have_the_plain_encoding() {
        for key_bytes in [0, 250, 251, 4_096] {
            for value_bytes in [None, Some(0), Some(250), Some(251), Some(70_000)] {
                let write = (
                    Key::new(vec![1; key_bytes]),
                    value_bytes.map(|bytes| Value::new(vec![2; bytes])),
                );
                let (mut found, mut expected) = (Vec::new(), Vec::new());
                encode_plain(&write, &mut expected);
                encode_writes(&[write].into(), &mut found);
                assert_eq!(found, expected);
            }
        }
    }
}
