//! What a request says in its address and its headers.

use axum::extract::{FromRequestParts, Query};
use axum::http::HeaderMap;
use axum::http::request::Parts;
use plimsoll::Plimsoll;
use plimsoll::codec::without_annex;
use plimsoll::id::{NoTransactionId, TransactionId};
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::table::range_of;
use plimsoll::thunk::Operator;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};

use crate::problem::Problem;

/// The header that names a transaction, so that it takes effect once however often it is sent.
const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// The parameters behind the `?`.
pub(crate) struct Parameters<T>(pub(crate) T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Parameters<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let found = Query::<T>::from_request_parts(parts, state).await;
        let Query(found) = found.map_err(|rejection| Problem::bad(rejection.body_text()))?;
        Ok(Self(found))
    }
}

/// How keys and values are written.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Form {
    /// Keys of the address are hexadecimal digits.
    pub(crate) hex: bool,
    /// Values are numbers, as `add` stores them.
    pub(crate) number: bool,
}

impl Form {
    pub(crate) fn key(self, text: &str) -> Result<Key, Problem> {
        match self.hex {
            false => Ok(Key::from(text)),
            true => match Value::from_hex(text) {
                Some(value) => Ok(Key::new(value.as_bytes())),
                None => Err(Problem::bad(format!(
                    "`{text}` is not hexadecimal: give two digits for each byte"
                ))),
            },
        }
    }

    /// A value in JSON.
    pub(crate) fn json(self, value: &Value) -> Json {
        let number = Operator::number(value).ok().filter(|_| self.number);
        number.map_or_else(
            || json!(Value::new(without_annex(value.as_bytes()))),
            |number| json!(number),
        )
    }
}

/// Which keys.
#[derive(Debug)]
pub(crate) struct Span {
    pub(crate) table: Option<String>,
    pub(crate) prefix: Option<String>,
    pub(crate) from: Option<String>,
    pub(crate) to: Option<String>,
}

impl Span {
    pub(crate) fn range(&self, form: Form) -> Result<KeyRange, Problem> {
        if let Some(table) = &self.table {
            let is_alone = self.prefix.is_none() && self.from.is_none() && self.to.is_none();
            return is_alone
                .then(|| range_of(table))
                .ok_or_else(|| Problem::bad("`table` excludes `prefix`, `from` and `to`"));
        }
        let key = |text: &Option<String>| text.as_deref().map(|text| form.key(text)).transpose();
        match (key(&self.prefix)?, key(&self.from)?, key(&self.to)?) {
            (Some(prefix), None, None) => Ok(KeyRange::prefix(prefix)),
            (None, from, None) => Ok(KeyRange::from(from.unwrap_or_default())),
            (None, from, Some(to)) => Ok(KeyRange::new(from.unwrap_or_default(), to)),
            _ => Err(Problem::bad("give either `prefix`, or `from` and `to`")),
        }
    }
}

/// The id of a transaction, as it was told.
pub(crate) fn transaction_id(text: &str) -> Result<TransactionId, Problem> {
    text.parse().map_err(Problem::bad::<NoTransactionId>)
}

/// Under which id a transaction is submitted: a new one, unless the request names one.
pub(crate) fn identity(headers: &HeaderMap, database: &Plimsoll) -> Result<TransactionId, Problem> {
    match headers.get(IDEMPOTENCY_KEY) {
        None => Ok(database.next_id()),
        Some(id) => transaction_id(id.to_str().unwrap_or_default()),
    }
}
