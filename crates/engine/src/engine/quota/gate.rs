//! The gate for transactions: it decides how many may wait at a replica, whether the replica keeps
//! up, and which client has its turn.
//!
//! Under overload most calls are refused, and the cost of a refusal is lost to other calls. So
//! callers ask here before they make a transaction or hand it over, and the engine reports here.
//! The counters are atomic because callers and the engine run on different threads. `share.rs`
//! decides how much a client may cost the others.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use super::ledger::{AnswerLedger, HeldBytes};
use super::share::{ClientShare, Company, Entry, Intent};
use crate::engine::HealingStatus;
use crate::engine::status::queues::Queue;
use crate::engine::status::refusals::{RefusalCounter, Refusals};
use plimsoll_core::limits::TURN;
use plimsoll_core::time::{Monotonic, Now};
use plimsoll_protocol::Refusal;

/// How long a client counts as present after it has asked for something that waits for evaluation.
const PRESENT_FOR: Duration = Duration::from_secs(1);

/// For how long first transactions of thunks need a turn, after one of them was long. Otherwise a
/// client could avoid the turns by connecting anew for each transaction.
const WARY_FOR: Duration = Duration::from_secs(10);

/// The worker has time to spare while it has been busy for at most this much longer than idle.
const SURPLUS_ALLOWED: Duration = TURN;

/// How much of that surplus is remembered, so that a long busy period is soon forgotten.
const SURPLUS_MAX: Duration = Duration::from_millis(500);

/// How soon a client may ask again if it holds too many answers.
const ANSWERS_PAUSE: Duration = Duration::from_millis(10);

/// Counts the transactions that a replica has not answered.
#[derive(Debug)]
pub struct Gate {
    /// What the engine shows of healing, and whether an operator has asked for a scrub.
    pub(crate) healing: std::sync::Mutex<crate::engine::status::healing::HealingStatus>,
    pub(crate) wants_scrub: std::sync::atomic::AtomicBool,
    submitted: AtomicUsize,
    submitted_max: usize,
    /// Evaluation is behind, so that other replicas would answer sooner.
    is_behind: AtomicBool,
    present: Mutex<Present>,
    /// Counts the bytes of the replica's answers; unset if they are not counted.
    answers: OnceLock<Arc<AnswerLedger>>,
    refusals: RefusalCounter,
}

/// Holds the place of a transaction that is not answered yet. Dropping the ticket frees the place.
#[derive(Debug)]
pub struct Ticket {
    gate: Arc<Gate>,
    /// The client, if the transaction comes from another process. Callers in this process are
    /// trusted.
    client: Option<(Arc<ClientShare>, Box<Entry>)>,
}

/// Why a client's transaction is not let in. It had no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotLetIn {
    /// The replica accepts no transactions now.
    Refused(Refusal),
    /// The client's share is used up. The client can ask again at this time.
    Until(Monotonic),
}

/// The clients that are present, and the turns of this node.
#[derive(Debug, Default)]
struct Present {
    /// The last client that asked for something that waits for evaluation, and when.
    last: Option<(Who, Monotonic)>,
    /// The last client before it that was a different one, and when.
    other: Option<(Who, Monotonic)>,
    /// The place of this node among the nodes that issue timestamps, and the number of these nodes.
    place: (u64, u64),
    /// The last turn that this node has used.
    taken: u64,
    /// See [`WARY_FOR`].
    wary_until: Monotonic,
    /// The client of the last long transaction that was let in, and when.
    last_long: Option<(Who, Monotonic)>,
    worker: WorkerLoad,
}

/// Follows whether the worker is idle for at least half of the time. It goes by the clock, not by
/// processor time, because a worker that waits for a processor or a disk has no time to spare.
#[derive(Debug, Default)]
struct WorkerLoad {
    is_busy: bool,
    /// By how much its busy time exceeded its idle time at `noted_at`.
    surplus: Duration,
    noted_at: Monotonic,
}

