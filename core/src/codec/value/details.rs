//! What a row says of the type that wrote it, beyond its description.

use super::counted::{push_counted, push_number, take_counted, take_number};

const IS_TEXTUAL: usize = 1;
const IS_COMPACT: usize = 2;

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
}

impl<'a> Details<'a> {
    pub(super) const fn of_version(version: u32) -> Self {
        Self {
            version,
            is_textual: false,
            is_compact: false,
            widths: 0,
            skipped: &[],
        }
    }

    /// Finds them behind the links of a row.
    pub(super) fn behind(mut links: &'a [u8]) -> Option<Self> {
        while take_counted(&mut links).is_some() {}
        let head = take_number(&mut links)?;
        Some(Self {
            version: (head >> 2) as u32,
            is_textual: head & IS_TEXTUAL != 0,
            is_compact: head & IS_COMPACT != 0,
            widths: take_number(&mut links)?,
            skipped: links,
        })
    }

    /// Appends them as a link that claims more bytes than are left. Readers of level 3 take that
    /// for the end of the links, so they read the row without any translation.
    pub(super) fn append_to(self, links: &mut Vec<u8>) {
        // Each of the two numbers has at most four bytes.
        push_number(links, self.skipped.len() + 9);
        let flags = (usize::from(self.is_textual) * IS_TEXTUAL) | (usize::from(self.is_compact) * IS_COMPACT);
        push_number(links, (self.version as usize) << 2 | flags);
        push_number(links, self.widths);
        links.extend(self.skipped);
    }

    pub(super) fn skipped(self) -> impl Iterator<Item = &'a str> {
        let mut rest = self.skipped;
        std::iter::from_fn(move || str::from_utf8(take_counted(&mut rest)?).ok())
    }
}

/// The encoding of [`Details::skipped`].
pub(super) fn encode_names(mut names: Vec<&str>) -> Vec<u8> {
    names.sort_unstable();
    let mut bytes = Vec::new();
    names.iter().for_each(|name| push_counted(&mut bytes, name.as_bytes()));
    bytes
}
