//! Finds rows through their index entries.

use serde::de::DeserializeOwned;

use super::catalog::{self, INDEXES, Maintained};
use super::cursor::{Cursor, Page};
use super::walk::{Filling, UNLINKED, Walk};
use super::writing::owner_of;
use super::{Indexing, RowError, Table, TableKey, name_in};
use crate::codec;
use crate::key::{Key, KeyRange, Value};
use crate::query::Scan;
use crate::record::Rules;
use crate::thunk::lookahead::Lookahead;
use crate::thunk::{Direction, Evaluation};
use crate::time::{Hlc, Timestamp};
use crate::transaction::{Abort, Versioned};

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
    pub(crate) fn catalog_key(&self) -> Key {
        INDEXES.key(self.table)
    }

    /// Fails unless the value at that key says so.
    pub(crate) fn check_stored(&self, stored: Option<&Value>) -> Result<(), RowError> {
        self.check(stored.and_then(catalog::decode_indexes).as_deref())
    }

    fn check(&self, indexes: Option<&Maintained>) -> Result<(), RowError> {
        catalog::ready_version(indexes.map(|all| &all[..]), &self.index)
            .map(drop)
            .map_err(|why| self.error(why))
    }

    /// Makes the call wait while the index is being built.
    pub(super) fn when_ready(self, evaluation: &mut Evaluation<'_>) -> Result<Self, Abort> {
        evaluation.check_readable(self.table)?;
        let Err(error) = self.check(catalog::indexes_of(evaluation, self.table).as_deref()) else {
            return Ok(self);
        };
        let is_awaited = catalog::is_awaited(evaluation, self.table, &self.index);
        // A call may precede the first switch, or the declaration that follows a restore.
        let is_registered = evaluation
            .manifest
            .is_some_and(|all| all.indexes.contains_key(&*self.index));
        if is_registered || is_awaited && codec::follows(Rules::Level7) {
            // A thunk may take any error of a lookup to mean that there is no row.
            return Err(evaluation.fail(Abort::awaiting(&self.index)));
        }
        if is_awaited && evaluation.is_marked {
            return Err(Abort::awaiting(&self.index));
        }
        Err(error.into())
    }

    /// The key of the row to which a stored entry belongs.
    pub fn row_of(&self, entry: &Value) -> Result<Key, RowError> {
        owner_of(entry).ok_or_else(|| self.error(UNLINKED))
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
        let (entries, mut lookahead) = (evaluation.scan(range, limit, direction)?, Lookahead::default());
        for (number, (_, entry)) in entries.iter().enumerate() {
            if let Some(next) = lookahead.due(&entries, number) {
                evaluation.announce(&Vec::from_iter(next.iter().flat_map(|(_, entry)| lookup.row_of(entry))));
            }
            rows.extend(self.owner(evaluation, &lookup.row_of(entry)?)?);
        }
        Ok(rows)
    }

    /// The page of `scan` that follows the cursor `after`, or its first one. The range is one of
    /// this table or of one of its indexes, and the limit is the size of a page.
    ///
    /// # Errors
    ///
    /// The cursor is not one of this scan. Or the same as for [`scan_by`](Table::scan_by).
    pub fn page(
        &self,
        evaluation: &mut Evaluation<'_>,
        scan: Scan,
        after: Option<&Cursor>,
    ) -> Result<Page<K, V>, Abort> {
        evaluation.check_readable(self.name)?;
        let (mut walk, mut filling) = (Walk::paged(self.name, scan, after)?, Filling::default());
        let undated = |value| Versioned {
            timestamp: Timestamp::last_at(Hlc::ZERO),
            value,
        };
        while let Some(query) = walk.query() {
            let (mut keys, mut ranges) = (Vec::new(), Vec::new());
            let mut lookahead = Lookahead::default();
            for (number, key) in query.keys.iter().enumerate() {
                lookahead
                    .due(&query.keys, number)
                    .inspect(|next| evaluation.announce(next));
                let value = match query.ranges.first() {
                    Some(entries) => self
                        .lookup(evaluation, entries.range.start())
                        .map(|_| evaluation.catalog(key))?,
                    None => evaluation.get(key)?,
                };
                keys.push(value.map(undated));
            }
            for scan in &query.ranges {
                let found = evaluation.scan(&scan.range, scan.limit, scan.direction)?;
                ranges.push(found.into_iter().map(|(key, value)| (key, undated(value))).collect());
            }
            let found = walk.take(keys, ranges).map_err(|stuck| stuck.of(self.name))?;
            walk.fill(&mut filling, &found, |key, value| {
                Ok(Some(self.decode_row(key, value)?)
                    .filter(|(key, value)| evaluation.sees(self.end_of(key.borrowed(), value))))
            })?;
        }
        Ok(filling.page)
    }

    pub(super) fn lookup(&self, evaluation: &mut Evaluation<'_>, entry: &Key) -> Result<Lookup, Abort> {
        Lookup::new(self.name, entry).when_ready(evaluation)
    }

    fn owner(&self, evaluation: &mut Evaluation<'_>, row: &Key) -> Result<Option<(K, V)>, Abort> {
        let key = self.decode_key(row)?;
        Ok(self.get(evaluation, key.borrowed())?.map(|value| (key, value)))
    }
}
