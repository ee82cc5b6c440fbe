//! Values that are tables: Arrow record batches. Thunks append rows to them, or replace rows by
//! key.
//!
//! This needs the Cargo feature `arrow`. A key holds one record batch as a stream of Arrow's IPC
//! format, uncompressed. So a client can read it with any Arrow library, or by [`decode`]. The
//! thunks are not among the built-in ones: [`register`] them at every node. Tests:
//! `tests/arrow.rs`.
//!
//! # What may be stored
//!
//! A table may have columns of booleans, integers, floats, decimals, dates, times, intervals, text
//! and bytes, and of lists and structs of these. Dictionaries are refused, because their numbering
//! is no part of the data. Run ends, unions, maps and views are refused too: cast such columns to
//! plain ones first.
//!
//! A value is bounded by [`VALUE_BYTES_MAX`], and a transaction, with its batches, by
//! [`RECORD_BYTES_MAX`](crate::limits::RECORD_BYTES_MAX). Split a larger table over several keys,
//! which one transaction can write.
//!
//! # Why every replica stores the same bytes
//!
//! Each replica decodes a batch, combines it, and encodes it again. The Arrow library keeps
//! metadata in the order of their keys, and hashes nothing but dictionaries, which are refused. A
//! database refuses to open with a version of the library that lays out known batches differently.
//!
//! ```
//! # use plimsoll_core as plimsoll;
//! use std::sync::Arc;
//!
//! use arrow_array::{ArrayRef, Int64Array, RecordBatch, StringArray};
//! use plimsoll::thunk::Registry;
//! use plimsoll::thunk::arrow::{self, Append, Upsert};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut registry = Registry::with_builtins();
//! arrow::register(&mut registry)?;
//!
//! let ids: ArrayRef = Arc::new(Int64Array::from(vec![1, 2]));
//! let names: ArrayRef = Arc::new(StringArray::from(vec!["ann", "bob"]));
//! let users = RecordBatch::try_from_iter([("id", ids), ("name", names)])?;
//! // Several keys in one transaction, all or none.
//! let append = Append::new().batch("users/log", &users)?.batch("users/2026", &users)?;
//! let upsert = Upsert::new().batch("users", "id", &users)?;
//! # assert_eq!((append.batches.len(), upsert.batches.len()), (2, 1));
//! # Ok(())
//! # }
//! ```

mod append;
mod error;
mod known_bytes;
mod stored;
mod upsert;

pub use append::Append;
pub use error::BatchError;
#[doc(hidden)]
pub use known_bytes::are_bytes_unchanged;
pub use stored::{decode, encode};
pub use upsert::{Upsert, Upserted};

use super::{Evaluation, Registry, RegistryError};
use crate::key::Key;
use crate::limits::VALUE_BYTES_MAX;
use crate::transaction::Abort;

use arrow_array::RecordBatch;

/// Adds [`Append`] and [`Upsert`] to `registry`.
///
/// # Errors
///
/// They are registered already, or `registry` is full.
pub fn register(registry: &mut Registry) -> Result<(), RegistryError> {
    registry.add::<Append>()?.add::<Upsert>()?;
    Ok(())
}

/// The batch at `key`. Returns `None` if there is no value.
fn get(evaluation: &mut Evaluation<'_>, key: &Key) -> Result<Option<RecordBatch>, Abort> {
    let Some(value) = evaluation.get(key)? else {
        return Ok(None);
    };
    decode(&value)
        .map(Some)
        .map_err(|error| malformed("the value", key, &error))
}

/// Stores `batch` at `key`.
fn put(evaluation: &mut Evaluation<'_>, key: &Key, batch: &RecordBatch) -> Result<(), Abort> {
    match encode(batch) {
        Ok(value) => evaluation.put(key, value),
        Err(BatchError::TooLarge { bytes }) => Err(Abort::TooLarge {
            what: format!("the table at {key}, of {} rows,", batch.num_rows()),
            bytes: bytes as u64,
            limit: VALUE_BYTES_MAX as u64,
        }),
        Err(error) => Err(malformed("the table", key, &error)),
    }
}

/// Makes an abort of an error. Its wording comes partly from the library, so [`Abort::Malformed`]
/// is left out of digests.
fn malformed(what: &str, key: &Key, error: &BatchError) -> Abort {
    Abort::Malformed(format!("{what} at {key}: {error}"))
}
