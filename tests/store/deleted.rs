//! Rows that were deleted, very many at once: soon after nobody can see them they cost nothing,
//! neither time nor room.

use std::sync::Arc;
use std::time::Duration;

use plimsoll::id::NodeId;
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::limits::VERSION_RETENTION;
use plimsoll::thunk::Direction;
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_store::Versions;
use plimsoll_store::disk::Disk;
use plimsoll_store::versions::{DiskVersions, Standing};

use crate::store::folder::ScratchDisk;

const ROWS: u32 = 100_000;
const FILE: &str = "versions";
const CACHE_BYTES: usize = 16 << 20;

/// As often as a replica flushes.
const FLUSH_EVERY: Duration = Duration::from_secs(5);

/// How long it may take once nobody can see what was deleted.
const SOON: Duration = Duration::from_secs(60);

fn open(disk: &Arc<dyn Disk>) -> DiskVersions {
    let mut versions = DiskVersions::open(Arc::clone(disk), FILE, CACHE_BYTES).expect("the medium is sound");
    versions.retain(512 << 20);
    versions
}

fn bytes(disk: &Arc<dyn Disk>) -> u64 {
    let names = disk.names().expect("the medium is sound");
    let bytes = names.iter().map(|name| disk.open(name).and_then(|file| file.len()));
    bytes.map(|bytes| bytes.expect("the medium is sound")).sum()
}

fn flush(versions: &mut DiskVersions) {
    let flush = versions.begin_flush(Vec::new(), Standing::default());
    versions.end_flush(flush.write()).expect("the medium is sound");
}

/// Writes all rows anew, or deletes them, and flushes that.
fn put_all(versions: &mut DiskVersions, now: &mut Hlc, value: Option<&Value>) {
    *now = now.plus(Duration::from_secs(1));
    for number in 0..ROWS {
        let at = Timestamp {
            hlc: Hlc::from_bits(now.bits() + u64::from(number)),
            node: NodeId::new(1),
        };
        versions.put(Key::new(number.to_be_bytes()), at, value.cloned());
    }
    *now = now.plus(Duration::from_secs(1));
    versions.set_evaluated(*now);
    flush(versions);
}

/// Lets time pass in which nobody writes, and flushes where that is of use. *Gives* how much later
/// all was collected.
fn idle(versions: &mut DiskVersions, now: &mut Hlc) -> Duration {
    let begin = *now;
    loop {
        *now = now.plus(FLUSH_EVERY);
        versions.set_evaluated(*now);
        versions.collect(now.minus(VERSION_RETENTION));
        let passed = Duration::from_millis(now.unix_millis() - begin.unix_millis());
        if versions.has_to_merge() {
            flush(versions);
        } else if passed > VERSION_RETENTION + FLUSH_EVERY {
            return passed;
        }
        assert!(passed < Duration::from_secs(600), "{:?}", versions.extent());
    }
}

#[test]
fn deleted_rows_leave_the_disk_within_a_minute_and_their_room_is_used_again_or_given_back() {
    let disk: Arc<dyn Disk> = Arc::new(ScratchDisk::new());
    let mut versions = open(&disk);
    let mut now = Hlc::from_unix_millis(1_800_000_000_000);
    let value = Value::new([7; 60]);
    let mut largest = Vec::new();
    for _ in 0..2 {
        put_all(&mut versions, &mut now, Some(&value));
        put_all(&mut versions, &mut now, None);
        let passed = idle(&mut versions, &mut now);
        assert_eq!(versions.extent().rows, 0, "after {passed:?}");
        assert!(passed <= VERSION_RETENTION + SOON, "it takes {passed:?}");
        largest.push(bytes(&disk));
    }
    assert!(largest[1] <= largest[0], "{largest:?}: room is not used again");

    // One that is started again has forgotten what it had noted, and looks for it.
    put_all(&mut versions, &mut now, Some(&value));
    put_all(&mut versions, &mut now, None);
    drop(versions);
    let mut versions = open(&disk);
    let passed = idle(&mut versions, &mut now);
    assert!(passed <= VERSION_RETENTION + SOON, "it takes {passed:?} after a start");

    // All of it is still there when the process ends.
    put_all(&mut versions, &mut now, Some(&value));
    let left = Timestamp::last_at(now.plus(FLUSH_EVERY));
    versions.put("left".into(), left, Some(value.clone()));
    now = now.plus(FLUSH_EVERY);
    put_all(&mut versions, &mut now, None);
    drop(versions);
    let before = bytes(&disk);
    DiskVersions::compact(Arc::clone(&disk), FILE, CACHE_BYTES).expect("the medium is sound");
    let after = bytes(&disk);
    assert!(after < before / 4 && after < 2 << 20, "{before} bytes, then {after}");
    let versions = open(&disk);
    let all = versions.scan(
        &KeyRange::from(Key::default()),
        Timestamp::last_at(now),
        9,
        Direction::Forward,
    );
    assert!(matches!(&all[..], [(_, left)] if left.value == value), "{all:?}");
}
