//! Divides the versions of a rebuild among other groups.
//!
//! The old states are read once, in the order of their keys, and memory holds only a page of each
//! and what waits for the next flush. Nothing here needs the old map: every state has only its own
//! rows. See `docs/guide/groups.md#changing-the-groups`. Tests: `tests/groups/regroup.rs`.

mod feeds;
mod merge;
mod system;
mod targets;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::sources::{RebuildError, Sources};
use super::states::Gathered;
use crate::replica::{DiskState, ReplicaState};
use plimsoll_core::groups::GroupMap;
use plimsoll_core::id::{GroupId, TransactionId};
use plimsoll_core::key::Key;
use plimsoll_core::limits::{OUTCOME_WINDOW, VERSION_RETENTION};
use plimsoll_core::thunk::Restoring;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_store::disk::Disk;
use plimsoll_store::{DiskVersions, History, OutcomeTable, StoreError, Versions};
use system::SystemState;
use targets::Targets;

/// After so many bytes of outcomes they are written to every group.
const OUTCOME_BYTES_MAX: u64 = 8 << 20;

/// What a rebuild with other groups is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// It copies and verifies the sources, and replays their logs.
    Gathering,
    /// It divides the rows.
    Dividing {
        /// About how many of them are done.
        percent: u64,
    },
    /// It fills the data directory of a new replica.
    Seeding {
        /// Which one, counted from 1.
        replica: usize,
        /// How many there are.
        replicas: usize,
    },
}

/// The groups that a rebuild is to have, and where their versions go.
pub struct Division<'a> {
    /// The new map. With one group, the database has none.
    pub map: &'a GroupMap,
    /// Opens the empty directory for the versions of a group, or of the root group.
    pub create: &'a dyn Fn(GroupId) -> Result<Arc<dyn Disk>, StoreError>,
    /// How many copies of the data that disk must have space for, once the old states are gone.
    pub copies: u64,
    /// Takes the progress.
    pub report: &'a dyn Fn(Stage),
}

/// Refuses sources that may lack or contradict what clients have seen. Feeds and watches go on
/// after a division, and their consumers would never learn of the difference.
///
/// # Errors
///
/// The sources are no majority, or have diverged.
pub fn check_divisible(sources: &Sources) -> Result<(), RebuildError> {
    if !sources.are_majority() {
        let missing = sources.missing();
        return Err(sources.kept().fault(format!(
            "other groups need the directories of a majority; give those of {missing:?} too, {REBUILD_FIRST}"
        )));
    }
    for source in sources.all() {
        if source.recovered.has_quarantine() {
            return Err(source.fault(format!(
                "it is quarantined, so the groups cannot be changed; replace that replica, {REBUILD_FIRST}"
            )));
        }
        if source.recovered.has_open_mismatch() {
            return Err(source.fault(
                "two of its groups differ, so the groups cannot be changed; correct their rows and run `plimsoll group \
                 resume` first",
            ));
        }
    }
    Ok(())
}

/// The way out for a user who accepts a loss: a plain rebuild reports it, and restarts the feeds.
const REBUILD_FIRST: &str = "or rebuild with the same groups first, and start and stop the result once";

/// The same for what the replay of the logs has found, and for the data itself.
fn check_whole(gathered: &Gathered) -> Result<(), String> {
    if let Some(group) = gathered.without_majority.first() {
        return Err(format!(
            "no majority of group {group} was given; give the directories of more of its members, {REBUILD_FIRST}"
        ));
    }
    if let Some(why) = &gathered.cut_short {
        return Err(format!(
            "{why}; start the database and stop it cleanly, {REBUILD_FIRST}"
        ));
    }
    if let Some(id) = gathered.torn.first() {
        return Err(format!(
            "transaction {id} may be torn between groups; start the database and stop it cleanly, {REBUILD_FIRST}"
        ));
    }
    let (marker, at) = (Key::from(Restoring::UNFINISHED), Timestamp::last_at(gathered.bound()));
    let is_restoring = |state: &DiskState| state.versions().get(&marker, at).is_some();
    match gathered.states.values().any(is_restoring) {
        true => Err("a restore or an import into it is unfinished; finish that first".to_owned()),
        false => Ok(()),
    }
}

