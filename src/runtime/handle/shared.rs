//! What all handles on one database share: its replicas, and which replica to ask first.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};
use std::thread::JoinHandle;
use std::time::Duration;

use plimsoll_engine::client::quorum_read::Witnesses;
use plimsoll_protocol::node::witness::Testimony;
use tokio::sync::{Semaphore, watch};
use tokio::task::yield_now;
use tokio::time::{Instant, timeout};

use super::error::{ReadError, Unavailable};
use super::migrated_at::MigratedAt;
use super::subscribed::Subscribed;
use super::together::{Together, strict_snapshot};
use crate::net::{Address, Endpoint};
use crate::runtime::mail::calls::Calls;
use crate::runtime::mail::code::Code;
use crate::runtime::mail::inbox::ReplicaHandle;
use crate::runtime::process::Process;
use crate::runtime::remote::replica::Remote;
use crate::runtime::time::wall;
use plimsoll_core::groups::{GroupId, Layout};
use plimsoll_core::id::NodeId;
use plimsoll_core::limits::REMOTE_WATCHES_MAX;
use plimsoll_core::time::{Hlc, Monotonic, Timestamp};
use plimsoll_engine::client::failover::{Reach, Router};
use plimsoll_engine::engine::{Budget, Gate, LocalReader};
use plimsoll_protocol::{ReadMode, Refusal};

/// A timer is set no further ahead than this, because an `Instant` can overflow.
const FAR: Duration = Duration::from_secs(30 * 365 * 86_400);

/// From this difference to the database's time on, this machine's clock counts as wrong.
const CLOCK_WRONG_FROM: Duration = Duration::from_secs(10);

/// How long a call waits for its answer, unless the builder sets another time.
pub(crate) const DEADLINE: Duration = Duration::from_secs(10);

/// Whether calls can wait here. Returns an error outside of a tokio runtime, where its timer would
/// panic.
pub(crate) fn check_runtime() -> Result<(), Unavailable> {
    let here = tokio::runtime::Handle::try_current();
    here.map(drop).map_err(|_| Unavailable::NoRuntime)
}

/// A number that threads get one after the other, when they first ask for it.
fn number_of_thread() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static NUMBER: usize = NEXT.fetch_add(1, Ordering::Relaxed);
    }
    NUMBER.with(|number| *number)
}

/// What a handle uses of the network.
pub(crate) trait Network: Send + Sync {
    /// Where nodes are, as far as it is known.
    fn addresses(&self) -> BTreeMap<NodeId, Address>;

    /// The endpoint where its connections begin.
    fn endpoint(&self) -> &Endpoint;

    /// How requests reach another node. `None` if its address is unknown.
    fn remote(&self, node: NodeId) -> Option<Arc<Remote>>;

    /// Which nodes hold which keys, if the handle chooses among the nodes of a cluster with groups.
    fn layout(&self) -> Option<&Layout> {
        None
    }

    /// Whether the handle knows if there are groups.
    fn knows_layout(&self) -> bool {
        true
    }

    /// Whether a node that has answered for the handle's cluster now belongs to another one, and no
    /// node has connected as part of the first since.
    fn is_replaced(&self) -> bool {
        false
    }

    /// The present members of a group of that layout, which names the first ones.
    fn members(&self, _: GroupId) -> Option<Arc<[NodeId]>> {
        None
    }
}

