//! The description of a value: a tag for each of its parts, with the names of fields and variants.
//!
//! It has no data of its own, and is read side by side with the plain encoding. A name stands once,
//! and so does a run of elements that look alike. So a long list adds next to nothing.

use std::collections::BTreeMap;
use std::ops::Range;

use super::counted::{is_same_name, push_number};
use super::spelled::SpelledNames;

/// What comes next in a value. The numbers are part of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::FromRepr)]
#[repr(u8)]
pub(super) enum Tag {
    Byte = 1,
    SignedByte = 2,
    Unsigned = 3,
    Signed = 4,
    Bool = 5,
    Char = 6,
    Float32 = 7,
    Float64 = 8,
    Text = 9,
    Bytes = 10,
    None = 11,
    Some = 12,
    Unit = 13,
    /// A name and the variant's content follow.
    Variant = 14,
    /// These have their length in the plain encoding. Their elements follow, and [`Tag::End`].
    List = 15,
    Map = 16,
    /// The same without a length.
    Tuple = 17,
    OpenMap = 18,
    Struct = 19,
    /// A name and the field's value follow.
    Field = 20,
    /// The element before comes so many more times; the count follows in four bytes.
    Again = 21,
    End = 22,
    /// The element looks like an earlier one. Its number among those that are spelled out follows.
    Like = 23,
}

/// A description that is being written.
#[derive(Default)]
pub(super) struct Description {
    pub(super) bytes: Vec<u8>,
    pub(super) names: SpelledNames,
    /// The lists, tuples and maps that have begun and not ended.
    open: Vec<Container>,
    /// How many of those are open maps, whose entries will be moved.
    open_maps: usize,
    /// Whether entries were moved, so that the shape depends on the order in which they came.
    pub(super) is_reordered: bool,
    /// Whether [`Tag::Like`] is used, which readers of level 3 do not know.
    pub(super) is_compact: bool,
    /// The fields that were left out.
    pub(super) skipped: Vec<&'static str>,
    /// The fewest entries of a collection of unknown type whose keys did not come in [`key_order`].
    pub(super) unsorted: Option<usize>,
}

#[derive(Default)]
struct Container {
    /// Where the present element begins.
    start: usize,
    /// The last element that is spelled out.
    last: Range<usize>,
    /// Of an open map: where each entry begins, in the plain encoding and here.
    entries: Option<Vec<(usize, usize)>>,
    /// In a compact description: the number of each element that is spelled out.
    spelled: Option<BTreeMap<Vec<u8>, usize>>,
    /// Of a map of unknown type: how many keys have come, the last one, and whether any was out of
    /// order.
    keys: usize,
    last_key: Range<usize>,
    is_unsorted: bool,
}

/// Orders encoded keys. The first byte of a text is its length, so short texts get their usual
/// order.
pub(super) fn key_order(key: &[u8]) -> (Option<&[u8]>, Option<&u8>) {
    (key.get(1..), key.first())
}

impl Description {
    /// Makes it empty, and keeps its buffers.
    #[inline]
    pub(super) fn clear(&mut self) {
        let Self {
            bytes,
            names,
            open,
            open_maps,
            is_reordered,
            is_compact,
            skipped,
            unsorted,
        } = self;
        bytes.clear();
        names.clear();
        open.clear();
        skipped.clear();
        (*open_maps, *is_reordered, *is_compact, *unsorted) = (0, false, false, None);
    }

    /// Adds a tag and a name, which is twice its length and its bytes, or twice the place of that
    /// and one.
    #[inline(always)]
    pub(super) fn name(&mut self, tag: Tag, name: &str) {
        let name = name.as_bytes();
        if let length @ ..0x40 = name.len()
            && self.open_maps == 0
            && self.names.add_if_vacant(name, self.bytes.len().wrapping_add(1))
        {
            self.bytes.extend_from_slice(&[tag as u8, 2 * length as u8]);
            return self.bytes.extend_from_slice(name);
        }
        self.any_name(tag, name);
    }

    fn any_name(&mut self, tag: Tag, name: &[u8]) {
        self.bytes.push(tag as u8);
        if let Some(position) = self.names.find(name, &self.bytes) {
            return push_number(&mut self.bytes, 2 * position + 1);
        }
        if self.open_maps == 0 {
            self.names.add(name, self.bytes.len());
        }
        push_number(&mut self.bytes, 2 * name.len());
        self.bytes.extend_from_slice(name);
    }

