//! Staged transactions on a database: does the reads and submits that the stages ask for.

use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use tokio::time::{Instant, timeout};

use super::database::{Committed, Plimsoll, committed};
use super::error::{ReadError, StagedError, SubmitError, Uncertain};
use super::shared::check_runtime;
use plimsoll_core::codec::decode_value;
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::Value;
use plimsoll_core::thunk::{Reserve, Thunk};
use plimsoll_core::transaction::{Abort, Settlement, ThunkId, Transaction};
use plimsoll_engine::client::staged::{self, Ask, AskId, End, Ended, Invalid, Mailbox, Stage, Staging, Told};
use plimsoll_engine::executor::SnapshotError;
use plimsoll_protocol::{Query, ReadMode};

/// A staged transaction that took effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StagedCommitted<O> {
    /// The commit of the last stage. Everything that the stages had read was still so at its
    /// timestamp.
    pub committed: Committed<O>,
    /// How many times the stages were run: 1 if nothing that they had read changed.
    pub runs: u32,
    /// Whether the keys that they read had to be reserved.
    pub has_reserved: bool,
}

impl Plimsoll {
    /// Runs a staged transaction under a new id, see [`Plimsoll::staged_as`].
    ///
    /// # Errors
    ///
    /// See [`StagedError`], which says whether anything may have happened.
    pub async fn staged<T, F>(&self, stages: F) -> Result<StagedCommitted<T::Output>, StagedError>
    where
        T: Thunk,
        F: AsyncFn(Stage) -> Result<T, Abort>,
    {
        self.run_stages(None, Staging::default(), stages).await
    }

    /// Runs a staged transaction: what it reads decides what it reads next and what it writes.
    ///
    /// The transaction takes effect once under `id`, however many times it is started; also if
    /// several callers start it at once, or with another `staging`.
    ///
    /// `stages` is an async closure. It reads through the [`Stage`] that it gets, always the same
    /// snapshot, and returns a thunk to submit, or a refusal. It may be run several times, so it
    /// must have no other side effects that matter. Its first run may miss what was committed just
    /// before, see [`Staging::first_read`].
    ///
    /// The call returns the thunk's output. The thunk and all reads happened at one timestamp: if
    /// anything that was read had changed by then, the closure was run again. The same holds for a
    /// refusal.
    ///
    /// An `async` closure that borrows from its surroundings makes a future that the compiler does
    /// not let you spawn. A closure of the form `move |stage| async move { ... }` avoids that.
    ///
    /// Dropping the future releases what the transaction has reserved.
    ///
    /// If nothing interferes, the cost is one commit, and for each stage a read of the nearest
    /// replica without a message.
    ///
    /// # Errors
    ///
    /// See [`StagedError`]. The deadline of this handle applies to the whole call. After a doubt,
    /// start the transaction again under the same id: that returns its outcome.
    /// [`Plimsoll::resolve`] ends the doubt without the stages.
    pub async fn staged_as<T, F>(
        &self,
        id: TransactionId,
        staging: Staging,
        stages: F,
    ) -> Result<StagedCommitted<T::Output>, StagedError>
    where
        T: Thunk,
        F: AsyncFn(Stage) -> Result<T, Abort>,
    {
        self.run_stages(Some(id), staging, stages).await
    }

    /// Runs stages under the `given` id, or under a new one.
    async fn run_stages<T: Thunk>(
        &self,
        given: Option<TransactionId>,
        staging: Staging,
        stages: impl AsyncFn(Stage) -> Result<T, Abort>,
    ) -> Result<StagedCommitted<T::Output>, StagedError> {
        check_runtime().map_err(|error| StagedError::Submit(error.into()))?;
        if self
            .shared()
            .network
            .as_ref()
            .is_some_and(|network| !network.knows_layout())
        {
            self.read(ReadMode::Snapshot, Query::default())
                .await
                .map_err(StagedError::Read)?;
        }
        let id = given.unwrap_or_else(|| self.next_id());
        let (mailbox, stages) = staged::start(self.registry(), id, self.next_id(), staging, stages);
        if given.is_none() {
            mailbox.free_id();
        }
        let driver = Driver::new(self, mailbox, None);
        told::<T>(self.drive(id, driver, pin!(stages), Instant::now()).await?)
    }

