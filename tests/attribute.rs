//! `#[thunk]`: a function becomes a transaction.

#![cfg(feature = "macros")]

use plimsoll::prelude::*;
use plimsoll::thunk::Put;
use serde::{Deserialize, Serialize};

const ACCOUNTS: Table<String, i64> = Table::new("accounts");
const NOTES: Table<(u32, String), String> = Table::new("notes");

/// What a caller chooses, with a type of the program's own among the arguments.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Way {
    In,
    Out,
}

/// Its keys have names, and the function uses them.
#[thunk(name = "test.move", version = 3, writes(account = ACCOUNTS.key(owner)), reads(limit = "limit"))]
fn move_money(tx: &mut Evaluation<'_>, owner: &str, way: Way, amount: i64) -> Result<i64, Abort> {
    let limit = tx.get_as(&limit)?.unwrap_or(i64::MAX);
    let held = tx.get_as::<i64>(&account)?.unwrap_or(0);
    let held = match way {
        Way::In => held + amount,
        Way::Out => held - amount,
    };
    if !(0..=limit).contains(&held) {
        return Err(Abort::Refused(format!("{owner} would hold {held}")));
    }
    ACCOUNTS.put(tx, owner, &held)?;
    Ok(held)
}

/// As many keys as there are arguments, and a range.
#[thunk(scans(NOTES.prefix((*book,))), writes(..pages.iter().map(|page| NOTES.key((*book, page)))))]
fn copy_first(tx: &mut Evaluation<'_>, book: &u32, pages: &[String]) -> Result<usize, Abort> {
    let first = NOTES.scan(tx, &NOTES.prefix((*book,)), 1, Direction::Forward)?;
    let text = first.first().map_or("nothing", |(_, text)| text);
    for page in pages {
        NOTES.put(tx, (*book, page), &text.to_owned())?;
    }
    Ok(first.len())
}

/// Why nothing is taken.
#[derive(Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
enum NoSeat {
    #[error("{left} seats are left")]
    TooFew { left: i64 },
}

/// It writes before it refuses.
#[thunk(writes(seats = "seats"))]
fn book(tx: &mut Evaluation<'_>, count: i64) -> Result<i64, Abort> {
    let left = tx.get_as::<i64>(&seats)?.unwrap_or(3);
    tx.put_as(&seats, &(left - count))?;
    match left < count {
        true => Err(Abort::because(&NoSeat::TooFew { left })),
        false => Ok(left - count),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_has_a_type_and_nothing_that_was_written_before_it_takes_effect() {
    let database = crate::shape::builder()
        .thunk::<Book>()
        .table(ACCOUNTS)
        .table(NOTES)
        .open()
        .await
        .unwrap();
    assert_eq!(database.submit(&book(2)).await.unwrap().output, 1);
    let refused = database.submit(&book(2)).await.unwrap_err();
    assert_eq!(refused.reason(), Some(NoSeat::TooFew { left: 1 }));
    assert_eq!(refused.to_string(), "aborted: 1 seats are left");
    assert_eq!(refused.reason::<(String, String)>(), None);
    assert_eq!(database.submit(&book(1)).await.unwrap().output, 0);
    database.shutdown().await;
}

/// It touches what it has not declared.
#[thunk(reads("elsewhere"))]
fn forgets(tx: &mut Evaluation<'_>, key: String) -> Result<(), Abort> {
    tx.put(&key.into(), "x".into())
}

#[test]
fn a_function_is_a_thunk_with_its_name_its_version_and_its_keys() {
    assert_eq!((MoveMoney::NAME, MoveMoney::VERSION), ("test.move", 3));
    assert_eq!((CopyFirst::NAME, CopyFirst::VERSION), ("copy_first", 1));
    let footprint = move_money("ann", Way::In, 5).footprint();
    assert_eq!(
        (footprint.writes, footprint.reads),
        (vec![ACCOUNTS.key("ann")], vec!["limit".into()])
    );
    let footprint = copy_first(7, ["b".to_owned(), "a".to_owned()]).footprint();
    assert_eq!(footprint.writes, [NOTES.key((7, "a")), NOTES.key((7, "b"))]);
    assert_eq!(footprint.ranges, [NOTES.prefix((7,))]);
}

#[tokio::test(flavor = "multi_thread")]
async fn it_is_submitted_like_any_other() {
    let builder = crate::shape::builder().thunk::<MoveMoney>().thunk::<CopyFirst>();
    let database = builder
        .thunk::<Forgets>()
        .table(ACCOUNTS)
        .table(NOTES)
        .open()
        .await
        .unwrap();
    database
        .submit(&Put {
            entries: vec![("limit".into(), plimsoll::encode_value(&9_i64).unwrap())],
        })
        .await
        .unwrap();
    assert_eq!(database.submit(&move_money("ann", Way::In, 5)).await.unwrap().output, 5);
    assert_eq!(
        database.submit(&move_money("ann", Way::Out, 2)).await.unwrap().output,
        3
    );
    let refused = database.submit(&move_money("ann", Way::In, 7)).await.unwrap_err();
    assert_eq!(refused.to_string(), "aborted: ann would hold 10");
    assert_eq!(database.row(ReadMode::Strict, ACCOUNTS, "ann").await.unwrap(), Some(3));
    let copied = database
        .submit(&copy_first(1, ["a".to_owned(), "b".to_owned()]))
        .await
        .unwrap();
    assert_eq!(copied.output, 0);
    assert_eq!(
        database
            .row(ReadMode::Strict, NOTES, (1, "b"))
            .await
            .unwrap()
            .as_deref(),
        Some("nothing")
    );
    let forgotten = database.submit(&forgets("somewhere")).await.unwrap_err().to_string();
    assert!(
        forgotten.contains("somewhere") && forgotten.contains("footprint"),
        "{forgotten}"
    );
    database.shutdown().await;
}

/// Keys of whatever has bytes, and ids that go into a log and back.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_tried_first_works() {
    const POSTS: Table<(String, u64), String> = Table::new("posts");
    let (id, user) = (Plimsoll::new_id(), "ann".to_owned());
    assert_eq!(id.to_string().parse::<TransactionId>(), Ok(id));
    assert_eq!(format!("{id:?}"), id.to_string());
    assert_eq!(POSTS.prefix((&user,)), POSTS.prefix(("ann",)));
    let footprint = Footprint::new().write("a").read(user.clone()).read(vec![1, 2]);
    assert_eq!(footprint.reads.len(), 2);
    let database = crate::shape::builder().open().await.unwrap();
    database
        .submit(&POSTS.putting((&user, 1), &"hello".to_owned()).unwrap())
        .await
        .unwrap();
    assert_eq!(database.get(user).await.unwrap(), None);
    assert!(database.get(POSTS.key(("ann", 1))).await.unwrap().is_some());
    database.shutdown().await;
}

#[thunk]
fn describe(
    _: &mut Evaluation<'_>,
    text: Option<&str>,
    list: Option<&[u8]>,
    way: Option<&Way>,
) -> Result<String, Abort> {
    Ok(format!("{text:?} {list:?} {way:?}"))
}

#[tokio::test]
async fn an_optional_reference_is_stored_as_the_owned_type() {
    let database = Plimsoll::builder()
        .in_memory()
        .thunk::<Describe>()
        .open()
        .await
        .unwrap();
    for (call, expected) in [
        (
            describe(Some("a"), Some(&[1]), Some(&Way::In)),
            "Some(\"a\") Some([1]) Some(In)",
        ),
        (describe(None, None, None), "None None None"),
    ] {
        assert_eq!(database.submit(&call).await.unwrap().output, expected);
    }
    database.shutdown().await;
}
