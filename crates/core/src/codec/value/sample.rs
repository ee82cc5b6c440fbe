//! Makes values of a type that is known by its `Deserialize` alone.
//!
//! Together they have every field and variant of the type, and its extreme numbers. So whether a
//! later type reads all values of this one can be asked of that type's own code, with its defaults,
//! aliases and conversions. Types that check what they read, or ask what comes next, yield few
//! samples or none.

use std::any::type_name;
use std::collections::BTreeMap;

use serde::de::value::{Error, StrDeserializer, UnitDeserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::super::notation::Notation;

type Names = &'static [&'static str];

const READINGS_MAX: usize = 256;

/// Beyond this depth, or so many parts, options are `None` and lists are empty. Far beyond them,
/// a reading fails.
const FULL_UPTO: (usize, usize) = (12, 512);

/// Texts for types that check what they read.
const TEXTS: [&str; 5] = [
    "text",
    "1",
    "0198f0c0-0000-7000-8000-000000000000",
    "2026-01-01T00:00:00Z",
    "127.0.0.1:80",
];

/// What a type has asked for while it was sampled.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Outline {
    /// A hash of its fields, variants and kinds of values, in their order. It is stored.
    pub(crate) hash: u64,
    /// Whether the type may have parts that were not reached, because it has rejected a value or
    /// asked what comes next.
    pub(crate) is_opaque: bool,
}

/// The numbers that a type gets until it rejects a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Numbers {
    #[default]
    Extreme,
    Small,
}

impl Numbers {
    /// A type may panic at numbers that its program never stores. Where that would end the process,
    /// only the stored rows show that a later type is too narrow.
    pub(crate) const SAFE: Self = if cfg!(panic = "abort") {
        Self::Small
    } else {
        Self::Extreme
    };
}

/// The hash of the outline of `T`.
pub fn outline_of<T: DeserializeOwned>() -> u64 {
    explore(Numbers::Extreme, &mut |sampler| T::deserialize(sampler).map(drop)).hash
}

/// The outline of `T` if its dates, times and decimals get texts that they accept, so that the
/// parts behind them are reached. Logs and rows name the hash of [`outline_of`], so this cannot
/// replace it.
pub(crate) fn notated_outline_of<T: DeserializeOwned>() -> Outline {
    let sampler = Sampler {
        numbers: Numbers::SAFE,
        knows_notations: true,
        ..Sampler::default()
    };
    explore_with(sampler, &mut |sampler| T::deserialize(sampler).map(drop))
}

/// Has a type `read` values until it has shown all its variants.
pub(super) fn explore(numbers: Numbers, read: &mut dyn FnMut(&mut Sampler) -> Result<(), Error>) -> Outline {
    explore_without(numbers, &[], read)
}

/// The same, but the fields with the names `unset` are `None`, and the outline is that of a type
/// without them. Aliases shift the positions of fields, so the outline may then be that of no type.
pub(super) fn explore_without(
    numbers: Numbers,
    unset: &[String],
    read: &mut dyn FnMut(&mut Sampler) -> Result<(), Error>,
) -> Outline {
    let sampler = Sampler {
        numbers,
        unset: unset.to_vec(),
        ..Sampler::default()
    };
    explore_with(sampler, read)
}

fn explore_with(mut sampler: Sampler, read: &mut dyn FnMut(&mut Sampler) -> Result<(), Error>) -> Outline {
    let mut has_sample = false;
    for _ in 0..READINGS_MAX {
        (sampler.depth, sampler.parts) = (0, 0);
        match read(&mut sampler) {
            Ok(()) => has_sample = true,
            Err(_) => sampler.failures += 1,
        }
        let is_complete = sampler
            .enums
            .iter()
            .all(|((_, variants), visits)| *visits >= variants.len());
        if is_complete && has_sample {
            break;
        }
        sampler.outline.is_opaque |= sampler.parts >= FULL_UPTO.1;
    }
    // One more, with no option set. A type that refuses it is not opaque for that.
    (sampler.depth, sampler.parts) = (0, FULL_UPTO.1);
    drop(read(&mut sampler));
    sampler.outline.is_opaque |= sampler.failures > 0;
    sampler.outline
}

/// How many different values [`plausible`] offers.
pub(super) const PLAUSIBLE_ATTEMPTS: usize = TEXTS.len();

/// One small value, which a type that checks what it reads may accept.
pub(super) fn plausible<'de, S: DeserializeSeed<'de>>(seed: S, attempt: usize) -> Result<S::Value, Error> {
    seed.deserialize(&mut Sampler {
        failures: attempt + 1,
        ..Sampler::default()
    })
}

#[derive(Default)]
pub(super) struct Sampler {
    /// How often each enum was read.
    enums: BTreeMap<(&'static str, Names), usize>,
    /// After a failure numbers are small, and each further one brings another text.
    failures: usize,
    numbers: Numbers,
    knows_notations: bool,
    /// See [`explore_without`].
    unset: Vec<String>,
    depth: usize,
    parts: usize,
    outline: Outline,
}

impl Sampler {
    fn note(&mut self, words: &[&str]) {
        self.outline.hash = words
            .iter()
            .fold(self.outline.hash, |hash, word| xxh3_64_with_seed(word.as_bytes(), hash));
    }

