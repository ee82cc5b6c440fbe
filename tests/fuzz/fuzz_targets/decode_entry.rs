//! Any bytes as an entry of a log, and as a piece of a snapshot: what a disk or a peer gives under
//! a good checksum.

#![no_main]

mod first;

use plimsoll_core::codec;
use plimsoll_engine::executor::Chunk;
use plimsoll::id::{Epoch, GroupId, NodeId, TransactionId};
use plimsoll::key::Key;
use plimsoll_core::groups::{Claim, Mode, Region};
use plimsoll_core::record::{Class, Encoding, Header, Keys, Placement, Rules, Skip, Submitted, Trust, Voiding};
use plimsoll_core::thunk::build::Build;
use plimsoll_core::transaction::{Content, Footprint, Record, ThunkId, Transaction};
use plimsoll_protocol::Acceptor;
use plimsoll_protocol::{LogEntry, Recovered, SyncMark};
use plimsoll::time::Hlc;

/// A record with every part of a header, and a vote for a voiding.
fn in_encoding(encoding: Encoding) -> [LogEntry; 2] {
    let (epoch, hlc, group, build) = (Epoch::FIRST, Hlc::from_bits(1 << 40), GroupId::FIRST, Build::of_hash(7));
    let name = "pay".into();
    let call = Submitted::new(ThunkId { name, version: 1 }, "xy".into(), Keys::in_group(group));
    let mut transaction = Transaction::new(TransactionId::from_u128(1), call, Footprint::new().write("k"));
    let placement = Placement {
        home: Some(group),
        open_in: Some(group),
        runner: Some(group),
        is_chained: true,
        is_everywhere: true,
        late_rules: Some(2),
        claims: vec![Claim { group, mode: Mode::Both, region: Region::Partition(5) }],
    };
    transaction.header = Header {
        rules: Rules::at(encoding.level()),
        build: Some(build),
        content: Some(Content::from_bits(9)),
        trust: Trust::AllBut(vec![NodeId::new(3)].into()),
        placement: placement.into(),
        seed: (encoding == Encoding::Tagged).then(|| Box::new(plimsoll_core::record::Seed([7; 16]))),
        repetitions: if encoding == Encoding::Tagged { 7 } else { 0 },
        caller: "ann".parse().ok().filter(|_| encoding == Encoding::Tagged),
        encoding,
    };
    let records = vec![Record { hlc, transaction }.into()];
    let waits_before = Some(Skip::voiding(Voiding::From(hlc, Class::Held(build, group)), encoding));
    [
        LogEntry::Records { epoch, coordinator: NodeId::new(1), records },
        LogEntry::Vote { epoch, acceptor: Acceptor { waits_before, ..Acceptor::new() } },
    ]
}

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
    let entries = entries.into_iter().chain([Encoding::Legacy, Encoding::Tagged].into_iter().flat_map(in_encoding));
    let encoded = entries.map(|entry| {
        let mut bytes = Vec::new();
        codec::encode_plain(&entry, &mut bytes);
        bytes
    });
    encoded.collect()
}

libfuzzer_sys::fuzz_target!(init: first::put("decode_entry", entries()), |bytes: &[u8]| {
    if let Ok(entry) = codec::decode_plain::<LogEntry>(bytes) {
        let mut again = Vec::new();
        codec::encode_plain(&entry, &mut again);
        let decoded = codec::decode_plain::<LogEntry>(&again).expect("it was just encoded");
        // The legacy encoding sorts marks among the reads, and no node writes those out of order. A
        // key of the system that is left among them may be a mark that was out of order itself.
        let is_in_order = |footprint: &Footprint| {
            footprint.reads.is_sorted_by(|one, next| one < next) && !footprint.reads.iter().any(Key::is_system)
        };
        let has_sorted_reads = |record: &std::sync::Arc<Record>| {
            let transaction = &record.transaction;
            is_in_order(&transaction.footprint) && transaction.header.placement.claims.is_sorted_by(|one, next| one < next)
        };
        if entry.records().iter().all(has_sorted_reads) {
            assert_eq!(decoded, entry);
        }
        let recovered = Recovered::from_entries([entry]);
        assert!(recovered.ceiling() <= Hlc::MAX);
    }
    if let Ok(chunk) = Chunk::from_bytes(bytes) {
        assert!(!format!("{chunk:?}").is_empty());
    }
});
