//! Users' types as values: arguments, stored values and outputs.
//!
//! A value has no envelope, because it lies inside a record or a version, which has one. The plain
//! values that a user's type consists of lie one after the other, in the same format as the rest of
//! the codec. Behind them lies the hash of their `shape`. This module writes and reads the format
//! without another crate: only so do both sides see its depth, its lists and its shape.
//! The row of a table also has an [`annex`], by which it is read by name.
//! `docs/internals/decisions.md#the-codec` gives the reasons; tests: `tests/codec.rs`,
//! `tests/values/`.

pub(super) mod added;
pub mod annex;
pub mod call;
pub(super) mod carry;
pub(super) mod counted;
pub(super) mod datum;
mod description;
mod details;
pub(super) mod dialect;
pub(super) mod erased;
mod fault;
pub(super) mod fit;
pub(super) mod label;
pub(super) mod lent;
pub(super) mod named;
pub(super) mod new_row;
mod order;
mod parsed;
pub mod probe;
pub(super) mod raw;
mod read;
pub(super) mod row;
pub(crate) mod sample;
pub(super) mod scalar;
pub(crate) mod shape;
pub(super) mod shortcuts;
mod spelled;
#[cfg(test)]
mod tests;
mod tree;
mod write;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{DecodeError, EncodeError};
use crate::key::Value;
use crate::limits::{OUTPUT_BYTES_MAX, RECORD_BYTES_MAX, VALUE_BYTES_MAX};

use annex::Annexed;
use dialect::Dialect;
use erased::{AnyValue, Target, filled};
use fault::Fault;
use named::{NamedReader, Unknown};
use read::ValueReader;
use write::ValueWriter;

/// The largest encoding: that of arguments or of an output, in which a stored value may lie.
const VALUE_ENCODING_BYTES_MAX: usize = RECORD_BYTES_MAX;

const _: () = assert!(
    VALUE_ENCODING_BYTES_MAX >= OUTPUT_BYTES_MAX && VALUE_ENCODING_BYTES_MAX > VALUE_BYTES_MAX,
    "one reader serves stored values, outputs and arguments"
);

/// Encodes a value by position: for arguments, and for Plimsoll's own types. [`decode_value`] reads
/// it back.
///
/// *Cost*: the function reads the encoding back once before it returns it, and drops the result.
///
/// # Errors
///
/// - [`EncodeError::Oversized`]: the encoding has more than [`VALUE_BYTES_MAX`] bytes.
/// - [`EncodeError::TooDeep`]: the value is nested deeper than
///   [`VALUE_NESTING_MAX`](crate::limits::VALUE_NESTING_MAX).
/// - [`EncodeError::Unsupported`], [`EncodeError::Unreadable`]: the `Deserialize` of the type
///   cannot read what its `Serialize` writes. Unlike the row of a table, such a value does not
///   describe itself, so `skip_serializing_if`, `untagged`, `tag` and `flatten` do not work.
pub fn encode_value<T: Serialize + DeserializeOwned>(value: &T) -> Result<Value, EncodeError> {
    encode_value_within(value, VALUE_BYTES_MAX)
}

/// Does the same with another bound: that of arguments or of outputs.
pub fn encode_value_within(value: &dyn AnyValue, limit: usize) -> Result<Value, EncodeError> {
    checked_plain(value, write_plain(&|writer| value.write(writer), limit)?)
}

/// Returns the plain encoding of `value` if its type reads that back.
#[inline]
fn checked_plain(value: &dyn AnyValue, encoded: Value) -> Result<Value, EncodeError> {
    match read_plain(&encoded, value.type_name(), &mut |reader| value.check_plain(reader)) {
        Ok(()) => Ok(encoded),
        Err(error) => Err(EncodeError::Unreadable(Box::new(error))),
    }
}

/// Does the same without reading the value back: for types of Plimsoll's own.
pub fn encode_trusted<T: Serialize>(value: &T, limit: usize) -> Result<Value, EncodeError> {
    write_plain(&|writer| value.serialize(writer), limit)
}

#[inline]
fn write_plain(write: &dyn Fn(&mut ValueWriter) -> Result<(), Fault>, limit: usize) -> Result<Value, EncodeError> {
    let mut lent = ValueWriter::lent(false);
    let writer = &mut *lent;
    write(writer).map_err(Fault::into_encode_error)?;
    let elements = writer.check_elements();
    // A value that consists of nothing has no shape either.
    if writer.written.len() > 0 && !writer.is_bare && Dialect::spoken() != Dialect::Shapeless {
        writer.written.push(&writer.shape.to_bytes());
    }
    let bytes = writer.written.len();
    if bytes > limit {
        return Err(EncodeError::Oversized { bytes, limit });
    }
    elements.map_err(Fault::into_encode_error)?;
    Ok(Value::new(writer.written.bytes()))
}

