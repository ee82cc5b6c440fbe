//! Receives and sends the bodies of data requests, within their time and their memory.

use std::mem::take;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody, to_bytes};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use hyper::body::{Frame, SizeHint};
use serde::Deserialize;
use tokio::time::{Instant, timeout, timeout_at};

use crate::connections::Excess;
use crate::flight::{COUNTED_FROM, Flight, Held, Need};
use crate::limits::{BODY_BYTES_MAX, PROGRESS_BYTES};
use crate::problem::Problem;

/// Runs a request once its whole body has arrived. The error means that it was not run.
pub(crate) async fn bounded(
    flight: &Arc<Flight>,
    body_timeout: Duration,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    if let Some(Excess { requests_max }) = request.extensions().get() {
        return Err(Problem::busy(&format!(
            "{requests_max} requests and watches are in progress, which is this node's limit; retry later or at \
             another node, or raise its open file limit and --memory"
        )));
    }
    flight.check_overdraft()?;
    let (parts, body) = request.into_parts();
    let is_safe = parts.method.is_safe();
    let (bytes, held) = receive(flight, body_timeout, body).await?;
    let response = next.run(Request::from_parts(parts, bytes.into())).await;
    drop(held);
    let (parts, body) = response.into_parts();
    // Requests that were admitted together may all have large responses.
    let is_counted = body
        .size_hint()
        .exact()
        .is_some_and(|length| length >= COUNTED_FROM as u64);
    if is_counted && let Err(full) = flight.check_overdraft() {
        return Ok(if is_safe { full } else { withheld(body).await }.into_response());
    }
    Ok(Response::from_parts(parts, send(flight, body).await))
}

/// Takes the place of the response to a request that may have had an effect, and keeps its id.
async fn withheld(body: Body) -> Problem {
    #[derive(Deserialize)]
    struct Answered {
        id: String,
    }
    let bytes = to_bytes(body, usize::MAX).await.unwrap_or_default();
    let id = serde_json::from_slice(&bytes).ok().map(|Answered { id }| id);
    Problem::unknown(
        id,
        "no memory is left for the response, because clients are not reading theirs; retry under the same id",
    )
}

async fn receive(flight: &Arc<Flight>, wait: Duration, body: Body) -> Result<(Bytes, Option<Held>), Problem> {
    let too_slow = |_| {
        let reason = format!("the body stalled: it must advance by {PROGRESS_BYTES} bytes every {wait:?}");
        Problem::refused(StatusCode::REQUEST_TIMEOUT, &reason)
    };
    let broken = |error| Problem::refused(StatusCode::BAD_REQUEST, &format!("cannot read the body: {error}"));
    let too_large = || {
        let reason = format!("the body is larger than the limit of {BODY_BYTES_MAX} bytes");
        Problem::refused(StatusCode::PAYLOAD_TOO_LARGE, &reason)
    };
    let declared = match body.size_hint().exact() {
        Some(length) if length > BODY_BYTES_MAX as u64 => return Err(too_large()),
        Some(length) if length < COUNTED_FROM as u64 => {
            let bytes = timeout(wait, to_bytes(body, COUNTED_FROM)).await.map_err(too_slow)?;
            return Ok((bytes.map_err(broken)?, None));
        }
        length => length.unwrap_or(0) as usize,
    };
    // A body is in memory twice while it is parsed and submitted.
    let held = flight.begin();
    held.charge(2 * declared, Need::Required)?;
    let (mut received, mut counted, mut moved_at) = (0, 0, Instant::now());
    held.with(|transfer| {
        transfer.bytes.reserve_exact(declared);
        transfer.moved_at = Some(moved_at);
    })?;
    let mut chunks = body.into_data_stream();
    while let Some(chunk) = timeout_at(moved_at + wait, chunks.next()).await.map_err(too_slow)? {
        let chunk = chunk.map_err(broken)?;
        received += chunk.len();
        if received > BODY_BYTES_MAX {
            return Err(too_large());
        }
        if received - counted >= PROGRESS_BYTES {
            (counted, moved_at) = (received, Instant::now());
        }
        held.charge(2 * received, Need::Required)?;
        held.with(|transfer| {
            transfer.bytes.extend_from_slice(&chunk);
            transfer.moved_at = Some(moved_at);
        })?;
    }
    let bytes = held.with(|transfer| {
        transfer.moved_at = None;
        take(&mut transfer.bytes)
    })?;
    Ok((bytes.into(), Some(held)))
}

async fn send(flight: &Arc<Flight>, body: Body) -> Body {
    let (rest, current) = match body.size_hint().exact() {
        Some(length) if length < COUNTED_FROM as u64 => return body,
        // It is in memory already, so it counts before the client asks for any of it.
        Some(_) => {
            let bytes = to_bytes(body, usize::MAX).await.expect("a body in memory cannot fail");
            (Body::empty(), Some(Part::new(flight, bytes)))
        }
        None => (body, None),
    };
    let flight = Arc::clone(flight);
    Body::new(Sending { flight, current, rest })
}

/// A response that is handed over in small steps, which show whether the client still reads.
struct Sending {
    flight: Arc<Flight>,
    current: Option<Part>,
    rest: Body,
}

/// A whole response, or one event of a stream.
struct Part {
    held: Held,
    left: usize,
}

impl Part {
    fn new(flight: &Arc<Flight>, bytes: Bytes) -> Self {
        let (held, left, bytes) = (flight.begin(), bytes.len(), Vec::from(bytes));
        let stored = held
            .charge(left, Need::Unconditional)
            .and_then(|()| held.with(|transfer| (transfer.bytes, transfer.moved_at) = (bytes, Some(Instant::now()))));
        stored.expect("a transfer is cut off only once it waits for the client");
        Self { held, left }
    }

    /// The next bytes; `None` if the response was cut off.
    fn step(&mut self) -> Option<Bytes> {
        let step = self.held.with(|transfer| {
            transfer.moved_at = Some(Instant::now());
            let from = transfer.bytes.len() - self.left;
            // A slice would keep all of the bytes alive.
            Bytes::copy_from_slice(&transfer.bytes[from..][..self.left.min(PROGRESS_BYTES)])
        });
        step.ok().inspect(|step| self.left -= step.len())
    }
}

impl HttpBody for Sending {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        let mut part = match this.current.take() {
            Some(part) => part,
            None => match ready!(Pin::new(&mut this.rest).poll_frame(context)) {
                Some(Ok(frame)) if frame.data_ref().is_some_and(|bytes| bytes.len() >= COUNTED_FROM) => {
                    Part::new(&this.flight, frame.into_data().expect("it is data"))
                }
                other => return Poll::Ready(other),
            },
        };
        let step = part.step().map(Frame::data);
        this.current = (part.left > 0).then_some(part);
        let cut_off = || axum::Error::new("the client stopped reading while other requests needed the memory");
        Poll::Ready(Some(step.ok_or_else(cut_off)))
    }

    fn is_end_stream(&self) -> bool {
        self.current.is_none() && self.rest.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let left = self.current.as_ref().map_or(0, |part| part.left as u64);
        let rest = self.rest.size_hint().exact();
        rest.map_or_else(SizeHint::default, |rest| SizeHint::with_exact(left + rest))
    }
}
