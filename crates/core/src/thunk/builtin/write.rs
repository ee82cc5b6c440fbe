//! Conflict intents: each write says what to do if the key does not hold what the client expects.
//!
//! Transactions do not conflict over locks: each is evaluated over the result of all transactions
//! before it. A conflict here means that a client chose a value after a read, and that the key no
//! longer holds what the client read.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::merge::merge;
use crate::codec::without_annex;
use crate::key::{Key, Value};
use crate::thunk::shown::shown;
use crate::thunk::{Evaluation, Operator, Thunk};
use crate::time::Timestamp;
use crate::transaction::{Abort, Footprint};

/// Writes to keys, each under an [`Intent`]. Its output has one result for each entry, in order.
///
/// All entries take effect, or none. An entry that [fails](Intent::Fail) aborts the transaction. An
/// entry that is [ignored](Intent::Ignore) does not. Entries see the values that earlier entries
/// wrote. The output contains values, and is bounded like every output by
/// [`OUTPUT_BYTES_MAX`](crate::limits::OUTPUT_BYTES_MAX).
///
/// ```
/// # use plimsoll_core as plimsoll;
/// use plimsoll::thunk::{Expected, Operator, Write};
///
/// let write = Write::new()
///     .fail("order/7", "paid", Expected::Value("open".into()))
///     .ignore("first-paid", "order/7", Expected::Absent)
///     .replace("last-paid", "order/7")
///     .append("paid", Operator::of_number(1), Operator::Add);
/// assert_eq!(write.entries.len(), 4);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    /// The entries, in order.
    pub entries: Vec<Entry>,
}

/// A write to one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The key.
    pub key: Key,
    /// The value to write; for [`Intent::Append`] the operand.
    pub value: Value,
    /// What to do about the value that the key holds.
    pub on_conflict: Intent,
}

/// What a write does about the value that the key holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Intent {
    /// Aborts the transaction unless the key holds this. The abort says what was expected and what
    /// was found.
    Fail(Expected),
    /// Leaves the key as it is unless it holds this, and says so in the output.
    Ignore(Expected),
    /// Writes the value, whatever the key holds.
    Replace,
    /// Combines the value with the stored one.
    Append(Operator),
}

/// What a key is expected to hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expected {
    /// No value.
    Absent,
    /// Any value.
    Present,
    /// This value. The condition also holds if the value was replaced and then written again. To
    /// detect that, expect a version.
    Value(Value),
    /// A value that the transaction at this timestamp wrote, and that no later transaction has
    /// overwritten. A read returns this timestamp beside the value. Writes of the present
    /// transaction do not change it.
    Version(Timestamp),
}

/// The result of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Written {
    /// It was written, or appended.
    Done,
    /// The value was combined with the stored number. This is the new number.
    Number(i64),
    /// Nothing was written, because the key did not hold what was [expected](Intent::Ignore).
    Ignored {
        /// The value that the key holds; `None` if there is none.
        value: Option<Value>,
        /// The timestamp of the stored value that the transaction found; `None` if it found none.
        version: Option<Timestamp>,
    },
}

impl Write {
    /// A transaction that writes nothing yet.
    pub const fn new() -> Self {
        Self { entries: Vec::new() }
    }

    /// Adds a write that aborts the transaction unless the key holds what is `expected`.
    #[must_use]
    pub fn fail(self, key: impl Into<Key>, value: impl Into<Value>, expected: Expected) -> Self {
        self.entry(key, value, Intent::Fail(expected))
    }

    /// Adds a write that is left out unless the key holds what is `expected`.
    #[must_use]
    pub fn ignore(self, key: impl Into<Key>, value: impl Into<Value>, expected: Expected) -> Self {
        self.entry(key, value, Intent::Ignore(expected))
    }

    /// Adds a write that replaces whatever the key holds.
    #[must_use]
    pub fn replace(self, key: impl Into<Key>, value: impl Into<Value>) -> Self {
        self.entry(key, value, Intent::Replace)
    }

    /// Adds an operand that is combined with the stored value.
    #[must_use]
    pub fn append(self, key: impl Into<Key>, operand: impl Into<Value>, operator: Operator) -> Self {
        self.entry(key, operand, Intent::Append(operator))
    }

    fn entry(mut self, key: impl Into<Key>, value: impl Into<Value>, on_conflict: Intent) -> Self {
        let (key, value) = (key.into(), value.into());
        self.entries.push(Entry {
            key,
            value,
            on_conflict,
        });
        self
    }
}

impl Thunk for Write {
    const NAME: &'static str = "plimsoll.write";
    const VERSION: u32 = 1;
    type Output = Vec<Written>;

    fn footprint(&self) -> Footprint {
        Footprint::new().write_all(self.entries.iter().map(|entry| entry.key.clone()))
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Vec<Written>, Abort> {
        self.entries.iter().map(|entry| entry.write(evaluation)).collect()
    }
}

impl Entry {
    /// Carries out the entry.
    pub(super) fn write(&self, evaluation: &mut Evaluation<'_>) -> Result<Written, Abort> {
        let Self {
            key,
            value,
            on_conflict,
        } = self;
        match on_conflict {
            Intent::Fail(expected) => expected.require(evaluation, key)?,
            Intent::Ignore(expected) => {
                if let Some(Found { value, version }) = expected.other_than(evaluation, key)? {
                    return Ok(Written::Ignored { value, version });
                }
            }
            Intent::Replace => {}
            Intent::Append(operator) => {
                merge(evaluation, key, *operator, value)?;
                // A value that grows is not sent back each time.
                let grows = matches!(operator, Operator::Append | Operator::Union);
                let merged = if grows { None } else { evaluation.get(key)? };
                let number = merged.as_ref().and_then(|merged| Operator::number(merged).ok());
                return Ok(number.map_or(Written::Done, Written::Number));
            }
        }
        evaluation.put(key, value.clone())?;
        Ok(Written::Done)
    }
}

/// What a key holds.
pub(super) struct Found {
    value: Option<Value>,
    version: Option<Timestamp>,
}

impl Expected {
    /// Expects this value, or no value.
    pub fn of(value: Option<Value>) -> Self {
        value.map_or(Self::Absent, Self::Value)
    }

    /// What `key` holds, if it is not what is expected.
    fn other_than(&self, evaluation: &mut Evaluation<'_>, key: &Key) -> Result<Option<Found>, Abort> {
        let value = evaluation.get(key)?;
        let version = evaluation.version(key)?;
        let is_so = match self {
            Self::Absent => value.is_none(),
            Self::Present => value.is_some(),
            Self::Value(expected) => value
                .as_ref()
                .is_some_and(|value| without_annex(value.as_bytes()) == without_annex(expected.as_bytes())),
            Self::Version(expected) => version == Some(*expected),
        };
        Ok((!is_so).then_some(Found { value, version }))
    }

    /// Refuses unless `key` holds what is expected.
    pub(crate) fn require(&self, evaluation: &mut Evaluation<'_>, key: &Key) -> Result<(), Abort> {
        let Some(found) = self.other_than(evaluation, key)? else {
            return Ok(());
        };
        let found = match (self, found.version) {
            (Self::Version(_), Some(version)) => format!("the version {version}"),
            (Self::Version(_), None) => "nothing".to_owned(),
            _ => shown(found.value.as_ref()),
        };
        Err(Abort::Refused(format!("expected {self} at {key}, found {found}")))
    }
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Absent => f.write_str("nothing"),
            Self::Present => f.write_str("a value"),
            Self::Value(value) => f.write_str(&shown(Some(value))),
            Self::Version(version) => write!(f, "the version {version}"),
        }
    }
}
