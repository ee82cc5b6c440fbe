//! The endpoint: one UDP socket that accepts and makes connections.
//!
//! A stranger gets no further than the handshake. The number of handshakes limits what they hold.
//! Under load a caller must first show that it receives at its address. So packets from forged
//! addresses cost no more than the answer to each. A caller with a certificate of the cluster gets
//! a place among its kind, see `places`.
//!
//! An [`Endpoint`] is one UDP socket that speaks QUIC.
//! `Peers` carries the protocol's frames to the other nodes. `ClientConnection`
//! carries requests and their answers, whose bytes have no meaning here.
//!
//! | what | which end sends or opens it | what it carries |
//! |---|---|---|
//! | datagrams between two nodes | the sender | one frame each, which waits for no other frame |
//! | unidirectional stream, one for each direction between two nodes | the sender | frames that are large, or sent once, in order |
//! | unidirectional stream, one for each piece of a snapshot | the sender | one frame, which yields to the others |
//! | bidirectional stream, one for each connection | a client, or a node | requests, and answers in any order |
//!
//! Each node connects to the others to send, and receives on the connections that they made. So two
//! nodes need not agree on which connection to keep. The endpoint refuses and counts ([`Refused`])
//! what is malformed, too large, from another cluster, or different from what its certificate says.
//! That harms nothing else. Bytes that are not even a QUIC packet are dropped below it,
//! uncounted. [`Bounds`] limits how much others can make an endpoint hold.
//!
//! When a node was killed and comes back, both sides notice at once. The node disowns packets for
//! its old connections. A peer that it calls also calls back at once, without waiting for the next
//! attempt.
//!
//! The transport sends nothing again, beyond what QUIC does on one connection: the protocol goes on
//! from the position that was acknowledged. The protocol version is `plimsoll/4`, agreed in the
//! handshake. Tests: `tests/net`.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use quinn::{AckFrequencyConfig, Connecting, Connection, ConnectionError, Incoming, TransportConfig, VarInt};
use rustls_pki_types::CertificateDer;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::address::{Address, nothing_listens, plain};
use super::bounds::{Bounds, InvalidBounds};
use super::close::Close;
use super::congestion::{Patient, WINDOW_BYTES_MIN};
use super::credentials::Credentials;
use super::distrust::{alert, crypto_alert, refused_by_the_other_end};
use super::legacy::EarlierNodes;
use super::name::{Caller, Name};
use super::places::Places;
use super::presence::Presence;
use super::refused::{Cause, Refusals, Refused};
use super::resolver::{Resolved, Resolver};
use super::restart::endpoint_config;
use super::service::{self, Service};
use super::tended::{Tended, caller_of};
use super::tls::{self, Verdict};
use super::validity::Validity;
use plimsoll_core::id::{ClusterId, NodeId};

/// How long closing waits for connections to drain. QUIC waits for three probe timeouts, which take
/// minutes once a pause of this process has been measured as a round trip.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Why an endpoint was not opened.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EndpointError {
    /// The bounds contradict each other.
    #[error(transparent)]
    Bounds(#[from] InvalidBounds),
    /// The certificate, key and authority do not fit together, or the certificate is not valid now.
    /// Renew it, or use other credentials.
    #[error("the credentials are unusable: {0}")]
    Credentials(String),
    /// The socket cannot be opened.
    #[error(
        "{address}: cannot open the UDP socket: {source}; check that the address belongs to this machine and the \
         port is free"
    )]
    Socket {
        /// The address at which it was to be opened.
        address: SocketAddr,
        /// The error of the system.
        source: Arc<io::Error>,
    },
    /// There is no tokio runtime to run on.
    #[error("an endpoint must be opened within a tokio runtime")]
    NoRuntime,
}

