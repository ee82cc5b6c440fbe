//! Figures by function in one process. `clients/tests/test_program.py` tests them on a cluster.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use plimsoll::prelude::*;
use plimsoll::time::{Hlc, Timestamp};
use plimsoll::transaction::{ThunkId, Versioned};
use plimsoll_core::codec::encode_value;
use plimsoll_core::thunk::{Portion, Put, Registry, View};
use plimsoll_engine::client::admit;

thread_local! {
    static NOW: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static CLOCK_READS: Cell<u32> = const { Cell::new(0) };
}

#[thunk]
fn spend(_: &mut Evaluation<'_>, micros: u64) -> Result<(), Abort> {
    NOW.set(NOW.get() + Duration::from_micros(micros));
    Ok(())
}

struct Empty;

impl View for Empty {
    fn get(&self, _: &Key) -> Option<Versioned> {
        None
    }

    fn scan(&self, _: &KeyRange, _: Portion, _: Direction) -> Vec<(Key, Versioned)> {
        Vec::new()
    }
}

/// The reported milliseconds of 8,000 runs that take these times in turn, and the reads of the clock.
fn measured(micros: &[u64]) -> (u128, u32) {
    let mut registry = Registry::new();
    registry.measure_by(|| {
        CLOCK_READS.set(CLOCK_READS.get() + 1);
        NOW.get()
    });
    registry.register::<Spend>().unwrap();
    for micros in micros.iter().cycle().take(8_000) {
        let arguments = encode_value(&spend(*micros)).unwrap();
        let call = admit(&registry, Plimsoll::new_id(), ThunkId::of::<Spend>(), arguments).unwrap();
        registry.evaluate(&call, Timestamp::last_at(Hlc::ZERO), &Empty).unwrap();
    }
    (registry.figures()[0].time.as_millis(), CLOCK_READS.take())
}

#[test]
fn a_slow_function_is_timed_exactly_and_a_quick_one_by_few_samples() {
    assert_eq!(measured(&[1_000, 0]), (4_000, 16_000));
    let (millis, reads) = measured(&[1, 1, 1, 97]);
    assert!(
        (190..=210).contains(&millis) && reads < 1_200,
        "{millis} ms, {reads} reads"
    );
}

/// Slow enough to run speculatively, and in conflict with some other calls.
#[thunk]
fn linger(tx: &mut Evaluation<'_>, number: u8) -> Result<(), Abort> {
    let key = Key::new([number % 3]);
    tx.get(&key)?;
    std::thread::park_timeout(Duration::from_millis(12));
    tx.put(&key, Value::new([number]))
}

#[query]
fn reread(db: &mut Evaluation<'_>, times: u32) -> Result<(), Abort> {
    (0..times).try_for_each(|_| db.get(&"large".into()).map(drop))
}

#[tokio::test(flavor = "multi_thread")]
async fn each_call_counts_once_however_often_it_runs() {
    let builder = Plimsoll::builder().in_memory().replicas(1).evaluation_threads(4);
    // The calls run one after the other, and several times each, which takes long on a busy machine.
    let builder = builder.deadline(Duration::from_secs(120));
    let database = builder.thunk::<Linger>().query::<Reread>().open().await.unwrap();
    join_all((0..30).map(async |number| database.submit(&linger(number)).await.unwrap())).await;
    let entries = vec![("large".into(), Value::new(vec![0; 500_000]))];
    database.submit(&Put { entries }).await.unwrap();
    // The second is too costly for the caller's thread, and the third for any.
    for (times, succeeds) in [(1, true), (9, true), (999, false)] {
        assert_eq!(database.query(&reread(times)).await.is_ok(), succeeds);
    }
    let all = database.registry().figures();
    let counts = Vec::from_iter(all.iter().map(|one| (one.calls, one.aborts, one.is_costly())));
    assert_eq!(counts, [(30, 0, false), (3, 1, true)]);
    database.shutdown().await;
}
