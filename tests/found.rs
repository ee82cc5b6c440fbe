//! A queue whose thunks declare no keys: what they touch follows from what they read. `open/` has
//! the details of open transactions.

#![cfg(feature = "macros")]
#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use plimsoll::Known;
use plimsoll::prelude::*;
use plimsoll::table::Number;
use plimsoll::transaction::ThunkId;
use plimsoll_core::codec::encode_value;
use plimsoll_core::record::legacy;
use plimsoll_core::thunk::{Guarded, Guards, Increment, Resolution};
use plimsoll_core::transaction::Outcome;
use tokio::task::JoinSet;

/// What waits, by its number.
const WAITING: Table<u64, String> = Table::new("waiting");
/// The number of the first one that waits, and of the next one to come.
const ENDS: Table<bool, u64> = Table::new("ends");

/// Puts something behind all that waits. Its key is known only when the last number is.
#[thunk]
fn push(tx: &mut Evaluation<'_>, what: &str) -> Result<u64, Abort> {
    let number = ENDS.get(tx, true)?.unwrap_or(0);
    ENDS.put(tx, true, &(number + 1))?;
    WAITING.put(tx, number, &what.to_owned())?;
    Ok(number)
}

/// Takes the first that waits.
#[thunk]
fn pop(tx: &mut Evaluation<'_>) -> Result<Option<String>, Abort> {
    let number = ENDS.get(tx, false)?.unwrap_or(0);
    let first = WAITING.get(tx, number)?;
    if first.is_some() {
        WAITING.delete(tx, number)?;
        ENDS.put(tx, false, &(number + 1))?;
    }
    Ok(first)
}

/// Writes under a key that is made of its own id.
#[thunk]
fn note(tx: &mut Evaluation<'_>, text: &str) -> Result<(), Abort> {
    let key = Key::from(format!("note/{}", tx.id()));
    tx.put(&key, text.into())
}

/// Looks at everything that waits, and refuses.
#[thunk]
fn look(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    let waiting = WAITING.scan(tx, &WAITING.all(), 10, Direction::Forward)?;
    Err(Abort::Refused(format!("{} wait", waiting.len())))
}

