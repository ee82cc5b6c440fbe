//! Reads one snapshot in steps, between which the worker may change the state.
//!
//! The state at or below a snapshot no longer changes, so many short looks find the same as one
//! long look. But the snapshot can be dropped between two steps. Then the read fails and returns
//! nothing.

use std::cell::Cell;

use super::dry_run::DryRunRequest;
use super::shared::Shared;
use super::sync::RwLockReadGuard;
use crate::engine::call::{Callee, DryRunResult, Page, Tried};
use crate::executor::{Pager, Schedule, SnapshotError, merged};
use crate::replica::ReplicaState;
use plimsoll_core::feed::keys::readable;
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::key::{Direction, Key, KeyRange};
use plimsoll_core::query::{Query, Scan};
use plimsoll_core::thunk::{Registry, Resolve, View, restore};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Footprint, Versioned};
use plimsoll_protocol::Refusal;
use plimsoll_store::{Portion, hurry};

/// A snapshot of a shared state.
pub(crate) struct Snapshot<'a, S> {
    shared: &'a Shared<S>,
    at: Timestamp,
    look: Look<'a, S>,
    /// Whether the snapshot lies above the last record that was taken in. Then some of its writes
    /// were evaluated before their turn.
    is_ahead: bool,
    /// Whether a restore keeps it from being read.
    heeds_fence: Cell<bool>,
    /// Why the snapshot can no longer be read.
    failure: Cell<Option<SnapshotError>>,
}

/// How a read gets access to the state, for one step.
type Look<'a, S> = fn(&'a Shared<S>) -> Result<RwLockReadGuard<'a, S>, SnapshotError>;

impl<'a, S: ReplicaState> Snapshot<'a, S> {
    /// The snapshot at `at`. Everything up to `at` must be evaluated, except for records that
    /// cannot change what is read.
    pub(crate) fn new(shared: &'a Shared<S>, at: Hlc) -> Self {
        let is_ahead = Some(at) > shared.published().bound();
        Self {
            is_ahead,
            ..Self::applied(shared, at)
        }
    }

    /// What the record at `at` sees before its turn.
    pub(crate) fn of_record(shared: &'a Shared<S>, at: Timestamp) -> Self {
        let mut snapshot = Self::applied(shared, at.hlc);
        (snapshot.at, snapshot.is_ahead) = (at, true);
        snapshot
    }

    /// A snapshot up to which every record is applied.
    pub(crate) fn applied(shared: &'a Shared<S>, at: Hlc) -> Self {
        Self::seen_by(|shared| Ok(shared.read()), shared, at)
    }

    /// The same for a thread that must not wait. A read fails if it would have to wait.
    pub(crate) fn at_once(shared: &'a Shared<S>, at: Hlc) -> Self {
        Self::seen_by(|shared| shared.read_at_once().ok_or(SnapshotError::Failed), shared, at)
    }

    /// The same for a query function on a thread of the program. It waits, because an error might
    /// meet an `unwrap`, and poison the function's locks. It fails if the worker has panicked.
    pub(crate) fn for_guest(shared: &'a Shared<S>, at: Hlc) -> Self {
        let snapshot = Self::seen_by(|shared| shared.read_if_whole().ok_or(SnapshotError::Failed), shared, at);
        snapshot.for_function();
        snapshot
    }

    fn seen_by(look: Look<'a, S>, shared: &'a Shared<S>, at: Hlc) -> Self {
        let failure = Cell::new(None);
        Self {
            shared,
            at: Timestamp::last_at(at),
            look,
            is_ahead: false,
            heeds_fence: Cell::new(false),
            failure,
        }
    }

    fn ahead<T: Default>(&self, owner: &Shared<S>, read: impl FnOnce(&Schedule) -> T) -> Option<T> {
        self.is_ahead.then(|| owner.pipeline().ask_schedule(owner.id, read))
    }

    /// Marks it as read for a client. The engine refuses those during a restore, but may have taken
    /// the call before its replica came to the fence.
    pub(crate) fn for_client(&self, query: &Query) {
        self.heeds_fence.set(is_of_data(query));
    }

    /// The same for a query function, which gets an error from the first read that fails.
    fn for_function(&self) {
        self.heeds_fence.set(true);
    }

