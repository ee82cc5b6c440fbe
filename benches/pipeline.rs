//! What several evaluating threads are worth where transactions are costly:
//! `cargo bench --bench pipeline`. One replica in memory, and tasks whose transactions each keep a
//! processor busy for 200 microseconds, on keys of their own or all on one, declared or not;
//! beside them a task whose transactions are cheap.
//!
//! The kinds of rounds take turns, so that what the machine has to do besides falls on all of them.
//! Printed are medians.

#![expect(clippy::disallowed_methods, reason = "a bench measures time")]

mod support;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use plimsoll::Plimsoll;
use plimsoll::key::Key;
use plimsoll::thunk::{Evaluation, Increment, Thunk};
use plimsoll::transaction::{Abort, Footprint};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use support::processor_seconds;

const ROUND: Duration = Duration::from_secs(1);

/// How often each kind of round is measured.
const ROUNDS: usize = 5;

/// Tasks with costly transactions, each of which has one under way.
const COSTLY: u64 = 64;

/// How long evaluating one of them takes.
const LASTS: Duration = Duration::from_micros(200);

/// Reads, computes for a while, and writes.
#[derive(Serialize, Deserialize)]
struct Compute {
    key: Key,
}

impl Thunk for Compute {
    const NAME: &'static str = "bench.compute";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new().write(self.key.clone())
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        let found: u64 = evaluation.get_as(&self.key)?.unwrap_or_default();
        let begun = Instant::now();
        while begun.elapsed() < LASTS {
            std::hint::spin_loop();
        }
        evaluation.put_as(&self.key, &(found + 1))
    }
}

/// The same as an open transaction.
#[derive(Serialize, Deserialize)]
struct ComputeOpen(Compute);

impl Thunk for ComputeOpen {
    const NAME: &'static str = "bench.compute-open";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    type Output = ();

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        self.0.evaluate(evaluation)
    }
}

/// What one round came to.
#[derive(Clone, Copy, Default)]
struct Round {
    costly: f64,
    busy: f64,
    cheap_ms: f64,
}

async fn measure((is_open, threads, keys): (bool, usize, u64)) -> Round {
    let builder = Plimsoll::builder()
        .thunks::<(Compute, ComputeOpen)>()
        .evaluation_threads(threads);
    let database = builder.open().await.expect("in memory");
    let ends = Arc::new(AtomicBool::new(false));
    let mut tasks = JoinSet::new();
    for task in 0..COSTLY {
        let (database, ends) = (database.clone(), Arc::clone(&ends));
        let key = Key::new(format!("costly/{}", task % keys));
        tasks.spawn(async move {
            let mut count = 0_u64;
            while !ends.load(Ordering::Relaxed) {
                let compute = Compute { key: key.clone() };
                let end = match is_open {
                    true => database.submit(&ComputeOpen(compute)).await,
                    false => database.submit(&compute).await,
                };
                end.expect("nothing is in the way");
                count += 1;
            }
            count
        });
    }
    let began = (Instant::now(), processor_seconds());
    let mut cheap_ms = Vec::new();
    while began.0.elapsed() < ROUND {
        let sent = Instant::now();
        let increment = Increment {
            key: "cheap".into(),
            amount: 1,
        };
        database.submit(&increment).await.expect("nothing is in the way");
        cheap_ms.push(sent.elapsed().as_secs_f64() * 1e3);
    }
    let (seconds, busy) = (began.0.elapsed().as_secs_f64(), processor_seconds() - began.1);
    ends.store(true, Ordering::Relaxed);
    let costly: u64 = tasks.join_all().await.into_iter().sum();
    database.shutdown().await;
    cheap_ms.sort_unstable_by(f64::total_cmp);
    Round {
        costly: costly as f64 / seconds,
        busy: busy / seconds,
        cheap_ms: cheap_ms[cheap_ms.len() / 2],
    }
}

fn median(rounds: &[Round], of: impl Fn(&Round) -> f64) -> f64 {
    let mut values: Vec<f64> = rounds.iter().map(of).collect();
    values.sort_unstable_by(f64::total_cmp);
    values[values.len() / 2]
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() {
    let kinds = [(1, COSTLY), (2, COSTLY), (4, COSTLY), (1, 1), (2, 1)];
    let kinds = [false, true].map(|is_open| kinds.map(|(threads, keys)| (is_open, threads, keys)));
    let kinds = kinds.as_flattened();
    let mut rounds = vec![Vec::new(); kinds.len()];
    for _ in 0..ROUNDS {
        for (kind, rounds) in kinds.iter().zip(&mut rounds) {
            rounds.push(measure(*kind).await);
        }
    }
    println!(" open   threads   keys   costly/s   busy processors   cheap p50 ms");
    for ((is_open, threads, keys), rounds) in kinds.iter().zip(&rounds) {
        let (costly, busy) = (median(rounds, |round| round.costly), median(rounds, |round| round.busy));
        let cheap_ms = median(rounds, |round| round.cheap_ms);
        println!("{is_open:>5}{threads:>10}{keys:>7}{costly:>11.0}{busy:>18.2}{cheap_ms:>15.2}");
    }
}
