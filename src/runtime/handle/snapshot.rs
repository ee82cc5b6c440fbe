//! Many reads of one snapshot, and reads that are too large for memory.

use std::marker::PhantomData;
use std::sync::Arc;
use std::vec;

use futures_util::stream::{Stream, try_unfold};
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

use super::database::Plimsoll;
use super::error::ReadError;
use super::read::Pages;
use super::shared::check_runtime;
use plimsoll_core::key::{Key, Value};
use plimsoll_core::table::{Cursor, Indexing, Page, RowError, Table, TableKey};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::Versioned;
use plimsoll_engine::client::failover::PAUSE;
use plimsoll_engine::engine::LocalReader;
use plimsoll_engine::executor::{Answer, Lease, SnapshotError};
use plimsoll_protocol::{Query, ReadMode, Scan};

/// A database as it was at one moment. All reads of it are consistent with each other.
///
/// Replicas keep it for at least [`VERSION_RETENTION`](crate::limits::VERSION_RETENTION). Later
/// reads fail with [`SnapshotError::Collected`], unless it is [leased](Snapshot::leased).
#[derive(Clone, Debug)]
pub struct Snapshot {
    database: Plimsoll,
    at: Hlc,
    leases: Option<Arc<[Lease]>>,
}

/// The entries of a range, one after the other. At most one page of them is in memory.
pub struct Entries {
    snapshot: Snapshot,
    pages: Pages,
    ready: vec::IntoIter<(Key, Versioned)>,
}

/// The rows of a table, one after the other. At most one page of them is in memory.
pub struct TableRows<K, V, I = ()> {
    table: Table<K, V, I>,
    /// What is wrong with the range, until `next` has reported it.
    mistake: Option<RowError>,
    /// Whether the snapshot has yet to be checked for a half-done migration of the table.
    may_be_migrating: bool,
    entries: Entries,
    row: PhantomData<fn() -> (K, V)>,
}

impl Plimsoll {
    /// Returns the snapshot that a read in this mode would see, for any number of reads.
    ///
    /// # Errors
    ///
    /// No replica could say which snapshot that is. Trying again is safe.
    pub async fn snapshot(&self, mode: ReadMode) -> Result<Snapshot, ReadError> {
        let at = self.read(mode, Query::default()).await?.at;
        Ok(Snapshot {
            database: self.clone(),
            at,
            leases: None,
        })
    }
}

impl Snapshot {
    /// The snapshot holds everything at or below this timestamp, and nothing above.
    /// [`ReadMode::At`] reads it as well.
    pub fn at(&self) -> Hlc {
        self.at
    }

    /// Returns the same snapshot with a lease. The replicas of this process keep it as long as the
    /// result, a clone of it, or an unfinished scan of it exists. Use this for reads that take
    /// minutes.
    ///
    /// A replica forgets the snapshot nevertheless if it falls so far behind that it takes over the
    /// state of a peer. No lease outlives the process.
    ///
    /// *Cost*: the replicas keep every version that is written meanwhile, in memory and on disk.
    /// So drop the snapshot when it is read.
    ///
    /// ```
    /// # use plimsoll::prelude::*;
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let database = Plimsoll::builder().in_memory().open().await?;
    /// const ORDERS: Table<u64, i64> = Table::new("orders");
    ///
    /// let snapshot = database.snapshot(ReadMode::Strict).await?.leased().await?;
    /// let mut orders = snapshot.rows(ORDERS, Scan::forward(ORDERS.all(), usize::MAX));
    /// while let Some((number, amount)) = orders.next().await? {
    ///     println!("{number},{amount}");
    /// }
    /// # database.shutdown().await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Nothing is leased.
    ///
    /// - [`ReadError::NoReplicaHere`]: the handle is one on a database elsewhere, or its groups lie
    ///   on different nodes.
    /// - [`ReadError::Snapshot`]: no replica of this process serves and still has the snapshot.
    /// - [`ReadError::Deadline`]: a replica was busy for so long. Trying again is safe.
    pub async fn leased(&self) -> Result<Self, ReadError> {
        check_runtime()?;
        let (shared, mut leases, mut failure) = (self.database.shared(), Vec::new(), ReadError::NoReplicaHere);
        for reader in shared.own.iter().filter_map(|replica| replica.calls.reader().get()) {
            let leased = timeout(shared.deadline, lease(reader, self.at)).await;
            match leased.map_err(|_| ReadError::Deadline(shared.deadline))? {
                Ok(of_replica) => leases.extend(of_replica),
                Err(error) => failure = error.into(),
            }
        }
        if leases.is_empty() {
            return Err(failure);
        }
        Ok(Self {
            leases: Some(leases.into()),
            ..self.clone()
        })
    }

    /// Returns the value of a key, or `None` if there is none.
    ///
    /// # Errors
    ///
    /// Like those of [`Plimsoll::read`].
    pub async fn get(&self, key: impl Into<Key>) -> Result<Option<Value>, ReadError> {
        let found = self.read(Query::keys([key.into()])).await?;
        let found = found.keys.into_iter().next().flatten();
        Ok(found.map(|versioned| versioned.value))
    }

    /// Reads keys and ranges, however much they hold.
    ///
    /// # Errors
    ///
    /// Like those of [`Plimsoll::read`].
    pub async fn read(&self, query: Query) -> Result<Answer, ReadError> {
        let rows = self.database.read(ReadMode::At(self.at), query).await?;
        Ok(rows.answer)
    }

