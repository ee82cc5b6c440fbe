//! What can be asked of a type of rows without running a conversion.

use std::cell::RefCell;

use serde::de::DeserializeOwned;

use crate::codec::{self, Annexed, DecodeError, Fit, Survey, Unknown};
use crate::key::Value;
use crate::thunk::catch;

/// The type of a table's rows, or an earlier one. It is held by reference, because every copy of a
/// table has room for eight.
pub(super) struct RowType {
    pub(super) survey: fn(&Value, Unknown) -> Result<Survey, DecodeError>,
    sample_outline: fn() -> u64,
    type_name: fn() -> &'static str,
}

impl RowType {
    pub(super) const fn of<T: DeserializeOwned>() -> &'static Self {
        &const {
            Self {
                survey: |row, unknown| codec::decode_row::<T>(row, unknown).map(|(_, survey)| survey),
                sample_outline: codec::outline_of::<T>,
                type_name: std::any::type_name::<T>,
            }
        }
    }

    /// The name of the type, as errors give it.
    pub(super) fn name(&self) -> &'static str {
        crate::names::public_name((self.type_name)())
    }

    /// Reads a row, past the fields that the type lacks.
    pub(super) fn read(&self, row: &Value) -> Result<(), DecodeError> {
        (self.survey)(row, Unknown::Survey).map(drop)
    }

    pub(super) fn fit(&self, row: &Value) -> Option<Fit> {
        Some(Fit::of(row, (self.survey)(row, Unknown::Survey).ok()?, &|row| {
            self.read(row)
        }))
    }

    /// See [`codec::reads_variant_as_text`].
    pub(super) fn reads_variant_as_text(&self, row: &Value) -> bool {
        codec::reads_variant_as_text(row, &|row| self.read(row))
    }

    /// Whether the row says that this type has not written it.
    pub(super) fn is_excluded_by(&'static self, row: &Value) -> bool {
        let exclusions = Annexed::of(row.as_bytes()).and_then(|annexed| annexed.exclusions());
        exclusions.is_some_and(|outlines| outlines.contains(&self.outline().to_le_bytes()))
    }

    /// Sampling may take hundreds of readings, so a thread remembers the outlines that it has met.
    pub(super) fn outline(&'static self) -> u64 {
        thread_local! {
            static KNOWN: RefCell<Vec<(&'static RowType, u64)>> = const { RefCell::new(Vec::new()) };
        }
        let known = KNOWN.with_borrow(|known| Some(known.iter().find(|(one, _)| std::ptr::eq(*one, self))?.1));
        known.unwrap_or_else(|| {
            let outline = catch(self.sample_outline).unwrap_or_default();
            KNOWN.with_borrow_mut(|known| known.push((self, outline)));
            outline
        })
    }
}
