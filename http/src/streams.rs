//! What watches and live queries share as streams of server-sent events: their quota of
//! connections, their headers, the memory of their events, and their end.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::response::sse::{Event, KeepAlive};
use axum::response::{IntoResponse, Response, Sse};
use futures_util::stream::{Stream, StreamExt, unfold};
use serde_json::json;
use tokio::sync::OwnedSemaphorePermit;

use crate::Door;
use crate::caller::Caller;
use crate::connections::StreamQuota;
use crate::flight::{Flight, Need};
use crate::problem::Problem;
use crate::tokens::Grant;

/// How often an idle stream sends an event, by which clients and proxies see that it is alive. That
/// of a watch also advances its cursor. Replicas keep changes for half a minute, so a client that is
/// cut off has time.
pub(crate) const HEARTBEAT_EVERY: Duration = Duration::from_secs(5);

/// A stream sends no heartbeat while its event waits to be converted. A comment then keeps its
/// client, which leaves after seven seconds of silence, from adding to the load by reconnecting.
const COMMENT_AFTER: Duration = Duration::from_millis(5_500);

/// The permission to answer a request with a stream.
pub(crate) struct Admitted {
    _connection: OwnedSemaphorePermit,
    grant: Option<Grant>,
}

impl FromRequestParts<Arc<Door>> for StreamQuota {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, door: &Arc<Door>) -> Result<Self, Infallible> {
        Ok(parts.extensions.get().unwrap_or(&door.streams).clone())
    }
}

impl FromRequestParts<Arc<Door>> for Admitted {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, door: &Arc<Door>) -> Result<Self, Problem> {
        let Caller { grant, .. } = Caller::from_request_parts(parts, door).await?;
        let Ok(StreamQuota(streams)) = StreamQuota::from_request_parts(parts, door).await;
        let _connection = streams.take(1).ok_or_else(|| {
            Problem::busy(&format!(
                "{} streams of watches and live queries are open, which is this node's limit; retry later or at \
                 another node, or raise its open file limit and --memory",
                streams.limit
            ))
        })?;
        Ok(Self { _connection, grant })
    }
}

impl Admitted {
    /// Sends the events until one is a problem or the token is withdrawn, and then an `end` event.
    pub(crate) fn respond(self, events: impl Stream<Item = Result<Event, Problem>> + Send + 'static) -> Response {
        let events = unfold(Some((self, Box::pin(events))), async |state| {
            let (admitted, mut events) = state?;
            // The token comes first, so that no event follows its withdrawal.
            let next = tokio::select! {
                biased;
                problem = admitted.withdrawn() => Err(problem),
                next = events.next() => next?,
            };
            Some(match next {
                Ok(event) => (event, Some((admitted, events))),
                Err(problem) => (end(&problem), None),
            })
        });
        let events = Sse::new(events.map(Ok::<_, Infallible>)).keep_alive(KeepAlive::new().interval(COMMENT_AFTER));
        // By default nginx holds a response back until its buffer is full.
        ([("x-accel-buffering", "no")], events).into_response()
    }

    async fn withdrawn(&self) -> Problem {
        match &self.grant {
            Some(grant) => grant.withdrawn().await,
            None => pending().await,
        }
    }
}

/// Adds data to an event, if there is memory for it. It is charged when it is sent.
pub(crate) fn with_data(event: Event, data: &str, flight: &Arc<Flight>) -> Result<Event, Problem> {
    flight.hold(data.len(), Need::Event).map(|_| event.data(data))
}

fn end(problem: &Problem) -> Event {
    let data = json!({ "status": problem.status.as_u16(), "reason": problem.reason() });
    Event::default().event("end").data(data.to_string())
}
