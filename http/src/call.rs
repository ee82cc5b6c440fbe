//! Transactions: those of any registered thunk, several operations as one, and what became of them.

use axum::http::{HeaderMap, StatusCode};
use plimsoll::Known;
use plimsoll::Plimsoll;
use plimsoll::id::TransactionId;
use plimsoll::key::{Key, Value};
use plimsoll::runtime::SubmitError;
use plimsoll::thunk::{Entry, Expected, Gave, Intent, Operation, Operations, Operator, Registry, Resolution, Written};
use plimsoll::transaction::{Outcome, ThunkId};
use plimsoll_core::codec::without_annex;
use plimsoll_engine::engine::restores::{marking, rewrites_history};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};

use crate::arguments::{CallError, Called, Handling};
use crate::caller::{Allowed, Caller};
use crate::conditions::Conditions;
use crate::exact::{self, Exact};
use crate::parameters::{NoParameters, Segment, Text, given_id, identity, transaction_id};
use crate::problem::Problem;
use crate::shown;

/// Runs a transaction by the name of its thunk. *Given* its arguments in JSON, as `serde_json`
/// writes the thunk's type.
///
/// *Gives* what became of it in JSON, with its `output`; that is absent where JSON has no form for
/// it, and `reason` says why.
///
/// # Errors
///
/// There is no output; the error says whether anything may have happened.
pub async fn call(database: &Plimsoll, id: TransactionId, thunk: &str, arguments: &str) -> Result<Json, CallError> {
    let called = Called::thunk(database, thunk, arguments)?;
    called.check_fields().await?;
    submit(called, id).await
}

/// The same for a request, which need not name an id.
pub(crate) async fn requested(
    caller: &Caller,
    id: Option<TransactionId>,
    thunk: &str,
    arguments: &str,
    handling: Handling,
) -> Result<Json, Problem> {
    caller.check_function(thunk)?;
    let called = Called::thunk(&caller.database, thunk, arguments)?;
    if marking(&called.thunk, &called.arguments).is_some() {
        let reason = "no client may restore over HTTP, or change the marks of a restore; use `plimsoll restore`";
        return Err(Problem::refused(StatusCode::FORBIDDEN, reason));
    }
    if rewrites_history(&called.thunk, &called.arguments) {
        let reason = "no client may change the history of rows over HTTP; use `plimsoll history --forget`";
        return Err(Problem::refused(StatusCode::FORBIDDEN, reason));
    }
    called.check(handling).await?;
    let id = match id {
        Some(id) => id,
        None => caller.database.id_for_encoded(&called.thunk, &called.arguments).await,
    };
    submit(called, id).await.map_err(|error| caller.concealed(error))
}

async fn submit(
    Called {
        database,
        thunk,
        arguments,
        ..
    }: Called<'_>,
    id: TransactionId,
) -> Result<Json, CallError> {
    let registry = database.registry();
    let settled = database.submit_encoded(id, thunk.clone(), arguments).await?;
    match settled.outcome {
        Outcome::Committed(output) => {
            let mut json = shown::committed(settled.id, settled.effective);
            // It has taken effect, whether its output can be shown or not.
            match output_of(&registry, &thunk, &output) {
                Ok(output) => json["output"] = output,
                Err(reason) => json["reason"] = json!(reason),
            }
            Ok(json)
        }
        Outcome::Aborted(abort) => {
            let (id, timestamp) = (settled.id, settled.effective);
            Err(SubmitError::Aborted { id, timestamp, abort }.into())
        }
    }
}

/// `POST /v1/call/THUNK`: a transaction. The body is its arguments.
pub(crate) async fn answer(
    caller: Caller,
    Segment(thunk): Segment,
    _: NoParameters,
    headers: HeaderMap,
    Text(body): Text,
) -> Result<axum::Json<Json>, Problem> {
    Conditions::forbid(&headers)?;
    let (id, handling) = (given_id(&headers)?, Handling::of(&headers));
    Ok(axum::Json(requested(&caller, id, &thunk, &body, handling).await?))
}

pub(crate) fn output_of(registry: &Registry, thunk: &ThunkId, output: &Value) -> Result<Json, String> {
    let mut text = Vec::new();
    let mut writer = serde_json::Serializer::with_formatter(&mut text, Exact::default());
    let written = registry.output_into(thunk, output, &mut <dyn erased_serde::Serializer>::erase(&mut writer));
    written.map_err(|error| error.to_string())?;
    let text = String::from_utf8(text).expect("JSON is UTF-8");
    exact::parse(&text).map_err(|error| error.to_string())
}

/// `GET /v1/thunks`: what can be called.
pub(crate) async fn thunks(caller: Caller) -> axum::Json<Json> {
    let registry = caller.database.registry();
    let thunks = registry
        .ids()
        .filter(|thunk| caller.sees(&thunk.name) && !registry.is_internal(thunk));
    let thunks = thunks.map(|thunk| format!("{}@{}", thunk.name, thunk.version));
    let queries = registry.queries().filter(|name| caller.sees(name));
    axum::Json(json!({ "thunks": thunks.collect::<Vec<_>>(), "queries": Vec::from_iter(queries) }))
}

/// The call for which an id is wanted, written as in a batch.
#[derive(Deserialize)]
struct Intended<'a> {
    call: String,
    #[serde(borrow)]
    arguments: Option<&'a RawValue>,
}

