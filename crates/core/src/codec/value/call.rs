//! Arguments and outputs that pass from one build of a program to another.

use std::any::TypeId;
use std::fmt;
use std::marker::PhantomData;

use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::annex::Annexed;
use super::description::Tag;
use super::dialect::{Dialect, under};
use super::erased::{AnyRow, AnyValue, Target, filled};
use super::fault::Fault;
use super::named::{Unknown, flat_hash};
use super::new_row::NewRow;
use super::parsed::{Draft, Parsed};
use super::read::ValueReader;
use super::row::{complete, encode_row, first_details, read_row};
use super::sample::{Numbers, explore, outline_of};
use super::shortcuts::takes_shortcuts;
use super::tree::Tree;
use super::write::ValueWriter;
use super::{
    VALUE_ENCODING_BYTES_MAX, checked_plain, encode_value_within, read_bytes, read_plain, read_strictly, write_plain,
};
use crate::codec::{DecodeError, EncodeError};
use crate::key::Value;
use crate::rules::Rules;

/// The value with the names of its fields and variants; `None` if it cannot be read by them.
pub fn by_name(value: &dyn AnyRow) -> Option<Value> {
    let named = encode_row(value, &[], 1).ok()?;
    Annexed::of(named.as_bytes()).is_some().then_some(named)
}

/// Encodes arguments or an output by position, or like a row if they could not be read
/// back that way.
pub fn encode(value: &dyn AnyRow, limit: usize) -> Result<Value, EncodeError> {
    encode_value_within(value, limit).or_else(|error| like_row(value, limit, error))
}

/// The same for arguments that `reads_back` reads like their own type, but with less memory.
pub fn encode_checked_by(
    value: &dyn AnyRow,
    limit: usize,
    reads_back: fn(&Value) -> bool,
) -> Result<Value, EncodeError> {
    let checked = write_plain(&|writer| value.write(writer), limit).and_then(|plain| {
        if takes_shortcuts() && reads_back(&plain) {
            return Ok(plain);
        }
        checked_plain(value, plain)
    });
    checked.or_else(|error| like_row(value, limit, error))
}

/// Whether a plain value can be read as a `T`.
pub fn reads_as<T: DeserializeOwned>(plain: &Value) -> bool {
    read_plain(plain, "", &mut |reader| T::deserialize(reader).map(drop)).is_ok()
}

/// Reads what the list `L` does. If that is a `Vec<T>`, it drops each element before it reads the
/// next, so that the allocator hands out the same memory again.
#[derive(Debug)]
pub struct EachOf<L, T>(PhantomData<(L, T)>);

impl<'de, L: Deserialize<'de> + 'static, T: Deserialize<'de> + 'static> Deserialize<'de> for EachOf<L, T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        // A macro sees only names, and the program may have another type that is called `Vec`.
        if TypeId::of::<L>() == TypeId::of::<Vec<T>>() {
            return from.deserialize_seq(Self(PhantomData));
        }
        L::deserialize(from).map(|_| Self(PhantomData))
    }
}

impl<'de, L, T: Deserialize<'de>> Visitor<'de> for EachOf<L, T> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self, A::Error> {
        while elements.next_element::<T>()?.is_some() {}
        Ok(self)
    }
}

/// Encodes a value whose encoding by position has failed with `error`. Types with serde's `tag`,
/// `flatten` or `skip_serializing_if` can only be read with a description.
#[cold]
pub(crate) fn like_row(value: &dyn AnyRow, limit: usize, error: EncodeError) -> Result<Value, EncodeError> {
    if !matches!(error, EncodeError::Unsupported { .. } | EncodeError::Unreadable(_)) {
        return Err(error);
    }
    let named = encode_row(value, &[], 1)?;
    match named.as_bytes().len() {
        bytes if bytes > limit => Err(EncodeError::Oversized { bytes, limit }),
        _ => Ok(named),
    }
}

/// Whether [`by_name`] reads back every value of `T` at its first attempt. It does if it reads
/// samples with all fields and variants, and the type neither checks values nor asks what comes
/// next.
pub(crate) fn always_reads_back<T: Serialize + DeserializeOwned>() -> bool {
    let mut reads_back = true;
    let outline = explore(Numbers::SAFE, &mut |sampler| {
        reads_back &= reads_back_at_once(&T::deserialize(sampler)?);
        Ok(())
    });
    reads_back && !outline.is_opaque
}

fn reads_back_at_once(value: &dyn AnyRow) -> bool {
    draft_of(value).is_some_and(|draft| complete(draft, value, &|_| {}, first_details(1)).is_ok())
}

/// Like [`by_name`], for a value that is never stored and whose type [`always_reads_back`]. Reading
/// it back would only find the widths of its numbers, which matter for stored rows alone.
pub(crate) fn by_name_unchecked(value: &dyn AnyValue) -> Option<Value> {
    let mut draft = draft_of(value)?;
    let writer = &mut *draft.writer;
    if writer.is_bare || writer.needs_description || writer.description.unsorted.is_some() {
        return None;
    }
    first_details(1)?.append_to(&mut writer.details);
    NewRow::of(draft, &|_| {}, false).ok().map(NewRow::into_value)
}