impl WorkerLoad {
    fn surplus_at(&self, now: Monotonic) -> Duration {
        let passed = now.since(self.noted_at);
        match self.is_busy {
            true => SURPLUS_MAX.min(self.surplus + passed),
            false => self.surplus.saturating_sub(passed),
        }
    }
}

/// A client, identified by the address of its share. `None` stands for all others, here and at
/// other nodes.
type Who = Option<usize>;

fn who(share: Option<&Arc<ClientShare>>) -> Who {
    share.map(|share| Arc::as_ptr(share).addr())
}

impl Present {
    fn note(&mut self, who: Who, now: Monotonic) {
        if self.last.is_some_and(|(last, _)| last != who) {
            self.other = self.last;
        }
        self.last = Some((who, now));
    }

    fn is_alone(&self, who: Who, now: Monotonic) -> bool {
        let mut others = [self.last, self.other].into_iter().flatten();
        !others.any(|(other, seen)| other != who && now.since(seen) < PRESENT_FOR)
    }

    /// From when on this client may use the worker's spare time, at the earliest. Only one client
    /// does so in a turn, or the long transactions of many would arrive together.
    fn spare_at(&self, who: Who, now: Monotonic) -> Monotonic {
        let rested_at = now.plus(self.worker.surplus_at(now).saturating_sub(SURPLUS_ALLOWED));
        match self.last_long {
            Some((other, at)) if other != who => rested_at.max(at.plus(TURN)),
            _ => rested_at,
        }
    }

    /// The number of the present turn by the wall clock. Nodes whose clocks differ take their turns
    /// a little early or late, which does no harm.
    fn turn(now: Now) -> u64 {
        now.wall.0 / TURN.as_micros() as u64
    }

    /// The time of this node's next unused turn.
    fn next_turn(&self, now: Now) -> Monotonic {
        let ((place, nodes), current) = (self.place, Self::turn(now));
        let nodes = nodes.max(1);
        let first = current.max(self.taken + 1);
        let next = first + (place + nodes - first % nodes) % nodes;
        match next == current {
            true => now.monotonic,
            false => {
                let begins_us = next * TURN.as_micros() as u64;
                now.monotonic
                    .plus(Duration::from_micros(begins_us.saturating_sub(now.wall.0)))
            }
        }
    }
}

impl Gate {
    /// An open gate for at most `submitted_max` transactions at a time.
    pub fn new(submitted_max: usize) -> Arc<Self> {
        Arc::new(Self {
            healing: Default::default(),
            wants_scrub: Default::default(),
            submitted: AtomicUsize::new(0),
            submitted_max,
            is_behind: AtomicBool::new(false),
            present: Mutex::default(),
            answers: OnceLock::new(),
            refusals: RefusalCounter::default(),
        })
    }

    /// Whether the gate would let another transaction in now.
    pub fn has_room(&self) -> bool {
        let has_place = self.submitted.load(Ordering::Relaxed) < self.submitted_max;
        has_place && !self.is_behind.load(Ordering::Relaxed)
    }

    /// Lets in a transaction of a caller in this process.
    ///
    /// # Errors
    ///
    /// All places are taken, or evaluation is behind that of other replicas. The transaction had no
    /// effect.
    pub fn enter(self: &Arc<Self>) -> Result<Ticket, Refusal> {
        if self.is_behind.load(Ordering::Relaxed) {
            return Err(self.refusal());
        }
        let before = self.submitted.fetch_add(1, Ordering::Relaxed);
        // The ticket is made first, so that a refused caller gives its place back.
        let ticket = Ticket {
            gate: Arc::clone(self),
            client: None,
        };
        if before < self.submitted_max {
            Ok(ticket)
        } else {
            Err(self.refusal())
        }
    }

