//! Opens a database whose replicas are all in this process.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::blocking;
use crate::runtime::handle::database::Plimsoll;
use crate::runtime::handle::error::ReadError;
use crate::runtime::handle::shared::{DEADLINE, Shared};
use crate::runtime::mail::code::Code;

use super::Opening;
use super::tables;
use super::takeover::{self, Former};
use crate::runtime::mail::inbox::{ReplicaHandle, inbox};
use crate::runtime::mail::transport::Channels;
use crate::runtime::offline::migration;
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::storage::{self, Opened, RUN_BYTES};
use crate::runtime::setup::thunks::{Thunks, registration_methods};
use crate::runtime::setup::{folders, machine};
use crate::runtime::threads::event_loop::EventLoop;
use crate::runtime::threads::replica::{self, Parts};
use crate::runtime::time::{Clocks, wall};

use plimsoll_core::groups::implied::implied_rules;
use plimsoll_core::groups::{GroupMap, Layout, Rule};
use plimsoll_core::id::{ClusterId, Epoch, GroupId, NodeId, StorageId};
use plimsoll_core::limits::MEMBERS_MAX;
use plimsoll_core::thunk::{Level, Registry};
use plimsoll_core::time::Hlc;
use plimsoll_engine::engine::{Engine, LogWriter, Policy, ReplicaStatus, Shape, Worker, enable_healing};
use plimsoll_engine::replica::{MemoryState, ReplicaLog, ReplicaState};
use plimsoll_protocol::config::{Membership, NodeConfig, Profile, Start};
use plimsoll_protocol::host::Restart;
use plimsoll_protocol::{LogEntry, Query, ReadMode};
use plimsoll_store::{MemoryLog, StoreError};

/// At most one frame goes from one replica to another in this time. Within a process frames cost
/// little.
const TICK: Duration = Duration::from_micros(500);

/// Replicas of one process rarely fail alone, and on a busy machine all of them are slow at times.
const SUSPECT_AFTER: Duration = Duration::from_secs(2);

/// Where a database keeps its data.
#[derive(Debug)]
enum Medium {
    Folder(PathBuf),
    Memory,
}

/// The options with which a database is opened.
#[derive(Debug)]
#[must_use = "nothing is opened before `open`"]
pub struct Builder {
    replicas: u32,
    groups: u32,
    rules: Vec<Rule>,
    medium: Option<Medium>,
    profile: Profile,
    deadline: Duration,
    memory: machine::Memory,
    evaluation_threads: usize,
    is_for_reading: bool,
    thunks: Thunks,
}

impl Plimsoll {
    /// Begins to build a database in this process: give it a [folder](Builder::folder), set how
    /// many replicas and which thunks it has, then call [`Builder::open`].
    pub fn builder() -> Builder {
        Builder::default()
    }
}

impl Default for Builder {
    fn default() -> Self {
        let mut thunks = Thunks::of(Registry::with_builtins());
        if cfg!(debug_assertions) {
            thunks.evaluate_twice();
        }
        Self {
            replicas: 1,
            groups: 1,
            rules: Vec::new(),
            medium: None,
            profile: Profile {
                active_tick: TICK,
                suspect_after: SUSPECT_AFTER,
                ..Profile::lan()
            },
            deadline: DEADLINE,
            memory: machine::Memory::default(),
            evaluation_threads: machine::evaluation_threads(),
            is_for_reading: false,
            thunks,
        }
    }
}

impl Builder {
    /// Sets how many replicas there are in this process; the default is 1. One of 3 replicas may
    /// stop, and two of 5.
    pub fn replicas(mut self, count: u32) -> Self {
        self.replicas = count;
        self
    }

    /// Partitions the keys among so many groups, 64 at most; the default is 1. Every replica holds
    /// all groups. Transactions stay atomic and strictly serializable, and thunks do not change. A
    /// folder keeps the groups with which it was made. See [the guide](crate::guide::groups).
    pub fn groups(mut self, count: u32) -> Self {
        self.groups = count;
        self
    }

    /// Says in which [groups](Builder::groups) tables or ranges are kept. Where rules overlap, the
    /// later one counts. Keys without a rule are spread over all groups by their hash.
    pub fn place(mut self, rules: impl IntoIterator<Item = Rule>) -> Self {
        self.rules.extend(rules);
        self
    }

