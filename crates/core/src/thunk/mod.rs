//! Thunks: transactions as deterministic functions.

mod access;
pub mod action_queue;
pub mod action_tally;
#[cfg(feature = "arrow")]
pub mod arrow;
pub mod build;
mod builtin;
mod coarse;
pub mod coldness;
mod cost;
pub mod details;
pub mod draws;
mod evaluation;
pub mod expiry;
mod footprint;
mod formats;
mod guards;
pub mod ignored;
pub mod interface;
mod invocation;
pub mod job;
mod legacy;
mod level;
mod live;
pub mod lookahead;
mod manifest;
pub mod meter;
mod operator;
mod partitions;
pub mod protected;
pub mod query;
mod registry;
mod repetition;
mod reservation;
mod resolve;
pub mod running;
mod scanned;
mod schedule;
pub mod schema;
mod shown;
pub mod unwind;
mod view;
mod writes;

pub use builtin::{
    Append, Collect, CompareAndSet, Delete, DeleteRange, Entry, Expected, Gave, Get, Increment, Intent, Merge,
    Operation, Operations, Order, Put, PutIfAbsent, Write, Written, register_builtins, restore,
};
pub use builtin::{DeleteRanges, Restoring};
pub use cost::Effects;
pub(crate) use evaluation::Gathered;
pub use evaluation::{Evaluation, other_type};

pub use crate::key::Direction;
pub use crate::record::{Keys, Retry, Stages, Submitted, Terms};
pub use builtin::Refuse;
pub use builtin::administer;
pub(crate) use builtin::administer::needs_stamp;
pub use formats::FormatError;
pub use guards::{Guards, Seen};
pub use job::Agenda;
pub use job::RESERVED_PREFIX;
pub use legacy::Guarded;
pub use level::Level;
pub use operator::{Operator, OperatorError};
pub use partitions::Partitions;
pub use query::QueryFn;
/// The traits with the methods of [`Evaluation::rng`]. Their results never change: a database does
/// not open with a version of `rand` that gives other ones.
#[doc(no_inline)]
pub use rand::{
    Rng, RngExt,
    seq::{IndexedRandom, SliceRandom},
};
pub(crate) use registry::{Destination, Maintenance, Readability};
pub use registry::{FootprintError, Registry, RegistryError, ThunkList, UnknownThunk, registry_at};
pub use reservation::{Reservation, Reservations, Reserve};
pub use resolve::{Resolution, Resolve};
pub use schedule::RunFailed;
pub use unwind::catch;
pub use view::{Portion, View};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::transaction::{Abort, Footprint};

/// A transaction's deterministic code. A value of the type holds the arguments.
///
/// `#[thunk]` implements this trait for a function, and that thunk may touch any key unless it
/// declares some. An implementation by hand must either declare its keys in a
/// [footprint](Thunk::footprint), as this one does, or set [`FINDS_KEYS`](Thunk::FINDS_KEYS):
///
/// ```
/// # use plimsoll_core as plimsoll;
/// use plimsoll::key::{Key, Value};
/// use plimsoll::thunk::{Evaluation, Thunk};
/// use plimsoll::transaction::{Abort, Footprint};
/// use serde::{Deserialize, Serialize};
///
/// /// Renames a user, unless the name is empty.
/// #[derive(Serialize, Deserialize)]
/// struct Rename {
///     user: String,
///     name: String,
/// }
///
/// impl Thunk for Rename {
///     const NAME: &'static str = "rename";
///     const VERSION: u32 = 1;
///     type Output = Option<String>;
///
///     fn footprint(&self) -> Footprint {
///         Footprint::new().write(Key::from(self.user.as_str()))
///     }
///
///     fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Option<String>, Abort> {
///         if self.name.is_empty() {
///             return Err(Abort::Refused("a name is not empty".into()));
///         }
///         let key = Key::from(self.user.as_str());
///         let before = evaluation.get(&key)?;
///         evaluation.put(&key, Value::from(self.name.as_str()))?;
///         Ok(before.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()))
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a transaction: it does not implement `Thunk`",
    label = "not a thunk",
    note = "write a function with `#[thunk]`, or implement `plimsoll::thunk::Thunk` by hand, \
            or use a built-in one, such as `plimsoll::thunk::Put`"
)]
pub trait Thunk: Serialize + DeserializeOwned + 'static {
    /// The name under which the thunk is registered, unique within a cluster. It has 1 to
    /// [`THUNK_NAME_BYTES_MAX`](crate::limits::THUNK_NAME_BYTES_MAX) bytes, and does not begin with
    /// [`RESERVED_PREFIX`].
    const NAME: &'static str;
    /// Tells apart thunks of one name that are registered side by side. An edit needs no new one.
    const VERSION: u32;
    /// What the thunk returns to the client.
    type Output: Serialize + DeserializeOwned;

    /// Whether the thunk finds its keys as it runs. Then it may touch any key, and needs no
    /// [footprint](Thunk::footprint).
    ///
    /// Such an *open transaction* is submitted once and evaluated in its turn, so its keys may
    /// depend on what it reads and on [`now`](Evaluation::now). It is repeated only if a
    /// staged transaction has reserved a key that it writes.
    ///
    /// With groups, a dry run first finds the partitions that it claims.
    const FINDS_KEYS: bool = false;

    /// A hash of the thunk's source, which `#[thunk]` computes. If two nodes have different ones
    /// for the same name and version, they warn of it. `None` leaves the thunk out of that
    /// comparison.
    const BODY_HASH: Option<u64> = None;

    /// Whether nodes refuse it from clients, which `#[thunk(internal)]` asks for.
    #[doc(hidden)]
    const __IS_INTERNAL: bool = false;

    /// Reads encoded arguments back without keeping their lists, which `#[thunk]` can do because it
    /// has written their `Deserialize`.
    #[doc(hidden)]
    const __READS_BACK: Option<fn(&crate::key::Value) -> bool> = None;

    /// All that the thunk may touch, computed from its arguments alone. It must exist for all
    /// arguments, because a client may send any.
    ///
    /// The default is an empty footprint, which suits thunks that
    /// [find their keys](Thunk::FINDS_KEYS).
    fn footprint(&self) -> Footprint {
        Footprint::new()
    }

    /// The partitions of a thunk that [finds its keys](Thunk::FINDS_KEYS), which saves it a dry run
    /// in a database with groups. It may still touch other keys, at the price of another record.
    fn named_partitions(&self) -> Partitions {
        Partitions::default()
    }

    /// Computes the output and the writes.
    ///
    /// # Errors
    ///
    /// The thunk refuses ([`Abort::Refused`]), or a call of the evaluation fails: return such an
    /// error with `?`. After an error the transaction has no effect.
    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Self::Output, Abort>;

    /// The function's own error type, which the attribute notes for generated clients.
    #[doc(hidden)]
    fn __refusal_type() -> Option<schema::probe::Probed> {
        None
    }
}
