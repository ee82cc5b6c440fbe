//! How many connections there may be, and for how long. Each takes memory and a file descriptor,
//! and the database needs descriptors for its own files.
//!
//! A connection is protected while a request is in progress on it, but only three quarters of all
//! connections can be. So a full server always has one that it can close for a newcomer, and no
//! number of silent or slow clients keeps a health check out. Streams may last for ever, so only
//! half of all connections can carry one, which leaves a quarter to other requests.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::http::StatusCode;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until, timeout};

use crate::limits::{PROGRESS_BYTES, Timeouts};
use crate::quota::Quota;

/// How long a newcomer waits for a closed connection's descriptor before it closes another one.
const EVICTION_WAIT: Duration = Duration::from_millis(100);

/// The connections of all listeners of a server.
#[derive(Debug)]
pub(crate) struct Connections {
    descriptors: Arc<Semaphore>,
    protected_max: usize,
    pub(crate) streams: StreamQuota,
    timeouts: Timeouts,
    table: Mutex<Table>,
}

/// The connections that may carry a watch or live queries. Each request has that of its listener.
#[derive(Clone, Debug)]
pub(crate) struct StreamQuota(pub(crate) Arc<Quota>);

#[derive(Debug, Default)]
struct Table {
    /// The connections that are not protected, least recently used first.
    evictable: BTreeMap<u64, Arc<Notify>>,
    next_rank: u64,
    protected: usize,
}

/// One open connection.
#[derive(Debug)]
pub(crate) struct Connection {
    all: Arc<Connections>,
    evicted: Arc<Notify>,
    state: Mutex<State>,
    _descriptor: OwnedSemaphorePermit,
}

#[derive(Debug)]
struct State {
    /// Its key in [`Table::evictable`]; `None` while it is protected.
    rank: Option<u64>,
    phase: Phase,
    /// Since when the client takes too little of a response, and how much it has taken since.
    blocked: Option<(Instant, usize)>,
    /// Whether all responses have been written out.
    is_flushed: bool,
    /// The status with which hyper has rejected a request that it could not parse.
    rejected: Option<StatusCode>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Nothing has arrived yet.
    Opened(Instant),
    /// A part of a request's headers has arrived.
    Headers(Instant),
    Request,
    Idle(Instant),
}

/// A request that is in progress until this is dropped.
#[derive(Debug)]
pub(crate) struct InProgress {
    connection: Arc<Connection>,
    pub(crate) is_protected: bool,
}

/// Marks a request that arrived while the server had as many in progress as it may.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Excess {
    pub(crate) requests_max: usize,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Table {
    fn enter(&mut self, evicted: &Arc<Notify>) -> u64 {
        self.next_rank += 1;
        self.evictable.insert(self.next_rank, Arc::clone(evicted));
        self.next_rank
    }
}

impl Connections {
    pub(crate) fn new(count_max: usize, timeouts: Timeouts) -> Arc<Self> {
        Arc::new(Self {
            descriptors: Arc::new(Semaphore::new(count_max)),
            protected_max: count_max - count_max.div_ceil(4),
            streams: StreamQuota(Quota::new(count_max / 2)),
            timeouts,
            table: Mutex::default(),
        })
    }

    /// Admits a connection. If the server is full, the least recently used one is closed for it.
    pub(crate) async fn admit(self: &Arc<Self>) -> Arc<Connection> {
        let descriptor = loop {
            if let Ok(descriptor) = Arc::clone(&self.descriptors).try_acquire_owned() {
                break descriptor;
            }
            if let Some((_, evicted)) = lock(&self.table).evictable.pop_first() {
                evicted.notify_one();
            }
            if let Ok(Ok(descriptor)) = timeout(EVICTION_WAIT, Arc::clone(&self.descriptors).acquire_owned()).await {
                break descriptor;
            }
        };
        let evicted = Arc::new(Notify::new());
        let state = State {
            rank: Some(lock(&self.table).enter(&evicted)),
            phase: Phase::Opened(Instant::now()),
            blocked: None,
            is_flushed: true,
            rejected: None,
        };
        Arc::new(Connection {
            all: Arc::clone(self),
            evicted,
            state: Mutex::new(state),
            _descriptor: descriptor,
        })
    }
}

