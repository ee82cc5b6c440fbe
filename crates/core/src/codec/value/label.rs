//! Labels, which tell apart types whose values have the same bytes and the same shape.
//!
//! The first variants of two enums are both the byte 0. A label is a hash of the names that serde
//! knows: that of the type, and that of the variant or those of the fields. It follows the value,
//! behind a marker. The reasons of refusals have one, because their reader has to guess the type,
//! and so do rows that are stored by position.

use serde::de::value::Error;
use serde::de::{DeserializeOwned, Deserializer, Error as _, Visitor};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::parsed::Parsed;
use super::tree::Tree;
use crate::key::Value;

/// Stands between a value and its label. It is long enough not to end a value by chance.
const MARKER: [u8; 8] = *b"\xfftypeof\xff";

/// Ends a copy of the value with its names, which may follow the label, and the copy's length.
const NAMED: [u8; 8] = *b"\xffnamed:\xff";

type Label = [u8; 4];

/// `encoded`, which is the encoding of a `T`, with the label of `T`.
pub(crate) fn labelled<T: DeserializeOwned>(encoded: &Value) -> Value {
    with_label(encoded, label_of::<T>(Variant::FirstOf(encoded.as_bytes())))
}

pub(super) fn with_label(encoded: &Value, label: Label) -> Value {
    Value::new([encoded.as_bytes(), &MARKER, &label].concat())
}

/// The bytes before the label, or `None` if there is no label.
pub(crate) fn unlabelled(value: &Value) -> Option<&[u8]> {
    split(value).map(|(bytes, _)| bytes)
}

/// Whether the value has the label of a type other than `T`.
pub(crate) fn has_other_label<T: DeserializeOwned>(value: &Value) -> bool {
    split(value).is_some_and(|(bytes, label)| label != label_of::<T>(Variant::FirstOf(bytes)))
}

/// Whether a labelled value with this copy by name is a `T`, whose variants may have moved since.
pub(crate) fn is_named_as<T: DeserializeOwned>(value: &Value, named: &Value) -> bool {
    let Some(Tree::Variant(name, ..)) = Parsed::of(named).map(|parsed| parsed.tree) else {
        return !has_other_label::<T>(value);
    };
    split(value).is_some_and(|(_, label)| label == label_of::<T>(Variant::Named(name)))
}

/// A labelled value together with its copy by name, for readers that do not have its type.
pub(crate) fn with_names(labelled: &Value, named: &Value) -> Value {
    let length = (named.as_bytes().len() as u32).to_le_bytes();
    Value::new([labelled.as_bytes(), named.as_bytes(), &length, &NAMED].concat())
}

/// The two parts of such a value.
pub fn split_names(value: &Value) -> Option<(&[u8], &[u8])> {
    let (both, length) = value.as_bytes().strip_suffix(&NAMED)?.split_last_chunk()?;
    Some(both.split_at(both.len().checked_sub(u32::from_le_bytes(*length) as usize)?))
}

pub(super) fn split(value: &Value) -> Option<(&[u8], Label)> {
    let (rest, label) = split_names(value)
        .map_or(value.as_bytes(), |(labelled, _)| labelled)
        .split_last_chunk()?;
    Some((rest.strip_suffix(&MARKER)?, *label))
}

/// Which variant a value is, if its type is an enum.
#[derive(Clone, Copy)]
enum Variant<'a> {
    /// The one whose position is the first byte of this encoding.
    FirstOf(&'a [u8]),
    Named(&'a str),
}

fn label_of<T: DeserializeOwned>(variant: Variant<'_>) -> Label {
    let mut names = Vec::new();
    // The probe gives no value, so this always fails.
    let _ = T::deserialize(Probe {
        variant,
        names: &mut names,
    });
    let hash = names
        .iter()
        .fold(0, |hash, name| xxh3_64_with_seed(name.as_bytes(), hash));
    (hash as u32).to_le_bytes()
}

/// Notes the names with which a type asks to be read.
struct Probe<'a> {
    variant: Variant<'a>,
    names: &'a mut Vec<&'static str>,
}

type Names = &'static [&'static str];

impl Probe<'_> {
    fn note<T>(self, name: &'static str, parts: &[&'static str]) -> Result<T, Error> {
        self.names.push(name);
        self.names.extend(parts);
        Err(Error::custom("a probe"))
    }
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        self.note("", &[])
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, name: &'static str, _: V) -> Result<V::Value, Error> {
        self.note(name, &[])
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, inner: V) -> Result<V::Value, Error> {
        // The bound ends the probe of a type that wraps itself.
        if self.names.len() >= 8 {
            return self.note(name, &[]);
        }
        self.names.push(name);
        inner.visit_newtype_struct(self)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, name: &'static str, _: usize, _: V) -> Result<V::Value, Error> {
        self.note(name, &[])
    }

    fn deserialize_struct<V: Visitor<'de>>(self, name: &'static str, fields: Names, _: V) -> Result<V::Value, Error> {
        self.note(name, fields)
    }

    /// Only the variant of the value counts, so that an enum may gain variants at its end.
    fn deserialize_enum<V: Visitor<'de>>(self, name: &'static str, variants: Names, _: V) -> Result<V::Value, Error> {
        let variant = match self.variant {
            Variant::FirstOf(encoded) => encoded.first().and_then(|index| variants.get(usize::from(*index))),
            Variant::Named(name) => variants.iter().find(|variant| **variant == name),
        };
        self.note(name, variant.copied().as_slice())
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit seq tuple map
        identifier ignored_any
    }
}
