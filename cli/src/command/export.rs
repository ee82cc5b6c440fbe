//! `export`: keys and values, or the rows of tables, for other programs.

mod csv;
mod output;

use std::ops::Not;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use plimsoll::Plimsoll;
use plimsoll::Refusal;
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::query::{ReadMode, Scan};
use plimsoll::runtime::ReadError;
use plimsoll::table::catalog::TABLES;
use plimsoll::thunk::Registry;
use plimsoll_core::key::push_hex;
use plimsoll_core::table::put_rows::forms::{CellForm, RowForms};
use plimsoll_core::table::put_rows::{Cause, PutRows, Rejected, Reply, Request};
use plimsoll_http::typed::Typed;
use serde::{Deserialize, Serialize};
use serde_json::json;

use self::csv::Csv;
use self::output::Output;
use super::read::Bounds;
use super::{Failure, say};
use crate::ask::lease::Leased;
use crate::ask::shown::{Form, json_line};
use crate::ask::source::Source;

const EXPORT: &str = "\
Each line is an object: {\"key\": \"a\", \"value\": \"1\"}. Bytes that are not text are written as
{\"hex\": \"00ff\"}. The first line also has \"first\": true, and the last one \"last\": true, so that
`import` notices a file that is cut off.

With --table, rows are printed with their types, for other programs and for `import --table`.

Lines are in key order and come from one snapshot, which is printed to standard error. It lasts for
up to an hour, unless the reader pauses for 10 minutes; beyond that, use `plimsoll backup`. A client
whose scope has no whole table keeps it for only 30 s.";

/// So many rows of a table can add columns to its CSV header.
const FIRST_ROWS: usize = 100;

/// Print keys and values as JSON Lines, or tables also as CSV.
#[derive(Args)]
#[command(after_help = EXPORT)]
pub(crate) struct ExportArguments {
    /// Only the rows of this table, with their types. The flag may be repeated.
    #[arg(long = "table", value_name = "NAME", conflicts_with_all = ["prefix", "from", "to", "hex"])]
    tables: Vec<String>,
    /// The format of the rows. Default: jsonl.
    #[arg(long, value_name = "FORMAT", requires = "tables")]
    format: Option<Format>,
    /// Write a new file for each table into this directory, such as `payments.csv`.
    #[arg(long, value_name = "DIR", requires = "tables")]
    out: Option<PathBuf>,
    #[command(flatten)]
    bounds: Bounds,
    #[command(flatten)]
    form: Form,
    #[command(flatten)]
    source: Source,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// One JSON object on each line.
    Jsonl,
    /// CSV for PostgreSQL, DuckDB and `import`, in which every text is unchanged.
    Csv,
    /// CSV in which a text that would be a formula begins with an apostrophe.
    Spreadsheet,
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

impl Row {
    /// Appends its line, as `serde_json` writes it. Most of an export is hexadecimal digits, which
    /// that would copy twice and search for characters to escape.
    fn push_line(&self, out: &mut Vec<u8>) {
        let push_bytes = |out: &mut Vec<u8>, bytes: &[u8]| match str::from_utf8(bytes) {
            Ok(text) => serde_json::to_writer(out, text).expect("a vector takes any text"),
            Err(_) => {
                out.extend_from_slice(br#"{"hex":""#);
                push_hex(bytes, out);
                out.extend_from_slice(br#""}"#);
            }
        };
        out.extend_from_slice(br#"{"key":"#);
        push_bytes(out, self.key.as_bytes());
        out.extend_from_slice(br#","value":"#);
        push_bytes(out, self.value.as_bytes());
        if self.first {
            out.extend_from_slice(br#","first":true"#);
        }
        if self.last {
            out.extend_from_slice(br#","last":true"#);
        }
        out.extend_from_slice(b"}\n");
    }
}

pub(crate) fn run(arguments: &ExportArguments, thunks: &Registry) -> Result<(), Failure> {
    if arguments.format() != Format::Jsonl && arguments.tables.len() > 1 && arguments.out.is_none() {
        let why = "CSV needs a file for each table; pass --out DIR";
        return Err(Failure::Usage(why.to_owned()));
    }
    let mut with_rows = thunks.clone();
    // A replica must not have a thunk that the program of its directory has lacked.
    if arguments.source.folder.is_none() {
        with_rows
            .add_put_rows()
            .map_err(|error| Failure::Failed(error.to_string()))?;
    }
    arguments.source.with(&with_rows, async |database| {
        if arguments.tables.is_empty() {
            let range = arguments.bounds.range(arguments.form).map_err(Failure::Usage)?;
            return export_keys(database, range).await;
        }
        arguments.export_tables(database, thunks).await
    })
}

async fn export_keys(database: &Plimsoll, range: KeyRange) -> Result<(), Failure> {
    let leased = Leased::take(database, ReadMode::Strict).await?;
    let mut entries = leased.snapshot.scan(Scan::forward(range, usize::MAX));
    let mut output = Output::standard();
    let mut rows = 0;
    let mut next = leased.next(&mut entries).await?;
    while let Some((key, found)) = next {
        next = leased.next(&mut entries).await?;
        let row = Row {
            key,
            value: found.value,
            first: rows == 0,
            last: next.is_none(),
        };
        match output.is_terminal() {
            true => output.write(&json_line(&json!(row))).await?,
            false => output.write_with(|out| row.push_line(out)).await?,
        }
        rows += 1;
    }
    output.flush().await?;
    report(rows, &leased);
    Ok(())
}

impl ExportArguments {
    fn format(&self) -> Format {
        self.format.unwrap_or(Format::Jsonl)
    }

    async fn export_tables(&self, database: &Plimsoll, thunks: &Registry) -> Result<(), Failure> {
        let mut typed = Typed::of(database).await;
        let mut ranges: Vec<(&str, KeyRange)> = Vec::new();
        for table in &self.tables {
            // A table must exist, because a misspelt one would pass for an empty one.
            let range = typed.range((database, ReadMode::Strict), table, None, [None; 3]).await;
            let range = range.map_err(not_read)?.map_err(Failure::Failed)?;
            if ranges.iter().all(|(earlier, _)| earlier != table) {
                ranges.push((table, range));
            }
        }
        let extension = if self.format() == Format::Jsonl { "jsonl" } else { "csv" };
        let open = |(table, _): &(&str, KeyRange)| match &self.out {
            Some(directory) => Output::of_table(directory, table, extension),
            None => Ok(Output::standard()),
        };
        let mut outputs = ranges.iter().map(open).collect::<Result<Vec<_>, _>>()?;

        let leased = Leased::take(database, ReadMode::Strict).await?;
        let mut rows = 0;
        for ((table, range), output) in ranges.into_iter().zip(&mut outputs) {
            let export = TableExport {
                leased: &leased,
                typed: &mut typed,
                scan: Scan::forward(range, usize::MAX),
                output,
            };
            rows += match self.format() {
                Format::Jsonl => export.json_lines().await?,
                format => {
                    export
                        .csv(table, forms_of(database, thunks, table).await, format)
                        .await?
                }
            };
            output.flush().await?;
        }
        outputs.into_iter().try_for_each(Output::finish)?;
        report(rows, &leased);
        Ok(())
    }
}

/// The forms of a table's cells, by this program or else by the cluster's. The error says why they
/// are not known.
async fn forms_of(database: &Plimsoll, thunks: &Registry, table: &str) -> Result<RowForms, String> {
    if let Some(forms) = thunks.tables().find_map(|own| RowForms::of(own, table)) {
        return Ok(forms);
    }
    let call = PutRows {
        table: table.to_owned(),
        request: Request::Forms,
    };
    let is_missing = |rejected: Rejected| rejected.cause == Cause::Missing;
    match database
        .dry_run(&call)
        .await
        .map_err(|error| error.to_string())?
        .outcome
    {
        Ok(Reply::Forms(forms)) => Ok(forms),
        Ok(other) => Err(format!("unexpected answer: {other:?}")),
        // No program has registered the table, so none will import its cells.
        Err(abort) if abort.reason().is_some_and(is_missing) => Ok(RowForms {
            whole: CellForm::Plain,
            fields: Vec::new(),
        }),
        Err(abort) => Err(abort.to_string()),
    }
}

/// The export of one table. Its methods return the number of rows.
struct TableExport<'a> {
    leased: &'a Leased,
    typed: &'a mut Typed,
    scan: Scan,
    output: &'a mut Output,
}

impl TableExport<'_> {
    async fn json_lines(self) -> Result<u64, Failure> {
        let mut entries = self.leased.snapshot.scan(self.scan);
        let mut rows = 0;
        while let Some((key, found)) = self.leased.next(&mut entries).await? {
            let row = self.typed.row(&key, Some(&found.value));
            self.output.write(&json_line(&row)).await?;
            rows += 1;
        }
        Ok(rows)
    }

    async fn csv(self, table: &str, forms: Result<RowForms, String>, format: Format) -> Result<u64, Failure> {
        let state = match self.leased.snapshot.row(TABLES, table).await {
            Err(ReadError::Refused(Refusal::OutOfScope { .. })) => None,
            state => state.map_err(not_read)?,
        };
        let mut entries = self.leased.snapshot.scan(self.scan);
        let mut first = Vec::new();
        while first.len() < FIRST_ROWS
            && let Some((key, found)) = self.leased.next(&mut entries).await?
        {
            first.push((key, found.value));
        }
        let csv = Csv::new(state.as_ref(), &first, forms, format == Format::Spreadsheet);
        let csv = csv.map_err(|why| Failure::Failed(format!("table {table} {why}")))?;
        self.output.write(&csv.header()).await?;
        let mut first = first.into_iter();
        let mut rows = 0;
        loop {
            let next = match first.next() {
                Some(row) => Some(row),
                None => self
                    .leased
                    .next(&mut entries)
                    .await?
                    .map(|(key, found)| (key, found.value)),
            };
            let Some((key, value)) = next else { return Ok(rows) };
            let line = csv.line(self.typed, &key, &value).map_err(Failure::Failed)?;
            self.output.write(&line).await?;
            rows += 1;
        }
    }
}

fn report(rows: u64, leased: &Leased) {
    say(format_args!("{rows} rows, as they were at {}", leased.snapshot.at()));
}

fn not_read(error: ReadError) -> Failure {
    Failure::Failed(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_what_serde_writes() {
        let all = Vec::from_iter(0..=u8::MAX);
        let strings: [&[u8]; 4] = [b"", "\"Zürich\\\n".as_bytes(), &all[..128], &all];
        for (key, value) in strings.iter().flat_map(|key| strings.map(|value| (key, value))) {
            for (first, last) in [(false, false), (true, false), (false, true), (true, true)] {
                let row = Row {
                    key: Key::new(key),
                    value: Value::new(value),
                    first,
                    last,
                };
                let mut line = Vec::new();
                row.push_line(&mut line);
                assert_eq!(
                    str::from_utf8(&line),
                    Ok(&*(serde_json::to_string(&row).unwrap() + "\n"))
                );
            }
        }
    }
}
