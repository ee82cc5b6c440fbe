//! Who makes a request, as its handler sees it.
//!
//! A token for functions only is refused by [`Allowed`], which most handlers take. A handler that
//! serves such tokens takes [`Caller`], checks the function's name, and conceals aborts.

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use plimsoll::Plimsoll;
use plimsoll::key::Key;
use plimsoll::role::Client;
use plimsoll::thunk::RESERVED_PREFIX;
use plimsoll::transaction::Abort;
use plimsoll_core::table::range_of;
use serde_json::Value as Json;

use crate::aborts;
use crate::problem::Problem;
use crate::tokens::Grant;

/// The program that asks.
#[derive(Clone)]
pub(crate) struct Caller {
    /// It refuses what lies outside the keys and thunks of the token.
    pub(crate) database: Plimsoll,
    pub(crate) grant: Option<Grant>,
}

/// The database for a caller that may use it directly, and not only through functions.
pub(crate) struct Allowed(pub(crate) Plimsoll);

impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let checked = parts.extensions.get::<Self>().cloned();
        checked.ok_or_else(|| Problem::new(StatusCode::FORBIDDEN, "the request was not checked"))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Allowed {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let caller = Caller::from_request_parts(parts, state).await?;
        caller.check_direct()?;
        Ok(Self(caller.database))
    }
}

impl Caller {
    /// Its name and scope, if its token is for functions only.
    fn functions_only(&self) -> Option<&Client> {
        let holder = &self.grant.as_ref()?.holder;
        holder.client.as_ref().filter(|_| holder.is_functions_only)
    }

    /// Refuses a token for functions only.
    pub(crate) fn check_direct(&self) -> Result<(), Problem> {
        self.functions_only().map_or(Ok(()), |Client { name, scope }| {
            let reason = format!(
                "the token of {name} may only call and subscribe to the functions that begin with {}",
                scope.thunks.join(" or ")
            );
            Err(Problem::refused(StatusCode::FORBIDDEN, &reason))
        })
    }

    /// Whether a function exists for this caller. Built-in thunks reach any key or wrap other thunks,
    /// so no prefix includes them.
    pub(crate) fn sees(&self, function: &str) -> bool {
        let is_named = |client: &Client| client.scope.has_thunk(function) && !function.starts_with(RESERVED_PREFIX);
        self.functions_only().is_none_or(is_named)
    }

    /// Whether this caller may read any row of a table directly.
    pub(crate) fn sees_table(&self, table: &str) -> bool {
        let client = self.grant.as_ref().and_then(|grant| grant.holder.client.as_ref());
        let (all, prefixes) = (range_of(table), client.map_or(&[][..], |client| &client.scope.keys));
        let meets = |prefix: &Key| all.contains(prefix) || all.start().as_bytes().starts_with(prefix.as_bytes());
        self.functions_only().is_none() && (prefixes.is_empty() || prefixes.iter().any(meets))
    }

    /// Refuses a function that the caller does not [see](Self::sees). The name may have a version.
    pub(crate) fn check_function(&self, name: &str) -> Result<(), Problem> {
        match self.sees(name.rsplit_once('@').map_or(name, |(name, _)| name)) {
            true => Ok(()),
            false => self.check_direct(),
        }
    }

    /// The problem as this caller may see it.
    pub(crate) fn concealed(&self, problem: impl Into<Problem>) -> Problem {
        match self.functions_only() {
            Some(_) => problem.into().concealed(),
            None => problem.into(),
        }
    }

    /// Takes what this caller may not see out of the JSON of an abort.
    pub(crate) fn conceal(&self, abort: &Abort, json: &mut Json) {
        if let Some(kind) = self.functions_only().and_then(|_| aborts::kind(abort)) {
            aborts::conceal(kind, json);
        }
    }
}
