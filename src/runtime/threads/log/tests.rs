use std::sync::mpsc;

use tokio::sync::mpsc::unbounded_channel;

use super::*;
use plimsoll_core::id::StorageId;
use plimsoll_core::time::Hlc;
use plimsoll_engine::replica::ReplicaLog;
use plimsoll_protocol::SyncMark;
use plimsoll_store::disk::SimulatedDisk;
use plimsoll_store::segments::{SegmentLog, SegmentOptions};

#[test]
fn the_thread_of_a_log_without_room_ends_with_its_replica() {
    let disk = SimulatedDisk::new(1);
    let options = SegmentOptions {
        segment_bytes: 4 << 10,
        spares_max: 0,
    };
    let medium = std::sync::Arc::new(disk.clone());
    let (log, _) = SegmentLog::open(medium, StorageId::new(1), options, &mut |_, _| {}).unwrap();
    let (log, _) = ReplicaLog::open(log, 1 << 10, &mut |_| {}).unwrap();
    let writer = LogWriter::new(log);
    disk.set_capacity(Some(disk.used()));
    let (writes, to_write) = mpsc::channel();
    let (engine, inputs) = unbounded_channel();
    let entries = (0..2_000).map(|at| LogEntry::Ceiling(Hlc::from_bits(at))).collect();
    let mark = SyncMark(1);
    writes.send(Write::Entries { mark, entries }).expect("it is there");
    drop(inputs);
    // If `run` did not end, this call would never return.
    run(writer, &to_write, &engine, &Gate::new(1));
}
