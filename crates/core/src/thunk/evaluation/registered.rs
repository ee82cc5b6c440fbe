//! Keeps a program's code to the tables, jobs and actions in its manifest.
//!
//! Nobody would check the type of another table or build its indexes, and another job or action
//! would never run. Each refusal aborts the transaction even if the thunk ignores it.

use super::Evaluation;
use crate::codec::is_same_name;
use crate::thunk::RESERVED_PREFIX;
use crate::thunk::job::OWN_PREFIX;
use crate::transaction::{Abort, ThunkId};

impl Evaluation<'_> {
    /// Fails unless the program may read the table or index with this name.
    #[inline]
    pub(crate) fn check_readable(&mut self, table: &'static str) -> Result<(), Abort> {
        if self.is_registered(table) || self.manifest.is_some_and(|all| all.indexes.contains_key(table)) {
            return Ok(());
        }
        self.refuse_table(table)
    }

    /// Fails unless the program may write the table with this name.
    #[inline]
    pub(crate) fn check_writable(&mut self, table: &'static str) -> Result<(), Abort> {
        if self.is_registered(table) {
            return Ok(());
        }
        self.refuse_table(table)
    }

    #[inline]
    fn is_registered(&mut self, table: &'static str) -> bool {
        std::ptr::eq(self.registered, table) || self.find_in_manifest(table)
    }

    fn find_in_manifest(&mut self, table: &'static str) -> bool {
        let is_found = self.manifest.is_none_or(|manifest| has(&manifest.tables, table));
        if is_found {
            self.registered = table;
        }
        is_found
    }

    #[cold]
    fn refuse_table(&mut self, table: &str) -> Result<(), Abort> {
        if table.starts_with(OWN_PREFIX) {
            return Ok(());
        }
        let thunk = &self.thunk.name;
        let text = match self.manifest.and_then(|manifest| manifest.indexes.get(table)) {
            Some(owner) => format!("{thunk} writes the index {table}; write the rows of table {owner} instead"),
            None => format!(
                "{thunk} uses table {table}, which the program has not registered; add `.table(..)` for it to the builder"
            ),
        };
        Err(self.fail(Abort::Malformed(text)))
    }

    /// Fails unless the program may schedule this thunk, whose type has this name.
    pub(crate) fn check_schedulable(&mut self, job: &ThunkId, type_name: fn() -> &'static str) -> Result<(), Abort> {
        let Some(manifest) = self.manifest else {
            return Ok(());
        };
        if job.name.starts_with(RESERVED_PREFIX)
            || manifest.thunks.contains(job)
            || self.catalog(&manifest.key_of_addition(job)).is_some()
        {
            return Ok(());
        }
        let text = format!(
            "{} schedules thunk {job}, which the program has not registered; add `.thunk::<{}>()` to the builder",
            self.thunk.name,
            type_name()
        );
        Err(self.fail(Abort::Malformed(text)))
    }

    /// Fails unless the program may enqueue this action, whose type has this name.
    pub(crate) fn check_enqueuable(&mut self, action: &str, type_name: fn() -> &'static str) -> Result<(), Abort> {
        if self.manifest.is_none_or(|manifest| manifest.actions.contains(action)) {
            return Ok(());
        }
        let text = format!(
            "{} enqueues action {action}, which the program has not registered; add `.action::<{}>()` to the builder",
            self.thunk.name,
            type_name()
        );
        Err(self.fail(Abort::Malformed(text)))
    }
}

#[inline]
fn has(names: &[&str], name: &str) -> bool {
    names
        .iter()
        .any(|known| is_same_name(known.as_bytes(), name.as_bytes()))
}
