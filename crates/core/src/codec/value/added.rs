//! Compares a row with the same row after its type has gained fields, without building trees.

use std::collections::BTreeSet;

use super::annex::Annexed;
use super::description::Tag;
use super::parsed::Parsed;
use super::scalar::Reader;
use crate::key::Value;
use crate::limits::VALUE_NESTING_MAX;

/// A description can claim any number of empty elements, so the comparison gives up after so many
/// parts for each byte of the row.
const PARTS_PER_BYTE_MAX: usize = 16;

/// The names of the fields in these rows, at any depth.
pub(crate) fn field_names(rows: &[Value]) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for row in rows.iter().filter_map(Parsed::of) {
        row.tree.each_field(&mut Vec::new(), &mut |path, _, _| {
            names.extend(path.last().map(|name| (*name).to_owned()));
        });
    }
    names
}

/// What a row has beyond an earlier form of it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Additions {
    pub(super) fields: usize,
    /// Whether one of those is not `None`.
    has_values: bool,
    /// Whether its integers are narrower in sum.
    pub(super) is_narrower: bool,
}

impl Additions {
    /// Returns `None` unless `fuller` has all parts of `stored`, in their order and with their
    /// values. It also does so for a flattened map or a compact description.
    pub(super) fn of(stored: &Value, fuller: &Value) -> Option<Self> {
        let parts_left = PARTS_PER_BYTE_MAX * fuller.len();
        let (stored, fuller) = Annexed::of(stored.as_bytes()).zip(Annexed::of(fuller.as_bytes()))?;
        let (before, after) = stored.details().zip(fuller.details())?;
        let is_alike = before.version == after.version && before.is_textual == after.is_textual;
        let is_still_skipped = |name: &str| after.skipped().any(|other| other == name);
        if !is_alike || before.is_compact || after.is_compact || !before.skipped().all(is_still_skipped) {
            return None;
        }
        let mut both = Comparison {
            stored: Reader::of(stored.fields()),
            fuller: Reader::of(fuller.fields()),
            parts_left,
            found: Self {
                is_narrower: after.widths < before.widths,
                ..Self::default()
            },
        };
        both.part(2 * VALUE_NESTING_MAX)?;
        (both.stored.tags.is_empty() && both.fuller.tags.is_empty()).then_some(both.found)
    }
}

/// Whether `fuller` is `stored` with further fields, all of which are `None`.
pub(crate) fn only_adds_nones(stored: &Value, fuller: &Value) -> bool {
    Additions::of(stored, fuller).is_some_and(|added| added.fields > 0 && !added.has_values)
}

/// Reads both rows side by side. Each method returns `None` where they differ.
struct Comparison<'a> {
    stored: Reader<'a>,
    fuller: Reader<'a>,
    parts_left: usize,
    found: Additions,
}

impl<'a> Comparison<'a> {
    #[inline(always)]
    fn same<T: PartialEq>(&mut self, take: impl Fn(&mut Reader<'a>) -> Option<T>) -> Option<T> {
        let stored = take(&mut self.stored)?;
        (stored == take(&mut self.fuller)?).then_some(stored)
    }

    fn part(&mut self, depth_left: usize) -> Option<()> {
        let depth_left = depth_left.checked_sub(1)?;
        self.parts_left = self.parts_left.checked_sub(1)?;
        match self.same(Reader::tag)? {
            Tag::Unit => Some(()),
            Tag::Byte | Tag::SignedByte | Tag::Bool | Tag::None => self.same(Reader::array::<1>).map(drop),
            Tag::Float32 => self.same(Reader::array::<4>).map(drop),
            Tag::Float64 => self.same(Reader::array::<8>).map(drop),
            Tag::Unsigned | Tag::Signed => self.same(Reader::number).map(drop),
            Tag::Text | Tag::Bytes => self.same(Reader::string).map(drop),
            Tag::Char => self.same(Reader::character).map(drop),
            Tag::Some => {
                self.same(Reader::array::<1>)?;
                self.part(depth_left)
            }
            Tag::Variant => {
                self.same(Reader::number)?;
                self.same(Reader::name)?;
                self.part(depth_left)
            }
            Tag::Struct => self.fields(depth_left),
            tag @ (Tag::List | Tag::Map | Tag::Tuple) => self.elements(tag, depth_left),
            Tag::OpenMap | Tag::Field | Tag::Again | Tag::Like | Tag::End => None,
        }
    }

    fn fields(&mut self, depth_left: usize) -> Option<()> {
        loop {
            match self.fuller.tag()? {
                Tag::Field => {}
                Tag::End if self.stored.tag()? == Tag::End => return Some(()),
                _ => return None,
            }
            let name = self.fuller.name()?;
            let stored = self.stored;
            if self.stored.tag()? == Tag::Field && self.stored.name()? == name {
                self.part(depth_left)?;
                continue;
            }
            self.found.fields += 1;
            self.found.has_values |= self.fuller.tags.first() != Some(&(Tag::None as u8));
            // The new value is passed by comparing it with itself.
            self.stored = self.fuller;
            self.part(depth_left)?;
            self.stored = stored;
        }
    }

    fn elements(&mut self, tag: Tag, depth_left: usize) -> Option<()> {
        if tag != Tag::Tuple {
            self.same(Reader::number)?;
        }
        // A name is spelled out where it first stands, so the runs of the two rows may differ.
        let mut stored = Elements::default();
        let mut fuller = Elements::default();
        loop {
            let has_next = stored.enter_next(&mut self.stored)?;
            if has_next != fuller.enter_next(&mut self.fuller)? {
                return None;
            } else if !has_next {
                return Some(());
            }
            let added = self.found.fields;
            self.part(depth_left)?;
            if tag == Tag::Map {
                // A key with another field is another key.
                if self.found.fields != added {
                    return None;
                }
                self.part(depth_left)?;
            }
        }
    }
}

/// The position in a list, a tuple or a map.
#[derive(Default)]
struct Elements<'a> {
    /// The description from the last element on that is spelled out.
    last: &'a [u8],
    /// In a run: how many more elements it has, and the description behind it.
    again: Option<(u32, &'a [u8])>,
}

impl<'a> Elements<'a> {
    /// Moves the reader to the next element and returns `true`, or else past the end.
    fn enter_next(&mut self, reader: &mut Reader<'a>) -> Option<bool> {
        if self.again.is_none()
            && let Some(rest) = reader.tags.strip_prefix(&[Tag::Again as u8])
        {
            let (count, behind) = rest.split_first_chunk()?;
            self.again = Some((u32::from_le_bytes(*count), behind));
        }
        match self.again.take() {
            Some((0, behind)) => reader.tags = behind,
            Some((left, behind)) => {
                self.again = Some((left - 1, behind));
                reader.tags = self.last;
                return Some(true);
            }
            None => {}
        }
        if let Some(behind) = reader.tags.strip_prefix(&[Tag::End as u8]) {
            reader.tags = behind;
            return Some(false);
        }
        self.last = reader.tags;
        Some(true)
    }
}
