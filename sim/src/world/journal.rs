//! The part of a machine's disk that is seldom synced: the notes of what is evaluated, and the
//! journal of results. The end of a process never damages it.

use std::cell::Cell;
use std::sync::Arc;

use plimsoll::key::Value;
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_engine::executor::Journal;
use plimsoll_engine::replica::Notes;
use plimsoll_store::disk::{Crash, Disk, SimulatedDisk};

const SOUND: &str = "this disk has no faults";
/// The file with the bounds of held results.
const HELD: &str = "held";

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

    /// A copy of the files, as a kill of the process would leave them.
    pub(super) fn copy(&self) -> Arc<dyn Disk> {
        Arc::new(self.disk.fork())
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

    /// Loses the journal, as a power cut may. A node that holds results relies on its syncs, and
    /// keeps what they have covered.
    pub(super) fn lose_journal(&self) {
        self.boot.update(|boot| boot + 1);
        let durable = self.disk.fork().crash(Crash::LoseAll);
        let journal_on = |disk: &SimulatedDisk| {
            let names = disk.names().expect(SOUND).into_iter();
            Vec::from_iter(names.filter(|name| name.starts_with("results-") || name == HELD))
        };
        journal_on(&self.disk)
            .iter()
            .for_each(|name| self.disk.remove(name).expect(SOUND));
        let kept = Some(journal_on(&durable)).filter(|names| names.iter().any(|name| name == HELD));
        for name in kept.iter().flatten() {
            let (from, to) = (durable.open(name).expect(SOUND), self.disk.open(name).expect(SOUND));
            let mut bytes = vec![0; from.len().expect(SOUND) as usize];
            from.read(0, &mut bytes)
                .and_then(|()| to.write(0, &bytes))
                .expect(SOUND);
        }
        self.write_back();
    }

    /// Writes everything back, as the system does in time. Otherwise the disk would keep every write.
    pub(super) fn write_back(&self) {
        for name in self.disk.names().expect(SOUND) {
            self.disk.open(&name).and_then(|file| file.sync()).expect(SOUND);
        }
        self.disk.sync().expect(SOUND);
    }
}
