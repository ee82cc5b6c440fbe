//! What a replica has evaluated, in memory or on disk, behind one trait. A driver's executor thread
//! works on it.
//!
//! On disk the versions lie under one of two names. A snapshot of another replica is received under
//! the other name, and replaces the versions once it is whole and durable. Tests:
//! `tests/embedded.rs`.

mod healing;

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::executor::{
    Answer, BatchRun, Computed, DryRun, Search, SerialExecutor, SnapshotError, SnapshotIntake, SnapshotSource, Sought,
    Status,
};
use plimsoll_core::handoff::{Batch, ChunkTaken, Evaluated, SnapshotRequest};
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::{Direction, Key, KeyRange};
use plimsoll_core::limits::SNAPSHOT_CHUNK_BYTES_MAX;
use plimsoll_core::query::Query;
use plimsoll_core::thunk::{Registry, UnknownThunk};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{Transaction, Versioned};
use plimsoll_store::disk::Disk;
use plimsoll_store::versions::{DiskVersions, Flush, FlushReport, Flushed, FlushedVersions};
use plimsoll_store::{History, MemoryVersions, Portion, Space, StoreError, Versions};

/// Reads a piece of a snapshot. The state itself is not needed any more for this.
pub type PieceReader = Box<dyn FnOnce() -> Result<Vec<u8>, StoreError> + Send>;

/// What a replica has evaluated, and the snapshots that it sends and receives.
///
/// Methods that only read may run beside other reads, also in the middle of a batch. Only one
/// thread calls the methods that change the state.
///
/// After an error, the caller must not use the state any more, and the node stops. The only
/// exception is [`StoreError::Full`], which may pass.
pub trait ReplicaState: Send + Sync {
    /// Where the versions lie.
    type Versions: Versions;

    /// The executor, which evaluates batches and answers every read.
    fn executor(&self) -> &SerialExecutor<Self::Versions>;

    /// Evaluates a batch, which follows the one before.
    fn evaluate(&mut self, batch: &Batch) -> Result<Evaluated, StoreError> {
        let mut run = self.executor().begin(batch);
        while let Some(computed) = self.compute(&mut run) {
            self.apply(&mut run, computed);
        }
        self.finish(run)
    }

    /// Computes the result of the next record of a batch, see [`SerialExecutor::compute`].
    fn compute(&self, run: &mut BatchRun<'_>) -> Option<Computed> {
        self.executor().compute(run)
    }

