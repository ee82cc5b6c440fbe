//! What an aging store reads, writes and frees, counted at its disk.

use std::ops::Range;

use super::super::geometry::Geometry;
use super::metered::MeteredDisk;
use super::*;

const ROW_BYTES: u64 = 1_000;

struct Aging {
    disk: MeteredDisk,
    versions: DiskVersions,
}

impl Aging {
    /// A store that outlives damage, and has paged files of so many bytes.
    fn new(file_bytes: u64, cache_bytes: usize) -> Self {
        Self::on(MeteredDisk::new(), file_bytes, cache_bytes)
    }

    fn on(disk: MeteredDisk, file_bytes: u64, cache_bytes: usize) -> Self {
        let versions = DiskVersions::open(Arc::new(disk.clone()), "v", cache_bytes).unwrap();
        let geometry = Geometry {
            file_bytes,
            resident_bytes: 0,
            ..Geometry::new(0, None)
        };
        versions.store.geometry.set(geometry).unwrap();
        versions.tolerate(&Arc::default());
        Self { disk, versions }
    }

    /// Makes a change, and flushes it while the snapshot before it can still be read.
    fn change(&mut self, change: impl FnOnce(&mut DiskVersions, Timestamp)) {
        let before = self.versions.evaluated();
        change(&mut self.versions, Timestamp::last_at(before.next()));
        self.versions.set_evaluated(before.next());
        self.versions.collect(before);
        flush(&mut self.versions);
    }

    /// Writes rows of so many bytes to each of these tables, or deletes them.
    fn write(&mut self, tables: Range<u64>, rows: Range<u64>, bytes: Option<u64>) {
        // The sizes on disk are to follow from those of the rows, so no row can be compressed.
        let mut random = Xoshiro256PlusPlus::seed_from_u64(rows.start);
        let mut value = || {
            let mut row = vec![0; bytes? as usize];
            random.fill_bytes(&mut row);
            Some(Value::new(row))
        };
        let keys = tables.flat_map(|table| rows.clone().map(move |row| key(table, row)));
        self.change(|versions, at| keys.for_each(|key| versions.put(key, at, value())));
    }

    fn clear(&mut self, table: u64) {
        self.change(|versions, at| versions.delete_range(&rows_of(table), at));
    }

    /// Lets time pass, with flushes only as long as the store asks for them.
    fn rest(&mut self) {
        self.versions.collect(self.versions.evaluated());
        let comes_to_rest = (0..20).any(|_| {
            let is_due = self.versions.has_to_merge();
            if is_due {
                flush(&mut self.versions);
            }
            !is_due
        });
        assert!(comes_to_rest);
    }

    fn count(&self, table: u64) -> Result<usize, StoreError> {
        let at = Timestamp::last_at(self.versions.evaluated());
        let found = self.versions.scan(&rows_of(table), at, ALL, Direction::Forward);
        self.versions.checked(found.len())
    }

    /// Flips a bit in the block of a row, and lets a read find that.
    fn damage(&mut self, table: u64, row: u64) {
        let mut extents = self.versions.extents().into_iter();
        let (name, offset) = extents
            .rfind(|block| block.keys.contains(&key(table, row)))
            .unwrap()
            .place;
        assert!(self.disk.disk.flip(&name, offset, 0));
        assert!(self.count(table).unwrap_err().is_damage());
        self.versions.forgive();
    }
}

fn rows_of(table: u64) -> KeyRange {
    KeyRange::prefix(Key::new(format!("t{table}\0")))
}

#[test]
fn absent_keys_need_no_reads_if_the_cache_has_room_for_the_filters_but_not_for_the_indexes() {
    const CACHE_BYTES: usize = 128 << 10;
    let mut store = Aging::new(16 << 20, CACHE_BYTES);
    store.write(0..1, 0..40_000, Some(140));
    assert!(store.versions.reader.index_bytes().sections > CACHE_BYTES as u64);
    let reads_of = |store: &Aging, lookups: u64| {
        let at = Timestamp::last_at(store.versions.evaluated());
        store.disk.take();
        for nth in 0..lookups {
            assert_eq!(store.versions.get(&key(0, nth * 7_919 % 40_000).next(), at), None);
        }
        store.disk.take().reads
    };
    let sections = 25;
    assert!(reads_of(&store, 200) < sections / 2, "new filters are not cached");
    let Aging { disk, versions } = store;
    drop(versions);
    // A filter errs for one key in a hundred, which costs two reads.
    let reads = reads_of(&Aging::on(disk, 16 << 20, CACHE_BYTES), 4_000);
    assert!(reads < sections + 4_000 / 25, "{reads}");
}