    /// Settles a thunk without declared keys whose first attempt has yielded to a reservation.
    /// `first` is the end of that attempt, and the call `began` before it.
    pub(super) async fn settle_in_attempts(
        &self,
        id: TransactionId,
        called: (ThunkId, Value),
        first: Settlement,
        began: Instant,
    ) -> Result<Settlement, SubmitError> {
        check_runtime()?;
        let (registry, staging) = (self.registry(), Staging::default());
        let (mailbox, alone) = staged::start_alone(registry, id, self.next_id(), staging, called);
        let unknown = |deadline| SubmitError::Unknown {
            id,
            why: Uncertain::Deadline(deadline),
        };
        let ended = self
            .drive(id, Driver::new(self, mailbox, Some(first)), pin!(alone), began)
            .await
            .map_err(|error| match error {
                StagedError::Submit(error) => error,
                StagedError::Read(ReadError::Refused(refusal)) => SubmitError::Refused(refusal),
                StagedError::Read(ReadError::Unavailable(error)) => error.into(),
                StagedError::Read(_) | StagedError::Exhausted { .. } => unknown(self.deadline()),
                StagedError::Deadline(deadline) => unknown(deadline),
            })?;
        match ended.end {
            End::Settled(settlement) => Ok(settlement),
            End::Invalid(Invalid::Transaction(invalid)) => Err(invalid.into()),
            End::Invalid(Invalid::Arguments(error)) => Err(error.into()),
            End::Exhausted { keys } => Err(SubmitError::KeysChange { runs: ended.runs, keys }),
        }
    }

    /// Answers the questions in the mailbox until the stages have ended. Each attempt has an id of
    /// its own, which callers do not see: to them the end is that of the transaction `id`.
    async fn drive(
        &self,
        id: TransactionId,
        mut driver: Driver,
        stages: Pin<&mut impl Future<Output = Ended>>,
        began: Instant,
    ) -> Result<Ended, StagedError> {
        let deadline = self.deadline();
        let driven = timeout(deadline.saturating_sub(began.elapsed()), driver.drive(stages)).await;
        let id = driver.mailbox.id().unwrap_or(id);
        let unknown = |why| Err(StagedError::Submit(SubmitError::Unknown { id, why }));
        let own = |mut ended: Ended| {
            if let End::Settled(settlement) = &mut ended.end {
                settlement.id = id;
            }
            Ok(ended)
        };
        if !matches!(driven, Ok(Ok(_)))
            && let Some(ended) = driver.mailbox.ended()
        {
            return own(ended);
        }
        match driven {
            Ok(Ok(ended)) => {
                // The stages have released their reservation themselves.
                driver.release = None;
                own(ended)
            }
            Ok(Err(StagedError::Submit(SubmitError::Unknown { why, .. }))) => unknown(why),
            Ok(Err(error)) => Err(error),
            Err(_) if driver.submitting == Some(Submitting::End) => unknown(Uncertain::Deadline(deadline)),
            Err(_) => Err(StagedError::Deadline(deadline)),
        }
    }
}

type Work = Pin<Box<dyn Future<Output = Result<Told, StagedError>> + Send>>;

/// Answers one question after the other. Meanwhile the stages may wait for something else.
struct Driver {
    database: Plimsoll,
    mailbox: Mailbox,
    /// The question that is being answered.
    working: Option<(AskId, Work)>,
    submitting: Option<Submitting>,
    /// The answer to the first submission, if that was made before.
    first: Option<Settlement>,
    /// What ends a reservation that may exist.
    release: Option<Reserve>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Submitting {
    Reservation,
    /// The transaction that ends the stages.
    End,
}

impl Driver {
    fn new(database: &Plimsoll, mailbox: Mailbox, first: Option<Settlement>) -> Self {
        Self {
            database: database.clone(),
            mailbox,
            working: None,
            submitting: None,
            first,
            release: None,
        }
    }

