//! Staged transactions: what a transaction reads decides what it reads next, and what it writes.
//!
//! This is the client's side of `docs/internals/protocol.md#staged-transactions`. The stages are an
//! async closure. It reads through a [`Stage`], always from one snapshot, and ends in a thunk or in
//! a refusal. That end is submitted with [guards](plimsoll_core::thunk::Guards) over everything
//! that the closure read.
//!
//! If any of it has changed by the transaction's own timestamp, the closure is run again on a newer
//! snapshot. After a few such runs the client first [reserves](plimsoll_core::thunk::Reserve) what
//! was read, so that the transaction gets its turn. [`start`] does all of this without I/O. It
//! returns a future, and a [`Mailbox`] from which a driver takes the reads and submissions. Tests:
//! `tests/staged/`, and the workload `cycle` of the simulator.

mod groups;
mod mailbox;
mod stage;
mod tables;
mod turns;

use std::sync::Arc;
use std::time::Duration;

use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

pub use mailbox::{Ask, AskId, Mailbox, Told};
pub use stage::Stage;

use super::{NotSubmitted, admit_submitted, arguments};
use plimsoll_core::codec::EncodeError;
use plimsoll_core::groups::GroupSet;
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::{Key, Value};
use plimsoll_core::thunk::{Guards, Keys, Refuse, Registry, Retry, Stages, Submitted, Terms, Thunk};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, Outcome, Settlement, ThunkId, Transaction};
use plimsoll_protocol::ReadMode;

/// The settings of a staged transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct Staging {
    /// How often the stages are run at most; 1: never again.
    pub runs_max: u32,
    /// After how many stale runs the client reserves what was read; `None`: never.
    pub reserve_after: Option<u32>,
    /// How long a reservation lasts at most, in timestamp time. Others wait this long if this
    /// client is gone. It doubles whenever it was too short for a run or for its own renewal, up to
    /// [`RESERVATION_MAX`](plimsoll_core::limits::RESERVATION_MAX).
    pub reservation: Duration,
    /// The snapshot of the first run. An old snapshot does no harm, because the guards notice it,
    /// but it costs another run.
    pub first_read: ReadMode,
    /// The pause after the first stale run. It doubles from run to run.
    pub pause: Duration,
    /// The longest pause.
    pub pause_max: Duration,
    /// The time between two checks whether it is this transaction's turn. Each check is a read of
    /// the nearest replica. Reserved keys may stay unused for this long between two turns.
    pub look_every: Duration,
}

/// At most 32 runs, the fourth and later ones with a reservation of 2 s. The first run reads the
/// nearest snapshot. Pauses last 1 to 64 ms, and there is a check every 4 ms.
impl Default for Staging {
    fn default() -> Self {
        Self {
            runs_max: 32,
            reserve_after: Some(3),
            reservation: Duration::from_secs(2),
            first_read: ReadMode::Snapshot,
            pause: Duration::from_millis(1),
            pause_max: Duration::from_millis(64),
            look_every: Duration::from_millis(4),
        }
    }
}

/// How a staged transaction ended.
#[derive(Clone, Debug, PartialEq)]
pub struct Ended {
    /// The result.
    pub end: End,
    /// How often the stages were run.
    pub runs: u32,
    /// Whether the client had to reserve what it read.
    pub has_reserved: bool,
}

/// The result of a staged transaction.
#[derive(Clone, Debug, PartialEq)]
pub enum End {
    /// The last stage was evaluated, and nothing had changed of what the stages saw. This is the
    /// outcome of its thunk, or the refusal of the stages.
    Settled(Settlement),
    /// The last stage cannot be submitted. The transaction had no effect.
    Invalid(Invalid),
    /// The transaction was stale in every run, and had no effect.
    Exhausted {
        /// Keys that had changed in the last run, or that another transaction had reserved. Empty
        /// if the snapshot of that run was no longer kept.
        keys: Vec<Key>,
    },
}

