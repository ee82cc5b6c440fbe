//! Reads one snapshot in steps, between which the worker may change the state.
//!
//! The state at or below a snapshot no longer changes, so many short looks find the same as one
//! long look. But the snapshot can be dropped between two steps. Then the read fails and returns
//! nothing. A read exceeds its room by one step at most.

use std::cell::Cell;

use super::call::Page;
use super::shared::Shared;
use super::sync::RwLockReadGuard;
use crate::codec::has_expired;
use crate::executor::{Answer, DryRun, SnapshotError};
use crate::key::{Direction, Key, KeyRange};
use crate::limits::ENTRY_BYTES;
use crate::query::{PageEnd, Query, Scan};
use crate::replica::ReplicaState;
use crate::store::Portion;
use crate::thunk::{Registry, Resolve, View};
use crate::time::{Hlc, Timestamp};
use crate::transaction::{Footprint, Transaction, Versioned};

/// How many entries of a range are read before the worker has its turn.
const ENTRIES_AT_ONCE: usize = 256;

/// After so many bytes a read gives other reads their turn. This takes about a millisecond.
const SLICE_BYTES: usize = 256 << 10;

/// A snapshot of a shared state.
pub(super) struct Snapshot<'a, S> {
    shared: &'a Shared<S>,
    at: Hlc,
    look: Look<'a, S>,
    /// Whether the snapshot lies above the last record that was taken in. Then some of its writes
    /// were evaluated before their turn.
    is_ahead: bool,
    /// Why the snapshot can no longer be read.
    failure: Cell<Option<SnapshotError>>,
}

/// How a read gets access to the state, for one step.
type Look<'a, S> = fn(&'a Shared<S>) -> Result<RwLockReadGuard<'a, S>, SnapshotError>;

/// The bytes that one slice of a page may take. The slice ends with the entry that fills it. So it
/// has at least one entry, if there is room for that.
pub(super) struct Room {
    bytes_max: usize,
    bytes: usize,
}

impl Room {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, bytes: 0 }
    }

    /// The bytes that were taken so far.
    pub(super) fn taken(&self) -> usize {
        self.bytes
    }

    /// How much of a range to read in one step.
    fn portion(&self, entries_max: usize) -> Portion {
        Portion {
            entries: ENTRIES_AT_ONCE.min(entries_max),
            bytes: SLICE_BYTES.saturating_sub(self.bytes),
        }
    }

    /// Whether the slice is full, whatever comes next.
    fn is_spent(&self) -> bool {
        self.bytes >= SLICE_BYTES
    }

    /// Takes an entry of so many bytes, if there is room for it.
    fn take(&mut self, bytes: usize) -> bool {
        let bytes = self.bytes.saturating_add(ENTRY_BYTES + bytes);
        let fits = bytes <= self.bytes_max && !self.is_spent();
        if fits {
            self.bytes = bytes;
        }
        fits
    }
}

impl<'a, S: ReplicaState> Snapshot<'a, S> {
    /// The snapshot at `at`. Everything up to `at` must be evaluated, except for records that
    /// cannot change what is read.
    pub(super) fn new(shared: &'a Shared<S>, at: Hlc) -> Self {
        let is_ahead = !shared.has_groups() && at > shared.read().evaluated();
        Self {
            is_ahead,
            ..Self::seen_by(|shared| Ok(shared.read()), shared, at)
        }
    }

    /// The same for a thread that must not wait. A read fails if it would have to wait.
    pub(super) fn at_once(shared: &'a Shared<S>, at: Hlc) -> Self {
        Self::seen_by(|shared| shared.read_at_once().ok_or(SnapshotError::Failed), shared, at)
    }

    fn seen_by(look: Look<'a, S>, shared: &'a Shared<S>, at: Hlc) -> Self {
        let failure = Cell::new(None);
        Self {
            shared,
            at,
            look,
            is_ahead: false,
            failure,
        }
    }

    fn value(&self, key: &Key) -> Result<Option<Versioned>, SnapshotError> {
        let stored = || (self.look)(self.shared.owner(key))?.get(self.at, key);
        match self.is_ahead {
            true => self.shared.pipeline().value(key, Timestamp::last_at(self.at), stored),
            false => stored(),
        }
    }

    fn entries(
        &self,
        range: &KeyRange,
        portion: Portion,
        direction: Direction,
    ) -> Result<Vec<(Key, Versioned)>, SnapshotError> {
        let stored = |range: &KeyRange| self.stored(range, portion, direction);
        let pipeline = self.shared.pipeline();
        match self.is_ahead {
            true => pipeline.entries((range, portion, direction), Timestamp::last_at(self.at), stored),
            false => stored(range),
        }
    }

