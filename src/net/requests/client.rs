//! The client end of requests: many requests may be under way on one stream.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::BytesMut;
use quinn::{Connection, RecvStream, SendStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::task::yield_now;

use super::{Kind, Parcel, READ_BYTES};
use crate::id::NodeId;
use crate::net::address::plain;
use crate::net::close::{Close, Ended};
use crate::net::endpoint::{ConnectError, Endpoint};
use crate::net::tended::Tended;

/// How many bytes of requests are put together for one write, unless the first alone has more.
const WRITE_BYTES: usize = 256 << 10;

/// Why a request has no answer. [`RequestError::may_have_happened`] tells the two important kinds
/// apart.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The request is larger than the limit. Nothing was sent.
    #[error("the request has {bytes} bytes, more than the limit of {limit}: make it smaller or split it")]
    TooLarge {
        /// The size of the request in bytes.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// Too many requests are under way on this connection. Nothing was sent. Try again when one has
    /// been answered.
    #[error("this connection already has the maximum of {limit} requests in flight; wait for a response")]
    Overloaded {
        /// The limit.
        limit: usize,
    },
    /// The connection had ended before. Nothing was sent. Connect again, to this node or another.
    #[error("the connection to {node} closed before the request was sent: {reason}; reconnect")]
    Closed {
        /// The node that was to be asked.
        node: NodeId,
        /// Why it had ended.
        reason: String,
    },
    /// The node refuses this end's certificate, and has seen no request. Trying again does not
    /// help: the reason says what does.
    #[error("cannot connect to {node}: {reason}")]
    Refused {
        /// The node that was to be asked.
        node: NodeId,
        /// Why, and what to do.
        reason: String,
    },
    /// The node has no place for another client, and has seen no request. Try another node, or try
    /// later.
    #[error("{node} has too many clients and did not take the request; try another node, or retry later")]
    TooManyClients {
        /// The node that was to be asked.
        node: NodeId,
    },
    /// The connection ended before there was an answer. The node may have worked on the request or
    /// not.
    #[error(
        "the connection to {node} closed before it answered: {reason}; the request may or may not have been executed"
    )]
    Lost {
        /// The node that was asked.
        node: NodeId,
        /// Why it ended.
        reason: String,
    },
    /// The node has worked on the request, but its answer is larger than the limit.
    #[error("the response from {node} exceeds its size limit; request less at a time")]
    AnswerTooLarge {
        /// The node that was asked.
        node: NodeId,
    },
    /// The node failed while it worked on the request.
    #[error("{node} failed while handling the request; see its log")]
    Failed {
        /// The node that was asked.
        node: NodeId,
    },
}

impl RequestError {
    /// Whether the node may have worked on the request. If not, it certainly never saw it.
    pub fn may_have_happened(&self) -> bool {
        match self {
            Self::TooLarge { .. } | Self::Overloaded { .. } | Self::Closed { .. } => false,
            Self::Refused { .. } | Self::TooManyClients { .. } => false,
            Self::Lost { .. } | Self::AnswerTooLarge { .. } | Self::Failed { .. } => true,
        }
    }
}

type Reply = Result<Vec<u8>, RequestError>;

/// A connection to a node for requests, made by a client or by another node. Clones share it. It
/// ends when the last clone is dropped.
#[derive(Clone)]
pub struct ClientConnection {
    owner: Arc<Owner>,
}

struct Owner {
    node: NodeId,
    connection: Connection,
    calls: Arc<Calls>,
    outgoing: UnboundedSender<Parcel>,
    request_bytes_max: usize,
    requests_max: usize,
}

impl Drop for Owner {
    fn drop(&mut self) {
        Close::Done.apply(&self.connection);
    }
}

/// The callers that wait for an answer.
#[derive(Default)]
struct Calls {
    state: Mutex<CallsState>,
}

#[derive(Default)]
struct CallsState {
    last_number: u64,
    /// The waiting callers by request number. If a caller gives up, its entry stays until the
    /// answer comes, because the node still works on the request.
    waiting: BTreeMap<u64, oneshot::Sender<Reply>>,
    /// Why the connection has ended; `None` while it stands.
    ended: Option<Ended>,
}

