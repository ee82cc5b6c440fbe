//! Replicas elsewhere. Each is called over the network, in the same way as a replica of this
//! process.

use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use plimsoll_engine::client::quorum_read::testimony_timeout;
use plimsoll_protocol::node::witness::Testimony;
use tokio::sync::mpsc::Receiver;
use tokio::sync::{Mutex, watch};
use tokio::task::{AbortHandle, yield_now};
use tokio::time::{Instant, sleep, timeout};

use super::codec::exchange;
use super::common::Common;
use super::directory::Directory;
use super::status::Part;
use super::typing::Typing;
use super::wire::{ExchangeError, Found, QuorumAttempt, Request, Response, decode};
use crate::net::requests::REQUESTS_IN_TASK;
use crate::net::{Address, ClientConnection, ConnectError, Endpoint, Protocol, RequestError};
use plimsoll_core::codec::encode_plain;
use plimsoll_core::id::NodeId;
use plimsoll_core::limits::FRAME_BYTES_MAX;
use plimsoll_engine::engine::{Answer, Call, HeldBytes, ReplicaStatus, Ticket};
use plimsoll_protocol::{Refusal, Reply};

use crate::runtime::mail::calls::Caller;
use plimsoll_core::thunk::Registry;

/// How many calls go to the connection at once.
const CALLS_AT_ONCE: usize = 1_024;

/// How long an attempt to connect may take before another node is asked.
const CONNECT_PATIENCE: Duration = Duration::from_secs(2);

/// The pause between a failed attempt and the next one.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// How long to keep trying a node that was never seen to listen: it may just be starting.
const ABSENT_PATIENCE: Duration = Duration::from_secs(2);

/// How long a connection may be silent while calls are under way, before the node is asked for a
/// sign of life.
const QUIET_MAX: Duration = Duration::from_millis(200);

/// How long to wait for that sign, in addition to three round trips.
const SIGN_PATIENCE: Duration = Duration::from_millis(100);

/// How long connecting to a node may take while calls wait for it, before the node counts as
/// silent.
const CONNECTING_MAX: Duration = Duration::from_millis(600);

/// How calls reach one node.
pub(crate) struct Remote {
    node: NodeId,
    endpoint: Arc<Endpoint>,
    address: watch::Sender<Address>,
    /// The first address, which is never forgotten: a configured name may follow the node when the
    /// address that it has announced is gone.
    seed: Address,
    common: Arc<Common>,
    /// How many calls are under way at this node.
    calls: AtomicUsize,
    connection: Mutex<Connecting>,
    typing: Typing,
    /// The last connection on which the node has shown that it belongs to the cluster.
    checked: watch::Sender<Option<ClientConnection>>,
}

/// Why there is no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoResponse {
    /// The node has certainly not seen the request.
    #[error("{0}")]
    Refused(Refusal),
    /// The node may have seen the request.
    #[error("the connection was lost")]
    Unknown,
}

/// The state of the connection to a node.
#[derive(Default)]
struct Connecting {
    /// The present connection, or the last one.
    connection: Option<ClientConnection>,
    attempts: usize,
    /// Whether the last connection was made at the seed, and not at the announced address.
    prefers_seed: bool,
    /// When the last attempt failed, and why.
    failure: Option<(Instant, Refusal)>,
    /// Whether there was ever a connection: a node that was there may come back.
    was_there: bool,
    /// Since when nothing has listened at the node's address.
    absent_since: Option<Instant>,
}

impl Connecting {
    /// Notes why there is no connection, for the caller and for those that ask soon after.
    fn fail(&mut self, refusal: Refusal) -> Refusal {
        self.failure = Some((Instant::now(), refusal.clone()));
        refusal
    }

    /// Converts a failed attempt to a refusal. Most failures may pass.
    fn refusal(&mut self, node: NodeId, error: &ConnectError) -> Refusal {
        let reason = error.to_string();
        let is_absent = matches!(error, ConnectError::NothingListens { .. }) && !self.was_there;
        let since = is_absent.then(|| self.absent_since.unwrap_or_else(Instant::now));
        self.absent_since = since;
        let is_final = since.is_some_and(|since| since.elapsed() >= ABSENT_PATIENCE);
        let is_certificate = matches!(
            error,
            ConnectError::NotBelieved { .. } | ConnectError::CertificateRefused { .. }
        );
        match is_final || is_certificate {
            true => Refusal::NoConnection { node, reason },
            false => Refusal::Unreachable { node, reason },
        }
    }
}

