//! A call as a script: a state machine that makes one request after the other until it knows how
//! the call ended.
//!
//! The [`Fleet`](super::Fleet) carries requests to nodes, waits, tries to learn unknown outcomes,
//! and tells the script the result of each request. The script returns the next request, or says
//! that the call is over. A call of one request is the [`Call`] of a workload. A staged transaction
//! is a call of several requests: reads, then a submit that checks what was read, and all again if
//! it has changed. No script sees time or nodes: the clients handle both.

use std::fmt;
use std::time::Duration;

use plimsoll::id::TransactionId;
use plimsoll::key::Value;
use plimsoll::query::{Query, ReadMode};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll::transaction::Abort;
use plimsoll_core::record::Submitted;
use plimsoll_workload::history::MicroOperation;
use plimsoll_workload::random::Stream;
use plimsoll_workload::{Call, Work, Workload};

use super::doubt::CANCELLED;
use super::recorder::End;
use crate::port::Answer;

/// What the clients do. One value serves all clients of a run, and each client has its own random
/// numbers.
pub trait Scripts {
    /// Returns the next transaction of a client.
    fn transaction(&mut self, random: &mut Stream) -> Box<dyn Script>;

    /// Says what a client does that may begin a transaction now. Scripts that tell clients apart
    /// implement this; otherwise the client begins the next [transaction](Scripts::transaction).
    fn turn(&mut self, _client: usize, _now_us: u64, random: &mut Stream) -> Turn {
        Turn::Begin(self.transaction(random))
    }

    /// Returns a client's next read outside transactions, of this snapshot.
    fn read(&mut self, mode: ReadMode, random: &mut Stream) -> Box<dyn Script>;

    /// Returns the strict reads that are made when the load has ended.
    fn final_reads(&mut self) -> Vec<Box<dyn Script>>;
}

/// What a client does when it may begin a transaction.
#[derive(Debug)]
pub enum Turn {
    /// It begins this one.
    Begin(Box<dyn Script>),
    /// It does nothing until this later moment, in virtual microseconds.
    RestUntil(u64),
}

/// One call of a client, from its first request to its end.
pub trait Script: fmt::Debug {
    /// The name of such a transaction in the history. Reads are named by their kind.
    fn function(&self) -> &'static str;

    /// The steps of the call with nothing read, as far as they are known. They may change with each
    /// request until the first one that may write. From then on they include everything that may be
    /// written by the end.
    fn steps(&self) -> &[MicroOperation];

    /// Returns what to do now. [`Event::Begin`] comes first, and again if a read is repeated from
    /// its beginning. After [`Event::Begin`] this returns a request.
    ///
    /// # Errors
    ///
    /// No correct system answers like this: the error says why. The call is over, and its outcome
    /// is unknown.
    fn next(&mut self, event: Event) -> Result<Next, String>;

    /// How many times the whole call was run: more than once if something that was read changed
    /// before it was used.
    fn runs(&self) -> u32 {
        1
    }
}

/// What a script learns.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// The call begins.
    Begin,
    /// Its request is over.
    Replied {
        /// The id under which the request was submitted; `None` for a read.
        id: Option<TransactionId>,
        /// The result of the request.
        reply: Reply,
    },
}

/// The result of a request, after everything that the client did to learn it.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// The transaction took effect.
    Committed {
        /// Where it took effect.
        at: Timestamp,
        /// The encoded output of its thunk.
        output: Value,
    },
    /// The transaction certainly had no effect: its thunk refused it, or its client cancelled it.
    Aborted(Abort),
    /// The transaction certainly had no effect: something that its stages had read has changed, or
    /// is reserved by another.
    Stale {
        /// Where it was evaluated.
        at: Timestamp,
        /// What has changed, or is reserved.
        abort: Abort,
    },
    /// What was read.
    Rows {
        /// The snapshot.
        at: Hlc,
        /// The content of the snapshot.
        answer: Answer,
    },
    /// A node refused the request: it did nothing.
    Refused(String),
    /// It is not known, and never will be, whether the request took effect or will.
    Unknown(String),
    /// The pause is over.
    Passed,
}

/// What a script asks for.
#[derive(Clone, Debug, PartialEq)]
pub enum Next {
    /// Make a request.
    Ask(Ask),
    /// The call is over.
    Done(Ending),
}

/// A request.
#[derive(Clone, Debug, PartialEq)]
pub enum Ask {
    /// A transaction, under a new id.
    Submit(Submitted),
    /// A read.
    Read {
        /// The snapshot to read.
        mode: ReadMode,
        /// What to read of it.
        query: Query,
    },
    /// Pause for this long.
    Pause(Duration),
}

