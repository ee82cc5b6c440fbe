//! The result of one record, between its evaluation and the step that applies it.

use super::feeds::Written;
use plimsoll_core::codec::{encoded_len, expiry_of};
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::{Key, Value, WriteSet};
use plimsoll_core::thunk::job::OWN_PREFIX;
use plimsoll_core::thunk::{Effects, restore};
use plimsoll_core::time::Timestamp;
use plimsoll_core::transaction::{Abort, Content, Outcome, Settlement, Transaction};

/// The result of one record. Nothing has changed yet.
#[derive(Clone, Debug)]
pub struct Computed {
    pub(super) settlement: Settlement,
    pub(super) writes: WriteSet,
    /// So many of the first writes are known to be [ordinary](is_ordinary).
    pub(super) ordinary_writes: usize,
    /// The content that is kept with the outcome, if this is the first outcome of its id.
    pub(super) first_of: Option<Content>,
    /// The id that must not take effect any more.
    pub(super) cancels: Option<TransactionId>,
    /// The bytes that were touched.
    pub(super) cost: u64,
    /// Whether the record maintains tables.
    pub(super) is_maintenance: bool,
}

/// Whether the executor surely only has to store a write: it is no order, and bears on neither
/// the schedule, nor the fence of a restore, nor the queue of expiries.
#[inline(always)]
fn is_ordinary(key: &Key, value: &Option<Value>) -> bool {
    let key = key.as_bytes();
    // The keys of the system lie behind those of the schedule.
    let may_be_own = key.first() >= OWN_PREFIX.as_bytes().first();
    !may_be_own && !restore::may_be_fence(key) && value.as_ref().is_none_or(|value| expiry_of(value).is_none())
}

impl Computed {
    /// The bytes that its evaluation has touched, as
    /// [`EVALUATION_COST_MAX`](plimsoll_core::limits::EVALUATION_COST_MAX) counts them.
    pub fn price(&self) -> u64 {
        self.cost
    }

    /// How the record ended.
    pub fn settlement(&self) -> &Settlement {
        &self.settlement
    }

    /// The writes of the record.
    pub(super) fn writes(&self) -> &WriteSet {
        &self.writes
    }

    pub(super) fn written(&self) -> Written<'_> {
        Written {
            at: self.settlement.record,
            writes: &self.writes,
            is_maintenance: self.is_maintenance,
        }
    }

    /// The number of bytes in the writes and the outcome.
    pub(crate) fn bytes(&self) -> usize {
        let bytes = |(key, value): (&Key, &Option<Value>)| key.len() + value.as_ref().map_or(0, Value::len);
        let outcome = match &self.settlement.outcome {
            Outcome::Committed(output) => output.as_bytes().len(),
            Outcome::Aborted(abort) => encoded_len(abort),
        };
        outcome + self.writes.iter().map(bytes).sum::<usize>()
    }

    /// The result of a record that has this end and changes nothing.
    pub(super) fn settled(at: Timestamp, id: TransactionId, (effective, outcome): (Timestamp, Outcome)) -> Self {
        Self {
            settlement: Settlement {
                record: at,
                id,
                effective,
                outcome,
            },
            writes: WriteSet::new(),
            ordinary_writes: 0,
            first_of: None,
            cancels: None,
            cost: 0,
            is_maintenance: false,
        }
    }

    /// The result of a record that changes nothing in this group, and leaves no outcome.
    pub(super) fn passed(at: Timestamp, id: TransactionId) -> Self {
        Self::settled(at, id, (at, Outcome::Aborted(Abort::Skipped)))
    }

    /// The same result with further writes.
    pub(super) fn writing(mut self, writes: impl IntoIterator<Item = (Key, Option<Value>)>) -> Self {
        self.writes.extend(writes);
        self.ordinary_writes = 0;
        self
    }

    /// The same result in a group that does not keep the outcome of the id.
    pub(super) fn without_outcome(self) -> Self {
        Self { first_of: None, ..self }
    }

    /// Drops the writes of keys that belong to other groups.
    pub(super) fn retain_writes(&mut self, is_owned: impl Fn(&Key) -> bool) {
        self.writes.retain(is_owned);
        self.ordinary_writes = 0;
    }

    /// The result of a resolve with this outcome, which may cancel an id.
    pub(super) fn resolved(
        at: Timestamp,
        transaction: &Transaction,
        (outcome, cancels): (Outcome, Option<TransactionId>),
    ) -> Self {
        Self {
            first_of: Some(transaction.call.content()),
            cancels,
            ..Self::settled(at, transaction.id, (at, outcome))
        }
    }

    /// The result of a record that was evaluated, as the first one of its id.
    pub fn evaluated(at: Timestamp, transaction: &Transaction, effects: Effects) -> Self {
        Self::of_effects(at, transaction, effects)
    }

    pub(crate) fn of_effects(at: Timestamp, transaction: &Transaction, effects: Effects) -> Self {
        let takes_id = !effects.outcome.is_void();
        let first_other = effects.writes.iter().position(|(key, value)| !is_ordinary(key, value));
        Self {
            ordinary_writes: first_other.unwrap_or(effects.writes.len()),
            writes: effects.writes,
            first_of: takes_id.then(|| transaction.content()),
            cost: effects.cost,
            is_maintenance: transaction.call.is_maintenance(),
            ..Self::settled(at, transaction.id, (at, effects.outcome))
        }
    }
}
