//! Values that are read by name: the rows of tables, and the arguments of jobs.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::super::{DecodeError, EncodeError};
use super::annex::Annexed;
use super::description::Tag;
use super::details::{Details, encode_names};
use super::dialect::is_exact;
use super::fault::Fault;
use super::label;
use super::named::{NamedReader, Survey, Unknown};
use super::parsed::Draft;
use super::sample::sample;
use super::{decode_plain, encode_value};
use crate::key::Value;
use crate::limits::VALUE_BYTES_MAX;

/// A hash map of two entries does not come out in the same order so many times in a row.
const ORDER_TRIALS: usize = 64;

/// An encoded row.
pub(crate) struct Encoded {
    pub(crate) value: Value,
    /// See [`Survey::is_opaque`].
    pub(crate) is_opaque: bool,
}

/// Like [`encode_value`], with an annex that describes the value and names the type of its key. So
/// the value may be of any type that serde can read back.
pub(crate) fn encode_row<T: Serialize + DeserializeOwned>(
    value: &T,
    key_type: &[u8],
    version: u32,
) -> Result<Encoded, EncodeError> {
    let mut details = first_details(version);
    let mut first_error = None;
    loop {
        let error = match describe(value, key_type, details) {
            Ok(encoded) => return Ok(encoded),
            Err(error) => error,
        };
        match (&error, &mut details) {
            (EncodeError::Oversized { .. }, Some(details)) if !details.is_compact => details.is_compact = true,
            // Serde reads the content of a tagged enum as human-readable, whatever the format says.
            (EncodeError::Unreadable(_), Some(details)) if !details.is_textual => {
                (details.is_textual, first_error) = (true, Some(error))
            }
            // The value may fit only without an annex, or its type may read only by position.
            (EncodeError::Oversized { .. }, None) => return by_position(value),
            (EncodeError::Oversized { .. } | EncodeError::Unreadable(_), _) => {
                return by_position(value).map_err(|_| first_error.unwrap_or(error));
            }
            _ => return Err(error),
        }
    }
}

/// The details with which a row is tried first.
#[inline]
pub(super) fn first_details(version: u32) -> Option<Details<'static>> {
    (version > 1 || is_exact()).then_some(Details::of_version(version))
}

/// What [`encode_row`] makes of `()` without details.
pub(crate) fn empty_row(key_type: &[u8]) -> Value {
    Annexed::new(&[], key_type, &[Tag::Unit as u8]).assemble([], None)
}

/// Encodes a value in the manner of a stored row, so that the parts of both can be mixed.
pub(crate) fn encode_like<T: Serialize + DeserializeOwned>(
    value: &T,
    stored: &Annexed<'_>,
) -> Result<Value, EncodeError> {
    let details = stored.details().unwrap_or(Details::of_version(1));
    let encoded = describe(value, stored.key_type, Some(details));
    Ok(encoded
        .or_else(|_| encode_row(value, stored.key_type, details.version))?
        .value)
}

fn describe<T: Serialize + DeserializeOwned>(
    value: &T,
    key_type: &[u8],
    details: Option<Details<'_>>,
) -> Result<Encoded, EncodeError> {
    complete(
        Draft::write(details, &|writer| value.serialize(writer))?,
        value,
        key_type,
        details,
    )
}

