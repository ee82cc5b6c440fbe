//! What the `Deserialize` of all arguments of thunks, queries and actions shares.
//!
//! Serde's derive writes a visitor of field names for each struct, which every deserializer then
//! compiles again. This code is compiled once for each deserializer and type of a field. It must
//! read exactly as the derive does, because the texts of its errors are logged.

use serde::de::{Deserialize, DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use std::fmt;
use std::marker::PhantomData;

type Names = &'static [&'static str];

/// Reads the field at `position` of a struct that is given as a sequence.
///
/// # Errors
///
/// The field is malformed, or the sequence has ended. `expected` then says how long it should be.
#[inline]
pub fn element<'de, A: SeqAccess<'de>, T: Deserialize<'de>>(
    sequence: &mut A,
    position: usize,
    expected: &'static str,
) -> Result<T, A::Error> {
    match sequence.next_element() {
        Ok(Some(value)) => Ok(value),
        Ok(None) => Err(A::Error::invalid_length(position, &expected)),
        Err(error) => Err(error),
    }
}

/// Receives one field of a struct that is given as a map.
pub trait FieldSlot<'de, A: MapAccess<'de>> {
    /// Reads the next value of the map, unless the field has come before.
    fn read(&mut self, map: &mut A, name: &'static str) -> Result<(), A::Error>;

    /// Fails if the field has not come, unless it is optional.
    fn complete(&mut self, name: &'static str) -> Result<(), A::Error>;
}

impl<'de, A: MapAccess<'de>, T: Deserialize<'de>> FieldSlot<'de, A> for Option<T> {
    fn read(&mut self, map: &mut A, name: &'static str) -> Result<(), A::Error> {
        if self.is_some() {
            return Err(A::Error::duplicate_field(name));
        }
        *self = Some(map.next_value()?);
        Ok(())
    }

    fn complete(&mut self, name: &'static str) -> Result<(), A::Error> {
        if self.is_none() {
            *self = Some(T::deserialize(Missing(name, PhantomData))?);
        }
        Ok(())
    }
}

/// Reads a map into the slots of the fields with these names, and skips other entries. Afterwards
/// every slot is filled.
///
/// # Errors
///
/// A field is malformed, missing or given twice.
pub fn read_fields<'de, A: MapAccess<'de>>(
    mut map: A,
    names: Names,
    slots: &mut [&mut dyn FieldSlot<'de, A>],
) -> Result<(), A::Error> {
    while let Some(position) = map.next_key_seed(PositionAmong(names))? {
        match slots.get_mut(position) {
            Some(slot) => slot.read(&mut map, names[position])?,
            None => map.next_value().map(|IgnoredAny| ())?,
        }
    }
    slots
        .iter_mut()
        .zip(names)
        .try_for_each(|(slot, name)| slot.complete(name))
}

/// Reads the name or number of a field. An unknown one has a position beyond the last.
struct PositionAmong(Names);

impl<'de> DeserializeSeed<'de> for PositionAmong {
    type Value = usize;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<usize, D::Error> {
        deserializer.deserialize_identifier(self)
    }
}

impl Visitor<'_> for PositionAmong {
    type Value = usize;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("field identifier")
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<usize, E> {
        Ok(number.try_into().unwrap_or(usize::MAX))
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<usize, E> {
        self.visit_bytes(name.as_bytes())
    }

    fn visit_bytes<E: Error>(self, name: &[u8]) -> Result<usize, E> {
        let position = self.0.iter().position(|known| known.as_bytes() == name);
        Ok(position.unwrap_or(usize::MAX))
    }
}

/// The value of a field that has not come. Only an option can be read from it.
struct Missing<E>(&'static str, PhantomData<E>);

impl<'de, E: Error> Deserializer<'de> for Missing<E> {
    type Error = E;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, E> {
        Err(E::missing_field(self.0))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, E> {
        visitor.visit_none()
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct
        newtype_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}
