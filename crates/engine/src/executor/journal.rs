//! The journal: what users' thunks returned and wrote, kept until every replica has flushed it.
//!
//! A replica that restarts takes the results of the records in its log from here, and runs no thunk
//! a second time. So what it has acknowledged does not depend on the code with which it restarts.
//! Results are written before anyone is told of them, but not synced: the operating system keeps
//! what a process has written. Built-in thunks give the same results in every release, and have no
//! entries. See `docs/internals/storage.md#the-journal`. Tests: `tests/storage/journal.rs`.

mod bounds;
mod files;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use super::decided::{Decreed, EarlierResults};
pub(crate) use bounds::StoredBound;
pub(crate) use files::Copied;
use files::{Files, Stored};
pub use files::{JournalCursor, JournalPage};
use plimsoll_core::codec;
use plimsoll_core::id::GroupId;
use plimsoll_core::key::Value;
use plimsoll_core::record::Voiding;
use plimsoll_core::thunk::build::Build;
use plimsoll_core::thunk::{Effects, RESERVED_PREFIX};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::Transaction;
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;

/// The journal of one replica. Clones share it. The default one keeps nothing.
#[derive(Clone, Debug, Default)]
pub struct Journal(Option<Arc<Shared>>);

/// A journal that does not keep its folder open.
#[derive(Clone, Debug, Default)]
pub struct WeakJournal(Weak<Shared>);

#[derive(Debug)]
struct Shared {
    files: Mutex<Files>,
    /// The encoded results that come from earlier processes or from other replicas.
    inherited: Mutex<BTreeMap<Timestamp, Stored>>,
    /// The bits of the highest time among them, so that later records need no lock.
    inherited_upto: AtomicU64,
    /// The bits of the bound up to which no replica needs results any more.
    floor: AtomicU64,
    decreed: Mutex<Decreed>,
    /// The bits of the start of the last epoch whose decree has voided or skipped records.
    voided_upto: AtomicU64,
    /// The other builds whose records this process runs, each up to a time.
    stands_in: Mutex<BTreeMap<Build, Hlc>>,
    bounds: Mutex<BTreeMap<GroupId, StoredBound>>,
}

