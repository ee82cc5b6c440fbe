//! Built-in thunks, for programs without thunks of their own.
//!
//! They are in these modules:
//!
//! - `plain`: they take effect whatever the keys hold.
//! - `merge`: they combine an operand with the stored value.
//! - `conditional` and `write`: they depend on the stored value, for one key or for several, each
//!   with its own intent.
//! - `operations`: several operations as one transaction.
//! - `orders`: they change more than a transaction can name.
//!
//! Tests: `tests/thunks/builtin.rs` and `tests/thunks/intents.rs`.

pub mod administer;
mod conditional;
mod merge;
mod operations;
mod orders;
mod plain;
mod refuse;
pub mod restore;
mod sorted;
mod write;

pub use conditional::{CompareAndSet, PutIfAbsent};
pub use merge::{Append, Increment, Merge};
pub use operations::{Gave, Operation, Operations};
pub use orders::{Collect, DeleteRange, DeleteRanges, Order, Restoring};
pub use plain::{Delete, Get, Put};
pub use refuse::Refuse;
pub use write::{Entry, Expected, Intent, Write, Written};

use super::level::Raise;
use super::{Registry, RegistryError, Resolve, RunFailed, legacy};
use crate::feed::{Advance, GroupAdvance};
use crate::table::deletion::DeleteLater;
use administer::Administer;

/// Adds every thunk of this module, [`Resolve`], and those that the database submits itself to
/// `registry`.
///
/// # Errors
///
/// A thunk of the same name is registered already, or `registry` is full.
pub fn register_builtins(registry: &mut Registry) -> Result<(), RegistryError> {
    registry.add::<Get>()?.add::<Put>()?.add::<Delete>()?;
    registry
        .add::<CompareAndSet>()?
        .add::<PutIfAbsent>()?
        .add::<Write>()?
        .add::<Increment>()?;
    registry.add::<Append>()?.add::<Merge>()?.add::<Operations>()?;
    registry.add::<Resolve>()?;
    legacy::register(registry)?;
    registry.add::<Raise<7>>()?;
    registry.add::<DeleteLater>()?;
    registry.add::<DeleteRange>()?.add::<Restoring>()?.add::<RunFailed>()?;
    registry.add::<DeleteRanges>()?.add::<Collect>()?.add::<Administer>()?;
    registry
        .add::<restore::Erase>()?
        .add::<Advance>()?
        .add::<GroupAdvance>()?;
    Ok(())
}
