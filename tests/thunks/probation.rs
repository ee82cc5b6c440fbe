//! A thunk that is not deterministic aborts at its first call, on all replicas alike.

use std::sync::atomic::{AtomicU64, Ordering};

use plimsoll::prelude::*;
use plimsoll::runtime::SubmitError;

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
