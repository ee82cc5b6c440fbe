//! Reads a value by its [description](super::description): fields and variants by their names, and
//! numbers as any type that holds them.
//!
//! Nothing that is stored may go unread. A field that the type lacks is an error, since writing the
//! row again would lose it. Like the plain reader, this one must accept any bytes.

use serde::de::value::{BorrowedStrDeserializer, MapAccessDeserializer, SeqDeserializer};
use serde::de::{Deserialize, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor};

use super::annex::{Annexed, take_number};
use super::description::Tag;
use super::fault::Fault;
use super::read::ValueReader;
use crate::limits::{EMPTY_ELEMENTS_MAX, VALUE_NESTING_MAX};

/// How many tags a value may have for each of its bytes, when its runs are spelled out.
const TAGS_PER_BYTE_MAX: usize = 4 * VALUE_NESTING_MAX;

pub(super) struct NamedReader<'de> {
    plain: ValueReader<'de>,
    description: &'de [u8],
    /// The part of the description that is not read yet.
    rest: &'de [u8],
    depth: usize,
    tags_left: usize,
    /// Whether every struct had as many fields as its type.
    pub(super) is_exact: bool,
}

#[cold]
fn damaged() -> Fault {
    Fault::new("its description is damaged")
}

impl<'de> NamedReader<'de> {
    pub(super) fn new(annexed: Annexed<'de>) -> Self {
        let bytes = annexed.plain.len() + annexed.description.len();
        Self {
            plain: ValueReader::new(annexed.plain, true),
            description: annexed.description,
            rest: annexed.description,
            depth: 0,
            tags_left: bytes.saturating_mul(TAGS_PER_BYTE_MAX) + 4 * EMPTY_ELEMENTS_MAX as usize,
            is_exact: true,
        }
    }

    /// Fails unless all of the value was read.
    pub(super) fn check_end(&self) -> Result<(), Fault> {
        match self.rest.is_empty() && self.plain.left() == 0 {
            true => Ok(()),
            false => Err(Fault::new("the type leaves a part of it unread")),
        }
    }

    #[inline]
    fn peek(&self) -> Result<Tag, Fault> {
        self.rest.first().copied().and_then(Tag::from_repr).ok_or_else(damaged)
    }

    #[inline]
    fn tag(&mut self) -> Result<Tag, Fault> {
        let tag = self.peek()?;
        (self.rest, self.tags_left) = (&self.rest[1..], self.tags_left.checked_sub(1).ok_or_else(damaged)?);
        Ok(tag)
    }

    fn name(&mut self) -> Result<&'de str, Fault> {
        let mut read = || {
            let number = take_number(&mut self.rest)?;
            if number % 2 == 0 {
                return self.rest.split_off(..number / 2);
            }
            let mut earlier = self.description.get(number / 2..)?;
            let length = take_number(&mut earlier)? / 2;
            earlier.get(..length)
        };
        read().and_then(|name| str::from_utf8(name).ok()).ok_or_else(damaged)
    }

    fn within<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, Fault>) -> Result<T, Fault> {
        if self.depth == VALUE_NESTING_MAX {
            return Err(Fault::too_deep());
        }
        self.depth += 1;
        let value = read(self)?;
        self.depth -= 1;
        Ok(value)
    }

    /// Reads a container whose tag was just taken. Returns also how many parts it has.
    fn parts<V: Visitor<'de>>(&mut self, tag: Tag, visitor: V) -> Result<(V::Value, usize), Fault> {
        let length = match tag {
            Tag::List | Tag::Map => Some(usize::deserialize(&mut self.plain)?.min(self.plain.left())),
            _ => None,
        };
        self.within(|reader| {
            let mut parts = Parts {
                last: reader.rest,
                reader,
                length,
                again: None,
                field: "",
                count: 0,
            };
            let value = match tag {
                Tag::List | Tag::Tuple => visitor.visit_seq(&mut parts)?,
                _ => visitor.visit_map(&mut parts)?,
            };
            let count = parts.count;
            if parts.has_next()? {
                return Err(Fault::new(format!("it has more than the {count} parts of the type")));
            }
            parts.reader.tag()?;
            Ok((value, count))
        })
    }
}

