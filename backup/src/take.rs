//! Takes a backup while the database is in use.

use std::convert::Infallible;
use std::future::{Future, ready};

use futures_util::FutureExt;
use plimsoll::Plimsoll;
use plimsoll::query::ReadMode;
use plimsoll::runtime::{ReadError, Unavailable};
use plimsoll::time::Hlc;
use plimsoll_protocol::hello::Chain;
use tokio::sync::oneshot;

use crate::archive::{Archive, encoded};
use crate::base::write_base;
use crate::changes::{changes_of_all, write_changes};
use crate::coverage::{Coverage, names_of};
use crate::error::BackupError;
use crate::target::RESTORING;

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
        let backup = self.write_backup(database, &coverage, ready(Hlc::ZERO)).await?;
        database.note_backup(backup.upto).await;
        Ok(backup)
    }

    /// Writes a backup, and every change that follows, until `end` is ready and the backup is
    /// whole. The database can then be restored as it was at any moment in between.
    ///
    /// If an earlier backup in the archive ended some seconds ago, this one goes on from there. If
    /// changes come faster than they can be written, a new backup of the present state begins, and
    /// the moments just before it cannot be restored. Each such gap is logged, and counted in the
    /// [progress](Archive::progress). Once the store has answered, its failures are outlasted for 15
    /// minutes.
    ///
    /// # Errors
    ///
    /// See [`BackupError`]. What was written so far can be restored.
    pub async fn backup_until(
        &self,
        database: &Plimsoll,
        end: impl Future<Output = ()>,
    ) -> Result<Backup, BackupError> {
        // Another cluster must not be told of this archive's progress.
        let coverage = self.coverage_for(database).await?;
        let backup = tokio::select! {
            backup = self.follow(database, coverage, end) => backup?,
            never = self.report_progress(database) => match never {},
        };
        database.note_backup(backup.upto).await;
        Ok(backup)
    }

    /// Keeps the nodes informed of how far the database can be restored.
    async fn report_progress(&self, database: &Plimsoll) -> Infallible {
        let mut reported = None;
        loop {
            reported = self.tracker.beyond(reported).await;
            if let Some(upto) = reported {
                database.note_backup(upto).await;
            }
        }
    }

    async fn follow(
        &self,
        database: &Plimsoll,
        coverage: Coverage,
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
        let archive = self.patient();
        let latest = coverage
            .covered()
            .into_iter()
            .max_by_key(|covered| (covered.reached, covered.from));
        let mut written = match latest {
            Some(latest) => {
                self.tracker.on_base(Some(latest.from));
                self.tracker.on_written(latest.upto());
                let (entries, from, watch) = (0, latest.from, changes_of_all(database).after(latest.reached));
                write_changes(watch, &archive, end.clone())
                    .await
                    .map(|upto| Backup { entries, from, upto })
            }
            None => archive.write_backup(database, &coverage, end.clone()).await,
        };
        while let Err(BackupError::Behind) = written {
            self.tracker.on_gap();
            let after = self.progress().upto.unwrap_or_default();
            tracing::warn!(%after, "gap: the backup fell behind the database's changes; moments from here until a new one is whole cannot be restored");
            written = archive
                .write_backup(database, &Coverage::read(&archive).await?, end.clone())
                .await;
        }
        written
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
            None => {
                self.write(CLUSTER, encoded(&cluster)).await?;
                self.make_private(&self.names().await?)?;
            }
            Some(found) if found != cluster => {
                let place = self.place();
                return Err(BackupError::OtherCluster { place });
            }
            Some(_) => {}
        }
        Coverage::read(self).await
    }

    /// The base on which the next one builds, unless anything that this needs is damaged.
    async fn sound_previous(&self, coverage: &Coverage) -> Result<Option<Hlc>, BackupError> {
        let chain = coverage.previous().unwrap_or_default();
        if let Some(error) = self.damaged(chain.iter().flat_map(names_of).collect()).await?.pop() {
            tracing::warn!(%error, "an earlier backup is damaged, so this one is full");
            return Ok(None);
        }
        Ok(chain.first().map(|base| base.begun))
    }

    /// Writes a base, and the changes since its beginning up to the moment that `end` tells.
    async fn write_backup(
        &self,
        database: &Plimsoll,
        coverage: &Coverage,
        end: impl Future<Output = Hlc>,
    ) -> Result<Backup, BackupError> {
        self.tracker.on_base(None);
        let previous = self.sound_previous(coverage).await?;
        let mut watch = changes_of_all(database);
        let begun = watch.begin().await.map_err(BackupError::Watch)?.hlc;
        let (whole, is_whole) = oneshot::channel();
        let base = async {
            let (entries, from) = write_base(self, database, begun, previous).await?;
            self.tracker.on_base(Some(from));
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
