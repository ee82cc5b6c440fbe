//! Reads of totals, outside of transactions.

use plimsoll_core::table::{Summand, TableKey, Total, Totals};
use plimsoll_protocol::{ReadMode, Scan};
use serde::de::DeserializeOwned;

use super::database::Plimsoll;
use super::error::ReadError;

impl Plimsoll {
    /// Returns the total of the rows with this key, at a snapshot.
    ///
    /// # Errors
    ///
    /// Like those of [`rows_by`](Plimsoll::rows_by).
    pub async fn total<K: TableKey, S: Summand + Default + DeserializeOwned>(
        &self,
        mode: ReadMode,
        totals: Totals<K, S>,
        key: K::Borrowed<'_>,
    ) -> Result<Total<S>, ReadError> {
        let scan = Scan::forward(totals.range(key..=key), 1);
        let found = self.totals(mode, totals, scan).await?.pop();
        Ok(found.map(|(_, total)| total).unwrap_or_default())
    }

    /// Returns the totals that a scan of one of their ranges finds, from one snapshot.
    ///
    /// # Errors
    ///
    /// Like those of [`rows_by`](Plimsoll::rows_by).
    pub async fn totals<K: TableKey, S: Summand + Default + DeserializeOwned>(
        &self,
        mode: ReadMode,
        totals: Totals<K, S>,
        scan: Scan,
    ) -> Result<Vec<(K, Total<S>)>, ReadError> {
        let query = totals.query(scan);
        loop {
            let (rows, _) = self.read_quickly(mode, &query).await?;
            if self.may_be_migrating(rows.at) && self.await_migrations(mode, totals.table(), rows.at).await? {
                continue;
            }
            return Ok(totals.take(&rows.answer.keys, &rows.answer.ranges)?);
        }
    }

    /// Returns the [`top`](Totals::top) of a ranked total, at a snapshot.
    ///
    /// # Errors
    ///
    /// Like those of [`rows_by`](Plimsoll::rows_by), or the total is not `ranked`.
    pub async fn top<K: TableKey, S: Summand + Default + DeserializeOwned>(
        &self,
        mode: ReadMode,
        totals: Totals<K, S>,
        limit: usize,
    ) -> Result<Vec<(K, Total<S>)>, ReadError> {
        self.totals(mode, totals, Scan::backward(totals.ranks()?, limit)).await
    }
}