#[test]
fn a_trickle_of_updates_does_not_write_the_rest_of_a_small_store_again() {
    let mut store = Aging::new(16 << 20, 0);
    store.write(0..1, 0..2_000, Some(ROW_BYTES));
    store.disk.take();
    for nth in 0..60 {
        let row = nth * 331 % 2_000;
        store.write(0..1, row..row + 1, Some(ROW_BYTES));
        assert!(store.versions.extent().runs <= 5);
    }
    let written = store.disk.take().written_bytes;
    assert!(written < 2_000 * ROW_BYTES, "{written}");
}

#[test]
fn a_cleared_table_is_dropped_unread_whether_it_has_files_of_its_own_or_shares_one() {
    for file_bytes in [200_000, 16 << 20] {
        let mut store = Aging::new(file_bytes, 0);
        store.change(|versions, at| {
            for (table, rows) in [10, 4_000, 10].into_iter().enumerate() {
                let value = Value::new([7; ROW_BYTES as usize]);
                (0..rows).for_each(|row| versions.put(key(table as u64, row), at, Some(value.clone())));
            }
        });
        let before = Timestamp::last_at(store.versions.evaluated());
        store.clear(1);
        let kept = store.versions.scan(&rows_of(1), before, ALL, Direction::Forward);
        assert_eq!(kept.len(), 4_000, "a snapshot still needs them");
        store.disk.take();
        store.rest();
        let read = store.disk.take().read_bytes;
        assert!(read < 4_000 * ROW_BYTES / 5, "{file_bytes}: {read}");
        assert!(store.versions.stored_bytes() < 40 * ROW_BYTES, "{file_bytes}");
        assert_eq!([0, 1, 2].map(|table| store.count(table).unwrap()), [10, 0, 10]);
    }
}

#[test]
fn clearing_a_damaged_table_ends_the_damage_even_if_it_is_a_small_part_of_its_file() {
    for file_bytes in [100_000, 16 << 20] {
        let mut store = Aging::new(file_bytes, 0);
        store.write(0..6, 0..600, Some(ROW_BYTES));
        store.damage(1, 300);
        store.clear(1);
        store.rest();
        assert!(store.versions.damage().is_none(), "{file_bytes}");
        assert!(store.versions.stored_bytes() < 3_400 * ROW_BYTES, "{file_bytes}");
        assert_eq!([0, 1, 2].map(|table| store.count(table).unwrap()), [600, 0, 600]);
    }
}

#[test]
fn deleted_rows_are_swept_from_the_files_that_can_be_read_beside_a_damaged_one() {
    let mut store = Aging::new(100_000, 0);
    store.write(0..2, 0..1_000, Some(ROW_BYTES));
    store.damage(0, 500);
    store.write(0..2, 0..1_000, None);
    (0..3).for_each(|_| store.change(|_, _| {}));
    store.disk.take();
    store.change(|_, _| {});
    assert_eq!(store.disk.take().written_bytes, 0, "it keeps sweeping in vain");
    assert!(store.versions.damage().is_some());
    assert!(store.versions.stored_bytes() < 500 * ROW_BYTES);
    assert_eq!(store.count(1).unwrap(), 0);
}

#[test]
fn rows_of_tables_and_large_contributions_are_compressed() {
    let mut store = Aging::new(16 << 20, 0);
    let row = Value::new(vec![7; ROW_BYTES as usize]);
    store.disk.take();
    store.change(|versions, at| (0..100).for_each(|number| versions.put(key(1, number), at, Some(row.clone()))));
    assert!(store.disk.take().written_bytes < 20 * ROW_BYTES);
    assert_eq!(store.count(1).unwrap(), 100);

    let contribution = Key::new([plimsoll_core::key::TRANSIENT_PREFIX, b"1"].concat());
    let rows = Value::new(vec![7; 100 * ROW_BYTES as usize]);
    store.change(|versions, at| versions.put(contribution, at, Some(rows)));
    assert!(store.disk.take().written_bytes < 40 * ROW_BYTES);
}

#[test]
fn a_store_expects_space_only_while_it_has_much_garbage() {
    let mut store = Aging::new(100_000, 0);
    store.disk.disk.set_capacity(Some(16 << 20));
    store.disk.disk.tell_space();
    let expects_space = |store: &Aging| Space::is_about_to_grow(&[store.versions.space().unwrap()]);
    store.write(0..1, 0..2_000, Some(ROW_BYTES));
    assert!(!expects_space(&store));
    store.write(0..1, 0..200, Some(ROW_BYTES));
    assert!(!expects_space(&store));
    store.write(0..1, 200..1_500, Some(ROW_BYTES));
    assert!(expects_space(&store));
    store.rest();
    assert!(!expects_space(&store));
}
