//! Keeps an import from mixing its rows and index entries with those that a table has already.
//!
//! An export lists rows and entries apart, so they agree only if nothing else is among them.

use std::collections::BTreeMap;

use plimsoll::key::{Key, Value};
use plimsoll::query::{Query, ReadMode, Scan};
use plimsoll::runtime::ReadError;
use plimsoll::table::catalog::TABLES;
use plimsoll::{Plimsoll, Refusal};
use plimsoll_core::table::{name_in, range_of};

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
        let all = Scan::forward(TABLES.all(), usize::MAX);
        let tables = match database.rows(ReadMode::Strict, TABLES, all).await {
            // The database refuses whatever this client then writes to an indexed table.
            Err(ReadError::Refused(Refusal::OutOfScope { .. })) => Vec::new(),
            tables => tables?,
        };
        let mut owners = BTreeMap::<String, Owner>::new();
        for (table, state) in tables.into_iter().filter(|(_, state)| !state.indexes.is_empty()) {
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
        if to_compare.is_empty() {
            return Ok(missing);
        }
        let keys = Query::keys(to_compare.iter().map(|(key, _)| key.clone()));
        let found = database.read(ReadMode::Strict, keys).await;
        let found = found.map_err(|error| error.to_string())?.answer.keys;
        for ((key, value), stored) in to_compare.into_iter().zip(found) {
            match stored {
                Some(stored) if stored.value == value => {}
                None if self.is_resumed => missing.push((key, value)),
                _ => {
                    let table = &self.owner(&key).expect("it has rows").table;
                    return Err(format!(
                        "table {table} has indexes and is not empty, and the input differs from it at {key}; import \
                         into a new database, or empty the table first with `plimsoll delete --table {table} --all`"
                    ));
                }
            }
        }
        Ok(missing)
    }
}