impl Calls {
    fn state(&self) -> MutexGuard<'_, CallsState> {
        // Each change is one step, so the data is complete even if a thread has panicked.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn end(&self, node: NodeId, why: &Ended) {
        let mut state = self.state();
        state.ended.get_or_insert_with(|| why.clone());
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        for reply in waiting.into_values() {
            let _ = reply.send(Err(match why.clone() {
                Ended::Refused(reason) => RequestError::Refused { node, reason },
                Ended::TooManyClients => RequestError::TooManyClients { node },
                Ended::Lost(reason) => RequestError::Lost { node, reason },
            }));
        }
    }
}

impl ClientConnection {
    /// Connects to a node, which must show that it is that one.
    ///
    /// # Errors
    ///
    /// There is no connection, and nothing happened. A node may refuse this end's certificate only
    /// a moment later: then the first request reports it.
    pub async fn open(endpoint: &Endpoint, node: NodeId, address: SocketAddr) -> Result<Self, ConnectError> {
        let shared = &endpoint.shared;
        let connection = shared.connect_unless_nothing_listens(node, address).await?;
        // The node may have judged this end's certificate already.
        let refused = |error: quinn::ConnectionError| {
            let address = plain(address);
            match Ended::from(&error) {
                Ended::Refused(reason) => ConnectError::CertificateRefused { node, address, reason },
                Ended::Lost(reason) => ConnectError::Refused { node, address, reason },
                Ended::TooManyClients => {
                    let reason = RequestError::TooManyClients { node }.to_string();
                    ConnectError::Refused { node, address, reason }
                }
            }
        };
        let (sending, receiving) = connection.open_bi().await.map_err(refused)?;
        let calls = Arc::new(Calls::default());
        let (outgoing, to_send) = unbounded_channel();
        shared
            .runtime
            .spawn(write_requests(connection.clone(), sending, to_send));
        let reader = Reader {
            node,
            connection: connection.clone(),
            calls: Arc::clone(&calls),
            answer_bytes_max: shared.bounds.answer_bytes_max,
            tended: Arc::clone(&shared.tended),
        };
        shared.runtime.spawn(reader.run(receiving));
        let owner = Owner {
            node,
            connection,
            calls,
            outgoing,
            request_bytes_max: shared.bounds.request_bytes_max,
            requests_max: shared.bounds.requests_max,
        };
        let owner = Arc::new(owner);
        Ok(Self { owner })
    }

    /// The node at the other end.
    pub fn node(&self) -> NodeId {
        self.owner.node
    }

    /// Sends a request and waits for its answer. Other requests may be under way, and may be
    /// answered sooner.
    ///
    /// Only the idle time-out of the connection limits the wait, so put a time limit around the
    /// call. The node may still work on a request that the caller has given up.
    ///
    /// # Errors
    ///
    /// There is no answer. The error says whether the node may have worked on the request.
    pub async fn request(&self, bytes: Vec<u8>) -> Result<Vec<u8>, RequestError> {
        let Owner { node, calls, .. } = &*self.owner;
        let node = *node;
        if bytes.len() > self.owner.request_bytes_max {
            return Err(RequestError::TooLarge {
                bytes: bytes.len(),
                limit: self.owner.request_bytes_max,
            });
        }
        let (reply, answer) = oneshot::channel();
        {
            let mut state = calls.state();
            match state.ended.clone() {
                None => {}
                Some(Ended::Refused(reason)) => return Err(RequestError::Refused { node, reason }),
                Some(Ended::TooManyClients) => return Err(RequestError::TooManyClients { node }),
                Some(Ended::Lost(reason)) => return Err(RequestError::Closed { node, reason }),
            }
            if state.waiting.len() >= self.owner.requests_max {
                return Err(RequestError::Overloaded {
                    limit: self.owner.requests_max,
                });
            }
            state.last_number += 1;
            let number = state.last_number;
            state.waiting.insert(number, reply);
            let kind = Kind::Request;
            // If the writer is gone, the connection has ended, and the reader is about to report
            // that.
            let _ = self.owner.outgoing.send(Parcel { number, kind, bytes });
        }
        let lost = |_| {
            let reason = "this process stops".to_owned();
            Err(RequestError::Lost { node, reason })
        };
        answer.await.unwrap_or_else(lost)
    }

