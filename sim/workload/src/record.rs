//! Records a history: what clients on several threads see, in the order in which it happens.
//!
//! The time of an entry is read under the same lock that adds the entry. So an invocation comes
//! before everything that the call could have caused, and an end after it.

use std::fmt;
use std::sync::{Mutex, PoisonError};

use plimsoll::id::TransactionId;
use plimsoll::time::Timestamp;

use crate::history::{Entry, History, MicroOperation, Phase};

/// Everything that the clients of a run have seen so far.
pub struct Record {
    clock: Box<dyn Fn() -> u64 + Send + Sync>,
    entries: Mutex<Vec<Entry>>,
}

/// The client and the kind of a call.
#[derive(Clone, Copy, Debug)]
pub struct Caller {
    /// The client process, unique over the whole run.
    pub process: u64,
    /// The kind of operation, as the history names it.
    pub function: &'static str,
    /// The id of the transaction; `None` for a read outside transactions.
    pub id: Option<TransactionId>,
}

/// How a call ended.
#[derive(Clone, Debug)]
pub enum End {
    /// It took effect at this place.
    Ok(Timestamp),
    /// It certainly had no effect, for this reason.
    Failed(String),
    /// Its outcome is unknown, for this reason.
    Unknown(String),
}

impl Record {
    /// An empty record. `clock` returns the microseconds since the start of the run, and must never
    /// go back.
    pub fn new(clock: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self {
            clock: Box::new(clock),
            entries: Mutex::default(),
        }
    }

    /// Records a call that is about to be made.
    pub fn invoked(&self, caller: &Caller, steps: &[MicroOperation]) {
        self.push(caller, Phase::Invoke, steps.to_vec(), None, None);
    }

    /// Records the end of a call. `steps` are its steps, with what was read if it is ok.
    pub fn ended(&self, caller: &Caller, steps: Vec<MicroOperation>, end: End) {
        let (phase, timestamp, error) = match end {
            End::Ok(timestamp) => (Phase::Ok, Some(timestamp), None),
            End::Failed(why) => (Phase::Fail, None, Some(why)),
            End::Unknown(why) => (Phase::Info, None, Some(why)),
        };
        self.push(caller, phase, steps, timestamp, error);
    }

    /// Takes out what was recorded so far. The record is empty then.
    pub fn history(&self) -> History {
        let entries = std::mem::take(&mut *self.entries.lock().unwrap_or_else(PoisonError::into_inner));
        History { entries }
    }

    fn push(
        &self,
        caller: &Caller,
        phase: Phase,
        value: Vec<MicroOperation>,
        timestamp: Option<Timestamp>,
        error: Option<String>,
    ) {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        entries.push(Entry {
            process: caller.process,
            time_us: (self.clock)(),
            phase,
            function: caller.function,
            value,
            id: caller.id,
            timestamp,
            error,
            region: 0,
        });
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Record").finish_non_exhaustive()
    }
}
