//! Opens a node: one replica in this process, the others elsewhere. Frames and requests come over
//! QUIC.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use plimsoll_core::thunk::build::{Build, extend_hash};
use tokio::time::{Instant, sleep, timeout};

use super::Opening;
use super::builder::shaped;
use super::founding::{Founded, Founders};
use super::legacy::{self, refuse_earlier_nodes_above_floor};
use super::relay;
use super::{tables, unseen_edits};
use crate::blocking;
use crate::net::{self, Address, Bounds, Caller, Credentials, Endpoint};
use crate::runtime::handle::database::Plimsoll;
use crate::runtime::handle::shared::{DEADLINE, Shared};
use crate::runtime::mail::code::Code;
use crate::runtime::mail::inbox::{Event, Inbox, inbox};
use crate::runtime::offline::{migration, recovery};
use crate::runtime::process::Process;
use crate::runtime::server::neighbours::{Connected, Neighbours, Tasks};
use crate::runtime::server::serving::Served;
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::folders;
use crate::runtime::setup::group_folders::{self, Moving};
use crate::runtime::setup::thunks::{Thunks, registration_methods};
use crate::runtime::setup::{machine, storage};
use crate::runtime::threads::event_loop::EventLoop;
use crate::runtime::threads::replica::{self, Parts};
use crate::runtime::time::Clocks;
use futures_util::FutureExt;
use plimsoll_core::id::{ClusterId, NodeId};
use plimsoll_core::thunk::Registry;
use plimsoll_engine::engine::{Budget, Engine, LogWriter, Policy, Shape, Worker, enable_healing};
use plimsoll_engine::replica::StateOptions;
use plimsoll_engine::replica::legacy::{admits_earlier_nodes, lift};
use plimsoll_protocol::config::{NodeConfig, Profile, Start};
use plimsoll_protocol::host::Restart;

/// How long to wait for an address that another process uses, which may be about to end.
const ADDRESS_PATIENCE: Duration = Duration::from_secs(2);

/// The same for an address at which this process has listened. A stopped node holds it until its
/// connections have drained, which takes several round trips, and so seconds on a loaded machine.
const OWN_ADDRESS_TIMEOUT: Duration = Duration::from_secs(20);

/// The pause before the address is tried again.
const ADDRESS_PAUSE: Duration = Duration::from_millis(20);

/// The options with which a node of a cluster is opened, see [`Plimsoll::node`].
#[must_use = "nothing is opened before `open`"]
pub struct NodeBuilder {
    credentials: Credentials,
    folder: Option<PathBuf>,
    listen: SocketAddr,
    advertise: Option<Address>,
    peers: BTreeMap<NodeId, Address>,
    members: Option<Vec<NodeId>>,
    build_name: Option<String>,
    is_for_any_processor: bool,
    stand_in: Option<String>,
    commit: &'static str,
    profile: Profile,
    deadline: Duration,
    bounds: Bounds,
    memory: machine::Memory,
    evaluation_threads: usize,
    thunks: Thunks,
}

impl Plimsoll {
    /// Begins to build a node of a cluster in this process, with the credentials that were made for
    /// that node. Set the addresses of the other nodes and the folder, then call
    /// [`NodeBuilder::open`].
    pub fn node(credentials: Credentials) -> NodeBuilder {
        NodeBuilder::new(credentials)
    }
}

impl NodeBuilder {
    fn new(credentials: Credentials) -> Self {
        Self {
            credentials,
            folder: None,
            listen: ([0, 0, 0, 0], 7400).into(),
            advertise: None,
            peers: BTreeMap::new(),
            members: None,
            build_name: None,
            is_for_any_processor: false,
            stand_in: None,
            commit: "",
            profile: Profile::lan(),
            deadline: DEADLINE,
            bounds: Bounds::default(),
            memory: machine::Memory::default(),
            evaluation_threads: machine::evaluation_threads(),
            thunks: Thunks::of(Registry::with_builtins()),
        }
    }

    /// Sets the folder of this node, which is required. The folders of a cluster's first nodes say
    /// how the cluster [begins](Plimsoll::begin). A folder that is empty or missing belongs to a
    /// node that joins: the node asks its peers, and is a learner until it is [made a
    /// member](Plimsoll::change_members).
    pub fn folder(mut self, folder: impl Into<PathBuf>) -> Self {
        self.folder = Some(folder.into());
        self
    }

