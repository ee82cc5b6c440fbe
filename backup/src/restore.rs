//! Restores a database from a backup.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};

use futures_util::{Stream, TryStreamExt};
use plimsoll::id::GroupId;
use plimsoll::key::{Key, Value};
use plimsoll::runtime::Plimsoll;
use plimsoll::time::Hlc;
use plimsoll_core::codec::DecodeError;
use plimsoll_core::table::own::{Findings, OwnTable};
use plimsoll_core::thunk::administer::BatchWriter;
use plimsoll_engine::executor::KeyChange;

use crate::archive::{Archive, decoded};
use crate::coverage::{Base, Span, bytes_of, name_of_changes, name_of_index, name_of_part};
use crate::error::BackupError;
use crate::part::Part;
use crate::target::{RESTORING, Target, check_empty, interrupted_plan, refuse_earlier_ids};
use crate::tasks::Tasks;

/// How many bytes of changes are collected before they are written.
const COLLECTED_BYTES: usize = 32 << 20;

/// How many transactions are under way at the same time.
const AT_ONCE: usize = 12;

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
        let mut batches = Batches::new(&target);
        write_base(self, &plan.bases, &mut batches).await?;
        write_changes(self, &plan.changes, at, &mut batches).await?;
        let rows = batches.count;
        declare_tables(database).await;
        target.clone().end().await?;
        Ok(Restored { at, rows })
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

/// Writes the entries of the first base. The values of those that have not changed come from the
/// earlier bases after it.
async fn write_base(archive: &Archive, bases: &[Base], batches: &mut Batches<'_>) -> Result<(), BackupError> {
    let mut base = Cursor::new(archive, &bases[0]);
    let mut earlier = Vec::from_iter(bases[1..].iter().map(|base| Cursor::new(archive, base)));
    let damaged = |reason| BackupError::Damaged {
        place: archive.place(),
        object: name_of_index(bases[0].begun),
        error: DecodeError::Malformed {
            expected: "base",
            reason,
        },
    };
    let mut last_key = None::<Vec<u8>>;
    while base.has_entry() || base.read_part().await? {
        let (key, mut value) = base.entry();
        if last_key.as_deref() >= Some(key) {
            return Err(damaged(format!("the key {} is out of order", Key::new(key))));
        }
        key.clone_into(last_key.get_or_insert_default());
        if value.is_none() {
            value = find(&mut earlier, key).await?;
        }
        if value.is_none() {
            return Err(damaged(format!("no earlier backup has the value of {}", Key::new(key))));
        }
        if let Some(full) = batches.add(key, value) {
            batches.submit(full).await?;
        }
        base.index += 1;
    }
    batches.end().await
}

/// Moves these cursors on to `wanted`, until one has its value.
async fn find<'a>(cursors: &'a mut [Cursor], wanted: &[u8]) -> Result<Option<&'a [u8]>, BackupError> {
    for cursor in cursors {
        if !cursor.seek(wanted).await? {
            continue;
        }
        if let (_, Some(value)) = cursor.entry() {
            return Ok(Some(value));
        }
    }
    Ok(None)
}

/// Writes the changes up to `at`. Several changes of one key become one, as far as memory allows.
async fn write_changes(
    archive: &Archive,
    spans: &[Span],
    at: Hlc,
    batches: &mut Batches<'_>,
) -> Result<(), BackupError> {
    let names = spans.iter().copied().map(name_of_changes).collect();
    let mut objects = pin!(archive.read_all(names, decoded::<Vec<KeyChange>>));
    let (mut collected, mut bytes) = (BTreeMap::new(), 0);
    while let Some(changes) = objects.try_next().await? {
        for change in changes.into_iter().filter(|change| change.timestamp.hlc <= at) {
            bytes += bytes_of(&change.key, change.value.as_ref());
            collected.insert(change.key, change.value);
            if bytes >= COLLECTED_BYTES {
                batches.write_all(std::mem::take(&mut collected)).await?;
                bytes = 0;
            }
        }
    }
    batches.write_all(collected).await
}

/// A position among the entries that one base has stored.
struct Cursor {
    parts: Pin<Box<dyn Stream<Item = Result<Part, BackupError>> + Send>>,
    part: Part,
    index: usize,
}

impl Cursor {
    fn new(archive: &Archive, base: &Base) -> Self {
        let names = (0..base.parts).map(|number| name_of_part(base.begun, number));
        Self {
            parts: Box::pin(archive.read_all(names.collect(), Part::decode)),
            part: Part::default(),
            index: 0,
        }
    }

    fn has_entry(&self) -> bool {
        self.index < self.part.count()
    }

    fn entry(&self) -> (&[u8], Option<&[u8]>) {
        self.part.entry(self.index)
    }

    /// Goes to the first entry of the next part. Returns whether there is one.
    async fn read_part(&mut self) -> Result<bool, BackupError> {
        while let Some(part) = self.parts.try_next().await? {
            self.part = part;
            self.index = 0;
            if self.has_entry() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Passes the keys below `wanted`. Returns whether it is then at that key.
    async fn seek(&mut self, wanted: &[u8]) -> Result<bool, BackupError> {
        while self.has_entry() || self.read_part().await? {
            let (key, _) = self.entry();
            if key >= wanted {
                return Ok(key == wanted);
            }
            self.index += 1;
        }
        Ok(false)
    }
}

/// Divides entries with ascending keys among transactions, several of which run at the same time.
struct Batches<'a> {
    target: &'a Target,
    /// Every group that owns one row of a transaction logs all of them, so each has its own.
    open: BTreeMap<GroupId, BatchWriter>,
    transactions: Tasks,
    count: u64,
}

impl<'a> Batches<'a> {
    fn new(target: &'a Target) -> Self {
        Self {
            target,
            open: BTreeMap::new(),
            transactions: Tasks::new(AT_ONCE),
            count: 0,
        }
    }

    /// Adds an entry. Returns the batch that had no room for it, which must be submitted.
    fn add(&mut self, key: &[u8], value: Option<&[u8]>) -> Option<(GroupId, BatchWriter)> {
        if key == RESTORING.as_bytes() {
            // An import has run beside the backup. Its marker must not replace the fence.
            return None;
        }
        self.count += 1;
        let owner = self.target.owner(key);
        let batch = self.open.entry(owner).or_default();
        if self.target.has_room(batch, key, value) {
            batch.push(key, value);
            return None;
        }
        let full = std::mem::take(batch);
        batch.push(key, value);
        Some((owner, full))
    }

    async fn submit(&mut self, (owner, batch): (GroupId, BatchWriter)) -> Result<(), BackupError> {
        let write = self.target.clone().write(owner, batch.finish());
        self.transactions.add(write).await
    }

    /// Waits until all entries are written. Keys may then begin anew, and come again.
    async fn end(&mut self) -> Result<(), BackupError> {
        for rest in std::mem::take(&mut self.open) {
            self.submit(rest).await?;
        }
        self.transactions.end().await
    }

    async fn write_all(&mut self, entries: BTreeMap<Key, Option<Value>>) -> Result<(), BackupError> {
        for (key, value) in entries {
            if let Some(full) = self.add(key.as_bytes(), value.as_ref().map(Value::as_bytes)) {
                self.submit(full).await?;
            }
        }
        self.end().await
    }
}
