//! Reads a value of any type: the half of the format that is serde's `Deserializer`.
//!
//! The reader must accept any bytes. Their number bounds what they can make the reader do: the room
//! that it makes before it reads the elements of a list, the elements of all lists, and the depth.

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use super::fault::Fault;
use super::shape::{BARE, Kind, SHAPE_BYTES, Shape};
use crate::encoding::text_of;
use crate::limits::{EMPTY_ELEMENTS_MAX, VALUE_NESTING_MAX};

/// Reads one value.
pub struct ValueReader<'de> {
    /// The bytes that are not read yet.
    rest: &'de [u8],
    /// The bytes behind the value.
    written_shape: &'de [u8],
    whole: &'de [u8],
    shape: Shape,
    depth: usize,
    /// How many elements lists and maps may still have.
    elements_left: u64,
    /// Whether the type has asked for a struct or an enum.
    pub(super) has_met_names: bool,
}

impl<'de> ValueReader<'de> {
    #[inline]
    pub(super) fn new(whole: &'de [u8], has_shape: bool) -> Self {
        let (rest, written_shape) = whole.split_at(whole.len().saturating_sub(if has_shape { SHAPE_BYTES } else { 0 }));
        Self {
            rest,
            written_shape,
            whole,
            shape: Shape::default(),
            depth: 0,
            // Each element that takes bytes has a first byte of its own.
            elements_left: rest.len() as u64 + EMPTY_ELEMENTS_MAX,
            has_met_names: false,
        }
    }

    /// How many bytes are left over.
    #[inline]
    pub(super) fn left(&self) -> usize {
        self.rest.len()
    }

    /// Whether the value was written with the kinds that were read.
    #[inline]
    pub(super) fn is_of_shape(&self) -> bool {
        match self.written_shape {
            // A value that consists of nothing has no shape, and neither has a bare value.
            [] => true,
            written => *written == self.shape.to_bytes() && self.whole.len() > SHAPE_BYTES,
        }
    }

    #[inline]
    fn take(&mut self, count: usize) -> Result<&'de [u8], Fault> {
        let (taken, rest) = self.rest.split_at_checked(count).ok_or_else(ends_too_early)?;
        self.rest = rest;
        Ok(taken)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        let (taken, rest) = self.rest.split_first_chunk().ok_or_else(ends_too_early)?;
        self.rest = rest;
        Ok(*taken)
    }

    #[inline]
    pub(super) fn byte(&mut self) -> Result<u8, Fault> {
        self.array().map(|[byte]| byte)
    }

    /// Takes a number of up to 64 bits, and takes nothing if there is none.
    #[inline(always)]
    pub(super) fn try_unsigned(&mut self) -> Option<u64> {
        let number;
        (number, self.rest) = split_unsigned(self.rest)?;
        Some(number)
    }

    /// The same for a byte.
    #[inline]
    pub(super) fn try_byte(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }

    /// The same for a string.
    #[inline(always)]
    pub(super) fn try_string(&mut self) -> Option<&'de [u8]> {
        let (length, rest) = split_unsigned(self.rest)?;
        let string;
        (string, self.rest) = rest.split_at_checked(usize::try_from(length).ok()?)?;
        Some(string)
    }

    #[inline]
    fn unsigned(&mut self) -> Result<u64, Fault> {
        self.try_unsigned().ok_or_else(|| self.no_number())
    }

    #[cold]
    fn no_number(&mut self) -> Fault {
        match self.rest.split_off_first() {
            Some(254..) => Fault::new("a number is larger than its type"),
            _ => ends_too_early(),
        }
    }

    #[inline]
    fn unsigned_wide(&mut self) -> Result<u128, Fault> {
        match self.rest.strip_prefix(&[254]) {
            Some(rest) => {
                self.rest = rest;
                Ok(u128::from_le_bytes(self.array()?))
            }
            None => Ok(self.unsigned()?.into()),
        }
    }

    #[inline]
    fn signed(&mut self) -> Result<i64, Fault> {
        self.shape.add(Kind::Signed);
        self.unsigned().map(with_sign)
    }

    /// Reads the bytes of a string whose length stands before it.
    #[inline]
    pub(super) fn string(&mut self) -> Result<&'de [u8], Fault> {
        let length = usize::try_from(self.unsigned()?).map_err(|_| ends_too_early())?;
        self.take(length)
    }

    #[inline]
    fn text(&mut self) -> Result<&'de str, Fault> {
        self.shape.add(Kind::Text);
        as_text(self.string()?)
    }

    #[inline]
    fn within<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, Fault>) -> Result<T, Fault> {
        if self.depth == VALUE_NESTING_MAX {
            return Err(Fault::too_deep());
        }
        self.depth += 1;
        let value = read(self)?;
        self.depth -= 1;
        Ok(value)
    }

    /// Reads the length of a list or a map.
    #[inline]
    fn length(&mut self) -> Result<u64, Fault> {
        self.shape.add(Kind::Length);
        let length = self.unsigned()?;
        self.elements_left = self
            .elements_left
            .checked_sub(length)
            .ok_or_else(|| Fault::too_long(length))?;
        Ok(length)
    }
}

