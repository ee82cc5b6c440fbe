//! The history of rows: what each change has replaced, and which call has made it.
//!
//! A transaction that changes a row of such a table also writes an *entry* with the earlier value,
//! under the row's key and its own timestamp. An entry is an ordinary value that expires, so
//! digests, backups and the cost limit cover it. It is written where every write passes
//! (`thunk/evaluation/history.rs`), so no way of writing a row has to know of it.
//!
//! The row at a time is what the next entry has replaced, or else the present row. That holds only
//! if no entry in between is missing, and the table's *state* says when one may be. Tests:
//! `tests/table/history.rs`, and under faults `sim/tests/history.rs`.

pub(crate) mod entry;
mod in_queries;
pub mod reading;
pub(crate) mod state;

pub use reading::{ChangeKind, RowChange};

use super::{Definition, Table};
use crate::key::Value;
use state::State;

impl<K, V, I> Table<K, V, I> {
    /// The same table, whose changes are kept for so many seconds. `#[row(history = "..")]` calls
    /// this.
    #[doc(hidden)]
    pub const fn keeping_history(mut self, seconds: u32) -> Self {
        self.history_s = seconds;
        self
    }
}

#[doc(hidden)]
impl Definition {
    pub(crate) fn has_history(&self) -> bool {
        self.history_s > 0
    }

    /// What a deploy of this definition does to the table's history, which has this stored state.
    pub fn history_change(&self, stored: Option<&Value>) -> Option<String> {
        let before_s = stored.and_then(State::of).map_or(0, |state| state.kept_s());
        let table = self.name;
        match self.history_s {
            same if same == before_s => None,
            0 => Some(format!("table {table} stops keeping its history")),
            seconds => Some(format!(
                "table {table} keeps its further changes for {}",
                shown(seconds)
            )),
        }
    }
}

/// A time as the attribute has it.
fn shown(seconds: u32) -> String {
    let mut units = [('d', 86_400), ('h', 3_600), ('m', 60)].into_iter();
    let (unit, length) = units
        .find(|(_, length)| seconds.is_multiple_of(*length))
        .unwrap_or(('s', 1));
    format!("{}{unit}", seconds / length)
}
