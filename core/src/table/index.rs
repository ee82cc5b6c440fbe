//! Entries that a table keeps in other tables together with its rows: secondary indexes, unique
//! indexes, and ends of rows.
//!
//! An index is a table like any other, and is read like one. The table of the rows maintains it.
//! Each write of a row deletes the entries of the old row and writes those of the new row, in the
//! same transaction. So a snapshot never shows a row without its entries, or an entry without its
//! row. The entries of a row that [has ended](IndexEntries::ends) stay until the row is removed.
//! Tests: `tests/table/index.rs`, and under faults `sim/tests/found.rs`.
//!
#![cfg_attr(not(doctest), doc = include_str!("examples/index.md"))]

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Table, TableKey};
use crate::codec;
use crate::key::{Key, Value};
use crate::thunk::{Direction, Evaluation};
use crate::time::Hlc;
use crate::transaction::Abort;

/// The entry of an end holds the end rounded up to a multiple of this. So a thunk that computes the
/// end from its own time needs the same key for a while, and that key can be found.
const ENDS_EVERY: Duration = Duration::from_secs(8);

/// A table whose rows have entries in other tables. [`Table::indexed`] makes it.
pub type IndexedTable<K, V> = Table<K, V, Indexes<K, V>>;

/// Adds the entries of a row, from its key and its value.
type EntriesOf<K, V> = fn(<K as TableKey>::Borrowed<'_>, &V, &mut IndexEntries);

/// The rule of an [`IndexedTable`].
pub struct Indexes<K: TableKey, V>(EntriesOf<K, V>);

/// What a table does with its rows: nothing more, or it keeps entries in other tables.
pub trait Indexing<K: TableKey, V>: Copy + sealed::Sealed {
    /// Whether a row can have entries.
    const HAS_ENTRIES: bool;

    /// The entries of a row.
    fn entries(self, key: K::Borrowed<'_>, value: &V) -> IndexEntries;
}

mod sealed {
    /// Only the two types below implement the trait.
    pub trait Sealed {}

    impl Sealed for () {}
    impl<K: super::TableKey, V> Sealed for super::Indexes<K, V> {}
}

/// The entries of one row.
#[derive(Debug, Default)]
pub struct IndexEntries {
    all: BTreeMap<Key, Entry>,
    ends: Option<Hlc>,
    /// Why one of the entries cannot be written.
    fault: Option<Abort>,
}

#[derive(Debug, PartialEq)]
struct Entry {
    value: Value,
    /// The table of the entry, if no other row may have the same key there.
    unique_in: Option<&'static str>,
}

/// Another row already has an entry that only one row may have. A transaction that writes such a
/// row is refused with this reason, see
/// `SubmitError::reason`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("another row has the key {key}, which only one may have")]
pub struct Taken {
    /// The name of the table that holds the entry.
    pub table: String,
    /// The key of the entry.
    pub key: Key,
}

impl<K: TableKey, V> Table<K, V> {
    /// The same table, which also keeps entries in other tables for its rows: see [the
    /// module](self).
    ///
    /// `entries` adds the entries of one row. They must follow from the row alone, and the function
    /// must not change while the table has rows. If it does change, [write the
    /// entries](Table::reindex) of all rows again.
    pub const fn indexed(self, entries: EntriesOf<K, V>) -> IndexedTable<K, V> {
        Table {
            name: self.name,
            indexes: Indexes(entries),
            older: self.older,
            types: PhantomData,
        }
    }
}

impl<K: TableKey, V> IndexedTable<K, V> {
    /// The key of a row and the keys of its entries. A thunk that declares its keys needs them to
    /// write a row where there was none. To change or delete a row, a thunk also needs the entries
    /// of the old row: let the keys of such a thunk be [found](crate::thunk::Thunk::FINDS_KEYS).
    pub fn keys(&self, key: K::Borrowed<'_>, value: &V) -> Vec<Key> {
        let entries = self.indexes.entries(key, value).all.into_keys();
        [self.key(key)].into_iter().chain(entries).collect()
    }

    /// Writes all entries of the row at `key`, even if they exist. Use it for rows that are older
    /// than an index. Returns whether there is such a row.
    ///
    /// # Errors
    ///
    /// The same as for [`put`](Table::put).
    pub fn reindex(&self, evaluation: &mut Evaluation<'_>, key: K::Borrowed<'_>) -> Result<bool, Abort>
    where
        V: DeserializeOwned,
    {
        let Some(value) = self.stored(evaluation, key)? else {
            return Ok(false);
        };
        let entries = self.indexes.entries(key, &value);
        entries.take_place_of(&IndexEntries::default(), evaluation)?;
        Ok(true)
    }

    /// Removes at most `limit` rows that [have ended](IndexEntries::ends) some seconds ago. `ends`
    /// is the table that holds their ends. Returns how many rows were removed: if it is `limit`,
    /// there may be more.
    ///
    /// Reads do not show a row that has ended, but it takes up space until it is removed. Call this
    /// from time to time, in a thunk [without declared keys](crate::thunk::Thunk::FINDS_KEYS).
    ///
    /// # Errors
    ///
    /// The same as for [`delete`](Table::delete).
    pub fn sweep(
        &self,
        evaluation: &mut Evaluation<'_>,
        ends: Table<(Hlc, K), ()>,
        limit: usize,
    ) -> Result<usize, Abort>
    where
        V: DeserializeOwned,
    {
        let now = evaluation.now().hlc;
        let first = ends.scan(evaluation, &ends.all(), limit, Direction::Forward)?;
        let ended = first.iter().take_while(|((end, _), ())| *end <= now);
        let mut removed = 0;
        for ((_, key), ()) in ended {
            self.delete(evaluation, key.borrowed())?;
            removed += 1;
        }
        Ok(removed)
    }
}

impl<K: TableKey, V> Indexing<K, V> for () {
    const HAS_ENTRIES: bool = false;

    fn entries(self, _: K::Borrowed<'_>, _: &V) -> IndexEntries {
        IndexEntries::default()
    }
}

impl<K: TableKey, V> Indexing<K, V> for Indexes<K, V> {
    const HAS_ENTRIES: bool = true;

    fn entries(self, key: K::Borrowed<'_>, value: &V) -> IndexEntries {
        let mut entries = IndexEntries::default();
        self.0(key, value, &mut entries);
        entries
    }
}

impl<K: TableKey, V> Clone for Indexes<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K: TableKey, V> Copy for Indexes<K, V> {}

impl<K: TableKey, V> fmt::Debug for Indexes<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Indexes")
    }
}

