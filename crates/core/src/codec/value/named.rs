//! Reads a value by its [description](super::description): fields and variants by their names, and
//! numbers as any type that holds them.
//!
//! Like the plain reader, this one must accept any bytes.

pub(super) mod flat_hash;
mod hash;
mod parts;
mod tree;
mod variant;

use std::collections::BTreeSet;

use serde::de::value::SeqDeserializer;
use serde::de::{Deserialize, Deserializer, Visitor};

use super::annex::Annexed;
use super::counted::take_number;
use super::description::Tag;
use super::details::Details;
use super::dialect::is_exact;
use super::fault::Fault;
use super::read::{ValueReader, as_text, with_sign};
use super::shortcuts::takes_shortcuts;
use super::spelled::name_at;
use crate::encoding::text_of;
use crate::limits::{EMPTY_ELEMENTS_MAX, VALUE_NESTING_MAX};
use parts::{FieldValues, Parts};
use variant::Variant;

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
    /// Whether it has a decimal, which asks what comes next like such a part, but hides nothing.
    pub(super) has_decimal: bool,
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

pub struct NamedReader<'de> {
    plain: ValueReader<'de>,
    description: &'de [u8],
    /// The part of the description that is not read yet.
    rest: &'de [u8],
    depth: usize,
    tags_left: usize,
    /// Shortcuts are taken while more tags than this are left, so one comparison serves for both.
    shortcuts_above: usize,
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
            shortcuts_above: if takes_shortcuts() { 0 } else { usize::MAX },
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
    pub(super) fn whole<T: Deserialize<'de>>(&mut self) -> Result<T, Fault> {
        let mut decoded = T::deserialize(&mut *self);
        if decoded.is_ok()
            && let Err(fault) = self.check_end()
        {
            decoded = Err(fault);
        }
        decoded
    }

    #[inline]
    pub(super) fn into_survey(self) -> Survey {
        self.survey
    }

    /// Fails unless all of the value was read.
    #[inline]
    pub(super) fn check_end(&self) -> Result<(), Fault> {
        match self.rest.is_empty() && self.plain.left() == 0 {
            true => Ok(()),
            false => Err(Fault::new("the type leaves a part of it unread")),
        }
    }

    #[inline]
    fn peek_tag(&self) -> Option<Tag> {
        self.rest.first().copied().and_then(Tag::from_repr)
    }

    #[inline]
    fn peek(&self) -> Result<Tag, Fault> {
        self.peek_tag().ok_or_else(damaged)
    }

    #[inline]
    fn tag(&mut self) -> Result<Tag, Fault> {
        let tag = self.peek()?;
        (self.rest, self.tags_left) = (&self.rest[1..], self.tags_left.checked_sub(1).ok_or_else(damaged)?);
        Ok(tag)
    }

    /// Takes the tag of anything that the struct of this name can be read from.
    fn tag_of_fields(&mut self, name: &str) -> Result<Tag, Fault> {
        match self.tag()? {
            tag @ (Tag::Struct | Tag::Map | Tag::OpenMap) => Ok(tag),
            _ => Err(Fault::new(format!("it has no named fields, as {name} does"))),
        }
    }

    #[inline]
    fn name_bytes(&mut self) -> Result<&'de [u8], Fault> {
        let name = take_number(&mut self.rest).and_then(|number| match number % 2 {
            0 => self.rest.split_off(..number / 2),
            _ => name_at(self.description, number / 2),
        });
        name.ok_or_else(damaged)
    }

    fn name(&mut self) -> Result<&'de str, Fault> {
        text_of(self.name_bytes()?).map_err(|_| damaged())
    }

    /// Takes the next tag and its plain value, if it is this tag and `take` finds that value.
    /// Otherwise it takes nothing, and neither may `take`.
    #[inline(always)]
    fn shortcut<T>(&mut self, tag: Tag, take: impl FnOnce(&mut ValueReader<'de>) -> Option<T>) -> Option<T> {
        let (first, rest) = self.rest.split_first()?;
        if *first != tag as u8 || self.tags_left <= self.shortcuts_above {
            return None;
        }
        let value = take(&mut self.plain)?;
        (self.rest, self.tags_left) = (rest, self.tags_left - 1);
        Some(value)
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
        if self.depth == VALUE_NESTING_MAX {
            return Err(Fault::too_deep());
        }
        self.depth += 1;
        let mut parts = Parts::new(self, length);
        // The value may be large, so it stays where it was made.
        let mut value = read(&mut parts);
        if value.is_ok()
            && let Err(fault) = parts.close()
        {
            value = Err(fault);
        }
        value
    }

    /// Shows a type the elements of a list or a tuple whose tag was just taken.
    #[inline]
    fn elements<V: Visitor<'de>>(&mut self, tag: Tag, visitor: V) -> Result<V::Value, Fault> {
        self.container(tag, |parts| visitor.visit_seq(parts))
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
            Tag::List | Tag::Tuple => self.elements(tag, visitor),
            Tag::Map | Tag::OpenMap | Tag::Struct => self.container(tag, |parts| visitor.visit_map(parts)),
            Tag::Variant | Tag::Field | Tag::Again | Tag::Like | Tag::End => Err(damaged()),
        }
    }
}

