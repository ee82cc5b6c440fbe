//! What a call costs, and how long it waits, when a cluster has few clients.
//!
//! A figure is a call and its number of clients, each of which waits for its answer. `beside` is a get
//! while one more client updates, and `mix` has four gets for each update, with syncs of 2 ms.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use plimsoll::Plimsoll;
use tokio::task::JoinSet;

use crate::fallible::Fallible;
use crate::meter::BEGIN_SLOW;
use crate::ours::Ours;
use crate::workload::{BATCH, Call, rows, subject};

#[derive(Clone, Copy, PartialEq)]
enum Load {
    Only(Call),
    Beside,
    Mix,
}

const FIGURES: [(&str, Load, u64); 8] = [
    ("get", Load::Only(Call::Get), 1),
    ("get", Load::Only(Call::Get), 64),
    ("range", Load::Only(Call::Range), 1),
    ("beside", Load::Beside, 1),
    ("mix", Load::Mix, 16),
    ("update", Load::Only(Call::Update), 1),
    ("update", Load::Only(Call::Update), 4),
    ("update", Load::Only(Call::Update), 64),
];

/// Makes so many calls in all. Returns the sum of the times that they took.
async fn calls(db: &Plimsoll, load: Load, clients: u64, count: u64) -> Fallible<Duration> {
    let (begun, mut tasks) = (Arc::new(AtomicU64::new(0)), JoinSet::<Fallible<Duration>>::new());
    for _ in 0..clients {
        let (db, begun) = (db.clone(), Arc::clone(&begun));
        tasks.spawn(async move {
            #[allow(clippy::disallowed_methods, reason = "it measures how long a call waits")]
            let began = Instant::now();
            while let Some(number) = Some(begun.fetch_add(1, Relaxed)).filter(|number| *number < count) {
                let call = match load {
                    Load::Only(call) => call,
                    Load::Mix if number % 5 == 0 => Call::Update,
                    Load::Mix | Load::Beside => Call::Get,
                };
                Ours::call(&db, call, subject(call, number)).await?;
            }
            Ok(began.elapsed())
        });
    }
    tasks.join_all().await.into_iter().sum()
}

pub(crate) async fn run() -> Fallible {
    let mut cluster = Ours::cluster(3, 1)?;
    let db = cluster.open("usual").await?;
    for first in (0..rows()).step_by(BATCH as usize) {
        Ours::call(&db, Call::Load, first).await?;
    }
    // The rows are flushed, and the nodes without clients are parked.
    for _ in 0..2 {
        Ours::rest(&db).await?;
    }
    for (name, load, clients) in FIGURES {
        let goes_on = Arc::new(AtomicBool::new(load == Load::Beside));
        let (writing, writes) = (db.clone(), Arc::clone(&goes_on));
        let writer = tokio::spawn(async move {
            while writes.load(Relaxed) {
                Ours::call(&writing, Call::Update, 0).await?;
            }
            Fallible::Ok(())
        });
        let (begin, count) = (if load == Load::Mix { BEGIN_SLOW } else { "begin" }, 90 + 12 * clients);
        cluster.mark(begin)?;
        calls(&db, load, clients, count / 3).await?;
        cluster.mark(begin)?;
        let waited = calls(&db, load, clients, count).await?;
        goes_on.store(false, Relaxed);
        writer.await??;
        cluster.mark(&format!("{name}_{clients} {count} {}", waited.as_micros()))?;
    }
    cluster.kill()
}
