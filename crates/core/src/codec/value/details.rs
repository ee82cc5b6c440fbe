//! What a row says of the type that wrote it, beyond its description.

use super::counted::{push_counted, push_number, take_counted, take_number};
use super::dialect::is_revised;

const IS_TEXTUAL: usize = 1;
const IS_COMPACT: usize = 2;

/// Begins details with exclusions. It is too long for a number, so readers below level 5 find
/// neither a link nor details, and prefer the table's own type as they do for a row of level 3.
const EXCLUSIVE: [u8; 4] = [0xff; 4];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Details<'a> {
    /// The version of the table.
    pub(super) version: u32,
    /// Whether the type was told that the format is human-readable.
    pub(super) is_textual: bool,
    /// Whether elements may refer to the description of any earlier one.
    pub(super) is_compact: bool,
    /// The widths in bytes of all integers that the type asks for, summed up.
    pub(super) widths: usize,
    /// The names of the fields that were left out, each with its length.
    pub(super) skipped: &'a [u8],
    /// For a row that level 4 would take for one of an earlier type: the outlines of the types that
    /// have not written it. Those that have the outline of its own type are left out.
    pub(super) exclusions: Option<&'a [[u8; 8]]>,
}

impl<'a> Details<'a> {
    pub(super) const fn of_version(version: u32) -> Self {
        Self {
            version,
            is_textual: false,
            is_compact: false,
            widths: 0,
            skipped: &[],
            exclusions: None,
        }
    }

    /// Finds them behind the links of a row.
    #[inline(always)]
    pub(super) fn behind(mut links: &'a [u8]) -> Option<Self> {
        while take_counted(&mut links).is_some() {}
        let (exclusions, head) = match take_number(&mut links) {
            Some(head) => (None, head),
            None => {
                links = links.strip_prefix(&EXCLUSIVE).filter(|_| is_revised())?;
                (Some(take_counted(&mut links)?.as_chunks().0), take_number(&mut links)?)
            }
        };
        Some(Self {
            version: (head >> 2) as u32,
            is_textual: head & IS_TEXTUAL != 0,
            is_compact: head & IS_COMPACT != 0,
            widths: take_number(&mut links)?,
            skipped: links,
            exclusions,
        })
    }

    /// Appends them as a link that claims more bytes than are left. Readers of level 3 take that
    /// for the end of the links, so they read the row without any translation.
    #[inline(always)]
    pub(super) fn append_to(self, links: &mut Vec<u8>) {
        let flags = (usize::from(self.is_textual) * IS_TEXTUAL) | (usize::from(self.is_compact) * IS_COMPACT);
        let head = (self.version as usize) << 2 | flags;
        if let Some(outlines) = self.exclusions {
            links.extend(EXCLUSIVE);
            push_counted(links, outlines.as_flattened());
        } else {
            // Each of the two numbers has at most four bytes.
            push_number(links, self.skipped.len() + 9);
        }
        push_number(links, head);
        push_number(links, self.widths);
        if !self.skipped.is_empty() {
            links.extend(self.skipped);
        }
    }

    pub(super) fn skipped(self) -> impl Iterator<Item = &'a str> {
        let mut rest = self.skipped;
        std::iter::from_fn(move || str::from_utf8(take_counted(&mut rest)?).ok())
    }
}

/// The encoding of [`Details::skipped`].
#[inline]
pub(super) fn encode_names(names: &mut [&str]) -> Vec<u8> {
    if names.is_empty() {
        return Vec::new();
    }
    names.sort_unstable();
    let mut bytes = Vec::new();
    names.iter().for_each(|name| push_counted(&mut bytes, name.as_bytes()));
    bytes
}