/// Locks. Each change is one step, so the state is whole even if a thread has panicked.
fn lock<T>(lock: &Mutex<T>) -> MutexGuard<'_, T> {
    lock.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Journal {
    /// Opens the journal on `disk`, beside versions that are durable up to `flushed`.
    ///
    /// # Errors
    ///
    /// The files cannot be read. A torn or damaged end is no error.
    pub fn open(disk: Arc<dyn Disk>, flushed: Hlc) -> Result<Self, StoreError> {
        let bounds = Mutex::new(bounds::load(&*disk)?);
        let (files, results) = Files::open(disk, flushed)?;
        let inherited = BTreeMap::from_iter(results);
        let highest = inherited.last_key_value().map_or(Hlc::ZERO, |(at, _)| at.hlc);
        Ok(Self(Some(Arc::new(Shared {
            files: Mutex::new(files),
            inherited: Mutex::new(inherited),
            inherited_upto: AtomicU64::new(highest.bits()),
            floor: AtomicU64::new(0),
            decreed: Mutex::default(),
            voided_upto: AtomicU64::new(0),
            stands_in: Mutex::default(),
            bounds,
        }))))
    }

    /// Reads all results above a bound from the journal on `disk`, and changes nothing there.
    ///
    /// # Errors
    ///
    /// The files cannot be read.
    pub fn read(disk: &dyn Disk, above: Hlc) -> Result<Vec<(Timestamp, Value)>, StoreError> {
        Ok(files::page(disk, above, JournalCursor::default(), usize::MAX)?.results)
    }

    /// The effects in one of these results; `None` if the bytes are none.
    pub fn effects_of(result: &Value) -> Option<Effects> {
        let (outcome, writes, cost) = codec::decode_verified(result.as_bytes()).ok()?;
        Some(Effects { outcome, writes, cost })
    }

    /// The result that holds these effects.
    pub(crate) fn result_of(effects: &Effects) -> Value {
        let mut bytes = Vec::new();
        encode(effects, &mut bytes);
        Value::new(bytes)
    }

    /// The next results above a bound, for another replica: about `bytes` of them at most.
    ///
    /// # Errors
    ///
    /// The files cannot be read.
    pub fn page(&self, above: Hlc, from: JournalCursor, bytes: usize) -> Result<JournalPage, StoreError> {
        match &self.0 {
            // The lock keeps files from being renamed or removed meanwhile.
            Some(shared) => files::page(lock(&shared.files).disk(), above, from, bytes),
            None => Ok(JournalPage::default()),
        }
    }

    /// Takes over results for records that have none here, and writes them. Call it before the
    /// replica evaluates these records.
    pub fn adopt(&self, results: impl IntoIterator<Item = (Timestamp, Value)>) {
        let Some(shared) = &self.0 else { return };
        let (mut files, mut inherited) = (lock(&shared.files), lock(&shared.inherited));
        for (at, result) in results {
            inherited.entry(at).or_insert_with(|| files.adopt(at, result));
            shared.inherited_upto.fetch_max(at.hlc.bits(), Ordering::Relaxed);
        }
        files.write();
    }

    /// A handle for those that may outlive the replica.
    pub fn downgrade(&self) -> WeakJournal {
        WeakJournal(self.0.as_ref().map(Arc::downgrade).unwrap_or_default())
    }

    /// Whether the record at `at` has a result from an earlier process or another replica.
    pub fn has(&self, at: Timestamp) -> bool {
        self.inherited(at).is_some()
    }

    /// No result from an earlier process or another replica lies above this.
    pub(crate) fn inherited_upto(&self) -> Hlc {
        let upto = |shared: &Arc<Shared>| Hlc::from_bits(shared.inherited_upto.load(Ordering::Relaxed));
        self.0.as_ref().map_or(Hlc::ZERO, upto)
    }

    /// How many bytes of results it had when it was opened; `None` if some were damaged.
    pub(crate) fn sound_bytes(&self) -> Option<u64> {
        lock(&self.0.as_ref()?.files).sound_bytes
    }

    /// The same for the journal on `disk`, which is not changed.
    pub(crate) fn sound_bytes_on(disk: &dyn Disk) -> Option<u64> {
        files::scan(disk, Hlc::ZERO, &mut |_, _| {}).ok()?.1
    }

    /// How many bytes of results it has now.
    pub(crate) fn bytes(&self) -> u64 {
        self.0.as_ref().map_or(0, |shared| lock(&shared.files).bytes())
    }

    /// All records with a result from an earlier process or another replica.
    pub(crate) fn records(&self) -> BTreeSet<Timestamp> {
        let records = |shared: &Arc<Shared>| lock(&shared.inherited).keys().copied().collect();
        self.0.as_ref().map(records).unwrap_or_default()
    }

    #[inline]
    fn inherited(&self, at: Timestamp) -> Option<Stored> {
        let shared = self.0.as_ref()?;
        let may_have = at.hlc.bits() <= shared.inherited_upto.load(Ordering::Relaxed);
        may_have.then(|| lock(&shared.inherited).get(&at).cloned())?
    }

    /// The effects that a record had when it was evaluated before.
    #[inline]
    pub(crate) fn recall(&self, at: Timestamp, transaction: &Transaction) -> Option<Effects> {
        let stored = self.inherited(at).filter(|_| runs_users_code(transaction))?;
        let shared = self.0.as_ref()?;
        let result = lock(&shared.files).load(stored);
        let effects = result.as_ref().and_then(Self::effects_of);
        if effects.is_none() {
            // Another replica may have a sound copy.
            lock(&shared.inherited).remove(&at);
        }
        effects
    }

    /// Notes the decree that begins an epoch at `start`. The log keeps it, so nothing is written.
    pub(crate) fn void(&self, voiding: Voiding, start: Hlc) {
        if let Some(shared) = &self.0 {
            lock(&shared.decreed).void(voiding, start);
            shared.voided_upto.fetch_max(start.bits(), Ordering::Relaxed);
        }
    }

    /// The same for a decree that skips a record, which may have been handed out before.
    pub fn skip(&self, record: Timestamp, start: Hlc) {
        if let Some(shared) = &self.0 {
            lock(&shared.decreed).skip(record);
            shared.voided_upto.fetch_max(start.bits(), Ordering::Relaxed);
        }
    }

    /// The effects that a decree has given a record, in place of those of its thunk.
    #[inline]
    pub(crate) fn decreed(&self, at: Timestamp, transaction: &Transaction) -> Option<Effects> {
        let shared = self.0.as_ref()?;
        if at.hlc.bits() > shared.voided_upto.load(Ordering::Relaxed) {
            return None;
        }
        lock(&shared.decreed).effects(at, transaction)
    }

    /// Whether an epoch that has ended with a voiding lies between two records.
    pub(crate) fn has_voiding_between(&self, earlier: Timestamp, later: Timestamp) -> bool {
        let shared = self.0.as_ref();
        shared.is_some_and(|shared| lock(&shared.decreed).has_voiding_between(earlier, later))
    }

    /// The last record of a group up to which this replica has [kept](Self::keep) all results.
    pub(crate) fn stored_bound(&self, group: GroupId) -> StoredBound {
        let found = |shared: &Arc<Shared>| lock(&shared.bounds).get(&group).copied();
        self.0.as_ref().and_then(found).unwrap_or_default()
    }

    /// Makes the held results of these groups durable, and then their bounds. Returns
    /// whether a bound has risen.
    pub(crate) fn keep(&self, held: &[(GroupId, RangeInclusive<Timestamp>)]) -> bool {
        let bounds = held.iter().map(|(group, records)| (*group, *records.end()));
        let risen = Vec::from_iter(bounds.filter(|(group, last)| self.stored_bound(*group).known() < Some(*last)));
        let first = held.iter().map(|(_, records)| *records.start()).min();
        let due = self.0.as_ref().zip(first).filter(|_| !risen.is_empty());
        due.is_some_and(|(shared, first)| shared.keep(first, &risen).is_ok())
    }

    pub(crate) fn stand_in(&self, build: Build, upto: Hlc) {
        if let Some(shared) = &self.0 {
            lock(&shared.stands_in).insert(build, upto);
        }
    }

    pub(crate) fn stands_in(&self, at: Timestamp, build: Build) -> bool {
        self.0
            .as_ref()
            .is_some_and(|shared| lock(&shared.stands_in).get(&build) >= Some(&at.hlc))
    }

    /// No result here lies above this.
    pub(crate) fn highest(&self) -> Hlc {
        self.0.as_ref().map_or(Hlc::MAX, |shared| lock(&shared.files).highest())
    }

    /// Whether the files have a result of one of these records, or cannot be read.
    pub(crate) fn may_hold(&self, records: &[Timestamp]) -> bool {
        let Some(first) = records.iter().min() else {
            return false;
        };
        let mut from = Some(JournalCursor::default());
        while let Some(cursor) = from {
            match self.page(first.hlc.prev(), cursor, 1 << 20) {
                Ok(page) if page.results.iter().all(|(found, _)| !records.contains(found)) => from = page.next,
                _ => return true,
            }
        }
        false
    }

    /// The next written bytes of the files that have results above a bound, and where they begin.
    pub(crate) fn bytes_from(&self, above: Hlc, from: JournalCursor) -> Option<(JournalCursor, Vec<u8>)> {
        lock(&self.0.as_ref()?.files).bytes_from(above, from)
    }

    /// Notes the effects of a record that was just evaluated. They must not rest on a failed read.
    pub(crate) fn note(&self, at: Timestamp, transaction: &Transaction, effects: &Effects) {
        if let Some(shared) = self.0.as_ref().filter(|_| runs_users_code(transaction)) {
            lock(&shared.files).add(at, |bytes| encode(effects, bytes));
        }
    }

    /// Writes what was noted. Returns the highest time of a result that could not be written in
    /// this process, or [`Hlc::ZERO`].
    pub(crate) fn write(&self) -> Hlc {
        self.0.as_ref().map_or(Hlc::ZERO, |shared| lock(&shared.files).write())
    }

    /// Makes everything durable. Returns whether that has succeeded.
    pub(crate) fn sync(&self) -> bool {
        self.0.as_ref().is_none_or(|shared| lock(&shared.files).sync())
    }

    /// Ends the present file, because a flush begins that covers its results.
    pub(crate) fn seal(&self) {
        if let Some(shared) = &self.0 {
            lock(&shared.files).seal();
        }
    }

    /// Notes that no replica needs the results at or below this bound.
    pub(crate) fn release(&self, floor: Hlc) {
        if let Some(shared) = &self.0 {
            shared.floor.fetch_max(floor.bits(), Ordering::Relaxed);
        }
    }

    /// Drops what is not needed now that the versions are durable up to `flushed`.
    /// `forgets` gets the highest time and the bytes of each file before it goes.
    pub(crate) fn tidy(&self, flushed: Hlc, forgets: &mut dyn FnMut(Hlc, u64)) {
        let Some(shared) = &self.0 else { return };
        let floor = Hlc::from_bits(shared.floor.load(Ordering::Relaxed));
        lock(&shared.files).remove_old(floor.min(flushed), flushed, forgets);
        lock(&shared.inherited).retain(|at, _| at.hlc > flushed);
    }

    /// Writes nothing from now on, like a simulated process that has ended.
    pub(crate) fn abandon(&self) {
        if let Some(shared) = &self.0 {
            lock(&shared.files).abandon();
        }
    }
}

