//! One call of a client: its steps as in the history, and the request that carries them out.
//!
//! This module also converts results: the output of a thunk, or the rows of a read, become the same
//! steps with what was read.

use plimsoll::key::{Key, Value};
use plimsoll::query::Query;
use plimsoll::transaction::ThunkId;
use plimsoll_core::codec;
use plimsoll_core::groups::{GroupMap, GroupSet};
use plimsoll_engine::executor::Answer;
use serde::{Deserialize, Serialize};

use crate::history::{MicroOperation, function};
use crate::stored;

/// A client's request.
#[derive(Clone, Debug, PartialEq)]
pub struct Call {
    /// The name of such calls in the history.
    pub function: &'static str,
    /// Its steps, in order, with nothing read yet.
    pub steps: Vec<MicroOperation>,
    /// How they are carried out.
    pub work: Work,
    /// The value of a counter that was never written.
    pub counter_start: i64,
}

/// How a call is carried out.
#[derive(Clone, Debug, PartialEq)]
pub enum Work {
    /// A transaction: the thunk and its encoded arguments. Its output is a list of [`Seen`], one
    /// for each step that reads.
    Transaction {
        /// The registered code.
        thunk: ThunkId,
        /// Its encoded arguments.
        arguments: Value,
    },
    /// A read of the keys of all steps, outside transactions. Every step must be a read.
    Read,
}

/// What one reading step saw.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Seen {
    /// A register; `None` if it was never written.
    Register(Option<u64>),
    /// A list; a missing list is empty.
    List(Vec<u64>),
    /// A counter. A missing counter has the start value of its workload.
    Counter(i64),
}

/// Why an answer does not fit the call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AnswerError {
    /// The output of a thunk, or a stored value, does not have the form of the workload.
    #[error("{what} could not be decoded: {why}")]
    Undecodable {
        /// The value that was decoded.
        what: String,
        /// What is wrong with it.
        why: String,
    },
    /// The number of rows differs from the number of keys in the request.
    #[error("{wanted} keys were asked for, and the answer holds {keys} keys and {ranges} ranges")]
    Count {
        /// How many keys were asked for.
        wanted: usize,
        /// How many keys the answer holds.
        keys: usize,
        /// How many ranges the answer holds; none were asked for.
        ranges: usize,
    },
    /// The answer holds something else than what the steps read.
    #[error("step {step} read {wanted}, but the answer there holds {found}")]
    Mismatch {
        /// The number of the step, from 0.
        step: usize,
        /// What the step reads.
        wanted: &'static str,
        /// What the answer holds.
        found: String,
    },
}

impl Call {
    /// A read of all of `steps` at one snapshot. The client chooses the kind of snapshot.
    ///
    /// # Panics
    ///
    /// One of the steps is a write.
    pub fn read(steps: Vec<MicroOperation>, counter_start: i64) -> Self {
        assert!(
            !steps.iter().any(MicroOperation::is_write),
            "a read that writes: {steps:?}"
        );
        Self {
            function: function::STRICT_READ,
            steps,
            work: Work::Read,
            counter_start,
        }
    }

    /// The keys of all steps, in order: what a read asks for.
    pub fn query(&self) -> Query {
        Query::keys(self.steps.iter().map(key_of))
    }

    /// Returns the steps, with what was read according to the output of the call's thunk.
    ///
    /// # Errors
    ///
    /// The output does not fit this call: the system gave a wrong answer.
    pub fn steps_of_output(&self, output: &Value) -> Result<Vec<MicroOperation>, AnswerError> {
        let seen: Vec<Seen> = codec::decode_value(output).map_err(|error| AnswerError::Undecodable {
            what: "the output".to_owned(),
            why: error.to_string(),
        })?;
        self.filled(seen.into_iter().map(Ok))
    }

    /// Returns the steps, with the values in the rows of a read.
    ///
    /// # Errors
    ///
    /// The rows do not fit this call, or a value has the wrong form: the system gave a wrong
    /// answer.
    pub fn steps_of_answer(&self, answer: &Answer) -> Result<Vec<MicroOperation>, AnswerError> {
        if answer.keys.len() != self.steps.len() || !answer.ranges.is_empty() {
            return Err(AnswerError::Count {
                wanted: self.steps.len(),
                keys: answer.keys.len(),
                ranges: answer.ranges.len(),
            });
        }
        let rows = answer.keys.iter().zip(&self.steps);
        self.filled(rows.map(|(value, step)| self.seen(step, value.as_ref().map(|versioned| &versioned.value))))
    }

    fn seen(&self, step: &MicroOperation, value: Option<&Value>) -> Result<Seen, AnswerError> {
        Ok(match step {
            MicroOperation::ReadRegister { .. } => Seen::Register(value.map(stored::decode_register).transpose()?),
            MicroOperation::ReadList { .. } => {
                Seen::List(value.map(stored::decode_list).transpose()?.unwrap_or_default())
            }
            _ => Seen::Counter(value.map_or(Ok(self.counter_start), stored::decode_counter)?),
        })
    }

    /// Returns the steps, where each read takes the next of `seen`.
    fn filled(
        &self,
        seen: impl Iterator<Item = Result<Seen, AnswerError>>,
    ) -> Result<Vec<MicroOperation>, AnswerError> {
        let mut seen = seen.fuse();
        let mut steps = self.steps.clone();
        for (place, step) in steps.iter_mut().enumerate() {
            if step.is_write() {
                continue;
            }
            let (wanted, found) = match (&mut *step, seen.next().transpose()?) {
                (MicroOperation::ReadRegister { value, .. }, Some(Seen::Register(found))) => {
                    *value = Some(found);
                    continue;
                }
                (MicroOperation::ReadList { elements, .. }, Some(Seen::List(found))) => {
                    *elements = Some(found);
                    continue;
                }
                (MicroOperation::ReadCounter { value, .. }, Some(Seen::Counter(found))) => {
                    *value = Some(found);
                    continue;
                }
                (MicroOperation::ReadRegister { .. }, found) => ("a register", found),
                (MicroOperation::ReadList { .. }, found) => ("a list", found),
                (_, found) => ("a counter", found),
            };
            return Err(AnswerError::Mismatch {
                step: place,
                wanted,
                found: found.map_or("nothing".to_owned(), |found| format!("{found:?}")),
            });
        }
        match seen.next().transpose()? {
            None => Ok(steps),
            Some(more) => Err(AnswerError::Mismatch {
                step: steps.len(),
                wanted: "nothing more",
                found: format!("{more:?}"),
            }),
        }
    }
}

/// The groups that own the data of these steps.
pub fn groups_of(steps: &[MicroOperation], map: &GroupMap) -> GroupSet {
    steps.iter().map(|step| map.owner(&key_of(step))).collect()
}

/// The key at which the data of a step is stored.
pub(crate) fn key_of(step: &MicroOperation) -> Key {
    use MicroOperation as M;
    match step {
        M::Append { key, .. } | M::ReadList { key, .. } => stored::list_key(*key),
        M::Write { key, .. } | M::ReadRegister { key, .. } => stored::register_key(*key),
        M::Add { key, .. } | M::ReadCounter { key, .. } => stored::counter_key(*key),
    }
}