pub(crate) struct Shared {
    /// How calls reach all replicas, here and elsewhere.
    replicas: RwLock<Arc<[Calls]>>,
    /// The replicas of this process.
    pub(crate) own: Vec<ReplicaHandle>,
    /// `None` where all replicas are in this process.
    pub(crate) network: Option<Box<dyn Network>>,
    pub(crate) code: Arc<Code>,
    pub(crate) deadline: Duration,
    /// That of each replica of this process, if there is one.
    pub(crate) budget: OnceLock<Budget>,
    pub(super) steered: super::steered::Steered,
    pub(crate) process: OnceLock<Arc<Process>>,
    /// Tells builds of the program apart, if it has replicas and tables.
    pub(crate) build: OnceLock<u64>,
    /// Only an embedded database with groups has these.
    pub(super) given_ids: OnceLock<super::turns::Turns>,
    /// The tables that were dropped through this handle, which it does not declare again.
    pub(crate) dropped: Mutex<BTreeSet<String>>,
    /// The tables whose key type was compared with a stored row, each with the name of that type.
    pub(super) probed: Mutex<BTreeSet<(&'static str, &'static str)>>,
    pub(super) migrated_at: MigratedAt,
    /// Knows the replicas by their places in `replicas`.
    router: Mutex<Router>,
    /// Changes when the router has news of silent nodes.
    pub(super) words: watch::Sender<()>,
    began: Instant,
    strict_reads: Together<(), Option<Hlc>>,
    /// Requests for testimony. Each yields when it left, and its answer.
    pub(super) testimonies: Together<NodeId, (Monotonic, Option<Testimony>)>,
    witnesses: Mutex<Witnesses>,
    pub(super) live: Arc<Subscribed>,
    /// Each watch that has begun holds a permit, unless this process has a replica.
    pub(super) watches: Arc<Semaphore>,
    /// The newest timestamp that any answer has named, in milliseconds since the Unix epoch.
    newest_ms: AtomicU64,
    /// By how many milliseconds this machine's clock was last found ahead of a database elsewhere.
    ahead_ms: AtomicI64,
    /// The bits of the newest timestamp of a transaction that was answered.
    answered: AtomicU64,
    pub(crate) threads: Mutex<Vec<JoinHandle<()>>>,
    /// Set when a shutdown begins. Each worker for actions holds a receiver until it has ended.
    pub(super) stops_workers: watch::Sender<bool>,
    is_shut_down: AtomicBool,
}

impl Shared {
    /// A handle on replicas of this process.
    pub(crate) fn here(
        own: Vec<ReplicaHandle>,
        code: Arc<Code>,
        deadline: Duration,
        network: Option<Box<dyn Network>>,
    ) -> Arc<Self> {
        let replicas = own.iter().map(|replica| replica.calls.clone()).collect();
        Self::new(replicas, own, code, deadline, network)
    }

    /// A handle on replicas elsewhere.
    pub(crate) fn elsewhere(
        replicas: Vec<Calls>,
        code: Arc<Code>,
        deadline: Duration,
        network: Box<dyn Network>,
    ) -> Arc<Self> {
        Self::new(replicas, Vec::new(), code, deadline, Some(network))
    }

    fn new(
        replicas: Vec<Calls>,
        own: Vec<ReplicaHandle>,
        code: Arc<Code>,
        deadline: Duration,
        network: Option<Box<dyn Network>>,
    ) -> Arc<Self> {
        let reach = if network.is_some() {
            Reach::Network
        } else {
            Reach::InProcess
        };
        Arc::new(Self {
            router: Mutex::new(Router::new(reach, replicas.iter().map(|replica| replica.node))),
            words: watch::Sender::new(()),
            replicas: RwLock::new(replicas.into()),
            own,
            network,
            migrated_at: MigratedAt::of(&code.current()),
            code,
            deadline,
            budget: OnceLock::new(),
            steered: Default::default(),
            process: OnceLock::new(),
            build: OnceLock::new(),
            given_ids: OnceLock::new(),
            dropped: Mutex::default(),
            probed: Mutex::default(),
            began: Instant::now(),
            strict_reads: Together::default(),
            testimonies: Together::default(),
            witnesses: Mutex::default(),
            live: Arc::default(),
            watches: Arc::new(Semaphore::new(REMOTE_WATCHES_MAX)),
            newest_ms: AtomicU64::new(0),
            ahead_ms: AtomicI64::new(0),
            answered: AtomicU64::new(0),
            threads: Mutex::new(Vec::new()),
            stops_workers: watch::Sender::new(false),
            is_shut_down: AtomicBool::new(false),
        })
    }

    pub(crate) fn add_thread(&self, thread: JoinHandle<()>) {
        self.threads.lock().unwrap_or_else(PoisonError::into_inner).push(thread);
    }

