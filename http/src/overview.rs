//! `GET /status/cluster`: every member, the last backup, the tables, the schedule and the feeds.
//! The status page is drawn from it.
//!
//! It needs no token, so it has names and counts, but no key, value, error text or whole id of a
//! transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use futures_util::future::join_all;
use plimsoll::Plimsoll;
use plimsoll::id::NodeId;
use plimsoll::internal::NodeReport;
use plimsoll::query::{ReadMode, Scan};
use plimsoll::runtime::{Distant, Latencies, ReadError, ReplicaStatus};
use plimsoll::schedule::FAILURES;
use plimsoll::table::catalog::{self, TABLES, TableState};
use plimsoll_core::thunk::meter::{Figures, combined};
use plimsoll_engine::client::consumer::lag::FeedLag;
use serde_json::{Value as Json, json};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::jobs::Backlog;
use crate::tables::Catalog;
use crate::{Door, feed_lags, health, shown};

/// How long a member, or a read of the catalog, may take. A first request needs a handshake, which
/// takes two round trips between regions.
const TIMEOUT: Duration = Duration::from_millis(1_500);

/// Requests share an answer for this long, so no number of viewers costs the other members more.
const REUSED_FOR: Duration = Duration::from_millis(500);

/// How many registered tables are listed.
const TABLES_MAX: usize = 200;

type Reports = BTreeMap<NodeId, Result<NodeReport, String>>;

/// The last answer, and when it was made.
#[derive(Debug, Default)]
pub(crate) struct Latest(Mutex<Option<(Instant, Json)>>);

pub(crate) async fn cluster(State(door): State<Arc<Door>>) -> axum::Json<Json> {
    let mut latest = door.overview.0.lock().await;
    if let Some((_, json)) = latest.as_ref().filter(|(at, _)| at.elapsed() < REUSED_FOR) {
        return axum::Json(json.clone());
    }
    let json = overview(&door.database).await;
    *latest = Some((Instant::now(), json.clone()));
    axum::Json(json)
}

async fn overview(database: &Plimsoll) -> Json {
    let (mut reports, catalog, contents, feeds, is_half_restored) = tokio::join!(
        reports(database),
        Catalog::read(database),
        timeout(TIMEOUT, contents(database)),
        timeout(TIMEOUT, feeds(database)),
        health::is_half_restored(database)
    );
    for report in reports.values_mut().flatten() {
        catalog.hide_other_names(&mut report.status);
    }
    let answered: Vec<ReplicaStatus> = reports.values().flatten().map(|report| report.status.clone()).collect();
    let answering = Vec::from_iter(answered.iter().map(|status| status.node));
    let (by_node, last_panics) = tokio::join!(
        database.figures_of(answering.clone()),
        database.last_panics_of(answering)
    );
    let functions = combined(by_node.values().flatten());
    let function = |figures: &Figures| {
        let mut json = json!(figures.shown());
        if let Some(id) = last_panics.get(&figures.function) {
            json["last_panic"] = json!(id);
        }
        json
    };
    let distant = Distant::among(&answered);
    let nodes = reports.iter().map(|(node, report)| match report {
        Ok(report) => member(report, &answered, &distant),
        Err(why) => shown::silent(*node, Some(why)),
    });
    let backups = reports
        .values()
        .flatten()
        .filter_map(|report| report.process.backed_up_unix_s);
    let bounds = Latencies::default();
    let bounds_ms = bounds
        .by_bound()
        .filter_map(|(bound, _)| Some(bound?.as_secs_f64() * 1e3));
    let (tables, backlog) = contents.ok().and_then(Result::ok).unzip();
    json!({
        "asked": database.asked_nodes().iter().map(|node| node.number()).collect::<Vec<_>>(),
        "now_ms": answered.iter().map(|status| status.now.unix_millis()).max(),
        "nodes": nodes.collect::<Vec<_>>(),
        "latency_bounds_ms": bounds_ms.collect::<Vec<_>>(),
        "backed_up_ms": backups.max().map(|unix_s| unix_s.saturating_mul(1_000)),
        "restoring": is_half_restored,
        "tables": tables,
        "schedule": backlog.as_ref().map(Backlog::schedule_json),
        "actions": backlog.as_ref().map(Backlog::actions_json),
        "feeds": feeds.ok().and_then(Result::ok),
        "functions": functions.iter().map(function).collect::<Vec<_>>(),
    })
}