    /// Begins a list, a tuple or a map. A struct has no elements to compare, so it needs only tags.
    pub(super) fn open(&mut self, tag: Tag) {
        self.bytes.push(tag as u8);
        self.open_maps += usize::from(tag == Tag::OpenMap);
        self.open.push(Container {
            entries: (tag == Tag::OpenMap).then(Vec::new),
            ..Container::default()
        });
    }

    /// Begins an element or an entry at this place of the plain encoding.
    #[inline]
    pub(super) fn begin_element(&mut self, plain_place: usize) {
        if let Some(container) = self.open.last_mut() {
            container.start = self.bytes.len();
            if let Some(entries) = &mut container.entries {
                entries.push((plain_place, container.start));
            }
        }
    }

    /// Notes a key of a collection of unknown type, which is the end of `plain` from `start` on.
    pub(super) fn end_key(&mut self, plain: &[u8], start: usize) {
        if let Some(map @ Container { entries: None, .. }) = self.open.last_mut() {
            let before = std::mem::replace(&mut map.last_key, start..plain.len());
            map.is_unsorted |= plain.get(before).map(key_order) > plain.get(start..).map(key_order);
            map.keys += 1;
        }
    }

    /// Notes where the last key of the present map lies, and returns where the one before does.
    pub(super) fn replace_last_key(&mut self, key: Range<usize>) -> Range<usize> {
        let map = self.open.last_mut().expect("a key is in a map");
        std::mem::replace(&mut map.last_key, key)
    }

    pub(super) fn is_in_open_map(&self) -> bool {
        self.open.last().is_some_and(|map| map.entries.is_some())
    }

    pub(super) fn end_element(&mut self) {
        let Some(Container {
            start,
            last,
            entries: None,
            spelled,
            ..
        }) = self.open.last_mut()
        else {
            return;
        };
        if self.is_compact && self.bytes[*start..] != self.bytes[last.clone()] {
            let spelled = spelled.get_or_insert_default();
            if let Some(number) = spelled.get(&self.bytes[*start..]) {
                self.bytes.truncate(*start);
                self.bytes.push(Tag::Like as u8);
                push_number(&mut self.bytes, *number);
            } else {
                spelled.insert(self.bytes[*start..].to_vec(), spelled.len());
            }
        }
        // Most elements have a single tag, for which a call of `memcmp` would be most of the work.
        if !is_same_name(&self.bytes[*start..], &self.bytes[last.clone()]) {
            *last = *start..self.bytes.len();
            return;
        }
        self.bytes.truncate(*start);
        match self.bytes.last_chunk_mut() {
            Some(count) if last.end < *start => *count = u32::from_le_bytes(*count).saturating_add(1).to_le_bytes(),
            _ => self.bytes.extend([Tag::Again as u8, 1, 0, 0, 0]),
        }
    }

    /// Ends a container. The entries of an open map are sorted, in `plain` too: serde hands over
    /// those of a flattened `HashMap` in the order of their hashes.
    pub(super) fn close(&mut self, plain: &mut [u8]) {
        if let Some(map) = self.open.last().filter(|map| map.is_unsorted) {
            self.unsorted = Some(self.unsorted.map_or(map.keys, |fewest| fewest.min(map.keys)));
        }
        if let Some(mut starts) = self.open.pop().and_then(|container| container.entries) {
            (self.open_maps, self.is_reordered) = (self.open_maps - 1, true);
            starts.push((plain.len(), self.bytes.len()));
            let entry = |pair: &[(usize, usize)]| {
                let ((from, tags_from), (to, tags_to)) = (pair[0], pair[1]);
                Some((plain.get(from..to)?.to_vec(), self.bytes[tags_from..tags_to].to_vec()))
            };
            // An oversized value has lost its last bytes, and is refused anyway.
            if let Some(mut entries) = starts.windows(2).map(entry).collect::<Option<Vec<_>>>() {
                entries.sort_unstable();
                let (data, tags): (Vec<_>, Vec<_>) = entries.into_iter().unzip();
                plain[starts[0].0..].copy_from_slice(&data.concat());
                self.bytes[starts[0].1..].copy_from_slice(&tags.concat());
            }
        }
        self.bytes.push(Tag::End as u8);
    }
}
