//! The code that a transaction needs on the nodes that evaluate it.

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::id::TransactionId;
    use crate::key::Value;
    use crate::thunk::{Guarded, Guards};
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