impl EarlierResults for Journal {
    fn decreed(&self, at: Timestamp, transaction: &Transaction) -> Option<Effects> {
        Self::decreed(self, at, transaction)
    }

    fn journalled(&self, at: Timestamp, transaction: &Transaction) -> Option<Effects> {
        self.recall(at, transaction)
    }

    fn stands_in(&self, at: Timestamp, build: Build) -> bool {
        Self::stands_in(self, at, build)
    }
}

impl Shared {
    fn keep(&self, first: Timestamp, risen: &[(GroupId, Timestamp)]) -> io::Result<()> {
        let mut files = lock(&self.files);
        files.rewrite_lost(lock(&self.inherited).range(first..))?;
        let unsynced = files.unsynced(first.hlc)?;
        // The engine goes on sending results meanwhile.
        drop(files);
        let synced = unsynced.sync();
        lock(&self.files).on_synced(&unsynced, synced.is_ok());
        let may_be_new = lock(&self.bounds).is_empty();
        synced.and_then(|()| bounds::store(&*unsynced.disk, risen, may_be_new))?;
        lock(&self.bounds).extend(risen.iter().map(|(group, last)| (*group, StoredBound::Upto(*last))));
        Ok(())
    }
}

impl WeakJournal {
    /// The journal, which keeps nothing once its replica has stopped.
    pub fn upgrade(&self) -> Journal {
        Journal(self.0.upgrade())
    }
}

fn encode(effects: &Effects, bytes: &mut Vec<u8>) {
    codec::encode_plain(&(&effects.outcome, effects.writes.len()), bytes);
    codec::encode_writes(&effects.writes, bytes);
    codec::encode_plain(&effects.cost, bytes);
}

fn runs_users_code(Transaction { call, .. }: &Transaction) -> bool {
    // A built-in thunk with terms may maintain a table, or call a thunk of the program.
    !call.thunk.name.starts_with(RESERVED_PREFIX) || !call.is_bare() || call.is_switch()
}
