//! Keys, values and ranges of keys.
//!
//! A key is a byte string, ordered as bytes. A value is a byte string. Typed tables encode over
//! these. Clones of a key or a value share its bytes, unless they are few, because the log, the
//! network and the executor hold the same ones.

mod bytes;
pub mod history;
mod range;
mod readable;
mod sorting;
mod string;
mod write_set;

pub use range::{EnumRange, KeyEnum, KeyRange};
pub use readable::push_hex;
pub use sorting::ascending;
pub use write_set::WriteSet;

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bincode::de::{BorrowDecoder, Decoder, read::Reader};
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{BorrowDecode, Decode, Encode};
use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::encoding::{decode_length, encode_bytes};
pub(crate) use bytes::{KEPT_BYTES_MAX, with_buffer};
use string::ByteString;

/// A byte string: a value, an argument, an output.
///
/// *Cost*: 24 bytes, which hold a string of up to 22 bytes. A longer string is shared with its
/// clones.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Value(ByteString);

/// The name of one datum: a byte string, ordered as bytes.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Key(Value);

impl Value {
    /// The value with these bytes, which are copied.
    pub fn new(bytes: impl AsRef<[u8]>) -> Self {
        Self(ByteString::new(bytes.as_ref()))
    }

    /// The value with the bytes of these parts, one after the other.
    #[inline]
    pub(crate) fn joined<const N: usize>(parts: [&[u8]; N]) -> Self {
        let Ok(joined) = ByteString::filled(parts.iter().map(|part| part.len()).sum(), |mut rest| {
            for part in parts {
                rest.split_off_mut(..part.len())
                    .expect("it was measured")
                    .copy_from_slice(part);
            }
            Ok::<_, std::convert::Infallible>(())
        });
        Self(joined)
    }

    /// The bytes.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

#[doc(hidden)]
impl Value {
    #[inline(always)]
    #[allow(clippy::len_without_is_empty, reason = "only sizes are added up")]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// These bytes of `whole`, without a copy. The value keeps all of `whole` in memory.
    #[inline(always)]
    pub fn within(whole: &Arc<[u8]>, range: Range<usize>) -> Self {
        Self(ByteString::within(whole, range))
    }

    /// Must come before a value that a scan has found is kept for long, because it may lie
    /// [within](Self::within) a much larger block of the store.
    #[inline]
    pub fn detach(&mut self) {
        self.0.detach();
    }

    /// Up to so many bytes lie in place and need no allocation.
    pub const SHORT_BYTES: usize = string::SHORT_BYTES;
}

impl Key {
    /// The key with these bytes, which are copied.
    #[inline]
    pub fn new(bytes: impl AsRef<[u8]>) -> Self {
        Self(Value::new(bytes))
    }

    /// The bytes. Their order is the order of keys.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    /// The first key after this one.
    #[must_use]
    pub fn next(&self) -> Self {
        Self::joined([self.as_bytes(), &[0]])
    }
}

#[doc(hidden)]
impl Key {
    #[inline(always)]
    #[allow(clippy::len_without_is_empty, reason = "only sizes are added up")]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// See [`Value::within`].
    #[inline(always)]
    pub fn within(whole: &Arc<[u8]>, range: Range<usize>) -> Self {
        Self(Value::within(whole, range))
    }

    /// See [`Value::detach`].
    #[inline]
    pub fn detach(&mut self) {
        self.0.detach();
    }

    /// See [`Value::joined`].
    #[inline]
    pub fn joined<const N: usize>(parts: [&[u8]; N]) -> Self {
        Self(Value::joined(parts))
    }
}

/// The prefix of the keys that belong to Plimsoll. They come after all others. No transaction of a
/// user may touch them, and no scan sees them.
pub const SYSTEM_PREFIX: [u8; 2] = [0xFF, 0xFF];

/// The prefix of the rows in which a group keeps what it has given to others. They are written
/// once, hardly read and soon deleted, so the store does not count them as live data.
pub const TRANSIENT_PREFIX: &[u8] = b"\xff\xffg";

/// The prefix of the catalog's rows that list the indexes of a table. Every write of a row reads
/// one.
pub const INDEXES_PREFIX: &[u8] = b"~plimsoll.indexes\0";

/// The prefix of the catalog's rows with the state of a table. Every call of a program reads those
/// of the tables that have migrations.
pub const TABLES_PREFIX: &[u8] = b"~plimsoll.tables\0";

/// The key of the ranges that `delete_later` has yet to pass. Every write reads it.
pub const DELETIONS: &[u8] = b"~plimsoll.deletions\0";

/// The key of the list of reservations, which every open transaction reads before it commits.
pub const RESERVATIONS: &[u8] = b"\xff\xffreservations";

impl Key {
    /// Whether the key belongs to Plimsoll.
    #[inline]
    pub fn is_system(&self) -> bool {
        self.as_bytes().starts_with(&SYSTEM_PREFIX)
    }
}

impl AsRef<[u8]> for Value {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        self.as_bytes()
    }
}

