//! Damage at each place of a log of several segments, on both sides of its last flush.

use std::sync::Arc;

use plimsoll::id::{ClusterId, Epoch, GroupId, NodeId, StorageId, TransactionId};
use plimsoll::thunk::{Put, Registry};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Record, ThunkId};
use plimsoll_engine::engine::{Done, Opening, Policy, Report, Worker, enable_healing};
use plimsoll_engine::replica::inspection::Inspection;
use plimsoll_engine::replica::salvage::salvage;
use plimsoll_engine::replica::{Identity, ReplicaLog, StateOptions};
use plimsoll_protocol::{Batch, LogEntry, Recovered};
use plimsoll_store::StoreError;
use plimsoll_store::disk::{Crash, Disk, SimulatedDisk};
use plimsoll_store::segments::{SegmentLog, SegmentOptions};

const OWN: Identity = Identity {
    cluster: ClusterId::new(1),
    node: NodeId::new(1),
    storage: StorageId::new(1),
};
const SEGMENTS: SegmentOptions = SegmentOptions {
    segment_bytes: 2 << 10,
    spares_max: 0,
};
const FLUSHED: u64 = 20;
const LAST: u64 = 30;
const RUN: u64 = 7;

fn hlc(number: u64) -> Hlc {
    Hlc::from_unix_millis(1_800_000_000_000 + number)
}

fn text(number: u64) -> String {
    format!("record {number:02}")
}

fn record(number: u64, registry: &Registry) -> Arc<Record> {
    let entries = vec![("key".into(), text(number).as_str().into())];
    let arguments = plimsoll_engine::client::arguments(&Put { entries }).unwrap();
    let id = TransactionId::from_parts(hlc(number).unix_millis(), [0; 10]);
    let transaction = plimsoll_engine::client::admit(registry, id, ThunkId::of::<Put>(), arguments).unwrap();
    Arc::new(Record {
        hlc: hlc(number),
        transaction,
    })
}

fn open(disk: &SimulatedDisk) -> Result<(ReplicaLog<SegmentLog<LogEntry>>, Recovered), StoreError> {
    let (disk, mut opening) = (Arc::new(disk.clone()) as _, Opening::default());
    opening.inspect(&Inspection::of(&disk)?.unwrap(), GroupId::ROOT, &disk)?;
    opening.log((&disk, OWN.storage), (SEGMENTS, 1), &mut |_, _| {})
}

/// A replica with a sync for each record, whose incarnation stands only in its first entry.
fn replica() -> SimulatedDisk {
    let (disk, registry) = (SimulatedDisk::new(1), Arc::new(Registry::with_builtins()));
    OWN.create(&disk).unwrap();
    let (mut log, _) = open(&disk).unwrap();
    log.append([LogEntry::Run(RUN)]).unwrap();
    for number in 1..=LAST {
        let (epoch, coordinator, records) = (Epoch::FIRST, OWN.node, vec![record(number, &registry)]);
        log.append([LogEntry::Records {
            epoch,
            coordinator,
            records,
        }])
        .unwrap();
        log.sync().unwrap();
    }
    let state = Opening::default().state(
        (GroupId::ROOT, Arc::new(disk.clone())),
        &registry,
        StateOptions::default(),
    );
    let mut worker = enable_healing(Worker::new(OWN.node, state.unwrap(), Policy::default()), &log);
    let records = (1..=FLUSHED).map(|number| {
        (
            Timestamp {
                hlc: hlc(number),
                node: OWN.node,
            },
            record(number, &registry),
        )
    });
    let batch = Arc::new(Batch {
        records: records.collect(),
        upto: hlc(FLUSHED),
    });
    let mut done = Vec::<Done<()>>::new();
    worker.run(crate::pipeline::evaluation_of(batch), &mut done).unwrap();
    worker.run_deferred(&mut done);
    for done in done {
        if let Done::Report(Report::Flush { flush, .. }) = done {
            drop(flush.write());
        }
    }
    disk.crash(Crash::KeepAll)
}

fn with_damage(whole: &SimulatedDisk, records: &[u64]) -> SimulatedDisk {
    let disk = whole.fork().reopen();
    for name in disk.names().unwrap().iter().filter(|name| name.starts_with("log-0")) {
        let mut bytes = vec![0; SEGMENTS.segment_bytes as usize];
        disk.open(name).unwrap().read(0, &mut bytes).unwrap();
        for text in records.iter().copied().map(text) {
            let offset = bytes.windows(text.len()).position(|found| found == text.as_bytes());
            assert!(offset.is_none_or(|offset| disk.flip(name, offset as u64, 2)));
        }
    }
    disk
}

fn assert_has_what_a_start_needs(found: &Recovered) {
    assert_eq!((found.run(), found.highest_covered()), (RUN, hlc(FLUSHED)));
    assert!(
        found
            .records(GroupId::ROOT)
            .map(|(at, _)| at.hlc)
            .eq((FLUSHED + 1..=LAST).map(hlc))
    );
}

#[test]
fn a_log_opens_exactly_if_all_damage_is_flushed() {
    let whole = replica();
    for number in 1..=LAST {
        for damaged in [&[number][..], &[1, number.max(2)]] {
            match open(&with_damage(&whole, damaged)) {
                Ok((_, found)) if number <= FLUSHED => assert_has_what_a_start_needs(&found),
                Err(StoreError::Damaged { .. }) if number > FLUSHED => {}
                other => panic!("{damaged:?}: {:?}", other.map(drop)),
            }
        }
    }
}

#[test]
fn a_crash_while_the_damaged_part_is_dropped_loses_nothing() {
    let disk = with_damage(&replica(), &[3, 11]);
    disk.record();
    let restated = vec![LogEntry::Run(RUN), LogEntry::Covered { bound: hlc(FLUSHED) }];
    open(&disk).unwrap().0.prune(hlc(FLUSHED), restated).unwrap();
    for (seed, crashed) in (0..).zip(disk.recorded()) {
        for crash in [Crash::KeepAll, Crash::LoseAll, Crash::Random(seed)] {
            assert_has_what_a_start_needs(&open(&crashed.fork().crash(crash)).unwrap().1);
        }
    }
    SegmentLog::<LogEntry>::read_all(&disk, OWN.storage, &mut |_| {}).expect("no damage is left");
}

#[test]
fn without_the_restated_state_a_new_cluster_gets_the_records_up_to_a_possible_hole() {
    let whole = replica();
    whole.remove("restated").unwrap();
    for number in 1..=LAST {
        let disk = with_damage(&whole, &[number]);
        assert!(open(&disk).is_err());
        let (found, damage) = salvage(&(Arc::new(disk) as _), OWN.storage, &[OWN.node]).unwrap();
        assert_eq!(found.records(GroupId::ROOT).count() as u64, LAST - 1);
        let hole = (number >= FLUSHED).then(|| hlc(FLUSHED.max(number - 1)));
        assert_eq!(damage.unwrap().hole(GroupId::ROOT, hlc(FLUSHED)), hole, "{number}");
    }
}
