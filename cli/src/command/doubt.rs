//! `txn-status` and `resolve`: the outcome of a transaction whose answer was lost.

use clap::Args;
use plimsoll::Known;
use plimsoll::Plimsoll;
use plimsoll::id::TransactionId;
use plimsoll::thunk::Resolution;
use plimsoll_http::shown;
use serde_json::json;

use super::members::nobody_answers;
use super::{Answer, Failure};
use crate::ask::Ask;
use crate::ask::access::Access;

const STATUS: &str = "\
This changes nothing, and a transaction without an outcome may still commit; `plimsoll resolve`
gives a final answer. Outcomes are kept for 10 minutes from the creation of the transaction id.

Exit status:
  0  the node's answer was printed
  1  no node answered
  2  invalid arguments; nothing was sent";

const RESOLVE: &str = "\
Afterwards the outcome is final: the transaction keeps the one it has, or else is cancelled and
will never take effect.

Exit status:
  0  the transaction is resolved, and its outcome was printed
  1  it is still in doubt, so retry; or its id has expired, and the outcome is no longer known
  2  invalid arguments; nothing was sent";

/// Show what one node knows about a transaction.
#[derive(Args)]
#[command(after_help = STATUS)]
pub(crate) struct TxnStatusArguments {
    /// The id of the transaction.
    id: TransactionId,
    #[command(flatten)]
    access: Access,
}

/// Resolve a transaction in doubt: print its outcome, or cancel it if it has none.
#[derive(Args)]
#[command(after_help = RESOLVE)]
pub(crate) struct ResolveArguments {
    /// The id of the transaction.
    id: TransactionId,
    #[command(flatten)]
    access: Access,
}

impl Ask for TxnStatusArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        let status = database.status(self.id).await;
        let status = match status {
            Ok(status) => status,
            Err(_) => return Err(nobody_answers(database).await),
        };
        let text = match &status.known {
            Known::NotYet => "no outcome yet".to_owned(),
            Known::Expired => EXPIRED.to_owned(),
            Known::Settled { effective, outcome, .. } => told(&Resolution::of(*effective, outcome)),
        };
        Ok(Answer::new(text + "\n", shown::status(self.id, &status)))
    }
}

const EXPIRED: &str = "expired: it can no longer take effect, and whether it did is no longer known";

/// Writes an outcome in words.
fn told(resolution: &Resolution) -> String {
    match resolution {
        Resolution::Committed { effective, .. } => format!("committed at {effective}"),
        Resolution::Aborted { effective, abort } => format!("aborted at {effective}: {abort}"),
        Resolution::Cancelled { effective, by } => {
            format!("cancelled at {effective} by {by}: it will never take effect")
        }
        Resolution::Expired => EXPIRED.to_owned(),
    }
}

impl Ask for ResolveArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        let resolution = database.resolve(self.id).await;
        let resolution = resolution.map_err(|error| Failure::Failed(error.to_string()))?;
        let (text, mut json) = (told(&resolution), shown::resolution(&resolution));
        json["id"] = json!(self.id.to_string());
        Ok(match resolution {
            Resolution::Expired => Answer::new("", json).failed(format!("{} is {text}", self.id)),
            _ => Answer::new(text + "\n", json),
        })
    }
}
