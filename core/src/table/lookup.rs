//! Finds rows through their index entries.

use serde::de::DeserializeOwned;

use super::catalog::{self, INDEXES, IndexState};
use super::writing::owner_of;
use super::{Indexing, RowError, Table, TableKey, name_in};
use crate::codec::decode_value;
use crate::key::{Key, KeyRange, Value};
use crate::thunk::{Direction, Evaluation};
use crate::transaction::Abort;

/// One lookup through an index, for any reader.
#[derive(Clone, Debug)]
pub struct Lookup {
    table: &'static str,
    index: String,
}

impl Lookup {
    /// A lookup in `table`, through the index to which this key belongs.
    pub fn new(table: &'static str, entry: &Key) -> Self {
        let index = name_in(entry.as_bytes()).unwrap_or_default().to_owned();
        Self { table, index }
    }

    /// The key under which the catalog says whether the index is ready.
    pub fn catalog_key(&self) -> Key {
        INDEXES.key(self.table)
    }

    /// Fails unless the value at that key says so.
    pub fn check_stored(&self, stored: Option<&Value>) -> Result<(), RowError> {
        self.check(stored.and_then(|stored| decode_value(stored).ok()))
    }

    fn check(&self, indexes: Option<Vec<IndexState>>) -> Result<(), RowError> {
        match indexes.iter().flatten().find(|state| state.name == self.index) {
            Some(state) if state.is_ready => Ok(()),
            Some(_) => Err(self.error("its build has not finished, or has failed; the catalog says which")),
            None => Err(self.error("the catalog does not have it; declare it, and register the table")),
        }
    }

    /// The key of the row to which a stored entry belongs.
    pub fn row_of(&self, entry: &Value) -> Result<Key, RowError> {
        owner_of(entry).ok_or_else(|| {
            self.error("a raw write or a client of an earlier release has added an entry; raise the index's version")
        })
    }

    fn error(&self, why: &'static str) -> RowError {
        let (table, index) = (self.table, self.index.clone());
        RowError::Index { table, index, why }
    }
}

impl<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>> Table<K, V, I> {
    /// The row that has this key in one of the table's indexes.
    ///
    /// # Errors
    ///
    /// The same as for [`scan_by`](Table::scan_by).
    pub fn get_by<J: TableKey, W>(
        &self,
        evaluation: &mut Evaluation<'_>,
        index: Table<J, W>,
        key: J::Borrowed<'_>,
    ) -> Result<Option<(K, V)>, Abort> {
        let key = index.key(key);
        let lookup = self.lookup(evaluation, &key)?;
        match evaluation.get(&key)? {
            Some(entry) => self.owner(evaluation, &lookup.row_of(&entry)?),
            None => Ok(None),
        }
    }

    /// The rows of the first `limit` entries of `range`, which is a range of one of the table's
    /// indexes, in the order of that index.
    ///
    /// # Errors
    ///
    /// The table is not registered with this index, or the index is not built yet. Or the same as
    /// for [`scan`](Table::scan).
    pub fn scan_by(
        &self,
        evaluation: &mut Evaluation<'_>,
        range: &KeyRange,
        limit: usize,
        direction: Direction,
    ) -> Result<Vec<(K, V)>, Abort> {
        let (lookup, mut rows) = (self.lookup(evaluation, range.start())?, Vec::new());
        for (_, entry) in evaluation.scan(range, limit, direction)? {
            rows.extend(self.owner(evaluation, &lookup.row_of(&entry)?)?);
        }
        Ok(rows)
    }

    fn lookup(&self, evaluation: &Evaluation<'_>, entry: &Key) -> Result<Lookup, Abort> {
        let lookup = Lookup::new(self.name, entry);
        match lookup.check(catalog::indexes_of(evaluation, self.name)) {
            Ok(()) => Ok(lookup),
            Err(_) if evaluation.is_marked && catalog::is_building(evaluation, self.name, &lookup.index) => {
                Err(Abort::Void {
                    index: Some(lookup.index),
                })
            }
            Err(error) => Err(error.into()),
        }
    }

    fn owner(&self, evaluation: &mut Evaluation<'_>, row: &Key) -> Result<Option<(K, V)>, Abort> {
        let key = self.decode_key(row)?;
        Ok(self.get(evaluation, key.borrowed())?.map(|value| (key, value)))
    }
}
