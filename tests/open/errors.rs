//! What goes wrong in a transaction is told in the terms of its caller, and scans cost what they
//! read.

use plimsoll::limits::{KEY_BYTES_MAX, RECORD_BYTES_MAX};
use plimsoll::prelude::*;
use plimsoll::role::Client;
use plimsoll::runtime::{DryRunError, StagedError};
use plimsoll::thunk::{Put, Registry};
use plimsoll::transaction::{Outcome, ThunkId};
use plimsoll_core::codec::encoded_len;
use plimsoll_core::codec::{decode_value, encode_value};
use plimsoll_engine::client;
use serde::{Deserialize, Deserializer, Serialize};

use super::support::{Method, ROWS, abort_of, bump, insert, write_at};
use crate::records::{at_ms, id_made_at_ms};

#[tokio::test(flavor = "multi_thread")]
async fn errors_and_traces_name_the_thunk_and_no_wrapper() {
    for method in Method::ALL {
        let database = method.open().await;
        let id = database.submit(&insert(0)).await.unwrap().id;
        if method != Method::Groups {
            assert_eq!(database.trace(id).await.unwrap().unwrap().thunk.name, "insert");
        }
        let long = write_at(Key::new(vec![b'k'; KEY_BYTES_MAX + 1]));
        let told = database.submit(&long).await.unwrap_err().to_string();
        assert!(told.contains("write_at v1") && told.contains("4097 bytes"), "{told}");
        let system = write_at(Key::new(b"\xff\xffreservations"));
        let told = database.submit(&system).await.unwrap_err().to_string();
        assert!(
            told.contains("write_at v1") && told.contains("reserved for Plimsoll"),
            "{told}"
        );
        let beyond_a_footprint = database.submit(&bump(10_001)).await;
        beyond_a_footprint.expect("an open transaction has no footprint to outgrow");
        database.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_of_a_limited_client_writes_only_within_its_scope() {
    let database = Method::Open.open().await;
    let mut client: Client = "shop".parse().unwrap();
    client.scope.keys.push("orders/".into());
    let shop = database.limited_to(client);
    shop.submit(&write_at(Key::from("orders/1"))).await.unwrap();
    let beyond = write_at(Key::from("people/ann"));
    let refused = shop.submit(&beyond).await.unwrap_err();
    assert!(
        matches!(refused, SubmitError::Refused(plimsoll::Refusal::OutOfScope { .. })),
        "{refused}"
    );
    let staged = shop.staged(async |_| Ok(beyond.clone())).await.unwrap_err();
    assert_eq!(staged, StagedError::Submit(refused));
    assert_eq!(database.get("people/ann").await.unwrap(), None);
    database.shutdown().await;
}

/// Adds rows behind the last one, which it looks for each time.
#[thunk]
fn append(tx: &mut Evaluation<'_>, rows: u64) -> Result<(), Abort> {
    (0..rows).try_for_each(|_| {
        let last = ROWS.scan(tx, &ROWS.all(), 1, Direction::Backward)?.pop();
        ROWS.put(tx, last.map_or(0, |(last, _)| last + 1), &0)
    })
}

#[thunk(scans(ROWS.all()), writes(..(0..rows).map(|row| ROWS.key(row))))]
fn append_declared(tx: &mut Evaluation<'_>, rows: u64) -> Result<(), Abort> {
    tx.call(&append(rows))
}

/// Takes rows from one end, which it looks for each time. Returns the last key.
#[thunk]
fn drain(tx: &mut Evaluation<'_>, rows: u64, is_backward: bool) -> Result<u64, Abort> {
    let direction = if is_backward {
        Direction::Backward
    } else {
        Direction::Forward
    };
    (0..rows).try_fold(0, |_, _| {
        let (key, _) = ROWS.scan(tx, &ROWS.all(), 1, direction)?.remove(0);
        ROWS.delete(tx, key).map(|()| key)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_costs_what_it_reads_after_any_number_of_writes_and_deletions() {
    let builder = crate::shape::builder()
        .thunks::<(Append, AppendDeclared, Drain)>()
        .table(ROWS);
    let database = builder.deadline(crate::loopback::PATIENCE).open().await.unwrap();
    let cost = async |rows| database.dry_run(&append(rows)).await.unwrap().cost;
    let (of_400, of_800) = (cost(400).await, cost(800).await);
    assert!(of_800 < 2 * of_400 + of_400 / 10, "{of_400} and {of_800}");
    database.submit(&append_declared(2_000)).await.unwrap();
    database.submit(&append(2_000)).await.unwrap();
    assert_eq!(database.submit(&drain(2_000, false)).await.unwrap().output, 1_999);
    assert_eq!(database.submit(&drain(2_000, true)).await.unwrap().output, 2_000);
    database.shutdown().await;
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum PayError {
    Frozen,
}

impl std::fmt::Display for PayError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the account is frozen")
    }
}

#[derive(Debug, PartialEq, Deserialize)]
enum LoginError {
    Banned,
}

/// Another type of the same name, and the same type in a later version of a program.
#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename = "PayError")]
enum Namesake {
    Late,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename = "PayError")]
enum Extended {
    Frozen,
    Closed,
}

#[thunk]
fn pay(_tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    Err(Abort::because(&PayError::Frozen))
}

#[thunk(writes("account"))]
fn pay_declared(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    tx.call(&pay())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reason_comes_back_as_its_own_type_and_as_no_other() {
    for method in Method::ALL {
        let database = method.open().await;
        database.register::<Pay>().await.unwrap();
        database.register::<PayDeclared>().await.unwrap();
        let staged = database.staged(async |_| Err::<Put, _>(Abort::because(&PayError::Frozen)));
        let Err(StagedError::Submit(of_stage)) = staged.await else {
            panic!("the stage refuses")
        };
        let (open, declared) = (database.submit(&pay()).await, database.submit(&pay_declared()).await);
        for abort in [abort_of(open), abort_of(declared), abort_of::<()>(Err(of_stage))] {
            assert_eq!(abort.reason(), Some(PayError::Frozen), "{method:?}");
            assert_eq!(abort.reason(), Some(Extended::Frozen), "{method:?}");
            assert_eq!((abort.reason::<LoginError>(), abort.reason::<Namesake>()), (None, None));
            assert_eq!(abort, Abort::because(&PayError::Frozen));
            let Abort::Declined { reason, .. } = abort else {
                panic!("{abort}")
            };
            assert_eq!(decode_value(&reason), Ok(PayError::Frozen));
        }
        database.shutdown().await;
    }
}

/// Earlier releases have logged such records, and acknowledged these outcomes.
#[test]
fn records_without_the_wrapper_keep_their_costs_and_their_reasons() {
    let mut registry = super::support::registry();
    registry.register::<AppendDeclared>().unwrap();
    registry.register::<PayDeclared>().unwrap();
    let mut executor = crate::records::executor();
    executor.set_registry(registry.into());
    let mut outcome = |ms: u64, thunk: ThunkId, arguments| {
        let transaction = client::admit(executor.registry(), id_made_at_ms(ms, 0), thunk, arguments).unwrap();
        let record = crate::records::record_of(at_ms(ms), 1, transaction);
        let mut evaluated = executor.evaluate(&crate::records::batch(&[&record], at_ms(ms)));
        evaluated.settlements.remove(0).outcome
    };
    let appended = outcome(
        1,
        ThunkId::of::<AppendDeclared>(),
        encode_value(&append_declared(400)).unwrap(),
    );
    assert!(matches!(appended, Outcome::Aborted(Abort::TooCostly { .. })));
    let (text, reason) = (PayError::Frozen.to_string(), encode_value(&PayError::Frozen).unwrap());
    let paid = outcome(2, ThunkId::of::<PayDeclared>(), encode_value(&pay_declared()).unwrap());
    assert_eq!(paid, Outcome::Aborted(Abort::Declined { text, reason }));
}

#[thunk(writes("length"))]
fn measure(tx: &mut Evaluation<'_>, text: &str) -> Result<(), Abort> {
    tx.put(&"length".into(), text.len().to_string().as_str().into())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_declared_call_that_fits_only_without_the_wrapper_is_refused_as_too_large() {
    let database = crate::shape::builder()
        .thunk::<Measure>()
        .table(ROWS)
        .open()
        .await
        .unwrap();
    let call = |length| measure("x".repeat(length));
    let bare = |length| {
        let arguments = client::arguments(&call(length)).unwrap();
        client::admit(
            &database.registry(),
            database.next_id(),
            ThunkId::of::<Measure>(),
            arguments,
        )
    };
    let short = RECORD_BYTES_MAX - 1_000;
    let largest = short + RECORD_BYTES_MAX - encoded_len(&bare(short).unwrap());
    bare(largest).unwrap();
    let Err(SubmitError::Invalid(refused)) = database.submit(&call(largest)).await else {
        panic!("it was not refused")
    };
    let told = refused.to_string();
    assert!(
        told.contains("measure v1") && told.contains("split the transaction"),
        "{told}"
    );
    assert_eq!(
        database.dry_run(&call(largest)).await,
        Err(DryRunError::Invalid(refused))
    );
    assert_eq!(database.get("length").await.unwrap(), None);
    database.submit(&call(short)).await.unwrap();
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_without_the_built_in_thunks_runs_its_own() {
    let builder = crate::shape::builder().registry(Registry::new());
    let database = builder.thunks::<(Measure, Append)>().table(ROWS).open().await.unwrap();
    database.submit(&measure("four")).await.unwrap();
    assert_eq!(database.get("length").await.unwrap(), Some("4".into()));
    database.submit(&append(1)).await.unwrap();
    database.staged(async |_| Ok(append(1))).await.unwrap();
    assert_eq!(database.scan(ROWS.all(), 9).await.unwrap().len(), 2);
    let entries = vec![("length".into(), "0".into())];
    database.submit(&Put { entries }).await.unwrap_err();
    database.shutdown().await;
}

#[derive(Clone, Debug, Serialize)]
struct Unreadable(u8);

impl<'de> Deserialize<'de> for Unreadable {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        panic!("on purpose")
    }
}

#[thunk]
fn take_unreadable(_tx: &mut Evaluation<'_>, what: Unreadable) -> Result<u8, Abort> {
    Ok(what.0)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_argument_whose_deserialize_panics_is_an_error_of_the_call() {
    let database = crate::shape::builder().thunk::<TakeUnreadable>().open().await.unwrap();
    let thunk = take_unreadable(Unreadable(1));
    let mut json = serde_json::Deserializer::from_str(r#"{"what": 1}"#);
    let mut json = <dyn erased_serde::Deserializer>::erase(&mut json);
    let converted = database
        .registry()
        .arguments_from(&ThunkId::of::<TakeUnreadable>(), &mut json);
    let told = [
        database.submit(&thunk).await.unwrap_err().to_string(),
        database.dry_run(&thunk).await.unwrap_err().to_string(),
        database
            .staged(async |_| Ok(thunk.clone()))
            .await
            .unwrap_err()
            .to_string(),
        converted.unwrap_err().to_string(),
    ];
    let names_it = |told: &String| told.contains("take_unreadable v1") && told.contains("on purpose");
    assert!(told.iter().all(names_it), "{told:?}");
    database.shutdown().await;
}

/// Compiles only if the attribute adds no warning to a body of one line.
#[deny(unused_braces)]
#[rustfmt::skip]
mod one_line {
    use plimsoll::prelude::*;

    #[thunk]
    fn one(_tx: &mut Evaluation<'_>) -> Result<u8, Abort> { Ok(1) }
}