/// Text and bytes in the forms that programs use.
macro_rules! from_bytes {
    ($($form:ty),+) => {
        $(
            impl From<$form> for Value {
                fn from(bytes: $form) -> Self {
                    Self::new(bytes)
                }
            }

            impl From<$form> for Key {
                fn from(bytes: $form) -> Self {
                    Self::new(bytes)
                }
            }
        )+
    };
}

from_bytes!(&str, String, &String, &[u8], Vec<u8>);

/// Shows printable bytes as they are, and the others as `\xNN`.
impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.as_bytes().escape_ascii())
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Shows the bytes. For a key of a [`Table`](crate::table::Table) these are the bytes behind the
/// table's name, as in `"ann" of table accounts`.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = self.as_bytes();
        let parts = bytes
            .iter()
            .position(|byte| *byte == 0)
            .map(|end| (&bytes[..end], &bytes[end + 1..]));
        let is_name = |name: &&str| !name.is_empty() && !name.chars().any(char::is_control);
        let table = parts.and_then(|(name, row)| Some((str::from_utf8(name).ok().filter(is_name)?, row)));
        let Some((name, row)) = table else {
            return fmt::Debug::fmt(self, f);
        };
        // A text ends with two zero bytes.
        let text = row.strip_suffix(&[0, 0]).filter(|text| !text.contains(&0));
        write!(f, "\"{}\" of table {name}", text.unwrap_or(row).escape_ascii())
    }
}

impl Encode for Value {
    #[inline(always)]
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        encode_bytes(self.as_bytes(), encoder)
    }
}

impl Encode for Key {
    #[inline(always)]
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.0.encode(encoder)
    }
}

impl<Context> Decode<Context> for Value {
    #[inline]
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let length = decode_length(decoder)?;
        // The claim prevents that a hostile length becomes an allocation.
        decoder.claim_container_read::<u8>(length)?;
        ByteString::filled(length, |bytes| decoder.reader().read(bytes)).map(Self)
    }
}

impl<'de, Context> BorrowDecode<'de, Context> for Value {
    fn borrow_decode<D: BorrowDecoder<'de, Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        Self::decode(decoder)
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => readable::serialize(self, serializer),
            false => serializer.serialize_bytes(self.as_bytes()),
        }
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes;

        impl Visitor<'_> for Bytes {
            type Value = Value;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a byte string")
            }

            fn visit_bytes<E: serde::de::Error>(self, bytes: &[u8]) -> Result<Value, E> {
                Ok(Value::new(bytes))
            }
        }

        match deserializer.is_human_readable() {
            true => deserializer.deserialize_any(readable::Readable),
            false => deserializer.deserialize_bytes(Bytes),
        }
    }
}

/// The order in which a range is scanned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Direction {
    /// From the lowest key up.
    Forward,
    /// From the highest key down.
    Backward,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_range_holds_exactly_the_keys_with_the_prefix() {
        let range = KeyRange::prefix(Key::new(vec![1, 255]));
        assert!(range.contains(&Key::new(vec![1, 255])));
        assert!(range.contains(&Key::new(vec![1, 255, 0])));
        assert!(!range.contains(&Key::new(vec![2])));
        assert!(!range.contains(&Key::new(vec![1, 254, 255])));
        assert!(KeyRange::prefix(Key::new(vec![255, 255])).end().is_none());
    }

    #[test]
    fn the_range_of_users_ends_where_the_keys_of_the_system_begin() {
        let system = |rest: &[u8]| Key::new([&SYSTEM_PREFIX[..], rest].concat());
        assert!(system(b"").is_system() && system(b"x").is_system() && !Key::new(vec![0xFF]).is_system());
        let inside = KeyRange::new("a".into(), "b".into());
        assert_eq!(inside.of_users(), inside);
        assert_eq!(
            KeyRange::from("a".into()).of_users(),
            KeyRange::new("a".into(), system(b""))
        );
        assert_eq!(
            KeyRange::new("a".into(), system(b"z")).of_users(),
            KeyRange::new("a".into(), system(b""))
        );
        assert!(KeyRange::prefix(system(b"r")).of_users().is_empty());
    }

    #[test]
    fn covers_compares_both_ends() {
        let all = KeyRange::from(Key::default());
        let some = KeyRange::new("b".into(), "d".into());
        assert!(all.covers(&some) && !some.covers(&all));
        assert!(some.covers(&KeyRange::new("c".into(), "d".into())));
        assert!(!some.covers(&KeyRange::new("c".into(), "e".into())));
        assert!(
            some.covers(&KeyRange::new("z".into(), "a".into())),
            "an empty range is inside every range"
        );
    }

    #[test]
    fn a_key_of_a_table_is_displayed_with_its_name() {
        for (bytes, told) in [
            (&b"accounts\0ann\0\0"[..], r#""ann" of table accounts"#),
            (b"orders\0\0\x03", r#""\x00\x03" of table orders"#),
            (b"plain", r#""plain""#),
            (b"\0x", r#""\x00x""#),
            (b"\x01\0x", r#""\x01\x00x""#),
        ] {
            assert_eq!(Key::new(bytes).to_string(), told);
        }
    }
}
