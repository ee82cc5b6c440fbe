//! The results of the transactions that a rebuild replays: from journals, or else from their
//! thunks.

use std::collections::{BTreeMap, BTreeSet};

use super::source::{Source, Sources};
use crate::executor::{Journal, lacking};
use crate::key::Value;
use crate::replica::Deployed;
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::machine;
use crate::store::StoreError;
use crate::thunk::{Effects, Registry, View};
use crate::time::{Hlc, Timestamp};
use crate::transaction::{Abort, Outcome, ThunkId, Transaction};
use plimsoll_core::internal::builds::{self, Build, Provenance};

/// Why a record has no effects.
pub(super) enum Unreplayed {
    /// The replay stops before it, for this reason.
    Stop(String),
    Refused(OpenError),
}

impl Unreplayed {
    pub(super) fn reason_to_stop(self) -> Result<String, OpenError> {
        match self {
            Self::Stop(why) => Ok(why),
            Self::Refused(error) => Err(error),
        }
    }
}

/// Where the effects of records come from.
pub(super) struct Results<'a> {
    sources: &'a Sources,
    registry: &'a Registry,
    /// The journals of the replicas that are kept, and those of the others.
    own: BTreeMap<Timestamp, Value>,
    others: BTreeMap<Timestamp, Value>,
    edited: BTreeSet<ThunkId>,
    /// The build of this program as a node without a build name.
    build: Option<Build>,
    /// Those of the sources that this executable has opened last.
    provenances: Vec<Provenance>,
    is_vouched: bool,
    /// An earlier release has left only the hashes of thunks' bodies to compare.
    is_of_earlier_release: bool,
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
        let mut as_node = registry.clone();
        builds::set_build(&mut as_node, machine::program());
        let all = sources.all().iter().map(|source| Provenance::load(&source.disk));
        let all = all.collect::<Result<Vec<_>, _>>()?;
        let is_own = |found: &Provenance| {
            found
                .program()
                .is_some_and(|last| last.executable == machine::program())
        };
        Ok(Self {
            sources,
            registry,
            own,
            others,
            edited: code.edited_since(&before),
            build: builds::build_of(&as_node),
            is_vouched: all.iter().any(Provenance::is_vouched),
            is_of_earlier_release: all[0].is_of_earlier_release(&sources.kept().disk),
            provenances: all.into_iter().filter(is_own).collect(),
            unjournalled_upto: sources.unjournalled_upto(),
        })
    }

    /// Prefers the thunks from now on, because journalled results may rest on records that are
    /// lost.
    pub(super) fn distrust(&mut self) {
        self.others.append(&mut self.own);
    }

    /// Whether this program may lack the thunk as it was.
    pub(super) fn is_changed(&self, at: Timestamp, transaction: &Transaction) -> bool {
        if Provenance::default().reproduces(self.build, (at, transaction)) {
            return lacking(self.registry, transaction).is_some();
        }
        let has_run = |found: &Provenance| found.reproduces(found.program().map(|last| last.build), (at, transaction));
        let is_same_file =
            self.provenances.iter().any(has_run) || self.is_of_earlier_release && Build::of(transaction).is_none();
        !is_same_file
            || lacking(self.registry, transaction).is_some()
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
    ) -> Result<Effects, Unreplayed> {
        if let Some(void) = plimsoll_core::internal::fenced_out(transaction, view) {
            return Ok(void);
        }
        let is_changed = self.is_changed(at, transaction);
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
        let is_vouched = self.is_vouched && lacking(self.registry, transaction).is_none();
        match journalled.and_then(Journal::effects_of).or_else(void) {
            Some(effects) => Ok(effects),
            None if is_changed && !is_vouched && at.hlc <= self.unjournalled_upto => Err(self.missing(transaction)),
            None => Ok(self.registry.evaluate(transaction, at, view).unwrap_or(skipped)),
        }
    }

    /// What follows from a record that other code may have answered.
    fn missing(&self, transaction: &Transaction) -> Unreplayed {
        let found = format!(
            "a transaction of thunk {} whose result is in none of the given directories",
            transaction.submitted_thunk()
        );
        let code = match Build::of(transaction) {
            Some(build) => format!("build {build}"),
            // An embedded database has lost no replica, so nothing needs to be given up.
            None if self.sources.missing().is_empty() => {
                return Unreplayed::Refused(self.sources.kept().fault(format!(
                    "its log has {found}; open and shut down the database once with the executable that ran it"
                )));
            }
            None => "the executable that ran it".to_owned(),
        };
        Unreplayed::Stop(format!(
            "the log has {found} (to keep it, give the directories of more members, or run this with {code})"
        ))
    }
}