    /// Lets in a transaction of a client in another process, if the client's share allows it.
    ///
    /// # Errors
    ///
    /// The same as for [`enter`](Gate::enter), or the client must wait: for the cost of its last
    /// transactions, or until it has taken its answers.
    pub fn enter_as(self: &Arc<Self>, share: &Arc<ClientShare>, intent: &Intent, now: Now) -> Result<Ticket, NotLetIn> {
        let mut ticket = self.enter().map_err(NotLetIn::Refused)?;
        if self.answers.get().is_some_and(|answers| answers.room(Some(share)) == 0) {
            return Err(NotLetIn::Until(now.monotonic.plus(ANSWERS_PAUSE)));
        }
        let mut present = self.present();
        let company = match present.is_alone(who(Some(share)), now.monotonic) {
            true => Company::Alone,
            false => Company::Others {
                turn: present.next_turn(now),
                is_wary: now.monotonic < present.wary_until,
                spare_at: present.spare_at(who(Some(share)), now.monotonic),
            },
        };
        let entry = share.enter(intent, company, now.monotonic).map_err(NotLetIn::Until)?;
        if entry.is_long() {
            present.taken = Present::turn(now);
            present.last_long = Some((who(Some(share)), now.monotonic));
        }
        drop(present);
        ticket.client = Some((Arc::clone(share), Box::new(entry)));
        Ok(ticket)
    }

    /// The answer to a caller that is not let in.
    pub fn refusal(&self) -> Refusal {
        Refusal::overloaded("transactions wait at this replica", self.submitted_max)
    }

    /// Counts a refusal of the replica, for its metrics. Each refusal that leaves the replica is
    /// counted here, once.
    pub fn count_refusal(&self, refusal: &Refusal) {
        self.refusals.count(refusal);
    }

    /// How often the replica has refused a call, by cause.
    pub fn refusals(&self) -> Refusals {
        self.refusals.counted()
    }

    /// The transactions that are not answered yet.
    pub fn transactions(&self) -> Queue {
        Queue::new(self.submitted.load(Ordering::Relaxed), self.submitted_max)
    }

    /// The bytes of the answers that callers have not taken yet.
    pub(crate) fn answer_bytes(&self) -> Queue {
        let held = |answers: &Arc<AnswerLedger>| Queue::new(answers.bytes(), answers.bytes_max());
        self.answers.get().map(held).unwrap_or_default()
    }

    /// Whether these answers take more than so many times their share.
    pub(crate) fn answers_exceed(&self, shares: usize) -> bool {
        self.answers
            .get()
            .is_some_and(|answers| answers.bytes() / shares > answers.bytes_max())
    }

    pub(crate) fn set_behind(&self, is_behind: bool) {
        self.is_behind.store(is_behind, Ordering::Relaxed);
    }

    /// Notes that a client asks for something that waits for evaluation: the one with this share,
    /// or one that has no share here.
    pub(crate) fn note(&self, share: Option<&Arc<ClientShare>>, now: Monotonic) {
        self.present().note(who(share), now);
    }

    /// Notes whether the worker has anything to evaluate from now on.
    pub(crate) fn set_worker_busy(&self, is_busy: bool, now: Monotonic) {
        let worker = &mut self.present().worker;
        *worker = WorkerLoad {
            is_busy,
            surplus: worker.surplus_at(now),
            noted_at: now,
        };
    }

    /// Sets the place of this node among the nodes that issue timestamps, and the number of these
    /// nodes.
    pub(crate) fn set_place(&self, place: usize, nodes: usize) {
        self.present().place = (place as u64, nodes as u64);
    }

    /// From now on counts outputs together with these answers.
    pub(crate) fn count_answers(&self, answers: Arc<AnswerLedger>) {
        // This is called once, because a gate has one replica.
        let _ = self.answers.set(answers);
    }

    fn present(&self) -> MutexGuard<'_, Present> {
        // Every change is complete in one step, even if a thread panics.
        self.present.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What the engine behind this gate shows of its healing.
    pub fn healing_status(&self) -> HealingStatus {
        let shown = self.healing.lock().unwrap_or_else(PoisonError::into_inner);
        HealingStatus {
            is_scrubbing: shown.is_scrubbing || self.wants_scrub.load(Ordering::Acquire),
            ..shown.clone()
        }
    }

    /// Has the engine begin a scrub at its next step.
    pub fn request_scrub(&self) {
        self.wants_scrub.store(true, Ordering::Release);
    }
}

