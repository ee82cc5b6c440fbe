//! The connection to one peer: its queues, and the task that connects and empties them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use quinn::{Connection, SendDatagramError, WriteError};
use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::queue::{Queue, Waiting};
use super::sections::{body_of, halves, is_marker, with_body};
use super::way::{Arriving, Echo, is_lossy, is_said_again, overtaking};
use super::{Gone, PeerStatus, is_chunk};
use crate::net::address::{Address, nothing_listens, plain};
use crate::net::bounds::Bounds;
use crate::net::close::Close;
use crate::net::endpoint::{ConnectError, Shared};
use crate::net::presence::Presence;
use plimsoll_core::codec::EncodeError;
use plimsoll_core::id::{ClusterId, NodeId};
use plimsoll_protocol::frame::Frame;
use plimsoll_protocol::message::Message;

/// How many bytes are put together for one write, unless the first frame alone has more.
const WRITE_BYTES: usize = 256 << 10;

/// After this time, a connection attempt is given up if its node gives a sign of life. It is well
/// above a round trip, so that nodes that call each other at the same time do not break off each
/// other's attempts.
const VAIN_AFTER: Duration = Duration::from_millis(500);

/// How long to wait for an answer to the question whether anything listens, in addition to two
/// round trips. The question may be lost.
const ASK_AGAIN: Duration = Duration::from_millis(100);

/// Lower than the priority of the stream for frames, which is 0.
const BULK_PRIORITY: i32 = -1;

/// The queues to one peer, and the counters of its connection.
pub(super) struct Lane {
    own: NodeId,
    peer: NodeId,
    cluster: ClusterId,
    backoff_min: Duration,
    backoff_max: Duration,
    frames: Queue,
    chunks: Queue,
    counters: Counters,
    presence: Arc<Presence>,
    gone: Gone,
}

#[derive(Default)]
struct Counters {
    is_connected: AtomicBool,
    attempts: AtomicU64,
    connections: AtomicU64,
    frames_sent: AtomicU64,
    datagrams_sent: AtomicU64,
    writes: AtomicU64,
    chunks_sent: AtomicU64,
    dropped_full: AtomicU64,
    dropped_stale: AtomicU64,
    dropped_oversized: AtomicU64,
}

fn add(counter: &AtomicU64, count: usize) {
    counter.fetch_add(count as u64, Ordering::Relaxed);
}

/// Why a connection is given up.
enum End {
    /// The connection is lost.
    Lost(String),
    /// The peer's process has ended.
    Gone,
    /// The peer has another address now.
    Moved,
    /// The peer was forgotten.
    Unwanted,
}

impl Lane {
    pub(super) fn new(
        (own, cluster): (NodeId, ClusterId),
        (peer, presence): (NodeId, Arc<Presence>),
        bounds: &Bounds,
        gone: Gone,
    ) -> Self {
        let queue = || Queue::new(bounds.frames_waiting_max, bounds.bytes_waiting_max);
        Self {
            own,
            peer,
            cluster,
            backoff_min: bounds.backoff_min,
            backoff_max: bounds.backoff_max,
            frames: queue(),
            chunks: queue(),
            counters: Counters::default(),
            presence,
            gone,
        }
    }

    pub(super) fn send(&self, messages: Vec<Message>) {
        if messages.is_empty() {
            return;
        }
        self.presence.on_sent();
        if !messages.iter().any(is_chunk) {
            return self.push(&self.frames, messages);
        }
        if !messages.iter().any(is_marker) {
            return self.push(&self.chunks, messages);
        }
        // The records and promises of other groups must not wait for a snapshot.
        let (chunks, rest): (Vec<_>, Vec<_>) = body_of(&messages).partition(|(_, message)| is_chunk(message));
        self.push(&self.chunks, with_body(&messages, chunks));
        if !rest.is_empty() {
            self.push(&self.frames, with_body(&messages, rest));
        }
    }

