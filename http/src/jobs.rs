//! Jobs and actions in brief, for the status page and the metrics.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use plimsoll::query::Scan;
use plimsoll::runtime::{ReadError, Snapshot};
use plimsoll::time::Hlc;
use plimsoll_core::schedule::{FAILURES, Summary};
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use serde_json::{Value as Json, json};

use crate::actions::{self, ActionFigures, late_ms};

/// Each failure holds the arguments of its job, so no more of them are read.
const FAILURES_COUNTED: usize = 100;
/// With groups the schedule may lie on nodes that do not answer, and the other metrics must not wait.
pub(crate) const READ_WITHIN: Duration = Duration::from_millis(500);

/// Jobs by their thunks, and actions by their names.
pub(crate) struct Backlog {
    at: Hlc,
    waiting: BTreeMap<String, u64>,
    failed: BTreeMap<String, usize>,
    has_more_failed: bool,
    next_due: Option<Hlc>,
    actions: actions::ByName,
}

impl Backlog {
    pub(crate) async fn read(snapshot: &Snapshot) -> Result<Self, ReadError> {
        let (summary, actions) = tokio::try_join!(summary(snapshot), actions::read(snapshot))?;
        let waiting = summary.waiting.iter().map(|(thunk, jobs)| (thunk.to_string(), *jobs));
        let due = actions.values().filter_map(|figures| figures.next_due);
        let mut backlog = Self {
            at: snapshot.at(),
            waiting: waiting.collect(),
            failed: BTreeMap::new(),
            has_more_failed: actions.values().any(ActionFigures::has_more_failed),
            next_due: due.chain(summary.next_due).min(),
            actions,
        };
        for (name, figures) in &backlog.actions {
            if figures.pending > 0 {
                backlog.waiting.insert(format!("action {name}"), figures.pending);
            }
            if !figures.failed.is_empty() {
                backlog.failed.insert(format!("action {name}"), figures.failed.len());
            }
        }
        backlog.add_failed_jobs(snapshot).await?;
        Ok(backlog)
    }

    async fn add_failed_jobs(&mut self, snapshot: &Snapshot) -> Result<(), ReadError> {
        let mut failures = snapshot.rows(FAILURES, Scan::forward(FAILURES.all(), FAILURES_COUNTED));
        let mut count = 0;
        while let Some((id, failure)) = failures.next().await? {
            count += 1;
            // An action whose `then` has refused an unknown outcome is a failed job too, under the
            // same id. It counts once.
            if !self.actions.values().any(|figures| figures.failed.contains(&id)) {
                let thunk = format!("{} v{}", failure.job.name, failure.job.version);
                *self.failed.entry(thunk).or_default() += 1;
            }
        }
        self.has_more_failed |= count == FAILURES_COUNTED;
        Ok(())
    }

    pub(crate) fn schedule_json(&self) -> Json {
        json!({
            "waiting": self.waiting,
            "next_due_ms": self.next_due.map(Hlc::unix_millis),
            "more_failed": self.has_more_failed,
            "failed": self.failed,
        })
    }

    pub(crate) fn actions_json(&self) -> Json {
        let all = self.actions.iter();
        all.map(|(name, figures)| figures.json(name, self.at)).collect()
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        for (name, help, value) in [
            (
                "jobs_waiting",
                "Jobs and actions on the schedule",
                self.waiting.values().sum::<u64>() as f64,
            ),
            (
                "jobs_failed",
                "Jobs and actions that are listed with a failure, up to 100",
                self.failed.values().sum::<usize>().min(FAILURES_COUNTED) as f64,
            ),
            (
                "jobs_late_seconds",
                "For how long the first job or action has been due",
                late_ms(self.next_due, self.at) as f64 / 1e3,
            ),
        ] {
            let gauge = Gauge::<f64, AtomicU64>::default();
            gauge.set(value);
            registry.register(name, help, gauge);
        }
        actions::register(registry, &self.actions, self.at);
    }
}

async fn summary(snapshot: &Snapshot) -> Result<Summary, ReadError> {
    let mut summary = Summary::default();
    for (range, limit) in Summary::ranges() {
        let mut entries = snapshot.scan(Scan::forward(range, limit));
        while let Some((key, found)) = entries.next().await? {
            summary.add(&key, &found.value);
        }
    }
    Ok(summary)
}
