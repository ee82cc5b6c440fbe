//! `call`: a transaction of any thunk that this program has.

use std::time::Duration;

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::query::ReadMode;
use plimsoll_http::CallError;
use plimsoll_http::shown;
use tokio::time::timeout;

use super::{Answer, Failure, say};
use crate::ask::Ask;
use crate::ask::access::Access;
use crate::ask::shown::json_line;
use crate::ask::submit::Identity;

/// How long to wait for the cluster's time, before an id is made from this machine's.
const TIME_PATIENCE: Duration = Duration::from_secs(1);

const ABOUT: &str = "\
This program knows the built-in thunks and those of `plimsoll bench`. To call your own thunks, build
it with them by using `plimsoll_cli::main_with`.

Exit status:
  0  the transaction committed, and its output was printed
  1  it did not commit, or its outcome is unknown; the message says which
  2  invalid arguments; nothing was sent";

/// Run a thunk by name and print its output as JSON.
#[derive(Args)]
#[command(after_help = ABOUT)]
pub(crate) struct CallArguments {
    /// The thunk, such as `bank.transfer` or `bank.transfer@2`. Without a version, the latest that
    /// this program has is used.
    thunk: String,
    /// Its arguments in JSON, as in `{"from": "ann", "to": "bob", "amount": 30}`.
    arguments: String,
    #[command(flatten)]
    identity: Identity,
    #[command(flatten)]
    access: Access,
}

impl Ask for CallArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        if self.identity.id.is_none() {
            // This tells the handle the cluster's time. If it fails, the call will say why.
            let _ = timeout(TIME_PATIENCE, database.snapshot(ReadMode::Strict)).await;
        }
        let id = self.identity.id.unwrap_or_else(|| database.next_id());
        match plimsoll_http::call(database, id, &self.thunk, &self.arguments).await {
            Ok(json) => Ok(match json["reason"].as_str() {
                Some(why) => {
                    say(format_args!(
                        "the transaction has committed, but its output cannot be shown: {why}"
                    ));
                    Answer::new("", json)
                }
                None => Answer::new(json_line(&json["output"]), json),
            }),
            Err(CallError::Submit(error)) => Ok(Answer::new("", shown::not_answered(&error)).failed(error.to_string())),
            Err(error) => Err(Failure::Usage(error.to_string())),
        }
    }
}
