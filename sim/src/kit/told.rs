//! What clients submitted and how they were answered, with its types.

use plimsoll::id::TransactionId;
use plimsoll::thunk::Thunk;
use plimsoll::time::Timestamp;
use plimsoll::transaction::Outcome;
use plimsoll::transaction::ThunkId;
use plimsoll_core::codec;

use super::seen::{Seen, Sent};
use crate::client::Reply;

/// All that clients submitted in a run, and their answers.
pub struct Told<'a> {
    seen: &'a Seen,
}

/// One transaction as its client knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call<T, O> {
    /// The id under which it was submitted.
    pub id: TransactionId,
    /// What was submitted.
    pub submitted: T,
    /// What its client was told.
    pub end: CallEnd<O>,
}

/// What a client was told of its transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallEnd<O> {
    /// The transaction took effect exactly once, and every later strict read sees it.
    Committed {
        /// Where it took effect.
        at: Timestamp,
        /// Its output.
        output: O,
    },
    /// The transaction has no effect, and never will: the thunk refused, the client cancelled it,
    /// or a node did not take it.
    Nothing(String),
    /// The client never learned the outcome.
    Unknown,
}

impl<'a> Told<'a> {
    pub(super) fn new(seen: &'a Seen) -> Self {
        Self { seen }
    }

    /// Returns the transactions of thunk `T`, in the order of their ids, including those of the
    /// set-up.
    ///
    /// For staged transactions, `T` is the thunk with which a run of the stages ended. Each run is
    /// a transaction of its own, and a stale run has no effect. Runs in which the stages refused
    /// are transactions of [`Refuse`](plimsoll::thunk::Refuse).
    pub fn of<T: Thunk>(&self) -> Vec<Call<T, T::Output>> {
        self.seen.submitted.keys().filter_map(|id| self.call(*id)).collect()
    }

    /// Returns the transaction with this id, if it is of thunk `T`.
    pub(super) fn call<T: Thunk>(&self, id: TransactionId) -> Option<Call<T, T::Output>> {
        let Sent::Call(call) = self.seen.submitted.get(&id)? else {
            return None;
        };
        // Clients of another build may give arguments that this type lacks.
        let submitted = (call.thunk == ThunkId::of::<T>()).then(|| codec::decode_value(&call.arguments).ok())??;
        Some(Call {
            id,
            submitted,
            end: match self.seen.replies.get(&id) {
                Some(Reply::Committed { at, output }) => CallEnd::Committed {
                    at: *at,
                    output: plimsoll_engine::client::output::<T>(&Outcome::Committed(output.clone()))
                        .ok()?
                        .ok()?,
                },
                Some(Reply::Aborted(abort) | Reply::Stale { abort, .. }) => CallEnd::Nothing(abort.to_string()),
                Some(Reply::Refused(why)) => CallEnd::Nothing(why.clone()),
                Some(Reply::Unknown(_) | Reply::Rows { .. } | Reply::Passed) | None => CallEnd::Unknown,
            },
        })
    }
}
