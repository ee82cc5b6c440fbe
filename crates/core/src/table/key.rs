//! Keys of tables: the trait, and the encoding of each type.
//! Tests: `tests/table/laws.rs`.

use uuid::Uuid;

use crate::id::TransactionId;
use crate::key::{Key, KeyEnum};
use crate::time::Hlc;

/// The enums of a key type, each with the number of its component.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct KeyEnums {
    pub(super) components: usize,
    pub(super) found: Vec<(usize, &'static KeyEnum)>,
}

/// A type whose values are the keys of the rows of a [`Table`](super::Table).
///
/// `#[derive(TableKey)]` makes a key of a struct. The struct is encoded as the tuple of its fields,
/// and functions take it by reference. Its leading fields are a [prefix](super::Table::prefix),
/// like those of a tuple. An enum without fields is encoded as the name of its variant.
///
#[cfg_attr(not(doctest), doc = include_str!("examples/key.md"))]
///
/// The following does the same without the macro. If such a type has an `Ord`, it should be the
/// order of the tuple: derive it over the same fields in the same order.
///
/// ```
/// # use plimsoll_core as plimsoll;
/// use plimsoll::table::{KeyError, Table, TableKey};
///
/// /// The orders of a warehouse by number.
/// #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
/// struct OrderId {
///     warehouse: u16,
///     number: u64,
/// }
///
/// impl TableKey for OrderId {
///     type Borrowed<'a> = Self;
///
///     fn borrowed(&self) -> Self {
///         *self
///     }
///
///     fn encode(key: Self, out: &mut Vec<u8>) {
///         <(u16, u64)>::encode((key.warehouse, key.number), out);
///     }
///
///     fn decode(bytes: &mut &[u8]) -> Result<Self, KeyError> {
///         let (warehouse, number) = TableKey::decode(bytes)?;
///         Ok(Self { warehouse, number })
///     }
/// }
///
/// const ORDERS: Table<OrderId, String> = Table::new("orders");
///
/// let order = OrderId { warehouse: 3, number: 9 };
/// let key = ORDERS.key(order);
/// assert_eq!(key.as_bytes(), b"orders\0\0\x03\0\0\0\0\0\0\0\x09");
/// assert_eq!(ORDERS.decode_key(&key), Ok(order));
/// ```
///
/// To use leading components of such a type as a range, implement [`PrefixOf`](super::PrefixOf) for
/// the tuple of them:
///
/// ```
/// # use plimsoll_core as plimsoll;
/// # use plimsoll::table::{KeyError, PrefixOf, Table, TableKey};
/// # #[derive(Clone, Copy)]
/// # struct OrderId { warehouse: u16, number: u64 }
/// # impl TableKey for OrderId {
/// #     type Borrowed<'a> = Self;
/// #     fn borrowed(&self) -> Self { *self }
/// #     fn encode(key: Self, out: &mut Vec<u8>) {
/// #         <(u16, u64)>::encode((key.warehouse, key.number), out);
/// #     }
/// #     fn decode(bytes: &mut &[u8]) -> Result<Self, KeyError> {
/// #         TableKey::decode(bytes).map(|(warehouse, number)| Self { warehouse, number })
/// #     }
/// # }
/// # const ORDERS: Table<OrderId, String> = Table::new("orders");
/// impl PrefixOf<OrderId> for (u16,) {
///     fn encode_prefix(self, out: &mut Vec<u8>) {
///         <(u16,)>::encode(self, out);
///     }
/// }
///
/// let order = OrderId { warehouse: 3, number: 9 };
/// assert!(ORDERS.prefix((3,)).contains(&ORDERS.key(order)));
/// assert!(!ORDERS.prefix((4,)).contains(&ORDERS.key(order)));
/// ```
///
/// # Encodings
///
/// The encodings are part of the disk format: they never change. Three laws hold for each:
///
/// 1. the order of the bytes is the order of the values (`Ord`), in a tuple component by component;
/// 2. no encoding is the beginning of another encoding of the same type, so that the bytes
///    themselves say where a component ends;
/// 3. each value has exactly one encoding, and all other bytes are refused when they are read.
///
/// | type | bytes |
/// |---|---|
/// | `()` | none |
/// | `bool` | one: 0 or 1 |
/// | `u8` to `u128` | as many as the type has, the highest first |
/// | `i8` to `i128` | the same, with the highest bit flipped: the lowest number is all zero bits |
/// | `f32`, `f64` | as many as the type has, see below |
/// | [`Hlc`], [`TransactionId`] | eight and sixteen bytes, the highest first |
/// | `String`, `Vec<u8>`, [`Key`] | the bytes, each `00` as `00 ff`, and `00 00` at the end |
/// | `[u8; N]` | its bytes |
/// | [`Uuid`] | its sixteen bytes, in the order in which it is written |
/// | `Option<K>` | `00`; or `01` and the key: none comes first |
/// | tuples of one to six | one component after the other |
///
/// A floating-point number is encoded as its bits. The highest bit is set for a positive number,
/// and all bits are flipped for a negative one. Both zeros have one encoding. All values that are
/// not a number have one encoding too, which comes last.
///
/// The features `chrono`, `jiff` and `rust_decimal` add these:
///
/// | type | encoded as |
/// |---|---|
/// | `NaiveDate`, `civil::Date` | `i32`: days since 1970-01-01 |
/// | `NaiveTime`, `civil::Time` | `(u32, u32)`: seconds since midnight, and nanoseconds |
/// | `NaiveDateTime`, `civil::DateTime` | `(i64, u32)`: seconds since 1970 began, rounded down, and nanoseconds |
/// | `DateTime<Utc>`, `DateTime<FixedOffset>`, `Timestamp` | the same in UTC, without the offset |
/// | `Decimal` | `i128`: 0 for zero, and ±((28 + *p*) × 10²⁹ + *d*) for ±0.*d* × 10^*p*, where *d* has 29 digits and does not begin with 0 |
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the key of a table",
    label = "not a key type",
    note = "use an integer, a float, `bool`, `String`, `Vec<u8>`, `[u8; N]`, `Uuid`, `Option` of a key or a tuple of up to six keys; or write \
            `#[derive(TableKey)]` on a struct of such keys",
    note = "dates, times and decimals are keys with the features `chrono`, `jiff` and `rust_decimal` of plimsoll"
)]
pub trait TableKey: Sized + 'static {
    /// The form in which functions take the key when they need not own it: `&str` for a `String`,
    /// the number itself for a number, a tuple of such forms for a tuple.
    type Borrowed<'a>: Copy;

    /// The key in the form in which functions take it.
    fn borrowed(&self) -> Self::Borrowed<'_>;

    /// Appends the encoding of `key` to `out`.
    fn encode(key: Self::Borrowed<'_>, out: &mut Vec<u8>);

    /// Takes one key from the front of `bytes`, and leaves what follows it. It never panics.
    ///
    /// # Errors
    ///
    /// The bytes do not begin with the encoding of a key of this type. What is left in `bytes` then
    /// has no meaning.
    fn decode(bytes: &mut &[u8]) -> Result<Self, KeyError>;

    /// Appends a description of the encoding, by which tools show keys and a change of the type is
    /// noticed. A type that is encoded like others appends their descriptions, in order. The
    /// default says that the encoding is not known.
    fn describe(out: &mut Vec<u8>) {
        out.push(b'?');
    }

    /// Appends the names of the key's fields in order, by which a change of that order is noticed.
    #[doc(hidden)]
    fn name_fields(_: &mut Vec<&'static str>) {}

    /// Whether [`list_enums`](Self::list_enums) may find any.
    #[doc(hidden)]
    const HAS_ENUMS: bool = false;

    /// Adds the key's components in order.
    #[doc(hidden)]
    fn list_enums(all: &mut KeyEnums) {
        all.skip(Self::describe);
    }
}

/// Why bytes are no key of a type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The bytes end within the key.
    #[error("{needed} more bytes were expected, and {found} are left")]
    TooShort {
        /// How many bytes the component has.
        needed: usize,
        /// How many there are.
        found: usize,
    },
    /// A string has no end.
    #[error("a string of {bytes} bytes does not end: 00 00 was expected")]
    NoEnd {
        /// How many bytes there are.
        bytes: usize,
    },
    /// A zero byte in a string is followed by a byte that marks neither a zero byte nor the end.
    #[error("the byte 00 of a string is followed by {found:02x}: ff or 00 was expected")]
    Escape {
        /// The byte that follows.
        found: u8,
    },
    /// A `bool` or the mark of an `Option` is neither 0 nor 1.
    #[error("the byte {found:02x} marks nothing: 00 or 01 was expected")]
    Mark {
        /// The byte.
        found: u8,
    },
    /// A string is not UTF-8.
    #[error("a string of {bytes} bytes is no UTF-8 from byte {valid} on")]
    NotText {
        /// How many bytes the string has.
        bytes: usize,
        /// How many of its first bytes are UTF-8.
        valid: usize,
    },
    /// Bytes are left after the key.
    #[error("{bytes} bytes follow the key")]
    TrailingBytes {
        /// How many.
        bytes: usize,
    },
    /// A key type of the program itself refuses the parts that were decoded.
    #[error("{0}")]
    Refused(String),
    /// The key names a variant that its enum does not have.
    #[error("the enum has no variant {name:?}")]
    Variant {
        /// The stored name.
        name: String,
    },
}

