//! Reads the variant of an enum by its name.

use serde::de::value::{BorrowedStrDeserializer, MapAccessDeserializer};
use serde::de::{Deserialize, DeserializeSeed, Deserializer, EnumAccess, MapAccess, VariantAccess, Visitor};

use super::super::description::Tag;
use super::super::fault::Fault;
use super::{NamedReader, damaged};

/// A variant whose name was read, and whose content comes next.
pub(super) struct Variant<'a, 'de> {
    reader: &'a mut NamedReader<'de>,
    name: Option<&'de str>,
}

impl<'a, 'de> Variant<'a, 'de> {
    pub(super) fn next(reader: &'a mut NamedReader<'de>) -> Result<Self, Fault> {
        reader.tag()?;
        let name = Some(reader.name()?);
        // The plain encoding has the variant's position, which counts for nothing here.
        u32::deserialize(&mut reader.plain)?;
        Ok(Self { reader, name })
    }

    /// Shows the variant as JSON has it: its name, or a map from its name to its content.
    pub(super) fn visit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        if self.reader.peek()? != Tag::Unit {
            return MapAccessDeserializer::new(self).deserialize_any(visitor);
        }
        self.reader.tag()?;
        visitor.visit_borrowed_str(self.name.unwrap_or_default())
    }
}

impl<'de> MapAccess<'de> for Variant<'_, 'de> {
    type Error = Fault;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Fault> {
        let name = self.name.take().map(BorrowedStrDeserializer::new);
        name.map(|name| seed.deserialize(name)).transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Fault> {
        self.reader.within(|reader| seed.deserialize(reader))
    }
}

impl<'de> EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Fault;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(mut self, seed: V) -> Result<(V::Value, Self), Fault> {
        Ok((self.next_key_seed(seed)?.ok_or_else(damaged)?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Fault;

    fn unit_variant(self) -> Result<(), Fault> {
        <()>::deserialize(self.reader)
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(mut self, seed: T) -> Result<T::Value, Fault> {
        self.next_value_seed(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Fault> {
        self.reader.visit(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Fault> {
        self.reader.deserialize_struct("the variant", fields, visitor)
    }
}