    /// Sets the address at which other nodes and clients reach this one; the default is
    /// `0.0.0.0:7400`. With port 0 the system chooses a free port.
    pub fn listen(mut self, address: SocketAddr) -> Self {
        self.listen = address;
        self
    }

    /// Sets the address that this node announces to others; the default is where it listens. Set it
    /// if the node listens on all addresses of the machine, or behind address translation.
    pub fn advertise(mut self, address: Address) -> Self {
        self.advertise = Some(address);
        self
    }

    /// Adds the address of another node. The node learns further addresses from any node that it
    /// reaches.
    pub fn peer(mut self, node: u32, address: Address) -> Self {
        self.peers.insert(NodeId::new(node), address);
        self
    }

    /// Sets the first members of a new cluster, in place of [`Plimsoll::begin`]. It counts only if
    /// the folder is empty, so it may stay in the program.
    ///
    /// The cluster begins once all of them run with the same list and with empty folders. Until
    /// then [`open`](NodeBuilder::open) returns, but calls get no answer. If any peer belongs to a
    /// cluster already, this node joins that one.
    ///
    /// Without this call the first members are this node and its peers, and `open` waits for them
    /// up to the deadline. With an empty list the node only ever joins.
    pub fn members(mut self, members: impl IntoIterator<Item = u32>) -> Self {
        self.members = Some(members.into_iter().map(NodeId::new).collect());
        self
    }

    /// Sets the commit that the node reports as that of its program.
    #[doc(hidden)]
    pub fn commit(mut self, commit: &'static str) -> Self {
        self.commit = commit;
        self
    }

    /// Names this build of the program, in place of the hash of its executable. Use it if the nodes
    /// run the same source but are compiled separately, or only one of them would evaluate. Code
    /// that behaves differently must have another name: a commit id suits.
    pub fn build_name(mut self, name: impl Into<String>) -> Self {
        self.build_name = Some(name.into());
        self
    }

    /// Counts nodes as one build even if their processors or system libraries round functions such
    /// as `powf`, `exp` and `sin` differently. Otherwise only the nodes of one kind evaluate. Use
    /// it on all nodes, and only if no thunk calls such a function.
    pub fn any_processor(mut self) -> Self {
        self.is_for_any_processor = true;
        self
    }

    /// Lets this node run the transactions of the build with this id, if their results are lost and
    /// that build cannot be started any more. Where the code differs, an outcome may differ from
    /// what its caller was told.
    ///
    /// It covers only transactions from before this start, and none while a member runs that build.
    pub fn stand_in(mut self, build: impl Into<String>) -> Self {
        self.stand_in = Some(build.into());
        self
    }

    registration_methods!();

    /// Evaluates every thunk twice, and aborts transactions whose thunk is not deterministic, see
    /// [`Registry::evaluate_twice`]: for development and tests.
    ///
    /// Call it at all nodes of a cluster or at none. Otherwise nodes get different results for such
    /// a thunk, and the digests of the replicas differ.
    pub fn evaluate_twice(mut self) -> Self {
        self.thunks.evaluate_twice();
        self
    }

    /// Does not have the replicas repeat the first calls that this node admits of each thunk. A
    /// thunk that is not deterministic then makes them diverge, and no longer aborts.
    pub fn evaluate_once(mut self) -> Self {
        self.thunks.evaluate_once();
        self
    }

    /// Sets the time constants; the default is [`Profile::lan`]. `clock_offset_max` must be the
    /// same on all nodes, and the others should be.
    pub fn profile(mut self, profile: Profile) -> Self {
        self.profile = profile;
        self
    }

    /// Sets how long a call on the handle waits for its answer; the default is 10 s. A submitted
    /// transaction goes on after that.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Sets the memory budget of this node, in bytes. It covers the cache, recent versions, records
    /// for peers, and requests and answers in flight. When it is used up, transactions wait for a
    /// flush, and are refused after 2 s. The default is half of the machine's memory, or of its
    /// container's. The least is [128 MiB](crate::limits::MEMORY_BYTES_MIN).
    pub fn memory(mut self, bytes: usize) -> Self {
        self.memory.bytes = Some(bytes);
        self
    }

