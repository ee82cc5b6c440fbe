//! Opens a node: one replica in this process, the others elsewhere. Frames and requests come over
//! QUIC.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::mpsc::Sender;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout};

use super::Opening;
use super::distance::Distances;
use super::failure::OpenError;
use super::machine;
use super::shares::{Client, Door, Shares};
use super::storage;
use super::thunks::Thunks;
use crate::driver::{Answer, Call, Driver, LogWriter, Policy, Shape, Worker};
use crate::executor::Changes;
use crate::id::{GroupId, NodeId};
use crate::net::{self, Address, AnswerBytes, Bounds, Caller, Credentials, Endpoint, Peers, Service};
use crate::protocol::config::{NodeConfig, Profile, Start};
use crate::protocol::host::Restart;
use crate::protocol::{Refusal, Reply};
use crate::replica::Genesis;
use crate::runtime::elsewhere::allowed::{
    ADMINISTRATION, check, check_confined, check_found, check_transaction, confined,
};
use crate::runtime::elsewhere::directory::Directory;
use crate::runtime::elsewhere::remote::Remote;
use crate::runtime::elsewhere::wire::{Answered, Request, Response, admit, decode, encode};
use crate::runtime::handle::database::Plimsoll;
use crate::runtime::handle::shared::{DEADLINE, Network, Shared, check_runtime};
use crate::runtime::mail::calls::{Calls, NotTaken};
use crate::runtime::mail::code::Code;
use crate::runtime::mail::inbox::{Event, ReplicaHandle, inbox};
use crate::runtime::threads::replica::{self, Parts};
use crate::runtime::time::{Clocks, wall};
use crate::thunk::{Registry, Thunk, ThunkList};

/// How often a node tells each of the others where it is, and asks where others are.
const TELL_EVERY: Duration = Duration::from_secs(4);

/// A node warns from this many days before its certificate ends, and this often.
const WARN_DAYS: u64 = 30;
const WARN_EVERY: Duration = Duration::from_secs(86_400);

/// How long a client waits here for changes of a range, or for other silent nodes, before the
/// answer is that there are none. The client itself waits longer before it gives up on the node.
const CHANGES_PATIENCE: Duration = Duration::from_secs(4);

/// How long to wait for an address that is in use. A node of this process that was shut down frees
/// its address soon, but not at once.
const ADDRESS_PATIENCE: Duration = Duration::from_secs(2);