    /// Applies the result of a record, see [`SerialExecutor::apply`].
    fn apply(&mut self, run: &mut BatchRun<'_>, computed: Computed);

    /// Ends the evaluation of a batch, see [`SerialExecutor::finish`].
    fn finish(&mut self, run: BatchRun<'_>) -> Result<Evaluated, StoreError>;

    /// Evaluates the following records with these thunks, see [`SerialExecutor::set_registry`].
    fn set_registry(&mut self, registry: Arc<Registry>);

    /// Reads the snapshot at `at`, see [`SerialExecutor::read`].
    fn read(&self, at: Hlc, query: &Query) -> Result<Answer, SnapshotError> {
        self.executor().read(at, query)
    }

    /// Reads one key of the snapshot at `at`, see [`SerialExecutor::get`].
    fn get(&self, at: Hlc, key: &Key) -> Result<Option<Versioned>, SnapshotError> {
        self.executor().get(at, key)
    }

    /// Reads a range of the snapshot at `at`, see [`SerialExecutor::scan`].
    fn scan(
        &self,
        at: Hlc,
        range: &KeyRange,
        portion: Portion,
        direction: Direction,
    ) -> Result<Vec<(Key, Versioned)>, SnapshotError> {
        self.executor().scan(at, range, portion, direction)
    }

    /// Returns what a transaction would do at the snapshot at `at`, see
    /// [`SerialExecutor::dry_run`].
    fn dry_run(&self, transaction: &Transaction, at: Hlc) -> Result<Result<DryRun, UnknownThunk>, SnapshotError> {
        self.executor().dry_run(transaction, at)
    }

    /// The evaluated bound: everything at or below it is evaluated.
    fn evaluated(&self) -> Hlc {
        self.executor().versions().evaluated()
    }

    /// Takes a search for changes one step further, see [`SerialExecutor::seek`].
    fn seek(&self, search: Search) -> Result<Sought, SnapshotError> {
        self.executor().seek(search)
    }

    /// What is known of a transaction.
    fn status(&self, id: TransactionId) -> Result<Status, StoreError>;

    /// The piece of a snapshot that answers a request, still to be read. None if no snapshot is of
    /// use, or not yet.
    fn piece(&self, request: &SnapshotRequest) -> Result<Option<PieceReader>, StoreError>;

    /// Adds a piece of the snapshot of another replica.
    fn add(&mut self, bytes: &[u8]) -> Result<ChunkTaken, StoreError>;

    /// Continues from the snapshot at `bound`, which has been received completely. Afterwards it is
    /// durable.
    fn restore(&mut self, bound: Hlc) -> Result<(), StoreError>;

    /// Discards the pieces that were received, also on disk.
    fn discard(&mut self) -> Result<(), StoreError>;

    /// Begins a flush, if it is worth it and no other flush is under way. The caller writes the
    /// flush, on another thread if that helps, and then [ends](ReplicaState::end_flush) it. The
    /// flush is worth it from `bytes_min` unflushed bytes on. Runs to merge and files to remove on
    /// the disk count as one byte.
    fn begin_flush(&mut self, bytes_min: u64) -> Option<Flush>;

    /// About how much memory the versions and outcomes take that the next flush frees.
    fn unflushed_memory_bytes(&self) -> u64 {
        0
    }

    /// The space on the disk, if there is one and it tells.
    fn space(&self) -> Option<Space> {
        None
    }

    /// The bytes of the versions on disk, if they are there.
    fn stored_bytes(&self) -> Option<u64> {
        None
    }

    /// Makes further flushes write the versions that newer ones cover too. The last flush of a
    /// process does, so that watches can resume after a restart as they could from the log.
    fn flush_history(&mut self) {}

    /// The state, if it is on disk.
    fn on_disk(&self) -> Option<&DiskState> {
        None
    }

    /// The same, for changes.
    fn on_disk_mut(&mut self) -> Option<&mut DiskState> {
        None
    }

    /// Ends a flush, whether it was written or has failed. Returns a report of what was written.
    /// Returns `None` if a snapshot has replaced these versions in the meantime.
    fn end_flush(&mut self, flushed: Flushed) -> Result<Option<FlushReport>, StoreError>;
}

/// Locks. Each change is one step, so the state is whole even if a thread has panicked.
fn lock<T>(lock: &Mutex<T>) -> MutexGuard<'_, T> {
    lock.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The same for the only holder of the lock, which does not wait.
fn own<T>(lock: &mut Mutex<T>) -> &mut T {
    lock.get_mut().unwrap_or_else(PoisonError::into_inner)
}

/// A replica whose versions are in memory. They do not survive the process, and nothing is lost
/// while it runs.
pub struct MemoryState {
    executor: SerialExecutor<MemoryVersions>,
    source: Mutex<SnapshotSource>,
    /// Whether a snapshot was requested in the middle of a batch. It is then taken at the end of
    /// the batch.
    is_awaited: AtomicBool,
    intake: SnapshotIntake,
}

impl MemoryState {
    /// A replica that has evaluated nothing.
    pub fn new(registry: Arc<Registry>) -> Self {
        Self {
            executor: SerialExecutor::new(registry, MemoryVersions::default()),
            source: Mutex::default(),
            is_awaited: AtomicBool::new(false),
            intake: SnapshotIntake::default(),
        }
    }
}

impl ReplicaState for MemoryState {
    type Versions = MemoryVersions;

    fn executor(&self) -> &SerialExecutor<MemoryVersions> {
        &self.executor
    }

    fn apply(&mut self, run: &mut BatchRun<'_>, computed: Computed) {
        self.executor.apply(run, computed);
    }

    fn finish(&mut self, run: BatchRun<'_>) -> Result<Evaluated, StoreError> {
        let evaluated = self.executor.finish(run);
        if std::mem::take(self.is_awaited.get_mut()) {
            own(&mut self.source).keep(self.executor.checkpoint());
        }
        Ok(evaluated)
    }

    fn set_registry(&mut self, registry: Arc<Registry>) {
        self.executor.set_registry(registry);
    }

    fn status(&self, id: TransactionId) -> Result<Status, StoreError> {
        Ok(self.executor.status(id))
    }

    fn piece(&self, request: &SnapshotRequest) -> Result<Option<PieceReader>, StoreError> {
        let newest = || {
            let is_possible = self.executor.is_between_batches();
            self.is_awaited.store(!is_possible, Ordering::Relaxed);
            is_possible.then(|| self.executor.checkpoint())
        };
        let piece = lock(&self.source).find(request, newest);
        Ok(piece.map(|piece| -> PieceReader { Box::new(move || Ok(piece.read(SNAPSHOT_CHUNK_BYTES_MAX))) }))
    }

    fn add(&mut self, bytes: &[u8]) -> Result<ChunkTaken, StoreError> {
        let Ok(taken) = self
            .intake
            .add(bytes, || Ok::<_, Infallible>(MemoryVersions::default()));
        Ok(taken)
    }

    fn restore(&mut self, bound: Hlc) -> Result<(), StoreError> {
        let checkpoint = self.intake.take(bound);
        self.executor = SerialExecutor::restore(self.executor.shared_registry(), checkpoint);
        Ok(())
    }

    fn discard(&mut self) -> Result<(), StoreError> {
        self.intake.discard();
        Ok(())
    }

    fn begin_flush(&mut self, _: u64) -> Option<Flush> {
        None
    }

    fn end_flush(&mut self, _: Flushed) -> Result<Option<FlushReport>, StoreError> {
        unreachable!("none is begun")
    }
}

/// What the names of all files of the versions begin with.
pub(super) const PREFIX: &str = "versions-";
/// The versions lie under one of these two names.
const NAMES: [&str; 2] = ["versions-a", "versions-b"];

/// This file exists if the second name is the current one.
const SECOND: &str = "versions-b.current";

/// A snapshot for other replicas keeps its files, so it is given up when none has asked for this
/// long.
const SNAPSHOT_KEPT_FOR: Duration = Duration::from_secs(30);

/// How a replica keeps its versions on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateOptions {
    /// Bytes of the versions on disk that may be kept in memory.
    pub cache_bytes: usize,
    /// About how many bytes the versions may take that were never written to disk, because newer
    /// versions cover them, see [`DiskVersions::retain`].
    pub retained_bytes: u64,
    /// How many bytes a piece of a snapshot may have. A piece with one entry may have more.
    pub piece_bytes: usize,
    /// After so many bytes of a snapshot have come, they are written to the disk.
    pub intake_bytes: u64,
}

impl Default for StateOptions {
    /// 64 MiB in memory of the versions on disk, 512 MiB of others, the largest pieces, and 32 MiB
    /// of them in memory.
    fn default() -> Self {
        Self {
            cache_bytes: 64 << 20,
            retained_bytes: 512 << 20,
            piece_bytes: SNAPSHOT_CHUNK_BYTES_MAX,
            intake_bytes: 32 << 20,
        }
    }
}

/// A replica whose versions are on disk.
pub struct DiskState {
    disk: Arc<dyn Disk>,
    options: StateOptions,
    /// The place of the current name.
    current: usize,
    executor: SerialExecutor<DiskVersions>,
    source: Mutex<SnapshotSource<FlushedVersions>>,
    /// The bits of the evaluated bound when a piece of it was last asked for.
    asked_at: AtomicU64,
    intake: SnapshotIntake<DiskVersions>,
    is_flushing: bool,
    /// Whether a snapshot has replaced the versions that are being flushed.
    is_overtaken: bool,
    /// Whether damage has kept the executor from reading its marks.
    lacks_marks: bool,
    /// Whether a snapshot waits for disk space.
    is_cramped: bool,
}

impl DiskState {
    /// Opens the replica on `disk` as the last flush left it. Without a flush it has evaluated
    /// nothing.
    ///
    /// # Errors
    ///
    /// See [`DiskVersions::open`].
    pub fn open(disk: Arc<dyn Disk>, registry: Arc<Registry>, options: StateOptions) -> Result<Self, StoreError> {
        let current = current(&*disk)?;
        let versions = open_versions(&disk, current, options.cache_bytes)?;
        Ok(Self::over((disk, current), versions, registry, options))
    }

