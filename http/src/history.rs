//! The history of a row, over HTTP and as the JSON that the command line prints too.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use plimsoll::key::{Key, Value};
use plimsoll::runtime::ReadError;
use plimsoll::table::RowChange;
use plimsoll::time::Hlc;
use plimsoll_core::codec::{Datum, decode_value};
use plimsoll_core::table::history::reading::{Changes, Wanted};
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};

use crate::Door;
use crate::caller::Allowed;
use crate::limits::PAGE_BYTES;
use crate::parameters::{Parameters, Segment, read_mode};
use crate::problem::Problem;
use crate::typed::Typed;

/// Changes of one answer, unless the request says otherwise, and at most.
const LIMIT: usize = 100;
const LIMIT_MAX: usize = 1_000;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HistoryParameters {
    table: String,
    mode: Option<String>,
    /// The `next` of the answer before.
    before: Option<String>,
    limit: Option<usize>,
    /// The row of this time is wanted, and not its changes.
    at: Option<String>,
}

/// `GET /v1/history/KEY`.
pub(crate) async fn get(
    State(door): State<Arc<Door>>,
    Allowed(database): Allowed,
    Segment(key): Segment,
    Parameters(asked): Parameters<HistoryParameters>,
) -> Result<Response, Problem> {
    let mode = read_mode(asked.mode.as_deref())?;
    let mut typed = Typed::for_clients(&database).await;
    let row = typed.key(&database, &asked.table, &key).await?.map_err(Problem::bad)?;
    let json = match &asked.at {
        Some(_) if asked.before.is_some() || asked.limit.is_some() => {
            return Err(Problem::bad("`at` gives one row, so remove `before` and `limit`"));
        }
        Some(at) => {
            let found = database.stored_row_at(mode, &row, moment(at)?).await;
            let Some(found) = found.map_err(not_read)? else {
                let reason = format!("there was nothing at {row}");
                return Err(Problem::new(StatusCode::NOT_FOUND, reason));
            };
            typed.row(&row, Some(&found))
        }
        None => {
            let found = database.stored_history(mode, &row, asked.wanted()?).await;
            shown(&mut typed, &row, &found.map_err(not_read)?)
        }
    };
    let body = json.to_string();
    door.flight.check(body.len())?;
    Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
}

impl HistoryParameters {
    fn wanted(&self) -> Result<Wanted, Problem> {
        let limit = self.limit.unwrap_or(LIMIT);
        if !(1..=LIMIT_MAX).contains(&limit) {
            return Err(Problem::bad(format!("`limit` must be from 1 to {LIMIT_MAX}")));
        }
        let before = self.before.as_deref().map(str::parse).transpose();
        Ok(Wanted {
            before: before.map_err(|error| Problem::bad(format!("`before`: {error}")))?,
            limit,
            bytes: PAGE_BYTES,
        })
    }
}

fn moment(text: &str) -> Result<Hlc, Problem> {
    let unix_millis = text.parse().ok().map(Hlc::from_unix_millis);
    unix_millis
        .or_else(|| text.parse().ok())
        .ok_or_else(|| Problem::bad("`at` must be milliseconds since 1970, or a snapshot bound such as 58912345678.3"))
}

/// Asking again does not bring a history that was never kept, or is gone.
fn not_read(error: ReadError) -> Problem {
    match error {
        ReadError::Row(_) => Problem::new(StatusCode::GONE, error),
        error => error.into(),
    }
}

/// The changes of a row with their values as they were stored, and the `next` one to ask for.
pub fn shown(typed: &mut Typed, row: &Key, found: &Changes) -> Json {
    let changes = found.changes.iter().map(|change| shown_change(typed, row, change));
    let last = found.changes.last().filter(|_| found.has_more);
    json!({
        "changes": Vec::from_iter(changes),
        "next": last.map(|last| last.timestamp.to_string()),
    })
}

fn shown_change(typed: &mut Typed, row: &Key, change: &RowChange<Value>) -> Json {
    let argument = |(name, value): &(String, Value)| {
        let shown = decode_value::<Datum>(value).map_or_else(|_| json!(value), |datum| json!(datum));
        (name.clone(), shown)
    };
    let mut json = json!({
        "timestamp": change.timestamp.to_string(),
        "unix_ms": change.timestamp.hlc.unix_millis(),
        "kind": change.kind,
        "id_prefix": change.id_prefix,
        "thunk": change.thunk,
        "build": change.build,
        "caller": change.caller,
        "arguments": Map::from_iter(change.arguments.iter().map(argument)),
    });
    for (name, value) in [("before", &change.before), ("after", &change.after)] {
        let Some(value) = value else { continue };
        match typed.row(row, Some(value)).get_mut("value") {
            Some(shown) => json[name] = shown.take(),
            None => json[format!("raw_{name}")] = json!(value),
        }
    }
    json
}
