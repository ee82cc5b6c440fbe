//! An index is dropped without a pass over the rows, and the links that those keep do no harm.

use plimsoll::prelude::*;
use plimsoll::table::{Definition, IndexedTable};
use plimsoll::time::Hlc;
use plimsoll_core::codec::expiry_of;
use plimsoll_core::thunk::administer::Administer;

use super::{STRICT, all, also_with_groups, builder, until};
use crate::stepped::Stepped;

const ROWS: u64 = 200;
/// A declaration tries four rows at each end of the table, and looks whether there is a first one.
const NO_PASS: [usize; 2] = [9, 0];

const SEATS: Table<u64, ()> = Table::new("seats");
const ENDS: Table<(Hlc, u64), ()> = Table::new("users.ends");
const PLAIN: Table<u64, u64> = Table::new("users");
const USERS: IndexedTable<u64, u64> = seated(PLAIN);
const GUESTS: IndexedTable<u64, u64> = seated(Table::new("guests"));
const FAR: Hlc = Hlc::from_unix_millis(4_102_444_900_000);
const EXPIRING: IndexedTable<u64, u64> = PLAIN
    .indexed(|id, _, entries| entries.ends(ENDS, FAR, id))
    .declaring(&[ENDS.index(1)]);

const fn seated(table: Table<u64, u64>) -> IndexedTable<u64, u64> {
    let indexed = table.indexed(|_, seat, entries| entries.unique(SEATS, *seat, &()));
    indexed.declaring(const { &[SEATS.index(1)] })
}

#[thunk]
fn fill(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    (0..ROWS).try_for_each(|user| USERS.put(tx, user, &user))
}

#[thunk]
fn invite(tx: &mut Evaluation<'_>, guest: u64, seat: u64) -> Result<(), Abort> {
    GUESTS.put(tx, guest, &seat)
}

/// It declares no entry.
#[thunk(writes(PLAIN.key(user)))]
fn stand(tx: &mut Evaluation<'_>, user: u64, seat: u64) -> Result<(), Abort> {
    PLAIN.put(tx, user, &seat)
}

#[thunk]
fn purge(tx: &mut Evaluation<'_>, from: u64, to: u64) -> Result<(), Abort> {
    PLAIN.delete_later(tx, PLAIN.range(from..to))
}

fn filled(level: u32) -> Stepped {
    let mut rows = Stepped::at(level);
    rows.deploy(&USERS.into()).unwrap();
    rows.call(&fill()).unwrap();
    rows
}

fn seats(rows: &Stepped) -> Vec<u64> {
    Vec::from_iter(rows.rows.keys().filter_map(|key| SEATS.decode_key(key).ok()))
}

#[test]
fn a_large_index_goes_in_ranges_of_50_000_entries_and_no_row_is_touched() {
    let mut rows = filled(7);
    let entry = rows.rows[&SEATS.key(0)].clone();
    rows.rows
        .extend((ROWS..110_000).map(|seat| (SEATS.key(seat), entry.clone())));
    assert_eq!(rows.deploy_counting(&PLAIN.into(), "users"), NO_PASS);
    assert!(
        matches!(rows.range_deletions[..], [50_000, 50_000, 9_900..=10_000]),
        "{:?}",
        rows.range_deletions
    );
    assert_eq!(seats(&rows), [0; 0]);
}

#[test]
fn an_earlier_level_and_a_shared_index_repair_all_rows() {
    let mut shared = filled(7);
    shared.deploy(&GUESTS.into()).unwrap();
    shared.call(&invite(1, ROWS)).unwrap();
    for (mut rows, left) in [(filled(6), vec![]), (shared, vec![ROWS])] {
        let [_, written] = rows.deploy_counting(&PLAIN.into(), "users");
        assert_eq!(written, ROWS as usize);
        assert_eq!(rows.range_deletions, [0; 0]);
        assert_eq!(seats(&rows), left);
    }
}

#[test]
fn rows_lose_their_expiry_with_their_index_of_ends() {
    let mut rows = filled(7);
    rows.deploy(&EXPIRING.into()).unwrap();
    assert_eq!(expiry_of(&rows.rows[&PLAIN.key(100)]), Some(FAR));
    rows.deploy(&PLAIN.into()).unwrap();
    assert_eq!(expiry_of(&rows.rows[&PLAIN.key(100)]), None);
}

#[test]
fn an_index_that_is_added_again_has_exactly_the_entries_of_the_present_rows() {
    for (is_emptied, level) in [(false, 7), (true, 7), (true, 6)] {
        let mut rows = filled(7);
        rows.declare(&PLAIN.into()).unwrap();
        if is_emptied {
            rows.deploy(&PLAIN.into()).unwrap();
        }
        assert_eq!(seats(&rows).is_empty(), is_emptied);
        // A lagging coordinator may still stamp records with the level before.
        rows.level = level;
        rows.call(&stand(150, 1_000)).unwrap();
        rows.call(&stand(0, 150)).unwrap();
        rows.deploy(&USERS.into()).unwrap();
        assert_eq!(seats(&rows), Vec::from_iter((1..ROWS).chain([1_000])));
    }
}