    fn over(
        (disk, current): (Arc<dyn Disk>, usize),
        mut versions: DiskVersions,
        registry: Arc<Registry>,
        options: StateOptions,
    ) -> Self {
        versions.retain(options.retained_bytes);
        let executor = SerialExecutor::over(registry, versions);
        Self {
            lacks_marks: executor.versions().failure().is_some(),
            is_cramped: false,
            executor,
            asked_at: AtomicU64::new(0),
            source: Mutex::default(),
            intake: SnapshotIntake::default(),
            is_flushing: false,
            is_overtaken: false,
            current,
            options,
            disk,
        }
    }

    /// Opens the versions alone, as the last flush left them.
    pub(super) fn open_versions(disk: &Arc<dyn Disk>, cache_bytes: usize) -> Result<DiskVersions, StoreError> {
        open_versions(disk, current(&**disk)?, cache_bytes)
    }

    pub(crate) fn retain_among(&mut self, groups: usize) {
        self.executor.versions_mut().retain_among(groups);
    }

    pub fn resize_cache(&mut self, bytes: usize) {
        self.options.cache_bytes = bytes;
        self.versions().resize_cache(bytes);
    }

    /// Frees the space on `disk` that deleted versions have left, see [`DiskVersions::compact`].
    ///
    /// # Errors
    ///
    /// The same as for [`DiskState::open`].
    pub fn compact(disk: &Arc<dyn Disk>, options: StateOptions) -> Result<(), StoreError> {
        let current = current(&**disk)?;
        // The rest of a snapshot that was not received completely.
        remove_versions(&**disk, 1 - current)?;
        DiskVersions::compact(Arc::clone(disk), NAMES[current], options.cache_bytes)
    }

