//! What Plimsoll's other crates need of the core, and programs must not use.
//!
//! `plimsoll` re-exports every other module, so whatever is `pub` there is promised for good. This
//! one may change in any release, which is why those crates depend on the core's exact version.

use plimsoll_core::key::{Key, Value};
use plimsoll_core::table::Definition;
use plimsoll_core::table::catalog::TableState;
use plimsoll_core::table::declaration::Declare;
use plimsoll_core::thunk::{Level, Registry};
use plimsoll_core::transaction::ThunkId;

pub mod actions;
pub mod builds;
pub mod client;
pub mod feeds;
pub mod fields;
pub mod figures;
pub mod groups;
pub mod healing;
pub mod reads;
pub mod rebuild;
pub mod restores;
pub mod schema;

pub use crate::replica::inspection::{Depth, Inspection, missing, open_verified};
pub use crate::replica::repair::{OTHER_CODE, lost, repair_versions};
pub use crate::replica::salvage::{LogDamage, salvage};
pub use feeds::feeds;
pub use plimsoll_core::codec::value::annex::{annex_at, is_expired_row, plain_at};
pub use plimsoll_core::record::stamp;
pub use plimsoll_core::table::deletion::DeleteLater;
pub use plimsoll_core::thunk::administer::Administer;
pub use plimsoll_core::thunk::draws::are_draws_unchanged;
pub use plimsoll_core::thunk::job::MAINTENANCE_PREFIX;
pub use plimsoll_core::thunk::protected::is_protected;
pub use plimsoll_core::thunk::restore::{Erase, FENCED};
pub use plimsoll_store::disk::stray::{is_empty_directory, is_stray_file};

/// Makes this thread encode rows and keep indexes by the general code alone, until the result is
/// dropped. No result may depend on that.
#[must_use]
pub fn without_shortcuts() -> impl Sized {
    plimsoll_core::codec::without_shortcuts()
}

/// The level with this number.
pub const fn level(number: u32) -> Level {
    Level::new(number)
}

/// The table that maintains an index which was registered like a table.
pub fn index_owner(registry: &Registry, index: &str) -> Option<&'static str> {
    registry.index_owner(index)
}

/// Makes a registry stand for the release of `level`, in tests of upgrades.
pub fn registry_at(registry: Registry, level: Level) -> Registry {
    registry.without_levels_above(level)
}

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
        let arguments = plimsoll_core::codec::encode_value(&Declare { build, checked }).unwrap_or_default();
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
    pub fn index_key_type(&self, index: &str) -> Option<plimsoll_core::table::KeyType<'_>> {
        self.table.index_key_type(index)
    }
}

/// Whether the last build of a table has ended with problems.
pub fn has_failed(state: &TableState) -> bool {
    state.building.is_none() && !state.problems.is_empty()
}
