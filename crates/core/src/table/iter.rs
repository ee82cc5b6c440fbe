//! Goes through a range of a table or index, with only a batch of it in memory.
//! Tests: `tests/table/reports.rs`.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::DeserializeOwned;

use super::lookup::Lookup;
use super::{Indexing, Table, TableKey, name_in};
use crate::key::{Direction, Key, KeyRange, Value};
use crate::thunk::Evaluation;
use crate::thunk::lookahead::Lookahead;
use crate::transaction::Abort;

// A transaction pays for a whole batch, so these numbers decide the outcomes of logged records.
/// The first batch is small, because its rows may be large and the loop may end early.
const FIRST_ENTRIES: usize = 4;
/// Batches then double up to so many entries, or so many bytes by the rows of the last one.
const ENTRIES_MAX: usize = 256;
const BYTES_MAX: usize = 256 << 10;

/// The rows of a range, one by one. [`Table::iter`] makes it.
///
/// It is no [`Iterator`], since [`next`](Iter::next) borrows the evaluation only for a moment. So
/// the loop can read and write other rows.
#[must_use = "it reads nothing until `next` is called"]
pub struct Iter<K, V, I = ()> {
    table: Table<K, V, I>,
    rows: StoredRows,
}

impl<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>> Table<K, V, I> {
    /// Goes through `range`, which is a range of this table or of one of its indexes. Unlike
    /// [`scan`](Table::scan), it needs no more memory for many rows than for a few.
    ///
    /// A thunk may write the table meanwhile. Each row comes as it was last written, and keys that
    /// the thunk adds to the range after this call are left out. So a loop that raises prices
    /// through an index of the price meets each row once.
    ///
    /// # Errors
    ///
    /// The table is not registered, or the index is not built yet.
    pub fn iter(
        &self,
        evaluation: &mut Evaluation<'_>,
        range: &KeyRange,
        direction: Direction,
    ) -> Result<Iter<K, V, I>, Abort> {
        let rows = StoredRows::new(self.name, evaluation, range, direction)?;
        Ok(Iter { table: *self, rows })
    }
}

impl<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>> Iter<K, V, I> {
    /// The next row with its key, or `None` at the end.
    ///
    /// # Errors
    ///
    /// The same as for [`scan_by`](Table::scan_by).
    pub fn next(&mut self, evaluation: &mut Evaluation<'_>) -> Result<Option<(K, V)>, Abort> {
        while let Some((key, value)) = self.rows.next(evaluation)? {
            let (key, value) = self.table.decode_row(&key, &value)?;
            if evaluation.sees(self.table.end_of(key.borrowed(), &value)) {
                return Ok(Some((key, value)));
            }
        }
        Ok(None)
    }
}

impl<K, V, I> fmt::Debug for Iter<K, V, I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Iter").field(&self.rows.table).finish()
    }
}

/// The part of an [`Iter`] that does not depend on the table's types.
struct StoredRows {
    table: &'static str,
    /// `None` for a range of the table itself.
    lookup: Option<Lookup>,
    direction: Direction,
    /// What lies behind the batch; `None` if the batch is the last.
    rest: Option<KeyRange>,
    batch: Vec<(Key, Value)>,
    /// How many entries of the batch were passed.
    passed: usize,
    next_batch_entries: usize,
    lookahead: Lookahead,
    /// The keys of the range that the transaction had written at the start, and whether each
    /// existed then.
    written_before: BTreeMap<Key, bool>,
}

impl StoredRows {
    fn new(
        table: &'static str,
        evaluation: &mut Evaluation<'_>,
        range: &KeyRange,
        direction: Direction,
    ) -> Result<Self, Abort> {
        evaluation.check_readable(table)?;
        let mut lookup = None;
        if name_in(range.start().as_bytes()) != Some(table) {
            lookup = Some(Lookup::new(table, range.start()).when_ready(evaluation)?);
        }
        Ok(Self {
            table,
            lookup,
            direction,
            rest: Some(range.clone()),
            batch: Vec::new(),
            passed: 0,
            next_batch_entries: FIRST_ENTRIES,
            lookahead: Lookahead::default(),
            written_before: evaluation.written_within(range)?,
        })
    }

    fn next(&mut self, evaluation: &mut Evaluation<'_>) -> Result<Option<(Key, Value)>, Abort> {
        while let Some((key, value)) = self.next_entry(evaluation)? {
            let Some(lookup) = &self.lookup else {
                return Ok(Some((key, value)));
            };
            let row = lookup.row_of(&value)?;
            // Several tables may share an index.
            if name_in(row.as_bytes()) == Some(self.table)
                && let Some(value) = evaluation.get(&row)?
            {
                return Ok(Some((row, value)));
            }
        }
        Ok(None)
    }

    /// The next key of the range that existed at the start and still does, with its present value.
    fn next_entry(&mut self, evaluation: &mut Evaluation<'_>) -> Result<Option<(Key, Value)>, Abort> {
        loop {
            if self.passed == self.batch.len() {
                self.read_batch(evaluation)?;
            }
            let Some((key, read)) = self.batch.get(self.passed) else {
                return Ok(None);
            };
            if let Some(lookup) = &self.lookup
                && let Some(due) = self.lookahead.due(&self.batch, self.passed)
            {
                evaluation.announce(&Vec::from_iter(due.iter().flat_map(|(_, entry)| lookup.row_of(entry))));
            }
            self.passed += 1;
            let written = match evaluation.written(key) {
                None => return Ok(Some((key.clone(), read.clone()))),
                Some(None) => continue,
                Some(Some(written)) => written.clone(),
            };
            let has_existed = match self.written_before.get(key) {
                Some(has_existed) => *has_existed,
                None => evaluation.version(key)?.is_some(),
            };
            if has_existed {
                return Ok(Some((key.clone(), written)));
            }
        }
    }

    /// Replaces the batch by the next one, which is empty at the end.
    fn read_batch(&mut self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        self.batch.clear();
        self.passed = 0;
        self.lookahead = Lookahead::default();
        let Some(rest) = &self.rest else { return Ok(()) };
        let entries = self.next_batch_entries;
        self.batch = evaluation.scan(rest, entries, self.direction)?;
        let last = self.batch.last().filter(|_| self.batch.len() == entries);
        let behind = last.map(|(last, _)| rest.beyond(last, self.direction));
        self.rest = behind.filter(|behind| !behind.is_empty());
        let bytes: usize = self.batch.iter().map(|(key, value)| key.len() + value.len()).sum();
        let fitting = entries * BYTES_MAX / bytes.max(1);
        self.next_batch_entries = fitting.min(2 * entries).clamp(1, ENTRIES_MAX);
        Ok(())
    }
}
