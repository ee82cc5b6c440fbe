//! What all handles on one database share: its replicas, and which replica to ask first.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::task::yield_now;
use tokio::time::{Instant, timeout};

use super::error::{ReadError, Unavailable};
use super::pace::Pace;
use super::spread::{self, Load};
use super::suspects::Suspects;
use super::together::StrictReads;
use crate::driver::{Budget, Page};
use crate::id::NodeId;
use crate::net::{Address, Endpoint};
use crate::protocol::{Query, ReadMode, Refusal};
use crate::runtime::elsewhere::remote::Remote;
use crate::runtime::mail::calls::Calls;
use crate::runtime::mail::code::Code;
use crate::runtime::mail::inbox::ReplicaHandle;
use crate::runtime::process::Process;
use crate::runtime::time::wall;
use crate::time::{Hlc, Timestamp};

/// How often to try the first replica while another one is asked first.
const PROBE_EVERY: Duration = Duration::from_secs(5);

/// From this difference to the database's time on, this machine's clock counts as wrong.
const CLOCK_WRONG_FROM: Duration = Duration::from_secs(10);

/// For how long transactions go without the wrapper after a node has refused it.
const UNWRAPPED_FOR: Duration = Duration::from_secs(1);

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

    /// How busy the handle keeps a node. `None` without a connection for calls.
    fn load(&self, _: NodeId) -> Option<Load> {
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
    pub(crate) process: OnceLock<Arc<Process>>,
    /// The tables whose key type was compared with a stored row, each with the name of that type.
    pub(super) probed: Mutex<BTreeSet<(&'static str, &'static str)>>,
    /// Which replica to ask first next time.
    next: AtomicUsize,
    /// When to try the first replica again, if another one is asked first; in milliseconds after
    /// `began`.
    probe_at_ms: AtomicU64,
    /// When to try the wrapper again, in the same terms; 0 if it was never refused.
    wrap_at_ms: AtomicU64,
    began: Instant,
    /// How long answers take: first of calls that wait for other nodes, then of calls that one node
    /// answers alone.
    paces: [Arc<Pace>; 2],
    /// Which of the nodes elsewhere are said to be silent.
    pub(super) suspects: Suspects,
    strict_reads: StrictReads,
    /// The newest timestamp that any answer has named, in milliseconds since the Unix epoch.
    newest_ms: AtomicU64,
    /// By how many milliseconds this machine's clock was last found ahead of a database elsewhere.
    ahead_ms: AtomicI64,
    /// The bits of the newest timestamp of a transaction that was answered.
    answered: AtomicU64,
    pub(crate) threads: Mutex<Vec<JoinHandle<()>>>,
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
        Arc::new(Self {
            replicas: RwLock::new(replicas.into()),
            own,
            network,
            code,
            deadline,
            budget: OnceLock::new(),
            process: OnceLock::new(),
            probed: Mutex::default(),
            next: AtomicUsize::new(0),
            probe_at_ms: AtomicU64::new(0),
            wrap_at_ms: AtomicU64::new(0),
            began: Instant::now(),
            paces: Default::default(),
            suspects: Suspects::default(),
            strict_reads: StrictReads::default(),
            newest_ms: AtomicU64::new(0),
            ahead_ms: AtomicI64::new(0),
            answered: AtomicU64::new(0),
            threads: Mutex::new(Vec::new()),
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
        *replicas = replicas.iter().cloned().chain([replica]).collect();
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

    /// Whether the members are likely to take transactions in the [wrapper](crate::thunk::Wrapped).
    pub(super) fn may_wrap(&self) -> bool {
        let at_ms = self.wrap_at_ms.load(Ordering::Relaxed);
        at_ms == 0 || at_ms <= self.began.elapsed().as_millis() as u64
    }

    /// Notes that a member lacks the wrapper.
    pub(super) fn on_no_wrapper(&self) {
        let wrap_at = self.began.elapsed() + UNWRAPPED_FOR;
        self.wrap_at_ms.store(wrap_at.as_millis() as u64, Ordering::Relaxed);
    }

    fn stop(&self) {
        self.own.iter().for_each(ReplicaHandle::stop);
    }

    /// Returns the replicas in the order in which to ask them. If all replicas are in this process,
    /// they take turns at being first. Otherwise a replica that answers stays first, until it has
    /// [many calls](spread).
    pub(crate) fn by_turns(&self) -> Turns {
        let turns = self.beginning_at(self.turn());
        Turns {
            relief: self.relief(&turns),
            ..turns
        }
    }

    /// The place of a replica that should be asked before the first one of these.
    fn relief(&self, turns: &Turns) -> Option<usize> {
        let network = self.network.as_ref()?;
        // Those before the first one were passed over.
        let rest = turns.replicas.iter().enumerate().skip(turns.first);
        let heard = rest.filter(|(_, replica)| !turns.suspects.contains(&replica.node));
        let mut loads = heard.map(|(place, replica)| Some((place, network.load(replica.node)?)));
        let (_, first) = loads.next()??;
        spread::relief(first, loads.flatten())
    }

    /// Reads a page on this thread, without a call. Returns `None` if no replica of this process
    /// can: then ask one.
    ///
    /// Each thread prefers one replica. So it has less to keep in its processor's caches, and two
    /// threads do not pass a lock back and forth.
    pub(super) fn read_here(&self, mode: ReadMode, query: &Query) -> Option<Page> {
        let (before, from) = self.own.split_at(number_of_thread().checked_rem(self.own.len())?);
        from.iter()
            .chain(before)
            .find_map(|replica| replica.calls.read_here(mode, query))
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
        let awaited = self.strict_reads.join(next);
        // Other tasks that are about to read join this one.
        yield_now().await;
        let found = timeout(self.deadline, awaited).await;
        found.map_err(|_| ReadError::Deadline(self.deadline))
    }

    /// Returns which replica to ask first next.
    pub(crate) fn turn(&self) -> usize {
        match self.network {
            None => self.next.fetch_add(1, Ordering::Relaxed),
            // The first replica is the nearest. From time to time it is tried again, in case it is
            // back.
            Some(_) => match self.next.load(Ordering::Relaxed) {
                next if next.is_multiple_of(self.replicas().len()) || !self.is_probe_due() => next,
                _ => 0,
            },
        }
    }

    /// Whether it is time to try the first replica again. After a `true` the next one comes only
    /// some time later.
    fn is_probe_due(&self) -> bool {
        let now_ms = self.began.elapsed().as_millis() as u64;
        let next_ms = now_ms + PROBE_EVERY.as_millis() as u64;
        let taken = self
            .probe_at_ms
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |at_ms| {
                (at_ms <= now_ms).then_some(next_ms)
            });
        taken.is_ok()
    }

    /// How long answers to submits, and to reads of this mode, take. Returns `None` where no second
    /// replica is asked meanwhile: there is no other, or all replicas share a process.
    pub(super) fn pace(&self, mode: ReadMode) -> Option<&Arc<Pace>> {
        let [of_many, of_one] = &self.paces;
        let pace = match mode {
            ReadMode::Snapshot | ReadMode::At(_) => of_one,
            ReadMode::Strict | ReadMode::After(_) | ReadMode::Bounded(_) => of_many,
        };
        let are_others = self.network.is_some() && self.replicas().len() > 1;
        are_others.then_some(pace)
    }

    /// Notes which nodes `witness` says are silent, in place of what it said before. For a witness
    /// that does not answer, `silent` names only the witness itself.
    pub(crate) fn on_word(&self, witness: NodeId, silent: &[NodeId]) {
        for node in self.suspects.on_word(witness, silent) {
            self.ask_first_again(node);
        }
    }

    /// Notes that a replica has answered a call.
    pub(super) fn on_answer(&self, replica: NodeId) {
        self.suspects.on_answer(replica);
        self.ask_first_again(replica);
    }

    /// Notes that a replica answers. If it is the first one, calls ask it first again.
    fn ask_first_again(&self, replica: NodeId) {
        let is_first = || self.replicas().first().is_some_and(|first| first.node == replica);
        if self.network.is_some() && self.next.load(Ordering::Relaxed) != 0 && is_first() {
            self.next.store(0, Ordering::Relaxed);
        }
    }

    /// Returns the replicas with this one first. Those that are said to be silent come after all
    /// others.
    pub(crate) fn beginning_at(&self, turn: usize) -> Turns {
        let replicas = self.replicas();
        let first = turn % replicas.len();
        let suspects = self.suspects.among(replicas.iter().map(|replica| replica.node));
        Turns {
            replicas,
            first,
            relief: None,
            suspects,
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

    /// Notes that a replica cannot be asked: the next call asks another one first.
    pub(crate) fn pass_over(&self, replica: NodeId) {
        if self.network.is_some() {
            let replicas = self.replicas();
            let place = replicas.iter().position(|other| other.node == replica);
            let place = place.unwrap_or_default();
            // Only the first call that passes this replica over moves the turn.
            let moved = self.next.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |next| {
                (next % replicas.len() == place).then_some(place + 1)
            });
            if moved.is_ok() {
                // Some time passes before the replica is tried again.
                let probe_at = self.began.elapsed() + PROBE_EVERY;
                self.probe_at_ms.store(probe_at.as_millis() as u64, Ordering::Relaxed);
            }
        }
    }

    /// Passes over a replica that cannot be reached, or is behind. Other refusals pass sooner.
    pub(crate) fn on_refusal(&self, replica: NodeId, refusal: &Refusal) {
        if matches!(
            refusal,
            Refusal::Unreachable { .. } | Refusal::NoConnection { .. } | Refusal::Behind { .. }
        ) {
            self.pass_over(replica);
        }
    }

    pub(crate) fn have_all_stopped(&self) -> bool {
        self.replicas().iter().all(Calls::has_stopped)
    }
}

/// Replicas in the order in which to ask them.
pub(crate) struct Turns {
    replicas: Arc<[Calls]>,
    first: usize,
    /// Comes before the first one, which is busy.
    relief: Option<usize>,
    suspects: Vec<NodeId>,
}

impl Turns {
    pub(crate) fn iter(&self) -> impl Iterator<Item = Replica> {
        let count = self.replicas.len();
        let places = move || (self.first..self.first + count).map(move |turn| turn % count);
        let is_suspect = |place: &usize| self.suspects.contains(&self.replicas[*place].node);
        let heard = places().filter(move |place| !is_suspect(place));
        let order = heard.chain(places().filter(move |place| is_suspect(place)));
        let rest = order.filter(|place| Some(*place) != self.relief);
        self.relief.into_iter().chain(rest).map(|place| Replica {
            all: Arc::clone(&self.replicas),
            place,
        })
    }
}

/// How to reach one replica. A caller may keep it for longer than the replica's turn lasts.
pub(crate) struct Replica {
    all: Arc<[Calls]>,
    place: usize,
}

impl Replica {
    /// The replica's place among all replicas, as a turn.
    pub(super) fn place(&self) -> usize {
        self.place
    }
}

#[cfg(test)]
impl Replica {
    /// The only replica of a database.
    pub(super) fn only(calls: Calls) -> Self {
        Self {
            all: Arc::new([calls]),
            place: 0,
        }
    }
}

impl Deref for Replica {
    type Target = Calls;

    fn deref(&self) -> &Calls {
        &self.all[self.place]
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

    /// Nodes from 10 on are connected, and n10 is busy.
    fn load(&self, node: NodeId) -> Option<Load> {
        let (calls, round_trip) = (if node.number() == 10 { 10_000 } else { 0 }, Duration::ZERO);
        (node.number() >= 10).then_some(Load { calls, round_trip })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::Gate;
    use crate::thunk::Registry;

    #[tokio::test]
    async fn who_is_said_to_be_silent_is_asked_last_until_nobody_says_so_or_it_answers() {
        let ways = [1, 2, 3].map(|node| Calls::new(NodeId::new(node), Gate::new(1)).0);
        let code = Code::new(Registry::with_builtins());
        let shared = Shared::elsewhere(ways.to_vec(), code, DEADLINE, Box::new(Elsewhere));
        let [first, second, third] = ways.map(|way| way.node);
        let order = || shared.by_turns().iter().map(|replica| replica.node).collect::<Vec<_>>();
        shared.on_word(second, &[first]);
        assert_eq!(order(), [second, third, first]);
        shared.on_word(third, &[first]);
        shared.on_word(second, &[]);
        assert_eq!(order(), [second, third, first], "the third still says so");
        // A call had passed the node over before any witness named it.
        shared.pass_over(first);
        shared.on_word(third, &[]);
        assert_eq!(order(), [first, second, third]);
        shared.on_word(second, &[first]);
        shared.on_answer(first);
        assert_eq!(order(), [first, second, third], "it has answered since");
        for silent in [first, second, third] {
            shared.on_word(silent, &[silent]);
        }
        assert_eq!(order(), [first, second, third], "nobody is better than another");
    }

    #[tokio::test]
    async fn the_first_replica_is_tried_again_and_is_the_first_once_it_answers() {
        let ways: Vec<Calls> = (1..=3)
            .map(|node| Calls::new(NodeId::new(node), Gate::new(1)).0)
            .collect();
        let code = Code::new(Registry::with_builtins());
        let shared = Shared::elsewhere(ways.clone(), code, DEADLINE, Box::new(Elsewhere));
        assert_eq!(shared.turn(), 0);
        shared.pass_over(ways[0].node);
        assert_eq!([shared.turn(), shared.turn()], [1, 1], "it is given time");
        shared.probe_at_ms.store(0, Ordering::Relaxed);
        assert_eq!([shared.turn(), shared.turn()], [0, 1], "one question tries it");
        shared.on_answer(ways[1].node);
        assert_eq!(shared.turn(), 1);
        shared.on_answer(ways[0].node);
        assert_eq!(shared.turn(), 0);
    }

    #[tokio::test]
    async fn a_busy_replica_is_relieved_by_one_that_is_connected_and_heard() {
        let ways = [10, 2, 11, 12].map(|node| Calls::new(NodeId::new(node), Gate::new(1)).0);
        let code = Code::new(Registry::with_builtins());
        let shared = Shared::elsewhere(ways.to_vec(), code, DEADLINE, Box::new(Elsewhere));
        for (silent, order) in [
            (vec![], [11, 10, 2, 12]),
            (vec![ways[2].node], [12, 10, 2, 11]),
            (vec![ways[2].node, ways[3].node], [10, 2, 11, 12]),
        ] {
            shared.on_word(ways[0].node, &silent);
            assert!(shared.by_turns().iter().map(|replica| replica.node.number()).eq(order));
        }
    }
}
