//! What a request says in its address, its headers and its body.

use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::HeaderMap;
use axum::http::request::Parts;
use percent_encoding::percent_decode_str;
use plimsoll::Plimsoll;
use plimsoll::id::{NoTransactionId, TransactionId};
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::query::ReadMode;
use plimsoll::thunk::Operator;
use plimsoll_core::codec::value::annex::plain_at;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};

use crate::problem::Problem;
use crate::typed::{Typed, within};

/// The header that names a transaction, so that it takes effect once however often it is sent.
pub(crate) const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// The header by which a client that was cut off from a watch says what it has seen.
pub(crate) const LAST_EVENT_ID: &str = "last-event-id";

/// The headers that say which snapshot was read, and where the value was written.
pub(crate) const AT: &str = "plimsoll-at";
pub(crate) const TIMESTAMP: &str = "plimsoll-timestamp";

/// The header with the cluster's time in Unix milliseconds, from which clients make their ids.
pub(crate) const TIME: &str = "plimsoll-time";

/// The header that says `ask` if an id from `POST /v1/ids` makes a call cheaper.
pub(crate) const IDS: &str = "plimsoll-ids";

/// Refuses a part of a URL that is not UTF-8. Decoding would replace the bytes, and so name other keys.
fn check_utf8(encoded: &str) -> Result<(), Problem> {
    percent_decode_str(encoded).decode_utf8().map(drop).map_err(|_| {
        Problem::bad(format!(
            "`{encoded}` is not UTF-8; to name a key of other bytes, write it in hexadecimal and add `hex=true`"
        ))
    })
}

/// The variable part of the path, decoded. It is empty if the route has none.
pub(crate) struct Segment(pub(crate) String);

impl<S: Send + Sync> FromRequestParts<S> for Segment {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        check_utf8(parts.uri.path())?;
        let found = Path::<Vec<String>>::from_request_parts(parts, state).await;
        let Path(mut found) = found.map_err(|rejection| Problem::bad(rejection.body_text()))?;
        Ok(Self(found.pop().unwrap_or_default()))
    }
}

/// A body that is text.
pub(crate) struct Text(pub(crate) String);

impl<S: Send + Sync> FromRequest<S> for Text {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        let bytes = Bytes::from_request(request, state).await;
        let bytes = bytes.map_err(|rejection| Problem::new(rejection.status(), rejection.body_text()))?;
        let text = String::from_utf8(bytes.into());
        text.map(Self)
            .map_err(|error| Problem::bad(format!("the body must be JSON in UTF-8: {error}")))
    }
}

/// The parameters behind the `?`.
pub(crate) struct Parameters<T>(pub(crate) T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Parameters<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        check_utf8(parts.uri.query().unwrap_or_default())?;
        let found = Query::<T>::from_request_parts(parts, state).await;
        let Query(found) = found.map_err(|rejection| Problem::bad(rejection.body_text()))?;
        Ok(Self(found))
    }
}

/// Refuses parameters on a route that has none, because it would act as if they were not there.
pub(crate) struct NoParameters;

impl<S: Send + Sync> FromRequestParts<S> for NoParameters {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        match parts.uri.query() {
            None | Some("") => Ok(Self),
            Some(query) => Err(Problem::bad(format!(
                "this path takes no parameters, so remove `?{query:.100}`; arguments belong in the body, an id in the \
                 header Idempotency-Key, and a dry run goes to /v1/dry-run/txn or /v1/dry-run/call/THUNK"
            ))),
        }
    }
}

/// How keys and values are written.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Form {
    /// Keys of the address are hexadecimal digits.
    pub(crate) hex: bool,
    /// Values are numbers, as `add` stores them.
    pub(crate) number: bool,
}

impl Form {
    pub(crate) fn key(self, text: &str) -> Result<Key, Problem> {
        match self.hex {
            false => Ok(Key::from(text)),
            true => match Value::from_hex(text) {
                Some(value) => Ok(Key::new(value.as_bytes())),
                None => Err(Problem::bad(format!(
                    "`{text}` is not hexadecimal: give two digits for each byte"
                ))),
            },
        }
    }

    /// A value in JSON.
    pub(crate) fn json(self, key: &Key, value: &Value) -> Json {
        let number = Operator::number(value).ok().filter(|_| self.number);
        number.map_or_else(|| json!(Value::new(plain_at(key, value))), |number| json!(number))
    }
}

/// Which keys.
#[derive(Debug)]
pub(crate) struct Span {
    pub(crate) table: Option<String>,
    pub(crate) prefix: Option<String>,
    pub(crate) from: Option<String>,
    pub(crate) to: Option<String>,
}

impl Span {
    /// With a table, its bounds are the first parts of keys in JSON, whose type `typed` finds out.
    pub(crate) async fn range(
        &self,
        form: Form,
        source: (&Plimsoll, ReadMode),
        typed: Option<&mut Typed>,
    ) -> Result<KeyRange, Problem> {
        let bounds = [&self.prefix, &self.from, &self.to].map(Option::as_deref);
        match self.table.as_deref().zip(typed) {
            Some((table, typed)) => typed.range(source, table, None, bounds).await?.map_err(Problem::bad),
            None => within(
                KeyRange::from(Key::default()),
                bounds,
                |text| form.key(text),
                Problem::bad,
            ),
        }
    }
}

/// The `mode` of a read, which is strict unless the request says otherwise.
pub(crate) fn read_mode(text: Option<&str>) -> Result<ReadMode, Problem> {
    let mode = text.map_or(Ok(ReadMode::Strict), str::parse);
    mode.map_err(|error| Problem::bad(format!("`mode`: {error}")))
}

/// The id of a transaction, as it was told.
pub(crate) fn transaction_id(text: &str) -> Result<TransactionId, Problem> {
    text.parse().map_err(Problem::bad::<NoTransactionId>)
}

/// Under which id a transaction is submitted: a new one, unless the request names one.
pub(crate) fn identity(headers: &HeaderMap, database: &Plimsoll) -> Result<TransactionId, Problem> {
    Ok(given_id(headers)?.unwrap_or_else(|| database.next_id()))
}

/// The id that a request names, if any.
pub(crate) fn given_id(headers: &HeaderMap) -> Result<Option<TransactionId>, Problem> {
    let Some(id) = headers.get(IDEMPOTENCY_KEY) else {
        return Ok(None);
    };
    // The IETF draft of this header has it in quotes.
    let id = String::from_utf8_lossy(id.as_bytes());
    transaction_id(id.strip_prefix('"').and_then(|id| id.strip_suffix('"')).unwrap_or(&id)).map(Some)
}