impl Ticket {
    /// Notes the end of the transaction: the price of its evaluation, whether it has committed, and
    /// the bytes of its output if these are many. Returns what holds these bytes.
    pub fn end(&mut self, (price, is_committed): (u64, bool), output_bytes: usize, now: Monotonic) -> HeldBytes {
        let client = self.client.take();
        if let Some((share, entry)) = &client {
            let mut present = self.gate.present();
            if entry.is_warning(price) {
                present.wary_until = now.plus(WARY_FOR);
            }
            let is_alone = present.is_alone(who(Some(share)), now);
            drop(present);
            share.end(entry, Some(price), is_committed, is_alone, now);
        }
        match self.gate.answers.get() {
            Some(answers) if output_bytes > 0 => answers.hold(client.as_ref().map(|(share, _)| share), output_bytes),
            _ => HeldBytes::default(),
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if let Some((share, entry)) = &self.client {
            // The end of the transaction is not known here, so it costs the client nothing.
            share.end(entry, None, false, true, Monotonic::default());
        }
        let before = self.gate.submitted.fetch_sub(1, Ordering::Relaxed);
        assert!(before > 0, "a ticket is given back once");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_core::key::Value;
    use plimsoll_core::record::Submitted;
    use plimsoll_core::thunk::Put;
    use plimsoll_core::time::WallTime;
    use plimsoll_core::transaction::ThunkId;

    #[test]
    fn places_are_bounded_and_given_back() {
        let gate = Gate::new(2);
        let places = [gate.enter(), gate.enter()];
        assert!(places.iter().all(Result::is_ok) && !gate.has_room());
        assert_eq!(gate.enter().err(), Some(gate.refusal()));
        drop(places);
        assert!(gate.has_room());
        assert_eq!(gate.submitted.load(Ordering::Relaxed), 0);
    }

    fn at(ms: u64) -> Now {
        let us = 1_000 * ms;
        Now {
            wall: WallTime(1_800_000_000_000_000 + us),
            monotonic: Monotonic(us),
        }
    }

    #[test]
    fn nodes_have_turns_and_each_is_taken_once() {
        let turn_ms = TURN.as_millis() as u64;
        let mut nodes = [0, 1, 2].map(|place| Present {
            place: (place, 3),
            ..Present::default()
        });
        let mut turns = Vec::new();
        for ms in 0..9 * turn_ms {
            for (node, present) in nodes.iter_mut().enumerate() {
                let next = present.next_turn(at(ms));
                assert!(next.since(at(ms).monotonic) <= 6 * TURN);
                if next == at(ms).monotonic {
                    present.taken = Present::turn(at(ms));
                    turns.push((ms, node));
                }
            }
        }
        assert_eq!(turns.len(), 9);
        let is_next = |one: &(u64, usize), next: &(u64, usize)| next == &(one.0 + turn_ms, (one.1 + 1) % 3);
        assert!(turns.is_sorted_by(is_next), "{turns:?}");
    }

    #[test]
    fn who_asks_for_something_is_there_for_a_while() {
        let at = |ms| at(ms).monotonic;
        let mut company = Present::default();
        let (ann, bob) = (Some(1), Some(2));
        company.note(ann, at(0));
        assert!(company.is_alone(ann, at(1)) && !company.is_alone(bob, at(1)));
        company.note(bob, at(10));
        company.note(ann, at(900));
        company.note(ann, at(1_000));
        assert!(!company.is_alone(ann, at(1_009)));
        assert!(company.is_alone(ann, at(1_010)), "it has asked for nothing in a second");
        company.note(None, at(1_020));
        assert!(!company.is_alone(ann, at(1_030)), "others count who have no share");
    }

    #[test]
    fn a_new_client_waits_for_no_turn_unless_another_new_one_was_long() {
        let gate = Gate::new(2);
        gate.set_place(2, 3);
        let intent = Intent::of(&Submitted::bare(ThunkId::of::<Put>(), Value::new(vec![0; 100])));
        // Others are present, and the turn is another node's.
        let is_let_in = |now: Now, price: u64| {
            gate.note(None, now.monotonic);
            assert!(gate.present().next_turn(now) > now.monotonic);
            let ticket = gate.enter_as(&Arc::default(), &intent, now);
            ticket
                .map(|mut ticket| ticket.end((price, true), 0, now.monotonic))
                .is_ok()
        };
        assert!(is_let_in(at(0), 0) && is_let_in(at(1), plimsoll_core::limits::LONG_FROM));
        assert!(!is_let_in(at(2), 0) && !is_let_in(at(9_000), 0));
        assert!(is_let_in(at(12_000), 0));
    }

    /// For how many of 10,000 ms the worker evaluates the long transactions of so many clients,
    /// beside another one that keeps it busy for `others_ms` of each 100. Also returns how many of
    /// those transactions were under way at most.
    fn loaded_ms(clients: usize, others_ms: u64) -> (u64, usize) {
        const PRICE: u64 = 6 << 20;
        const TAKES_MS: u64 = 10;
        let gate = Gate::new(1_000);
        gate.set_place(0, 3);
        let shares = Vec::from_iter((0..clients).map(|_| Arc::<ClientShare>::default()));
        let intent = Intent::of(&Submitted::bare(ThunkId::of::<Put>(), Value::default()));
        for share in &shares {
            let mut first = gate.enter_as(share, &intent, at(0)).unwrap();
            drop(first.end((PRICE, true), 0, at(0).monotonic));
        }
        let (mut open, mut loaded_ms, mut open_max) = (std::collections::VecDeque::new(), 0, 0);
        for ms in 1..=10_000 {
            let now = at(ms);
            gate.note(None, now.monotonic);
            open.extend(shares.iter().flat_map(|share| gate.enter_as(share, &intent, now)));
            open_max = open_max.max(open.len());
            let is_for_others = ms % 100 < others_ms;
            gate.set_worker_busy(is_for_others || !open.is_empty(), now.monotonic);
            if is_for_others || open.is_empty() {
                continue;
            }
            loaded_ms += 1;
            if loaded_ms % TAKES_MS == 0 {
                drop(open.pop_front().unwrap().end((PRICE, true), 0, now.monotonic));
            }
        }
        (loaded_ms, open_max)
    }

    #[test]
    fn long_transactions_get_half_of_an_idle_worker_and_only_their_turns_of_a_busy_one() {
        let (alone_ms, _) = loaded_ms(1, 0);
        assert!((4_800..5_300).contains(&alone_ms), "{alone_ms}");
        let (beside_ms, _) = loaded_ms(1, 60);
        assert!((500..900).contains(&beside_ms), "{beside_ms}");
        let (many_ms, open_max) = loaded_ms(20, 0);
        assert!(many_ms < 5_300 && open_max <= 4, "{many_ms} ms, {open_max} at once");
    }

    #[test]
    fn a_client_that_takes_no_answers_waits_at_the_door() {
        let gate = Gate::new(2);
        let answers = AnswerLedger::new(800);
        gate.count_answers(Arc::clone(&answers));
        let (share, intent) = (
            Arc::default(),
            Intent::of(&Submitted::bare(ThunkId::of::<Put>(), Value::default())),
        );
        let now = at(0);
        let mut ticket = gate.enter_as(&share, &intent, now).unwrap();
        let held = ticket.end((0, true), 100, now.monotonic);
        drop(ticket);
        assert!(matches!(gate.enter_as(&share, &intent, now), Err(NotLetIn::Until(_))));
        assert_eq!(gate.submitted.load(Ordering::Relaxed), 0);
        assert!(gate.enter_as(&Arc::default(), &intent, now).is_ok(), "others have room");
        drop(held);
        assert!(gate.enter_as(&share, &intent, now).is_ok());
    }

    #[test]
    fn a_replica_that_is_behind_lets_nothing_in() {
        let gate = Gate::new(2);
        gate.set_behind(true);
        assert!(!gate.has_room());
        assert_eq!(gate.enter().err(), Some(gate.refusal()));
        gate.set_behind(false);
        assert!(gate.enter().is_ok());
    }
}
