//! Opens a handle on a database that runs elsewhere, and follows its nodes as they come, go and
//! move.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::sleep;

use super::Opening;
use crate::net::{self, Address, Bounds, Credentials, Endpoint};
use crate::runtime::handle::database::Plimsoll;
use crate::runtime::handle::shared::{DEADLINE, Network, Shared};
use crate::runtime::mail::calls::Calls;
use crate::runtime::mail::code::Code;
use crate::runtime::remote::common::Common;
use crate::runtime::remote::directory::Directory;
use crate::runtime::remote::replica::{Remote, anywhere};
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::thunks::{Thunks, registration_methods};
use plimsoll_core::groups::Layout;
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::thunk::Registry;
use plimsoll_engine::engine::Gate;
use plimsoll_protocol::{Query, ReadMode};

/// How often the nodes are asked where others are.
const ASK_EVERY: Duration = Duration::from_secs(2);

/// The pause before a node is asked again which others are silent: first if it has answered, then
/// if it has not.
const LISTEN_AGAIN: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(500)];

/// The options with which a handle on a database elsewhere is opened, see [`Plimsoll::remote`].
/// The nodes must have the thunks that are registered here too.
#[must_use = "nothing is opened before `open`"]
pub struct RemoteBuilder {
    credentials: Credentials,
    nodes: Vec<(NodeId, Address)>,
    deadline: Duration,
    bounds: Bounds,
    thunks: Thunks,
    is_ready_first: bool,
}

impl Plimsoll {
    /// Begins to build a handle on a database that runs elsewhere, with the credentials of a
    /// client. Name the address of one of its nodes, then call [`RemoteBuilder::open`].
    pub fn remote(credentials: Credentials) -> RemoteBuilder {
        RemoteBuilder::new(credentials)
    }
}

impl RemoteBuilder {
    fn new(credentials: Credentials) -> Self {
        Self {
            credentials,
            nodes: Vec::new(),
            deadline: DEADLINE,
            bounds: Bounds::default(),
            thunks: Thunks::of(Registry::with_builtins()),
            is_ready_first: true,
        }
    }

    /// Adds a node and its address. One node is enough as long as it answers: the handle learns the
    /// others from it. Calls go to the first node first, so name the nearest one first. Beyond 512
    /// calls under way, they also go to the nodes that are as near.
    pub fn node(mut self, node: u32, address: Address) -> Self {
        self.nodes.push((NodeId::new(node), address));
        self
    }

    registration_methods!();

    /// Sets how long a call waits for its answer; the default is 10 s. A submitted transaction goes
    /// on after that.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Sets how much this process sends and accepts at most, see [`Bounds`].
    pub fn bounds(mut self, bounds: Bounds) -> Self {
        self.bounds = bounds;
        self
    }

    /// Opens without waiting until the database answers. Each call then reports by itself if there
    /// is no answer. Use this for a single call, or to ask nodes for their status where no majority
    /// is up.
    pub fn connect_lazily(mut self) -> Self {
        self.is_ready_first = false;
        self
    }

    /// Connects, and waits until the database answers, unless
    /// [`connect_lazily`](RemoteBuilder::connect_lazily) was called. Call it within a tokio
    /// runtime, on which the network runs.
    ///
    /// # Errors
    ///
    /// No handle is open, and nothing happened at the database.
    pub async fn open(self) -> Result<Plimsoll, OpenError> {
        self.opening().await
    }

    #[inline(never)]
    fn opening(self) -> Opening {
        Box::pin(self.start())
    }

    async fn start(self) -> Result<Plimsoll, OpenError> {
        super::check_timers()?;
        if self.nodes.is_empty() {
            return Err(OpenError::NoNode);
        }
        let code = Code::new(self.thunks.into_client_registry()?);
        let [first, second] = anywhere();
        let endpoint = match Endpoint::open(first, &self.credentials, self.bounds.clone()) {
            // The machine has no IPv6.
            Err(net::EndpointError::Socket { .. }) => Endpoint::open(second, &self.credentials, self.bounds)?,
            opened => opened?,
        };
        let remotes = Arc::new(Remotes {
            endpoint: Arc::new(endpoint),
            common: Arc::new(Common::of_client(Arc::clone(&code))),
            known: Mutex::default(),
        });
        let mut configured = Directory::default();
        let mut ways = Vec::new();
        for (node, address) in &self.nodes {
            configured.configure(*node, address);
            ways.extend(remotes.add(*node, address));
        }
        remotes.known().directory = configured;
        let network = Box::new(Arc::clone(&remotes));
        let shared = Shared::elsewhere(ways, code, self.deadline, network);
        let following = tokio::spawn(follow(Arc::downgrade(&shared), Arc::clone(&remotes)));
        remotes.known().tasks.push(following.abort_handle());
        let database = Plimsoll::new(shared);
        if self.is_ready_first {
            let ready = database.read(ReadMode::Strict, Query::default()).await;
            ready.map_err(OpenError::NoAnswer)?;
        }
        Ok(database)
    }
}

