//! Whether a node is alive, whether it can serve, and how it stands.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Html;
use plimsoll::Plimsoll;
use plimsoll::id::NodeId;
use plimsoll::query::{Query, ReadMode};
use plimsoll::runtime::ReplicaStatus;
use plimsoll_core::thunk::Restoring;
use plimsoll_engine::engine::restores::is_of_restore;
use plimsoll_protocol::node::Standing;
use serde_json::{Value as Json, json};
use tokio::time::timeout;

use crate::tables::Catalog;
use crate::{Door, shown};

/// A replica of this process that takes longer than this to tell its status is not ready.
const PATIENCE: Duration = Duration::from_millis(1_500);

/// `GET /`: the status page of the cluster. It is one document, so it needs no other host, and works
/// behind a proxy under any prefix.
pub(crate) async fn page() -> Html<&'static str> {
    Html(concat!(
        include_str!("page/page.html"),
        "<style>",
        include_str!("page/vendor/uPlot.min.css"),
        include_str!("page/page.css"),
        "</style><script>",
        include_str!("page/vendor/uPlot.iife.min.js"),
        "</script><script type=\"module\">",
        include_str!("page/page.js"),
        "</script>",
    ))
}

/// `GET /livez`: the process answers.
pub(crate) async fn live() -> &'static str {
    "alive\n"
}

/// `GET /readyz`: whether a node here has lately been able to commit and read, and if not, why, and
/// what to do.
pub(crate) async fn ready(State(door): State<Arc<Door>>) -> (StatusCode, String) {
    let asked = async { (door.database.standings().await, is_half_restored(&door.database).await) };
    let (standings, is_half_restored) = match door.database.has_replicas() {
        true => match timeout(PATIENCE, asked).await {
            Ok(answered) => answered,
            Err(_) => return (StatusCode::SERVICE_UNAVAILABLE, "the node does not answer\n".to_owned()),
        },
        false => asked.await,
    };
    let (mut is_any_ready, mut text) = (false, String::new());
    for (node, standing) in standings {
        let words = match standing {
            Ok(_) if is_half_restored => "restoring: if `plimsoll restore` was interrupted, run it again".to_owned(),
            Ok(status) => {
                is_any_ready |= is_ready(&status);
                status.standing.to_string()
            }
            Err(why) => why,
        };
        text += &format!("{node}: {words}\n");
    }
    match is_any_ready {
        true => (StatusCode::OK, text),
        false => (StatusCode::SERVICE_UNAVAILABLE, text),
    }
}

pub(crate) fn is_ready(status: &ReplicaStatus) -> bool {
    status.standing == Standing::Serving
}

/// Whether a restore has begun and not ended.
pub(crate) async fn is_half_restored(database: &Plimsoll) -> bool {
    let mark = database.read(ReadMode::Snapshot, Query::keys([Restoring::UNFINISHED.into()]));
    let found = timeout(PATIENCE / 2, mark).await;
    found.is_ok_and(|rows| {
        rows.is_ok_and(|rows| {
            rows.answer
                .keys
                .iter()
                .flatten()
                .any(|marker| is_of_restore(&marker.value))
        })
    })
}

/// `GET /status`: what `plimsoll status --json` says.
pub(crate) async fn status(State(door): State<Arc<Door>>) -> axum::Json<Json> {
    let (mut standings, catalog) = tokio::join!(door.database.standings(), Catalog::read(&door.database));
    for status in standings.values_mut().flatten() {
        catalog.hide_other_names(status);
    }
    let health = door
        .database
        .health_of(standings.values().flatten().map(|status| status.node))
        .await;
    let told = |(node, standing): (NodeId, Result<_, String>)| match standing {
        Ok(status) => shown::Standing::of(&status, None, None).with(health.get(&node)).json,
        Err(why) => shown::silent(node, Some(&why)),
    };
    let nodes: Vec<Json> = standings.into_iter().map(told).collect();
    axum::Json(json!({ "nodes": nodes }))
}
