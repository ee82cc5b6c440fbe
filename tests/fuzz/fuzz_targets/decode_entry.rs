//! Any bytes as an entry of a log, and as a piece of a snapshot: what a disk or a peer gives under
//! a good checksum.

#![no_main]

mod first;

use plimsoll_core::codec;
use plimsoll_engine::executor::Chunk;
use plimsoll::id::{Epoch, NodeId};
use plimsoll_protocol::{LogEntry, Recovered, SyncMark};
use plimsoll::time::Hlc;

fn entries() -> Vec<Vec<u8>> {
    let (epoch, at) = (Epoch::FIRST, Hlc::from_bits(1 << 40));
    let entries = [
        LogEntry::Ceiling(at),
        LogEntry::Run(3),
        LogEntry::Written(SyncMark(9)),
        LogEntry::Covered { bound: at },
        LogEntry::Held {
            epoch,
            positions: vec![(NodeId::new(1), at)],
        },
    ];
    let encoded = entries.iter().map(|entry| {
        let mut bytes = Vec::new();
        codec::encode_plain(entry, &mut bytes);
        bytes
    });
    encoded.collect()
}

libfuzzer_sys::fuzz_target!(init: first::put("decode_entry", entries()), |bytes: &[u8]| {
    if let Ok(entry) = codec::decode_plain::<LogEntry>(bytes) {
        let mut again = Vec::new();
        codec::encode_plain(&entry, &mut again);
        assert_eq!(codec::decode_plain::<LogEntry>(&again).as_ref(), Ok(&entry));
        let recovered = Recovered::from_entries([entry]);
        assert!(recovered.ceiling() <= Hlc::MAX);
    }
    if let Ok(chunk) = Chunk::from_bytes(bytes) {
        assert!(!format!("{chunk:?}").is_empty());
    }
});
