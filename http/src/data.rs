//! Single keys, with their values as they are.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::header::{CONTENT_RANGE, CONTENT_TYPE, ETAG};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use plimsoll::key::{Key, Value};
use plimsoll::query::Query;
use plimsoll::runtime::Rows;
use plimsoll::thunk::{Delete, Gave, Operation, Operator, Put};
use plimsoll_core::codec::value::annex::plain_at;
use plimsoll_core::table::put_rows::Request;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::caller::Allowed;
use crate::conditions::{Conditions, etag};
use crate::parameters::{AT, Form, Parameters, Segment, TIMESTAMP, identity, read_mode};
use crate::problem::Problem;
use crate::rows::{self, Target};
use crate::typed::Typed;
use crate::{Door, shown};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Get {
    #[serde(default)]
    mode: Option<String>,
    #[serde(default)]
    hex: bool,
    #[serde(default)]
    number: bool,
    /// The key is one of this table, and the row is shown with its types.
    table: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Write {
    hex: bool,
    number: bool,
    /// The key is one of this table, and the body is a row in JSON.
    table: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Patch {
    table: String,
}

/// The key in a path. The empty key needs `hex`, because an unset variable is the likelier cause.
fn key_in_path(form: Form, text: &str) -> Result<Key, Problem> {
    if text.is_empty() && !form.hex {
        let reason = "the path has no key; to name the empty key, add `hex=true`";
        return Err(Problem::new(StatusCode::NOT_FOUND, reason));
    }
    form.key(text)
}

/// `GET /v1/kv/KEY`: the value as it is.
pub(crate) async fn get(
    State(door): State<Arc<Door>>,
    Allowed(database): Allowed,
    Segment(key): Segment,
    headers: HeaderMap,
    Parameters(Get {
        mode: how,
        hex,
        number,
        table,
    }): Parameters<Get>,
) -> Result<Response, Problem> {
    let (mode, conditions) = (read_mode(how.as_deref())?, Conditions::of(&headers)?);
    let mut typed = Typed::default();
    let key = match &table {
        Some(table) => {
            typed = Typed::for_clients(&database).await;
            typed.key(&database, table, &key).await?.map_err(Problem::bad)?
        }
        None => key_in_path(Form { hex, number }, &key)?,
    };
    let Rows { at, answer } = database.read(mode, Query::keys([key.clone()])).await?;
    let at = (AT, at.to_string());
    let Some(found) = answer.keys.into_iter().next().flatten() else {
        let problem = Problem::new(StatusCode::NOT_FOUND, format!("there is nothing at {key}"));
        return Ok(([at], problem).into_response());
    };
    let version = (
        [at, (TIMESTAMP, found.timestamp.to_string())],
        [(ETAG, etag(found.timestamp))],
    );
    if conditions.is_not_modified(found.timestamp)? {
        return Ok((StatusCode::NOT_MODIFIED, version, ()).into_response());
    }
    let bytes = match (&table, number) {
        (Some(_), _) => typed.row(&key, Some(&found.value)).to_string().into_bytes(),
        (None, true) => {
            let number = Operator::number(&found.value).map_err(|error| Problem::bad(format!("{key}: {error}")))?;
            number.to_string().into_bytes()
        }
        (None, false) => plain_at(&key, &found.value).to_vec(),
    };
    door.flight.check(bytes.len())?;
    let json = table.map(|_| [(CONTENT_TYPE, "application/json")]);
    Ok((version, json, bytes).into_response())
}

/// `PUT /v1/kv/KEY`: the body is the value, or a table's row.
pub(crate) async fn put(
    Allowed(database): Allowed,
    Segment(key): Segment,
    Parameters(Write { hex, number, table }): Parameters<Write>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Problem> {
    if headers.contains_key(CONTENT_RANGE) {
        return Err(Problem::bad(
            "a value is written whole, so `Content-Range` is not supported",
        ));
    }
    if let Some(table) = table {
        if hex || number {
            return Err(Problem::bad("a row and its key are JSON, so remove `hex` and `number`"));
        }
        return rows::write(&database, Target { table, key }, Request::Put, &headers, body).await;
    }
    let key = key_in_path(Form { hex, number }, &key)?;
    let value = match number {
        true => {
            let number = str::from_utf8(&body).ok().and_then(|text| text.trim().parse().ok());
            Operator::of_number(number.ok_or_else(|| Problem::bad("the body is not a 64-bit integer"))?)
        }
        false => Value::new(&body),
    };
    drop(body);
    let (id, conditions) = (identity(&headers, &database)?, Conditions::of(&headers)?);
    let (id, timestamp) = match conditions.is_empty() {
        true => {
            let entries = vec![(key, value)];
            let committed = database.submit_as(id, &Put { entries }).await?;
            (committed.id, committed.timestamp)
        }
        false => {
            let committed = conditions.submit(&database, id, Operation::put(key, value)).await?;
            (committed.id, committed.timestamp)
        }
    };
    Ok(([(ETAG, etag(timestamp))], axum::Json(shown::committed(id, timestamp))).into_response())
}

/// `PATCH /v1/kv/KEY`: the body has the fields to change in a table's row.
pub(crate) async fn patch(
    Allowed(database): Allowed,
    Segment(key): Segment,
    Parameters(Patch { table }): Parameters<Patch>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Problem> {
    rows::write(&database, Target { table, key }, Request::Update, &headers, body).await
}

/// `DELETE /v1/kv/KEY`.
pub(crate) async fn delete(
    Allowed(database): Allowed,
    Segment(key): Segment,
    Parameters(form): Parameters<Form>,
    headers: HeaderMap,
) -> Result<axum::Json<Json>, Problem> {
    let key = key_in_path(form, &key)?;
    let (id, conditions) = (identity(&headers, &database)?, Conditions::of(&headers)?);
    let (mut json, is_removed) = match conditions.is_empty() {
        true => {
            let committed = database.submit_as(id, &Delete { keys: vec![key] }).await?;
            (
                shown::committed(committed.id, committed.timestamp),
                committed.output > 0,
            )
        }
        false => {
            let committed = conditions.submit(&database, id, Operation::Delete { key }).await?;
            let is_removed = committed.output.contains(&Gave::Removed(true));
            (shown::committed(committed.id, committed.timestamp), is_removed)
        }
    };
    json["removed"] = json!(is_removed);
    Ok(axum::Json(json))
}
