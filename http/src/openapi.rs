//! `GET /v1/openapi.json`: a description of the interface, from which programs make clients. The
//! registered functions and tables are in it, with their types.

use plimsoll::transaction::ThunkId;
use plimsoll_core::record::legacy::WRAPPER_NAME;
use plimsoll_core::thunk::interface::{Interface, Signature};
use plimsoll_core::thunk::schema::types::Type;
use plimsoll_core::thunk::{Guarded, Level, Refuse, Registry, Reserve, Resolve, Thunk};
use serde_json::{Value as Json, json};

use crate::caller::Caller;
use crate::schema::schema;

/// What is the same for all databases.
const FIXED: &str = include_str!("openapi.json");

/// Thunks by which clients in Rust make staged transactions, and what has paths of its own.
const INNER: [&str; 9] = [
    Level::THUNK,
    <plimsoll_core::thunk::administer::Administer as plimsoll::thunk::Thunk>::NAME,
    plimsoll_core::table::deletion::DeleteLater::NAME,
    plimsoll_core::feed::Advance::NAME,
    WRAPPER_NAME,
    Guarded::NAME,
    Refuse::NAME,
    Reserve::NAME,
    Resolve::NAME,
];

fn is_inner(thunk: &str) -> bool {
    INNER.contains(&thunk) || thunk.starts_with("plimsoll.action.")
}

/// `GET /v1/openapi.json`.
pub(crate) async fn openapi(caller: Caller) -> axum::Json<Json> {
    axum::Json(description(
        &caller.database.registry(),
        |name| caller.sees(name),
        |table| caller.sees_table(table),
    ))
}

fn description(registry: &Registry, is_shown: impl Fn(&str) -> bool, has_table: impl Fn(&str) -> bool) -> Json {
    let mut description: Json = serde_json::from_str(FIXED).expect("the tests read it");
    description["info"]["version"] = json!(env!("CARGO_PKG_VERSION"));
    let prefer = json!({ "$ref": "#/components/parameters/prefer" });
    let fixed = description["components"]["schemas"].as_object().into_iter().flatten();
    let fixed = Vec::from_iter(fixed.map(|(name, _)| name.as_str()));
    let has_function = |id: &ThunkId| !is_inner(&id.name) && is_shown(&id.name);
    let interface = Interface::of(registry, &has_function, &has_table, &fixed);
    add_types(&interface, &mut description["components"]["schemas"]);
    for thunk in &interface.thunks {
        let name = format!("{}@{}", thunk.id.name, thunk.id.version);
        let [arguments, output, aborted] = types_of(thunk, &interface);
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
                    "409": aborted,
                    "default": { "$ref": "#/components/responses/problem" },
                },
            },
        });
    }
    for query in &interface.queries {
        let (name, [arguments, output, aborted]) = (&query.id.name, types_of(query, &interface));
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
        let methods = &mut description["paths"][format!("/v1/query/{name}")];
        methods["get"]["responses"]["409"] = aborted;
        methods["post"] = json!({
            "operationId": format!("post-query.{name}"),
            "summary": format!("The result of {name}, for arguments that are too long for a URL"),
            "parameters": [mode, prefer],
            "requestBody": { "content": { "application/json": { "schema": arguments } } },
            "responses": methods["get"]["responses"],
        });
    }
    description
}

/// Adds the named types, and for each table an entry of a scan.
fn add_types(
    Interface {
        definitions, tables, ..
    }: &Interface,
    schemas: &mut Json,
) {
    for one in definitions {
        schemas[&one.name] = schema(&one.body, definitions);
    }
    for table in tables {
        let properties = [("key", &table.key), ("value", &table.row)].map(|(name, part)| {
            let prefix = if *part == Type::Raw { "raw_" } else { "" };
            (format!("{prefix}{name}"), schema(part, definitions))
        });
        // OpenAPI allows few characters in the name of a component.
        let name = String::from_iter(table.name.chars().map(|letter| match letter {
            _ if letter.is_ascii_alphanumeric() || "._-".contains(letter) => letter.to_string(),
            _ => format!("_{:x}_", u32::from(letter)),
        }));
        schemas[format!("table.{name}")] = json!({ "type": "object", "properties": Json::from_iter(properties) });
    }
}

/// The schemas of the arguments and the output, and the response to an abort.
fn types_of(function: &Signature, interface: &Interface) -> [Json; 3] {
    let of = |part| schema(part, &interface.definitions);
    let detail = json!({ "anyOf": Json::from_iter(function.refusals.iter().map(of)) });
    let problem =
        json!({ "allOf": [{ "$ref": "#/components/schemas/Problem" }, { "properties": { "detail": detail } }] });
    let content = json!({ "application/json": { "schema": problem } });
    let aborted = json!({ "description": "The function aborted, and changed nothing", "content": content });
    [of(&function.arguments), of(&function.output), aborted]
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
                route if route.starts_with("/v1/feeds/") => route.to_owned(),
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
        let description = description(&Registry::with_builtins(), |_| true, |_| true);
        let mut found = Vec::new();
        references(&description, &mut found);
        for reference in &found {
            let place = reference.strip_prefix('#').expect("it is in this document");
            assert!(description.pointer(place).is_some(), "{reference}");
        }
        assert!(found.len() > 50, "{found:?}");
    }
}
