//! Versions on disk, flushed in the middle of everything: they must not be told from versions that
//! never leave memory.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use plimsoll::id::NodeId;
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::limits::{FRAME_CLAIM_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use plimsoll::thunk::Direction;
use plimsoll::time::{Hlc, Timestamp};
use plimsoll::transaction::Versioned;
use plimsoll_engine::replica::inspection::{Depth, open_verified};
use plimsoll_store::disk::SimulatedDisk;
use plimsoll_store::versions::{DiskVersions, FlushReport, Standing};
use plimsoll_store::{History, MemoryVersions, Portion, StoreError, VersionVisitor, Versions};
use proptest::prelude::*;
use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;

use crate::store::medium::Memory;

const CACHE_BYTES: usize = 1 << 20;

pub(crate) fn open(medium: &Memory) -> DiskVersions {
    medium.open_versions(CACHE_BYTES).expect("the medium does not fail")
}

pub(crate) fn flush(versions: &mut DiskVersions) -> Result<FlushReport, StoreError> {
    let flush = versions.begin_flush(Vec::new(), Standing::default());
    versions.end_flush(flush.write())
}

/// Versions on disk that flush by themselves every few writes, and leave some of the flushes open
/// for a while.
pub(crate) struct Restless {
    versions: DiskVersions,
    open: Option<plimsoll_store::versions::Flush>,
    /// Writes since the last step of a flush.
    writes: u32,
    every: u32,
}

impl Restless {
    /// One whose covered versions stay in memory.
    pub(crate) fn retaining(every: u32) -> Self {
        let mut restless = Self::new(every);
        restless.versions.retain(u64::MAX);
        restless
    }

    pub(crate) fn new(every: u32) -> Self {
        let versions = open(&Memory::default());
        Self {
            versions,
            open: None,
            writes: 0,
            every,
        }
    }

    fn step(&mut self) {
        self.writes += 1;
        if self.writes.is_multiple_of(self.every) {
            self.open = match self.open.take() {
                None => Some(self.versions.begin_flush(Vec::new(), Standing::default())),
                Some(flush) => {
                    self.versions
                        .end_flush(flush.write())
                        .expect("the medium does not fail");
                    None
                }
            };
        }
    }
}

impl History for Restless {
    type Checked<T> = Result<T, StoreError>;

    fn checked<T>(&self, found: T) -> Result<T, StoreError> {
        self.versions.checked(found)
    }

    fn evaluated(&self) -> Hlc {
        self.versions.evaluated()
    }

    fn oldest(&self) -> Hlc {
        self.versions.oldest()
    }

    fn history(&self, oldest: Hlc, after: Option<(&Key, Timestamp)>, visit: &mut VersionVisitor<'_>) {
        self.versions.history(oldest, after, visit);
    }
}

impl Versions for Restless {
    fn get(&self, key: &Key, at: Timestamp) -> Option<Versioned> {
        self.versions.get(key, at)
    }

    fn portion(
        &self,
        range: &KeyRange,
        at: Timestamp,
        portion: Portion,
        direction: Direction,
    ) -> Vec<(Key, Versioned)> {
        self.versions.portion(range, at, portion, direction)
    }

    fn put(&mut self, key: Key, at: Timestamp, value: Option<Value>) {
        self.versions.put(key, at, value);
        self.step();
    }

    fn set_evaluated(&mut self, evaluated: Hlc) {
        self.versions.set_evaluated(evaluated);
    }

    fn collect(&mut self, oldest: Hlc) {
        self.versions.collect(oldest);
        self.step();
    }
}

fn at(place: u64) -> Timestamp {
    const PLACE_MS: u64 = 400;
    Timestamp {
        hlc: Hlc::from_unix_millis(1_800_000_000_000 + PLACE_MS * place),
        node: plimsoll::id::NodeId::new(1),
    }
}

type Shown = Vec<(Key, Timestamp, Option<Value>)>;

pub(crate) fn history(versions: &impl Versions, oldest: Hlc) -> Shown {
    let mut shown = Vec::new();
    versions.history(oldest, None, &mut |key, at, value| {
        shown.push((key.clone(), at, value.cloned()));
        ControlFlow::Continue(())
    });
    shown
}

#[derive(Clone, Debug)]
enum Step {
    Write(BTreeMap<u8, Option<u8>>),
    Collect(u64),
    BeginFlush,
    EndFlush,
    Reopen,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let writes = proptest::collection::btree_map(0..8_u8, proptest::option::of(any::<u8>()), 1..5);
    let step = prop_oneof![
        8 => writes.prop_map(Step::Write),
        1 => (0..10_u64).prop_map(Step::Collect),
        2 => Just(Step::BeginFlush),
        2 => Just(Step::EndFlush),
        1 => Just(Step::Reopen),
    ];
    proptest::collection::vec(step, 0..80)
}

/// Keys of which some begin with others, so that the order of rows is not that of their bytes.
fn key(number: u8) -> Key {
    let bytes = [
        &b""[..],
        b"a",
        b"a\0",
        b"a\0\0\0\0\0\0\0\0\0\0\0\x01",
        b"a\xff",
        b"ab",
        b"b",
        b"\xff\xff",
    ];
    Key::new(bytes[usize::from(number)])
}

fn compare(disk: &DiskVersions, memory: &MemoryVersions, last: u64) -> Result<(), TestCaseError> {
    prop_assert_eq!(disk.evaluated(), memory.evaluated());
    prop_assert_eq!(disk.oldest(), memory.oldest());
    let oldest = memory.oldest();
    disk.expect((0..8).map(key).collect::<Vec<_>>().iter());
    prop_assert_eq!(history(disk, oldest), history(memory, oldest));
    for place in (0..=last).filter(|place| at(*place).hlc >= oldest) {
        let at = at(place);
        for number in 0..8 {
            prop_assert_eq!(disk.get(&key(number), at), memory.get(&key(number), at));
        }
        for (start, end) in [(0, None), (1, Some(5)), (2, Some(7)), (5, Some(1))] {
            let range = match end {
                None => KeyRange::from(key(start)),
                Some(end) => KeyRange::new(key(start), key(end)),
            };
            for direction in [Direction::Forward, Direction::Backward] {
                for limit in [1, 3, usize::MAX] {
                    let found = disk.scan(&range, at, limit, direction);
                    prop_assert_eq!(found, memory.scan(&range, at, limit, direction));
                }
            }
        }
    }
    Ok(())
}

proptest! {
    #[test]
    fn whatever_is_flushed_and_opened_again_reads_as_in_memory(
        steps in steps(),
        retained_bytes in prop_oneof![Just(0), Just(400), Just(u64::MAX)],
    ) {
        let medium = Memory::default();
        let mut disk = open(&medium);
        disk.retain(retained_bytes);
        let mut memory = MemoryVersions::default();
        let mut flushing = None;
        // What a crash goes back to, and how far it had come.
        let (mut durable, mut begun) = ((memory.clone(), 0), (memory.clone(), 0));
        let mut place = 0;
        for step in steps {
            match step {
                Step::Write(writes) => {
                    place += 1;
                    for (number, value) in writes {
                        let value = value.map(|value| Value::new(vec![value]));
                        disk.put(key(number), at(place), value.clone());
                        memory.put(key(number), at(place), value);
                    }
                    disk.set_evaluated(at(place).hlc);
                    memory.set_evaluated(at(place).hlc);
                }
                Step::Collect(back) => {
                    let oldest = at(place.saturating_sub(back)).hlc;
                    disk.collect(oldest);
                    memory.collect(oldest);
                }
                Step::BeginFlush if flushing.is_none() => {
                    flushing = Some(disk.begin_flush(Vec::new(), Standing::default()));
                    begun = (memory.clone(), place);
                }
                Step::EndFlush => if let Some(flush) = flushing.take() {
                    disk.end_flush(flush.write()).unwrap();
                    durable = begun.clone();
                    prop_assert_eq!(disk.flushed(), durable.0.evaluated());
                },
                Step::Reopen => {
                    drop(flushing.take());
                    drop(disk);
                    disk = open(&medium);
                    disk.retain(retained_bytes);
                    (memory, place) = durable.clone();
                    let unwritten = if retained_bytes > 0 { memory.evaluated() } else { Hlc::ZERO };
                    let forgotten = memory.oldest().max(unwritten);
                    prop_assert!(memory.oldest() <= disk.oldest() && disk.oldest() <= forgotten);
                    memory.collect(disk.oldest());
                }
                Step::BeginFlush => {}
            }
        }
        compare(&disk, &memory, place)?;
        prop_assert!(disk.failure().is_none());
    }
}

#[test]
fn a_full_medium_loses_nothing_and_the_flush_succeeds_when_there_is_room() {
    let medium = Memory::default();
    let mut versions = open(&medium);
    let mut place = 0;
    let mut write = |versions: &mut DiskVersions, count: u32| {
        place += 1;
        for number in 0..count {
            let key = Key::new(number.to_be_bytes());
            versions.put(key, at(place), Some(Value::new(vec![place as u8; 500])));
        }
        versions.set_evaluated(at(place).hlc);
    };
    write(&mut versions, 1_000);
    flush(&mut versions).unwrap();
    medium.set_full(true);
    write(&mut versions, 20_000);
    let begun = versions.begin_flush(Vec::new(), Standing::default());
    write(&mut versions, 3);
    let written = begun.write();
    assert_eq!(
        versions.get(&Key::new(900_u32.to_be_bytes()), at(1)).unwrap().timestamp,
        at(1),
        "read meanwhile"
    );
    let error = versions.end_flush(written).unwrap_err();
    assert!(matches!(error, StoreError::Full { .. }), "{error}");
    assert!(versions.failure().is_none());
    let read = |versions: &DiskVersions| {
        let all = KeyRange::from(Key::default());
        [at(1), at(2), at(3)].map(|at| versions.scan(&all, at, usize::MAX, Direction::Forward))
    };
    let before = read(&versions);
    assert_eq!(before.each_ref().map(Vec::len), [1_000, 20_000, 20_000]);
    assert_eq!(before[2][2].1.timestamp, at(3));
    assert!(matches!(flush(&mut versions), Err(StoreError::Full { .. })));
    assert_eq!(versions.flushed(), at(1).hlc);
    medium.set_full(false);
    assert_eq!(flush(&mut versions).unwrap().written, 20_003);
    assert!(read(&versions) == before);
    assert!(read(&open_again(versions, &medium)) == before);
}

fn open_again(versions: DiskVersions, medium: &Memory) -> DiskVersions {
    drop(versions);
    open(medium)
}

#[test]
fn a_medium_that_fails_stops_everything_and_what_was_flushed_is_there_afterwards() {
    let medium = Memory::default();
    let mut versions = open(&medium);
    for number in 0..50_000_u32 {
        versions.put(Key::new(number.to_be_bytes()), at(1), Some(Value::new(vec![1; 50])));
    }
    versions.set_evaluated(at(1).hlc);
    flush(&mut versions).unwrap();
    versions.put(Key::default(), at(2), Some("new".into()));
    let key = |number: u32| Key::new(number.to_be_bytes());
    medium.fail_after(0);
    assert!(versions.get(&Key::default(), at(2)).is_some(), "memory does not fail");
    let found = (0..50_000)
        .filter(|number| versions.get(&key(*number), at(2)).is_some())
        .count();
    let failure = versions.failure().expect("more than the cache holds was read");
    assert!(found < 50_000 && versions.checked(()).is_err(), "{failure}");
    assert!(failure.to_string().contains("versions"), "{failure}");
    assert!(matches!(flush(&mut versions), Err(StoreError::Medium { .. })));
    drop(versions);
    medium.recover();
    let versions = open(&medium);
    assert_eq!(
        (versions.evaluated(), versions.get(&Key::default(), at(2))),
        (at(1).hlc, None)
    );
    assert!((0..50_000).all(|number| versions.get(&key(number), at(2)).is_some()));
}

#[test]
fn a_disk_with_room_for_a_flush_and_not_for_a_merge_takes_the_flush() {
    let disk = SimulatedDisk::new(1);
    let mut versions = DiskVersions::open(Arc::new(disk.clone()), "versions", CACHE_BYTES).unwrap();
    let mut place = 0;
    let mut write = |versions: &mut DiskVersions| {
        place += 1;
        for number in 0..1_000_u32 {
            let key = Key::new((1_000 * place as u32 + number).to_be_bytes());
            versions.put(key, at(place), Some(Value::new(vec![7; 200])));
        }
        versions.set_evaluated(at(place).hlc);
        flush(versions).map(|report| report.written)
    };
    for _ in 0..3 {
        assert_eq!(write(&mut versions).unwrap(), 1_000);
    }
    let of_a_flush = disk.used() / 3;
    disk.set_capacity(Some(disk.used() + 3 * of_a_flush));
    for _ in 0..2 {
        assert_eq!(write(&mut versions).unwrap(), 1_000);
    }
    assert_eq!(versions.extent().runs, 5, "there is no room to merge them");
    disk.set_capacity(None);
    for _ in 0..100 {
        if versions.has_to_merge() {
            flush(&mut versions).unwrap();
        }
    }
    assert_eq!((versions.extent().runs, versions.extent().rows), (1, 5_000));
    assert!(!versions.has_to_merge());
}

#[test]
fn the_sizes_of_tables_are_about_those_of_their_rows() {
    let mut versions = open(&Memory::default());
    let at = |number: u64| Timestamp {
        hlc: Hlc::from_bits(number),
        node: NodeId::new(1),
    };
    let rows = [("posts\0", 1_000), ("raw", 50), ("users\0", 200), ("zzz", 50)];
    let keys = rows.map(|(begin, count)| (0..count).map(move |number| format!("{begin}{number:04}")));
    for (number, key) in (1..).zip(keys.into_iter().flatten()) {
        // Random bytes keep their size in a compressed block.
        let row: [u8; 1_000] = Xoshiro256PlusPlus::seed_from_u64(number).random();
        versions.put(Key::new(key), at(number), Some(Value::new(row)));
    }
    versions.set_evaluated(Hlc::from_bits(2_000));
    assert_eq!(versions.table_sizes().largest(9), [], "nothing is on disk");
    flush(&mut versions).expect("the medium does not fail");
    let sizes = versions.table_sizes();
    let tables: Vec<_> = sizes.largest(9).into_iter().map(|(table, _)| table).collect();
    assert_eq!(tables, [Some("posts"), Some("users"), None]);
    for ((_, bytes), rows) in sizes.largest(9).into_iter().zip([1_000, 200, 100]) {
        assert!(bytes.abs_diff(1_030 * rows) < 30_000, "{rows} rows: {sizes:?}");
    }
    assert_eq!(sizes.largest(1).len(), 1);
}

/// Each of these rows has a block of its own, whose name is in the index.
#[test]
fn a_run_whose_index_is_larger_than_any_frame_opens_again() {
    let medium = Memory::default();
    let open = |medium: &Memory| open_verified(&(Arc::new(medium.clone()) as _), Depth::Indexes).unwrap();
    let mut versions = open(&medium);
    let key = |number: u32| Key::new([&number.to_be_bytes()[..], &[7; KEY_BYTES_MAX - 4]].concat());
    let at = Timestamp::last_at(Hlc::from_unix_millis(1_800_000_000_000));
    let keys = 1 + (FRAME_CLAIM_BYTES_MAX / KEY_BYTES_MAX) as u32;
    (0..keys).for_each(|number| versions.put(key(number), at, Some("x".into())));
    versions.set_evaluated(at.hlc);
    flush(&mut versions).expect("the medium does not fail");
    drop(versions);
    assert!(open(&medium).get(&key(keys / 2), at).is_some());
}

fn second(number: u64) -> Timestamp {
    Timestamp::last_at(Hlc::from_unix_millis(1_800_000_000_000 + 1_000 * number))
}

/// The runs overlap and have hundreds of blocks, of which the cache holds a part. One key has more
/// versions than fit into a block.
#[test]
fn keys_that_were_fetched_together_read_as_in_memory_at_every_snapshot() {
    const HOT: u64 = 300;
    let key = |number: u64| {
        Key::new(format!(
            "{}/{number}",
            ["a", "a long name of a table"][number as usize % 2]
        ))
    };
    for retained_bytes in [0, u64::MAX] {
        let (mut disk, mut memory) = (open(&Memory::default()), MemoryVersions::default());
        disk.retain(retained_bytes);
        for time in 1..=90 {
            let others = (0..3_000).filter(|number| number % 40 == time % 40 && *number != HOT);
            for number in others.chain([HOT]) {
                let value = ((number + time) % 7 > 0).then(|| Value::new([time as u8; 600]));
                disk.put(key(number), second(time), value.clone());
                memory.put(key(number), second(time), value);
            }
            disk.set_evaluated(second(time).hlc);
            if time % 28 == 0 {
                flush(&mut disk).expect("the medium does not fail");
            }
        }
        for keys in (0..3_100).map(key).collect::<Vec<_>>().chunks(64) {
            disk.expect(keys.iter());
            for (key, time) in keys.iter().flat_map(|key| [0, 20, 56, 70, 90].map(|time| (key, time))) {
                assert_eq!(
                    disk.get(key, second(time)),
                    memory.get(key, second(time)),
                    "{key} at {time}"
                );
            }
        }
    }
}

/// There is more to merge than goes with one flush.
#[test]
fn a_merge_that_takes_several_flushes_loses_nothing() {
    const ROWS: u32 = 120;
    let medium = Memory::default();
    let mut versions = open(&medium);
    let key = |number: u32| Key::new(number.to_be_bytes());
    for number in 0..ROWS {
        let value = Value::new(vec![number as u8; VALUE_BYTES_MAX]);
        versions.put(key(number), second(1), Some(value));
    }
    versions.set_evaluated(second(1).hlc);
    flush(&mut versions).expect("the medium does not fail");
    // An eighth of the rows is worth a merge with everything that is older.
    let is_deleted = |number: u32| number.is_multiple_of(8);
    (0..ROWS)
        .filter(|number| is_deleted(*number))
        .for_each(|number| versions.put(key(number), second(2), None));
    versions.set_evaluated(second(2).hlc);
    versions.collect(second(2).hlc);
    let mut flushes = 0;
    while flushes == 0 || versions.extent().runs > 1 {
        flush(&mut versions).expect("the medium does not fail");
        flushes += 1;
        assert!(flushes < 10, "{:?}", versions.extent());
    }
    assert!(flushes > 1, "one flush merges everything");
    // The log is on the same medium, and waits for syncs.
    assert!(medium.synced_at_once() <= 4 << 20);
    drop(versions);
    let versions = open(&medium);
    for number in 0..ROWS {
        let found = versions
            .get(&key(number), second(3))
            .map(|found| found.value.as_bytes()[0]);
        assert_eq!(found, (!is_deleted(number)).then_some(number as u8));
    }
}

#[test]
fn long_scans_over_blocks_runs_and_layers_read_as_in_memory() {
    let key = |number: u64| Key::new([&b"t\0"[..], &number.to_be_bytes()].concat());
    let mut disk = open(&Memory::default());
    let mut memory = MemoryVersions::default();
    // The first two rounds become sorted runs, and the others stay in a layer.
    let rounds = [(0..600, 1), (100..900, 37), (300..500, 11), (850..1_000, 1)];
    for (place, (numbers, step)) in (1..).zip(rounds) {
        for number in numbers.step_by(step) {
            // Values lie in place, within a block, or at the end of a much larger one.
            let length = if number % 97 == 0 { 9_000 } else { number * 7 % 120 };
            let bytes = Vec::from_iter((0..length).map(|byte| (byte + number + place) as u8));
            let value = ((number + place) % 53 != 0).then(|| Value::new(bytes));
            disk.put(key(number), at(place), value.clone());
            memory.put(key(number), at(place), value);
        }
        disk.set_evaluated(at(place).hlc);
        if place <= 2 {
            flush(&mut disk).expect("the medium does not fail");
        }
    }
    for place in 1..=4 {
        for (start, end) in [(0, 1_000), (15, 333), (590, 870)] {
            let range = KeyRange::new(key(start), key(end));
            for (entries, bytes) in [(usize::MAX, usize::MAX), (70, usize::MAX), (usize::MAX, 20_000)] {
                for direction in [Direction::Forward, Direction::Backward] {
                    let portion = Portion { entries, bytes };
                    let found = disk.portion(&range, at(place), portion, direction);
                    let expected = memory.portion(&range, at(place), portion, direction);
                    assert!(found == expected, "{portion:?} of {range:?} at {place}, {direction:?}");
                }
            }
        }
        assert!((0..1_000).all(|number| disk.get(&key(number), at(place)) == memory.get(&key(number), at(place))));
    }
}