/// Takes the first `N` bytes.
#[inline]
pub(super) fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], KeyError> {
    let found = bytes.len();
    let Some((taken, rest)) = bytes.split_first_chunk() else {
        return Err(KeyError::TooShort { needed: N, found });
    };
    *bytes = rest;
    Ok(*taken)
}

/// Takes a byte that is 0 or 1.
fn take_mark(bytes: &mut &[u8]) -> Result<bool, KeyError> {
    match take(bytes)? {
        [0] => Ok(false),
        [1] => Ok(true),
        [found] => Err(KeyError::Mark { found }),
    }
}

/// Integers as their bytes, the highest first. The two functions convert the integer to an unsigned
/// one with the same order, and back.
macro_rules! integers {
    ($($integer:ty as $unsigned:ty: $to:expr, $from:expr;)*) => {$(
        impl TableKey for $integer {
            type Borrowed<'a> = Self;

            fn borrowed(&self) -> Self {
                *self
            }

            #[inline]
            fn encode(key: Self, out: &mut Vec<u8>) {
                let to: fn($integer) -> $unsigned = $to;
                out.extend_from_slice(&to(key).to_be_bytes());
            }

            #[inline]
            fn decode(bytes: &mut &[u8]) -> Result<Self, KeyError> {
                let from: fn($unsigned) -> $integer = $from;
                Ok(from(<$unsigned>::from_be_bytes(take(bytes)?)))
            }

            fn describe(out: &mut Vec<u8>) {
                let letters = if <$integer>::MIN == 0 { b"BHIQO" } else { b"bhiqo" };
                out.push(letters[size_of::<Self>().ilog2() as usize]);
            }
        }
    )*};
}

