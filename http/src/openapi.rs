//! `GET /v1/openapi.json`: a description of the interface, from which programs make clients. The
//! thunks that are registered are in it, each with the types of its arguments and its output.

use erased_serde::Deserializer;
use plimsoll::thunk::{Guarded, Level, Refuse, Registry, Reserve, Resolve, Thunk, Wrapped};
use plimsoll::transaction::ThunkId;
use plimsoll_core::internal::reads::query_id;
use serde_json::{Value as Json, json};

use crate::caller::Caller;
use crate::schema::Schemas;

/// What is the same for all databases.
const FIXED: &str = include_str!("openapi.json");

/// Thunks by which clients in Rust make staged transactions, and what has paths of its own.
const INNER: [&str; 8] = [
    Level::THUNK,
    <plimsoll_core::internal::Administer as plimsoll::thunk::Thunk>::NAME,
    plimsoll_core::internal::DeleteLater::NAME,
    Wrapped::NAME,
    Guarded::NAME,
    Refuse::NAME,
    Reserve::NAME,
    Resolve::NAME,
];

/// `GET /v1/openapi.json`.
pub(crate) async fn openapi(caller: Caller) -> axum::Json<Json> {
    axum::Json(description(&caller.database.registry(), |name| caller.sees(name)))
}

fn description(registry: &Registry, is_shown: impl Fn(&str) -> bool) -> Json {
    let mut description: Json = serde_json::from_str(FIXED).expect("the tests read it");
    description["info"]["version"] = json!(env!("CARGO_PKG_VERSION"));
    let prefer = json!({ "$ref": "#/components/parameters/prefer" });
    for thunk in registry
        .ids()
        .filter(|thunk| !INNER.contains(&&*thunk.name) && is_shown(&thunk.name))
    {
        let name = format!("{}@{}", thunk.name, thunk.version);
        let [arguments, output] = types_of(registry, thunk, &mut description);
        let committed = json!({
            "allOf": [
                { "$ref": "#/components/schemas/Committed" },
                { "type": "object", "properties": { "output": output }, "required": ["output"] },
            ],
        });
        let body = json!({ "required": true, "content": { "application/json": { "schema": arguments } } });
        description["paths"][format!("/v1/dry-run/call/{name}")] = json!({
            "post": {
                "operationId": format!("dry-run.{name}"),
                "summary": format!("Show what {name} would do"),
                "parameters": [{ "$ref": "#/components/parameters/mode" }, prefer],
                "requestBody": body,
                "responses": {
                    "200": { "$ref": "#/components/responses/dryRun" },
                    "default": { "$ref": "#/components/responses/problem" },
                },
            },
        });
        description["paths"][format!("/v1/call/{name}")] = json!({
            "post": {
                "operationId": name,
                "summary": format!("Run {name}"),
                "parameters": [{ "$ref": "#/components/parameters/id" }, prefer],
                "requestBody": body,
                "responses": {
                    "200": {
                        "description": "The transaction committed",
                        "content": { "application/json": { "schema": committed } },
                    },
                    "default": { "$ref": "#/components/responses/problem" },
                },
            },
        });
    }
    for name in registry.queries().filter(|name| is_shown(name)) {
        let [arguments, output] = types_of(registry, &query_id(name), &mut description);
        let args = json!({ "name": "args", "in": "query", "content": { "application/json": { "schema": arguments } } });
        let properties = json!({ "at": { "type": "string" }, "output": output });
        let answered =
            json!({ "schema": { "type": "object", "properties": properties, "required": ["at", "output"] } });
        let mode = json!({ "$ref": "#/components/parameters/mode" });
        for (path, parameters, media, summary) in [
            ("query", json!([args, mode, prefer]), "application/json", "The result"),
            ("live", json!([args, prefer]), "text/event-stream", "Each new result"),
        ] {
            description["paths"][format!("/v1/{path}/{name}")] = json!({
                "get": {
                    "operationId": format!("{path}.{name}"),
                    "summary": format!("{summary} of {name}"),
                    "parameters": parameters,
                    "responses": {
                        "200": { "description": summary, "content": { media: answered } },
                        "default": { "$ref": "#/components/responses/problem" },
                    },
                },
            });
        }
    }
    description
}

/// The schemas of the arguments and the output. The types that they name go into `description`.
fn types_of(registry: &Registry, thunk: &ThunkId, description: &mut Json) -> [Json; 2] {
    // Names of components have no `@`.
    let prefix = |part| format!("{}.v{}.{part}", thunk.name, thunk.version);
    let (arguments, named) = Schemas::of(&prefix(""), |reader| {
        registry
            .arguments_from(thunk, &mut <dyn Deserializer>::erase(reader))
            .is_ok()
    });
    let (output, more) = Schemas::of(&prefix("output."), |reader| {
        registry
            .output_from(thunk, &mut <dyn Deserializer>::erase(reader))
            .is_ok()
    });
    for (name, schema) in named.into_iter().chain(more) {
        description["components"]["schemas"][name] = schema;
    }
    [arguments, output]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every path under `/v1/` that the router has, as it names them.
    #[plimsoll::prelude::query(name = "one")]
    fn one(_: &mut plimsoll::thunk::Evaluation<'_>) -> Result<u8, plimsoll::transaction::Abort> {
        Ok(1)
    }

    #[test]
    fn every_path_is_described() {
        let description = description(
            Registry::with_builtins().query::<One>().expect("it is the only one"),
            |_| true,
        );
        let routes = include_str!("lib.rs").split(".route(\"").skip(1);
        let routes = routes.filter_map(|rest| rest.split('"').next());
        let mut count = 0;
        for route in routes.filter(|route| route.starts_with("/v1/")) {
            count += 1;
            let path = match route {
                "/v1/call/{thunk}" => "/v1/call/plimsoll.put@1".to_owned(),
                "/v1/dry-run/call/{thunk}" => "/v1/dry-run/call/plimsoll.put@1".to_owned(),
                "/v1/kv/" => "/v1/kv/{key}".to_owned(),
                route => route.replace("{*key}", "{key}").replace("{name}", "one"),
            };
            assert!(description["paths"][&path].is_object(), "{route}");
        }
        assert!(count > 10, "{count}");
    }

    #[test]
    fn every_reference_leads_somewhere() {
        fn references(json: &Json, found: &mut Vec<String>) {
            match json {
                Json::Object(parts) => {
                    found.extend(parts.get("$ref").and_then(Json::as_str).map(str::to_owned));
                    parts.values().for_each(|part| references(part, found));
                }
                Json::Array(parts) => parts.iter().for_each(|part| references(part, found)),
                _ => {}
            }
        }
        let description = description(&Registry::with_builtins(), |_| true);
        let mut found = Vec::new();
        references(&description, &mut found);
        for reference in &found {
            let place = reference.strip_prefix('#').expect("it is in this document");
            assert!(description.pointer(place).is_some(), "{reference}");
        }
        assert!(found.len() > 50, "{found:?}");
    }
}
