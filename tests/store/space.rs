//! The space of deleted rows comes back: under a trickle of writes, for large values, and on a disk
//! that is full.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::sync::Arc;
use std::time::Duration;

use plimsoll::id::NodeId;
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::limits::VERSION_RETENTION;
use plimsoll::thunk::Direction;
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_store::Versions;
use plimsoll_store::disk::SimulatedDisk;
use plimsoll_store::versions::{DiskVersions, Standing};

struct Store {
    disk: SimulatedDisk,
    versions: DiskVersions,
    now: Hlc,
}

fn key(prefix: &str, number: u32) -> Key {
    Key::new(format!("{prefix}/{number:06}"))
}

impl Store {
    fn new() -> Self {
        let disk = SimulatedDisk::new(1);
        let mut versions = DiskVersions::open(Arc::new(disk.clone()), "versions", 1 << 20).unwrap();
        versions.retain(64 << 20);
        let now = Hlc::from_unix_millis(1_800_000_000_000);
        Self { disk, versions, now }
    }

    /// Makes a change five seconds after the last one, and flushes it.
    fn change(&mut self, change: impl FnOnce(&mut DiskVersions, Timestamp)) {
        self.now = self.now.plus(Duration::from_secs(5));
        change(
            &mut self.versions,
            Timestamp {
                hlc: self.now,
                node: NodeId::new(1),
            },
        );
        self.versions.set_evaluated(self.now);
        self.versions.collect(self.now.minus(VERSION_RETENTION));
        let flush = self.versions.begin_flush(Vec::new(), Standing::default());
        self.versions.end_flush(flush.write()).unwrap();
    }

    fn write(&mut self, prefix: &str, count: u32, bytes: Option<usize>) {
        let value = bytes.map(|bytes| Value::new(vec![7; bytes]));
        self.change(|versions, at| (0..count).for_each(|number| versions.put(key(prefix, number), at, value.clone())));
    }

    /// Writes a little for a minute and a half.
    fn trickle(&mut self) {
        (0..18).for_each(|number| self.write(&format!("trickle/{number}"), 5, Some(8)));
    }
}

#[test]
fn deleted_rows_are_freed_under_a_trickle_whether_they_are_many_or_large() {
    for (count, bytes, others) in [(50_000, 200, 0), (20, 1 << 20, 0), (20, 1 << 20, 20_000)] {
        let mut store = Store::new();
        store.write("other", others, Some(8));
        store.write("row", count, Some(bytes));
        store.trickle();
        let before = store.disk.used();
        store.write("row", count, None);
        store.trickle();
        let after = store.disk.used();
        assert!(
            after < before / 4,
            "{count} rows beside {others}: {before} bytes, then {after}"
        );
    }
}

#[test]
fn a_disk_that_is_full_but_for_its_reserve_has_room_to_free_deleted_rows() {
    for is_range in [false, true] {
        let mut store = Store::new();
        store.disk.set_capacity(Some(48 << 20));
        store.disk.tell_space();
        let (mut batches, mut has_warned) = (0, false);
        while !store.versions.space().unwrap().is_full() {
            has_warned = store.versions.space().unwrap().is_low();
            store.write(&format!("row/{batches:03}"), 250, Some(4_000));
            batches += 1;
        }
        assert!(has_warned && batches > 24, "{batches} MB of 48 were written");
        match is_range {
            true => {
                store.change(|versions, at| versions.delete_range(&KeyRange::new("row/".into(), "row/015".into()), at))
            }
            false => (0..15).for_each(|batch| store.write(&format!("row/{batch:03}"), 250, None)),
        }
        store.trickle();
        let space = store.versions.space().unwrap();
        assert!(!space.is_low(), "{space:?}");
        let (rows, at) = (KeyRange::prefix("row/".into()), Timestamp::last_at(store.now));
        assert_eq!(
            store.versions.scan(&rows, at, usize::MAX, Direction::Forward).len(),
            (batches - 15) * 250
        );
    }
}