/// Why there is no connection. Nothing happened at the other end, and trying again is safe.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// There was no answer in time.
    #[error("{address}: no answer; check that {node} is running there and that UDP is not blocked")]
    NoAnswer {
        /// The node that was called.
        node: NodeId,
        /// The address that was called.
        address: SocketAddr,
    },
    /// The machine answers that nothing listens at the port.
    #[error("{address}: nothing listens there; check that {node} is running and that this is its address")]
    NothingListens {
        /// The node that was called.
        node: NodeId,
        /// The address that was called.
        address: SocketAddr,
    },
    /// The certificate that the other end has shown is not believed. Trying again does not help:
    /// the message says what does.
    #[error("{address}: cannot connect to {node}: its certificate {reason}")]
    NotBelieved {
        /// The node that was called.
        node: NodeId,
        /// The address that was called.
        address: SocketAddr,
        /// What is wrong with the certificate, and what to do.
        reason: String,
    },
    /// The node refuses this end's certificate. Trying again does not help: the message says what
    /// does.
    #[error("{address}: cannot connect to {node}: {reason}")]
    CertificateRefused {
        /// The node that was called.
        node: NodeId,
        /// The address that was called.
        address: SocketAddr,
        /// Why, and what to do.
        reason: String,
    },
    /// One end refused the other.
    #[error("{address}: no connection to {node}: {reason}")]
    Refused {
        /// The node that was called.
        node: NodeId,
        /// The address that was called.
        address: SocketAddr,
        /// What was wrong.
        reason: String,
    },
    /// This endpoint is closed.
    #[error("this endpoint is closed: open another")]
    Closed,
}

/// Why new credentials were not accepted. The endpoint goes on with its old ones.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RenewError {
    /// The new credentials belong to another node or client, do not fit together, or are not valid
    /// now.
    #[error("the new credentials were rejected, and the old ones remain in use: {0}")]
    Unusable(String),
    /// All replicas of this database are in this process: there are no certificates.
    #[error("this database has no network, so it uses no certificate")]
    NoNetwork,
}

/// How much an endpoint holds at present.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Handshakes of callers that are under way.
    pub handshakes: usize,
    /// Connections that clients have made, administrators among them.
    pub clients: usize,
    /// Connections that nodes have made.
    pub nodes: usize,
}

/// One UDP socket that makes connections. The socket of a node also accepts them. It closes when
/// this value is dropped.
///
/// Only the certificate says who is at the other end: [`Caller`].
pub struct Endpoint {
    pub(super) shared: Arc<Shared>,
}

/// What an endpoint's tasks share.
pub(super) struct Shared {
    pub(super) cluster: ClusterId,
    pub(super) caller: Caller,
    pub(super) bounds: Bounds,
    pub(super) refusals: Arc<Refusals>,
    /// The runtime for tasks: the callers' threads have other runtimes, or none.
    pub(super) runtime: Handle,
    quinn: quinn::Endpoint,
    pub(super) tended: Arc<Tended>,
    calling: Arc<TransportConfig>,
    handshakes: AtomicUsize,
    places: Arc<Places>,
    resolver: Resolver,
    /// The signs of life of other nodes, for the tasks that send to them.
    presences: Mutex<BTreeMap<NodeId, Arc<Presence>>>,
    is_serving: AtomicBool,
    earlier_nodes: EarlierNodes,
    /// The kibibytes of large requests that all connections together may have at work.
    pub(super) requests_kib: OnceLock<Arc<Semaphore>>,
}

