//! The record by which a group deletes contributions that no other group needs any more.

use crate::id::TransactionId;
use crate::key::{Key, SYSTEM_PREFIX, Value};
use crate::record::Submitted;
use crate::time::Hlc;
use crate::transaction::{Footprint, ThunkId, Transaction};

/// Deletes the oldest contributions at or below this bound. A front issues it in one group. It is a
/// record, so all replicas delete the same ones at the same timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Forget(pub Hlc);

const NAME: &str = "plimsoll.forget";

impl Forget {
    /// How many rows one such record deletes, if there are as many.
    pub const AT_ONCE: usize = 1_024;

    /// The key under which each group notes up to where it has deleted.
    pub fn key() -> Key {
        Key::new([&SYSTEM_PREFIX[..], b"forgotten"].concat())
    }

    /// What the transaction deletes; none if it is a client's. No client can name the key.
    pub fn of(transaction: &Transaction) -> Option<Self> {
        if &*transaction.call.thunk.name != NAME || transaction.footprint.writes != [Self::key()] {
            return None;
        }
        let bits = transaction.call.arguments.as_bytes().try_into().ok()?;
        Some(Self(Hlc::from_bits(u64::from_be_bytes(bits))))
    }

    /// The transaction. No outcome is kept for its id.
    pub fn transaction(self) -> Transaction {
        let id = TransactionId::from_u128(self.0.bits().into());
        let name = NAME.into();
        let call = Submitted::bare(ThunkId { name, version: 1 }, Value::new(self.0.bits().to_be_bytes()));
        Transaction::new(id, call, Footprint::new().write(Self::key()))
    }
}
