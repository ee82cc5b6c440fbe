//! A thunk that is not deterministic aborts at its first call, on all replicas alike.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use plimsoll::action::{Action, ActionError, Failed, Run, action};
use plimsoll::prelude::*;
use plimsoll::runtime::SubmitError;
use plimsoll::schedule::FAILURES;
use plimsoll_core::action::steps::{Step, StepOf};

use crate::shape::builder;

const CODES: Table<u64, u64> = Table::new("codes");

/// Changes its result in every fourth run, which two runs of one replica would mostly miss.
#[thunk]
fn print(tx: &mut Evaluation<'_>, seat: u64, differs: bool) -> Result<(), Abort> {
    thread_local! {
        static RUNS: AtomicU64 = const { AtomicU64::new(0) };
    }
    let run = RUNS.with(|runs| runs.fetch_add(1, Ordering::Relaxed));
    CODES.put(tx, seat, &if differs { run / 4 } else { 0 })
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_differ_abort_also_after_the_first_hundred_and_the_database_goes_on() {
    let database = builder().replicas(3).table(CODES).thunk::<Print>();
    let database = database.open().await.expect("it opens");
    for seat in 0..400 {
        let differs = seat % 2 == 0;
        match database.submit(&print(seat, differs)).await {
            Ok(_) => assert!(!differs, "call {seat} has committed"),
            Err(SubmitError::Aborted {
                abort: Abort::NotDeterministic { .. },
                ..
            }) => assert!(differs),
            Err(error) => panic!("call {seat}: {error}"),
        }
    }
    let stored = database.rows(ReadMode::Strict, CODES, Scan::forward(CODES.all(), 1_000));
    assert_eq!(stored.await.expect("all are sound").len(), 200);
}

#[thunk]
fn book(tx: &mut Evaluation<'_>, is_valid: bool) -> Result<(), Abort> {
    if !is_valid {
        return Err(Abort::Refused("no such seat".into()));
    }
    tx.call(&print(0, true))
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_abort_early_do_not_end_the_probation() {
    let database = builder().replicas(3).table(CODES).thunk::<Book>();
    let database = database.open().await.expect("it opens");
    for _ in 0..150 {
        database.submit(&book(false)).await.expect_err("it is invalid");
    }
    let error = database.submit(&book(true)).await.expect_err("its runs differ");
    assert!(error.to_string().contains("not deterministic"), "{error}");
}

/// How often `fill` has run.
static FILLS: AtomicU64 = AtomicU64::new(0);

#[thunk]
fn fill(tx: &mut Evaluation<'_>, kib: usize) -> Result<(), Abort> {
    FILLS.fetch_add(1, Ordering::Relaxed);
    let value = plimsoll::key::Value::new(vec![0; (kib / 4) << 10]);
    (0..4).try_for_each(|part: u8| tx.put(&plimsoll::key::Key::new([part]), value.clone()))
}

#[tokio::test(flavor = "multi_thread")]
async fn of_costly_calls_only_the_first_is_repeated() {
    for kib in [200, 2_048] {
        let mut registry = plimsoll::thunk::Registry::with_builtins();
        registry.register::<Fill>().expect("it is new");
        let database = Plimsoll::builder().in_memory().replicas(1).evaluation_threads(1);
        let database = database.registry(registry).open().await.expect("it opens");
        let mut runs = Vec::new();
        for _ in 0..3 {
            database.submit(&fill(kib)).await.expect("it commits");
            runs.push(FILLS.swap(0, Ordering::Relaxed));
        }
        // A debug build runs every call once more.
        let usual = runs[2];
        assert!(usual <= 2, "{runs:?}");
        assert_eq!(runs, [usual + 7, usual, usual]);
    }
}

#[action(then = paid)]
async fn pay(_: Run<'_, ()>, seat: u64) -> Result<u64, ActionError> {
    Ok(seat)
}

#[thunk]
fn paid(tx: &mut Evaluation<'_>, call: Pay, result: Result<u64, Failed>) -> Result<(), Abort> {
    tx.call(&print(call.seat, result.is_ok()))
}

#[thunk]
fn order(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    pay(0).enqueue(tx).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leases_of_an_action_do_not_end_the_probation_of_its_then() {
    let database = builder().replicas(3).table(CODES).thunk::<Order>().action::<Pay>();
    let database = database.open().await.expect("it opens");
    for _ in 0..150 {
        let renewal = StepOf::<Pay>::from(Step::Renew(Vec::new()));
        database.submit(&renewal).await.expect("it commits");
    }
    database.submit(&order()).await.expect("it commits");
    tokio::spawn(database.worker(()).action::<Pay>().run());
    // The result becomes a job when `then` aborts, and that job fails too.
    loop {
        let codes = database.rows(ReadMode::Strict, CODES, Scan::forward(CODES.all(), 1));
        assert_eq!(codes.await.expect("all are sound"), []);
        let failures = database.rows(ReadMode::Strict, FAILURES, Scan::forward(FAILURES.all(), 1));
        if let Some((_, failure)) = failures.await.expect("all are sound").pop() {
            assert!(failure.error.contains("not deterministic"), "{failure:?}");
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
