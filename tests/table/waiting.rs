//! Calls wait for migrations and for `delete_later`, and so never meet half of either.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::runtime::{Builder, SubmitError};
use plimsoll::schedule::JOBS;
use plimsoll::table::Definition;
use plimsoll::table::catalog::TABLES;
use serde::{Deserialize, Serialize};

use super::{STRICT, all, also_with_groups, builder, until};
use crate::loopback::{Cluster, PATIENCE};
use crate::stepped::Stepped;

/// The deadline of handles whose calls wait in vain. Their other calls must meet it under load.
const GIVES_UP_AFTER: Duration = Duration::from_secs(10);
const ROWS: u64 = 3_000;
const PRICES: Table<u64, u64> = Table::new("prices");
const COPIES: Table<u64, u64> = Table::new("copies");
const OTHERS: Table<u64, u64> = Table::new("others");

#[thunk]
fn stock(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    (0..ROWS).try_for_each(|id| PRICES.put(tx, id, &3))
}

#[thunk]
fn read(tx: &mut Evaluation<'_>, table: usize) -> Result<Option<u64>, Abort> {
    // A thunk that ignores the error must wait all the same.
    Ok([PRICES, COPIES, OTHERS][table].get(tx, ROWS - 1).unwrap_or(Some(0)))
}

#[query]
fn last_price(db: &mut Evaluation<'_>) -> Result<Option<u64>, Abort> {
    PRICES.get(db, ROWS - 1)
}

/// Fails at a price of 0.
fn to_cents(tx: &mut Evaluation<'_>, id: u64, euros: u64) -> Result<(), Abort> {
    if euros == 0 {
        return Err(Abort::Refused("no price".into()));
    }
    PRICES.put(tx, id, &(100 * euros))?;
    COPIES.put(tx, id, &euros)
}

fn shop(folder: &Path, prices: impl Into<Definition>) -> Builder {
    let tables = builder().folder(folder).table(prices).table(COPIES).table(OTHERS);
    tables.thunks::<(Stock, Read)>().query::<LastPrice>()
}

/// A shop whose migration will fail at this row, if any.
async fn stocked(fails_at: Option<u64>) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let database = shop(folder.path(), PRICES).open().await.unwrap();
    database.submit(&stock()).await.unwrap();
    if let Some(id) = fails_at {
        database.submit(&PRICES.putting(id, &0).unwrap()).await.unwrap();
    }
    database.shutdown().await;
    folder
}

