//! The small files and the log of a node with any bytes written over them: what is read is what was
//! written, or an error names the file.

#![no_main]

mod first;

use std::sync::{Arc, LazyLock};

use plimsoll::id::{ClusterId, GenesisId, NodeId, StorageId};
use plimsoll_protocol::LogEntry;
use plimsoll_engine::replica::{Genesis, Identity, Notes, ReplicaLog};
use plimsoll_store::disk::{Disk, SimulatedDisk};
use plimsoll_store::segments::{SegmentLog, SegmentOptions};
use plimsoll_store::{Log, StoreError};
use plimsoll::time::Hlc;

const OWN: Identity = Identity {
    cluster: ClusterId::new(1),
    node: NodeId::new(2),
    storage: StorageId::new(3),
};

const OPTIONS: SegmentOptions = SegmentOptions {
    segment_bytes: 2 << 10,
    spares_max: 1,
};

/// More than one segment has.
const ENTRIES: u64 = 60;

/// A sound folder, and the names of its files.
static SOUND: LazyLock<(SimulatedDisk, Vec<String>)> = LazyLock::new(|| {
    let disk = SimulatedDisk::new(1);
    OWN.create(&disk).expect("sound");
    let genesis = Genesis::new(GenesisId::new(4), [1, 2, 3].map(NodeId::new)).expect("three nodes");
    genesis.save(&disk).expect("sound");
    drop(Notes::open(&disk));
    let mut log = open(&disk).expect("sound");
    for number in 0..ENTRIES {
        log.append(LogEntry::Ceiling(Hlc::from_bits(number))).expect("sound");
        if number % 8 == 7 {
            log.sync().expect("sound");
        }
    }
    log.sync().expect("sound");
    drop(log);
    let names = disk.names().expect("sound");
    (disk, names)
});

fn open(disk: &SimulatedDisk) -> Result<SegmentLog<LogEntry>, StoreError> {
    SegmentLog::open(Arc::new(disk.clone()), OWN.storage, OPTIONS, &mut |_, _| {}).map(|(log, _)| log)
}

/// Writes over files: which one, where (two bytes), how much, and what.
fn damage(disk: &SimulatedDisk, mut bytes: &[u8]) {
    while let [place, high, low, length, rest @ ..] = bytes {
        let (written, rest) = rest.split_at(rest.len().min(usize::from(*length)));
        bytes = rest;
        let name = &SOUND.1[usize::from(*place) % SOUND.1.len()];
        let offset = u64::from(u16::from_be_bytes([*high, *low]));
        let file = disk.open(name).expect("sound");
        match written {
            // Nothing written: the file ends there.
            [] => file.set_len(offset).expect("sound"),
            _ => file.write(offset, written).expect("sound"),
        }
        file.sync().expect("sound");
    }
}

libfuzzer_sys::fuzz_target!(
    init: first::put("open_folder", [&[0, 0, 9, 1, 1][..], &[2, 4, 0, 2, 0, 0], &[3, 4, 30, 0], &[1, 0, 0, 1, 7]]),
    |bytes: &[u8]| {
        let disk = SOUND.0.fork();
        damage(&disk, bytes);
        if let Ok(Some(identity)) = Identity::load(&disk) {
            assert_eq!(identity, OWN);
        }
        if let Ok(Some(genesis)) = Genesis::load(&disk) {
            assert_eq!(genesis.id, GenesisId::new(4));
        }
        drop(Notes::open(&disk));
        let Ok(log) = open(&disk) else { return };
        let first = log.first();
        let entries = log.read(0, usize::MAX).expect("it was opened");
        let expected = (first..).map(|number| LogEntry::Ceiling(Hlc::from_bits(number)));
        assert!(entries.iter().cloned().eq(expected.take(entries.len())), "what is read was never written");
        let (mut log, _) = ReplicaLog::open(log, 1 << 10, &mut |_| {}).expect("it was read");
        log.append([LogEntry::Run(1)]).expect("sound");
        log.sync().expect("sound");
        let again = open(&disk).expect("it was opened before");
        assert_eq!(again.read(0, usize::MAX).expect("sound").len(), entries.len() + 1);
    }
);
