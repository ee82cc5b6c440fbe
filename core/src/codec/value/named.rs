//! Reads a value by its [description](super::description): fields and variants by their names, and
//! numbers as any type that holds them.
//!
//! Like the plain reader, this one must accept any bytes.

mod hash;
mod tree;

use std::collections::BTreeSet;

use serde::de::value::{BorrowedStrDeserializer, MapAccessDeserializer, SeqDeserializer};
use serde::de::{Deserialize, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor};

use super::super::DecodeError;
use super::annex::Annexed;
use super::counted::take_number;
use super::description::Tag;
use super::details::Details;
use super::dialect::is_exact;
use super::fault::Fault;
use super::read::ValueReader;
use crate::limits::{EMPTY_ELEMENTS_MAX, VALUE_NESTING_MAX};

/// How many tags a value may have for each of its bytes, when its runs are spelled out.
const TAGS_PER_BYTE_MAX: usize = 4 * VALUE_NESTING_MAX;

/// What happens to a stored field that the type lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unknown {
    /// It is an error, since writing the value again would lose it.
    Refuse,
    /// The same, unless it is `None`.
    SkipNone,
    /// It is skipped, and the survey has the names of all fields that differ.
    Survey,
}

/// What reading a value has shown of its type.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// Whether a struct had more or fewer fields than its type names.
    pub(crate) is_uneven: bool,
    /// Whether the type has buffered a part, of which it may drop fields unseen.
    pub(crate) is_opaque: bool,
    /// See [`Details::widths`].
    pub(super) widths: usize,
    /// `None` unless they were [asked for](Unknown::Survey).
    pub(super) names: Option<Box<Names>>,
}

/// The names in which a value and its type differ.
#[derive(Debug, Default)]
pub(super) struct Names {
    /// The stored fields that the type lacks.
    pub(super) unknown: BTreeSet<String>,
    /// The fields and aliases of the type that were not stored.
    pub(super) absent: BTreeSet<&'static str>,
    /// Pairs of an unknown and an absent name in one struct.
    pub(super) suspects: BTreeSet<(String, &'static str)>,
}

pub(super) struct NamedReader<'de> {
    plain: ValueReader<'de>,
    description: &'de [u8],
    /// The part of the description that is not read yet.
    rest: &'de [u8],
    depth: usize,
    tags_left: usize,
    is_textual: bool,
    is_compact: bool,
    structs_as_tuples: bool,
    unknown: Unknown,
    survey: Survey,
}

#[cold]
fn damaged() -> Fault {
    Fault::new("its description is damaged")
}

impl<'de> NamedReader<'de> {
    #[inline]
    pub(super) fn new(annexed: Annexed<'de>, details: Option<Details<'_>>, unknown: Unknown) -> Self {
        let bytes = annexed.plain.len() + annexed.description.len();
        Self {
            plain: ValueReader::new(annexed.plain, true),
            description: annexed.description,
            rest: annexed.description,
            depth: 0,
            tags_left: bytes.saturating_mul(TAGS_PER_BYTE_MAX) + 4 * EMPTY_ELEMENTS_MAX as usize,
            is_textual: details.is_some_and(|details| details.is_textual),
            is_compact: details.is_some_and(|details| details.is_compact),
            structs_as_tuples: false,
            unknown,
            survey: Survey::default(),
        }
    }

    /// Lets a tuple read the fields of a struct in their stored order.
    pub(super) fn with_structs_as_tuples(mut self) -> Self {
        self.structs_as_tuples = true;
        self
    }

