//! Receives frames: one after the other on a stream, or each in a datagram of its own. A frame's
//! envelope has the frame's length, so nothing is needed between two frames.
//!
//! A malformed frame shows that its sender is broken or lies, so nothing after it can be trusted.
//! The connection is then closed, and the sender may connect again.

use std::sync::Arc;

use bytes::{Buf, BytesMut};
use quinn::{Connection, RecvStream};

use super::close::Close;
use super::endpoint::Shared;
use super::presence::Presence;
use super::refused::Cause;
use super::service::Service;
use plimsoll_core::codec::{DecodeError, HEADER_BYTES, Header, Kind};
use plimsoll_core::id::NodeId;
use plimsoll_protocol::frame::Frame;

/// How many bytes are read at once.
const READ_BYTES: usize = 64 << 10;

/// The largest buffer that is kept while no frame is under way, in bytes.
const IDLE_BYTES: usize = 1 << 20;

/// Receives from one node on one connection.
pub(super) struct Frames {
    shared: Arc<Shared>,
    connection: Connection,
    from: NodeId,
    presence: Arc<Presence>,
    service: Service,
}

impl Frames {
    pub(super) fn new(shared: &Arc<Shared>, connection: &Connection, from: NodeId, service: &Service) -> Self {
        Self {
            shared: Arc::clone(shared),
            connection: connection.clone(),
            from,
            presence: shared.presence(from),
            service: service.clone(),
        }
    }

    /// Reads frames from a stream, until the stream ends or a frame is malformed.
    pub(super) async fn read_stream(&self, mut stream: RecvStream) {
        // The buffer grows with the bytes that came, never with a length that was only announced.
        let mut buffer = BytesMut::new();
        let cause = loop {
            match stream.read_chunk(READ_BYTES, true).await {
                Ok(Some(chunk)) => buffer.extend_from_slice(&chunk.bytes),
                Ok(None) if buffer.is_empty() => return,
                Ok(None) => break Cause::MalformedFrame,
                // The connection has ended, or the node has given up the stream. A frame that came
                // only in part is lost.
                Err(_) => return,
            }
            if let Err(cause) = self.take_whole(&mut buffer) {
                break cause;
            }
            if buffer.is_empty() && buffer.capacity() > IDLE_BYTES {
                buffer = BytesMut::new();
            }
        };
        self.refuse(cause);
    }

    /// Reads the frames that come in datagrams, until the connection ends or a frame is malformed.
    pub(super) async fn read_datagrams(&self) {
        while let Ok(datagram) = self.connection.read_datagram().await {
            if let Err(cause) = self.take(&datagram) {
                return self.refuse(cause);
            }
        }
    }

    fn refuse(&self, cause: Cause) {
        tracing::warn!(from = %self.from, ?cause, "rejected a frame and closed its connection");
        self.shared.refusals.count(cause);
        Close::Refused(cause).apply(&self.connection);
    }

    /// Hands on the complete frames, and leaves the beginning of the next one in the buffer.
    fn take_whole(&self, buffer: &mut BytesMut) -> Result<(), Cause> {
        while buffer.len() >= HEADER_BYTES {
            let header = Header::read(Kind::Frame, buffer).map_err(|error| match error {
                DecodeError::Oversized { .. } => Cause::OversizedFrame,
                _ => Cause::MalformedFrame,
            })?;
            let bytes = header.envelope_bytes();
            if buffer.len() < bytes {
                return Ok(());
            }
            self.take(&buffer[..bytes])?;
            buffer.advance(bytes);
        }
        Ok(())
    }

    /// Hands on one frame.
    fn take(&self, bytes: &[u8]) -> Result<(), Cause> {
        let from = self.from;
        let frame = Frame::decode(bytes).map_err(|error| {
            tracing::debug!(%from, %error, "malformed frame");
            Cause::MalformedFrame
        })?;
        if frame.cluster != self.shared.cluster {
            return Err(Cause::WrongCluster);
        }
        if frame.from != from {
            return Err(Cause::WrongSender);
        }
        self.presence.on_heard();
        if !self.service.take(from, frame.messages) {
            tracing::debug!(%from, "dropped a frame: the queue is full");
            self.shared.refusals.count(Cause::InboxFull);
        }
        Ok(())
    }
}

/// A client sends no frames. Its first datagram closes the connection, so that datagrams cannot
/// fill the memory.
pub(super) async fn refuse_datagrams(shared: &Shared, connection: &Connection) {
    if connection.read_datagram().await.is_ok() {
        shared.refusals.count(Cause::MalformedFrame);
        Close::Refused(Cause::MalformedFrame).apply(connection);
    }
}
