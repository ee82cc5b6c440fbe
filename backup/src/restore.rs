//! Restores a database from a backup.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;

use futures_util::{Stream, TryStreamExt};
use plimsoll::id::GroupId;
use plimsoll::key::{Key, Value};
use plimsoll::runtime::Plimsoll;
use plimsoll::time::Hlc;
use plimsoll_core::codec::DecodeError;
use plimsoll_core::table::own::{Findings, OwnTable};
use plimsoll_engine::executor::KeyChange;

use crate::archive::Archive;
use crate::coverage::{Base, Entries, bytes_of, name_of_changes, name_of_index, name_of_part};
use crate::error::BackupError;
use crate::target::{KEYS, RESTORING, Target, check_empty, interrupted_plan, refuse_earlier_ids};
use crate::tasks::Tasks;

/// About how many bytes one transaction has at most.
const BYTES: usize = 256 << 10;

/// How many bytes are collected before they are written. Several changes of one key become one.
const COLLECTED_BYTES: usize = 32 << 20;

/// How many transactions are under way at the same time.
const AT_ONCE: usize = 16;

/// The result of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The database is as it was at this moment.
    pub at: Hlc,
    /// How many entries were written and keys deleted. A key may count several times.
    pub rows: u64,
}

impl Archive {
    /// Writes the state of a moment into a database, which must have no data: the last moment that
    /// the archive covers, or `at`.
    ///
    /// Every object is verified first. Until the restore has ended, the database refuses other reads
    /// and writes. If it is interrupted, run it again, for any moment and from any archive.
    /// The new database does not know which transactions took effect in the old one, so it
    /// treats ids that were made before the restore as expired.
    ///
    /// # Errors
    ///
    /// See [`BackupError`]. After [`BackupError::NotEmpty`], [`BackupError::NotCovered`] and
    /// [`BackupError::Incomplete`] nothing was written.
    pub async fn restore(&self, database: &Plimsoll, at: Option<Hlc>) -> Result<Restored, BackupError> {
        let interrupted = interrupted_plan(database).await?;
        if interrupted.is_none()
            && let Err(error) = check_empty(database).await
        {
            // A moment that the archive lacks is named first. Verifying one that it has takes long.
            if !self.covers(at).await? {
                self.plan(None, at).await?;
            }
            return Err(error);
        }
        let (plan, at) = self.plan(interrupted.as_deref(), at).await?;
        refuse_earlier_ids(database).await?;
        let target = Target::begin(database, format!("{} {at}", plan.bases[0].begun)).await?;
        let mut rows = Rows::new(&target);
        let mut base = Reader::new(self, &plan.bases);
        while let Some((key, value)) = base.next().await? {
            rows.add(key, Some(value)).await?;
        }
        let changes = plan.changes.iter().copied().map(name_of_changes).collect();
        let mut changes = std::pin::pin!(self.read_all::<Vec<KeyChange>>(changes));
        while let Some(changes) = changes.try_next().await? {
            for change in changes.into_iter().filter(|change| change.timestamp.hlc <= at) {
                rows.add(change.key, change.value).await?;
            }
        }
        rows.end().await?;
        declare_tables(database).await;
        target.clone().write(vec![(RESTORING.into(), None)]).await?;
        Ok(Restored { at, rows: rows.count })
    }
}

/// The catalog is that of the backup now, which may lack indexes of this program. If a table is
/// refused, `table_ready` says why, and the rows are there for the program that wrote them.
async fn declare_tables(database: &Plimsoll) {
    for table in database.registry().tables() {
        let (thunk, arguments) = OwnTable {
            table,
            build: 0,
            program: 0,
        }
        .declaration(Findings::default());
        if let Err(error) = database.submit_encoded(database.next_id(), thunk, arguments).await {
            tracing::warn!(table = table.name(), %error, "cannot enter a table into the restored catalog");
        }
    }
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
    target: &'a Target,
    /// What is written next: for each key its last value.
    collected: BTreeMap<Key, Option<Value>>,
    bytes: usize,
    /// Transactions that write different keys.
    transactions: Tasks,
    count: u64,
}

impl<'a> Rows<'a> {
    fn new(target: &'a Target) -> Self {
        Self {
            target,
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
        // Every group that owns one row of a transaction logs all of them, so each has its own.
        let mut batches = BTreeMap::<GroupId, (Vec<_>, usize)>::new();
        for (key, value) in std::mem::take(&mut self.collected) {
            self.count += 1;
            let size = bytes_of(&key, value.as_ref());
            let (next, bytes) = batches.entry(self.target.owner(&key)).or_default();
            if !next.is_empty() && (next.len() >= KEYS || *bytes + size > BYTES) {
                self.submit(std::mem::take(next)).await?;
                *bytes = 0;
            }
            *bytes += size;
            next.push((key, value));
        }
        for (rest, _) in batches.into_values() {
            self.submit(rest).await?;
        }
        Ok(())
    }

    async fn submit(&mut self, rows: Vec<(Key, Option<Value>)>) -> Result<(), BackupError> {
        self.transactions.add(self.target.clone().write(rows)).await
    }
}
