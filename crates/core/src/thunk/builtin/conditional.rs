//! Writes to one key, on a condition.

use serde::{Deserialize, Serialize};

use super::write::{Entry, Expected, Intent, Written};
use crate::key::{Key, Value};
use crate::thunk::{Evaluation, Thunk};
use crate::transaction::{Abort, Footprint};

/// Writes a value, or removes the key, if the key has the expected value. Otherwise it refuses, and
/// says what it found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompareAndSet {
    /// The key.
    pub key: Key,
    /// What must be at the key; `None`: no value.
    pub expected: Option<Value>,
    /// What to write; `None` removes the key.
    pub new: Option<Value>,
}

impl Thunk for CompareAndSet {
    const NAME: &'static str = "plimsoll.compare-and-set";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new().write(self.key.clone())
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        Expected::of(self.expected.clone()).require(evaluation, &self.key)?;
        match &self.new {
            Some(value) => evaluation.put(&self.key, value.clone()),
            None => evaluation.delete(&self.key),
        }
    }
}

/// Writes a value if the key has none. Its output is the value that was there; `None` means that
/// the new value was written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutIfAbsent {
    /// The key.
    pub key: Key,
    /// The value to write.
    pub value: Value,
}

impl Thunk for PutIfAbsent {
    const NAME: &'static str = "plimsoll.put-if-absent";
    const VERSION: u32 = 1;
    type Output = Option<Value>;

    fn footprint(&self) -> Footprint {
        Footprint::new().write(self.key.clone())
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Option<Value>, Abort> {
        let entry = Entry {
            key: self.key.clone(),
            value: self.value.clone(),
            on_conflict: Intent::Ignore(Expected::Absent),
        };
        Ok(match entry.write(evaluation)? {
            Written::Ignored { value, .. } => value,
            Written::Done | Written::Number(_) => None,
        })
    }
}
