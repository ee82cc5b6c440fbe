//! Reads and erases the history of rows.

use serde::de::DeserializeOwned;

use super::Compiled;
use super::database::Plimsoll;
use super::error::{ReadError, SubmitError};
use super::snapshot::Snapshot;
use plimsoll_core::key::history::{entries_of, past_of};
use plimsoll_core::key::{Key, Value};
use plimsoll_core::table::history::RowChange;
use plimsoll_core::table::history::reading::{Changes, Found, Past, Wanted};
use plimsoll_core::table::{Table, TableKey, range_of};
use plimsoll_core::thunk::DeleteRanges;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_protocol::{Query, ReadMode};

impl Plimsoll {
    /// Returns the last `limit` changes of a row, the newest first. To go on from there, pass the
    /// timestamp of the last one as `before`.
    ///
    /// # Errors
    ///
    /// Like those of [`row`](Self::row). It is a [`ReadError::Row`] too if the table keeps no
    /// history.
    pub async fn history<K: TableKey, V: DeserializeOwned, I>(
        &self,
        mode: ReadMode,
        table: Table<K, V, I>,
        key: K::Borrowed<'_>,
        before: Option<Timestamp>,
        limit: usize,
    ) -> Result<Vec<RowChange<V>>, ReadError> {
        let row = table.key(key);
        let bytes = usize::MAX;
        let stored = self.stored_history(mode, &row, Wanted { before, limit, bytes }).await?;
        let typed = |change: RowChange<Value>| change.decoded(|value| table.decode_value(&row, value));
        Ok(stored.changes.into_iter().map(typed).collect::<Result<_, _>>()?)
    }

    /// Returns a row as it was at an earlier time, or `None` if there was none.
    ///
    /// # Errors
    ///
    /// Like those of [`history`](Self::history), or the history is not complete from that time on.
    pub async fn row_at<K: TableKey, V: DeserializeOwned, I>(
        &self,
        mode: ReadMode,
        table: Table<K, V, I>,
        key: K::Borrowed<'_>,
        at: Hlc,
    ) -> Result<Option<V>, ReadError> {
        let row = table.key(key);
        let stored = self.stored_row_at(mode, &row, at).await?;
        Ok(stored.map(|value| table.decode_value(&row, &value)).transpose()?)
    }

    /// Erases the history of one row, or without a key that of the whole table, and leaves one
    /// entry that says so. It works on a full disk, and a client must be an administrator.
    ///
    /// # Errors
    ///
    /// See [`SubmitError`].
    pub async fn forget_history<K: TableKey, V, I>(
        &self,
        table: Table<K, V, I>,
        key: Option<K::Borrowed<'_>>,
    ) -> Result<(), SubmitError> {
        let row = key.map(|key| table.key(key));
        self.forget_stored_history(table.name(), row.as_ref()).await
    }
}

/// The same for tools, which lack the types.
#[doc(hidden)]
impl Plimsoll {
    #[inline(never)]
    pub fn stored_history<'a>(
        &'a self,
        mode: ReadMode,
        row: &'a Key,
        wanted: Wanted,
    ) -> Compiled<'a, Result<Changes, ReadError>> {
        Box::pin(async move {
            let snapshot = &self.snapshot(mode).await?;
            let past = Past::of(row.clone(), snapshot.at(), |query| read(snapshot, query)).await?;
            past.changes(wanted).await
        })
    }

    #[inline(never)]
    pub fn stored_row_at<'a>(
        &'a self,
        mode: ReadMode,
        row: &'a Key,
        at: Hlc,
    ) -> Compiled<'a, Result<Option<Value>, ReadError>> {
        Box::pin(async move {
            let snapshot = &self.snapshot(mode).await?;
            let past = Past::of(row.clone(), snapshot.at(), |query| read(snapshot, query)).await?;
            past.row_at(at).await
        })
    }

    pub async fn forget_stored_history(&self, table: &str, row: Option<&Key>) -> Result<(), SubmitError> {
        let ranges = vec![row.map_or_else(|| entries_of(&range_of(table)), past_of)];
        self.submit(&DeleteRanges { ranges }).await.map(drop)
    }
}

async fn read(snapshot: &Snapshot, query: Query) -> Result<Found, ReadError> {
    let answer = snapshot.read(query).await?;
    let entries = answer.ranges.into_iter().flatten();
    Ok(Found {
        keys: Vec::from_iter(answer.keys.into_iter().map(|found| Some(found?.value))),
        entries: Vec::from_iter(entries.map(|(key, found)| (key, found.value))),
    })
}