/// Signed integers: flips the highest bit, so that negative numbers come first.
macro_rules! signed_integers {
    ($($signed:ty as $unsigned:ty;)*) => {
        integers! {$(
            $signed as $unsigned: |key| key.cast_unsigned() ^ <$signed>::MIN.cast_unsigned(),
                |bits| (bits ^ <$signed>::MIN.cast_unsigned()).cast_signed();
        )*}
    };
}

integers! {
    u8 as u8: |key| key, |bits| bits;
    u16 as u16: |key| key, |bits| bits;
    u32 as u32: |key| key, |bits| bits;
    u64 as u64: |key| key, |bits| bits;
    u128 as u128: |key| key, |bits| bits;
}

signed_integers! {
    i8 as u8;
    i16 as u16;
    i32 as u32;
    i64 as u64;
    i128 as u128;
}

/// Floating-point numbers as their bits: the highest bit is set for a positive number, and all bits
/// are flipped for a negative one.
macro_rules! floats {
    ($($float:ident as $bits:ty;)*) => {$(
        impl TableKey for $float {
            type Borrowed<'a> = Self;

            fn borrowed(&self) -> Self {
                *self
            }

            fn encode(key: Self, out: &mut Vec<u8>) {
                const HIGHEST: $bits = 1 << (<$bits>::BITS - 1);
                // Both zeros have one encoding, and so do all values that are not a number.
                let bits = match key {
                    _ if key.is_nan() => $float::NAN.abs().to_bits(),
                    _ if key == 0.0 => 0,
                    _ => key.to_bits(),
                };
                let ordered = if bits & HIGHEST == 0 { bits | HIGHEST } else { !bits };
                out.extend(ordered.to_be_bytes());
            }

            fn describe(out: &mut Vec<u8>) {
                out.push(if size_of::<Self>() == 4 { b'f' } else { b'd' });
            }

            fn decode(bytes: &mut &[u8]) -> Result<Self, KeyError> {
                const HIGHEST: $bits = 1 << (<$bits>::BITS - 1);
                let taken = take(bytes)?;
                let ordered = <$bits>::from_be_bytes(taken);
                let key = Self::from_bits(if ordered & HIGHEST == 0 { !ordered } else { ordered ^ HIGHEST });
                let mut only = Vec::new();
                Self::encode(key, &mut only);
                match only == taken {
                    true => Ok(key),
                    false => Err(KeyError::Refused(format!("{key} has another encoding"))),
                }
            }
        }
    )*};
}