#[inline(always)]
fn split_unsigned(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (first, rest) = bytes.split_first()?;
    if *first <= 250 {
        return Some(((*first).into(), rest));
    }
    match first {
        251 => rest
            .split_first_chunk()
            .map(|(bytes, rest)| (u16::from_le_bytes(*bytes).into(), rest)),
        252 => rest
            .split_first_chunk()
            .map(|(bytes, rest)| (u32::from_le_bytes(*bytes).into(), rest)),
        253 => rest
            .split_first_chunk()
            .map(|(bytes, rest)| (u64::from_le_bytes(*bytes), rest)),
        _ => None,
    }
}

#[inline]
pub(super) fn with_sign(number: u64) -> i64 {
    (number >> 1) as i64 ^ -((number & 1) as i64)
}

#[inline]
pub(super) fn as_text(bytes: &[u8]) -> Result<&str, Fault> {
    text_of(bytes).map_err(no_text)
}

#[cold]
fn ends_too_early() -> Fault {
    Fault::new("it ends too early")
}

#[cold]
fn no_text(error: std::str::Utf8Error) -> Fault {
    Fault::new(format!("a text is not in UTF-8: {error}"))
}

/// The reason why the reader refuses a type that asks the bytes what they are.
#[cold]
fn looks_ahead() -> Fault {
    Fault::new(
        "it asks what comes next, which this format does not say: the attributes `untagged`, `tag` and `flatten` do so, and types \
         that hold anything, such as `serde_json::Value`; use a plain enum, or store it as text",
    )
}

/// Integers that are read as 64 bits and must fit into less.
macro_rules! narrow {
    ($($read:ident $visit:ident $wide:ident $integer:ty),*) => {$(
        fn $read<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
            let number = self.$wide()?;
            let number = <$integer>::try_from(number).map_err(|_| Fault::new("a number is larger than its type"))?;
            visitor.$visit(number)
        }
    )*};
}

impl ValueReader<'_> {
    #[inline]
    fn counted(&mut self) -> Result<u64, Fault> {
        self.shape.add(Kind::Unsigned);
        self.unsigned()
    }
}

