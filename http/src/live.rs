//! Live queries as server-sent events. Each first result is strict, so a client that reconnects
//! needs no cursor, and the node keeps no session.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use axum::response::sse::Event;
use futures_util::stream::unfold;
use plimsoll::time::Hlc;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};
use tokio::time::timeout;

use crate::arguments::Handling;
use crate::caller::Caller;
use crate::limits::STREAM_SUBSCRIPTIONS_MAX;
use crate::parameters::{NoParameters, Parameters, Segment, Text};
use crate::problem::Problem;
use crate::streams::{Admitted, HEARTBEAT_EVERY, with_data};
use crate::subscriptions::{Requested, Subscriptions, Update};
use crate::{Door, offload, query, shown};

/// Clients stay with the node that sends the first event. So a node that cannot read must not send
/// one at once, and one that runs a slow query must not wait until they give up.
const FIRST_HEARTBEAT_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LiveParameters {
    args: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct List<'a> {
    /// Each is parsed by itself, so that a wrong one does not refuse the others.
    #[serde(borrow)]
    subscriptions: Vec<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Item<'a> {
    query: String,
    #[serde(borrow, default = "no_arguments")]
    arguments: &'a RawValue,
}

fn no_arguments<'a>() -> &'a RawValue {
    serde_json::from_str("{}").expect("it is JSON")
}

/// `GET /v1/live/NAME`.
pub(crate) async fn one(
    State(door): State<Arc<Door>>,
    caller: Caller,
    Segment(name): Segment,
    Parameters(LiveParameters { args }): Parameters<LiveParameters>,
    handling: Handling,
    admitted: Admitted,
) -> Result<Response, Problem> {
    let requested = Requested::new(&door, &caller, &name, args.as_deref().unwrap_or("{}"))?;
    let subscription = requested.start(handling).await?;
    let state = (subscription, door, caller, Hlc::ZERO);
    Ok(
        admitted.respond(unfold(state, async |(mut subscription, door, caller, mut at)| {
            let event = match timeout(HEARTBEAT_EVERY, subscription.next()).await {
                Ok(Ok(update)) => {
                    at = update.at;
                    event_of(&door, &caller, update, None).await
                }
                Ok(Err(problem)) => Err(problem),
                Err(_) => Ok(Event::default()),
            };
            Some((
                event.map(|event| event.id(at.to_string())),
                (subscription, door, caller, at),
            ))
        })),
    )
}

/// `POST /v1/live`. A subscription that fails ends alone.
pub(crate) async fn several(
    State(door): State<Arc<Door>>,
    caller: Caller,
    _: NoParameters,
    handling: Handling,
    admitted: Admitted,
    Text(body): Text,
) -> Result<Response, Problem> {
    let List { subscriptions: items } = serde_json::from_str(&body).map_err(Problem::bad)?;
    if items.is_empty() {
        return Err(Problem::bad("`subscriptions` is empty; list at least one query"));
    }
    if items.len() > STREAM_SUBSCRIPTIONS_MAX {
        let reason = format!(
            "the list has {} subscriptions, but the limit is {STREAM_SUBSCRIPTIONS_MAX}; split it",
            items.len()
        );
        return Err(Problem::refused(StatusCode::PAYLOAD_TOO_LARGE, &reason));
    }
    let requested = items.into_iter().map(|item| {
        let Item { query, arguments } = serde_json::from_str(item.get()).map_err(Problem::bad)?;
        Requested::new(&door, &caller, &query, arguments.get())
    });
    let subscriptions = Subscriptions::start(requested, handling, &door.flight);
    let state = (subscriptions, door, caller, FIRST_HEARTBEAT_AFTER);
    Ok(
        admitted.respond(unfold(state, async |(mut subscriptions, door, caller, wait)| {
            let event = match timeout(wait, subscriptions.next()).await {
                Ok(next) => {
                    let (position, update) = next?;
                    let event = async { event_of(&door, &caller, update?, Some(position)).await };
                    event.await.unwrap_or_else(|problem| {
                        subscriptions.end(position);
                        failure(position, problem)
                    })
                }
                Err(_) => Event::default().data("{}"),
            };
            subscriptions.on_sending();
            Some((Ok(event), (subscriptions, door, caller, HEARTBEAT_EVERY)))
        })),
    )
}

async fn event_of(
    door: &Arc<Door>,
    caller: &Caller,
    update: Update,
    position: Option<usize>,
) -> Result<Event, Problem> {
    let (door, caller) = (Arc::clone(door), caller.clone());
    offload::convert(update.bytes(), move || {
        let mut json = match &update.result {
            Ok(answered) => query::show(&caller.database, &update.query, answered)?,
            Err(abort) => {
                let mut json = shown::aborted(abort, json!({ "at": update.at.to_string() }));
                caller.conceal(abort, &mut json);
                json
            }
        };
        if let Some(position) = position {
            json["subscription"] = Json::from(position);
        }
        with_data(Event::default(), &json.to_string(), &door.flight)
    })
    .await
}

/// The last event of one subscription of a list.
fn failure(position: usize, problem: Problem) -> Event {
    let (status, mut json) = problem.into_parts();
    (json["subscription"], json["status"]) = (json!(position), json!(status.as_u16()));
    Event::default().data(json.to_string())
}
