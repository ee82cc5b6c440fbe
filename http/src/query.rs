//! Query functions: one result, or each new one as a server-sent event.

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::sse::Event;
use axum::response::{IntoResponse, Response, Sse};
use futures_util::stream::{Stream, unfold};
use plimsoll::Plimsoll;
use plimsoll::key::Value;
use plimsoll::protocol::ReadMode;
use plimsoll::runtime::{Answered, Live, QueryError};
use plimsoll::thunk::FormatError;
use plimsoll::time::Hlc;
use plimsoll_core::internal::reads::query_id;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::time::timeout;

use crate::access::Allowed;
use crate::arguments::{CallError, Called, Handling};
use crate::call::output_of;
use crate::parameters::{Parameters, Segment, read_mode};
use crate::problem::Problem;
use crate::watch::{PLACE_EVERY, end};
use crate::{Door, shown};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct QueryParameters {
    args: Option<String>,
    mode: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LiveParameters {
    args: Option<String>,
}

fn show(database: &Plimsoll, name: &str, answered: &Answered<Value>) -> Result<Json, FormatError> {
    let (thunk, mut json) = (query_id(name), json!({ "at": answered.at.to_string() }));
    json["output"] = output_of(&database.registry(), &thunk, &answered.output)
        .map_err(|error| FormatError::Output { thunk, error })?;
    Ok(json)
}

/// Runs a query function by its name, with arguments in JSON. Returns its `output`, and the
/// snapshot as `at`.
///
/// # Errors
///
/// There is no output, or JSON has no form for it.
pub async fn query(database: &Plimsoll, mode: ReadMode, name: &str, arguments: &str) -> Result<Json, CallError> {
    run(Called::query(database, name, arguments)?, mode).await
}

async fn run(called: Called<'_>, mode: ReadMode) -> Result<Json, CallError> {
    let (database, name) = (&called.database, &called.thunk.name);
    let answered = database.query_encoded(mode, name, called.arguments).await?;
    Ok(show(database, name, &answered)?)
}

/// `GET /v1/query/NAME`.
pub(crate) async fn answer(
    State(door): State<Arc<Door>>,
    Allowed(database): Allowed,
    Segment(name): Segment,
    Parameters(QueryParameters { args, mode }): Parameters<QueryParameters>,
    handling: Handling,
) -> Result<Response, Problem> {
    let mode = read_mode(mode.as_deref())?;
    let called = Called::query(&database, &name, args.as_deref().unwrap_or("{}"))?;
    called.check(handling).await?;
    let body = run(called, mode).await?.to_string();
    door.flight.check(body.len())?;
    Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
}

/// `GET /v1/live/NAME`. The first result is strict, so a client that reconnects needs no position.
pub(crate) async fn live(
    State(door): State<Arc<Door>>,
    Allowed(database): Allowed,
    Segment(name): Segment,
    Parameters(LiveParameters { args }): Parameters<LiveParameters>,
    handling: Handling,
) -> Result<Sse<impl Stream<Item = Result<Event, Infallible>>>, Problem> {
    let called = Called::query(&database, &name, args.as_deref().unwrap_or("{}"))?;
    called.check(handling).await?;
    let live = called.database.live_encoded(&name, called.arguments).await?;
    let events = Events {
        live,
        name,
        door,
        at: Hlc::ZERO,
    };
    Ok(Sse::new(unfold(Some(events), async |events| {
        let mut events = events?;
        Some(match events.next().await {
            Ok(event) => (Ok(event.id(events.at.to_string())), Some(events)),
            Err(problem) => (Ok(end(&problem)), None),
        })
    })))
}

struct Events {
    live: Live<Value>,
    name: String,
    door: Arc<Door>,
    /// The snapshot of the last result.
    at: Hlc,
}

impl Events {
    async fn next(&mut self) -> Result<Event, Problem> {
        let Ok(next) = timeout(PLACE_EVERY, self.live.next()).await else {
            return Ok(Event::default());
        };
        let (at, json) = match next {
            Ok(answered) => (answered.at, show(&self.door.database, &self.name, &answered)?),
            Err(error @ QueryError::Aborted { at, .. }) => (at, shown::not_queried(&error)),
            Err(error) => return Err(error.into()),
        };
        let data = json.to_string();
        self.at = at;
        self.door.flight.check(data.len()).map(|()| Event::default().data(data))
    }
}
