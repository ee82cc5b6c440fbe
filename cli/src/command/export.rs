//! `export`: keys and values as lines of JSON, for other programs.

use std::io::{self, IsTerminal};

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
}

/// Prints all rows of the range.
pub(crate) fn run(arguments: &ExportArguments, thunks: &Registry) -> Result<(), Failure> {
    let range = arguments.span.range(arguments.form).map_err(Failure::Usage)?;
    arguments.source.with(thunks, async |database| {
        let failed = |error: ReadError| Failure::Failed(error.to_string());
        let snapshot = database.snapshot(ReadMode::Strict).await.map_err(failed)?;
        let mut entries = snapshot.scan(Scan::forward(range, usize::MAX));
        let (mut lines, mut rows) = (Vec::new(), 0_u64);
        let is_terminal = io::stdout().is_terminal();
        let mut typed = match arguments.span.table {
            Some(_) => Some(Typed::of(database).await),
            None => None,
        };
        while let Some((key, found)) = entries.next().await.map_err(failed)? {
            let value = found.value;
            if let Some(typed) = &mut typed {
                lines.extend(json_line(&typed.row(&key, Some(&value))).bytes());
            } else if is_terminal {
                lines.extend(json_line(&json!(Row { key, value })).bytes());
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
        if let (0, Some(typed), Some(table)) = (rows, &mut typed, &arguments.span.table)
            && !typed.knows(database, table).await.map_err(failed)?
        {
            let why = format!("there is no table {table:?}; see `plimsoll tables`");
            return Err(Failure::Failed(why));
        }
        print(&lines)?;
        say(format_args!("{rows} rows, as they were at {}", snapshot.at()));
        Ok(())
    })
}
