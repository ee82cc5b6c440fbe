//! The schedule in brief, for the status page and the metrics.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::protocol::{ReadMode, Scan};
use plimsoll::runtime::{ReadError, Snapshot};
use plimsoll::schedule::{FAILURES, Summary};
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::time::timeout;

/// Each failure holds the arguments of its job, so a scrape counts no further.
const FAILURES_COUNTED: usize = 100;
/// With groups the schedule may lie on nodes that do not answer, and the other metrics must not wait.
pub(crate) const READ_WITHIN: Duration = Duration::from_millis(500);

/// The jobs that wait, and the first `limit` failures, counted by thunk.
pub(crate) async fn read(snapshot: &Snapshot, limit: usize) -> Result<(Summary, BTreeMap<String, usize>), ReadError> {
    let mut summary = Summary::default();
    for (range, limit) in Summary::ranges() {
        let mut entries = snapshot.scan(Scan::forward(range, limit));
        while let Some((key, found)) = entries.next().await? {
            summary.add(&key, &found.value);
        }
    }
    let mut failed = BTreeMap::<String, usize>::new();
    let mut failures = snapshot.rows(FAILURES, Scan::forward(FAILURES.all(), limit));
    while let Some((_, failure)) = failures.next().await? {
        *failed
            .entry(format!("{} v{}", failure.job.name, failure.job.version))
            .or_default() += 1;
    }
    Ok((summary, failed))
}

/// Adds the metrics of the jobs, unless the schedule cannot be read now.
pub(crate) async fn register(registry: &mut Registry, database: &Plimsoll) {
    let reading = async {
        let snapshot = database.snapshot(ReadMode::Snapshot).await?;
        read(&snapshot, FAILURES_COUNTED)
            .await
            .map(|found| (found, snapshot.at()))
    };
    let Ok(Ok(((summary, failed), now))) = timeout(READ_WITHIN, reading).await else {
        return;
    };
    let late_ms = summary
        .next_due
        .map_or(0, |due| now.unix_millis().saturating_sub(due.unix_millis()));
    for (name, help, value) in [
        (
            "jobs_waiting",
            "Jobs on the schedule",
            summary.waiting.values().sum::<u64>() as f64,
        ),
        (
            "jobs_failed",
            "Jobs that are listed with a failure, up to 100",
            failed.values().sum::<usize>() as f64,
        ),
        (
            "jobs_late_seconds",
            "For how long the first job has been due",
            late_ms as f64 / 1e3,
        ),
    ] {
        let gauge = Gauge::<f64, AtomicU64>::default();
        gauge.set(value);
        registry.register(name, help, gauge);
    }
}