    /// Everything at or below this bound is durable.
    pub fn flushed(&self) -> Hlc {
        self.executor.versions().flushed()
    }

    /// Checks that the versions hold everything that the log beside them no longer has. `needed` is
    /// how far the log [needs](super::ReplicaLog::needs_versions) the versions.
    ///
    /// # Errors
    ///
    /// [`StoreError::Damaged`]: the versions do not reach so far. They were deleted, or are older
    /// than the log. A node that started with both would evaluate the rest of its log as if nothing
    /// had come before.
    pub fn check_reach(&self, needed: Hlc) -> Result<(), StoreError> {
        check_reach(&*self.disk, NAMES[self.current], self.flushed(), needed)
    }

    /// Deletes all versions on `disk`, because they are damaged. No node may have them open. The
    /// log stays, with everything that the node has acknowledged, voted and promised.
    ///
    /// Before a node starts from this log, the content of the versions must come from another
    /// source and be durable. The source is a log whose front was never dropped, or the snapshot of
    /// a peer. [`DiskState::check_reach`] checks it.
    ///
    /// # Errors
    ///
    /// The medium fails. Some versions may be deleted already.
    pub fn discard_versions(disk: &dyn Disk) -> Result<(), StoreError> {
        for place in [0, 1] {
            remove_versions(disk, place)?;
        }
        let failed = |action| move |error| StoreError::of_medium(disk, SECOND, action, error);
        if disk.names().map_err(failed("list"))?.iter().any(|name| name == SECOND) {
            disk.remove(SECOND).map_err(failed("remove"))?;
            disk.sync().map_err(failed("sync the directory of"))?;
        }
        Ok(())
    }

    /// Makes the other name the current one.
    fn switch(&mut self) -> Result<(), StoreError> {
        let disk = &self.disk;
        let failed = |action| move |error| StoreError::of_medium(&**disk, SECOND, action, error);
        if self.current == 0 {
            disk.open(SECOND).map_err(failed("create"))?;
        } else {
            disk.remove(SECOND).map_err(failed("remove"))?;
        }
        disk.sync().map_err(failed("sync the directory of"))?;
        self.current = 1 - self.current;
        Ok(())
    }
}

/// The place of the current name.
fn current(disk: &dyn Disk) -> Result<usize, StoreError> {
    let names = disk.names();
    let names = names.map_err(|error| StoreError::of_medium(disk, SECOND, "list", error))?;
    Ok(usize::from(names.iter().any(|name| name == SECOND)))
}

/// The name of the manifest of the current versions.
pub(super) fn manifest(disk: &dyn Disk) -> Result<&'static str, StoreError> {
    Ok(NAMES[current(disk)?])
}

pub(super) fn check_reach(disk: &dyn Disk, manifest: &str, flushed: Hlc, needed: Hlc) -> Result<(), StoreError> {
    if flushed >= needed {
        return Ok(());
    }
    Err(StoreError::Damaged {
        file: format!("{}/{manifest}", disk.path()),
        place: "the bound of the last flush".to_owned(),
        reason: format!(
            "it is {flushed}, but the log was truncated up to {needed}, so the transactions in between are lost"
        ),
    })
}

/// Removes the versions under one of the names, if there are any.
fn remove_versions(disk: &dyn Disk, place: usize) -> Result<(), StoreError> {
    DiskVersions::remove(disk, NAMES[place])
}

fn open_versions(disk: &Arc<dyn Disk>, place: usize, cache_bytes: usize) -> Result<DiskVersions, StoreError> {
    DiskVersions::open(Arc::clone(disk), NAMES[place], cache_bytes)
}

impl ReplicaState for DiskState {
    type Versions = DiskVersions;

    fn executor(&self) -> &SerialExecutor<DiskVersions> {
        &self.executor
    }

