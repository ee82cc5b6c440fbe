//! The bounds of the network: how much a peer, honest or not, can make an endpoint hold.

use std::time::Duration;

use plimsoll_core::limits::{FRAME_BYTES_MAX, RECORD_BYTES_MAX};

/// How much an endpoint takes on, and how long it waits. The defaults are for nodes near each
/// other.
///
/// - A stranger can make an endpoint hold at most [`handshakes_max`](Bounds::handshakes_max)
///   handshakes. A stranger that receives at many addresses can fill these, each for up to
///   [`handshake_time_max`](Bounds::handshake_time_max). That keeps others from connecting, but
///   existing connections go on.
/// - A client can make it hold [`requests_bytes_max`](Bounds::requests_bytes_max), and what was
///   begun together.
/// - A node, which the cluster trusts, can make it hold one frame for each stream of each of its
///   connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Connections of clients at a time, not counting those of administrators and nodes. Beyond
    /// this, the client with the most connections loses the one that has been idle longest, or the
    /// new connection is refused and counted.
    pub clients_max: usize,
    /// Connections of administrators at a time. Beyond this, the same happens as with those of
    /// clients.
    pub administrators_max: usize,
    /// Connections that one node has here at a time. Beyond this, the oldest is closed: a node that
    /// came back has forgotten it.
    pub connections_per_node_max: usize,
    /// Handshakes under way at a time. Beyond this, a connection is refused and counted.
    pub handshakes_max: usize,
    /// From this many handshakes on, a caller must first show that it receives at its address. That
    /// costs the caller a round trip, and the endpoint holds nothing for it meanwhile.
    pub handshakes_unvalidated_max: usize,
    /// How long a handshake may take. After that it is given up and counted.
    pub handshake_time_max: Duration,
    /// After this much silence a connection counts as dead.
    pub idle_timeout: Duration,
    /// After this much silence a sign of life is sent. It must be well below the idle time-out.
    pub keep_alive: Duration,
    /// Streams for pieces of snapshots that a node may have open at a time, in addition to the one
    /// for its frames.
    pub bulk_streams_max: u32,
    /// Bytes that a node may have under way on one connection before they are read.
    pub node_window_bytes: u32,
    /// Bytes that a client may have under way on one connection before they are read.
    pub client_window_bytes: u32,
    /// Frames that wait for one peer. Further frames are dropped and counted.
    pub frames_waiting_max: usize,
    /// The approximate bytes that wait for one peer: as much for frames, and as much again for
    /// pieces of snapshots. Beyond this, frames are dropped and counted, unless nothing else waits.
    pub bytes_waiting_max: usize,
    /// The wait after a first failed attempt to reach a peer. It doubles with each further attempt.
    /// The real wait is drawn at random between half of that and all of it.
    pub backoff_min: Duration,
    /// The longest wait between two attempts. A connection that lasted this long counts as a
    /// success.
    pub backoff_max: Duration,
    /// The largest request, in bytes. A larger one is not sent. If one comes nevertheless, its
    /// sender loses the connection.
    pub request_bytes_max: usize,
    /// The largest answer, in bytes. For a larger one the caller gets an error.
    pub answer_bytes_max: usize,
    /// Requests of one connection that are worked on at a time. Beyond this, the server reads no
    /// further, and a client refuses to send.
    pub requests_max: usize,
    /// Requests of one client that are worked on at a time, over all connections with its name.
    /// Beyond this, the server reads no further. A replica takes 4,096 calls at a time, so one
    /// client alone cannot take all places.
    pub requests_per_client_max: usize,
    /// Bytes that one connection may hold: those of requests that are worked on, and of answers
    /// that are not written yet. Beyond this, the server reads no further. Requests that were begun
    /// together may still go beyond it, by as many answers as requests may be worked on. For reads
    /// the replica limits what these answers hold, by
    /// [`ANSWERS_BYTES_MAX`](crate::limits::ANSWERS_BYTES_MAX).
    pub requests_bytes_max: usize,
    /// How long a client may take to receive an answer. After that the connection is closed.
    pub answer_time_max: Duration,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            clients_max: 1_024,
            administrators_max: 64,
            connections_per_node_max: 4,
            handshakes_max: 256,
            handshakes_unvalidated_max: 64,
            handshake_time_max: Duration::from_secs(5),
            idle_timeout: Duration::from_secs(5),
            keep_alive: Duration::from_secs(2),
            bulk_streams_max: 4,
            node_window_bytes: 16 << 20,
            client_window_bytes: 2 << 20,
            frames_waiting_max: 4_096,
            bytes_waiting_max: 32 << 20,
            backoff_min: Duration::from_millis(20),
            backoff_max: Duration::from_secs(1),
            request_bytes_max: RECORD_BYTES_MAX + (64 << 10),
            answer_bytes_max: FRAME_BYTES_MAX,
            requests_max: 1_024,
            requests_per_client_max: 2_048,
            requests_bytes_max: 8 << 20,
            answer_time_max: Duration::from_secs(30),
        }
    }
}