/// Decodes what `encode_value` has encoded, or the row of a table.
///
/// A struct reads the fields of a value by name. Unless the value is a row, a tuple reads them too,
/// in the order that they had in the build that wrote them.
///
/// *Cost*: in proportion to the number of bytes, whatever they say. Neither a list nor the room
/// made for it is longer than the bytes allow.
///
/// # Errors
///
/// The same bytes give the same error on every replica.
///
/// - [`DecodeError::OtherType`]: the bytes were written as a type of other parts, for example
///   `(u32, u32)` and not `(u32, i32)`.
/// - [`DecodeError::Oversized`], [`DecodeError::TooDeep`]: the value is larger or deeper than any
///   value that is written.
/// - [`DecodeError::Malformed`], [`DecodeError::TrailingBytes`]: the bytes are no encoding of a
///   `T`.
pub fn decode_value<'a, T: Deserialize<'a>>(value: &'a Value) -> Result<T, DecodeError> {
    decode_strictly(value).or_else(|error| decode_by_position(value).ok_or(error))
}

/// Reads named arguments, outputs or raw values as a type that leaves names out. Those that it has
/// must match, so a renamed field or a moved variant is never taken for another.
#[cold]
fn decode_by_position<'a, T: Deserialize<'a>>(value: &'a Value) -> Option<T> {
    let is_no_row = |annexed: &Annexed<'_>| annexed.key_type.is_empty() || annexed.key_type == raw::ANY_KEY_TYPE;
    let call = Annexed::of(value.as_bytes()).filter(|annexed| is_no_row(annexed) && dialect::is_revised())?;
    // A field that was left out would shift the others.
    let details = call.details().filter(|details| details.skipped.is_empty())?;
    let reader = || NamedReader::new(call, Some(details), Unknown::SkipNone).with_structs_as_tuples();
    if let Ok(decoded) = reader().whole::<T>() {
        return Some(decoded);
    }
    if let Ok((only_field,)) = reader().whole::<(T,)>() {
        return Some(only_field);
    }
    // A type without any names may also group the parts differently.
    let mut plain = ValueReader::new(call.plain, true);
    let decoded = T::deserialize(&mut plain).ok()?;
    (plain.left() == 0 && plain.is_of_shape() && !plain.has_met_names).then_some(decoded)
}

/// Like [`decode_value`], but never reads named fields by position. This is for a thunk's own
/// types, where a mismatch means that another build has changed them.
pub fn decode_strictly<'a, T: Deserialize<'a>>(value: &'a Value) -> Result<T, DecodeError> {
    let mut target = None;
    read_strictly(value, &mut target)?;
    Ok(filled(target))
}

fn read_strictly<'a>(value: &'a Value, target: &mut dyn Target<'a>) -> Result<(), DecodeError> {
    let Some(annexed) = Annexed::of(value.as_bytes()) else {
        return read_plain(value, target.type_name(), &mut |reader| target.read_plain(reader));
    };
    let unknown = if dialect::is_exact() {
        Unknown::SkipNone
    } else {
        Unknown::Refuse
    };
    NamedReader::new(annexed, annexed.details(), unknown)
        .read(target)
        .map(drop)
}

/// Has `read` read a value without an annex, as the type of this name.
#[inline(always)]
fn read_plain<'a>(
    value: &'a Value,
    type_name: &'static str,
    read: &mut impl FnMut(&mut ValueReader<'a>) -> Result<(), Fault>,
) -> Result<(), DecodeError> {
    if let Some(bytes) = dialect::of_first_format(value)
        && read_bytes(bytes, false, type_name, read).is_ok()
    {
        return Ok(());
    }
    let mut decode = |bytes| read_bytes(bytes, Dialect::spoken() != Dialect::Shapeless, type_name, read);
    decode(value.as_bytes()).or_else(|error| label::unlabelled(value).map_or(Err(error), decode))
}

#[inline(always)]
fn read_bytes<'a>(
    bytes: &'a [u8],
    has_shape: bool,
    type_name: &'static str,
    read: &mut impl FnMut(&mut ValueReader<'a>) -> Result<(), Fault>,
) -> Result<(), DecodeError> {
    if bytes.len() > VALUE_ENCODING_BYTES_MAX {
        return Err(DecodeError::Oversized {
            bytes: bytes.len(),
            limit: VALUE_ENCODING_BYTES_MAX,
        });
    }
    let mut reader = ValueReader::new(bytes, has_shape);
    read(&mut reader).map_err(|fault| fault.into_decode_error(type_name))?;
    if reader.left() > 0 {
        return Err(DecodeError::TrailingBytes { bytes: reader.left() });
    }
    match reader.is_of_shape() {
        true => Ok(()),
        false => Err(DecodeError::OtherType {
            expected: crate::names::public_name(type_name),
        }),
    }
}
