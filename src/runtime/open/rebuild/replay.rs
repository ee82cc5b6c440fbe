//! Puts the state of a new database together: the versions of the replica that is kept, and the
//! records above them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::super::failure::OpenError;
use super::super::folders::folder_when_free;
use super::super::group_folders::group_folder;
use super::super::{first_format, machine};
use super::files::copy_versions;
use super::source::Sources;
use crate::codec::Dialect;
use crate::executor::{Computed, Journal, lacking};
use crate::groups::Forget;
use crate::handoff::Batch;
use crate::id::GroupId;
use crate::key::{Key, Value};
use crate::replica::{Deployed, DiskState, ReplicaState, StateOptions};
use crate::store::StoreError;
use crate::thunk::{Effects, Registry, View};
use crate::time::{Hlc, Timestamp};
use crate::transaction::{Abort, Outcome, Record, ThunkId, Transaction};

/// After so many bytes of new versions they are flushed.
const FLUSH_BYTES: u64 = 64 << 20;

/// The versions with which every new replica begins.
pub(super) struct Gathered {
    pub(super) folder: PathBuf,
    pub(super) bounds: BTreeMap<GroupId, Hlc>,
    pub(super) replayed: u64,
}

/// Puts them together within `scratch`. `typed` is for sources of format 1.
pub(super) fn gather(
    sources: &Sources,
    scratch: &Path,
    registry: &Arc<Registry>,
    typed: Option<&[Key]>,
) -> Result<Gathered, OpenError> {
    let (kept, mut folder) = (sources.kept(), scratch.join("kept"));
    copy_versions(&kept.folder, &folder, kept.groups)?;
    let open = |folder: &Path| {
        DiskState::open(
            Arc::new(folder_when_free(folder)?),
            Arc::clone(registry),
            StateOptions::default(),
        )
    };
    let mut state = open(&folder)?;
    let flushed = state.flushed();
    if let Some(ahead) = sources
        .all()
        .iter()
        .find(|source| kept.groups == 0 && source.recovered.highest_covered() > flushed)
    {
        return Err(kept.fault(format!(
            "it lags so far that the log of {} no longer has the transactions in between; name that directory first, or \
             leave it out to give them up",
            ahead.folder.display()
        )));
    }
    let mut bounds = BTreeMap::new();
    for group in 1..=kept.groups {
        let (group, flushed) = (GroupId::new(group), open(&group_folder(&folder, group))?.flushed());
        if sources
            .records(group, flushed)
            .values()
            .any(|record| Forget::of(&record.transaction).is_none())
        {
            return Err(kept.fault("it has groups, and was not shut down cleanly; open it and shut it down first"));
        }
        bounds.insert(group, flushed);
    }
    let records = sources.records(GroupId::ROOT, flushed);
    if kept.is_first_format {
        let shapeless = Dialect::Shapeless.enter();
        let evaluate = |at, transaction: &_, view: &dyn View| first_format::evaluate(registry, transaction, at, view);
        replay(&mut state, &records, |at, transaction, view| {
            evaluate(at, transaction, view).map_err(|why| kept.fault(why))
        })?;
        drop(shapeless);
        folder = scratch.join("marked");
        let logged = sources.records(GroupId::ROOT, Hlc::ZERO);
        let is_typed = first_format::typed_rows(&state, &logged, typed).map_err(|why| kept.fault(why))?;
        first_format::copy_marked(&state, &folder, is_typed)?;
    } else {
        let results = Results::of(sources, registry, flushed)?;
        replay(&mut state, &records, |at, transaction, view| {
            results.effects(at, transaction, view)
        })?;
    }
    bounds.insert(GroupId::ROOT, state.flushed());
    Ok(Gathered {
        folder,
        bounds,
        replayed: records.len() as u64,
    })
}

/// Applies records in their order, and flushes them. `effects` says what a thunk does.
fn replay(
    state: &mut DiskState,
    records: &BTreeMap<Timestamp, Arc<Record>>,
    mut effects: impl FnMut(Timestamp, &Transaction, &dyn View) -> Result<Effects, OpenError>,
) -> Result<(), OpenError> {
    let mut records = records.iter().peekable();
    while let Some(upto) = records.peek().map(|(at, _)| at.hlc) {
        let bound = Batch {
            records: Vec::new(),
            upto,
        };
        let mut run = state.executor().begin(&bound);
        while let Some((&at, record)) = records.next_if(|(at, _)| at.hlc == upto) {
            let (executor, transaction) = (state.executor(), &record.transaction);
            let computed = match executor.compute_unevaluated(at, transaction) {
                Some(computed) => computed,
                None => Computed::evaluated(at, transaction, effects(at, transaction, &executor.view(at))?),
            };
            state.apply(&mut run, computed);
        }
        state.finish(run)?;
        flush(state, if records.peek().is_some() { FLUSH_BYTES } else { 0 })?;
    }
    Ok(())
}

fn flush(state: &mut DiskState, bytes_min: u64) -> Result<(), StoreError> {
    state
        .begin_flush(bytes_min)
        .map_or(Ok(()), |flush| state.end_flush(flush.write()).map(drop))
}

/// Where the effects of records come from.
struct Results<'a> {
    sources: &'a Sources,
    registry: &'a Registry,
    /// The journal of the replica that is kept, and those of the others.
    own: BTreeMap<Timestamp, Value>,
    others: BTreeMap<Timestamp, Value>,
    edited: BTreeSet<ThunkId>,
    unjournalled_upto: Hlc,
}

impl<'a> Results<'a> {
    fn of(sources: &'a Sources, registry: &'a Registry, above: Hlc) -> Result<Self, StoreError> {
        let mut others = BTreeMap::new();
        for source in &sources.all()[1..] {
            others.extend(Journal::read(&source.disk, above)?);
        }
        let (code, before) = (
            Deployed::of(registry, machine::build()),
            Deployed::load(&sources.kept().disk)?,
        );
        Ok(Self {
            sources,
            registry,
            own: Journal::read(&sources.kept().disk, above)?.into_iter().collect(),
            others,
            edited: code.edited_since(&before),
            unjournalled_upto: sources.unjournalled_upto(),
        })
    }

    fn effects(&self, at: Timestamp, transaction: &Transaction, view: &dyn View) -> Result<Effects, OpenError> {
        let thunk = transaction.submitted_thunk();
        let is_lacking = lacking(self.registry, transaction).is_some();
        let is_changed = is_lacking || self.edited.contains(&thunk);
        // Another replica may have computed its result from a state that has diverged.
        let journalled = self.own.get(&at).or(self.others.get(&at).filter(|_| is_changed));
        let skipped = Effects {
            outcome: Outcome::Aborted(Abort::Skipped),
            writes: BTreeMap::new(),
            cost: 0,
        };
        match journalled.and_then(Journal::effects_of) {
            _ if self.sources.is_skipped(at) => Ok(skipped),
            Some(effects) => Ok(effects),
            None if is_changed && at.hlc <= self.unjournalled_upto => Err(self.sources.kept().fault(format!(
                "its log has a transaction of thunk {thunk} whose result is in none of the given directories; give \
                 the directories of all members, or rebuild with a program that has the thunk as it was"
            ))),
            None => Ok(self.registry.evaluate(transaction, at, view).unwrap_or(skipped)),
        }
    }
}
