//! The database into which a restore writes.

use std::time::Duration;

use plimsoll::id::{GroupId, TransactionId};
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::runtime::{Plimsoll, SubmitError};
use plimsoll::transaction::Abort;
use plimsoll_core::groups::Layout;
use plimsoll_core::thunk::administer::{Administer, BatchWriter, SortedBatch};
use plimsoll_core::thunk::restore::{Erase, FENCED};
use plimsoll_core::thunk::{Restoring, Thunk};
use plimsoll_engine::engine::restores::IMPORTING;
use tokio::time::sleep;

use crate::error::BackupError;

/// The key that a database has while it is being restored. Its value ends with the base and the
/// moment.
pub(crate) const RESTORING: &str = Restoring::UNFINISHED;
/// How many keys and bytes one transaction has at most, unless it has only one key.
const KEYS_MAX: usize = 5_000;
const BYTES_MAX: usize = 768 << 10;
/// The same with groups, whose records list their keys, and for the schedule, where one key leads to
/// several writes.
const COSTLY_KEYS_MAX: usize = 500;
const COSTLY_BYTES_MAX: usize = 256 << 10;
/// How many times a transaction that was refused for now is submitted again, and the pause between.
const ATTEMPTS: u32 = 100;
const PAUSE: Duration = Duration::from_millis(100);
/// What the keys of the catalog and the schedule begin with.
const OWN: &str = "~plimsoll.";

#[derive(Clone)]
pub(crate) struct Target {
    database: Plimsoll,
    /// The value of the marker. Only transactions that name it may write.
    fence: Value,
    /// Whether the cluster's level allows sorted batches.
    takes_sorted: bool,
    has_groups: bool,
}

impl Target {
    /// Sets the marker, and erases what an interrupted restore has left and the catalog, whose
    /// account of empty tables does not hold for the backup's.
    pub(crate) async fn begin(database: &Plimsoll, plan: String) -> Result<Self, BackupError> {
        let fence = Value::new(format!("{FENCED}{} {plan}", database.next_id()));
        submit_fenced(database, database.next_id(), &Administer::Fence(fence.clone())).await?;
        submit_fenced(database, database.next_id(), &Erase(fence.clone())).await?;
        Ok(Self {
            database: database.clone(),
            fence,
            takes_sorted: database.has_reached(Administer::SORTED_FROM).await,
            has_groups: database.layout().is_some() || Layout::of(&database.registry()).is_some(),
        })
    }

    /// The group that owns `key`, or the first one unless the database is a cluster with groups.
    pub(crate) fn owner(&self, key: &[u8]) -> GroupId {
        if !self.has_groups {
            return GroupId::FIRST;
        }
        let layout = self.database.layout();
        layout.map_or(GroupId::FIRST, |layout| layout.map().owner(&Key::new(key)))
    }

    /// Whether one transaction can write this entry together with those of `batch`.
    pub(crate) fn has_room(&self, batch: &BatchWriter, key: &[u8], value: Option<&[u8]>) -> bool {
        if batch.count() == 0 {
            return true;
        }
        let bytes = batch.bytes() + key.len() + value.map_or(0, <[u8]>::len);
        if self.has_groups || key.starts_with(OWN.as_bytes()) {
            return batch.count() < COSTLY_KEYS_MAX && bytes <= COSTLY_BYTES_MAX;
        }
        batch.count() < KEYS_MAX && bytes <= BYTES_MAX
    }

    /// Writes rows of the group `owner`, and submits the transaction until it is known to have taken
    /// effect.
    pub(crate) async fn write(self, owner: GroupId, batch: SortedBatch) -> Result<(), BackupError> {
        let mut id = self.database.next_id();
        if let Some(layout) = self.database.layout() {
            // No other group need take part if this one keeps the outcome.
            id = layout.id_at_home(id, owner);
        }
        let restore = if self.takes_sorted {
            Administer::RestoreSorted(self.fence, batch)
        } else {
            Administer::Restore(self.fence, entries_of(&batch))
        };
        submit_fenced(&self.database, id, &restore).await
    }

