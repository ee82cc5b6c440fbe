//! Edits of the key of a derived row.

use std::path::Path;

use plimsoll::prelude::*;
use plimsoll::runtime::OpenError;
use plimsoll::table::Definition;
use serde::{Deserialize, Serialize};

use super::{STRICT, builder};

macro_rules! grant {
    ($name:ident, key = $key:tt, $($fields:tt)*) => {
        #[derive(Serialize, Deserialize, Row)]
        #[row(table = "grants", key = $key)]
        struct $name { $($fields)* }
    };
}

grant!(Grant, key = (owner, reader), owner: String, reader: String, note: String);
grant!(Swapped, key = (reader, owner), owner: String, reader: String, note: String);
grant!(Replaced, key = (owner, note), owner: String, reader: String, note: String);
grant!(Moved, key = (owner, reader), note: String, reader: String, owner: String);
grant!(Renamed, key = (owner, guest), owner: String, #[serde(rename = "reader")] guest: String, note: String);

async fn deploy(folder: &Path, table: impl Into<Definition>) -> Result<Plimsoll, OpenError> {
    builder().folder(folder).table(table).open().await
}

#[tokio::test(flavor = "multi_thread")]
async fn fields_of_a_key_may_be_renamed_or_moved_in_the_row_but_not_swapped_or_replaced() {
    let folder = tempfile::tempdir().unwrap();
    let database = deploy(folder.path(), Grant::TABLE).await.unwrap();
    let grant = Grant {
        owner: "ann".into(),
        reader: "bob".into(),
        note: "bob".into(),
    };
    let put = Grant::TABLE.putting(("ann", "bob"), &grant).unwrap();
    database.submit(&put).await.unwrap();
    database.shutdown().await;

    for table in [Definition::from(Swapped::TABLE), Replaced::TABLE.into()] {
        let error = deploy(folder.path(), table).await.map(drop).unwrap_err().to_string();
        assert!(error.contains("has the key (owner, reader)"), "{error}");
    }
    for table in [
        Renamed::TABLE.into(),
        Moved::TABLE.into(),
        Definition::from(Grant::TABLE),
    ] {
        let database = deploy(folder.path(), table).await.unwrap();
        database.table_ready("grants").await.unwrap();
        let found = database.row(STRICT, Grant::TABLE, ("ann", "bob")).await.unwrap();
        assert_eq!(found.unwrap().reader, "bob");
        database.shutdown().await;
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, TableKey)]
enum Priority {
    Low,
    Normal,
    High,
}

#[derive(Clone, Copy, Debug, PartialEq, TableKey)]
enum Grade {
    A,
    B,
}

const TICKETS: Table<(u8, Priority, u8), ()> = Table::new("tickets");

#[thunk]
fn count_upto_high(tx: &mut Evaluation<'_>) -> Result<usize, Abort> {
    TICKETS.count(tx, &TICKETS.between((1, &Priority::Low)..=(1, &Priority::High)), 10)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_that_the_names_of_variants_would_decide_is_refused_by_every_reader() {
    use Priority::{High, Low, Normal};
    let database = builder().table(TICKETS).thunk::<CountUptoHigh>().open().await.unwrap();
    for priority in [Low, Normal, High] {
        let put = TICKETS.putting((1, &priority, 0), &()).unwrap();
        database.submit(&put).await.unwrap();
    }
    let count = async |range| database.count(STRICT, TICKETS, Scan::forward(range, 10)).await;
    assert_eq!(count(TICKETS.between((0, &Low)..=(2, &High))).await, Ok(3));
    assert_eq!(count(TICKETS.range((1, &Low, 0)..(1, &Low, 9))).await, Ok(1));
    let grades = Table::<(Option<Grade>, u8), ()>::new("grades");
    let in_order = grades.between((Some(&Grade::A),)..=(Some(&Grade::B),));
    assert_eq!(database.scan(in_order, 1).await, Ok(vec![]));

    let range = TICKETS.between((1, &Low)..=(1, &High));
    let optional = Table::<(Option<Priority>, u8), ()>::new("optional").between((Some(&Normal),)..);
    let delete = plimsoll::thunk::DeleteRange { range: range.clone() };
    for error in [
        count(range.clone()).await.unwrap_err().to_string(),
        database.scan(optional, 1).await.unwrap_err().to_string(),
        database.watch(range).next().await.unwrap_err().to_string(),
        database.submit(&delete).await.unwrap_err().to_string(),
        database.submit(&count_upto_high()).await.unwrap_err().to_string(),
    ] {
        assert!(error.contains("the enum Priority"), "{error}");
    }
}
