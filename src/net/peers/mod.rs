//! Sends frames to the other nodes. Each node sends on connections that it makes itself, so nodes
//! may start in any order.
//!
//! A frame goes in a datagram if it fits and may be lost, so that no later frame waits for it.
//! Other frames go in one long-lived stream, in order (`way`). A piece of a snapshot has a stream
//! of its own, which yields to the frames: so large transfers never delay a promise.
//!
//! Sending waits for nothing. Frames that find no room are dropped and counted, because the
//! protocol asks again. Frames that waited during a failed attempt to connect are dropped too:
//! newer ones are on their way by then.
//!
//! When a peer falls silent, this module asks the peer's machine whether the process still runs. If
//! it has ended, the replica is told at once.
//!
//! Tests: `tests/net`.

mod lane;
mod queue;
mod sections;
mod way;

pub(crate) use queue::weight;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::address::Address;
use super::bounds::Bounds;
use super::endpoint::{Endpoint, Shared};
use super::name::Caller;
use lane::Lane;
use plimsoll_core::id::{ClusterId, NodeId};
use plimsoll_protocol::message::Message;

/// Called when the process of a peer has ended.
type Gone = Arc<dyn Fn(NodeId) + Send + Sync>;

/// The connections to the other nodes. Dropping this value ends them.
pub struct Peers {
    own: NodeId,
    cluster: ClusterId,
    bounds: Bounds,
    runtime: Handle,
    /// A weak reference: the endpoint closes when its owner closes it, not when the last peer is
    /// gone.
    endpoint: Weak<Shared>,
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    unaddressed: AtomicU64,
    gone: Gone,
}

struct Peer {
    lane: Arc<Lane>,
    address: watch::Sender<Address>,
    task: AbortHandle,
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The state of the connection to one peer, and what was counted since the peer first got an
/// address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerStatus {
    /// Whether there is a connection now.
    pub is_connected: bool,
    /// Attempts to connect.
    pub attempts: u64,
    /// Attempts that made a connection.
    pub connections: u64,
    /// Frames that were handed to a connection. Whether they arrived is not known here: the
    /// protocol finds out.
    pub frames_sent: u64,
    /// Datagrams that were sent. Each carries one frame, or goes ahead of a large frame with the
    /// most important part of it.
    pub datagrams_sent: u64,
    /// Writes to the stream that carries the other frames.
    pub writes: u64,
    /// Pieces of snapshots that were written, not counted as frames.
    pub chunks_sent: u64,
    /// Frames dropped because too many waited.
    pub dropped_full: u64,
    /// Frames dropped because an attempt to connect failed while they waited.
    pub dropped_stale: u64,
    /// Messages dropped because they are too large to be sent at all. This is a bug in this
    /// program.
    pub dropped_oversized: u64,
}

impl Peers {
    /// The peers of a node; at first there are none.
    ///
    /// # Panics
    ///
    /// The endpoint is a client's.
    pub fn new(endpoint: &Endpoint) -> Self {
        Self::telling(endpoint, |_| {})
    }

    /// Like [`Peers::new`], and calls `gone` with each silent peer whose machine says that no
    /// process listens at its port. The call comes at once when the machine says so, and again at
    /// each attempt to connect while that lasts. `gone` runs on the threads of the network, so it
    /// must not wait.
    ///
    /// # Panics
    ///
    /// The endpoint is a client's.
    pub fn telling(endpoint: &Endpoint, gone: impl Fn(NodeId) + Send + Sync + 'static) -> Self {
        let Caller::Node(own) = endpoint.caller() else {
            panic!("only a node has peers, and this endpoint is a client's");
        };
        Self {
            own,
            cluster: endpoint.cluster(),
            bounds: endpoint.shared.bounds.clone(),
            runtime: endpoint.shared.runtime.clone(),
            endpoint: Arc::downgrade(&endpoint.shared),
            peers: Mutex::default(),
            unaddressed: AtomicU64::new(0),
            gone: Arc::new(gone),
        }
    }

    /// Sets the address of a node: begins to connect to it, or connects anew if its address has
    /// changed.
    ///
    /// # Panics
    ///
    /// The node is this one.
    pub fn set_address(&self, node: NodeId, address: Address) {
        assert_ne!(node, self.own, "a node is no peer of itself");
        let mut peers = self.peers();
        if let Some(peer) = peers.get(&node) {
            peer.address.send_if_modified(|old| {
                let is_new = *old != address;
                *old = address;
                is_new
            });
            return;
        }
        // Without an endpoint nothing is sent or received.
        let presence = self.endpoint.upgrade().map(|endpoint| endpoint.presence(node));
        let (own, peer) = ((self.own, self.cluster), (node, presence.unwrap_or_default()));
        let lane = Arc::new(Lane::new(own, peer, &self.bounds, Arc::clone(&self.gone)));
        let (sender, receiver) = watch::channel(address);
        let running = Arc::clone(&lane).run(Weak::clone(&self.endpoint), receiver);
        let task = self.runtime.spawn(running).abort_handle();
        let address = sender;
        peers.insert(node, Peer { lane, address, task });
    }

    /// Forgets a node: closes the connection to it, and drops what waits for it.
    pub fn remove(&self, node: NodeId) {
        self.peers().remove(&node);
    }

    /// Sends messages in one frame, without waiting. They may be lost.
    pub fn send(&self, to: NodeId, messages: Vec<Message>) {
        let lane = self.peers().get(&to).map(|peer| Arc::clone(&peer.lane));
        match lane {
            Some(lane) => lane.send(messages),
            None => {
                tracing::debug!(%to, "dropped a frame: the node's address is unknown");
                self.unaddressed.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Returns the state of the connection to each peer.
    pub fn status(&self) -> BTreeMap<NodeId, PeerStatus> {
        let peers = self.peers();
        peers.iter().map(|(&node, peer)| (node, peer.lane.status())).collect()
    }

    /// How many frames were dropped because their receiver has no address here.
    pub fn unaddressed(&self) -> u64 {
        self.unaddressed.load(Ordering::Relaxed)
    }

    fn peers(&self) -> MutexGuard<'_, BTreeMap<NodeId, Peer>> {
        // Each change is one step, so the data is complete even if a thread has panicked.
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether it is a piece of a snapshot, whose frame gets a stream of its own.
fn is_chunk(message: &Message) -> bool {
    matches!(message, Message::SnapshotChunk(_))
}