    fn push(&self, queue: &Queue, messages: Vec<Message>) {
        if !queue.push(Waiting::new(messages)) {
            add(&self.counters.dropped_full, 1);
        }
    }

    pub(super) fn status(&self) -> PeerStatus {
        let counters = &self.counters;
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        PeerStatus {
            is_connected: counters.is_connected.load(Ordering::Relaxed),
            attempts: read(&counters.attempts),
            connections: read(&counters.connections),
            frames_sent: read(&counters.frames_sent),
            datagrams_sent: read(&counters.datagrams_sent),
            writes: read(&counters.writes),
            chunks_sent: read(&counters.chunks_sent),
            dropped_full: read(&counters.dropped_full),
            dropped_stale: read(&counters.dropped_stale),
            dropped_oversized: read(&counters.dropped_oversized),
        }
    }

    /// Keeps a connection to the peer and empties the queues into it, until the endpoint is closed
    /// or the peer is forgotten.
    pub(super) async fn run(self: Arc<Self>, endpoint: Weak<Shared>, mut address: watch::Receiver<Address>) {
        let mut backoff = Backoff::new(self.backoff_min, self.backoff_max);
        for attempt in 0.. {
            // Held only while connecting, so that the endpoint's address is free once the endpoint
            // has been closed.
            let Some(shared) = endpoint.upgrade() else { return };
            let target = address.borrow_and_update().clone();
            add(&self.counters.attempts, 1);
            let connected = tokio::select! {
                connected = self.connect(&shared, &target, attempt) => connected,
                // The peer has started during an attempt that it did not hear. A new attempt is
                // heard sooner than the repetition of the old one.
                () = async { sleep(VAIN_AFTER).await; self.presence.called().await } => continue,
            };
            let tended = Arc::clone(&shared.tended);
            drop(shared);
            match connected {
                Ok(connection) => {
                    tracing::info!(peer = %self.peer, %target, "connected to a peer");
                    add(&self.counters.connections, 1);
                    let began = Instant::now();
                    self.counters.is_connected.store(true, Ordering::Relaxed);
                    let end = tokio::select! {
                        end = self.use_up(&connection, &mut address) => end,
                        distrust = tended.disbelieved(&connection) => End::Lost(format!("its certificate {distrust}")),
                    };
                    self.counters.is_connected.store(false, Ordering::Relaxed);
                    Close::Done.apply(&connection);
                    match end {
                        End::Lost(why) => tracing::info!(peer = %self.peer, why, "lost the connection to a peer"),
                        End::Gone => self.tell_gone(&target),
                        End::Moved => {}
                        End::Unwanted => return,
                    }
                    // A connection that is refused right away does not reset the waits: otherwise
                    // it would be made again and again.
                    if began.elapsed() >= self.backoff_max {
                        backoff.reset();
                    }
                }
                Err(Failed::Closed) => return,
                Err(Failed::Unreachable { why, is_gone }) => {
                    tracing::debug!(peer = %self.peer, %target, why, "cannot reach a peer");
                    // A peer that is still heard has only moved.
                    if is_gone && self.presence.is_silent() {
                        (self.gone)(self.peer);
                    }
                    add(&self.counters.dropped_stale, self.frames.clear() + self.chunks.clear());
                }
            }
            tokio::select! {
                () = sleep(backoff.next()) => {}
                () = self.presence.called() => backoff.reset(),
                changed = address.changed() => match changed {
                    Ok(()) => backoff.reset(),
                    Err(_) => return,
                }
            }
        }
    }

    async fn connect(&self, shared: &Shared, target: &Address, attempt: usize) -> Result<Connection, Failed> {
        let unreachable = |why: &dyn std::fmt::Display| Failed::Unreachable {
            why: why.to_string(),
            is_gone: false,
        };
        let resolving = shared.resolve(self.peer, target, attempt);
        let resolving = timeout(shared.bounds.handshake_time_max, resolving).await;
        let resolved = resolving.map_err(|_| unreachable(&"resolving its name timed out"))?;
        let resolved = resolved.map_err(|error| unreachable(&error))?;
        let connecting = shared.connect_unless_nothing_listens(self.peer, resolved.address);
        connecting.await.map_err(|error| match error {
            ConnectError::Closed => Failed::Closed,
            other => Failed::Unreachable {
                why: other.to_string(),
                is_gone: matches!(other, ConnectError::NothingListens { .. }),
            },
        })
    }

