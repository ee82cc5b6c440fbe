//! A machine's disk and the production stores on it. This module opens the stores, lets crashes
//! damage them, and checks that everything is there that was reported durable.
//!
//! The log and the versions are those of a real node. They are on the same simulated disk with
//! which the stores are tested. What they write is on it at the moment at which the machine's disk
//! has synced it. A crash in the middle leaves what a real crash would leave.

mod opening;
mod pauses;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plimsoll::id::{ClusterId, NodeId, StorageId};
use plimsoll::thunk::Registry;
use plimsoll::time::Hlc;
use plimsoll_core::codec::encode_plain;
use plimsoll_core::groups::{GroupId, Layout};
use plimsoll_engine::engine::{Budget, Done, LogWriter, Policy, Reader, Synced, Task, Work, Worker, Write};
use plimsoll_engine::replica::{DiskState, StateOptions};
use plimsoll_protocol::LogEntry;
use plimsoll_protocol::config::NodeConfig;
use plimsoll_store::disk::{self, Disk as _, Fault, SimulatedDisk};
use plimsoll_store::segments::{SegmentLog, SegmentOptions};
use plimsoll_store::versions::Flush;
use plimsoll_store::{Log, StoreError};
use plimsoll_workload::random::{Seed, Stream};

use self::pauses::Pauses;
use super::caller::Caller;
use super::faults::FaultCounts;
use super::journal::Unsynced;
use super::logged::Logged;
use crate::scenario::DiskFault;

pub(super) use opening::{Found, Trouble};

/// The log writer of a node, as a real node has it.
pub(super) type NodeLog = LogWriter<SegmentLog<LogEntry>>;

/// Bounds of versions, by their group. A cluster without groups is its root group.
pub(super) type Bounds = BTreeMap<GroupId, Hlc>;

/// Small sizes, so that a small world has several segments, runs and pieces.
const SEGMENTS: SegmentOptions = SegmentOptions {
    segment_bytes: 64 << 10,
    spares_max: 2,
};
const RUN_BYTES: usize = 16 << 10;
const STATE: StateOptions = StateOptions {
    cache_bytes: 1 << 20,
    retained_bytes: 64 << 10,
    piece_bytes: 8 << 10,
    intake_bytes: 12 << 10,
};

/// When a small world prunes and flushes.
pub(super) const POLICY: Policy = Policy {
    prune_bytes: 32 << 10,
    flush_bytes: 64 << 20,
    flush_after: Duration::from_secs(1),
    // Simulated machines report no processor time.
    flush_effort: Duration::MAX,
};

/// A crash interrupts the writes within this many disk operations.
const TORN_WITHIN: u64 = 24;

/// A disk, and what must be on it.
pub(super) struct Storage {
    node: NodeId,
    cluster: ClusterId,
    id: StorageId,
    registry: Arc<Registry>,
    layout: Option<Arc<Layout>>,
    disk: SimulatedDisk,
    pub(super) pauses: Pauses,
    notes: Unsynced,
    random: Stream,
    logged: Logged,
    /// What was written to the log since its last sync.
    pending: Vec<LogEntry>,
    /// What the next prune restates, and its floor.
    restated: Option<(Hlc, Vec<LogEntry>)>,
    /// The bound of the last flush or snapshot that was reported durable.
    flushed: Bounds,
    /// The bound of a flush that was interrupted by a crash or an error.
    flushing: Option<(GroupId, Hlc)>,
    /// The bound of a snapshot whose installation was interrupted by a crash or an error.
    installing: Bounds,
    /// The floor of a prune that was interrupted by a crash or an error.
    pruning: Option<Hlc>,
    /// Whether the disk had any fault.
    is_faulty: bool,
    /// Whether durable bits were flipped.
    is_rotten: bool,
    options: StateOptions,
    /// Whether versions were lost since the last start that succeeded.
    are_versions_lost: bool,
    /// Whether it has the versions of a rebuild, and no log yet.
    is_seeded: bool,
    /// The faults of earlier disks.
    happened: FaultCounts,
    copy: Option<Copied>,
    /// With a budget, the disk also tells its free space, as a real one does.
    budget: Option<Budget>,
}