/// How long a joining node waits before it asks the others again.
const ASK_AGAIN: Duration = Duration::from_millis(200);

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
    profile: Profile,
    deadline: Duration,
    bounds: Bounds,
    cache_bytes: usize,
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
            profile: Profile::lan(),
            deadline: DEADLINE,
            bounds: Bounds::default(),
            cache_bytes: machine::cache_bytes(),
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

    /// Registers a thunk beside those that are registered. If it cannot be registered,
    /// [`NodeBuilder::open`] returns the error.
    pub fn thunk<T: Thunk>(mut self) -> Self {
        self.thunks.register::<T>();
        self
    }

    /// Registers several thunks, as a tuple: `.thunks::<(Open, Transfer, Close)>()`. A crate can
    /// give all of its thunks one name by a type alias.
    pub fn thunks<T: ThunkList>(mut self) -> Self {
        self.thunks.register_all::<T>();
        self
    }

    /// Replaces all thunks that were registered before. The default are the built-in ones.
    pub fn registry(mut self, registry: Registry) -> Self {
        self.thunks.replace(registry);
        self
    }

    /// Evaluates every thunk twice, and aborts transactions whose thunk is not deterministic, see
    /// [`Registry::evaluate_twice`]: for development and tests.
    ///
    /// Call it at all nodes of a cluster or at none. Otherwise nodes get different results for such
    /// a thunk, and the digests of the replicas differ.
    pub fn evaluate_twice(mut self) -> Self {
        self.thunks.evaluate_twice();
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

    /// Sets how many bytes of the data on disk are kept in memory for reads. The default is an
    /// eighth of the machine's memory, or of its container's.
    pub fn cache(mut self, bytes: usize) -> Self {
        self.cache_bytes = bytes;
        self
    }

    /// Sets how many threads evaluate transactions. The default is the number of the machine's
    /// processors, at least 2 and at most 8.
    ///
    /// One thread evaluates cheap transactions, which costs least. While transactions take long,
    /// the others help with those that do not depend on each other. With 1 thread each transaction
    /// waits for all before it.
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
    /// within a tokio runtime of several threads, on which the network runs.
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
        check_runtime()?;
        let Caller::Node(own) = self.credentials.caller() else {
            return Err(OpenError::NotANode);
        };
        let folder = self.folder.ok_or(OpenError::NoFolder)?;
        self.profile.validate()?;
        let code = Code::new(self.thunks.into_registry()?);
        let cluster = self.credentials.cluster();
        let endpoint = Arc::new(endpoint_when_free(self.listen, &self.credentials, self.bounds).await?);
        let reading = {
            let folder = folder.clone();
            tokio::task::spawn_blocking(move || storage::genesis_of(&folder))
        };
        let kept = reading
            .await
            .unwrap_or_else(|failed| resume_unwind(failed.into_panic()))?;
        let genesis = match kept {
            Some(genesis) => genesis,
            None => {
                let asking = ask_for_genesis(&endpoint, &self.peers);
                let asked = timeout(self.deadline, asking).await;
                let genesis = asked
                    .ok()
                    .flatten()
                    .ok_or_else(|| OpenError::NoCluster { folder: folder.clone() })?;
                storage::keep_genesis(&folder, &genesis)?;
                genesis
            }
        };
        let opening = {
            let (folder, registry) = (folder.clone(), code.current());
            tokio::task::spawn_blocking(move || storage::open_one(&folder, own, cluster, &registry, self.cache_bytes))
        };
        // The task is never cancelled, so it can only have panicked.
        let opened = opening
            .await
            .unwrap_or_else(|failed| resume_unwind(failed.into_panic()))?;
        let replica_folder = folder.clone();
        let clocks = Clocks::start();
        let submissions_max = self.profile.submissions_max;
        let config = NodeConfig {
            id: own,
            cluster,
            genesis: genesis.id,
            storage: opened.identity.storage,
            start: Start::Asking,
            profile: self.profile,
            seed: uuid::Uuid::new_v4().as_u64_pair().0,
        };
        let listening = endpoint.local_address().map_err(OpenError::Threads)?;
        let mut directory = Directory::load(&folder);
        for (node, address) in &self.peers {
            directory.configure(*node, address);
        }
        let advertise = self.advertise.unwrap_or(Address::Socket(listening));
        directory.announce(own, &advertise, wall().unix_millis());
        let (handle, inbox) = inbox(own, submissions_max);
        let peers = Arc::new(peers(&endpoint, &handle.inbox));
        for (node, address) in directory.addresses() {
            if node != own {
                peers.set_address(node, address);
            }
        }
        let restart = Restart {
            recovered: &opened.recovered,
            flushed: &[(GroupId::ROOT, opened.state.flushed())].into(),
            now: clocks.now().monotonic,
        };
        let gate = Arc::clone(&inbox.gate);
        let shape = Shape::Whole(genesis.first.clone());
        let driver = Driver::new(config, shape, Some(restart), Policy::default(), gate);
        let places = Arc::new(Places {
            own,
            genesis,
            folder,
            peers: Arc::clone(&peers),
            directory: Mutex::new(directory),
            endpoint: Arc::downgrade(&endpoint),
        });
        let telling = tell(Arc::clone(&endpoint), Arc::clone(&places), handle.inbox.clone());
        let tending = tend(Arc::clone(&endpoint), Arc::clone(&places), handle.calls.clone());
        let tasks = [
            tokio::spawn(telling).abort_handle(),
            tokio::spawn(tending).abort_handle(),
        ];
        let network = Neighbours {
            endpoint: Arc::clone(&endpoint),
            places: Arc::clone(&places),
            tasks,
        };
        let here = vec![handle.clone()];
        let shared = Shared::here(here, Arc::clone(&code), self.deadline, Some(Box::new(network)));
        shared.add_thread(replica::start(Parts {
            driver,
            log: LogWriter::new(opened.log),
            worker: Worker::noting(own, opened.state, Policy::default(), opened.notes),
            evaluation_threads: self.evaluation_threads,
            transport: peers,
            clocks,
            code: Arc::clone(&code),
            folder: Some(replica_folder),
            inbox,
        })?);
        endpoint.serve(service(handle, code, places, clocks));
        Ok(Plimsoll::new(shared))
    }
}