/// Why the last stage cannot be submitted.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Invalid {
    /// It is not a valid transaction.
    #[error(transparent)]
    Transaction(#[from] NotSubmitted),
    /// Its arguments have no encoding.
    #[error("the arguments of the thunk have no encoding: {0}")]
    Arguments(#[from] EncodeError),
}

/// Runs `stages` until their end takes effect, refuses, or was stale too often.
///
/// - `registry` holds the thunks of the cluster.
/// - `id` is the id of the whole transaction. It takes effect once under this id, however often it
///   is started.
/// - `holder` is the id under which this start holds reservations. Use a new one for each start.
/// - `stages` is a closure that may be run several times.
///
/// The driver polls the future, takes questions from the mailbox, answers them, and polls again. It
/// may drop both at any time. If it has submitted a transaction by then, that transaction may still
/// take effect.
pub fn start<T, F>(
    registry: Arc<Registry>,
    id: TransactionId,
    holder: TransactionId,
    staging: Staging,
    stages: F,
) -> (Mailbox, impl Future<Output = Ended>)
where
    T: Thunk,
    F: AsyncFn(Stage) -> Result<T, Abort>,
{
    let course = Course::new(registry, id, holder, staging);
    (course.mailbox.clone(), course.run(stages))
}

/// The same without stages, for a thunk that [finds its keys](Thunk::FINDS_KEYS). It takes the
/// thunk's encoded arguments. An open transaction has a further run only after it has yielded to a
/// reservation, and [`Staging::runs_max`] does not limit it.
pub fn start_alone(
    registry: Arc<Registry>,
    id: TransactionId,
    holder: TransactionId,
    staging: Staging,
    (thunk, arguments): (ThunkId, Value),
) -> (Mailbox, impl Future<Output = Ended>) {
    let course = Course::new(registry, id, holder, staging);
    (course.mailbox.clone(), course.run_alone(Last::alone(thunk, arguments)))
}

/// One staged transaction while it runs.
struct Course {
    registry: Arc<Registry>,
    id: TransactionId,
    /// The holder of this start's reservations. Another start under the same id has another holder,
    /// so neither of them removes the reservations of the other.
    holder: TransactionId,
    staging: Staging,
    mailbox: Mailbox,
    /// How often the stages were run so far.
    runs: u32,
    /// The snapshot of the next run.
    mode: ReadMode,
    /// How many attempts have ended so far, and the timestamp of the first.
    attempts: u32,
    since: Option<Timestamp>,
    /// How many reservations were submitted so far.
    reservations: u32,
    random: Xoshiro256PlusPlus,
    /// The next pause.
    pause: Duration,
    /// Whether there was a reservation, which may still exist.
    has_reserved: bool,
    /// When the reservation ends under which the present run has its turn.
    turn_ends: Option<Hlc>,
    /// The groups in which there may be a reservation.
    reserved_in: GroupSet,
}

/// The thunk in which a run of the stages ended.
struct Last {
    thunk: ThunkId,
    arguments: Value,
    is_staged: bool,
    /// The encoded reason, if the stages [declined](Abort::Declined).
    reason: Option<Value>,
    /// The first row to expire among those that the stages saw.
    expiry: Option<(Hlc, Key)>,
}

impl Last {
    fn alone(thunk: ThunkId, arguments: Value) -> Self {
        Self {
            thunk,
            arguments,
            is_staged: false,
            reason: None,
            expiry: None,
        }
    }

    /// The last stage for this result of the stages. Fails if the arguments have no encoding.
    fn of<T: Thunk>(decided: Result<T, Abort>, expiry: Option<(Hlc, Key)>) -> Result<Self, EncodeError> {
        let (thunk, arguments, reason) = match decided {
            Ok(thunk) => (ThunkId::of::<T>(), arguments(&thunk)?, None),
            Err(abort) => {
                let (text, reason) = match abort {
                    Abort::Declined { text, reason } => (text, Some(reason)),
                    other => (other.to_string(), None),
                };
                (ThunkId::of::<Refuse>(), arguments(&Refuse { reason: text })?, reason)
            }
        };
        Ok(Self {
            thunk,
            arguments,
            is_staged: true,
            reason,
            expiry,
        })
    }
}

impl Course {
    fn new(registry: Arc<Registry>, id: TransactionId, holder: TransactionId, staging: Staging) -> Self {
        Self {
            registry,
            id,
            holder,
            runs: 0,
            mode: staging.first_read,
            attempts: 0,
            since: None,
            reservations: 0,
            random: Xoshiro256PlusPlus::seed_from_u64(holder.as_u128() as u64),
            pause: staging.pause,
            staging,
            has_reserved: false,
            turn_ends: None,
            reserved_in: GroupSet::default(),
            mailbox: Mailbox::default(),
        }
    }

    async fn run<T: Thunk>(mut self, stages: impl AsyncFn(Stage) -> Result<T, Abort>) -> Ended {
        loop {
            self.begin_run();
            let decided = stages(Stage::new(self.mailbox.clone(), self.runs));
            let Some(decided) = self.mailbox.unless_gone(decided).await else {
                if self.runs >= self.staging.runs_max {
                    return self.end(End::Exhausted { keys: Vec::new() }).await;
                }
                self.mode = ReadMode::Strict;
                continue;
            };
            let decided = decided.and_then(|thunk| self.mailbox.check_whole(thunk));
            let ended = match Last::of(decided, self.mailbox.expiry()) {
                Ok(last) => self.end_run(&last).await,
                Err(error) => Some(End::Invalid(error.into())),
            };
            if let Some(end) = ended {
                return self.end(end).await;
            }
        }
    }

    async fn run_alone(mut self, last: Last) -> Ended {
        loop {
            self.begin_run();
            if let Some(end) = self.end_run(&last).await {
                return self.end(end).await;
            }
        }
    }

    fn begin_run(&mut self) {
        self.runs += 1;
        self.mailbox.begin_run(self.runs, self.mode);
    }

    /// Submits the end of a run. Returns `None` if it was stale and there is to be another run.
    async fn end_run(&mut self, last: &Last) -> Option<End> {
        let guards = self.mailbox.guards();
        let settlement = match self.submit_end(last, &guards).await {
            Ok(settlement) => settlement,
            Err(invalid) => return Some(End::Invalid(invalid)),
        };
        if !last.is_staged {
            let Outcome::Aborted(Abort::Reserved { key, .. }) = &settlement.outcome else {
                return Some(End::Settled(settlement));
            };
            self.await_seniors(key, settlement.effective).await;
            return None;
        }
        let (keys, yielded) = match settlement.outcome {
            Outcome::Aborted(Abort::Stale { keys, .. }) => (keys, None),
            Outcome::Aborted(Abort::Reserved { key, .. }) => (vec![key.clone()], Some(key)),
            Outcome::Aborted(Abort::KeyMissed { key }) => (vec![key], None),
            Outcome::Aborted(_) | Outcome::Committed(_) => return Some(End::Settled(settlement)),
        };
        if self.runs >= self.staging.runs_max {
            return Some(End::Exhausted { keys });
        }
        if self.turn_ends.take().is_some_and(|ends| ends <= settlement.record.hlc) {
            // Transactions that all outlast their turns would yield to each other again and again.
            self.lengthen_reservation();
        }
        self.mode = if self.staging.reserve_after.is_some_and(|stale| self.runs >= stale) {
            let keys = guards.keys().cloned().chain(yielded).collect();
            self.take_turn(keys, guards.ranges().cloned().collect()).await
        } else {
            self.pause_longer().await;
            ReadMode::After(settlement.effective)
        };
        None
    }

    /// Ends the transaction, and releases what it has reserved.
    async fn end(mut self, end: End) -> Ended {
        let ended = Ended {
            end,
            runs: self.runs,
            has_reserved: self.has_reserved,
        };
        // With groups, the end releases only in those that it touches.
        if self.has_reserved && (!has_let_go(&ended.end) || self.reserved_in.len() > 1) {
            self.mailbox.set_ended(ended.clone());
            self.reserve(Vec::new(), Vec::new()).await;
        }
        ended
    }

    /// The transaction for the end of a run.
    ///
    /// Its id is derived from the id of the staged transaction and from the number of the attempt.
    /// So the first attempts of all starts under one id have the same id, and therefore one
    /// outcome. The same holds for the second attempts, and so on. So no start gets past the
    /// attempt that took effect, whatever else it does.
    fn last_stage(&self, last: &Last, guards: Guards) -> Result<Transaction, Invalid> {
        let (id, holder) = (self.id.attempt(self.attempts), self.has_reserved.then_some(self.holder));
        let keys = match self.registry.finds_keys(&last.thunk) {
            false => Keys::Declared,
            true => Keys::Open,
        };
        let (reason, expiry) = (last.reason.clone(), last.expiry.clone());
        let terms = Terms {
            keys,
            stages: last.is_staged.then_some(Stages { guards, reason, expiry }),
            holder,
            retry: self.since.map(|since| Retry {
                id: self.id,
                number: self.attempts,
                since,
            }),
        };
        let call = Submitted::on_terms(last.thunk.clone(), last.arguments.clone(), terms);
        Ok(admit_submitted(&self.registry, id, call)?)
    }

    /// Submits the end of a run under the first id that has had no end yet. If an earlier start has
    /// left many stale ends, this start passes all of them within one run.
    async fn submit_end(&mut self, last: &Last, guards: &Guards) -> Result<Settlement, Invalid> {
        self.choose_id(last, guards);
        loop {
            let settlement = self.submit(self.last_stage(last, guards.clone())?).await;
            if self.attempts == 0 {
                // A simulated client chooses the id only when it submits.
                (self.id, self.since) = (settlement.id, Some(settlement.effective));
            }
            self.attempts += 1;
            let is_earlier = settlement.record != settlement.effective;
            if !is_earlier || !settlement.ends_attempt() {
                return Ok(settlement);
            }
        }
    }

    async fn submit(&self, transaction: Transaction) -> Settlement {
        match self.mailbox.ask(Ask::Submit(transaction)).await {
            Told::Settled(settlement) => settlement,
            told => unreachable!("a driver answers a submission with its end, not with {told:?}"),
        }
    }

    /// Waits, and doubles the next pause.
    async fn pause_longer(&mut self) {
        self.sleep_with_jitter(self.pause).await;
        self.pause = (self.pause * 2).min(self.staging.pause_max);
    }

    /// Waits between half of this time and all of it, so that transactions that were stale together
    /// do not meet again.
    async fn sleep_with_jitter(&mut self, at_most: Duration) {
        let half = at_most / 2;
        let more = half.mul_f64(f64::from(self.random.next_u32()) / f64::from(u32::MAX));
        self.mailbox.ask(Ask::Pause(half + more)).await;
    }
}

/// Whether the reservation was released with the end. It was, if the last stage of this start has
/// committed. If this start only learnt of an earlier commit, it may have reserved again after that
/// commit.
fn has_let_go(end: &End) -> bool {
    matches!(end, End::Settled(settlement) if matches!(settlement.outcome, Outcome::Committed(_)) && settlement.record == settlement.effective)
}