    /// Removes the marker.
    pub(crate) async fn end(self) -> Result<(), BackupError> {
        let mut batch = BatchWriter::default();
        batch.push(RESTORING.as_bytes(), None);
        let owner = self.owner(RESTORING.as_bytes());
        self.write(owner, batch.finish()).await
    }
}

fn entries_of(batch: &SortedBatch) -> Vec<(Key, Option<Value>)> {
    let mut entries = Vec::new();
    let read = batch.for_each(|key, value| {
        entries.push((Key::new(key), value.map(Value::new)));
        Ok(())
    });
    read.expect("the keys of a base and of collected changes ascend");
    entries
}

/// The base and the moment of the restore that was interrupted in this database, if there is one.
/// Any marker without a fence is refused, because clients may have written beside it, and a new
/// restore would erase that.
pub(crate) async fn interrupted_plan(database: &Plimsoll) -> Result<Option<String>, BackupError> {
    let Some(marker) = database.get(RESTORING).await? else {
        return Ok(None);
    };
    let marker = String::from_utf8_lossy(marker.as_bytes());
    if let Some(fence) = marker.strip_prefix(FENCED) {
        let (_id, plan) = fence.split_once(' ').unwrap_or_default();
        return Ok(Some(plan.to_owned()));
    }
    let why = match marker == IMPORTING {
        true => "an import into this database is unfinished; nothing was written; restore into a new database",
        false => {
            "a restore of an earlier release was interrupted in this database, and cannot be continued because it \
             did not keep clients out; nothing was written; restore into a new database"
        }
    };
    Err(BackupError::NotEmpty(why.to_owned()))
}

/// Spares the reading of the archive. The transaction that sets the fence checks once more.
pub(crate) async fn check_empty(database: &Plimsoll) -> Result<(), BackupError> {
    let own = KeyRange::prefix(OWN.into());
    let behind = KeyRange::from(own.end().cloned().unwrap_or_default());
    let before = KeyRange::new(Key::default(), own.start().clone());
    for range in [before, behind, plimsoll_core::key::history::all_entries()] {
        if !database.scan(range, 1).await?.is_empty() {
            let why = "the database is not empty; restore into a new one";
            return Err(BackupError::NotEmpty(why.to_owned()));
        }
    }
    Ok(())
}

pub(crate) async fn refuse_earlier_ids(database: &Plimsoll) -> Result<(), BackupError> {
    let mark = Restoring {
        since_ms: Plimsoll::new_id().unix_millis(),
    };
    submit_surely(database, database.next_id(), &mark).await
}

async fn submit_fenced(database: &Plimsoll, id: TransactionId, thunk: &impl Thunk) -> Result<(), BackupError> {
    submit_surely(database, id, thunk).await.map_err(|error| match error {
        BackupError::Write(SubmitError::Aborted {
            abort: Abort::Refused(why),
            ..
        }) => BackupError::NotEmpty(why),
        error => error,
    })
}

async fn submit_surely(database: &Plimsoll, id: TransactionId, thunk: &impl Thunk) -> Result<(), BackupError> {
    for attempt in 1.. {
        match database.submit_as(id, thunk).await {
            Ok(_) => return Ok(()),
            Err(error) if attempt < ATTEMPTS && error.is_worth_retrying() => sleep(PAUSE).await,
            Err(error) => return Err(BackupError::Write(error)),
        }
    }
    unreachable!("the last attempt ends it")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_batch_has_the_same_effect_at_every_level() {
        for takes_sorted in [false, true] {
            let database = Plimsoll::builder().in_memory().open().await.unwrap();
            let mut target = Target::begin(&database, String::new()).await.unwrap();
            assert!(target.takes_sorted);
            target.takes_sorted = takes_sorted;
            for first in [Some(&b"one"[..]), None] {
                let mut batch = BatchWriter::default();
                batch.push(b"a", first);
                batch.push(b"ab", Some(b"none"));
                target.clone().write(GroupId::FIRST, batch.finish()).await.unwrap();
            }
            target.end().await.unwrap();
            let found = database.scan(KeyRange::from(Key::default()), 9).await.unwrap();
            assert_eq!(found, [(Key::from("ab"), Value::from("none"))]);
        }
    }
}
