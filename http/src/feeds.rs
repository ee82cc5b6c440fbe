//! The batches of durable feeds. A node keeps nothing between two requests.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use plimsoll::Plimsoll;
use plimsoll::query::{Query, ReadMode};
use plimsoll::runtime::{FeedError, ReadError};
use plimsoll::table::FeedMark;
use plimsoll_core::feed::FeedName;
use plimsoll_core::feed::access::feeds;
use plimsoll_engine::client::consumer::{Consumer, RawBatch};
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::caller::Allowed;
use crate::flight::Need;
use crate::parameters::{NoParameters, Segment};
use crate::problem::Problem;
use crate::typed::Typed;
use crate::{Door, offload};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Next {
    /// It is required, since leaving it out by mistake would copy the whole table again.
    #[serde(deserialize_with = "Option::deserialize")]
    mark: Option<FeedMark>,
    /// Whether this consumer has had an answer before, and so yields to another one.
    #[serde(default)]
    continues: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Acknowledge {
    mark: FeedMark,
}

/// `POST /v1/feeds/NAME/next`.
pub(crate) async fn next(
    State(door): State<Arc<Door>>,
    Allowed(database): Allowed,
    Segment(name): Segment,
    _: NoParameters,
    body: Bytes,
) -> Result<Response, Problem> {
    let Next { mark, continues } = serde_json::from_slice(&body).map_err(invalid_body)?;
    let name = find(&door.database, name).await?;
    let mut consumer = Consumer::new(name.clone(), mark);
    consumer.is_established = continues;
    let Some(batch) = database.poll_feed(&mut consumer).await? else {
        return Ok(axum::Json(json!({ "batch": null, "continues": consumer.is_established })).into_response());
    };
    let values = batch.rows.iter().filter_map(|(_, value)| value.as_ref());
    let bytes = values.map(|value| value.as_bytes().len()).sum();
    let waiting = door.flight.hold(bytes, Need::Required)?;
    let (typed, continues) = (Typed::of_feed(&database.registry(), &name), consumer.is_established);
    let convert = move || Ok(json!({ "batch": shown(&batch, typed), "continues": continues }).to_string());
    let body = offload::convert(bytes, convert).await?;
    drop(waiting);
    door.flight.check(body.len())?;
    Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
}

/// `POST /v1/feeds/NAME/acknowledge`.
pub(crate) async fn acknowledge(
    State(door): State<Arc<Door>>,
    Allowed(database): Allowed,
    Segment(name): Segment,
    _: NoParameters,
    body: Bytes,
) -> Result<axum::Json<Json>, Problem> {
    let Acknowledge { mark } = serde_json::from_slice(&body).map_err(invalid_body)?;
    let mut consumer = Consumer::new(find(&door.database, name).await?, None);
    database.acknowledge_feed(&mut consumer, mark).await?;
    Ok(axum::Json(json!({ "continues": true })))
}

fn shown(batch: &RawBatch, mut typed: Typed) -> Json {
    let rows = Vec::from_iter(batch.rows.iter().map(|(key, value)| typed.row(key, value.as_ref())));
    json!({ "rows": rows, "mark": batch.mark, "starts_over": batch.starts_over() })
}

/// A feed that this build registers, or else one that is being consumed of a table that it has. So
/// a consumer goes on during the rollback to a build without its feed.
async fn find(database: &Plimsoll, feed: String) -> Result<FeedName, Problem> {
    let registry = database.registry();
    let of = |table: &str| FeedName {
        table: table.to_owned(),
        feed: feed.clone(),
    };
    if let Some((_, table)) = feeds(&registry).find(|(known, _)| *known == feed) {
        return Ok(of(table));
    }
    let names = Vec::from_iter(registry.tables().map(|table| of(table.name())));
    let stored = database
        .read(ReadMode::Strict, Query::keys(names.iter().map(FeedName::states_key)))
        .await?;
    let all = names.into_iter().zip(stored.answer.keys);
    let mut begun = all.filter(|(name, found)| found.as_ref().is_some_and(|found| name.is_among(&found.value)));
    match (begun.next(), begun.next()) {
        (Some((name, _)), None) => Ok(name),
        _ => {
            let reason = format!("feed {feed:?} is not registered on this node; register it with `.feed(...)`");
            Err(Problem::new(StatusCode::NOT_FOUND, reason))
        }
    }
}

fn invalid_body(error: serde_json::Error) -> Problem {
    Problem::bad(format!("invalid body: {error}"))
}

impl From<FeedError> for Problem {
    fn from(error: FeedError) -> Self {
        match error {
            // The snapshot was the node's choice, so the same request may succeed.
            FeedError::Read(error @ ReadError::Snapshot(_)) => Self::busy(&error.to_string()),
            FeedError::Read(error) => error.into(),
            FeedError::Submit(error) => error.into(),
            FeedError::Superseded(_) => Self::refused(StatusCode::CONFLICT, &error.to_string()),
            _ => Self::new(StatusCode::INTERNAL_SERVER_ERROR, error),
        }
    }
}
