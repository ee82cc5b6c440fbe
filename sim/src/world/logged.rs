//! The entries that a log has reported durable, and the check that a restart finds them.

use std::collections::{BTreeMap, VecDeque};

use plimsoll::id::GroupId;
use plimsoll::time::Hlc;
use plimsoll_protocol::{LogEntry, Recovered};
use plimsoll_store::Log;
use plimsoll_store::segments::SegmentLog;

/// The entries that a log has reported durable, and has not dropped.
#[derive(Clone, Default)]
pub(super) struct Logged {
    entries: VecDeque<LogEntry>,
    /// The number of the first of them.
    first: u64,
    /// How many of them came with the last sync, if a power cut can take the mark behind them.
    unmarked: usize,
    /// Whether a bit of the log was flipped since the last sync.
    is_flipped: bool,
}

impl Logged {
    pub(super) fn entries(&self) -> impl DoubleEndedIterator<Item = &LogEntry> {
        self.entries.iter()
    }

    /// The number of the last write. Restated entries have no such number.
    pub(super) fn last_write(&self) -> u64 {
        let marks = self.entries.iter().filter_map(|entry| match entry {
            LogEntry::Written(mark) => Some(mark.0),
            _ => None,
        });
        marks.max().unwrap_or_default()
    }

    /// Notes that a sync has made these entries durable, and what the log has dropped.
    pub(super) fn add(&mut self, synced: Vec<LogEntry>, log: &SegmentLog<LogEntry>) {
        if !synced.is_empty() {
            (self.unmarked, self.is_flipped) = (synced.len(), false);
        }
        self.entries.extend(synced);
        let dropped = log.first().saturating_sub(self.first);
        self.entries.drain(..dropped as usize);
        self.first += dropped;
    }

    /// Notes that a bit of the log was flipped.
    pub(super) fn on_flipped(&mut self) {
        self.is_flipped = true;
    }

    /// Notes that a sync has failed. The log has to make its last mark durable then.
    pub(super) fn on_failed(&mut self) {
        self.unmarked = 0;
    }

    /// Forgets the entries at the end that the log lacks, if it could not tell them from a torn
    /// write: they are damaged, and have no mark behind them. Returns whether it did.
    pub(super) fn forget_last_sync(&mut self, log: &SegmentLog<LogEntry>) -> bool {
        let lacking = (self.first + self.entries.len() as u64).saturating_sub(log.durable()) as usize;
        let seems_torn = self.is_flipped && (1..=self.unmarked).contains(&lacking);
        if seems_torn {
            self.entries.truncate(self.entries.len() - lacking);
            self.unmarked -= lacking;
        }
        seems_torn
    }

    /// Forgets the entries before a log that was opened after damage. Checks that their records are
    /// `flushed`, and that their ceilings and incarnations were `recovered`.
    pub(super) fn pass_damage(
        &mut self,
        log: &SegmentLog<LogEntry>,
        flushed: &BTreeMap<GroupId, Hlc>,
        recovered: &Recovered,
    ) -> Result<(), String> {
        let passed = (log.first().saturating_sub(self.first) as usize).min(self.entries.len());
        self.first = self.first.max(log.first());
        let is_lost = |entry: &LogEntry| {
            let group = match entry {
                LogEntry::Ceiling(ceiling) => return *ceiling > recovered.ceiling(),
                LogEntry::Run(run) => return *run > recovered.run(),
                LogEntry::Of(group, _) => *group,
                _ => GroupId::ROOT,
            };
            let bound = flushed.get(&group).filter(|_| !recovered.is_new(group));
            entry
                .records()
                .last()
                .zip(bound)
                .is_some_and(|(last, bound)| last.hlc > *bound)
        };
        let lost = self.entries.drain(..passed).find(is_lost);
        lost.map_or(Ok(()), |entry| {
            Err(format!("the log was opened after damage, without {entry:?}"))
        })
    }

    /// Returns the entries of the log after those that were reported durable. Checks that all of
    /// the latter are there. `pruning` is the floor of an interrupted prune, which may have dropped
    /// some.
    pub(super) fn compare(
        &mut self,
        log: &SegmentLog<LogEntry>,
        pruning: Option<Hlc>,
    ) -> Result<Vec<LogEntry>, String> {
        while self.first < log.first() {
            let entry = self.entries.pop_front();
            let last = entry.as_ref().and_then(|entry| entry.records().last());
            let highest = last.map_or(Hlc::ZERO, |last| last.hlc);
            if pruning.is_none_or(|floor| highest > floor) || entry.is_none() {
                let first = log.first();
                return Err(format!(
                    "the log begins with entry {first}, and {entry:?} was not dropped"
                ));
            }
            self.first += 1;
        }
        let found = log.read(self.first, usize::MAX);
        let mut found = found.map_err(|error| error.to_string())?.into_iter();
        for (number, entry) in (self.first..).zip(&self.entries) {
            let found = found.next();
            if found.as_ref() != Some(entry) {
                return Err(format!("entry {number} of the log was {entry:?}, and is {found:?}"));
            }
        }
        Ok(found.collect())
    }
}
