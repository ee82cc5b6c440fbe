//! Stores of many tiny, paged files on a cold disk, against a store in memory.

mod aging;
mod metered;

use std::cell::Cell;
use std::ops::ControlFlow;

use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

use super::*;
use crate::MemoryVersions;
use crate::disk::{Crash, SimulatedDisk};
use crate::testing::expiring;
use plimsoll_core::codec::is_expired_row;

const ALL: usize = usize::MAX;

fn open(disk: &SimulatedDisk, file_bytes: u64) -> DiskVersions {
    let versions = DiskVersions::open(Arc::new(disk.clone()), "v", 0).unwrap();
    versions.use_tiny_files(file_bytes);
    versions
}

fn flush(versions: &mut DiskVersions) {
    let flushed = versions.begin_flush(Vec::new(), Standing::default()).write();
    versions.end_flush(flushed).unwrap();
}

fn key(table: u64, row: u64) -> Key {
    Key::new(format!("t{table}\0{row:05}"))
}

fn everything() -> KeyRange {
    KeyRange::from(Key::default())
}

fn history(versions: &impl History, oldest: Hlc) -> Vec<(Key, Timestamp, Option<Value>)> {
    let mut all = Vec::new();
    versions.history(oldest, None, &mut |key, at, value| {
        all.push((key.clone(), at, value.cloned()));
        ControlFlow::Continue(())
    });
    all
}

/// Writes to two tables at random, and appends to a third. If it `ages`, it also writes stretches
/// of rows that expire, and erases ranges.
struct Play {
    random: Xoshiro256PlusPlus,
    model: MemoryVersions,
    rows: u64,
    appended: u64,
    ages: bool,
    /// How many expired rows its scans have been spared.
    skipped: usize,
}

impl Play {
    fn new(seed: u64) -> Self {
        Self {
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
            model: MemoryVersions::default(),
            rows: 8 << (seed % 6),
            appended: 0,
            ages: false,
            skipped: 0,
        }
    }

    fn aging(seed: u64) -> Self {
        Self {
            ages: true,
            rows: 128 << (seed % 2),
            ..Self::new(seed)
        }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random.next_u64() % bound
    }

    fn any_key(&mut self) -> Key {
        key(self.below(3), self.below(self.rows))
    }

    fn write(&mut self, versions: &mut DiskVersions) {
        let hlc = self.model.evaluated().next();
        if self.ages {
            self.age(
                versions,
                Timestamp {
                    hlc,
                    node: NodeId::new(0),
                },
            );
        }
        for node in (1..=self.below(60) as u32).map(NodeId::new) {
            let (at, key) = (
                Timestamp { hlc, node },
                match self.below(3) {
                    1 => key(1, self.appended),
                    table => key(table, self.below(self.rows)),
                },
            );
            let value = (self.below(4) > 0).then(|| Value::new(vec![hlc.bits() as u8; self.below(300) as usize]));
            versions.put(key.clone(), at, value.clone());
            self.model.put(key, at, value);
            self.appended += 1;
        }
        self.model.set_evaluated(hlc);
        versions.set_evaluated(hlc);
        versions.collect(Hlc::from_bits(hlc.bits().saturating_sub(self.below(12))));
    }

    fn age(&mut self, versions: &mut DiskVersions, at: Timestamp) {
        let (table, first) = (2 * self.below(2), self.below(self.rows));
        let rows = first..self.rows.min(first + 40 + self.below(self.rows));
        match self.below(5) {
            0 => {
                let range = KeyRange::new(key(table, rows.start), key(table + self.below(2), rows.end));
                versions.erase(&range, at);
                self.model.delete_range(&range, at);
            }
            1 | 2 => {
                let ends = at.hlc.bits() + self.below(4);
                for key in rows.map(|row| key(table, row)) {
                    let value = expiring(&[7; 60], Hlc::from_bits(ends + self.below(2)));
                    versions.put(key.clone(), at, Some(value.clone()));
                    self.model.put(key, at, Some(value));
                }
            }
            _ => {}
        }
    }

    /// A scan that skips expired rows finds all others, at whatever times earlier scans have run.
    fn compare_skipping(&mut self, versions: &DiskVersions, at: Timestamp, direction: Direction) {
        let now = Hlc::from_bits((at.hlc.bits() + 3).saturating_sub(self.below(8)));
        let (range, portion) = (KeyRange::from(self.any_key()), Portion::of_entries(1 << self.below(10)));
        let scan = |rest: &KeyRange, portion| {
            versions.checked(versions.portion_skipping(rest, at, portion, direction, Some(now)))
        };
        let on_disk = hurry::scan_patiently((&range, portion), scan).unwrap();
        let in_memory = self.model.portion_skipping(&range, at, portion, direction, Some(now));
        for found in [on_disk, in_memory] {
            let last = found.last().filter(|_| portion.is_filled_by(&found));
            let passed = last.map_or_else(|| range.clone(), |(last, _)| range.through(last, direction));
            let mut expected = self.model.scan(&passed, at, ALL, direction);
            self.skipped += expected.len().saturating_sub(found.len());
            expected.retain(|entry| !is_expired_row(&entry.0, &entry.1.value, now) || found.contains(entry));
            assert!(found == expected, "{range:?} {direction:?} at {now}");
        }
    }

