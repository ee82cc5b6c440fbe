//! Values that are read by name: the rows of tables, and the arguments of jobs.

use std::mem::ManuallyDrop;

use serde::de::DeserializeOwned;

use super::super::{DecodeError, EncodeError};
use super::annex::{Annexed, append_annex, append_short_annex, push_links};
use super::description::Tag;
use super::details::{Details, encode_names};
use super::dialect::is_exact;
use super::erased::{AnyRow, Target, filled};
use super::fault::Fault;
use super::label;
use super::named::{NamedReader, Survey, Unknown};
use super::new_row::{DescribeKey, NewRow, check_size};
use super::parsed::Draft;
use super::sample::outline_of;
use super::{encode_value_within, read_plain};
use crate::key::{Value, with_buffer};
use crate::limits::VALUE_BYTES_MAX;
use crate::time::Hlc;

/// A hash map of two entries does not come out in the same order so many times in a row.
const ORDER_TRIALS: usize = 64;

/// Like [`encode_value`](super::encode_value), with an annex that describes the value and names the
/// type of its key. So the value may be of any type that serde can read back.
pub(crate) fn encode_row(value: &dyn AnyRow, key_type: &[u8], version: u32) -> Result<Value, EncodeError> {
    draft_row(value, &|out| out.extend_from_slice(key_type), version).map(NewRow::into_value)
}

/// The same for a row that may still get links.
#[inline(always)]
pub(crate) fn draft_row<'k>(
    value: &dyn AnyRow,
    key_type: DescribeKey<'k>,
    version: u32,
) -> Result<NewRow<'k>, EncodeError> {
    let details = first_details(version);
    describe(value, key_type, details).or_else(|error| draft_otherwise(value, key_type, details, error))
}

/// Tries the other forms of a row, after `error` with these details.
#[cold]
fn draft_otherwise<'k>(
    value: &dyn AnyRow,
    key_type: DescribeKey<'k>,
    mut details: Option<Details<'_>>,
    mut error: EncodeError,
) -> Result<NewRow<'k>, EncodeError> {
    let mut first_error = None;
    loop {
        match (&error, &mut details) {
            (EncodeError::Oversized { .. }, Some(details)) if !details.is_compact => details.is_compact = true,
            // Serde reads the content of a tagged enum as human-readable, whatever the format says.
            (EncodeError::Unreadable(_), Some(details)) if !details.is_textual => {
                (details.is_textual, first_error) = (true, Some(error))
            }
            // The value may fit only without an annex, or its type may read only by position.
            (EncodeError::Oversized { .. }, None) => return by_position(value).map(NewRow::from),
            (EncodeError::Oversized { .. } | EncodeError::Unreadable(_), _) => {
                return by_position(value)
                    .map(NewRow::from)
                    .map_err(|_| first_error.unwrap_or(error));
            }
            _ => return Err(error),
        }
        error = match describe(value, key_type, details) {
            Ok(row) => return Ok(row),
            Err(error) => error,
        };
    }
}

/// The details with which a row is tried first.
#[inline]
pub(super) fn first_details(version: u32) -> Option<Details<'static>> {
    (version > 1 || is_exact()).then_some(Details::of_version(version))
}

/// What [`encode_row`] makes of `()` without details, with this expiry and this link.
pub(crate) fn empty_row(key_type: fn(&mut Vec<u8>), expiry: Option<Hlc>, link: Option<&[u8]>) -> Value {
    with_buffer(|bytes| {
        append_empty_row(bytes, key_type, expiry, link);
        Value::new(bytes)
    })
}

/// Appends the bytes of an [`empty_row`].
#[inline]
pub(crate) fn append_empty_row(
    out: &mut Vec<u8>,
    key_type: fn(&mut Vec<u8>),
    expiry: Option<Hlc>,
    link: Option<&[u8]>,
) {
    if let (None, Some(link)) = (expiry, link)
        && append_short_annex(out, key_type, link, Tag::Unit as u8)
    {
        return;
    }
    append_annex(out, key_type, expiry, |out| push_links(out, link), &[Tag::Unit as u8]);
}

/// Encodes a value in the manner of a stored row, so that the parts of both can be mixed.
pub(crate) fn encode_like(value: &dyn AnyRow, stored: &Annexed<'_>) -> Result<Value, EncodeError> {
    let details = stored.details().unwrap_or(Details::of_version(1));
    describe(value, &|out| out.extend_from_slice(stored.key_type), Some(details))
        .map(NewRow::into_value)
        .or_else(|_| encode_row(value, stored.key_type, details.version))
}

#[inline(always)]
fn describe<'k>(
    value: &dyn AnyRow,
    key_type: DescribeKey<'k>,
    details: Option<Details<'_>>,
) -> Result<NewRow<'k>, EncodeError> {
    complete(
        Draft::write(details, &|writer| value.write(writer))?,
        value,
        key_type,
        details,
    )
}

