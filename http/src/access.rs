//! Access to data: a request shows a token of the role that it needs.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;

use axum::body::HttpBody;
use axum::extract::{FromRequestParts, Request, State};
use axum::http::header::{AUTHORIZATION, CONNECTION, HOST, ORIGIN};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use plimsoll::Plimsoll;
use plimsoll::role::{Client, InvalidName, Role};
use ring::digest::{SHA256, digest};

use crate::origin::{Origins, is_loopback, is_loopback_page};
use crate::problem::Problem;
use crate::{Door, bodies};

/// Characters of a token at least: no shorter one resists guessing.
const TOKEN_CHARACTERS_MIN: usize = 16;

/// Who may ask for data. Health, status and metrics need no token.
#[derive(Clone, Debug)]
pub enum Access {
    /// Everybody who reaches the address.
    Open,
    /// Programs of this machine, at an address that no other reaches. A page in a browser, which
    /// may be anybody's, can only read, and only if it comes from here, unless its origin is
    /// [allowed](crate::Api::allow_origins).
    Machine,
    /// Who shows a token, as `Authorization: Bearer TOKEN`.
    Tokens(Tokens),
    /// No request for data is allowed.
    Closed,
}

/// The tokens that there are, each with what its holder may do. Only their hashes are kept.
#[derive(Clone, Debug)]
pub struct Tokens {
    holders: Arc<BTreeMap<Vec<u8>, Holder>>,
}

/// The program that shows a token.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Holder {
    role: Role,
    /// Its name and its limits, if the token has a name.
    client: Option<Client>,
}

/// A text that is no list of tokens.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidTokens {
    /// A line is none.
    #[error(
        "line {line}: expected a role (`reader` or `writer`), a token, and optionally a name and a scope, separated \
         by spaces: `writer 9f86d081884c7d65 shop keys=orders/ thunks=shop.`"
    )]
    Line {
        /// Which, from 1.
        line: usize,
    },
    /// A name is none.
    #[error("line {line}: {error}")]
    Name {
        /// Which, from 1.
        line: usize,
        /// What is wrong with it.
        error: InvalidName,
    },
    /// A token is in two lines, which may allow different things.
    #[error("line {line}: an earlier line has the same token; tokens must be unique")]
    Twice {
        /// Which, from 1.
        line: usize,
    },
    /// A token is too short.
    #[error(
        "line {line}: a token needs at least {TOKEN_CHARACTERS_MIN} characters; create one with `openssl rand -hex \
         16`"
    )]
    Short {
        /// Which, from 1.
        line: usize,
    },
    /// A prefix of a scope looks like a list.
    #[error("line {line}: {reason}")]
    Prefix {
        /// Which, from 1.
        line: usize,
        /// What is wrong with it.
        reason: String,
    },
    /// There is no token.
    #[error("the file has no tokens; add lines such as `writer 9f86d081884c7d659a2feaa0c55ad015`")]
    None,
}

/// A role and a token on each line, and perhaps a name and limits; lines that are empty or begin
/// with `#` are passed over.
impl FromStr for Tokens {
    type Err = InvalidTokens;

    fn from_str(text: &str) -> Result<Self, InvalidTokens> {
        let mut holders = BTreeMap::new();
        for (line, content) in plimsoll::text::entries(text) {
            let mut words = content.split_whitespace();
            let role = words.next().and_then(|word| {
                let mut known = [Role::Reader, Role::Writer].into_iter();
                known.find(|known| known.word() == word)
            });
            let (Some(role), Some(token)) = (role, words.next()) else {
                return Err(InvalidTokens::Line { line });
            };
            if token.len() < TOKEN_CHARACTERS_MIN {
                return Err(InvalidTokens::Short { line });
            }
            let client = client(words, line)?;
            if holders.insert(hash(token), Holder { role, client }).is_some() {
                return Err(InvalidTokens::Twice { line });
            }
        }
        match holders.is_empty() {
            true => Err(InvalidTokens::None),
            false => Ok(Self {
                holders: Arc::new(holders),
            }),
        }
    }
}