    /// Sets how many bytes of the data on disk are kept in memory for reads. The default is
    /// about a quarter of the [budget](Self::memory). If that is set, this can only lower it.
    pub fn cache(mut self, bytes: usize) -> Self {
        self.memory.cache_bytes = Some(bytes);
        self
    }

    /// Sets how many threads evaluate transactions. The default is the number of the machine's
    /// processors, at least 2 and at most 8.
    ///
    /// One thread evaluates cheap transactions, which costs least. While transactions take long,
    /// the others help with those that do not depend on each other, unless no processor is idle.
    /// With 1 thread each transaction waits for all before it, and no thunk runs ahead of its turn
    /// to fetch rows from the disk.
    pub fn evaluation_threads(mut self, count: usize) -> Self {
        self.evaluation_threads = count;
        self
    }

    /// Sets how much others on the network can make this node hold.
    pub fn bounds(mut self, bounds: Bounds) -> Self {
        self.bounds = bounds;
        self
    }

    /// Starts the node. It serves at once, but most answers need a majority of the members. Call it
    /// within a tokio runtime, on which the node runs its periodic tasks. The network and the
    /// protocol have a thread of their own.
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

    async fn start(mut self) -> Result<Plimsoll, OpenError> {
        super::check_timers()?;
        let Caller::Node(own) = self.credentials.caller() else {
            return Err(OpenError::NotANode);
        };
        let folder = folders::absolute(&self.folder.take().ok_or(OpenError::NoFolder)?)?;
        self.profile.validate()?;
        let stand_in = self
            .stand_in
            .map(|id| id.parse().map_err(|why| OpenError::Build { id, why }))
            .transpose()?;
        let mut registry = self.thunks.into_registry()?;
        let mut program = match self.build_name.filter(|name| !name.is_empty()) {
            Some(name) => extend_hash(name.as_bytes(), 0),
            None => blocking::run(machine::program).await,
        };
        if !self.is_for_any_processor {
            program = blocking::run(move || crate::runtime::setup::mathematics::extend(program)).await;
        }
        registry.set_build(program);
        let code = Code::new(registry);
        let (budget, options) = self.memory.of_each(1)?;
        machine::keep_heaps_small(budget);
        let bounds = self.bounds.within(budget.in_flight_bytes());
        let event_loop = EventLoop::start(own)?;
        let endpoint = Arc::new(endpoint_when_free(&event_loop, self.listen, &self.credentials, bounds).await?);
        endpoint.limit_requests(budget.in_flight_bytes());
        let mut founders = Founders::new(own, self.members.as_deref(), self.peers.keys().copied())?;
        let kept = blocking::run({
            let (folder, registry) = (folder.clone(), code.current());
            let is_alone = self.peers.keys().all(|peer| *peer == own);
            move || {
                recovery::finish(&folder)?;
                migration::migrate_node(&folder, own, is_alone, &registry)?;
                Founded::load(&folder)
            }
        });
        let kept = kept.await?;
        if kept.is_none() {
            let folder = folder.clone();
            if let Some(model) = blocking::run(move || Founded::proposed_in(&folder)).await? {
                founders = founders.like(model)?;
            }
        }
        let listening = endpoint.local_address().map_err(OpenError::Threads)?;
        let advertise = self.advertise.unwrap_or(Address::Socket(listening));
        let (handle, inbox) = inbox(own, self.profile.submissions_max);
        let neighbours = Neighbours::new(&endpoint, &folder, (advertise, &self.peers), &handle);
        let clocks = Clocks::start();
        let process = Arc::new(Process::of_node(&folder));
        let served = Served::new(
            handle.clone(),
            Arc::clone(&code),
            Arc::clone(&neighbours),
            Arc::clone(&process),
            clocks,
            budget,
        );
        let tasks = Arc::new(Tasks::default());
        let network = Box::new(Connected {
            endpoint: Arc::clone(&endpoint),
            neighbours,
            tasks: Arc::clone(&tasks),
            event_loop: Arc::clone(&event_loop),
        });
        let shared = Shared::here(vec![handle], code, self.deadline, Some(network));
        shared.budget.get_or_init(|| budget);
        shared.process.get_or_init(|| process);
        let starting = Starting {
            event_loop,
            cluster: self.credentials.cluster(),
            folder,
            profile: self.profile,
            budget,
            options,
            evaluation_threads: self.evaluation_threads,
            commit: self.commit,
            stand_in,
            served: Arc::clone(&served),
            shared: Arc::downgrade(&shared),
            tasks: Arc::downgrade(&tasks),
        };
        match kept {
            Some(founded) => starting.start(founded, inbox).await?,
            None => {
                served.serve_unfounded(&endpoint, founders.proposed());
                if founders.are_awaited() {
                    tasks.spawn(starting.start_when_founded(founders, inbox));
                } else {
                    let found = timeout(self.deadline, founders.find(&served.neighbours))
                        .await
                        .ok()
                        .flatten();
                    let folder = starting.folder.clone();
                    let founded = found.ok_or(match founders.outdated_peer {
                        Some(peer) => OpenError::OutdatedPeer { peer },
                        None => OpenError::NoCluster { folder },
                    })?;
                    starting.start_new(founded, inbox).await?;
                }
            }
        }
        served.serve(&endpoint);
        let database = Plimsoll::new(shared);
        if let Err(error) = tables::compare_locally(&database).await {
            database.shutdown().await;
            return Err(error);
        }
        let mut chores = tokio::task::JoinSet::new();
        chores.spawn(super::failed_builds::retry(Arc::downgrade(&database.shared)));
        chores.spawn(tables::keep_up(Arc::downgrade(&database.shared)));
        chores.spawn(unseen_edits::check_types(Arc::downgrade(&database.shared)).map(drop));
        chores.spawn(unseen_edits::check_rules(Arc::downgrade(&database.shared)).map(drop));
        Ok(database.with_chores(chores))
    }
}

