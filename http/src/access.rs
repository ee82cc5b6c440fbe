//! Access to data: a request shows a token of the role that it needs.

use std::sync::Arc;

use axum::body::HttpBody;
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, CONNECTION, HOST, ORIGIN};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use plimsoll::role::{Client, Role};
use plimsoll_core::groups::steering::steers_ids;

use crate::caller::Caller;
use crate::origin::{Origins, is_loopback, is_loopback_page};
use crate::parameters::{IDS, TIME};
use crate::problem::Problem;
use crate::tokens::{Grant, Tokens};
use crate::{Door, bodies};

/// Who may ask for data. Health, status and metrics need no token.
#[derive(Clone, Debug)]
pub enum Access {
    /// Everybody who reaches the address.
    Open,
    /// Programs of this machine, at an address that no other reaches. A page in a browser, which
    /// may be anybody's, can only read, and only if it comes from here, unless its origin is
    /// [allowed](crate::Api::allow_origins). A proxy on this machine counts as such a program.
    Machine,
    /// Who shows a token, as `Authorization: Bearer TOKEN`.
    Tokens(Tokens),
    /// No request for data is allowed.
    Closed,
}

impl Access {
    /// Returns what the request's token allows, if it shows a known one.
    fn grant(&self, headers: &HeaderMap) -> Option<Grant> {
        let Self::Tokens(tokens) = self else { return None };
        let shown = headers.get(AUTHORIZATION)?.to_str().ok()?;
        let (scheme, token) = shown.split_once(' ')?;
        tokens
            .grant(token.trim())
            .filter(|_| scheme.eq_ignore_ascii_case("bearer"))
    }

    fn allows(
        &self,
        headers: &HeaderMap,
        grant: Option<&Grant>,
        needed: Role,
        origins: &Origins,
    ) -> Result<(), Problem> {
        // A page of elsewhere names itself, or the name by which it has found this address.
        let is_of_machine = || {
            let (host, page) = (headers.get(HOST), headers.get(ORIGIN));
            host.is_some_and(|host| host.to_str().is_ok_and(is_loopback))
                && page.is_none_or(|page| is_loopback_page(page) || origins.lists(page))
        };
        match self {
            Self::Open => Ok(()),
            Self::Machine if is_of_machine() => Ok(()),
            Self::Machine => {
                let why = "without tokens, only local programs are served; use the host 127.0.0.1 or localhost, and \
                     list the origins of web pages in --http-origins";
                Err(Problem::new(StatusCode::FORBIDDEN, why))
            }
            Self::Closed => {
                let why = "the node has no tokens, so it serves no data over HTTP; start it with `--http-tokens FILE`, \
                     or on a loopback address that no proxy publishes with `--http-open`";
                Err(Problem::new(StatusCode::FORBIDDEN, why))
            }
            Self::Tokens(_) => match grant.map(|grant| grant.holder.role) {
                Some(held) if held >= needed => Ok(()),
                Some(held) => {
                    let why = format!("this request needs a {needed} token, but the token has the role {held}");
                    Err(Problem::new(StatusCode::FORBIDDEN, why))
                }
                None => {
                    let why = "missing or unknown token; send one of this node's tokens, as in `Authorization: Bearer \
                         9f86d081884c7d659a2feaa0c55ad015`";
                    Err(Problem::new(StatusCode::UNAUTHORIZED, why))
                }
            },
        }
    }
}

/// Passes on what is allowed. Counts the requests of each name, and logs those that are refused.
pub(crate) async fn check(
    State((door, access, needed)): State<(Arc<Door>, Access, Role)>,
    mut request: Request,
    next: Next,
) -> Response {
    let grant = access.grant(request.headers());
    let client = grant.as_ref().and_then(|grant| grant.holder.client.clone());
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let has_body = !request.body().is_end_stream();
    let passed = async {
        access.allows(request.headers(), grant.as_ref(), needed, &door.origins)?;
        // Those requests only read, and are posted because their arguments may not fit into a URL.
        if path != "/v1/live" && !path.starts_with("/v1/query/") {
            door.origins.check_write(&method, request.headers())?;
        }
        let database = match &client {
            None => door.database.clone(),
            Some(client) => door.database.limited_to(client.clone()),
        };
        request.extensions_mut().insert(Caller { database, grant });
        bodies::bounded(&door.flight, door.body_timeout, request, next).await
    };
    // What is left of a refused body stands in the way of the next request.
    let closing = has_body.then_some([(CONNECTION, "close")]);
    let mut response = passed
        .await
        .unwrap_or_else(|problem| (closing, problem).into_response());
    let now_ms = door.database.next_id().unix_millis();
    response.headers_mut().insert(TIME, now_ms.into());
    if steers_ids(&door.database.registry()) {
        response.headers_mut().insert(IDS, HeaderValue::from_static("ask"));
    }
    if let Some(Client { name, .. }) = client {
        door.requests.count(&name, response.status());
        if response.status() == StatusCode::FORBIDDEN {
            tracing::debug!(client = %name, %method, path, "refused an HTTP request that its token does not allow");
        }
    }
    response
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    const READER: &str = "0123456789abcdef";
    const WRITER: &str = "fedcba9876543210";

    #[test]
    fn a_token_allows_what_its_role_does_and_nothing_else() {
        let tokens = format!("# of the shop\nreader {READER}\n\n  writer\t{WRITER}\n");
        let access = Access::Tokens(tokens.parse().unwrap());
        let headers = |shown: Option<&str>| {
            let shown = shown.map(|shown| (AUTHORIZATION, HeaderValue::from_str(shown).unwrap()));
            shown.into_iter().collect::<HeaderMap>()
        };
        let status = |shown: Option<&str>, needed| {
            let grant = access.grant(&headers(shown));
            let refused = access
                .allows(&headers(shown), grant.as_ref(), needed, &Origins::default())
                .err();
            refused.map(|problem| problem.status.as_u16())
        };
        let (reader, writer) = (format!("Bearer {READER}"), format!("Bearer {WRITER}"));
        assert_eq!(status(Some(&reader), Role::Reader), None);
        assert_eq!(status(Some(&reader), Role::Writer), Some(403));
        assert_eq!(status(Some(&writer), Role::Reader), None);
        assert_eq!(status(Some(&writer), Role::Writer), None);
        for shown in [None, Some(READER), Some("Bearer "), Some("Bearer 0123456789abcdeg")] {
            assert_eq!(status(shown, Role::Reader), Some(401), "{shown:?}");
        }
        let closed = Access::Closed.allows(&headers(Some(&writer)), None, Role::Reader, &Origins::default());
        assert!(closed.is_err());
    }

    #[test]
    fn a_page_of_elsewhere_is_no_program_of_this_machine() {
        let allows = |host: &'static str, origin: Option<&'static str>| {
            let origin = origin.map(|origin| (ORIGIN, HeaderValue::from_static(origin)));
            let headers = [(HOST, HeaderValue::from_static(host))].into_iter().chain(origin);
            let allowed = Access::Machine.allows(&headers.collect(), None, Role::Writer, &Origins::default());
            allowed.is_ok()
        };
        for host in ["127.0.0.1:7480", "localhost", "[::1]:7480"] {
            assert!(allows(host, None), "{host}");
        }
        assert!(allows("localhost:7480", Some("http://localhost:7480")));
        assert!(!allows("localhost:7480", Some("https://example.org")));
        assert!(!allows("localhost:7480", Some("null")), "a page of a file or a sandbox");
        assert!(!allows("example.org:7480", None), "its name was made to lead here");
        assert!(!allows("10.0.0.1", None));
    }
}
