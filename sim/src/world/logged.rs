//! The entries that a log has reported durable, and the check that a restart finds them.

use std::collections::VecDeque;

use plimsoll::protocol::LogEntry;
use plimsoll::store::Log;
use plimsoll::store::segments::SegmentLog;
use plimsoll::time::Hlc;

/// The entries that a log has reported durable, and has not dropped.
#[derive(Clone, Default)]
pub(super) struct Logged {
    entries: VecDeque<LogEntry>,
    /// The number of the first of them.
    first: u64,
    /// How many of them came with the last sync.
    of_last_sync: usize,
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
    pub(super) fn add(&mut self, synced: &mut Vec<LogEntry>, log: &SegmentLog<LogEntry>) {
        if !synced.is_empty() {
            self.of_last_sync = synced.len();
        }
        self.entries.extend(synced.drain(..));
        let dropped = log.first().saturating_sub(self.first);
        self.entries.drain(..dropped as usize);
        self.first += dropped;
    }

    /// Forgets the entries at the end that the log lacks, if all of them came with the last sync.
    /// Returns whether it did.
    pub(super) fn forget_last_sync(&mut self, log: &SegmentLog<LogEntry>) -> bool {
        let lacking = (self.first + self.entries.len() as u64).saturating_sub(log.durable()) as usize;
        let is_of_last_sync = (1..=self.of_last_sync).contains(&lacking);
        if is_of_last_sync {
            self.entries.truncate(self.entries.len() - lacking);
            self.of_last_sync -= lacking;
        }
        is_of_last_sync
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