impl Remote {
    pub(crate) fn new(node: NodeId, endpoint: Arc<Endpoint>, address: Address, common: Arc<Common>) -> Arc<Self> {
        Arc::new(Self {
            common,
            calls: AtomicUsize::new(0),
            node,
            endpoint,
            address: watch::Sender::new(address.clone()),
            seed: address,
            connection: Mutex::default(),
            typing: Typing::default(),
            checked: watch::Sender::default(),
        })
    }

    pub(crate) fn node(&self) -> NodeId {
        self.node
    }

    /// The shortest round trip; `None` without a connection.
    pub(crate) fn round_trip(&self) -> Option<Duration> {
        Some(self.checked()?.shortest_round_trip())
    }

    pub(crate) fn set_address(&self, address: Address) {
        self.address.send_replace(address);
    }

    /// Sends a request and waits for the answer.
    pub(crate) async fn request(&self, request: &Request) -> Result<Response, NoResponse> {
        let connection = match self.checked() {
            Some(connection) => connection,
            None => Box::pin(self.connect_for(request)).await?,
        };
        match exchange(&connection, request).await {
            Ok(response) => Ok(response),
            Err(ExchangeError::Transport(
                error @ (RequestError::Refused { .. } | RequestError::TooManyClients { .. }),
            )) => Err(self.turned_away(&error).await),
            Err(error) => Err(self.no_response(error, request.is_read())),
        }
    }

    /// The same as a call, during which the node is watched for silence.
    pub(crate) async fn counted_request(self: &Arc<Self>, request: &Request) -> Result<Response, NoResponse> {
        let _counted = Counted::begin(self);
        self.request(request).await
    }

    /// Asks for the node's testimony now. There is none unless it comes promptly.
    pub(crate) fn testimony(self: Arc<Self>) -> impl Future<Output = Option<Testimony>> {
        let asked = self.checked().map(|connection| {
            let patience = testimony_timeout(connection.shortest_round_trip());
            (patience, exchange(&connection, &Request::Testimony))
        });
        if asked.is_none() {
            // This connects for later reads.
            drop(tokio::spawn(async move {
                timeout(CONNECT_PATIENCE, self.connect_for(&Request::Testimony))
                    .await
                    .is_ok()
            }));
        }
        async move {
            let (patience, response) = asked?;
            match timeout(patience, response).await {
                Ok(Ok(Response::Testimony(testimony))) => testimony,
                _ => None,
            }
        }
    }

    /// Decodes a reply in today's protocol. `is_read` is [that](Request::is_read) of the request.
    fn response_of(&self, reply: Result<Bytes, RequestError>, is_read: bool) -> Result<Response, NoResponse> {
        match reply {
            Ok(bytes) => {
                decode(&bytes).map_err(|error| self.no_response(ExchangeError::InvalidResponse(error), is_read))
            }
            Err(error) => Err(self.no_response(error.into(), is_read)),
        }
    }

    /// Decides whether the node may have seen a request that has no response.
    fn no_response(&self, error: ExchangeError, is_read: bool) -> NoResponse {
        let node = self.node;
        let error = match error {
            ExchangeError::Transport(error) => error,
            ExchangeError::InvalidResponse(error) => {
                tracing::error!(%node, error, "invalid response from a node; check that the versions match");
                return NoResponse::Unknown;
            }
        };
        NoResponse::Refused(match error {
            RequestError::Overloaded { limit } => Refusal::Overloaded {
                what: "requests are in flight on the connection".into(),
                limit,
            },
            RequestError::Refused { .. } | RequestError::TooManyClients { .. } => self.refusal_of(&error),
            // Every other node would say the same of both errors, and a read changes nothing.
            RequestError::TooLarge { bytes, limit } => Refusal::TooLarge {
                what: format!("the request has {bytes} bytes"),
                limit,
            },
            RequestError::AnswerTooLarge { .. } if is_read => Refusal::TooLarge {
                what: format!("the response exceeds the size limit of {node}"),
                limit: FRAME_BYTES_MAX,
            },
            _ if error.may_have_happened() => return NoResponse::Unknown,
            _ => Refusal::Unreachable {
                node,
                reason: error.to_string(),
            },
        })
    }

    /// The connection, if it stands and serves every request. Calls do not queue for it.
    fn checked(&self) -> Option<ClientConnection> {
        self.checked
            .borrow()
            .clone()
            .filter(|connection| !connection.has_ended())
    }

