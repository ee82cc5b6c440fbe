//! The state of a replica, which the worker changes and the reader reads.
//!
//! Only the worker locks it exclusively, and only for as long as it takes one record in. While a
//! thunk runs the lock is shared, so a thunk that runs for long does not stop reads. In a simulator
//! both machines take turns, and no lock ever waits.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, TryLockError};

use super::pipeline::Pipeline;
use super::published::Published;
use super::sync::{AtomicU8, Ordering, RwLock, RwLockReadGuard, RwLockWriteGuard, spin_loop};
use crate::engine::quota::ledger::AnswerLedger;
use crate::executor::{Known, Lease, SnapshotError, Status};
use crate::replica::{Recent, ReplicaState};
use plimsoll_core::groups::Layout;
use plimsoll_core::id::{GroupId, TransactionId};
use plimsoll_core::key::{Key, KeyRange};
use plimsoll_core::limits::ANSWERS_BYTES_MAX;
use plimsoll_core::time::Hlc;
use plimsoll_store::{StoreError, TableSizes, Versions, hurry};

/// A state behind a lock, and whether a watch waits for it to change.
#[derive(Debug)]
pub(crate) struct Shared<S> {
    pub(crate) id: GroupId,
    state: RwLock<S>,
    /// One of the three constants below.
    news: AtomicU8,
    /// The bytes of the answers of all readers.
    answers: Arc<AnswerLedger>,
    /// How much of the disk each table takes, as of the last flush.
    table_sizes: GroupSizes,
    /// The bound up to which the state may be read without a question to the node.
    published: Arc<Published>,
    /// The batches that are handed out for evaluation.
    pipeline: Arc<Pipeline>,
    /// The records that were evaluated last, for dumps and captures.
    recent: Mutex<Recent>,
    /// Set if this is the state of a root group.
    groups: OnceLock<Groups<S>>,
}

/// The bytes of each table on disk, by group.
pub(crate) type GroupSizes = Arc<Mutex<BTreeMap<GroupId, TableSizes>>>;

/// The states of the groups that a process holds.
#[derive(Debug)]
struct Groups<S> {
    layout: Arc<Layout>,
    /// Those of a process that holds all groups for good, which are read without a lock.
    states: BTreeMap<GroupId, Arc<Shared<S>>>,
    /// Those of any process. They come and go as groups move.
    held: Mutex<BTreeMap<GroupId, Arc<Shared<S>>>>,
}

impl<S> Groups<S> {
    fn held(&self) -> MutexGuard<'_, BTreeMap<GroupId, Arc<Shared<S>>>> {
        // Each change is one step.
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// No watch waits for a change.
const UNWANTED: u8 = 0;

/// The reader wants to be told of the next change.
const WANTED: u8 = 1;

/// The reader was told of a change, and has not looked yet. It will see later changes as well.
const TOLD: u8 = 2;

/// How often to pause between the attempts of a reader that must not wait. In all these are some
/// microseconds, which is longer than it takes to take in most records.
const PAUSES: [u32; 7] = [1, 2, 4, 8, 16, 32, 64];

/// The panic message after the worker has panicked with the state. So no other thread sees a state
/// that is half changed.
const WHOLE: &str = "the worker panicked while holding the state, so the replica stops";

impl<S> Shared<S> {
    pub(crate) fn new(id: GroupId, state: S, pipeline: Arc<Pipeline>) -> Arc<Self> {
        Arc::new(Self {
            id,
            state: RwLock::new(state),
            news: AtomicU8::new(UNWANTED),
            answers: AnswerLedger::new(ANSWERS_BYTES_MAX),
            table_sizes: Arc::default(),
            published: Published::new(),
            pipeline,
            recent: Mutex::default(),
            groups: OnceLock::new(),
        })
    }

    /// Makes this the state of a root group. The keys are in `states`.
    pub(crate) fn set_groups(&self, layout: Arc<Layout>, states: BTreeMap<GroupId, Arc<Self>>) {
        let held = Mutex::new(states.clone());
        let states = if layout.is_uniform() { states } else { BTreeMap::new() };
        let groups = Groups { layout, states, held };
        assert!(self.groups.set(groups).is_ok(), "the groups are set once");
    }