floats! {
    f32 as u32;
    f64 as u64;
}

/// Timestamp time as its 64 bits.
impl TableKey for Hlc {
    type Borrowed<'a> = Self;

    fn borrowed(&self) -> Self {
        *self
    }

    fn encode(key: Self, out: &mut Vec<u8>) {
        u64::encode(key.bits(), out);
    }

    fn decode(bytes: &mut &[u8]) -> Result<Self, KeyError> {
        u64::decode(bytes).map(Self::from_bits)
    }

    fn describe(out: &mut Vec<u8>) {
        out.push(b't');
    }
}

/// The id of a transaction as its sixteen bytes, which begin with its time.
impl TableKey for TransactionId {
    type Borrowed<'a> = Self;

    fn borrowed(&self) -> Self {
        *self
    }

    fn encode(key: Self, out: &mut Vec<u8>) {
        u128::encode(key.as_u128(), out);
    }

    fn decode(bytes: &mut &[u8]) -> Result<Self, KeyError> {
        u128::decode(bytes).map(Self::from_u128)
    }

    fn describe(out: &mut Vec<u8>) {
        out.push(b'u');
    }
}

/// A table with this key holds at most one row.
impl TableKey for () {
    type Borrowed<'a> = ();

    fn borrowed(&self) {}

    fn encode((): (), _: &mut Vec<u8>) {}

    fn decode(_: &mut &[u8]) -> Result<Self, KeyError> {
        Ok(())
    }

    fn describe(_: &mut Vec<u8>) {}
}

impl TableKey for bool {
    type Borrowed<'a> = Self;

    fn borrowed(&self) -> Self {
        *self
    }

    fn encode(key: Self, out: &mut Vec<u8>) {
        out.push(u8::from(key));
    }

    fn decode(bytes: &mut &[u8]) -> Result<Self, KeyError> {
        take_mark(bytes)
    }

    fn describe(out: &mut Vec<u8>) {
        out.push(b'!');
    }
}

impl<const N: usize> TableKey for [u8; N] {
    type Borrowed<'a> = Self;

    fn borrowed(&self) -> Self {
        *self
    }

    fn encode(key: Self, out: &mut Vec<u8>) {
        out.extend(key);
    }

    fn decode(bytes: &mut &[u8]) -> Result<Self, KeyError> {
        take(bytes)
    }

    fn describe(out: &mut Vec<u8>) {
        out.extend(format!("a{N};").bytes());
    }
}

impl TableKey for Uuid {
    type Borrowed<'a> = Self;

    fn borrowed(&self) -> Self {
        *self
    }

    fn encode(key: Self, out: &mut Vec<u8>) {
        out.extend(key.into_bytes());
    }

    fn decode(bytes: &mut &[u8]) -> Result<Self, KeyError> {
        Ok(Self::from_bytes(take(bytes)?))
    }

    fn describe(out: &mut Vec<u8>) {
        out.push(b'u');
    }
}

impl<K: TableKey> TableKey for Option<K> {
    type Borrowed<'a> = Option<K::Borrowed<'a>>;

    fn borrowed(&self) -> Self::Borrowed<'_> {
        self.as_ref().map(K::borrowed)
    }

    fn encode(key: Self::Borrowed<'_>, out: &mut Vec<u8>) {
        out.push(u8::from(key.is_some()));
        if let Some(key) = key {
            K::encode(key, out);
        }
    }

    fn decode(bytes: &mut &[u8]) -> Result<Self, KeyError> {
        take_mark(bytes)?.then(|| K::decode(bytes)).transpose()
    }

    fn describe(out: &mut Vec<u8>) {
        out.push(b'[');
        K::describe(out);
        out.push(b']');
    }

    fn name_fields(out: &mut Vec<&'static str>) {
        K::name_fields(out);
    }

    const HAS_ENUMS: bool = K::HAS_ENUMS;

    fn list_enums(all: &mut KeyEnums) {
        all.add_optional::<K>();
    }
}

