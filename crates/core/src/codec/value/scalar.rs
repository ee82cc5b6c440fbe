//! Finds one field of a stored row by its name, without the row's type.
//!
//! Declared indexes take their keys from here, so what this finds in given bytes is part of the
//! stored format. It depends on no rules of evaluation, and accepts any bytes.

use super::counted::{is_same_name, take_number};
use super::description::Tag;
use super::read::with_sign;
use super::spelled::name_at;

/// A field is not found behind more nested parts than this, because each write would have to pass
/// them. The row then lists its entry, which costs less.
const NESTED_PARTS_MAX: u32 = 64;

const AGAIN: u8 = Tag::Again as u8;
const BOOL: u8 = Tag::Bool as u8;
const BYTE: u8 = Tag::Byte as u8;
const END: u8 = Tag::End as u8;
const FIELD: u8 = Tag::Field as u8;
const NONE: u8 = Tag::None as u8;
const SIGNED: u8 = Tag::Signed as u8;
const TEXT: u8 = Tag::Text as u8;
const UNSIGNED: u8 = Tag::Unsigned as u8;

/// The value of a field, which may lie in one `Some`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Scalar<'a> {
    None,
    Unsigned(u128),
    Signed(i128),
    Bool(bool),
    Float32(f32),
    Float64(f64),
    Text(&'a [u8]),
    Bytes(&'a [u8]),
}

/// The plain encoding of a row, and its description.
#[derive(Clone, Copy)]
pub(crate) struct Fields<'a> {
    pub(super) plain: &'a [u8],
    pub(super) description: &'a [u8],
}

impl<'a> Fields<'a> {
    /// Returns `None` if the row is no struct, lacks the field, has anything but a scalar in it, or
    /// has a map or a long list before it.
    pub(crate) fn get(self, name: &[u8]) -> Option<Scalar<'a>> {
        let mut plain = self.plain;
        let mut tags = self.description.strip_prefix(&[Tag::Struct as u8])?;
        let reader_at = |plain, tags| Reader {
            plain,
            tags,
            ..Reader::of(self)
        };
        // Most fields have a short name that stands in place, and a number or a short text. Those
        // are passed without a reader, which would have to lie in memory.
        while let [FIELD, number, rest @ ..] = tags
            && number & 0x81 == 0
        {
            let (found, value) = rest.split_at_checked(usize::from(number / 2))?;
            if is_same_name(found, name) {
                return reader_at(plain, value).scalar();
            }
            let (tag, behind) = value.split_first()?;
            let bytes = match (*tag, plain.first()) {
                (UNSIGNED | SIGNED, Some(0..=250)) | (BOOL | NONE, _) => 1,
                (UNSIGNED | SIGNED, Some(marker @ 251..=253)) => 1 + (2 << (marker - 251)),
                (TEXT, Some(length @ 0..=250)) => 1 + usize::from(*length),
                _ => break,
            };
            plain = plain.get(bytes..)?;
            tags = behind;
        }
        let mut reader = reader_at(plain, tags);
        loop {
            reader.tags = reader.tags.strip_prefix(&[FIELD])?;
            if is_same_name(reader.name()?, name) {
                return reader.scalar();
            }
            reader.skip()?;
        }
    }
}

/// The way to one field, which serves all rows whose descriptions agree up to the field's value.
#[derive(Clone, Debug)]
pub(crate) struct FieldPath {
    passed: Vec<Passed>,
    /// Where the description of the field's value begins.
    pub(crate) described_bytes: usize,
}

/// A plain value before a field.
#[derive(Clone, Copy, Debug)]
enum Passed {
    Number,
    String,
    Bytes(u8),
}