impl Connection {
    /// Begins a request. Returns `None` if the connection is already being closed for a newcomer,
    /// which would interrupt the request.
    pub(crate) fn begin(self: &Arc<Self>) -> Option<InProgress> {
        let (mut state, mut table) = (lock(&self.state), lock(&self.all.table));
        table.evictable.remove(&state.rank?)?;
        let is_protected = table.protected < self.all.protected_max;
        table.protected += usize::from(is_protected);
        state.rank = (!is_protected).then(|| table.enter(&self.evicted));
        (state.phase, state.is_flushed) = (Phase::Request, false);
        let connection = Arc::clone(self);
        Some(InProgress {
            connection,
            is_protected,
        })
    }

    pub(crate) fn streams(&self) -> StreamQuota {
        self.all.streams.clone()
    }

    /// The mark for a request that is not protected.
    pub(crate) fn excess(&self) -> Excess {
        let requests_max = self.all.protected_max;
        Excess { requests_max }
    }

    /// Completes when a newcomer needs this connection's descriptor.
    pub(crate) async fn evicted(&self) {
        self.evicted.notified().await;
    }

    /// Completes when the client has been too slow for too long.
    pub(crate) async fn timed_out(&self) {
        let Timeouts {
            headers,
            idle,
            response,
            ..
        } = self.all.timeouts;
        loop {
            let (phase, blocked) = {
                let state = lock(&self.state);
                (state.phase, state.blocked)
            };
            let reading = match phase {
                Phase::Opened(since) | Phase::Headers(since) => Some(since + headers),
                Phase::Idle(since) => Some(since + idle),
                Phase::Request => None,
            };
            let writing = blocked.map(|(since, _)| since + response);
            // A deadline that is set during the sleep cannot be earlier than this, so none has to wake us.
            let now = Instant::now();
            let latest = now + headers.min(idle).min(response);
            let wake = reading.into_iter().chain(writing).fold(latest, Instant::min);
            if wake <= now {
                return;
            }
            sleep_until(wake).await;
        }
    }

    /// Whether a request has begun to arrive, and a response to it would not follow an unfinished one.
    pub(crate) fn is_within_headers(&self) -> bool {
        let state = lock(&self.state);
        matches!(state.phase, Phase::Headers(_)) && state.is_flushed
    }

    pub(crate) fn on_read(&self) {
        let mut state = lock(&self.state);
        state.phase = match state.phase {
            Phase::Opened(since) => Phase::Headers(since),
            Phase::Idle(_) => Phase::Headers(Instant::now()),
            other => other,
        };
    }

    pub(crate) fn on_blocked(&self) {
        lock(&self.state).blocked.get_or_insert_with(|| (Instant::now(), 0));
    }

    pub(crate) fn on_written(&self, bytes: usize) {
        let mut state = lock(&self.state);
        let blocked = state.blocked.map(|(since, taken)| (since, taken + bytes));
        state.blocked = blocked.filter(|(_, taken)| *taken < PROGRESS_BYTES);
    }

    pub(crate) fn on_flushed(&self) {
        let mut state = lock(&self.state);
        state.blocked = None;
        state.is_flushed = state.phase != Phase::Request;
    }

    /// The connection now speaks another protocol, and belongs to the application.
    pub(crate) fn on_upgraded(&self) {
        let mut state = lock(&self.state);
        (state.phase, state.is_flushed) = (Phase::Request, false);
    }

    /// Notes a response with this status as hyper's own, unless a request accounts for it.
    pub(crate) fn reject(&self, status: StatusCode) -> bool {
        let mut state = lock(&self.state);
        if state.is_flushed {
            state.rejected = Some(status);
        }
        state.is_flushed
    }

    pub(crate) fn rejected(&self) -> Option<StatusCode> {
        lock(&self.state).rejected
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(rank) = lock(&self.state).rank {
            lock(&self.all.table).evictable.remove(&rank);
        }
    }
}

impl Drop for InProgress {
    fn drop(&mut self) {
        let mut state = lock(&self.connection.state);
        state.phase = Phase::Idle(Instant::now());
        if self.is_protected {
            let mut table = lock(&self.connection.all.table);
            table.protected -= 1;
            state.rank = Some(table.enter(&self.connection.evicted));
        }
    }
}
