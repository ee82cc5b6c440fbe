//! Rows that were read.

use super::name::{VALUE, cut, timestamp_of};
use crate::time::Timestamp;

/// A row of a block.
#[derive(Clone, Copy, Debug)]
pub(in crate::store) struct Row<'a> {
    pub(super) name: &'a [u8],
    pub(super) content: &'a [u8],
}

impl<'a> Row<'a> {
    /// How many bytes it has.
    #[inline]
    pub(in crate::store) fn bytes(self) -> u64 {
        (self.name.len() + self.content.len()) as u64
    }

    #[inline]
    pub(in crate::store) fn key(self) -> &'a [u8] {
        cut(self.name).0
    }

    #[inline]
    pub(in crate::store) fn at(self) -> Timestamp {
        timestamp_of(cut(self.name).1)
    }

    /// The bytes of its value; none is a deletion.
    #[inline]
    pub(in crate::store) fn value(self) -> Option<&'a [u8]> {
        match self.content {
            [VALUE, value @ ..] => Some(value),
            _ => None,
        }
    }
}

/// A place for a copy of one row. Its memory serves one row after the other.
#[derive(Debug, Default)]
pub(in crate::store) struct RowCopy {
    /// Empty while there is no row.
    name: Vec<u8>,
    content: Vec<u8>,
}

impl RowCopy {
    pub(in crate::store) fn set(&mut self, row: Row<'_>) {
        row.name.clone_into(&mut self.name);
        row.content.clone_into(&mut self.content);
    }

    pub(in crate::store) fn clear(&mut self) {
        self.name.clear();
    }

    #[inline]
    pub(in crate::store) fn row(&self) -> Option<Row<'_>> {
        let Self { name, content } = self;
        (!name.is_empty()).then_some(Row { name, content })
    }
}
