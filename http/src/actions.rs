//! The figures of each action's name, for the status page and the metrics. Each name is read by
//! itself, so that the failures of one cannot hide those of another.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU64;

use plimsoll::key::KeyRange;
use plimsoll::query::{Query, Scan};
use plimsoll::runtime::{ReadError, Snapshot};
use plimsoll::schedule::JobId;
use plimsoll::time::Hlc;
use plimsoll_core::thunk::action_queue::{
    add_count, counted_range, due_entry, due_range, failing_entry, failing_range, failing_range_of, job_id,
    leased_entry, leased_range,
};
use plimsoll_core::thunk::action_tally::{Tally, add_tally, tally_range};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use serde_json::{Value as Json, json};

/// Failed and running actions are counted key by key, for every scrape, so only up to these numbers
/// for each name.
const FAILED_MAX: usize = 1_000;
const RUNNING_MAX: usize = 10_000;

/// The actions of one name.
#[derive(Default)]
pub(crate) struct ActionFigures {
    /// Those that wait for an attempt or run one.
    pub(crate) pending: u64,
    running: u64,
    /// Those that have failed for good or five times. The latter are pending too.
    pub(crate) failed: BTreeSet<JobId>,
    pub(crate) next_due: Option<Hlc>,
    attempts: Tally,
}

pub(crate) type ByName = BTreeMap<String, ActionFigures>;

impl ActionFigures {
    pub(crate) fn has_more_failed(&self) -> bool {
        self.failed.len() == FAILED_MAX
    }

    fn waiting(&self) -> u64 {
        self.pending.saturating_sub(self.running)
    }

    fn late_ms(&self, now: Hlc) -> u64 {
        late_ms(self.next_due, now)
    }

    pub(crate) fn json(&self, name: &str, now: Hlc) -> Json {
        let Tally {
            succeeded,
            failed,
            lost,
            millis,
            ..
        } = self.attempts;
        json!({
            "name": name,
            "waiting": self.waiting(),
            "running": self.running,
            "failed": self.failed.len(),
            "more_failed": self.has_more_failed(),
            "late_ms": self.late_ms(now),
            "attempts": { "succeeded": succeeded, "failed": failed, "lost": lost, "time_ms": millis },
        })
    }
}

pub(crate) fn late_ms(due: Option<Hlc>, now: Hlc) -> u64 {
    due.map_or(0, |due| now.unix_millis().saturating_sub(due.unix_millis()))
}

pub(crate) async fn read(snapshot: &Snapshot) -> Result<ByName, ReadError> {
    let mut all = read_totals(snapshot).await?;
    add_failed(&mut all, snapshot).await?;
    add_queues(&mut all, snapshot).await?;
    Ok(all)
}

async fn read_totals(snapshot: &Snapshot) -> Result<ByName, ReadError> {
    let mut query = Query::scan(Scan::forward(counted_range(), usize::MAX));
    query.ranges.push(Scan::forward(tally_range(), usize::MAX));
    let mut ranges = snapshot.read(query).await?.ranges.into_iter();
    let mut counts = BTreeMap::new();
    for (key, found) in ranges.next().unwrap_or_default() {
        add_count(&mut counts, &key, &found.value);
    }
    let mut tallies = BTreeMap::new();
    for (key, found) in ranges.next().unwrap_or_default() {
        add_tally(&mut tallies, &key, &found.value);
    }
    let mut all = ByName::new();
    for (name, count) in counts {
        all.entry(name).or_default().pending = count;
    }
    for (name, tally) in tallies {
        all.entry(name).or_default().attempts = tally;
    }
    Ok(all)
}

