//! Effects outside the database, such as a payment or a mail, that follow a commit.

pub mod attempt;
mod definition;
pub mod steps;

pub use crate::thunk::action_queue::{ActionId, Pending};
pub use definition::{Action, ActionError, Failed, Run};
/// The function takes a [`Run`] and the arguments, and returns a `Result` with an [`ActionError`].
/// As with a thunk, the attribute makes a type with the function's name in `UpperCamelCase`, and
/// the function then returns a value of that type. All options may be left out:
///
/// | option | default |
/// |---|---|
/// | `name = "pay.charge"`: see [`Action::NAME`] | the name of the function |
/// | `attempts = 5`: see [`Action::ATTEMPTS`] | 20 |
/// | `timeout = "2m"`, in `ms`, `s`, `m` or `h`: see [`Action::TIMEOUT`] | 30 s |
/// | `backoff = "200ms"`: see [`Action::BACKOFF`] | 1 s |
/// | `then = charged`: a `#[thunk]` that takes the action and a `Result` of its output or [`Failed`] | none |
#[cfg(feature = "macros")]
pub use plimsoll_macros::action;

use crate::table::{KeyError, Table, TableKey};
use crate::thunk::job::{self, JobId};

/// The actions whose results are not committed yet. Programs may read and watch this table.
pub const ACTIONS: Table<ActionId, Pending> = Table::new(job::ACTIONS);

/// The sixteen bytes of the id.
impl TableKey for ActionId {
    type Borrowed<'a> = Self;

    fn borrowed(&self) -> Self {
        *self
    }

    fn encode(key: Self, out: &mut Vec<u8>) {
        JobId::encode(key.0, out);
    }

    fn decode(bytes: &mut &[u8]) -> Result<Self, KeyError> {
        JobId::decode(bytes).map(Self)
    }

    fn describe(out: &mut Vec<u8>) {
        JobId::describe(out);
    }
}
