//! Staged transactions of simulated clients: the library's own stages, request by request.
//!
//! The stages are an async closure, as a user of the library writes it. What they ask for is taken
//! out of their mailbox, sent as a request of the client, and answered. In the simulator a stage
//! may await only its own reads.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use plimsoll::id::TransactionId;
use plimsoll::key::Value;
use plimsoll_core::thunk::{Registry, Reserve, Thunk};
use plimsoll_core::transaction::{Abort, Outcome, Settlement, ThunkId};
use plimsoll_engine::client::staged::{
    self, Ask as Asked, AskId, End as StagedEnd, Ended, Mailbox, Stage, Staging, Told,
};
use plimsoll_workload::history::MicroOperation;
use plimsoll_workload::random::Stream;
use plimsoll_workload::{Call, WorkloadConfig};

use super::recorder::End;
use super::script::{Ask, Ending, Event, Next, Reply, Script};

/// More runs than any transaction takes, because a workload must show that all of them end.
const RUNS_MAX: u32 = 100_000;

/// How the staged transactions of a workload are run.
pub(super) fn staging_of(config: &WorkloadConfig) -> Staging {
    Staging {
        runs_max: RUNS_MAX,
        reserve_after: (config.reserve_after > 0).then_some(config.reserve_after),
        // The delays are those between regions. Other transactions would be stale again before the
        // default pause has passed.
        pause: Duration::from_millis(5),
        pause_max: Duration::from_millis(320),
        look_every: Duration::from_millis(20),
        ..Staging::default()
    }
}

/// Makes the id of a staged transaction. Its random part alone identifies it, because the
/// reservations of all clients are in one place.
pub(crate) fn new_id(random: &mut Stream) -> TransactionId {
    let mut entropy = [0; 10];
    random.fill(&mut entropy);
    TransactionId::from_parts(0, entropy)
}

/// What the last run of the stages has done, for the history. The stages note it before they end.
#[derive(Clone, Debug, Default)]
pub(crate) struct Noted(Arc<Mutex<Steps>>);

#[derive(Clone, Debug, Default)]
struct Steps {
    invoked: Vec<MicroOperation>,
    done: Vec<MicroOperation>,
}

impl Noted {
    /// Notes the steps with what was read, and the same steps with nothing read.
    pub(crate) fn note(&self, done: Vec<MicroOperation>) {
        let invoked = done.iter().map(unread).collect();
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Steps { invoked, done };
    }

