//! `watch`: the changes of a range of keys, as they are committed.

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::runtime::{Batch, Watch, WatchError};
use plimsoll::thunk::Registry;
use plimsoll::time::Timestamp;
use plimsoll_engine::executor::KeyChange;
use plimsoll_http::typed::Typed;
use serde_json::json;

use super::read::Span;
use super::{Failure, print, say};
use crate::ask::access::Access;
use crate::ask::shown::{Found, json_line};
use crate::ask::with_database;
use crate::serve::log::{self, LogFilter, LogForm};
use crate::serve::tended::while_tended;

const EXIT_STATUS: &str = "\
Runs until it is interrupted or has printed --count changes.

Exit status:
  0  --count changes were printed
  1  the watch failed; if the changes are no longer kept, scan and watch after that scan's `at`
  2  invalid arguments; nothing was sent";

/// Print every committed change in a key range, in timestamp order.
#[derive(Args)]
#[command(after_help = EXIT_STATUS)]
pub(crate) struct WatchArguments {
    #[command(flatten)]
    span: Span,
    /// Start after this position: a printed timestamp, or the `at` of a scan. At least the last 30
    /// s are available, or less after all nodes have restarted. Default: now.
    #[arg(long, value_name = "CURSOR", value_parser = place)]
    after: Option<Timestamp>,
    /// Exit after at least this many changes. The changes of one transaction are printed together.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    #[command(flatten)]
    found: Found,
    #[command(flatten)]
    access: Access,
}

/// Parses a timestamp, or the bound of a snapshot.
fn place(text: &str) -> Result<Timestamp, String> {
    let found = text.parse().or_else(|_| text.parse().map(Timestamp::last_at));
    found.map_err(|_| {
        format!(
            "`{text}` is not a valid position; use a printed timestamp or `at`, such as 58912345678.3@n1 or \
             58912345678.3"
        )
    })
}

/// Watches until there is nothing more to print.
pub(crate) fn run(arguments: &WatchArguments, thunks: &Registry, as_json: bool) -> Result<(), Failure> {
    // Credentials that cannot be reloaded are logged.
    log::begin(&LogFilter::warnings(), LogForm::Human)?;
    with_database(&arguments.access, thunks, async |database| {
        while_tended(database, &arguments.access.cluster, arguments.follow(database, as_json)).await
    })
}

impl WatchArguments {
    async fn follow(&self, database: &Plimsoll, as_json: bool) -> Result<(), Failure> {
        let range = self.span.range(database, self.found.form).await?;
        let mut watch = database.watch(range);
        if let Some(after) = self.after {
            watch = watch.after(after);
        }
        let begun = watch.begin().await.map_err(failed)?;
        say(format_args!("watching for changes after {}", begun.hlc));
        let mut printed = 0;
        let mut typed = match self.span.table {
            Some(_) => Some(Typed::of(database).await),
            None => None,
        };
        while self.count.is_none_or(|count| printed < count) {
            let Batch { changes, .. } = self.next(&mut watch, begun).await?;
            printed += changes.len() as u64;
            let line = |change: &KeyChange| match &mut typed {
                Some(typed) => {
                    let mut row = typed.row(&change.key, change.value.as_ref());
                    row["timestamp"] = json!(change.timestamp.to_string());
                    json_line(&row)
                }
                None => self.line(change, as_json),
            };
            let lines: String = changes.iter().map(line).collect();
            print(lines.as_bytes())?;
        }
        Ok(())
    }

    /// Returns the next changes. A watch that runs for hours must survive a time in which no node
    /// answers.
    async fn next(&self, watch: &mut Watch, begun: Timestamp) -> Result<Batch, Failure> {
        loop {
            match watch.next().await {
                // If the watch has made progress, a node has answered before.
                Err(error @ (WatchError::Refused(_) | WatchError::Deadline(_))) if watch.resume() != Some(begun) => {
                    say(format_args!("{error}; retrying"));
                    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
                }
                other => return other.map_err(failed),
            }
        }
    }

    fn line(&self, change: &KeyChange, as_json: bool) -> String {
        let KeyChange { timestamp, key, value } = change;
        let Found { form, .. } = self.found;
        if as_json {
            let value = value.as_ref().map(|value| self.found.json(&change.key, value));
            let key = form.json(key.as_bytes());
            return json_line(&json!({ "timestamp": timestamp.to_string(), "key": key, "value": value }));
        }
        let key = form.line(key.as_bytes());
        match value {
            Some(value) => format!("{timestamp}\tput\t{key}\t{}\n", self.found.line(&change.key, value)),
            None => format!("{timestamp}\tdelete\t{key}\n"),
        }
    }
}

fn failed(error: WatchError) -> Failure {
    Failure::Failed(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll::id::NodeId;
    use plimsoll::time::Hlc;

    #[test]
    fn a_place_is_a_timestamp_or_the_bound_of_a_snapshot() {
        let hlc = Hlc::from_unix_millis(1_800_000_000_123).next();
        let stamped = Timestamp {
            hlc,
            node: NodeId::new(2),
        };
        assert_eq!(place(&stamped.to_string()), Ok(stamped));
        assert_eq!(place(&hlc.to_string()), Ok(Timestamp::last_at(hlc)));
        assert!(place("now").is_err());
    }
}
