//! Reads a value by its [description](super::description): fields and variants by their names, and
//! numbers as any type that holds them.
//!
//! Like the plain reader, this one must accept any bytes.

pub(super) mod flat_hash;
mod hash;
mod tree;

use std::collections::BTreeSet;

use serde::de::value::{BorrowedStrDeserializer, MapAccessDeserializer, SeqDeserializer};
use serde::de::{Deserialize, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor};

use super::super::DecodeError;
use super::annex::Annexed;
use super::counted::{is_same_name, take_number};
use super::description::Tag;
use super::details::Details;
use super::dialect::is_exact;
use super::fault::Fault;
use super::read::{ValueReader, as_text, with_sign};
use super::shortcuts::takes_shortcuts;
use super::spelled::name_at;
use crate::encoding::text_of;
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
    pub(super) fn read<T: Deserialize<'de>>(mut self) -> Result<(T, Survey), DecodeError> {
        Ok((self.whole().map_err(Fault::into_decode_error::<T>)?, self.survey))
    }

    /// The same without the survey.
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
    fn check_end(&self) -> Result<(), Fault> {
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
        let mut parts = Parts {
            last: self.rest,
            reader: self,
            length,
            again: None,
            field: "",
            expected: &[],
            count: 0,
            rare: None,
        };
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
        let tag @ (Tag::Struct | Tag::Map | Tag::OpenMap) = self.tag()? else {
            return Err(Fault::new(format!("it has no named fields, as {name} does")));
        };
        self.container(tag, |parts| {
            let reader = &parts.reader;
            if reader.shortcuts_above == 0 && !reader.is_compact && reader.unknown != Unknown::Survey {
                parts.expected = fields;
            }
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
    /// The fields of the type that have not come yet, which nearly every row has in this order.
    /// Empty wherever a field needs more than to be taken: in a run, a survey or a compact
    /// description.
    expected: &'static [&'static str],
    count: usize,
    rare: Option<Box<RareParts<'de>>>,
}

#[derive(Default)]
struct RareParts<'de> {
    /// In a survey: the names of the fields so far.
    seen: Vec<&'de str>,
    /// In a compact description: the elements that are spelled out, and where to go on after one of
    /// them was read again.
    spelled: Vec<&'de [u8]>,
    resume: Option<&'de [u8]>,
}

/// What follows a reference to this name, if `rest` begins with one.
fn strip_reference<'de>(mut rest: &'de [u8], description: &[u8], name: &str) -> Option<&'de [u8]> {
    let number = take_number(&mut rest).filter(|number| number % 2 == 1)?;
    is_same_name(name_at(description, number / 2)?, name.as_bytes()).then_some(rest)
}

enum NextKey {
    None,
    Field,
    /// The key of a map, which is not read yet.
    Value,
}

impl Parts<'_, '_> {
    /// Whether the next tag is to be read where the reader is.
    #[inline]
    fn is_in_place(&self) -> bool {
        self.again.is_none() && !self.reader.is_compact
    }

    /// Moves the reader to the next part, or to the end of the container.
    #[inline]
    fn has_next(&mut self) -> Result<bool, Fault> {
        match self.reader.peek_tag() {
            Some(tag) if tag != Tag::Again && self.is_in_place() && self.reader.shortcuts_above == 0 => {
                let has_next = tag != Tag::End;
                (self.last, self.count) = (self.reader.rest, self.count.wrapping_add(has_next.into()));
                Ok(has_next)
            }
            _ => self.has_next_of_any_kind(),
        }
    }

    /// Leaves the container, of which the type must have read all.
    #[inline]
    fn close(&mut self) -> Result<(), Fault> {
        if !self.is_in_place() || self.reader.shortcut(Tag::End, |_| Some(())).is_none() {
            self.take_end()?;
        }
        self.reader.depth -= 1;
        Ok(())
    }

    fn take_end(&mut self) -> Result<(), Fault> {
        let count = self.count;
        if self.has_next()? {
            return Err(Fault::new(format!("it has more than the {count} parts of the type")));
        }
        self.reader.tag().map(drop)
    }

