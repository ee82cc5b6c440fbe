//! Deleted ranges on disk read like deletions of each key, through flushes, merges and restarts.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use plimsoll::id::NodeId;
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::thunk::Direction;
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_store::disk::SimulatedDisk;
use plimsoll_store::versions::{DiskVersions, Standing};
use plimsoll_store::{MemoryVersions, Versions};

const KEYS: u64 = 300;

fn key(number: u64) -> Key {
    Key::new(format!("k{number:03}"))
}

fn open(disk: &SimulatedDisk, retained: u64) -> DiskVersions {
    let mut versions = DiskVersions::open(Arc::new(disk.clone()), "versions", 1 << 20).unwrap();
    versions.retain(retained);
    versions
}

fn flush(versions: &mut DiskVersions) {
    let flush = versions.begin_flush(Vec::new(), Standing::default());
    versions.end_flush(flush.write()).unwrap();
}

/// What a watch would be told.
fn changes(versions: &impl Versions, since: Hlc) -> BTreeMap<(Key, Timestamp), Option<Value>> {
    let mut found = BTreeMap::new();
    versions.history_above(since, None, &mut |key, at, value| {
        found.extend((at.hlc > since).then(|| ((key.clone(), at), value.cloned())));
        ControlFlow::Continue(())
    });
    found
}

/// Returns how many ranges were deleted without a tombstone for each key.
fn compare(seed: u64) -> u32 {
    let mut state = seed;
    let mut below = |end: u64| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % end
    };
    let (disk, retained) = (SimulatedDisk::new(seed), (seed % 2) << 30);
    let (mut real, mut model) = (open(&disk, retained), MemoryVersions::default());
    let (mut now, mut unread) = (Hlc::from_unix_millis(1_800_000_000_000), 0);
    for step in 0..120_u8 {
        now = now.plus(Duration::from_secs(2));
        let at = Timestamp {
            hlc: now,
            node: NodeId::new(1),
        };
        let (first, count) = (below(KEYS), 1 + below(KEYS));
        let range = KeyRange::new(key(first), key(first + count));
        if below(4) == 0 {
            let before = real.unflushed_bytes();
            real.delete_range(&range, at);
            model.delete_range(&range, at);
            unread += u32::from(real.unflushed_bytes() == before + 1);
        } else {
            for number in (first..first + count).step_by(1 + below(3) as usize) {
                let value = (below(10) > 0).then(|| Value::new(vec![step; 3_000]));
                real.put(key(number % KEYS), at, value.clone());
                model.put(key(number % KEYS), at, value);
            }
        }
        let oldest = now.minus(Duration::from_secs(12));
        real.set_evaluated(now);
        model.set_evaluated(now);
        real.collect(oldest);
        model.collect(oldest);
        if below(2) == 0 {
            flush(&mut real);
            if below(8) == 0 {
                drop(real);
                real = open(&disk, retained);
            }
        }
        let since = plimsoll_store::History::oldest(&real).max(now.minus(Duration::from_secs(below(13))));
        let (at, what) = (Timestamp::last_at(since), format!("seed {seed}, step {step}"));
        let direction = [Direction::Forward, Direction::Backward][below(2) as usize];
        for (range, limit) in [(KeyRange::from(Key::default()), usize::MAX), (range, 3)] {
            let found = real.scan(&range, at, limit, direction);
            assert!(found == model.scan(&range, at, limit, direction), "{what}: {range:?}");
        }
        for key in (0..KEYS).step_by(7).map(key) {
            assert!(real.get(&key, at) == model.get(&key, at), "{what}: {key}");
        }
        assert!(changes(&real, since) == changes(&model, since), "{what}");
    }
    unread
}

#[test]
fn every_snapshot_and_every_history_reads_as_if_each_key_had_been_deleted() {
    let unread: u32 = (0..4).map(compare).sum();
    assert!(unread > 20, "only {unread} ranges were deleted as a whole");
}
