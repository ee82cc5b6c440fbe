//! What one client remembers: its own transactions, and how they were answered.

use plimsoll::id::TransactionId;
use plimsoll::thunk::Thunk;

use super::seen::Seen;
use super::told::{Call, Told};

/// What one client has submitted so far, and what it was told. It has nothing of other clients.
///
/// Each run begins with empty memories. A closure of
/// [`Kit::remembering`](super::Kit::remembering) gets that of the client whose turn it is.
pub struct Memory<'a> {
    client: usize,
    own: &'a [TransactionId],
    told: Told<'a>,
}

impl<'a> Memory<'a> {
    pub(super) fn new(seen: &'a Seen, client: usize) -> Self {
        Self {
            client,
            own: seen.by_client.get(&client).map_or(&[], Vec::as_slice),
            told: Told::new(seen),
        }
    }

    /// The number of the client, above 0. It stays the same for the whole run.
    pub fn client(&self) -> u64 {
        self.client as u64
    }

    /// Returns the client's transactions of thunk `T`, oldest first. Staged transactions count as
    /// in [`Told::of`].
    pub fn of<T: Thunk>(&self) -> Vec<Call<T, T::Output>> {
        self.own.iter().filter_map(|id| self.told.call(*id)).collect()
    }

    /// Returns the client's latest transaction, if that is of thunk `T`.
    pub fn last<T: Thunk>(&self) -> Option<Call<T, T::Output>> {
        self.told.call(*self.own.last()?)
    }
}