impl<'a> Fields<'a> {
    pub(crate) fn description(self) -> &'a [u8] {
        self.description
    }

    /// Returns `None` unless all fields up to this one have short names that stand in place, and
    /// those before it hold scalars.
    pub(crate) fn path_to(self, name: &[u8]) -> Option<FieldPath> {
        let mut tags = self.description.strip_prefix(&[Tag::Struct as u8])?;
        let mut passed = Vec::new();
        while let [FIELD, number, rest @ ..] = tags
            && number & 0x81 == 0
            && passed.len() <= NESTED_PARTS_MAX as usize
        {
            let found;
            (found, tags) = rest.split_at_checked(usize::from(number / 2))?;
            if found == name {
                let described_bytes = self.description.len() - tags.len();
                return Some(FieldPath {
                    passed,
                    described_bytes,
                });
            }
            if let Some(inner) = tags.strip_prefix(&[Tag::Some as u8]) {
                passed.push(Passed::Bytes(1));
                tags = inner;
            }
            passed.push(match Tag::from_repr(*tags.split_off_first()?)? {
                Tag::Unsigned | Tag::Signed => Passed::Number,
                Tag::Text | Tag::Bytes => Passed::String,
                Tag::Byte | Tag::SignedByte | Tag::Bool | Tag::None => Passed::Bytes(1),
                Tag::Float32 => Passed::Bytes(4),
                Tag::Float64 => Passed::Bytes(8),
                _ => return None,
            });
        }
        None
    }

    /// What [`get`](Self::get) finds for the name of a path that serves this row.
    #[inline(always)]
    pub(crate) fn at(self, path: &FieldPath) -> Option<Scalar<'a>> {
        self.reader_at(path)?.scalar()
    }

    /// The same if that is a text, and no `Some` of one.
    #[inline(always)]
    pub(crate) fn text_at(self, path: &FieldPath) -> Option<&'a [u8]> {
        let mut reader = self.reader_at(path)?;
        if reader.tags.first() != Some(&TEXT) {
            return None;
        }
        reader.string()
    }

    /// Whether both rows are described alike, and have the same values up to the end of the field
    /// of a path that serves this one.
    #[inline]
    pub(crate) fn begins_like(self, other: Fields<'_>, last: &FieldPath) -> bool {
        let Some(mut reader) = self.reader_at(last) else {
            return false;
        };
        let is_passed = match reader.tags.first() {
            Some(&TEXT) => reader.string().is_some(),
            _ => reader.scalar().is_some(),
        };
        let passed = &self.plain[..self.plain.len() - reader.plain.len()];
        is_passed && other.plain.starts_with(passed) && self.description == other.description
    }

    #[inline(always)]
    fn reader_at(self, path: &FieldPath) -> Option<Reader<'a>> {
        let mut reader = Reader::of(self);
        for passed in &path.passed {
            match passed {
                Passed::Number => reader.number().map(drop),
                Passed::String => reader.string().map(drop),
                Passed::Bytes(count) => reader.plain.split_off(..usize::from(*count)).map(drop),
            }?;
        }
        reader.tags = self.description.get(path.described_bytes..)?;
        Some(reader)
    }
}

#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    /// What is left of the plain encoding and of the description.
    plain: &'a [u8],
    pub(super) tags: &'a [u8],
    description: &'a [u8],
    parts_left: u32,
}

impl<'a> Reader<'a> {
    #[inline(always)]
    pub(super) fn of(Fields { plain, description }: Fields<'a>) -> Self {
        Self {
            plain,
            tags: description,
            description,
            parts_left: NESTED_PARTS_MAX,
        }
    }

    #[inline(always)]
    pub(super) fn tag(&mut self) -> Option<Tag> {
        Tag::from_repr(*self.tags.split_off_first()?)
    }

