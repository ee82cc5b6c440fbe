//! What a node knows of the other nodes beside the protocol: where they are, and what code they
//! run.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::mpsc::Sender;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

use super::distance::Distances;
use crate::net::{Address, Endpoint, Peers};
use crate::runtime::handle::shared::Network;
use crate::runtime::mail::calls::Calls;
use crate::runtime::mail::code::Code;
use crate::runtime::mail::inbox::{Event, ReplicaHandle};
use crate::runtime::remote::directory::Directory;
use crate::runtime::remote::replica::Remote;
use crate::runtime::remote::status::Part;
use crate::runtime::remote::wire::{Request, Response};
use crate::runtime::threads::event_loop::EventLoop;
use crate::runtime::time::wall;
use plimsoll_core::id::NodeId;
use plimsoll_engine::engine::{Answer, Call, CodeStatus};

/// How often a node tells each of the others where it is, and asks where others are.
const TELL_EVERY: Duration = Duration::from_secs(4);

/// A node warns from this many days before its certificate ends, and this often.
const WARN_DAYS: u64 = 30;
const WARN_EVERY: Duration = Duration::from_secs(86_400);

/// What the handle of a node uses of the network. The endpoint and the tasks end with it.
pub(crate) struct Connected {
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) neighbours: Arc<Neighbours>,
    #[expect(dead_code, reason = "it ends the tasks when it is dropped")]
    pub(crate) tasks: Arc<Tasks>,
    #[expect(dead_code, reason = "the endpoint runs on it, also after the replica has stopped")]
    pub(crate) event_loop: Arc<EventLoop>,
}

impl Network for Connected {
    fn addresses(&self) -> BTreeMap<NodeId, Address> {
        self.neighbours.directory().addresses()
    }

    fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    fn remote(&self, node: NodeId) -> Option<Arc<Remote>> {
        self.neighbours.remote(node)
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        // These hold the endpoint, and the endpoint holds the neighbours while it serves.
        *lock(&self.neighbours.remotes) = None;
    }
}

/// Tasks that end when this is dropped.
#[derive(Default)]
pub(crate) struct Tasks(Mutex<Vec<AbortHandle>>);

impl Tasks {
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        lock(&self.0).push(tokio::spawn(task).abort_handle());
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        lock(&self.0).iter().for_each(AbortHandle::abort);
    }
}

/// Locks. Each change is one step, so the data is complete even if a thread has panicked.
fn lock<T>(lock: &Mutex<T>) -> MutexGuard<'_, T> {
    lock.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Where nodes are, and the connections to them.
pub(crate) struct Neighbours {
    own: NodeId,
    folder: PathBuf,
    peers: Arc<Peers>,
    directory: Mutex<Directory>,
    configured: BTreeMap<NodeId, Address>,
    /// For requests; `None` once the node's handle is gone.
    remotes: Mutex<Option<BTreeMap<NodeId, Arc<Remote>>>>,
    /// A weak reference: the endpoint serves these neighbours, and must close when its owner drops
    /// it.
    endpoint: Weak<Endpoint>,
}

impl Neighbours {
    /// The neighbours of `replica`. The pair has its own address, and those that are configured.
    pub(crate) fn new(
        endpoint: &Arc<Endpoint>,
        folder: &Path,
        (advertise, configured): (Address, &BTreeMap<NodeId, Address>),
        replica: &ReplicaHandle,
    ) -> Arc<Self> {
        let (own, mut directory) = (replica.node, Directory::load(folder));
        for (node, address) in configured {
            directory.configure(*node, address);
        }
        directory.announce(own, &advertise, wall().unix_millis());
        // The replica holds these connections, so they must not keep the replica alive.
        let inbox = replica.inbox.downgrade();
        let peers = Peers::telling(endpoint, move |peer| {
            if let Some(inbox) = inbox.upgrade() {
                // If this event is lost, it is sent again later.
                let _ = inbox.try_send(Event::Gone(peer));
            }
        });
        Arc::new(Self {
            own,
            folder: folder.to_owned(),
            peers: Arc::new(peers),
            directory: Mutex::new(directory),
            configured: configured.clone(),
            remotes: Mutex::new(Some(BTreeMap::new())),
            endpoint: Arc::downgrade(endpoint),
        })
    }

