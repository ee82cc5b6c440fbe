//! `trace`: where the time of one transaction went.

use std::fmt::Write;

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::id::TransactionId;
use plimsoll::runtime::Trace;
use plimsoll_http::shown;
use serde_json::json;

use super::members::nobody_answers;
use super::{Answer, Failure};
use crate::ask::Ask;
use crate::ask::access::Access;

const HELP: &str = "\
Times are measured from when the transaction reached the node that issued it. Each node remembers
the last 8,192 transactions that it issued.

Exit status:
  0  the stages were printed
  1  no node answered
  2  invalid arguments; nothing was sent
  3  no reachable node issued the transaction recently";

/// Show where a transaction spent its time, and which node it waited for.
#[derive(Args)]
#[command(after_help = HELP)]
pub(crate) struct TraceArguments {
    /// The id of the transaction.
    id: TransactionId,
    #[command(flatten)]
    access: Access,
}

impl Ask for TraceArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        match database.trace(self.id).await {
            Ok(Some(trace)) => {
                let mut json = shown::trace(&trace);
                json["id"] = json!(self.id.to_string());
                Ok(Answer::new(in_words(&trace), json))
            }
            Ok(None) => Err(Failure::Absent(format!(
                "no reachable node issued {} recently; `plimsoll txn-status` shows its outcome",
                self.id
            ))),
            Err(_) => Err(nobody_answers(database).await),
        }
    }
}

fn in_words(trace: &Trace) -> String {
    let Trace { thunk, at, .. } = trace;
    let mut text = format!("{thunk}, issued by node {} at {}\n", at.node, at.hlc);
    let waited_for = trace.waited_for.filter(|node| *node != trace.at.node);
    let waited_for = waited_for.map_or_else(String::new, |node| format!(", which waited for node {node}"));
    for (stage, us) in [
        ("on its disk", trace.logged_us),
        ("on the disks of a majority", trace.replicated_us),
        (&*format!("below the watermark{waited_for}"), trace.ordered_us),
        ("evaluated", trace.evaluated_us),
    ] {
        let ms = us as f64 / 1e3;
        writeln!(text, "{ms:>9.2} ms  {stage}").expect("a string takes everything");
    }
    text
}