    #[inline(always)]
    pub(super) fn name(&mut self) -> Option<&'a [u8]> {
        let number = take_number(&mut self.tags)?;
        match number % 2 {
            0 => self.tags.split_off(..number / 2),
            _ => name_at(self.description, number / 2),
        }
    }

    #[inline(always)]
    pub(super) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.plain.split_first_chunk()?;
        self.plain = rest;
        Some(*taken)
    }

    #[inline(always)]
    pub(super) fn number(&mut self) -> Option<u128> {
        Some(match self.array()? {
            [small @ ..=250] => small.into(),
            [251] => u16::from_le_bytes(self.array()?).into(),
            [252] => u32::from_le_bytes(self.array()?).into(),
            [253] => u64::from_le_bytes(self.array()?).into(),
            [254] => u128::from_le_bytes(self.array()?),
            [255] => return None,
        })
    }

    #[inline(always)]
    pub(super) fn character(&mut self) -> Option<&'a [u8]> {
        let length = self.plain.first()?.leading_ones().max(1);
        self.plain.split_off(..length as usize)
    }

    #[inline(always)]
    pub(super) fn string(&mut self) -> Option<&'a [u8]> {
        let length = match self.plain {
            [short @ ..=250, rest @ ..] => {
                self.plain = rest;
                usize::from(*short)
            }
            _ => usize::try_from(self.number()?).ok()?,
        };
        self.plain.split_off(..length)
    }

    #[inline(always)]
    fn scalar(&mut self) -> Option<Scalar<'a>> {
        let mut tag = self.tag()?;
        if tag == Tag::Some {
            self.array::<1>()?;
            tag = self.tag().filter(|inner| *inner != Tag::None)?;
        }
        Some(match tag {
            Tag::None => Scalar::None,
            Tag::Byte => Scalar::Unsigned(u8::from_le_bytes(self.array()?).into()),
            Tag::SignedByte => Scalar::Signed(i8::from_le_bytes(self.array()?).into()),
            Tag::Unsigned => Scalar::Unsigned(self.number()?),
            Tag::Signed => {
                let number = self.number()?;
                Scalar::Signed(match u64::try_from(number) {
                    Ok(short) => with_sign(short).into(),
                    Err(_) => (number >> 1).cast_signed() ^ -(number & 1).cast_signed(),
                })
            }
            Tag::Bool => Scalar::Bool(self.array()? != [0]),
            Tag::Float32 => Scalar::Float32(f32::from_le_bytes(self.array()?)),
            Tag::Float64 => Scalar::Float64(f64::from_le_bytes(self.array()?)),
            Tag::Text => Scalar::Text(self.string()?),
            Tag::Bytes => Scalar::Bytes(self.string()?),
            // A `Vec<u8>` has the plain encoding of a byte string.
            Tag::List
                if matches!(
                    self.tags,
                    [END, ..] | [BYTE, END, ..] | [BYTE, AGAIN, _, _, _, _, END, ..]
                ) =>
            {
                Scalar::Bytes(self.string()?)
            }
            _ => return None,
        })
    }

    #[inline(always)]
    fn skip(&mut self) -> Option<()> {
        match self.tag()? {
            Tag::Unsigned | Tag::Signed => self.number().map(drop),
            Tag::Text | Tag::Bytes => self.string().map(drop),
            Tag::Byte | Tag::SignedByte | Tag::Bool | Tag::None => self.array::<1>().map(drop),
            Tag::Float32 => self.array::<4>().map(drop),
            Tag::Float64 => self.array::<8>().map(drop),
            other => self.skip_content(other),
        }
    }

    fn skip_nested(&mut self) -> Option<()> {
        self.parts_left = self.parts_left.checked_sub(1)?;
        self.skip()
    }

    #[inline(never)]
    fn skip_content(&mut self, tag: Tag) -> Option<()> {
        match tag {
            Tag::Unit => Some(()),
            Tag::Char => self.character().map(drop),
            Tag::Some => {
                self.array::<1>()?;
                self.skip_nested()
            }
            Tag::Variant => {
                self.number()?;
                self.name()?;
                self.skip_nested()
            }
            Tag::Struct => loop {
                match self.tag()? {
                    Tag::End => return Some(()),
                    Tag::Field => self.name().and_then(|_| self.skip_nested())?,
                    _ => return None,
                }
            },
            Tag::List => {
                self.number()?;
                self.skip_elements()
            }
            Tag::Tuple => self.skip_elements(),
            _ => None,
        }
    }

    fn skip_elements(&mut self) -> Option<()> {
        let mut last = self.tags;
        loop {
            match self.tags.split_first()? {
                (&END, behind) => {
                    self.tags = behind;
                    return Some(());
                }
                (&AGAIN, rest) => {
                    let (count, behind) = rest.split_first_chunk()?;
                    for _ in 0..u32::from_le_bytes(*count) {
                        self.tags = last;
                        self.skip_nested()?;
                    }
                    self.tags = behind;
                }
                _ => {
                    last = self.tags;
                    self.skip_nested()?;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::Index;
    use serde::{Deserialize, Serialize};

    use super::super::annex::Annexed;
    use super::super::row::encode_row;
    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Row {
        a: u128,
        b: Option<String>,
        c: f32,
        d: Option<i16>,
        e: f64,
        f: bool,
        g: String,
        h: Vec<u8>,
        i: u8,
    }

    proptest! {
        #[test]
        fn a_path_finds_what_the_name_does_in_sound_and_damaged_rows(
            (a, b, c, d, e, f, h, i) in any::<(u128, Option<String>, f32, Option<i16>, f64, bool, Vec<u8>, u8)>(),
            (g, shift) in ("[a-z]{0,300}", 0..128_u32),
            damage in any::<Option<(Index, u8)>>(),
        ) {
            let row = encode_row(&Row { a: a >> shift, b, c, d, e, f, g, h, i }, b"Q", 1).unwrap();
            let sound = Annexed::of(row.as_bytes()).unwrap().fields();
            let mut plain = sound.plain.to_vec();
            if let Some((position, byte)) = damage {
                *position.get_mut(&mut plain) = byte;
            }
            let fields = Fields { plain: &plain, ..sound };
            for name in b"abcdefgh".chunks(1) {
                let path = sound.path_to(name).unwrap();
                // A NaN does not equal itself.
                prop_assert_eq!(format!("{:?}", fields.at(&path)), format!("{:?}", fields.get(name)));
                if let Some(text) = fields.text_at(&path) {
                    prop_assert_eq!(fields.get(name), Some(Scalar::Text(text)));
                }
                prop_assert!(sound.begins_like(sound, &path));
                let is_alike = sound.begins_like(fields, &path);
                for earlier in b"abcdefgh".chunks(1).filter(|earlier| is_alike && *earlier <= name) {
                    prop_assert_eq!(format!("{:?}", fields.get(earlier)), format!("{:?}", sound.get(earlier)));
                }
            }
            prop_assert!(sound.path_to(b"i").is_none() && sound.path_to(b"j").is_none());
        }
    }
}
