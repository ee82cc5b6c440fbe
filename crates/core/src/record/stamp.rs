//! How a coordinator puts a transaction under the rules of evaluation.
//!
//! A logged record evaluates alike in every release, and clients do not know the level. So the
//! coordinator writes the rules into the record before it is logged.

use super::rules::SWITCH_VERSION;
use super::wrapped::Wrapped;
use crate::codec::{decode_value, encode_value};
use crate::thunk::build::is_switch;
use crate::thunk::job::failures;
use crate::thunk::{Delete, DeleteRange, DeleteRanges, Operation, Operations, Refuse, Thunk, protected};
use crate::transaction::{ThunkId, Transaction};

/// Stamps a wrapper. A bare record has no room for a stamp, but declares what it writes: if that is
/// protected, the record is replaced by one that does what the rules demand.
pub fn stamp(transaction: &mut Transaction) {
    if Wrapped::is(&transaction.thunk) {
        return Wrapped::stamp(&mut transaction.arguments);
    }
    if is_switch(&transaction.thunk) {
        transaction.thunk.version = SWITCH_VERSION;
        return;
    }
    if let Some(key) = transaction
        .footprint
        .writes
        .iter()
        .find(|key| protected::is_protected(key))
        && !only_deletes_failures(transaction)
    {
        let reason = protected::protection(&transaction.submitted_thunk(), key);
        replace(transaction, &Refuse { reason });
    } else if transaction.thunk.name == DeleteRange::NAME
        && let Ok(DeleteRange { range }) = decode_value(&transaction.arguments)
        && !failures().covers(&range)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::TransactionId;
    use crate::key::Value;
    use crate::record::rules::Rules;
    use crate::record::{Keys, Submitted};
    use crate::thunk::build::switch;
    use crate::transaction::Footprint;

    fn record(thunk: ThunkId, arguments: Value) -> Transaction {
        Transaction {
            id: TransactionId::from_u128(1),
            thunk,
            arguments,
            footprint: Footprint::new(),
        }
    }

    fn rules_of(record: &Transaction) -> Rules {
        let call = Submitted::parse(&record.thunk, &record.arguments);
        assert_eq!(call.error(), None);
        call.rules()
    }

    /// These bytes are logged, so they are part of the format.
    #[test]
    fn a_wrapper_gets_the_latest_stamp_whatever_stamp_it_came_with() {
        let stamps = [
            (0x00, Rules::Wrapped),
            (0x04, Rules::Stamped),
            (0x0c, Rules::Level5),
            (0x1c, Rules::Level6),
        ];
        // A version beyond one byte needs the general encoding.
        for (version, kind) in [(1, 2), (256, 0)] {
            for (bits, rules) in stamps {
                let name = "pay".into();
                let wrapped = Wrapped::new(ThunkId { name, version }, Value::from("xy"), Keys::Open).encode();
                let arguments = Value::joined([&[kind | bits], &wrapped.as_bytes()[1..]]);
                let mut record = record(Wrapped::id(), arguments);
                assert_eq!(rules_of(&record), rules);
                stamp(&mut record);
                assert_eq!(record.arguments.as_bytes()[0], kind | 0x1c);
                assert_eq!(rules_of(&record), Rules::LATEST);
            }
        }
    }

    #[test]
    fn a_switch_names_its_rules_by_its_version() {
        for (version, rules) in [(1, Rules::Stamped), (2, Rules::Level5), (3, Rules::Level6)] {
            let mut record = record(ThunkId { version, ..switch() }, Value::default());
            assert_eq!(rules_of(&record), rules);
            stamp(&mut record);
            assert_eq!((record.thunk.version, rules_of(&record)), (3, Rules::LATEST));
        }
    }
}
