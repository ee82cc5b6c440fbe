//! Hands on what comes in on a connection: frames go to the inbox, requests to the handler.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use quinn::{Connection, ConnectionError};
use tokio::task::JoinSet;

use super::endpoint::Shared;
use super::frames::{Frames, refuse_datagrams};
use super::legacy::Protocol;
use super::name::Caller;
use super::places::Work;
use super::requests::{self, AnswerBytes, Duty};
use plimsoll_core::id::NodeId;
use plimsoll_protocol::message::Message;

/// Requests that have arrived together.
pub(crate) type Batch = Vec<(Bytes, Duty)>;

/// The rest of the work on a request. It is dropped where it waits when the connection ends.
pub(crate) type Later = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Works on the requests of one connection, without waiting.
pub(crate) type Handler = Box<dyn Fn(Batch) -> Vec<Later> + Send + Sync>;

/// Receives what comes in at an endpoint.
#[derive(Clone)]
pub struct Service {
    inbox: Arc<dyn Fn(NodeId, Vec<Message>) -> bool + Send + Sync>,
    handlers: Arc<dyn Fn(Caller, Protocol) -> Handler + Send + Sync>,
}

impl Service {
    /// Makes a service of an inbox for frames and a handler for requests.
    ///
    /// `inbox` takes the messages of one frame, and returns whether it had room. Without room the
    /// frame is lost and counted, because the protocol asks again. `inbox` runs on the threads of
    /// the network, so it must not wait: use `try_send` of a channel, for example.
    ///
    /// `handler` gets the bytes of a request, and returns those of the answer. Several calls of it
    /// may run at a time.
    ///
    /// - A caller with a certificate may send any bytes.
    /// - If the handler panics, the caller is told that there is no answer.
    /// - When the connection ends, the handler's future is dropped where it waits. Hand work that
    ///   must be finished to another task.
    pub fn new<I, H, A>(inbox: I, handler: H) -> Self
    where
        I: Fn(NodeId, Vec<Message>) -> bool + Send + Sync + 'static,
        H: Fn(Caller, Vec<u8>) -> A + Send + Sync + 'static,
        A: Future<Output: Into<AnswerBytes>> + Send + 'static,
    {
        let handler = Arc::new(handler);
        Self::for_connections(inbox, move |caller| {
            let handler = Arc::clone(&handler);
            move |request| handler(caller.clone(), request)
        })
    }

    /// Like [`Service::new`], with a handler for each connection. `connect` makes it for the
    /// connection's caller, so it may remember what it has done for that caller.
    pub fn for_connections<I, C, H, A>(inbox: I, connect: C) -> Self
    where
        I: Fn(NodeId, Vec<Message>) -> bool + Send + Sync + 'static,
        C: Fn(Caller) -> H + Send + Sync + 'static,
        H: Fn(Vec<u8>) -> A + Send + Sync + 'static,
        A: Future<Output: Into<AnswerBytes>> + Send + 'static,
    {
        Self::for_batches(inbox, move |caller, _| {
            let handler = connect(caller);
            Box::new(move |batch| {
                let begin = |(request, duty): (Bytes, Duty)| -> Later {
                    let answering = handler(request.into());
                    Box::pin(async move { duty.answer(answering.await.into()) })
                };
                batch.into_iter().map(begin).collect()
            })
        })
    }

    /// The same with handlers of whole batches.
    pub(crate) fn for_batches(
        inbox: impl Fn(NodeId, Vec<Message>) -> bool + Send + Sync + 'static,
        connect: impl Fn(Caller, Protocol) -> Handler + Send + Sync + 'static,
    ) -> Self {
        Self {
            inbox: Arc::new(inbox),
            handlers: Arc::new(connect),
        }
    }

    pub(super) fn take(&self, from: NodeId, messages: Vec<Message>) -> bool {
        (self.inbox)(from, messages)
    }

    /// Makes the handler of a connection that has just begun.
    pub(super) fn handler(&self, caller: Caller, protocol: Protocol) -> Handler {
        (self.handlers)(caller, protocol)
    }
}

/// Reads every stream and datagram of a connection until the connection ends, and returns why it
/// did.
pub(super) async fn serve_connection(
    shared: &Arc<Shared>,
    connection: &Connection,
    caller: &Caller,
    work: &Arc<Work>,
    service: &Service,
) -> ConnectionError {
    // When the connection ends, this value is dropped, and everything that still runs for the
    // connection ends with it.
    let mut streams = JoinSet::new();
    let frames = match caller {
        &Caller::Node(from) => Some(Arc::new(Frames::new(shared, connection, from, service))),
        _ => None,
    };
    match frames.clone() {
        Some(frames) => streams.spawn(async move { frames.read_datagrams().await }),
        None => {
            let (shared, connection) = (Arc::clone(shared), connection.clone());
            streams.spawn(async move { refuse_datagrams(&shared, &connection).await })
        }
    };
    loop {
        tokio::select! {
            Some(_) = streams.join_next() => {}
            stream = connection.accept_uni() => match (stream, frames.clone()) {
                (Ok(stream), Some(frames)) => {
                    streams.spawn(async move { frames.read_stream(stream).await });
                }
                // A client is not allowed such a stream: QUIC itself refuses it.
                (Ok(_), None) => {}
                (Err(error), _) => return error,
            },
            stream = connection.accept_bi() => match stream {
                Ok(stream) => {
                    let (shared, connection, service) = (Arc::clone(shared), connection.clone(), service.clone());
                    let (caller, work) = (caller.clone(), Arc::clone(work));
                    streams.spawn(async move {
                        requests::serve(&shared, (&connection, &caller, &work), stream, &service).await;
                    });
                }
                Err(error) => return error,
            },
        }
    }
}
