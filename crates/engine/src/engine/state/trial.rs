//! A dry run at a front that does not hold all groups, or for the claims of a transaction.
//!
//! The thunk runs over the front's own groups and what was fetched so far. The front then fetches
//! what it has missed, at the same snapshot, and runs it again. Only a run that misses nothing
//! counts.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::dry_run::DryRunRequest;
use super::shared::Shared;
use super::snapshot::Snapshot;
use crate::engine::call::{DryRunResult, Page, Tried};
use crate::executor::{DryRun, is_readable};
use crate::replica::ReplicaState;
use plimsoll_core::groups::GroupMap;
use plimsoll_core::groups::keys::copy_of;
use plimsoll_core::id::{Epoch, GroupId, NodeId};
use plimsoll_core::key::{Direction, Key, KeyRange, Value};
use plimsoll_core::limits::{CONTRIBUTION_BYTES_MAX, ENTRY_BYTES, EVALUATION_COST_MAX, KEY_BYTES_MAX};
use plimsoll_core::query::{Query, Scan};
use plimsoll_core::thunk::build::Active;
use plimsoll_core::thunk::{Portion, Registry, View};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Footprint, Versioned};
use plimsoll_protocol::Refusal;

/// So many runs stop at their first miss. Later ones go on as if nothing were there, which finds
/// independent keys together, but may make a thunk panic that counts on a row.
const EXACT_RUNS: usize = 8;

/// How many runs there may be. A thunk needs one for each read that depends on the one before.
const RUNS_MAX: usize = 1_000;

/// How much may be fetched. Scans fetch more than the thunk takes.
const BYTES_MAX: usize = 4 * EVALUATION_COST_MAX as usize;

/// How many keys and ranges are fetched at once. So many ranges fit into one query.
const MISSES_MAX: usize = CONTRIBUTION_BYTES_MAX / (2 * KEY_BYTES_MAX + ENTRY_BYTES);

/// A transaction, and the part of its snapshot that is known.
#[derive(Debug)]
pub struct Trial {
    pub(crate) at: Hlc,
    /// The time that the thunk sees, if the trial only has to tell what it touches. It then reads
    /// each group at that group's own bound, which is at least `at`, and so waits for nothing.
    pub(crate) advises_at: Option<Hlc>,
    pub(crate) request: DryRunRequest,
    /// Whether the engine runs it for itself. It only looks for keys then, so any build will do.
    pub(crate) is_of_engine: bool,
    /// The group whose copy of the catalog is read.
    near: GroupId,
    /// The groups that are read in this process, with their epochs and bounds.
    here: BTreeMap<GroupId, (Epoch, Hlc)>,
    rows: BTreeMap<Key, Versioned>,
    /// The keys and the ranges of which every row is here.
    keys: BTreeSet<Key>,
    ranges: Vec<KeyRange>,
    pub(crate) bytes: usize,
    runs: usize,
    missed: RefCell<Query>,
    /// The result, once a run has missed nothing.
    pub(crate) result: Option<Result<Tried, Refusal>>,
}

impl Trial {
    /// A trial that misses the declared keys of other groups than those `here`.
    pub(crate) fn new(
        (at, request): (Hlc, DryRunRequest),
        near: GroupId,
        here: BTreeMap<GroupId, (Epoch, Hlc)>,
        map: &GroupMap,
    ) -> Box<Self> {
        let footprint = &request.transaction.footprint;
        let declared = footprint.reads.iter().chain(&footprint.writes);
        let elsewhere = declared.filter(|key| !here.contains_key(&map.owner(key)));
        Box::new(Self {
            missed: RefCell::new(Query::keys(elsewhere.take(MISSES_MAX).cloned())),
            here,
            at,
            advises_at: None,
            request,
            is_of_engine: false,
            near,
            rows: BTreeMap::new(),
            keys: BTreeSet::new(),
            ranges: Vec::new(),
            bytes: 0,
            runs: 0,
            result: None,
        })
    }

