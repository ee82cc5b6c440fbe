//! Several operations as one transaction.

use serde::{Deserialize, Serialize};

use super::plain::remove;
use super::write::{Entry, Expected, Intent, Written};
use crate::key::{Key, Value};
use crate::thunk::{Evaluation, Operator, Thunk};
use crate::transaction::{Abort, Footprint};

/// Operations that take effect in order, all or none. Each operation sees the effects of those
/// before it. The output has one result for each operation.
///
/// This is for a program that has no thunks of its own and passes on what others ask for. It cannot
/// scan a range, branch, or compute a value from what it read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operations {
    /// The operations, in order.
    pub operations: Vec<Operation>,
}

/// One of several operations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Reads a key.
    Get {
        /// The key.
        key: Key,
    },
    /// Writes a key.
    Write(Entry),
    /// Removes a key.
    Delete {
        /// The key.
        key: Key,
    },
    /// Refuses the whole transaction unless the key holds what is expected.
    Expect {
        /// The key.
        key: Key,
        /// What the key must hold.
        expected: Expected,
    },
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Gave {
    /// The value that was read; `None` if there is none.
    Value(Option<Value>),
    /// The result of a write.
    Written(Written),
    /// Whether the removed key had a value.
    Removed(bool),
    /// The key holds what was expected.
    Met,
}

impl Operation {
    /// Writes `value`, whatever the key holds.
    pub fn put(key: Key, value: Value) -> Self {
        let on_conflict = Intent::Replace;
        Self::Write(Entry {
            key,
            value,
            on_conflict,
        })
    }

    /// Combines `operand` with the stored value.
    pub fn merge(key: Key, operator: Operator, operand: Value) -> Self {
        Self::Write(Entry {
            key,
            value: operand,
            on_conflict: Intent::Append(operator),
        })
    }

    /// The key of the operation.
    pub fn key(&self) -> &Key {
        match self {
            Self::Get { key } | Self::Delete { key } | Self::Expect { key, .. } => key,
            Self::Write(entry) => &entry.key,
        }
    }

    fn run(&self, evaluation: &mut Evaluation<'_>) -> Result<Gave, Abort> {
        match self {
            Self::Get { key } => evaluation.get(key).map(Gave::Value),
            Self::Write(entry) => entry.write(evaluation).map(Gave::Written),
            Self::Delete { key } => remove(evaluation, key).map(Gave::Removed),
            Self::Expect { key, expected } => {
                expected.require(evaluation, key)?;
                Ok(Gave::Met)
            }
        }
    }
}

impl Thunk for Operations {
    const NAME: &'static str = "plimsoll.operations";
    const VERSION: u32 = 1;
    type Output = Vec<Gave>;

    fn footprint(&self) -> Footprint {
        self.operations
            .iter()
            .fold(Footprint::new(), |footprint, operation| match operation {
                Operation::Get { key } | Operation::Expect { key, .. } => footprint.read(key.clone()),
                Operation::Write(Entry { key, .. }) | Operation::Delete { key } => footprint.write(key.clone()),
            })
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Vec<Gave>, Abort> {
        let operations = self.operations.iter();
        operations.map(|operation| operation.run(evaluation)).collect()
    }
}