impl Endpoint {
    /// Opens an endpoint at an address. With port 0 the system chooses a free port.
    ///
    /// A node's endpoint accepts connections once it [serves](Endpoint::serve). Until then callers
    /// wait.
    ///
    /// # Errors
    ///
    /// Something does not fit together, or there is no socket. Nothing stays open.
    pub fn open(address: SocketAddr, credentials: &Credentials, bounds: Bounds) -> Result<Self, EndpointError> {
        bounds.validate()?;
        let runtime = Handle::try_current().map_err(|_| EndpointError::NoRuntime)?;
        let refusals = Arc::new(Refusals::default());
        let tended = Tended::new(credentials, &refusals).map_err(EndpointError::Credentials)?;
        let accepting = match tended.caller.is_node() {
            true => Some(accepting(
                tls::accepting(&tended).map_err(EndpointError::Credentials)?,
                &bounds,
            )),
            false => None,
        };
        let failed = |error: io::Error| EndpointError::Socket {
            address,
            source: Arc::new(error),
        };
        let socket = super::socket::bind(address, &credentials.caller()).map_err(failed)?;
        let tokio = Arc::new(quinn::TokioRuntime);
        let quinn = quinn::Endpoint::new(endpoint_config(credentials), accepting, socket, tokio).map_err(failed)?;
        let shared = Shared {
            cluster: credentials.cluster(),
            caller: credentials.caller(),
            calling: Arc::new(transport_of_caller(&bounds, &credentials.caller())),
            places: Places::new(&bounds),
            resolver: Resolver::default(),
            bounds,
            refusals,
            runtime,
            quinn,
            tended,
            handshakes: AtomicUsize::new(0),
            presences: Mutex::default(),
            is_serving: AtomicBool::new(false),
            earlier_nodes: EarlierNodes::default(),
            requests_kib: OnceLock::new(),
        };
        let shared = Arc::new(shared);
        Ok(Self { shared })
    }

    /// Reads no further large request while those at work have so many bytes together.
    pub(crate) fn limit_requests(&self, bytes: usize) {
        let kib = bytes.max(self.shared.bounds.request_bytes_max) >> 10;
        self.shared.requests_kib.get_or_init(|| Arc::new(Semaphore::new(kib)));
    }

    /// Ends all connections with nodes of earlier releases, for good. Their clients are still
    /// served.
    pub(crate) fn refuse_earlier_nodes(&self) {
        self.shared.earlier_nodes.refuse();
    }

    pub(crate) fn admits_earlier_nodes(&self) -> bool {
        self.shared.earlier_nodes.are_admitted()
    }

    /// Begins to accept connections, and to hand to the service what comes on them.
    ///
    /// # Panics
    ///
    /// The credentials are a client's, to which no other end would connect, or the endpoint serves
    /// already.
    pub fn serve(&self, service: Service) {
        assert!(
            matches!(self.shared.caller, Caller::Node(_)),
            "only a node has a certificate with which connections are accepted"
        );
        let was_serving = self.shared.is_serving.swap(true, Ordering::Relaxed);
        assert!(!was_serving, "an endpoint serves one service");
        let shared = Arc::clone(&self.shared);
        self.shared.runtime.spawn(accept_all(shared, service));
    }

