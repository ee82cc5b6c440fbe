//! Sorts rows into kinds, by cheap signs of the branch that a program's code has taken for them.

use serde::{Deserialize, Serialize};

use crate::codec::Annexed;
use crate::key::Value;

/// The kinds of rows that the present pass or migration has rehearsed.
///
/// Each sign has a set of its own, so that one with many values cannot crowd out the others. The
/// sets are bitmaps, which bounds the number of rehearsals however large the table is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RowKinds {
    /// By the number of writes, and whether the row itself has changed.
    effects: u128,
    /// By the change in the row's length.
    growths: u128,
    /// By the options, variants and lengths of lists in the row as it was.
    parts: u128,
}

impl RowKinds {
    /// Adds a row for which the code has made so many `writes`, among them perhaps the row's new
    /// value. Returns whether it is the first of its kind.
    pub(super) fn insert(&mut self, before: &Value, after: Option<&Value>, writes: usize) -> bool {
        let bit = |number: u64| 1_u128 << (number % u64::from(u128::BITS));
        let known = *self;
        let after = after.unwrap_or(before);
        self.effects |= bit(2 * writes as u64 + u64::from(after != before));
        self.growths |= bit(after.as_bytes().len().wrapping_sub(before.as_bytes().len()) as u64);
        self.parts |= bit(Annexed::of(before.as_bytes()).map_or(0, |row| row.hash_of_parts()));
        *self != known
    }
}
