//! A node's log, whose front is dropped once no node needs it any more.
//!
//! A log knows entries by number, and the protocol knows records by timestamp. This module stores
//! for each run of entries the highest record in it. A run at the front can be dropped when all its
//! records lie at or below the node's [floor](plimsoll_protocol::node::Node::log_floor). Before
//! that, the entries that the node [restates](plimsoll_protocol::node::Node::restate) must be
//! durable behind it. Tests: here, and `tests/pruning.rs`.

#[cfg(test)]
mod archive_tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::archive::Archive;
use super::restatement::{Abridged, Restatement, Restater};
use plimsoll_core::id::GroupId;
use plimsoll_core::time::Hlc;
use plimsoll_protocol::{LogEntry, Recovered};
use plimsoll_store::Log;

/// A log of protocol entries. Entries that are no longer needed can be dropped from its front.
#[derive(Debug)]
pub struct ReplicaLog<L> {
    log: L,
    /// The runs of entries that are not dropped.
    runs: VecDeque<Run>,
    /// Bytes of records after which a new run begins.
    run_bytes: usize,
    /// Bytes of records in all runs.
    bytes: usize,
    /// Whether records of transactions wait for the next sync. A node needs all other entries to
    /// start and to answer reads.
    has_records: bool,
    /// How far the versions beside the log must reach, see [`ReplicaLog::needs_versions`].
    needed: BTreeMap<GroupId, Hlc>,
    pub(crate) archive: Arc<Archive>,
    restater: Option<Arc<Restater>>,
    /// What the restater gets once it is durable.
    unsynced: Vec<Abridged>,
}

/// How the log of a replica on disk is replayed.
#[derive(Default)]
pub(crate) struct Replay<'a> {
    /// The records of each group up to this bound are left out. Those that the log has kept only
    /// for a peer need not fit into memory.
    pub(crate) covered: BTreeMap<GroupId, Hlc>,
    /// What stands for the front of a damaged log.
    pub(crate) restatement: Option<&'a Restatement>,
    pub(crate) restater: Option<Arc<Restater>>,
}

/// Entries that are dropped together.
#[derive(Clone, Copy, Debug, Default)]
struct Run {
    /// The number of the entry behind the last one of the run.
    end: u64,
    /// The highest record.
    highest: Hlc,
    /// About how many bytes of records the run has.
    bytes: usize,
}

/// Entries that are read at once when a log is replayed.
const READ_AT_ONCE: usize = 1_024;

/// About how many bytes an entry has besides its [bulk](LogEntry::bulk).
const ENTRY_BYTES: usize = 16;

impl<L: Log<Entry = LogEntry>> ReplicaLog<L> {
    /// Opens the log of a node that starts, and returns it with what was found in it.
    ///
    /// `on_progress` gets the number of replayed entries from time to time. `run_bytes` is the
    /// number of bytes of records after which a new run begins. A run is dropped as a whole.
    ///
    /// # Errors
    ///
    /// The log cannot be read. The node must not use any part of it.
    pub fn open(log: L, run_bytes: usize, on_progress: &mut dyn FnMut(u64)) -> Result<(Self, Recovered), L::Error> {
        Self::replay(log, run_bytes, Replay::default(), on_progress)
    }

    pub(crate) fn replay(
        log: L,
        run_bytes: usize,
        Replay {
            covered,
            restatement,
            restater,
        }: Replay<'_>,
        on_progress: &mut dyn FnMut(u64),
    ) -> Result<(Self, Recovered), L::Error> {
        let mut recovered = Recovered::default();
        let first = log.first();
        let mut replica_log = Self {
            needed: BTreeMap::new(),
            archive: Arc::new(Archive::new(restater.as_ref().map(Arc::downgrade).unwrap_or_default())),
            restater,
            unsynced: Vec::new(),
            log,
            runs: VecDeque::new(),
            run_bytes,
            bytes: 0,
            has_records: false,
        };
        let mut take = |log: &mut Self, number, entry: LogEntry| {
            // Damage has taken records that the log had when this entry was written.
            if restatement.is_some() && matches!(entry.unwrapped().1, LogEntry::Retained { .. }) {
                return;
            }
            log.index(number, &entry, entry.bulk().1);
            log.abridge(number, &entry);
            let last = entry.records().last();
            if last.is_none_or(|last| covered.get(&entry.unwrapped().0) < Some(&last.hlc)) {
                recovered.add(entry);
            }
        };
        Restatement::before(restatement, first).for_each(|entry| take(&mut replica_log, first, entry));
        let mut next = first;
        loop {
            replica_log.on_durable(next);
            let entries = replica_log.log.read(next, READ_AT_ONCE)?;
            if entries.is_empty() {
                break;
            }
            for entry in entries {
                let (highest, bytes) = entry.bulk();
                Restatement::in_place_of(restatement, next, entry)
                    .for_each(|entry| take(&mut replica_log, next, entry));
                next += 1;
                replica_log.extend(next, highest, ENTRY_BYTES + bytes);
            }
            on_progress(next - first);
        }
        if first > 0 {
            // Before the front was dropped, the node restated its state, so that is there. Bounds
            // of snapshots that were only about to be installed lie above.
            replica_log.needed = recovered.lowest_covered_by_group();
        }
        Ok((replica_log, recovered))
    }