    /// Notes which groups can be read in this process by now. The last result is dropped if a
    /// replica was quarantined meanwhile, or may have been replaced by one that is still empty.
    pub(crate) fn set_here(&mut self, here: BTreeMap<GroupId, (Epoch, Hlc)>) {
        let is_same =
            |(group, (epoch, _)): (&GroupId, &(Epoch, Hlc))| here.get(group).is_some_and(|(now, _)| now == epoch);
        if !self.here.iter().all(is_same) {
            (self.result, self.here) = (None, here);
        } else {
            // At a newer bound, each run could miss other keys.
            here.into_iter()
                .for_each(|(group, found)| _ = self.here.entry(group).or_insert(found));
        }
    }

    /// Removes and returns what must be fetched before the next run.
    pub(crate) fn take_missed(&mut self) -> Result<Query, Refusal> {
        let too_large = |what, limit| {
            let what = format!(
                "a dry run of thunk {} over groups on several nodes {what}",
                self.request.transaction.call.thunk.clone()
            );
            Err(Refusal::TooLarge { what, limit })
        };
        if self.runs >= RUNS_MAX {
            too_large("makes too many reads that depend on each other", RUNS_MAX)
        } else if self.bytes > BYTES_MAX {
            too_large("reads too many bytes", BYTES_MAX)
        } else {
            Ok(self.missed.take())
        }
    }

    /// Takes the first page of `query`, which has so many bytes. The next run misses the rest again
    /// if it still needs it.
    pub(crate) fn add(&mut self, query: Query, (Page { found, end, .. }, bytes): (Page, usize)) {
        self.bytes += bytes;
        for (key, value) in query.keys.into_iter().zip(found.keys) {
            self.rows.extend(value.map(|value| (key.clone(), value)));
            self.keys.insert(key);
        }
        for (number, (scan, entries)) in query.ranges.into_iter().zip(found.ranges).enumerate() {
            let is_cut = entries.len() >= scan.limit || end.as_ref().is_some_and(|end| end.ranges == number);
            self.ranges.push(match entries.last().filter(|_| is_cut) {
                Some((last, _)) => scan.range.through(last, scan.direction),
                None => scan.range,
            });
            self.rows.extend(entries);
        }
    }

    /// Runs the thunk.
    pub(crate) fn run<S: ReplicaState>(&mut self, code: (NodeId, &Registry), shared: &Shared<S>) {
        let layout = shared.pipeline().layout_at(self.advises_at.unwrap_or(self.at));
        let (trial, map) = (&*self, layout.as_ref().expect("only groups have trials").map());
        let run = Run {
            trial,
            shared,
            map,
            read: RefCell::default(),
        };
        let now = Timestamp::last_at(self.advises_at.unwrap_or(self.at));
        let mut tried = self.request.run(code, now, &run);
        if let (Ok(Some(DryRunResult::Thunk(DryRun { writes, found, .. }))), Some(_)) = (&mut tried, self.advises_at) {
            *found = run.read.take().in_order().write_all(std::mem::take(writes).into_keys());
        }
        self.result = (self.missed.borrow().parts() == 0).then_some(tried);
        self.runs += 1;
    }

    fn miss(&self, note: impl FnOnce(&mut Query)) {
        if !self.is_abandoned() {
            note(&mut self.missed.borrow_mut());
        }
    }
}

/// What was fetched. Anything else is noted as missed.
impl View for Trial {
    fn get(&self, key: &Key) -> Option<Versioned> {
        if !self.keys.contains(key) && !self.ranges.iter().any(|range| range.contains(key)) {
            self.miss(|missed| missed.keys.push(key.clone()));
        }
        self.rows.get(key).cloned()
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        let range = range.of_users();
        if range.is_empty() || portion.entries == 0 {
            return Vec::new();
        }
        let mut unknown = range.clone();
        while let Some((_, rest)) = unknown.split_by(&self.ranges, direction) {
            unknown = rest;
        }
        let within = self.rows.range((
            Bound::Included(range.start()),
            range.end().map_or(Bound::Unbounded, Bound::Excluded),
        ));
        let within = within.map(|(key, value)| (key.clone(), value.clone()));
        let is_known = |(key, _): &(Key, _)| !unknown.contains(key);
        let found = match direction {
            Direction::Forward => portion.of(within.take_while(is_known)),
            Direction::Backward => portion.of(within.rev().take_while(is_known)),
        };
        if !unknown.is_empty() && !portion.is_filled_by(&found) {
            // A thunk that goes through a range in small steps needs ever fewer runs for it.
            let limit = portion.entries.saturating_mul(self.runs + 1);
            self.miss(|missed| {
                missed.ranges.push(Scan {
                    range: unknown,
                    limit,
                    direction,
                })
            });
        }
        found
    }

