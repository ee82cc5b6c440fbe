//! Calls by name with arguments in JSON, and what becomes of the fields that this build lacks.

use std::borrow::Cow;
use std::convert::Infallible;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, StatusCode};
use plimsoll::Plimsoll;
use plimsoll::key::Value;
use plimsoll::query::ReadMode;
use plimsoll::runtime::{DryRunError, QueryError, ReadError, SubmitError};
use plimsoll::thunk::FormatError;
use plimsoll::transaction::ThunkId;
use plimsoll_core::thunk::ignored::Ignored;
use plimsoll_core::thunk::query::query_id;

use crate::buffered::Reading;
use crate::noting::{Notes, Noting, Trail};
use crate::problem::Problem;

pub(crate) static PREFER: HeaderName = HeaderName::from_static("prefer");

/// Why a thunk that was called by its name has no output.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// What stands behind the `@` is no version. Nothing happened.
    #[error("`{version}` is not a valid thunk version; use a number, as in `{name}@1`")]
    Version {
        /// The thunk's name.
        name: String,
        /// What stands there.
        version: String,
    },
    /// There is no such thunk, or these are not its arguments. Nothing happened.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// Something follows the arguments. Nothing happened.
    #[error("unexpected data after the arguments: {0}")]
    Trailing(String),
    /// The arguments have fields that the function lacks. Nothing happened.
    #[error(
        "unknown fields in the arguments of {name}: {fields}; correct or remove them, or over HTTP send `Prefer: \
         handling=lenient` to have them ignored"
    )]
    UnknownFields {
        /// The function's name.
        name: String,
        /// The paths of the fields, as a list for a sentence.
        fields: String,
    },
    /// The transaction has no output.
    #[error(transparent)]
    Submit(#[from] SubmitError),
    /// The query has no output.
    #[error(transparent)]
    Query(#[from] QueryError),
}

impl From<CallError> for Problem {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Format(error) => error.into(),
            CallError::Submit(error) => error.into(),
            CallError::Query(error) => error.into(),
            CallError::UnknownFields { .. } => Self::refused(StatusCode::BAD_REQUEST, &error.to_string()),
            CallError::Version { .. } | CallError::Trailing(_) => Self::bad(error),
        }
    }
}

/// The thunk that is meant: `bank.transfer@2`, or without a version the newest that is registered.
fn named(database: &Plimsoll, text: &str) -> Result<ThunkId, CallError> {
    let (name, version) = match text.rsplit_once('@') {
        None => (text, None),
        Some((name, version)) => {
            let number = version.parse().map_err(|_| CallError::Version {
                name: name.to_owned(),
                version: version.to_owned(),
            })?;
            (name, Some(number))
        }
    };

    let version = version.or_else(|| database.latest_version(name)).unwrap_or(1);
    Ok(ThunkId {
        name: name.into(),
        version,
    })
}

/// Whether a request wants unknown fields ignored or refused (RFC 7240).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handling {
    Lenient,
    Strict,
}

impl Handling {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let lines = headers.get_all(&PREFER).iter().filter_map(|line| line.to_str().ok());
        let mut preferences = lines
            .flat_map(|line| line.split(','))
            .filter_map(|one| one.split(';').next()?.split_once('='));
        match preferences.find(|(name, _)| name.trim().eq_ignore_ascii_case("handling")) {
            Some((_, value)) if value.trim().trim_matches('"').eq_ignore_ascii_case("lenient") => Self::Lenient,
            _ => Self::Strict,
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Handling {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::of(&parts.headers))
    }
}

/// A call of a thunk or query, with encoded arguments.
pub(crate) struct Called<'a> {
    /// The handle for this call, which tells the admitting node of the ignored fields.
    pub(crate) database: Cow<'a, Plimsoll>,
    pub(crate) thunk: ThunkId,
    pub(crate) arguments: Value,
    /// Those fields in words.
    ignored: Option<String>,
}

impl<'a> Called<'a> {
    pub(crate) fn thunk(database: &'a Plimsoll, name: &str, json: &str) -> Result<Self, CallError> {
        Self::new(database, named(database, name)?, !name.contains('@'), json)
    }

    pub(crate) fn query(database: &'a Plimsoll, name: &str, json: &str) -> Result<Self, CallError> {
        let id = query_id(name);
        match database.registry().is_query(&id) {
            true => Self::new(database, id, false, json),
            false => Err(QueryError::NotRegistered(name.to_owned()).into()),
        }
    }

    fn new(database: &'a Plimsoll, thunk: ThunkId, means_latest: bool, json: &str) -> Result<Self, CallError> {
        let registry = database.registry();
        let notes = Notes::new(thunk.clone(), means_latest);
        let mut parser = serde_json::Deserializer::from_str(json);
        let root = Trail::Root(&notes);
        let arguments = registry.arguments_from(
            &thunk,
            &mut <dyn erased_serde::Deserializer>::erase(Noting(&mut parser, &root)),
        )?;
        parser.end().map_err(|error| CallError::Trailing(error.to_string()))?;
        if notes.may_have_buffered.get() {
            let reading = Reading {
                registry: &registry,
                thunk: &thunk,
                json,
                arguments: &arguments,
            };
            reading.note_ignored(&notes);
        }
        let ignored = Some(notes.ignored.into_inner()).filter(|ignored| !ignored.is_empty());
        Ok(Self {
            thunk,
            arguments,
            ignored: ignored.as_ref().map(Ignored::listed),
            database: ignored.map_or(Cow::Borrowed(database), |ignored| {
                Cow::Owned(database.ignoring(ignored))
            }),
        })
    }

    pub(crate) fn into_owned(self) -> Called<'static> {
        Called {
            database: Cow::Owned(self.database.into_owned()),
            thunk: self.thunk,
            arguments: self.arguments,
            ignored: self.ignored,
        }
    }

    /// Refuses an internal thunk, and unknown fields unless the request is lenient.
    pub(crate) async fn check(&self, handling: Handling) -> Result<(), Problem> {
        // The node would refuse it too, but with a status that makes clients try again.
        if self.database.registry().is_internal(&self.thunk) {
            let name = &self.thunk.name;
            let reason = format!("thunk {name} is internal, so only other thunks, jobs and actions can call it");
            return Err(Problem::refused(StatusCode::FORBIDDEN, &reason));
        }
        if handling == Handling::Strict {
            self.check_fields().await?;
        }
        Ok(())
    }

    pub(crate) async fn check_fields(&self) -> Result<(), CallError> {
        match &self.ignored {
            Some(fields) => Err(Box::pin(self.refusal(fields)).await),
            None => Ok(()),
        }
    }

    /// A field that the active build has is no mistake of the client's, which should try another
    /// node. That build says so by refusing a dry run.
    async fn refusal(&self, fields: &str) -> CallError {
        let Self {
            database,
            thunk,
            arguments,
            ..
        } = self;
        let not_run = match database.registry().is_query(thunk) {
            true => match database
                .query_encoded(ReadMode::Snapshot, &thunk.name, arguments.clone())
                .await
            {
                Err(QueryError::NotRun(why)) => Some(why),
                _ => None,
            },
            false => match database.dry_run_encoded(ReadMode::Snapshot, thunk, arguments).await {
                Err(DryRunError::NotRun(why)) => Some(why),
                _ => None,
            },
        };
        if let Some(ReadError::Refused(refusal)) = not_run {
            return SubmitError::Refused(refusal).into();
        }
        CallError::UnknownFields {
            name: thunk.name.to_string(),
            fields: fields.to_owned(),
        }
    }
}