fn waits<T: std::fmt::Debug>(ended: Result<T, SubmitError>) -> bool {
    // On a loaded machine the deadline may end an attempt that is under way.
    ended.is_err_and(|error| !matches!(error, SubmitError::Aborted { .. }))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_opens_with_its_migration_done() {
    let folder = stocked(None).await;
    let migrating = PRICES.migrating([("cents", to_cents)]);
    let database = shop(folder.path(), migrating).open().await.unwrap();
    assert_eq!(database.submit(&read(0)).await.unwrap().output, Some(300));
    assert_eq!(database.submit(&read(1)).await.unwrap().output, Some(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_migration_keeps_its_tables_until_a_tool_has_corrected_the_row() {
    let folder = stocked(Some(ROWS - 10)).await;
    let migrating = || PRICES.migrating([("cents", to_cents)]);
    let impatient = shop(folder.path(), migrating()).deadline(GIVES_UP_AFTER);
    let database = impatient.open().await.unwrap();
    database.table_ready("prices").await.unwrap_err();
    let (own, copy, query) = (read(0), read(1), last_price());
    let (own, copy, query) = tokio::join!(database.submit(&own), database.submit(&copy), database.query(&query));
    assert!(waits(own) && waits(copy) && query.is_err());
    until("another table is served", async || {
        database.submit(&read(2)).await.is_ok()
    })
    .await;
    database.shutdown().await;

    let error = shop(folder.path(), PRICES).open().await.unwrap_err().to_string();
    assert!(error.contains("migration cents has passed"), "{error}");

    let database = shop(folder.path(), migrating()).open().await.unwrap();
    let tool = database.bypassing_migrations();
    assert_eq!(tool.row(STRICT, PRICES, ROWS - 10).await, Ok(Some(0)));
    tool.submit(&PRICES.putting(ROWS - 10, &3).unwrap()).await.unwrap();
    database.shutdown().await;
    let database = shop(folder.path(), migrating()).open().await.unwrap();
    database.table_ready("prices").await.unwrap();
    assert_eq!(database.query(&last_price()).await.unwrap(), Some(300));
    assert!(all(&database, PRICES).await.iter().all(|(_, cents)| *cents == 300));
}

#[tokio::test(flavor = "multi_thread")]
async fn typed_reads_and_writes_of_a_handle_wait_for_a_failed_migration() {
    let folder = stocked(Some(ROWS - 10)).await;
    let impatient = shop(folder.path(), PRICES.migrating([("cents", to_cents)])).deadline(GIVES_UP_AFTER);
    let database = impatient.open().await.unwrap();
    database.table_ready("prices").await.unwrap_err();
    let all_prices = || Scan::forward(PRICES.all(), usize::MAX);
    let (put, delete) = (PRICES.putting(ROWS - 1, &250).unwrap(), COPIES.deleting(0));
    let snapshot = database.snapshot(STRICT).await.unwrap();
    let mut streamed = snapshot.rows(PRICES, all_prices());
    let (row, copy, rows, count, streamed, put, delete) = tokio::join!(
        database.row(STRICT, PRICES, ROWS - 1),
        database.row(ReadMode::Snapshot, COPIES, ROWS - 1),
        database.rows(STRICT, PRICES, all_prices()),
        database.count(STRICT, PRICES, all_prices()),
        streamed.next(),
        database.submit(&put),
        database.submit(&delete),
    );
    for error in [row.err(), copy.err(), rows.err(), count.err(), streamed.err()] {
        let error = error.expect("the read waits").to_string();
        assert!(error.contains("is still being built, migrated"), "{error}");
    }
    assert!(waits(put) && waits(delete));
    let tool = database.bypassing_migrations();
    assert_eq!(tool.row(STRICT, PRICES, ROWS - 1).await, Ok(Some(3)));
    database.submit(&OTHERS.putting(1, &1).unwrap()).await.unwrap();
    assert_eq!(database.row(STRICT, OTHERS, 1).await, Ok(Some(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn typed_calls_of_a_client_and_of_a_node_go_on_when_the_migration_has_ended() {
    let cluster = Cluster::begun("table-migration", 1, 1, crate::shape::cluster(1));
    let node = |prices: Definition| {
        let node = cluster.node(1, cluster.credentials(Some(1))).deadline(PATIENCE);
        node.table(prices).table(COPIES).thunk::<Stock>()
    };
    let migrating = || PRICES.migrating([("cents", to_cents)]);
    let database = node(PRICES.into()).open().await.unwrap();
    database.submit(&stock()).await.unwrap();
    let client = Plimsoll::remote(cluster.credentials(None)).node(1, cluster.address(1));
    let client = client.deadline(PATIENCE).table(migrating()).open().await.unwrap();
    // The client is ahead of the cluster, which has not heard of its migration.
    let (read, put) = (
        client.row(STRICT, PRICES, ROWS - 2),
        PRICES.putting(ROWS - 1, &250).unwrap(),
    );
    let deploy = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        database.shutdown().await;
        let mut opened = None;
        until("the address is free", async || {
            opened = node(migrating()).open().await.ok();
            opened.is_some()
        })
        .await;
        let database = opened.unwrap();
        assert_eq!(database.row(STRICT, PRICES, ROWS - 2).await, Ok(Some(300)));
        database
    };
    let (read, put, database) = tokio::join!(read, client.submit(&put), deploy);
    assert_eq!(read, Ok(Some(300)));
    put.unwrap();
    assert_eq!(database.row(STRICT, PRICES, ROWS - 1).await, Ok(Some(250)));
    client.shutdown().await;
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_that_has_changed_nothing_or_is_online_holds_nobody_up_after_a_rollback() {
    for (fails_at, is_online) in [(0, false), (ROWS - 10, true)] {
        let folder = stocked(Some(fails_at)).await;
        let migrating = PRICES.migrating([("cents", to_cents)]);
        let migrating = if is_online { migrating.online() } else { migrating };
        let database = shop(folder.path(), migrating).open().await.unwrap();
        database.table_ready("prices").await.unwrap_err();
        if is_online {
            assert_eq!(database.submit(&read(0)).await.unwrap().output, Some(3));
        }
        database.shutdown().await;
        let database = shop(folder.path(), PRICES).open().await.unwrap();
        assert_eq!(database.submit(&read(0)).await.unwrap().output, Some(3));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_that_is_not_deterministic_is_refused_before_it_changes_a_row() {
    let folder = stocked(None).await;
    let random = PRICES.migrating([("codes", |tx, id, _| {
        PRICES.put(tx, id, &uuid::Uuid::new_v4().as_u64_pair().0)
    })]);
    let error = shop(folder.path(), random).open().await.unwrap_err().to_string();
    assert!(error.contains("is not deterministic"), "{error}");

    let drawn = PRICES.migrating([("codes", |tx, id, _| {
        let code = tx.uuid().as_u64_pair().0;
        PRICES.put(tx, id, &code)
    })]);
    let database = shop(folder.path(), drawn).open().await.unwrap();
    assert_eq!(database.table_ready("prices").await.unwrap().migrations[0].rows, ROWS);
}

/// What a step writes besides its own row: it changes, deletes and adds rows ahead of that.
fn writes_ahead(id: u64) -> Vec<(u64, Option<u64>)> {
    match id % 700 {
        300 => vec![(id + 1, Some(id))],
        400 => vec![(id + 9, None), (id + 200, None)],
        500 if id < ROWS => vec![(ROWS + id, Some(1))],
        _ => Vec::new(),
    }
}

#[test]
fn a_step_meets_each_row_as_the_steps_before_have_left_it() {
    let mut model = BTreeMap::from_iter((0..ROWS).map(|id| (id, 3)));
    let (mut next, mut steps) = (0, 0);
    while let Some((&id, price)) = model.range_mut(next..).next() {
        *price *= 100;
        for (ahead, price) in writes_ahead(id) {
            match price {
                Some(price) => model.insert(ahead, price),
                None => model.remove(&ahead),
            };
        }
        next = id + 1;
        steps += 1;
    }

    let migrating = PRICES.migrating([("ahead", |tx, id, euros| {
        PRICES.put(tx, id, &(100 * euros))?;
        writes_ahead(id).into_iter().try_for_each(|(ahead, price)| match price {
            Some(price) => PRICES.put(tx, ahead, &price),
            None => PRICES.delete(tx, ahead),
        })
    })]);
    let mut rows = Stepped::at(7);
    rows.deploy(&PRICES.into()).unwrap();
    rows.call(&stock()).unwrap();
    rows.deploy(&migrating).unwrap();
    let stored = rows.rows.iter().flat_map(|(key, value)| PRICES.decode_row(key, value));
    assert_eq!(BTreeMap::from_iter(stored), model);
    assert_eq!(rows.state(&migrating).migrations[0].rows, steps);
}

const TICKETS: Table<u64, (u64, Option<u128>)> = Table::new("tickets");
const BY_CODE: Table<u128, ()> = Table::new("tickets.by-code");

/// Only one ticket, near the end, lacks its code.
#[thunk]
fn issue(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    (0..ROWS).try_for_each(|id| TICKETS.put(tx, id, &(3, (id != ROWS - 10).then_some(7))))
}

/// Nothing is evaluated twice, as in a release build.
async fn box_office(folder: &Path, tickets: impl Into<Definition>) -> Plimsoll {
    let builder = builder().folder(folder).replicas(3).evaluate_once();
    builder.table(tickets).table(OTHERS).open().await.unwrap()
}

async fn issued() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let database = builder().folder(folder.path()).replicas(3).table(TICKETS);
    let database = database.thunk::<Issue>().open().await.unwrap();
    database.submit(&issue()).await.unwrap();
    database.shutdown().await;
    folder
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_that_differs_only_for_a_late_row_fails_on_all_replicas_and_can_be_corrected() {
    let folder = issued().await;
    // It changes every row, so the first ones that it writes show nothing.
    let random = TICKETS.migrating([("codes", |tx, id, (euros, code)| {
        let code = code.unwrap_or_else(|| uuid::Uuid::new_v4().as_u128());
        TICKETS.put(tx, id, &(100 * euros, Some(code)))
    })]);
    let database = box_office(folder.path(), random).await;
    let error = database.table_ready("tickets").await.unwrap_err().to_string();
    assert!(error.contains("codes of table tickets is not deterministic"), "{error}");
    database.submit(&OTHERS.putting(0, &1).unwrap()).await.unwrap();
    database.shutdown().await;

    let drawn = TICKETS.migrating([("codes", |tx, id, (euros, code)| {
        let code = code.unwrap_or_else(|| tx.uuid().as_u128());
        TICKETS.put(tx, id, &(100 * euros, Some(code)))
    })]);
    let database = box_office(folder.path(), drawn).await;
    assert_eq!(database.table_ready("tickets").await.unwrap().migrations[0].rows, ROWS);
    let tickets = all(&database, TICKETS).await;
    assert!(tickets.iter().all(|(_, (cents, code))| *cents == 300 && code.is_some()));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_rule_that_differs_only_for_a_late_row_fails_its_build_on_all_replicas() {
    const INDEXED: plimsoll::table::IndexedTable<u64, (u64, Option<u128>)> = Table::new("tickets")
        .indexed(|_, (_, code): &(u64, Option<u128>), entries| {
            if code.is_none() {
                entries.add(BY_CODE, uuid::Uuid::new_v4().as_u128());
            }
        })
        .declaring(&[BY_CODE.index(1)]);
    let folder = issued().await;
    let indexing = builder().folder(folder.path()).replicas(3).evaluate_once();
    let error = indexing.table(INDEXED).open().await.unwrap_err().to_string();
    assert!(error.contains("rule of table tickets is not deterministic"), "{error}");
    let database = box_office(folder.path(), TICKETS).await;
    database.submit(&OTHERS.putting(0, &1).unwrap()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn one_migration_runs_at_a_time() {
    let folder = stocked(None).await;
    let database = shop(folder.path(), PRICES.migrating([("cents", to_cents)]))
        .open()
        .await
        .unwrap();
    database.table_ready("prices").await.unwrap();
    database.shutdown().await;

    // Each adds the last row of the other table, which changes only in that one's last batch.
    let prices = PRICES.migrating([("sum", |tx, id, own| {
        let other = COPIES.get(tx, ROWS - 1)?.unwrap_or(0);
        PRICES.put(tx, id, &(own + other))
    })]);
    let copies = COPIES.migrating([("sum", |tx, id, own| {
        let other = PRICES.get(tx, 0)?.unwrap_or(0) + PRICES.get(tx, ROWS - 1)?.unwrap_or(0);
        COPIES.put(tx, id, &(own + other))
    })]);
    let database = builder().folder(folder.path()).table(prices).table(copies);
    let database = database.open().await.unwrap();
    for table in ["prices", "copies"] {
        database.table_ready(table).await.unwrap();
    }
    let (prices, copies) = (all(&database, PRICES).await, all(&database, COPIES).await);
    let pairs = prices.iter().zip(&copies).map(|(price, copy)| (price.1, copy.1));
    let pairs = Vec::from_iter(std::collections::BTreeSet::from_iter(pairs));
    assert!(pairs == [(303, 609)] || pairs == [(903, 603)], "{pairs:?}");
    assert!(
        database
            .row(STRICT, TABLES, "prices")
            .await
            .unwrap()
            .unwrap()
            .is_settled()
    );
}

#[derive(Debug, PartialEq, Serialize, Deserialize, Row)]
#[row(table = "mail", key = (user, number))]
struct Mail {
    user: u64,
    number: u64,
    #[row(index)]
    folder: u8,
}

#[thunk]
fn deliver(tx: &mut Evaluation<'_>, numbers: std::ops::Range<u64>) -> Result<(), Abort> {
    let (user, folder) = (7, 1);
    numbers
        .into_iter()
        .try_for_each(|number| Mail { user, number, folder }.save(tx))
}

#[thunk]
fn empty(tx: &mut Evaluation<'_>, is_by_index: bool, then_deliver: bool) -> Result<(), Abort> {
    let range = match is_by_index {
        true => Mail::BY_FOLDER.prefix((1,)),
        false => Mail::TABLE.prefix((7,)),
    };
    Mail::TABLE.delete_later(tx, range)?;
    match then_deliver {
        true => tx.call(&deliver(ROWS..ROWS + 1)),
        false => Ok(()),
    }
}

async fn inbox() -> Plimsoll {
    let database = builder().table(Mail::TABLE).thunks::<(Deliver, Empty)>();
    database.open().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_is_written_after_delete_later_stays() {
    let database = inbox().await;
    // The second is a row that exists, and whose entry does not change.
    for (is_by_index, number) in [(false, ROWS), (true, ROWS), (true, ROWS - 1)] {
        database.submit(&deliver(0..ROWS)).await.unwrap();
        database.submit(&empty(is_by_index, false)).await.unwrap();
        database.submit(&deliver(number..number + 1)).await.unwrap();
        until("the job ends", async || all(&database, JOBS).await.is_empty()).await;
        let left = Vec::from_iter(all(&database, Mail::TABLE).await.into_iter().map(|(key, _)| key));
        assert_eq!(left, [(7, number)]);
        assert_eq!(database.check_indexes("mail").await.unwrap().faults, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_list_goes_at_once_and_only_that_can_be_refilled_in_the_same_transaction() {
    let database = inbox().await;
    database.submit(&deliver(0..100)).await.unwrap();
    database.submit(&empty(true, true)).await.unwrap();
    assert_eq!(all(&database, JOBS).await, []);
    assert_eq!(all(&database, Mail::TABLE).await.len(), 1);

    database.submit(&deliver(0..ROWS)).await.unwrap();
    let error = database.submit(&empty(false, true)).await.unwrap_err().to_string();
    assert!(error.contains("write it in a later transaction"), "{error}");
    assert_eq!(all(&database, Mail::TABLE).await.len() as u64, ROWS + 1);
}

also_with_groups!(
    a_database_opens_with_its_migration_done,
    a_failed_migration_keeps_its_tables_until_a_tool_has_corrected_the_row,
    a_step_that_differs_only_for_a_late_row_fails_on_all_replicas_and_can_be_corrected,
    typed_reads_and_writes_of_a_handle_wait_for_a_failed_migration,
    one_migration_runs_at_a_time,
    a_row_that_is_written_after_delete_later_stays,
    a_short_list_goes_at_once_and_only_that_can_be_refilled_in_the_same_transaction,
);
