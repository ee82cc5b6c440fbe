//! Changes as server-sent events.

use std::sync::Arc;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use axum::response::sse::Event;
use futures_util::future::ready;
use futures_util::stream::{StreamExt, once, unfold};
use plimsoll::query::ReadMode;
use plimsoll::runtime::{Batch, Watch};
use plimsoll::time::Timestamp;
use plimsoll_engine::executor::KeyChange;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::time::timeout;

use crate::caller::Allowed;
use crate::flight::Flight;
use crate::parameters::{Form, LAST_EVENT_ID, Parameters, Span};
use crate::problem::Problem;
use crate::streams::{Admitted, HEARTBEAT_EVERY, with_data};
use crate::typed::Typed;
use crate::{Door, offload};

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
    admitted: Admitted,
) -> Result<Response, Problem> {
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
        Some(_) => Some(Typed::for_clients(&database).await),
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
    let seen = headers
        .get(LAST_EVENT_ID)
        .map(|id| String::from_utf8_lossy(id.as_bytes()));
    if let Some(after) = seen.as_deref().or(after.as_deref()) {
        watch = watch.after(place(after)?);
    }
    // What is written from now on is seen, also before the first event is taken.
    let begun = watch.begin().await?;
    let first = once(ready(Ok(Event::default().id(begun.to_string()))));
    let events = unfold((watch, typed, door), move |(mut watch, mut typed, door)| async move {
        let event = next(&mut watch, form, &mut typed, &door.flight).await;
        Some((event, (watch, typed, door)))
    });
    Ok(admitted.respond(first.chain(events)))
}

async fn next(
    watch: &mut Watch,
    form: Form,
    typed: &mut Option<Typed>,
    flight: &Arc<Flight>,
) -> Result<Event, Problem> {
    let Ok(batch) = timeout(HEARTBEAT_EVERY, watch.next()).await else {
        let place = watch.resume().map(|place| place.to_string()).unwrap_or_default();
        return Ok(Event::default().id(place));
    };
    let Batch { changes, resume } = batch?;
    let bytes = changes.iter().map(size_in_json).sum();
    let _counted = flight.hold_unconverted(bytes)?;
    let (mut lent, flight) = (typed.take(), Arc::clone(flight));
    let (event, returned) = offload::convert(bytes, move || {
        let changes: Json = changes.iter().map(|change| show(change, form, lent.as_mut())).collect();
        let data = format!(r#"{{"changes":{changes}}}"#);
        Ok((
            with_data(Event::default().id(resume.to_string()), &data, &flight)?,
            lent,
        ))
    })
    .await?;
    *typed = returned;
    Ok(event)
}

/// An estimate, with 64 bytes for the timestamp and the names of the fields.
fn size_in_json(change: &KeyChange) -> usize {
    64 + change.key.as_bytes().len() + change.value.as_ref().map_or(0, |value| value.as_bytes().len())
}

fn show(change: &KeyChange, form: Form, typed: Option<&mut Typed>) -> Json {
    if let Some(typed) = typed {
        let mut row = typed.row(&change.key, change.value.as_ref());
        row["timestamp"] = json!(change.timestamp.to_string());
        return row;
    }
    let value = change.value.as_ref().map(|value| form.json(&change.key, value));
    json!({ "timestamp": change.timestamp.to_string(), "key": change.key, "value": value })
}
