//! Restores a database from a backup.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::time::Duration;

use futures_util::{Stream, TryStreamExt};
use plimsoll::codec::DecodeError;
use plimsoll::executor::KeyChange;
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::protocol::Refusal;

use plimsoll::runtime::{Plimsoll, SubmitError};
use plimsoll::thunk::{Delete, Put, Restoring, Thunk};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_core::internal::{Administer, OwnTable, is_protected, lacks_administer};
use tokio::time::sleep;

use crate::archive::Archive;
use crate::coverage::{Base, Coverage, Covered, Entries, bytes_of, name_of_changes, name_of_index, name_of_part};
use crate::error::BackupError;
use crate::tasks::Tasks;

/// The key that a database has while it is being restored. Its value says from which base, and to
/// which moment.
pub(crate) const RESTORING: &str = Restoring::UNFINISHED;

/// How many keys one transaction has at most, and about how many bytes.
const KEYS: usize = 500;
const BYTES: usize = 256 << 10;

/// How many bytes are collected before they are written. Several changes of one key become one.
const COLLECTED_BYTES: usize = 32 << 20;

/// How many transactions are under way at the same time.
const AT_ONCE: usize = 16;

/// How many times a transaction that was refused for now is submitted again, and the pause between.
const ATTEMPTS: u32 = 100;
const PAUSE: Duration = Duration::from_millis(100);

/// The result of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The database is as it was at this moment.
    pub at: Hlc,
    /// How many entries were written and keys deleted. A key may count several times.
    pub rows: u64,
}

/// What the keys of the catalog and the schedule begin with.
const OWN: &str = "~plimsoll.";

impl Archive {
    /// Writes the state of a moment into a database, which must have no data: the last moment that
    /// the archive covers, or `at`.
    ///
    /// Until it has ended, other programs see a part of the data. If it is interrupted, run it
    /// again. The new database does not know which transactions took effect in the old one, so it
    /// treats ids that were made before the restore as expired.
    ///
    /// # Errors
    ///
    /// See [`BackupError`]. After [`BackupError::NotEmpty`], [`BackupError::NotCovered`] and
    /// [`BackupError::Incomplete`] nothing was written.
    pub async fn restore(&self, database: &Plimsoll, at: Option<Hlc>) -> Result<Restored, BackupError> {
        let coverage = Coverage::read(self).await?;
        let covered = coverage.covered();
        let (plan, at) = match database.get(RESTORING).await? {
            Some(begun) => continued(&covered, &begun, at)?,
            None => {
                let chosen = choose(&covered, at).ok_or_else(|| BackupError::NotCovered {
                    place: self.place(),
                    at,
                    covered: covered.iter().map(|one| (one.from, one.upto())).collect(),
                })?;
                if at.is_none() && chosen.1 < coverage.latest() {
                    let (place, last) = (self.place(), chosen.1);
                    return Err(BackupError::Incomplete { place, last });
                }
                let own = KeyRange::prefix(OWN.into());
                let behind = KeyRange::from(own.end().cloned().unwrap_or_default());
                let before = KeyRange::new(Key::default(), own.start().clone());
                if !database.scan(before, 1).await?.is_empty() || !database.scan(behind, 1).await?.is_empty() {
                    let why = "the database is not empty; restore into a new one";
                    return Err(BackupError::NotEmpty(why.to_owned()));
                }
                chosen
            }
        };
        let mark = |value| write_surely(database.clone(), vec![(Key::from(RESTORING), value)]);
        mark(Some(Value::new(format!("{} {at}", plan.bases[0].begun)))).await?;
        refuse_earlier_ids(database).await?;
        // What this database's catalog says of its empty tables does not hold for the backup's.
        let own = database.scan(KeyRange::prefix(OWN.into()), usize::MAX).await?;
        for some in own.chunks(KEYS) {
            write_surely(
                database.clone(),
                some.iter().map(|(key, _)| (key.clone(), None)).collect(),
            )
            .await?;
        }
        let mut rows = Rows::new(database);
        let mut base = Reader::new(self, &plan.bases);
        while let Some((key, value)) = base.next().await? {
            rows.add(key, Some(value)).await?;
        }
        let upto_there = plan.changes.iter().filter(|span| span.after < Timestamp::last_at(at));
        let changes = upto_there.map(|span| name_of_changes(*span)).collect();
        let mut changes = std::pin::pin!(self.read_all::<Vec<KeyChange>>(changes));
        while let Some(changes) = changes.try_next().await? {
            for change in changes.into_iter().filter(|change| change.timestamp.hlc <= at) {
                rows.add(change.key, change.value).await?;
            }
        }
        rows.end().await?;
        declare_tables(database).await;
        mark(None).await?;
        Ok(Restored { at, rows: rows.count })
    }
}

