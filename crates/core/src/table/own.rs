//! A table as one build of a program has it, compared with the catalog.

use crate::key::{Key, Value};
use crate::table::Definition;
use crate::table::catalog::TableState;
use crate::table::declaration::Declare;
use crate::transaction::ThunkId;

/// A table as one build of a program has it.
#[derive(Clone, Copy, Debug)]
pub struct OwnTable<'a> {
    /// The table.
    pub table: &'a Definition,
    /// Tells builds of the program apart.
    pub build: u64,
}

impl OwnTable<'_> {
    /// The call that enters the table into the catalog. If this build has `checked` all rows
    /// itself, that says whether they are to be rewritten.
    pub fn declaration(self, checked: Option<bool>) -> (ThunkId, Value) {
        let build = self.table.build_of(self.build);
        let arguments = crate::codec::encode_value(&Declare { build, checked }).unwrap_or_default();
        (self.table.thunk(), arguments)
    }

    /// The thunk with which logs of level 3 declare the table. Nothing submits it any more.
    pub fn former_thunk(self) -> ThunkId {
        self.table.former_thunk()
    }

    /// Whether the rows cannot be read by the earlier type once this one has been declared.
    pub fn is_one_way(self, state: &TableState) -> bool {
        self.table.is_one_way(state)
    }

    /// Whether its [declaration](Self::declaration) has taken effect.
    pub fn is_adopted_in(self, state: &TableState) -> bool {
        self.table.is_adopted_in(state)
    }

    /// Whether this build may have changed the type of the rows in a way that the catalog cannot
    /// see.
    pub fn needs_check(self, state: &TableState) -> bool {
        self.table.needs_check(state, self.build)
    }

    /// Whether the catalog has this definition, with the same earlier types.
    pub fn is_unchanged_in(self, state: &TableState) -> bool {
        self.table.is_unchanged_in(state)
    }

    /// The check of a stored row that a build under this `state` makes. It returns whether the row
    /// needs an alias or a conversion, or how the type would misread it.
    pub fn row_check(self, state: &TableState) -> impl Fn(&Key, &Value) -> Result<bool, String> {
        let evidence = Definition::evidence(state);
        move |key, value| self.table.check_row((key, value), evidence, 1)
    }

    /// The keys that a stored row claims in unique indexes.
    pub fn unique_keys(self, key: &Key, value: &Value) -> Vec<Key> {
        self.table.unique_keys((key, value))
    }

    /// The type of the keys of an index, if the table has it.
    pub fn index_key_type(&self, index: &str) -> Option<crate::table::KeyType<'_>> {
        self.table.index_key_type(index)
    }
}

/// Whether the last build of a table has ended with problems.
pub fn has_failed(state: &TableState) -> bool {
    state.building.is_none() && !state.problems.is_empty()
}