    pub(crate) fn own(&self) -> NodeId {
        self.own
    }

    /// Returns the connections for frames, and tells them where the nodes are.
    pub(crate) fn peers(&self) -> Arc<Peers> {
        for (node, address) in self
            .directory()
            .addresses()
            .into_iter()
            .filter(|(node, _)| *node != self.own)
        {
            self.peers.set_address(node, address);
        }
        // The next start must announce itself above this one.
        self.save(&self.directory());
        Arc::clone(&self.peers)
    }

    pub(crate) fn endpoint(&self) -> Option<Arc<Endpoint>> {
        self.endpoint.upgrade()
    }

    pub(crate) fn directory(&self) -> MutexGuard<'_, Directory> {
        lock(&self.directory)
    }

    /// Takes over newer addresses, and sends frames to them from then on.
    pub(crate) fn learn(&self, other: Directory) {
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
        self.save(&directory);
    }

    fn save(&self, directory: &Directory) {
        if let Err(error) = directory.save(&self.folder) {
            let folder = self.folder.display();
            tracing::warn!(%folder, %error, "cannot save the peer addresses, so they will be forgotten at a restart");
        }
    }

    /// Asks another node. Returns `None` if it does not answer, or if its address is unknown.
    pub(crate) async fn ask(&self, node: NodeId, request: &Request) -> Option<Response> {
        self.remote(node)?.request(request).await.ok()
    }

    /// Asks another node for its release and its thunks.
    pub(crate) async fn code_of(&self, node: NodeId) -> Option<Box<CodeStatus>> {
        let response = self.ask(node, &Request::status_part(Part::Code)).await?;
        response.into_node_status()?.code
    }

    pub(crate) fn remote(&self, node: NodeId) -> Option<Arc<Remote>> {
        let (address, endpoint) = (self.directory().addresses().remove(&node)?, self.endpoint()?);
        let new = || {
            Remote::new(
                node,
                endpoint,
                self.configured.get(&node).unwrap_or(&address).clone(),
                Arc::default(),
            )
        };
        let remote = Arc::clone(lock(&self.remotes).as_mut()?.entry(node).or_insert_with(new));
        remote.set_address(address);
        Some(remote)
    }

    /// Exchanges addresses with each of the other nodes, for ever. Also tells the replica which
    /// nodes answer, and the hashes of their thunks.
    pub(crate) async fn tell(self: Arc<Self>, replica: Sender<Event>, code: Arc<Code>) {
        loop {
            let (registry, addresses) = (code.current(), self.directory().addresses());
            let has_hashes = registry.ids().any(|thunk| registry.body_hash(thunk).is_some());
            for node in addresses.into_keys().filter(|node| *node != self.own) {
                tokio::spawn(Arc::clone(&self).visit(node, replica.clone(), has_hashes));
            }
            sleep(TELL_EVERY).await;
        }
    }

    /// If one of the events is lost, the next visit sends it again.
    async fn visit(self: Arc<Self>, node: NodeId, replica: Sender<Event>, compares_code: bool) {
        let known = self.directory().clone();
        if let Some(Response::Directory(theirs)) = self.ask(node, &Request::Directory(known)).await {
            self.learn(theirs);
            let _ = replica.try_send(Event::Reachable(node));
        }
        if compares_code {
            let hashes = self.code_of(node).await.map(|code| code.hashes).unwrap_or_default();
            let _ = replica.try_send(Event::PeerCode(node, hashes));
        }
    }

    /// Looks after the certificates of the node, for ever: sets the time by which they are judged,
    /// and warns before the node's own ends. Also warns if the node is far from all others.
    pub(crate) async fn tend(self: Arc<Self>, calls: Calls) {
        let Some(endpoint) = self.endpoint() else { return };
        let (own, mut last_warning, mut distances) = (self.own, None::<Instant>, Distances::default());
        loop {
            if let Ok(answer) = calls.send(Call::Inspect)
                && let Ok(Answer::Inspected(status)) = answer.await
            {
                endpoint.set_clock_ahead(status.clock_ahead_ms);
                let addresses = self.directory().addresses();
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
}
