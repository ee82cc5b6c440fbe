//! The bearer tokens of a server, what each allows, and their replacement while it runs.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::str::FromStr;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use axum::http::StatusCode;
use plimsoll::role::{Client, InvalidName, Role};
use plimsoll::thunk::RESERVED_PREFIX;
use tokio::sync::watch;

use crate::problem::Problem;

/// Characters of a token at least: no shorter one resists guessing.
const TOKEN_CHARACTERS_MIN: usize = 16;

/// By the hashes of their tokens.
type Holders = BTreeMap<Vec<u8>, Arc<Holder>>;

/// The tokens that there are, each with what its holder may do. Only their hashes are kept.
///
/// Clones share one list, so keep a clone to [replace](Self::replace) the tokens of a running
/// server. The default list is empty.
#[derive(Clone, Debug)]
pub struct Tokens {
    /// It is only ever replaced whole, so no panic leaves it half changed.
    holders: Arc<AssertUnwindSafe<watch::Sender<Holders>>>,
}

/// The program that shows a token.
#[derive(Debug)]
pub(crate) struct Holder {
    pub(crate) role: Role,
    /// Its name and its limits, if the token has a name.
    pub(crate) client: Option<Client>,
    /// Whether it may do nothing but call the functions in its scope.
    pub(crate) is_functions_only: bool,
}

/// A token as it was when a request showed it.
#[derive(Clone, Debug)]
pub(crate) struct Grant {
    tokens: Tokens,
    hash: Vec<u8>,
    pub(crate) holder: Arc<Holder>,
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
    /// A prefix of a scope looks like a list, or cannot be used.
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
        for (line, content) in plimsoll::internal::text::entries(text) {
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
            if holders
                .insert(hash(token), Arc::new(Holder::read(role, words, line)?))
                .is_some()
            {
                return Err(InvalidTokens::Twice { line });
            }
        }
        match holders.is_empty() {
            true => Err(InvalidTokens::None),
            false => Ok(Self::of(holders)),
        }
    }
}

impl Default for Tokens {
    fn default() -> Self {
        Self::of(Holders::new())
    }
}

impl Tokens {
    fn of(holders: Holders) -> Self {
        Self {
            holders: Arc::new(AssertUnwindSafe(watch::Sender::new(holders))),
        }
    }

    /// Makes this list and all its clones hold the tokens of `new`. Later requests are checked
    /// against those, and the watches and live queries of a token that is gone or allows less end.
    ///
    /// ```
    /// use plimsoll_http::{Access, Tokens};
    ///
    /// let tokens: Tokens = "writer 9f86d081884c7d659a2feaa0c55ad015".parse()?;
    /// let access = Access::Tokens(tokens.clone());
    /// // While a router with `access` serves:
    /// tokens.replace(&"writer a3bf4f1b2b0b822cd15d6c15b0f00a08".parse()?);
    /// # Ok::<(), plimsoll_http::InvalidTokens>(())
    /// ```
    pub fn replace(&self, new: &Self) {
        let holders = new.holders.borrow().clone();
        self.holders.send_replace(holders);
    }

    pub(crate) fn grant(&self, token: &str) -> Option<Grant> {
        let hash = hash(token);
        let holder = Arc::clone(self.holders.borrow().get(&hash)?);
        let tokens = self.clone();
        Some(Grant { tokens, hash, holder })
    }
}

impl Grant {
    /// Completes once the token no longer allows all that it did, which may be so already.
    pub(crate) async fn withdrawn(&self) -> Problem {
        let mut holders = self.tokens.holders.subscribe();
        loop {
            match holders.borrow_and_update().get(&self.hash) {
                None => return Problem::new(StatusCode::UNAUTHORIZED, "the token has been removed"),
                // The status makes clients reconnect, and so keep what is still allowed.
                Some(now) if !now.covers(&self.holder) => {
                    return Problem::busy("the token's role or scope has changed; connect again");
                }
                Some(_) => {}
            }
            holders.changed().await.expect("the grant holds the sender");
        }
    }
}

