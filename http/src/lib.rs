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
//! let database = plimsoll::Plimsoll::builder().in_memory().open().await?;
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
//! let service = plimsoll_http::router(database.clone(), plimsoll_http::Access::Open);
//! let serving = tokio::spawn(plimsoll_http::serve(listener, service));
//! // ... until it is enough:
//! serving.abort();
//! database.shutdown().await;
//! # Ok(())
//! # }
//! ```

mod aborts;
mod access;
mod actions;
mod arguments;
mod batch;
mod bodies;
mod buffered;
mod call;
mod caller;
mod conditions;
mod connections;
mod data;
mod dry_run;
mod exact;
mod feed_lags;
mod feeds;
mod figures;
mod flight;
mod health;
#[doc(hidden)]
pub mod history;
mod jobs;
mod limits;
mod live;
mod metrics;
mod noting;
mod offload;
mod openapi;
mod origin;
#[cfg(test)]
mod overload;
mod overview;
mod parameters;
mod problem;
mod query;
mod quota;
#[doc(hidden)]
pub mod rows;
mod scan;
mod schema;
mod server;
#[doc(hidden)]
pub mod shown;
mod streams;
mod subscriptions;
mod tables;
mod tokens;
mod transport;
#[doc(hidden)]
pub mod typed;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::http::header::{CACHE_CONTROL, CONNECTION};
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::{from_fn, from_fn_with_state, map_response};
use axum::response::Response;
use axum::routing::{get, post, put};
use plimsoll::Plimsoll;
use plimsoll::role::Role;
use tokio::net::TcpListener;
use tokio_rustls::rustls::ServerConfig;
use tower::util::MapResponseLayer;

pub use access::Access;
pub use arguments::CallError;
pub use call::call;
use connections::{Connections, StreamQuota};
use flight::Flight;
use limits::{BODY_BYTES_MAX, Timeouts, connections_max, subscriptions_max};
use metrics::Requests;
use origin::Origins;
pub use origin::{InvalidOrigin, Origin};
use problem::Problem;
pub use query::query;
use quota::Quota;
pub use tokens::{InvalidTokens, Tokens};

#[cfg(doctest)]
#[doc = include_str!("../../docs/guide/end-users.md")]
struct EndUsersGuide;

/// What every request needs.
struct Door {
    database: Plimsoll,
    requests: Requests,
    flight: Arc<Flight>,
    /// For requests that come through an application's own server.
    streams: StreamQuota,
    subscriptions: Arc<Quota>,
    body_timeout: Duration,
    origins: Origins,
    overview: overview::Latest,
}

/// The API of a database with its settings. All routers and listeners of one `Api`, and of its
/// clones, share the limits that follow from the database's memory budget.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use plimsoll_http::{Access, Api};
///
/// let database = plimsoll::Plimsoll::builder().in_memory().open().await?;
/// let api = Api::new(database.clone()).allow_origins(["http://localhost:3000".parse()?]);
/// let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
/// let serving = tokio::spawn(async move { api.serve(listener, None, api.router(Access::Machine)).await });
/// # serving.abort();
/// # database.shutdown().await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Api {
    database: Plimsoll,
    connections: Arc<Connections>,
    subscriptions: Arc<Quota>,
    flight: Arc<Flight>,
    body_timeout: Duration,
    origins: Origins,
}

impl Api {
    /// An API that allows no other origin.
    pub fn new(database: Plimsoll) -> Self {
        let connections_max = connections_max(budget_bytes(&database));
        Self::limited(database, connections_max, Timeouts::default())
    }

    fn limited(database: Plimsoll, connections_max: usize, timeouts: Timeouts) -> Self {
        Self {
            connections: Connections::new(connections_max, timeouts),
            subscriptions: Quota::new(subscriptions_max(budget_bytes(&database))),
            flight: Flight::new(database.budget().answers_bytes(), timeouts.stalled),
            body_timeout: timeouts.body,
            origins: Origins::default(),
            // Raw writes can correct a failed migration. Functions wait where they are evaluated.
            database: database.bypassing_migrations(),
        }
    }

    /// Lets web pages of exactly these origins read and write, as far as their [`Access`] goes.
    #[must_use]
    pub fn allow_origins(self, origins: impl IntoIterator<Item = Origin>) -> Self {
        let origins = Origins(origins.into_iter().collect());
        Self { origins, ..self }
    }

    /// Like [`router`], with these settings.
    pub fn router(&self, access: Access) -> Router {
        routes(self.clone(), access)
    }

    /// Like [`serve`], or with `tls` like [`serve_tls`], within this API's limit of connections.
    ///
    /// # Errors
    ///
    /// Connections can no longer be accepted.
    pub async fn serve(&self, listener: TcpListener, tls: Option<ServerConfig>, router: Router) -> std::io::Result<()> {
        server::serve(&self.connections, listener, tls, router).await
    }
}

