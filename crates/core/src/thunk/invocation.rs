//! One evaluation of a thunk, apart from the record that it came in.

use super::Keys;
use super::job::Run;
use crate::id::TransactionId;
use crate::key::Value;
use crate::record::{Header, Rules, Seed};
use crate::time::{Hlc, Timestamp};
use crate::transaction::{ThunkId, Transaction};

/// One evaluation of a thunk, whatever record it came in.
#[derive(Clone, Copy)]
pub(super) struct Invocation<'a> {
    pub(super) id: TransactionId,
    pub(super) thunk: &'a ThunkId,
    pub(super) arguments: &'a Value,
    pub(super) now: Timestamp,
    pub(super) rules: Rules,
    /// What the guards before the thunk have cost.
    pub(super) cost: u64,
    /// The run of a job that this is.
    pub(super) run: Option<Run>,
    /// When the batch after this one is due, if this is a [chained](super::Keys::Batch) one.
    pub(super) next_batch: Option<Hlc>,
    /// Whether its record names a build.
    pub(super) is_marked: bool,
    /// Whether the result may be thrown away, so that this does not count as a call of the thunk.
    pub(super) is_tentative: bool,
    pub(super) seed: Option<&'a Seed>,
    /// How many more times the thunk is run, to compare its effects.
    pub(super) repetitions: u8,
    /// That of its record, for the history of rows; `None` for a query.
    pub(super) header: Option<&'a Header>,
}

impl<'a> Invocation<'a> {
    /// The evaluation of a record's thunk.
    #[inline]
    pub(super) fn of(transaction: &'a Transaction, now: Timestamp) -> Self {
        let call = &transaction.call;
        let next_batch = match call.conditions().map(|terms| &terms.keys) {
            Some(Keys::Batch(_, due)) => Some(*due),
            _ => None,
        };
        Self {
            id: transaction.first_id(),
            thunk: &call.thunk,
            arguments: &call.arguments,
            now,
            rules: transaction.header.rules,
            cost: 0,
            run: call.run(),
            next_batch,
            is_marked: transaction.header.build.is_some(),
            is_tentative: false,
            seed: transaction.header.seed.as_deref(),
            repetitions: transaction.header.repetitions,
            header: Some(&transaction.header),
        }
    }

    /// The same for a result that may be thrown away.
    #[inline]
    pub(super) fn tentative(transaction: &'a Transaction, now: Timestamp) -> Self {
        Self {
            is_tentative: true,
            ..Self::of(transaction, now)
        }
    }
}