    async fn drive(&mut self, mut stages: Pin<&mut impl Future<Output = Ended>>) -> Result<Ended, StagedError> {
        std::future::poll_fn(|context| {
            loop {
                if let Poll::Ready(ended) = stages.as_mut().poll(context) {
                    return Poll::Ready(Ok(ended));
                }
                match self.answer(context) {
                    Poll::Ready(Ok(())) => {}
                    Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                    Poll::Pending => return Poll::Pending,
                }
            }
        })
        .await
    }

    /// Ready once a question is answered. Pending while no question waits, as the stages are then.
    fn answer(&mut self, context: &mut Context<'_>) -> Poll<Result<(), StagedError>> {
        if self.working.is_none() {
            self.working = self.mailbox.take().map(|(id, ask)| (id, self.begin(ask)));
        }
        let Some((id, working)) = &mut self.working else {
            return Poll::Pending;
        };
        let Poll::Ready(told) = working.as_mut().poll(context) else {
            return Poll::Pending;
        };
        let id = *id;
        self.working = None;
        self.submitting = None;
        Poll::Ready(told.map(|told| self.mailbox.answer(id, told)))
    }

    fn begin(&mut self, ask: Ask) -> Work {
        if let Ask::Submit(Transaction { call, .. }) = &ask {
            if let Some(first) = self.first.take() {
                return Box::pin(std::future::ready(Ok(Told::Settled(first))));
            }
            if call.thunk == ThunkId::of::<Reserve>() {
                self.release = decode_value(&call.arguments).ok().map(Reserve::release);
                self.submitting = Some(Submitting::Reservation);
            } else {
                self.submitting = Some(Submitting::End);
            }
        }
        work(self.database.clone(), ask)
    }
}

/// Releases the reservation of stages that did not come to their end, because the caller has
/// dropped them or they have failed. Others would wait until it expires.
impl Drop for Driver {
    fn drop(&mut self) {
        let (Some(release), Ok(runtime)) = (self.release.take(), tokio::runtime::Handle::try_current()) else {
            return;
        };
        let is_reserving = self.submitting == Some(Submitting::Reservation);
        let (reserving, database) = (self.working.take().filter(|_| is_reserving), self.database.clone());
        runtime.spawn(async move {
            // The release must not overtake the reservation.
            if let Some((_, reserving)) = reserving {
                let _ = reserving.await;
            }
            // If this fails too, the reservation expires.
            let _ = database.submit(&release).await;
        });
    }
}

fn work(database: Plimsoll, ask: Ask) -> Work {
    Box::pin(async move {
        Ok(match ask {
            Ask::Read(mode, query) => match database.read(mode, query).await {
                Ok(rows) => Told::Rows(rows.at, rows.answer),
                Err(ReadError::Snapshot(SnapshotError::Collected { .. })) => Told::Gone,
                Err(error) => return Err(StagedError::Read(error)),
            },
            Ask::Submit(transaction) => Told::Settled(database.settle(transaction).await.map_err(StagedError::Submit)?),
            Ask::Pause(time) => {
                tokio::time::sleep(time).await;
                Told::Passed
            }
        })
    })
}

/// Converts the end to the typed answer.
fn told<T: Thunk>(ended: Ended) -> Result<StagedCommitted<T::Output>, StagedError> {
    let runs = ended.runs;
    match ended.end {
        End::Settled(settlement) => Ok(StagedCommitted {
            committed: committed(&settlement).map_err(StagedError::Submit)?,
            runs,
            has_reserved: ended.has_reserved,
        }),
        End::Invalid(Invalid::Transaction(invalid)) => Err(StagedError::Submit(invalid.into())),
        End::Invalid(Invalid::Arguments(error)) => Err(StagedError::Submit(error.into())),
        End::Exhausted { keys } => Err(StagedError::Exhausted { runs, keys }),
    }
}