/// Reads a name, and the limits behind it. They are those of `plimsoll certs client`.
fn client<'a>(mut words: impl Iterator<Item = &'a str>, line: usize) -> Result<Option<Client>, InvalidTokens> {
    let Some(name) = words.next() else { return Ok(None) };
    let client = name.parse::<Client>();
    let mut client = client.map_err(|error| InvalidTokens::Name { line, error })?;
    let prefix = |text| plimsoll::text::prefix(text).map_err(|reason| InvalidTokens::Prefix { line, reason });
    for limit in words {
        match limit.split_once('=') {
            // An empty prefix would allow everything.
            Some((_, "")) => return Err(InvalidTokens::Line { line }),
            Some(("keys", text)) => client.scope.keys.push(prefix(text)?.as_str().into()),
            Some(("thunks", text)) => client.scope.thunks.push(prefix(text)?),
            _ => return Err(InvalidTokens::Line { line }),
        }
    }
    Ok(Some(client))
}

/// How long it takes to find a hash tells nothing of the token.
fn hash(token: &str) -> Vec<u8> {
    digest(&SHA256, token.as_bytes()).as_ref().to_vec()
}

impl Access {
    /// Returns the program that asks, if that is known.
    fn holder(&self, headers: &HeaderMap) -> Option<&Holder> {
        let Self::Tokens(tokens) = self else { return None };
        let shown = headers.get(AUTHORIZATION)?.to_str().ok()?;
        let (scheme, token) = shown.split_once(' ')?;
        let holder = tokens.holders.get(&hash(token.trim()));
        holder.filter(|_| scheme.eq_ignore_ascii_case("bearer"))
    }

    fn allows(&self, headers: &HeaderMap, needed: Role, origins: &Origins) -> Result<(), Problem> {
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
                let why = "the data API is disabled because the node listens on a non-loopback address without tokens; \
                     start it with --http-tokens";
                Err(Problem::new(StatusCode::FORBIDDEN, why))
            }
            Self::Tokens(_) => match self.holder(headers).map(|holder| holder.role) {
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

/// The database for the program that asks: what lies outside of its limits is refused.
#[derive(Clone)]
pub(crate) struct Allowed(pub(crate) Plimsoll);

impl<S: Send + Sync> FromRequestParts<S> for Allowed {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let checked = parts.extensions.get::<Self>().cloned();
        checked.ok_or_else(|| Problem::new(StatusCode::FORBIDDEN, "the request was not checked"))
    }
}

/// Passes on what is allowed. Counts the requests of each name, and logs those that are refused.
pub(crate) async fn check(
    State((door, access, needed)): State<(Arc<Door>, Access, Role)>,
    mut request: Request,
    next: Next,
) -> Response {
    let client = access
        .holder(request.headers())
        .and_then(|holder| holder.client.clone());
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let has_body = !request.body().is_end_stream();
    let passed = async {
        access.allows(request.headers(), needed, &door.origins)?;
        door.origins.check_write(&method, request.headers())?;
        let database = match &client {
            None => door.database.clone(),
            Some(client) => door.database.limited_to(client.clone()),
        };
        request.extensions_mut().insert(Allowed(database));
        bodies::bounded(&door.flight, door.body_timeout, request, next).await
    };
    // What is left of a refused body stands in the way of the next request.
    let closing = has_body.then_some([(CONNECTION, "close")]);
    let response = passed
        .await
        .unwrap_or_else(|problem| (closing, problem).into_response());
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
            let refused = access.allows(&headers(shown), needed, &Origins::default()).err();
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
        let closed = Access::Closed.allows(&headers(Some(&writer)), Role::Reader, &Origins::default());
        assert!(closed.is_err());
    }

    #[test]
    fn a_page_of_elsewhere_is_no_program_of_this_machine() {
        let allows = |host: &'static str, origin: Option<&'static str>| {
            let origin = origin.map(|origin| (ORIGIN, HeaderValue::from_static(origin)));
            let headers = [(HOST, HeaderValue::from_static(host))].into_iter().chain(origin);
            let allowed = Access::Machine.allows(&headers.collect(), Role::Writer, &Origins::default());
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

    #[test]
    fn what_is_no_list_of_tokens_is_told_with_its_line() {
        let told = |text: &str| text.parse::<Tokens>().unwrap_err();
        assert_eq!(told("# nothing\n"), InvalidTokens::None);
        assert_eq!(told(&format!("\nadmin {WRITER}")), InvalidTokens::Line { line: 2 });
        assert!(matches!(
            told(&format!("writer {WRITER} keys=a")),
            InvalidTokens::Name { line: 1, .. }
        ));
        for limit in ["key=a", "a"] {
            let line = format!("writer {WRITER} shop {limit}");
            assert_eq!(told(&line), InvalidTokens::Line { line: 1 });
        }
        assert_eq!(told("writer"), InvalidTokens::Line { line: 1 });
        assert_eq!(told("writer short"), InvalidTokens::Short { line: 1 });
    }
}
