//! The database into which a restore writes.

use std::time::Duration;

use plimsoll::id::{GroupId, TransactionId};
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::runtime::{Plimsoll, SubmitError};
use plimsoll::transaction::Abort;
use plimsoll_core::thunk::administer::Administer;
use plimsoll_core::thunk::restore::{Erase, FENCED};
use plimsoll_core::thunk::{Restoring, Thunk};
use plimsoll_engine::engine::restores::IMPORTING;
use tokio::time::sleep;

use crate::error::BackupError;

/// The key that a database has while it is being restored. Its value ends with the base and the
/// moment.
pub(crate) const RESTORING: &str = Restoring::UNFINISHED;
/// How many keys one transaction has at most.
pub(crate) const KEYS: usize = 500;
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
}

impl Target {
    /// Sets the marker, and erases what an interrupted restore has left and the catalog, whose
    /// account of empty tables does not hold for the backup's.
    pub(crate) async fn begin(database: &Plimsoll, plan: String) -> Result<Self, BackupError> {
        let fence = Value::new(format!("{FENCED}{} {plan}", database.next_id()));
        submit_fenced(database, database.next_id(), &Administer::Fence(fence.clone())).await?;
        submit_fenced(database, database.next_id(), &Erase(fence.clone())).await?;
        let database = database.clone();
        Ok(Self { database, fence })
    }

    /// The group that owns `key`, or the first one unless the database is a cluster with groups.
    pub(crate) fn owner(&self, key: &Key) -> GroupId {
        let layout = self.database.layout();
        layout.map_or(GroupId::FIRST, |layout| layout.map().owner(key))
    }

    /// A new id whose outcome the group of the first row keeps.
    fn id_beside(&self, rows: &[(Key, Option<Value>)]) -> TransactionId {
        let id = self.database.next_id();
        match self.database.layout().zip(rows.first()) {
            Some((layout, (key, _))) => layout.id_at_home(id, layout.map().owner(key)),
            None => id,
        }
    }

    /// Writes rows, and submits the transactions until they are known to have taken effect.
    pub(crate) async fn write(self, rows: Vec<(Key, Option<Value>)>) -> Result<(), BackupError> {
        let id = self.id_beside(&rows);
        submit_fenced(&self.database, id, &Administer::Restore(self.fence, rows)).await
    }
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
