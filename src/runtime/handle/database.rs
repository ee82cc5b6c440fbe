//! The handle on a database: submit, read, ask, resolve, shut down.

use std::fmt;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tracing::Instrument;

use super::error::{ChangeMembersError, ReadError, ResolveError, SubmitError, Unavailable, Uncertain};
use super::pace::Pace;
use super::race::{Race, Said};
use super::shared::{Shared, check_runtime};
use crate::client;
use crate::driver::{Answer, Call};
use crate::executor::{self, Known, SnapshotError, Status};
use crate::id::{Epoch, TransactionId};
use crate::key::Value;
use crate::net;
use crate::protocol::{Change, ReadMode, Refusal, Reply};
use crate::runtime::mail::calls::{Calls, NotTaken};

use crate::runtime::time::wall;
use crate::thunk::{Registry, Resolution, Resolve, Thunk, Wrapped};
use crate::time::{Hlc, Timestamp};
use crate::transaction::{Abort, LOG_TARGET, Outcome, Settlement, ThunkId, Transaction};

/// How long to wait before the replicas are asked again, when none of them takes a call at present.
pub(crate) const PAUSE: Duration = Duration::from_millis(5);

/// The longest such pause. It applies to reads for whose answer the replicas have no room.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// How long an [impatient](Plimsoll::impatient) handle waits for a replica that is not ready.
const IMPATIENCE: Duration = Duration::from_millis(500);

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

/// The result so far of submitting a transaction.
#[derive(Default)]
struct Attempts {
    /// The replicas that have it and have not answered.
    race: Race,
    /// Why a replica that had it does not know the outcome.
    doubt: Option<Uncertain>,
    /// Why the replica that was asked last has refused.
    refusal: Option<Refusal>,
    /// Whether there were further attempts, of which nothing is noted here.
    has_others: bool,
}

