//! Reads a replica on the caller's own thread. Callers in the process of the replica can do this
//! without a message.
//!
//! The node decides beforehand how far the replica may be read, and
//! [publishes](crate::engine::state::published) this bound. If a read needs more than that, it
//! returns nothing. The caller then asks the node, which reports what is wrong or waits for what is
//! missing.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::engine::Caller;
use crate::engine::call::{Answer, Page};
use crate::engine::quota::share::ClientShare;
use crate::engine::state::dry_run::is_active;
use crate::engine::state::pipeline::{DiskJob, Pipeline};
use crate::engine::state::published::Published;
use crate::engine::state::shared::Shared;
use crate::engine::state::snapshot::Snapshot;
use crate::engine::worker::Worker;
use crate::executor::{Lease, Pager, SnapshotError};
use crate::replica::ReplicaState;
use plimsoll_core::limits::{PAGE_BYTES_MAX, QUERY_PARTS_MAX};
use plimsoll_core::query::{Query, ReadMode};
use plimsoll_core::thunk::coldness::LOCAL_COST_MAX;
use plimsoll_core::thunk::meter::Meter;
use plimsoll_core::thunk::query::{Queried, query_id};
use plimsoll_core::thunk::unwind::catch;
use plimsoll_core::thunk::{QueryFn, Registry, View};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::Abort;
use plimsoll_protocol::node::check_size;
use plimsoll_protocol::node::witness::Testimony;
use plimsoll_store::hurry::{Load, after_loading, as_guest, from_memory_or_load, hurried};

/// Longer answers are left to the reader's thread.
const SHORT_BYTES: usize = 16 << 10;

/// Reads a replica of this process on the calling thread. Clones read the same replica.
#[derive(Clone)]
pub struct LocalReader {
    published: Arc<Published>,
    /// The state ends with the threads of the replica. After that its files can be opened again.
    state: Weak<dyn AnyState>,
}

/// A local read that needs the disk.
#[derive(Debug)]
pub struct ColdRead {
    state: Weak<dyn AnyState>,
    at: Hlc,
    load: Option<Box<Load>>,
}

impl ColdRead {
    /// Has a disk thread read the first slice, unless `is_wanted` says no by then. If that fails,
    /// `receiver` is dropped, and the caller asks the node.
    pub fn start<R: Send + 'static>(self, query: Query, receiver: R, is_wanted: fn(&R) -> bool, send: fn(R, Page)) {
        let Some(state) = self.state.upgrade() else { return };
        let Some(threads) = state.pipeline().disk_threads.get() else {
            return;
        };
        (threads.spawn)(DiskJob::Read(Box::new(move || {
            let state = self.state.upgrade().filter(|_| is_wanted(&receiver));
            if let Some(page) = state.and_then(|state| after_loading(self.load, || state.await_slice(self.at, &query)))
            {
                send(receiver, page);
            }
        })));
    }
}

/// A state of any type.
trait AnyState: Send + Sync {
    /// The first slice of what a query finds at an evaluated snapshot. Returns `None` if the
    /// snapshot cannot be read, or not at once.
    fn read_slice(&self, at: Hlc, query: &Query) -> Option<Page>;

    /// The same for a thread that may wait for the worker.
    fn await_slice(&self, at: Hlc, query: &Query) -> Option<Page>;

    fn pipeline(&self) -> &Pipeline;

    /// Shows `read` an evaluated snapshot. Returns whether all of it could be read.
    fn show(&self, at: Hlc, read: &mut dyn FnMut(&dyn View)) -> bool;

    /// The whole answer to a query, if it is short and in memory.
    fn answer(&self, at: Hlc, query: &Query, share: Option<&Arc<ClientShare>>) -> Option<Answer>;

    /// See [`Shared::lease`].
    fn lease(&self, at: Hlc) -> Option<Result<Vec<Lease>, SnapshotError>>;
}

impl<S: ReplicaState> AnyState for Shared<S> {
    fn read_slice(&self, at: Hlc, query: &Query) -> Option<Page> {
        let mut pager = Pager::slice(at, PAGE_BYTES_MAX);
        Snapshot::at_once(self, at).read(query, &mut pager).ok()
    }

    fn show(&self, at: Hlc, read: &mut dyn FnMut(&dyn View)) -> bool {
        // Once the function has begun it has to wait, so it does not begin while the state is busy.
        if self.read_at_once().is_none() {
            return false;
        }
        let snapshot = Snapshot::for_guest(self, at);
        as_guest(|| catch(|| read(&snapshot))).is_ok() && snapshot.checked(()).is_ok()
    }

    fn await_slice(&self, at: Hlc, query: &Query) -> Option<Page> {
        Snapshot::applied(self, at)
            .read(query, &mut Pager::slice(at, PAGE_BYTES_MAX))
            .ok()
    }

    fn pipeline(&self) -> &Pipeline {
        Self::pipeline(self)
    }

    fn answer(&self, at: Hlc, query: &Query, share: Option<&Arc<ClientShare>>) -> Option<Answer> {
        let mut pager = Pager::slice(at, self.answers().room(share).min(SHORT_BYTES));
        let page = hurried(|| Snapshot::at_once(self, at).read(query, &mut pager))?.ok()?;
        (!pager.is_cut()).then(|| Answer::Rows(Ok(page), self.answers().hold(share, pager.taken())))
    }

    fn lease(&self, at: Hlc) -> Option<Result<Vec<Lease>, SnapshotError>> {
        // A process that lacks some groups never publishes a bound, but serves those that it has.
        if self.published().bound().is_none() && !self.is_partial() {
            return Some(Err(SnapshotError::Failed));
        }
        Self::lease(self, at)
    }
}