    async fn connect_for(&self, request: &Request) -> Result<ClientConnection, NoResponse> {
        let connection = self.connect().await.map_err(NoResponse::Refused)?;
        // A node of another cluster has other data, and other neighbours.
        if request.is_of_data() || matches!(request, Request::Silent(_) | Request::Testimony) {
            self.check_cluster(&connection).await?;
        }
        Ok(connection)
    }

    /// The node has refused the connection after it was made, and has seen no request.
    async fn turned_away(&self, error: &RequestError) -> NoResponse {
        NoResponse::Refused(self.connection.lock().await.fail(self.refusal_of(error)))
    }

    fn refusal_of(&self, error: &RequestError) -> Refusal {
        let (node, reason) = (self.node, format!("{}: {error}", *self.address.borrow()));
        match error {
            RequestError::Refused { .. } => Refusal::NoConnection { node, reason },
            _ => Refusal::Unreachable { node, reason },
        }
    }

    /// Returns an error if the node belongs to another cluster, or does not say to which one.
    async fn check_cluster(&self, connection: &ClientConnection) -> Result<(), NoResponse> {
        if self.checked().is_some() {
            return Ok(());
        }
        let node = self.node;
        let unreachable = |reason: String| NoResponse::Refused(Refusal::Unreachable { node, reason });
        let lacks_layout = self.common.code.is_some() && self.common.layout.get().is_none();
        let layout = async {
            if !lacks_layout {
                return None;
            }
            exchange(connection, &Request::Layout).await.ok()?.into_layout()
        };
        let (genesis, layout) = tokio::join!(exchange(connection, &Request::Genesis), layout);
        let found = match genesis {
            Ok(Response::Genesis(found, _)) => found,
            Err(ExchangeError::Transport(
                error @ (RequestError::Refused { .. } | RequestError::TooManyClients { .. }),
            )) => {
                return Err(self.turned_away(&error).await);
            }
            Err(ExchangeError::Transport(error)) => return Err(unreachable(error.to_string())),
            Ok(_) | Err(ExchangeError::InvalidResponse(_)) => {
                let why = "it did not report its cluster; check that the versions match";
                return Err(unreachable(why.to_owned()));
            }
        };
        let own = *self.common.cluster.get_or_init(|| found);
        if own == found || self.connection.lock().await.was_there {
            self.common.is_replaced.store(own != found, Ordering::Relaxed);
        }
        if own != found {
            return Err(unreachable(format!(
                "it belongs to another cluster (genesis {found}) than the first node that answered (genesis {own}); \
                 list only nodes of one cluster"
            )));
        }
        if lacks_layout {
            self.common
                .on_layout(layout.ok_or_else(|| unreachable("it did not report its groups".to_owned()))?);
            if self.common.layout().is_some()
                && let Ok(Response::LateRules(rules)) = exchange(connection, &Request::LateRules).await
            {
                self.common.on_late_rules(&rules);
            }
        }
        self.connection.lock().await.was_there = true;
        self.typing.reset();
        self.checked.send_replace(Some(connection.clone()));
        self.common.changed.notify_waiters();
        Ok(())
    }

    async fn connect(&self) -> Result<ClientConnection, Refusal> {
        let node = self.node;
        let mut current = self.connection.lock().await;
        if let Some(connection) = &current.connection
            && !connection.has_ended()
        {
            return Ok(connection.clone());
        }
        if let Some((failed, why)) = &current.failure
            && failed.elapsed() < RETRY_PAUSE
        {
            return Err(why.clone());
        }
        current.attempts += 1;
        let mut addresses = vec![self.address.borrow().clone(), self.seed.clone()];
        addresses.dedup();
        if current.prefers_seed {
            addresses.reverse();
        }
        let mut refusals = Vec::new();
        for address in &addresses {
            match self.connect_at(address, &mut current).await {
                Ok(connection) => {
                    current.prefers_seed = addresses.len() > 1 && *address == self.seed;
                    (current.connection, current.failure) = (Some(connection.clone()), None);
                    return Ok(connection);
                }
                Err(refusal) => refusals.push(refusal),
            }
        }
        let is_final = refusals.iter().all(|one| matches!(one, Refusal::NoConnection { .. }));
        let reasons = refusals.into_iter().map(|refusal| match refusal {
            Refusal::Unreachable { reason, .. } => reason,
            refusal => refusal.to_string(),
        });
        let reason = Vec::from_iter(reasons).join("; ");
        Err(current.fail(match is_final {
            true => Refusal::NoConnection { node, reason },
            false => Refusal::Unreachable { node, reason },
        }))
    }

