//! The part of a machine's disk that is never synced: the notes of what is evaluated, and the
//! journal of results. The end of a process never damages it.

use std::cell::Cell;
use std::sync::Arc;

use plimsoll::executor::Journal;
use plimsoll::key::Value;
use plimsoll::replica::Notes;
use plimsoll::store::disk::{Disk, SimulatedDisk};
use plimsoll::time::{Hlc, Timestamp};

const SOUND: &str = "this disk has no faults";

/// Results of transactions, as a journal holds them.
pub(super) type Results = Vec<(Timestamp, Value)>;

pub(super) struct Unsynced {
    disk: SimulatedDisk,
    /// Counts the power cuts.
    boot: Cell<u64>,
}

impl Unsynced {
    pub(super) fn new() -> Self {
        Self {
            disk: SimulatedDisk::new(0),
            boot: Cell::new(0),
        }
    }

    /// Another disk with the same content.
    pub(super) fn fork(&self) -> Self {
        Self {
            disk: self.disk.fork(),
            boot: self.boot.clone(),
        }
    }

    /// Opens the notes and the journal, and adds the results of other nodes to it.
    pub(super) fn open(&self, (flushed, ceiling): (Hlc, Hlc), inherited: Results) -> Notes {
        let notes =
            Notes::with_journal(Arc::new(self.disk.clone()), flushed, Some(self.boot.get()), ceiling).expect(SOUND);
        notes
            .journal()
            .adopt(inherited.into_iter().filter(|(at, _)| at.hlc > flushed));
        notes
    }

    pub(super) fn results(&self) -> Results {
        Journal::read(&self.disk, Hlc::ZERO).expect(SOUND)
    }

    /// Loses the journal, as a power cut may.
    pub(super) fn lose_journal(&self) {
        self.boot.update(|boot| boot + 1);
        let names = self.disk.names().expect(SOUND).into_iter();
        names
            .filter(|name| name.starts_with("results-"))
            .for_each(|name| self.disk.remove(&name).expect(SOUND));
    }

    /// Writes everything back, as the system does in time. Otherwise the disk would keep every write.
    pub(super) fn write_back(&self) {
        for name in self.disk.names().expect(SOUND) {
            self.disk.open(&name).and_then(|file| file.sync()).expect(SOUND);
        }
        self.disk.sync().expect(SOUND);
    }
}