/// A copy of what was durable on a disk, and what was known of it.
struct Copied {
    id: StorageId,
    disk: SimulatedDisk,
    logged: Logged,
    flushed: Bounds,
    is_faulty: bool,
    is_rotten: bool,
}

/// The open stores of a running node.
pub(super) struct Stores {
    pub(super) log: NodeLog,
    pub(super) worker: Worker<DiskState>,
    pub(super) reader: Reader<DiskState, Caller>,
}

impl Stores {
    /// Up to where the versions are durable.
    pub(super) fn flushed(&self) -> Bounds {
        self.worker
            .states()
            .map(|(group, state)| (group, state.flushed()))
            .collect()
    }

    /// The group and the bound of the flush that is under way.
    pub(super) fn flushing(&self, flush: &Flush) -> (GroupId, Hlc) {
        (self.worker.flushing().unwrap_or(GroupId::ROOT), flush.bound())
    }
}

impl Storage {
    /// An empty disk.
    pub(super) fn new(config: &NodeConfig, layout: Option<Arc<Layout>>, registry: Arc<Registry>, seed: Seed) -> Self {
        let (node, cluster, id) = (config.id, config.cluster, config.storage);
        let mut random = seed.stream(&format!("storage.{node}"));
        Self {
            disk: SimulatedDisk::new(random.bits()),
            pauses: Pauses::default(),
            notes: Unsynced::new(),
            node,
            cluster,
            id,
            registry,
            layout,
            random,
            logged: Logged::default(),
            pending: Vec::new(),
            restated: None,
            flushed: Bounds::new(),
            flushing: None,
            installing: Bounds::new(),
            pruning: None,
            is_faulty: false,
            is_rotten: false,
            options: STATE,
            are_versions_lost: false,
            is_seeded: false,
            happened: FaultCounts::new(),
            copy: None,
            budget: None,
        }
    }

    /// Stores that are opened from now on keep to this budget.
    pub(super) fn limit(&mut self, budget: Budget) {
        self.budget = Some(budget);
    }

    /// Stores that are opened from now on evaluate with these thunks.
    pub(super) fn install(&mut self, registry: Arc<Registry>) {
        self.registry = registry;
    }

    /// Stores that are opened now evaluate with these thunks.
    pub(super) fn registry(&self) -> Arc<Registry> {
        Arc::clone(&self.registry)
    }

    /// The groups of the cluster, if it has any.
    pub(super) fn layout(&self) -> Option<&Arc<Layout>> {
        self.layout.as_ref()
    }

    /// Keeps a copy of what is durable.
    pub(super) fn keep_copy(&mut self) {
        self.copy = Some(Copied {
            id: self.id,
            disk: self.disk.fork().crash(disk::Crash::LoseAll),
            logged: self.logged.clone(),
            flushed: self.flushed.clone(),
            is_faulty: self.is_faulty,
            is_rotten: self.is_rotten,
        });
    }

    /// Replaces this disk by the copy that was kept. Returns the copy's storage id. Returns `None`
    /// if there is no copy. Also returns `None` if the copy lacks so few writes that the node may
    /// have told no other of them: such a copy is as good as the disk.
    pub(super) fn bring_back(&mut self) -> Option<StorageId> {
        const LACKING_MIN: u64 = 5;
        let last = self.logged.last_write();
        let is_older = |copy: &Copied| copy.logged.last_write() + LACKING_MIN <= last;
        let copy = self.copy.take().filter(is_older)?;
        self.replace(copy.id);
        self.disk = copy.disk;
        self.disk.set_capacity(None);
        self.logged = copy.logged;
        self.flushed = copy.flushed;
        self.is_faulty = copy.is_faulty;
        self.is_rotten = copy.is_rotten;
        Some(copy.id)
    }

