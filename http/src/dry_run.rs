//! What a transaction would do at a snapshot, without submitting it.
//!
//! Dry runs have paths of their own and not a parameter, because a node of an earlier release would
//! ignore the parameter and commit.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use plimsoll::runtime::DryRun;
use plimsoll_core::internal::reads::detail_of;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::Door;
use crate::access::Allowed;
use crate::arguments::{Called, Handling};
use crate::call::{operations_of, output_of, results};
use crate::limits::PAGE_BYTES;
use crate::parameters::{Form, Parameters, Segment, Text, read_mode};
use crate::problem::Problem;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DryRunParameters {
    mode: Option<String>,
}

/// `POST /v1/dry-run/call/THUNK`.
pub(crate) async fn call(
    State(door): State<Arc<Door>>,
    Allowed(database): Allowed,
    Segment(thunk): Segment,
    Parameters(DryRunParameters { mode }): Parameters<DryRunParameters>,
    handling: Handling,
    Text(body): Text,
) -> Result<Response, Problem> {
    let (registry, mode) = (database.registry(), read_mode(mode.as_deref())?);
    let called = Called::thunk(&database, &thunk, &body)?;
    called.check(handling).await?;
    let run = called
        .database
        .dry_run_encoded(mode, &called.thunk, &called.arguments)
        .await?;
    respond(&door, run, |output| output_of(&registry, &called.thunk, output))
}

/// `POST /v1/dry-run/txn`.
pub(crate) async fn operations(
    State(door): State<Arc<Door>>,
    Allowed(database): Allowed,
    Parameters(DryRunParameters { mode }): Parameters<DryRunParameters>,
    Text(body): Text,
) -> Result<Response, Problem> {
    let (mode, operations) = (read_mode(mode.as_deref())?, operations_of(&body)?);
    let run = database.dry_run_at(mode, &operations).await?;
    respond(&door, run, |output| Ok(results(output)))
}

fn respond<O>(door: &Door, run: DryRun<O>, show: impl FnOnce(&O) -> Result<Json, String>) -> Result<Response, Problem> {
    let (mut writes, mut bytes) = (Vec::new(), 0);
    for (key, value) in &run.writes {
        if bytes >= PAGE_BYTES {
            break;
        }
        let write = json!({ "key": key, "value": value.as_ref().map(|value| Form::default().json(key, value)) });
        bytes += write.to_string().len();
        writes.push(write);
    }
    let mut json = json!({
        "outcome": if run.outcome.is_ok() { "would commit" } else { "would abort" },
        "at": run.at.to_string(),
        "cost": run.cost,
        "writes_omitted": run.writes.len() - writes.len(),
    });
    json["writes"] = Json::Array(writes);
    match run.outcome.as_ref().map_err(ToString::to_string).and_then(show) {
        Ok(output) => json["output"] = output,
        Err(reason) => json["reason"] = json!(reason),
    }
    if let Some(detail) = run.outcome.as_ref().err().and_then(detail_of) {
        json["detail"] = json!(detail);
    }
    let body = json.to_string();
    door.flight.check(body.len())?;
    Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
}
