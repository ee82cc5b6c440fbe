//! How calls reach a replica, here or elsewhere: through a bounded channel behind a gate.
//!
//! A caller that calls too much is refused at once, before any work is done for the call. Under
//! overload most calls are refused, and the work for these is lost to the others.

use std::sync::{Arc, OnceLock};

use plimsoll_engine::client::interest::Sieve;
use plimsoll_protocol::node::witness::Testimony;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::mpsc::{Permit, Receiver, Sender, UnboundedSender, channel};
use tokio::sync::oneshot;

use crate::net;
use crate::net::{AnswerBytes, Duty};
use plimsoll_core::groups::{GroupMap, GroupSet};
use plimsoll_core::id::NodeId;
use plimsoll_core::thunk::ignored::Ignored;
use plimsoll_core::time::Hlc;
use plimsoll_core::time::Now;
use plimsoll_core::transaction::Transaction;
use plimsoll_engine::engine::{
    self, Answer, Call, ClientShare, Gate, HealingStatus, Input, Intent, LocalReader, NotLetIn, Page, Ticket,
};
use plimsoll_engine::executor::Changes;
use plimsoll_protocol::{Query, ReadMode, Refusal, Reply};

/// How many calls may wait until a replica takes them in.
const CALLS_MAX: usize = 4_096;

/// Encodes an answer for a client elsewhere.
pub(crate) type Respond = Arc<dyn Fn(Answer) -> AnswerBytes + Send + Sync>;

/// Makes a call at another node, and gives its end to the engine as an input.
pub(crate) type Relay = Box<dyn Fn(NodeId, Caller, Call, UnboundedSender<Input<Caller>>) + Send>;

/// For whom a call is made, as far as the node to which it is relayed must know that.
#[derive(Clone, Default)]
pub(crate) enum Origin {
    #[default]
    Unlimited,
    /// A client with a scope. Another build may compute another footprint, so it checks again.
    Limited(Arc<net::Caller>),
    /// It has been relayed once already.
    Peer,
}

/// What a read asks of its node when it is an attempt at a quorum read.
#[derive(Clone, Default)]
pub(crate) struct Testifying {
    /// What the first node to answer has testified before it read.
    pub(crate) testimony: Arc<OnceLock<Testimony>>,
    /// Whether the node may [omit entries](plimsoll_core::table::walk::omit_entries).
    pub(crate) omits_entries: bool,
}

/// Who waits for an answer.
enum Waiter {
    Task(oneshot::Sender<Answer>),
    /// The thread that has the answer encodes it, and no task waits for it.
    Connection(Duty, Respond),
}

/// What all calls through one [`Calls`] have in common. A caller is moved a dozen times on its way,
/// so it holds only a pointer to this.
#[derive(Clone)]
struct Terms {
    origin: Origin,
    ignored: Option<Arc<Ignored>>,
    sieve: Option<Sieve>,
    testifying: Option<Testifying>,
    /// The share of the client elsewhere for which calls are made, see [`Calls::of_client`].
    share: Option<Arc<ClientShare>>,
    /// The gate of the replica, which counts refusals.
    gate: Arc<Gate>,
}

/// Where the answer to a call goes.
pub(crate) struct Caller {
    waiter: Waiter,
    terms: Arc<Terms>,
}

impl Caller {
    pub(crate) fn origin(&self) -> &Origin {
        &self.terms.origin
    }

    pub(crate) fn set_origin(&mut self, origin: Origin) {
        Arc::make_mut(&mut self.terms).origin = origin;
    }

    /// The fields that the call's arguments have lost.
    pub(crate) fn ignored(&self) -> Option<&Ignored> {
        self.terms.ignored.as_deref()
    }

    pub(crate) fn testifying(&self) -> Option<&Testifying> {
        self.terms.testifying.as_ref()
    }

    /// Answers the caller, which may no longer wait.
    pub(crate) fn send(self, answer: Answer) {
        if let Answer::Reply(Reply::Refused(refusal)) = &answer {
            self.terms.gate.count_refusal(refusal);
        }
        match self.waiter {
            Waiter::Task(task) => drop(task.send(answer)),
            Waiter::Connection(duty, respond) => duty.answer(respond(answer)),
        }
    }
}

impl std::fmt::Debug for Caller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Caller").finish_non_exhaustive()
    }
}

impl engine::Caller for Caller {
    fn is_gone(&self) -> bool {
        match &self.waiter {
            Waiter::Task(task) => task.is_closed(),
            Waiter::Connection(duty, _) => duty.is_void(),
        }
    }

    fn may_be_relayed(&self) -> bool {
        !matches!(self.terms.origin, Origin::Peer)
    }

    fn is_testified(&self) -> bool {
        self.terms.testifying.is_some()
    }

    fn share(&self) -> Option<&Arc<ClientShare>> {
        self.terms.share.as_ref()
    }