async fn queue() -> Plimsoll {
    let builder = crate::shape::builder().replicas(3).thunk::<Push>().thunk::<Pop>();
    builder
        .thunk::<Note>()
        .thunk::<Look>()
        .table(WAITING)
        .table(ENDS)
        .open()
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_read_decides_what_is_written() {
    let queue = queue().await;
    for (number, what) in ["a", "b", "c"].into_iter().enumerate() {
        assert_eq!(queue.submit(&push(what)).await.unwrap().output, number as u64);
    }
    let refused = queue.submit(&look()).await.unwrap_err();
    assert_eq!(refused.to_string(), "aborted: 3 wait");
    let tried = queue.dry_run(&pop()).await.unwrap();
    assert_eq!((tried.outcome.unwrap().as_deref(), tried.writes.len()), (Some("a"), 2));
    for what in [Some("a"), Some("b"), Some("c"), None] {
        assert_eq!(queue.submit(&pop()).await.unwrap().output.as_deref(), what);
    }
    let noted = queue.submit(&note("x")).await.unwrap();
    let found = queue.get(format!("note/{}", noted.id)).await.unwrap();
    assert_eq!(found, Some("x".into()));
    // One id takes effect once, whichever keys it needed.
    let id = Plimsoll::new_id();
    let first = queue.submit_as(id, &push("d")).await.unwrap();
    assert_eq!(queue.submit_as(id, &push("d")).await.unwrap(), first);
    assert_eq!(queue.submit(&push("e")).await.unwrap().output, first.output + 1);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stage_may_end_in_one() {
    let queue = queue().await;
    let staged = queue.staged(async |stage| {
        let ends = stage.row(ENDS, true).await?;
        Ok(push(ends.map_or("first", |_| "later")))
    });
    assert_eq!(staged.await.unwrap().committed.output, 0);
    assert_eq!(queue.submit(&pop()).await.unwrap().output.as_deref(), Some("first"));
    queue.shutdown().await;
}

/// Every one of them needs the key that the one before it has left.
#[tokio::test(flavor = "multi_thread")]
async fn many_at_once_take_each_thing_once() {
    const TAKERS: usize = 8;
    const THINGS: usize = 64;
    let queue = queue().await;
    for thing in 0..THINGS {
        queue.submit(&push(thing.to_string())).await.unwrap();
    }
    let mut takers = JoinSet::new();
    for _ in 0..TAKERS {
        let queue = queue.clone();
        takers.spawn(async move {
            let mut taken = Vec::new();
            while let Some(thing) = queue.submit(&pop()).await.unwrap().output {
                taken.push(thing.parse::<usize>().unwrap());
            }
            taken
        });
    }
    let mut taken = takers.join_all().await.concat();
    taken.sort_unstable();
    assert_eq!(taken, (0..THINGS).collect::<Vec<_>>());
    queue.shutdown().await;
}

/// An attempt that lacked a key is not the end of a transaction, neither for `status` nor for
/// `resolve`.
#[tokio::test(flavor = "multi_thread")]
async fn an_id_leads_to_the_attempt_that_took_effect() {
    let queue = queue().await;
    queue.submit(&push("a")).await.unwrap();
    let id = queue.next_id();
    // As if other keys had been found for it than it needs.
    let arguments = encode_value(&pop()).unwrap();
    let attempt = Guarded::new(&ThunkId::of::<Pop>(), arguments, Guards::default(), None);
    let attempt = legacy::unwrap(ThunkId::of::<Guarded>(), encode_value(&attempt).unwrap());
    let missed = queue.settle_call(id, attempt.clone()).await.unwrap().outcome;
    assert!(
        matches!(missed, Outcome::Aborted(Abort::KeyMissed { .. })),
        "{missed:?}"
    );
    assert!(matches!(queue.status(id).await.unwrap().known, Known::NotYet));

    let popped = queue.submit_as(id, &pop()).await.unwrap();
    assert_eq!((popped.id, popped.output.as_deref()), (id, Some("a")));
    let status = queue.status(id).await.unwrap().known;
    assert!(matches!(status, Known::Settled { effective, .. } if effective == popped.timestamp));
    let resolved = queue.resolve(id).await.unwrap();
    assert!(matches!(resolved, Resolution::Committed { effective, .. } if effective == popped.timestamp));
    let trace = queue.trace(id).await.unwrap().unwrap();
    assert_eq!(trace.at, popped.timestamp);

    // One that was given up after such an attempt is cancelled for good.
    let id = queue.next_id();
    let missed = queue.settle_call(id, attempt).await.unwrap().outcome;
    assert!(matches!(missed, Outcome::Aborted(_)), "{missed:?}");
    assert!(matches!(queue.resolve(id).await.unwrap(), Resolution::Cancelled { .. }));
    let late = queue.submit_as(id, &pop()).await.unwrap_err();
    assert!(late.to_string().contains("was cancelled"), "{late}");
    queue.shutdown().await;
}

/// Where the keys are always the same, nothing is ever found anew.
#[tokio::test(flavor = "multi_thread")]
async fn contention_on_the_same_keys_costs_no_further_run() {
    const COUNTERS: Table<u8, Number> = Table::new("counters");
    #[thunk]
    fn count(tx: &mut Evaluation<'_>) -> Result<i64, Abort> {
        COUNTERS.add(tx, 1, 1)?;
        Ok(COUNTERS.get(tx, 1)?.unwrap_or_default().0)
    }
    let database = crate::shape::builder()
        .replicas(3)
        .thunk::<Count>()
        .table(COUNTERS)
        .open()
        .await
        .unwrap();
    let mut counts = JoinSet::new();
    for _ in 0..32 {
        let database = database.clone();
        counts.spawn(async move { database.submit(&count()).await.unwrap() });
    }
    let counted = counts.join_all().await;
    let mut outputs: Vec<i64> = counted.iter().map(|committed| committed.output).collect();
    outputs.sort_unstable();
    assert_eq!(outputs, (1..=32).collect::<Vec<_>>());
    let last = database
        .submit(&Increment {
            key: COUNTERS.key(1),
            amount: 0,
        })
        .await
        .unwrap();
    assert_eq!(last.output, 32);
    database.shutdown().await;
}
