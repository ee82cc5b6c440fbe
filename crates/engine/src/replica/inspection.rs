//! The checks of a stopped replica's stores, for startup and for every tool. They change no byte.
//!
//! Stores take a missing file for a new one, so this is also where files are compared with each
//! other. See `docs/internals/storage.md#corruption`. Tests: `tests/recovery/damage.rs`.

use std::ops::ControlFlow;
use std::sync::Arc;

use super::identity::Identity;
use super::restatement::Restatement;
use super::seed::Seed;
use super::state::{self, DiskState};
use plimsoll_core::id::GroupId;
use plimsoll_core::time::Hlc;
use plimsoll_protocol::{LogEntry, Recovered};
use plimsoll_store::disk::Disk;
use plimsoll_store::disk::untouched::Untouched;
use plimsoll_store::segments::stopped::StoppedLog;
use plimsoll_store::versions::DiskVersions;
use plimsoll_store::{History, StoreError, Versions};

/// Everything is read once, so a cache is of no use.
const CACHE_BYTES: usize = 1 << 20;

/// How much of the sorted runs is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// What a start needs.
    Indexes,
    /// Every byte that is in use.
    Blocks,
}

/// A replica that has all that it cannot derive again: its identity, and what it needs of its log.
#[derive(Debug)]
pub struct Inspection {
    /// Whose it is.
    pub identity: Identity,
    /// What its log says, without the records.
    pub recovered: Recovered,
    /// Damage in the flushed part of its log, which a running node replaces.
    pub log_damage: Option<StoreError>,
    /// What stands for that part.
    pub(crate) restatement: Option<Restatement>,
    is_pruned: bool,
}

/// The error for a file that other files show to have existed.
pub fn missing(disk: &dyn Disk, name: &str, reason: &str) -> StoreError {
    StoreError::Damaged {
        file: format!("{}/{name}", disk.path()),
        place: "the whole file".to_owned(),
        reason: format!("it is missing or empty, although {reason}"),
    }
}

pub(super) fn names(disk: &dyn Disk) -> Result<Vec<String>, StoreError> {
    disk.names()
        .map_err(|error| StoreError::of_medium(disk, "", "list", error))
}

fn has_runs(names: &[String]) -> bool {
    names
        .iter()
        .any(|name| name.starts_with(state::PREFIX) && name.ends_with(".run"))
}

impl Inspection {
    /// Checks the identity and the log. Returns `None` if no replica has run on `disk`.
    ///
    /// # Errors
    ///
    /// Either is damaged, missing or of a later format, or the medium fails.
    pub fn of(disk: &Arc<dyn Disk>) -> Result<Option<Self>, StoreError> {
        Self::keeping(disk, |entry| entry.records().is_empty())
    }

    /// The same, with those entries in `recovered` that `is_kept` chooses.
    pub(super) fn keeping(disk: &Arc<dyn Disk>, is_kept: fn(&LogEntry) -> bool) -> Result<Option<Self>, StoreError> {
        let names = names(&**disk)?;
        // Versions are flushed behind the log, unless a rebuild has put them there.
        let has_run = has_runs(&names) && names.iter().all(|name| name != Seed::NAME);
        let Some(identity) = Identity::load(&**disk)? else {
            return match has_run || names.iter().any(|name| name.starts_with("log-")) {
                true => Err(missing(&**disk, "identity", "the directory has data")),
                false => Ok(None),
            };
        };
        let log = StoppedLog::of(&**disk, identity.storage)?;
        let (log_damage, numbers) = (log.check(None).err(), log.numbers());
        let restatement = match log_damage {
            Some(_) => Restatement::load(&**disk, identity.storage)?,
            None => None,
        };
        log.check(restatement.as_ref().map(|found| &found.needed))?;
        let mut recovered = Recovered::from_entries(Restatement::before(restatement.as_ref(), numbers.start));
        log.read(log.last_stretch(), &mut |number, entry| {
            let entries = Restatement::in_place_of(restatement.as_ref(), number, entry);
            entries.filter(is_kept).for_each(|entry| recovered.add(entry));
        })?;
        if numbers.is_empty() && restatement.is_none() && has_run {
            return Err(missing(&**disk, "log-*", "the directory has data"));
        }
        let is_pruned = numbers.start > 0;
        if is_pruned && recovered.is_whole() {
            return Err(missing(&**disk, "log-*", "a later segment follows it"));
        }
        Ok(Some(Self {
            identity,
            recovered,
            log_damage,
            restatement,
            is_pruned,
        }))
    }

    /// Checks the versions of a group, and that the log goes on where they end. Returns their
    /// bound.
    ///
    /// # Errors
    ///
    /// They are damaged, missing or of a later format, or the medium fails.
    pub fn check(&self, group: GroupId, disk: &Arc<dyn Disk>, depth: Depth) -> Result<Hlc, StoreError> {
        let needed = self.recovered.lowest_covered_by_group().remove(&group);
        check_versions(disk, needed.filter(|_| self.is_pruned).unwrap_or_default(), depth)
    }
}

pub(super) fn check_versions(disk: &Arc<dyn Disk>, needed: Hlc, depth: Depth) -> Result<Hlc, StoreError> {
    let view = Untouched::new(Arc::clone(disk)).map_err(|error| StoreError::of_medium(&**disk, "", "list", error))?;
    let flushed = open_verified(&(Arc::new(view) as _), depth)?.flushed();
    state::check_reach(&**disk, state::manifest(&**disk)?, flushed, needed).map(|()| flushed)
}

/// Opens and checks versions. That may write, so `disk` must be a copy.
///
/// # Errors
///
/// The same as for [`Inspection::check`].
pub fn open_verified(disk: &Arc<dyn Disk>, depth: Depth) -> Result<DiskVersions, StoreError> {
    let manifest = state::manifest(&**disk)?;
    let is_empty = disk.open(manifest).and_then(|file| file.is_empty());
    if is_empty.map_err(|error| StoreError::of_medium(&**disk, manifest, "inspect", error))?
        && has_runs(&names(&**disk)?)
    {
        return Err(missing(&**disk, manifest, "there are sorted runs"));
    }
    let versions = DiskState::open_versions(disk, CACHE_BYTES)?;
    if depth == Depth::Blocks {
        versions.history(versions.oldest(), None, &mut |_, _, _| ControlFlow::Continue(()));
        versions.settled(None, &mut |_, _| ControlFlow::Continue(()));
    }
    versions.checked(())?;
    Ok(versions)
}
