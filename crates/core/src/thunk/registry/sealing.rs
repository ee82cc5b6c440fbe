//! Ends the registration of a program, and gives it its [`Manifest`].

use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::Registry;
use crate::codec::plain_value;
use crate::key::Value;
use crate::thunk::administer::Administer;
use crate::thunk::manifest::{Manifest, Program};
use crate::transaction::ThunkId;

#[doc(hidden)]
impl Registry {
    /// Ends the registration of a program. Its code may then use only what the registry has now.
    pub fn seal(&mut self) {
        let tables = Vec::from_iter(self.tables().map(|table| table.name()));
        let indexes = self
            .maintained()
            .flat_map(|table| table.indexes().into_iter().map(|index| (index, table.table())));
        let migrating = self.tables().map(|table| (table.name(), table.awaited_migrations()));
        let with_history = self.tables().filter(|table| table.has_history());
        self.manifest = Some(Arc::new(Manifest {
            tables,
            definitions: self.tables().cloned().collect(),
            indexes: indexes.collect(),
            thunks: self.ids().cloned().collect(),
            actions: self.actions.keys().copied().collect(),
            migrating: migrating.filter(|(_, names)| !names.is_empty()).collect(),
            histories: Vec::from_iter(with_history.map(|table| table.name())),
            hash: xxh3_64(plain_value(&Vec::from_iter(self.ids())).as_bytes()),
        }));
    }

    pub(crate) fn manifest(&self) -> Option<&Manifest> {
        self.manifest.as_deref()
    }

    /// What a query needs to know of this program.
    pub fn program(&self) -> Program<'_> {
        Program {
            build: self.build(),
            manifest: self.manifest(),
        }
    }

    /// The call after which the program may schedule a thunk that it has registered at run time.
    pub fn addition_of(&self, thunk: &ThunkId) -> Option<Administer> {
        let key = self.manifest.as_ref()?.key_of_addition(thunk);
        Some(Administer::Load(vec![(key, Some(Value::default()))]))
    }
}
