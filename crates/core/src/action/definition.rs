//! What a program writes to define an action.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::codec::{self, EncodeError};
use crate::key::Value;
use crate::limits::{ACTION_NAME_BYTES_MAX, ACTION_VALUE_BYTES_MAX};
use crate::thunk::action_queue::{ActionId, Pending};
use crate::thunk::{Evaluation, Thunk};
use crate::time::Hlc;
use crate::transaction::Abort;

/// An async function that runs after the transaction that has enqueued it. A value of the type
/// holds the arguments. Implement it with `#[action]`.
pub trait Action: Serialize + DeserializeOwned + Send + 'static {
    /// The name under which it is stored: 1 to [`ACTION_NAME_BYTES_MAX`] bytes of visible ASCII.
    const NAME: &'static str;
    /// The name of the thunk that its workers submit: `plimsoll.action.` and [`Self::NAME`].
    #[doc(hidden)]
    const THUNK: &'static str;
    /// After so many attempts without a result, it ends as [`Failed::Unknown`].
    const ATTEMPTS: u32 = 20;
    /// An attempt that takes longer is dropped, and counts as failed.
    const TIMEOUT: Duration = Duration::from_secs(30);
    /// The pause after the first failed attempt. It doubles with each further one up to ten
    /// minutes, and up to a quarter is added so that actions which fail together do not return
    /// together.
    const BACKOFF: Duration = Duration::from_secs(1);
    /// Makes the transaction that takes the result, if there is one.
    #[allow(clippy::type_complexity, reason = "an alias would be a further public name")]
    const THEN: Option<fn(Self, Result<Self::Output, Failed>) -> Self::Then>;

    /// What its worker lends to each attempt, such as an HTTP client.
    type State: Send + Sync + 'static;
    /// What a successful attempt returns.
    type Output: Serialize + DeserializeOwned;
    /// The thunk of [`Self::THEN`], or any thunk if that is `None`.
    type Then: Thunk;

    /// Makes one attempt. Others may come before it, after it, or at the same time.
    fn run(self, run: Run<'_, Self::State>) -> impl Future<Output = Result<Self::Output, ActionError>> + Send;

    /// Stores the action with the transaction's other writes, so it runs only if that commits.
    ///
    /// # Errors
    ///
    /// The transaction is not [open](Thunk::FINDS_KEYS), the cluster has a member of a release
    /// before 0.4.0, or the arguments have more than [`ACTION_VALUE_BYTES_MAX`] bytes.
    fn enqueue(&self, tx: &mut Evaluation<'_>) -> Result<ActionId, Abort> {
        self.enqueue_at(tx, tx.now().hlc)
    }

    /// Like [`enqueue`](Self::enqueue), but no attempt begins before `at`.
    ///
    /// # Errors
    ///
    /// The same as for [`enqueue`](Self::enqueue).
    fn enqueue_at(&self, tx: &mut Evaluation<'_>, at: Hlc) -> Result<ActionId, Abort> {
        enqueue(self, tx, at, None)
    }

    /// Like [`enqueue`](Self::enqueue), but the action's id, and so its
    /// [idempotency key](Run::key), follows from its name and `key` alone. Use it if the same
    /// effect may be asked for twice, as when a client repeats an order that a restore has lost.
    ///
    /// While an action of this name and key has not ended, this only returns its id.
    ///
    /// # Errors
    ///
    /// The same as for [`enqueue`](Self::enqueue).
    fn enqueue_with_key(&self, tx: &mut Evaluation<'_>, key: &str) -> Result<ActionId, Abort> {
        enqueue(self, tx, tx.now().hlc, Some(key))
    }
}

fn enqueue<A: Action>(action: &A, tx: &mut Evaluation<'_>, at: Hlc, key: Option<&str>) -> Result<ActionId, Abort> {
    const {
        assert!(
            A::NAME.len() <= ACTION_NAME_BYTES_MAX,
            "the name of the action is too long"
        )
    };
    tx.check_actions("enqueues an action")?;
    tx.check_enqueuable(A::NAME, crate::names::type_name::<A>)?;
    let action = pending(A::NAME, encode(action), at.max(tx.now().hlc))?;
    tx.keeping_books(|tx| tx.add_action(&action, key, A::THEN.is_some()))
}

/// An action that has had no attempt. A time in the past would look like a worker that is late.
fn pending(name: &str, arguments: Result<Value, EncodeError>, due: Hlc) -> Result<Pending, Abort> {
    let what = || format!("the arguments of action {name}");
    let arguments = arguments.map_err(|error| match error {
        EncodeError::Oversized { bytes, .. } => Abort::TooLarge {
            what: what(),
            bytes: bytes as u64,
            limit: ACTION_VALUE_BYTES_MAX as u64,
        },
        error => Abort::Malformed(format!("{}: {error}", what())),
    })?;
    Ok(Pending {
        name: name.to_owned(),
        arguments,
        due: Some(due),
        is_leased: false,
        attempts: 0,
        error: None,
        leases: 0,
    })
}

/// Encodes arguments or an output like a row, because another build may be the one that reads them.
pub(super) fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<Value, EncodeError> {
    let (named, limit) = (codec::encode_row(value, &[], 1)?, ACTION_VALUE_BYTES_MAX);
    match named.as_bytes().len() {
        bytes if bytes > limit => Err(EncodeError::Oversized { bytes, limit }),
        _ => Ok(named),
    }
}

/// One attempt at an action.
#[derive(Debug)]
pub struct Run<'a, S> {
    pub(super) state: &'a S,
    pub(super) key: String,
    pub(super) attempt: u32,
}

impl<'a, S> Run<'a, S> {
    /// What the worker was started with.
    pub fn state(&self) -> &'a S {
        self.state
    }

    /// The [`ActionId`] as text, which is the same in every attempt, also after a restore. Give it
    /// to the other service as its idempotency key.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The number of this attempt, from 1.
    pub fn attempt(&self) -> u32 {
        self.attempt
    }
}

/// Why an attempt has no output. `?` turns any error into [`Retry`](Self::Retry).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ActionError {
    /// Another attempt may succeed.
    Retry(String),
    /// No attempt will succeed, as when a card is declined. The action ends as [`Failed::Refused`].
    Fail(String),
    /// Like [`Retry`](Self::Retry), but the next attempt follows after this pause in place of the
    /// backoff, as when the other service has answered with `Retry-After`. The pause is cut to a
    /// day, and up to a quarter is added.
    RetryAfter(Duration, String),
}

impl<E: Into<Box<dyn Error>>> From<E> for ActionError {
    fn from(error: E) -> Self {
        let error: Box<dyn Error> = error.into();
        let causes = std::iter::successors(Some(&*error), |&error| error.source());
        Self::Retry(Vec::from_iter(causes.map(ToString::to_string)).join(": "))
    }
}

impl fmt::Display for ActionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Retry(text) | Self::Fail(text) | Self::RetryAfter(_, text)) = self;
        f.write_str(text)
    }
}

/// How an action has ended without an output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Failed {
    /// It returned [`ActionError::Fail`] with this text.
    #[error("{0}")]
    Refused(String),
    /// Its attempts are used up, or its output cannot be stored. It may have had its effect. The
    /// text is the last error.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
}