/// What starts the replica of a node, once its cluster is known.
struct Starting {
    event_loop: Arc<EventLoop>,
    cluster: ClusterId,
    folder: PathBuf,
    profile: Profile,
    budget: Budget,
    options: StateOptions,
    evaluation_threads: usize,
    commit: &'static str,
    stand_in: Option<Build>,
    served: Arc<Served>,
    shared: Weak<Shared>,
    tasks: Weak<Tasks>,
}

impl Starting {
    /// Waits for the other founders, unless the node is shut down first.
    async fn start_when_founded(self, mut founders: Founders, mut inbox: Inbox) {
        let is_ended =
            async { while let Some(Event::Frame { .. } | Event::Gone(_) | Event::Load) = inbox.events.recv().await {} };
        let found = tokio::select! {
            found = founders.find(&self.served.neighbours) => found,
            () = is_ended => None,
        };
        if let Some(founded) = found
            && let Err(error) = self.start_new(founded, inbox).await
        {
            tracing::error!(%error, "the node has found its cluster, but cannot start");
        }
    }

    async fn start_new(self, founded: Founded, inbox: Inbox) -> Result<(), OpenError> {
        let folder = self.folder.clone();
        let founded = blocking::run(move || founded.save(&folder).map(|()| founded)).await?;
        self.start(founded, inbox).await
    }