    pub(crate) fn replicas(&self) -> Arc<[Calls]> {
        Arc::clone(&self.replicas.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Adds a node that was not known.
    pub(crate) fn add_replica(&self, replica: Calls) {
        let mut replicas = self.replicas.write().unwrap_or_else(PoisonError::into_inner);
        if self.is_shut_down.load(Ordering::Relaxed) {
            return;
        }
        self.router().add(replica.node);
        *replicas = replicas.iter().cloned().chain([replica]).collect();
    }

    /// Notes the shutdown. Replicas elsewhere count as stopped from now on, since callers would
    /// otherwise take them for unreachable, and wait for them to come back.
    pub(super) fn on_shutdown(&self) {
        let mut replicas = self.replicas.write().unwrap_or_else(PoisonError::into_inner);
        if self.own.is_empty() {
            let without_receiver = |replica: &Calls| Calls::new(replica.node, Gate::new(usize::MAX)).0;
            *replicas = replicas.iter().map(without_receiver).collect();
        }
        self.is_shut_down.store(true, Ordering::Relaxed);
    }

    pub(crate) fn router(&self) -> MutexGuard<'_, Router> {
        // Each change is one step, so the data is complete even if a thread has panicked.
        self.router.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn witnesses(&self) -> MutexGuard<'_, Witnesses> {
        self.witnesses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The time as the router counts it.
    pub(super) fn now(&self) -> Monotonic {
        self.clock()()
    }

    /// Tells that time without holding the handle.
    pub(super) fn clock(&self) -> impl Fn() -> Monotonic + use<> {
        let began = self.began;
        move || Monotonic(began.elapsed().as_micros() as u64)
    }

    pub(super) fn instant(&self, at: Monotonic) -> Instant {
        self.began + Duration::from_micros(at.0).min(FAR)
    }

    /// Notes a timestamp that an answer has named.
    pub(crate) fn saw(&self, hlc: Hlc) {
        // Most timestamps are not the newest. Threads that only read the counter do not slow each
        // other down.
        if self.newest_ms() < hlc.unix_millis() {
            self.newest_ms.fetch_max(hlc.unix_millis(), Ordering::Relaxed);
        }
    }

    /// Notes a timestamp that was issued during a call which has just been answered.
    pub(super) fn saw_present(&self, hlc: Hlc) {
        self.saw(hlc);
        if self.own.is_empty() {
            let ahead_ms = wall().unix_millis() as i64 - hlc.unix_millis() as i64;
            // A small difference may be the time that the call took.
            let is_wrong = u128::from(ahead_ms.unsigned_abs()) > CLOCK_WRONG_FROM.as_millis();
            let ahead_ms = if is_wrong { ahead_ms } else { 0 };
            if self.ahead_ms.load(Ordering::Relaxed) != ahead_ms {
                self.ahead_ms.store(ahead_ms, Ordering::Relaxed);
            }
        }
    }

    /// The database's time, in milliseconds since the Unix epoch: that of a replica here, or this
    /// machine's clock as corrected by answers. It is never below a timestamp that was seen.
    pub(super) fn now_ms(&self) -> u64 {
        let running = self.own.iter().find(|replica| !replica.inbox.is_closed());
        let corrected = || {
            wall()
                .unix_millis()
                .saturating_add_signed(-self.ahead_ms.load(Ordering::Relaxed))
        };
        let now_ms = running
            .and_then(|replica| replica.clock.unix_millis())
            .unwrap_or_else(corrected);
        now_ms.max(self.newest_ms())
    }

    /// Notes the timestamp of a transaction that is about to be answered.
    pub(super) fn on_settled(&self, hlc: Hlc) {
        self.saw_present(hlc);
        self.answered.fetch_max(hlc.bits(), Ordering::Relaxed);
    }

    pub(super) fn answered(&self) -> Hlc {
        Hlc::from_bits(self.answered.load(Ordering::Relaxed))
    }

    /// The newest timestamp that was seen, in milliseconds since the Unix epoch.
    fn newest_ms(&self) -> u64 {
        self.newest_ms.load(Ordering::Relaxed)
    }

    fn stop(&self) {
        self.own.iter().for_each(ReplicaHandle::stop);
    }

    /// Returns the replicas in the order in which to ask them.
    pub(super) fn by_turns(&self) -> Vec<(usize, Calls)> {
        let order = self.router().order(self.now());
        self.at_places(order)
    }

    /// Returns the replicas from this one on. Those that are said to be silent come last.
    pub(super) fn beginning_at(&self, turn: usize) -> Vec<(usize, Calls)> {
        let order = self.router().order_from(turn);
        self.at_places(order)
    }

    fn at_places(&self, places: Vec<usize>) -> Vec<(usize, Calls)> {
        let replicas = self.replicas();
        places
            .into_iter()
            .map(|place| (place, replicas[place].clone()))
            .collect()
    }

    /// Reads on this thread, without a call. Returns `None` if no replica of this process
    /// can: then ask one.
    ///
    /// Each thread prefers one replica. So it has less to keep in its processor's caches, and two
    /// threads do not pass a lock back and forth.
    pub(super) fn read_here<T>(&self, read: impl Fn(&LocalReader) -> Option<T>) -> Option<T> {
        let (before, from) = self.own.split_at(number_of_thread().checked_rem(self.own.len())?);
        from.iter()
            .chain(before)
            .find_map(|replica| read(replica.calls.reader().get()?))
    }

    /// The mode of a snapshot read that passes over lagging replicas of this process: those without
    /// the newest transaction that was answered here. It holds even while the replica that has it
    /// is busy.
    pub(super) fn snapshot_mode(&self) -> ReadMode {
        let answered = self.answered();
        let may_lag = self.own.len() > 1 && answered > Hlc::ZERO;
        match may_lag && self.own.iter().any(|replica| replica.calls.has_evaluated(answered)) {
            true => ReadMode::After(Timestamp::last_at(answered)),
            false => ReadMode::Snapshot,
        }
    }

    /// Whether another replica of this process has answered a transaction above `evaluated`.
    pub(super) fn lags_here(&self, evaluated: Hlc) -> bool {
        self.network.is_none() && evaluated < self.answered()
    }

    /// Returns the snapshot for a strict read that begins now. Returns `None` if a replica must be
    /// asked for this read alone: not all replicas are in this process, or one has refused.
    pub(super) async fn strict_snapshot(&self) -> Result<Option<Hlc>, ReadError> {
        let are_here = self.network.is_none() && self.own.iter().all(|replica| replica.calls.is_here());
        if !are_here || check_runtime().is_err() {
            return Ok(None);
        }
        let next = || self.own[self.turn() % self.own.len()].calls.clone();
        let awaited = self.strict_reads.join((), || strict_snapshot(next()));
        // Other tasks that are about to read join this one.
        yield_now().await;
        let found = timeout(self.deadline, awaited).await;
        found.map_err(|_| ReadError::Deadline(self.deadline))
    }

    /// Returns which replica to ask first next.
    pub(crate) fn turn(&self) -> usize {
        self.router().turn(self.now())
    }

    /// See [`Router::on_word`].
    pub(crate) fn on_word(&self, witness: NodeId, silent: &[NodeId]) {
        let is_news = self.router().on_word(witness, silent);
        if is_news {
            self.words.send_replace(());
        }
    }

    /// Returns an error if every replica would refuse a transaction because too much waits there.
    /// The error is what the last replica would say.
    pub(crate) fn check_room(&self) -> Result<(), Refusal> {
        let replicas = self.replicas.read().unwrap_or_else(PoisonError::into_inner);
        match replicas.iter().any(|replica| replica.has_room()) {
            true => Ok(()),
            false => replicas.last().map_or(Ok(()), |replica| replica.check_room()),
        }
    }

    pub(crate) fn have_all_stopped(&self) -> bool {
        self.replicas().iter().all(Calls::has_stopped)
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.stop();
    }
}

/// A network for tests: replicas count as being elsewhere.
#[cfg(test)]
pub(super) struct Elsewhere;

#[cfg(test)]
impl Network for Elsewhere {
    fn addresses(&self) -> BTreeMap<NodeId, Address> {
        BTreeMap::new()
    }

    fn endpoint(&self) -> &Endpoint {
        unreachable!("nobody connects")
    }

    fn remote(&self, _: NodeId) -> Option<Arc<Remote>> {
        None
    }
}
