//! `query`: the result of any query function that this program has.

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::query::ReadMode;
use plimsoll_http::{CallError, shown};

use super::{Answer, Failure};
use crate::ask::Ask;
use crate::ask::access::Access;
use crate::ask::shown::json_line;

const ABOUT: &str = "\
To run your own queries, build this program with them by using `plimsoll_cli::main_with`.

Exit status:
  0  the output was printed
  1  the query aborted or could not run
  2  invalid arguments; nothing was sent";

/// Run a query function by name and print its output as JSON.
#[derive(Args)]
#[command(after_help = ABOUT)]
pub(crate) struct QueryArguments {
    /// The query, such as `bank.balance`.
    name: String,
    /// Its arguments in JSON, as in `{"owner": "ann"}`.
    #[arg(default_value = "{}")]
    arguments: String,
    /// Which snapshot is read: `strict`, `snapshot`, `bounded:MS`, `after:TIMESTAMP` or `at:HLC`.
    #[arg(long, value_name = "MODE", default_value = "strict")]
    mode: ReadMode,
    #[command(flatten)]
    access: Access,
}

impl Ask for QueryArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        if database.registry().queries().all(|name| name != self.name) {
            return Err(Failure::Usage(format!("this program has no query {}", self.name)));
        }
        match plimsoll_http::query(database, self.mode, &self.name, &self.arguments).await {
            Ok(json) => Ok(Answer::new(json_line(&json["output"]), json)),
            Err(CallError::Query(error)) => Ok(Answer::new("", shown::not_queried(&error)).failed(error.to_string())),
            Err(CallError::Submit(refusal)) => Err(Failure::Failed(refusal.to_string())),
            Err(error) => Err(Failure::Usage(error.to_string())),
        }
    }
}
