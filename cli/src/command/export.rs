//! `export`: keys and values as lines of JSON, for other programs.

use std::io::{self, IsTerminal};
use std::ops::Not;

use clap::Args;
use plimsoll::key::{Key, Value};
use plimsoll::query::{ReadMode, Scan};
use plimsoll::runtime::ReadError;
use plimsoll::thunk::Registry;
use plimsoll_http::typed::Typed;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::read::Span;
use super::{Failure, print, say};
use crate::ask::shown::{Form, json_line};
use crate::ask::source::Source;

const EXPORT: &str = "\
Each line is an object: {\"key\": \"a\", \"value\": \"1\"}. Bytes that are not text are written as
{\"hex\": \"00ff\"}. Lines are in key order and come from one snapshot, which is printed to standard
error. A snapshot is kept for at least 30 s; if an export takes longer, use `plimsoll backup`.
The first line also has \"first\": true, and the last one \"last\": true, so that `import` notices a
file that is cut off.

With --table, rows are printed with their types for other programs; `import` cannot read those.";

/// How much is printed at a time.
const PRINT_BYTES: usize = 64 << 10;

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

/// One line, which `import` reads too.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Row {
    pub(super) key: Key,
    pub(super) value: Value,
    /// Rows mark the ends of an export, so that other programs find no line of another kind.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(super) first: bool,
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(super) last: bool,
}

/// Prints all rows of the range.
pub(crate) fn run(arguments: &ExportArguments, thunks: &Registry) -> Result<(), Failure> {
    arguments.source.with(thunks, async |database| {
        let range = arguments.span.range(database, arguments.form).await?;
        let failed = |error: ReadError| Failure::Failed(error.to_string());
        let snapshot = database.snapshot(ReadMode::Strict).await.map_err(failed)?;
        let mut entries = snapshot.scan(Scan::forward(range, usize::MAX));
        let (mut lines, mut rows) = (Vec::new(), 0_u64);
        let is_terminal = io::stdout().is_terminal();
        let mut typed = match arguments.span.table {
            Some(_) => Some(Typed::of(database).await),
            None => None,
        };
        let mut next = entries.next().await.map_err(failed)?;
        while let Some((key, found)) = next {
            next = entries.next().await.map_err(failed)?;
            let row = Row {
                key,
                value: found.value,
                first: rows == 0,
                last: next.is_none(),
            };
            if let Some(typed) = &mut typed {
                lines.extend(json_line(&typed.row(&row.key, Some(&row.value))).bytes());
            } else if is_terminal {
                lines.extend(json_line(&json!(row)).bytes());
            } else {
                serde_json::to_writer(&mut lines, &row).expect("keys and values have a form in JSON");
                lines.push(b'\n');
            }
            rows += 1;
            if lines.len() >= PRINT_BYTES {
                print(&lines)?;
                lines.clear();
            }
        }
        print(&lines)?;
        say(format_args!("{rows} rows, as they were at {}", snapshot.at()));
        Ok(())
    })
}