    registration_methods!();

    /// Evaluates every thunk twice, and aborts transactions whose thunk is not deterministic, see
    /// [`Registry::evaluate_twice`]. This is the default in builds with debug assertions, but not
    /// in release builds. [`Builder::evaluate_once`] turns it off.
    pub fn evaluate_twice(mut self) -> Self {
        self.thunks.evaluate_twice();
        self
    }

    /// Evaluates every thunk once: in debug builds too, and its first calls as well, which are
    /// otherwise repeated to find out whether it is deterministic. A [registry](Builder::registry)
    /// that evaluates twice by itself still does.
    pub fn evaluate_once(mut self) -> Self {
        self.thunks.evaluate_once();
        self
    }

    /// Sets the replicas' time constants. The default is [`Profile::lan`] with a tick of half a
    /// millisecond, and 2 s before a replica is suspected.
    pub fn profile(mut self, profile: Profile) -> Self {
        self.profile = profile;
        self
    }

    /// Sets how long a call waits for its answer; the default is 10 s. A submitted transaction goes
    /// on after that.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Keeps the database in this folder, with one folder in it for each replica. The folder is
    /// created if there is none. A relative path starts at the working directory in which the
    /// database is opened.
    pub fn folder(mut self, folder: impl Into<PathBuf>) -> Self {
        self.medium = Some(Medium::Folder(folder.into()));
        self
    }

    /// Keeps the database in memory, so that its data is gone when it is closed. A database needs
    /// either this or a [folder](Builder::folder), and the later call counts.
    pub fn in_memory(mut self) -> Self {
        self.medium = Some(Medium::Memory);
        self
    }

    /// Sets the memory budget of all replicas together, in bytes. It covers the cache, recent
    /// versions, records for peers, and requests and answers in flight. When it is used up,
    /// transactions wait for a flush, and are refused after 2 s. The default is half of the
    /// machine's memory, or of its container's. Each replica needs [128
    /// MiB](crate::limits::MEMORY_BYTES_MIN). [In memory](Builder::in_memory), the data itself is
    /// not bounded.
    pub fn memory(mut self, bytes: usize) -> Self {
        self.memory.bytes = Some(bytes);
        self
    }

    /// Sets how many bytes of the data on disk are kept in memory for reads, for all replicas
    /// together. The default is
    /// about a quarter of the [budget](Self::memory). If that is set, this can only lower it.
    pub fn cache(mut self, bytes: usize) -> Self {
        self.memory.cache_bytes = Some(bytes);
        self
    }

    /// Sets how many threads of each replica evaluate transactions. The default is the number of
    /// the machine's processors, at least 2 and at most 8.
    ///
    /// One thread evaluates cheap transactions, which costs least. While transactions take long,
    /// the others help with those that do not depend on each other, unless no processor is idle.
    /// With 1 thread each transaction waits for all before it, and no thunk runs ahead of its turn
    /// to fetch rows from the disk.
    pub fn evaluation_threads(mut self, count: usize) -> Self {
        self.evaluation_threads = count;
        self
    }

    /// Leaves the data of the folder as it is: no table is declared, and no job runs. For the
    /// command line.
    #[doc(hidden)]
    pub fn for_reading(mut self) -> Self {
        self.is_for_reading = true;
        self
    }

    /// Starts the replicas, and waits until they answer. Call it within a tokio runtime, whose
    /// timer is used. After a crash they first recover what they had not flushed. The call
    /// waits for that beyond the [deadline](Builder::deadline), unless they stand still for 10 s.
    ///
    /// # Errors
    ///
    /// Nothing runs. The data in the folder is as it was; a new folder may have been created,
    /// without data.
    pub async fn open(self) -> Result<Plimsoll, OpenError> {
        self.opening().await
    }

    #[inline(never)]
    fn opening(self) -> Opening {
        Box::pin(self.start())
    }

