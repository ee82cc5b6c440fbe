//! Takes a backup while the database is in use.

use std::future::{Future, ready};

use futures_util::FutureExt;
use plimsoll::Plimsoll;
use plimsoll::protocol::ReadMode;
use plimsoll::protocol::hello::Chain;
use plimsoll::runtime::{ReadError, Unavailable};
use plimsoll::time::Hlc;
use tokio::sync::oneshot;

use crate::archive::{Archive, encoded};
use crate::base::write_base;
use crate::changes::{changes_of_all, write_changes};
use crate::coverage::Coverage;
use crate::error::BackupError;
use crate::restore::RESTORING;

/// The object that says to which cluster an archive belongs.
const CLUSTER: &str = "cluster";

/// What can be restored after a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backup {
    /// How many entries were read; 0 if the backup went on from an earlier one.
    pub entries: u64,
    /// The first moment from which on every moment can be restored.
    pub from: Hlc,
    /// The last moment that can be restored.
    pub upto: Hlc,
}

impl Archive {
    /// Writes a backup of the present state of a database, which may be in use.
    ///
    /// The first backup in an archive has everything. Later ones read everything, and write only
    /// what has changed. Every eighth has everything again, so that a restore reads few of them.
    ///
    /// # Errors
    ///
    /// See [`BackupError`]. Earlier backups in the archive stay as they are.
    pub async fn backup(&self, database: &Plimsoll) -> Result<Backup, BackupError> {
        let coverage = self.coverage_for(database).await?;
        self.write_backup(database, coverage.previous(), ready(Hlc::ZERO)).await
    }

    /// Writes a backup, and every change that follows, until `end` is ready and the backup is
    /// whole. The database can then be restored as it was at any moment in between.
    ///
    /// If an earlier backup in the archive ended some seconds ago, this one goes on from there. If
    /// changes come faster than they can be written, a new backup of the present state begins, and
    /// the moments just before it cannot be restored.
    ///
    /// # Errors
    ///
    /// See [`BackupError`]. What was written so far can be restored.
    pub async fn backup_until(
        &self,
        database: &Plimsoll,
        end: impl Future<Output = ()>,
    ) -> Result<Backup, BackupError> {
        // What was committed before the end is part of the backup. Several backups may wait for it,
        // one after the other.
        let end = async {
            end.await;
            let now = database.snapshot(ReadMode::Strict).await;
            now.map_or(Hlc::ZERO, |now| now.at())
        };
        let end = end.shared();
        let mut coverage = self.coverage_for(database).await?;
        let latest = coverage
            .covered()
            .into_iter()
            .max_by_key(|covered| (covered.reached, covered.from));
        if let Some(latest) = latest {
            let watch = changes_of_all(database).after(latest.reached);
            match write_changes(watch, self, end.clone()).await {
                Err(BackupError::Behind) => coverage = Coverage::read(self).await?,
                ended => {
                    let (entries, from, upto) = (0, latest.from, ended?);
                    return Ok(Backup { entries, from, upto });
                }
            }
        }
        loop {
            match self.write_backup(database, coverage.previous(), end.clone()).await {
                Err(BackupError::Behind) => coverage = Coverage::read(self).await?,
                ended => return ended,
            }
            tracing::warn!("the backup fell behind the database's changes; starting a new one");
        }
    }

    /// Reads what the archive covers, after checking that it is of this database's cluster.
    async fn coverage_for(&self, database: &Plimsoll) -> Result<Coverage, BackupError> {
        if database.get(RESTORING).await?.is_some() {
            let why = "a restore into this database was interrupted: run it again, then take the backup";
            return Err(BackupError::NotEmpty(why.to_owned()));
        }
        let replica = database.replicas().await.into_iter().next();
        let cluster = replica.ok_or(ReadError::from(Unavailable::Stopped))?.genesis;
        match self.find::<Chain>(CLUSTER).await? {
            None => self.write(CLUSTER, encoded(&cluster)).await?,
            Some(found) if found != cluster => {
                let place = self.place();
                return Err(BackupError::OtherCluster { place });
            }
            Some(_) => {}
        }
        Coverage::read(self).await
    }

    /// Writes a base, and the changes since its beginning up to the moment that `end` tells.
    async fn write_backup(
        &self,
        database: &Plimsoll,
        previous: Option<Hlc>,
        end: impl Future<Output = Hlc>,
    ) -> Result<Backup, BackupError> {
        let mut watch = changes_of_all(database);
        let begun = watch.begin().await.map_err(BackupError::Watch)?.hlc;
        let (whole, is_whole) = oneshot::channel();
        let base = async {
            let (entries, from) = write_base(self, database, begun, previous).await?;
            let _ = whole.send(from);
            Ok((entries, from))
        };
        let end = async {
            // If there is no base, the backup has failed, and nothing waits for this.
            let from = is_whole.await.unwrap_or(Hlc::MAX);
            from.max(end.await)
        };
        let ((entries, from), upto) = tokio::try_join!(base, write_changes(watch, self, end))?;
        Ok(Backup { entries, from, upto })
    }
}
