//! What the built-in thunks that a chain of held results has passed over may still change.

use std::collections::BTreeMap;

use crate::executor::target_of;
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::{Key, KeyRange};
use plimsoll_core::record::Form;
use plimsoll_core::thunk::{Resolve, restore};
use plimsoll_core::time::Timestamp;
use plimsoll_core::transaction::Transaction;

/// Each key and id with the last record that may change it, until that record is applied.
#[derive(Debug, Default)]
pub(super) struct Passed {
    keys: BTreeMap<Key, Timestamp>,
    ids: BTreeMap<TransactionId, Timestamp>,
}

impl Passed {
    /// Notes a record without a build. Returns `false` if it may change more than it declares.
    pub(super) fn add(&mut self, at: Timestamp, transaction: &Transaction) -> bool {
        let writes = &transaction.footprint.writes;
        let gives_order = |key: &Key| key.is_system() || restore::may_move_fence(key);
        if *transaction.call.form() != Form::Bare || writes.iter().any(gives_order) {
            return false;
        }
        self.keys.extend(writes.iter().map(|key| (key.clone(), at)));
        self.ids.insert(transaction.id, at);
        if Resolve::is(&transaction.call.thunk)
            && let Ok(target) = target_of(transaction)
        {
            self.ids.insert(target, at);
        }
        true
    }

    pub(super) fn forget_below(&mut self, turn: Timestamp) {
        self.keys.retain(|_, at| *at >= turn);
        self.ids.retain(|_, at| *at >= turn);
    }

    /// Whether one of the records may give `id` an outcome.
    pub(super) fn may_settle(&self, id: TransactionId) -> bool {
        self.ids.contains_key(&id)
    }

    pub(super) fn writer_of(&self, key: &Key) -> Option<Timestamp> {
        self.keys.get(key).copied()
    }

    /// The last of the records that may write a key of `range`.
    pub(super) fn writer_in(&self, range: &KeyRange) -> Option<Timestamp> {
        let from_start = self.keys.range(range.start()..);
        let within = from_start.take_while(|(key, _)| range.contains(key));
        within.map(|(_, at)| *at).max()
    }
}