    /// Returns the endpoint's address, with the real port.
    ///
    /// # Errors
    ///
    /// The system does not report the address.
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        self.shared.local_address()
    }

    /// Returns the address at which this attempt looks for a node.
    pub(crate) async fn resolve(&self, node: NodeId, target: &Address, attempt: usize) -> io::Result<Resolved> {
        self.shared.resolve(node, target, attempt).await
    }

    /// The cluster to which the endpoint belongs.
    pub fn cluster(&self) -> ClusterId {
        self.shared.cluster
    }

    /// The node or client for which the endpoint speaks.
    pub fn caller(&self) -> Caller {
        self.shared.caller.clone()
    }

    /// Uses these credentials from now on, for new connections at once. Connections are closed if
    /// the other end's certificate is revoked now, or signed by an authority that is no longer
    /// trusted.
    ///
    /// # Errors
    ///
    /// The credentials belong to another node or client, do not fit together, or are not valid now.
    /// Nothing has changed.
    pub fn renew(&self, credentials: &Credentials) -> Result<(), RenewError> {
        self.shared.tended.renew(credentials).map_err(RenewError::Unusable)
    }

    /// Returns a configuration for TLS over TCP that shows the endpoint's certificate, also after
    /// the certificate was renewed. Clients need none.
    pub fn tls(&self) -> rustls::ServerConfig {
        tls::answering(&self.shared.tended)
    }

    /// From when to when the endpoint's certificate is valid.
    pub fn validity(&self) -> Validity {
        self.shared.tended.current().validity
    }

    /// Sets by how many milliseconds this machine's clock is ahead of the cluster's time, by which
    /// certificates are judged. Use `None` while that is not known. Until it is known, this
    /// machine's clock may be wrong. So a node then also accepts nodes whose certificates are not
    /// valid by its own clock.
    pub fn set_clock_ahead(&self, ahead_ms: Option<i64>) {
        self.shared.tended.set_clock_ahead(ahead_ms);
    }

    /// What the endpoint has refused since it was opened.
    pub fn refused(&self) -> Refused {
        self.shared.refusals.read()
    }

    /// How much the endpoint holds at present.
    pub fn load(&self) -> Load {
        let (clients, nodes) = self.shared.places.count();
        Load {
            handshakes: self.shared.handshakes.load(Ordering::Relaxed),
            clients,
            nodes,
        }
    }

    /// Closes every connection. Returns when the other ends have been told, or can no longer be
    /// told, and after two seconds at the latest. The address is free once they have drained.
    pub async fn close(&self) {
        self.shared.close();
        let quinn = self.shared.quinn.clone();
        // The caller may have no timer. If the endpoint's runtime has ended, so have its
        // connections.
        let drained = async move { timeout(DRAIN_TIMEOUT, quinn.wait_idle()).await };
        let _ = self.shared.runtime.spawn(drained).await;
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl Shared {
    pub(super) fn local_address(&self) -> io::Result<SocketAddr> {
        self.quinn.local_addr()
    }

    pub(super) async fn resolve(&self, node: NodeId, target: &Address, attempt: usize) -> io::Result<Resolved> {
        let local = self.local_address()?;
        let calls_from = self.places.source_of(node);
        self.resolver.resolve(target, local, calls_from, attempt).await
    }

    fn close(&self) {
        self.quinn.close(VarInt::from_u32(0), b"the endpoint is closed");
    }

    /// Connects to a node, which must show that it is that one.
    pub(super) async fn connect(&self, node: NodeId, to: SocketAddr) -> Result<Connection, ConnectError> {
        let name = Name::of_node(self.cluster, node).to_string();
        let address = plain(to);
        let refused = |reason: String| ConnectError::Refused { node, address, reason };
        let verdict = Arc::new(Verdict::default());
        let tls = tls::calling(&self.tended, &self.earlier_nodes, node, &verdict).map_err(refused)?;
        let mut calling = quinn::ClientConfig::new(Arc::new(tls));
        calling.transport_config(Arc::clone(&self.calling));
        let connecting = {
            // The task of the connection belongs beside that of the socket.
            let _in_runtime = self.runtime.enter();
            self.quinn.connect_with(calling, to, &name)
        };
        let connecting = connecting.map_err(|error| match error {
            quinn::ConnectError::EndpointStopping => ConnectError::Closed,
            other => refused(other.to_string()),
        })?;
        let connected = timeout(self.bounds.handshake_time_max, connecting).await;
        let no_answer = ConnectError::NoAnswer { node, address };
        let connection = connected.map_err(|_| no_answer.clone())?.map_err(|error| {
            if let Some(distrust) = verdict.take() {
                let reason = distrust.to_string();
                return ConnectError::NotBelieved { node, address, reason };
            }
            match error {
                ConnectionError::LocallyClosed => ConnectError::Closed,
                ConnectionError::TimedOut => no_answer,
                error => {
                    // A bad certificate is counted where it is found.
                    if crypto_alert(&error) == Some(alert::NO_APPLICATION_PROTOCOL) {
                        self.refusals.count(Cause::WrongProtocol);
                        if self.caller.is_node() {
                            self.earlier_nodes.warn_of(node);
                        }
                    }
                    match refused_by_the_other_end(&error).map(str::to_owned) {
                        Some(reason) => ConnectError::CertificateRefused { node, address, reason },
                        None => refused(error.to_string()),
                    }
                }
            }
        })?;
        if self.caller.is_node() && !self.admits_release_of(node, &connection) {
            return Err(refused("it runs an earlier release; start it with this one".to_owned()));
        }
        Ok(connection)
    }

    /// Whether this node may use a new connection with another node. If not, it is closed.
    fn admits_release_of(&self, peer: NodeId, connection: &Connection) -> bool {
        let is_admitted = self.earlier_nodes.admit(connection, &self.runtime);
        if !is_admitted {
            self.refusals.count(Cause::WrongProtocol);
            self.earlier_nodes.warn_of(peer);
        }
        is_admitted
    }

    /// Like `connect`, and ends at once if the machine says that nothing listens at the port.
    pub(super) async fn connect_unless_nothing_listens(
        &self,
        node: NodeId,
        to: SocketAddr,
    ) -> Result<Connection, ConnectError> {
        let address = plain(to);
        tokio::select! {
            connected = self.connect(node, to) => connected,
            () = nothing_listens(address) => Err(ConnectError::NothingListens { node, address }),
        }
    }

    /// The signs of life of a node.
    pub(super) fn presence(&self, node: NodeId) -> Arc<Presence> {
        // Each change is one step, so the data is complete even if a thread has panicked.
        let mut presences = self.presences.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(presences.entry(node).or_default())
    }
}

fn accepting(tls: quinn::crypto::rustls::QuicServerConfig, bounds: &Bounds) -> quinn::ServerConfig {
    /// How many bytes of early packets are kept for a connection that is not accepted yet: enough
    /// for its first packets.
    const FIRST_FLIGHT_BYTES: u64 = 16 << 10;
    let mut config = quinn::ServerConfig::with_crypto(Arc::new(tls));
    config.transport_config(Arc::new(transport_of_called(bounds)));
    config.max_incoming(bounds.handshakes_max);
    config.incoming_buffer_size(FIRST_FLIGHT_BYTES);
    config.incoming_buffer_size_total(FIRST_FLIGHT_BYTES * bounds.handshakes_max as u64);
    config
}

/// The assumed round trip until the real one is measured. The first packets are sent again after
/// three times this, because the other end may just be starting.
const INITIAL_RTT: Duration = Duration::from_millis(100);

/// How many bytes of received datagrams may wait. Beyond this the oldest are dropped, because the
/// newer ones repeat their content.
const DATAGRAMS_BYTES_MAX: usize = 256 << 10;

/// How many packets the other end may receive before it acknowledges them. Where nothing else goes
/// that way, as from a peer, each acknowledgement is a packet of its own. A quarter of the first
/// window is small enough to keep packets flowing, and that of a node is larger.
const PACKETS_UNACKNOWLEDGED: u32 = 3;
const PACKETS_UNACKNOWLEDGED_OF_NODE: u32 = 7;

fn acknowledged_after(packets: u32) -> Option<AckFrequencyConfig> {
    let mut acknowledgements = AckFrequencyConfig::default();
    acknowledgements.ack_eliciting_threshold(VarInt::from_u32(packets));
    Some(acknowledgements)
}

fn transport(bounds: &Bounds) -> TransportConfig {
    let mut transport = TransportConfig::default();
    let idle = bounds
        .idle_timeout
        .try_into()
        .expect("the bounds keep it below an hour");
    transport.max_idle_timeout(Some(idle));
    transport.initial_rtt(INITIAL_RTT);
    transport.keep_alive_interval(Some(bounds.keep_alive));
    transport.ack_frequency_config(acknowledged_after(PACKETS_UNACKNOWLEDGED));
    transport.datagram_receive_buffer_size(Some(DATAGRAMS_BYTES_MAX));
    transport.max_concurrent_uni_streams(VarInt::from_u32(0));
    transport.max_concurrent_bidi_streams(VarInt::from_u32(0));
    transport.receive_window(VarInt::from_u32(bounds.client_window_bytes));
    transport.send_window(u64::from(bounds.node_window_bytes));
    transport
}

/// The end that makes the connection opens the streams and sends the datagrams.
fn transport_of_caller(bounds: &Bounds, caller: &Caller) -> TransportConfig {
    let mut transport = transport(bounds);
    if caller.is_node() {
        transport.congestion_controller_factory(Arc::new(Patient));
        transport.ack_frequency_config(acknowledged_after(PACKETS_UNACKNOWLEDGED_OF_NODE));
        // Datagrams that do not leave within a round trip are replaced by newer ones.
        transport.datagram_send_buffer_size(WINDOW_BYTES_MIN as usize);
        // The pieces of a snapshot are used in order, and each frees a stream for the next.
        transport.send_fairness(false);
    }
    transport.stream_receive_window(VarInt::from_u32(bounds.client_window_bytes));
    transport
}

/// Any caller may open one stream of requests. The streams for frames are allowed once the caller
/// is known to be a node.
fn transport_of_called(bounds: &Bounds) -> TransportConfig {
    let mut transport = transport(bounds);
    // Large transfers on all of its streams leave room for the frames.
    let window = bounds.node_window_bytes / (bounds.bulk_streams_max + 2);
    transport.stream_receive_window(VarInt::from_u32(window));
    transport.max_concurrent_bidi_streams(VarInt::from_u32(1));
    transport
}

async fn accept_all(shared: Arc<Shared>, service: Service) {
    while let Some(incoming) = shared.quinn.accept().await {
        accept(&shared, incoming, &service);
    }
}

/// Accepts a caller, asks it to prove its address, or refuses it. It does not wait.
fn accept(shared: &Arc<Shared>, incoming: Incoming, service: &Service) {
    let under_way = shared.handshakes.load(Ordering::Relaxed);
    if under_way >= shared.bounds.handshakes_unvalidated_max && !incoming.remote_address_validated() {
        // Nothing is held for the caller until it comes again.
        if incoming.may_retry() {
            drop(incoming.retry());
        } else {
            incoming.refuse();
        }
        return;
    }
    if under_way >= shared.bounds.handshakes_max {
        shared.refusals.count(Cause::HandshakesPending);
        incoming.refuse();
        return;
    }
    let handshake = Handshake::begin(shared);
    match incoming.accept() {
        Ok(connecting) => {
            let shared = Arc::clone(shared);
            let service = service.clone();
            let runtime = shared.runtime.clone();
            runtime.spawn(async move {
                if let Some((connection, caller)) = handshake.finish(connecting).await {
                    serve(shared, connection, caller, service).await;
                }
            });
        }
        Err(error) => handshake.broke_off(&error),
    }
}

/// Counts a handshake as under way while this value exists.
struct Handshake {
    shared: Arc<Shared>,
}

impl Handshake {
    fn begin(shared: &Arc<Shared>) -> Self {
        shared.handshakes.fetch_add(1, Ordering::Relaxed);
        let shared = Arc::clone(shared);
        Self { shared }
    }

    async fn finish(self, connecting: Connecting) -> Option<(Connection, Caller)> {
        let connection = match timeout(self.shared.bounds.handshake_time_max, connecting).await {
            Ok(Ok(connection)) => connection,
            Ok(Err(error)) => {
                self.broke_off(&error);
                return None;
            }
            Err(_) => {
                self.shared.refusals.count(Cause::BrokenHandshake);
                return None;
            }
        };
        let identity = connection
            .peer_identity()?
            .downcast::<Vec<CertificateDer<'static>>>()
            .ok()?;
        match caller_of(self.shared.cluster, identity.first()?) {
            Ok(caller) => Some((connection, caller)),
            Err(why) => {
                // The handshake itself refuses such a certificate. This is a second check.
                tracing::error!(
                    why,
                    "a handshake accepted a certificate that does not belong to this cluster"
                );
                self.shared.refusals.count(Cause::ForeignName);
                Close::Refused(Cause::ForeignName).apply(&connection);
                None
            }
        }
    }

    fn broke_off(&self, error: &ConnectionError) {
        let cause = match crypto_alert(error) {
            Some(alert::CERTIFICATE_REQUIRED) => Cause::NoCertificate,
            Some(alert::NO_APPLICATION_PROTOCOL) => Cause::WrongProtocol,
            // This was counted where the certificate was read, if it was read here.
            Some(code) if alert::is_of_certificate(code) && matches!(error, ConnectionError::TransportError(_)) => {
                return;
            }
            _ if matches!(error, ConnectionError::LocallyClosed) => return,
            _ => Cause::BrokenHandshake,
        };
        tracing::debug!(%error, ?cause, "handshake failed");
        self.shared.refusals.count(cause);
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        self.shared.handshakes.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Serves one connection until it ends.
async fn serve(shared: Arc<Shared>, connection: Connection, caller: Caller, service: Service) {
    if let Caller::Node(node) = caller
        && !shared.admits_release_of(node, &connection)
    {
        return;
    }
    let place = match shared.places.take(&connection, caller.clone()) {
        Ok(place) => place,
        Err(cause) => {
            shared.refusals.count(cause);
            return Close::Refused(cause).apply(&connection);
        }
    };
    if !caller.is_node() {
        connection.set_send_window(u64::from(shared.bounds.client_window_bytes));
    }
    if let Caller::Node(node) = caller {
        shared.presence(node).on_called();
        connection.set_receive_window(VarInt::from_u32(shared.bounds.node_window_bytes));
        connection.set_max_concurrent_uni_streams(VarInt::from_u32(1 + shared.bounds.bulk_streams_max));
    }
    let address = plain(connection.remote_address());
    tokio::select! {
        error = service::serve_connection(&shared, &connection, &caller, &place.work, &service) => {
            tracing::debug!(%caller, %address, %error, "connection closed");
        }
        distrust = shared.tended.disbelieved(&connection) => {
            tracing::warn!(%caller, %address, "closing a connection: its certificate {distrust}");
            shared.refusals.count(distrust.cause());
            Close::Disbelieved.apply(&connection);
        }
    }
    drop(place);
}

#[cfg(test)]
mod tests {
    use super::super::certificates::Authority;
    use super::*;

    #[tokio::test]
    async fn closing_does_not_wait_for_a_connection_whose_round_trips_seem_endless() {
        let (authority, node) = (Authority::new(ClusterId::new(7), None).unwrap(), NodeId::new(1));
        let issued = authority.issue(&Caller::Node(node), None).unwrap();
        let credentials = Credentials::from_pem(&issued.certificate, &issued.key, authority.certificate()).unwrap();
        let loopback = SocketAddr::from(([127, 0, 0, 1], 0));
        let endpoint = Endpoint::open(loopback, &credentials, Bounds::default()).unwrap();
        let Shared { quinn, tended, .. } = &*endpoint.shared;
        let tls = tls::calling(tended, &EarlierNodes::default(), node, &Arc::default());
        let mut calling = quinn::ClientConfig::new(Arc::new(tls.unwrap()));
        let mut transport = TransportConfig::default();
        transport.initial_rtt(Duration::from_secs(3_600));
        calling.transport_config(Arc::new(transport));
        let silent = std::net::UdpSocket::bind(loopback).unwrap();
        let _connecting = quinn
            .connect_with(calling, silent.local_addr().unwrap(), "silent")
            .unwrap();
        timeout(Duration::from_secs(120), endpoint.close()).await.unwrap();
        assert_eq!(quinn.open_connections(), 1, "it is still draining");
    }
}