/// `POST /v1/ids`: an id for a transaction, to be sent with it as `Idempotency-Key`. A body that
/// names no call is ignored.
pub(crate) async fn new_id(caller: Caller, body: Result<Text, Problem>) -> Result<axum::Json<Json>, Problem> {
    let body = body.map(|Text(body)| body).unwrap_or_default();
    let id = match serde_json::from_str(&body) {
        Ok(Intended { call, arguments }) => {
            caller.check_function(&call)?;
            let called = Called::thunk(&caller.database, &call, arguments.map_or("null", RawValue::get))?;
            caller.database.id_for_encoded(&called.thunk, &called.arguments).await
        }
        Err(_) => caller.database.next_id(),
    };
    Ok(axum::Json(json!({ "id": id.to_string() })))
}

/// One of the operations of `POST /v1/txn`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub(crate) enum Step {
    Get {
        key: Key,
    },
    Put {
        key: Key,
        value: Value,
    },
    Delete {
        key: Key,
    },
    /// Adds to the number that is there.
    Add {
        key: Key,
        number: i64,
    },
    /// Refuses the whole transaction unless this is there; none: nothing.
    Expect {
        key: Key,
        /// It is required, because JavaScript leaves out a value that is `undefined`.
        #[serde(deserialize_with = "Option::deserialize")]
        value: Option<Value>,
    },
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Steps {
    operations: Vec<Step>,
}

impl From<Step> for Operation {
    fn from(step: Step) -> Self {
        match step {
            Step::Get { key } => Self::Get { key },
            Step::Put { key, value } => Self::put(key, value),
            Step::Delete { key } => Self::Delete { key },
            Step::Add { key, number } => Self::Write(Entry {
                key,
                value: Operator::of_number(number),
                on_conflict: Intent::Append(Operator::Add),
            }),
            Step::Expect { key, value } => Self::Expect {
                key,
                expected: value.map_or(Expected::Absent, Expected::Value),
            },
        }
    }
}

/// The transaction that a body of `POST /v1/txn` describes.
pub(crate) fn operations_of(body: &str) -> Result<Operations, Problem> {
    let steps: Steps = serde_json::from_str(body).map_err(Problem::bad)?;
    Ok(transaction_of(steps.operations))
}

pub(crate) fn transaction_of(steps: Vec<Step>) -> Operations {
    let operations = steps.into_iter().map(Operation::from).collect();
    Operations { operations }
}

/// The result of each operation.
pub(crate) fn results(output: &[Gave]) -> Json {
    let gave = |gave: &Gave| match gave {
        Gave::Value(value) => json!(value.as_ref().map(|value| Value::new(without_annex(value.as_bytes())))),
        Gave::Written(Written::Number(number)) => json!(number),
        Gave::Removed(removed) => json!(removed),
        Gave::Written(_) | Gave::Met => json!(true),
    };
    output.iter().map(gave).collect()
}

/// `POST /v1/txn`: several operations, all or none.
pub(crate) async fn operations(
    Allowed(database): Allowed,
    _: NoParameters,
    headers: HeaderMap,
    Text(body): Text,
) -> Result<axum::Json<Json>, Problem> {
    Conditions::forbid(&headers)?;
    let operations = operations_of(&body)?;
    drop(body);
    let id = identity(&headers, &database)?;
    Ok(axum::Json(run_operations(&database, id, &operations).await?))
}

pub(crate) async fn run_operations(
    database: &Plimsoll,
    id: TransactionId,
    operations: &Operations,
) -> Result<Json, Problem> {
    let committed = database.submit_as(id, operations).await?;
    let mut json = shown::committed(committed.id, committed.timestamp);
    json["output"] = results(&committed.output);
    Ok(json)
}

/// `GET /v1/transactions/ID`: what is known of it.
pub(crate) async fn status(caller: Caller, Segment(id): Segment) -> Result<axum::Json<Json>, Problem> {
    /// An outcome may take a megabyte, and replicas find them faster than they are shown.
    static AT_ONCE: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(8);
    let (id, _permit) = (transaction_id(&id)?, AT_ONCE.acquire().await);
    let status = caller.database.status(id).await.map_err(SubmitError::from)?;
    let mut json = shown::status(id, &status);
    if let Known::Settled { outcome, .. } = &status.known
        && let Outcome::Aborted(abort) = outcome
        && json["outcome"] == "aborted"
    {
        caller.conceal(abort, &mut json);
    }
    Ok(axum::Json(json))
}

/// `GET /v1/transactions/ID/trace`: where its time went, as the node tells that has issued it.
pub(crate) async fn trace(Allowed(database): Allowed, Segment(id): Segment) -> Result<axum::Json<Json>, Problem> {
    let id = transaction_id(&id)?;
    let trace = database.trace(id).await.map_err(SubmitError::from)?;
    let trace = trace.ok_or_else(|| {
        let reason = format!("no reachable node issued {id} recently");
        Problem::new(StatusCode::NOT_FOUND, reason)
    })?;
    let mut json = shown::trace(&trace);
    json["id"] = json!(id.to_string());
    Ok(axum::Json(json))
}

/// `POST /v1/transactions/ID/resolve`: ends the doubt about it, by cancelling it if it has no
/// outcome yet.
pub(crate) async fn resolve(
    caller: Caller,
    Segment(id): Segment,
    _: NoParameters,
) -> Result<axum::Json<Json>, Problem> {
    let id = transaction_id(&id)?;
    let resolution = caller.database.resolve(id).await?;
    let mut json = shown::resolution(&resolution);
    if let Resolution::Aborted { abort, .. } = &resolution {
        caller.conceal(abort, &mut json);
    }
    json["id"] = json!(id.to_string());
    Ok(axum::Json(json))
}
