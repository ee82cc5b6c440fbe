//! One attempt at an action: the lease that begins it, and the report that ends it. Both are logged
//! by position, so only an enum can grow, and only at its end.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::definition::{Action, ActionError, Failed, Run, encode};
use crate::codec::{EncodeError, decode_strictly};
use crate::key::Value;
use crate::limits::ACTION_ERROR_BYTES_MAX;
use crate::thunk::action_queue::ActionId;

/// An attempt that a worker is to make.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Lease {
    /// The action.
    pub id: ActionId,
    pub number: u32,
    pub attempt: u32,
    pub arguments: Value,
    /// That of the build which has granted the lease.
    pub timeout: Duration,
}

/// How an attempt has ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    pub(super) id: ActionId,
    pub(super) lease: u32,
    pub(super) end: AttemptEnd,
    /// The pause that the attempt has asked for. Level 5 has no room for it here.
    #[serde(skip)]
    pub retry_after: Option<Duration>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum AttemptEnd {
    Output(Value),
    Retry(String),
    Failed(Failed),
    /// The action waits for a build that can read it, and the attempt does not count.
    Unreadable(String),
}

impl Lease {
    /// The arguments and the context of the attempt. Like a call, an action must not run without an
    /// argument that a later build has set.
    ///
    /// # Errors
    ///
    /// The report to submit if this build cannot read the arguments.
    pub fn begin<'a, A: Action, S>(&self, state: &'a S) -> Result<(A, Run<'a, S>), Report> {
        let (key, attempt) = (self.id.to_string(), self.attempt);
        match decode_strictly(&self.arguments) {
            Ok(action) => Ok((action, Run { state, key, attempt })),
            Err(error) => {
                let text = format!("the worker's build cannot read the arguments: {error}");
                Err(self.ended(AttemptEnd::Unreadable(shortened(text))))
            }
        }
    }

    /// The report on what the attempt has returned.
    pub fn report<A: Action>(&self, result: Result<A::Output, ActionError>) -> Report {
        self.report_encoded(result.map(|output| encode(&output)))
    }

    fn report_encoded(&self, result: Result<Result<Value, EncodeError>, ActionError>) -> Report {
        match result {
            Ok(Ok(output)) => self.ended(AttemptEnd::Output(output)),
            Ok(Err(error)) => {
                let text = format!("the output cannot be stored: {error}");
                self.ended(AttemptEnd::Failed(Failed::Unknown(shortened(text))))
            }
            Err(ActionError::Retry(text)) => self.retry(text),
            Err(ActionError::RetryAfter(pause, text)) => Report {
                retry_after: Some(pause),
                ..self.retry(text)
            },
            Err(ActionError::Fail(text)) => self.ended(AttemptEnd::Failed(Failed::Refused(shortened(text)))),
        }
    }

    /// The report on an attempt that has ended without a result.
    pub fn retry(&self, why: String) -> Report {
        self.ended(AttemptEnd::Retry(shortened(why)))
    }

    fn ended(&self, end: AttemptEnd) -> Report {
        Report {
            id: self.id,
            lease: self.number,
            end,
            retry_after: None,
        }
    }
}

impl Report {
    /// Why the attempt has no output.
    pub fn error(&self) -> Option<&str> {
        match &self.end {
            AttemptEnd::Output(_) => None,
            AttemptEnd::Retry(text)
            | AttemptEnd::Unreadable(text)
            | AttemptEnd::Failed(Failed::Refused(text) | Failed::Unknown(text)) => Some(text),
        }
    }
}

fn shortened(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(ACTION_ERROR_BYTES_MAX));
    text
}
