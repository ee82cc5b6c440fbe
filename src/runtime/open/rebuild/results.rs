//! The results of the transactions that a rebuild replays: from journals, or else from their
//! thunks.

use std::collections::{BTreeMap, BTreeSet};

use super::super::failure::OpenError;
use super::super::machine;
use super::source::{Source, Sources};
use crate::executor::{Journal, lacking};
use crate::key::Value;
use crate::replica::Deployed;
use crate::store::StoreError;
use crate::thunk::{Effects, Registry, View};
use crate::time::{Hlc, Timestamp};
use crate::transaction::{Abort, Outcome, ThunkId, Transaction};
use plimsoll_core::internal::builds;

/// Where the effects of records come from.
pub(super) struct Results<'a> {
    sources: &'a Sources,
    registry: &'a Registry,
    /// The journals of the replicas that are kept, and those of the others.
    own: BTreeMap<Timestamp, Value>,
    others: BTreeMap<Timestamp, Value>,
    edited: BTreeSet<ThunkId>,
    before: Deployed,
    unjournalled_upto: Hlc,
}

impl<'a> Results<'a> {
    pub(super) fn of(
        sources: &'a Sources,
        kept: &[&Source],
        registry: &'a Registry,
        above: Hlc,
    ) -> Result<Self, StoreError> {
        let (mut own, mut others) = (BTreeMap::new(), BTreeMap::new());
        for source in sources.all().iter().rev() {
            let is_kept = kept.iter().any(|kept| kept.folder == source.folder);
            let journal = if is_kept { &mut own } else { &mut others };
            journal.extend(Journal::read(&source.disk, above)?);
        }
        let (code, before) = (
            Deployed::of(registry, machine::build()),
            Deployed::load(&sources.kept().disk)?,
        );
        Ok(Self {
            sources,
            registry,
            own,
            others,
            edited: code.edited_since(&before),
            before,
            unjournalled_upto: sources.unjournalled_upto(),
        })
    }

    /// Prefers the thunks from now on, because journalled results may rest on records that are
    /// lost.
    pub(super) fn distrust(&mut self) {
        self.others.append(&mut self.own);
    }

    /// Whether this program lacks the thunk as it was.
    pub(super) fn is_changed(&self, transaction: &Transaction) -> bool {
        lacking(self.registry, transaction).is_some()
            || builds::is_foreign(&self.before, transaction)
            || self.edited.contains(&transaction.submitted_thunk())
    }

    pub(super) fn journalled(&self, at: Timestamp) -> Option<Effects> {
        Journal::effects_of(self.own.get(&at).or(self.others.get(&at))?)
    }

    pub(super) fn effects(
        &self,
        at: Timestamp,
        transaction: &Transaction,
        view: &dyn View,
    ) -> Result<Effects, OpenError> {
        if let Some(void) = plimsoll_core::internal::fenced_out(transaction, view) {
            return Ok(void);
        }
        let thunk = transaction.submitted_thunk();
        let is_changed = self.is_changed(transaction);
        // Another replica may have computed its result from a state that has diverged.
        let journalled = self.own.get(&at).or(self.others.get(&at).filter(|_| is_changed));
        let skipped = Effects {
            outcome: Outcome::Aborted(Abort::Skipped),
            writes: BTreeMap::new(),
            cost: 0,
        };
        if self.sources.is_skipped(at) {
            return Ok(skipped);
        }
        let logs = self.sources.all().iter().map(|source| &source.recovered);
        let void = || builds::void((at, transaction), view, logs);
        match journalled.and_then(Journal::effects_of).or_else(void) {
            Some(effects) => Ok(effects),
            None if is_changed && at.hlc <= self.unjournalled_upto => Err(self.sources.kept().fault(format!(
                "its log has a transaction of thunk {thunk} whose result is in none of the given directories; give \
                 the directories of all members, or rebuild with a program that has the thunk as it was"
            ))),
            None => Ok(self.registry.evaluate(transaction, at, view).unwrap_or(skipped)),
        }
    }
}