/// A bound that is unusable, or contradicts another one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid network limits: {0}")]
pub struct InvalidBounds(pub(super) &'static str);

impl Bounds {
    /// The same bounds, lowered so that about `bytes` are on their way to or from one node.
    pub(crate) fn within(self, bytes: usize) -> Self {
        let window = u32::try_from(bytes).unwrap_or(u32::MAX);
        Self {
            node_window_bytes: self.node_window_bytes.min(window),
            client_window_bytes: self.client_window_bytes.min(window / 16),
            bytes_waiting_max: self.bytes_waiting_max.min(bytes.max(2 * FRAME_BYTES_MAX)),
            ..self
        }
    }

    /// Checks that the bounds fit together.
    ///
    /// # Errors
    ///
    /// The error names the rule that is broken.
    pub fn validate(&self) -> Result<(), InvalidBounds> {
        /// The largest length that the header of a request or an answer can hold.
        const LENGTH_MAX: usize = u32::MAX as usize;
        let rules = [
            (
                self.connections_per_node_max > 0,
                "connections_per_node_max must be at least 1",
            ),
            (self.handshakes_max > 0, "handshakes_max must be at least 1"),
            (
                self.handshakes_unvalidated_max <= self.handshakes_max,
                "handshakes_unvalidated_max must be at most handshakes_max",
            ),
            (
                !self.handshake_time_max.is_zero(),
                "handshake_time_max must be above zero",
            ),
            (
                !self.keep_alive.is_zero() && 2 * self.keep_alive <= self.idle_timeout,
                "keep_alive must be above zero and at most half of idle_timeout",
            ),
            (
                self.idle_timeout <= Duration::from_secs(3_600),
                "idle_timeout must be at most an hour",
            ),
            (self.bulk_streams_max > 0, "bulk_streams_max must be at least 1"),
            (
                self.node_window_bytes >= 64 << 10 && self.client_window_bytes >= 64 << 10,
                "node_window_bytes and client_window_bytes must be at least 64 KiB",
            ),
            (
                self.node_window_bytes <= 1 << 30 && self.client_window_bytes <= 1 << 30,
                "node_window_bytes and client_window_bytes must be at most 1 GiB",
            ),
            (
                self.frames_waiting_max > 0 && self.bytes_waiting_max > 0,
                "frames_waiting_max and bytes_waiting_max must be at least 1",
            ),
            (
                !self.backoff_min.is_zero() && self.backoff_min <= self.backoff_max,
                "backoff_min must be above zero and at most backoff_max",
            ),
            (
                self.request_bytes_max < LENGTH_MAX && self.answer_bytes_max < LENGTH_MAX,
                "request_bytes_max and answer_bytes_max must be below 4 GiB",
            ),
            (
                (1..=1 << 20).contains(&self.requests_max),
                "requests_max must be between 1 and 1,048,576",
            ),
            (
                (1..=1 << 20).contains(&self.requests_per_client_max),
                "requests_per_client_max must be between 1 and 1,048,576",
            ),
            (self.requests_bytes_max > 0, "requests_bytes_max must be at least 1"),
        ];
        match rules.iter().find(|(is_kept, _)| !is_kept) {
            Some((_, rule)) => Err(InvalidBounds(rule)),
            None => Ok(()),
        }
    }
}
