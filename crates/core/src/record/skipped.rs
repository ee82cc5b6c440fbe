//! The thunk that is evaluated in place of a transaction that a decree skips.
//!
//! No registry holds it, and no client can submit it. The protocol puts it where the record was,
//! and every registry knows its outcome.

use crate::key::Value;
use crate::transaction::{ThunkId, Transaction};

/// The thunk of a transaction that is skipped. It touches nothing, and aborts with
/// [`Abort::Skipped`](crate::transaction::Abort::Skipped).
#[derive(Clone, Copy, Debug)]
pub struct Skipped;

impl Skipped {
    const NAME: &'static str = "plimsoll.skipped";

    /// Whether `thunk` is this thunk.
    pub fn is(thunk: &ThunkId) -> bool {
        &*thunk.name == Self::NAME
    }

    /// The transaction that is evaluated in place of `transaction`, under the same id. It keeps
    /// the footprint, and so the same groups take part and give the same contributions.
    pub fn in_place_of(transaction: &Transaction) -> Transaction {
        Transaction {
            id: transaction.id,
            thunk: ThunkId {
                name: Self::NAME.into(),
                version: 1,
            },
            arguments: Value::default(),
            footprint: transaction.footprint.clone(),
        }
    }
}