/// A name may have nothing but failures, as after a restore, so this finds the names by itself.
async fn add_failed(all: &mut ByName, snapshot: &Snapshot) -> Result<(), ReadError> {
    let failing = failing_range();
    let mut rest = failing.clone();
    loop {
        let page = snapshot.read(Query::scan(Scan::forward(rest, FAILED_MAX))).await?;
        let page = page.ranges.into_iter().next().unwrap_or_default();
        let mut last = None;
        for (name, id) in page.iter().filter_map(|(key, _)| failing_entry(key)) {
            let figures = all.entry(name.to_owned()).or_default();
            if !figures.has_more_failed() {
                figures.failed.insert(job_id(id));
            }
            last = Some((name, figures.has_more_failed()));
        }
        let next = match (page.get(FAILED_MAX - 1), last) {
            (Some(_), Some((name, true))) => failing_range_of(name).end().cloned(),
            (Some((key, _)), _) => Some(key.next()),
            (None, _) => None,
        };
        let Some((start, end)) = next.zip(failing.end()) else {
            return Ok(());
        };
        rest = KeyRange::new(start, end.clone());
    }
}

async fn add_queues(all: &mut ByName, snapshot: &Snapshot) -> Result<(), ReadError> {
    let mut query = Query::default();
    for (name, _) in all.iter().filter(|(_, figures)| figures.pending > 0) {
        query.ranges.push(Scan::forward(due_range(name), 1));
        // The leases that have run out lie in front.
        query.ranges.push(Scan::backward(leased_range(name), RUNNING_MAX));
    }
    if query.ranges.is_empty() {
        return Ok(());
    }
    let found = snapshot.read(query).await?;
    let pending = all.values_mut().filter(|figures| figures.pending > 0);
    for (figures, [due, leased]) in pending.zip(found.ranges.as_chunks().0) {
        figures.next_due = due.first().and_then(|(key, _)| Some(due_entry(key)?.0));
        let leases = leased.iter().filter_map(|(key, found)| leased_entry(key, &found.value));
        figures.running = leases.filter(|(until, ..)| *until > snapshot.at()).count() as u64;
    }
    Ok(())
}

type Labels = Vec<(&'static str, String)>;

/// A name, what it is, and its value at a time.
type Measure = (&'static str, &'static str, fn(&ActionFigures, Hlc) -> f64);

const MEASURES: [Measure; 4] = [
    ("action_waiting", "Actions that wait for an attempt", |figures, _| {
        figures.waiting() as f64
    }),
    ("action_running", "Actions that a worker has leased", |figures, _| {
        figures.running as f64
    }),
    (
        "action_failed",
        "Actions that have failed for good or five times, up to 1,000",
        |figures, _| figures.failed.len() as f64,
    ),
    (
        "action_late_seconds",
        "For how long the oldest due action has waited for a worker",
        |figures, now| figures.late_ms(now) as f64 / 1e3,
    ),
];

pub(crate) fn register(registry: &mut Registry, all: &ByName, now: Hlc) {
    let labels = |name: &str| vec![("action", name.to_owned())];
    for (metric, help, measure) in MEASURES {
        let family = Family::<Labels, Gauge<f64, AtomicU64>>::default();
        for (name, figures) in all {
            family.get_or_create(&labels(name)).set(measure(figures, now));
        }
        registry.register(metric, help, family);
    }
    let attempts = Family::<Labels, Counter>::default();
    let seconds = Family::<Labels, Counter<f64, AtomicU64>>::default();
    for (name, figures) in all {
        let tally = figures.attempts;
        for (outcome, count) in [
            ("succeeded", tally.succeeded),
            ("failed", tally.failed),
            ("lost", tally.lost),
        ] {
            let mut labels = labels(name);
            labels.push(("outcome", outcome.to_owned()));
            attempts.get_or_create(&labels).inc_by(count);
        }
        seconds.get_or_create(&labels(name)).inc_by(tally.millis as f64 / 1e3);
    }
    registry.register("action_attempts", "Attempts that have ended, by outcome", attempts);
    let help = "Time that the attempts took which succeeded or failed";
    registry.register("action_attempt_seconds", help, seconds);
}
