//! The results of the transactions that a rebuild replays: from journals, or else from their
//! thunks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::sources::{RebuildError, Source, Sources};
use crate::executor::{self, Decision, Decreed, EarlierResults, Journal, Release, SerialExecutor, lacking};
use crate::replica::Deployed;
use crate::replica::provenance::Provenance;
use plimsoll_core::key::Value;
use plimsoll_core::thunk::build::Build;
use plimsoll_core::thunk::{Effects, Registry, View};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, ThunkId, Transaction};
use plimsoll_store::StoreError;
use plimsoll_store::versions::DiskVersions;

pub(super) type Executor = SerialExecutor<DiskVersions>;

/// The program that rebuilds, and its machine.
#[derive(Clone, Copy, Debug)]
pub struct Executable<'a> {
    /// Its thunks.
    pub registry: &'a Arc<Registry>,
    /// The hash of its file.
    pub hash: u64,
    /// What [`Deployed::of`] takes for the build of its thunks.
    pub stamp: u64,
    /// What a node of this executable would take for its build on this machine.
    pub as_node: u64,
    /// Identifies this boot of the machine, if that is possible.
    pub boot: Option<u64>,
}

/// Why a record has no effects.
pub(super) enum Unreplayed {
    /// The replay stops before it, for this reason.
    Stop(String),
    Refused(RebuildError),
}

impl Unreplayed {
    pub(super) fn reason_to_stop(self) -> Result<String, RebuildError> {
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
    decreed: Decreed,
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
        program: Executable<'a>,
        above: Hlc,
    ) -> Result<Self, StoreError> {
        let registry = &**program.registry;
        let has_sound_source = sources.all().iter().any(|source| !source.recovered.has_quarantine());
        let (mut own, mut others) = (BTreeMap::new(), BTreeMap::new());
        for source in sources.all().iter().rev() {
            let is_kept = kept.iter().any(|kept| kept.number == source.number);
            // A replica that has diverged gives its results to nobody, unless it is all there is.
            if source.recovered.has_quarantine() && has_sound_source {
                continue;
            }
            let journal = if is_kept { &mut own } else { &mut others };
            journal.extend(Journal::read(&*source.disk, above)?);
        }
        let (code, before) = (
            Deployed::of(registry, program.stamp),
            Deployed::load(&*sources.kept().disk)?,
        );
        let mut as_node = registry.clone();
        as_node.set_build(program.as_node);
        let all = sources.all().iter().map(|source| Provenance::load(&*source.disk));
        let all = all.collect::<Result<Vec<_>, _>>()?;
        let is_own = |found: &Provenance| found.program().is_some_and(|last| last.executable == program.hash);
        Ok(Self {
            sources,
            registry,
            decreed: sources.decreed(),
            own,
            others,
            edited: code.edited_since(&before),
            build: as_node.build(),
            is_vouched: all.iter().any(Provenance::is_vouched),
            is_of_earlier_release: all[0].is_of_earlier_release(&*sources.kept().disk),
            provenances: all.into_iter().filter(is_own).collect(),
            unjournalled_upto: sources.unjournalled_upto(program.boot),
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
            self.provenances.iter().any(has_run) || self.is_of_earlier_release && transaction.header.build.is_none();
        !is_same_file || lacking(self.registry, transaction).is_some() || self.edited.contains(&transaction.call.thunk)
    }

    pub(super) fn in_any_journal(&self, at: Timestamp) -> Option<Effects> {
        Journal::effects_of(self.own.get(&at).or(self.others.get(&at))?)
    }

    /// The effects of the next record of `executor`, whose id the caller has checked, and whose
    /// thunk would see `view`.
    pub(super) fn effects(
        &self,
        executor: &Executor,
        at: Timestamp,
        transaction: &Transaction,
        view: &dyn View,
    ) -> Result<Effects, Unreplayed> {
        match executor.decide_after_id(at, transaction, self, Release::AtOnce) {
            Decision::Discarded(effects) | Decision::Ready(executor::Source::Journal(effects)) => return Ok(effects),
            // No node is left to wait for, so the provenance of the sources decides whether this
            // program may run the thunk.
            Decision::Awaited(_) | Decision::Ready(executor::Source::Thunk | executor::Source::StandIn) => {}
            Decision::Settled(_) | Decision::Held(_) => unreachable!("the id is checked, and nothing is held"),
        }
        let is_vouched = self.is_vouched && lacking(self.registry, transaction).is_none();
        if self.is_changed(at, transaction) && !is_vouched && at.hlc <= self.unjournalled_upto {
            return Err(self.missing(transaction));
        }
        let evaluated = self.registry.evaluate(transaction, at, view);
        Ok(evaluated.unwrap_or_else(|_| Effects::aborted(Abort::Skipped, 0)))
    }

    /// What follows from a record that other code may have answered.
    fn missing(&self, transaction: &Transaction) -> Unreplayed {
        let found = format!(
            "a transaction of thunk {} whose result is in none of the given directories",
            transaction.call.thunk
        );
        let code = match transaction.header.build {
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

impl EarlierResults for Results<'_> {
    fn decreed(&self, at: Timestamp, transaction: &Transaction) -> Option<Effects> {
        self.decreed.effects(at, transaction)
    }

    fn journalled(&self, at: Timestamp, transaction: &Transaction) -> Option<Effects> {
        // Another replica may have computed its result from a state that has diverged.
        let of_others = || self.others.get(&at).filter(|_| self.is_changed(at, transaction));
        Journal::effects_of(self.own.get(&at).or_else(of_others)?)
    }

    fn stands_in(&self, _: Timestamp, _: Build) -> bool {
        false
    }
}