    async fn use_up(&self, connection: &Connection, address: &mut watch::Receiver<Address>) -> End {
        let lost = |error: WriteError| End::Lost(error.to_string());
        tokio::select! {
            error = connection.closed() => End::Lost(error.to_string()),
            Err(error) = self.send_frames(connection) => lost(error),
            Err(error) = self.send_chunks(connection) => lost(error),
            () = is_gone(connection, &self.presence) => End::Gone,
            changed = address.changed() => match changed {
                Ok(()) => End::Moved,
                Err(_) => End::Unwanted,
            },
        }
    }

    async fn send_frames(&self, connection: &Connection) -> Result<(), WriteError> {
        let mut stream = connection.open_uni().await?;
        let (mut arriving, mut echo) = (Arriving::default(), Echo::default());
        let mut out = Vec::new();
        loop {
            let waiting = self.frames.take(WRITE_BYTES).await;
            out.clear();
            arriving.forget_arrived(Instant::now());
            let mut frames = 0;
            for Waiting { mut messages, .. } in waiting {
                // Frames after one that goes in the stream must also go in the stream.
                let may_overtake = out.is_empty() && is_said_again(&messages) && !arriving.is_any(Instant::now());
                if !may_overtake {
                    self.show_life(connection, &messages)?;
                    messages = arriving.without_repeated(messages);
                }
                frames += self.encode(&messages, &mut out);
                if may_overtake && fits(connection, &out) && !out.is_empty() {
                    if let Some(longer) = echo.join(&messages, is_lossy(connection)) {
                        self.lengthen(connection, &longer, &mut out);
                    }
                    if self.send_datagram(connection, &out)? {
                        out.clear();
                        continue;
                    }
                }
                arriving.note(&messages);
            }
            add(&self.counters.frames_sent, frames);
            if out.is_empty() {
                continue;
            }
            stream.write_all(&out).await?;
            add(&self.counters.writes, 1);
            if !fits(connection, &out) {
                arriving.on_written(Instant::now(), out.len(), connection);
            }
            if out.capacity() > 4 * WRITE_BYTES {
                out = Vec::new();
            }
        }
    }

    /// If a frame must wait behind large ones, sends at once the part of it that is not records. A
    /// node that is not heard counts as dead.
    fn show_life(&self, connection: &Connection, messages: &[Message]) -> Result<(), WriteError> {
        let overtaking = overtaking(messages);
        let mut frame = Vec::new();
        if !overtaking.is_empty() {
            self.encode(&overtaking, &mut frame);
        }
        if !frame.is_empty() && fits(connection, &frame) {
            self.send_datagram(connection, &frame)?;
        }
        Ok(())
    }

    /// Replaces a frame by a longer one, if that also fits into a datagram.
    fn lengthen(&self, connection: &Connection, longer: &[Message], frame: &mut Vec<u8>) {
        let bytes = frame.len();
        self.encode(longer, frame);
        match fits(connection, &frame[bytes..]) {
            true => drop(frame.drain(..bytes)),
            false => frame.truncate(bytes),
        }
    }

    /// Returns whether the datagram was sent: the path may carry less than a moment ago.
    fn send_datagram(&self, connection: &Connection, frame: &[u8]) -> Result<bool, WriteError> {
        if connection.datagram_send_buffer_space() < frame.len() {
            // The oldest datagram is dropped.
            add(&self.counters.dropped_full, 1);
        }
        match connection.send_datagram(Bytes::copy_from_slice(frame)) {
            Ok(()) => {
                add(&self.counters.datagrams_sent, 1);
                Ok(true)
            }
            Err(SendDatagramError::ConnectionLost(error)) => Err(error.into()),
            Err(_) => Ok(false),
        }
    }