    fn state(&self, owner: &'a Shared<S>) -> Result<RwLockReadGuard<'a, S>, SnapshotError> {
        let state = (self.look)(owner)?;
        match state.executor().is_fenced && self.heeds_fence.get() {
            true => Err(SnapshotError::Failed),
            false => Ok(state),
        }
    }

    fn value(&self, key: &Key) -> Result<Option<Versioned>, SnapshotError> {
        let (owner, at) = (self.shared.owner(key), self.at);
        match self.ahead(owner, |schedule| schedule.written(key, at)).flatten() {
            Some((timestamp, value)) => Ok(value.map(|value| Versioned { timestamp, value })),
            None => hurry::patiently(|| self.state(owner)?.get(at.hlc, key)),
        }
    }

    fn entries(
        &self,
        range: &KeyRange,
        portion: Portion,
        direction: Direction,
        expired_at: Option<Hlc>,
    ) -> Result<Vec<(Key, Versioned)>, SnapshotError> {
        let read = |owner: &'a Shared<S>, range: &KeyRange| {
            let scan = |rest: &KeyRange, portion| {
                let state = self.state(owner)?;
                state
                    .executor()
                    .scan_skipping(self.at.hlc, rest, portion, direction, expired_at)
            };
            let stored = |rest: &KeyRange| hurry::scan_patiently((rest, portion), scan);
            match self.ahead(owner, |schedule| schedule.written_within(range, self.at)) {
                Some(written) if !written.is_empty() => merged(&written, (range, portion, direction), stored),
                _ => stored(range),
            }
        };
        let Some(owners) = self.shared.owners(range) else {
            return read(self.shared, range);
        };
        let mut found = Vec::new();
        for owner in owners {
            found.extend(read(owner, &readable(range))?);
        }
        Ok(portion.of_unordered(found, direction))
    }

    /// Reads keys and ranges, as far as the pager has room.
    pub(crate) fn read(&self, query: &Query, pager: &mut Pager) -> Result<Page, SnapshotError> {
        self.for_client(query);
        let ((found, end), at) = (pager.read(self, query), self.at.hlc);
        self.checked(Page { at, found, end })
    }

    /// What was made of this view, unless one of its reads has failed.
    pub(crate) fn checked<T>(&self, made: T) -> Result<T, SnapshotError> {
        self.failure.get().map_or(Ok(made), Err)
    }

    /// Runs a function at a node, and discards its writes.
    pub(crate) fn dry_run(
        &self,
        (node, registry): (NodeId, &Registry),
        request: &DryRunRequest,
    ) -> Result<Result<Tried, Refusal>, SnapshotError> {
        let transaction = &request.transaction;
        if Resolve::is(&transaction.call.thunk) {
            // This thunk looks only at outcomes, which no view shows.
            let tried = self.shared.look(|state| state.dry_run(transaction, self.at.hlc))?;
            return Ok(Ok(tried.ok().map(DryRunResult::Thunk)));
        }
        if request.callee == Callee::Query {
            self.for_function();
        }
        self.checked(request.run((node, registry), self.at, self))
    }

    /// The result of a read. After the first failure it is always empty.
    fn found<T: Default>(&self, read: impl FnOnce() -> Result<T, SnapshotError>) -> T {
        if self.failure.get().is_some() {
            return T::default();
        }
        read().unwrap_or_else(|error| {
            self.failure.set(Some(error));
            T::default()
        })
    }
}

/// All that a dry run of the transaction may read. None if its footprint does not say that: it
/// finds its keys, or it reads outcomes.
pub(crate) fn read_by_dry_run(request: &DryRunRequest, registry: &Registry) -> Option<Query> {
    let transaction = &request.transaction;
    let Footprint { reads, ranges, writes } = &transaction.footprint;
    let is_declared = !registry.finds_keys(&transaction.call.thunk)
        && !Resolve::is(&transaction.call.thunk)
        && request.callee == Callee::Thunk;
    is_declared.then(|| Query {
        keys: [&reads[..], writes].concat(),
        ranges: ranges
            .iter()
            .map(|range| Scan::forward(range.clone(), usize::MAX))
            .collect(),
    })
}

impl<S: ReplicaState> View for Snapshot<'_, S> {
    fn announce(&self, keys: &[Key]) {
        self.shared.announce(keys);
    }

    fn is_abandoned(&self) -> bool {
        self.failure.get().is_some() && self.heeds_fence.get()
    }

    fn owner(&self, key: &Key) -> Option<GroupId> {
        self.shared.layout().map(|layout| layout.map().owner(key))
    }

    fn has_groups(&self) -> bool {
        self.shared.has_groups()
    }

    fn get(&self, key: &Key) -> Option<Versioned> {
        self.found(|| self.value(key))
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        self.scan_skipping(range, portion, direction, None)
    }

    fn scan_skipping(
        &self,
        range: &KeyRange,
        portion: Portion,
        direction: Direction,
        expired_at: Option<Hlc>,
    ) -> Vec<(Key, Versioned)> {
        self.found(|| self.entries(range, portion, direction, expired_at))
    }
}

pub(crate) fn is_of_data(query: &Query) -> bool {
    restore::is_data(query.keys.iter(), query.ranges.iter().map(|scan| &scan.range))
}