    fn steps(&self) -> Steps {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

fn unread(step: &MicroOperation) -> MicroOperation {
    use MicroOperation as M;
    match step {
        M::ReadRegister { key, .. } => M::ReadRegister { key: *key, value: None },
        M::ReadCounter { key, .. } => M::ReadCounter { key: *key, value: None },
        M::ReadList { key, .. } => M::ReadList {
            key: *key,
            elements: None,
        },
        written => written.clone(),
    }
}

/// One staged transaction.
pub(crate) struct StagedScript {
    function: &'static str,
    mailbox: Mailbox,
    course: Pin<Box<dyn Future<Output = Ended>>>,
    asked: Option<AskId>,
    /// Whether the present request is the end of the stages, which writes.
    is_end: bool,
    noted: Noted,
    /// The call whose steps the output of the thunk fills in, if the stages note none.
    call: Option<Call>,
    invoked: Vec<MicroOperation>,
    runs: u32,
}

impl StagedScript {
    /// `id` must be unique. The stages must note what they did.
    pub(crate) fn new<T, F>(
        function: &'static str,
        registry: &Arc<Registry>,
        id: TransactionId,
        staging: Staging,
        noted: Noted,
        stages: F,
    ) -> Self
    where
        T: Thunk,
        F: AsyncFn(Stage) -> Result<T, Abort> + 'static,
    {
        let (mailbox, course) = staged::start(Arc::clone(registry), id, holder_of(id), staging, stages);
        Self::of(function, mailbox, Box::pin(course), noted)
    }

    /// Like `new`, for a single thunk.
    pub(crate) fn alone(
        function: &'static str,
        registry: &Arc<Registry>,
        id: TransactionId,
        staging: Staging,
        called: (ThunkId, Value),
    ) -> Self {
        let (mailbox, course) = staged::start_alone(Arc::clone(registry), id, holder_of(id), staging, called);
        Self::of(function, mailbox, Box::pin(course), Noted::default())
    }

    /// The same transaction, with the steps of `call` in the history.
    pub(crate) fn carrying_out(self, call: Call) -> Self {
        self.noted.note(call.steps.clone());
        let call = Some(call);
        Self { call, ..self }
    }

    fn of(
        function: &'static str,
        mailbox: Mailbox,
        course: Pin<Box<dyn Future<Output = Ended>>>,
        noted: Noted,
    ) -> Self {
        Self {
            function,
            mailbox,
            course,
            asked: None,
            is_end: false,
            noted,
            call: None,
            invoked: Vec::new(),
            runs: 1,
        }
    }

    /// Lets the stages run as far as they can.
    fn go_on(&mut self) -> Result<Next, String> {
        let polled = self.course.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        if let Poll::Ready(ended) = polled {
            return self.ended(ended);
        }
        let (id, asked) = self
            .mailbox
            .take()
            .ok_or("a stage awaits something else than its reads")?;
        self.asked = Some(id);
        self.is_end =
            matches!(&asked, Asked::Submit(transaction) if transaction.call.thunk != ThunkId::of::<Reserve>());
        let ask = match asked {
            Asked::Read(mode, query) => Ask::Read { mode, query },
            Asked::Pause(time) => Ask::Pause(time),
            Asked::Submit(transaction) => {
                self.invoked = self.noted.steps().invoked;
                Ask::Submit(transaction.call)
            }
        };
        Ok(Next::Ask(ask))
    }

    fn ended(&mut self, ended: Ended) -> Result<Next, String> {
        self.runs = ended.runs;
        let ending = match ended.end {
            StagedEnd::Settled(Settlement { effective, outcome, .. }) => match outcome {
                Outcome::Committed(output) => Ending {
                    end: End::Ok(effective),
                    steps: Some(match &self.call {
                        Some(call) => call.steps_of_output(&output).map_err(|error| error.to_string())?,
                        None => self.noted.steps().done,
                    }),
                },
                // No thunk that keeps to its footprint does this.
                Outcome::Aborted(abort @ Abort::Undeclared { .. }) => return Err(format!("it was aborted: {abort}")),
                Outcome::Aborted(abort) => Ending::of(End::Aborted(abort.to_string())),
            },
            StagedEnd::Exhausted { .. } => Ending::of(End::Aborted("stale in every run".to_owned())),
            StagedEnd::Invalid(invalid) => return Err(invalid.to_string()),
        };
        Ok(Next::Done(ending))
    }
}

/// The id of a transaction among the reservations. The transaction is started only once, so its own
/// id can determine it.
fn holder_of(id: TransactionId) -> TransactionId {
    id.attempt(u32::MAX)
}

impl Script for StagedScript {
    fn function(&self) -> &'static str {
        self.function
    }

    fn steps(&self) -> &[MicroOperation] {
        &self.invoked
    }

    fn next(&mut self, event: Event) -> Result<Next, String> {
        let (id, reply) = match event {
            Event::Begin => return self.go_on(),
            Event::Replied { id, reply } => (id, reply),
        };
        let settled = |at, outcome| {
            let id = id.expect("only a transaction is settled");
            Told::Settled(Settlement {
                record: at,
                id,
                effective: at,
                outcome,
            })
        };
        if matches!(reply, Reply::Aborted(_) | Reply::Refused(_) | Reply::Unknown(_))
            && let Some(ended) = self.mailbox.ended()
        {
            tracing::debug!("the release of a reservation has failed");
            return self.ended(ended);
        }
        let told = match reply {
            Reply::Rows { at, answer } => Told::Rows(at, answer),
            Reply::Committed { at, output } => settled(at, Outcome::Committed(output)),
            Reply::Stale { at, abort } => settled(at, Outcome::Aborted(abort)),
            Reply::Passed => Told::Passed,
            // A read or a reservation without an answer has written nothing that counts.
            Reply::Unknown(why) if !self.is_end => return Ok(Next::Done(Ending::of(End::Refused(why)))),
            // A transaction that was refused or cancelled, or is in doubt, ends all of it. The
            // client then begins another one.
            Reply::Aborted(_) | Reply::Refused(_) | Reply::Unknown(_) => {
                return Ok(Next::Done(Ending::of(reply.end())));
            }
        };
        let asked = self.asked.take().expect("an answer follows a question");
        self.mailbox.answer(asked, told);
        self.go_on()
    }

    fn runs(&self) -> u32 {
        self.runs
    }
}

impl fmt::Debug for StagedScript {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StagedScript")
            .field("function", &self.function)
            .field("invoked", &self.invoked)
            .finish_non_exhaustive()
    }
}
