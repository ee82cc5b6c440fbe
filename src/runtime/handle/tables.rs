//! Typed reads of tables, outside of transactions.

use std::sync::PoisonError;

use serde::de::DeserializeOwned;

use super::database::Plimsoll;
use super::error::ReadError;
use crate::key::Key;
use crate::protocol::{Query, ReadMode, Scan};
use crate::table::{Indexing, Lookup, RowError, Table, TableKey};
use crate::time::Hlc;

impl Plimsoll {
    /// Returns one row of a table at a snapshot, or `None` if there is none.
    ///
    /// # Errors
    ///
    /// Nothing was read. Trying again is safe, but does not help after [`ReadError::Row`]: the
    /// stored value is not of the table's type.
    pub async fn row<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        mode: ReadMode,
        table: Table<K, V, I>,
        key: K::Borrowed<'_>,
    ) -> Result<Option<V>, ReadError> {
        let stored = table.key(key);
        let rows = self.read(mode, Query::keys([stored.clone()])).await?;
        let found = rows.answer.keys.into_iter().next().flatten();
        if found.is_none() {
            Box::pin(self.probe(table, rows.at)).await?;
        }
        let row = found.map(|versioned| table.decode_value(&stored, &versioned.value));
        Ok(row.transpose()?.filter(|row| table.is_seen(key, row, rows.at)))
    }

    /// Compares the key type of a table with that of its first row, once. Under another type, every
    /// row would just seem to be missing.
    async fn probe<K, V, I>(&self, table: Table<K, V, I>, at: Hlc) -> Result<(), RowError> {
        let (probed, name) = (
            || self.shared.probed.lock().unwrap_or_else(PoisonError::into_inner),
            (table.name(), std::any::type_name::<K>()),
        );
        if probed().contains(&name) {
            return Ok(());
        }
        // A client's scope need not cover the whole table.
        if let Ok(first) = self
            .read(ReadMode::At(at), Query::scan(Scan::forward(table.all(), 1)))
            .await
        {
            let mut first = first.answer.ranges.iter().flatten();
            first.try_for_each(|(_, found)| table.check_key_type(&found.value))?;
        }
        probed().insert(name);
        Ok(())
    }

    /// Returns the row of a table that has this key in one of its indexes, with the row's own key.
    ///
    /// # Errors
    ///
    /// Like those of [`rows_by`](Plimsoll::rows_by).
    pub async fn row_by<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>, J: TableKey, W>(
        &self,
        mode: ReadMode,
        table: Table<K, V, I>,
        index: Table<J, W>,
        key: J::Borrowed<'_>,
    ) -> Result<Option<(K, V)>, ReadError> {
        let scan = Scan::forward(index.range(key..=key), 1);
        Ok(self.rows_by(mode, table, scan).await?.pop())
    }

    /// Returns the rows of a table whose entries a scan of one of its indexes finds, in the order
    /// of that index and from one snapshot.
    ///
    /// # Errors
    ///
    /// Like those of [`row`](Plimsoll::row). It is a [`ReadError::Row`] too if the table is not
    /// registered with this index, or the index is not built yet.
    pub async fn rows_by<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        mode: ReadMode,
        table: Table<K, V, I>,
        scan: Scan,
    ) -> Result<Vec<(K, V)>, ReadError> {
        let lookup = Lookup::new(table.name(), scan.range.start());
        let query = Query {
            keys: vec![lookup.catalog_key()],
            ranges: vec![scan],
        };
        let found = self.read(mode, query).await?;
        lookup.check_stored(found.answer.keys.iter().flatten().next().map(|found| &found.value))?;
        let entries = found.answer.ranges.iter().flatten();
        let keys = entries
            .map(|(_, entry)| lookup.row_of(&entry.value))
            .collect::<Result<Vec<Key>, _>>()?;
        let stored = self.read(ReadMode::At(found.at), Query::keys(keys.clone())).await?;
        let mut rows = Vec::new();
        for (key, stored) in keys.iter().zip(stored.answer.keys) {
            let row = stored.map(|stored| table.decode_row(key, &stored.value)).transpose()?;
            rows.extend(row.filter(|(key, value)| table.is_seen(key.borrowed(), value, found.at)));
        }
        Ok(rows)
    }

    /// Returns the rows of a table that a scan finds at a snapshot. For example,
    /// `Scan::backward(POSTS.prefix(("ann",)), 10)` finds Ann's last ten posts, the last one first.
    ///
    /// The range of the scan must be of this table: [`all`](Table::all), [`range`](Table::range),
    /// [`prefix`](Table::prefix). All rows come into memory.
    /// [`Snapshot::rows`](super::snapshot::Snapshot::rows) returns one after the other.
    ///
    /// # Errors
    ///
    /// Like those of [`row`](Plimsoll::row).
    pub async fn rows<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        mut mode: ReadMode,
        table: Table<K, V, I>,
        mut scan: Scan,
    ) -> Result<Vec<(K, V)>, ReadError> {
        let (limit, mut rows) = (scan.limit, Vec::new());
        loop {
            let found = self.read(mode, Query::scan(scan.clone())).await?;
            let entries = found.answer.ranges.into_iter().next().unwrap_or_default();
            for (key, versioned) in &entries {
                let (key, value) = table.decode_row(key, &versioned.value)?;
                if table.is_seen(key.borrowed(), &value, found.at) {
                    rows.push((key, value));
                }
            }
            match entries.last() {
                // Some of the rows have expired, and more may follow behind the last one.
                Some((last, _)) if entries.len() == scan.limit && rows.len() < limit => {
                    scan.range = scan.range.beyond(last, scan.direction);
                    scan.limit = limit - rows.len();
                    mode = ReadMode::At(found.at);
                }
                _ => return Ok(rows),
            }
        }
    }
}
