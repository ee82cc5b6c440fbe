//! `POST /v1/batch`: several independent transactions in one request.

use std::sync::atomic::{AtomicUsize, Ordering};

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::future::join_all;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};

use crate::arguments::Handling;
use crate::call::{Step, requested, run_operations, transaction_of};
use crate::caller::Caller;
use crate::conditions::Conditions;
use crate::limits::{BATCH_TRANSACTIONS_MAX, PAGE_BYTES};
use crate::parameters::{IDEMPOTENCY_KEY, NoParameters, Text, transaction_id};
use crate::problem::Problem;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Batch<'a> {
    /// Each is parsed by itself, so that a wrong one does not refuse the others.
    #[serde(borrow)]
    transactions: Vec<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Item<'a> {
    id: Option<String>,
    call: Option<String>,
    /// Absent and `null` are the same: the arguments of a thunk that has none.
    #[serde(borrow)]
    arguments: Option<&'a RawValue>,
    operations: Option<Vec<Step>>,
}

pub(crate) async fn answer(
    caller: Caller,
    _: NoParameters,
    headers: HeaderMap,
    Text(body): Text,
) -> Result<Response, Problem> {
    Conditions::forbid(&headers)?;
    if headers.contains_key(IDEMPOTENCY_KEY) {
        return Err(Problem::bad(
            "a batch has no Idempotency-Key; give each of its transactions an `id`",
        ));
    }
    let Batch { transactions } = serde_json::from_str(&body).map_err(Problem::bad)?;
    if transactions.len() > BATCH_TRANSACTIONS_MAX {
        let reason = format!(
            "the batch has {} transactions, but the limit is {BATCH_TRANSACTIONS_MAX}; split it",
            transactions.len()
        );
        return Err(Problem::refused(StatusCode::PAYLOAD_TOO_LARGE, &reason));
    }
    let (room, handling) = (AtomicUsize::new(PAGE_BYTES), Handling::of(&headers));
    let result = async |item: &RawValue| shown(run(&caller, item.get(), handling).await, &room);
    let results: Vec<_> = transactions.into_iter().map(result).collect();
    let body = format!(r#"{{"results":[{}]}}"#, join_all(results).await.join(","));
    Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
}

async fn run(caller: &Caller, item: &str, handling: Handling) -> Result<Json, Problem> {
    let item: Item<'_> = serde_json::from_str(item).map_err(Problem::bad)?;
    let id = item.id.as_deref().map(transaction_id).transpose()?;
    match (item.call, item.arguments, item.operations) {
        (Some(thunk), arguments, None) => {
            requested(caller, id, &thunk, arguments.map_or("null", RawValue::get), handling).await
        }
        (None, None, Some(steps)) => {
            caller.check_direct()?;
            let id = id.unwrap_or_else(|| caller.database.next_id());
            run_operations(&caller.database, id, &transaction_of(steps)).await
        }
        _ => Err(Problem::bad(
            "a transaction has either `call` with `arguments`, or `operations`",
        )),
    }
}

/// The text of a result. Its output is left out if the response has no `room` for it.
fn shown(result: Result<Json, Problem>, room: &AtomicUsize) -> String {
    let (status, mut json) = result.map_or_else(Problem::into_parts, |json| (StatusCode::OK, json));
    json["status"] = json!(status.as_u16());
    let text = json.to_string();
    let fits = room.try_update(Ordering::Relaxed, Ordering::Relaxed, |room| {
        room.checked_sub(text.len())
    });
    if fits.is_ok() || json.as_object_mut().and_then(|json| json.remove("output")).is_none() {
        return text;
    }
    json["reason"] =
        json!("the response has no room for this output; to get it, send the transaction again by itself under its id");
    json.to_string()
}