/// Requests that are answered with whatever is stored, each with its width if it is for an integer.
/// Some have a shortcut for the tag that they nearly always meet: how its plain value is taken, and
/// how [`NamedReader::visit`] would show that.
macro_rules! as_stored {
    ($($read:ident($($hint:ty),*) $($width:literal)? $(, $tag:ident $take:expr => $visit:ident)?;)*) => {$(
        #[inline]
        fn $read<V: Visitor<'de>>(self, $(_: $hint,)* visitor: V) -> Result<V::Value, Fault> {
            $(self.survey.widths = self.survey.widths.wrapping_add($width);)?
            $(if let Some(value) = self.shortcut(Tag::$tag, $take) {
                return visitor.$visit(value);
            })?
            self.visit(visitor)
        }
    )*};
}

#[inline(always)]
fn try_signed(plain: &mut ValueReader<'_>) -> Option<i64> {
    plain.try_unsigned().map(with_sign)
}

impl<'de> Deserializer<'de> for &mut NamedReader<'de> {
    type Error = Fault;

    fn is_human_readable(&self) -> bool {
        self.is_textual
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        if std::any::type_name::<V::Value>() == "rust_decimal::decimal::Decimal" {
            self.survey.has_decimal = true;
        } else {
            self.survey.is_opaque = true;
        }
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
        let tag = self.peek()?;
        if matches!(tag, Tag::None | Tag::Some) {
            self.tag()?;
            self.plain.byte()?;
        }
        match tag {
            Tag::None => visitor.visit_none(),
            _ => self.within(|reader| visitor.visit_some(reader)),
        }
    }

    #[inline]
    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.shortcut(Tag::Bool, |_| Some(())) {
            Some(()) => self.plain.deserialize_bool(visitor),
            None => self.visit(visitor),
        }
    }

    #[inline]
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.shortcut(Tag::Text, ValueReader::try_string) {
            Some(bytes) => visitor.visit_borrowed_str(as_text(bytes)?),
            None => self.visit(visitor),
        }
    }

    #[inline]
    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.deserialize_str(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Fault> {
        self.within(|reader| visitor.visit_newtype_struct(reader))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.peek()? {
            Tag::List => self.tag().and_then(|tag| self.elements(tag, visitor)),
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
        let tag = match self.shortcut(Tag::Struct, |_| Some(())) {
            Some(()) => Tag::Struct,
            None => self.tag_of_fields(name)?,
        };
        self.container(tag, |parts| {
            parts.expect(fields);
            let value = visitor.visit_map(&mut *parts);
            if value.is_ok() {
                parts.compare_with(fields);
            }
            value
        })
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
        deserialize_u8() 1, Byte ValueReader::try_byte => visit_u8;
        deserialize_u16() 2, Unsigned ValueReader::try_unsigned => visit_u64;
        deserialize_u32() 4, Unsigned ValueReader::try_unsigned => visit_u64;
        deserialize_u64() 8, Unsigned ValueReader::try_unsigned => visit_u64;
        deserialize_i16() 2, Signed try_signed => visit_i64;
        deserialize_i32() 4, Signed try_signed => visit_i64;
        deserialize_i64() 8, Signed try_signed => visit_i64;
        deserialize_i8() 1; deserialize_u128() 16; deserialize_i128() 16; deserialize_char(); deserialize_identifier();
        deserialize_unit(); deserialize_unit_struct(&'static str); deserialize_map();
    }
}
