//! Rows of typed tables in a stage.

use serde::de::DeserializeOwned;

use super::Stage;
use plimsoll_core::key::{Key, Value};
use plimsoll_core::table::key_scan::KeyScan;
use plimsoll_core::table::walk::{Filling, Walk};
use plimsoll_core::table::{Cursor, Indexing, Page, RowError, Table, TableKey};
use plimsoll_core::transaction::Abort;
use plimsoll_protocol::Scan;

impl Stage {
    fn decode<K, V: DeserializeOwned, I>(
        &self,
        table: &Table<K, V, I>,
        key: &Key,
        value: &Value,
    ) -> Result<V, RowError> {
        let (value, chosen) = table.reading(key, value)?;
        if chosen.is_partial {
            self.mailbox.note_partial(key);
        }
        Ok(value)
    }

    /// The row of `table` at `key`. Returns `None` if there is none.
    ///
    /// # Errors
    ///
    /// The stored value is of another type. If the closure returns this error, the transaction is
    /// refused.
    pub async fn row<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        table: Table<K, V, I>,
        key: K::Borrowed<'_>,
    ) -> Result<Option<V>, Abort> {
        let stored = table.key(key);
        let found = self.get(stored.clone()).await;
        let row = found.map(|value| self.decode(&table, &stored, &value)).transpose()?;
        Ok(row.filter(|row| self.sees(&stored, table.end_of(key, row))))
    }

    /// The rows of `table` that a scan finds. The range of `scan` is one of this table:
    /// [`all`](Table::all), [`range`](Table::range) or [`prefix`](Table::prefix).
    ///
    /// # Errors
    ///
    /// The same as for [`row`](Stage::row).
    pub async fn rows<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        table: Table<K, V, I>,
        scan: Scan,
    ) -> Result<Vec<(K, V)>, Abort> {
        table.check_not_of_index(&scan.range)?;
        Ok(self.walk(table, Walk::new(table.name(), scan, false)).await?.rows)
    }

    /// The row of `table` that has this key in one of its indexes.
    ///
    /// # Errors
    ///
    /// The same as for [`Table::get_by`].
    pub async fn row_by<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>, J: TableKey, W>(
        &self,
        table: Table<K, V, I>,
        index: Table<J, W>,
        key: J::Borrowed<'_>,
    ) -> Result<Option<(K, V)>, Abort> {
        Ok(self
            .rows_by(table, Scan::forward(index.range(key..=key), 1))
            .await?
            .pop())
    }

    /// The rows of `table` whose entries a scan of one of its indexes finds.
    ///
    /// # Errors
    ///
    /// The same as for [`Table::scan_by`].
    pub async fn rows_by<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        table: Table<K, V, I>,
        scan: Scan,
    ) -> Result<Vec<(K, V)>, Abort> {
        Ok(self.walk(table, Walk::new(table.name(), scan, true)).await?.rows)
    }

    /// One [page](Table::page) of `table` or of one of its indexes.
    ///
    /// # Errors
    ///
    /// The same as for [`Table::page`].
    pub async fn page<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        table: Table<K, V, I>,
        scan: Scan,
        after: Option<&Cursor>,
    ) -> Result<Page<K, V>, Abort> {
        self.walk(table, Walk::paged(table.name(), scan, after)?).await
    }

    /// [Counts](Table::count) the rows that a scan of a table or of one of its indexes finds, up to
    /// the scan's limit. Through an index no row is loaded.
    ///
    /// # Errors
    ///
    /// Like those of [`rows_by`](Self::rows_by).
    pub async fn count<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        table: Table<K, V, I>,
        scan: Scan,
    ) -> Result<usize, Abort> {
        Ok(self.scan_keys(KeyScan::new(table, scan, false)).await?.count())
    }

    /// Returns the keys of the rows that [`rows_by`](Self::rows_by) finds, without loading those
    /// rows.
    ///
    /// # Errors
    ///
    /// Like those of [`rows_by`](Self::rows_by).
    pub async fn keys_by<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        table: Table<K, V, I>,
        scan: Scan,
    ) -> Result<Vec<K>, Abort> {
        Ok(self.scan_keys(KeyScan::new(table, scan, true)).await?.into_keys())
    }

    async fn scan_keys<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        mut scan: KeyScan<K, V, I>,
    ) -> Result<KeyScan<K, V, I>, Abort> {
        while let Some(query) = scan.query() {
            let answer = self.mailbox.read(self.run, query).await;
            scan.take(&answer.keys, &answer.ranges, |key, end| self.sees(key, end))?;
        }
        Ok(scan)
    }

    async fn walk<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        table: Table<K, V, I>,
        mut walk: Walk<'_>,
    ) -> Result<Page<K, V>, Abort> {
        let mut filling = Filling::default();
        while let Some(query) = walk.query() {
            let answer = self.mailbox.read(self.run, query).await;
            let found = walk
                .take(answer.keys, answer.ranges)
                .map_err(|stuck| stuck.of(table.name()))?;
            walk.fill(&mut filling, &found, |stored, value| {
                let (key, value) = (table.decode_key(stored)?, self.decode(&table, stored, value)?);
                Ok(self
                    .sees(stored, table.end_of(key.borrowed(), &value))
                    .then_some((key, value)))
            })?;
        }
        Ok(filling.page)
    }
}
