//! The result of a query function.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use plimsoll::Plimsoll;
use plimsoll::key::Value;
use plimsoll::query::ReadMode;
use plimsoll::runtime::Answered;
use plimsoll::thunk::FormatError;
use plimsoll_core::thunk::query::query_id;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::arguments::{CallError, Called, Handling};
use crate::call::output_of;
use crate::caller::Caller;
use crate::flight::Need;
use crate::parameters::{Parameters, Segment, Text, read_mode};
use crate::problem::Problem;
use crate::{Door, offload};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct QueryParameters {
    args: Option<String>,
    mode: Option<String>,
}

pub(crate) fn show(database: &Plimsoll, name: &str, answered: &Answered<Value>) -> Result<Json, FormatError> {
    let (thunk, mut json) = (query_id(name), json!({ "at": answered.at.to_string() }));
    json["output"] = output_of(&database.registry(), &thunk, &answered.output)
        .map_err(|error| FormatError::Output { thunk, error })?;
    Ok(json)
}

/// Runs a query function by its name, with arguments in JSON. Returns its `output`, and the
/// snapshot as `at`.
///
/// # Errors
///
/// There is no output, or JSON has no form for it.
pub async fn query(database: &Plimsoll, mode: ReadMode, name: &str, arguments: &str) -> Result<Json, CallError> {
    let called = Called::query(database, name, arguments)?;
    called.check_fields().await?;
    let answered = called.database.query_encoded(mode, name, called.arguments).await?;
    Ok(show(database, name, &answered)?)
}

/// `GET /v1/query/NAME`, or `POST` with the arguments as its body.
pub(crate) async fn answer(
    State(door): State<Arc<Door>>,
    caller: Caller,
    Segment(name): Segment,
    Parameters(QueryParameters { args, mode }): Parameters<QueryParameters>,
    handling: Handling,
    Text(body): Text,
) -> Result<Response, Problem> {
    let arguments = match (args.as_deref(), body.as_str()) {
        (None, "") => "{}",
        (Some(arguments), "") | (None, arguments) => arguments,
        (Some(_), _) => return Err(Problem::bad("give the arguments either in `args` or as the body")),
    };
    let mode = read_mode(mode.as_deref())?;
    caller.check_function(&name)?;
    let called = Called::query(&caller.database, &name, arguments)?;
    called.check(handling).await?;
    let answered = called.database.query_encoded(mode, &name, called.arguments).await;
    let answered = answered.map_err(|error| caller.concealed(error))?;
    let (bytes, database) = (answered.output.as_bytes().len(), caller.database.clone());
    let waiting = door.flight.hold(bytes, Need::Required)?;
    let body = offload::convert(bytes, move || Ok(show(&database, &name, &answered)?.to_string())).await?;
    drop(waiting);
    door.flight.check(body.len())?;
    Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
}