impl<'de> Deserializer<'de> for &mut ValueReader<'de> {
    type Error = Fault;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Fault> {
        Err(looks_ahead())
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Fault> {
        Err(looks_ahead())
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Fault> {
        Err(looks_ahead())
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.shape.add(Kind::Bool);
        match self.array()? {
            [0] => visitor.visit_bool(false),
            [1] => visitor.visit_bool(true),
            [other] => Err(Fault::new(format!("{other} is no truth value"))),
        }
    }

    fn deserialize_i8<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.shape.add(Kind::SignedByte);
        visitor.visit_i8(i8::from_le_bytes(self.array()?))
    }

    fn deserialize_u8<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.shape.add(Kind::Byte);
        let [byte] = self.array()?;
        visitor.visit_u8(byte)
    }

    narrow!(
        deserialize_i16 visit_i16 signed i16,
        deserialize_i32 visit_i32 signed i32,
        deserialize_u16 visit_u16 counted u16,
        deserialize_u32 visit_u32 counted u32
    );

    #[inline]
    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_i64(self.signed()?)
    }

    #[inline]
    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_u64(self.counted()?)
    }

    fn deserialize_i128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.shape.add(Kind::Signed);
        let number = self.unsigned_wide()?;
        visitor.visit_i128((number >> 1) as i128 ^ -((number & 1) as i128))
    }

    fn deserialize_u128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.shape.add(Kind::Unsigned);
        visitor.visit_u128(self.unsigned_wide()?)
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.shape.add(Kind::Float32);
        visitor.visit_f32(f32::from_le_bytes(self.array()?))
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.shape.add(Kind::Float64);
        visitor.visit_f64(f64::from_le_bytes(self.array()?))
    }

    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.shape.add(Kind::Char);
        let length = match self.rest.first() {
            None => return Err(ends_too_early()),
            Some(0..=0x7F) => 1,
            Some(0x80..=0xDF) => 2,
            Some(0xE0..=0xEF) => 3,
            Some(0xF0..) => 4,
        };
        let text = std::str::from_utf8(self.take(length)?).ok();
        let character = text.and_then(|text| text.chars().next());
        visitor.visit_char(character.ok_or_else(|| Fault::new("a character is not in UTF-8"))?)
    }

    #[inline]
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_borrowed_str(self.text()?)
    }

    #[inline]
    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        let bytes = self.string()?;
        self.shape.add_bytes(bytes.len());
        visitor.visit_borrowed_bytes(bytes)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.shape.add(Kind::Option);
        match self.array()? {
            [0] => visitor.visit_none(),
            [1] => self.within(|reader| visitor.visit_some(reader)),
            [other] => Err(Fault::new(format!(
                "{other} says neither that there is something nor that there is nothing"
            ))),
        }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Fault> {
        if self.depth == 0 && name == BARE {
            (self.rest, self.written_shape) = (self.whole, &[]);
        }
        self.within(|reader| visitor.visit_newtype_struct(reader))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        let left = self.length()?;
        self.within(|reader| visitor.visit_seq(Elements { reader, left }))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Fault> {
        let left = length as u64;
        self.within(|reader| visitor.visit_seq(Elements { reader, left }))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Fault> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        let left = self.length()?;
        self.within(|reader| visitor.visit_map(Elements { reader, left }))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Fault> {
        self.has_met_names = true;
        self.deserialize_tuple(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Fault> {
        self.has_met_names = true;
        visitor.visit_enum(self)
    }
}

/// The elements that are left of a list, a map or a tuple.
struct Elements<'a, 'de> {
    reader: &'a mut ValueReader<'de>,
    left: u64,
}

impl Elements<'_, '_> {
    /// For how many elements the caller may make room in advance: not more than there are bytes.
    #[inline]
    fn hint(&self) -> Option<usize> {
        let bytes = self.reader.rest.len();
        Some(usize::try_from(self.left).map_or(bytes, |left| left.min(bytes)))
    }

    /// Counts one more element, and returns whether it exists.
    #[inline]
    fn count(&mut self) -> bool {
        let is_there = self.left > 0;
        self.left -= u64::from(is_there);
        is_there
    }
}

impl<'de> SeqAccess<'de> for Elements<'_, 'de> {
    type Error = Fault;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Fault> {
        match self.count() {
            true => seed.deserialize(&mut *self.reader).map(Some),
            false => Ok(None),
        }
    }

    fn size_hint(&self) -> Option<usize> {
        self.hint()
    }
}

impl<'de> MapAccess<'de> for Elements<'_, 'de> {
    type Error = Fault;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Fault> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Fault> {
        seed.deserialize(&mut *self.reader)
    }

    fn size_hint(&self) -> Option<usize> {
        self.hint()
    }
}

impl<'de> EnumAccess<'de> for &mut ValueReader<'de> {
    type Error = Fault;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Fault> {
        self.shape.add(Kind::Variant);
        let index = u32::try_from(self.unsigned()?).map_err(|_| Fault::new("no enum has so many variants"))?;
        let variant = seed.deserialize(IntoDeserializer::<Fault>::into_deserializer(index))?;
        Ok((variant, self))
    }
}

impl<'de> VariantAccess<'de> for &mut ValueReader<'de> {
    type Error = Fault;

    fn unit_variant(self) -> Result<(), Fault> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Fault> {
        self.within(|reader| seed.deserialize(reader))
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Fault> {
        self.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Fault> {
        self.tuple_variant(fields.len(), visitor)
    }
}
