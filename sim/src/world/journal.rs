//! The part of a machine's disk that is never synced: the notes of what is evaluated, and the
//! journal of results. The end of a process never damages it.

use std::sync::Arc;

use plimsoll::executor::Journal;
use plimsoll::key::Value;
use plimsoll::replica::Notes;
use plimsoll::store::disk::{Disk, SimulatedDisk};
use plimsoll::time::{Hlc, Timestamp};

const SOUND: &str = "this disk has no faults";

/// Results of transactions, as a journal holds them.
pub(super) type Results = Vec<(Timestamp, Value)>;

pub(super) struct Unsynced(SimulatedDisk);

impl Unsynced {
    pub(super) fn new() -> Self {
        Self(SimulatedDisk::new(0))
    }

    /// Another disk with the same content.
    pub(super) fn fork(&self) -> Self {
        Self(self.0.fork())
    }

    /// Opens the notes and the journal, and adds the results of other nodes to it.
    pub(super) fn open(&self, flushed: Hlc, inherited: Results) -> Notes {
        let notes = Notes::with_journal(Arc::new(self.0.clone()), flushed, None, Hlc::ZERO).expect(SOUND);
        notes
            .journal()
            .adopt(inherited.into_iter().filter(|(at, _)| at.hlc > flushed));
        notes
    }

    pub(super) fn results(&self) -> Results {
        Journal::read(&self.0, Hlc::ZERO).expect(SOUND)
    }

    /// Loses the journal, as a power cut may.
    pub(super) fn lose_journal(&self) {
        let names = self.0.names().expect(SOUND).into_iter();
        names
            .filter(|name| name.starts_with("results-"))
            .for_each(|name| self.0.remove(&name).expect(SOUND));
    }

    /// Writes everything back, as the system does in time. Otherwise the disk would keep every write.
    pub(super) fn write_back(&self) {
        for name in self.0.names().expect(SOUND) {
            self.0.open(&name).and_then(|file| file.sync()).expect(SOUND);
        }
        self.0.sync().expect(SOUND);
    }
}
