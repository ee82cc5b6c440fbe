//! Replays the logs of a database without groups over the versions of the replica that is kept.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::results::{Executor, Unreplayed};
use super::sources::{Cut, RebuildError, Sources};
use super::states::{FLUSH_BYTES, Gathered, bound, flush};
use crate::executor::Computed;
use crate::replica::{DiskState, ReplicaState};
use plimsoll_core::id::GroupId;
use plimsoll_core::thunk::Effects;
use plimsoll_core::time::Timestamp;
use plimsoll_core::transaction::{Record, Transaction};

/// Says what the next record of an executor does.
type EffectsOf<'a> = &'a dyn Fn(&Executor, Timestamp, &Transaction) -> Result<Effects, Unreplayed>;

pub(super) fn gather(
    sources: &Sources,
    mut state: DiskState,
    effects: EffectsOf<'_>,
) -> Result<Gathered, RebuildError> {
    let kept = sources.kept();
    let flushed = state.flushed();
    if let Some(ahead) = sources
        .all()
        .iter()
        .find(|source| source.recovered.highest_covered() > flushed)
    {
        return Err(kept.fault(format!(
            "it lags so far that the log of {} no longer has the transactions in between; name that directory first, or \
             leave it out to give them up",
            ahead.disk.path()
        )));
    }
    let mut records = sources.records(GroupId::ROOT, flushed);
    let hole = sources
        .hole(GroupId::ROOT, flushed)
        .filter(|(whole, _)| !sources.are_majority() && records.keys().any(|at| at.hlc > *whole));
    let damage = sources.damage((GroupId::ROOT, kept.members()), flushed)?;
    let (cut, logged) = (
        hole.map(|(whole, _)| Cut::at_hole(whole))
            .into_iter()
            .chain(damage)
            .min(),
        records.len(),
    );
    records.retain(|at, _| cut.as_ref().is_none_or(|cut| at.hlc <= cut.after));
    let mut cut_short = cut.map(|cut| cut.why);
    if let Some((stop, why)) = replay(&mut state, &records, effects)? {
        records.retain(|at, _| *at < stop);
        cut_short = Some(why);
    }
    Ok(Gathered {
        states: [(GroupId::ROOT, state)].into(),
        replayed: records.len() as u64,
        left_out: (logged - records.len()) as u64,
        cut_short,
        ..Gathered::default()
    })
}

/// Applies records in their order, and flushes them. Returns the
/// record before which it has stopped, if any, and why.
fn replay(
    state: &mut DiskState,
    records: &BTreeMap<Timestamp, Arc<Record>>,
    effects: EffectsOf<'_>,
) -> Result<Option<(Timestamp, String)>, RebuildError> {
    let mut records = records.iter().peekable();
    while let Some(upto) = records.peek().map(|(at, _)| at.hlc) {
        let bound = bound(upto);
        let mut run = state.executor().begin(&bound);
        while let Some((&at, record)) = records.next_if(|(at, _)| at.hlc == upto) {
            let (executor, transaction) = (state.executor(), &record.transaction);
            let computed = match executor.compute_without_thunk(at, transaction) {
                Some(computed) => computed,
                None => {
                    let found = effects(executor, at, transaction);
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
