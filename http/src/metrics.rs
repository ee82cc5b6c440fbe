//! Metrics in the format of Prometheus. A scrape reads what the nodes count anyway: between scrapes
//! metrics cost nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use axum::extract::{MatchedPath, Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use plimsoll::Plimsoll;
use plimsoll::id::NodeId;
use plimsoll::internal::{BuildStatus, ProcessStatus};
use plimsoll::query::ReadMode;
use plimsoll::role::ClientName;
use plimsoll::runtime::HealingStatus;
use plimsoll::runtime::{CodeStatus, Latencies, Queue, ReplicaStatus, Stages};
use plimsoll_engine::engine::{GroupStatus, Health};
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use tokio::time::{Instant, timeout_at};

use crate::connections::StreamQuota;
use crate::jobs::{Backlog, READ_WITHIN};
use crate::tables::Catalog;
use crate::{Door, feed_lags, health, shown};

type Labels = Vec<(&'static str, String)>;

/// What is measured of requests.
#[derive(Clone)]
pub(crate) struct Requests {
    /// How long they took, by path, method and status.
    seconds: Family<Labels, Histogram, fn() -> Histogram>,
    /// How many there were, by the name of the token and status.
    by_client: Family<Labels, Counter>,
}

impl Default for Requests {
    fn default() -> Self {
        // From 0.2 ms to 13 s, each twice the one before.
        let seconds: fn() -> Histogram = || Histogram::new(exponential_buckets(0.0002, 2.0, 17));
        Self {
            seconds: Family::new_with_constructor(seconds),
            by_client: Family::default(),
        }
    }
}

impl Requests {
    /// Counts a request whose token has a name.
    pub(crate) fn count(&self, client: &ClientName, status: StatusCode) {
        let labels = vec![("client", client.to_string()), ("status", status.as_u16().to_string())];
        self.by_client.get_or_create(&labels).inc();
    }
}

/// Measures a request.
pub(crate) async fn measured(requests: Requests, request: Request, next: Next) -> Response {
    let began = Instant::now();
    let path = request.extensions().get::<MatchedPath>();
    let path = path.map_or_else(String::new, |path| path.as_str().to_owned());
    let method = request.method().to_string();
    let response = next.run(request).await;
    let status = response.status().as_u16().to_string();
    let labels = vec![("path", path), ("method", method), ("status", status)];
    requests
        .seconds
        .get_or_create(&labels)
        .observe(began.elapsed().as_secs_f64());
    response
}

/// What is measured of a node beside its counters: a name, what it is, and its value; none where
/// that is not known.
type Measure = (&'static str, &'static str, fn(&ReplicaStatus) -> Option<f64>);

const MEASURES: [Measure; 9] = [
    ("epoch", "The node's current epoch", |status| {
        Some(status.epoch.number() as f64)
    }),
    ("members", "Number of members in the current epoch", |status| {
        Some(status.members.len() as f64)
    }),
    ("coordinates", "Whether the node is a coordinator (1 or 0)", |status| {
        Some(f64::from(status.coordinators.contains(&status.node)))
    }),
    (
        "watermark_lag_seconds",
        "Lag of the watermark behind cluster time, beyond what idling explains",
        |status| Some(behind_s(status, status.watermark.unix_millis())),
    ),
    (
        "evaluated_lag_seconds",
        "Lag of evaluation behind cluster time, beyond what idling explains",
        |status| Some(behind_s(status, status.evaluated.unix_millis())),
    ),
    (
        "clock_ahead_seconds",
        "Offset of the machine's clock ahead of cluster time",
        |status| Some(status.clock_ahead_ms? as f64 / 1000.0),
    ),
    ("peers_refused", "Number of peers that this node rejects", |status| {
        Some(status.refused.len() as f64)
    }),
    (
        "records_kept_bytes",
        "Bytes of transactions kept in memory for peers that may still need them",
        |status| Some(status.records_bytes_kept as f64),
    ),
    (
        "certificate_ends_timestamp_seconds",
        "Expiry time of the node's certificate, since the Unix epoch",
        |status| Some(status.certificate_ends_unix_s? as f64),
    ),
];

/// What is measured of a node for each of some things: a name, what it is, the label that names the
/// thing, and the values.
type MeasureBy = (
    &'static str,
    &'static str,
    &'static str,
    fn(&ReplicaStatus) -> Vec<(String, f64)>,
);

const MEASURES_BY: [MeasureBy; 10] = [
    (
        "group_available",
        "Whether each group makes progress, as the node sees it (1 or 0)",
        "group",
        |status| by_group(status, |group| Some(group.is_available.into())),
    ),
    ("group_epoch", "The current epoch of each group", "group", |status| {
        by_group(status, |group| Some(group.epoch.number() as f64))
    }),
    (
        "group_watermark_lag_seconds",
        "Lag of each group's watermark behind cluster time, beyond what idling explains",
        "group",
        |status| by_group(status, |group| Some(behind_s(status, group.watermark.unix_millis()))),
    ),
    (
        "group_evaluated_lag_seconds",
        "Lag of evaluation behind cluster time, in each group that the node stores",
        "group",
        |status| {
            by_group(status, |group| {
                let is_held = group.members.contains(&status.node);
                is_held.then(|| behind_s(status, group.evaluated.unix_millis()))
            })
        },
    ),
    (
        "state",
        "The node's health: the series of its current state is 1",
        "state",
        |status| vec![(shown::word(&status.standing).to_owned(), 1.0)],
    ),
    ("queue", "Current length of each queue", "queue", |status| {
        in_queues(status, |queue| queue.length)
    }),
    (
        "queue_limit",
        "Queue length at which the node refuses requests",
        "queue",
        |status| in_queues(status, |queue| queue.limit),
    ),
    (
        "coordinator_lag_seconds",
        "Lag behind cluster time of each coordinator's latest promise that a majority holds",
        "coordinator",
        |status| {
            let reached = status.coordinators_reached.iter();
            let lag_s = reached.map(|(node, reached)| (node.to_string(), behind_s(status, reached.unix_millis())));
            lag_s.collect()
        },
    ),
    (
        "table_bytes",
        "Approximate size on disk of the largest tables",
        "table",
        |status| {
            let tables = status.tables.largest(shown::TABLES_SHOWN).into_iter();
            let bytes = tables.map(|(table, bytes)| (table.unwrap_or("no table").to_owned(), bytes as f64));
            bytes.collect()
        },
    ),
    (
        "peer_clock_ahead_seconds",
        "Estimated offset of each peer's clock ahead of cluster time",
        "peer",
        |status| {
            let clocks = status.clocks_ahead_ms.iter();
            let ahead_s = clocks.map(|(node, ahead_ms)| (node.to_string(), *ahead_ms as f64 / 1000.0));
            ahead_s.collect()
        },
    ),
];

/// How long something took at a node: a name, what it is, and the durations.
type Timing = (&'static str, &'static str, fn(&ReplicaStatus) -> Latencies);

const TIMINGS: [Timing; 4] = [
    (
        "transaction_seconds",
        "Latency of transactions submitted to this node, until their outcome was returned",
        |status| status.transactions,
    ),
    (
        "strict_read_seconds",
        "Time that strict reads waited for their snapshot to be evaluated",
        |status| status.strict_reads,
    ),
    ("log_sync_seconds", "Duration of each sync of the log", |status| {
        status.syncs
    }),
    (
        "flush_seconds",
        "Duration of each flush of versions to disk",
        |status| status.flushes,
    ),
];

fn by_group<T>(status: &ReplicaStatus, measure: impl Fn(&GroupStatus) -> Option<T>) -> Vec<(String, T)> {
    let measured = |group: &GroupStatus| Some((group.group.number().to_string(), measure(group)?));
    status.groups.iter().filter_map(measured).collect()
}

fn in_queues(status: &ReplicaStatus, measure: fn(Queue) -> u64) -> Vec<(String, f64)> {
    let queues = status.queues.named();
    queues
        .map(|(name, queue)| (name.to_owned(), measure(queue) as f64))
        .collect()
}

fn behind_s(status: &ReplicaStatus, unix_millis: u64) -> f64 {
    (status.now.unix_millis() as f64 - unix_millis as f64) / 1000.0
}

/// `GET /metrics`.
pub(crate) async fn metrics(State(door): State<Arc<Door>>, streams: StreamQuota) -> impl IntoResponse {
    let mut nodes = door.database.replicas().await;
    let answered: Vec<NodeId> = nodes.iter().map(|status| status.node).collect();
    let mut registry = Registry::with_prefix("plimsoll");
    register_ready(&mut registry, &nodes, health::is_half_restored(&door.database).await);
    let health = door.database.health_of(answered.clone()).await;
    let catalog = Catalog::read(&door.database).await;
    for status in &mut nodes {
        catalog.hide_other_names(status);
        health
            .get(&status.node)
            .inspect(|health| shown::discount_idling(status, health));
    }
    register_health(&mut registry, &health);
    register_memory(&mut registry, &door.database.processes_of(answered.clone()).await);
    register_healing(&mut registry, &door.database.healing_of(answered.clone()).await);
    crate::figures::register(&mut registry, &door.database.figures_of(answered.clone()).await);
    let code = door.database.code_of(answered).await;
    register_code(&mut registry, &code);
    register_builds(
        &mut registry,
        &door.database.builds_of(Vec::from_iter(code.into_keys())).await,
    );
    catalog.register(&mut registry);
    register_backlogs(&mut registry, &door.database).await;
    register_limits(&mut registry, &door, &streams);
    let text = text(registry, &nodes, &door.requests);
    (
        [(
            CONTENT_TYPE,
            "application/openmetrics-text; version=1.0.0; charset=utf-8",
        )],
        text,
    )
}

/// Jobs, actions and feeds are stored, so their metrics are left out while they cannot be read.
async fn register_backlogs(registry: &mut Registry, database: &Plimsoll) {
    let end = Instant::now() + READ_WITHIN;
    let Ok(Ok(snapshot)) = timeout_at(end, database.snapshot(ReadMode::Snapshot)).await else {
        return;
    };
    let (backlog, feeds) = tokio::join!(
        timeout_at(end, Backlog::read(&snapshot)),
        timeout_at(end, feed_lags::read(database, &snapshot))
    );
    if let Ok(Ok(backlog)) = backlog {
        backlog.register(registry);
    }
    if let Ok(Ok(feeds)) = feeds {
        feed_lags::register(registry, &feeds);
    }
}

/// The limits of this server, which are not those of any replica.
fn register_limits(registry: &mut Registry, door: &Door, StreamQuota(streams): &StreamQuota) {
    let refusals = Family::<Labels, Counter>::default();
    for (name, what, usage) in [
        (
            "streams",
            "Open HTTP streams of watches and live queries",
            streams.usage(),
        ),
        (
            "subscriptions",
            "Live queries in HTTP streams",
            door.subscriptions.usage(),
        ),
        (
            "body_bytes",
            "Bytes of HTTP bodies and events in flight",
            door.flight.usage(),
        ),
    ] {
        let gauge = |value: usize| ConstGauge::new(value as i64);
        registry.register(format!("http_{name}"), what, gauge(usage.used));
        registry.register(
            format!("http_{name}_limit"),
            format!("{what}, at most"),
            gauge(usage.limit),
        );
        refusals
            .get_or_create(&vec![("limit", name.to_owned())])
            .inc_by(usage.refusals);
    }
    registry.register(
        "http_refusals",
        "Refusals at a limit of the HTTP server, by limit",
        refusals,
    );
}

/// What nodes have measured, as a histogram.
#[derive(Debug)]
struct Measured(Vec<(Labels, Latencies)>);

impl Measured {
    fn of(nodes: &[ReplicaStatus], durations: fn(&ReplicaStatus) -> Latencies) -> Self {
        let measured = |status| (labels(status), durations(status));
        Self(nodes.iter().map(measured).collect())
    }

    fn by_stage(nodes: &[ReplicaStatus]) -> Self {
        let measured = |status: &ReplicaStatus| {
            let Stages {
                logged,
                replicated,
                ordered,
                evaluated,
            } = status.stages;
            [
                ("logged", logged),
                ("replicated", replicated),
                ("ordered", ordered),
                ("evaluated", evaluated),
            ]
            .map(|(stage, latencies)| (labels_with(status, "stage", stage.to_owned()), latencies))
        };
        Self(nodes.iter().flat_map(measured).collect())
    }
}

impl EncodeMetric for Measured {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> std::fmt::Result {
        for (labels, latencies) in &self.0 {
            let bound = |bound: Option<Duration>| bound.map_or(f64::INFINITY, |bound| bound.as_secs_f64());
            let buckets: Vec<_> = latencies
                .by_bound()
                .map(|(within, count)| (bound(within), count))
                .collect();
            let (sum, count) = (latencies.sum().as_secs_f64(), latencies.count());
            encoder
                .encode_family(labels)?
                .encode_histogram::<Labels>(sum, count, &buckets, None)?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

fn labels(status: &ReplicaStatus) -> Labels {
    vec![("node", status.node.to_string())]
}

fn labels_with(status: &ReplicaStatus, name: &'static str, value: String) -> Labels {
    let mut labels = labels(status);
    labels.push((name, value));
    labels
}

type Gauges = Family<Labels, Gauge<f64, AtomicU64>>;

fn register_builds(registry: &mut Registry, builds: &BTreeMap<NodeId, BuildStatus>) {
    let (is_active, evaluators) = (Gauges::default(), Gauges::default());
    let misses = Family::<Labels, Counter>::default();
    for (node, build) in builds {
        let labels = vec![("node", node.to_string())];
        let ids = [
            ("build", build.own.clone()),
            ("active", build.active.clone().unwrap_or_default()),
        ];
        is_active
            .get_or_create(&[&labels[..], &ids].concat())
            .set((build.active.as_ref() == Some(&build.own)).into());
        evaluators.get_or_create(&labels).set(build.evaluators as f64);
        for (thunk, count) in &build.misses {
            misses
                .get_or_create(&[&labels[..], &[("thunk", thunk.clone())]].concat())
                .inc_by(*count);
        }
    }
    registry.register(
        "claim_misses",
        "Records that needed wider claims, and were issued again",
        misses,
    );
    registry.register(
        "build_active",
        "1 if the node runs the active build; the labels name both",
        is_active,
    );
    registry.register(
        "build_evaluators",
        "Fewest running members of the active build in any group",
        evaluators,
    );
}

fn register_healing(registry: &mut Registry, all: &BTreeMap<NodeId, HealingStatus>) {
    let (damaged, transfer) = (Gauges::default(), Gauges::default());
    let [healed, scrubs, scrubbed]: [Family<Labels, Counter>; 3] = Default::default();
    for (node, healing) in all {
        let labels = vec![("node", node.to_string())];
        damaged.get_or_create(&labels).set(healing.damaged as f64);
        transfer
            .get_or_create(&labels)
            .set(healing.transfer.map_or(0.0, |(come, all)| come as f64 / all as f64));
        healed.get_or_create(&labels).inc_by(healing.healed);
        scrubs.get_or_create(&labels).inc_by(healing.scrubs);
        scrubbed.get_or_create(&labels).inc_by(healing.scrubbed_bytes);
    }
    registry.register(
        "damaged",
        "Blocks and files that are damaged and not healed yet",
        damaged,
    );
    registry.register("healed", "Damaged blocks and files that were healed", healed);
    registry.register("scrubs", "Completed checks of all files", scrubs);
    registry.register("scrubbed_bytes", "Bytes that these checks have read", scrubbed);
    registry.register(
        "snapshot_received_ratio",
        "How much of a snapshot has come; 0 without one",
        transfer,
    );
}

/// Registers what is measured of the code of the nodes.
fn register_code(registry: &mut Registry, code: &BTreeMap<NodeId, CodeStatus>) {
    let (level, edited, build) = (Gauges::default(), Gauges::default(), Gauges::default());
    for (node, code) in code {
        let labels = vec![("node", node.to_string())];
        level.get_or_create(&labels).set(code.level.number().into());
        edited.get_or_create(&labels).set(code.edited.len() as f64);
        let version = [("release", code.release.clone()), ("commit", code.commit.clone())];
        build.get_or_create(&[&labels[..], &version].concat()).set(1.0);
    }
    registry.register(
        "build_info",
        "Always 1; the labels name the node's release and commit",
        build,
    );
    registry.register("level", "The cluster's level, as far as the node has evaluated", level);
    let help = "Number of thunks that another node has with different code under the same name and version";
    registry.register("thunks_edited", help, edited);
}

fn register_memory(registry: &mut Registry, processes: &BTreeMap<NodeId, ProcessStatus>) {
    let resident = Gauges::default();
    for (node, process) in processes {
        if let Some(bytes) = process.resident_bytes {
            resident
                .get_or_create(&vec![("node", node.to_string())])
                .set(bytes as f64);
        }
    }
    registry.register(
        "memory_resident_bytes",
        "Resident memory of the node's process",
        resident,
    );
}

fn register_ready(registry: &mut Registry, nodes: &[ReplicaStatus], is_half_restored: bool) {
    let ready = Gauges::default();
    for status in nodes {
        let is_ready = health::is_ready(status) && !is_half_restored;
        ready.get_or_create(&labels(status)).set(is_ready.into());
    }
    registry.register(
        "ready",
        "Whether the node has lately been able to commit and read (1 or 0)",
        ready,
    );
}

/// What is measured of the resources of a node.
type Resource = (&'static str, &'static str, fn(&Health) -> Option<f64>);

const RESOURCES: [Resource; 6] = [
    ("disk_free_bytes", "Free space on the node's disk", |health| {
        Some(health.disk_free_bytes? as f64)
    }),
    (
        "disk_reserve_bytes",
        "Free space below which the node accepts only deletions",
        |health| Some(health.disk_reserve_bytes as f64),
    ),
    (
        "disk_low",
        "Whether the node's disk is full or nearly full (1 or 0)",
        |health| Some(health.is_disk_low.into()),
    ),
    ("memory_budget_bytes", "The node's memory budget", |health| {
        Some(health.memory_budget_bytes as f64)
    }),
    (
        "log_sync_wait_seconds",
        "Age of the sync of the log that is under way",
        |health| Some(health.sync_wait_ms as f64 / 1000.0),
    ),
    (
        "peers_unheard",
        "Number of members that the node does not hear directly",
        |health| Some(health.unheard.len() as f64),
    ),
];

fn register_health(registry: &mut Registry, health: &BTreeMap<NodeId, Health>) {
    for (name, help, measure) in RESOURCES {
        let family = Gauges::default();
        for (node, value) in health
            .iter()
            .filter_map(|(node, health)| Some((node, measure(health)?)))
        {
            family.get_or_create(&vec![("node", node.to_string())]).set(value);
        }
        registry.register(name, help, family);
    }
}

fn text(mut registry: Registry, nodes: &[ReplicaStatus], requests: &Requests) -> String {
    let counts: Vec<Vec<_>> = nodes.iter().map(|status| status.counters.named().collect()).collect();
    for (place, (name, help, _)) in counts.first().into_iter().flatten().enumerate() {
        let family = Family::<Labels, Counter>::default();
        for (status, counts) in nodes.iter().zip(&counts) {
            family.get_or_create(&labels(status)).inc_by(counts[place].2);
        }
        registry.register(*name, help.trim_end_matches('.'), family);
    }
    let [refusals, evaluated] = <[Family<Labels, Counter>; 2]>::default();
    for status in nodes {
        for (group, count) in by_group(status, |group| {
            group.members.contains(&status.node).then_some(group.records)
        }) {
            evaluated
                .get_or_create(&labels_with(status, "group", group))
                .inc_by(count);
        }
        for (cause, count) in status.refusals.by_cause() {
            let labels = labels_with(status, "cause", cause.to_owned());
            refusals.get_or_create(&labels).inc_by(count);
        }
    }
    registry.register(
        "group_evaluated",
        "Records evaluated in each group that the node stores",
        evaluated,
    );
    registry.register("refusals", "Requests that the node refused, by cause", refusals);
    for (name, help, measure) in MEASURES {
        let family = Gauges::default();
        for (status, value) in nodes.iter().filter_map(|status| Some((status, measure(status)?))) {
            family.get_or_create(&labels(status)).set(value);
        }
        registry.register(name, help, family);
    }
    for (name, help, label, measure) in MEASURES_BY {
        let family = Gauges::default();
        for status in nodes {
            for (part, value) in measure(status) {
                family.get_or_create(&labels_with(status, label, part)).set(value);
            }
        }
        registry.register(name, help, family);
    }

    for (name, help, durations) in TIMINGS {
        registry.register(name, help, Measured::of(nodes, durations));
    }
    let help = "Time until transactions issued by this node passed each stage";
    registry.register("transaction_stage_seconds", help, Measured::by_stage(nodes));
    let help = "Duration of HTTP requests";
    registry.register("http_request_seconds", help, requests.seconds.clone());
    let help = "HTTP data requests made with a named token";
    registry.register("http_client_requests", help, requests.by_client.clone());
    let mut text = String::new();
    encode(&mut text, &registry).expect("a string takes everything");
    text
}
