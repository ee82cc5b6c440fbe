//! Writes a replica's log: it decides what goes into one sync, what happens without room, and when
//! to prune.
//!
//! The log uses group commit: a shell [adds](LogWriter::add) everything that waits, and then syncs
//! once. A prune ends a group, because later entries must stand after those that the prune
//! restates. The order of calls is `add` (as often as the writer is open),
//! [`sync`](LogWriter::sync), [`prune`](LogWriter::prune).

use std::convert::Infallible;

use crate::replica::ReplicaLog;
use plimsoll_core::time::Hlc;
use plimsoll_protocol::{LogEntry, SyncMark};
use plimsoll_store::{Log, StoreError};

/// A task for the writer of a log.
#[derive(Clone, Debug, PartialEq)]
pub enum Write {
    /// Write these entries and make them durable.
    Entries {
        /// The mark to report once these entries, and everything before them, are durable.
        mark: SyncMark,
        /// The entries, in order.
        entries: Vec<LogEntry>,
    },
    /// Drop what lies at or below the floor, if possible.
    Prune {
        /// The floor.
        floor: Hlc,
        /// The small state, which must first be durable after everything that is dropped.
        restated: Vec<LogEntry>,
    },
}

/// Errors of a log that may end when there is room again.
pub trait MayBeFull {
    /// Whether the log failed for lack of room, so that it can be tried again.
    fn is_full(&self) -> bool;
}

impl MayBeFull for StoreError {
    fn is_full(&self) -> bool {
        matches!(self, Self::Full { .. })
    }
}

impl MayBeFull for Infallible {
    fn is_full(&self) -> bool {
        match *self {}
    }
}

/// The result of a sync.
#[derive(Debug)]
pub enum Synced<E> {
    /// Everything up to this mark is durable: pass on
    /// [`Input::Persisted`](crate::engine::Input::Persisted).
    Durable(SyncMark),
    /// There was nothing to make durable.
    Nothing,
    /// There is no room. Nothing is lost: pass on
    /// [`Input::LogFull`](crate::engine::Input::LogFull), and sync again later. Once a sync
    /// succeeds and there is no [shortage](LogWriter::shortage), pass on
    /// [`Input::LogHasRoom`](crate::engine::Input::LogHasRoom).
    Full(E),
}

/// Writes a replica's log in groups.
#[derive(Debug)]
pub struct LogWriter<L> {
    log: ReplicaLog<L>,
    /// The last mark of entries that were added and are not durable.
    written: Option<SyncMark>,
    /// The prune that ends the group.
    prune: Option<(Hlc, Vec<LogEntry>)>,
}