impl TableKey for String {
    type Borrowed<'a> = &'a str;

    fn borrowed(&self) -> &str {
        self
    }

    fn encode(key: &str, out: &mut Vec<u8>) {
        encode_string(key.as_bytes(), out);
    }

    fn decode(bytes: &mut &[u8]) -> Result<Self, KeyError> {
        Self::from_utf8(decode_string(bytes)?).map_err(|error| KeyError::NotText {
            bytes: error.as_bytes().len(),
            valid: error.utf8_error().valid_up_to(),
        })
    }

    fn describe(out: &mut Vec<u8>) {
        out.push(b's');
    }
}

impl TableKey for Vec<u8> {
    type Borrowed<'a> = &'a [u8];

    fn borrowed(&self) -> &[u8] {
        self
    }

    fn encode(key: &[u8], out: &mut Vec<u8>) {
        encode_string(key, out);
    }

    fn decode(bytes: &mut &[u8]) -> Result<Self, KeyError> {
        decode_string(bytes)
    }

    fn describe(out: &mut Vec<u8>) {
        out.push(b'y');
    }
}

impl TableKey for Key {
    type Borrowed<'a> = &'a Self;

    fn borrowed(&self) -> &Self {
        self
    }

    fn encode(key: &Self, out: &mut Vec<u8>) {
        encode_string(key.as_bytes(), out);
    }

    fn decode(bytes: &mut &[u8]) -> Result<Self, KeyError> {
        decode_string(bytes).map(Self::new)
    }

    fn describe(out: &mut Vec<u8>) {
        out.push(b'y');
    }
}

/// A zero byte is encoded as `ZERO`, which is above `END`, and both are below every other byte. So
/// a string comes before all longer strings that begin with it.
const ZERO: [u8; 2] = [0, 0xff];
const END: [u8; 2] = [0, 0];

pub(super) fn encode_string(string: &[u8], out: &mut Vec<u8>) {
    encode_string_start(string, out);
    out.extend_from_slice(&END);
}

/// What follows the encoding of this string, if `key` begins with that. A string with a zero byte
/// is never found, because its encoding is no copy of it.
#[inline]
pub(super) fn strip_plain_string<'k>(string: &[u8], key: &'k [u8]) -> Option<&'k [u8]> {
    let (start, rest) = key.split_at_checked(string.len())?;
    let is_found = crate::codec::is_same_name(start, string) && !has_zero(string);
    rest.strip_prefix(&END).filter(|_| is_found)
}

/// Appends the bytes with which the encodings of this string and all its continuations begin.
#[inline(always)]
pub(super) fn encode_string_start(string: &[u8], out: &mut Vec<u8>) {
    let mut rest = string;
    let may_have_zero = string.len() > 32 || has_zero(string);
    while may_have_zero && let Some(zero) = memchr::memchr(0, rest) {
        out.extend_from_slice(&rest[..zero]);
        out.extend_from_slice(&ZERO);
        rest = &rest[zero + 1..];
    }
    out.extend_from_slice(rest);
}

/// For a short string this takes less than the setup of a search.
#[inline]
fn has_zero(string: &[u8]) -> bool {
    const ONES: u64 = u64::from_ne_bytes([1; 8]);
    let is_in = |word: &[u8; 8]| {
        let word = u64::from_ne_bytes(*word);
        word.wrapping_sub(ONES) & !word & (ONES << 7) != 0
    };
    match string.last_chunk() {
        Some(last) => is_in(last) || string.as_chunks().0.iter().any(is_in),
        None => string.iter().fold(false, |found, byte| found | (*byte == 0)),
    }
}

fn decode_string(bytes: &mut &[u8]) -> Result<Vec<u8>, KeyError> {
    let all = *bytes;
    let mut string = Vec::new();
    loop {
        let run = bytes.iter().position(|byte| *byte == 0);
        let (run, rest) = run.map_or((*bytes, &[][..]), |run| bytes.split_at(run));
        string.extend(run);
        let Some((zero, rest)) = rest.split_first_chunk() else {
            return Err(KeyError::NoEnd { bytes: all.len() });
        };
        *bytes = rest;
        match *zero {
            END => return Ok(string),
            ZERO => string.push(0),
            [_, found] => return Err(KeyError::Escape { found }),
        }
    }
}