    /// Reads as a reader's thread does.
    fn compare(&mut self, versions: &DiskVersions) {
        for at in [versions.oldest(), versions.evaluated()].map(Timestamp::last_at) {
            for direction in [Direction::Forward, Direction::Backward] {
                let (one, other) = (self.any_key(), self.any_key());
                assert_eq!(hurry::patiently(|| versions.get(&one, at)), self.model.get(&one, at));
                let range = KeyRange::new(one.clone().min(other.clone()), one.max(other));
                let (entries, bytes) = (1 << self.below(10), 1 << self.below(20));
                let scan = |rest: &KeyRange, portion| versions.checked(versions.portion(rest, at, portion, direction));
                let found = hurry::scan_patiently((&range, Portion { entries, bytes }), scan).unwrap();
                assert!(
                    found == self.model.portion(&range, at, Portion { entries, bytes }, direction),
                    "{range:?} {direction:?}"
                );
                if self.ages {
                    (0..3).for_each(|_| self.compare_skipping(versions, at, direction));
                }
            }
        }
    }

    fn compare_history(&self, versions: &DiskVersions) {
        let mut expected = history(&self.model, versions.oldest());
        expected.retain(|(_, at, _)| at.hlc <= versions.evaluated());
        assert!(history(versions, versions.oldest()) == expected);
    }
}

fn is_merging(versions: &DiskVersions) -> bool {
    versions.reader.versions.iter().any(|run| run.joins_older)
}

#[test]
fn reads_find_what_was_written_while_merges_go_on_over_flushes_and_restarts() {
    let (mut unfinished, mut skipped) = (0, 0);
    for seed in 0..16 {
        let mut play = if seed < 12 { Play::new(seed) } else { Play::aging(seed) };
        let (disk, file_bytes) = (SimulatedDisk::new(seed), 1_000 << (seed % 4));
        let mut versions = open(&disk, file_bytes);
        disk.make_cold();
        for round in 1..=40 {
            play.write(&mut versions);
            play.compare(&versions);
            flush(&mut versions);
            unfinished += usize::from(is_merging(&versions));
            if round % 8 == 0 {
                let before = versions.reader.contents();
                drop(versions);
                versions = open(&disk, file_bytes);
                assert_eq!(versions.reader.contents(), before);
                play.compare_history(&versions);
            }
        }
        let comes_to_rest = (0..500).any(|_| {
            flush(&mut versions);
            !versions.has_to_merge()
        });
        assert!(comes_to_rest && versions.extent().runs < 4, "seed {seed}");
        drop(versions);
        DiskVersions::compact(Arc::new(disk.clone()), "v", 0).unwrap();
        play.compare_history(&open(&disk, file_bytes));
        skipped += play.skipped;
    }
    assert!(unfinished > 100 && skipped > 10_000, "{unfinished}, {skipped}");
}

/// Crashes at every step of the flushes that drop an erased file, and returns how many those were.
fn crash_while_dropping(seed: u64) -> usize {
    let (mut play, disk) = (Play::aging(seed), SimulatedDisk::new(seed));
    let mut versions = open(&disk, 3_000);
    let mut dropping = 0;
    for _ in 0..40 {
        let before = versions.flushed();
        play.write(&mut versions);
        let due = versions
            .erasures()
            .filter(|erasure| erasure.flushed <= versions.oldest());
        let erased = erasure::erased_by(due);
        let mut parts = versions.reader.versions.iter().flat_map(|run| run.parts());
        if !parts.any(|part| erased.covers_part(part)) {
            flush(&mut versions);
            continue;
        }
        dropping += 1;
        disk.record();
        flush(&mut versions);
        for moment in disk.recorded() {
            let found = open(&moment.crash(Crash::Random(play.below(u64::MAX))), 3_000);
            assert!([before, versions.flushed()].contains(&found.flushed()));
            play.compare_history(&found);
            play.compare_skipping(&found, Timestamp::last_at(found.flushed()), Direction::Forward);
        }
    }
    dropping
}

#[test]
fn a_crash_at_any_step_of_dropping_erased_files_and_blocks_leaves_a_whole_flush() {
    let dropping: usize = (0..5).map(crash_while_dropping).sum();
    assert!(dropping >= 4, "{dropping}");
}

