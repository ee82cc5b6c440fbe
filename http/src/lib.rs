//! Plimsoll over HTTP: transactions and reads in JSON for programs in any language, and what
//! operators watch.
//!
//! [`router`] makes a service of a database, wherever its replicas are. A program adds it to its
//! own `axum` application or [serves](serve) it by itself; `plimsoll serve --http ADDRESS:PORT`
//! does so for a node. `docs/reference/http.md` describes every path, with examples.
//!
//! ```
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let database = plimsoll::Plimsoll::builder().open().await?;
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
//! let service = plimsoll_http::router(database.clone(), plimsoll_http::Access::Open);
//! let serving = tokio::spawn(plimsoll_http::serve(listener, service));
//! // ... until it is enough:
//! serving.abort();
//! database.shutdown().await;
//! # Ok(())
//! # }
//! ```

mod access;
mod call;
mod data;
mod flight;
mod health;
mod metrics;
mod openapi;
mod parameters;
mod places;
mod problem;
mod schema;
pub mod shown;
mod tls;
pub mod typed;
mod watch;

use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::http::StatusCode;
use axum::http::header::CONNECTION;
use axum::middleware::{from_fn, from_fn_with_state, map_response};
use axum::response::Response;
use axum::routing::{get, post, put};
use plimsoll::Plimsoll;
use plimsoll::limits::VALUE_BYTES_MAX;
use plimsoll::role::Role;
use tokio::net::TcpListener;
use tokio_rustls::rustls::ServerConfig;

pub use access::{Access, InvalidTokens, Tokens};
pub use call::{CallError, call};
use metrics::Requests;
use places::serve_within_limit;
use problem::Problem;

/// Bytes of a request at most: those of the largest value, each written in JSON as six characters.
const BODY_BYTES_MAX: usize = 6 * VALUE_BYTES_MAX + (64 << 10);

/// What every request needs.
struct Door {
    database: Plimsoll,
    requests: Requests,
    flight: flight::Flight,
}

/// All paths: health, status and metrics for all clients, data for those that `access` allows.
///
/// A node's handle answers for that node; one on a database elsewhere, for all nodes that it asks.
pub fn router(database: Plimsoll, access: Access) -> Router {
    let requests = Requests::default();
    let door = Arc::new(Door {
        flight: flight::Flight::new(database.budget().answers_bytes()),
        database: database.impatient(),
        requests: requests.clone(),
    });
    let needs = |role: Role| from_fn_with_state((Arc::clone(&door), access.clone(), role), access::check);
    let reading = Router::new()
        .route("/v1/kv/{*key}", get(data::get))
        .route("/v1/scan", get(data::scan))
        .route("/v1/openapi.json", get(openapi::openapi))
        .route("/v1/thunks", get(call::thunks))
        .route("/v1/transactions/{id}", get(call::status))
        .route("/v1/transactions/{id}/trace", get(call::trace))
        .route("/v1/watch", get(watch::watch))
        .route_layer(needs(Role::Reader));
    let writing = Router::new()
        .route("/v1/call/{thunk}", post(call::answer))
        .route("/v1/ids", post(call::new_id))
        .route("/v1/kv/{*key}", put(data::put).delete(data::delete))
        .route("/v1/transactions/{id}/resolve", post(call::resolve))
        .route("/v1/txn", post(call::operations))
        .route_layer(needs(Role::Writer));
    Router::new()
        .route("/", get(health::page))
        .route("/livez", get(health::live))
        .route("/readyz", get(health::ready))
        .route("/status", get(health::status))
        .route("/metrics", get(metrics::metrics))
        .merge(reading)
        .merge(writing)
        .route_layer(from_fn(move |request, next| {
            metrics::measured(requests.clone(), request, next)
        }))
        .fallback(problem::no_such_path)
        .method_not_allowed_fallback(problem::no_such_method)
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .with_state(door)
}

/// What a node answers until its database is open: it is alive, and not ready.
#[doc(hidden)]
pub fn while_opening() -> Router {
    let opening = async || {
        Problem::refused(
            StatusCode::SERVICE_UNAVAILABLE,
            "starting: the data directory is being opened",
        )
    };
    // The next request of a client may find the database.
    let closing = map_response(async |response: Response| ([(CONNECTION, "close")], response));
    Router::new()
        .route("/livez", get(health::live))
        .fallback(opening)
        .layer(closing)
}

/// Answers requests until the process ends, or the future is dropped. Connections may take half of
/// the files that the process may have open; further ones wait.
///
/// # Errors
///
/// Connections can no longer be accepted.
pub async fn serve(listener: TcpListener, router: Router) -> std::io::Result<()> {
    serve_within_limit(listener, router).await
}

/// As [`serve`], over TLS: HTTPS. [`Plimsoll::tls`] has the configuration of a node.
///
/// # Errors
///
/// Connections can no longer be accepted.
pub async fn serve_tls(listener: TcpListener, tls: ServerConfig, router: Router) -> std::io::Result<()> {
    serve_within_limit(tls::TlsListener::new(listener, tls), router).await
}