    /// Returns another disk with the same content, for another machine. No store may be open.
    pub(super) fn twin(&mut self) -> Self {
        Self {
            disk: self.disk.fork(),
            pauses: Pauses::default(),
            notes: self.notes.fork(),
            node: self.node,
            cluster: self.cluster,
            id: self.id,
            registry: Arc::clone(&self.registry),
            layout: self.layout.clone(),
            random: self.random.clone(),
            logged: self.logged.clone(),
            pending: Vec::new(),
            restated: None,
            flushed: self.flushed.clone(),
            flushing: self.flushing,
            installing: self.installing.clone(),
            pruning: self.pruning,
            is_faulty: self.is_faulty,
            is_rotten: self.is_rotten,
            options: self.options,
            are_versions_lost: self.are_versions_lost,
            is_seeded: false,
            happened: FaultCounts::new(),
            copy: None,
            budget: self.budget,
        }
    }

    /// Replaces this disk by an empty one.
    pub(super) fn replace(&mut self, id: StorageId) {
        self.happened = self.faults();
        self.disk = SimulatedDisk::new(self.random.bits());
        self.notes = Unsynced::new();
        self.id = id;
        self.logged = Logged::default();
        self.pending.clear();
        self.restated = None;
        self.flushed.clear();
        self.flushing = None;
        self.installing.clear();
        self.pruning = None;
        self.is_faulty = false;
        self.is_rotten = false;
        self.are_versions_lost = false;
    }

    /// Removes the notes of what is evaluated.
    pub(super) fn forget_notes(&mut self) {
        self.notes = Unsynced::new();
    }

    pub(super) fn unsynced(&self) -> &Unsynced {
        &self.notes
    }

    /// Whether durable bits were flipped.
    pub(super) fn is_rotten(&self) -> bool {
        self.is_rotten
    }

    /// The entries that the log has reported durable, and has not dropped.
    pub(super) fn logged(&self) -> impl Iterator<Item = &LogEntry> {
        self.logged.entries()
    }

    /// What was written to the log and is not durable yet.
    pub(super) fn pending(&self) -> impl Iterator<Item = &LogEntry> {
        self.pending.iter()
    }

    /// The bound of the last flush or snapshot that was reported durable.
    pub(super) fn flushed(&self, group: GroupId) -> Hlc {
        self.flushed.get(&group).copied().unwrap_or_default()
    }

    pub(super) fn disk(&self) -> &SimulatedDisk {
        &self.disk
    }

    /// How many bytes the disk holds.
    pub(super) fn used(&self) -> u64 {
        self.disk.used()
    }

    /// How many times each fault has happened to the disks of this machine.
    pub(super) fn faults(&self) -> FaultCounts {
        let mut counts = self.happened.clone();
        for (name, times) in self.disk.faults() {
            let kind = match name {
                "write error" => "disk-write-error",
                "sync error" => "disk-sync-error",
                "sync without space" => "disk-sync-full",
                "full" => "disk-full",
                "no descriptor" => "no-descriptor",
                "bit flip" => "disk-rot",
                "unsynced sector lost" => "disk-torn",
                _ => continue,
            };
            *counts.entry(kind).or_default() += times;
        }
        counts
    }

    /// Causes a fault of the disk. A full disk has space again after [`Storage::make_room`].
    pub(super) fn befall(&mut self, fault: DiskFault) {
        self.is_faulty = true;
        match fault {
            DiskFault::WriteError => self.disk.inject(Fault::WriteError),
            // File systems that allocate late report a full disk only at the sync.
            DiskFault::SyncError if self.logged.last_write().is_multiple_of(2) => self.disk.inject(Fault::SyncFull),
            DiskFault::SyncError => self.disk.inject(Fault::SyncError),
            DiskFault::Full => self.disk.set_capacity(Some(self.disk.used())),
            DiskFault::Rot => self.on_flipped(self.disk.flip_any().map(|(file, ..)| file)),
            DiskFault::RotLast => self.on_flipped(self.flip_last_entry()),
        }
    }

