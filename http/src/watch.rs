//! Changes as server-sent events.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Sse;
use axum::response::sse::Event;
use futures_util::future::ready;
use futures_util::stream::{Stream, StreamExt, once, unfold};
use plimsoll::protocol::ReadMode;
use plimsoll::runtime::{Batch, Watch};
use plimsoll::time::Timestamp;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::time::timeout;

use crate::Door;
use crate::access::Allowed;
use crate::flight::Flight;
use crate::parameters::{Form, LAST_EVENT_ID, Parameters, Span};
use crate::problem::Problem;
use crate::typed::Typed;

/// How often an event says how far the watch has come while nothing changes. It also keeps the
/// connection open. Replicas keep changes for half a minute, so a client that is cut off has time.
pub(crate) const PLACE_EVERY: Duration = Duration::from_secs(5);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WatchParameters {
    #[serde(default)]
    hex: bool,
    #[serde(default)]
    number: bool,
    /// Only the rows of this table, with their types.
    table: Option<String>,
    prefix: Option<String>,
    from: Option<String>,
    to: Option<String>,
    /// Begin behind this: the id of an event, the `timestamp` of a transaction or the `at` of a
    /// read.
    after: Option<String>,
}

fn place(text: &str) -> Result<Timestamp, Problem> {
    let found = text.parse().or_else(|_| text.parse().map(Timestamp::last_at));
    found.map_err(|_| {
        Problem::bad(format!(
            "`{text}` is not a valid start position; use an event id, a `timestamp` or an `at`"
        ))
    })
}

/// `GET /v1/watch`: an event for each transaction or several, whose id is where to go on.
pub(crate) async fn watch(
    State(door): State<Arc<Door>>,
    Allowed(database): Allowed,
    Parameters(parameters): Parameters<WatchParameters>,
    headers: HeaderMap,
) -> Result<Sse<impl Stream<Item = Result<Event, Infallible>>>, Problem> {
    let WatchParameters {
        hex,
        number,
        table,
        prefix,
        from,
        to,
        after,
    } = parameters;
    let form = Form { hex, number };
    let mut typed = match table {
        Some(_) => Some(Typed::of(&database).await),
        None => None,
    };
    let mut watch = database.watch(
        Span {
            table,
            prefix,
            from,
            to,
        }
        .range(form, (&database, ReadMode::Strict), typed.as_mut())
        .await?,
    );
    let seen = headers.get(LAST_EVENT_ID).and_then(|id| id.to_str().ok());
    if let Some(after) = seen.or(after.as_deref()) {
        watch = watch.after(place(after)?);
    }
    // What is written from now on is seen, also before the first event is taken.
    let begun = watch.begin().await?;
    let first = once(ready(Ok(Event::default().id(begun.to_string()))));
    let events = unfold((Some(watch), typed, door), move |(watch, mut typed, door)| async move {
        let (event, watch) = next(watch?, form, typed.as_mut(), &door.flight).await;
        Some((event, (watch, typed, door)))
    });
    Ok(Sse::new(first.chain(events)))
}

/// The next event, and the watch unless that was the last one.
async fn next(
    mut watch: Watch,
    form: Form,
    mut typed: Option<&mut Typed>,
    flight: &Arc<Flight>,
) -> (Result<Event, Infallible>, Option<Watch>) {
    let Ok(batch) = timeout(PLACE_EVERY, watch.next()).await else {
        let place = watch.resume().map(|place| place.to_string()).unwrap_or_default();
        return (Ok(Event::default().id(place)), Some(watch));
    };
    match batch {
        Ok(Batch { changes, resume }) => {
            let change = |change: &plimsoll::executor::KeyChange| {
                if let Some(typed) = &mut typed {
                    let mut row = typed.row(&change.key, change.value.as_ref());
                    row["timestamp"] = json!(change.timestamp.to_string());
                    return row;
                }
                let value = change.value.as_ref().map(|value| form.json(&change.key, value));
                json!({ "timestamp": change.timestamp.to_string(), "key": change.key, "value": value })
            };
            let changes: Json = changes.iter().map(change).collect();
            let data = format!(r#"{{"changes":{changes}}}"#);
            match flight.check(data.len()) {
                Ok(()) => (Ok(Event::default().id(resume.to_string()).data(data)), Some(watch)),
                Err(problem) => (Ok(end(&problem)), None),
            }
        }
        Err(error) => (Ok(end(&error.into())), None),
    }
}

/// The last event of a watch that cannot continue.
pub(crate) fn end(problem: &Problem) -> Event {
    let data = json!({ "status": problem.status.as_u16(), "reason": problem.reason() });
    Event::default().event("end").data(data.to_string())
}
