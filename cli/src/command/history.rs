//! `history`: shows or erases the changes of a row.

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::key::Key;
use plimsoll::query::ReadMode;
use plimsoll::thunk::Registry;
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_core::capture::one_line;
use plimsoll_core::key::history::state_key;
use plimsoll_core::table::history::reading::Wanted;
use plimsoll_http::typed::Typed;
use serde_json::{Value as Json, json};

use super::{Answer, Failure, say};
use crate::ask::shown::json_line;
use crate::ask::source::Source;

/// The rows of one answer have about so many bytes at most.
const BYTES_MAX: usize = 64 << 20;

/// Show who has changed a row, and how, if its table keeps a history.
#[derive(Args)]
pub(crate) struct HistoryArguments {
    /// The key of the row in JSON, such as `7` or `["ann",7]`.
    #[arg(allow_negative_numbers = true, required_unless_present = "forget")]
    key: Option<String>,
    /// The table of the row.
    #[arg(long, value_name = "NAME")]
    table: String,
    /// Show the last so many changes.
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Only changes before this timestamp.
    #[arg(long, value_name = "TIMESTAMP")]
    before: Option<Timestamp>,
    /// Erase the history of the row, or without a key that of the whole table. It needs an
    /// administrator.
    #[arg(long, conflicts_with_all = ["limit", "before", "stopped"])]
    forget: bool,
    #[command(flatten)]
    source: Source,
}

impl HistoryArguments {
    pub(crate) fn run(&self, thunks: &Registry) -> Result<Answer, Failure> {
        self.source.with(thunks, async |database| {
            let mut typed = Typed::of(database).await;
            let row = match &self.key {
                Some(key) => {
                    let row = typed.key(database, &self.table, key).await.map_err(failed)?;
                    Some(row.map_err(Failure::Usage)?)
                }
                None => None,
            };
            match row {
                Some(row) if !self.forget => self.show(database, typed, &row).await,
                row => self.forget(database, row).await,
            }
        })
    }

    async fn show(&self, database: &Plimsoll, mut typed: Typed, row: &Key) -> Result<Answer, Failure> {
        let wanted = Wanted {
            before: self.before,
            limit: self.limit as usize,
            bytes: BYTES_MAX,
        };
        let found = database.stored_history(ReadMode::Strict, row, wanted).await;
        let json = plimsoll_http::history::shown(&mut typed, row, &found.map_err(failed)?);
        if let Some(next) = json["next"].as_str() {
            say(format_args!("for earlier changes, add --before {next}"));
        }
        let changes = json["changes"].as_array().map_or(&[][..], Vec::as_slice);
        let text = String::from_iter(changes.iter().rev().map(line));
        Ok(match text.is_empty() {
            true => Answer::new(text, json).absent("no change of this row is kept"),
            false => Answer::new(text, json),
        })
    }

    async fn forget(&self, database: &Plimsoll, row: Option<Key>) -> Result<Answer, Failure> {
        let table = &self.table;
        // A misspelt name would pass for a history that is erased.
        if database.get(state_key(table)).await.map_err(failed)?.is_none() {
            return Err(Failure::Absent(format!("table {table:?} has no history")));
        }
        let forgotten = database.forget_stored_history(table, row.as_ref()).await;
        forgotten.map_err(failed)?;
        let text = match row {
            Some(_) => "the history of the row is erased\n",
            None => "the history of all rows is erased\n",
        };
        Ok(Answer::new(text, json!({ "forgotten": table })))
    }
}

fn failed(error: impl ToString) -> Failure {
    Failure::Failed(error.to_string())
}

fn compact(json: &Json) -> String {
    json_line(json).trim_end().to_owned()
}

/// When, who, the call, and what it has changed.
fn line(change: &Json) -> String {
    let text = |name: &str| change[name].as_str().unwrap_or("-");
    let time = super::backup::shown(Hlc::from_unix_millis(change["unix_ms"].as_u64().unwrap_or_default()));
    let arguments = match change["arguments"].as_object() {
        Some(arguments) if !arguments.is_empty() => format!(" {}", compact(&change["arguments"])),
        _ => String::new(),
    };
    let row = |name: &str| change.get(name).or_else(|| change.get(format!("raw_{name}")));
    let effect = match (text("kind"), row("before"), row("after")) {
        ("cleared", ..) => "cleared the table".to_owned(),
        ("forgotten", ..) => "erased the earlier history".to_owned(),
        (_, Some(before), Some(after)) => differences(before, after),
        (kind, Some(row), None) | (kind, None, Some(row)) => format!("{kind} {}", compact(row)),
        (kind, None, None) => kind.to_owned(),
    };
    // An imported entry may have any name.
    let thunk = one_line(text("thunk"));
    format!("{time}  {}  {thunk}{arguments}  {effect}\n", text("caller"))
}

/// The fields that differ, or else both rows.
fn differences(before: &Json, after: &Json) -> String {
    let step = |before: &Json, after: &Json| format!("{} -> {}", compact(before), compact(after));
    let (Some(old), Some(new)) = (before.as_object(), after.as_object()) else {
        return step(before, after);
    };
    let names = old.keys().chain(new.keys().filter(|name| !old.contains_key(*name)));
    let differing = names.filter(|name| before[*name] != after[*name]);
    let shown = |name: &String| format!("{}: {}", name.escape_debug(), step(&before[name], &after[name]));
    let fields = Vec::from_iter(differing.map(shown));
    match fields.is_empty() {
        true => step(before, after),
        false => fields.join(", "),
    }
}