/// An output in its plain encoding, which may still get the names of its fields and variants.
pub(crate) struct Output {
    pub(crate) plain: Value,
    is_named: bool,
    /// Spares a second serialization.
    draft: Option<Draft>,
}

impl Output {
    /// Fails like [`encode_value_within`].
    pub(crate) fn of(value: &dyn AnyValue, limit: usize, is_named: bool) -> Result<Self, EncodeError> {
        let has_plain_encoding = |Draft { writer }: &Draft| {
            !writer.is_bare
                && !writer.needs_description
                && writer.written.len() <= limit.min(VALUE_ENCODING_BYTES_MAX)
                && is_readable_as(value, writer.written.bytes())
        };
        let is_tried = is_named && takes_shortcuts() && Dialect::spoken() != Dialect::Shapeless;
        let draft = is_tried.then(|| draft_of(value)).flatten().filter(has_plain_encoding);
        let plain = match &draft {
            Some(draft) => Value::new(draft.writer.written.bytes()),
            None => encode_value_within(value, limit)?,
        };
        Ok(Self { plain, is_named, draft })
    }

    /// Adds the names if they were asked for. A value without names or without bytes stays plain,
    /// and so does one that cannot be read by name.
    pub(crate) fn finish(self, value: &dyn AnyRow) -> Value {
        let Self { plain, is_named, draft } = self;
        if !is_named || plain.as_bytes().is_empty() {
            return plain;
        }
        let draft = draft.or_else(|| draft_of(value));
        let Some(draft) = draft.filter(|draft| !draft.writer.description.names.is_empty()) else {
            return plain;
        };
        // The draft is what the first attempt of `by_name` would write.
        match complete(draft, value, &|_| {}, first_details(1)) {
            Ok(named) if named.has_annex() => named.into_value(),
            _ => by_name(value).unwrap_or(plain),
        }
    }
}

fn draft_of(value: &dyn AnyValue) -> Option<Draft> {
    Draft::write(None, &|writer| value.write(writer)).ok()
}

/// Whether these bytes are a plain value of the same type as `value`.
fn is_readable_as(value: &dyn AnyValue, bytes: &[u8]) -> bool {
    read_bytes(bytes, true, value.type_name(), &mut |reader| value.check_plain(reader)).is_ok()
}

/// Decodes an output, and skips the fields that a later build has added.
pub fn decode_output<T: DeserializeOwned>(output: &Value) -> Result<T, DecodeError> {
    let mut target = None;
    read_output(output, &mut target, outline_of::<T>)?;
    Ok(filled(target))
}

fn read_output<'a>(output: &'a Value, target: &mut dyn Target<'a>, outline: fn() -> u64) -> Result<(), DecodeError> {
    read_strictly(output, target).or_else(|error| match read_row(output, Unknown::Survey, target, outline) {
        Ok(_) => Ok(()),
        Err(_) => Err(error),
    })
}

/// The names of the fields of a struct that was encoded by name, in their order.
pub(crate) fn names_in(named: &Value) -> Option<Vec<String>> {
    let Tree::Map(Tag::Struct, fields) = Parsed::of(named)?.tree else {
        return None;
    };
    fields.iter().map(|(name, _)| name.name().map(str::to_owned)).collect()
}

/// Reads a plain struct that had these fields when it was written. The shape shows whether their
/// types are still the same.
pub(crate) fn decode_as_named<T: DeserializeOwned>(plain: &Value, names: &[String]) -> Option<T> {
    let mut reader = ValueReader::new(plain.as_bytes(), true);
    let decoded = T::deserialize(MapAccessDeserializer::new(Fields(names.iter(), &mut reader))).ok()?;
    (reader.left() == 0 && reader.is_of_shape()).then_some(decoded)
}

struct Fields<'a, 'de>(std::slice::Iter<'a, String>, &'a mut ValueReader<'de>);

impl<'de> MapAccess<'de> for Fields<'_, 'de> {
    type Error = Fault;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Fault> {
        self.0
            .next()
            .map(|name| seed.deserialize(StrDeserializer::new(name)))
            .transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Fault> {
        seed.deserialize(&mut *self.1)
    }
}

/// A hash that stays when fields are moved, widened, or added with an empty default. It is stored.
pub(crate) fn hash_by_name<T: Serialize>(value: &T) -> Option<u64> {
    let _rules = under(Rules::Level6);
    let flat = takes_shortcuts().then(|| flat_hash::of(value)).flatten();
    flat.or_else(|| hash_of_draft(&|writer| value.serialize(writer)))
}

fn hash_of_draft(write: &dyn Fn(&mut ValueWriter) -> Result<(), Fault>) -> Option<u64> {
    Draft::write(None, write).ok()?.reader(None).hash().ok()
}