    fn sifted_groups(&self, map: &GroupMap) -> Option<GroupSet> {
        self.terms.sieve.as_ref().map(|sieve| sieve.owners(map))
    }

    fn sift(&self, found: &mut Changes) -> bool {
        self.terms
            .sieve
            .as_ref()
            .map_or(!found.changes.is_empty(), |sieve| sieve.sift(found))
    }
}

/// Why a replica has not taken a call. Nothing has happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NotTaken {
    /// Too much waits at the replica.
    Refused(Refusal),
    /// The replica has stopped.
    Stopped,
}

impl NotTaken {
    /// The refusal; `None` if the replica has stopped.
    pub(crate) fn refusal(self) -> Option<Refusal> {
        match self {
            Self::Refused(refusal) => Some(refusal),
            Self::Stopped => None,
        }
    }
}

/// How calls reach a replica, which may be in another process.
#[derive(Clone)]
pub(crate) struct Calls {
    /// The replica that the calls reach.
    pub(crate) node: NodeId,
    sender: Sender<(Caller, Call)>,
    reader: ReaderHere,
    terms: Arc<Terms>,
}

/// Where a starting replica of this process puts a reader, which reads the replica without a call.
/// For a replica elsewhere it stays empty.
pub(crate) type ReaderHere = Arc<OnceLock<LocalReader>>;

impl Calls {
    /// Returns a new channel for calls, behind this gate, and its receiving end.
    pub(crate) fn new(node: NodeId, gate: Arc<Gate>) -> (Self, Receiver<(Caller, Call)>) {
        let (sender, calls) = channel(CALLS_MAX);
        let terms = Arc::new(Terms {
            origin: Origin::default(),
            ignored: None,
            sieve: None,
            testifying: None,
            share: None,
            gate,
        });
        let reader = Arc::default();
        let way = Self {
            node,
            sender,
            reader,
            terms,
        };
        (way, calls)
    }

    fn with(mut self, change: impl FnOnce(&mut Terms)) -> Self {
        change(Arc::make_mut(&mut self.terms));
        self
    }

    /// Returns the same channel for the calls of one client elsewhere. The answers of these calls
    /// are counted together.
    pub(crate) fn of_client(&self, share: Arc<ClientShare>) -> Self {
        self.clone().with(|terms| terms.share = Some(share))
    }

    pub(crate) fn of_origin(&self, origin: Origin) -> Self {
        self.clone().with(|terms| terms.origin = origin)
    }

    /// The same channel for a call whose arguments have lost these fields.
    pub(crate) fn ignoring(self, ignored: Option<Arc<Ignored>>) -> Self {
        self.with(|terms| terms.ignored = ignored)
    }

    /// The same channel for an attempt at a quorum read.
    pub(crate) fn testifying(&self, testifying: Testifying) -> Self {
        self.clone().with(|terms| terms.testifying = Some(testifying))
    }

    /// The same channel for the feed of live queries.
    pub(crate) fn sifting(&self, sieve: Sieve) -> Self {
        self.clone().with(|terms| terms.sieve = Some(sieve))
    }

    /// Where the replica puts the reader that reads it without a call.
    pub(crate) fn reader(&self) -> &ReaderHere {
        &self.reader
    }

    /// Whether the replica is in this process, so that it can be read without a call.
    pub(crate) fn is_here(&self) -> bool {
        self.reader.get().is_some()
    }

    /// Reads a page on this thread, without a call. Returns `None` where the replica must be asked,
    /// see [`LocalReader::read`].
    pub(crate) fn read_here(&self, mode: ReadMode, query: &Query) -> Option<Page> {
        self.reader.get()?.read(mode, query)?.ok()
    }

    /// Whether this is a replica of this process that serves, and has evaluated up to `bound`.
    pub(crate) fn has_evaluated(&self, bound: Hlc) -> bool {
        self.reader.get().and_then(LocalReader::evaluated) >= Some(bound)
    }

    /// Whether another transaction would be taken now. A stopped replica rejects the call itself.
    pub(crate) fn has_room(&self) -> bool {
        self.terms.gate.has_room() && self.sender.capacity() > 0 || self.has_stopped()
    }

    /// What a replica of this process knows of damage.
    pub(crate) fn healing(&self) -> HealingStatus {
        self.terms.gate.healing_status()
    }

    /// Has it check all its files now.
    pub(crate) fn scrub(&self) -> HealingStatus {
        self.terms.gate.request_scrub();
        // An idle replica takes no step by itself.
        drop(self.send(Call::Health));
        self.healing()
    }

    /// Whether the replica has stopped.
    pub(crate) fn has_stopped(&self) -> bool {
        self.sender.is_closed()
    }

    /// Returns an error if another transaction would be refused now. The error is the refusal for
    /// its caller.
    pub(crate) fn check_room(&self) -> Result<(), Refusal> {
        if self.has_room() {
            Ok(())
        } else if self.sender.capacity() == 0 {
            Err(self.refuse(calls_wait()))
        } else {
            Err(self.refuse(self.terms.gate.refusal()))
        }
    }