/// What a node uses of the network.
struct Neighbours {
    endpoint: Arc<Endpoint>,
    places: Arc<Places>,
    tasks: [AbortHandle; 2],
}

impl Network for Neighbours {
    fn addresses(&self) -> BTreeMap<NodeId, Address> {
        self.places.directory().addresses()
    }

    fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }
}

impl Drop for Neighbours {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

/// Where nodes are, and what must know of a change.
struct Places {
    own: NodeId,
    genesis: Genesis,
    folder: PathBuf,
    peers: Arc<Peers>,
    directory: Mutex<Directory>,
    /// A weak reference: the endpoint serves these places, and must close when its owner drops it.
    endpoint: Weak<Endpoint>,
}

impl Places {
    fn directory(&self) -> MutexGuard<'_, Directory> {
        // Each change is one step, so the data is complete even if a thread has panicked.
        self.directory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes over newer addresses, and sends frames to them from then on.
    fn learn(&self, other: Directory) {
        let mut directory = self.directory();
        let changed = directory.merge(other);
        if changed.is_empty() {
            return;
        }
        for (node, address) in changed {
            if node != self.own {
                tracing::info!(%node, %address, "learned a node's address");
                self.peers.set_address(node, address);
            }
        }
        if let Err(error) = directory.save(&self.folder) {
            let folder = self.folder.display();
            tracing::warn!(%folder, %error, "cannot save the peer addresses, so they will be forgotten at a restart");
        }
    }
}

/// Makes the connections to the other nodes. They tell the replica when the process of a node has
/// ended.
fn peers(endpoint: &Endpoint, replica: &Sender<Event>) -> Peers {
    // The replica holds these connections, so they must not keep the replica alive.
    let replica = replica.downgrade();
    Peers::telling(endpoint, move |peer| {
        if let Some(replica) = replica.upgrade() {
            // If this event is lost, it is sent again later.
            let _ = replica.try_send(Event::Gone(peer));
        }
    })
}

/// Opens an endpoint at an address that an earlier node may be about to free.
async fn endpoint_when_free(
    listen: SocketAddr,
    credentials: &Credentials,
    bounds: Bounds,
) -> Result<Endpoint, net::EndpointError> {
    let until = Instant::now() + ADDRESS_PATIENCE;
    loop {
        match Endpoint::open(listen, credentials, bounds.clone()) {
            Err(net::EndpointError::Socket { source, .. })
                if source.kind() == ErrorKind::AddrInUse && Instant::now() < until =>
            {
                sleep(ADDRESS_PAUSE).await;
            }
            opened => return opened,
        }
    }
}

/// Asks how the cluster began, and returns the first answer. Returns `None` if there is no other
/// node to ask.
async fn ask_for_genesis(endpoint: &Arc<Endpoint>, peers: &BTreeMap<NodeId, Address>) -> Option<Genesis> {
    let others = peers
        .iter()
        .filter(|(node, _)| Caller::Node(**node) != endpoint.caller());
    let remotes: Vec<_> = others
        .map(|(node, address)| Remote::new(*node, Arc::clone(endpoint), address.clone(), Arc::default()))
        .collect();
    if remotes.is_empty() {
        return None;
    }
    tracing::info!("the data directory is empty; asking the peers which cluster to join");
    loop {
        for remote in &remotes {
            if let Some(genesis) = remote.genesis().await {
                return Some(genesis);
            }
        }
        sleep(ASK_AGAIN).await;
    }
}

/// Exchanges addresses with each of the other nodes, for ever. Also tells the replica which nodes
/// answer.
async fn tell(endpoint: Arc<Endpoint>, places: Arc<Places>, replica: Sender<Event>) {
    let mut others: BTreeMap<NodeId, Arc<Remote>> = BTreeMap::new();
    loop {
        let addresses = places.directory().addresses();
        for (node, address) in addresses {
            if node == places.own {
                continue;
            }
            let remote = others
                .entry(node)
                .or_insert_with(|| Remote::new(node, Arc::clone(&endpoint), address.clone(), Arc::default()));
            remote.set_address(address);
            let (remote, places, replica) = (Arc::clone(remote), Arc::clone(&places), replica.clone());
            tokio::spawn(async move {
                let known = places.directory().clone();
                if let Some(theirs) = remote.directory(known).await {
                    places.learn(theirs);
                    // If this event is lost, it is sent again later.
                    let _ = replica.try_send(Event::Reachable(node));
                }
            });
        }
        sleep(TELL_EVERY).await;
    }
}

/// Looks after the certificates of a node, for ever: sets the time by which they are judged, and
/// warns before the node's own ends. Also warns if the node is far from all others.
async fn tend(endpoint: Arc<Endpoint>, places: Arc<Places>, calls: Calls) {
    let (own, mut last_warning, mut distances) = (places.own, None::<Instant>, Distances::default());
    loop {
        if let Response::Inspected(status) = answered(calls.send(Call::Inspect)).await.response {
            endpoint.set_clock_ahead(status.clock_ahead_ms);
            let addresses = places.directory().addresses();
            distances.look(*status, &endpoint, addresses).await;
        }
        let validity = endpoint.validity();
        let is_due = last_warning.is_none_or(|last| last.elapsed() >= WARN_EVERY);
        if is_due && validity.days_left() < WARN_DAYS {
            last_warning = Some(Instant::now());
            let (ends, days_left) = (validity.last_day(), validity.days_left());
            tracing::warn!(node = %own, %ends, days_left, "this node's certificate expires soon, and peers will then reject it; renew it with `plimsoll certs \
                 renew`");
        }
        sleep(TELL_EVERY).await;
    }
}

/// Handles what comes in: frames for the replica, and requests.
fn service(replica: ReplicaHandle, code: Arc<Code>, places: Arc<Places>, clocks: Clocks) -> Service {
    let ReplicaHandle {
        inbox: frames, calls, ..
    } = replica;
    let take = move |from, messages| frames.try_send(Event::Frame { from, messages }).is_ok();
    let shares = Shares::default();
    Service::for_connections(take, move |caller| {
        let client = shares.of(&caller);
        let calls = calls.of_client(Arc::clone(&client.share));
        let connection = Arc::new((caller, client, calls, Arc::clone(&code), Arc::clone(&places)));
        move |bytes: Vec<u8>| {
            let connection = Arc::clone(&connection);
            async move {
                let (caller, client, calls, code, places) = &*connection;
                let request = decode(&bytes);
                // The request may wait for long, and holds its own copy of the bytes.
                drop(bytes);
                let Answered { response, held } = match request {
                    Ok(request) => match check(caller, &request) {
                        Ok(()) => {
                            let client = (caller, &**client, clocks);
                            answer(client, request, calls, &code.current(), places).await
                        }
                        Err(refusal) => Response::Reply(Reply::Refused(calls.refuse(refusal))).into(),
                    },
                    Err(error) => Response::Malformed(error).into(),
                };
                AnswerBytes::holding(encode(&response), held)
            }
        }
    })
}

async fn answer(
    (caller, client, clocks): (&Caller, &Client, Clocks),
    request: Request,
    calls: &Calls,
    registry: &Registry,
    places: &Places,
) -> Answered {
    let refused = |refusal| Answered::from(Response::Reply(Reply::Refused(calls.refuse(refusal))));
    let not_admitted = |reason| {
        let node = places.own;
        refused(Refusal::NotAdmitted { node, reason })
    };
    match request {
        Request::Submit { id, thunk, arguments } => {
            let ticket = match client.enter(calls, (id, &thunk, &arguments), clocks).await {
                Door::Open(ticket) => ticket,
                Door::Settled(settlement) => return Response::Reply(Reply::Settled(settlement)).into(),
                Door::Refused(refusal) => return refused(refusal),
            };
            let confined = confined(caller, &thunk, &arguments);
            let is_confined = confined.is_some();
            match admit(registry, id, thunk, confined.unwrap_or(arguments)) {
                Ok(transaction) => match check_transaction(caller, &transaction) {
                    Ok(()) => {
                        let ended = answered(calls.submit_with(ticket, transaction)).await;
                        let kept_to_scope = match &ended.response {
                            Response::Reply(Reply::Settled(end)) if is_confined => check_confined(caller, end),
                            _ => Ok(()),
                        };
                        kept_to_scope.map_or_else(refused, |()| ended)
                    }
                    Err(refusal) => refused(refusal),
                },
                Err(reason) => not_admitted(reason),
            }
        }
        Request::Change(change) => {
            let response = answered(calls.send(Call::Change(change.clone()))).await;
            let (role, name) = (caller.role(), caller.name());
            tracing::info!(target: ADMINISTRATION, %role, name, %change, response = ?response.response, "answered");
            response
        }
        Request::Status(id) => answered(calls.send(Call::Status(id))).await,
        Request::Trace(id) => answered(calls.send(Call::Trace(id))).await,
        Request::Inspect => match answered(calls.send(Call::Inspect)).await.response {
            Response::Inspected(mut status) => {
                let endpoint = places.endpoint.upgrade();
                status.certificate_ends_unix_s = endpoint.map(|endpoint| endpoint.validity().ends_unix_s);
                Response::Inspected(status).into()
            }
            other => other.into(),
        },
        Request::Read { mode, query } => answered(calls.send(Call::Read { mode, query })).await,
        Request::DryRun {
            mode,
            id,
            thunk,
            arguments,
        } => match admit(registry, id, thunk, arguments) {
            Ok(transaction) => match check_transaction(caller, &transaction) {
                Ok(()) => {
                    let tried = answered(calls.send(Call::DryRun { mode, transaction })).await;
                    let found = match &tried.response {
                        Response::Tried(Ok((_, found))) => check_found(caller, found),
                        _ => Ok(()),
                    };
                    found.map_or_else(refused, |()| tried)
                }
                Err(refusal) => refused(refusal),
            },
            Err(reason) => not_admitted(reason),
        },
        Request::Changes(query) => {
            // The caller may be gone, and changes may never come. So no place is kept for ever.
            let upto = query.after.clone();
            let asked = answered(calls.send(Call::Changes(query)));
            let answer = timeout(CHANGES_PATIENCE, asked).await;
            answer.unwrap_or_else(|_| Response::Changes(Ok(Changes::none(upto))).into())
        }
        Request::Silent(known) => {
            let asked = answered(calls.send(Call::Silent(known.clone())));
            let answer = timeout(CHANGES_PATIENCE, asked).await;
            answer.unwrap_or_else(|_| Response::Silent(known).into())
        }
        Request::Genesis => {
            let members = places.genesis.first.members.clone();
            Response::Genesis(places.genesis.id, members).into()
        }
        Request::Directory(theirs) => {
            // Clients get the directory, but what they say is not believed.
            if let Caller::Node(_) = caller {
                places.learn(theirs);
            }
            Response::Directory(places.directory().clone()).into()
        }
    }
}

/// Waits for the answer to a call, if the replica has taken it.
async fn answered(sent: Result<oneshot::Receiver<Answer>, NotTaken>) -> Answered {
    match sent {
        Ok(answer) => answer.await.map_or_else(|_| Response::Lost.into(), Answered::from),
        Err(NotTaken::Refused(refusal)) => Response::Reply(Reply::Refused(refusal)).into(),
        Err(NotTaken::Stopped) => Response::Stopped.into(),
    }
}
