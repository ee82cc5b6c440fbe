//! The reads of a stage.

use serde::de::DeserializeOwned;

use super::Mailbox;
use plimsoll_core::codec;
use plimsoll_core::key::{Key, KeyRange, Value};
use plimsoll_core::thunk::{Direction, other_type};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::Abort;
use plimsoll_protocol::{Query, Scan};

/// The snapshot that one run of the stages reads. Everything that a stage reads is guarded: see
/// [`start`](super::start).
///
/// A clone reads the same snapshot. Reads that do not depend on each other may be awaited together.
#[derive(Clone)]
pub struct Stage {
    pub(super) mailbox: Mailbox,
    pub(super) run: u32,
}

impl Stage {
    pub(super) fn new(mailbox: Mailbox, run: u32) -> Self {
        Self { mailbox, run }
    }

    /// Whether a row that expires at `end` is seen. If so, the transaction must commit before then.
    pub(super) fn sees(&self, key: &Key, end: Option<Hlc>) -> bool {
        let Some(end) = end else { return true };
        let is_seen = self.at() < end;
        if is_seen {
            self.mailbox.note_expiry(end, key);
        }
        is_seen
    }

    /// The number of this run of the stages, from 1.
    pub fn run(&self) -> u32 {
        self.run
    }

    /// The snapshot that the stages read; [`Hlc::ZERO`] before the first read.
    pub fn at(&self) -> Hlc {
        self.mailbox.at()
    }

    /// The value at `key`. Returns `None` if there is none.
    pub async fn get(&self, key: impl Into<Key>) -> Option<Value> {
        let found = self.get_all([key.into()]).await;
        found.into_iter().next().flatten()
    }

    /// The values at `keys`, in the same order, with one read.
    pub async fn get_all(&self, keys: impl IntoIterator<Item = Key>) -> Vec<Option<Value>> {
        let answer = self.mailbox.read(self.run, Query::keys(keys)).await;
        answer
            .keys
            .into_iter()
            .map(|found| found.map(|versioned| versioned.value))
            .collect()
    }

    /// The value at `key`, decoded from the encoding of
    /// [`Evaluation::put_as`](plimsoll_core::thunk::Evaluation::put_as).
    ///
    /// # Errors
    ///
    /// The stored value is of another type. If the closure returns this error, the transaction is
    /// refused.
    pub async fn get_as<T: DeserializeOwned>(&self, key: impl Into<Key>) -> Result<Option<T>, Abort> {
        let key = key.into();
        let found = self.get(key.clone()).await;
        let decoded = found.as_ref().map(codec::decode_value).transpose();
        decoded.map_err(|error| other_type(&key, &error))
    }

    /// The first `limit` entries of `range` in this direction.
    pub async fn scan(&self, range: KeyRange, limit: usize, direction: Direction) -> Vec<(Key, Value)> {
        let scan = Scan {
            range,
            limit,
            direction,
        };
        let answer = self.mailbox.read(self.run, Query::scan(scan)).await;
        let entries = answer.ranges.into_iter().flatten();
        entries.map(|(key, versioned)| (key, versioned.value)).collect()
    }
}
