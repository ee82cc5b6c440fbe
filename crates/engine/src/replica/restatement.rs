//! The protocol state of a log, restated beside it with every flush.
//!
//! Votes, decrees and ceilings stand between the records of a log. With this copy of them, a start
//! needs no entry before the first unflushed record, so damage there does not keep a node down. The
//! file is read only in that case, and an outdated one merely excuses less. See
//! `docs/internals/storage.md#the-log`. Tests: `tests/recovery/log.rs`.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::identity::{load_sealed, save_sealed};
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::{GroupId, StorageId};
use plimsoll_core::time::Hlc;
use plimsoll_protocol::{LogEntry, Recovered};
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;

const FILE: (&str, [u8; 8]) = ("restated", *b"restat01");

/// What takes the place of the first entries of a log.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct Restatement {
    storage: StorageId,
    /// From the first entry with an unflushed record to the end of the log at that time.
    pub(crate) needed: Range<u64>,
    /// All but the records of the entries before `needed.end`, and how far each group has flushed.
    pub(super) state: Vec<LogEntry>,
}

impl Restatement {
    /// Returns `None` if the file is missing, damaged or of another log.
    pub(super) fn load(disk: &dyn Disk, storage: StorageId) -> Result<Option<Self>, StoreError> {
        match load_sealed(disk, FILE, "it restates no log", Some::<Self>) {
            Err(error) if error.is_damage() => Ok(None),
            loaded => Ok(loaded?.filter(|found| found.storage == storage)),
        }
    }

    /// The entries to replay just before the one with this number.
    pub(super) fn before(this: Option<&Self>, number: u64) -> impl Iterator<Item = LogEntry> {
        let due = this.filter(|this| this.needed.end == number);
        due.into_iter().flat_map(|this| this.state.iter().cloned())
    }

    /// The entries to replay for the one with this number, up to the next one.
    pub(super) fn in_place_of(this: Option<&Self>, number: u64, entry: LogEntry) -> impl Iterator<Item = LogEntry> {
        // The end of a replica discards its earlier records, so it keeps its position among them.
        let is_kept = this.is_none_or(|this| number >= this.needed.end)
            || matches!(entry.unwrapped().1, LogEntry::Records { .. } | LogEntry::Holds(_));
        is_kept
            .then_some(entry)
            .into_iter()
            .chain(Self::before(this, number + 1))
    }
}

/// What a [`Restater`] needs to know of an entry.
#[derive(Debug)]
pub(super) enum Abridged {
    Records(Unflushed),
    State(LogEntry),
}

#[derive(Debug)]
pub(super) struct Unflushed {
    number: u64,
    group: GroupId,
    highest: Hlc,
}

impl Abridged {
    pub(super) fn of(number: u64, entry: &LogEntry) -> Self {
        match entry.records().last() {
            Some(last) => Self::Records(Unflushed {
                number,
                group: entry.unwrapped().0,
                highest: last.hlc,
            }),
            None => Self::State(entry.clone()),
        }
    }
}

/// Follows the durable entries of an open log, and writes its [`Restatement`].
#[derive(Debug)]
pub(crate) struct Restater {
    disk: Arc<dyn Disk>,
    storage: StorageId,
    durable: Mutex<Durable>,
}

#[derive(Debug, Default)]
struct Durable {
    end: u64,
    state: Recovered,
    unflushed: VecDeque<Unflushed>,
    flushed: BTreeMap<GroupId, Hlc>,
}

impl Restater {
    pub(crate) fn new(disk: Arc<dyn Disk>, storage: StorageId) -> Self {
        let durable = Mutex::default();
        Self { disk, storage, durable }
    }

    fn durable(&self) -> MutexGuard<'_, Durable> {
        // A panic in the log's thread stops the replica.
        self.durable.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the entries with which the log is durable up to the number `end`.
    pub(super) fn on_durable(&self, entries: impl Iterator<Item = Abridged>, end: u64) {
        let mut durable = self.durable();
        durable.end = end;
        for entry in entries {
            match entry {
                Abridged::Records(records) => durable.unflushed.push_back(records),
                Abridged::State(entry) => {
                    if let (group, LogEntry::Holds(false)) = entry.unwrapped() {
                        durable.unflushed.retain(|records| records.group != group);
                        durable.flushed.remove(&group);
                    }
                    durable.state.add(entry);
                }
            }
        }
    }

    /// Writes the file, given versions that are durable up to these bounds. After a failure the
    /// earlier file still holds.
    pub(crate) fn write(&self, bounds: &BTreeMap<GroupId, Hlc>) {
        let restatement = self.durable().restate(self.storage, bounds);
        if let Err(error) = save_sealed(&*self.disk, FILE, &restatement) {
            tracing::debug!(%error, "cannot restate the log; the next flush will try again");
        }
    }
}

impl Durable {
    fn restate(&mut self, storage: StorageId, bounds: &BTreeMap<GroupId, Hlc>) -> Restatement {
        for (group, bound) in bounds {
            let flushed = self.flushed.entry(*group).or_default();
            *flushed = (*flushed).max(*bound);
            self.state.cover(*group, *flushed);
        }
        self.unflushed
            .retain(|records| self.flushed.get(&records.group) < Some(&records.highest));
        Restatement {
            storage,
            needed: self.unflushed.front().map_or(self.end, |first| first.number)..self.end,
            state: self.state.restate(),
        }
    }
}