    async fn start(self, founded: Founded, inbox: Inbox) -> Result<(), OpenError> {
        let Founded {
            genesis, layout, level, ..
        } = founded;
        let shape = match layout.clone().map(Arc::new) {
            Some(layout) => {
                self.served.code.on_groups(&layout);
                self.served.layout.get_or_init(|| layout.encode());
                Shape::Groups(layout)
            }
            None => Shape::Whole(genesis.first.clone()),
        };
        let Self {
            served,
            cluster,
            options,
            stand_in,
            ..
        } = self;
        let own = served.neighbours.own();
        let (mut opened, heir, admits_earlier) = blocking::run({
            let (folder, registry, genesis) = (self.folder.clone(), served.code.current(), genesis.clone());
            move || {
                let mut opened =
                    storage::open_one(&folder, (own, &genesis, layout.as_ref()), cluster, &registry, options)?;
                opened.raise_level(level)?;
                let heir = legacy::heir::to_one(&mut opened, &genesis.first.members, &registry, stand_in)?;
                // Only now, because a refusal asks for the earlier program, which may have an
                // earlier release (M-4).
                lift(&*opened.disk)?;
                let admits_earlier = admits_earlier_nodes(&*opened.disk)?;
                Ok::<_, OpenError>((opened, heir, admits_earlier))
            }
        })
        .await?;
        let (Some(shared), Some(tasks)) = (self.shared.upgrade(), self.tasks.upgrade()) else {
            return Ok(());
        };
        if admits_earlier {
            let (neighbours, calls) = (Arc::clone(&served.neighbours), served.replica.calls.clone());
            tasks.spawn(refuse_earlier_nodes_above_floor(neighbours, calls));
        } else if let Some(endpoint) = served.neighbours.endpoint() {
            // Before the replica can send its first frame (M-2).
            endpoint.refuse_earlier_nodes();
        }
        opened.notes.complete(&mut opened.recovered);
        let config = NodeConfig {
            id: own,
            cluster,
            genesis: genesis.id,
            storage: opened.identity.storage,
            start: Start::Asking,
            profile: self.profile,
            seed: uuid::Uuid::new_v4().as_u64_pair().0,
        };
        let restart = Restart {
            recovered: &opened.recovered,
            flushed: &opened.flushed(),
            now: served.clocks.now().monotonic,
        };
        let gate = Arc::clone(&inbox.gate);
        let mut engine = Engine::new(config, shape.clone(), Some(restart), Policy::default(), gate);
        engine.set_commit(self.commit);
        if served.code.current().has_program() {
            engine.await_row_checks();
        }
        engine.show_builds(Arc::clone(&served.code.rollout), stand_in);
        served.on_started(genesis, opened.notes.journal());
        let moving = Moving {
            inode: group_folders::inode(&self.folder),
            folder: self.folder.clone(),
            disk: opened.disk,
            options: group_folders::share(options, opened.groups.len() + 1),
            cache_bytes: options.cache_bytes,
        };
        let worker = enable_healing(
            Worker::noting(own, opened.state, Policy::default(), opened.notes),
            &opened.log,
        );
        let worker = shaped(worker, &shape, opened.groups)?.moving(Box::new(moving))?;
        shared.add_thread(replica::start(Parts {
            event_loop: self.event_loop,
            engine,
            log: LogWriter::new(opened.log),
            worker: worker.within(self.budget),
            evaluation_threads: self.evaluation_threads,
            transport: served.neighbours.peers(),
            relay: Some(relay::of(&served)),
            clocks: served.clocks,
            code: Arc::clone(&served.code),
            folder: Some(self.folder),
            inbox,
            is_held: heir.is_some(),
        })?);
        let (neighbours, replica) = (&served.neighbours, &served.replica);
        tasks.spawn(Arc::clone(neighbours).tell(replica.inbox.clone(), Arc::clone(&served.code)));
        tasks.spawn(Arc::clone(neighbours).tend(replica.calls.clone()));
        if let Some(heir) = heir {
            tasks.spawn(heir.inherit(Arc::clone(neighbours), replica.clone()));
        }
        Ok(())
    }
}

/// Opens an endpoint at an address that an earlier node may be about to free.
async fn endpoint_when_free(
    event_loop: &EventLoop,
    listen: SocketAddr,
    credentials: &Credentials,
    bounds: Bounds,
) -> Result<Endpoint, net::EndpointError> {
    static LISTENED_AT: Mutex<BTreeSet<SocketAddr>> = Mutex::new(BTreeSet::new());
    let listened_at = || LISTENED_AT.lock().unwrap_or_else(PoisonError::into_inner);
    let was_own = listened_at().contains(&listen);
    let until = Instant::now() + if was_own { OWN_ADDRESS_TIMEOUT } else { ADDRESS_PATIENCE };
    loop {
        let opened = {
            let _in_loop = event_loop.handle().enter();
            Endpoint::open(listen, credentials, bounds.clone())
        };
        match opened {
            Err(net::EndpointError::Socket { source, .. })
                if source.kind() == ErrorKind::AddrInUse && Instant::now() < until =>
            {
                sleep(ADDRESS_PAUSE).await;
            }
            Err(error) => return Err(error),
            Ok(endpoint) => {
                listened_at().insert(listen);
                return Ok(endpoint);
            }
        }
    }
}
