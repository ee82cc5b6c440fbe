//! Keys and values: one of them as it is, many in JSON.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use plimsoll::codec::without_annex;
use plimsoll::key::Value;
use plimsoll::protocol::{Query, ReadMode, Scan};
use plimsoll::runtime::Rows;
use plimsoll::thunk::{Delete, Operator, Put};

use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::access::Allowed;
use crate::parameters::{Form, Parameters, Span, identity};
use crate::problem::Problem;
use crate::typed::Typed;
use crate::{Door, shown};

/// Entries of one answer, unless the request says otherwise, and at most.
const LIMIT: usize = 100;
const LIMIT_MAX: usize = 10_000;

/// A page ends once it has so many bytes of JSON. Reading and writing it takes about the second number.
const PAGE_BYTES: (usize, usize) = (2 << 20, 8 << 20);

/// The headers that say which snapshot was read, and where the value was written.
const AT: &str = "plimsoll-at";
const TIMESTAMP: &str = "plimsoll-timestamp";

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

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ScanParameters {
    #[serde(default)]
    mode: Option<String>,
    #[serde(default)]
    hex: bool,
    #[serde(default)]
    number: bool,
    /// Only the rows of this table, with their types.
    table: Option<String>,
    prefix: Option<String>,
    from: Option<String>,
    to: Option<String>,
    /// The `next` of the answer before.
    after: Option<String>,
    limit: Option<usize>,
}

fn mode(text: Option<&str>) -> Result<ReadMode, Problem> {
    let mode = text.map_or(Ok(ReadMode::Strict), str::parse);
    mode.map_err(|error| Problem::bad(format!("`mode`: {error}")))
}

/// `GET /v1/kv/KEY`: the value as it is.
pub(crate) async fn get(
    State(door): State<Arc<Door>>,
    Allowed(database): Allowed,
    Path(key): Path<String>,
    Parameters(Get {
        mode: how,
        hex,
        number,
        table,
    }): Parameters<Get>,
) -> Result<Response, Problem> {
    let mut typed = Typed::default();
    let key = match &table {
        Some(table) => {
            typed = Typed::of(&database).await;
            typed.key(&database, table, &key).await?.map_err(Problem::bad)?
        }
        None => Form { hex, number }.key(&key)?,
    };
    let Rows { at, answer } = database.read(mode(how.as_deref())?, Query::keys([key.clone()])).await?;
    let at = (AT, at.to_string());
    let Some(found) = answer.keys.into_iter().next().flatten() else {
        let problem = Problem::new(StatusCode::NOT_FOUND, format!("there is nothing at {key}"));
        return Ok(([at], problem).into_response());
    };
    if table.is_some() {
        let row = typed.row(&key, Some(&found.value)).to_string().into_bytes();
        let (json, timestamp) = (
            ("content-type", "application/json".to_owned()),
            (TIMESTAMP, found.timestamp.to_string()),
        );
        return Ok((
            [at, timestamp, json],
            door.flight.hold(2 * row.len()).await?.into_body(row),
        )
            .into_response());
    }
    let bytes = match number {
        true => {
            let number = Operator::number(&found.value).map_err(|error| Problem::bad(format!("{key}: {error}")))?;
            number.to_string().into_bytes()
        }
        false => without_annex(found.value.as_bytes()).to_vec(),
    };
    let body = door.flight.hold(2 * bytes.len()).await?.into_body(bytes);
    Ok(([at, (TIMESTAMP, found.timestamp.to_string())], body).into_response())
}

/// `PUT /v1/kv/KEY`: the body is the value.
pub(crate) async fn put(
    Allowed(database): Allowed,
    Path(key): Path<String>,
    Parameters(form): Parameters<Form>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<axum::Json<Json>, Problem> {
    let key = form.key(&key)?;
    let value = match form.number {
        true => {
            let number = str::from_utf8(&body).ok().and_then(|text| text.trim().parse().ok());
            Operator::of_number(number.ok_or_else(|| Problem::bad("the body is not a 64-bit integer"))?)
        }
        false => Value::new(&body),
    };
    let entries = vec![(key, value)];
    let id = identity(&headers, &database)?;
    let committed = database.submit_as(id, &Put { entries }).await?;
    Ok(axum::Json(shown::committed(committed.id, committed.timestamp)))
}

/// `DELETE /v1/kv/KEY`.
pub(crate) async fn delete(
    Allowed(database): Allowed,
    Path(key): Path<String>,
    Parameters(form): Parameters<Form>,
    headers: HeaderMap,
) -> Result<axum::Json<Json>, Problem> {
    let keys = vec![form.key(&key)?];
    let id = identity(&headers, &database)?;
    let committed = database.submit_as(id, &Delete { keys }).await?;
    let mut json = shown::committed(committed.id, committed.timestamp);
    json["removed"] = json!(committed.output > 0);
    Ok(axum::Json(json))
}

/// `GET /v1/scan`: entries in the order of keys, page by page at one snapshot.
pub(crate) async fn scan(
    State(door): State<Arc<Door>>,
    Allowed(database): Allowed,
    Parameters(parameters): Parameters<ScanParameters>,
) -> Result<Response, Problem> {
    let ScanParameters {
        mode: how,
        hex,
        number,
        table,
        prefix,
        from,
        to,
        after,
        limit,
    } = parameters;
    let form = Form { hex, number };
    let limit = limit.unwrap_or(LIMIT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(Problem::bad(format!("`limit` must be from 1 to {LIMIT_MAX}")));
    }
    let mut typed = table.as_ref().map(|_| Typed::default());
    let mut scan = Scan::forward(
        Span {
            table,
            prefix,
            from,
            to,
        }
        .range(form)?,
        limit,
    );
    if let Some(last) = after {
        let last = Form { hex: true, ..form }.key(&last)?;
        scan.range = scan.range.beyond(&last, scan.direction);
    }
    let snapshot = database.snapshot(mode(how.as_deref())?).await?;
    let held = door.flight.hold(PAGE_BYTES.1).await?;
    let (mut found, mut count, mut next) = (snapshot.scan(scan), 0, None);
    let mut page = format!(r#"{{"at":"{}","entries":["#, snapshot.at()).into_bytes();
    while next.is_none()
        && let Some((key, versioned)) = found.next().await?
    {
        let mut entry = match &mut typed {
            Some(typed) => typed.row(&key, Some(&versioned.value)),
            None => json!({ "key": key, "value": form.json(&versioned.value) }),
        };
        entry["timestamp"] = json!(versioned.timestamp.to_string());
        page.extend((count > 0).then_some(b','));
        serde_json::to_writer(&mut page, &entry).expect("a vector takes everything");
        count += 1;
        next = (count == limit || page.len() >= PAGE_BYTES.0).then(|| Value::new(key.as_bytes()).hex());
    }
    page.extend(format!(r#"],"next":{}}}"#, json!(next)).bytes());
    Ok(([(CONTENT_TYPE, "application/json")], held.into_body(page)).into_response())
}