impl Plimsoll {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            client: None,
            is_impatient: false,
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
        self.check_indexes_kept(thunk)?;
        let arguments = client::arguments(thunk)?;
        let (called, mut attempts) = ((&ThunkId::of::<T>(), &arguments), Attempts::default());
        let mut settlement = self.settle_thunk(&mut attempts, self.next_id(), called).await?;
        let is_mistimed = matches!(
            &settlement.outcome,
            Outcome::Aborted(Abort::Expired { .. } | Abort::FromFuture { .. })
        );
        if is_mistimed && attempts.doubt.is_none() && attempts.race.is_over() && !attempts.has_others {
            // The id was made here, and no earlier attempt can have had an effect. So this
            // machine's clock is far from the database's time, which is known now.
            attempts = Attempts::default();
            settlement = self.settle_thunk(&mut attempts, self.next_id(), called).await?;
        }
        committed::<T>(&settlement)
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
        self.check_indexes_kept(thunk)?;
        self.submit_raw(id, thunk).await
    }

    /// The same for a program that copies rows together with their index entries.
    #[doc(hidden)]
    pub async fn submit_raw<T: Thunk>(
        &self,
        id: TransactionId,
        thunk: &T,
    ) -> Result<Committed<T::Output>, SubmitError> {
        // Checks for room first, so that nothing is built and then thrown away.
        self.shared.check_room().map_err(SubmitError::Refused)?;
        let called = (&ThunkId::of::<T>(), &client::arguments(thunk)?);
        committed::<T>(&self.settle_thunk(&mut Attempts::default(), id, called).await?)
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
        self.settle_thunk(&mut Attempts::default(), id, (&thunk, &arguments))
            .await
    }

    /// Settles a thunk without stages: in the wrapper if the cluster takes that, and otherwise as
    /// the release before would.
    async fn settle_thunk(
        &self,
        attempts: &mut Attempts,
        id: TransactionId,
        (thunk, arguments): (&ThunkId, &Value),
    ) -> Result<Settlement, SubmitError> {
        let (registry, began) = (self.registry(), Instant::now());
        let mut first = None;
        if self.shared.may_wrap()
            && let Some(transaction) = client::admit_wrapped(&registry, id, thunk, arguments)?
        {
            match self.settle_in(attempts, transaction).await {
                Err(SubmitError::Refused(refusal)) if lacks_wrapper(&refusal) => *attempts = Attempts::default(),
                Ok(settlement) if settlement.ends_attempt() && registry.finds_keys(thunk) => first = Some(settlement),
                ended => return ended,
            }
        }
        if !registry.finds_keys(thunk) {
            let transaction = client::admit(&registry, id, thunk.clone(), registry.bare_arguments(thunk, arguments))?;
            return self.settle_in(attempts, transaction).await;
        }
        attempts.has_others = true;
        // Each call copies its future several times, so the rarer ways are kept out of it.
        Box::pin(self.settle_in_attempts(id, (thunk.clone(), arguments.clone()), first, began)).await
    }

    /// Returns a transaction's settlement. Asks one replica after the other as long as this is
    /// safe: a transaction in doubt is submitted again under the same id.
    pub(crate) async fn settle(&self, transaction: Transaction) -> Result<Settlement, SubmitError> {
        self.settle_in(&mut Attempts::default(), transaction).await
    }

    /// Like `settle`. Also leaves in `attempts` what became of the attempts.
    async fn settle_in(
        &self,
        attempts: &mut Attempts,
        mut transaction: Transaction,
    ) -> Result<Settlement, SubmitError> {
        check_runtime()?;
        let is_confined = self.confine(&mut transaction)?;
        self.check_transaction(&transaction).map_err(SubmitError::Refused)?;
        let id = transaction.id;
        let submit = |replica: &Calls| replica.submit(|| transaction.clone());
        attempts.race.bytes = transaction.arguments.as_bytes().len();
        // The span lies within that of the caller. While it is switched off, it costs nothing.
        let span = tracing::debug_span!(target: LOG_TARGET, "submit", %id);
        let answered = {
            let answered = pin!(self.until_answered(submit, attempts));
            timeout(self.shared.deadline, answered).instrument(span).await
        };
        match answered {
            Ok(Some(settlement)) => {
                self.shared.on_settled(settlement.record.hlc);
                if is_confined {
                    self.check_confined(&settlement).map_err(SubmitError::Refused)?;
                }
                return Ok(settlement);
            }
            Ok(None) if attempts.refusal.as_ref().is_some_and(lacks_wrapper) => self.shared.on_no_wrapper(),
            Ok(None) => {}
            Err(_) if !attempts.race.is_over() => {
                let why = Uncertain::Deadline(self.shared.deadline);
                return Err(SubmitError::Unknown { id, why });
            }
            Err(_) => {}
        }
        Err(match (attempts.doubt.clone(), attempts.refusal.clone()) {
            (Some(why), _) => SubmitError::Unknown { id, why },
            (None, Some(refusal)) => SubmitError::Refused(self.explained(refusal).await),
            (None, None) => Unavailable::Stopped.into(),
        })
    }

    /// Returns `None` when asking again would not help, or when every replica has stopped.
    async fn until_answered(
        &self,
        hand_over: impl Fn(&Calls) -> Result<oneshot::Receiver<Answer>, NotTaken>,
        attempts: &mut Attempts,
    ) -> Option<Settlement> {
        let Attempts {
            race, doubt, refusal, ..
        } = attempts;
        let since = self.is_impatient.then(Instant::now);
        loop {
            let mut last = None;
            let mut judge = |replica: &Calls, said| match said {
                Said::Answer(Answer::Settled(settlement, _)) => Some(Ok(settlement)),
                Said::Answer(Answer::Reply(Reply::Refused(refusal))) if is_final(&refusal) => Some(Err(refusal)),
                Said::Answer(Answer::Reply(Reply::Refused(refusal))) | Said::NotTaken(NotTaken::Refused(refusal)) => {
                    self.shared.on_refusal(replica.node, &refusal);
                    keep(&mut last, refusal);
                    None
                }
                Said::NotTaken(NotTaken::Stopped) => None,
                Said::Answer(answer) => {
                    self.shared.pass_over(replica.node);
                    *doubt = Some(match answer {
                        Answer::Reply(Reply::Unknown(why)) => Uncertain::Doubt(why),
                        _ => Uncertain::Stopped,
                    });
                    None
                }
                Said::Nothing => {
                    self.shared.pass_over(replica.node);
                    *doubt = Some(Uncertain::Stopped);
                    None
                }
            };
            let pace = self.shared.pace(ReadMode::Strict);
            match self.shared.ask_in_turn(race, pace, &hand_over, &mut judge).await {
                Some(Ok(settlement)) => return Some(settlement),
                Some(Err(why)) => {
                    *refusal = Some(why);
                    // A replica that still owes an answer may have let the transaction happen.
                    let settled = |replica: &Calls, said| judge(replica, said).and_then(Result::ok);
                    return self.shared.hear_out(race, settled).await;
                }
                None => {}
            }
            refusal.clone_from(&last);
            match last {
                // A replica that still owes an answer may have let the transaction happen.
                _ if !race.is_over() => {}
                Some(refusal) if !is_awaited(&refusal, since) => return None,
                None if self.shared.have_all_stopped() => return None,
                _ => sleep(PAUSE).await,
            }
        }
    }

    /// Returns the answer of the first replica that can read, by calls of this mode. `call` makes
    /// the call for a replica, and `take` takes the result out of its answer.
    ///
    /// With a `pace`, another replica may be asked while one has not answered yet.
    pub(crate) async fn read_anywhere<A>(
        &self,
        (mode, pace): (ReadMode, Option<&Arc<Pace>>),
        call: impl Fn(&Calls) -> Call,
        take: impl Fn(&Calls, Answer) -> Option<Result<A, SnapshotError>>,
    ) -> Result<A, ReadError> {
        check_runtime()?;
        let mut refusal = None;
        let reading = self.read_by_turns((mode, pace), call, take, &mut refusal);
        match (timeout(self.shared.deadline, reading).await, refusal) {
            (Ok(Err(ReadError::Refused(refusal))), _) => Err(ReadError::Refused(self.explained(refusal).await)),
            (Ok(result), _) => result,
            (Err(_), Some(refusal)) => Err(ReadError::Refused(refusal)),
            (Err(_), None) => Err(ReadError::Deadline(self.shared.deadline)),
        }
    }

    /// Leaves in `why_none` why the last replica refused, when all were asked and none could
    /// answer.
    ///
    /// A call that fails because of a replica goes to the next one. A call that fails because of
    /// the question does not.
    async fn read_by_turns<A>(
        &self,
        (mode, pace): (ReadMode, Option<&Arc<Pace>>),
        call: impl Fn(&Calls) -> Call,
        take: impl Fn(&Calls, Answer) -> Option<Result<A, SnapshotError>>,
        why_none: &mut Option<Refusal>,
    ) -> Result<A, ReadError> {
        let (mut pause, mut race) = (PAUSE, Race::default());
        let since = self.is_impatient.then(Instant::now);
        loop {
            let (mut last, mut failure) = (None, None);
            let judge = |replica: &Calls, said| match said {
                Said::Answer(Answer::Reply(Reply::Refused(refusal))) if is_final(&refusal) => Some(Err(refusal)),
                Said::Answer(Answer::Reply(Reply::Refused(refusal))) => {
                    self.shared.on_refusal(replica.node, &refusal);
                    keep(&mut last, refusal);
                    None
                }
                Said::NotTaken(NotTaken::Refused(refusal)) => {
                    last = Some(refusal);
                    None
                }
                Said::Answer(answer) => match take(replica, answer)? {
                    Ok(found) => Some(Ok(found)),
                    // The replica cannot read its versions, or it has leapt over the snapshot.
                    // Another replica may have the snapshot.
                    Err(error) => {
                        self.shared.pass_over(replica.node);
                        failure = Some(error);
                        None
                    }
                },
                // The replica has stopped. A read can be asked again anywhere.
                Said::NotTaken(NotTaken::Stopped) | Said::Nothing => None,
            };
            let hand_over = |replica: &Calls| replica.send(call(replica));
            if let Some(found) = self.shared.ask_in_turn(&mut race, pace, hand_over, judge).await {
                return found.map_err(ReadError::Refused);
            }
            // While a replica still owes an answer, this read waits for that answer.
            *why_none = last.clone().filter(|_| race.is_over());
            match (last, failure) {
                _ if !race.is_over() => {}
                (Some(refusal), _) if !is_awaited(&refusal, since) => {
                    return Err(ReadError::Refused(refusal));
                }
                (None, Some(error @ SnapshotError::Failed)) => return Err(error.into()),
                // In every other mode there is a newer snapshot to read.
                (refusal, Some(error @ SnapshotError::Collected { .. }))
                    if matches!(mode, ReadMode::At(_)) && !matches!(refusal, Some(Refusal::AnswersWait { .. })) =>
                {
                    return Err(error.into());
                }
                (None, _) if self.shared.have_all_stopped() => return Err(Unavailable::Stopped.into()),
                (Some(Refusal::AnswersWait { .. }), _) => {
                    sleep(pause).await;
                    pause = PAUSE_MAX.min(2 * pause);
                }
                _ => sleep(PAUSE).await,
            }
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

    pub(super) async fn known_of(&self, id: TransactionId) -> Result<Status, Unavailable> {
        let mut lagging = None;
        for replica in self.shared.by_turns().iter() {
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
    }

    /// Ends the doubt about a transaction: returns its outcome, or cancels it so that it never
    /// takes effect.
    ///
    /// # Errors
    ///
    /// The doubt remains. Try again.
    pub async fn resolve(&self, target: TransactionId) -> Result<Resolution, ResolveError> {
        let failed = |error| ResolveError::Submit { target, error };
        let mut number = 0;
        loop {
            let resolve = client::resolve(self.next_id(), target.attempt(number));
            let settlement = self.settle(resolve).await.map_err(failed)?;
            match committed::<Resolve>(&settlement).map_err(failed)?.output {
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
        check_runtime()?;
        let replicas = self.shared.replicas();
        let replica = replicas.iter().find(|replica| replica.node.number() == at);
        let sent = replica
            .ok_or(ChangeMembersError::NoReplica(at))?
            .send(Call::Change(change));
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

/// Whether a refusal passes by itself very soon: an epoch ends, a ceiling becomes durable, an
/// answer is taken, or a client has paid off what it has spent.
pub(crate) fn is_passing(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::ClockExhausted
            | Refusal::AnswersWait { .. }
            | Refusal::ShareSpent
            | Refusal::NotCoordinator { .. }
            | Refusal::NotMember { .. }
            | Refusal::Unreachable { .. }
            | Refusal::Unavailable { .. }
            | Refusal::Behind { .. }
    )
}

/// Whether a call waits for a refusal to pass. `impatient_since` is when it began, if its handle is
/// [impatient](Plimsoll::impatient).
fn is_awaited(refusal: &Refusal, impatient_since: Option<Instant>) -> bool {
    let is_not_ready = matches!(refusal, Refusal::Behind { .. } | Refusal::NotMember { .. });
    is_passing(refusal) && !(is_not_ready && impatient_since.is_some_and(|since| since.elapsed() >= IMPATIENCE))
}

/// Keeps the refusal that matters most. A refusal that says only that a node cannot be reached
/// tells nothing of the other nodes, so it does not replace another one.
pub(crate) fn keep(last: &mut Option<Refusal>, refusal: Refusal) {
    if last.is_none() || !matches!(refusal, Refusal::NoConnection { .. }) {
        *last = Some(refusal);
    }
}

/// Whether every other replica would refuse as well, now and later. Then the caller must change
/// something.
pub(crate) fn is_final(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::NotAllowed { .. }
            | Refusal::OutOfScope { .. }
            | Refusal::TooLarge { .. }
            | Refusal::NotWithGroups { .. }
    ) || lacks_wrapper(refusal)
}

/// Whether a transaction was refused because a member runs a release without the wrapper. Such a
/// member says so only in words.
pub(super) fn lacks_wrapper(refusal: &Refusal) -> bool {
    match refusal {
        Refusal::Lacking { thunk, .. } => Wrapped::is(thunk),
        Refusal::NotAdmitted { reason, .. } => reason.starts_with(&format!("thunk {} ", Wrapped::id())),
        _ => false,
    }
}

/// Converts a settlement to the typed answer.
pub(crate) fn committed<T: Thunk>(settlement: &Settlement) -> Result<Committed<T::Output>, SubmitError> {
    let (id, timestamp) = (settlement.id, settlement.effective);
    if let Outcome::Aborted(abort) = &settlement.outcome {
        let abort = abort.clone();
        return Err(SubmitError::Aborted { id, timestamp, abort });
    }
    match client::output::<T>(&settlement.outcome) {
        Ok(Ok(output)) => Ok(Committed { id, timestamp, output }),
        Ok(Err(abort)) => Err(SubmitError::Aborted { id, timestamp, abort }),
        Err(error) => Err(SubmitError::Output { id, timestamp, error }),
    }
}
