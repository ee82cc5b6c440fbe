//! Streams are read back from a log in segments.

use super::*;
use crate::testing::{hlc, node, record};
use plimsoll_core::id::{Epoch, StorageId};
use plimsoll_protocol::message::Fetch;
use plimsoll_store::disk::SimulatedDisk;
use plimsoll_store::segments::{SegmentLog, SegmentOptions};

#[test]
fn a_stream_is_served_whole_or_not_at_all() {
    let options = SegmentOptions {
        segment_bytes: 4 << 10,
        spares_max: 1,
    };
    let (segments, _) = SegmentLog::open(
        Arc::new(SimulatedDisk::new(1)),
        StorageId::new(1),
        options,
        &mut |_, _| {},
    )
    .unwrap();
    let (mut log, _) = ReplicaLog::open(segments, 1 << 10, &mut |_| {}).unwrap();
    let (archive, epoch) = (Arc::clone(&log.archive), Epoch::FIRST);
    archive.shelf.set(Arc::downgrade(&log.log().shelf)).unwrap();
    // One stream is busy, and the other sparse.
    let issuer = |time: u64| node(1 + u32::from(time.is_multiple_of(29)));
    log.append((1..=600).map(|time| LogEntry::Records {
        epoch,
        coordinator: issuer(time),
        records: vec![record(time)],
    }))
    .unwrap();
    log.prune(hlc(200), vec![LogEntry::Covered { bound: hlc(500) }])
        .unwrap();
    let fetch = |coordinator, mut after, bytes_max| {
        let mut found = Vec::new();
        while after < hlc(550) {
            let fetch = Fetch {
                epoch,
                coordinator,
                after,
                bytes_max,
            };
            let piece = archive.piece(GroupId::ROOT, &fetch, hlc(550))?;
            found.extend(piece.records.iter().map(|record| record.hlc));
            after = piece.upto;
        }
        Some(found)
    };
    for (coordinator, bytes_max) in [(node(1), 700), (node(1), 1 << 20), (node(2), 1), (node(2), 1 << 20)] {
        let expected = (201..=550)
            .filter(|time| issuer(*time) == coordinator)
            .map(hlc)
            .collect();
        assert_eq!(fetch(coordinator, hlc(200), bytes_max), Some(expected));
        assert_eq!(fetch(coordinator, hlc(100), bytes_max), None);
    }
    log.append([LogEntry::Covered { bound: hlc(300) }]).unwrap();
    assert_eq!(fetch(node(1), hlc(299), 700), None, "a snapshot may have left a hole");
}

#[test]
fn what_was_retained_for_a_peer_is_served_after_a_restart_but_not_across_a_hole() {
    for (snapshot, complete_above) in [(None, 200), (Some(300), 300)] {
        let disk = Arc::new(SimulatedDisk::new(1));
        let open = || {
            let options = SegmentOptions {
                segment_bytes: 4 << 10,
                spares_max: 1,
            };
            let (segments, _) = SegmentLog::open(disk.clone(), StorageId::new(1), options, &mut |_, _| {}).unwrap();
            ReplicaLog::open(segments, 1 << 10, &mut |_| {}).unwrap().0
        };
        let mut log = open();
        log.append(snapshot.map(|bound| LogEntry::Covered { bound: hlc(bound) }))
            .unwrap();
        log.append((1..=600).map(|time| LogEntry::Records {
            epoch: Epoch::FIRST,
            coordinator: node(1),
            records: vec![record(time)],
        }))
        .unwrap();
        let restated = vec![
            LogEntry::Covered { bound: hlc(500) },
            LogEntry::Retained {
                above: log.archive.complete_above(GroupId::ROOT).max(hlc(200)),
            },
        ];
        log.prune(hlc(200), restated).unwrap();
        drop(log);
        let archive = open().archive;
        assert!(archive.is_complete_above(GroupId::ROOT, hlc(complete_above)));
        assert!(!archive.is_complete_above(GroupId::ROOT, hlc(complete_above - 1)));
    }
}