    /// Adds the state of a group that has moved here, or removes that of one that has moved away.
    pub(crate) fn set_group(&self, group: GroupId, state: Option<Arc<Self>>) {
        let mut held = self.groups.get().expect("only a root group has others").held();
        held.remove(&group);
        held.extend(state.map(|state| (group, state)));
    }

    /// The layout with which the cluster began; `None` without groups.
    pub(crate) fn layout(&self) -> Option<&Arc<Layout>> {
        self.groups.get().map(|groups| &groups.layout)
    }

    pub(crate) fn has_groups(&self) -> bool {
        self.groups.get().is_some()
    }

    /// The state of a group, if the process holds it.
    pub(crate) fn group(&self, group: GroupId) -> Option<Arc<Self>> {
        self.groups.get()?.held().get(&group).cloned()
    }

    /// Whether some keys are in other processes.
    pub(crate) fn is_partial(&self) -> bool {
        self.groups.get().is_some_and(|groups| !groups.layout.is_uniform())
    }

    /// The state that has `key`. The process must hold all groups.
    pub(crate) fn owner(&self, key: &Key) -> &Self {
        self.groups
            .get()
            .map_or(self, |groups| &groups.states[&groups.layout.map().owner(key)])
    }

    /// The same for a range; none without groups.
    pub(crate) fn owners(&self, range: &KeyRange) -> Option<Vec<&Self>> {
        let Groups { layout, states, .. } = self.groups.get()?;
        let owners = layout.map().scanned_by(range).iter();
        Some(owners.map(|group| &*states[&group]).collect())
    }

    /// The batches that are handed out for evaluation.
    pub(crate) fn pipeline(&self) -> &Arc<Pipeline> {
        &self.pipeline
    }

    /// The bound up to which the state may be read without a question to the node.
    pub(crate) fn published(&self) -> &Arc<Published> {
        &self.published
    }

    /// The records that were evaluated last. The worker needs this lock at the end of each batch,
    /// and may take it before that of the state, but never after.
    pub(crate) fn recent(&self) -> MutexGuard<'_, Recent> {
        // Each change is one step.
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How much of the disk each table takes. The worker notes it, and the engine reports it.
    pub(crate) fn table_sizes(&self) -> &GroupSizes {
        &self.table_sizes
    }

    /// The bytes that the answers to callers hold.
    pub(crate) fn answers(&self) -> &Arc<AnswerLedger> {
        &self.answers
    }

    /// The state, for reading. Hold the lock for one step only, because the worker waits for it.
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, S> {
        self.state.read().expect(WHOLE)
    }

    /// The same, but it returns `None` if the worker has panicked with the state.
    pub(crate) fn read_if_whole(&self) -> Option<RwLockReadGuard<'_, S>> {
        self.state.read().ok()
    }

    /// What `read` finds in the state. If that needs the disk, it waits without the lock, and is
    /// repeated.
    #[inline]
    pub(crate) fn look<T>(&self, mut read: impl FnMut(&S) -> T) -> T {
        hurry::patiently(|| read(&self.read()))
    }

    /// The state for a thread that must not wait. Returns `None` if the worker holds the state for
    /// longer than a moment, for example to install a snapshot of a peer. It also returns `None` if
    /// the worker has panicked with the state.
    pub(crate) fn read_at_once(&self) -> Option<RwLockReadGuard<'_, S>> {
        for pauses in PAUSES {
            match self.state.try_read() {
                Ok(state) => return Some(state),
                Err(TryLockError::Poisoned(_)) => return None,
                Err(TryLockError::WouldBlock) => (0..pauses).for_each(|_| spin_loop()),
            }
        }
        None
    }

    /// The state, for changes. Only the worker may call this.
    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, S> {
        self.state.write().expect(WHOLE)
    }

    /// The reader calls this before it looks at the state for a watch, which may then wait for a
    /// change.
    ///
    /// The worker asks for it after it has released the state. So either the reader sees the
    /// change, or the worker sees that the reader wants to be told. The lock orders the two, and no
    /// change is missed.
    pub(crate) fn want_news(&self) {
        self.turn(UNWANTED, WANTED);
    }

    /// The reader was told of a change, and is about to look at the state for every waiting watch.
    pub(crate) fn take_news(&self) {
        self.news.store(WANTED, Ordering::Relaxed);
    }

    /// No watch waits any more, so the reader need not be told of changes.
    pub(crate) fn want_no_news(&self) {
        self.turn(WANTED, UNWANTED);
    }

    /// The worker calls this after a change. Returns whether to tell the reader: this happens once,
    /// until the reader looks.
    pub(crate) fn has_news(&self) -> bool {
        self.turn(WANTED, TOLD)
    }

    fn turn(&self, from: u8, to: u8) -> bool {
        let turned = self
            .news
            .compare_exchange(from, to, Ordering::Relaxed, Ordering::Relaxed);
        turned.is_ok()
    }
}

