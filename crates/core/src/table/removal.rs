//! What the built-in thunks owe to totals and references when they delete a row.

use super::catalog::{self, Maintained};
use super::index_rules::{links_with, unlisted_shares};
use super::{name_in, references, sums};
use crate::codec::Annexed;
use crate::key::{Key, Value};
use crate::thunk::Evaluation;
use crate::transaction::Abort;

/// Takes the shares of a row that is about to be deleted out of the totals. It fails, without a
/// write, if the row has children.
pub(crate) fn release(
    evaluation: &mut Evaluation<'_>,
    maintained: &Maintained,
    row: &Key,
    value: &Value,
) -> Result<(), Abort> {
    let table = name_in(row.as_bytes()).unwrap_or_default();
    let looks_ahead = evaluation.has_groups();
    references::check_childless(evaluation, maintained.rules(), table, row, looks_ahead)?;
    let Some(annex) = Annexed::of(value.as_bytes()) else {
        return Ok(());
    };
    let unlisted = unlisted_shares(&maintained.rules().totals, &annex);
    let mut changes = sums::Changes::new();
    sums::plan(
        evaluation,
        &mut links_with(&annex, &unlisted),
        &mut std::iter::empty(),
        &|key| maintained.total_counting(row, key),
        &mut changes,
    )?;
    sums::apply(evaluation, &mut changes)
}

/// Fails if this is the name of a total. Its entries name no row, so they look like rows.
pub(crate) fn check_not_total(evaluation: &Evaluation<'_>, name: &str) -> Result<(), Abort> {
    if catalog::is_registered(evaluation, name) {
        return Ok(());
    }
    let mut tables = evaluation.indexed_tables();
    match tables.find(|(_, maintained)| maintained.rules().is_total(name)) {
        Some((table, _)) => Err(Abort::Refused(format!(
            "{name} is a total; delete rows of table {table} instead"
        ))),
        None => Ok(()),
    }
}
