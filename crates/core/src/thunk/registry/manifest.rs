//! What a program has registered at its start, which is all that its code may use.
//!
//! A refusal inside a thunk must be the same on every replica. The build that a record names fixes
//! this list, whereas the registry itself grows at different moments on different nodes. So a thunk
//! that is added later counts from the record that enters it into [`ADDED`].
//! Tests: `tests/table/registered.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::Registry;
use crate::codec::plain_value;
use crate::key::{Key, Value};
use crate::table::Table;
use crate::thunk::administer::Administer;
use crate::transaction::ThunkId;

/// The thunks that were registered at run time, by the hash of the manifest that lacks them.
pub(crate) const ADDED: Table<(u64, String, u32), ()> = Table::new("~plimsoll.registered");

#[derive(Debug)]
pub(crate) struct Manifest {
    pub(crate) tables: Vec<&'static str>,
    /// Each index, with a table that maintains it.
    pub(crate) indexes: BTreeMap<&'static str, &'static str>,
    pub(crate) thunks: BTreeSet<ThunkId>,
    pub(crate) actions: BTreeSet<&'static str>,
    /// The tables with migrations for which calls wait, each with the names of those.
    pub(crate) migrating: Vec<(&'static str, Vec<&'static str>)>,
    hash: u64,
}

impl Manifest {
    /// The key that says that `thunk` was added to this program.
    pub(crate) fn key_of_addition(&self, thunk: &ThunkId) -> Key {
        ADDED.key((self.hash, &thunk.name, thunk.version))
    }
}

#[doc(hidden)]
impl Registry {
    /// Ends the registration of a program. Its code may then use only what the registry has now.
    pub fn seal(&mut self) {
        let tables = Vec::from_iter(self.tables().map(|table| table.name()));
        let indexes = self
            .maintained()
            .flat_map(|table| table.indexes().into_iter().map(|index| (index, table.table())));
        let migrating = self.tables().map(|table| (table.name(), table.awaited_migrations()));
        self.manifest = Some(Arc::new(Manifest {
            tables,
            indexes: indexes.collect(),
            thunks: self.ids().cloned().collect(),
            actions: self.actions.keys().copied().collect(),
            migrating: migrating.filter(|(_, names)| !names.is_empty()).collect(),
            hash: xxh3_64(plain_value(&Vec::from_iter(self.ids())).as_bytes()),
        }));
    }

    pub(crate) fn manifest(&self) -> Option<&Manifest> {
        self.manifest.as_deref()
    }

    /// The call after which the program may schedule a thunk that it has registered at run time.
    pub fn addition_of(&self, thunk: &ThunkId) -> Option<Administer> {
        let key = self.manifest.as_ref()?.key_of_addition(thunk);
        Some(Administer::Load(vec![(key, Some(Value::default()))]))
    }
}
