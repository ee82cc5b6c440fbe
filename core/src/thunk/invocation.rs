//! One evaluation of a thunk, apart from the record that it came in.

use super::build::Build;
use super::job::Run;
use crate::id::TransactionId;
use crate::key::Value;
use crate::time::Timestamp;
use crate::transaction::{ThunkId, Transaction};

/// The rules by which a record is evaluated. A logged record has the same outcome in every release,
/// so a rule changes only for records that say so.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rules {
    /// A scan pays for all own writes in its range, a reason does not name its type, and a NaN is
    /// stored with the bits that it has.
    Bare,
    /// Those of a [wrapped](super::Wrapped) thunk: a scan pays for what it reads, and a reason
    /// names its type.
    Wrapped,
    /// Those of a wrapper that its coordinator has stamped: rows are exact, and the keys of the
    /// catalog and the schedule are protected.
    Stamped,
    /// Those of a wrapper with the stamp of level 5: besides, a thunk may delete the failure of a
    /// job, and decode its arguments by position.
    Level5,
}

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
    /// Whether its record names a build.
    pub(super) is_marked: bool,
}

impl<'a> Invocation<'a> {
    pub(super) fn of(transaction: &'a Transaction, now: Timestamp, rules: Rules) -> Self {
        Self {
            id: transaction.id,
            thunk: &transaction.thunk,
            arguments: &transaction.arguments,
            now,
            rules,
            cost: 0,
            run: None,
            is_marked: Build::of(transaction).is_some(),
        }
    }
}
