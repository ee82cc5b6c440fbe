//! Jobs and actions in brief, for the status page and the metrics.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::protocol::{Query, ReadMode, Scan};
use plimsoll::runtime::{ReadError, Snapshot};
use plimsoll::schedule::{FAILURES, Summary};
use plimsoll::time::Hlc;
use plimsoll_core::internal::actions;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::time::timeout;

/// Each failure holds the arguments of its job, so a scrape counts no further.
const FAILURES_COUNTED: usize = 100;
/// With groups the schedule may lie on nodes that do not answer, and the other metrics must not wait.
pub(crate) const READ_WITHIN: Duration = Duration::from_millis(500);

/// Jobs by their thunks, and actions by their names.
pub(crate) struct Backlog {
    pub(crate) waiting: BTreeMap<String, u64>,
    pub(crate) failed: BTreeMap<String, usize>,
    pub(crate) next_due: Option<Hlc>,
}

/// Counts all that wait, and the first `limit` failures.
pub(crate) async fn read(snapshot: &Snapshot, limit: usize) -> Result<Backlog, ReadError> {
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
    let waiting = summary.waiting.iter().map(|(thunk, jobs)| (thunk.to_string(), *jobs));
    let mut backlog = Backlog {
        waiting: waiting.collect(),
        failed,
        next_due: summary.next_due,
    };
    add_actions(&mut backlog, snapshot, limit).await?;
    Ok(backlog)
}

async fn add_actions(backlog: &mut Backlog, snapshot: &Snapshot, limit: usize) -> Result<(), ReadError> {
    let mut counts = BTreeMap::new();
    let mut entries = snapshot.scan(Scan::forward(actions::counted_range(), usize::MAX));
    while let Some((key, found)) = entries.next().await? {
        actions::add_count(&mut counts, &key, &found.value);
    }
    let left = limit - backlog.failed.values().sum::<usize>();
    let mut query = Query::scan(Scan::forward(actions::failing_range(), left));
    for (name, count) in counts {
        query.ranges.push(Scan::forward(actions::due_range(&name), 1));
        backlog.waiting.insert(format!("action {name}"), count);
    }
    for (key, _) in snapshot.read(query).await?.ranges.iter().flatten() {
        if let Some((name, _)) = actions::failing_entry(key) {
            *backlog.failed.entry(format!("action {name}")).or_default() += 1;
        } else if let Some((due, _)) = actions::due_entry(key) {
            backlog.next_due = Some(backlog.next_due.map_or(due, |next| next.min(due)));
        }
    }
    Ok(())
}

/// Adds the metrics of the jobs, unless the schedule cannot be read now.
pub(crate) async fn register(registry: &mut Registry, database: &Plimsoll) {
    let reading = async {
        let snapshot = database.snapshot(ReadMode::Snapshot).await?;
        read(&snapshot, FAILURES_COUNTED)
            .await
            .map(|found| (found, snapshot.at()))
    };
    let Ok(Ok((backlog, now))) = timeout(READ_WITHIN, reading).await else {
        return;
    };
    let late_ms = backlog
        .next_due
        .map_or(0, |due| now.unix_millis().saturating_sub(due.unix_millis()));
    for (name, help, value) in [
        (
            "jobs_waiting",
            "Jobs and actions on the schedule",
            backlog.waiting.values().sum::<u64>() as f64,
        ),
        (
            "jobs_failed",
            "Jobs and actions that are listed with a failure, up to 100",
            backlog.failed.values().sum::<usize>() as f64,
        ),
        (
            "jobs_late_seconds",
            "For how long the first job or action has been due",
            late_ms as f64 / 1e3,
        ),
    ] {
        let gauge = Gauge::<f64, AtomicU64>::default();
        gauge.set(value);
        registry.register(name, help, gauge);
    }
}
