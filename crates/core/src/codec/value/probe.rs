//! Asks a type, through its `Deserialize`, whether it has a field at some path.
//!
//! The probe shows the type only what leads to that field, and ends the reading there. So the
//! answer covers aliases, and variants that no sample of the type would reach.

use std::cell::Cell;

use serde::de::value::{Error, StrDeserializer};
use serde::de::{DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess, VariantAccess, Visitor};

use super::sample::{PLAUSIBLE_ATTEMPTS, plausible};
use crate::encoding::{Decode, Encode};

/// A recursive type may lead on without end, and a client may send any path.
const DEPTH_MAX: usize = 128;

type Names = &'static [&'static str];

/// One step from a value to a part of it. Options and newtypes take none.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum PathStep {
    /// A field of a struct, or a variant of an enum.
    Name(String),
    /// An element of a tuple.
    Position(usize),
    /// Any element of a list, or any value of a map.
    Each,
}

/// Whether the type that `read` deserializes has the field at `path`; `None` if it does not tell.
pub fn has_field(path: &[PathStep], read: impl Fn(Probe<'_>)) -> Option<bool> {
    (0..PLAUSIBLE_ATTEMPTS).find_map(|attempt| {
        let found = &Cell::new(None);
        read(Probe {
            path,
            depth: 0,
            attempt,
            found,
        });
        found.get()
    })
}

#[derive(Clone, Copy)]
pub struct Probe<'a> {
    /// What is left of the path.
    path: &'a [PathStep],
    depth: usize,
    /// Chooses the values that stand in the way: keys of maps, and earlier elements of tuples.
    attempt: usize,
    found: &'a Cell<Option<bool>>,
}

impl<'a> Probe<'a> {
    fn end<T>(self, found: Option<bool>) -> Result<T, Error> {
        self.found.set(found);
        Err(Error::custom("the probe has ended"))
    }

    fn deeper(self, path: &'a [PathStep]) -> Result<Self, Error> {
        match self.depth < DEPTH_MAX {
            true => Ok(Self {
                path,
                depth: self.depth + 1,
                ..self
            }),
            false => self.end(None),
        }
    }

    fn entry(self, name: Option<&'a str>, rest: &'a [PathStep]) -> Result<Entry<'a>, Error> {
        Ok(Entry {
            name,
            is_read: false,
            value: self.deeper(rest)?,
        })
    }

    fn elements(self, before: usize, rest: &'a [PathStep]) -> Result<Elements<'a>, Error> {
        Ok(Elements {
            left: before + 1,
            last: self.deeper(rest)?,
        })
    }
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        self.end(None)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self.deeper(self.path)?)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self.deeper(self.path)?)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.path {
            [PathStep::Each | PathStep::Position(_), rest @ ..] => visitor.visit_seq(self.elements(0, rest)?),
            _ => self.end(None),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        match self.path {
            [PathStep::Position(at), rest @ ..] if *at < length => visitor.visit_seq(self.elements(*at, rest)?),
            _ => self.end(None),
        }
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.path {
            [PathStep::Each, rest @ ..] => visitor.visit_map(self.entry(None, rest)?),
            _ => self.end(None),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.path {
            [PathStep::Name(name), ..] if !fields.contains(&name.as_str()) => self.end(Some(false)),
            [PathStep::Name(_)] => self.end(Some(true)),
            [PathStep::Name(name), rest @ ..] => visitor.visit_map(self.entry(Some(name), rest)?),
            _ => self.deserialize_tuple(fields.len(), visitor),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.path {
            [PathStep::Name(name), ..] if !variants.contains(&name.as_str()) => self.end(Some(false)),
            [PathStep::Name(name), rest @ ..] => visitor.visit_enum(Variant(name, self.deeper(rest)?)),
            _ => self.end(None),
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct
        identifier ignored_any
    }
}

/// The field of a struct, or without a name any entry of a map.
struct Entry<'a> {
    name: Option<&'a str>,
    is_read: bool,
    value: Probe<'a>,
}

impl<'de> MapAccess<'de> for Entry<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        // A lenient type swallows the error with which the probe ends, and asks for more.
        if std::mem::replace(&mut self.is_read, true) {
            return Ok(None);
        }
        match self.name {
            Some(name) => seed.deserialize(StrDeserializer::new(name)).map(Some),
            None => plausible(seed, self.value.attempt).map(Some),
        }
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(self.value)
    }
}

/// So many elements, of which the probe is the last.
struct Elements<'a> {
    left: usize,
    last: Probe<'a>,
}

impl<'de> SeqAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        let Some(left) = self.left.checked_sub(1) else {
            return Ok(None);
        };
        self.left = left;
        match left {
            0 => seed.deserialize(self.last).map(Some),
            _ => plausible(seed, self.last.attempt).map(Some),
        }
    }
}

struct Variant<'a>(&'a str, Probe<'a>);

impl<'a, 'de> EnumAccess<'de> for Variant<'a> {
    type Error = Error;
    type Variant = Probe<'a>;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Probe<'a>), Error> {
        Ok((seed.deserialize(StrDeserializer::new(self.0))?, self.1))
    }
}

impl<'de> VariantAccess<'de> for Probe<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.end(Some(false))
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_struct("", fields, visitor)
    }
}
