//! A JSON deserializer that notes the fields which a type ignores.
//!
//! Unlike `serde_ignored`, it leaves out nulls, names variants, and tells structs from maps, all of
//! which another build needs to look a path up. It allocates only for a field that is ignored.
//!
//! It cannot see what a type ignores of content that serde has buffered. It only notes that there
//! may be such content, and [`buffered`](crate::buffered) searches it.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::fmt;

use plimsoll::transaction::ThunkId;
use plimsoll_core::codec::notation::Notation;
use plimsoll_core::thunk::ignored::{Ignored, PathStep};
use serde::Deserialize;
use serde::de::value::{BorrowedStrDeserializer, StrDeserializer};
use serde::de::{DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor};
use serde_json::value::RawValue;

use crate::exact;

type Names = &'static [&'static str];

/// What the reading of one call's arguments has found.
pub(crate) struct Notes {
    pub(crate) ignored: RefCell<Ignored>,
    /// The addresses of the ignored fields' values in the text, ascending.
    pub(crate) addresses: RefCell<Vec<usize>>,
    /// Whether a type has taken fields without saying which ones it has.
    pub(crate) may_have_buffered: Cell<bool>,
}

impl Notes {
    pub(crate) fn new(thunk: ThunkId, means_latest: bool) -> Self {
        Self {
            ignored: RefCell::new(Ignored::new(thunk, means_latest)),
            addresses: RefCell::default(),
            may_have_buffered: Cell::new(false),
        }
    }
}

/// The way from the arguments to the value that is being read.
pub(crate) enum Trail<'a> {
    Root(&'a Notes),
    Name(&'a Self, &'a str),
    Position(&'a Self, usize),
    Element(&'a Self),
    Entry(&'a Self),
}

impl Trail<'_> {
    fn notes(&self) -> &Notes {
        match self {
            Self::Root(notes) => notes,
            Self::Name(parent, _) | Self::Position(parent, _) | Self::Element(parent) | Self::Entry(parent) => {
                parent.notes()
            }
        }
    }

    fn path(&self) -> Vec<PathStep> {
        let (mut path, step) = match self {
            Self::Root(_) => return Vec::new(),
            Self::Name(parent, name) => (parent.path(), PathStep::named(name)),
            Self::Position(parent, position) => (parent.path(), PathStep::Position(*position)),
            Self::Element(parent) | Self::Entry(parent) => (parent.path(), PathStep::Each),
        };
        path.push(step);
        path
    }
}

/// A deserializer, a seed, a list, a map or an enum at the end of a trail.
pub(crate) struct Noting<'a, T>(pub(crate) T, pub(crate) &'a Trail<'a>);

macro_rules! plain {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
            self.0.$method(visitor)
        }
    )*};
}