impl<S: ReplicaState> Shared<S> {
    /// Leases the snapshot at `at` in every state that has keys. Returns `None` if that is not
    /// possible [at once](Shared::read_at_once).
    ///
    /// The worker collects versions while it holds the state alone. So it either sees a lease, or
    /// the lease is refused.
    pub(crate) fn lease(&self, at: Hlc) -> Option<Result<Vec<Lease>, SnapshotError>> {
        let lease = |owner: &Self| Some(owner.read_at_once()?.executor().lease(at));
        let Some(groups) = self.groups.get() else {
            return [self].into_iter().map(lease).collect();
        };
        let held = Vec::from_iter(groups.held().values().cloned());
        held.iter().map(|owner| lease(owner)).collect()
    }

    /// Has those of these keys fetched that are in this process, see [`Versions::expect`].
    pub(crate) fn announce(&self, keys: &[Key]) {
        let Some(layout) = self.layout() else {
            return hurry::patiently(|| {
                self.read_at_once()
                    .iter()
                    .for_each(|state| state.executor().versions().expect(keys.iter()))
            });
        };
        for state in layout.map().all().iter().filter_map(|group| self.group(group)) {
            state.announce(&Vec::from_iter(
                keys.iter().filter(|key| layout.map().owner(key) == state.id).cloned(),
            ));
        }
    }

    /// What the process knows of a transaction.
    pub(crate) fn status(&self, id: TransactionId) -> Result<Status, StoreError> {
        let Some(groups) = self.groups.get() else {
            return self.look(|state| state.status(id));
        };
        // Nothing is known of a group that is elsewhere.
        let (evaluated, known) = (Hlc::ZERO, Known::NotYet);
        let unknown = Status { evaluated, known };
        let status = |group| {
            self.group(group)
                .map_or(Ok(unknown.clone()), |one| one.noted_status(id))
        };
        let all = groups.layout.map().all().iter().map(status);
        all.reduce(|all, one| Ok(all?.and(one?))).expect("a map has a group")
    }

    /// What a group knows of a transaction, as far as its notes reach. The rest may still be
    /// skipped if another group's thunk ends the process (I-31).
    pub(crate) fn noted_status(&self, id: TransactionId) -> Result<Status, StoreError> {
        let evaluated = self.published.bound().unwrap_or_default();
        let known = match self.look(|state| state.status(id))?.known {
            Known::Settled { effective, .. } if effective.hlc > evaluated => Known::NotYet,
            known => known,
        };
        Ok(Status { evaluated, known })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reader_is_told_once_until_it_looks_and_never_while_no_watch_waits() {
        let shared = Shared::new(GroupId::ROOT, (), Arc::default());
        assert!(!shared.has_news(), "nobody watches");
        shared.want_news();
        assert!(shared.has_news());
        assert!(!shared.has_news(), "it is on its way already");
        // Another watch comes before the reader looks for the first one. The reader is still told
        // only once.
        shared.want_news();
        shared.want_no_news();
        assert!(!shared.has_news());
        shared.take_news();
        assert!(shared.has_news());
        shared.take_news();
        shared.want_no_news();
        assert!(!shared.has_news(), "nobody watches any more");
    }
}