impl IndexEntries {
    /// Adds an entry: the row has this key in `index`.
    pub fn add<K: TableKey>(&mut self, index: Table<K, ()>, key: K::Borrowed<'_>) {
        self.insert(index, key, &(), false);
    }

    /// Adds an entry that no other row may have: the row has this key in `index`. The entry holds
    /// `value`, which tells the rows apart: use the key of the row.
    pub fn unique<K: TableKey, V: Serialize + DeserializeOwned>(
        &mut self,
        index: Table<K, V>,
        key: K::Borrowed<'_>,
        value: &V,
    ) {
        self.insert(index, key, value, true);
    }

    /// Ends the row: from the timestamp `at` on, reads do not show it. `ends` is the table of the
    /// ends, for [`sweep`](Table::sweep), and `key` is the key of the row.
    ///
    /// The table of the ends holds a time that is up to eight seconds later. The other entries of
    /// the row stay until it is removed.
    pub fn ends<K: TableKey>(&mut self, ends: Table<(Hlc, K), ()>, at: Hlc, key: K::Borrowed<'_>) {
        self.ends = Some(self.ends.map_or(at, |end| end.min(at)));
        let after_ms = (at.unix_millis() + 1).next_multiple_of(ENDS_EVERY.as_millis() as u64);
        self.insert(ends, (Hlc::from_unix_millis(after_ms), key), &(), false);
    }

    fn insert<K: TableKey, V: Serialize + DeserializeOwned>(
        &mut self,
        index: Table<K, V>,
        key: K::Borrowed<'_>,
        value: &V,
        is_unique: bool,
    ) {
        let key = index.key(key);
        let unique_in = is_unique.then_some(index.name());
        match codec::encode_value(value) {
            Ok(value) => {
                self.all.insert(key, Entry { value, unique_in });
            }
            Err(error) => {
                let fault = Abort::Malformed(format!("the entry for {key}: {error}"));
                self.fault.get_or_insert(fault);
            }
        }
    }

    /// Whether reads show the row at `now`.
    pub(super) fn is_seen(&self, now: Hlc) -> bool {
        self.ends.is_none_or(|end| now < end)
    }

    /// Replaces the entries that the row had before by these. If another row has an entry that only
    /// one may have, it returns an error and writes nothing.
    pub(super) fn take_place_of(self, before: &Self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        if let Some(fault) = self.fault {
            return Err(fault);
        }
        for (key, entry) in &self.all {
            if let Some(table) = entry.unique_in
                && !before.all.contains_key(key)
                && evaluation.get(key)?.is_some_and(|found| found != entry.value)
            {
                let (table, key) = (table.to_owned(), key.clone());
                return Err(Abort::because(&Taken { table, key }));
            }
        }
        for key in before.all.keys().filter(|key| !self.all.contains_key(key)) {
            evaluation.delete(key)?;
        }
        for (key, entry) in self.all {
            if before.all.get(&key) != Some(&entry) {
                evaluation.put(&key, entry.value)?;
            }
        }
        Ok(())
    }
}