    /// Reads the whole value.
    #[inline]
    pub(super) fn read<T: Deserialize<'de>>(mut self) -> Result<(T, Survey), DecodeError> {
        Ok((self.whole().map_err(Fault::into_decode_error::<T>)?, self.survey))
    }

    /// The same without the survey.
    #[inline]
    pub(super) fn whole<T: Deserialize<'de>>(&mut self) -> Result<T, Fault> {
        let decoded = T::deserialize(&mut *self)?;
        self.check_end().map(|()| decoded)
    }

    /// Fails unless all of the value was read.
    #[inline]
    fn check_end(&self) -> Result<(), Fault> {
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

    /// Takes the next tag, if it is this one.
    #[inline]
    fn takes(&mut self, tag: Tag) -> bool {
        match (self.rest, self.tags_left.checked_sub(1)) {
            ([first, rest @ ..], Some(left)) if *first == tag as u8 => {
                (self.rest, self.tags_left) = (rest, left);
                true
            }
            _ => false,
        }
    }

    /// Takes the tag and name of a field, if it is this one and spelled out.
    #[inline]
    fn take_field(&mut self, name: &str) -> Option<()> {
        let ([tag, length], rest) = self.rest.split_first_chunk()?;
        (*tag == Tag::Field as u8 && *length < 0x80 && usize::from(*length) == 2 * name.len()).then_some(())?;
        (self.rest, self.tags_left) = (rest.strip_prefix(name.as_bytes())?, self.tags_left.checked_sub(1)?);
        Some(())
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

    /// Reads a container whose tag was just taken.
    #[inline]
    fn container<T>(
        &mut self,
        tag: Tag,
        read: impl FnOnce(&mut Parts<'_, 'de>) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let length = match tag {
            Tag::List | Tag::Map => Some(usize::deserialize(&mut self.plain)?.min(self.plain.left())),
            _ => None,
        };
        self.survey.is_opaque |= tag == Tag::OpenMap;
        self.within(|reader| {
            let mut parts = Parts {
                last: reader.rest,
                reader,
                length,
                again: None,
                field: "",
                expected: &[],
                count: 0,
                seen: Vec::new(),
                spelled: Vec::new(),
                resume: None,
            };
            let value = read(&mut parts)?;
            let count = parts.count;
            if parts.has_next()? {
                return Err(Fault::new(format!("it has more than the {count} parts of the type")));
            }
            parts.reader.tag()?;
            Ok(value)
        })
    }

    /// Shows such a container to a type, which has these `fields` if it is a struct.
    #[inline]
    fn parts<V: Visitor<'de>>(
        &mut self,
        tag: Tag,
        fields: Option<&'static [&'static str]>,
        visitor: V,
    ) -> Result<V::Value, Fault> {
        self.container(tag, |parts| {
            parts.expected = fields.unwrap_or_default();
            let value = match tag {
                Tag::List | Tag::Tuple => visitor.visit_seq(&mut *parts)?,
                _ => visitor.visit_map(&mut *parts)?,
            };
            fields.inspect(|fields| parts.compare_with(fields));
            Ok(value)
        })
    }

    /// Shows a type whatever comes next.
    #[inline(never)]
    fn visit<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Fault> {
        if self.peek()? == Tag::Variant {
            return Variant::next(self)?.visit(visitor);
        }
        let tag = self.tag()?;
        let plain = &mut self.plain;
        match tag {
            Tag::Byte => plain.deserialize_u8(visitor),
            Tag::SignedByte => plain.deserialize_i8(visitor),
            Tag::Unsigned => {
                let number = u128::deserialize(plain)?;
                match u64::try_from(number) {
                    Ok(number) => visitor.visit_u64(number),
                    Err(_) => visitor.visit_u128(number),
                }
            }
            Tag::Signed => {
                let number = i128::deserialize(plain)?;
                match i64::try_from(number) {
                    Ok(number) => visitor.visit_i64(number),
                    Err(_) => visitor.visit_i128(number),
                }
            }
            Tag::Bool => plain.deserialize_bool(visitor),
            Tag::Char => plain.deserialize_char(visitor),
            Tag::Float32 => plain.deserialize_f32(visitor),
            Tag::Float64 => plain.deserialize_f64(visitor),
            Tag::Text => plain.deserialize_str(visitor),
            Tag::Bytes => plain.deserialize_bytes(visitor),
            Tag::None => u8::deserialize(plain).and_then(|_| visitor.visit_none()),
            Tag::Some => u8::deserialize(plain).and_then(|_| self.within(|reader| visitor.visit_some(reader))),
            Tag::Unit => visitor.visit_unit(),
            Tag::List | Tag::Tuple | Tag::Map | Tag::OpenMap | Tag::Struct => self.parts(tag, None, visitor),
            Tag::Variant | Tag::Field | Tag::Again | Tag::Like | Tag::End => Err(damaged()),
        }
    }
}