    async fn connect_at(&self, address: &Address, current: &mut Connecting) -> Result<ClientConnection, Refusal> {
        let (node, attempts) = (self.node, current.attempts);
        let attempt = async {
            let resolved = self.endpoint.resolve(node, address, attempts).await?;
            let opened = ClientConnection::open(&self.endpoint, node, resolved.address).await;
            match (opened, resolved.doubt) {
                // A refusal at an address that may be stale is not final.
                (Err(error), Some(doubt)) => Err(std::io::Error::other(format!("{doubt}; {error}"))),
                (opened, _) => Ok(opened),
            }
        };
        let reason = match timeout(CONNECT_PATIENCE, attempt).await {
            Ok(Ok(opened)) => return opened.map_err(|error| current.refusal(node, &error)),
            Ok(Err(error)) => format!("{address}: {error}"),
            Err(_) => format!(
                "{address} did not answer within {CONNECT_PATIENCE:?}; check that {node} is running there and that \
                 UDP is not blocked"
            ),
        };
        Err(Refusal::Unreachable { node, reason })
    }

    /// Carries calls to the node until all senders are gone.
    pub(crate) fn carry(self: &Arc<Self>, mut calls: Receiver<(Caller, Call)>) -> AbortHandle {
        let remote = Arc::clone(self);
        let carrying = async move {
            let (mut waiting, mut were_many) = (Vec::new(), false);
            while calls.recv_many(&mut waiting, CALLS_AT_ONCE).await > 0 {
                // Answers come in groups, and each caller that gets one makes its next call. So
                // this waits for them, unless the handle is nearly idle.
                if were_many || remote.calls.load(Ordering::Relaxed) > 0 {
                    yield_now().await;
                    let more = std::iter::from_fn(|| calls.try_recv().ok());
                    waiting.extend(more.take(CALLS_AT_ONCE));
                }
                were_many = waiting.len() > 1;
                remote.send_all(waiting.drain(..));
            }
        };
        tokio::spawn(carrying).abort_handle()
    }

    /// Sends calls in one write. While there is no connection, or only one that needs its requests
    /// converted, each goes by itself in a task.
    fn send_all(self: &Arc<Self>, calls: impl ExactSizeIterator<Item = (Caller, Call)>) {
        let count = calls.len();
        let (connection, registry) = (self.checked(), self.common.code.as_ref().map(|code| code.current()));
        if connection.is_none() {
            self.typing.reset();
        }
        let requests = calls.filter_map(|(caller, call)| {
            let (mut request, ticket) = Request::of(call)?;
            if let (Request::Call(call), Some(registry)) = (&mut request, &registry) {
                self.typing.prepare(call, registry, caller.ignored());
            }
            if let Some(testifying) = caller.testifying()
                && let Some((_, quorum)) = request.snapshot_mut()
            {
                let omits_entries = testifying.omits_entries;
                *quorum = Some(QuorumAttempt { omits_entries });
            }
            let call = UnderWay::begin(self, &request, (caller, ticket));
            Some((request, call))
        });
        if let Some(connection) = connection
            && connection.protocol() == Protocol::Current
        {
            // Most requests are shorter than this.
            let (mut bytes, mut encoded) = (Vec::with_capacity(count * 96), Vec::with_capacity(count));
            requests.for_each(|(request, call)| {
                let (start, is_read) = (bytes.len(), request.is_read());
                encode_plain(&request, &mut bytes);
                let on_answer = move |reply| {
                    let response = call.counted.0.response_of(reply, is_read);
                    call.end(response);
                };
                encoded.push((start..bytes.len(), on_answer));
            });
            return connection.request_all(encoded.into_iter().map(|(range, on_answer)| (&bytes[range], on_answer)));
        }
        let mut calls = requests.map(|(request, call)| async move {
            let response = call.counted.0.request(&request).await;
            call.end(response);
        });
        loop {
            let together: FuturesUnordered<_> = calls.by_ref().take(REQUESTS_IN_TASK).collect();
            if together.is_empty() {
                return;
            }
            drop(tokio::spawn(together.count()));
        }
    }