/// The end of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    /// How it ended.
    pub end: End,
    /// Its steps with what was read; `None` if nothing was read.
    pub steps: Option<Vec<MicroOperation>>,
}

impl Reply {
    /// Whether the reply says what became of the request.
    pub fn is_answer(&self) -> bool {
        matches!(
            self,
            Self::Committed { .. } | Self::Aborted(_) | Self::Stale { .. } | Self::Rows { .. }
        )
    }

    /// The end of a call that ends with this reply, apart from what was read.
    pub fn end(&self) -> End {
        match self {
            Self::Committed { at, .. } => End::Ok(*at),
            Self::Rows { at, .. } => End::Ok(Timestamp::last_at(*at)),
            Self::Aborted(Abort::Cancelled { .. }) => End::Aborted(CANCELLED.to_owned()),
            Self::Aborted(abort) | Self::Stale { abort, .. } => End::Aborted(abort.to_string()),
            Self::Passed => unreachable!("{self:?} ends no call by itself"),
            Self::Refused(reason) => End::Refused(reason.clone()),
            Self::Unknown(reason) => End::Unknown(reason.clone()),
        }
    }
}

impl Ending {
    /// An end with nothing read.
    pub fn of(end: End) -> Self {
        Self { end, steps: None }
    }

    /// Whether the client knows the outcome of its call.
    pub(super) fn is_answer(&self) -> bool {
        matches!(self.end, End::Ok(_) | End::Aborted(_))
    }
}

/// The call of a workload with one request. The end of the request is the end of the call.
#[derive(Debug)]
struct OneRequest {
    call: Call,
    /// The mode of its read; `None` for a transaction.
    mode: Option<ReadMode>,
}

impl Script for OneRequest {
    fn function(&self) -> &'static str {
        self.call.function
    }

    fn steps(&self) -> &[MicroOperation] {
        &self.call.steps
    }

    fn next(&mut self, event: Event) -> Result<Next, String> {
        let reply = match event {
            Event::Begin => return Ok(Next::Ask(self.ask())),
            Event::Replied { reply, .. } => reply,
        };
        let steps = match &reply {
            Reply::Committed { output, .. } => Some(self.call.steps_of_output(output)),
            Reply::Rows { answer, .. } => Some(self.call.steps_of_answer(answer)),
            _ => None,
        };
        Ok(Next::Done(Ending {
            end: reply.end(),
            steps: steps.transpose().map_err(|error| error.to_string())?,
        }))
    }
}

impl OneRequest {
    fn ask(&self) -> Ask {
        match (&self.call.work, self.mode) {
            (Work::Transaction { thunk, arguments }, None) => {
                Ask::Submit(Submitted::bare(thunk.clone(), arguments.clone()))
            }
            (Work::Read, Some(mode)) => Ask::Read {
                mode,
                query: self.call.query(),
            },
            (work, mode) => unreachable!("the workload gave {work:?} for {mode:?}"),
        }
    }
}

impl Scripts for Box<dyn Scripts> {
    fn transaction(&mut self, random: &mut Stream) -> Box<dyn Script> {
        self.as_mut().transaction(random)
    }

    fn turn(&mut self, client: usize, now_us: u64, random: &mut Stream) -> Turn {
        self.as_mut().turn(client, now_us, random)
    }

    fn read(&mut self, mode: ReadMode, random: &mut Stream) -> Box<dyn Script> {
        self.as_mut().read(mode, random)
    }

    fn final_reads(&mut self) -> Vec<Box<dyn Script>> {
        self.as_mut().final_reads()
    }
}

/// A workload whose calls are one request each.
impl Scripts for Box<dyn Workload> {
    fn transaction(&mut self, random: &mut Stream) -> Box<dyn Script> {
        let call = self.as_mut().transaction(random);
        Box::new(OneRequest { call, mode: None })
    }

    fn read(&mut self, mode: ReadMode, random: &mut Stream) -> Box<dyn Script> {
        let (call, mode) = (self.as_mut().read(random), Some(mode));
        Box::new(OneRequest { call, mode })
    }

    fn final_reads(&mut self) -> Vec<Box<dyn Script>> {
        let calls = self.as_mut().final_reads().into_iter();
        let strict = |call| -> Box<dyn Script> {
            let mode = Some(ReadMode::Strict);
            Box::new(OneRequest { call, mode })
        };
        calls.map(strict).collect()
    }
}
