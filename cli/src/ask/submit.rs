//! The outcome of a transaction, in words and in JSON.

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::id::TransactionId;
use plimsoll::runtime::Committed;
use plimsoll::thunk::Thunk;
use plimsoll_http::shown;
use serde_json::{Map, Value};

use crate::command::Answer;

/// The id of a submitted transaction.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Identity {
    /// Transaction id, a UUIDv7 created in the last few minutes. Resubmitting with the same id
    /// takes effect at most once and returns the first outcome. Default: a new id.
    #[arg(long, value_name = "ID")]
    pub(crate) id: Option<TransactionId>,
}

/// Submits a transaction. Returns the answer; if the transaction took effect, `tell` adds its
/// output.
pub(crate) async fn submit<T: Thunk>(
    database: &Plimsoll,
    identity: Identity,
    thunk: &T,
    tell: impl FnOnce(&Committed<T::Output>) -> (String, Map<String, Value>),
) -> Answer {
    let result = match identity.id {
        Some(id) => database.submit_as(id, thunk).await,
        None => database.submit(thunk).await,
    };
    match result {
        Ok(committed) => {
            let (text, more) = tell(&committed);
            let mut json = shown::committed(committed.id, committed.timestamp);
            for (name, value) in more {
                json[name] = value;
            }
            Answer::new(text, json)
        }
        Err(error) => Answer::new("", shown::not_answered(&error)).failed(error.to_string()),
    }
}