impl Holder {
    /// Reads a name, and the limits behind it. Except for `functions`, they are those of
    /// `plimsoll certs client`.
    fn read<'a>(role: Role, mut words: impl Iterator<Item = &'a str>, line: usize) -> Result<Self, InvalidTokens> {
        let client = words.next().map(str::parse::<Client>).transpose();
        let mut client = client.map_err(|error| InvalidTokens::Name { line, error })?;
        let unusable = |reason: String| InvalidTokens::Prefix { line, reason };
        let prefix = |text| plimsoll::internal::text::prefix(text).map_err(unusable);
        let mut functions = Vec::new();
        if let Some(Client { scope, .. }) = &mut client {
            for limit in words {
                match limit.split_once('=') {
                    // An empty prefix would allow everything.
                    Some((_, "")) => return Err(InvalidTokens::Line { line }),
                    Some(("keys", text)) => scope.keys.push(prefix(text)?.as_str().into()),
                    Some(("thunks", text)) => scope.thunks.push(prefix(text)?),
                    Some(("functions", text)) if text.starts_with(RESERVED_PREFIX) => {
                        let reason = "`functions=` cannot name built-in thunks, which read and write any key";
                        return Err(unusable(reason.to_owned()));
                    }
                    Some(("functions", text)) => functions.push(prefix(text)?),
                    _ => return Err(InvalidTokens::Line { line }),
                }
            }
            if !functions.is_empty() && !scope.thunks.is_empty() {
                let reason = "give either `functions=` or `thunks=`, which also allows reads of keys";
                return Err(unusable(reason.to_owned()));
            }
            scope.thunks.extend_from_slice(&functions);
        }
        Ok(Self {
            role,
            client,
            is_functions_only: !functions.is_empty(),
        })
    }

    /// Whether it may do all that `earlier` may.
    fn covers(&self, earlier: &Self) -> bool {
        let scope_of = |holder: &Self| holder.client.clone().map(|client| client.scope).unwrap_or_default();
        let (now, before) = (scope_of(self), scope_of(earlier));
        // A list without prefixes allows everything.
        self.role >= earlier.role
            && (earlier.is_functions_only || !self.is_functions_only)
            && (now.keys.is_empty() || !before.keys.is_empty())
            && (now.thunks.is_empty() || !before.thunks.is_empty())
            && before.keys.iter().all(|prefix| now.has_key(prefix))
            && before.thunks.iter().all(|prefix| now.has_thunk(prefix))
    }
}

/// How long it takes to find a hash tells nothing of the token.
fn hash(token: &str) -> Vec<u8> {
    digest(&SHA256, token.as_bytes()).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const WRITER: &str = "fedcba9876543210";

    #[test]
    fn a_grant_is_withdrawn_only_if_its_token_allows_less() {
        for (before, after, status) in [
            ("writer T", "writer T", None),
            ("reader T", "writer T shop", None),
            ("reader T a keys=a/b", "reader T a keys=c keys=a/", None),
            ("reader T a functions=a.b", "reader T a thunks=a.", None),
            ("writer T", "reader T", Some(503)),
            ("reader T", "reader T a keys=a", Some(503)),
            ("reader T", "reader T a thunks=a", Some(503)),
            ("reader T a keys=a keys=b", "reader T a keys=a", Some(503)),
            ("reader T a thunks=a.", "reader T a thunks=a.b", Some(503)),
            ("reader T a thunks=a.", "reader T a functions=a.", Some(503)),
            ("reader T", "reader T0", Some(401)),
        ] {
            let read = |line: &str| line.replace('T', WRITER).parse::<Tokens>().unwrap();
            let tokens = read(before);
            let grant = tokens.grant(WRITER).unwrap();
            tokens.replace(&read(after));
            let ended = grant.withdrawn().now_or_never().map(|problem| problem.status.as_u16());
            assert_eq!(ended, status, "{before} -> {after}");
        }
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
        for limits in ["functions=plimsoll.get", "functions=a thunks=b"] {
            let error = told(&format!("writer {WRITER} shop {limits}")).to_string();
            assert!(error.starts_with("line 1") && error.contains("`functions=`"), "{error}");
        }
        assert_eq!(told("writer"), InvalidTokens::Line { line: 1 });
        assert_eq!(told("writer short"), InvalidTokens::Short { line: 1 });
    }
}
