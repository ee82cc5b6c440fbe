//! Keys, indexes and errors that the macros derive, and what the catalog makes of their changes.

use std::path::Path;

use plimsoll::prelude::*;
use plimsoll::table::{Definition, IndexedTable, TableKey, Taken};
use serde::{Deserialize, Serialize};

use super::{STRICT, all, builder};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, TableKey)]
enum State {
    Held,
    Sold,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Row)]
#[row(table = "tickets", key = id, unique(show, seat), version = 2)]
#[row(index(state, show), version = 3)]
struct Ticket {
    id: u64,
    show: u32,
    seat: u32,
    state: State,
    #[row(unique, sparse)]
    voucher: Option<String>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
enum ShopError {
    #[error("there is no seat {0}")]
    NoSeat(u32),
    #[error("{0}")]
    #[serde(skip)]
    Database(#[from] Abort),
}

#[thunk]
fn book(tx: &mut Evaluation<'_>, id: u64, seat: u32, state: State, voucher: Option<String>) -> Result<(), ShopError> {
    Ticket {
        id,
        show: 1,
        seat,
        state,
        voucher,
    }
    .save(tx)?;
    if seat > 9 { Err(ShopError::NoSeat(seat)) } else { Ok(()) }
}

async fn deploy(folder: &Path, table: impl Into<Definition>) -> Result<Plimsoll, String> {
    let table = table.into();
    let opened = builder()
        .folder(folder)
        .thunk::<Book>()
        .table(table.clone())
        .open()
        .await;
    let database = opened.map_err(|error| error.to_string())?;
    database.table_ready(table.name()).await.unwrap();
    Ok(database)
}

#[tokio::test(flavor = "multi_thread")]
async fn indexes_span_fields_and_enums_exempt_none_and_follow_a_renamed_variant() {
    #[derive(Serialize, Deserialize, TableKey)]
    enum Later {
        #[serde(alias = "Sold")]
        Paid,
        Held,
    }
    #[derive(Serialize, Deserialize, Row)]
    #[row(table = "tickets", key = id, version = 2)]
    #[row(index(state, show), version = 3)]
    struct Edited {
        id: u64,
        show: u32,
        seat: u32,
        state: Later,
        voucher: Option<String>,
    }

    let folder = tempfile::tempdir().unwrap();
    let database = deploy(folder.path(), Ticket::TABLE).await.unwrap();
    let voucher = || Some("v".to_owned());
    for booking in [
        book(1, 1, State::Sold, None),
        book(2, 2, State::Held, None),
        book(3, 3, State::Sold, voucher()),
    ] {
        database.submit(&booking).await.unwrap();
    }
    let error = async |seat, voucher| database.submit(&book(4, seat, State::Sold, voucher)).await.unwrap_err();
    assert_eq!(
        error(1, None).await.reason::<Taken>().unwrap().table,
        "tickets.by-show-seat"
    );
    assert_eq!(
        error(4, voucher()).await.reason::<Taken>().unwrap().table,
        "tickets.by-voucher"
    );
    assert_eq!(error(10, None).await.reason(), Some(ShopError::NoSeat(10)));
    database.shutdown().await;

    let database = deploy(folder.path(), Edited::TABLE).await.unwrap();
    let paid = Scan::forward(Edited::BY_STATE_SHOW.prefix((&Later::Paid, 1)), 9);
    let found = database.rows_by(STRICT, Edited::TABLE, paid).await.unwrap();
    assert_eq!(found.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [1, 3]);
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fields_of_a_key_may_be_renamed_but_not_reordered() {
    #[derive(TableKey)]
    struct First {
        from: u64,
        to: u64,
    }
    #[derive(TableKey)]
    struct Swapped {
        to: u64,
        from: u64,
    }
    #[derive(TableKey)]
    struct Renamed {
        debtor: u64,
        to: u64,
    }
    let folder = tempfile::tempdir().unwrap();
    deploy(folder.path(), Table::<First, u8>::new("debts"))
        .await
        .unwrap()
        .shutdown()
        .await;
    let error = deploy(folder.path(), Table::<Swapped, u8>::new("debts"))
        .await
        .unwrap_err();
    assert!(error.contains("{from, to}, not {to, from}"), "{error}");
    deploy(folder.path(), Table::<Renamed, u8>::new("debts"))
        .await
        .unwrap()
        .shutdown()
        .await;
}

const NAMES: Table<String, ()> = Table::new("names");

const fn named(table: &'static str) -> IndexedTable<u64, String> {
    Table::new(table)
        .indexed(|_, name: &String, entries| entries.unique(NAMES, name, &()))
        .declaring(const { &[NAMES.index(1)] })
}

#[thunk]
fn join(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    named("users").put(tx, 1, &"ann".to_owned())?;
    named("teams").put(tx, 1, &"red".to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_table_removes_what_another_one_owns() {
    let folder = tempfile::tempdir().unwrap();
    let database = builder().folder(folder.path()).open().await.unwrap();
    database.submit(&NAMES.putting("a row", &()).unwrap()).await.unwrap();
    database.shutdown().await;
    assert!(
        deploy(folder.path(), named("users"))
            .await
            .unwrap_err()
            .contains("the name of another table")
    );
    let namesake = Table::<u64, String>::new(NAMES.name());
    assert!(builder().table(namesake).table(named("users")).open().await.is_err());

    let folder = tempfile::tempdir().unwrap();
    deploy(folder.path(), named("users")).await.unwrap().shutdown().await;
    assert!(
        deploy(folder.path(), NAMES)
            .await
            .unwrap_err()
            .contains("an index of table users")
    );
    let both = builder()
        .folder(folder.path())
        .table(named("users"))
        .table(named("teams"));
    let database = both.thunk::<Join>().open().await.unwrap();
    database.submit(&join()).await.unwrap();
    database.clear_table("teams").await.unwrap();
    assert_eq!(all(&database, NAMES).await, [("ann".to_owned(), ())]);
    database.shutdown().await;
}

super::also_with_groups!(no_table_removes_what_another_one_owns);