/// Requests that are answered with whatever is stored, each with its width if it is for an integer.
/// Some name the tag that they nearly always meet, and what [`NamedReader::visit`] does for it.
macro_rules! as_stored {
    ($($read:ident($($hint:ty),*) $($width:literal)? $(, $tag:ident $plain:ident)?;)*) => {$(
        #[inline]
        fn $read<V: Visitor<'de>>(self, $(_: $hint,)* visitor: V) -> Result<V::Value, Fault> {
            $(self.survey.widths += $width;)?
            $(if !self.plain.is_wide() && self.takes(Tag::$tag) {
                return self.plain.$plain(visitor);
            })?
            self.visit(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut NamedReader<'de> {
    type Error = Fault;

    fn is_human_readable(&self) -> bool {
        self.is_textual
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.survey.is_opaque = true;
        self.visit(visitor)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        if !matches!(self.peek()?, Tag::Unsigned | Tag::Signed) || !is_exact() {
            return self.visit(visitor);
        }
        match i128::deserialize(self)? {
            number if number as f64 as i128 == number && number != i128::MAX => visitor.visit_f64(number as f64),
            _ => Err(Fault::new("an f64 would lose digits of the number")),
        }
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.peek()? {
            Tag::Float64 | Tag::Unsigned | Tag::Signed => Err(Fault::new("an f32 would lose digits of the number")),
            _ => self.visit(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.peek()? {
            Tag::None | Tag::Some => self.visit(visitor),
            _ => self.within(|reader| visitor.visit_some(reader)),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Fault> {
        self.within(|reader| visitor.visit_newtype_struct(reader))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.peek()? {
            Tag::Bytes => visitor.visit_seq(SeqDeserializer::new(<&[u8]>::deserialize(self)?.iter().copied())),
            _ => self.visit(visitor),
        }
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.peek()? {
            Tag::List => visitor.visit_byte_buf(Vec::deserialize(self)?),
            _ => self.visit(visitor),
        }
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Fault> {
        if !self.structs_as_tuples || self.peek()? != Tag::Struct {
            return self.visit(visitor);
        }
        let tag = self.tag()?;
        self.container(tag, |parts| visitor.visit_seq(FieldValues(parts)))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Fault> {
        self.deserialize_tuple(length, visitor)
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
        self.parts(tag, Some(fields), visitor)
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

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match (self.unknown, self.peek()?) {
            (Unknown::Survey, _) | (Unknown::SkipNone, Tag::None) => self.tree().and_then(|_| visitor.visit_unit()),
            _ => Err(Fault::new("the type has no such field")),
        }
    }

    as_stored! {
        deserialize_u8() 1, Byte deserialize_u8;
        deserialize_u16() 2, Unsigned deserialize_u64;
        deserialize_u32() 4, Unsigned deserialize_u64;
        deserialize_u64() 8, Unsigned deserialize_u64;
        deserialize_i16() 2, Signed deserialize_i64;
        deserialize_i32() 4, Signed deserialize_i64;
        deserialize_i64() 8, Signed deserialize_i64;
        deserialize_bool(), Bool deserialize_bool;
        deserialize_str(), Text deserialize_str;
        deserialize_string(), Text deserialize_str;
        deserialize_i8() 1; deserialize_u128() 16; deserialize_i128() 16; deserialize_char(); deserialize_identifier();
        deserialize_unit(); deserialize_unit_struct(&'static str); deserialize_map();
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
    /// The fields of the type, which nearly every row has in this order.
    expected: &'static [&'static str],
    count: usize,
    /// In a survey: the names of the fields so far.
    seen: Vec<&'de str>,
    /// In a compact description: the elements that are spelled out, and where to go on after one of
    /// them was read again.
    spelled: Vec<&'de [u8]>,
    resume: Option<&'de [u8]>,
}

impl Parts<'_, '_> {
    /// Moves the reader to the next part, or to the end of the container.
    #[inline]
    fn has_next(&mut self) -> Result<bool, Fault> {
        match self.reader.rest.first() {
            Some(&tag)
                if self.again.is_none()
                    && !self.reader.is_compact
                    && (tag == Tag::Field as u8 || tag == Tag::End as u8) =>
            {
                let has_next = tag != Tag::End as u8;
                (self.last, self.count) = (self.reader.rest, self.count + usize::from(has_next));
                Ok(has_next)
            }
            _ => self.has_next_of_any_kind(),
        }
    }

    fn has_next_of_any_kind(&mut self) -> Result<bool, Fault> {
        if let Some(behind) = self.resume.take() {
            self.reader.rest = behind;
        }
        if self.again.is_none() && self.reader.peek()? == Tag::Again && self.count > 0 {
            let (count, behind) = self.reader.rest[1..].split_first_chunk().ok_or_else(damaged)?;
            self.again = Some((u32::from_le_bytes(*count), behind));
        }
        match self.again.take() {
            Some((0, behind)) => self.reader.rest = behind,
            Some((left, behind)) => {
                (self.again, self.reader.rest) = (Some((left - 1, behind)), self.last);
                self.count += 1;
                return self.follow_reference().map(|_| true);
            }
            None => {}
        }
        let has_next = self.reader.peek()? != Tag::End;
        (self.last, self.count) = (self.reader.rest, self.count + usize::from(has_next));
        if self.reader.is_compact && !self.follow_reference()? {
            self.spelled.push(self.last);
        }
        Ok(has_next)
    }

    /// Moves the reader to the element that the next one looks like, if it says so.
    #[inline]
    fn follow_reference(&mut self) -> Result<bool, Fault> {
        if !self.reader.is_compact || self.reader.peek()? != Tag::Like {
            return Ok(false);
        }
        let mut behind = &self.reader.rest[1..];
        let earlier = take_number(&mut behind).and_then(|number| self.spelled.get(number));
        (self.reader.rest, self.resume) = (earlier.ok_or_else(damaged)?, Some(behind));
        Ok(true)
    }

    /// Takes the name of the present part, and returns whether it is a field and so has one.
    #[inline]
    fn take_name(&mut self) -> Result<bool, Fault> {
        self.field = match self.expected.get(self.count - 1) {
            Some(expected) if self.reader.take_field(expected).is_some() => expected,
            _ if self.reader.peek()? != Tag::Field => return Ok(false),
            _ => self.reader.tag().and_then(|_| self.reader.name())?,
        };
        if self.reader.unknown == Unknown::Survey {
            self.seen.push(self.field);
        }
        Ok(true)
    }

    /// Notes how the fields that were read differ from those of the type.
    #[inline]
    fn compare_with(&mut self, fields: &'static [&'static str]) {
        self.reader.survey.is_uneven |= self.count != fields.len();
        if self.reader.unknown == Unknown::Survey && self.seen.len() >= self.count {
            self.compare_names(fields);
        }
    }

    fn compare_names(&mut self, fields: &'static [&'static str]) {
        let survey = self.reader.survey.names.get_or_insert_default();
        let absent = || fields.iter().copied().filter(|field| !self.seen.contains(field));
        survey.absent.extend(absent());
        for unknown in self.seen.iter().filter(|seen| !fields.contains(seen)) {
            survey.unknown.insert((*unknown).to_owned());
            survey
                .suspects
                .extend(absent().map(|absent| ((*unknown).to_owned(), absent)));
        }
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

    #[inline]
    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Fault> {
        if !self.has_next()? {
            return Ok(None);
        }
        match self.take_name()? {
            true => seed.deserialize(BorrowedStrDeserializer::new(self.field)).map(Some),
            false => seed.deserialize(&mut *self.reader).map(Some),
        }
    }

    #[inline]
    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Fault> {
        seed.deserialize(&mut *self.reader)
            .map_err(|fault| fault.in_field(self.field))
    }

    fn size_hint(&self) -> Option<usize> {
        self.length
    }
}

/// The fields that are left of a struct, without their names.
struct FieldValues<'p, 'a, 'de>(&'p mut Parts<'a, 'de>);

impl<'de> SeqAccess<'de> for FieldValues<'_, '_, 'de> {
    type Error = Fault;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Fault> {
        self.0
            .next_key::<&str>()?
            .map(|_| self.0.next_value_seed(seed))
            .transpose()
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
        self.reader.visit(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Fault> {
        self.reader.deserialize_struct("the variant", fields, visitor)
    }
}