/// Writes the versions of the new groups, durably. Returns how far those of each reach.
///
/// # Errors
///
/// Something cannot be carried over, the disk is too small, or a medium fails.
pub fn divide(
    sources: &Sources,
    gathered: &Gathered,
    division: &Division<'_>,
) -> Result<BTreeMap<GroupId, Hlc>, RebuildError> {
    let refusal = |why: String| sources.kept().fault(format!("its groups cannot be changed: {why}"));
    check_whole(gathered).map_err(refusal)?;
    let old = Vec::from_iter(gathered.states.values().map(DiskState::versions));
    let bound = gathered.bound();
    let system = SystemState::read(&old, bound)?.map_err(refusal)?;

    // A snapshot is whole only if every old group still has it.
    let oldest = old.iter().map(|versions| versions.oldest());
    let oldest = oldest.fold(bound.minus(VERSION_RETENTION), Hlc::max);
    let end = bound.next();
    let mut targets = Targets::create(division, oldest, end)?;
    check_space(&old, &targets, division.copies).map_err(refusal)?;

    divide_rows(&old, oldest, &mut targets, division.report)?;
    system.write(&old, bound, &mut targets)?;
    copy_outcomes(&old, bound, &mut targets)?;
    Ok(targets.finish(division, gathered.states[&GroupId::ROOT].executor().shared_registry())?)
}

fn check_space(old: &[&DiskVersions], targets: &Targets<'_>, copies: u64) -> Result<(), String> {
    let live = |versions: &&DiskVersions| versions.live_bytes().min(versions.stored_bytes());
    let needed = old.iter().map(live).sum::<u64>().saturating_mul(copies);
    match targets.free_bytes() {
        Some(free) if free < needed => Err(format!(
            "the new directories need about {} MiB more, and their disk has {} MiB free; choose a larger one",
            needed.div_ceil(1 << 20),
            free >> 20
        )),
        _ => Ok(()),
    }
}

/// Gives each version of a user's key to its new owner. The schedule and the catalog are among
/// those keys, and the map places them as it does in a running database.
fn divide_rows(
    old: &[&DiskVersions],
    oldest: Hlc,
    targets: &mut Targets<'_>,
    report: &dyn Fn(Stage),
) -> Result<(), StoreError> {
    let total = old.iter().map(|versions| versions.extent().rows).sum::<u64>();
    let (mut done, mut reported) = (0, None);
    let mut rows = merge::rows(old, oldest)?;
    while let Some(row) = rows.next()? {
        targets.put_row(row.key, row.at, row.value)?;
        done += 1;
        let percent = (100 * done / total.max(1)).min(100);
        if reported.replace(percent) != Some(percent) {
            report(Stage::Dividing { percent });
        }
    }
    Ok(())
}

/// Gives every group all outcomes, because the home of an id may follow from keys that only its
/// retry will name.
fn copy_outcomes(old: &[&DiskVersions], bound: Hlc, targets: &mut Targets<'_>) -> Result<(), StoreError> {
    let expired_ms = bound.minus(OUTCOME_WINDOW).unix_millis().saturating_sub(1);
    let mut outcomes = merge::outcomes(old, TransactionId::from_parts(expired_ms, [0; 10]))?;
    let (mut table, mut last) = (OutcomeTable::default(), None);
    while let Some(settled) = outcomes.next()? {
        // Several groups have an id after a `resolve` or an earlier division. The earliest outcome
        // comes first, and is the one that `status` has reported.
        if last.replace(settled.id) != Some(settled.id) {
            table.insert(settled.id, settled.ended);
        }
        if table.bytes() >= OUTCOME_BYTES_MAX {
            targets.flush_with(&std::mem::take(&mut table))?;
        }
    }
    targets.flush_with(&table)
}
