//! A unique index stays unique while it is built again, and a failed build is foreseen and repeated.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use plimsoll::Refusal;
use plimsoll::prelude::*;
use plimsoll::role::Client;
use plimsoll::table::{Definition, IndexedTable, Taken};
use plimsoll::thunk::Put;

use super::{STRICT, all, builder, until};
use crate::loopback::{Cluster, PATIENCE};
use crate::stepped::Stepped;

const SEATS: Table<u64, ()> = Table::new("shop.seats");
const PLAIN: Table<u64, u64> = Table::new("shop.users");
const USERS: IndexedTable<u64, u64> = seated(PLAIN);
const PLAIN_GUESTS: Table<u64, u64> = Table::new("shop.guests");
const GUESTS: IndexedTable<u64, u64> = seated(PLAIN_GUESTS);
/// More rows than the batch of a declaration passes.
const ROWS: u64 = 1_500;

const fn seated(table: Table<u64, u64>) -> IndexedTable<u64, u64> {
    let indexed = table.indexed(|_, seat, entries| entries.unique(SEATS, *seat, &()));
    indexed.declaring(const { &[SEATS.index(1)] })
}

#[thunk]
fn sit(tx: &mut Evaluation<'_>, user: u64, seat: u64) -> Result<(), Abort> {
    USERS.put(tx, user, &seat)
}

#[thunk]
fn try_to_sit(tx: &mut Evaluation<'_>, user: u64, seat: u64) -> Result<bool, Abort> {
    Ok(USERS.put(tx, user, &seat).is_ok())
}

#[thunk]
fn invite(tx: &mut Evaluation<'_>, guest: u64, seat: u64) -> Result<(), Abort> {
    GUESTS.put(tx, guest, &seat)
}

#[thunk]
fn holder(tx: &mut Evaluation<'_>, seat: u64) -> Result<Option<u64>, Abort> {
    Ok(USERS.get_by(tx, SEATS, seat)?.map(|(user, _)| user))
}

static LAST_SEAT: AtomicU64 = AtomicU64::new(0);

#[thunk(reads(SEATS.key(LAST_SEAT.swap(seat, Ordering::Relaxed))))]
fn never_called(_: &mut Evaluation<'_>, seat: u64) -> Result<u64, Abort> {
    Ok(seat)
}

/// Many users, after a time with the index.
fn after_dropping(level: u32) -> Stepped {
    let mut rows = Stepped::at(level);
    for table in [Definition::from(USERS), GUESTS.into(), PLAIN.into()] {
        rows.deploy(&table).unwrap();
    }
    rows.rows
        .extend((0..ROWS).map(|user| PLAIN.entry(user, &user).unwrap()));
    rows
}

#[test]
fn a_new_unique_key_waits_for_the_first_build_from_level_7_on_unless_the_index_is_online() {
    const ONLINE: IndexedTable<u64, u64> = USERS.declaring(&[SEATS.index(1).online()]);
    #[thunk]
    fn sit_online(tx: &mut Evaluation<'_>, user: u64, seat: u64) -> Result<(), Abort> {
        ONLINE.put(tx, user, &seat)
    }
    for (level, is_online, waits) in [(6, false, false), (7, false, true), (7, true, false)] {
        let (mut rows, table) = (
            Stepped::at(level),
            Definition::from(if is_online { ONLINE } else { USERS }),
        );
        rows.deploy(&PLAIN.into()).unwrap();
        rows.rows
            .extend((0..ROWS).map(|user| PLAIN.entry(user, &user).unwrap()));
        rows.declare(&table).unwrap();
        let duplicate = match is_online {
            true => rows.call(&sit_online(ROWS, ROWS - 1)),
            false => rows.call(&sit(ROWS, ROWS - 1)),
        };
        assert_eq!(duplicate.is_err_and(|why| why.contains("cannot be used yet")), waits);
        assert_eq!(rows.deploy(&table).is_ok(), waits);
    }
}

