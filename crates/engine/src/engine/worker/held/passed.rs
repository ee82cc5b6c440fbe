//! What the records that a chain of held results has passed over may still change.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::executor::{Prospect, Role, Writers, target_of};
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::{Key, KeyRange};
use plimsoll_core::record::Form;
use plimsoll_core::thunk::{Resolve, restore};
use plimsoll_core::time::Timestamp;
use plimsoll_core::transaction::{Record, Transaction};

/// Such records, until they are applied.
#[derive(Debug, Default)]
pub(super) struct Passed {
    /// Ascending.
    records: VecDeque<Entry>,
    writers: Writers,
    /// Each id with the last record that may give it an outcome.
    ids: BTreeMap<TransactionId, Timestamp>,
}

#[derive(Debug)]
struct Entry {
    at: Timestamp,
    record: Arc<Record>,
    is_open: bool,
}

impl Passed {
    /// Notes a record, which has a `prospect` if there are groups. Returns `false` if it may change
    /// more than it declares or claims.
    pub(super) fn add(&mut self, at: Timestamp, record: &Arc<Record>, prospect: Option<&Prospect>) -> bool {
        assert!(
            self.records.back().is_none_or(|last| last.at < at),
            "{at} is passed out of order"
        );
        let transaction = &record.transaction;
        let is_bounded = match prospect {
            Some(prospect) => prospect.role != Role::Order,
            None => *transaction.call.form() == Form::Bare,
        };
        let gives_order = |key: &Key| key.is_system() || restore::may_move_fence(key);
        if !is_bounded || transaction.footprint.writes.iter().any(gives_order) {
            return false;
        }

        // A group has unapplied records of only one map at a time (L-4).
        if let Some(prospect) = prospect.filter(|_| self.records.is_empty()) {
            self.writers = prospect.no_writers();
        }
        let is_open = prospect.is_some_and(|prospect| prospect.role == Role::Open);
        let claims = &transaction.header.placement.claims;
        self.writers.add(at, &transaction.footprint, claims, is_open);
        let record = Arc::clone(record);
        self.records.push_back(Entry { at, record, is_open });
        self.ids.insert(transaction.id, at);
        if Resolve::is(&transaction.call.thunk)
            && let Ok(target) = target_of(transaction)
        {
            self.ids.insert(target, at);
        }
        true
    }

    pub(super) fn forget_below(&mut self, turn: Timestamp) {
        while let Some(Entry { at, record, is_open }) = self.records.pop_front_if(|entry| entry.at < turn) {
            let Transaction { footprint, header, .. } = &record.transaction;
            self.writers.remove(at, footprint, &header.placement.claims, is_open);
        }
        self.ids.retain(|_, at| *at >= turn);
    }

    /// Whether one of the records may give `id` an outcome.
    pub(super) fn may_settle(&self, id: TransactionId) -> bool {
        self.ids.contains_key(&id)
    }

    /// Whether one of the records may write what a record of a group declares or claims (P-6).
    pub(super) fn may_write_for(&self, transaction: &Transaction, role: Role) -> bool {
        let Transaction { footprint, header, .. } = transaction;
        let awaited = self
            .writers
            .awaited_by(footprint, &header.placement.claims, role == Role::Open);
        !awaited.is_empty()
    }

    /// The last of the records that may write `key`.
    pub(super) fn writer_of(&self, key: &Key) -> Option<Timestamp> {
        self.writers.of_key(key).max().copied()
    }

    /// The last of the records that may write a key of `range`.
    pub(super) fn writer_in(&self, range: &KeyRange) -> Option<Timestamp> {
        self.writers.of_range(range).max().copied()
    }
}