/// Reads the draft of `value` back, and gives it an annex.
pub(super) fn complete<T: Serialize + DeserializeOwned>(
    mut draft: Draft,
    value: &T,
    key_type: &[u8],
    details: Option<Details<'_>>,
) -> Result<Encoded, EncodeError> {
    let write = |value: &T| Draft::write(details, &|writer| value.serialize(writer));
    let read = |draft: &Draft| {
        draft
            .reader(details)
            .read::<T>()
            .map_err(|error| EncodeError::Unreadable(Box::new(error)))
    };

    // Merge operators work on the bytes of a bare value.
    if draft.writer.is_bare {
        return encode_value(value).map(|value| Encoded {
            value,
            is_opaque: false,
        });
    }
    // The length of a description may depend on the order of a map, until that is sorted.
    let described = if draft.writer.description.unsorted.is_none() {
        draft.writer.description.bytes.len()
    } else {
        0
    };
    check_size(draft.writer.written.len() + described)?;
    let (_, Survey { widths, is_opaque, .. }) = read(&draft)?;
    let skipped = &encode_names(&mut draft.writer.description.skipped);
    if let Some(entries) = draft.writer.description.unsorted.filter(|_| details.is_some()) {
        draft = in_one_order(&draft, details, entries, &|| write(&read(&draft)?.0))?;
    }
    let value = draft.to_value(
        key_type,
        details.map(|details| Details {
            widths,
            skipped,
            ..details
        }),
    );
    check_size(value.as_bytes().len())?;
    Ok(Encoded { value, is_opaque })
}

#[inline]
pub(crate) fn check_size(bytes: usize) -> Result<(), EncodeError> {
    let limit = VALUE_BYTES_MAX;
    if bytes > limit {
        Err(EncodeError::Oversized { bytes, limit })
    } else {
        Ok(())
    }
}

/// Sorts the maps whose order changes when the value is read and written `again`.
///
/// A tagged enum hides the type of a map, and one that keeps the order of insertion must not be
/// sorted. The more `entries` the smallest map has, the fewer trials tell the two kinds apart.
fn in_one_order(
    draft: &Draft,
    details: Option<Details<'_>>,
    entries: usize,
    again: &dyn Fn() -> Result<Draft, EncodeError>,
) -> Result<Draft, EncodeError> {
    let mut tree = draft.reader(details).tree().map_err(Fault::into_encode_error)?;
    // One entry may be the tag, which always comes first.
    for _ in 0..ORDER_TRIALS.div_ceil(entries.saturating_sub(2).max(1)) {
        let other = again()?;
        if other.writer.written.bytes() != draft.writer.written.bytes() {
            tree.sort_maps_unlike(&other.reader(details).tree().map_err(Fault::into_encode_error)?);
        }
    }
    Draft::write(details, &|writer| tree.write(writer, None))
}

/// The plain encoding with the outline of the type as its label, so that no edited type reads it.
fn by_position<T: Serialize + DeserializeOwned>(value: &T) -> Result<Encoded, EncodeError> {
    let plain = encode_value(value)?;
    let labelled = is_exact().then(|| label::with_label(&plain, label_of::<T>()));
    let value = labelled
        .filter(|labelled| labelled.as_bytes().len() <= VALUE_BYTES_MAX)
        .unwrap_or(plain);
    Ok(Encoded {
        value,
        is_opaque: false,
    })
}

fn label_of<T: DeserializeOwned>() -> [u8; 4] {
    (sample::<T>().1.hash as u32).to_le_bytes()
}

/// Decodes a row that has this version and no field that the type lacks, as nearly all do.
#[inline]
pub(crate) fn decode_exactly<T: DeserializeOwned>(row: Annexed<'_>, version: u32) -> Option<T> {
    let details = row.details().filter(|details| details.version == version)?;
    NamedReader::new(row, Some(details), Unknown::Refuse).whole().ok()
}

/// Decodes what [`encode_row`] has encoded, or a plain value.
pub(crate) fn decode_row<T: DeserializeOwned>(value: &Value, unknown: Unknown) -> Result<(T, Survey), DecodeError> {
    match Annexed::of(value.as_bytes()) {
        Some(annexed) => NamedReader::new(annexed, annexed.details(), unknown).read(),
        None if label::split(value).is_some_and(|(_, label)| is_exact() && label != label_of::<T>()) => {
            Err(DecodeError::OtherType {
                expected: crate::names::type_name::<T>(),
            })
        }
        None => Ok((decode_plain(value)?, Survey::default())),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_shortcut_for_an_empty_row_has_the_same_bytes() {
        let _inexact = crate::codec::inexactly();
        assert_eq!(super::empty_row(b"sQ"), super::encode_row(&(), b"sQ", 1).unwrap().value);
    }
}
