//! What a transaction would do at a snapshot, without submitting it.
//!
//! Dry runs have paths of their own and not a parameter, because a node of an earlier release would
//! ignore the parameter and commit.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use plimsoll::runtime::DryRun;
use plimsoll::thunk::Gave;
use plimsoll_core::thunk::details::detail_of;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::arguments::{Called, Handling};
use crate::call::{operations_of, output_of, results};
use crate::caller::Allowed;
use crate::flight::Need;
use crate::limits::PAGE_BYTES;
use crate::parameters::{Form, Parameters, Segment, Text, read_mode};
use crate::problem::Problem;
use crate::{Door, offload};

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
    let (thunk, bytes) = (
        called.thunk,
        run.outcome.as_ref().map_or(0, |output| output.as_bytes().len()),
    );
    respond(&door, run, bytes, move |output| output_of(&registry, &thunk, output)).await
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
    let bytes = run.outcome.iter().flatten().map(|gave| match gave {
        Gave::Value(Some(value)) => value.as_bytes().len(),
        _ => 1,
    });
    let bytes = bytes.sum();
    respond(&door, run, bytes, |output| Ok(results(output))).await
}

async fn respond<O: Send + 'static>(
    door: &Door,
    run: DryRun<O>,
    output_bytes: usize,
    show: impl FnOnce(&O) -> Result<Json, String> + Send + 'static,
) -> Result<Response, Problem> {
    let writes = run.writes.iter();
    let writes =
        writes.map(|(key, value)| key.as_bytes().len() + value.as_ref().map_or(0, |value| value.as_bytes().len()));
    let bytes = output_bytes + writes.sum::<usize>();
    let waiting = door.flight.hold(bytes, Need::Required)?;
    let body = offload::convert(bytes, move || Ok(text_of(&run, show))).await?;
    drop(waiting);
    door.flight.check(body.len())?;
    Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
}

fn text_of<O>(run: &DryRun<O>, show: impl FnOnce(&O) -> Result<Json, String>) -> String {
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
    json.to_string()
}
