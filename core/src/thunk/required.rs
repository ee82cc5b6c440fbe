//! The code that a transaction needs on the nodes that evaluate it.

use super::build::{Build, is_switch};
use super::builtin::administer::needs_stamp;
use super::builtin::restore::is_data;
use super::job::MAINTENANCE_PREFIX;
use super::registry::RESERVED_PREFIX;
use super::{Collect, Guarded, RunFailed, Wrapped};
use crate::key::Value;
use crate::transaction::{ThunkId, Transaction};

/// The thunks without which `transaction` cannot be evaluated: its own thunk, and, if that is a
/// wrapper, the thunk that its arguments name.
///
/// A thunk that another thunk [calls](super::Evaluation::call) by its type is part of the code of
/// the caller, and is not listed.
pub fn required(transaction: &Transaction) -> impl Iterator<Item = ThunkId> {
    // If the arguments cannot be decoded, the transaction aborts and needs no other code.
    let inner = Some(transaction.submitted_thunk()).filter(|inner| *inner != transaction.thunk);
    std::iter::once(transaction.thunk.clone()).chain(inner)
}

/// The thunk that a record is about, with its arguments: the one inside a wrapper, or else the
/// record's own. Errors, traces and accounts name this one.
pub fn unwrapped(thunk: &ThunkId, arguments: &Value) -> (ThunkId, Value) {
    if let Some(wrapped) = Wrapped::of(thunk, arguments) {
        (wrapped.thunk, wrapped.arguments)
    } else if let Some(guarded) = Guarded::of(thunk, arguments) {
        (guarded.guarded(), guarded.arguments().clone())
    } else {
        (thunk.clone(), arguments.clone())
    }
}

/// Whether nodes submit such a transaction themselves, for the schedule or for what has expired.
pub fn is_submitted_by_nodes(transaction: &Transaction) -> bool {
    let wrapped = Wrapped::of(&transaction.thunk, &transaction.arguments);
    let own = [ThunkId::of::<RunFailed>(), ThunkId::of::<Collect>()];
    wrapped.is_some_and(|wrapped| wrapped.keys.run().is_some())
        || is_switch(&transaction.thunk)
        || own.contains(&transaction.submitted_thunk())
}

impl Transaction {
    /// The thunk that the caller submitted, without any wrapper of Plimsoll's.
    pub fn submitted_thunk(&self) -> ThunkId {
        Wrapped::plain_thunk(&self.thunk, &self.arguments).unwrap_or_else(|| unwrapped(&self.thunk, &self.arguments).0)
    }
}

/// Whether a transaction runs code of the program, which may differ among its builds.
pub(crate) fn is_of_program(transaction: &Transaction) -> bool {
    let name = transaction.submitted_thunk().name;
    !name.starts_with(RESERVED_PREFIX) || name.starts_with(MAINTENANCE_PREFIX)
}

/// Whether a record is a call that the active build has not admitted.
pub(crate) fn is_void(transaction: &Transaction, active: Option<Build>) -> bool {
    active.is_some_and(|active| match Build::of(transaction) {
        Some(build) => build != active && !is_switch(&transaction.thunk),
        None => is_of_program(transaction),
    })
}

/// Whether a transaction has to wait for the end of a restore. A restore declares its tables.
pub(crate) fn is_fenced_out(transaction: &Transaction) -> bool {
    let (thunk, footprint) = (transaction.submitted_thunk(), &transaction.footprint);
    let is_exempt = needs_stamp(&thunk) || thunk.name.starts_with(MAINTENANCE_PREFIX) || is_switch(&thunk);
    !is_exempt
        && (is_of_program(transaction)
            || Wrapped::is_open(transaction)
            || is_data(footprint.reads.iter().chain(&footprint.writes), footprint.ranges.iter()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::id::TransactionId;
    use crate::thunk::Guards;
    use crate::transaction::Footprint;

    fn thunk(name: &str, version: u32) -> ThunkId {
        let name = name.into();
        ThunkId { name, version }
    }

    fn needs(thunk: ThunkId, arguments: Value) -> Vec<ThunkId> {
        let transaction = Transaction {
            id: TransactionId::from_u128(1),
            thunk,
            arguments,
            footprint: Footprint::default(),
        };
        required(&transaction).collect()
    }

    #[test]
    fn a_guarded_transaction_needs_the_guarded_thunk_and_another_only_its_own() {
        let (inner, outer) = (thunk("transfer", 2), ThunkId::of::<Guarded>());
        assert_eq!(needs(inner.clone(), Value::default()), vec![inner.clone()]);
        let guarded = Guarded::new(&inner, Value::default(), Guards::default(), None);
        let arguments = codec::encode_value(&guarded).expect("small");
        assert_eq!(needs(outer.clone(), arguments), [outer.clone(), inner]);
        assert_eq!(needs(outer.clone(), "no such arguments".into()), [outer]);
    }
}