/// The catalog is that of the backup now, which may lack indexes of this program. If a table is
/// refused, `table_ready` says why, and the rows are there for the program that wrote them.
async fn declare_tables(database: &Plimsoll) {
    for table in database.registry().tables() {
        let submit = |(thunk, arguments)| database.submit_encoded(database.next_id(), thunk, arguments);
        let [present, former] = OwnTable { table, build: 0 }.declarations(None);
        let declared = match submit(present).await {
            Err(SubmitError::Refused(Refusal::Lacking { .. })) => submit(former).await,
            declared => declared,
        };
        if let Err(error) = declared {
            tracing::warn!(table = table.name(), %error, "cannot enter a table into the restored catalog");
        }
    }
}

async fn refuse_earlier_ids(database: &Plimsoll) -> Result<(), BackupError> {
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

/// Chooses the base for a moment; the newest one, if several are possible.
fn choose(covered: &[Covered], at: Option<Hlc>) -> Option<(&Covered, Hlc)> {
    let serves = |one: &&Covered| at.is_none_or(|at| one.from <= at && at <= one.upto());
    let found = covered.iter().filter(serves).max_by_key(|one| (one.upto(), one.from))?;
    Some((found, at.unwrap_or(found.upto())))
}

/// Finds the base and the moment of a restore that was interrupted. With others, keys that it has
/// written might stay.
fn continued<'a>(covered: &'a [Covered], begun: &Value, at: Option<Hlc>) -> Result<(&'a Covered, Hlc), BackupError> {
    let text = String::from_utf8_lossy(begun.as_bytes());
    let (base, moment) = text.split_once(' ').unwrap_or_default();
    if at.is_some_and(|at| at.to_string() != moment) {
        let why = format!(
            "a restore to {moment} was interrupted; run it again for that time, or restore into a new database"
        );
        return Err(BackupError::NotEmpty(why));
    }
    let moment = moment.parse::<Hlc>().ok();
    let serves = |one: &&Covered, at| one.bases[0].begun.to_string() == base && one.from <= at && at <= one.upto();
    let found = moment.and_then(|at| Some((covered.iter().find(|one| serves(one, at))?, at)));
    found.ok_or_else(|| {
        let why = "a restore from another archive was interrupted: run that one again, or restore into a new database";
        BackupError::NotEmpty(why.to_owned())
    })
}

/// Reads the entries of a base in the order of keys. The values of entries that have not changed
/// come from earlier bases.
struct Reader {
    archive: Archive,
    /// The base, and after it the earlier ones.
    bases: Vec<Stored>,
}

/// The entries that one base has stored.
struct Stored {
    begun: Hlc,
    parts: Pin<Box<dyn Stream<Item = Result<Entries, BackupError>> + Send>>,
    next: VecDeque<(Key, Option<Value>)>,
}

impl Reader {
    fn new(archive: &Archive, bases: &[Base]) -> Self {
        let stored = |base: &Base| {
            let names = (0..base.parts).map(|number| name_of_part(base.begun, number));
            Stored {
                begun: base.begun,
                parts: Box::pin(archive.read_all(names.collect())),
                next: VecDeque::new(),
            }
        };
        Self {
            archive: archive.clone(),
            bases: bases.iter().map(stored).collect(),
        }
    }

