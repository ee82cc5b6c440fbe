//! The bytes of the bodies that are on their way in or out, within the node's memory budget.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Bytes, HttpBody};
use axum::extract::Request;
use axum::http::StatusCode;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::BODY_BYTES_MAX;
use crate::problem::Problem;

/// Smaller bodies are not counted. The number of connections bounds them.
const COUNTED_FROM: usize = 4 << 10;

/// How long a request waits for room before it is refused.
const PATIENCE: Duration = Duration::from_secs(2);

/// Counts kibibytes.
#[derive(Debug)]
pub(crate) struct Flight {
    free: Arc<Semaphore>,
    kib_max: usize,
}

/// Room for a body, until this is dropped.
pub(crate) struct Held(Option<OwnedSemaphorePermit>);

/// A body that keeps its room until it is sent.
struct Sent {
    bytes: Vec<u8>,
    _held: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for Sent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Flight {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let kib_max = bytes_max >> 10;
        Self {
            free: Arc::new(Semaphore::new(kib_max)),
            kib_max,
        }
    }

    /// Waits for room for so many bytes.
    pub(crate) async fn hold(&self, bytes: usize) -> Result<Held, Problem> {
        if bytes < COUNTED_FROM {
            return Ok(Held(None));
        }
        let held = Arc::clone(&self.free).acquire_many_owned((bytes >> 10).min(self.kib_max) as u32);
        let held = timeout(PATIENCE, held).await.map_err(|_| {
            let reason = "too many large requests and answers are in flight at this node; try again later";
            Problem::refused(StatusCode::SERVICE_UNAVAILABLE, reason)
        })?;
        Ok(Held(held.ok()))
    }
}

/// The bytes that the body of a request takes while it is parsed and submitted.
pub(crate) fn bytes_of(request: &Request) -> usize {
    let length = request.body().size_hint().upper();
    2 * length.map_or(BODY_BYTES_MAX, |length| length.min(BODY_BYTES_MAX as u64) as usize)
}

impl Held {
    /// Makes a body that keeps as much of this room as it takes.
    pub(crate) fn into_body(self, bytes: Vec<u8>) -> Bytes {
        let _held = self
            .0
            .and_then(|mut all| all.split((bytes.len() >> 10).min(all.num_permits())));
        Bytes::from_owner(Sent { bytes, _held })
    }
}