    fn is_abandoned(&self) -> bool {
        self.missed.borrow().parts() >= if self.runs < EXACT_RUNS { 1 } else { MISSES_MAX }
    }
}

/// What the thunk sees in one run.
struct Run<'a, S> {
    trial: &'a Trial,
    shared: &'a Shared<S>,
    map: &'a GroupMap,
    read: RefCell<Footprint>,
}

impl<S: ReplicaState> Run<'_, S> {
    /// Only a trial that advises needs all that was read. Any other just wants a group that it has
    /// read, and may be a report over millions of rows.
    fn note(&self, add: impl FnOnce(&mut Footprint)) {
        const ENOUGH: usize = 1_024;
        let mut read = self.read.borrow_mut();
        if self.trial.advises_at.is_some() || read.reads.len() + read.ranges.len() < ENOUGH {
            add(&mut read);
        }
    }

    /// Reads a group in this process. If that fails the rows are fetched, which finds the cause.
    fn read_here<T>(&self, group: GroupId, read: impl FnOnce(&Snapshot<'_, S>) -> T) -> Option<T> {
        let ((_, bound), state) = self.trial.here.get(&group).zip(self.shared.group(group))?;
        let snapshot = Snapshot::applied(&state, self.trial.advises_at.map_or(self.trial.at, |_| *bound));
        snapshot.checked(read(&snapshot)).ok()
    }

    /// Every group stores the last switch under the same key, so any that is here will do.
    /// Otherwise one is asked that the run has read anyway, because the others may be down.
    fn last_switch(&self, key: &Key) -> Option<Versioned> {
        let Trial { here, is_of_engine, .. } = self.trial;
        if *is_of_engine {
            return None;
        }
        let found = here.keys().find_map(|group| self.read_here(*group, |own| own.get(key)));
        found.unwrap_or_else(|| {
            let read = self.map.touched_by(&self.read.borrow()).iter().next();
            self.trial.get(&copy_of(read.unwrap_or(self.trial.near), key))
        })
    }

    fn scan_here(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Option<Vec<(Key, Versioned)>> {
        let (owners, mut found) = (self.map.owners(range), Vec::new());
        if !owners.iter().all(|group| self.trial.here.contains_key(&group)) {
            return None;
        }
        for group in owners.iter() {
            found.extend(self.read_here(group, |own| own.scan(&range.of_users(), portion, direction))?);
        }
        Some(portion.of_unordered(found, direction))
    }
}

impl<S: ReplicaState> View for Run<'_, S> {
    fn announce(&self, keys: &[Key]) {
        self.shared.announce(keys);
    }

    fn get(&self, key: &Key) -> Option<Versioned> {
        if self.map.is_shared(key) {
            return self.get(&copy_of(self.trial.near, key));
        }
        if !key.is_system() {
            self.note(|read| read.reads.push(key.clone()));
        }
        let found = self.read_here(self.map.owner(key), |own| own.get(key).filter(|_| is_readable(key)));
        found.unwrap_or_else(|| self.trial.get(key))
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        self.note(|read| read.ranges.push(range.of_users()));
        let found = self.scan_here(range, portion, direction);
        found.unwrap_or_else(|| self.trial.scan(range, portion, direction))
    }

    fn is_abandoned(&self) -> bool {
        self.trial.is_abandoned()
    }

    fn scan_catalog(&self, _: &KeyRange) -> Vec<(Key, Versioned)> {
        // This only serves to refuse a raw write, which the record will do. Fetching it would make
        // the dry run depend on a group that the call may not need.
        Vec::new()
    }

    fn catalog(&self, key: &Key) -> Option<Value> {
        let found = match Active::is_under(key) {
            true => self.last_switch(key),
            false => self.get(&copy_of(self.trial.near, key)),
        };
        found.map(|found| found.value)
    }

    fn owner(&self, key: &Key) -> Option<GroupId> {
        Some(self.map.owner(key))
    }

    fn has_groups(&self) -> bool {
        true
    }
}
