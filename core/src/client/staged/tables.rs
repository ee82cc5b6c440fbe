//! Rows of typed tables in a stage.

use serde::de::DeserializeOwned;

use super::Stage;
use crate::key::{Key, Value};
use crate::protocol::Scan;
use crate::table::{Indexing, Table, TableKey};
use crate::transaction::Abort;

impl Stage {
    fn decode<K, V: DeserializeOwned, I>(&self, table: &Table<K, V, I>, key: &Key, value: &Value) -> Result<V, Abort> {
        let reading = table.reading(key, value)?;
        if reading.is_partial {
            self.mailbox.note_partial(key);
        }
        Ok(reading.value)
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
        mut scan: Scan,
    ) -> Result<Vec<(K, V)>, Abort> {
        let (limit, mut rows) = (scan.limit, Vec::new());
        loop {
            let found = self.scan(scan.range.clone(), scan.limit, scan.direction).await;
            for (stored, value) in &found {
                let (key, value) = (table.decode_key(stored)?, self.decode(&table, stored, value)?);
                if self.sees(stored, table.end_of(key.borrowed(), &value)) {
                    rows.push((key, value));
                }
            }
            match found.last() {
                // Some of the rows have ended, and there may be more after them.
                Some((last, _)) if found.len() == scan.limit && rows.len() < limit => {
                    scan.range = scan.range.beyond(last, scan.direction);
                    scan.limit = limit - rows.len();
                }
                _ => return Ok(rows),
            }
        }
    }
}
