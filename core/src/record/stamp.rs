//! How a coordinator puts a transaction under the rules of its cluster's level.
//!
//! A logged record evaluates alike in every release, and clients do not know the level. So the
//! coordinator writes the rules into the record before it is logged.

use super::wrapped::Wrapped;
use crate::codec::{decode_value, encode_value};
use crate::thunk::build::{REVISED_SWITCH, is_switch};
use crate::thunk::job::failures;
use crate::thunk::{Delete, DeleteRange, DeleteRanges, Level, Operation, Operations, Refuse, Thunk, protected};
use crate::transaction::{ThunkId, Transaction};

/// Stamps a wrapper. A bare record has no room for a stamp, but declares what it writes: if that is
/// protected, the record is replaced by one that does what the rules demand.
pub fn stamp(transaction: &mut Transaction, level: Level) {
    if level >= Level::SECOND_STAMP && is_switch(&transaction.thunk) {
        transaction.thunk.version = REVISED_SWITCH;
    }
    if Wrapped::is(&transaction.thunk) {
        return Wrapped::stamp(&mut transaction.arguments, level);
    }
    if level < Level::SCHEMAS || is_switch(&transaction.thunk) {
        return;
    }
    let may_delete_failures = level >= Level::SECOND_STAMP;
    if let Some(key) = transaction
        .footprint
        .writes
        .iter()
        .find(|key| protected::is_protected(key))
        && !(may_delete_failures && only_deletes_failures(transaction))
    {
        let reason = protected::protection(&transaction.submitted_thunk(), key);
        replace(transaction, &Refuse { reason });
    } else if transaction.thunk.name == DeleteRange::NAME
        && let Ok(DeleteRange { range }) = decode_value(&transaction.arguments)
        && !(may_delete_failures && failures().covers(&range))
    {
        let ranges = protected::unprotected(&range.of_users());
        if ranges != [range.of_users()] {
            replace(transaction, &DeleteRanges { ranges });
        }
    }
}

/// Whether deleting failures of jobs is all that a bare record does to protected keys.
fn only_deletes_failures(transaction: &Transaction) -> bool {
    let puts_protected =
        |one: &Operation| matches!(one, Operation::Write(entry) if protected::is_protected(&entry.key));
    let only_deletes = match &*transaction.thunk.name {
        Delete::NAME => true,
        Operations::NAME => decode_value(&transaction.arguments)
            .is_ok_and(|Operations { operations }| !operations.iter().any(puts_protected)),
        _ => false,
    };
    let (failures, mut writes) = (failures(), transaction.footprint.writes.iter());
    only_deletes && writes.all(|key| !protected::is_protected(key) || failures.contains(key))
}

/// The footprint stays, because it says which group remembers the outcome.
fn replace<T: Thunk>(transaction: &mut Transaction, thunk: &T) {
    transaction.thunk = ThunkId::of::<T>();
    transaction.arguments = encode_value(thunk).expect("a few keys are short");
}
