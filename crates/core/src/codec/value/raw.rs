//! Users' values outside tables, which carry the names of their fields and variants as rows do.

use std::cell::Cell;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::dialect::follows;
use super::erased::AnyRow;
use super::row::encode_row;
use super::{checked_plain, write_plain};
use crate::codec::EncodeError;
use crate::key::Value;
use crate::limits::VALUE_BYTES_MAX;
use crate::rules::Rules;

/// The key type in the annex of a raw value. It passes for any, since the value may be stored under
/// the key of a table.
pub(super) const ANY_KEY_TYPE: &[u8] = b"?";

/// Encodes a value as `Evaluation::put_as` does. `decode_value` reads it back.
///
/// Structs and enums carry the names of their fields and variants, so a later type may list them in
/// another order. Equal values have equal bytes: a `HashMap` and a `HashSet` are written in the
/// order of their encoded keys, and every NaN has the same bits.
///
/// *Cost*: the function reads the encoding back once before it returns it, and drops the result.
///
/// # Errors
///
/// - [`EncodeError::Oversized`]: the encoding has more than [`VALUE_BYTES_MAX`] bytes.
/// - [`EncodeError::TooDeep`]: the value is nested deeper than
///   [`VALUE_NESTING_MAX`](crate::limits::VALUE_NESTING_MAX).
/// - [`EncodeError::Unsupported`], [`EncodeError::Unreadable`]: the `Deserialize` of the type
///   cannot read what its `Serialize` writes.
pub fn encode_raw<T: Serialize + DeserializeOwned>(value: &T) -> Result<Value, EncodeError> {
    encode_any(value)
}

fn encode_any(value: &dyn AnyRow) -> Result<Value, EncodeError> {
    let needs_names = Cell::new(false);
    let plain = write_plain(
        &|writer| {
            value.write(writer)?;
            needs_names.set(writer.has_names && !writer.is_bare && follows(Rules::Level7));
            Ok(())
        },
        VALUE_BYTES_MAX,
    );
    if needs_names.get() {
        return encode_row(value, ANY_KEY_TYPE, 1);
    }
    match plain.and_then(|plain| checked_plain(value, plain)) {
        // The type asks what comes next, as a decimal and a tagged enum do.
        Err(EncodeError::Unsupported { .. } | EncodeError::Unreadable(_)) if follows(Rules::Level7) => {
            encode_row(value, ANY_KEY_TYPE, 1)
        }
        plain => plain,
    }
}
