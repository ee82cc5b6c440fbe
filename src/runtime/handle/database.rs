//! The handle on a database: submit, read, ask, resolve, shut down.

use std::fmt;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use plimsoll_core::groups::steering::destination;
use plimsoll_engine::client::{call_unchecked, is_plainly_open, output_as};
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::Instrument;

use super::Compiled;
use super::error::{ChangeMembersError, ReadError, ResolveError, SubmitError, Unavailable, Uncertain};
use super::race::Running;
use super::shared::{Network, Shared, check_runtime};
use crate::net;
use crate::runtime::mail::calls::{Calls, NotTaken, Testifying};
use plimsoll_core::id::GroupId;
use plimsoll_core::id::{Epoch, NodeId, TransactionId};
use plimsoll_core::key::{Key, KeyRange, Value};
use plimsoll_engine::client;
use plimsoll_engine::client::failover::{Failure, Kind, Miss, Question};
use plimsoll_engine::engine::{Answer, Call};
use plimsoll_engine::executor::{self, Known, SnapshotError, Status};
use plimsoll_protocol::{Change, Reply};

use crate::runtime::time::wall;
use plimsoll_core::thunk::ignored::Ignored;
use plimsoll_core::thunk::{Registry, Resolution, Thunk};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, Footprint, LOG_TARGET, Outcome, Settlement, ThunkId, Transaction};

/// A handle on a database. A clone is another handle on the same database. When the last handle is
/// dropped, the replicas of this process stop at once, as in a crash.
///
/// Dropping the future of a call ends the wait, and never the transaction.
#[derive(Clone)]
pub struct Plimsoll {
    pub(crate) shared: Arc<Shared>,
    /// The client for which the handle is; `None` if it may touch everything.
    pub(super) client: Option<Arc<net::Caller>>,
    /// See [`Plimsoll::impatient`].
    pub(super) is_impatient: bool,
    pub(super) bypasses_migrations: bool,
    /// The fields that the arguments of its one call have lost, if they came in JSON.
    pub(super) ignored: Option<Arc<Ignored>>,
    /// The tasks of a node that make calls of their own. They end with the user's last handle, or
    /// such a call would keep the node running until its deadline.
    pub(super) _chores: Option<Arc<JoinSet<()>>>,
}

/// A transaction that took effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed<O> {
    /// The transaction.
    pub id: TransactionId,
    /// Where it took effect. A read at or after this timestamp sees what it wrote.
    pub timestamp: Timestamp,
    /// The output of its thunk.
    pub output: O,
}

/// What a read found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rows {
    /// The snapshot that was read. The read saw everything at or below it, and nothing above.
    pub at: Hlc,
    /// The values.
    pub answer: executor::Answer,
}

/// Shows which replicas there are.
impl fmt::Debug for Plimsoll {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let replicas = self.shared.replicas();
        let nodes: Vec<_> = replicas.iter().map(|replica| replica.node).collect();
        f.debug_tuple("Plimsoll").field(&nodes).finish()
    }
}

/// A call without its type. What follows the encoding is compiled once for all thunks.
struct EncodedCall {
    thunk: ThunkId,
    arguments: Value,
    /// See [`is_plainly_open`].
    is_plainly_open: bool,
}

/// The outcome of a transaction.
struct Settled {
    settlement: Settlement,
    /// Whether no other attempt of it can have had an effect.
    is_sole: bool,
}