    fn has_next_of_any_kind(&mut self) -> Result<bool, Fault> {
        if let Some(behind) = self.rare.as_mut().and_then(|rare| rare.resume.take()) {
            self.reader.rest = behind;
        }
        if self.again.is_none() && self.reader.peek()? == Tag::Again && self.count > 0 {
            let (count, behind) = self.reader.rest[1..].split_first_chunk().ok_or_else(damaged)?;
            (self.again, self.expected) = (Some((u32::from_le_bytes(*count), behind)), &[]);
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
            self.rare.get_or_insert_default().spelled.push(self.last);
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
        let rare = self.rare.get_or_insert_default();
        let earlier = take_number(&mut behind).and_then(|number| rare.spelled.get(number));
        (self.reader.rest, rare.resume) = (earlier.ok_or_else(damaged)?, Some(behind));
        Ok(true)
    }

    /// Moves the reader to the value of the next field, if that is the expected one. Otherwise it
    /// changes nothing.
    #[inline(always)]
    fn take_expected(&mut self) -> Option<()> {
        let (reader, (&name, later)) = (&mut *self.reader, self.expected.split_first()?);
        let (&[tag, number], rest) = reader.rest.split_first_chunk()?;
        if tag != Tag::Field as u8 {
            return None;
        }
        let rest = if number & 0x81 == 0 {
            let (stored, rest) = rest.split_at_checked(usize::from(number / 2))?;
            is_same_name(stored, name.as_bytes()).then_some(rest)?
        } else {
            strip_reference(&reader.rest[1..], reader.description, name)?
        };
        reader.tags_left = reader.tags_left.checked_sub(1)?;
        (self.last, reader.rest) = (reader.rest, rest);
        (self.field, self.expected, self.count) = (name, later, self.count.wrapping_add(1));
        Some(())
    }

    /// Moves the reader to the next key, and past it if it is the name of a field.
    fn take_key(&mut self) -> Result<NextKey, Fault> {
        if !self.has_next()? {
            return Ok(NextKey::None);
        }
        if self.reader.peek()? != Tag::Field {
            return Ok(NextKey::Value);
        }
        self.reader.tag()?;
        let name = self.reader.name_bytes()?;
        // The type also lists aliases, and fields that were left out.
        let mut later = self.expected.iter();
        match later.find(|expected| is_same_name(name, expected.as_bytes())) {
            Some(expected) => (self.field, self.expected) = (expected, later.as_slice()),
            None => self.field = str::from_utf8(name).map_err(|_| damaged())?,
        }
        if self.reader.unknown == Unknown::Survey {
            self.rare.get_or_insert_default().seen.push(self.field);
        }
        Ok(NextKey::Field)
    }

    /// Notes how the fields that were read differ from those of the type.
    #[inline]
    fn compare_with(&mut self, fields: &'static [&'static str]) {
        self.reader.survey.is_uneven |= self.count != fields.len();
        if self.reader.unknown == Unknown::Survey {
            self.compare_names(fields);
        }
    }

    fn compare_names(&mut self, fields: &'static [&'static str]) {
        let seen = self.rare.as_ref().map_or(&[][..], |rare| &rare.seen);
        if seen.len() < self.count {
            return;
        }
        let survey = self.reader.survey.names.get_or_insert_default();
        let absent = || fields.iter().copied().filter(|field| !seen.contains(field));
        survey.absent.extend(absent());
        for unknown in seen.iter().filter(|seen| !fields.contains(seen)) {
            survey.unknown.insert((*unknown).to_owned());
            survey
                .suspects
                .extend(absent().map(|absent| ((*unknown).to_owned(), absent)));
        }
    }
}

impl<'de> SeqAccess<'de> for &mut Parts<'_, 'de> {
    type Error = Fault;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Fault> {
        match self.has_next()? {
            true => seed.deserialize(&mut *self.reader).map(Some),
            false => Ok(None),
        }
    }

    fn size_hint(&self) -> Option<usize> {
        self.length
    }
}

impl<'de> MapAccess<'de> for &mut Parts<'_, 'de> {
    type Error = Fault;

    #[inline]
    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Fault> {
        if self.take_expected().is_none() {
            if self.is_in_place() && self.reader.rest.first() == Some(&(Tag::End as u8)) {
                return Ok(None);
            }
            match self.take_key()? {
                NextKey::None => return Ok(None),
                NextKey::Field => {}
                NextKey::Value => return seed.deserialize(&mut *self.reader).map(Some),
            }
        }
        seed.deserialize(BorrowedStrDeserializer::new(self.field)).map(Some)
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
