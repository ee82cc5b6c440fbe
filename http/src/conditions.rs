//! Conditional requests (RFC 9110, section 13). The ETag of a value is the timestamp of its write.

use axum::http::header::{IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use plimsoll::Plimsoll;
use plimsoll::id::TransactionId;
use plimsoll::runtime::{Committed, SubmitError};
use plimsoll::thunk::{Expected, Gave, Operation, Operations};
use plimsoll::time::Timestamp;
use plimsoll::transaction::Abort;

use crate::problem::Problem;

pub(crate) fn etag(version: Timestamp) -> String {
    format!("\"{version}\"")
}

/// The content of `If-Match` or `If-None-Match`.
#[derive(Debug, PartialEq, Eq)]
enum Tags {
    Any,
    /// The versions among the tags. Other tags are left out, since they match nothing.
    Versions(Vec<Timestamp>),
}

impl Tags {
    fn of(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Self>, Problem> {
        let lines = headers.get_all(name).iter();
        let lines: Vec<_> = lines.map(|line| String::from_utf8_lossy(line.as_bytes())).collect();
        if lines.is_empty() {
            return Ok(None);
        }
        let text = lines.join(",");
        // Only `If-None-Match` compares weakly.
        let tags = Self::parse(&text, name == IF_NONE_MATCH).ok_or_else(|| {
            Problem::bad(format!(
                "{name}: expected `*`, or ETags in double quotes as the server sent them, but found `{text}`"
            ))
        })?;
        Ok(Some(tags))
    }

    fn parse(text: &str, accepts_weak: bool) -> Option<Self> {
        if text.trim() == "*" {
            return Some(Self::Any);
        }
        let (mut rest, mut versions) = (text, Vec::new());
        loop {
            rest = rest.trim_start_matches([' ', '\t', ',']);
            if rest.is_empty() {
                return Some(Self::Versions(versions));
            }
            let weak = rest.strip_prefix("W/");
            let (tag, behind) = weak.unwrap_or(rest).strip_prefix('"')?.split_once('"')?;
            versions.extend(tag.parse::<Timestamp>().ok().filter(|_| accepts_weak || weak.is_none()));
            rest = behind;
        }
    }

    fn matches(&self, version: Timestamp) -> bool {
        match self {
            Self::Any => true,
            Self::Versions(versions) => versions.contains(&version),
        }
    }
}

/// The conditions of a request.
#[derive(Debug)]
pub(crate) struct Conditions {
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
}

impl Conditions {
    pub(crate) fn of(headers: &HeaderMap) -> Result<Self, Problem> {
        Ok(Self {
            if_match: Tags::of(headers, &IF_MATCH)?,
            if_none_match: Tags::of(headers, &IF_NONE_MATCH)?,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.if_match.is_none() && self.if_none_match.is_none()
    }

    /// Refuses conditions on a request that names no key. Ignoring them would commit what the
    /// client meant to prevent.
    pub(crate) fn forbid(headers: &HeaderMap) -> Result<(), Problem> {
        Self::of(headers)?.is_empty().then_some(()).ok_or_else(|| {
            Problem::bad("If-Match and If-None-Match apply only to /v1/kv/KEY; use an `expect` operation")
        })
    }

    /// Whether the reader already has this version of a value.
    pub(crate) fn is_not_modified(&self, version: Timestamp) -> Result<bool, Problem> {
        if self.if_match.as_ref().is_some_and(|tags| !tags.matches(version)) {
            let reason = format!("If-Match does not hold: the value has the ETag {}", etag(version));
            return Err(Problem::new(StatusCode::PRECONDITION_FAILED, reason));
        }
        Ok(self.if_none_match.as_ref().is_some_and(|tags| tags.matches(version)))
    }

    /// What a write expects of its key.
    ///
    /// The transaction depends on the request alone, so that a retry under the same id is the same
    /// transaction. That rules out choosing among several tags by a read.
    pub(crate) fn of_write(self) -> Result<Vec<Expected>, Problem> {
        let present = self.if_match.map(|tags| match tags {
            Tags::Any => Ok(Expected::Present),
            Tags::Versions(versions) => match versions[..] {
                [version] => Ok(Expected::Version(version)),
                [] => Err(Problem::refused(
                    StatusCode::PRECONDITION_FAILED,
                    "If-Match does not hold: it has no strong ETag of this database",
                )),
                _ => Err(Problem::bad("a write takes `*` or a single ETag in If-Match")),
            },
        });
        let absent = self.if_none_match.map(|tags| match tags {
            Tags::Any => Ok(Expected::Absent),
            Tags::Versions(_) => Err(Problem::bad("a write takes only `*` in If-None-Match")),
        });
        present.into_iter().chain(absent).collect()
    }

    /// Checks the conditions and writes, in one transaction.
    pub(crate) async fn submit(
        self,
        database: &Plimsoll,
        id: TransactionId,
        write: Operation,
    ) -> Result<Committed<Vec<Gave>>, Problem> {
        let mut operations = Vec::new();
        for expected in self.of_write()? {
            let key = write.key().clone();
            operations.push(Operation::Expect { key, expected });
        }
        operations.push(write);
        let submitted = database.submit_as(id, &Operations { operations }).await;
        submitted.map_err(|error| match error {
            // A plain write has no other reason to refuse.
            SubmitError::Aborted {
                abort: Abort::Refused(_),
                ..
            } => Problem::from(error).with_status(StatusCode::PRECONDITION_FAILED),
            _ => error.into(),
        })
    }
}