    /// The first portion of a range in the versions.
    fn stored(
        &self,
        range: &KeyRange,
        portion: Portion,
        direction: Direction,
    ) -> Result<Vec<(Key, Versioned)>, SnapshotError> {
        let Some(owners) = self.shared.owners(range) else {
            return (self.look)(self.shared)?.scan(self.at, range, portion, direction);
        };
        let mut found = Vec::new();
        for owner in owners {
            found.extend((self.look)(owner)?.scan(self.at, &range.of_users(), portion, direction)?);
        }
        Ok(portion.of_unordered(found, direction))
    }

    /// Whether clients see a stored value.
    fn is_live(&self, found: &Versioned) -> bool {
        !has_expired(&found.value, self.at)
    }

    /// Reads keys and ranges, as far as there is room in one slice. If the result ends where it
    /// began, there was no room at all.
    pub(super) fn read(&self, query: &Query, room: &mut Room) -> Result<Page, SnapshotError> {
        let mut found = Answer::default();
        let end = self.read_into(&mut found, query, room)?;
        let at = self.at;
        Ok(Page { at, found, end })
    }

    /// Reads into `found`. Returns the end of the slice if not everything fitted.
    fn read_into(&self, found: &mut Answer, query: &Query, room: &mut Room) -> Result<Option<PageEnd>, SnapshotError> {
        for (keys, key) in query.keys.iter().enumerate() {
            let end = PageEnd {
                keys,
                ..PageEnd::default()
            };
            if room.is_spent() {
                return Ok(Some(end));
            }
            let value = self.value(key)?.filter(|found| self.is_live(found));
            if !room.take(value.as_ref().map_or(0, |found| found.value.as_bytes().len())) {
                return Ok(Some(end));
            }
            found.keys.push(value);
        }
        for (ranges, scan) in query.ranges.iter().enumerate() {
            let mut entries = Vec::new();
            let is_whole = room.take(0) && self.read_range(&mut entries, scan, room)?;
            let last = entries.last().map(|(key, _): &(Key, _)| (key.clone(), entries.len()));
            if is_whole || last.is_some() {
                found.ranges.push(entries);
            }
            if !is_whole {
                let (keys, within) = (query.keys.len(), last);
                return Ok(Some(PageEnd { keys, ranges, within }));
            }
        }
        Ok(None)
    }

    /// Reads a range into `entries`. Returns whether all of it fitted.
    fn read_range(
        &self,
        entries: &mut Vec<(Key, Versioned)>,
        scan: &Scan,
        room: &mut Room,
    ) -> Result<bool, SnapshotError> {
        let mut rest = Scan {
            range: scan.range.of_users(),
            ..*scan
        };
        while entries.len() < scan.limit {
            if room.is_spent() {
                return Ok(false);
            }
            let portion = room.portion(scan.limit - entries.len());
            let step = self.entries(&rest.range, portion, scan.direction)?;
            let is_last = !portion.is_filled_by(&step);
            if let Some((last, _)) = step.last() {
                rest.range = rest.range.beyond(last, scan.direction);
            }
            for (key, value) in step.into_iter().filter(|(_, found)| self.is_live(found)) {
                if !room.take(key.as_bytes().len() + value.value.as_bytes().len()) {
                    return Ok(false);
                }
                entries.push((key, value));
            }
            if is_last {
                break;
            }
        }
        Ok(true)
    }

    /// Evaluates a transaction and discards its writes. Returns `None` if its thunk is not
    /// registered.
    pub(super) fn dry_run(
        &self,
        registry: &Registry,
        transaction: &Transaction,
    ) -> Result<Option<DryRun>, SnapshotError> {
        if Resolve::is(&transaction.thunk) {
            // This thunk looks only at outcomes, which no view shows.
            let tried = self.shared.read().dry_run(transaction, self.at)?;
            return Ok(tried.ok());
        }
        let tried = registry.try_out(transaction, Timestamp::last_at(self.at), self);
        let tried = tried.map(DryRun::from);
        // A result is useless if one of its reads has failed.
        self.failure.get().map_or(Ok(tried.ok()), Err)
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
pub(super) fn read_by_dry_run(transaction: &Transaction, registry: &Registry) -> Option<Query> {
    let Footprint { reads, ranges, writes } = &transaction.footprint;
    let is_declared = !registry.finds_keys(&transaction.submitted_thunk()) && !Resolve::is(&transaction.thunk);
    is_declared.then(|| Query {
        keys: [&reads[..], writes].concat(),
        ranges: ranges
            .iter()
            .map(|range| Scan::forward(range.clone(), usize::MAX))
            .collect(),
    })
}

impl<S: ReplicaState> View for Snapshot<'_, S> {
    fn has_groups(&self) -> bool {
        self.shared.has_groups()
    }

    fn get(&self, key: &Key) -> Option<Versioned> {
        self.found(|| self.value(key))
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        self.found(|| self.entries(range, portion, direction))
    }
}
