//! The clients. They stay connected from load to load, and take their orders from standard input.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll_workload::random::{Seed, Stream};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until};

use crate::bank::{ACCOUNTS, Account, Keys, transfer};

const TENANTS: u64 = 1_000;
const ACCOUNTS_OF_EACH: u64 = 100;

const ORDERS: &str = "an order is `count`, `stop`, or `declared|found|staged SHARE_ACROSS CLIENTS RATE`";

#[derive(Default)]
struct Tally {
    committed: AtomicU64,
    failed: AtomicU64,
    is_stopping: AtomicBool,
}

#[derive(Clone, Copy)]
struct Load {
    keys: Keys,
    /// The share of transfers that are made to span two groups. The rest stay within a tenant.
    across: f64,
    /// The time from one call of a client to its next, unless the answer takes longer.
    every: Duration,
}

/// Carries out each line of standard input, and answers with the numbers of committed and failed
/// transfers so far. A rate of `inf` is a closed loop.
pub(crate) async fn obey(handles: Vec<Plimsoll>) -> Result<(), Box<dyn Error>> {
    let (tally, mut clients) = (Arc::<Tally>::default(), JoinSet::new());
    while let Some(line) = spawn_blocking(|| std::io::stdin().lines().next()).await?.transpose()? {
        match Vec::from_iter(line.split_whitespace())[..] {
            ["count"] => {}
            ["stop"] => {
                tally.is_stopping.store(true, Relaxed);
                std::mem::take(&mut clients).join_all().await;
                tally.is_stopping.store(false, Relaxed);
            }
            [keys, across, count, rate] => {
                let count: u32 = count.parse()?;
                let load = Load {
                    keys: match keys {
                        "declared" => Keys::Declared,
                        "found" => Keys::Found,
                        "staged" => Keys::Staged,
                        _ => return Err(ORDERS.into()),
                    },
                    across: across.parse()?,
                    every: Duration::try_from_secs_f64(f64::from(count) / rate.parse::<f64>()?)?,
                };
                for (number, bank) in (0..count).zip(handles.iter().cycle()) {
                    let random = Seed(number.into()).stream(&line);
                    clients.spawn(call(bank.clone(), load, random, Arc::clone(&tally)));
                }
            }
            _ => return Err(ORDERS.into()),
        }
        println!("{} {}", tally.committed.load(Relaxed), tally.failed.load(Relaxed));
    }
    Ok(())
}

async fn call(bank: Plimsoll, load: Load, mut random: Stream, tally: Arc<Tally>) {
    let mut due = Instant::now() + load.every.mul_f64(random.unit());
    while !tally.is_stopping.load(Relaxed) {
        sleep_until(due).await;
        due += load.every;
        let accounts = draw(&bank, load.across, &mut random);
        if let Err(error) = transfer(&bank, load.keys, accounts).await {
            eprintln!("a transfer has failed: {error}");
            tally.failed.fetch_add(1, Relaxed);
            return;
        }
        tally.committed.fetch_add(1, Relaxed);
    }
}

fn draw(bank: &Plimsoll, across: f64, random: &mut Stream) -> [Account; 2] {
    let apart = bank.layout().filter(|_| random.chance(across));
    loop {
        let [from, to] = [(); 2].map(|()| (random.below(TENANTS) as u32, random.below(ACCOUNTS_OF_EACH) as u32));
        let Some(layout) = apart else {
            return [from, (from.0, to.1)];
        };
        if layout.map().owner(&ACCOUNTS.key(from)) != layout.map().owner(&ACCOUNTS.key(to)) {
            return [from, to];
        }
    }
}
