//! What the worker finds in the state, for the engine to look up without a message.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use plimsoll_core::id::GroupId;
use plimsoll_core::thunk::Level;
use plimsoll_core::thunk::build::{Active, Build};
use plimsoll_core::thunk::job::Outlook;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::ThunkId;

/// What the worker finds out for the engine.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// The number of the highest level that the cluster is known to have, or 0.
    level: AtomicU32,
    /// The time of the record from which on calls have their homes by id, and whether the engine
    /// needs it.
    pub(crate) homes_by_id_since: OnceLock<Hlc>,
    needs_homes_by_id: AtomicBool,
    suspects: Mutex<BTreeSet<ThunkId>>,
    /// The schedule of each group here that has one, and whether there is any.
    outlooks: Mutex<BTreeMap<GroupId, Outlook>>,
    has_outlook: AtomicBool,
    /// What the engine has not taken yet.
    applied: Mutex<Option<Applied>>,
}

/// Where the replicas of a process stand among builds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Applied {
    /// The last switch in each group. The journal is durable up to it.
    pub(crate) active: BTreeMap<GroupId, Arc<Active>>,
    /// The time of the latest of those.
    pub(crate) switched_at: Hlc,
    /// The record of each group that waits for the result of another build.
    pub(crate) awaited: BTreeMap<GroupId, (Timestamp, Build)>,
    /// The records of each group whose results are held, from the one in turn on.
    pub(crate) held: Vec<(GroupId, RangeInclusive<Timestamp>)>,
    /// Whether a restore has fenced any group.
    pub(crate) is_fenced: bool,
}

impl Findings {
    pub(crate) fn set_applied(&self, applied: Applied) {
        *self.applied.lock().unwrap_or_else(PoisonError::into_inner) = Some(applied);
    }

    pub(crate) fn take_applied(&self) -> Option<Applied> {
        self.applied.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// The level at which this node runs (M-1).
    pub(crate) fn level(&self) -> Level {
        Level::new(self.level.load(Ordering::Relaxed)).or_floor()
    }

    /// Has the worker watch for the record from which on calls have their homes by id.
    pub(crate) fn await_homes_by_id(&self) {
        self.needs_homes_by_id.store(true, Ordering::Relaxed);
    }

    pub(crate) fn awaits_homes_by_id(&self) -> bool {
        self.needs_homes_by_id.load(Ordering::Relaxed) && self.homes_by_id_since.get().is_none()
    }

    pub(crate) fn raise_to(&self, level: Level) {
        self.level.fetch_max(level.number(), Ordering::Relaxed);
    }

    /// When the next job of each group is due.
    pub(crate) fn next_jobs(&self) -> Vec<(GroupId, Hlc)> {
        if !self.has_outlook.load(Ordering::Relaxed) {
            return Vec::new();
        }
        let outlooks = self.outlooks();
        outlooks
            .iter()
            .filter_map(|(group, outlook)| Some((*group, outlook.next?)))
            .collect()
    }

    pub(crate) fn set_outlook(&self, group: GroupId, outlook: Outlook) {
        let mut outlooks = self.outlooks();
        outlooks.insert(group, outlook);
        outlooks.retain(|_, outlook| *outlook != Outlook::default());
        self.has_outlook.store(!outlooks.is_empty(), Ordering::Relaxed);
    }

    /// Whether a job here waits for this thunk.
    pub(crate) fn needs(&self, thunk: &ThunkId) -> bool {
        self.outlooks().values().any(|outlook| outlook.needed.contains(thunk))
    }

    /// The thunks for which jobs here wait.
    pub(crate) fn needed(&self) -> BTreeSet<ThunkId> {
        self.outlooks()
            .values()
            .flat_map(|outlook| &outlook.needed)
            .cloned()
            .collect()
    }

    fn outlooks(&self) -> MutexGuard<'_, BTreeMap<GroupId, Outlook>> {
        self.outlooks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn suspects(&self) -> MutexGuard<'_, BTreeSet<ThunkId>> {
        self.suspects.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
