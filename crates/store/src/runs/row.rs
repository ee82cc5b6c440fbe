//! Rows that were read.

use super::name::{VALUE, cut, timestamp_of};
use plimsoll_core::time::Timestamp;

/// A row of a block.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row<'a> {
    pub(super) name: &'a [u8],
    pub(super) content: &'a [u8],
}

impl<'a> Row<'a> {
    /// How many bytes it has.
    #[inline]
    pub(crate) fn bytes(self) -> u64 {
        (self.name.len() + self.content.len()) as u64
    }

    #[inline]
    pub(crate) fn key(self) -> &'a [u8] {
        cut(self.name).0
    }

    #[inline]
    pub(crate) fn at(self) -> Timestamp {
        timestamp_of(cut(self.name).1)
    }

    /// The bytes of its value; none is a deletion.
    #[inline]
    pub(crate) fn value(self) -> Option<&'a [u8]> {
        match self.content {
            [VALUE, value @ ..] => Some(value),
            _ => None,
        }
    }
}

/// A place for a copy of one row. Its memory serves one row after the other.
#[derive(Debug, Default)]
pub(crate) struct RowCopy {
    /// Empty while there is no row.
    name: Vec<u8>,
    content: Vec<u8>,
}

impl RowCopy {
    pub(crate) fn set(&mut self, row: Row<'_>) {
        row.name.clone_into(&mut self.name);
        row.content.clone_into(&mut self.content);
    }

    pub(crate) fn clear(&mut self) {
        self.name.clear();
    }

    #[inline]
    pub(crate) fn row(&self) -> Option<Row<'_>> {
        let Self { name, content } = self;
        (!name.is_empty()).then_some(Row { name, content })
    }
}