impl<'de> Deserializer<'de> for &mut NamedReader<'de> {
    type Error = Fault;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        if self.peek()? == Tag::Variant {
            return Variant::next(self)?.visit(visitor);
        }
        let tag = self.tag()?;
        let plain = &mut self.plain;
        match tag {
            Tag::Byte => plain.deserialize_u8(visitor),
            Tag::SignedByte => plain.deserialize_i8(visitor),
            Tag::Unsigned => match u128::deserialize(plain)? {
                number if let Ok(number) = u64::try_from(number) => visitor.visit_u64(number),
                number => visitor.visit_u128(number),
            },
            Tag::Signed => match i128::deserialize(plain)? {
                number if let Ok(number) = i64::try_from(number) => visitor.visit_i64(number),
                number => visitor.visit_i128(number),
            },
            Tag::Bool => plain.deserialize_bool(visitor),
            Tag::Char => plain.deserialize_char(visitor),
            Tag::Float32 => plain.deserialize_f32(visitor),
            Tag::Float64 => plain.deserialize_f64(visitor),
            Tag::Text => plain.deserialize_str(visitor),
            Tag::Bytes => plain.deserialize_bytes(visitor),
            Tag::None => u8::deserialize(plain).and_then(|_| visitor.visit_none()),
            Tag::Some => u8::deserialize(plain).and_then(|_| self.within(|reader| visitor.visit_some(reader))),
            Tag::Unit => visitor.visit_unit(),
            Tag::List | Tag::Tuple | Tag::Map | Tag::OpenMap | Tag::Struct => Ok(self.parts(tag, visitor)?.0),
            Tag::Variant | Tag::Field | Tag::Again | Tag::End => Err(damaged()),
        }
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.peek()? {
            Tag::Float64 | Tag::Unsigned | Tag::Signed => Err(Fault::new("an f32 would lose digits of the number")),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.peek()? {
            Tag::None | Tag::Some => self.deserialize_any(visitor),
            _ => self.within(|reader| visitor.visit_some(reader)),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Fault> {
        self.within(|reader| visitor.visit_newtype_struct(reader))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.peek()? {
            Tag::Bytes => visitor.visit_seq(SeqDeserializer::new(<&[u8]>::deserialize(self)?.iter().copied())),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.peek()? {
            Tag::List => visitor.visit_byte_buf(Vec::deserialize(self)?),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Fault> {
        let tag @ (Tag::Struct | Tag::Map | Tag::OpenMap) = self.tag()? else {
            return Err(Fault::new(format!("it has no named fields, as {name} does")));
        };
        let (value, count) = self.parts(tag, visitor)?;
        self.is_exact &= count == fields.len();
        Ok(value)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Fault> {
        match self.peek()? {
            Tag::Variant => visitor.visit_enum(Variant::next(self)?),
            _ => Err(Fault::new(format!("it is no variant of an enum, as {name} is"))),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Fault> {
        Err(Fault::new("the type has no such field"))
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f64 char str string unit unit_struct tuple tuple_struct map identifier
    }
}

/// The elements, entries or fields that are left of a container.
struct Parts<'a, 'de> {
    reader: &'a mut NamedReader<'de>,
    length: Option<usize>,
    /// The description from the last element on that is spelled out.
    last: &'de [u8],
    /// In a run: how many more elements it has, and the description behind it.
    again: Option<(u32, &'de [u8])>,
    /// The name of the present field.
    field: &'de str,
    count: usize,
}

impl Parts<'_, '_> {
    /// Moves the reader to the next part, or to the end of the container.
    fn has_next(&mut self) -> Result<bool, Fault> {
        if self.again.is_none() && self.reader.peek()? == Tag::Again && self.count > 0 {
            let (count, behind) = self.reader.rest[1..].split_first_chunk().ok_or_else(damaged)?;
            self.again = Some((u32::from_le_bytes(*count), behind));
        }
        match self.again.take() {
            Some((0, behind)) => self.reader.rest = behind,
            Some((left, behind)) => {
                (self.again, self.reader.rest) = (Some((left - 1, behind)), self.last);
                self.count += 1;
                return Ok(true);
            }
            None => {}
        }
        let has_next = self.reader.peek()? != Tag::End;
        (self.last, self.count) = (self.reader.rest, self.count + usize::from(has_next));
        Ok(has_next)
    }
}

impl<'de> SeqAccess<'de> for Parts<'_, 'de> {
    type Error = Fault;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Fault> {
        self.has_next()?
            .then(|| seed.deserialize(&mut *self.reader))
            .transpose()
    }

    fn size_hint(&self) -> Option<usize> {
        self.length
    }
}

impl<'de> MapAccess<'de> for Parts<'_, 'de> {
    type Error = Fault;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Fault> {
        if !self.has_next()? {
            return Ok(None);
        }
        if self.reader.peek()? != Tag::Field {
            return seed.deserialize(&mut *self.reader).map(Some);
        }
        self.reader.tag()?;
        self.field = self.reader.name()?;
        seed.deserialize(BorrowedStrDeserializer::new(self.field)).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Fault> {
        seed.deserialize(&mut *self.reader)
            .map_err(|fault| fault.in_field(self.field))
    }

    fn size_hint(&self) -> Option<usize> {
        self.length
    }
}

/// A variant whose name was read, and whose content comes next.
struct Variant<'a, 'de> {
    reader: &'a mut NamedReader<'de>,
    name: Option<&'de str>,
}

impl<'a, 'de> Variant<'a, 'de> {
    fn next(reader: &'a mut NamedReader<'de>) -> Result<Self, Fault> {
        reader.tag()?;
        let name = Some(reader.name()?);
        // The plain encoding has the variant's position, which counts for nothing here.
        u32::deserialize(&mut reader.plain)?;
        Ok(Self { reader, name })
    }

    /// Shows the variant as JSON has it: its name, or a map from its name to its content.
    fn visit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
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
        self.reader.deserialize_any(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Fault> {
        self.reader.deserialize_struct("the variant", fields, visitor)
    }
}
