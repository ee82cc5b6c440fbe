//! Finds a migration's step or an index's rule that is not deterministic, before it splits the
//! replicas.
//!
//! Repeating such code for every row would multiply the cost of a pass, and the first rows alone
//! prove little, because a backfill takes its random branch only for the rows that lack a value. So
//! the code is repeated for the first row of each kind, where a kind is a cheap sign of the branch
//! that was taken. Tests: `tests/table/waiting.rs`.

use super::definition::{Definition, ForRow};
use super::entries::IndexEntries;
use super::row_kinds::RowKinds;
use crate::codec::Annexed;
use crate::key::{Key, Value};
use crate::thunk::Evaluation;
use crate::transaction::Abort;

/// So often the code runs for one row. Replicas judge alone, so they must all see it differ.
const REHEARSALS: usize = 8;

impl Definition {
    /// Tries a step on one row without any effect, and fails only if its runs differ.
    pub(super) fn rehearse_step(
        &self,
        evaluation: &mut Evaluation<'_>,
        (migration, step): (&str, &ForRow),
        (row, value): (&Key, &Value),
    ) -> Result<(), Abort> {
        let mut rehearse = || evaluation.rehearse(|evaluation| step(evaluation, row, value));
        let first = rehearse();
        if (1..REHEARSALS).all(|_| rehearse() == first) {
            return Ok(());
        }
        // The row is not named, because replicas may notice at different ones.
        Err(Abort::Refused(format!(
            "migration {migration} of table {} is not deterministic, so replicas would diverge; use now() for the \
             time, and rng() and uuid() for randomness",
            self.name
        )))
    }

    /// Fails if a build has just given this row entries that the rule does not always give it.
    pub(super) fn rehearse_rule(
        &self,
        evaluation: &Evaluation<'_>,
        (row, value): (&Key, &Value),
        rehearsed: &mut RowKinds,
    ) -> Result<(), Abort> {
        // A row lists its entries, so it is written whenever it gets any.
        let Some(written) = evaluation.own_write(row) else {
            return Ok(());
        };
        let links = Annexed::of(written.as_bytes()).map_or(0, |written| written.link_bytes().count());
        if !rehearsed.insert(value, None, links) {
            return Ok(());
        }
        let entries = || self.rows.add_entries((row, value), IndexEntries::default());
        let Some(first) = entries() else {
            return Ok(());
        };
        let is_same = |other: IndexEntries| other.end() == first.end() && other.iter().eq(first.iter());
        if (1..REHEARSALS).all(|_| entries().is_some_and(is_same)) {
            return Ok(());
        }
        Err(Abort::Refused(format!(
            "the index rule of table {} is not deterministic, so replicas would diverge; compute the entries from \
             the row alone",
            self.name
        )))
    }
}