impl LocalReader {
    /// A reader of the replica to which this worker belongs.
    pub fn beside<S: ReplicaState + 'static>(worker: &Worker<S>) -> Self {
        let shared = worker.shared();
        let published = Arc::clone(shared.published());
        let state = Arc::downgrade(&shared);
        Self { published, state }
    }

    /// The same, unless the process must ask others for the keys of some groups.
    pub fn of_all_keys<S: ReplicaState + 'static>(worker: &Worker<S>) -> Option<Self> {
        (!worker.shared().is_partial()).then(|| Self::beside(worker))
    }

    /// How far the replica has evaluated; `None` while the node does not serve.
    pub fn evaluated(&self) -> Option<Hlc> {
        self.published.bound()
    }

    /// Reads the first page of a query, which ends after 256 KiB. Returns `None` if the caller must
    /// ask the node instead. That is so in these cases:
    ///
    /// - The node does not serve.
    /// - The snapshot is not evaluated yet, is no longer kept, or cannot be read.
    /// - The query is too large.
    /// - The state is being changed for longer than a moment.
    /// - The mode is [`ReadMode::Strict`] or [`ReadMode::Bounded`], which only the node can answer.
    ///
    /// It never waits for the disk, and returns a [`ColdRead`] instead.
    #[inline]
    pub fn read(&self, mode: ReadMode, query: &Query) -> Option<Result<Page, ColdRead>> {
        let at = self.snapshot(mode).filter(|_| query.parts() <= QUERY_PARTS_MAX)?;
        let state = self.state.upgrade()?;
        match from_memory_or_load(|| state.read_slice(at, query)) {
            Ok(page) => page.map(Ok),
            Err(load) => Some(Err(ColdRead {
                load,
                state: Weak::clone(&self.state),
                at,
            })),
        }
    }

    fn snapshot(&self, mode: ReadMode) -> Option<Hlc> {
        let evaluated = self.published.bound()?;
        match mode {
            ReadMode::Snapshot => Some(evaluated),
            ReadMode::After(timestamp) => (timestamp.hlc <= evaluated).then_some(evaluated),
            ReadMode::At(at) => (at <= evaluated).then_some(at),
            ReadMode::Strict | ReadMode::Bounded(_) => None,
        }
    }

    pub fn note_strict_read(&self, lasted: Duration) {
        self.published.strict_reads().note(lasted);
    }

    pub fn testimony(&self) -> Option<Testimony> {
        self.published.bound().and(self.published.notice().testimony)
    }

    /// Runs a query function, in the same cases as a [read](Self::read).
    pub(crate) fn run<T>(&self, mode: ReadMode, run: impl Fn(Hlc, &dyn View) -> Option<T>) -> Option<T> {
        let (at, mut result) = (
            self.snapshot(mode).filter(|_| self.published.notice().runs_queries)?,
            None,
        );
        let is_whole = self.state.upgrade()?.show(at, &mut |view| result = run(at, view));
        result.filter(|_| is_whole)
    }

    pub(crate) fn answer(&self, mode: ReadMode, query: &Query, share: Option<&Arc<ClientShare>>) -> Option<Answer> {
        self.state.upgrade()?.answer(self.snapshot(mode)?, query, share)
    }

    /// Keeps the snapshot at `at` until the leases are dropped: one for each group. Returns `None`
    /// if the state is being changed for longer than a moment. Try again then.
    ///
    /// # Errors
    ///
    /// The snapshot is no longer kept, or the replica does not serve.
    pub fn lease(&self, at: Hlc) -> Option<Result<Vec<Lease>, SnapshotError>> {
        match self.state.upgrade() {
            Some(state) => state.lease(at),
            None => Some(Err(SnapshotError::Failed)),
        }
    }

    /// What the reader's thread would answer, if that takes neither long nor the disk.
    pub fn answer_at_once(&self, at: Hlc, query: &Query, caller: &impl Caller) -> Option<Answer> {
        self.answer(ReadMode::At(at), query, caller.share())
    }

    /// The same for an attempt at a quorum read, which the engine has not seen. Counts it as
    /// strict.
    pub fn answer_testified(&self, mode: ReadMode, query: &Query, share: &Arc<ClientShare>) -> Option<Answer> {
        check_size(query).ok()?;
        let answer = self.answer(mode, query, Some(share))?;
        self.note_strict_read(Duration::ZERO);
        Some(answer)
    }

    /// Runs a query function on this thread. Returns `None` if this replica cannot, and
    /// `Some(None)` if it takes too long for that, is likely to wait for the disk, draws random
    /// numbers, or is not registered.
    pub fn run_query<Q: QueryFn>(
        &self,
        (mode, registry): (ReadMode, &Registry),
        query: &Q,
    ) -> Option<Option<Queried<Q::Output>>> {
        let id = query_id(Q::NAME);
        let Some((meter, coldness)) = registry.query_meters(&id).filter(|(_, coldness)| !coldness.is_cold()) else {
            return Some(None);
        };
        let (run, cost) = self.run(mode, |at, view| {
            let _timer = meter.and_then(Meter::start);
            let run = || {
                Queried::run((&id, registry.program(), None), (at, view), LOCAL_COST_MAX, |db| {
                    query.run(db)
                })
            };
            coldness.observe(|| is_active(registry, view, None).then(run))
        })?;
        if matches!(run.result, Err(Abort::TooCostly { .. } | Abort::Unseeded { .. })) {
            return Some(None);
        }
        meter.inspect(|meter| meter.count(run.result.as_ref().err(), cost));
        Some(Some(run))
    }
}

impl fmt::Debug for LocalReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LocalReader").field(&self.published).finish()
    }
}