    async fn start(self) -> Result<Plimsoll, OpenError> {
        super::check_timers()?;
        self.profile.validate()?;
        let folder = match &self.medium {
            Some(Medium::Folder(folder)) => Some(folders::absolute(folder)?),
            Some(Medium::Memory) => None,
            None => return Err(OpenError::NoStorage),
        };
        let has_groups = self.groups > 1;
        let nodes: Vec<NodeId> = (1..=self.replicas).map(NodeId::new).collect();
        let membership =
            Membership::new(Epoch::FIRST, nodes.clone(), nodes.clone()).map_err(|_| OpenError::Replicas {
                count: self.replicas,
                limit: MEMBERS_MAX,
            })?;
        let (budget, options) = self.memory.of_each(nodes.len())?;
        machine::keep_heaps_small(budget);
        let code = Code::new(self.thunks.into_registry()?);
        let mut implied = implied_rules(&code.current(), &self.rules);
        if let Some(folder) = folder.clone().filter(|_| self.groups > 1) {
            let kept = blocking::run(move || storage::implied_in(&folder)).await?;
            implied = kept.unwrap_or(implied);
        }
        let layout = Layout::new(
            GroupMap::new(self.groups, [implied.clone(), self.rules].concat())?,
            |_| nodes.clone(),
        )?;
        let map = layout.map().clone();
        let shape = match self.groups {
            1 => Shape::Whole(membership),
            _ => Shape::Groups(Arc::new(layout)),
        };
        if let Shape::Groups(layout) = &shape {
            code.on_groups(layout);
        }
        let registry = code.current();
        let clocks = Clocks::start();
        let mut stores = Vec::new();
        let mut genesis = storage::new_genesis(nodes.iter().copied())?;
        if let Some(folder) = folder.clone() {
            let (nodes, registry) = (nodes.clone(), Arc::clone(&registry));

            let opening = blocking::run(move || {
                migration::migrate_embedded(&folder, nodes.len(), &registry)?;
                let (genesis, mut stores) = storage::open_all(&folder, &nodes, (&map, &implied), &registry, options)?;
                takeover::of_all(&mut stores, &registry, Former::default())?;
                // Only now, because a refusal asks for the earlier program, which may have an
                // earlier release (M-4).
                stores.iter().try_for_each(|store| store.raise_level(Level::CURRENT))?;
                Ok::<_, OpenError>((genesis, stores))
            });
            (genesis, stores) = opening.await?;
        }
        let made = ClusterId::new(uuid::Uuid::new_v4().as_u128());
        let cluster = stores.first().map_or(made, |store: &Opened| store.identity.cluster);
        let (handles, receivers): (Vec<ReplicaHandle>, Vec<_>) = nodes
            .iter()
            .map(|node| inbox(*node, self.profile.submissions_max))
            .unzip();
        let inboxes: BTreeMap<_, _> = handles
            .iter()
            .map(|handle| (handle.node, handle.inbox.clone()))
            .collect();
        // If `shared` is dropped from here on, it stops what was started.
        let shared = Shared::here(handles, Arc::clone(&code), self.deadline, None);
        shared.budget.get_or_init(|| budget);
        let mut stores = stores.into_iter();
        let count = self.replicas;
        for (number, (node, inbox)) in (0..count).zip(nodes.into_iter().zip(receivers)) {
            // If all replicas ticked at once, each would answer the others' frames a whole tick
            // late.
            let clocks = clocks.earlier(self.profile.active_tick * number / count);
            let id = node;
            let gate = Arc::clone(&inbox.gate);
            let mut config = NodeConfig {
                id,
                cluster,
                genesis: genesis.id,
                storage: StorageId::new(uuid::Uuid::new_v4().as_u128()),
                start: Start::Asking,
                profile: self.profile.clone(),
                seed: uuid::Uuid::new_v4().as_u64_pair().0,
            };
            let transport = Channels::new(node, inboxes.clone());
            let event_loop = EventLoop::start(node)?;
            let thread = match stores.next() {
                Some(store) => {
                    let (flushed, now) = (&store.flushed(), clocks.now().monotonic);
                    let Opened {
                        log,
                        mut recovered,
                        state,
                        identity,
                        notes,
                        groups,
                        ..
                    } = store;
                    notes.complete(&mut recovered);
                    config.storage = identity.storage;
                    let restart = Restart {
                        recovered: &recovered,
                        flushed,
                        now,
                    };
                    let mut engine = Engine::new(config, shape.clone(), Some(restart), Policy::default(), gate);
                    engine.assume_current_level();
                    if self.is_for_reading {
                        engine.stop_jobs();
                    }
                    let worker = enable_healing(Worker::noting(id, state, Policy::default(), notes), &log);
                    replica::start(Parts {
                        event_loop,
                        engine,
                        log: LogWriter::new(log),
                        worker: shaped(worker, &shape, groups)?.within(budget),
                        evaluation_threads: self.evaluation_threads,
                        transport,
                        clocks,
                        code: Arc::clone(&code),
                        folder: folder.as_ref().map(|folder| storage::folder_of(folder, id)),
                        inbox,
                        relay: None,
                        is_held: false,
                    })
                }
                None => {
                    let Ok((log, _)) = ReplicaLog::open(MemoryLog::<LogEntry>::default(), RUN_BYTES, &mut |_| {});
                    let state = || MemoryState::new(Arc::clone(&registry));
                    let groups = (1..=self.groups).map(|group| (GroupId::new(group), state()));
                    replica::start(Parts {
                        event_loop,
                        engine: Engine::new(config, shape.clone(), None, Policy::default(), gate),
                        log: LogWriter::new(log),
                        worker: shaped(Worker::new(id, state(), Policy::default()), &shape, groups)?.within(budget),
                        evaluation_threads: self.evaluation_threads,
                        transport,
                        clocks,
                        code: Arc::clone(&code),
                        folder: None,
                        inbox,
                        relay: None,
                        is_held: false,
                    })
                }
            };
            shared.add_thread(thread?);
        }
        let database = Plimsoll::new(shared);
        let replayed = until_ready(&database).await?;
        if has_groups {
            database.note_embedded_groups(replayed);
        }
        if self.is_for_reading {
            return Ok(database.bypassing_migrations());
        }
        if let Err(error) = tables::enter_now(&database).await {
            database.shutdown().await;
            return Err(error);
        }
        Ok(database)
    }
}

