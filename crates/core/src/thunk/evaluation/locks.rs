//! The locks that a migration holds on tables, as one evaluation meets them.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::Evaluation;
use super::lineage::Lineage;
use super::random::Draws;
use crate::codec::is_same_name;
use crate::key::{Key, Value};
use crate::table::name_in;
use crate::thunk::job::OWN_PREFIX;
use crate::transaction::Abort;

/// What an access to a table has to do with migrations.
pub(super) enum Locks {
    /// The call waits if it touches one of these tables or indexes.
    Awaited(BTreeSet<String>),
    /// A step of a migration takes whatever it touches.
    Taken(Vec<String>),
}

/// What a rehearsal would have done.
#[derive(PartialEq)]
pub(crate) struct Rehearsed {
    has_failed: bool,
    writes: BTreeMap<Key, Option<Value>>,
}

/// What undoing some work must restore, apart from its cost and any fault.
struct Savepoint {
    undo: usize,
    jobs: u32,
    draws: Option<Box<Draws>>,
    lineage: Option<Rc<Lineage>>,
}

impl Evaluation<'_> {
    /// Makes the call wait if it touches a table that one of the program's migrations has taken.
    pub(in crate::thunk) fn await_migrations(&mut self) {
        let Some(manifest) = self.manifest else { return };
        let mut awaited = BTreeSet::new();
        for (table, migrations) in &manifest.migrating {
            crate::table::migration::add_taken(self, table, migrations, &mut awaited);
        }
        if !awaited.is_empty() {
            // A step need not have written an entry yet, but will for other rows.
            let of_awaited = manifest.indexes.iter().filter(|(_, table)| awaited.contains(**table));
            let indexes = Vec::from_iter(of_awaited.map(|(index, _)| (*index).to_owned()));
            awaited.extend(indexes);
            self.locks = Some(Box::new(Locks::Awaited(awaited)));
        }
    }

    #[inline(never)]
    pub(super) fn meet_locks(&mut self, key: &Key) -> Result<(), Abort> {
        let is_in = |table: &String| match key.as_bytes().split_at_checked(table.len()) {
            Some((name, [0, ..])) => is_same_name(name, table.as_bytes()),
            _ => false,
        };
        // A step mostly touches the same few tables for each row.
        if matches!(self.locks.as_deref(), Some(Locks::Taken(tables)) if tables.iter().any(is_in)) {
            return Ok(());
        }
        self.await_or_take(key)
    }

    #[cold]
    fn await_or_take(&mut self, key: &Key) -> Result<(), Abort> {
        let Some(table) = name_in(key.as_bytes()).filter(|name| !name.starts_with(OWN_PREFIX)) else {
            return Ok(());
        };
        match self.locks.as_deref_mut() {
            Some(Locks::Awaited(tables)) if tables.contains(table) => return Err(self.fail(Abort::awaiting(table))),
            Some(Locks::Taken(tables)) => tables.push(table.to_owned()),
            _ => {}
        }
        Ok(())
    }

    /// Does something, and adds the tables and indexes that it touches to `taken`.
    pub(crate) fn taking<T>(&mut self, taken: &mut BTreeSet<String>, work: impl FnOnce(&mut Self) -> T) -> T {
        assert!(self.locks.is_none(), "maintenance waits for no migration");
        self.locks = Some(Box::new(Locks::Taken(Vec::new())));
        let result = work(self);
        if let Some(Locks::Taken(tables)) = self.locks.take().map(|locks| *locks) {
            taken.extend(tables);
        }
        result
    }

    /// Does something, and then undoes its writes, its cost, its draws and any fault.
    pub(crate) fn rehearse(&mut self, work: impl FnOnce(&mut Self) -> Result<(), Abort>) -> Rehearsed {
        let savepoint = self.savepoint();
        let calls = self.calls;
        let fault = self.fault.clone();
        let thunk = self.thunk.clone();
        self.calls = calls + 1;
        let result = self.free_of_charge(|this| crate::thunk::catch(|| work(this)));
        let has_failed = !matches!(result, Ok(Ok(()))) || self.fault != fault;
        let written = self.undo[savepoint.undo..].iter();
        let writes = written.map(|(key, _)| (key.clone(), self.writes.get(key).cloned().flatten()));
        let writes = writes.collect();
        self.return_to(savepoint);
        (self.calls, self.thunk, self.fault) = (calls, thunk, fault);
        Rehearsed { has_failed, writes }
    }

    /// Does something, and returns whether it was kept. It is undone like a rehearsal if it returns
    /// an error, or unless `is_kept` agrees, which gets the number of its writes.
    ///
    /// # Errors
    ///
    /// The transaction has a fault, which is never undone.
    pub(crate) fn tentatively(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<(), Abort>,
        is_kept: impl FnOnce(&Self, usize) -> bool,
    ) -> Result<bool, Abort> {
        let savepoint = self.savepoint();
        let calls = self.calls;
        let cost = self.cost();
        self.calls = calls + 1;
        let result = work(self);
        self.calls = calls;
        if self.fault.is_some() {
            return result.map(|()| true);
        }
        let is_kept = result.is_ok() && is_kept(self, self.undo.len() - savepoint.undo);
        if !is_kept {
            self.return_to(savepoint);
            self.view.refund(cost);
        }
        if calls == 0 {
            self.undo.clear();
        }
        Ok(is_kept)
    }

    /// The keys of the last writes of work that is done [`tentatively`](Self::tentatively).
    pub(crate) fn last_written(&self, writes: usize) -> impl Iterator<Item = &Key> {
        self.undo[self.undo.len() - writes..].iter().map(|(key, _)| key)
    }

    /// The value that this transaction has put at `key`.
    pub(crate) fn own_write(&self, key: &Key) -> Option<&Value> {
        self.writes.get(key)?.as_ref()
    }

    fn savepoint(&self) -> Savepoint {
        Savepoint {
            undo: self.undo.len(),
            jobs: self.jobs,
            draws: self.draws.clone(),
            lineage: self.lineage.clone(),
        }
    }

    fn return_to(&mut self, savepoint: Savepoint) {
        self.roll_back(savepoint.undo);
        self.jobs = savepoint.jobs;
        self.draws = savepoint.draws;
        self.lineage = savepoint.lineage;
    }
}
