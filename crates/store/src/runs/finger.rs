//! Where the last look-up of this thread has ended.
//!
//! A pass over a table reads keys that ascend, so the next one mostly has the same block and the
//! next row. That guess is verified before it is used, and only the time of a search depends on it.

use std::cell::Cell;

use super::block::Block;
use super::name::is_upto;
use super::section::Section;
use plimsoll_core::time::Timestamp;

#[derive(Clone, Copy)]
pub(super) struct Finger {
    /// The number of the block in its file.
    block: usize,
    /// How many of its rows were not above the name that was sought.
    rows: usize,
    /// Whether the look-up before had ended nearby. Random reads are spared the guesses.
    is_steady: bool,
}

thread_local! {
    static LAST: Cell<Finger> = const { Cell::new(Finger { block: 0, rows: 0, is_steady: false }) };
}

impl Finger {
    #[inline(always)]
    pub(super) fn last() -> Self {
        LAST.get()
    }

    #[inline(always)]
    pub(super) fn move_to(self, block: usize, rows: usize) {
        let is_steady = block.wrapping_sub(self.block) <= 1;
        LAST.set(Self { block, rows, is_steady });
    }

    /// The last block of `section` that begins at or below `key` at `at`, if it is the one here.
    #[inline(always)]
    pub(super) fn block_in(self, section: &Section, (key, at): (&[u8], Timestamp)) -> Option<usize> {
        if !self.is_steady {
            return None;
        }
        let block = self.block.checked_sub(section.first_block)?;
        is_last(block, section.blocks(), |block| {
            is_upto(section.index.name(block), key, at)
        })
        .then_some(block)
    }

    /// How many rows of `block` are not above `key` at `at`, if that is one more than last time.
    #[inline(always)]
    pub(super) fn rows_in(self, block: &Block, (key, at): (&[u8], Timestamp)) -> Option<usize> {
        is_last(self.rows, block.rows(), |row| is_upto(block.name(row), key, at)).then_some(self.rows + 1)
    }
}

/// Whether `place` is the last of `count` ordered places that satisfies `is_before`.
#[inline(never)]
fn is_last(place: usize, count: usize, is_before: impl Fn(usize) -> bool) -> bool {
    place < count && is_before(place) && (place + 1 == count || !is_before(place + 1))
}