    async fn send_chunks(&self, connection: &Connection) -> Result<(), WriteError> {
        loop {
            // One piece at a time: it is enough to be ahead by the bytes that the peer accepts.
            for Waiting { messages, .. } in self.chunks.take(0).await {
                let mut out = Vec::new();
                let frames = self.encode(&messages, &mut out);
                let mut stream = connection.open_uni().await?;
                stream.set_priority(BULK_PRIORITY)?;
                stream.write_chunk(Bytes::from(out)).await?;
                // The stream is finished only here, so this cannot fail.
                drop(stream.finish());
                add(&self.counters.chunks_sent, frames);
            }
        }
    }

    fn tell_gone(&self, target: &Address) {
        tracing::info!(peer = %self.peer, %target, "lost the connection to a peer: nothing listens at its address any more");
        (self.gone)(self.peer);
    }

    /// Appends messages as one frame, or as several if one would be too large. Returns how many.
    fn encode(&self, messages: &[Message], out: &mut Vec<u8>) -> usize {
        let Err(error) = Frame::encode(self.cluster, self.own, messages, out) else {
            return 1;
        };
        match halves(messages).filter(|_| matches!(error, EncodeError::Oversized { .. })) {
            Some(halves) => halves.iter().map(|half| self.encode(half, out)).sum(),
            None => {
                tracing::error!(peer = %self.peer, %error, "cannot send a message");
                add(&self.counters.dropped_oversized, 1);
                0
            }
        }
    }
}

/// Whether a frame fits into a datagram, as far as is known of the path. For a peer that accepts no
/// datagrams, no frame fits.
fn fits(connection: &Connection, frame: &[u8]) -> bool {
    connection
        .max_datagram_size()
        .is_some_and(|bytes_max| frame.len() <= bytes_max)
}

/// Ends when the peer's machine says that nothing listens at the peer's port any more. The machine
/// is asked only while the peer is silent, one question at a time.
async fn is_gone(connection: &Connection, presence: &Presence) {
    let address = plain(connection.remote_address());
    loop {
        presence.turns(true).await;
        tokio::select! {
            () = nothing_listens(address) => return,
            () = presence.turns(false) => {}
            () = sleep(ASK_AGAIN + 2 * connection.rtt()) => {}
        }
    }
}

/// Why there is no connection.
enum Failed {
    Unreachable {
        why: String,
        /// The peer's machine says that nothing listens there.
        is_gone: bool,
    },
    Closed,
}

/// The waits between attempts: each is up to twice the one before. They are partly random, so that
/// nodes that failed together do not try together.
struct Backoff {
    min: Duration,
    max: Duration,
    next: Duration,
    random: Xoshiro256PlusPlus,
}

impl Backoff {
    fn new(min: Duration, max: Duration) -> Self {
        let seed = uuid::Uuid::new_v4().as_u64_pair().0;
        let random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let next = min;
        Self { min, max, next, random }
    }

    fn reset(&mut self) {
        self.next = self.min;
    }

    fn next(&mut self) -> Duration {
        let half = self.next / 2;
        let half_us = half.as_micros() as u64;
        self.next = (2 * self.next).min(self.max);
        half + Duration::from_micros(self.random.next_u64() % (half_us + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_up_to_the_bound_and_stay_within_half_and_all() {
        let (min, max) = (Duration::from_millis(10), Duration::from_millis(65));
        let mut backoff = Backoff::new(min, max);
        for _ in 0..2 {
            for top_ms in [10, 20, 40, 65, 65] {
                let (wait, top) = (backoff.next(), Duration::from_millis(top_ms));
                assert!(top / 2 <= wait && wait <= top, "{wait:?} of {top:?}");
            }
            backoff.reset();
        }
    }
}