    /// Counts a refusal that a caller gets without a call to the replica, and returns it.
    pub(crate) fn refuse(&self, refusal: Refusal) -> Refusal {
        self.terms.gate.count_refusal(&refusal);
        refusal
    }

    /// Hands over a transaction, which is made only if there is room for it. Returns the receiver
    /// of its answer; that closes without an answer if the replica stops.
    pub(crate) fn submit(
        &self,
        partition: Option<u64>,
        transaction: impl FnOnce() -> Transaction,
    ) -> Result<oneshot::Receiver<Answer>, NotTaken> {
        if self.has_stopped() {
            return Err(NotTaken::Stopped);
        }
        let enter = self.terms.gate.enter();
        let ticket = enter.map_err(|refusal| NotTaken::Refused(self.refuse(refusal)))?;
        let transaction = transaction();
        self.send(Call::Submit {
            transaction,
            ticket,
            partition,
        })
    }

    /// Admits a transaction of the client for which calls are made, by [the client's
    /// share](Gate::enter_as).
    pub(crate) fn enter(&self, intent: &Intent, now: Now) -> Result<Ticket, NotLetIn> {
        match &self.terms.share {
            Some(share) => self.terms.gate.enter_as(share, intent, now),
            None => self.terms.gate.enter().map_err(NotLetIn::Refused),
        }
    }

    /// Returns a caller of the replica, and the receiver of its answer. If the caller is dropped,
    /// the receiver closes without an answer.
    pub(crate) fn caller(&self) -> (Caller, oneshot::Receiver<Answer>) {
        let (answer, coming) = oneshot::channel();
        (self.caller_for(Waiter::Task(answer)), coming)
    }

    fn caller_for(&self, waiter: Waiter) -> Caller {
        let terms = Arc::clone(&self.terms);
        Caller { waiter, terms }
    }

    /// Hands over a call. Returns the receiver of its answer; that closes without an answer if the
    /// replica stops.
    pub(crate) fn send(&self, call: Call) -> Result<oneshot::Receiver<Answer>, NotTaken> {
        let (place, (caller, answer)) = (self.reserve()?, self.caller());
        place.send((caller, call));
        Ok(answer)
    }

    /// Hands over the call of a request. Returns the duty if the replica does not take the call.
    pub(crate) fn forward(&self, call: Call, duty: Duty, respond: &Respond) -> Option<(Duty, NotTaken)> {
        match self.reserve() {
            Ok(place) => place.send((self.caller_for(Waiter::Connection(duty, Arc::clone(respond))), call)),
            Err(why) => return Some((duty, why)),
        }
        None
    }

    fn reserve(&self) -> Result<Permit<'_, (Caller, Call)>, NotTaken> {
        self.sender.try_reserve().map_err(|error| match error {
            TrySendError::Full(()) => NotTaken::Refused(self.refuse(calls_wait())),
            TrySendError::Closed(()) => NotTaken::Stopped,
        })
    }
}

/// Ends all calls that a stopped replica has not taken. Merely dropping the receiver would leave a
/// call that is being sent in the channel, and its caller would wait until the deadline.
pub(crate) async fn turn_away(mut calls: Receiver<(Caller, Call)>) {
    calls.close();
    while calls.recv().await.is_some() {}
}

fn calls_wait() -> Refusal {
    Refusal::Overloaded {
        what: "calls wait for this replica".into(),
        limit: CALLS_MAX,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_call_that_is_sent_while_its_replica_stops_ends_at_once() {
        let (calls, taken) = Calls::new(NodeId::new(1), Gate::new(1));
        let (place, (caller, mut answer)) = (calls.reserve().expect("there is room"), calls.caller());
        let late = async {
            calls.sender.closed().await;
            place.send((caller, Call::Inspect));
        };
        tokio::join!(turn_away(taken), late);
        assert!(matches!(answer.try_recv(), Err(oneshot::error::TryRecvError::Closed)));
    }

    #[test]
    fn each_refusal_that_a_caller_gets_is_counted_once() {
        let gate = Gate::new(0);
        let (calls, mut taken) = Calls::new(NodeId::new(1), Arc::clone(&gate));
        assert!(calls.check_room().is_err());
        assert!(calls.submit(None, || unreachable!("there is no room for it")).is_err());
        let _answer = calls.send(Call::Inspect).expect("there is room for a question");
        let (caller, _) = taken.try_recv().expect("it was sent");
        caller.send(Answer::Reply(Reply::Refused(Refusal::ClockExhausted)));
        let refusals = gate.refusals();
        let counted: Vec<_> = refusals.by_cause().filter(|(_, count)| *count > 0).collect();
        assert_eq!(counted, [("overloaded", 2), ("clock_exhausted", 1)]);
    }
}
