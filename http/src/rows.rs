//! Writes of typed rows: `PUT` and `PATCH` with `table`, and the JSON that they take.

use std::fmt;

use axum::body::Bytes;
use axum::http::header::ETAG;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use plimsoll::Plimsoll;
use plimsoll::runtime::SubmitError;
use plimsoll::transaction::ThunkId;
use plimsoll_core::table::input::Input;
use plimsoll_core::table::put_rows::{Cause, Change, PutRows, Rejected, Request};
use serde::de::{Deserializer, Error, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::conditions::{Conditions, etag};
use crate::parameters::identity;
use crate::problem::Problem;
use crate::typed::Typed;
use crate::{offload, shown};

/// A level of JSON takes up to three of the 128 levels that a call may have.
const DEPTH_MAX: usize = 40;

/// Parses JSON, and keeps all digits of its numbers.
///
/// # Errors
///
/// It is not one value of JSON, or is nested too deeply.
pub fn parse_json(text: &str) -> serde_json::Result<Input> {
    input_of(serde_json::from_str(text)?, 0)
}

fn input_of(json: &RawValue, depth: usize) -> serde_json::Result<Input> {
    if depth > DEPTH_MAX {
        return Err(Error::custom(format_args!(
            "the JSON is nested more than {DEPTH_MAX} levels deep"
        )));
    }
    let text = json.get();
    Ok(match text.as_bytes().first() {
        Some(b'{') => serde_json::Deserializer::from_str(text).deserialize_map(Object { depth })?,
        Some(b'[') => {
            let elements = serde_json::from_str::<Vec<&RawValue>>(text)?.into_iter();
            let elements = elements.map(|element| input_of(element, depth + 1));
            Input::List(elements.collect::<Result<_, _>>()?)
        }
        Some(b'"') => Input::Text(serde_json::from_str(text)?),
        Some(b'n') => Input::Null,
        Some(b't' | b'f') => Input::Bool(text == "true"),
        _ => Input::Number(text.to_owned()),
    })
}

/// Keeps a name that stands twice, so that the row's type refuses it.
struct Object {
    depth: usize,
}

impl<'de> Visitor<'de> for Object {
    type Value = Input;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Input, A::Error> {
        let mut entries = Vec::new();
        while let Some((name, value)) = map.next_entry()? {
            let value = input_of(value, self.depth + 1).map_err(Error::custom)?;
            entries.push((Input::Text(name), value));
        }
        Ok(Input::Map(entries))
    }
}

/// The row that a request names.
pub(crate) struct Target {
    pub(crate) table: String,
    /// In JSON, where a text needs no quotes.
    pub(crate) key: String,
}

/// Submits the [`Request`] that `request` makes of the body.
pub(crate) async fn write(
    database: &Plimsoll,
    Target { table, key }: Target,
    request: fn(Change) -> Request,
    headers: &HeaderMap,
    body: Bytes,
) -> Result<Response, Problem> {
    let id = identity(headers, database)?;
    let expected = Conditions::of(headers)?.of_write()?;
    if !database.registry().contains(&ThunkId::of::<PutRows>()) {
        let reason = format!("this program has no table {table:?}; register it");
        return Err(Problem::refused(StatusCode::NOT_FOUND, &reason));
    }
    let parse = move |body: Bytes| {
        let text = str::from_utf8(&body).map_err(|error| Problem::bad(format!("the body is not UTF-8: {error}")))?;
        parse_json(text).map_err(|error| Problem::bad(format!("the body is not JSON: {error}")))
    };
    let input = offload::convert(body.len(), move || parse(body)).await?;
    let mut typed = Typed::for_writing(database, &table).await;
    let key = typed.key(database, &table, &key).await?.map_err(Problem::bad)?;
    let request = request(Change { key, input, expected });
    let committed = database.submit_as(id, &PutRows { table, request }).await;
    let committed = committed.map_err(problem_of)?;
    let json = shown::committed(committed.id, committed.timestamp);
    Ok(([(ETAG, etag(committed.timestamp))], axum::Json(json)).into_response())
}

fn problem_of(error: SubmitError) -> Problem {
    let rejected = error.reason::<Rejected>();
    let problem = Problem::from(error);
    let status = match rejected.map(|rejected| rejected.cause) {
        None => return problem,
        Some(Cause::Invalid) => StatusCode::BAD_REQUEST,
        Some(Cause::Missing) => StatusCode::NOT_FOUND,
        Some(Cause::Unexpected) => StatusCode::PRECONDITION_FAILED,
        Some(Cause::Differs | Cause::Conflict) => StatusCode::CONFLICT,
    };
    problem.with_status(status).without_detail()
}