/// Reads the draft of `value` back, and gives it its details.
pub(super) fn complete<'k>(
    mut draft: Draft,
    value: &dyn AnyRow,
    key_type: DescribeKey<'k>,
    details: Option<Details<'_>>,
) -> Result<NewRow<'k>, EncodeError> {
    let unreadable = |fault: Fault| EncodeError::Unreadable(Box::new(fault.into_decode_error(value.type_name())));

    // Merge operators work on the bytes of a bare value.
    if draft.writer.is_bare {
        return encode_value_within(value, VALUE_BYTES_MAX).map(NewRow::from);
    }
    // The length of a description may depend on the order of a map, until that is sorted.
    let described = if draft.writer.description.unsorted.is_none() {
        draft.writer.description.bytes.len()
    } else {
        0
    };
    check_size(draft.writer.written.len() + described)?;
    let mut reader = draft.reader(details);
    let read_back = value.read_named(&mut reader, &mut |_| {});
    read_back.and_then(|()| reader.check_end()).map_err(unreadable)?;
    let Survey { widths, is_opaque, .. } = reader.into_survey();
    let skipped = &encode_names(&mut draft.writer.description.skipped);
    if let Some(entries) = draft.writer.description.unsorted.filter(|_| details.is_some()) {
        let again = || {
            let mut written = None;
            let read = value.read_named(&mut draft.reader(details), &mut |copy| {
                written = Some(Draft::write(details, &|writer| copy.write(writer)));
            });
            read.map_err(unreadable)?;
            filled(written)
        };
        draft = in_one_order(&draft, details, entries, &again)?;
    }
    if let Some(details) = details {
        let details = Details {
            widths,
            skipped,
            ..details
        };
        details.append_to(&mut draft.writer.details);
    }
    NewRow::of(draft, key_type, is_opaque)
}

/// Sorts the maps and sets whose order changes when the value is read and written `again`.
///
/// A tagged or flattened enum hides the type of a collection, and one that keeps the order of
/// insertion must not be sorted. The more `entries` the smallest has, the fewer trials tell the two
/// kinds apart.
///
/// A hidden collection with a fixed hasher stays as it is. Its order may well survive every trial,
/// and where its elements collide it follows their insertion, exactly as in an `IndexSet`.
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
fn by_position(value: &dyn AnyRow) -> Result<Value, EncodeError> {
    let plain = encode_value_within(value, VALUE_BYTES_MAX)?;
    let labelled = is_exact().then(|| label::with_label(&plain, label_of(value.outline())));
    Ok(labelled
        .filter(|labelled| labelled.as_bytes().len() <= VALUE_BYTES_MAX)
        .unwrap_or(plain))
}

fn label_of(outline: u64) -> [u8; 4] {
    (outline as u32).to_le_bytes()
}

/// The parsed annex of a row that has its table's version, as nearly all do. It serves every row
/// that ends with the same bytes, because an annex is parsed from its end.
pub(crate) struct ExactAnnex<'a> {
    bytes: &'a [u8],
    description: &'a [u8],
    details: Details<'a>,
}

impl<'a> ExactAnnex<'a> {
    /// `row` must be the parts of `value`. Returns `None` if it has another version.
    #[inline(always)]
    pub(crate) fn of(value: &'a [u8], row: Annexed<'a>, version: u32) -> Option<Self> {
        Some(Self {
            details: row.details().filter(|details| details.version == version)?,
            bytes: value.get(row.plain.len()..)?,
            description: row.description,
        })
    }

    #[inline(always)]
    pub(crate) fn ends(&self, value: &[u8]) -> bool {
        value.ends_with(self.bytes)
    }

    /// Decodes a row that it [ends](Self::ends), unless that has a field which the type lacks.
    #[inline(always)]
    pub(crate) fn decode<T: DeserializeOwned>(&self, value: &[u8]) -> Option<T> {
        let plain = value.get(..value.len().wrapping_sub(self.bytes.len()))?;
        let row = Annexed::new(plain, &[], self.description);
        // Only a reader that makes a survey has anything to free.
        let mut reader = ManuallyDrop::new(NamedReader::new(row, Some(self.details), Unknown::Refuse));
        reader.whole().ok()
    }
}

/// Decodes what [`encode_row`] has encoded, or a plain value.
pub(crate) fn decode_row<T: DeserializeOwned>(value: &Value, unknown: Unknown) -> Result<(T, Survey), DecodeError> {
    let mut target = None;
    let survey = read_row(value, unknown, &mut target, outline_of::<T>)?;
    Ok((filled(target), survey))
}

/// The same without the type, of which `outline` gives the outline.
pub(super) fn read_row<'a>(
    value: &'a Value,
    unknown: Unknown,
    target: &mut dyn Target<'a>,
    outline: fn() -> u64,
) -> Result<Survey, DecodeError> {
    match Annexed::of(value.as_bytes()) {
        Some(annexed) => NamedReader::new(annexed, annexed.details(), unknown).read(target),
        None if label::split(value).is_some_and(|(_, label)| is_exact() && label != label_of(outline())) => {
            Err(DecodeError::OtherType {
                expected: crate::names::public_name(target.type_name()),
            })
        }
        None => {
            read_plain(value, target.type_name(), &mut |reader| target.read_plain(reader))?;
            Ok(Survey::default())
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_shortcut_for_an_empty_row_has_the_same_bytes() {
        let _inexact = crate::codec::inexactly();
        let empty = super::empty_row(|out| out.extend(b"sQ"), None, None);
        assert_eq!(empty, super::encode_row(&(), b"sQ", 1).unwrap());
    }

    #[test]
    fn an_empty_row_with_a_link_of_any_length_has_the_bytes_of_the_general_code() {
        let key_types: [fn(&mut Vec<u8>); 3] = [
            |out| out.push(b's'),
            |out| out.extend([b'Q'; 120]),
            |out| out.extend([b'Q'; 130]),
        ];
        for key_type in key_types {
            let unlinked = super::empty_row(key_type, None, None);
            let annex = super::Annexed::of(unlinked.as_bytes()).unwrap();
            for link in (0..300).map(|length| vec![7; length]) {
                assert_eq!(
                    super::empty_row(key_type, None, Some(&link)),
                    annex.linked(None, [&link[..]])
                );
            }
        }
    }
}