/// The memory budget of the replicas in this process, if there are any.
fn budget_bytes(database: &Plimsoll) -> Option<usize> {
    Some(database.budget().bytes()).filter(|bytes| *bytes < usize::MAX)
}

/// All paths: health, status and metrics for all clients, data for those that `access` allows.
///
/// A node's handle answers for that node; one on a database elsewhere, for all nodes that it asks.
///
/// Watches and live queries end only with the database. So with a server that waits for its open
/// responses, shut the database down when the signal comes, and not after the server has returned.
pub fn router(database: Plimsoll, access: Access) -> Router {
    Api::new(database).router(access)
}

fn routes(api: Api, access: Access) -> Router {
    let database = api.database;
    let cors = api.origins.cors(matches!(access, Access::Machine));
    let requests = Requests::default();
    let door = Arc::new(Door {
        flight: api.flight,
        streams: api.connections.streams.clone(),
        subscriptions: api.subscriptions,
        body_timeout: api.body_timeout,
        origins: api.origins,
        database: database.impatient(),
        requests: requests.clone(),
        overview: overview::Latest::default(),
    });
    let needs = |role: Role| from_fn_with_state((Arc::clone(&door), access.clone(), role), access::check);
    let reading = Router::new()
        .route("/v1/dry-run/call/{thunk}", post(dry_run::call))
        .route("/v1/dry-run/txn", post(dry_run::operations))
        .route("/v1/kv/", get(data::get))
        .route("/v1/kv/{*key}", get(data::get))
        .route("/v1/history/{*key}", get(history::get))
        .route("/v1/scan", get(scan::scan))
        .route("/v1/query/{name}", get(query::answer).post(query::answer))
        .route("/v1/live", post(live::several))
        .route("/v1/live/{name}", get(live::one))
        .route("/v1/openapi.json", get(openapi::openapi))
        .route("/v1/thunks", get(call::thunks))
        .route("/v1/transactions/{id}", get(call::status))
        .route("/v1/transactions/{id}/trace", get(call::trace))
        .route("/v1/watch", get(watch::watch))
        .route_layer(needs(Role::Reader));
    let writing = Router::new()
        .route("/v1/batch", post(batch::answer))
        .route("/v1/call/{thunk}", post(call::answer))
        .route("/v1/feeds/{name}/acknowledge", post(feeds::acknowledge))
        .route("/v1/feeds/{name}/next", post(feeds::next))
        .route("/v1/ids", post(call::new_id))
        .route("/v1/kv/", put(data::put).patch(data::patch).delete(data::delete))
        .route("/v1/kv/{*key}", put(data::put).patch(data::patch).delete(data::delete))
        .route("/v1/transactions/{id}/resolve", post(call::resolve))
        .route("/v1/txn", post(call::operations))
        .route_layer(needs(Role::Writer));
    Router::new()
        .route("/", get(health::page))
        .route("/livez", get(health::live))
        .route("/readyz", get(health::ready))
        .route("/status", get(health::status))
        .route("/status/cluster", get(overview::cluster))
        .route("/metrics", get(metrics::metrics))
        .merge(reading)
        .merge(writing)
        .route_layer(from_fn(move |request, next| {
            metrics::measured(requests.clone(), request, next)
        }))
        .fallback(problem::no_such_path)
        .method_not_allowed_fallback(problem::no_such_method)
        .layer((
            cors,
            MapResponseLayer::new(uncached),
            DefaultBodyLimit::max(BODY_BYTES_MAX),
        ))
        .with_state(door)
}

/// A cache may keep a response that does not forbid it (RFC 9111), and would then answer a strict
/// read or a probe with the past. A stream of events forbids it already.
fn uncached(mut response: Response) -> Response {
    let header = response.headers_mut().entry(CACHE_CONTROL);
    header.or_insert(HeaderValue::from_static("no-store"));
    response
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
        .layer((closing, MapResponseLayer::new(uncached)))
}

/// Answers requests until the process ends, or the future is dropped. Connections have timeouts,
/// and may take half of the files that the process may have open, up to 16,384. Beyond that, a new
/// connection replaces the one that has been idle for longest.
///
/// # Errors
///
/// Connections can no longer be accepted.
pub async fn serve(listener: TcpListener, router: Router) -> std::io::Result<()> {
    let connections = Connections::new(connections_max(None), Timeouts::default());
    server::serve(&connections, listener, None, router).await
}

/// As [`serve`], over TLS: HTTPS. [`Plimsoll::tls`] has the configuration of a node.
///
/// # Errors
///
/// Connections can no longer be accepted.
pub async fn serve_tls(listener: TcpListener, tls: ServerConfig, router: Router) -> std::io::Result<()> {
    let connections = Connections::new(connections_max(None), Timeouts::default());
    server::serve(&connections, listener, Some(tls), router).await
}
