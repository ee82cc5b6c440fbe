//! The steps of a thunk's `put` and `delete` of a row. None of this is compiled for each table.

use super::catalog;
use super::entries::IndexEntries;
use super::recent::Rule;
use super::rewriting::AnyTable;
use super::writing::{Stored, Writer};
use crate::codec::{self, Annexed, AnyRow};
use crate::key::{Key, Value};
use crate::limits::VALUE_BYTES_MAX;
use crate::thunk::Evaluation;
use crate::transaction::Abort;

/// The table whose row is changed.
pub(super) trait Changed: Rule {
    fn name(&self) -> &'static str;

    /// Whether it has a rule of its own.
    fn has_entries(&self) -> bool;

    /// What writes the rows. A table without a rule has that of an indexed table of its name, if
    /// this transaction has written through one: so it may `save` a row whose table it has indexed.
    fn writer(&self, evaluation: &mut Evaluation<'_>) -> Writer<'_>;
}

/// The value that a row is to get.
pub(super) struct NewValue<'a> {
    pub(super) table: AnyTable<'a>,
    pub(super) value: &'a dyn AnyRow,
    /// Its entries by the table's own rule.
    pub(super) entries: &'a dyn Fn() -> IndexEntries,
}

/// Whether a row is written as the release before did. No record of that release has met a row with
/// an annex or a table with rules in the catalog, so those are always written in the present way.
#[inline]
fn is_legacy(evaluation: &Evaluation<'_>, table: &dyn Changed, stored: Option<&Value>) -> bool {
    evaluation.is_bare()
        && stored.is_none_or(|stored| Annexed::of(stored.as_bytes()).is_none())
        && catalog::indexes_of(evaluation, table.name()).is_none_or(|maintained| !maintained.has_rules())
}

pub(super) fn put(
    table: &dyn Changed,
    evaluation: &mut Evaluation<'_>,
    row: Key,
    new: &NewValue<'_>,
) -> Result<(), Abort> {
    let before = replaced(table, evaluation, &row)?;
    if is_legacy(evaluation, table, before.as_ref()) {
        write_as_before(table, evaluation, &row, before, (new.entries)())?;
        let plain = evaluation.encoded(&row, codec::encode_value_within(new.value, VALUE_BYTES_MAX))?;
        return evaluation.put_in_table(&row, plain);
    }
    let before = before.as_ref().map(Stored::of);
    let mut after = evaluation.encoded(&row, new.table.encode_over(new.value, before.as_ref()))?;
    let writer = table.writer(evaluation);
    if writer.has_no_entries(evaluation, before.as_ref()) {
        return evaluation.row_writes().put(row, after.into_value());
    }
    let mut entries = match &writer.remembered {
        Some(remembered) => {
            let encoded = after.into_value();
            let entries = remembered.entries_of(&row, &encoded)?;
            after = encoded.into();
            entries
        }
        None => (new.entries)(),
    };
    writer.put(evaluation, row, before.as_ref(), after, &mut entries)
}

pub(super) fn delete(table: &dyn Changed, evaluation: &mut Evaluation<'_>, row: Key) -> Result<(), Abort> {
    let before = replaced(table, evaluation, &row)?;
    if is_legacy(evaluation, table, before.as_ref()) {
        write_as_before(table, evaluation, &row, before, IndexEntries::default())?;
        return evaluation.delete_in_table(&row);
    }
    let before = before.as_ref().map(Stored::of);
    let writer = table.writer(evaluation);
    writer.write(evaluation, &row, before.as_ref(), None, &mut IndexEntries::default())
}

/// The value that a write replaces. Only a table with a rule pays for reading it.
fn replaced(table: &dyn Changed, evaluation: &mut Evaluation<'_>, row: &Key) -> Result<Option<Value>, Abort> {
    evaluation.check_writable(table.name())?;
    match table.has_entries() {
        true => evaluation.get_before_write(row),
        false => evaluation.replaced(row),
    }
}

/// Writes the entries of a row as the release before did.
fn write_as_before(
    table: &dyn Changed,
    evaluation: &mut Evaluation<'_>,
    row: &Key,
    before: Option<Value>,
    entries: IndexEntries,
) -> Result<(), Abort> {
    let before = before.filter(|_| table.has_entries());
    let before = before.map(|before| table.entries_of(row, &before)).transpose()?;
    entries.write_blindly(&before.unwrap_or_default(), evaluation)
}
