//! Finds the keys of rows without loading the rows, since an index entry names its row and expires
//! with it. Tests: `tests/table/lists.rs` and `tests/table/model.rs`.

use serde::de::DeserializeOwned;

use super::lookup::Lookup;
use super::{Indexing, RowError, Table, TableKey, name_in};
use crate::codec::Annexed;
use crate::key::{Key, KeyRange, Value};
use crate::query::{Query, Scan};
use crate::thunk::{Direction, Evaluation};
use crate::time::Hlc;
use crate::transaction::{Abort, Versioned};

/// How much is in memory at once. Entries are short, while a row may have a megabyte.
const ENTRIES_AT_ONCE: usize = 4_096;
const ROWS_AT_ONCE: usize = 128;

/// A scan for keys that is under way, for any reader. All its reads must be of one snapshot.
#[derive(Debug)]
pub struct KeyScan<K, V, I> {
    table: Table<K, V, I>,
    /// `None` for a range of the table itself.
    lookup: Option<Lookup>,
    rest: Scan,
    /// How many entries had expired or were another table's. Steps grow with them.
    skipped: usize,
    is_done: bool,
    count: usize,
    /// `None` if they are only counted.
    keys: Option<Vec<K>>,
}

impl<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>> KeyScan<K, V, I> {
    /// A scan of the table or of one of its indexes. Unless it `keeps_keys`, it only counts.
    pub fn new(table: Table<K, V, I>, scan: Scan, keeps_keys: bool) -> Self {
        let start = scan.range.start();
        Self {
            table,
            lookup: (name_in(start.as_bytes()) != Some(table.name)).then(|| Lookup::new(table.name, start)),
            rest: scan,
            skipped: 0,
            is_done: false,
            count: 0,
            keys: keeps_keys.then(Vec::new),
        }
    }

    /// What to read next; `None` at the end.
    pub fn query(&self) -> Option<Query> {
        (!self.is_done).then(|| Query {
            keys: self.lookup.iter().map(Lookup::catalog_key).collect(),
            ranges: vec![Scan {
                limit: self.step(),
                ..self.rest.clone()
            }],
        })
    }

    /// Takes the answer to the last query. `sees` says whether a row with this expiry is visible.
    ///
    /// # Errors
    ///
    /// The index is not ready, or a key is not of the table's type.
    pub fn take(
        &mut self,
        keys: &[Option<Versioned>],
        ranges: &[Vec<(Key, Versioned)>],
        sees: impl FnMut(&Key, Option<Hlc>) -> bool,
    ) -> Result<(), RowError> {
        if let Some(lookup) = &self.lookup {
            lookup.check_stored(keys.iter().flatten().next().map(|stored| &stored.value))?;
        }
        self.add(ranges.iter().flatten().map(|(key, found)| (key, &found.value)), sees)
    }

    /// How many rows were found.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Their keys, if those were kept.
    pub fn into_keys(self) -> Vec<K> {
        self.keys.unwrap_or_default()
    }

    fn run(mut self, evaluation: &mut Evaluation<'_>) -> Result<Self, Abort> {
        evaluation.check_readable(self.table.name)?;
        if self.lookup.is_some() {
            self.table.lookup(evaluation, self.rest.range.start())?;
        }
        while !self.is_done {
            let found = evaluation.scan(&self.rest.range, self.step(), self.rest.direction)?;
            // A scan shows the transaction's own writes even if they have expired.
            self.add(found.iter().map(|(key, value)| (key, value)), |_, end| {
                evaluation.sees(end)
            })?;
        }
        Ok(self)
    }

    fn step(&self) -> usize {
        let most = if self.lookup.is_some() {
            ENTRIES_AT_ONCE
        } else {
            ROWS_AT_ONCE
        };
        self.rest.limit.saturating_add(self.skipped).min(most)
    }

    fn add<'a>(
        &mut self,
        found: impl Iterator<Item = (&'a Key, &'a Value)>,
        mut sees: impl FnMut(&Key, Option<Hlc>) -> bool,
    ) -> Result<(), RowError> {
        let step = self.step();
        self.is_done = true;
        for (number, (key, value)) in (1..).zip(found) {
            match self.row_of(key, value)? {
                Some((row, end)) if sees(key, end) => {
                    (self.count, self.rest.limit) = (self.count + 1, self.rest.limit - 1);
                    if let Some(keys) = &mut self.keys {
                        keys.push(row);
                    }
                }
                _ => self.skipped += 1,
            }
            if self.rest.limit == 0 {
                break;
            } else if number == step {
                self.rest.range = self.rest.range.beyond(key, self.rest.direction);
                self.is_done = self.rest.range.is_empty();
            }
        }
        Ok(())
    }

    /// The key and the expiry of a row; `None` for an entry of another table in a shared index.
    fn row_of(&self, key: &Key, value: &Value) -> Result<Option<(K, Option<Hlc>)>, RowError> {
        let table = &self.table;
        let row = match self.lookup.as_ref().map(|lookup| lookup.row_of(value)).transpose()? {
            Some(row) if name_in(row.as_bytes()) != Some(table.name) => return Ok(None),
            Some(row) => table.decode_key(&row)?,
            None => table.check_key_type(value).and_then(|()| table.decode_key(key))?,
        };
        let end = match Annexed::of(value.as_bytes()) {
            Some(annex) => annex.expiry,
            // Only the rule knows when a row without an annex expires.
            None => table.end_of(row.borrowed(), &table.decode_value(key, value)?),
        };
        Ok(Some((row, end)))
    }
}

impl<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>> Table<K, V, I> {
    /// How many rows `range` has, up to `limit` and including writes of this transaction.
    ///
    /// With a range of one of the table's indexes no row is loaded, and a row counts once for each
    /// of its entries in the range. A range of the table itself costs as much as a scan.
    ///
    /// # Errors
    ///
    /// The same as for [`scan_by`](Table::scan_by).
    pub fn count(&self, evaluation: &mut Evaluation<'_>, range: &KeyRange, limit: usize) -> Result<usize, Abort> {
        let scan = Scan::forward(range.clone(), limit);
        Ok(KeyScan::new(*self, scan, false).run(evaluation)?.count())
    }

    /// The keys of the rows that [`scan_by`](Table::scan_by) finds, without loading those rows.
    ///
    /// # Errors
    ///
    /// The same as for [`scan_by`](Table::scan_by).
    pub fn keys_by(
        &self,
        evaluation: &mut Evaluation<'_>,
        range: &KeyRange,
        limit: usize,
        direction: Direction,
    ) -> Result<Vec<K>, Abort> {
        let range = range.clone();
        let scan = Scan {
            range,
            limit,
            direction,
        };
        Ok(KeyScan::new(*self, scan, true).run(evaluation)?.into_keys())
    }
}

/// What a scan has left of `range` behind `last`, which may be any key.
pub fn rest_of(range: &KeyRange, last: &Key, direction: Direction) -> KeyRange {
    range.beyond(last, direction).within(range)
}