/// The nodes of a database that runs elsewhere.
struct Remotes {
    endpoint: Arc<Endpoint>,
    common: Arc<Common>,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    directory: Directory,
    remotes: BTreeMap<NodeId, Arc<Remote>>,
    tasks: Vec<AbortHandle>,
}

impl Drop for Known {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

impl Network for Arc<Remotes> {
    fn layout(&self) -> Option<&Layout> {
        self.common.layout()
    }

    fn knows_layout(&self) -> bool {
        self.common.knows_layout()
    }

    fn is_replaced(&self) -> bool {
        self.common.is_replaced.load(std::sync::atomic::Ordering::Relaxed)
    }

    fn members(&self, group: GroupId) -> Option<Arc<[NodeId]>> {
        self.common.members(group)
    }

    fn addresses(&self) -> BTreeMap<NodeId, Address> {
        self.known().directory.addresses()
    }

    fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    fn remote(&self, node: NodeId) -> Option<Arc<Remote>> {
        self.known().remotes.get(&node).cloned()
    }
}

impl Remotes {
    fn known(&self) -> MutexGuard<'_, Known> {
        // Each change is one step, so the data is complete even if a thread has panicked.
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a node. Returns how calls reach it, or `None` if the node was known: then only its
    /// address is updated.
    fn add(&self, node: NodeId, address: &Address) -> Option<Calls> {
        let mut known = self.known();
        if let Some(remote) = known.remotes.get(&node) {
            remote.set_address(address.clone());
            return None;
        }
        let remote = Remote::new(
            node,
            Arc::clone(&self.endpoint),
            address.clone(),
            Arc::clone(&self.common),
        );
        // The node and the connection have bounds of their own.
        let (way, calls) = Calls::new(node, Gate::new(usize::MAX));
        known.tasks.push(remote.carry(calls));
        known.remotes.insert(node, remote);
        Some(way)
    }
}

/// Learns of new nodes, changed addresses and moved groups, as long as a handle exists.
async fn follow(shared: Weak<Shared>, remotes: Arc<Remotes>) {
    let mut heard = BTreeSet::new();
    while shared.strong_count() > 0 {
        let all: Vec<_> = remotes.known().remotes.values().cloned().collect();
        for remote in all.iter().filter(|remote| heard.insert(remote.node())) {
            let listening = tokio::spawn(listen(Weak::clone(&shared), Arc::clone(remote)));
            remotes.known().tasks.push(listening.abort_handle());
        }
        for remote in all {
            let Some(theirs) = remote.directory(Directory::default()).await else {
                continue;
            };
            remote.follow_groups().await;
            let changed = remotes.known().directory.merge(theirs);
            for (node, address) in changed {
                tracing::debug!(%node, %address, asked = %remote.node(), "learned a node's address");
                let Some(shared) = shared.upgrade() else { return };
                if let Some(way) = remotes.add(node, &address) {
                    shared.add_replica(way);
                }
            }
        }
        sleep(ASK_EVERY).await;
    }
}

/// Learns from a node which others it does not hear, and notices when the node itself is silent. It
/// does so while calls are under way, and as long as a handle exists.
async fn listen(shared: Weak<Shared>, remote: Arc<Remote>) {
    let node = remote.node();
    let nothing = vec![node];
    let mut known = nothing.clone();
    loop {
        remote.calls().await;
        let told = tokio::select! {
            told = remote.silent(&known) => told,
            () = remote.falls_silent() => None,
        };
        let [soon, later] = LISTEN_AGAIN;
        let pause = if told.is_some() { soon } else { later };
        // A node that does not answer counts as silent itself, and has no say about others. It
        // never names itself, so the next answer comes at once.
        known = told.unwrap_or_else(|| nothing.clone());
        let Some(shared) = shared.upgrade() else { return };
        shared.router().set_round_trip(node, remote.round_trip());
        shared.on_word(node, &known);
        drop(shared);
        sleep(pause).await;
    }
}
