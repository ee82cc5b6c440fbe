//! The rows of JSON Lines: objects with a row's fields, or the lines of `export --table`.

use std::io::Read;

use plimsoll::internal::text::{Lines, content};
use plimsoll_core::table::input::Input;
use plimsoll_core::table::put_rows::{NewRow, Values};
use plimsoll_http::rows::parse_json;

use super::columns::{Columns, Role};

const FORM: &str = "each line must be one JSON object, unless you pass --format csv";

/// What `export --table` and `scan --table` print. The row itself says when it expires.
const EXPORTED: [&str; 7] = ["table", "key", "value", "expires", "timestamp", "raw_key", "raw_value"];

pub(super) struct JsonRows<'a, R> {
    lines: Lines<R>,
    number: u64,
    columns: &'a Columns,
    /// The names on the last line with their roles, since the next one nearly always has the same.
    known: Vec<(String, Role)>,
}

impl<'a, R: Read> JsonRows<'a, R> {
    pub(super) fn new(source: R, columns: &'a Columns) -> Self {
        Self {
            lines: Lines::new(source),
            number: 0,
            columns,
            known: Vec::new(),
        }
    }

    /// The next row with its line and about its size.
    pub(super) fn next(&mut self) -> Result<Option<(u64, usize, NewRow)>, String> {
        while let Some(line) = self.lines.next() {
            let line = line.map_err(|error| error.to_string())?;
            self.number += 1;
            let number = self.number;
            if content(&line).is_none() {
                continue;
            }
            let entries = match parse_json(&line) {
                Ok(Input::Map(entries)) => entries,
                Ok(_) => return Err(format!("line {number}: {FORM}")),
                Err(error) => {
                    // The parser has seen only this line, and so calls it line 1.
                    let why = error.to_string().replace(" at line 1 column ", " at column ");
                    return Err(format!("line {number}: {why}; {FORM}"));
                }
            };
            let row = match self.is_exported(&entries) {
                true => self.exported_row(entries),
                false => self.row_of(entries),
            };
            let row = row.map_err(|why| format!("line {number}: {why}"))?;
            return Ok(Some((number, line.len(), row)));
        }
        Ok(None)
    }

    fn is_exported(&self, entries: &[(Input, Input)]) -> bool {
        let names = || entries.iter().filter_map(|(name, _)| name.text());
        if !names().all(|name| EXPORTED.contains(&name)) || !names().any(|name| name == "table") {
            return false;
        }
        // A row may have fields with these very names, but then hardly its own table's name.
        let is_own = |(name, table): &(Input, Input)| {
            name.text() == Some("table") && table.text() == Some(self.columns.table.as_str())
        };
        entries.len() >= 3 && (entries.iter().any(is_own) || !self.columns.has_fields(&["table"]))
    }

    fn exported_row(&mut self, entries: Vec<(Input, Input)>) -> Result<NewRow, String> {
        let mut key = None;
        let mut value = None;
        for (name, input) in entries {
            match name.text() {
                Some("key") => key = Some(input),
                Some("value") => value = Some(input),
                // An export of several tables has all their rows.
                Some("table")
                    if input.text() != Some(self.columns.table.as_str())
                        && self.columns.role_of("table") != Ok(Role::Ignored) =>
                {
                    return Err(format!(
                        "it is a row of table {}; pass --ignore table to import it all the same",
                        input.text().unwrap_or_default()
                    ));
                }
                _ => {}
            }
        }
        let values = match value.ok_or("the row was exported without its types; copy it without --table")? {
            Input::Map(entries) if !self.columns.layout.key_fields.is_empty() => self.row_of(entries)?.values,
            value => Values::Whole(value),
        };
        Ok(NewRow { key, values })
    }

    fn row_of(&mut self, entries: Vec<(Input, Input)>) -> Result<NewRow, String> {
        let names = || entries.iter().map(|(name, _)| name.text().unwrap_or_default());
        if !names().eq(self.known.iter().map(|(name, _)| name.as_str())) {
            self.known.clear();
            for name in names() {
                let role = self.columns.role_of(name)?;
                if self.known.iter().any(|(_, earlier)| role.overlaps(earlier)) {
                    return Err(format!("an earlier field has the value of {name:?} too"));
                }
                self.known.push((name.to_owned(), role));
            }
        }
        let mut key = None;
        let mut value = None;
        let mut fields = Vec::with_capacity(entries.len());
        for ((_, input), (_, role)) in entries.into_iter().zip(&self.known) {
            match role {
                Role::Ignored => {}
                Role::Key => key = Some(input),
                Role::Value => value = Some(input),
                Role::Field(name) => fields.push((Input::Text(name.clone()), input)),
            }
        }
        let values = Values::Whole(value.unwrap_or(Input::Map(fields)));
        Ok(NewRow { key, values })
    }
}
