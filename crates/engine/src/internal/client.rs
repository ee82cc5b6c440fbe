//! The state machines that a handle runs for reads and tables, in the runtime and the simulator.

pub use crate::client::paging::{PageCursor, PageRequest, Paged, PartialRead};
pub use crate::client::quorum_read::{
    Candidate, Dated, QuorumRead, ReadBug, Step, Verdict, Witnesses, covering_mode, local_mode, testified_mode,
    testimony_timeout,
};
pub use crate::client::tables::{Chore, Upkeep, failed_jobs, waking};

use plimsoll_core::codec::DecodeError;
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::Value;
use plimsoll_core::thunk::{Registry, Thunk};
use plimsoll_core::transaction::{Abort, Outcome};
use plimsoll_core::transaction::{ThunkId, Transaction};

/// A call in the wrapper, whose footprint is left to the node that takes it unless the call
/// [`is_plainly_open`]; `None` if the handle must admit it itself.
pub fn wrap_unchecked(
    registry: &Registry,
    id: TransactionId,
    called: (&ThunkId, &Value),
    is_plainly_open: bool,
) -> Option<Transaction> {
    crate::client::wrap_unchecked(registry, id, called, is_plainly_open)
}

/// Whether nodes refuse this thunk from clients.
#[inline]
pub fn is_internal(registry: &Registry, thunk: &ThunkId) -> bool {
    registry.is_internal(thunk)
}

/// Whether a thunk is an open transaction that needs no check. Its footprint is then all keys.
pub fn is_plainly_open<T: Thunk>(registry: &Registry, thunk: &T) -> bool {
    crate::client::is_plainly_open(registry, thunk)
}

/// Like [`crate::client::output`], compiled once for all thunks whose output is an `O`.
///
/// # Errors
///
/// The output is of another type.
pub fn output_as<O: serde::de::DeserializeOwned>(outcome: &Outcome) -> Result<Result<O, Abort>, DecodeError> {
    crate::client::output_as(outcome)
}
