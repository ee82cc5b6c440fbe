//! One machine of a walk: its clocks, its disk, and the process that runs on it.
//!
//! Versions are in memory. A flush copies them to the disk as a checkpoint, and the engine is told
//! the bound of that copy. So a restart evaluates again, and needs contributions again.

use std::collections::BTreeMap;
use std::sync::Arc;

use plimsoll_core::groups::{GroupId, Layout};
use plimsoll_core::limits::SNAPSHOT_CHUNK_BYTES_MAX;
use plimsoll_core::thunk::Registry;
use plimsoll_core::time::{Hlc, Monotonic, Now, WallTime};
use plimsoll_engine::engine::{Caller, Engine, Gate, Policy, Reader, Shape, Worker, Write};
use plimsoll_engine::executor::{Checkpoint, ChunkCursor};
use plimsoll_engine::replica::{MemoryState, ReplicaLog, ReplicaState};
use plimsoll_protocol::config::NodeConfig;
use plimsoll_protocol::host::Restart;
use plimsoll_protocol::{LogEntry, Recovered, SyncMark};
use plimsoll_store::MemoryLog;

/// After so many bytes a log may lose its front.
const PRUNE_BYTES: usize = 2_000;

/// The number of a call.
pub(super) struct Client(pub(super) u64);

impl Caller for Client {
    fn is_gone(&self) -> bool {
        false
    }
}

/// What outlives a crash, and the process.
pub(super) struct Machine {
    config: NodeConfig,
    /// How far its wall clock is ahead, and how far both clocks go in a true millisecond.
    pub(super) ahead_ms: u64,
    pub(super) pace_us: u64,
    log: ReplicaLog<MemoryLog<LogEntry>>,
    pub(super) versions: BTreeMap<GroupId, Checkpoint>,
    pub(super) process: Option<Process>,
}

/// What a crash destroys.
pub(super) struct Process {
    pub(super) engine: Engine<Client>,
    pub(super) worker: Worker<MemoryState>,
    pub(super) reader: Reader<MemoryState, Client>,
    pub(super) gate: Arc<Gate>,
}

impl Machine {
    pub(super) fn new(config: NodeConfig) -> Self {
        Self {
            config,
            ahead_ms: 0,
            pace_us: 1_000,
            log: open(MemoryLog::default()).0,
            versions: BTreeMap::new(),
            process: None,
        }
    }

    /// What its clocks show at a true time.
    pub(super) fn now(&self, now_ms: u64) -> Now {
        let passed_us = now_ms * self.pace_us;
        Now {
            wall: WallTime(crate::settings::wall().0 + self.ahead_ms * 1_000 + passed_us),
            monotonic: Monotonic(passed_us),
        }
    }

    /// Starts a process from what is on the disk.
    pub(super) fn start(&mut self, layout: &Arc<Layout>, registry: &Arc<Registry>, now_ms: u64) {
        let (log, recovered) = open(self.log.log().clone());
        let state = |group| {
            assert!(
                log.needs_versions(group) <= self.flushed(group),
                "the log has lost records of {group}"
            );
            let mut state = MemoryState::new(Arc::clone(registry));
            if let Some(checkpoint) = self.versions.get(&group) {
                let whole = checkpoint
                    .chunk(&ChunkCursor::default(), SNAPSHOT_CHUNK_BYTES_MAX)
                    .to_bytes();
                state
                    .add(&whole)
                    .and_then(|_| state.restore(checkpoint.bound()))
                    .expect("memory does not fail");
            }
            state
        };
        let (id, gate) = (self.config.id, Gate::new(1_000));
        let policy = Policy {
            prune_bytes: PRUNE_BYTES,
            ..Policy::default()
        };
        let states = layout.held_by(id).iter().map(|group| (group, state(group))).collect();
        let worker = Worker::new(id, state(GroupId::ROOT), policy)
            .with_groups(layout, states)
            .expect("memory does not fail");
        let flushed = worker
            .states()
            .map(|(group, state)| (group, state.evaluated()))
            .collect();
        let restart = Restart {
            recovered: &recovered,
            flushed: &flushed,
            now: self.now(now_ms).monotonic,
        };
        self.config.seed += 1;
        let restart = (now_ms > 0).then_some(restart);
        let mut engine = Engine::new(
            self.config.clone(),
            Shape::Groups(Arc::clone(layout)),
            restart,
            policy,
            Arc::clone(&gate),
        );
        if layout.seating().is_some() {
            // Late rules need it, and these nodes have no build with which they would raise it.
            engine.assume_current_level();
        }
        engine.watch_over(&worker);
        let reader = Reader::beside(&worker);
        (self.log, self.process) = (
            log,
            Some(Process {
                engine,
                worker,
                reader,
                gate,
            }),
        );
    }

    pub(super) fn running(&mut self) -> &mut Process {
        self.process.as_mut().expect("a crash drops the events of its process")
    }

    /// Makes a write durable. Returns the mark to report.
    pub(super) fn write(&mut self, write: Write) -> Option<SyncMark> {
        let (Ok(()), mark) = match write {
            Write::Entries { mark, entries } => (self.log.append(entries).and(self.log.sync()), Some(mark)),
            Write::Prune { floor, restated } => (self.log.prune(floor, restated), None),
        };
        mark
    }

    /// A copy of a group's versions; none if they are not here, or in the middle of a batch.
    pub(super) fn checkpoint(&self, group: GroupId) -> Option<Checkpoint> {
        let (_, state) = self
            .process
            .as_ref()?
            .worker
            .states()
            .find(|(held, _)| *held == group)?;
        state
            .executor()
            .is_between_batches()
            .then(|| state.executor().checkpoint())
    }

    /// How far the versions of a group are on the disk.
    pub(super) fn flushed(&self, group: GroupId) -> Hlc {
        self.versions.get(&group).map_or(Hlc::ZERO, Checkpoint::bound)
    }
}

fn open(log: MemoryLog<LogEntry>) -> (ReplicaLog<MemoryLog<LogEntry>>, Recovered) {
    let Ok(opened) = ReplicaLog::open(log, PRUNE_BYTES, &mut |_| {});
    opened
}
