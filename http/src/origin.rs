//! Web pages of other origins: which of them may read, and which may write.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, ETAG, HOST, IF_MATCH, IF_NONE_MATCH, ORIGIN, RETRY_AFTER};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri};
use tower_http::cors::{AllowOrigin, CorsLayer};

use crate::arguments::PREFER;
use crate::parameters::{AT, IDEMPOTENCY_KEY, IDS, LAST_EVENT_ID, TIME, TIMESTAMP};
use crate::problem::Problem;

/// How long a browser may remember the answer to a preflight request.
const PREFLIGHT_KEPT: Duration = Duration::from_secs(600);

/// The origin of web pages, such as `https://shop.example.org` or `http://localhost:3000`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin(String);

/// A text that is not an [`Origin`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not an origin; give a scheme, a host and optionally a port, without wildcards or a path, as in \
     https://shop.example.org"
)]
pub struct InvalidOrigin(String);

/// Brings the origin into the form that browsers send: lower case, without the default port.
impl FromStr for Origin {
    type Err = InvalidOrigin;

    fn from_str(text: &str) -> Result<Self, InvalidOrigin> {
        let parsed = || {
            let lower = text.trim().to_ascii_lowercase();
            let uri: Uri = lower.parse().ok()?;
            let (scheme, authority) = (uri.scheme_str()?, uri.authority()?);
            let (host, port) = (authority.host(), authority.port_u16());
            let written = port.map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
            let is_bare = lower.strip_suffix('/').unwrap_or(&lower) == format!("{scheme}://{written}");
            (is_bare && !host.is_empty() && !host.contains('*')).then(|| match (scheme, port) {
                ("http", Some(80)) | ("https", Some(443)) => format!("{scheme}://{host}"),
                _ => format!("{scheme}://{written}"),
            })
        };
        parsed().map(Self).ok_or_else(|| InvalidOrigin(text.to_owned()))
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The origins that the operator has listed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Origins(pub(crate) Arc<[Origin]>);

impl Origins {
    pub(crate) fn lists(&self, origin: &HeaderValue) -> bool {
        self.0.iter().any(|listed| *origin == listed.0)
    }

    /// Answers preflight requests, and lets the listed origins read responses.
    pub(crate) fn cors(&self, may_loopback_read: bool) -> CorsLayer {
        let (origins, name) = (self.clone(), HeaderName::from_static);
        let is_allowed =
            move |origin: &HeaderValue, _: &_| origins.lists(origin) || may_loopback_read && is_loopback_page(origin);
        CorsLayer::new()
            .allow_origin(AllowOrigin::predicate(is_allowed))
            .allow_methods([
                Method::GET,
                Method::HEAD,
                Method::POST,
                Method::PUT,
                Method::PATCH,
                Method::DELETE,
            ])
            .allow_headers([
                AUTHORIZATION,
                CONTENT_TYPE,
                IF_MATCH,
                IF_NONE_MATCH,
                name(IDEMPOTENCY_KEY),
                name(LAST_EVENT_ID),
                PREFER.clone(),
            ])
            .expose_headers([ETAG, RETRY_AFTER, name(AT), name(TIME), name(TIMESTAMP), name(IDS)])
            .vary([ORIGIN])
            .max_age(PREFLIGHT_KEPT)
    }

    /// Refuses a write by a page of an origin that is not listed. CORS alone does not prevent it,
    /// because browsers send a form or a `no-cors` POST without a preflight request.
    pub(crate) fn check_write(&self, method: &Method, headers: &HeaderMap) -> Result<(), Problem> {
        let Some(origin) = headers.get(ORIGIN).filter(|_| !method.is_safe()) else {
            return Ok(());
        };
        // The browser knows best, since a proxy may have changed `Host`. It tells only secure origins.
        let is_own = match headers.get("sec-fetch-site") {
            Some(site) => site == "same-origin",
            None => host_of(origin).is_some_and(|page| headers.get(HOST).is_some_and(|host| host == page)),
        };
        if is_own || self.lists(origin) {
            return Ok(());
        }
        let reason = format!("pages of the origin {origin:?} may not write; list it in --http-origins");
        Err(Problem::refused(StatusCode::FORBIDDEN, &reason))
    }
}

fn host_of(origin: &HeaderValue) -> Option<&str> {
    Some(origin.to_str().ok()?.split_once("://")?.1)
}

pub(crate) fn is_loopback_page(origin: &HeaderValue) -> bool {
    host_of(origin).is_some_and(is_loopback)
}

/// Whether a host, with or without a port, names the loopback interface.
pub(crate) fn is_loopback(host: &str) -> bool {
    host.parse::<Authority>().is_ok_and(|host| {
        let name = host.host().trim_matches(['[', ']']);
        name == "localhost" || name.parse().is_ok_and(|address: IpAddr| address.is_loopback())
    })
}
