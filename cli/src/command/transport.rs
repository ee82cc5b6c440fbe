//! `export` and `import`: keys and values as lines of JSON, for other programs.

use std::io::{self, BufRead};
use std::thread;

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::key::{Key, Value};
use plimsoll::protocol::{ReadMode, Scan};
use plimsoll::runtime::ReadError;
use plimsoll::thunk::{Put, Registry};
use plimsoll_http::typed::Typed;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::mpsc::{Receiver, channel};
use tokio::task::JoinSet;

use super::read::Span;
use super::{Answer, Failure, print};
use crate::ask::Ask;
use crate::ask::access::Access;
use crate::ask::shown::{Form, json_line};
use crate::ask::source::Source;

const EXPORT: &str = "\
Each line is an object: {\"key\": \"a\", \"value\": \"1\"}. Bytes that are not text are written as
{\"hex\": \"00ff\"}. Lines are in key order and come from one snapshot, which is printed to standard
error. A snapshot is kept for at least 30 s; if an export takes longer, use `plimsoll backup`.

With --table, rows are printed with their types for other programs; `import` cannot read those.";

const IMPORT: &str = "\
The input has the format of `plimsoll export`. Up to 100 lines are written per transaction, and
several transactions run concurrently, so a key that appears twice may get either value. If the
import is interrupted, run it again; existing values are overwritten.";

/// How much is printed at a time.
const PRINT_BYTES: usize = 64 << 10;

/// How much one transaction of an import writes.
const ROWS_MAX: usize = 100;
const BYTES_MAX: usize = 256 << 10;

/// How many of them run at a time.
const TRANSACTIONS: usize = 16;

/// Print keys and values as JSON Lines.
#[derive(Args)]
#[command(after_help = EXPORT)]
pub(crate) struct ExportArguments {
    #[command(flatten)]
    span: Span,
    #[command(flatten)]
    form: Form,
    #[command(flatten)]
    source: Source,
}

/// Write keys and values from JSON Lines on standard input.
#[derive(Args)]
#[command(after_help = IMPORT)]
pub(crate) struct ImportArguments {
    #[command(flatten)]
    access: Access,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Row {
    key: Key,
    value: Value,
}

/// Prints all rows of the range.
pub(crate) fn export(arguments: &ExportArguments, thunks: &Registry) -> Result<(), Failure> {
    let range = arguments.span.range(arguments.form).map_err(Failure::Usage)?;
    arguments.source.with(thunks, async |database| {
        let failed = |error: ReadError| Failure::Failed(error.to_string());
        let snapshot = database.snapshot(ReadMode::Strict).await.map_err(failed)?;
        let mut entries = snapshot.scan(Scan::forward(range, usize::MAX));
        let (mut lines, mut rows) = (Vec::new(), 0_u64);
        let mut typed = match arguments.span.table {
            Some(_) => Some(Typed::of(database).await),
            None => None,
        };
        while let Some((key, found)) = entries.next().await.map_err(failed)? {
            let value = found.value;
            if let Some(typed) = &mut typed {
                lines.extend(json_line(&typed.row(&key, Some(&value))).bytes());
            } else {
                serde_json::to_writer(&mut lines, &Row { key, value }).expect("keys and values have a form in JSON");
                lines.push(b'\n');
            }
            rows += 1;
            if lines.len() >= PRINT_BYTES {
                print(&lines)?;
                lines.clear();
            }
        }
        print(&lines)?;
        eprintln!("{rows} rows, as they were at {}", snapshot.at());
        Ok(())
    })
}

impl Ask for ImportArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        let mut lines = lines();
        let (mut under_way, mut rows, mut bytes, mut written) = (JoinSet::new(), Vec::new(), 0, 0);
        for number in 1.. {
            let line = lines.recv().await;
            let is_over = line.is_none();
            if let Some(line) = line {
                let line = line.and_then(|line| match line.trim() {
                    "" => Ok(None),
                    line => Ok(Some(serde_json::from_str::<Row>(line)?)),
                });
                let wrong = |error| Failure::Failed(format!("line {number}: {error}; {written} rows are written"));
                let Some(Row { key, value }) = line.map_err(wrong)? else {
                    continue;
                };
                bytes += key.as_bytes().len() + value.as_bytes().len();
                rows.push((key, value));
            }
            if rows.len() >= ROWS_MAX || bytes >= BYTES_MAX || is_over && !rows.is_empty() {
                let (database, put) = (
                    database.clone(),
                    Put {
                        entries: std::mem::take(&mut rows),
                    },
                );
                bytes = 0;
                under_way.spawn(async move {
                    database
                        .submit_raw(database.next_id(), &put)
                        .await
                        .map(|_| put.entries.len())
                });
            }
            while under_way.len() >= TRANSACTIONS || is_over && !under_way.is_empty() {
                let done = under_way.join_next().await.expect("one is under way");
                let done = done.map_err(|error| Failure::Failed(error.to_string()))?;
                written += done.map_err(|error| Failure::Failed(format!("{error}; {written} rows are written")))?;
            }
            if is_over {
                break;
            }
        }
        Ok(Answer::new(
            format!("{written} rows written\n"),
            json!({ "rows": written }),
        ))
    }
}

/// The lines of standard input. They come from a thread of their own: waiting for them must not keep
/// the calls from their answers.
#[allow(clippy::disallowed_methods, reason = "a command may have threads")]
fn lines() -> Receiver<io::Result<String>> {
    let (lines, coming) = channel(ROWS_MAX);
    thread::spawn(move || {
        for line in io::stdin().lock().lines() {
            if lines.blocking_send(line).is_err() {
                break;
            }
        }
    });
    coming
}
