//! Connects the stages, which are user's code that awaits, with the driver, which reads and submits
//! for them.
//!
//! A stage puts a question into the mailbox and awaits the answer. The driver takes the question
//! out, and puts the answer in. So the same stages run over a network, and step by step in a
//! simulator.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::Ended;
use crate::executor::Answer;
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::Key;
use plimsoll_core::thunk::{Delete, Guards, RESERVED_PREFIX, Seen, Thunk};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::Abort;
use plimsoll_core::transaction::{Settlement, Transaction};
use plimsoll_protocol::{Query, ReadMode};

/// What the stages of a transaction ask the driver to do next.
#[derive(Clone, Debug, PartialEq)]
pub enum Ask {
    /// Read, and answer with [`Told::Rows`] or [`Told::Gone`].
    Read(ReadMode, Query),
    /// Submit the transaction, again if necessary, until its end is known. Answer with
    /// [`Told::Settled`].
    Submit(Transaction),
    /// Wait for this time, and answer with [`Told::Passed`].
    Pause(Duration),
}

/// An answer of the driver.
#[derive(Clone, Debug, PartialEq)]
pub enum Told {
    /// The snapshot that was read, and what was found in it.
    Rows(Hlc, Answer),
    /// The snapshot is no longer kept. The stages are run again on a newer one.
    Gone,
    /// The end of a transaction.
    Settled(Settlement),
    /// The time has passed.
    Passed,
}

/// The id of a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AskId(u64);

/// The questions and answers of one staged transaction.
#[derive(Clone, Default)]
pub struct Mailbox(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    next: u64,
    waiting: VecDeque<(AskId, Question)>,
    /// Questions that have no answer yet, or whose answer was not yet received: the task to wake,
    /// and the answer once it is there.
    open: BTreeMap<AskId, Open>,
    run: Run,
    id: IdChoice,
    ended: Option<Ended>,
}

/// Whether the stages may replace the id with which they were started.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum IdChoice {
    #[default]
    Given,
    Free,
    Chosen(TransactionId),
}

/// What the present run of the stages has seen.
#[derive(Default)]
struct Run {
    number: u32,
    /// How to choose the snapshot, until the first read has found it.
    mode: Option<ReadMode>,
    at: Option<Hlc>,
    seen: Seen,
    /// The first row to expire among those that were seen.
    expiry: Option<(Hlc, Key)>,
    /// The rows that were read without some of their fields.
    partial: Vec<Key>,
    /// The snapshot is no longer kept. The stages wait for answers that will not come.
    is_gone: bool,
}

enum Question {
    /// A read of a stage, at the snapshot of its run.
    Stage(Query),
    Ask(Ask),
}

#[derive(Default)]
struct Open {
    waker: Option<Waker>,
    told: Option<Told>,
}

impl Mailbox {
    /// Takes the next question for the driver. Returns `None` while the stages wait for an answer
    /// or for something else.
    pub fn take(&self) -> Option<(AskId, Ask)> {
        let mut state = self.lock();
        let (id, question) = state.waiting.pop_front()?;
        let ask = match question {
            Question::Ask(ask) => ask,
            Question::Stage(query) => {
                let found = state.run.at.map(ReadMode::At);
                let mode = found.or(state.run.mode).expect("a run begins with a mode");
                Ask::Read(mode, query)
            }
        };
        Some((id, ask))
    }

