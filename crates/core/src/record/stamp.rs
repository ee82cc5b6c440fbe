//! How a coordinator puts a transaction under the rules of evaluation.
//!
//! A logged record evaluates alike in every release, and clients do not know the level. So the
//! coordinator settles the rules before the record is logged.

use super::header::Encoding;
use super::submitted::Submitted;
use crate::codec::{decode_value, encode_value};
use crate::key::{Key, history};
use crate::rules::Rules;
use crate::thunk::job::failures;
use crate::thunk::{
    Collect, Delete, DeleteRange, DeleteRanges, Level, Operation, Operations, Refuse, Thunk, protected,
};
use crate::transaction::{ThunkId, Transaction};

/// Prepares a transaction for the log of a cluster at `level`.
///
/// Up to level 6, the rules of a bare call do not protect the catalog and the schedule. But such a
/// call declares what it writes, so one that would write there is replaced by one that does what
/// the latest rules demand.
pub fn stamp(transaction: &mut Transaction, level: Level) {
    let rules = Rules::at(level);
    transaction.header.encoding = Encoding::at(level);
    if transaction.header.encoding == Encoding::Legacy {
        // That encoding has no room for it, and this node must hold the same record as its peers.
        transaction.header.caller = None;
    }
    if transaction.call.terms().is_some() || transaction.call.is_switch() {
        transaction.header.rules = rules;
        return;
    }
    if rules >= Rules::Level7 && transaction.call.is_bare() {
        transaction.header.rules = rules;
    }

    // The entries of a history are protected, and expire like rows.
    let collects = |key: &Key| {
        rules >= Rules::Level7 && transaction.call.thunk.name == Collect::NAME && history::row_in(key).is_some()
    };
    let mut writes = transaction.footprint.writes.iter();
    if let Some(key) = writes.find(|key| protected::is_protected(key) && !collects(key))
        && !only_deletes_failures(transaction)
    {
        let reason = protected::protection(&transaction.call.thunk, key);
        replace_call(transaction, &Refuse { reason });
        return;
    }

    if transaction.call.thunk.name == DeleteRange::NAME
        && let Ok(DeleteRange { range }) = decode_value(&transaction.call.arguments)
        && !failures().covers(&range)
    {
        let ranges = protected::unprotected(&range.of_users());
        if ranges != [range.of_users()] {
            replace_call(transaction, &DeleteRanges { ranges });
        }
    }
}

/// Whether deleting failures of jobs is all that a bare call does to protected keys.
fn only_deletes_failures(transaction: &Transaction) -> bool {
    let call = &transaction.call;
    if !call.is_bare() {
        return false;
    }
    let puts_protected =
        |one: &Operation| matches!(one, Operation::Write(entry) if protected::is_protected(&entry.key));
    let only_deletes = match &*call.thunk.name {
        Delete::NAME => true,
        Operations::NAME => {
            decode_value(&call.arguments).is_ok_and(|Operations { operations }| !operations.iter().any(puts_protected))
        }
        _ => false,
    };
    let failures = failures();
    let mut writes = transaction.footprint.writes.iter();
    only_deletes && writes.all(|key| !protected::is_protected(key) || failures.contains(key))
}

/// The footprint stays, because it says which group remembers the outcome.
fn replace_call<T: Thunk>(transaction: &mut Transaction, thunk: &T) {
    let arguments = encode_value(thunk).expect("a few keys are short");
    transaction.call = Submitted::bare(ThunkId::of::<T>(), arguments);
}