    /// The smoothed round-trip time.
    pub fn round_trip(&self) -> Duration {
        self.owner.connection.rtt()
    }

    /// The shortest round trip so far.
    pub(crate) fn shortest_round_trip(&self) -> Duration {
        self.owner.connection.min_rtt()
    }

    /// How many packets have gone to the node, and how many have come from it. A running node
    /// acknowledges each request by a packet at once, long before it has an answer.
    pub fn packets(&self) -> (u64, u64) {
        let counted = self.owner.connection.stats();
        (counted.udp_tx.datagrams, counted.udp_rx.datagrams)
    }

    /// Why the connection has ended; `None` while it stands.
    #[deprecated(since = "0.2.0", note = "use `has_ended`; the error of a request says why")]
    pub fn ended(&self) -> Option<String> {
        self.has_ended()
            .then(|| format!("the connection to {} has ended", self.node()))
    }

    /// Whether the connection has ended.
    pub fn has_ended(&self) -> bool {
        self.owner.calls.state().ended.is_some()
    }
}

async fn write_requests(connection: Connection, mut stream: SendStream, mut to_send: UnboundedReceiver<Parcel>) {
    let mut out = Vec::new();
    while let Some(first) = to_send.recv().await {
        // Answers come in groups, and each caller that gets one sends its next request. So this
        // waits for them.
        yield_now().await;
        out.clear();
        first.write(&mut out);
        while out.len() < WRITE_BYTES
            && let Ok(next) = to_send.try_recv()
        {
            next.write(&mut out);
        }
        if let Err(error) = stream.write_all(&out).await {
            // The reader tells the waiting callers, also if the node gave up only this stream.
            tracing::debug!(%error, "cannot send requests");
            return Close::Done.apply(&connection);
        }
        if out.capacity() > 4 * WRITE_BYTES {
            out = Vec::new();
        }
    }
}

/// Hands the answers to their callers.
struct Reader {
    node: NodeId,
    connection: Connection,
    calls: Arc<Calls>,
    answer_bytes_max: usize,
    tended: Arc<Tended>,
}

impl Reader {
    async fn run(self, mut stream: RecvStream) {
        let why = tokio::select! {
            why = self.read(&mut stream) => why,
            distrust = self.tended.disbelieved(&self.connection) => Ended::Lost(format!("its certificate {distrust}")),
        };
        self.calls.end(self.node, &why);
        Close::Done.apply(&self.connection);
    }

    /// Reads answers until there are no more, and returns why.
    async fn read(&self, stream: &mut RecvStream) -> Ended {
        let mut buffer = BytesMut::new();
        loop {
            match stream.read_chunk(READ_BYTES, true).await {
                Ok(Some(chunk)) => buffer.extend_from_slice(&chunk.bytes),
                Ok(None) => return Ended::Lost("the node closed it".to_owned()),
                Err(quinn::ReadError::ConnectionLost(error)) => return Ended::from(&error),
                Err(error) => return Ended::Lost(error.to_string()),
            }
            loop {
                match Parcel::take(&mut buffer, self.answer_bytes_max) {
                    Ok(Some(parcel)) => self.hand_out(parcel),
                    Ok(None) => break,
                    Err(_) => {
                        let why = "the node sent an invalid or oversized response";
                        return Ended::Lost(why.to_owned());
                    }
                }
            }
            if buffer.is_empty() && buffer.capacity() > 2 * READ_BYTES {
                buffer = BytesMut::new();
            }
        }
    }

    fn hand_out(&self, parcel: Parcel) {
        let node = self.node;
        let reply = match parcel.kind {
            Kind::Answer => Ok(parcel.bytes),
            Kind::AnswerTooLarge => Err(RequestError::AnswerTooLarge { node }),
            Kind::NoAnswer | Kind::Request => Err(RequestError::Failed { node }),
        };
        match self.calls.state().waiting.remove(&parcel.number) {
            // The caller may have given up.
            Some(caller) => drop(caller.send(reply)),
            None => tracing::debug!(%node, number = parcel.number, "ignoring an unexpected response"),
        }
    }
}