impl Plimsoll {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            client: None,
            is_impatient: false,
            bypasses_migrations: false,
            ignored: None,
            _chores: None,
        }
    }

    /// Lets these tasks run for as long as this handle or a clone of it exists.
    pub(crate) fn with_chores(self, chores: JoinSet<()>) -> Self {
        Self {
            _chores: Some(Arc::new(chores)),
            ..self
        }
    }

    /// The thunks that this handle can submit now, see [`register`](Plimsoll::register).
    pub fn registry(&self) -> Arc<Registry> {
        self.shared.code.current()
    }

    pub(crate) fn deadline(&self) -> Duration {
        self.shared.deadline
    }

    /// A new transaction id for [`Plimsoll::submit_as`], from this process's clock and randomness.
    /// Store it where a crash does not destroy it.
    ///
    /// If this machine's clock may be wrong, use [`Plimsoll::next_id`].
    pub fn new_id() -> TransactionId {
        Self::id_of(wall().unix_millis())
    }

    /// Like [`Plimsoll::new_id`], from the database's time. So the database accepts the id even if
    /// this machine's clock is wrong. A handle on a database elsewhere knows that time from its
    /// first strict read or transaction on.
    pub fn next_id(&self) -> TransactionId {
        Self::id_of(self.shared.now_ms())
    }

    fn id_of(unix_millis: u64) -> TransactionId {
        let random = uuid::Uuid::new_v4().into_bytes();
        let mut ten = [0; 10];
        ten.copy_from_slice(&random[6..]);
        // Two of the bytes hold bits that say which kind of UUID it is.
        ten[0] = random[0];
        ten[2] = random[1];
        TransactionId::from_parts(unix_millis, ten)
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.shared
    }

    /// Submits a transaction under a new id, and waits for its outcome.
    ///
    /// # Errors
    ///
    /// See [`SubmitError`]. [`SubmitError::may_have_happened`] says whether the transaction may
    /// have taken effect.
    pub async fn submit<T: Thunk>(&self, thunk: &T) -> Result<Committed<T::Output>, SubmitError> {
        // Checks for room first, so that nothing is built and then thrown away.
        self.shared.check_room().map_err(SubmitError::Refused)?;
        let call = self.encode(thunk)?;
        committed(&self.settle_under_new_id(call).await?)
    }

    fn encode<T: Thunk>(&self, thunk: &T) -> Result<EncodedCall, SubmitError> {
        let arguments = client::arguments(thunk)?;
        Ok(EncodedCall {
            is_plainly_open: self.is_plainly_open(thunk),
            thunk: ThunkId::of::<T>(),
            arguments,
        })
    }

    async fn settle_under_new_id(&self, call: EncodedCall) -> Result<Settlement, SubmitError> {
        let Settled { settlement, is_sole } = self.settle_thunk(None, &call).await?;
        let is_mistimed = matches!(
            &settlement.outcome,
            Outcome::Aborted(Abort::Expired { .. } | Abort::FromFuture { .. })
        );
        if is_mistimed && is_sole {
            // The id was made here, and no earlier attempt can have had an effect. So this
            // machine's clock is far from the database's time, which is known now.
            return Ok(self.settle_thunk(None, &call).await?.settlement);
        }
        Ok(settlement)
    }

    async fn settle_under(&self, id: TransactionId, call: EncodedCall) -> Result<Settlement, SubmitError> {
        Ok(self.settle_thunk(Some(id), &call).await?.settlement)
    }

    /// Submits a transaction under an id that the caller has chosen: a UUIDv7 of the present time.
    /// The caller may submit it again under the same id, also after an error or a crash. The
    /// transaction then takes effect once, and each answer is the first outcome.
    ///
    /// # Errors
    ///
    /// See [`SubmitError`]. [`SubmitError::may_have_happened`] says whether the transaction may
    /// have taken effect.
    pub async fn submit_as<T: Thunk>(&self, id: TransactionId, thunk: &T) -> Result<Committed<T::Output>, SubmitError> {
        // Checks for room first, so that nothing is built and then thrown away.
        self.shared.check_room().map_err(SubmitError::Refused)?;
        let call = self.encode(thunk)?;
        committed(&self.settle_under(id, call).await?)
    }

    /// Submits a transaction whose thunk is known by name, with encoded arguments: for gateways and
    /// shells. An abort is a value here, in [`Settlement::outcome`].
    ///
    /// # Errors
    ///
    /// See [`SubmitError`]. [`SubmitError::may_have_happened`] says whether the transaction may
    /// have taken effect.
    pub async fn submit_encoded(
        &self,
        id: TransactionId,
        thunk: ThunkId,
        arguments: Value,
    ) -> Result<Settlement, SubmitError> {
        self.shared.check_room().map_err(SubmitError::Refused)?;
        let call = EncodedCall {
            thunk,
            arguments,
            is_plainly_open: false,
        };
        self.settle_under(id, call).await
    }

    /// The id of a call, and its group and first partition if they are known.
    #[inline]
    fn steer(
        &self,
        registry: &Registry,
        given: Option<TransactionId>,
        called: (&ThunkId, &Value),
    ) -> (TransactionId, Option<GroupId>, Option<u64>) {
        let id = given.unwrap_or_else(|| self.next_id());
        let may_choose = given.is_none() || self.shared.own.is_empty();
        let known = given.and_then(|id| self.shared.steered.take(id));
        match known.or_else(|| may_choose.then(|| destination(registry, id, called))?) {
            Some(found) => (given.unwrap_or(found.id), Some(found.group), found.partition),
            None => (id, None, None),
        }
    }

    /// Settles a thunk without stages. Without a `given` id it makes one.
    #[inline(never)]
    fn settle_thunk<'a>(
        &'a self,
        given: Option<TransactionId>,
        call: &'a EncodedCall,
    ) -> Compiled<'a, Result<Settled, SubmitError>> {
        // With the allocation first, the future is built in place. `Box::pin` would copy its
        // kilobytes for every call, although nearly all of them are still uninitialised.
        let room = Box::new_uninit();
        let settling = async move {
            let &EncodedCall {
                ref thunk,
                ref arguments,
                is_plainly_open,
            } = call;
            if self.shared.migrated_at.is_unknown() {
                self.await_migrations_for(thunk, arguments).await?;
            }
            let (registry, began) = (self.registry(), Instant::now());
            let (id, group, partition) = self.steer(&registry, given, (thunk, arguments));
            let admit = || client::admit_call(&registry, id, thunk, arguments);
            let may_skip = is_plainly_open || self.needs_no_footprint();
            let unchecked = may_skip
                .then(|| call_unchecked(&registry, id, (thunk, arguments), is_plainly_open))
                .flatten();
            let is_unchecked = unchecked.is_some();
            let mut transaction = unchecked.map_or_else(admit, Ok)?;
            let turn = match given.and(self.shared.given_ids.get()) {
                Some(ids) => Some(Box::pin(ids.turn(id)).await),
                None => None,
            };
            if turn.is_some()
                && let Some(settlement) = Box::pin(self.settled_anywhere(transaction.clone())).await?
            {
                let is_sole = false;
                return Ok(Settled { settlement, is_sole });
            }
            let first = match self.race_for(&mut transaction, group, partition).await {
                Err(error @ (SubmitError::Refused(_) | SubmitError::Unavailable(_))) if is_unchecked => {
                    // If the call itself is at fault, that is the error.
                    admit()?;
                    return Err(error);
                }
                Ok(Settled { settlement, .. }) if settlement.ends_attempt() && registry.finds_keys(thunk) => settlement,
                ended => return ended,
            };
            // Each call copies its future several times, so the rarer ways are kept out of it.
            let called = (thunk.clone(), arguments.clone());
            let settlement = Box::pin(self.settle_in_attempts(id, called, first, began)).await?;
            let is_sole = false;
            Ok(Settled { settlement, is_sole })
        };
        let settling = Box::write(room, settling);
        Box::into_pin(settling)
    }

    /// Returns a transaction's settlement. Asks one replica after the other as long as this is
    /// safe: a transaction in doubt is submitted again under the same id.
    #[inline(never)]
    pub(crate) fn settle(&self, mut transaction: Transaction) -> Compiled<'_, Result<Settlement, SubmitError>> {
        Box::pin(async move { Ok(self.race_for(&mut transaction, None, None).await?.settlement) })
    }

    /// See [`is_plainly_open`]. A handle that leaves all checks to a node need not know.
    fn is_plainly_open<T: Thunk>(&self, thunk: &T) -> bool {
        T::FINDS_KEYS && !self.shared.own.is_empty() && is_plainly_open(&self.registry(), thunk)
    }

    /// Whether only a node elsewhere needs the footprints of calls, since no scope or group does.
    fn needs_no_footprint(&self) -> bool {
        let has_no_groups = |network: &dyn Network| network.knows_layout() && network.layout().is_none();
        self.shared.own.is_empty() && self.client.is_none() && self.shared.network.as_deref().is_some_and(has_no_groups)
    }

    pub(super) fn question(&self, kind: Kind, bytes: usize) -> Question {
        Question {
            kind,
            bytes,
            deadline: self.shared.deadline,
            is_impatient: self.is_impatient,
        }
    }

    async fn race_for(
        &self,
        transaction: &mut Transaction,
        group: Option<GroupId>,
        partition: Option<u64>,
    ) -> Result<Settled, SubmitError> {
        check_runtime()?;
        let is_confined = self.confine(transaction)?;
        self.check_transaction(transaction).map_err(SubmitError::Refused)?;
        let home = self.home_members(transaction, group);
        if self.shared.own.is_empty() {
            // A node elsewhere computes the footprint itself.
            transaction.footprint = Footprint::default();
        }
        let (id, bytes) = (transaction.id, transaction.call.bytes());
        // The first replica gets the ranges of an open transaction themselves, which saves a copy.
        let everything = || KeyRange::from(Key::default());
        let ranges = &mut transaction.footprint.ranges;
        let is_open = matches!(&ranges[..], [range] if *range == everything());
        let mut spare = is_open.then(|| std::mem::take(ranges));
        let submit = |replica: &Calls| {
            self.scoped(replica).submit(partition, || {
                let mut copy = Transaction::new(id, transaction.call.clone(), Footprint::default());
                if let Some(client) = self.client.as_deref().and_then(|caller| caller.client()) {
                    copy.header.caller = Some(client.name.clone());
                }
                if !transaction.footprint.is_empty() {
                    copy.footprint = transaction.footprint.clone();
                }
                if is_open {
                    copy.footprint.ranges = spare.take().unwrap_or_else(|| vec![everything()]);
                }
                copy
            })
        };
        let settled = |_: &Calls, answer| match answer {
            Answer::Settled(settlement, _) => Ok(settlement),
            _ => Err(Miss::Unknown(None)),
        };
        // The span lies within that of the caller. While it is switched off, it costs nothing.
        let span = tracing::debug_span!(target: LOG_TARGET, "submit", %id);
        let mut running = Running::new(&self.shared, self.question(Kind::Transaction, bytes));
        running.prefer(home.as_deref().unwrap_or_default());
        let ended = pin!(running.run(submit, settled)).instrument(span).await;
        let failure = match ended {
            Ok(settlement) => {
                self.shared.on_settled(settlement.record.hlc);
                if is_confined {
                    self.check_confined(&settlement).map_err(SubmitError::Refused)?;
                }
                let is_sole = !running.race().has_doubt();
                return Ok(Settled { settlement, is_sole });
            }
            Err(failure) => failure,
        };
        let why = match failure {
            Failure::Refused(refusal) => return Err(SubmitError::Refused(self.explained(refusal).await)),
            Failure::Stopped => return Err(Unavailable::Stopped.into()),
            Failure::Deadline => Uncertain::Deadline(self.shared.deadline),
            Failure::Unknown(Some(doubt)) => Uncertain::Doubt(doubt),
            Failure::Unknown(None) | Failure::Unreadable(_) => Uncertain::Stopped,
        };
        Err(SubmitError::Unknown { id, why })
    }

    /// Returns the answer of the first replica that can read. `call` makes the call for a replica,
    /// and `take` takes the result out of its answer. The nodes of `home` have the data.
    pub(crate) async fn read_anywhere<A>(
        &self,
        kind: Kind,
        testifying: Option<&Testifying>,
        home: &[NodeId],
        call: impl Fn(&Calls) -> Call,
        take: impl Fn(&Calls, Answer) -> Option<Result<A, SnapshotError>>,
    ) -> Result<A, ReadError> {
        check_runtime()?;
        let send = |replica: &Calls| match testifying {
            Some(testifying) => self.scoped(replica).testifying(testifying.clone()).send(call(replica)),
            None => self.scoped(replica).send(call(replica)),
        };
        let found = |replica: &Calls, answer| {
            take(replica, answer)
                .ok_or(Miss::Unknown(None))?
                .map_err(Miss::Unreadable)
        };
        let mut running = Running::new(&self.shared, self.question(kind, 0));
        if testifying.is_some() {
            running.set_testified();
        }
        running.prefer(home);
        match running.run(send, found).await {
            Ok(found) => Ok(found),
            Err(Failure::Refused(refusal)) => Err(ReadError::Refused(self.explained(refusal).await)),
            Err(Failure::Unreadable(error)) => Err(error.into()),
            Err(Failure::Deadline) => Err(ReadError::Deadline(self.shared.deadline)),
            Err(Failure::Stopped | Failure::Unknown(_)) => Err(Unavailable::Stopped.into()),
        }
    }

    /// Returns what one replica knows of a transaction now, without waiting for its end. See
    /// [`Status`]. If all replicas are in this process, one that lags behind the last answer is
    /// passed over.
    ///
    /// # Errors
    ///
    /// No replica answers, or the call is made outside of a tokio runtime. Asking again is safe.
    pub async fn status(&self, id: TransactionId) -> Result<Status, Unavailable> {
        Ok(self.last_attempt(id).await?.1)
    }

    /// Returns the id of the last attempt of a transaction, with what is known of it. Most have one
    /// attempt, under their own id.
    pub(super) async fn last_attempt(&self, id: TransactionId) -> Result<(TransactionId, Status), Unavailable> {
        check_runtime()?;
        let mut number = 0;
        loop {
            let attempt = id.attempt(number);
            let status = self.known_of(attempt).await?;
            let outcome = match &status.known {
                Known::Settled { outcome, .. } => Some(outcome),
                Known::NotYet | Known::Expired => None,
            };
            match outcome {
                Some(Outcome::Aborted(abort)) if abort.ends_attempt() => number += 1,
                _ => return Ok((attempt, status)),
            }
        }
    }

    #[inline(never)]
    pub(super) fn known_of(&self, id: TransactionId) -> Compiled<'_, Result<Status, Unavailable>> {
        Box::pin(async move {
            let mut lagging = None;
            for (_, replica) in self.shared.by_turns() {
                if let Ok(answer) = replica.send(Call::Status(id))
                    && let Ok(Answer::Status(status)) = answer.await
                {
                    if status.known != Known::NotYet || !self.shared.lags_here(status.evaluated) {
                        return Ok(status);
                    }
                    lagging = Some(status);
                }
            }
            lagging.ok_or(Unavailable::Stopped)
        })
    }

    /// Ends the doubt about a transaction: returns its outcome, or cancels it so that it never
    /// takes effect.
    ///
    /// # Errors
    ///
    /// The doubt remains. Try again.
    #[expect(
        clippy::result_large_err,
        reason = "programs match on the error, and the call is rare"
    )]
    pub async fn resolve(&self, target: TransactionId) -> Result<Resolution, ResolveError> {
        let failed = |error| ResolveError::Submit { target, error };
        let mut number = 0;
        loop {
            let resolve = client::resolve(self.next_id(), target.attempt(number));
            let settlement = self.settle(resolve).await.map_err(failed)?;
            match committed::<Resolution>(&settlement).map_err(failed)?.output {
                // The transaction may have taken effect in the next attempt. If there is none yet,
                // cancelling that ends the transaction.
                Resolution::Aborted { abort, .. } if abort.ends_attempt() => number += 1,
                resolution => return Ok(resolution),
            }
        }
    }

    /// Ends when a replica of this process has stopped. Either the replica was told to stop, or a
    /// part of it has failed, which the log reports. For a database elsewhere it never ends.
    pub async fn stopped(&self) {
        let stopped = self.shared.own.iter().map(|replica| Box::pin(replica.inbox.closed()));
        let mut stopped: Vec<_> = stopped.collect();
        std::future::poll_fn(|context| {
            let is_any = stopped
                .iter_mut()
                .any(|closed| closed.as_mut().poll(context).is_ready());
            if is_any { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Changes the members. `at` is the number of the replica that is asked. The call answers once
    /// a majority of the new members holds everything.
    ///
    /// # Errors
    ///
    /// The error says whether the change was made, see [`ChangeMembersError`].
    pub async fn change_members(&self, at: u32, change: Change) -> Result<Epoch, ChangeMembersError> {
        self.ask_for_decree(at, Call::Change(change)).await
    }

    pub(super) async fn ask_for_decree(&self, at: u32, call: Call) -> Result<Epoch, ChangeMembersError> {
        check_runtime()?;
        let replicas = self.shared.replicas();
        let replica = replicas.iter().find(|replica| replica.node.number() == at);
        let sent = replica.ok_or(ChangeMembersError::NoReplica(at))?.send(call);
        let answer = sent.map_err(|not_taken| match not_taken {
            NotTaken::Refused(refusal) => ChangeMembersError::Refused(refusal),
            NotTaken::Stopped => ChangeMembersError::NoReplica(at),
        })?;
        match answer.await {
            Ok(Answer::Reply(Reply::Changed { epoch })) => Ok(epoch),
            Ok(Answer::Reply(Reply::Refused(refusal))) => Err(ChangeMembersError::Refused(refusal)),
            Ok(Answer::Reply(Reply::Unknown(doubt))) => Err(ChangeMembersError::Unknown(Uncertain::Doubt(doubt))),
            _ => Err(ChangeMembersError::Unknown(Uncertain::Stopped)),
        }
    }
}

/// Converts a settlement to the typed answer.
pub(crate) fn committed<O: DeserializeOwned>(settlement: &Settlement) -> Result<Committed<O>, SubmitError> {
    let (id, timestamp) = (settlement.id, settlement.effective);
    if let Outcome::Aborted(abort) = &settlement.outcome {
        let abort = abort.clone();
        return Err(SubmitError::Aborted { id, timestamp, abort });
    }
    match output_as(&settlement.outcome) {
        Ok(Ok(output)) => Ok(Committed { id, timestamp, output }),
        Ok(Err(abort)) => Err(SubmitError::Aborted { id, timestamp, abort }),
        Err(error) => Err(SubmitError::Output { id, timestamp, error }),
    }
}