/// Waits until the replicas answer, and returns a snapshot that covers their logs, unless they are
/// blocked.
async fn until_ready(database: &Plimsoll) -> Result<Option<Hlc>, OpenError> {
    let read = read_after_replay(database).await;
    let replayed = read.as_ref().ok().copied();
    if let Err(error) = read {
        // A transaction that ended earlier processes can be skipped while the database is open.
        // A thunk that was not registered must be registered first. A replica may meet either
        // while its standing still says that it is starting.
        let deadly = |status: ReplicaStatus| status.blocked.filter(|thunk| status.thunks.contains(thunk));
        let thunk = database.replicas().await.into_iter().find_map(deadly);
        let thunk = thunk.ok_or(OpenError::NoAnswer(error))?;
        tracing::error!(%thunk, "the database is open but cannot accept transactions; its status says what to do");
    }
    Ok(replayed)
}

/// Makes a strict read, which waits until a replica has evaluated its log again. That may take
/// longer than the deadline of a call, so the read is repeated while the replicas get on with it.
async fn read_after_replay(database: &Plimsoll) -> Result<Hlc, ReadError> {
    let opened = Hlc::from_unix_millis(wall().unix_millis());
    let (mut reached, mut stands_for) = (Hlc::ZERO, Duration::ZERO);
    loop {
        let waited = match database.read(ReadMode::Strict, Query::default()).await {
            Err(ReadError::Deadline(waited)) => waited,
            read => return read.map(|rows| rows.at),
        };
        let statuses = database.replicas().await;
        let of_groups = statuses.iter().flat_map(|status| &status.groups);
        let bounds = statuses.iter().map(|status| status.evaluated);
        let evaluated = bounds
            .chain(of_groups.map(|group| group.evaluated))
            .fold(opened, Hlc::min);
        if evaluated > reached {
            tracing::info!(%evaluated, "recovering the transactions since the last flush");
            (reached, stands_for) = (evaluated, Duration::ZERO);
        } else {
            // Timers count whole milliseconds.
            stands_for += waited.max(Duration::from_millis(1));
        }
        if stands_for >= DEADLINE || statuses.iter().any(|status| status.blocked.is_some()) {
            return Err(ReadError::Deadline(waited));
        }
    }
}

/// Gives a worker the states of its groups, if the database has several.
pub(super) fn shaped<S: ReplicaState>(
    worker: Worker<S>,
    shape: &Shape,
    groups: impl IntoIterator<Item = (GroupId, S)>,
) -> Result<Worker<S>, StoreError> {
    match shape {
        Shape::Whole(_) => Ok(worker),
        Shape::Groups(layout) => worker.with_groups(layout, groups.into_iter().collect()),
    }
}