#[test]
fn only_a_new_unique_key_waits_for_a_rebuild_and_only_from_level_5_on() {
    for level in [4, 5] {
        let mut rows = after_dropping(level);
        rows.declare(&USERS.into()).unwrap();
        rows.call(&sit(ROWS - 2, ROWS - 2)).unwrap();
        for claim in [rows.call(&try_to_sit(ROWS, ROWS - 1)), rows.call(&invite(1, ROWS - 3))] {
            assert_eq!(claim.is_err_and(|why| why.contains("cannot be used yet")), level == 5);
        }
        assert_eq!(rows.deploy(&USERS.into()).is_ok(), level == 5);
        rows.call(&invite(2, 2 * ROWS)).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_whose_removal_is_rolled_back_takes_no_duplicate() {
    let folder = tempfile::tempdir().unwrap();
    let database = builder().folder(folder.path()).open().await.unwrap();
    after_dropping(5).load_into(&database).await;
    database.shutdown().await;
    let database = builder()
        .folder(folder.path())
        .thunk::<Sit>()
        .table(USERS)
        .open()
        .await
        .unwrap();
    let error = database.submit(&sit(ROWS, ROWS - 1)).await.unwrap_err();
    assert!(error.reason::<Taken>().is_some(), "{error}");
    database.shutdown().await;
}

#[test]
fn a_table_that_takes_the_name_of_a_dropped_index_keeps_its_rows() {
    let mut rows = Stepped::at(5);
    rows.deploy(&USERS.into()).unwrap();
    rows.rows
        .extend((0..4 * ROWS).map(|user| PLAIN.entry(user, &user).unwrap()));
    rows.declare(&PLAIN.into()).unwrap();
    assert!(rows.state(&PLAIN.into()).building.is_some());
    rows.deploy(&SEATS.into()).unwrap();
    rows.rows.extend([SEATS.entry(1, &()).unwrap()]);
    rows.deploy(&PLAIN.into()).unwrap();
    assert!(rows.rows.contains_key(&SEATS.key(1)));
}

fn twins() -> Put {
    let entries = [(1, 7), (2, 7), (3, 8), (4, 8)].map(|(user, seat)| PLAIN.entry(user, &seat).unwrap());
    Put {
        entries: entries.into(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_build_is_repeated_once_its_rows_are_corrected() {
    for is_awaited in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let database = builder().folder(folder.path()).open().await.unwrap();
        database.submit(&twins()).await.unwrap();
        database.shutdown().await;
        let database = builder()
            .folder(folder.path())
            .thunk::<Sit>()
            .table(USERS)
            .open()
            .await
            .unwrap();
        // One has the entry of its pair, and the other lacks it.
        for user in [1, 4] {
            database.table_ready(USERS.name()).await.unwrap_err();
            database.submit(&sit(user, user)).await.unwrap();
        }
        if is_awaited {
            database.table_ready(USERS.name()).await.unwrap();
        }
        until("it is built", async || {
            database.row_by(STRICT, USERS, SEATS, 7).await == Ok(Some((2, 7)))
        })
        .await;
        database.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_plan_refuses_duplicates_and_calls_of_a_failed_index_keep_their_ids() {
    let cluster = Cluster::begun("table-duplicates", 3, 1, crate::shape::cluster(1));
    let node = || cluster.node(1, cluster.credentials(Some(1))).deadline(PATIENCE);
    let remote = || {
        Plimsoll::remote(cluster.credentials(None))
            .node(1, cluster.address(1))
            .deadline(PATIENCE)
    };
    let database = node().open().await.unwrap();
    database.submit(&twins()).await.unwrap();
    database.submit(&PLAIN_GUESTS.putting(1, &8).unwrap()).await.unwrap();
    let client = remote().table(USERS).table(GUESTS).open().await.unwrap();
    let refusals = client.deploy_plan().await.unwrap().refusals;
    assert!(
        refusals.len() == 3 && refusals[2].starts_with("shop.guests[1] and shop.users[4] both"),
        "{refusals:?}"
    );
    client.shutdown().await;
    database.shutdown().await;

    let mut opened = None;
    until("the address is free", async || {
        opened = node()
            .thunks::<(Sit, Holder, NeverCalled)>()
            .table(USERS)
            .open()
            .await
            .ok();
        opened.is_some()
    })
    .await;
    let database = opened.unwrap();
    database.table_ready(USERS.name()).await.unwrap_err();
    let hasty = remote().thunk::<Holder>().deadline(Duration::from_secs(2));
    let (id, hasty) = (database.next_id(), hasty.open().await.unwrap());
    until("the call is refused", async || {
        let error = hasty.submit_as(id, &holder(7)).await.unwrap_err();
        assert!(!matches!(error, SubmitError::Aborted { .. }), "{error}");
        matches!(error, SubmitError::Refused(Refusal::IndexBuilding { .. }))
    })
    .await;
    for user in [1, 4] {
        database.submit(&sit(user, user)).await.unwrap();
    }
    assert_eq!(database.submit_as(id, &holder(7)).await.unwrap().output, Some(2));
    let client = remote().table(PLAIN).thunk::<NeverCalled>().open().await.unwrap();
    let plan = client.deploy_plan().await.unwrap();
    assert!(
        !plan.stranded.is_empty() && LAST_SEAT.load(Ordering::Relaxed) == 0,
        "{plan:?}"
    );
    assert!(
        plan.changes
            .iter()
            .any(|change| change.contains("a rollback must rebuild")),
        "{plan:?}"
    );
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_sees_a_part_of_the_catalog_clears_only_its_own_entries() {
    let database = builder()
        .thunks::<(Sit, Invite)>()
        .table(USERS)
        .table(GUESTS)
        .open()
        .await
        .unwrap();
    database.submit(&sit(1, 7)).await.unwrap();
    database.submit(&invite(1, 8)).await.unwrap();
    let mut client: Client = "shop".parse().unwrap();
    client.scope.keys = vec!["shop.".into(), "~plimsoll.tables\0shop.".into()];
    database.limited_to(client).clear_table(GUESTS.name()).await.unwrap();
    assert_eq!(
        (all(&database, GUESTS).await, all(&database, SEATS).await),
        (vec![], vec![(7, ())])
    );
    database.shutdown().await;
}

super::also_with_groups!(
    an_index_whose_removal_is_rolled_back_takes_no_duplicate,
    a_failed_build_is_repeated_once_its_rows_are_corrected,
    a_client_that_sees_a_part_of_the_catalog_clears_only_its_own_entries,
);