    /// Makes the call of a member that does not run the active build. Returns `None` if its outcome
    /// is not known.
    pub(crate) async fn relay(
        self: &Arc<Self>,
        mut request: Request,
        registry: &Registry,
        caller: &Caller,
    ) -> Option<Answer> {
        if self.checked().is_none() {
            self.typing.reset();
        }
        if let Request::Call(call) = &mut request {
            self.typing
                .prepare_relay(call, registry, caller.origin(), caller.ignored());
        }
        let _counted = Counted::begin(self);
        tokio::select! {
            response = self.request(&request) => self.answer_of(response, request.is_read()),
            () = self.falls_silent() => None,
        }
    }

    /// The answer for the caller of a request; `None` if the result is unknown.
    fn answer_of(&self, response: Result<Response, NoResponse>, is_snapshot_read: bool) -> Option<Answer> {
        let refused = |refusal| Some(Answer::Reply(Reply::Refused(refusal)));
        match response {
            Ok(Response::Reply(Reply::Settled(settlement))) => Some(Answer::Settled(settlement, HeldBytes::default())),
            Ok(Response::Reply(reply)) => Some(Answer::Reply(reply)),
            Ok(Response::Testified(_, Found::Rows(page))) => Some(Answer::Rows(Ok(page), HeldBytes::default())),
            Ok(Response::Testified(_, Found::Tried(at, tried))) => {
                Some(Answer::Tried(Ok((at, tried)), HeldBytes::default()))
            }
            Ok(Response::Rows(rows)) => Some(Answer::Rows(rows, HeldBytes::default())),
            Ok(Response::Tried(tried)) => Some(Answer::Tried(tried, HeldBytes::default())),
            Ok(Response::Changes(changes)) => Some(Answer::Changes(changes, HeldBytes::default())),
            Ok(Response::WatchAnnounced) => Some(Answer::WatchAnnounced),
            Ok(Response::Status(status)) => Some(Answer::Status(status)),
            Ok(Response::NodeStatus(status)) => match status.into_answer() {
                Ok(answer) => Some(answer),
                Err(error) => self.answer_of(Ok(error.into()), is_snapshot_read),
            },
            Ok(Response::Captured(response)) => Some(Answer::Captured(response)),
            Ok(Response::Traced(trace)) => Some(Answer::Traced(trace)),
            Ok(Response::OtherSignature) => {
                self.typing.on_other_signature();
                refused(Refusal::OtherSignature { node: self.node })
            }
            Ok(Response::Stopped) => refused(self.stopped()),
            Ok(Response::Malformed(reason)) => refused(self.takes_none(reason)),
            Err(NoResponse::Refused(refusal)) => refused(refusal),
            // A call that changes nothing may be asked again at any replica.
            _ if is_snapshot_read => refused(self.stopped()),
            Ok(Response::Lost | Response::Directory(_) | Response::Genesis(..) | Response::Silent(_))
            | Ok(Response::Results(_) | Response::Unfounded(_) | Response::Layout(_) | Response::LateRules(_))
            | Ok(Response::AdmitsEarlierNodes(_) | Response::Testimony(_) | Response::Written(_))
            | Ok(Response::Acquaintances(_) | Response::Leased(_))
            | Err(NoResponse::Unknown) => None,
        }
    }

    /// The node does not know such a request.
    fn takes_none(&self, reason: String) -> Refusal {
        Refusal::NotAdmitted {
            node: self.node,
            reason: format!("it cannot read the request ({reason}); upgrade it if it runs an earlier release"),
        }
    }

    fn stopped(&self) -> Refusal {
        Refusal::Unreachable {
            node: self.node,
            reason: "its replica has stopped".to_owned(),
        }
    }

    /// Asks the node for its status.
    pub(crate) async fn status(&self) -> Option<ReplicaStatus> {
        let response = self.request(&Request::status_part(Part::Replica)).await.ok()?;
        Some(*response.into_node_status()?.replica?)
    }

    /// Waits until a call of the handle is under way, at any node, and the handle knows its
    /// cluster.
    pub(crate) async fn calls(&self) {
        let Common {
            cluster,
            calls,
            changed,
            ..
        } = &*self.common;
        loop {
            let changed = changed.notified();
            if calls.load(Ordering::SeqCst) > 0 && cluster.get().is_some() {
                return;
            }
            changed.await;
        }
    }