    /// Stores that are opened from now on read every block from the disk.
    pub(super) fn cache_nothing(&mut self, retains: bool) {
        self.options = StateOptions {
            cache_bytes: 0,
            retained_bytes: if retains { 4 << 10 } else { 0 },
            ..STATE
        };
    }

    /// The files, each with its length.
    pub(super) fn files(&self) -> Vec<(String, u64)> {
        // This is the world looking, and not the process that is short of descriptors.
        self.disk.refuse_descriptors(0);
        let sized = |name: String| Some((name.clone(), self.disk.open(&name).ok()?.len().ok()?));
        self.disk.names().into_iter().flatten().filter_map(sized).collect()
    }

    pub(super) fn flip(&mut self, file: String, offset: u64) {
        let bit = self.random.below(8) as u8;
        self.on_flipped(self.disk.flip(&file, offset, bit).then_some(file));
    }

    /// Notes in which file a bit was flipped, if any was.
    fn on_flipped(&mut self, file: Option<String>) {
        self.is_rotten |= file.is_some();
        if file.is_some_and(|name| is_segment(&name)) {
            self.logged.on_flipped();
        }
    }

    /// Flips a bit of the last entry that the log has reported durable, if there is one. Returns
    /// the file.
    fn flip_last_entry(&self) -> Option<String> {
        let mut entry = Vec::new();
        encode_plain(self.logged.entries().next_back()?, &mut entry);
        let durable = self.disk.fork().crash(disk::Crash::LoseAll);
        let mut names = durable.names().ok()?.into_iter().rev();
        names.find_map(|name| {
            let file = durable.open(&name).ok().filter(|_| is_segment(&name))?;
            let mut bytes = vec![0; file.len().ok()? as usize];
            file.read(0, &mut bytes).ok()?;
            let offset = bytes.windows(entry.len()).rposition(|found| found == entry)?;
            self.disk.flip(&name, offset as u64, 0).then_some(name)
        })
    }

    /// The disk has space again.
    pub(super) fn make_room(&mut self) {
        self.disk.set_capacity(None);
    }

    /// Adds to what the next sync of the log makes durable. After an error the node stops.
    pub(super) fn add(&mut self, log: &mut NodeLog, write: Write) -> Result<(), StoreError> {
        match &write {
            Write::Entries { entries, .. } => self.pending.extend(entries.iter().cloned()),
            Write::Prune { floor, restated } => self.restated = Some((*floor, restated.clone())),
        }
        log.add(write)
    }

    /// Makes durable what was written to the log. Returns also the entries that became durable.
    /// After an error the node stops.
    pub(super) fn sync(&mut self, log: &mut NodeLog) -> Result<(Synced<StoreError>, Vec<LogEntry>), StoreError> {
        let synced = log.sync().inspect_err(|_| self.logged.on_failed())?;
        let mut durable = Vec::new();
        if let Synced::Durable(_) = synced {
            durable = std::mem::take(&mut self.pending);
            self.logged.add(durable.clone(), log.log().log());
        }
        Ok((synced, durable))
    }

    /// Prunes the log, if that comes next. After an error the node stops.
    pub(super) fn prune(&mut self, log: &mut NodeLog) -> Result<(), StoreError> {
        if let Some((floor, restated)) = self.restated.take()
            && log.log().has_below(floor)
        {
            self.pruning = Some(floor);
            self.pending.extend(restated);
        }
        let first = log.log().log().first();
        log.prune()?;
        // Without space nothing was dropped, and what was restated is not durable.
        if log.log().log().first() > first {
            self.logged.add(std::mem::take(&mut self.pending), log.log().log());
        }
        self.pruning = None;
        Ok(())
    }