impl<L> LogWriter<L>
where
    L: Log<Entry = LogEntry>,
    L::Error: MayBeFull,
{
    /// A writer to this log.
    pub fn new(log: ReplicaLog<L>) -> Self {
        Self {
            log,
            written: None,
            prune: None,
        }
    }

    /// The log.
    pub fn log(&self) -> &ReplicaLog<L> {
        &self.log
    }

    /// Whether more entries may be added to the group. This is not possible after a prune.
    pub fn is_open(&self) -> bool {
        self.prune.is_none()
    }

    /// Adds to the group.
    ///
    /// # Errors
    ///
    /// The medium fails. Stop the replica: nothing more becomes durable.
    ///
    /// # Panics
    ///
    /// The group is not [open](LogWriter::is_open).
    pub fn add(&mut self, write: Write) -> Result<(), L::Error> {
        assert!(self.is_open(), "what follows a prune belongs into the next group");
        match write {
            Write::Entries { mark, entries } => {
                let before = self.written.replace(mark);
                assert!(before <= Some(mark), "marks go back from {before:?} to {mark:?}");
                self.log.append(entries)?;
            }
            Write::Prune { floor, restated } => self.prune = Some((floor, restated)),
        }
        Ok(())
    }

    /// Makes the group durable.
    ///
    /// # Errors
    ///
    /// The medium fails. Stop the replica. A lack of room is no error, see [`Synced::Full`].
    pub fn sync(&mut self) -> Result<Synced<L::Error>, L::Error> {
        let Some(mark) = self.written else {
            return Ok(Synced::Nothing);
        };
        match self.log.sync() {
            Ok(()) => {
                self.written = None;
                Ok(Synced::Durable(mark))
            }
            Err(error) if error.is_full() => Ok(Synced::Full(error)),
            Err(error) => Err(error),
        }
    }

    /// Why the log will have no room once its present space is used up. Everything that was written
    /// is durable, and the entries that the node needs to answer reads are still written. But the
    /// node must accept no more transactions: pass on
    /// [`Input::LogFull`](crate::engine::Input::LogFull).
    pub fn shortage(&self) -> Option<&L::Error> {
        self.log.log().shortage()
    }

    /// Checks whether there is room again, and returns the result. If there is, pass on
    /// [`Input::LogHasRoom`](crate::engine::Input::LogHasRoom).
    ///
    /// *Cost*: see [`Log::seek_room`]. Once a second is enough.
    ///
    /// # Errors
    ///
    /// The medium fails. Stop the replica.
    pub fn seek_room(&mut self) -> Result<bool, L::Error> {
        self.log.seek_room()
    }

    /// Drops what the group's prune allows, if it has one, and opens the next group.
    ///
    /// # Errors
    ///
    /// The medium fails. Stop the replica. A lack of room is no error: then nothing is dropped and
    /// nothing is lost, and the restated state is in the log twice.
    ///
    /// # Panics
    ///
    /// The group is not durable.
    pub fn prune(&mut self) -> Result<(), L::Error> {
        assert!(self.written.is_none(), "{:?} is not durable yet", self.written);
        let Some((floor, restated)) = self.prune.take() else {
            return Ok(());
        };
        match self.log.prune(floor, restated) {
            Err(error) if !error.is_full() => Err(error),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use super::*;
    use plimsoll_core::id::StorageId;
    use plimsoll_store::disk::SimulatedDisk;
    use plimsoll_store::segments::{SegmentLog, SegmentOptions};

    /// A log of small segments.
    pub(crate) fn writer(disk: &SimulatedDisk) -> LogWriter<SegmentLog<LogEntry>> {
        let options = SegmentOptions {
            segment_bytes: 4 << 10,
            spares_max: 0,
        };
        let disk = Arc::new(disk.clone());
        let (log, _) = SegmentLog::open(disk, StorageId::new(1), options, &mut |_, _| {}).unwrap();
        let (log, _) = ReplicaLog::open(log, 1 << 10, &mut |_| {}).unwrap();
        LogWriter::new(log)
    }

    fn ceilings(mark: u64, count: u64) -> Write {
        let entries = (0..count).map(|number| LogEntry::Ceiling(Hlc::from_bits(mark + number)));
        Write::Entries {
            mark: SyncMark(mark),
            entries: entries.collect(),
        }
    }

    #[test]
    fn a_group_is_durable_with_one_sync_and_ends_with_a_prune() {
        let mut writer = writer(&SimulatedDisk::new(1));
        writer.add(ceilings(1, 1)).unwrap();
        writer.add(ceilings(2, 1)).unwrap();
        assert!(writer.is_open());
        let (floor, restated) = (Hlc::ZERO, Vec::new());
        writer.add(Write::Prune { floor, restated }).unwrap();
        assert!(!writer.is_open());
        assert!(matches!(writer.sync().unwrap(), Synced::Durable(SyncMark(2))));
        writer.prune().unwrap();
        assert!(writer.is_open());
        assert!(matches!(writer.sync().unwrap(), Synced::Nothing));
    }

    #[test]
    fn what_has_no_room_is_durable_once_there_is_some() {
        let disk = SimulatedDisk::new(1);
        let mut writer = writer(&disk);
        disk.set_capacity(Some(disk.used()));
        writer.add(ceilings(1, 2_000)).unwrap();
        for _ in 0..2 {
            assert!(matches!(writer.sync().unwrap(), Synced::Full(_)));
        }
        disk.set_capacity(None);
        assert!(matches!(writer.sync().unwrap(), Synced::Durable(SyncMark(1))));
        assert_eq!(writer.log().log().read(0, 3_000).unwrap().len(), 2_000);
    }
}
