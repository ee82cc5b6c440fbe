//! Lists, verifies and prunes the backups of an archive. None of this needs a database.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use plimsoll::Plimsoll;
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_engine::executor::KeyChange;

use crate::archive::{Archive, OBJECTS_AT_ONCE};
use crate::coverage::{Coverage, Covered, base_of, span_of};
use crate::error::BackupError;
use crate::part::Part;

/// What an archive holds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listing {
    /// The backups that can be restored, the oldest first.
    pub backups: Vec<Listed>,
    /// What is missing or damaged, in words.
    pub faults: Vec<String>,
}

/// One backup, with the changes that follow it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listed {
    /// The first moment that can be restored from it.
    pub from: Hlc,
    /// The last one.
    pub upto: Hlc,
    /// Whether it needs earlier backups.
    pub is_incremental: bool,
}

/// Which backups [`Archive::prune`] keeps. The newest one always stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// The newest so many.
    Last(usize),
    /// Those that are needed to restore any moment within this time before now.
    For(Duration),
}

impl Listing {
    /// The spans between backups that cannot be restored, each without its ends.
    pub fn gaps(&self) -> Vec<(Hlc, Hlc)> {
        let mut reached = None;
        let gap_before = |backup: &Listed| {
            let before = reached;
            reached = reached.max(Some(backup.upto));
            before
                .filter(|before| *before < backup.from)
                .map(|before| (before, backup.from))
        };
        self.backups.iter().filter_map(gap_before).collect()
    }
}

impl Archive {
    /// Says what can be restored, and which objects are missing. It reads only names and indexes.
    ///
    /// # Errors
    ///
    /// The store fails, or holds nothing of a backup.
    pub async fn list(&self) -> Result<Listing, BackupError> {
        self.listing(&Coverage::read(self).await?)
    }

    /// The same, but it reads every object, and also names those that are damaged.
    ///
    /// # Errors
    ///
    /// The same as for [`list`](Archive::list).
    pub async fn verify(&self) -> Result<Listing, BackupError> {
        let coverage = Coverage::read(self).await?;
        let mut listing = self.listing(&coverage)?;
        let damaged = self.damaged(coverage.names.clone()).await?;
        listing.faults.extend(damaged.iter().map(ToString::to_string));
        Ok(listing)
    }

    /// Deletes the objects that the kept backups do not need, and returns how many. It first reads
    /// all that they do need. A backup may run meanwhile.
    ///
    /// # Errors
    ///
    /// A backup that would be kept is damaged, or none is whole: nothing was deleted. Or the store
    /// fails: run it again.
    pub async fn prune(&self, keep: Keep) -> Result<u64, BackupError> {
        let old = self.unneeded(keep).await?;
        tracing::info!("deleting {} objects", old.len());
        for name in &old {
            self.delete(name).await?;
        }
        Ok(old.len() as u64)
    }

    /// How many objects [`prune`](Archive::prune) would delete.
    ///
    /// # Errors
    ///
    /// The same as for that.
    pub async fn prunable(&self, keep: Keep) -> Result<u64, BackupError> {
        Ok(self.unneeded(keep).await?.len() as u64)
    }

    /// The objects to delete, in order.
    async fn unneeded(&self, keep: Keep) -> Result<Vec<String>, BackupError> {
        let coverage = Coverage::read(self).await?;
        let covered = coverage.covered();
        let first = match keep {
            Keep::Last(count) => covered.len().saturating_sub(count.max(1)),
            Keep::For(time) => {
                let since = Hlc::from_unix_millis(Plimsoll::new_id().unix_millis()).minus(time);
                covered.iter().rposition(|one| one.from <= since).unwrap_or_default()
            }
        };
        let kept = &covered[first..];
        let oldest = kept.first().ok_or_else(|| self.holds_none())?.bases[0].begun;
        let needed: BTreeSet<String> = kept.iter().flat_map(Covered::names).collect();
        if let Some(error) = self.damaged(needed.iter().cloned().collect()).await?.pop() {
            return Err(error);
        }
        let is_old = |name: &&String| match (base_of(name), span_of(name)) {
            (Some((begun, _)), _) => begun < oldest && !needed.contains(*name),
            (_, span) => span.is_some_and(|span| span.upto <= Timestamp::last_at(oldest)),
        };
        // In this order, what an interruption leaves looks like a backup that was never finished.
        let mut old: Vec<&String> = coverage.names.iter().filter(is_old).collect();
        old.sort_by_key(|name| std::cmp::Reverse((name.ends_with("/index"), base_of(name).map(|(begun, _)| begun))));
        Ok(old.into_iter().cloned().collect())
    }

    fn listing(&self, coverage: &Coverage) -> Result<Listing, BackupError> {
        let listed = |one: Covered| Listed {
            from: one.from,
            upto: one.upto(),
            is_incremental: one.bases.len() > 1,
        };
        let (backups, faults): (Vec<_>, _) = (coverage.covered().into_iter().map(listed).collect(), coverage.faults());
        match backups.is_empty() && faults.is_empty() {
            true => Err(self.holds_none()),
            false => Ok(Listing { backups, faults }),
        }
    }

    fn holds_none(&self) -> BackupError {
        BackupError::NotCovered {
            place: self.place(),
            at: None,
            covered: Vec::new(),
        }
    }

    /// Reads those of these objects that hold entries or changes. Returns why some are damaged.
    pub(crate) async fn damaged(&self, names: Vec<String>) -> Result<Vec<BackupError>, BackupError> {
        let check = |name: String| async move {
            let read = match (base_of(&name), span_of(&name)) {
                (Some((_, "index")), _) | (None, None) => Ok(()),
                (Some(_), _) => self.read_with(&name, Part::decode).await.map(drop),
                (_, Some(_)) => self.read::<Vec<KeyChange>>(&name).await.map(drop),
            };
            match read {
                Err(error @ BackupError::Damaged { .. }) => Ok(Some(error)),
                read => read.map(|()| None),
            }
        };
        let found: Vec<_> = stream::iter(names)
            .map(check)
            .buffered(OBJECTS_AT_ONCE)
            .try_collect()
            .await?;
        Ok(found.into_iter().flatten().collect())
    }
}
