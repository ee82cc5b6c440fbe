//! The rules of the indexed tables through which a transaction has written, without their types.

use super::entries::{EntriesOf, Index, IndexEntries};
use super::recent::Rule;
use super::{RowError, Table, TableKey};
use crate::key::{Key, Value};
use crate::thunk::Evaluation;

use serde::de::DeserializeOwned;

/// The rule of one table. A closure or `Any` cannot hold it, because the type of a table's rows
/// need not be `'static`.
#[derive(Clone, Copy)]
pub(super) struct Remembered {
    table: &'static str,
    pub(super) declared: &'static [Index],
    /// The rule, under a type that is not its own.
    rule: fn(),
    /// Calls it as what it is.
    call: fn(&Self, &Key, &Value) -> Result<IndexEntries, RowError>,
}

#[allow(
    unsafe_code,
    reason = "a function pointer is cast to another type, and back to its own before it is called"
)]
impl Remembered {
    pub(super) fn note<K: TableKey, V: DeserializeOwned>(
        evaluation: &mut Evaluation<'_>,
        (table, declared): (&'static str, &'static [Index]),
        rule: EntriesOf<K, V>,
    ) {
        let remembered = Self {
            table,
            declared,
            // SAFETY: all function pointers have the same representation, and only `call` uses this
            // one.
            rule: unsafe { std::mem::transmute::<EntriesOf<K, V>, fn()>(rule) },
            call: |this, row, stored| {
                // SAFETY: `call` is only ever given the value that it is part of, so this undoes
                // the cast above.
                let rule = unsafe { std::mem::transmute::<fn(), EntriesOf<K, V>>(this.rule) };
                Table::new(this.table).indexed(rule).entries_of_stored(row, stored)
            },
        };
        remembered.keep_in(evaluation);
    }

    fn keep_in(self, evaluation: &mut Evaluation<'_>) {
        let all = evaluation.tables.get_or_insert_with(|| Box::new(Vec::<Self>::new()));
        if let Some(all) = all.downcast_mut::<Vec<Self>>() {
            all.retain(|other| other.table != self.table);
            all.push(self);
        }
    }

    #[inline]
    pub(super) fn of(evaluation: &Evaluation<'_>, table: &str) -> Option<Self> {
        let all = evaluation.tables.as_ref()?.downcast_ref::<Vec<Self>>()?;
        all.iter().find(|remembered| remembered.table == table).copied()
    }
}

impl Rule for Remembered {
    fn entries_of(&self, row: &Key, stored: &Value) -> Result<IndexEntries, RowError> {
        (self.call)(self, row, stored)
    }
}
