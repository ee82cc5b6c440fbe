//! A query that sums a field of a tenth of the users, and then of all, through an iterator.

use std::process::Command;
use std::time::{Duration, Instant};

use plimsoll::prelude::*;

use crate::application::Thunks;
use crate::fallible::{Fallible, ensure};
use crate::ours::Ours;
use crate::users::{User, user};
use crate::workload::ROWS;

/// The cache would otherwise grow with the rows, and hide what the query holds.
const CACHE_BYTES: usize = 8 << 20;

#[query(cost_mib = 8192)]
fn sum_joined(db: &mut Evaluation<'_>, rows: u64) -> Result<u64, Abort> {
    let mut users = User::TABLE.iter(db, &User::TABLE.range(..rows), Direction::Forward)?;
    let mut sum = 0;
    while let Some((_, user)) = users.next(db)? {
        sum += user.joined;
    }
    Ok(sum)
}

/// Loads the rows. Another process reads them, since this one keeps the memory of the load.
pub(crate) async fn run() -> Fallible {
    let ours = Ours::create(false).await?;
    ours.load().await?;
    ours.close().await?;
    let status = Command::new(std::env::current_exe()?).arg("report").status()?;
    ensure!(status.success(), "the report has failed");
    Ok(())
}

pub(crate) async fn measure() -> Fallible {
    let builder = Plimsoll::builder().replicas(1).folder("ours/db").cache(CACHE_BYTES);
    let builder = builder.deadline(Duration::from_secs(30)).table(User::TABLE);
    let db = builder.thunks::<Thunks>().query::<SumJoined>().open().await?;
    for rows in [*ROWS / 10, *ROWS] {
        // This resets the peak. Where Linux refuses that, the growth includes an earlier peak.
        drop(std::fs::write("/proc/self/clear_refs", "5"));
        let before = memory_mib("VmRSS:")?;
        let started = Instant::now();
        let sum = db.query(&sum_joined(rows)).await?;
        let took = started.elapsed();
        let growth = memory_mib("VmHWM:")? - before;
        let right: u64 = (0..rows).map(|id| user(id).joined).sum();
        ensure!(sum == right, "{rows} rows have the sum {right}, and not {sum}");
        println!("embedded.report {rows} rows in {took:.2?}, peak memory {growth:+.1} MiB from {before:.1}");
    }
    db.shutdown().await;
    Ok(())
}

fn memory_mib(label: &str) -> Fallible<f64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let (_, rest) = status.split_once(label).ok_or("Linux does not tell the memory")?;
    let kib: f64 = rest.split_whitespace().next().unwrap_or_default().parse()?;
    Ok(kib / 1024.0)
}