    /// The text for a `visitor` of a date, a time or a decimal, which makes a `value`.
    fn notated(&mut self, visitor: &str, value: &str) -> Option<&'static str> {
        if !self.knows_notations {
            return None;
        }
        let notation = Notation::of_visitor(visitor, value)?;
        self.note(&[value]);
        Some(notation.example())
    }

    fn text(&mut self, visitor: &str, value: &str) -> &'static str {
        self.note(&["text"]);
        let made_up = TEXTS[self.failures.saturating_sub(1) % TEXTS.len()];
        self.notated(visitor, value).unwrap_or(made_up)
    }

    fn is_unset(&self, field: &str) -> bool {
        self.unset.iter().any(|name| name == field)
    }

    fn has_room(&self) -> bool {
        self.depth < FULL_UPTO.0 && self.parts < FULL_UPTO.1
    }

    fn within<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        (self.depth, self.parts) = (self.depth + 1, self.parts + 1);
        if self.depth > 2 * FULL_UPTO.0 || self.parts > 8 * FULL_UPTO.1 {
            return Err(Error::custom("the type has no end"));
        }
        let value = read(self)?;
        self.depth -= 1;
        Ok(value)
    }

    fn parts(&mut self, left: usize, names: Names) -> Parts<'_> {
        Parts {
            sampler: self,
            left,
            names,
        }
    }
}

macro_rules! numbers {
    ($($read:ident $visit:ident $extreme:expr;)*) => {$(
        fn $read<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.note(&[stringify!($visit)]);
            let is_extreme = self.failures == 0 && self.numbers == Numbers::Extreme;
            visitor.$visit(if is_extreme { $extreme } else { true.into() })
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Sampler {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    numbers! {
        deserialize_bool visit_bool true;
        deserialize_u8 visit_u8 u8::MAX;
        deserialize_u16 visit_u16 u16::MAX;
        deserialize_u32 visit_u32 u32::MAX;
        deserialize_u64 visit_u64 u64::MAX;
        deserialize_u128 visit_u128 u128::MAX;
        deserialize_i8 visit_i8 i8::MIN;
        deserialize_i16 visit_i16 i16::MIN;
        deserialize_i32 visit_i32 i32::MIN;
        deserialize_i64 visit_i64 i64::MIN;
        deserialize_i128 visit_i128 i128::MIN;
        deserialize_f32 visit_f32 0.5;
        deserialize_f64 visit_f64 0.5;
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if let Some(text) = self.notated(type_name::<V>(), type_name::<V::Value>()) {
            return visitor.visit_str(text);
        }
        self.outline.is_opaque = true;
        visitor.visit_unit()
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.note(&["char"]);
        visitor.visit_char('c')
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(self.text(type_name::<V>(), type_name::<V::Value>()))
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    /// As many bytes as a UUID has, which are no text.
    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.note(&["bytes"]);
        visitor.visit_bytes(&[0xFE; 16])
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.note(&["option"]);
        match self.has_room() {
            true => self.within(|sampler| visitor.visit_some(sampler)),
            false => visitor.visit_none(),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        self.within(|sampler| visitor.visit_newtype_struct(sampler))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.note(&["list"]);
        self.deserialize_tuple(usize::from(self.has_room()), visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.within(|sampler| visitor.visit_seq(sampler.parts(length, &[])))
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
        self.note(&["map"]);
        let length = usize::from(self.has_room());
        self.within(|sampler| visitor.visit_map(sampler.parts(length, &[])))
    }

    /// Gives the fields by position, because their names include aliases.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        for field in fields {
            if !self.is_unset(field) {
                self.note(&[field]);
            }
        }
        self.within(|sampler| visitor.visit_seq(sampler.parts(fields.len(), fields)))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.note(variants);
        let visits = self.enums.entry((name, variants)).or_default();
        let chosen = variants.get(*visits % variants.len().max(1)..).unwrap_or_default();
        *visits += 1;
        self.within(|sampler| visitor.visit_enum(sampler.parts(1, chosen)))
    }

    serde::forward_to_deserialize_any! { identifier ignored_any }
}

/// The parts that are left of a container, which for a struct are the last of `names`. Or a
/// variant: the first of `names`.
struct Parts<'a> {
    sampler: &'a mut Sampler,
    left: usize,
    names: Names,
}

impl<'de> SeqAccess<'de> for Parts<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        let Some(left) = self.left.checked_sub(1) else {
            return Ok(None);
        };
        self.left = left;
        let field = self.names.iter().nth_back(left);
        if field.is_some_and(|field| self.sampler.is_unset(field)) {
            // An option reads this as `None`.
            return seed.deserialize(UnitDeserializer::new()).map(Some);
        }
        seed.deserialize(&mut *self.sampler).map(Some)
    }
}

impl<'de> MapAccess<'de> for Parts<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(&mut *self.sampler)
    }
}

impl<'de> EnumAccess<'de> for Parts<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Error> {
        let name = self
            .names
            .first()
            .ok_or_else(|| Error::custom("the enum has no variant"))?;
        Ok((seed.deserialize(StrDeserializer::new(name))?, self))
    }
}

impl<'de> VariantAccess<'de> for Parts<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self.sampler)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.sampler.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, Error> {
        self.sampler.deserialize_struct("", fields, visitor)
    }
}
