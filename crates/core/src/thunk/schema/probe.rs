//! A deserializer that leads a type along a path to one of its parts, and notes what that asks for.
//!
//! A struct is given only the field on the path, so a field that refuses made-up values hides no
//! other. Values are made up only where serde leaves no choice: for the earlier elements of a
//! tuple, for the key of a map, and to learn which fields are required.

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::de::value::StrDeserializer;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use uuid::Uuid;

use super::types::Type;
use crate::codec::Datum;
use crate::codec::notation::Notation;
use crate::key::Value;
use crate::thunk::unwind::catch;
use crate::time::Hlc;

pub(super) type Names = &'static [&'static str];

/// Texts for types that check what they read.
const TEXTS: [&str; 11] = [
    "text",
    "1",
    "0198f0c0-0000-7000-8000-000000000000",
    "f0-00",
    "2026-01-01T00:00:00Z",
    "2026-01-01T00:00:00",
    "2026-01-01",
    "127.0.0.1",
    "127.0.0.1:80",
    "ann@example.org",
    "https://example.org/",
];

/// How often a path is tried with other made-up values, and how deep those may be.
const ATTEMPTS_MAX: usize = 64;
const MADE_UP_DEPTH_MAX: usize = 24;

/// A Rust type that can be probed.
#[derive(Clone, Copy, Debug)]
pub struct Probed(fn(&mut Probe));