    /// Returns the nodes that this node does not hear, as soon as they differ from `known`, or
    /// after some seconds. Returns `None` if the node does not answer.
    pub(crate) async fn silent(&self, known: &[NodeId]) -> Option<Vec<NodeId>> {
        match self.request(&Request::Silent(known.to_vec())).await {
            Ok(Response::Silent(nodes)) => Some(nodes),
            _ => None,
        }
    }

    /// Ends when the node gives no sign of life although a call is under way there. A call may take
    /// long for good reasons, and the idle time-out of the connection is long too. So a silent node
    /// gets a request that it can answer at once.
    pub(crate) async fn falls_silent(&self) {
        let (mut received, mut connecting) = (None, Duration::ZERO);
        loop {
            sleep(QUIET_MAX).await;
            if self.calls.load(Ordering::Relaxed) == 0 {
                continue;
            }
            let connection = match self.connection.try_lock() {
                Ok(current) => current.connection.clone(),
                // The lock is held by a call that connects.
                Err(_) if connecting >= CONNECTING_MAX => return,
                Err(_) => {
                    connecting += QUIET_MAX;
                    continue;
                }
            };
            connecting = Duration::ZERO;
            let Some(connection) = connection.filter(|connection| !connection.has_ended()) else {
                continue;
            };
            let before = connection.packets();
            if received.replace(before.1) != Some(before.1) {
                continue;
            }
            let asked = exchange(&connection, &Request::Genesis);
            if timeout(SIGN_PATIENCE + 3 * connection.round_trip(), asked)
                .await
                .is_err()
            {
                let after = connection.packets();
                // If nothing could be sent, nothing could come back.
                if after.0 > before.0 && after.1 == before.1 {
                    return;
                }
            }
        }
    }

    /// Asks the node for all addresses that it knows, and tells it those in `known`.
    pub(crate) async fn directory(&self, known: Directory) -> Option<Directory> {
        match self.request(&Request::Directory(known)).await {
            Ok(Response::Directory(directory)) => Some(directory),
            _ => None,
        }
    }

    /// Asks the node where the groups and their keys are now, if there are any.
    pub(crate) async fn follow_groups(&self) {
        if self.common.layout().is_some()
            && let Ok(Response::NodeStatus(status)) = self.request(&Request::status_part(Part::Groups)).await
            && let Some(loads) = status.groups
        {
            let told = loads.iter().map(|load| (load.group, load.epoch, &load.members[..]));
            self.common.on_members(told);
            if let Ok(Response::LateRules(rules)) = self.request(&Request::LateRules).await {
                self.common.on_late_rules(&rules);
            }
        }
    }
}

/// A call that waits for its response.
struct UnderWay {
    counted: Counted,
    ticket: Option<Ticket>,
    caller: Caller,
    is_snapshot_read: bool,
}

/// Counts a call as under way while this value exists.
struct Counted(Arc<Remote>);

impl UnderWay {
    fn begin(remote: &Arc<Remote>, request: &Request, (caller, ticket): (Caller, Option<Ticket>)) -> Self {
        Self {
            counted: Counted::begin(remote),
            ticket,
            caller,
            is_snapshot_read: request.is_snapshot_read(),
        }
    }

    /// If the result is unknown, the caller is dropped without an answer, which tells it so.
    fn end(self, response: Result<Response, NoResponse>) {
        if let (Ok(Response::Testified(testimony, _)), Some(testifying)) = (&response, self.caller.testifying()) {
            testifying.testimony.get_or_init(|| *testimony);
        }
        let answer = self.counted.0.answer_of(response, self.is_snapshot_read);
        // Before the caller wakes up: it may have another transaction at once.
        drop((self.counted, self.ticket));
        if let Some(answer) = answer {
            self.caller.send(answer);
        }
    }
}

impl Counted {
    fn begin(remote: &Arc<Remote>) -> Self {
        remote.calls.fetch_add(1, Ordering::Relaxed);
        if remote.common.calls.fetch_add(1, Ordering::SeqCst) == 0 {
            remote.common.changed.notify_waiters();
        }
        Self(Arc::clone(remote))
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.calls.fetch_sub(1, Ordering::Relaxed);
        self.0.common.calls.fetch_sub(1, Ordering::SeqCst);
    }
}

/// The local addresses to call from, in the order in which to try them: the first takes IPv6 and
/// IPv4, the second IPv4 only.
pub(crate) fn anywhere() -> [SocketAddr; 2] {
    [(Ipv6Addr::UNSPECIFIED, 0).into(), ([0, 0, 0, 0], 0).into()]
}
