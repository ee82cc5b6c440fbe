//! What is known of a transaction id, and how the doubt about one ends.
//!
//! See `docs/internals/protocol.md#unknown-outcomes`. Tests: `tests/resolve.rs`.

use plimsoll_core::encoding::{Decode, Encode};

use super::outcomes::{Ledger, Outcomes};
use plimsoll_core::codec;
use plimsoll_core::id::TransactionId;
use plimsoll_core::limits::OUTPUT_BYTES_MAX;
use plimsoll_core::thunk::{Resolution, Resolve};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, Content, Ended, Outcome, Transaction};
use plimsoll_store::Versions;

/// What a replica knows of a transaction id.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Status {
    /// The evaluated bound at which it was read. A replica with a higher bound may know more, and
    /// one with a lower bound less.
    pub evaluated: Hlc,
    /// What is known at this bound.
    pub known: Known,
}

/// What is known of a transaction id at an evaluated bound.
///
/// As the bound rises, this only moves down the list, also from one replica to another with at
/// least the same bound. The first outcome of an id stays, and an expired id stays expired.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Known {
    /// It has no outcome, and may still get one.
    NotYet,
    /// It has this outcome for ever. If a client submits the id again, nothing changes.
    Settled {
        /// Where it took effect or was aborted.
        effective: Timestamp,
        /// Its outcome.
        outcome: Outcome,
        /// The content of the transaction.
        content: Content,
    },
    /// It is older than outcomes are kept. It can no longer take effect, and it is no longer known
    /// whether it did.
    Expired,
}

impl Status {
    /// What two groups know together. Only the home of an id has its outcome.
    pub(crate) fn and(self, other: Self) -> Self {
        std::cmp::min_by_key(self, other, |status| match status.known {
            Known::Settled { effective, .. } => (0, effective.hlc),
            Known::Expired => (1, status.evaluated),
            Known::NotYet => (2, status.evaluated),
        })
    }
}

impl<V: Versions> Ledger<'_, V> {
    /// What is known of `id` at the evaluated bound.
    pub(super) fn status(&self, id: TransactionId) -> Status {
        let evaluated = self.versions.evaluated();
        let known = if Outcomes::is_expired(id, evaluated) {
            // This holds even if the outcome is still there, because replicas forget it at
            // different times.
            Known::Expired
        } else {
            // A batch under way has left some outcomes above the bound. Another replica at this
            // bound knows nothing of them.
            let settled = self.first(id).filter(|ended| ended.effective.hlc <= evaluated);
            let unsettled = self
                .outcomes
                .before_restore(id, evaluated)
                .map_or(Known::NotYet, |_| Known::Expired);
            settled.map_or(unsettled, |ended| Known::Settled {
                effective: ended.effective,
                outcome: ended.outcome,
                content: ended.content,
            })
        };
        Status { evaluated, known }
    }

    /// Evaluates a record of [`Resolve`] at `at`. Returns its outcome, and the id that it cancels,
    /// if it cancels one.
    ///
    /// Everything below `at` must be evaluated. What lies above, in a dry run of the past, is
    /// ignored.
    pub(super) fn resolve(&self, transaction: &Transaction, at: Timestamp) -> (Outcome, Option<TransactionId>) {
        let predates_restore = |target| self.predates_restore(target, at.hlc);
        resolution(transaction, at, |target| self.first(target), predates_restore)
    }

    /// Whether an id may have taken effect in the database whose backup was restored here.
    pub(super) fn predates_restore(&self, id: TransactionId, at: Hlc) -> bool {
        self.outcomes.before_restore(id, at).is_some()
    }
}

/// The same as [`Ledger::resolve`], where `first` finds the first outcome of an id.
pub(super) fn resolution(
    transaction: &Transaction,
    at: Timestamp,
    first: impl FnOnce(TransactionId) -> Option<Ended>,
    predates_restore: impl FnOnce(TransactionId) -> bool,
) -> (Outcome, Option<TransactionId>) {
    let by = transaction.id;
    let target = match target_of(transaction).and_then(|target| check_target(target, by, at.hlc)) {
        Ok(target) => target,
        Err(abort) => return (Outcome::Aborted(abort.within_bounds()), None),
    };
    let settled = first(target).filter(|ended| ended.effective < at);
    let (resolution, cancels) = if Outcomes::is_expired(target, at.hlc) {
        // As in evaluation the age comes first, because an expired outcome may or may not be
        // forgotten.
        (Resolution::Expired, None)
    } else if let Some(ended) = settled {
        (Resolution::of(ended.effective, &ended.outcome), None)
    } else if predates_restore(target) {
        // A backup has the effects of such an id, but not its outcome.
        (Resolution::Expired, None)
    } else {
        (Resolution::Cancelled { effective: at, by }, Some(target))
    };
    (outcome_of(&resolution), cancels)
}

fn outcome_of(resolution: &Resolution) -> Outcome {
    let output = codec::encode_trusted(resolution, OUTPUT_BYTES_MAX)
        .expect("an output is taken in if it fits, and all else is within bounds that are far smaller");
    Outcome::Committed(output)
}

/// Whether `by` may resolve `target` at `at`.
fn check_target(target: TransactionId, by: TransactionId, at: Hlc) -> Result<TransactionId, Abort> {
    if target == by {
        return Err(Abort::Refused(format!(
            "{target} is to resolve itself: give it another id"
        )));
    }
    match Outcomes::check_age(target, at) {
        Ok(()) | Err(Abort::Expired { .. }) => Ok(target),
        // Its cancellation would have to be kept for too long.
        Err(abort) => Err(abort),
    }
}

/// The id that a transaction of [`Resolve`] names.
pub(crate) fn target_of(transaction: &Transaction) -> Result<TransactionId, Abort> {
    codec::decode_value::<Resolve>(&transaction.call.arguments)
        .map(|resolve| resolve.target)
        .map_err(|error| Abort::Malformed(format!("arguments: {error}")))
}