    fn apply(&mut self, run: &mut BatchRun<'_>, computed: Computed) {
        self.executor.apply(run, computed);
        self.executor.versions_mut().fail_if_missed();
    }

    fn on_disk(&self) -> Option<&Self> {
        Some(self)
    }

    fn on_disk_mut(&mut self) -> Option<&mut Self> {
        Some(self)
    }

    fn finish(&mut self, run: BatchRun<'_>) -> Result<Evaluated, StoreError> {
        self.forgive();
        let mut evaluated = self.executor.finish(run)?;
        evaluated.flushed = self.flushed().min(evaluated.upto);
        Ok(evaluated)
    }

    fn set_registry(&mut self, registry: Arc<Registry>) {
        self.executor.set_registry(registry);
    }

    fn status(&self, id: TransactionId) -> Result<Status, StoreError> {
        self.executor.status(id)
    }

    fn piece(&self, request: &SnapshotRequest) -> Result<Option<PieceReader>, StoreError> {
        self.asked_at.store(self.evaluated().bits(), Ordering::Relaxed);
        let mut failure = None;
        let flushed = || {
            let checkpoint = self.executor.flushed_checkpoint();
            checkpoint.map_err(|error| failure = Some(error)).ok()
        };
        let piece = lock(&self.source).find(request, flushed);
        let bytes_max = self.options.piece_bytes;
        let piece = piece.map(|piece| -> PieceReader { Box::new(move || piece.read(bytes_max)) });
        failure.map_or(Ok(piece), Err)
    }

    fn add(&mut self, bytes: &[u8]) -> Result<ChunkTaken, StoreError> {
        if let Some(waiting) = self.make_room_for(bytes.len() as u64)? {
            return Ok(waiting);
        }
        let (disk, current, options) = (&self.disk, self.current, self.options);
        let taken = self.intake.add(bytes, || {
            remove_versions(&**disk, 1 - current)?;
            let mut versions = open_versions(disk, 1 - current, options.cache_bytes)?;
            versions.retain(options.retained_bytes);
            versions.divide_like(self.executor.versions());
            Ok(versions)
        });
        match taken {
            Err(StoreError::Full { .. }) => Ok(self.put_off_first_piece(bytes)),
            taken => taken.inspect(|_| self.is_cramped = false),
        }
    }

    fn restore(&mut self, bound: Hlc) -> Result<(), StoreError> {
        let checkpoint = self.intake.take(bound);
        let mut executor = SerialExecutor::restore(self.executor.shared_registry(), checkpoint);
        let flushed = executor.begin_flush().write();
        executor.end_flush(flushed)?;
        self.switch()?;
        (self.is_overtaken, self.lacks_marks) = (self.is_flushing, false);
        self.versions()
            .alarm()
            .inspect(|alarm| executor.versions().tolerate(alarm));
        self.executor.versions().replace();
        self.executor = executor;
        own(&mut self.source).forget();
        remove_versions(&*self.disk, 1 - self.current)
    }

    fn discard(&mut self) -> Result<(), StoreError> {
        self.is_cramped = false;
        self.intake.discard();
        remove_versions(&*self.disk, 1 - self.current)
    }

    fn unflushed_memory_bytes(&self) -> u64 {
        self.executor.unflushed_memory_bytes()
    }

    fn space(&self) -> Option<Space> {
        self.executor.versions().space()
    }

    fn stored_bytes(&self) -> Option<u64> {
        Some(self.executor.versions().stored_bytes())
    }

    fn flush_history(&mut self) {
        self.executor.versions_mut().retain(0);
    }

    fn begin_flush(&mut self, bytes_min: u64) -> Option<Flush> {
        if self.evaluated() > Hlc::from_bits(*self.asked_at.get_mut()).plus(SNAPSHOT_KEPT_FOR) {
            own(&mut self.source).forget();
        }
        let worth = self.executor.unflushed_bytes() + u64::from(self.executor.versions().has_to_merge());
        let is_due = !self.is_flushing && self.versions().loss().is_none() && worth >= bytes_min;
        is_due.then(|| {
            self.is_flushing = true;
            self.executor.begin_flush()
        })
    }

    fn end_flush(&mut self, flushed: Flushed) -> Result<Option<FlushReport>, StoreError> {
        self.is_flushing = false;
        match std::mem::take(&mut self.is_overtaken) {
            true => Ok(None),
            false => self.executor.end_flush(flushed).map(Some),
        }
    }
}

/// Whether a replica has applied a switch.
pub fn has_switched(state: &impl ReplicaState) -> bool {
    state.executor().active.is_some()
}
