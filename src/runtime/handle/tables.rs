//! Typed reads of tables, outside of transactions.

use std::sync::PoisonError;

use plimsoll_core::table::key_scan::KeyScan;
use plimsoll_core::table::walk::{Filling, Found, Walk};
use plimsoll_core::thunk::query::first_expiry;
use plimsoll_engine::client::quorum_read::Dated;
use serde::de::DeserializeOwned;

use super::Compiled;
use super::database::Plimsoll;
use super::error::ReadError;
use crate::runtime::mail::calls::Testifying;
use plimsoll_core::groups::Layout;
use plimsoll_core::table::{Cursor, Indexing, Page, RowError, Table, TableKey};
use plimsoll_core::time::Hlc;
use plimsoll_protocol::{Query, ReadMode, Refusal, Scan};

/// The rows of a walk, and their snapshot.
struct Walked<'a> {
    rest: Walk<'a>,
    found: Vec<Found>,
    at: Hlc,
}

impl Plimsoll {
    /// Returns one row of a table at a snapshot, or `None` if there is none.
    ///
    /// # Errors
    ///
    /// Nothing was read. Trying again is safe, but does not help after [`ReadError::Row`]: the
    /// stored value is not of the table's type.
    pub async fn row<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        mut mode: ReadMode,
        table: Table<K, V, I>,
        key: K::Borrowed<'_>,
    ) -> Result<Option<V>, ReadError> {
        let query = Query::keys([table.key(key)]);
        loop {
            let (rows, horizon) = self.read_quickly(mode, &query).await?;
            if self.may_be_migrating(rows.at) && self.await_migrations(mode, table.name(), rows.at).await? {
                continue;
            }
            let Some(found) = rows.answer.keys.into_iter().next().flatten() else {
                Box::pin(self.probe(table, rows.at)).await?;
                return Ok(None);
            };
            let row = table.decode_value(&query.keys[0], &found.value)?;
            match table.end_of(key, &row) {
                Some(end) if end <= rows.at => return Ok(None),
                // Only the rule knows when a row of an earlier release expires.
                Some(end) if end <= horizon => mode = self.promised().await?,
                _ => return Ok(Some(row)),
            }
        }
    }

    /// The mode of a strict read that takes a promise, and so has the present time.
    pub(super) async fn promised(&self) -> Result<ReadMode, ReadError> {
        Ok(ReadMode::At(self.read(ReadMode::Strict, Query::default()).await?.at))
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
        Ok(self.walk(mode, table, Walk::new(table.name(), scan, true)).await?.rows)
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
        mode: ReadMode,
        table: Table<K, V, I>,
        scan: Scan,
    ) -> Result<Vec<(K, V)>, ReadError> {
        table.check_not_of_index(&scan.range)?;
        Ok(self.walk(mode, table, Walk::new(table.name(), scan, false)).await?.rows)
    }

    /// Returns the page of `scan` that follows the cursor `after`, or its first one. The range is
    /// one of the table or of one of its indexes, and the limit is the size of a page.
    ///
    /// # Errors
    ///
    /// Like those of [`rows_by`](Plimsoll::rows_by), or the cursor is not one of this scan.
    pub async fn page<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        mode: ReadMode,
        table: Table<K, V, I>,
        scan: Scan,
        after: Option<&Cursor>,
    ) -> Result<Page<K, V>, ReadError> {
        self.walk(mode, table, Walk::paged(table.name(), scan, after)?).await
    }

    /// [Counts](Table::count) the rows that a scan of a table or of one of its indexes finds, up to
    /// the scan's limit. Through an index no row is loaded.
    ///
    /// # Errors
    ///
    /// Like those of [`rows_by`](Self::rows_by).
    pub async fn count<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        mode: ReadMode,
        table: Table<K, V, I>,
        scan: Scan,
    ) -> Result<usize, ReadError> {
        Ok(self.scan_keys(mode, table, scan, false).await?.count())
    }

    /// Returns the keys of the rows that [`rows_by`](Self::rows_by) finds, without loading those
    /// rows.
    ///
    /// # Errors
    ///
    /// Like those of [`rows_by`](Self::rows_by).
    pub async fn keys_by<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        mode: ReadMode,
        table: Table<K, V, I>,
        scan: Scan,
    ) -> Result<Vec<K>, ReadError> {
        Ok(self.scan_keys(mode, table, scan, true).await?.into_keys())
    }

    async fn scan_keys<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        mut mode: ReadMode,
        table: Table<K, V, I>,
        scan: Scan,
        keeps_keys: bool,
    ) -> Result<KeyScan<K, V, I>, ReadError> {
        'scan: loop {
            let mut keys = KeyScan::new(table, scan.clone(), keeps_keys);
            let (mut horizon, mut first_end) = (Hlc::ZERO, Hlc::MAX);
            while let Some(query) = keys.query() {
                let (rows, reached) = self.read_quickly(mode, &query).await?;
                if self.may_be_migrating(rows.at) && self.await_migrations(mode, table.name(), rows.at).await? {
                    continue 'scan;
                }
                (mode, horizon) = (ReadMode::At(rows.at), horizon.max(reached));
                keys.take(&rows.answer.keys, &rows.answer.ranges, |_, end| {
                    let end = end.unwrap_or(Hlc::MAX);
                    if rows.at < end {
                        first_end = first_end.min(end);
                    }
                    rows.at < end
                })?;
            }
            // A strict read may get a slightly old snapshot, and only its first step was checked
            // for rows that have expired since.
            if horizon < first_end {
                return Ok(keys);
            }
            mode = self.promised().await?;
        }
    }

    async fn walk<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        mut mode: ReadMode,
        table: Table<K, V, I>,
        start: Walk<'_>,
    ) -> Result<Page<K, V>, ReadError> {
        let (mut walk, mut filling) = (start.clone(), Filling::default());
        while !walk.is_done() {
            let (Walked { rest, found, at }, horizon) = self.walk_on(mode, table.name(), &walk).await?;
            if self.may_be_migrating(at) && self.await_migrations(mode, table.name(), at).await? {
                continue;
            }
            let mut first_end = Hlc::MAX;
            (walk, mode) = (rest, ReadMode::At(at));
            walk.fill(&mut filling, &found, |key, value| {
                let (key, value) = table.decode_row(key, value)?;
                let end = table.end_of(key.borrowed(), &value).unwrap_or(Hlc::MAX);
                first_end = first_end.min(end);
                Ok((at < end).then_some((key, value)))
            })?;
            // Only the rule knows when a row of an earlier release expires.
            if first_end <= horizon && horizon > Hlc::ZERO {
                (walk, filling, mode) = (start.clone(), Filling::default(), self.promised().await?);
            }
        }
        Ok(filling.page)
    }

    /// Takes a walk to its end.
    #[inline(never)]
    fn walk_on<'a, 'w>(
        &'a self,
        mode: ReadMode,
        table: &'static str,
        walk: &'a Walk<'w>,
    ) -> Compiled<'a, Result<(Walked<'w>, Hlc), ReadError>> {
        Box::pin(self.shared.quickly(mode, move |mut mode, testifying| async move {
            let mut testifying = testifying.map(|testifying| Testifying {
                omits_entries: true,
                ..testifying
            });
            let (mut rest, mut found, mut at) = (walk.clone(), Vec::new(), Hlc::ZERO);
            // With groups elsewhere, every group of the table would be asked, and none could
            // follow.
            rest.follows = self.layout().is_none_or(Layout::is_uniform);
            while let Some(query) = rest.query() {
                match self.read_whole(mode, &query, testifying.as_ref()).await {
                    // The scope may have only some rows of the table.
                    Err(ReadError::Refused(Refusal::OutOfScope { .. })) if rest.follows => rest.follows = false,
                    rows => {
                        let rows = rows?;
                        let more = rest
                            .take(rows.answer.keys, rows.answer.ranges)
                            .map_err(|stuck| stuck.of(table))?;
                        if found.is_empty() {
                            found = more
                        } else {
                            found.extend(more)
                        }
                        (at, mode, testifying) = (rows.at, ReadMode::At(rows.at), None);
                    }
                }
            }
            Ok(Dated {
                at,
                until: first_expiry(found.iter().map(|row| &row.stored)),
                found: Walked { rest, found, at },
            })
        }))
    }
}