    async fn next(&mut self) -> Result<Option<(Key, Value)>, BackupError> {
        let Some((key, mut value)) = self.bases[0].next().await? else {
            return Ok(None);
        };
        for earlier in &mut self.bases[1..] {
            if value.is_some() {
                break;
            }
            value = earlier.find(&key).await?;
        }
        let value = value.ok_or_else(|| BackupError::Damaged {
            place: self.archive.place(),
            object: name_of_index(self.bases[0].begun),
            error: DecodeError::Malformed {
                expected: "base",
                reason: format!("no earlier backup has the value of {key}"),
            },
        })?;
        Ok(Some((key, value)))
    }
}

impl Stored {
    async fn next(&mut self) -> Result<Option<(Key, Option<Value>)>, BackupError> {
        while self.next.is_empty() {
            match self.parts.try_next().await? {
                Some(entries) => self.next = entries.into(),
                None => return Ok(None),
            }
        }
        Ok(self.next.pop_front())
    }

    /// Goes on to this key. Returns its value if this base has stored it.
    async fn find(&mut self, wanted: &Key) -> Result<Option<Value>, BackupError> {
        while let Some((key, value)) = self.next().await? {
            if key >= *wanted {
                return Ok(value.filter(|_| key == *wanted));
            }
        }
        Ok(None)
    }
}

/// Writes rows in transactions, several of them at the same time.
struct Rows<'a> {
    database: &'a Plimsoll,
    /// What is written next: for each key its last value.
    collected: BTreeMap<Key, Option<Value>>,
    bytes: usize,
    /// Transactions that write different keys.
    transactions: Tasks,
    count: u64,
}

impl<'a> Rows<'a> {
    fn new(database: &'a Plimsoll) -> Self {
        Self {
            database,
            collected: BTreeMap::new(),
            bytes: 0,
            transactions: Tasks::new(AT_ONCE),
            count: 0,
        }
    }

    async fn add(&mut self, key: Key, value: Option<Value>) -> Result<(), BackupError> {
        self.bytes += bytes_of(&key, value.as_ref());
        self.collected.insert(key, value);
        match self.bytes >= COLLECTED_BYTES {
            true => self.write().await,
            false => Ok(()),
        }
    }

    /// Waits until everything is written.
    async fn end(&mut self) -> Result<(), BackupError> {
        self.write().await?;
        self.transactions.end().await
    }

    /// Begins to write what was collected. Earlier values of the same keys must be written before.
    async fn write(&mut self) -> Result<(), BackupError> {
        self.transactions.end().await?;
        self.bytes = 0;
        let (mut next, mut bytes) = (Vec::new(), 0);
        for (key, value) in std::mem::take(&mut self.collected) {
            self.count += 1;
            let size = bytes_of(&key, value.as_ref());
            if !next.is_empty() && (next.len() >= KEYS || bytes + size > BYTES) {
                self.submit(std::mem::take(&mut next)).await?;
                bytes = 0;
            }
            bytes += size;
            next.push((key, value));
        }
        self.submit(next).await
    }

    async fn submit(&mut self, rows: Vec<(Key, Option<Value>)>) -> Result<(), BackupError> {
        self.transactions.add(write_surely(self.database.clone(), rows)).await
    }
}

/// Writes rows, and submits the transactions until they are known to have taken effect.
async fn write_surely(database: Plimsoll, rows: Vec<(Key, Option<Value>)>) -> Result<(), BackupError> {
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
    let id = database.next_id();
    for attempt in 1.. {
        match database.submit_raw(id, thunk).await {
            Ok(_) => return Ok(()),
            Err(error) if attempt < ATTEMPTS && error.is_worth_retrying() && !lacks_thunk(&error) => sleep(PAUSE).await,
            Err(error) => return Err(BackupError::Write(error)),
        }
    }
    unreachable!("the last attempt ends it")
}
