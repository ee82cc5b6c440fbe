//! Puts the state of a new database together: the versions of the replica that is kept, and the
//! records above them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::super::first_format;
use super::files::{FLUSH_BYTES, bound, flush, open_copy};
use super::results::{Results, Unreplayed};
use super::source::{Cut, Sources};
use super::{Gathered, groups};
use crate::codec::Dialect;
use crate::executor::Computed;
use crate::id::GroupId;
use crate::key::Key;
use crate::replica::{DiskState, ReplicaState};
use crate::runtime::setup::failure::OpenError;
use crate::thunk::{Effects, Registry, View};
use crate::time::{Hlc, Timestamp};
use crate::transaction::{Record, Transaction};

/// Puts the versions together within `scratch`. `typed` is for sources of format 1.
pub(super) fn gather(
    sources: &Sources,
    scratch: &Path,
    registry: &Arc<Registry>,
    typed: Option<&[Key]>,
) -> Result<Gathered, OpenError> {
    let (kept, mut folder) = (sources.kept(), scratch.join("kept"));
    let mut state = open_copy(&kept.folder, &folder, registry)?;
    if kept.groups > 0 {
        return groups::gather(sources, state, folder, registry);
    }
    let flushed = state.flushed();
    if let Some(ahead) = sources
        .all()
        .iter()
        .find(|source| source.recovered.highest_covered() > flushed)
    {
        return Err(kept.fault(format!(
            "it lags so far that the log of {} no longer has the transactions in between; name that directory first, or \
             leave it out to give them up",
            ahead.folder.display()
        )));
    }
    let mut records = sources.records(GroupId::ROOT, flushed);
    let hole = sources
        .hole(GroupId::ROOT, flushed)
        .filter(|(whole, _)| !sources.are_majority() && records.keys().any(|at| at.hlc > *whole));
    let damage = sources.damage((GroupId::ROOT, &kept.members), flushed)?;
    let (cut, logged) = (
        hole.map(|(whole, _)| Cut::at_hole(whole))
            .into_iter()
            .chain(damage)
            .min(),
        records.len(),
    );
    records.retain(|at, _| cut.as_ref().is_none_or(|cut| at.hlc <= cut.after));
    let mut cut_short = cut.map(|cut| cut.why);
    if kept.is_first_format {
        let shapeless = Dialect::Shapeless.enter();
        let evaluate = |at, transaction: &_, view: &dyn View| first_format::evaluate(registry, transaction, at, view);
        replay(&mut state, &records, |at, transaction, view| {
            evaluate(at, transaction, view).map_err(|why| Unreplayed::Refused(kept.fault(why)))
        })?;
        drop(shapeless);
        folder = scratch.join("marked");
        let logged = sources.records(GroupId::ROOT, Hlc::ZERO);
        let is_typed = first_format::typed_rows(&state, &logged, typed).map_err(|why| kept.fault(why))?;
        first_format::copy_marked(&state, &folder, is_typed)?;
    } else {
        let results = Results::of(sources, &[kept], registry, flushed)?;
        if let Some((stop, why)) = replay(&mut state, &records, |at, transaction, view| {
            results.effects(at, transaction, view)
        })? {
            records.retain(|at, _| *at < stop);
            cut_short = Some(why);
        }
    }

    Ok(Gathered {
        folder,
        bounds: [(GroupId::ROOT, state.flushed())].into(),
        replayed: records.len() as u64,
        left_out: (logged - records.len()) as u64,
        cut_short,
        ..Gathered::default()
    })
}

/// Applies records in their order, and flushes them. `effects` says what a thunk does. Returns the
/// record before which it has stopped, if any, and why.
fn replay(
    state: &mut DiskState,
    records: &BTreeMap<Timestamp, Arc<Record>>,
    mut effects: impl FnMut(Timestamp, &Transaction, &dyn View) -> Result<Effects, Unreplayed>,
) -> Result<Option<(Timestamp, String)>, OpenError> {
    let mut records = records.iter().peekable();
    while let Some(upto) = records.peek().map(|(at, _)| at.hlc) {
        let bound = bound(upto);
        let mut run = state.executor().begin(&bound);
        while let Some((&at, record)) = records.next_if(|(at, _)| at.hlc == upto) {
            let (executor, transaction) = (state.executor(), &record.transaction);
            let computed = match executor.compute_unevaluated(at, transaction) {
                Some(computed) => computed,
                None => {
                    let found = effects(at, transaction, &executor.view(at));
                    match found {
                        Ok(effects) => Computed::evaluated(at, transaction, effects),
                        Err(unreplayed) => {
                            let why = unreplayed.reason_to_stop()?;
                            state.finish(run)?;
                            flush(state, 0)?;
                            return Ok(Some((at, why)));
                        }
                    }
                }
            };
            state.apply(&mut run, computed);
        }
        state.finish(run)?;
        flush(state, if records.peek().is_some() { FLUSH_BYTES } else { 0 })?;
    }
    Ok(None)
}