    /// Writes everything, as an undisturbed node does. After an error not all of it is durable.
    fn write_all(&mut self, log: &mut NodeLog, writes: Vec<Write>) -> Result<(), StoreError> {
        let mut writes = writes.into_iter().peekable();
        loop {
            while log.is_open()
                && let Some(write) = writes.next()
            {
                self.add(log, write)?;
            }
            if let (Synced::Full(error), _) = self.sync(log)? {
                return Err(error);
            }
            self.prune(log)?;
            if writes.peek().is_none() {
                return Ok(());
            }
        }
    }

    /// Notes up to where the versions report to be durable.
    pub(super) fn on_flushed(&mut self, stores: &Stores) {
        self.flushed = stores.flushed();
        self.notes.write_back();
    }

    /// Notes that the versions of a group are gone.
    pub(super) fn on_deleted(&mut self, group: GroupId) {
        self.flushed.remove(&group);
    }

    /// The machine stops in the middle of its writes. `writes` are those that a sync of the log is
    /// making durable. `writing` is what the versions write beside it.
    pub(super) fn crash(&mut self, mut stores: Stores, writes: Vec<Write>, writing: Vec<Writing>) {
        let mut done = Vec::<Done<Caller>>::new();
        let said = self.logged.clone();
        let pruned = writes.iter().find_map(|write| match write {
            Write::Prune { floor, .. } => Some(*floor),
            Write::Entries { .. } => None,
        });
        let is_log_first = self.random.chance(0.5);
        let torn_at = self.disk.operations() + 1 + self.random.below(TORN_WITHIN);
        self.disk.crash_at(torn_at);
        // No process learns the result of either.
        let mut writes = Some(writes);
        if is_log_first {
            let _ = self.write_all(&mut stores.log, writes.take().unwrap_or_default());
        }
        for writing in writing {
            match writing {
                Writing::Flush(flush) => {
                    self.flushing = Some(stores.flushing(&flush));
                    let _ = stores.worker.run(Work::EndFlush(flush.write()), &mut done);
                }
                Writing::Snapshot(work) => {
                    self.installing = snapshots_in(&work);
                    let _ = stores.worker.run(work, &mut done);
                }
            }
        }
        let _ = self.write_all(&mut stores.log, writes.take().unwrap_or_default());
        self.logged = said;
        self.pending.clear();
        self.restated = None;
        self.pruning = pruned.or(self.pruning);
        self.disk = self.disk.crash(disk::Crash::Random(self.random.bits()));
    }

    /// The process stops at an error of its stores, and the machine may stop too. `flushing` and
    /// `installing` are the bounds of a flush and of a snapshot that were not finished. Returns an
    /// error if no fault of the disk explains the error.
    pub(super) fn fail(
        &mut self,
        stores: Stores,
        error: &StoreError,
        flushing: Option<(GroupId, Hlc)>,
        installing: Bounds,
    ) -> Result<(), String> {
        self.pending.clear();
        self.restated = None;
        self.flushing = flushing;
        self.installing = installing;
        match error {
            StoreError::Damaged { .. } if self.is_rotten => {}
            _ if !self.is_faulty || matches!(error, StoreError::Damaged { .. }) => return Err(error.to_string()),
            _ => {}
        }
        drop(stores);
        self.disk = match self.random.chance(0.5) {
            true => self.disk.reopen(),
            false => self.disk.crash(disk::Crash::Random(self.random.bits())),
        };
        Ok(())
    }
}

/// Whether a file is a segment of the log.
fn is_segment(name: &str) -> bool {
    name.starts_with("log-0")
}

/// Writes that a crash can interrupt, beside a sync of the log.
pub(super) enum Writing {
    Flush(Flush),
    /// Work that installs snapshots.
    Snapshot(Work),
}

/// The snapshots that some work installs.
pub(super) fn snapshots_in(work: &Work) -> Bounds {
    let installed = |(group, task): &(GroupId, Task)| match task {
        Task::Restore(bound) => Some((*group, *bound)),
        _ => None,
    };
    match work {
        Work::Tasks { tasks, .. } => tasks.iter().filter_map(installed).collect(),
        _ => Bounds::new(),
    }
}