/// Stands for `T`.
pub fn probed<T: DeserializeOwned>() -> Probed {
    Probed(|probe| {
        probe.type_name = type_name::<T>();
        drop(T::deserialize(probe));
    })
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    /// To the part with this position in an option, newtype, list, tuple or map entry.
    Part(usize),
    /// To a field or variant.
    Name(&'static str),
    /// Ends a path by giving a struct these fields.
    Give(Vec<&'static str>),
}

/// A type's name in Rust, with its path and parameters, and its name in serde.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TypeName {
    pub(super) rust: &'static str,
    pub(super) serde: &'static str,
}

/// What stands at the end of a path.
#[derive(Debug)]
pub(super) enum Found {
    Plain(Type),
    Bytes,
    Option,
    List,
    Map,
    Newtype(TypeName),
    Tuple(Option<TypeName>, usize),
    Struct(Option<TypeName>, Names),
    Enum(TypeName, Names),
    UnitVariant,
    /// The key of a struct with a flattened field.
    Identifier,
    /// This type wants to look at the data first.
    Opaque(&'static str),
    /// A struct's answer to [`Step::Give`].
    Verdict(Result<(), Stop>),
}

/// Why a reading has ended.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("a probe")]
pub(super) enum Stop {
    Missing(&'static str),
    Duplicate(&'static str),
    Other,
}

impl de::Error for Stop {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::Other
    }

    fn missing_field(field: &'static str) -> Self {
        Self::Missing(field)
    }

    fn duplicate_field(field: &'static str) -> Self {
        Self::Duplicate(field)
    }
}

#[derive(Default)]
pub(super) struct Probe {
    pub(super) is_binary: bool,
    /// Whether a UUID is [`Type::Uuid`], and not the text or bytes that it asks for.
    pub(super) tells_uuids: bool,
    steps: std::vec::IntoIter<Step>,
    found: Option<Found>,
    /// The field or element that is being read. A transparent type shows itself only here.
    type_name: &'static str,
    /// How deep this is inside a made-up value.
    made_up_depth: usize,
    /// How often each type has refused a made-up value, which selects the next one.
    refusals: BTreeMap<&'static str, usize>,
    /// The types that have refused one in this reading.
    refusing: BTreeSet<&'static str>,
}

impl Probe {
    /// Returns `None` if the type cannot be led there.
    pub(super) fn follow(&mut self, Probed(read): Probed, path: &[Step]) -> Option<Found> {
        for _ in 0..ATTEMPTS_MAX {
            (self.steps, self.made_up_depth) = (Vec::from(path).into_iter(), 0);
            let has_panicked = catch(|| read(self)).is_err();
            let refusing = std::mem::take(&mut self.refusing);
            if self.found.is_some() || has_panicked || refusing.is_empty() {
                break;
            }
            for name in refusing {
                *self.refusals.entry(name).or_default() += 1;
            }
        }
        self.found.take()
    }

    /// The way on from a part of this kind; `None` if a value is to be made up.
    fn step(&mut self, here: Found) -> Result<Option<Step>, Stop> {
        match self.made_up_depth {
            0 => self.steps.next().map(Some).ok_or_else(|| {
                self.found.get_or_insert(here);
                Stop::Other
            }),
            1..MADE_UP_DEPTH_MAX => Ok(None),
            _ => Err(Stop::Other),
        }
    }

    /// The parts of a container, which has `length` of them if it is made up.
    fn parts(&mut self, here: Found, length: usize) -> Result<Parts<'_>, Stop> {
        let (made_up, leads_on, names) = match self.step(here)? {
            None => (length, false, Vec::new()),
            Some(Step::Part(position)) => (position, true, Vec::new()),
            Some(Step::Name(name)) => (0, true, vec![name]),
            Some(Step::Give(names)) => (names.len(), false, names),
        };
        Ok(Parts {
            probe: self,
            made_up,
            leads_on,
            names,
        })
    }

    /// What a type is that has asked for text or bytes, with a visitor that makes a `visited`.
    fn uuid_or(&self, asked: Found, visited: &str) -> Found {
        match self.tells_uuids && visited == type_name::<Uuid>() {
            true => Found::Plain(Type::Uuid),
            false => asked,
        }
    }

    fn choose(&self, among: &[&'static str]) -> Result<&'static str, Stop> {
        let refusals = self.refusals.get(self.type_name).unwrap_or(&0);
        among.get(refusals % among.len().max(1)).copied().ok_or(Stop::Other)
    }

    fn text(&mut self, here: Found) -> Result<&'static str, Stop> {
        self.step(here)?;
        self.choose(&TEXTS)
    }

    /// The text for a visitor with this name, which makes a `visited`. It has `asked` for something
    /// else unless that is a date, a time or a decimal.
    fn text_for(&mut self, visitor: &str, visited: &str, asked: Found) -> Result<&'static str, Stop> {
        let Some(notation) = Notation::of_visitor(visitor, visited) else {
            return self.text(asked);
        };
        self.step(Found::Plain(Type::Notated(notation)))?;
        Ok(notation.example())
    }

    fn fields<'de, V: Visitor<'de>>(
        &mut self,
        name: Option<TypeName>,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        let parts = self.parts(Found::Struct(name, fields), fields.len())?;
        if parts.probe.made_up_depth > 0 {
            // By position, because the names include aliases.
            return visitor.visit_seq(parts);
        }
        let (leads_on, result) = (parts.leads_on, visitor.visit_map(parts));
        if !leads_on && self.refusing.is_empty() {
            self.found.get_or_insert(Found::Verdict(result.map(drop)));
        }
        Err(Stop::Other)
    }
}

fn name_of<T>(serde: &'static str) -> TypeName {
    let rust = type_name::<T>();
    TypeName { rust, serde }
}

/// What a type is that has asked for any value, with a visitor that makes a `visited`.
fn self_describing(visited: &'static str, asking: &'static str) -> Found {
    if visited == type_name::<Value>() {
        Found::Plain(Type::Bytes)
    } else if visited == type_name::<Datum>() || visited == "serde_json::value::Value" {
        Found::Plain(Type::Any)
    } else {
        Found::Opaque(asking)
    }
}

const fn integer(bits: u32, is_signed: bool) -> Found {
    Found::Plain(Type::Integer { bits, is_signed })
}

macro_rules! plain {
    ($($read:ident $visit:ident($($value:expr)?) $found:expr;)*) => {$(
        fn $read<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
            self.step($found)?;
            visitor.$visit($($value)?)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Probe {
    type Error = Stop;

    fn is_human_readable(&self) -> bool {
        !self.is_binary
    }

    plain! {
        deserialize_bool visit_bool(true) Found::Plain(Type::Bool);
        deserialize_i8 visit_i8(1) integer(8, true);
        deserialize_i16 visit_i16(1) integer(16, true);
        deserialize_i32 visit_i32(1) integer(32, true);
        deserialize_i64 visit_i64(1) integer(64, true);
        deserialize_i128 visit_i128(1) integer(128, true);
        deserialize_u8 visit_u8(1) integer(8, false);
        deserialize_u16 visit_u16(1) integer(16, false);
        deserialize_u32 visit_u32(1) integer(32, false);
        deserialize_u128 visit_u128(1) integer(128, false);
        deserialize_f32 visit_f32(1.0) Found::Plain(Type::Float);
        deserialize_f64 visit_f64(1.0) Found::Plain(Type::Float);
        deserialize_char visit_char('a') Found::Plain(Type::Char);
        deserialize_unit visit_unit() Found::Plain(Type::Null);
        deserialize_ignored_any visit_unit() Found::Plain(Type::Any);
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        self.step(self.uuid_or(Found::Bytes, type_name::<V::Value>()))?;
        // As many bytes as a UUID has.
        visitor.visit_bytes(&[1; 16])
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        let is_time = self.type_name.trim_end_matches('>').ends_with(type_name::<Hlc>());
        self.step(match is_time {
            true => Found::Plain(Type::Time),
            false => integer(64, false),
        })?;
        visitor.visit_u64(1)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        let found = self.uuid_or(Found::Plain(Type::Text), type_name::<V::Value>());
        visitor.visit_str(self.text_for(type_name::<V>(), type_name::<V::Value>(), found)?)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        self.deserialize_str(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        visitor.visit_str(self.text(Found::Identifier)?)
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        let found = self_describing(type_name::<V::Value>(), self.type_name);
        visitor.visit_str(self.text_for(type_name::<V>(), type_name::<V::Value>(), found)?)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Stop> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Stop> {
        let deeper = usize::from(self.step(Found::Newtype(name_of::<V::Value>(name)))?.is_none());
        self.made_up_depth += deeper;
        let value = visitor.visit_newtype_struct(&mut *self);
        self.made_up_depth -= deeper;
        value
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        match self.step(Found::Option)? {
            Some(_) => visitor.visit_some(self),
            None => visitor.visit_none(),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        visitor.visit_seq(self.parts(Found::List, 0)?)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        visitor.visit_map(self.parts(Found::Map, 0)?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Stop> {
        visitor.visit_seq(self.parts(Found::Tuple(None, length), length)?)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        visitor.visit_seq(self.parts(Found::Tuple(Some(name_of::<V::Value>(name)), length), length)?)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.fields(Some(name_of::<V::Value>(name)), fields, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        let variant = match self.step(Found::Enum(name_of::<V::Value>(name), variants))? {
            Some(Step::Name(variant)) => variant,
            _ => self.choose(variants)?,
        };
        visitor.visit_enum(Variant(self, variant))
    }
}

/// The parts of a container: some made-up ones, and then perhaps the one on the path.
struct Parts<'a> {
    probe: &'a mut Probe,
    made_up: usize,
    leads_on: bool,
    /// The fields that are left, in a struct.
    names: Vec<&'static str>,
}

impl<'de> SeqAccess<'de> for Parts<'_> {
    type Error = Stop;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Stop> {
        let deeper = self.made_up.min(1);
        if deeper == 0 && !std::mem::take(&mut self.leads_on) {
            return Ok(None);
        }
        self.made_up -= deeper;
        self.probe.type_name = type_name::<S::Value>();
        self.probe.made_up_depth += deeper;
        let value = seed.deserialize(&mut *self.probe);
        self.probe.made_up_depth -= deeper;
        if deeper > 0 && value.is_err() {
            self.probe.refusing.insert(type_name::<S::Value>());
        }
        value.map(Some)
    }
}

impl<'de> MapAccess<'de> for Parts<'_> {
    type Error = Stop;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Stop> {
        match self.names.pop() {
            Some(name) => seed.deserialize(StrDeserializer::new(name)).map(Some),
            None => self.next_element_seed(seed),
        }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Stop> {
        self.next_element_seed(seed)?.ok_or(Stop::Other)
    }
}

struct Variant<'a>(&'a mut Probe, &'static str);

impl<'de> EnumAccess<'de> for Variant<'_> {
    type Error = Stop;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Stop> {
        Ok((seed.deserialize(StrDeserializer::<Stop>::new(self.1))?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_> {
    type Error = Stop;

    fn unit_variant(self) -> Result<(), Stop> {
        self.0.step(Found::UnitVariant).map(drop)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Stop> {
        let mut content = Parts {
            made_up: self.0.made_up_depth.min(1),
            leads_on: true,
            names: Vec::new(),
            probe: self.0,
        };
        content.next_value_seed(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Stop> {
        self.0.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, Stop> {
        self.0.fields(None, fields, visitor)
    }
}