    /// Returns one row of a table, or `None` if there is none.
    ///
    /// # Errors
    ///
    /// Like those of [`Plimsoll::row`].
    pub async fn row<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        table: Table<K, V, I>,
        key: K::Borrowed<'_>,
    ) -> Result<Option<V>, ReadError> {
        self.database.row(ReadMode::At(self.at), table, key).await
    }

    /// Returns the rows of a table that a scan finds, one after the other. The scan's range must be
    /// of this table, as for [`Plimsoll::rows`].
    pub fn rows<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        table: Table<K, V, I>,
        scan: Scan,
    ) -> TableRows<K, V, I> {
        TableRows {
            table,
            mistake: table.check_not_of_index(&scan.range).err(),
            may_be_migrating: self.database.may_be_migrating(self.at),
            entries: self.scan(scan),
            row: PhantomData,
        }
    }

    /// Returns the row of a table that has this key in one of its indexes.
    ///
    /// # Errors
    ///
    /// Like those of [`Plimsoll::row_by`].
    pub async fn row_by<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>, J: TableKey, W>(
        &self,
        table: Table<K, V, I>,
        index: Table<J, W>,
        key: J::Borrowed<'_>,
    ) -> Result<Option<(K, V)>, ReadError> {
        self.database.row_by(ReadMode::At(self.at), table, index, key).await
    }

    /// Returns the rows of a table whose entries a scan of one of its indexes finds.
    ///
    /// # Errors
    ///
    /// Like those of [`Plimsoll::rows_by`].
    pub async fn rows_by<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        table: Table<K, V, I>,
        scan: Scan,
    ) -> Result<Vec<(K, V)>, ReadError> {
        self.database.rows_by(ReadMode::At(self.at), table, scan).await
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
    ) -> Result<usize, ReadError> {
        self.database.count(ReadMode::At(self.at), table, scan).await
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
    ) -> Result<Vec<K>, ReadError> {
        self.database.keys_by(ReadMode::At(self.at), table, scan).await
    }

    /// Returns one [page](Plimsoll::page) of a table or of one of its indexes.
    ///
    /// # Errors
    ///
    /// Like those of [`Plimsoll::page`].
    pub async fn page<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
        &self,
        table: Table<K, V, I>,
        scan: Scan,
        after: Option<&Cursor>,
    ) -> Result<Page<K, V>, ReadError> {
        self.database.page(ReadMode::At(self.at), table, scan, after).await
    }

    /// Returns the entries that a scan finds, one after the other.
    pub fn scan(&self, scan: Scan) -> Entries {
        Entries {
            snapshot: self.clone(),
            pages: Pages::new(ReadMode::At(self.at), Query::scan(scan)),
            ready: vec::IntoIter::default(),
        }
    }
}

/// Leases a snapshot at one replica, as soon as the replica is not busy.
async fn lease(reader: &LocalReader, at: Hlc) -> Result<Vec<Lease>, SnapshotError> {
    loop {
        match reader.lease(at) {
            Some(leased) => return leased,
            None => sleep(PAUSE).await,
        }
    }
}

impl Entries {
    /// Returns the next entry, or `None` after the last one.
    ///
    /// The future may be dropped at any time: nothing is lost, and the next call goes on.
    ///
    /// # Errors
    ///
    /// Like those of [`Plimsoll::read`]. The next call tries again from the same place.
    pub async fn next(&mut self) -> Result<Option<(Key, Versioned)>, ReadError> {
        loop {
            if let Some((mut key, mut found)) = self.ready.next() {
                key.detach();
                found.value.detach();
                return Ok(Some((key, found)));
            }
            if !self.read_page().await? {
                return Ok(None);
            }
        }
    }

    /// Replaces the page, all of which was returned. Returns `false` after the last one.
    async fn read_page(&mut self) -> Result<bool, ReadError> {
        self.ready = vec::IntoIter::default();
        let Some(mut page) = self.pages.next(&self.snapshot.database).await? else {
            self.snapshot.leases = None;
            return Ok(false);
        };
        // The query has one range.
        self.ready = page.found.ranges.pop().unwrap_or_default().into_iter();
        Ok(true)
    }
}

impl Entries {
    /// The same entries as a stream, which ends after the first error.
    pub fn into_stream(self) -> impl Stream<Item = Result<(Key, Versioned), ReadError>> + Send {
        try_unfold(self, async |mut entries| {
            let next = entries.next().await?;
            Ok(next.map(|entry| (entry, entries)))
        })
    }
}

impl<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>> TableRows<K, V, I> {
    /// Returns the next row, or `None` after the last one.
    ///
    /// The future may be dropped at any time: nothing is lost, and the next call goes on.
    ///
    /// # Errors
    ///
    /// Like those of [`Plimsoll::rows`]. The next call goes on from the same place. It skips an
    /// entry that was not a row of the table.
    pub async fn next(&mut self) -> Result<Option<(K, V)>, ReadError> {
        if let Some(mistake) = self.mistake.take() {
            return Err(mistake.into());
        }
        if self.may_be_migrating {
            let (database, at) = (&self.entries.snapshot.database, self.entries.snapshot.at);
            database
                .await_migrations(ReadMode::At(at), self.table.name(), at)
                .await?;
            self.may_be_migrating = false;
        }
        loop {
            for (key, found) in self.entries.ready.by_ref() {
                let (key, value) = self.table.decode_row(&key, &found.value)?;
                if self.table.is_seen(key.borrowed(), &value, self.entries.snapshot.at) {
                    return Ok(Some((key, value)));
                }
            }
            if !self.entries.read_page().await? {
                return Ok(None);
            }
        }
    }

    /// The same rows as a stream, which ends after the first error.
    pub fn into_stream(self) -> impl Stream<Item = Result<(K, V), ReadError>> + Send
    where
        I: Send,
    {
        try_unfold(self, async |mut rows| {
            let next = rows.next().await?;
            Ok(next.map(|row| (row, rows)))
        })
    }
}
