//! What is answered where there is no answer: a status, and in JSON why and what to do.

use axum::http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use plimsoll::Refusal;
use plimsoll::runtime::{DryRunError, QueryError, ReadError, ResolveError, SubmitError, WatchError};
use plimsoll::thunk::FormatError;
use plimsoll_engine::executor::SnapshotError;
use serde_json::{Value as Json, json};

use crate::{aborts, shown};

/// Why there is no answer.
#[derive(Debug)]
pub(crate) struct Problem {
    pub(crate) status: StatusCode,
    json: Json,
    /// What stands in for a reason that may quote stored data.
    kind: Option<&'static str>,
}

impl Problem {
    fn of(status: StatusCode, json: Json) -> Self {
        Self {
            status,
            json,
            kind: None,
        }
    }

    pub(crate) fn new(status: StatusCode, reason: impl ToString) -> Self {
        Self::of(status, json!({ "reason": reason.to_string() }))
    }

    /// The request had no effect.
    pub(crate) fn refused(status: StatusCode, reason: &str) -> Self {
        Self::of(status, json!({ "outcome": "refused", "reason": reason }))
    }

    /// A limit of the server is reached, and the request had no effect.
    pub(crate) fn busy(reason: &str) -> Self {
        Self::refused(StatusCode::SERVICE_UNAVAILABLE, reason)
    }

    /// The request may have taken effect.
    pub(crate) fn unknown(id: Option<String>, reason: &str) -> Self {
        let json = json!({ "outcome": "unknown", "id": id, "reason": reason });
        Self::of(StatusCode::GATEWAY_TIMEOUT, json)
    }

    pub(crate) fn reason(&self) -> &Json {
        &self.json["reason"]
    }

    pub(crate) fn into_parts(self) -> (StatusCode, Json) {
        (self.status, self.json)
    }

    /// As a token for functions only may see it.
    pub(crate) fn concealed(mut self) -> Self {
        if let Some(kind) = self.kind {
            aborts::conceal(kind, &mut self.json);
        }
        self
    }

    pub(crate) fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    /// For a typed refusal that is no part of the API.
    pub(crate) fn without_detail(mut self) -> Self {
        if let Some(fields) = self.json.as_object_mut() {
            fields.remove("detail");
        }
        self
    }

    /// The request cannot be used.
    pub(crate) fn bad<T: ToString>(reason: T) -> Self {
        Self::new(StatusCode::BAD_REQUEST, reason)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let header = match self.status {
            StatusCode::UNAUTHORIZED => Some([(WWW_AUTHENTICATE, "Bearer")]),
            StatusCode::SERVICE_UNAVAILABLE => Some([(RETRY_AFTER, "1")]),
            _ => None,
        };
        (self.status, header, axum::Json(self.json)).into_response()
    }
}

impl From<SubmitError> for Problem {
    fn from(error: SubmitError) -> Self {
        let status = match &error {
            SubmitError::Aborted { .. } if !error.may_have_happened() => StatusCode::CONFLICT,
            SubmitError::Aborted { .. } | SubmitError::Unknown { .. } => StatusCode::GATEWAY_TIMEOUT,
            SubmitError::Invalid(_) | SubmitError::Arguments(_) => StatusCode::BAD_REQUEST,
            SubmitError::Refused(refusal) => of_refusal(refusal),
            SubmitError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let kind = match &error {
            SubmitError::Aborted { abort, .. } => aborts::kind(abort),
            SubmitError::KeysChange { .. } => Some("key_missed"),
            _ => None,
        };
        let json = shown::not_answered(&error);
        Self { status, json, kind }
    }
}

impl From<ReadError> for Problem {
    fn from(error: ReadError) -> Self {
        let status = match &error {
            ReadError::Refused(refusal) => of_refusal(refusal),
            ReadError::Snapshot(SnapshotError::Collected { .. }) => StatusCode::GONE,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error)
    }
}

impl From<DryRunError> for Problem {
    fn from(error: DryRunError) -> Self {
        match error {
            DryRunError::NotRun(error) => error.into(),
            DryRunError::Invalid(_) | DryRunError::Arguments(_) => Self::bad(error),
            DryRunError::NotRegistered(_) => Self::new(StatusCode::NOT_FOUND, error),
            _ => Self::new(StatusCode::INTERNAL_SERVER_ERROR, error),
        }
    }
}

impl From<QueryError> for Problem {
    fn from(error: QueryError) -> Self {
        let status = match error {
            QueryError::NotRun(error) => return error.into(),
            QueryError::Aborted { .. } => StatusCode::CONFLICT,
            QueryError::NotRegistered(_) => StatusCode::NOT_FOUND,
            QueryError::NotLive(_) => StatusCode::BAD_REQUEST,
            QueryError::TooManyLive => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let kind = match &error {
            QueryError::Aborted { abort, .. } => aborts::kind(abort),
            _ => None,
        };
        let json = shown::not_queried(&error);
        Self { status, json, kind }
    }
}

impl From<WatchError> for Problem {
    fn from(error: WatchError) -> Self {
        let status = match &error {
            WatchError::Refused(refusal) => of_refusal(refusal),
            WatchError::Collected { .. } => StatusCode::GONE,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error)
    }
}

impl From<ResolveError> for Problem {
    fn from(error: ResolveError) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, error)
    }
}

impl From<FormatError> for Problem {
    fn from(error: FormatError) -> Self {
        match error {
            FormatError::UnknownThunk(_) => Self::new(StatusCode::NOT_FOUND, error),
            _ => Self::bad(error),
        }
    }
}

fn of_refusal(refusal: &Refusal) -> StatusCode {
    match refusal {
        Refusal::NotAllowed { .. } | Refusal::OutOfScope { .. } => StatusCode::FORBIDDEN,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

pub(crate) async fn no_such_path(uri: Uri) -> Problem {
    let reason = format!("no such path: {}; docs/reference/http.md lists all paths", uri.path());
    Problem::new(StatusCode::NOT_FOUND, reason)
}

pub(crate) async fn no_such_method(uri: Uri) -> Problem {
    let reason = format!(
        "{} does not support this method; docs/reference/http.md lists all paths",
        uri.path()
    );
    Problem::new(StatusCode::METHOD_NOT_ALLOWED, reason)
}
