//! Tells from an index alone which files and blocks have nothing but erased rows.

use super::file::Hole;
use super::name::cut;
use super::run::Part;
use super::section::Index;
use plimsoll_core::key::KeyRange;
use plimsoll_core::time::Hlc;

/// Ranges, each with a time below which nobody needs its rows.
#[derive(Clone, Debug, Default)]
pub(crate) struct Erased(pub(crate) Vec<(KeyRange, Hlc)>);

impl Erased {
    pub(crate) fn covers_part(&self, part: &Part) -> bool {
        self.covers(part.first.as_bytes(), part.last().as_bytes(), part.file.entry().newest)
    }

    /// Whether all that is damaged in a part is erased, so that the rest can be written again.
    pub(crate) fn covers_damage_of(&self, part: &Part) -> bool {
        let covers = |hole: &Hole| self.covers(hole.first.0.as_bytes(), hole.end.0.as_bytes(), hole.newest);
        !part.file.is_beyond_patches() && part.file.holes().iter().all(covers)
    }

    #[inline]
    pub(super) fn covers_block(&self, index: &Index, block: usize) -> bool {
        // The index lacks a block's last key, which is at most the first one of the next block.
        let last = || match block + 1 < index.lengths.len() {
            true => index.key(block + 1),
            false => cut(&index.last).0,
        };
        !self.0.is_empty() && self.covers(index.key(block), last(), index.newest.get(block).copied())
    }

    /// Whether it covers all rows from the key `first` to the key `last` of which none is newer
    /// than `newest`. Runs of format 2 do not know that time.
    fn covers(&self, first: &[u8], last: &[u8], newest: Option<Hlc>) -> bool {
        self.0.iter().any(|(range, time)| {
            newest.is_some_and(|newest| newest < *time)
                && range.start().as_bytes() <= first
                && range.end().is_none_or(|end| last < end.as_bytes())
        })
    }
}