#[test]
fn rows_that_are_imported_with_their_dead_links_get_their_entries() {
    let mut exported = filled(7);
    exported.deploy(&PLAIN.into()).unwrap();
    let mut rows = Stepped::at(7);
    rows.deploy(&PLAIN.into()).unwrap();
    rows.rows
        .extend(exported.rows.into_iter().filter(|(key, _)| PLAIN.all().contains(key)));
    rows.deploy(&USERS.into()).unwrap();
    assert_eq!(seats(&rows), Vec::from_iter(0..ROWS));
}

#[test]
fn whatever_takes_the_name_of_a_dropped_index_keeps_its_keys() {
    let mut rows = filled(7);
    rows.declare(&PLAIN.into()).unwrap();
    rows.deploy(&GUESTS.into()).unwrap();
    rows.call(&invite(1, 1_000)).unwrap();
    rows.deploy(&PLAIN.into()).unwrap();
    assert_eq!(seats(&rows), [1_000]);

    let mut rows = filled(7);
    rows.deploy(&PLAIN.into()).unwrap();
    rows.deploy(&SEATS.into()).unwrap();
    rows.rows.extend((1..=3).map(|seat| SEATS.entry(seat, &()).unwrap()));
    rows.call(&purge(2, 3)).unwrap();
    for level in 3..=7 {
        let mut written = rows.clone();
        written.level = level;
        written.call(&stand(1, 1_000)).unwrap();
        assert_eq!(seats(&written), [1, 2, 3]);
    }
    assert!(!rows.rows.contains_key(&PLAIN.key(2)));
    assert_eq!(seats(&rows), [1, 2, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_is_restored_during_a_drop_finishes_it_and_a_watch_sees_each_deletion() {
    let mut rows = filled(7);
    rows.declare(&PLAIN.into()).unwrap();
    let mut left = seats(&rows);
    assert!(!left.is_empty());
    let folder = tempfile::tempdir().unwrap();
    let database = builder().folder(folder.path()).open().await.unwrap();
    rows.load_into(&database).await;
    let loaded = database.submit(&PLAIN.putting(ROWS, &ROWS).unwrap()).await.unwrap();
    database.shutdown().await;

    let database = builder().folder(folder.path()).table(PLAIN).open().await.unwrap();
    let mut watch = database.watch(SEATS.all()).after(loaded.timestamp);
    database.table_ready("users").await.unwrap();
    assert_eq!(all(&database, SEATS).await, []);
    while !left.is_empty() {
        for change in watch.next().await.unwrap().changes {
            assert_eq!(change.value, None);
            left.retain(|seat| SEATS.key(*seat) != change.key);
        }
    }
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_finds_a_duplicate_that_still_lists_its_entry() {
    let folder = tempfile::tempdir().unwrap();
    let open = |table: Definition| {
        let builder = builder().folder(folder.path()).thunks::<(Fill, Stand, Purge)>();
        builder.table(table).open()
    };
    let database = open(USERS.into()).await.unwrap();
    database.submit(&fill()).await.unwrap();
    let before = database.scan(PLAIN.all(), ROWS as usize).await.unwrap();
    database.shutdown().await;

    let database = open(PLAIN.into()).await.unwrap();
    database.table_ready("users").await.unwrap();
    assert_eq!(database.scan(PLAIN.all(), ROWS as usize).await.unwrap(), before);
    assert_eq!(all(&database, SEATS).await, []);
    assert_eq!(database.check_indexes("users").await.unwrap().faults, 0);
    database.submit(&stand(0, 150)).await.unwrap();
    database.submit(&purge(10, 19)).await.unwrap();
    let as_the_command_line = Administer::DeleteRows(vec![PLAIN.key(19)]);
    database.submit(&as_the_command_line).await.unwrap();
    database.shutdown().await;

    let database = open(USERS.into()).await.unwrap();
    let failure = database.table_ready("users").await.unwrap_err().to_string();
    assert!(failure.contains("users[150] and users[0]"), "{failure}");
    assert_eq!(database.check_indexes("users").await.unwrap().faults, 0);
    // Nothing is corrected, so the build must not be repeated.
    let catalog = plimsoll::table::catalog::TABLES.key("users");
    let written_at = async || {
        let found = database.read(STRICT, Query::keys([catalog.clone()])).await.unwrap();
        found.answer.keys[0].as_ref().unwrap().timestamp
    };
    let failed_at = written_at().await;
    database.table_ready("users").await.unwrap_err();
    assert_eq!(written_at().await, failed_at);

    database
        .submit(&Administer::DeleteRows(vec![PLAIN.key(0)]))
        .await
        .unwrap();
    until("it is built", async || database.table_ready("users").await.is_ok()).await;
    let check = database.check_indexes("users").await.unwrap();
    assert_eq!((check.rows, check.entries, check.faults), (ROWS - 11, ROWS - 11, 0));
    database.shutdown().await;
}

also_with_groups!(
    a_database_that_is_restored_during_a_drop_finishes_it_and_a_watch_sees_each_deletion,
    a_rollback_finds_a_duplicate_that_still_lists_its_entry,
);
