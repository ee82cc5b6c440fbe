//! What live queries cost the writers, and how soon they deliver.

use std::time::{Duration, Instant};

use futures_util::stream::{StreamExt, TryStreamExt, iter};
use plimsoll::Plimsoll;
use tokio::task::JoinSet;

use crate::application::{balance, pay_in};
use crate::fallible::{Fallible, ensure};
use crate::workload::Random;

/// Each reads a row whose key is a multiple of ten. The writers update the rows between.
const IDLE: u64 = 10_000;

async fn updates(db: &Plimsoll) -> Fallible<f64> {
    let (started, mut writers) = (Instant::now(), JoinSet::<Fallible<f64>>::new());
    for _ in 0..64 {
        let (db, mut random, mut calls) = (db.clone(), Random::new(), 0.0);
        writers.spawn(async move {
            while started.elapsed() < Duration::from_secs(1) {
                db.submit(&pay_in(10 * random.below(IDLE) + 1 + random.below(9), None))
                    .await?;
                calls += 1.0;
            }
            Ok(calls)
        });
    }
    Ok(writers.join_all().await.into_iter().sum::<Fallible<f64>>()? / started.elapsed().as_secs_f64())
}

/// The median microseconds from a submission to the new result, and to the answer of one that no
/// query has read.
async fn delivery(db: &Plimsoll) -> Fallible<[f64; 2]> {
    let (mut live, mut times) = (db.live(&balance(1)).await?, [Vec::new(), Vec::new()]);
    live.next().await?;
    for _ in 0..300 {
        let (started, payment) = (Instant::now(), pay_in(1, None));
        let (paid, seen) = tokio::join!(db.submit(&payment), live.next());
        times[0].push(started.elapsed());
        ensure!(Some(paid?.output) == seen?.output, "a live query has the wrong balance");
        let started = Instant::now();
        db.submit(&pay_in(2, None)).await?;
        times[1].push(started.elapsed());
    }
    Ok(times.map(|mut times| times.select_nth_unstable(150).1.as_secs_f64() * 1e6))
}

/// One round: updates a second with and without the idle queries, and the delivery beside them.
pub(crate) async fn round(db: &Plimsoll) -> Fallible<([f64; 2], [f64; 2])> {
    let (before, mut idle) = (updates(db).await?, JoinSet::new());
    let all = iter(0..IDLE)
        .map(async |n| db.live(&balance(10 * n)).await)
        .buffered(64);
    for mut live in all.try_collect::<Vec<_>>().await? {
        live.next().await?;
        idle.spawn(async move { live.next().await });
    }
    let (delivery, with) = (delivery(db).await?, updates(db).await?);
    ensure!(idle.try_join_next().is_none(), "an idle query has delivered");
    idle.shutdown().await;
    Ok(([with, f64::midpoint(before, updates(db).await?)], delivery))
}