macro_rules! containers {
    ($($method:ident($($name:ident: $type:ty),*) $parts:ident;)*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value, D::Error> {
            self.0.$method($($name,)* Container(visitor, self.1, Parts::$parts))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Noting<'_, D> {
    type Error = D::Error;

    plain! {
        deserialize_bool deserialize_char deserialize_f32 deserialize_f64 deserialize_unit
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
        deserialize_string deserialize_bytes deserialize_byte_buf deserialize_identifier
    }

    containers! {
        deserialize_option() Alike;
        deserialize_seq() Alike;
        deserialize_map() Alike;
        deserialize_unit_struct(name: &'static str) Alike;
        deserialize_newtype_struct(name: &'static str) Alike;
        deserialize_tuple(length: usize) Distinct;
        deserialize_tuple_struct(name: &'static str, length: usize) Distinct;
        deserialize_struct(name: &'static str, fields: Names) Distinct;
        deserialize_enum(name: &'static str, variants: Names) Distinct;
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_str(exact::Text(visitor))
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        if Notation::is_decimal(&visitor) {
            return exact::decimal(self.0, visitor);
        }
        // A struct with a flattened field reads itself as a map, and buffers the entries.
        if let Trail::Entry(parent) = self.1 {
            parent.notes().may_have_buffered.set(true);
        }
        self.0.deserialize_any(Untyped(visitor, self.1))
    }

    fn deserialize_i128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        visitor.visit_i128(exact::wide(self.0)?)
    }

    fn deserialize_u128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        visitor.visit_u128(exact::wide(self.0)?)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        if let Some(value) = Option::<&RawValue>::deserialize(self.0)?
            && matches!(self.1, Trail::Name(..))
        {
            let notes = self.1.notes();
            notes.ignored.borrow_mut().add(|| self.1.path());
            notes.addresses.borrow_mut().push(value.get().as_ptr().addr());
        }
        visitor.visit_unit()
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Noting<'_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Noting(from, self.1))
    }
}

/// The visitor of a type that takes whatever comes, as tagged and untagged enums do.
struct Untyped<'a, V>(V, &'a Trail<'a>);

macro_rules! scalars {
    ($($method:ident($type:ty))*) => {$(
        fn $method<E: Error>(self, value: $type) -> Result<V::Value, E> {
            self.0.$method(value)
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Untyped<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    scalars! {
        visit_bool(bool) visit_i64(i64) visit_i128(i128) visit_u64(u64) visit_u128(u128) visit_f64(f64)
        visit_str(&str) visit_borrowed_str(&'de str)
    }

    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.0.visit_unit()
    }

    fn visit_seq<A: SeqAccess<'de>>(self, from: A) -> Result<V::Value, A::Error> {
        self.1.notes().may_have_buffered.set(true);
        self.0.visit_seq(from)
    }

    fn visit_map<A: MapAccess<'de>>(self, from: A) -> Result<V::Value, A::Error> {
        self.1.notes().may_have_buffered.set(true);
        self.0.visit_map(from)
    }
}

/// Whether the parts of a container have one type, as in a list, or each its own, as in a struct.
enum Parts {
    Alike,
    Distinct,
}

/// The visitor of a container.
struct Container<'a, V>(V, &'a Trail<'a>, Parts);

impl<'de, V: Visitor<'de>> Visitor<'de> for Container<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.0.visit_unit()
    }

    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.0.visit_none()
    }

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<V::Value, D::Error> {
        self.0.visit_some(Noting(from, self.1))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, from: D) -> Result<V::Value, D::Error> {
        self.0.visit_newtype_struct(Noting(from, self.1))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, from: A) -> Result<V::Value, A::Error> {
        match self.2 {
            Parts::Alike => self.0.visit_seq(Noting(from, &Trail::Element(self.1))),
            Parts::Distinct => self.0.visit_seq(Positioned(from, self.1, 0)),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, from: A) -> Result<V::Value, A::Error> {
        match self.2 {
            Parts::Alike => self.0.visit_map(Noting(from, &Trail::Entry(self.1))),
            Parts::Distinct => self.0.visit_map(Named(from, self.1, Cow::default())),
        }
    }

    fn visit_enum<A: EnumAccess<'de>>(self, from: A) -> Result<V::Value, A::Error> {
        self.0.visit_enum(Noting(from, self.1))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Noting<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_element_seed(Noting(seed, self.1))
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Noting<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(Noting(seed, self.1))
    }
}

impl<'a, 'de, A: EnumAccess<'de>> EnumAccess<'de> for Noting<'a, A> {
    type Error = A::Error;
    type Variant = Named<'a, 'de, A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error> {
        let mut name = Cow::default();
        let (variant, content) = self.0.variant_seed(NameSeed(seed, &mut name))?;
        Ok((variant, Named(content, self.1, name)))
    }
}

/// A tuple, with the position of its next element.
struct Positioned<'a, A>(A, &'a Trail<'a>, usize);

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Positioned<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        let trail = Trail::Position(self.1, self.2);
        self.2 += 1;
        self.0.next_element_seed(Noting(seed, &trail))
    }
}

/// A struct with the name of its present field, or a variant with its own.
pub(crate) struct Named<'a, 'de, A>(A, &'a Trail<'a>, Cow<'de, str>);

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Named<'_, 'de, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(NameSeed(seed, &mut self.2))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(Noting(seed, &Trail::Name(self.1, &self.2)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Named<'_, 'de, A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.0.newtype_variant_seed(Noting(seed, &Trail::Name(self.1, &self.2)))
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, A::Error> {
        let trail = Trail::Name(self.1, &self.2);
        self.0
            .tuple_variant(length, Container(visitor, &trail, Parts::Distinct))
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, A::Error> {
        let trail = Trail::Name(self.1, &self.2);
        self.0
            .struct_variant(fields, Container(visitor, &trail, Parts::Distinct))
    }
}

/// The seed of a field or variant, and where to keep its name.
struct NameSeed<'a, 'de, S>(S, &'a mut Cow<'de, str>);

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for NameSeed<'_, 'de, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<S::Value, D::Error> {
        from.deserialize_identifier(self)
    }
}

impl<'de, S: DeserializeSeed<'de>> Visitor<'de> for NameSeed<'_, 'de, S> {
    type Value = S::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a field or variant")
    }

    fn visit_borrowed_str<E: Error>(self, name: &'de str) -> Result<S::Value, E> {
        *self.1 = Cow::Borrowed(name);
        self.0.deserialize(BorrowedStrDeserializer::new(name))
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<S::Value, E> {
        *self.1 = Cow::Owned(name.to_owned());
        self.0.deserialize(StrDeserializer::new(name))
    }
}
