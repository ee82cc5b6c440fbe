//! Only a table writes its rows and index entries, whoever asks.

use plimsoll::prelude::*;
use plimsoll::thunk::{Append, Delete, DeleteRange, Increment, Put};
use serde::{Deserialize, Serialize};

use super::{STRICT, also_with_groups, builder};

#[derive(Debug, PartialEq, Serialize, Deserialize, Row)]
#[row(table = "users", key = id)]
struct User {
    id: u64,
    #[row(unique)]
    email: String,
}

const NOTES: Table<u64, String> = Table::new("notes");

#[thunk]
fn sign_up(tx: &mut Evaluation<'_>, id: u64, email: String) -> Result<(), Abort> {
    User { id, email }.save(tx)
}

/// Ignores the error, which must abort the transaction all the same.
#[thunk]
fn write_raw(tx: &mut Evaluation<'_>, key: Key, how: u8) -> Result<(), Abort> {
    let _ = match how {
        0 => tx.put(&key, "raw".into()),
        1 => tx.delete(&key),
        _ => tx.put_as(&key, &"raw".to_owned()),
    };
    Ok(())
}

async fn shop() -> Plimsoll {
    let database = builder().table(User::TABLE).table(NOTES).thunks::<(SignUp, WriteRaw)>();
    let database = database.open().await.unwrap();
    database.submit(&sign_up(1, "ann")).await.unwrap();
    database
}

async fn assert_only_ann(database: &Plimsoll) {
    let check = database.check_indexes("users").await.unwrap();
    assert_eq!((check.rows, check.entries, check.faults), (1, 1, 0));
    let found = database.row_by(STRICT, User::TABLE, User::BY_EMAIL, "ann").await;
    assert_eq!(found.unwrap().map(|(id, _)| id), Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_raw_write_reaches_a_row_or_an_entry_of_an_indexed_table() {
    let database = shop().await;
    let rows = [User::TABLE.key(1), User::TABLE.key(2)];
    for key in rows
        .into_iter()
        .chain(["ann", "bob"].map(|email| User::BY_EMAIL.key(email)))
    {
        let entries = vec![("other".into(), "1".into()), (key.clone(), "raw".into())];
        let (keys, bytes) = (vec![key.clone()], "raw".into());
        let mut errors = vec![
            database.submit(&Put { entries }).await.unwrap_err(),
            database.submit(&Delete { keys }).await.unwrap_err(),
        ];
        for how in 0..3 {
            errors.push(database.submit(&write_raw(key.clone(), how)).await.unwrap_err());
        }
        errors.push(database.submit(&Append { key, bytes }).await.unwrap_err());
        for error in errors {
            assert!(error.to_string().contains("table users"), "{error}");
        }
    }
    assert_eq!(database.get("other").await.unwrap(), None);
    assert_only_ann(&database).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_without_indexes_takes_its_own_encoding_and_no_other() {
    let database = shop().await;
    database
        .submit(&NOTES.putting(1, &"kept".to_owned()).unwrap())
        .await
        .unwrap();
    let error = database.submit(&write_raw(NOTES.key(1), 2)).await.unwrap_err();
    assert!(error.to_string().contains("use that table's `put`"), "{error}");
    assert_eq!(database.row(STRICT, NOTES, 1).await.unwrap().as_deref(), Some("kept"));
    database.submit(&NOTES.deleting(1)).await.unwrap();
    database.submit(&write_raw("no-table\0key", 2)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_deletes_all_or_nothing_of_an_indexed_table() {
    let database = shop().await;
    for range in [User::TABLE.all(), User::TABLE.range(1..2), User::BY_EMAIL.all()] {
        let error = database.submit(&DeleteRange { range }).await.unwrap_err();
        assert!(error.to_string().contains("clear_table"), "{error}");
    }
    database.submit(&DeleteRange { range: NOTES.all() }).await.unwrap();
    assert_only_ann(&database).await;
    let range = KeyRange::prefix("users".into());
    database.submit(&DeleteRange { range }).await.unwrap();
    database.submit(&sign_up(2, "ann")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn eight_digits_are_no_number() {
    let database = shop().await;
    let entries = vec![("balance".into(), "10000000".into())];
    database.submit(&Put { entries }).await.unwrap();
    let key = "balance".into();
    let error = database.submit(&Increment { key, amount: 1 }).await.unwrap_err();
    assert!(error.to_string().contains("is text"), "{error}");
}

also_with_groups!(
    no_raw_write_reaches_a_row_or_an_entry_of_an_indexed_table,
    a_table_without_indexes_takes_its_own_encoding_and_no_other,
    a_range_deletes_all_or_nothing_of_an_indexed_table,
);