/// Asks the nodes that the handle sends its calls to, and then the other members that those name.
async fn reports(database: &Plimsoll) -> Reports {
    let ask = async |node| (node, database.report_of(node, TIMEOUT).await);
    let mut reports = Reports::from_iter(join_all(database.asked_nodes().into_iter().map(ask)).await);
    let newest = reports.values().flatten().max_by_key(|report| report.status.epoch);
    let members = newest.into_iter().flat_map(|report| &report.status.members).copied();
    let others: BTreeSet<NodeId> = members.filter(|node| !reports.contains_key(node)).collect();
    reports.extend(join_all(others.into_iter().map(ask)).await);
    reports
}

fn member(report: &NodeReport, answered: &[ReplicaStatus], distant: &[Distant]) -> Json {
    let (mut status, mut health) = (report.status.clone(), report.health.clone());
    shown::discount_idling(&mut status, &health);
    // A dead member is reported once, and not in the reason of every node that misses it.
    let unheard = std::mem::take(&mut health.unheard);
    let far = distant.iter().find(|distant| distant.node == status.node);
    let standing = shown::Standing::of(&status, shown::rest(&status, answered), far).with(Some(&health));
    let counts = |latencies: &Latencies| latencies.by_bound().map(|(_, count)| count).collect::<Vec<_>>();
    let round_trips = status.one_way_us.iter();
    let round_trips = round_trips.map(|(peer, us)| (peer.number().to_string(), json!(*us as f64 / 500.0)));

    let mut json = standing.json;
    json["healthy"] = json!(standing.is_sound);
    json["now_ms"] = json!(status.now.unix_millis());
    json["unheard"] = unheard.into_iter().map(|peer| peer.number()).collect();
    json["round_trip_ms"] = round_trips.collect();
    json["memory_bytes"] = json!(report.process.resident_bytes);
    json["evaluated_total"] = json!(status.counters.evaluated);
    json["refused_total"] = json!(status.refusals.by_cause().map(|(_, count)| count).sum::<u64>());
    json["latencies"] = json!({
        "transactions": counts(&status.transactions),
        "strict_reads": counts(&status.strict_reads),
        "syncs": counts(&status.syncs),
    });
    if let Some(build) = &report.build {
        json["build"] = json!({ "id": build.own, "active": build.active, "warning": build.warning, "evaluators": build.evaluators });
    }
    json["healing"] = json!(report.healing.remarks());
    let code = &report.code;
    json["version"] = json!({ "release": code.release, "commit": code.commit, "level": code.level.number() });
    json["edited"] = code.edited.keys().map(ToString::to_string).collect();
    json
}

/// The registered tables and the schedule. A snapshot read needs no majority, and wakes no idle node.
async fn contents(database: &Plimsoll) -> Result<(Vec<Json>, Backlog), ReadError> {
    let snapshot = database.snapshot(ReadMode::Snapshot).await?;
    let (mut tables, mut registered) = (
        Vec::new(),
        snapshot.rows(TABLES, Scan::forward(TABLES.all(), TABLES_MAX)),
    );
    while let Some((name, state)) = registered.next().await? {
        let has_failed = !state.is_settled() && snapshot.row(FAILURES, catalog::job_of(&name)).await?.is_some();
        tables.push(table(&name, &state, has_failed));
    }
    Ok((tables, Backlog::read(&snapshot).await?))
}

fn table(name: &str, state: &TableState, has_failed: bool) -> Json {
    let migrations = state.migrations.iter();
    let migrations = migrations.map(|one| json!({ "name": one.name, "rows": one.rows, "is_done": one.is_done }));
    json!({
        "name": name,
        "key_type": state.key_type,
        "indexes": state.indexes,
        "building": state.building,
        "migrations": migrations.collect::<Vec<_>>(),
        "failed": has_failed || state.building.is_none() && !state.problems.is_empty(),
    })
}

async fn feeds(database: &Plimsoll) -> Result<Vec<Json>, ReadError> {
    let snapshot = database.snapshot(ReadMode::Snapshot).await?;
    let shown = |feed: &FeedLag| {
        json!({
            "table": feed.name.table,
            "name": feed.name.feed,
            "lag_ms": feed.lag.as_millis() as u64,
            "lapses_in_ms": feed.lapses_in.as_millis() as u64,
        })
    };
    Ok(feed_lags::read(database, &snapshot).await?.iter().map(shown).collect())
}
