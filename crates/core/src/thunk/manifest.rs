//! What a program has registered at its start, which is all that its code may use.
//!
//! A refusal inside a thunk must be the same on every replica. The build that a record names fixes
//! this list, whereas the registry itself grows at different moments on different nodes. So a thunk
//! that is added later counts from the record that enters it into [`ADDED`].
//! Tests: `tests/table/registered.rs`.

use std::collections::{BTreeMap, BTreeSet};

use super::build::Build;
use crate::key::Key;
use crate::table::{Definition, Table};
use crate::transaction::ThunkId;

/// The thunks that were registered at run time, by the hash of the manifest that lacks them.
pub(crate) const ADDED: Table<(u64, String, u32), ()> = Table::new("~plimsoll.registered");

#[derive(Debug)]
pub(crate) struct Manifest {
    pub(crate) tables: Vec<&'static str>,
    /// The same tables with their code, for the rows that tools write.
    pub(crate) definitions: Vec<Definition>,
    /// Each index, with a table that maintains it.
    pub(crate) indexes: BTreeMap<&'static str, &'static str>,
    pub(crate) thunks: BTreeSet<ThunkId>,
    pub(crate) actions: BTreeSet<&'static str>,
    /// The tables with migrations for which calls wait, each with the names of those.
    pub(crate) migrating: Vec<(&'static str, Vec<&'static str>)>,
    /// The tables that keep a history.
    pub(super) histories: Vec<&'static str>,
    pub(super) hash: u64,
}

/// The program that runs a query.
#[derive(Clone, Copy, Debug)]
pub struct Program<'a> {
    pub(super) build: Option<Build>,
    pub(super) manifest: Option<&'a Manifest>,
}

impl Manifest {
    /// The key that says that `thunk` was added to this program.
    pub(crate) fn key_of_addition(&self, thunk: &ThunkId) -> Key {
        ADDED.key((self.hash, &thunk.name, thunk.version))
    }
}
