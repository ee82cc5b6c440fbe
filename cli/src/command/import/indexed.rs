//! Keeps an import from mixing its rows and index entries with those that a table has already,
//! and from leaving a table with only a part of them.
//!
//! An export lists rows and entries apart, so they agree only if nothing else is among them.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll::Plimsoll;
use plimsoll::key::{Key, Value};
use plimsoll::query::{Query, ReadMode};
use plimsoll::runtime::ReadError;
use plimsoll::table::catalog::TableState;
use plimsoll_core::table::checking::Expected;
use plimsoll_core::table::{name_in, range_of};

use crate::ask::contents::registered_tables;

/// The indexed tables of the database, as they were when the import began.
pub(super) struct IndexedTables {
    /// By the name of each such table, and of each of its indexes.
    owners: BTreeMap<String, Owner>,
    /// Whether an earlier import was interrupted, and so may have left a part of the rows.
    is_resumed: bool,
}

struct Owner {
    table: String,
    has_rows: bool,
}

impl IndexedTables {
    pub(super) async fn read(database: &Plimsoll, is_resumed: bool) -> Result<Self, ReadError> {
        // If the catalog is hidden from this client, the database refuses whatever it then writes to
        // an indexed table.
        let tables = registered_tables(database).await?;
        let mut owners = BTreeMap::<String, Owner>::new();
        let mut parents = BTreeSet::new();
        for (_, state) in &tables {
            parents.extend(Expected::of(state).parents().map(str::to_owned));
        }
        let is_indexed = |(table, state): &(String, TableState)| !state.indexes.is_empty() || parents.contains(table);
        for (table, state) in tables.into_iter().filter(is_indexed) {
            let has_rows = !database.scan(range_of(&table), 1).await?.is_empty();
            for name in state.indexes.into_iter().map(|index| index.name).chain([table.clone()]) {
                // Several tables may share an index.
                if has_rows || !owners.contains_key(&name) {
                    let table = table.clone();
                    owners.insert(name, Owner { table, has_rows });
                }
            }
        }
        Ok(Self { owners, is_resumed })
    }

    fn owner(&self, key: &Key) -> Option<&Owner> {
        self.owners.get(name_in(key.as_bytes())?)
    }

    /// Whether only its table, or a privileged import, may write this key.
    pub(super) fn has(&self, key: &Key) -> bool {
        self.owner(key).is_some()
    }

    /// Those of these rows and entries that are still to be written. Fails if one would change a
    /// table that had rows of its own.
    pub(super) async fn missing(
        &self,
        database: &Plimsoll,
        rows: Vec<(Key, Value)>,
    ) -> Result<Vec<(Key, Value)>, String> {
        let has_rows = |(key, _): &(Key, Value)| self.owner(key).is_some_and(|owner| owner.has_rows);
        let (to_compare, mut missing): (Vec<_>, Vec<_>) = rows.into_iter().partition(has_rows);
        let found = self.read_and_check(database, &to_compare).await?;
        for (row, stored) in to_compare.into_iter().zip(found) {
            if stored.is_none() {
                missing.push(row);
            }
        }
        Ok(missing)
    }

    /// The value that the database has under the key of each row. Fails if a row would change a
    /// table that had rows of its own.
    pub(super) async fn read_and_check(
        &self,
        database: &Plimsoll,
        rows: &[(Key, Value)],
    ) -> Result<Vec<Option<Value>>, String> {
        if rows.is_empty() {
            return Ok(Vec::new());
        }
        let keys = Query::keys(rows.iter().map(|(key, _)| key.clone()));
        let found = database.read(ReadMode::Strict, keys).await;
        let found = found.map_err(|error| error.to_string())?.answer.keys;
        let found = Vec::from_iter(found.into_iter().map(|stored| Some(stored?.value)));
        for ((key, value), stored) in rows.iter().zip(&found) {
            self.check(key, value, stored.as_ref())?;
        }
        Ok(found)
    }

    /// Fails if writing `value` over `stored` would change a table that had rows of its own.
    fn check(&self, key: &Key, value: &Value, stored: Option<&Value>) -> Result<(), String> {
        let Some(Owner { table, has_rows: true }) = self.owner(key) else {
            return Ok(());
        };
        if stored.map_or(self.is_resumed, |stored| stored == value) {
            return Ok(());
        }
        Err(format!(
            "table {table} has indexes and is not empty, and the input differs from it at {key}; import into a new \
             database, or empty the table first with `plimsoll delete --table {table} --all`"
        ))
    }
}

/// How many keys the input has of each table and index, by name.
#[derive(Default)]
pub(super) struct Tally(BTreeMap<String, u64>);

impl Tally {
    pub(super) fn add(&mut self, rows: &[(Key, Value)]) {
        for name in rows.iter().filter_map(|(key, _)| name_in(key.as_bytes())) {
            match self.0.get_mut(name) {
                Some(count) => *count += 1,
                None => drop(self.0.insert(name.to_owned(), 1)),
            }
        }
    }

    fn count(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// Fails if a table of the input now disagrees with its indexes. Checking reads the whole table,
    /// so it is spared where a complete input has had one entry of each index for each row.
    pub(super) async fn check_indexes(&self, database: &Plimsoll, may_be_partial: bool) -> Result<(), String> {
        if self.0.is_empty() {
            return Ok(());
        }
        for (table, state) in registered_tables(database).await.map_err(|error| error.to_string())? {
            // An index that is being built, or has failed, lacks entries anyway.
            if state.indexes.is_empty() || state.indexes.iter().any(|index| !index.is_ready) {
                continue;
            }
            let rows = self.count(&table);
            let is_even = state.indexes.iter().all(|index| self.count(&index.name) == rows);
            // Counting shows neither a wrong sum nor a missing parent.
            let expected = Expected::of(&state);
            let is_countable = expected.totals().is_empty() && expected.parents().next().is_none();
            if is_even && (rows == 0 || is_countable && !may_be_partial) {
                continue;
            }
            let check = database.check_indexes(&table).await;
            let faults = check.map_err(|error| error.to_string())?.faults;
            if faults > 0 {
                return Err(format!(
                    "table {table} now disagrees with its indexes in {faults} places, because the input lacks some of \
                     its rows or index entries; import the whole export to add them"
                ));
            }
        }
        Ok(())
    }
}
