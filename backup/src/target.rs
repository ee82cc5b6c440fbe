//! The database into which a restore writes.

use std::time::Duration;

use plimsoll::id::{GroupId, TransactionId};
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::runtime::{Plimsoll, SubmitError};
use plimsoll::transaction::Abort;
use plimsoll_core::thunk::{Delete, Put, Restoring, Thunk};
use plimsoll_engine::internal::groups::id_at_home;
use plimsoll_engine::internal::{Administer, Erase, FENCED, is_protected, lacks_administer};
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
    /// `None` below level 4, and for a restore that began there. Clients may then have written, so
    /// nothing may be erased.
    fence: Option<Value>,
}

impl Target {
    /// Sets the marker, and removes the catalog, whose account of empty tables does not hold for the
    /// backup's.
    pub(crate) async fn begin(database: &Plimsoll, plan: String, may_fence: bool) -> Result<Self, BackupError> {
        let mut target = Self {
            database: database.clone(),
            fence: None,
        };
        if may_fence {
            let fence = Value::new(format!("{FENCED}{} {plan}", database.next_id()));
            target.fence = match submit_fenced(database, database.next_id(), &Administer::Fence(fence.clone())).await {
                Err(BackupError::Write(error)) if lacks_thunk(&error) => None,
                fenced => fenced.map(|()| Some(fence))?,
            };
        }
        if let Some(fence) = target.fence.clone() {
            return submit_fenced(database, database.next_id(), &Erase(fence))
                .await
                .map(|()| target);
        }
        write_unfenced(database.clone(), vec![(RESTORING.into(), Some(Value::new(plan)))]).await?;
        for some in database
            .scan(KeyRange::prefix(OWN.into()), usize::MAX)
            .await?
            .chunks(KEYS)
        {
            write_unfenced(
                database.clone(),
                some.iter().map(|(key, _)| (key.clone(), None)).collect(),
            )
            .await?;
        }
        Ok(target)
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
            Some((layout, (key, _))) => id_at_home(layout, id, layout.map().owner(key)),
            None => id,
        }
    }

    /// Writes rows, and submits the transactions until they are known to have taken effect.
    pub(crate) async fn write(self, rows: Vec<(Key, Option<Value>)>) -> Result<(), BackupError> {
        let id = self.id_beside(&rows);
        match self.fence {
            Some(fence) => submit_fenced(&self.database, id, &Administer::Restore(fence, rows)).await,
            None => write_unfenced(self.database, rows).await,
        }
    }
}

/// Spares the reading of the archive. The transaction that sets the fence checks once more.
pub(crate) async fn check_empty(database: &Plimsoll) -> Result<(), BackupError> {
    let own = KeyRange::prefix(OWN.into());
    let behind = KeyRange::from(own.end().cloned().unwrap_or_default());
    let before = KeyRange::new(Key::default(), own.start().clone());
    if !database.scan(before, 1).await?.is_empty() || !database.scan(behind, 1).await?.is_empty() {
        let why = "the database is not empty; restore into a new one";
        return Err(BackupError::NotEmpty(why.to_owned()));
    }
    Ok(())
}

pub(crate) async fn refuse_earlier_ids(database: &Plimsoll) -> Result<(), BackupError> {
    let mark = Restoring {
        since_ms: Plimsoll::new_id().unix_millis(),
    };
    match submit_surely(database, &mark).await {
        Err(BackupError::Write(SubmitError::Refused(refusal))) => {
            tracing::warn!(%refusal, "this database cannot refuse ids from before the restore; never submit one again");
            Ok(())
        }
        marked => marked,
    }
}

async fn submit_fenced(database: &Plimsoll, id: TransactionId, thunk: &impl Thunk) -> Result<(), BackupError> {
    submit_surely_as(database, id, thunk)
        .await
        .map_err(|error| match error {
            BackupError::Write(SubmitError::Aborted {
                abort: Abort::Refused(why),
                ..
            }) => BackupError::NotEmpty(why),
            error => error,
        })
}

async fn write_unfenced(database: Plimsoll, rows: Vec<(Key, Option<Value>)>) -> Result<(), BackupError> {
    let (protected, mut rows): (Vec<_>, Vec<_>) = rows.into_iter().partition(|(key, _)| is_protected(key));
    if !protected.is_empty() {
        match submit_surely(&database, &Administer::Load(protected.clone())).await {
            // Below level 4 these are keys like any others.
            Err(BackupError::Write(error)) if lacks_thunk(&error) => rows.extend(protected),
            loaded => loaded?,
        }
    }
    let (mut entries, mut keys) = (Vec::new(), Vec::new());
    for (key, value) in rows {
        match value {
            Some(value) => entries.push((key, value)),
            None => keys.push(key),
        }
    }
    if !entries.is_empty() {
        submit_surely(&database, &Put { entries }).await?;
    }
    if !keys.is_empty() {
        submit_surely(&database, &Delete { keys }).await?;
    }
    Ok(())
}

fn lacks_thunk(error: &SubmitError) -> bool {
    matches!(error, SubmitError::Refused(refusal) if lacks_administer(refusal))
}

async fn submit_surely(database: &Plimsoll, thunk: &impl Thunk) -> Result<(), BackupError> {
    submit_surely_as(database, database.next_id(), thunk).await
}

async fn submit_surely_as(database: &Plimsoll, id: TransactionId, thunk: &impl Thunk) -> Result<(), BackupError> {
    for attempt in 1.. {
        match database.submit_raw(id, thunk).await {
            Ok(_) => return Ok(()),
            Err(error) if attempt < ATTEMPTS && error.is_worth_retrying() && !lacks_thunk(&error) => sleep(PAUSE).await,
            Err(error) => return Err(BackupError::Write(error)),
        }
    }
    unreachable!("the last attempt ends it")
}