#[test]
fn a_crash_at_any_step_of_the_first_merge_of_plain_runs_and_of_later_ones_leaves_a_whole_flush() {
    let (mut play, disk) = (Play::new(4), SimulatedDisk::new(4));
    let mut versions = DiskVersions::open(Arc::new(disk.clone()), "v", 0).unwrap();
    for _ in 0..6 {
        play.write(&mut versions);
        flush(&mut versions);
        let is_plain = |run: &Arc<Run>| matches!(run.parts(), [part] if part.file.directory_bytes().is_none());
        assert!(versions.reader.versions.iter().all(is_plain));
    }
    let plain = versions.reader.numbers();
    versions.use_tiny_files(3_000);
    let mut within_plain_file = 0;
    for round in 0..40 {
        if round >= 8 && versions.reader.numbers().is_disjoint(&plain) {
            break;
        }
        let before = versions.flushed();
        if round < 8 {
            play.write(&mut versions);
        }
        disk.record();
        flush(&mut versions);
        for moment in disk.recorded() {
            let found = open(&moment.crash(Crash::Random(play.below(u64::MAX))), 3_000);
            assert!([before, versions.flushed()].contains(&found.flushed()));
            play.compare_history(&found);
            let mut parts = found.reader.versions.iter().flat_map(|run| run.parts());
            within_plain_file +=
                usize::from(parts.any(|part| plain.contains(&part.number()) && part.trimmed_bytes() > 0));
        }
    }
    assert!(within_plain_file > 0);
    assert!(versions.reader.numbers().is_disjoint(&plain));
}

/// Appends `rows` to each of two tables in each of so many flushes.
fn append(versions: &mut DiskVersions, counts: (u64, u64)) -> Timestamp {
    append_values(versions, counts, || [7; 100])
}

fn append_values(
    versions: &mut DiskVersions,
    (flushes, rows): (u64, u64),
    mut value: impl FnMut() -> [u8; 100],
) -> Timestamp {
    for _ in 0..flushes {
        let at = Timestamp::last_at(versions.evaluated().next());
        for row in 0..2 * rows {
            versions.put(
                key(row % 2, at.hlc.bits() * rows + row / 2),
                at,
                Some(Value::new(value())),
            );
        }
        versions.set_evaluated(at.hlc);
        flush(versions);
    }
    Timestamp::last_at(versions.evaluated())
}

#[test]
fn rows_that_are_appended_to_tables_are_not_written_again() {
    let mut versions = open(&SimulatedDisk::new(1), 8_000);
    // Rows that compress well would give files so small that they are merged.
    let mut random = Xoshiro256PlusPlus::seed_from_u64(1);
    let mut noise = || std::array::from_fn(|_| random.next_u64() as u8);
    append_values(&mut versions, (12, 20), &mut noise);
    let before = versions.reader.numbers();
    append_values(&mut versions, (24, 20), &mut noise);
    let after = versions.reader.numbers();
    assert!(before.is_subset(&after) && after.len() == before.len() + 48 && versions.extent().runs < 4);
}

/// The entries of the runs have the checksums that cover their files, whose blocks are compressed.
#[test]
fn the_bytes_of_format_4_stay_as_they_are() {
    let mut versions = open(&SimulatedDisk::new(1), 3_000);
    append(&mut versions, (1, 20));
    let stored = plimsoll_core::codec::plain_value(&versions.reader.contents().versions);
    assert_eq!(
        xxhash_rust::xxh3::xxh3_64(stored.as_bytes()),
        13_204_372_314_297_445_537
    );
}

#[test]
fn a_cold_scan_goes_on_where_it_has_waited_and_a_read_that_gives_up_leaves_nothing() {
    let disk = SimulatedDisk::new(1);
    let mut versions = open(&disk, 8_000);
    let at = append(&mut versions, (1, 200));
    disk.make_cold();
    assert_eq!(
        hurry::from_memory(|| versions.scan(&everything(), at, ALL, Direction::Forward)),
        None
    );
    assert!(versions.failure().is_none() && versions.flaws() == 0);
    let from_the_start = Cell::new(0);
    let found = hurry::scan_patiently((&everything(), Portion::of_entries(ALL)), |rest, portion| {
        from_the_start.update(|count| count + usize::from(*rest == everything()));
        versions.checked(versions.portion(rest, at, portion, Direction::Backward))
    });
    assert!(found.unwrap().len() == 400 && from_the_start.get() <= 5);
}

#[test]
fn a_damaged_index_is_replaced_by_its_copy_and_without_one_reads_fail() {
    let disk = SimulatedDisk::new(1);
    let mut versions = open(&disk, 1 << 20);
    versions.tolerate(&Arc::default());
    let at = append(&mut versions, (1, 20));
    let rows =
        |versions: &DiskVersions| versions.checked(versions.scan(&everything(), at, ALL, Direction::Forward).len());
    // The first copy of the first index follows all sections, and the other one its own.
    let damage = |versions: &DiskVersions, copy: usize| {
        let (name, second_section) = versions.extents().swap_remove(1).place;
        let offsets = [versions.reader.versions[0].totals.data_bytes, second_section - 1];
        assert!(disk.flip(&name, offsets[copy], 0));
    };
    for copy in [0, 1] {
        damage(&versions, copy);
        std::iter::successors(Some(versions.scrub_after(1 << 20)), |cursor| {
            versions.scrub_step(*cursor).take(1 << 20).1
        })
        .count();
        assert!(rows(&versions).unwrap() == 40 && versions.awaits_rewrite());
        flush(&mut versions);
        assert_eq!((rows(&versions).unwrap(), versions.flaws()), (40, 0));
    }
    (0..2).for_each(|copy| damage(&versions, copy));
    assert!(rows(&versions).unwrap_err().is_damage() && versions.is_beyond_patches());
}
