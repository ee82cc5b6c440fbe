//! Keeps the jobs and actions of a client within that client's scope of keys.
//!
//! The client needs no access to the schedule, whose rows Plimsoll writes for it. Its scope is
//! stored beside each job or action, and binds the job's run, the action's `then`, and whatever
//! those schedule in turn. Tests: `tests/table/scoped_jobs.rs`.

use std::rc::Rc;

use super::Evaluation;
use crate::codec::{decode_plain, plain_value};
use crate::key::KeyRange;
use crate::record::Rules;
use crate::thunk::access::{Access, Touch};
use crate::thunk::job::{JobId, OWN_PREFIX};
use crate::transaction::Abort;

pub(super) type Scope = Rc<[KeyRange]>;

impl Evaluation<'_> {
    /// Whether a client with a scope of keys has submitted this transaction.
    pub(in crate::thunk) fn is_confined(&self) -> bool {
        self.rules >= Rules::Level7 && self.submitted_within().is_some()
    }

    fn submitted_within(&self) -> Option<&[KeyRange]> {
        match self.access {
            Access::Within([all], _) if all.is_everything() => None,
            Access::Within(ranges, _) => Some(ranges),
            _ => None,
        }
    }

    /// The scope of the client on whose behalf the present code runs. That of a `then` is not the
    /// worker's.
    fn acting_scope(&self) -> Option<&[KeyRange]> {
        match &self.lineage {
            Some(_) => self.inherited.as_deref(),
            None => self.submitted_within().filter(|_| self.rules >= Rules::Level7),
        }
    }

    /// Does something to the schedule for the program, whatever the caller's scope.
    pub(crate) fn keeping_books<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let before = std::mem::replace(&mut self.keeps_books, self.rules >= Rules::Level7);
        let result = work(self);
        self.keeps_books = before;
        result
    }

    pub(super) fn is_bookkeeping(&self, touch: Touch<'_>) -> bool {
        self.keeps_books && touch.key().as_bytes().starts_with(OWN_PREFIX.as_bytes())
    }

    /// Fails if the client that has scheduled this transaction could not make this access.
    #[cold]
    pub(super) fn check_inherited(&mut self, touch: Touch<'_>) -> Result<(), Abort> {
        if self.is_bookkeeping(touch) || self.inherited.as_ref().is_none_or(|scope| touch.is_within(scope)) {
            return Ok(());
        }
        Err(self.fail(Abort::Refused(format!(
            "thunk {} {} the key {}, which lies outside the scope of the client that has scheduled it",
            self.thunk,
            touch.verb(),
            touch.key()
        ))))
    }

    fn scope_of(&mut self, id: JobId) -> Result<Option<Scope>, Abort> {
        if self.rules < Rules::Level7 {
            return Ok(None);
        }
        let stored = self.keeping_books(|this| this.get(&id.scope_key()))?;
        // A scope that cannot be read allows nothing.
        Ok(stored.map(|stored| decode_plain::<Vec<_>>(stored.as_bytes()).unwrap_or_default().into()))
    }

    /// Stores the scope for a new job or action, if there is one.
    pub(crate) fn bind(&mut self, id: JobId) -> Result<(), Abort> {
        match self.acting_scope().map(|scope| plain_value(&scope.to_vec())) {
            Some(scope) => self.keeping_books(|this| this.write_own(&id.scope_key(), Some(scope))),
            None => Ok(()),
        }
    }

    /// Removes the scope of a job or an action that is cancelled or replaced. If it `exists`, a
    /// client with a scope may do that only to its own.
    pub(crate) fn unbind(&mut self, id: JobId, exists: bool) -> Result<(), Abort> {
        let stored = self.scope_of(id)?;
        if exists && self.acting_scope().is_some_and(|own| stored.as_deref() != Some(own)) {
            let text = format!("job or action {id} was not scheduled within this client's scope");
            return Err(self.fail(Abort::Refused(text)));
        }
        match stored {
            Some(_) => self.keeping_books(|this| this.write_own(&id.scope_key(), None)),
            None => Ok(()),
        }
    }

    /// Binds the rest of this transaction by the scope of a job or an action, which is removed if
    /// that `ends` here.
    pub(crate) fn inherit(&mut self, id: JobId, ends: bool) -> Result<(), Abort> {
        self.inherited = self.scope_of(id)?;
        if ends && self.inherited.is_some() {
            self.keeping_books(|this| this.write_own(&id.scope_key(), None))?;
        }
        Ok(())
    }
}