    /// Writes entries. They are not durable yet.
    ///
    /// # Errors
    ///
    /// The medium fails, and nothing more will be durable: stop the node.
    pub fn append(&mut self, entries: impl IntoIterator<Item = LogEntry>) -> Result<(), L::Error> {
        for entry in entries {
            let bulk = entry.bulk();
            self.index(self.end(), &entry, bulk.1);
            self.write_weighed(entry, bulk)?;
        }
        Ok(())
    }

    fn write(&mut self, entry: LogEntry) -> Result<(), L::Error> {
        let bulk = entry.bulk();
        self.write_weighed(entry, bulk)
    }

    fn write_weighed(&mut self, entry: LogEntry, (highest, bytes): (Hlc, usize)) -> Result<(), L::Error> {
        self.has_records |= !entry.records().is_empty();
        self.abridge(self.end(), &entry);
        let end = self.log.append(entry)?;
        self.extend(end, highest, ENTRY_BYTES + bytes);
        Ok(())
    }

    /// The number of the next entry.
    fn end(&self) -> u64 {
        self.runs.back().map_or(self.log.durable(), |last| last.end)
    }

    fn abridge(&mut self, number: u64, entry: &LogEntry) {
        if self.restater.is_some() {
            self.unsynced.push(Abridged::of(number, entry));
        }
    }

    fn on_durable(&mut self, end: u64) {
        if let Some(restater) = &self.restater {
            restater.on_durable(self.unsynced.drain(..), end);
        }
    }

    fn index(&self, number: u64, entry: &LogEntry, bytes: usize) {
        let run = self.runs.iter().nth_back(1).map_or(0, |before| before.end);
        self.archive.note((number, run), entry, bytes);
    }

    /// Makes durable what was written. When the medium is full, records of transactions do not get
    /// the last part of the space that the log already has. Without this part the node could
    /// neither start nor read strictly.
    ///
    /// # Errors
    ///
    /// Stop the node. What was written since the last success may or may not be durable.
    pub fn sync(&mut self) -> Result<(), L::Error> {
        let end = match self.has_records {
            true => self.log.sync_sparing()?,
            false => self.log.sync()?,
        };
        self.has_records = false;
        self.on_durable(end);
        Ok(())
    }

    /// Checks whether there is again room for more than the space that the log already has, and
    /// returns the answer: see [`Log::seek_room`].
    ///
    /// # Errors
    ///
    /// The same as for [`ReplicaLog::sync`].
    pub fn seek_room(&mut self) -> Result<bool, L::Error> {
        self.log.seek_room()
    }

    /// How far the versions beside the log must have been flushed when it was opened. The front of
    /// the log is gone, and with it records at or below this bound, which are in the versions.
    /// [`Hlc::ZERO`] if nothing was dropped. Without groups, all versions are the root group's.
    pub fn needs_versions(&self, group: GroupId) -> Hlc {
        self.needed.get(&group).copied().unwrap_or_default()
    }

    /// About how many bytes of records the log holds.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether something can be dropped with this floor. Only then is it worth that the node
    /// restates its small state.
    pub fn has_below(&self, floor: Hlc) -> bool {
        // The last run still receives entries.
        self.runs.len() > 1 && self.runs[0].highest <= floor || self.archive.is_damaged()
    }

    /// Drops the entries at the front that are not needed, after a sync.
    ///
    /// `floor` is the node's floor. `restated` is what the node restated at that floor, after
    /// everything that was appended.
    ///
    /// # Errors
    ///
    /// Stop the node, as for [`ReplicaLog::sync`].
    pub fn prune(&mut self, floor: Hlc, restated: Vec<LogEntry>) -> Result<(), L::Error> {
        if !self.has_below(floor) {
            return Ok(());
        }
        // The restated entries get their own run. Otherwise some of them could be dropped with the
        // others.
        let behind = self.runs.len();
        let end = self.end();
        self.runs.push_back(Run { end, ..Run::default() });
        // The archive is not told, because their bounds say what is kept in memory.
        restated.into_iter().try_for_each(|entry| self.write(entry))?;
        self.sync()?;
        let needed = |run: &Run| run.highest > floor;
        let count = self.runs.iter().take(behind).take_while(|run| !needed(run)).count();
        let dropped: Vec<Run> = self.runs.drain(..count).collect();
        self.bytes -= dropped.iter().map(|run| run.bytes).sum::<usize>();
        self.archive
            .on_pruned(dropped.iter().map(|run| run.highest).max().unwrap_or_default());
        dropped.last().map_or(Ok(()), |last| self.log.drop_below(last.end))
    }

    /// The log itself.
    pub fn log(&self) -> &L {
        &self.log
    }

    /// Returns the log itself.
    pub fn into_inner(self) -> L {
        self.log
    }

    fn extend(&mut self, end: u64, highest: Hlc, bytes: usize) {
        self.bytes += bytes;
        // Restated entries stay together, however many there are.
        match self
            .runs
            .back_mut()
            .filter(|run| run.bytes < self.run_bytes || highest == Hlc::ZERO)
        {
            Some(run) => {
                run.end = end;
                run.highest = run.highest.max(highest);
                run.bytes += bytes;
            }
            None => self.runs.push_back(Run { end, highest, bytes }),
        }
    }
}
