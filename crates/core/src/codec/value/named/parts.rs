//! Reads the elements, entries or fields of a container one by one.

use serde::de::value::BorrowedStrDeserializer;
use serde::de::{DeserializeSeed, MapAccess, SeqAccess};

use super::super::counted::{is_same_name, take_number};
use super::super::description::Tag;
use super::super::fault::Fault;
use super::super::spelled::name_at;
use super::{NamedReader, Unknown, damaged};

/// The elements, entries or fields that are left of a container.
pub(super) struct Parts<'a, 'de> {
    pub(super) reader: &'a mut NamedReader<'de>,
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

impl<'a, 'de> Parts<'a, 'de> {
    #[inline(always)]
    pub(super) fn new(reader: &'a mut NamedReader<'de>, length: Option<usize>) -> Self {
        Self {
            last: reader.rest,
            reader,
            length,
            again: None,
            field: "",
            expected: &[],
            count: 0,
            rare: None,
        }
    }

    /// Prepares for the fields of a struct in the order of its type.
    #[inline(always)]
    pub(super) fn expect(&mut self, fields: &'static [&'static str]) {
        let reader = &self.reader;
        if reader.shortcuts_above == 0 && !reader.is_compact && reader.unknown != Unknown::Survey {
            self.expected = fields;
        }
    }

    /// Whether the next tag is to be read where the reader is.
    #[inline]
    fn is_in_place(&self) -> bool {
        self.again.is_none() && !self.reader.is_compact
    }

    /// Moves the reader to the next part, or to the end of the container.
    #[inline]
    pub(super) fn has_next(&mut self) -> Result<bool, Fault> {
        if self.reader.is_compact || self.reader.shortcuts_above != 0 {
            return self.has_next_of_any_kind();
        }
        // A long list is mostly one run of elements that look alike.
        if let Some((left @ 1.., _)) = &mut self.again {
            *left -= 1;
            (self.reader.rest, self.count) = (self.last, self.count.wrapping_add(1));
            return Ok(true);
        }
        match self.reader.peek_tag() {
            Some(tag) if tag != Tag::Again && self.again.is_none() => {
                let has_next = tag != Tag::End;
                (self.last, self.count) = (self.reader.rest, self.count.wrapping_add(has_next.into()));
                Ok(has_next)
            }
            _ => self.has_next_of_any_kind(),
        }
    }

    /// Leaves the container, of which the type must have read all.
    #[inline]
    pub(super) fn close(&mut self) -> Result<(), Fault> {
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
        // A byte with the highest bit, which begins a longer number, counts as negative here.
        let rest = if isize::from(number.cast_signed()) == name.len().wrapping_mul(2).cast_signed() {
            let (stored, rest) = rest.split_at_checked(name.len())?;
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
    pub(super) fn compare_with(&mut self, fields: &'static [&'static str]) {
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
pub(super) struct FieldValues<'p, 'a, 'de>(pub(super) &'p mut Parts<'a, 'de>);

impl<'de> SeqAccess<'de> for FieldValues<'_, '_, 'de> {
    type Error = Fault;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Fault> {
        self.0
            .next_key::<&str>()?
            .map(|_| self.0.next_value_seed(seed))
            .transpose()
    }
}
