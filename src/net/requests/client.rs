//! The client end of requests: many requests may be under way on one stream.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quinn::{Connection, RecvStream, SendStream};
use tokio::sync::{Notify, oneshot};

use super::{Kind, Parcel, WRITE_BYTES, read_more, write_parcel};
use crate::net::address::plain;
use crate::net::close::{Close, Ended};
use crate::net::endpoint::{ConnectError, Endpoint};
use crate::net::legacy::Protocol;
use crate::net::tended::Tended;
use plimsoll_core::id::NodeId;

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

/// Takes the answer to a request.
type OnAnswer = Box<dyn FnOnce(Result<Bytes, RequestError>) + Send>;

/// A connection to a node for requests, made by a client or by another node. Clones share it. It
/// ends when the last clone is dropped.
#[derive(Clone)]
pub struct ClientConnection {
    owner: Arc<Owner>,
}

struct Owner {
    node: NodeId,
    protocol: Protocol,
    connection: Connection,
    calls: Arc<Calls>,
    request_bytes_max: usize,
    requests_max: usize,
}

impl Owner {
    /// Checks that a request of so many bytes can be sent.
    fn check(&self, state: &CallsState, bytes: usize) -> Result<(), RequestError> {
        let node = self.node;
        if bytes > self.request_bytes_max {
            let limit = self.request_bytes_max;
            return Err(RequestError::TooLarge { bytes, limit });
        }
        match state.ended.clone() {
            None if state.waiting.len() >= self.requests_max => Err(RequestError::Overloaded {
                limit: self.requests_max,
            }),
            None => Ok(()),
            Some(Ended::Refused(reason)) => Err(RequestError::Refused { node, reason }),
            Some(Ended::TooManyClients) => Err(RequestError::TooManyClients { node }),
            Some(Ended::Lost(reason)) => Err(RequestError::Closed { node, reason }),
        }
    }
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
    /// Tells the writer of requests, or of the end.
    changed: Notify,
}

#[derive(Default)]
struct CallsState {
    last_number: u64,
    /// The waiting callers by request number. If a caller gives up, its entry stays until the
    /// answer comes, because the node still works on the request.
    waiting: BTreeMap<u64, OnAnswer>,
    /// The requests that are to be written, in pieces of one write each.
    unwritten: VecDeque<Vec<u8>>,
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
        self.changed.notify_one();
        for on_answer in waiting.into_values() {
            on_answer(Err(match why.clone() {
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
        shared
            .runtime
            .spawn(write_requests(connection.clone(), sending, Arc::clone(&calls)));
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
            protocol: Protocol::of(&connection),
            connection,
            calls,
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

    pub(crate) fn protocol(&self) -> Protocol {
        self.owner.protocol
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
        self.send(bytes).await.map(Vec::from)
    }

    /// The same, except that the request is sent at once, before the future is polled.
    pub(crate) fn send(&self, bytes: Vec<u8>) -> impl Future<Output = Result<Bytes, RequestError>> + use<> {
        let (reply, answer) = oneshot::channel();
        // The caller may have given up.
        self.request_all([(bytes, move |answer| drop(reply.send(answer)))]);
        let node = self.node();
        let lost = move |_| {
            let reason = "this process stops".to_owned();
            Err(RequestError::Lost { node, reason })
        };
        async move { answer.await.unwrap_or_else(lost) }
    }

    /// Sends requests together. The function of each is called with its answer, on the task that
    /// reads the connection, or at once if the request cannot be sent.
    pub(crate) fn request_all<F>(&self, requests: impl IntoIterator<Item = (impl AsRef<[u8]>, F)>)
    where
        F: FnOnce(Result<Bytes, RequestError>) + Send + 'static,
    {
        let (mut state, mut unsent) = (self.owner.calls.state(), Vec::new());
        for (bytes, on_answer) in requests {
            let bytes = bytes.as_ref();
            if let Err(error) = self.owner.check(&state, bytes.len()) {
                unsent.push((on_answer, error));
                continue;
            }
            state.last_number += 1;
            let number = state.last_number;
            state.waiting.insert(number, Box::new(on_answer));
            if state
                .unwritten
                .back()
                .is_none_or(|last| last.len() + bytes.len() > WRITE_BYTES)
            {
                state.unwritten.push_back(Vec::new());
            }
            let out = state.unwritten.back_mut().expect("there is a piece");
            write_parcel((number, Kind::Request), bytes, out);
        }
        drop(state);
        self.owner.calls.changed.notify_one();
        unsent.into_iter().for_each(|(on_answer, error)| on_answer(Err(error)));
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

    /// Whether the connection has ended.
    pub fn has_ended(&self) -> bool {
        self.owner.calls.state().ended.is_some()
    }
}

async fn write_requests(connection: Connection, mut stream: SendStream, calls: Arc<Calls>) {
    loop {
        let (next, has_ended) = {
            let mut state = calls.state();
            (state.unwritten.pop_front(), state.ended.is_some())
        };
        match next {
            _ if has_ended => return,
            None => calls.changed.notified().await,
            Some(out) => {
                if let Err(error) = stream.write_all(&out).await {
                    // The reader tells the waiting callers, also if the node gave up only this
                    // stream.
                    tracing::debug!(%error, "cannot send requests");
                    return Close::Done.apply(&connection);
                }
            }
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

/// If the runtime ends, the reader is dropped where it waits.
impl Drop for Reader {
    fn drop(&mut self) {
        self.calls.end(self.node, &Ended::Lost("this process stops".to_owned()));
    }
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
            match read_more(stream, &mut buffer).await {
                Ok(true) => {}
                Ok(false) => return Ended::Lost("the node closed it".to_owned()),
                Err(quinn::ReadError::ConnectionLost(error)) => return Ended::from(&error),
                Err(error) => return Ended::Lost(error.to_string()),
            }
            let (answers, rest) = Parcel::take_all(&mut buffer, self.answer_bytes_max);
            self.hand_out(answers);
            if rest.is_err() {
                return Ended::Lost("the node sent an invalid or oversized response".to_owned());
            }
        }
    }

    fn hand_out(&self, answers: Vec<Parcel>) {
        let (node, mut state) = (self.node, self.calls.state());
        let callers: Vec<_> = answers
            .iter()
            .map(|answer| state.waiting.remove(&answer.number))
            .collect();
        drop(state);
        for (Parcel { number, kind, bytes }, caller) in answers.into_iter().zip(callers) {
            let reply = match kind {
                Kind::Answer => Ok(bytes),
                Kind::AnswerTooLarge => Err(RequestError::AnswerTooLarge { node }),
                Kind::NoAnswer | Kind::Request => Err(RequestError::Failed { node }),
            };
            match caller {
                Some(on_answer) => on_answer(reply),
                None => tracing::debug!(%node, number, "ignoring an unexpected response"),
            }
        }
    }
}
