//! One evaluation of a thunk, apart from the record that it came in.

use super::job::Run;
use crate::id::TransactionId;
use crate::key::Value;
use crate::record::{Header, Rules};
use crate::time::{Hlc, Timestamp};
use crate::transaction::ThunkId;

/// One evaluation of a thunk, whatever record it came in.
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
    /// See [`Header::tentative`].
    pub(super) is_tentative: bool,
}

impl<'a> Invocation<'a> {
    /// The evaluation of the submitted thunk, which has these `arguments`.
    #[inline]
    pub(super) fn of(header: &'a Header<'_>, arguments: &'a Value, now: Timestamp) -> Self {
        let call = &header.call;
        Self {
            id: call.retry().map_or(header.transaction.id, |retry| retry.id),
            thunk: &call.thunk,
            arguments,
            now,
            rules: call.rules(),
            cost: 0,
            run: call.run(),
            next_batch: None,
            is_marked: header.build().is_some(),
            is_tentative: header.is_tentative,
        }
    }
}