    /// Answers a question. Poll the stages again after this.
    pub fn answer(&self, id: AskId, told: Told) {
        let mut guard = self.lock();
        // The question is no longer open if its asker has been dropped.
        let state = &mut *guard;
        let Some(open) = state.open.get_mut(&id) else {
            return;
        };
        match told {
            // The task that awaits the answer is dropped together with its run.
            Told::Gone => state.run.is_gone = true,
            told => open.told = Some(told),
        }
        let waker = open.waker.take();
        drop(guard);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Lets the stages choose another id than they were started with, before they submit anything.
    pub fn free_id(&self) {
        self.lock().id = IdChoice::Free;
    }

    /// The id that they have chosen.
    pub fn id(&self) -> Option<TransactionId> {
        match self.lock().id {
            IdChoice::Chosen(id) => Some(id),
            IdChoice::Given | IdChoice::Free => None,
        }
    }

    /// How the transaction has ended, once only the release of its reservation remains. A driver
    /// that cannot submit the release must still report this end, which may be a commit.
    pub fn ended(&self) -> Option<Ended> {
        self.lock().ended.clone()
    }

    pub(super) fn set_ended(&self, ended: Ended) {
        self.lock().ended = Some(ended);
    }

    pub(super) fn has_free_id(&self) -> bool {
        self.lock().id == IdChoice::Free
    }

    pub(super) fn set_id(&self, id: TransactionId) {
        self.lock().id = IdChoice::Chosen(id);
    }

    /// Begins a run of the stages, which reads a snapshot of this mode.
    pub(super) fn begin_run(&self, number: u32, mode: ReadMode) {
        self.lock().run = Run {
            number,
            mode: Some(mode),
            ..Run::default()
        };
    }

    /// Runs `stages` as long as their snapshot is kept. Returns `None` if it is gone.
    pub(super) async fn unless_gone<O>(&self, stages: impl Future<Output = O>) -> Option<O> {
        let mut stages = pin!(stages);
        poll_fn(|context| {
            let polled = stages.as_mut().poll(context).map(Some);
            // A result does not count if the stages computed it without a read that they asked for.
            if self.lock().run.is_gone {
                Poll::Ready(None)
            } else {
                polled
            }
        })
        .await
    }

    /// Notes that the present run has seen a row that expires at `end`.
    pub(super) fn note_expiry(&self, end: Hlc, key: &Key) {
        let expiry = &mut self.lock().run.expiry;
        if expiry.as_ref().is_none_or(|(first, _)| end < *first) {
            *expiry = Some((end, key.clone()));
        }
    }

    /// The first row to expire among those that the present run has seen.
    pub(super) fn expiry(&self) -> Option<(Hlc, Key)> {
        self.lock().run.expiry.clone()
    }

    pub(super) fn note_partial(&self, row: &Key) {
        self.lock().run.partial.push(row.clone());
    }

    /// Refuses a built-in thunk that replaces a row of which the present run has read only a part,
    /// because it has no type by which it could keep the rest.
    pub(super) fn check_whole<T: Thunk>(&self, thunk: T) -> Result<T, Abort> {
        let partial = std::mem::take(&mut self.lock().run.partial);
        let is_blind = !partial.is_empty() && T::NAME.starts_with(RESERVED_PREFIX) && T::NAME != Delete::NAME;
        let writes = if is_blind { thunk.footprint().writes } else { Vec::new() };
        match partial.iter().find(|row| writes.contains(row)) {
            Some(row) => Err(Abort::Refused(format!(
                "the row {row} has fields that its type lacks; write it in a thunk of your own, which keeps them"
            ))),
            None => Ok(thunk),
        }
    }

    /// The guards over everything that the present run has seen.
    pub(super) fn guards(&self) -> Guards {
        let mut state = self.lock();
        let run = std::mem::take(&mut state.run);
        run.seen.into_guards(run.at.unwrap_or(Hlc::ZERO))
    }

    /// The snapshot of the present run, or [`Hlc::ZERO`] before it is found.
    pub(super) fn at(&self) -> Hlc {
        self.lock().run.at.unwrap_or_default()
    }

    pub(super) async fn ask(&self, ask: Ask) -> Told {
        self.put(Question::Ask(ask)).await
    }

    /// Reads for a stage of run `number`, and notes what the stage has seen. It panics if that run
    /// is over.
    pub(super) async fn read(&self, number: u32, query: Query) -> Answer {
        let check = |state: &State| {
            let present = state.run.number;
            assert_eq!(
                present, number,
                "a stage is used after its run has ended: use the one that the closure is given"
            );
        };
        check(&self.lock());
        let Told::Rows(at, answer) = self.put(Question::Stage(query.clone())).await else {
            unreachable!("a driver answers a read with rows")
        };
        let mut state = self.lock();
        check(&state);
        let before = *state.run.at.get_or_insert(at);
        assert_eq!(before, at, "all stages of a run see one snapshot");
        for (key, found) in query.keys.into_iter().zip(&answer.keys) {
            state.run.seen.add_key(key, found.is_some());
        }
        for (scan, entries) in query.ranges.into_iter().zip(&answer.ranges) {
            state
                .run
                .seen
                .add_range(scan.range, scan.limit, scan.direction, entries);
        }
        answer
    }

    fn put(&self, question: Question) -> Asking {
        let mut state = self.lock();
        let id = AskId(state.next);
        state.next += 1;
        state.waiting.push_back((id, question));
        state.open.insert(id, Open::default());
        let mailbox = self.clone();
        Asking { mailbox, id }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // Every change under the lock is complete, even if a thread panics.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits for an answer.
struct Asking {
    mailbox: Mailbox,
    id: AskId,
}

impl Future for Asking {
    type Output = Told;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Told> {
        let mut state = self.mailbox.lock();
        let open = state.open.get_mut(&self.id).expect("it is open until this is dropped");
        match open.told.take() {
            Some(told) => Poll::Ready(told),
            None => {
                open.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

/// Removes the question, because no task awaits the answer any more.
impl Drop for Asking {
    fn drop(&mut self) {
        let mut state = self.mailbox.lock();
        state.open.remove(&self.id);
        state.waiting.retain(|(id, _)| *id != self.id);
    }
}
