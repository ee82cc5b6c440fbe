//! `import --table`: typed rows from CSV or JSON Lines.
//!
//! The input is read twice. The first time, each batch is a dry run, in which the active build
//! decodes and checks its rows. Only if all of them pass are the same batches submitted.

pub(crate) mod cells;
mod chunks;
mod circles;
mod claims;
mod columns;
mod csv;
mod json;
mod records;

use std::fs::File;
use std::hash::{Hash, Hasher};
use std::io::{self, Read, Seek, Write};
use std::path::Path;
use std::time::Duration;

use clap::Args;
use futures_util::{Stream, StreamExt};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use plimsoll::runtime::{DryRunError, ReadError, SubmitError};
use plimsoll::transaction::Abort;
use plimsoll::{Plimsoll, Refusal};
use plimsoll_core::table::put_rows::{Batch, Cause, Imported, PutRows, Rejected, Reply, Request};
use serde_json::json;
use tokio::time::sleep;
use xxhash_rust::xxh3::Xxh3Default;

use self::chunks::{Chunk, Chunker, Format};
use self::claims::{Claims, Conflict};
use self::columns::{Columns, Rename};
use crate::ask::input::Input;
use crate::command::{Answer, Failure};

/// How many batches are under way at a time.
const BATCHES: usize = 8;

/// A batch waits behind the others, so on a busy cluster it may need as many deadlines.
const ATTEMPTS_MAX: usize = BATCHES;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// How many rows a batch has. With groups, each of its keys is claimed by name.
const ROWS_MAX: usize = 500;
const ROWS_WITH_GROUPS_MAX: usize = 100;

const CIRCLE: &str = "cannot be written, because rows refer to each other in a circle; import them with --ignore \
                      for the column of that reference, and then again with --replace";

/// The flags of an import into a table.
#[derive(Args)]
pub(super) struct RowsArguments {
    /// Read rows of this table, as CSV or JSON Lines.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["partial", "overwrite"])]
    pub(super) table: Option<String>,
    /// Default: csv for a file named *.csv or *.tsv, and otherwise jsonl.
    #[arg(long, value_name = "FORMAT", requires = "table")]
    format: Option<Format>,
    /// Take this column for that field. The flag may be repeated.
    #[arg(long, value_name = "COLUMN=FIELD", requires = "table")]
    rename: Vec<Rename>,
    /// Leave this column out. The flag may be repeated.
    #[arg(long, value_name = "COLUMN", requires = "table")]
    ignore: Vec<String>,
    /// Replace a stored row that has another value.
    #[arg(long, requires = "table")]
    replace: bool,
}

impl RowsArguments {
    pub(super) async fn import(
        &self,
        database: &Plimsoll,
        table: &str,
        path: &Path,
        is_dry_run: bool,
    ) -> Result<Answer, Failure> {
        let (Input { name, source }, again) = open(path)?;
        let import = Import {
            database,
            chunker: self.chunker(database, table, path).await?,
            may_replace: self.replace,
        };
        let refused = |why| Failure::Failed(format!("{name}: {why}; nothing was written"));
        let checked = import.check(source).await.map_err(refused)?;
        if is_dry_run {
            let Counts { added, replaced, equal } = checked;
            let rows = added + replaced;
            return Ok(Answer::new(
                format!("{rows} rows would be written, {replaced} of them over other values; {equal} are equal\n"),
                json!({ "writable": rows, "differing": replaced, "equal": equal }),
            ));
        }
        let mut counts = Counts::default();
        let result = import.write(&again, checked.all(), &mut counts).await;
        let Counts { added, replaced, equal } = counts;
        let rows = added + replaced;
        result.map_err(|why| {
            Failure::Failed(format!(
                "{name}: {why}; at least {rows} rows are written, which another run skips"
            ))
        })?;
        Ok(Answer::new(
            format!("{rows} rows written, {replaced} of them over other values; {equal} were equal\n"),
            json!({ "rows": rows, "differing": replaced, "equal": equal }),
        ))
    }

    async fn chunker(&self, database: &Plimsoll, table: &str, path: &Path) -> Result<Chunker, Failure> {
        let describe = PutRows {
            table: table.to_owned(),
            request: Request::Describe,
        };
        let layout = match try_out(database, &describe).await {
            Ok(Reply::Described(layout)) => layout,
            Ok(other) => return Err(Failure::Failed(format!("unexpected answer: {other:?}"))),
            Err(Setback::Aborted(abort)) => return Err(Failure::Failed(abort.to_string())),
            Err(Setback::Failed(why)) => return Err(Failure::Failed(format!("cannot ask for table {table}: {why}"))),
        };
        Ok(Chunker {
            format: self.format.unwrap_or_else(|| Format::of_file(path)),
            columns: Columns {
                table: table.to_owned(),
                layout,
                renamed: self.rename.clone(),
                ignored: self.ignore.clone(),
            },
            // The handle knows the groups, since it has had an answer.
            rows_max: database.layout().map_or(ROWS_MAX, |_| ROWS_WITH_GROUPS_MAX),
        })
    }
}

/// The input, and a file that has the same bytes once the input has been read.
fn open(path: &Path) -> Result<(Input, File), Failure> {
    let Input { name, source } = Input::open(path)?;
    // `/dev/stdin` may name a file too, but on some systems all its handles share one position.
    if path.as_os_str() != "-" && path.is_file() && !path.starts_with("/dev") {
        let again = File::open(path).map_err(|error| Failure::Usage(format!("{name}: {error}")))?;
        return Ok((Input { name, source }, again));
    }
    let failed = |error| Failure::Failed(in_temporary_file(error));
    let again = tempfile::tempfile().map_err(failed)?;
    let copy = again.try_clone().map_err(failed)?;
    let source = Box::new(Copying { source, copy });
    Ok((Input { name, source }, again))
}

/// A pipe that is copied as it is read.
struct Copying {
    source: Box<dyn Read + Send>,
    copy: File,
}

impl Read for Copying {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        let copied = self.copy.write_all(&buffer[..count]);
        copied.map_err(|error| io::Error::other(in_temporary_file(error)))?;
        Ok(count)
    }
}

fn in_temporary_file(error: io::Error) -> String {
    format!("cannot use a temporary file: {error}; set TMPDIR to a directory with space")
}

#[derive(Clone, Copy, Default)]
struct Counts {
    added: u64,
    replaced: u64,
    equal: u64,
}

impl Counts {
    fn add(&mut self, imported: &Imported) {
        self.added += imported.added;
        self.replaced += imported.replaced;
        self.equal += imported.equal;
    }

    fn all(self) -> u64 {
        self.added + self.replaced + self.equal
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Check,
    Write,
}

/// Why a batch has had no effect, or may have had none.
enum Setback {
    Aborted(Abort),
    Failed(String),
}

struct Import<'a> {
    database: &'a Plimsoll,
    chunker: Chunker,
    may_replace: bool,
}

impl Import<'_> {
    async fn check(&self, source: Box<dyn Read + Send>) -> Result<Counts, String> {
        let progress = progress("{spinner} checked {human_pos} rows", None);
        let mut claims = Claims::new().map_err(in_temporary_file)?;
        let mut counts = Counts::default();
        let mut sent = self.send_all(source, Pass::Check);
        while let Some(next) = sent.next().await {
            let (chunk, first_result) = next?;
            for (part, imported) in self.settle(chunk, first_result, Pass::Check).await? {
                counts.add(&imported);
                note_keys(&part, &imported, &mut claims).map_err(in_temporary_file)?;
            }
            progress.set_position(counts.all());
        }
        let Some((line, conflict)) = claims.first_conflict().map_err(in_temporary_file)? else {
            return Ok(counts);
        };
        let why = match conflict {
            Conflict::Orphan => "refers to one of its own table that is neither stored nor in the input".to_owned(),
            Conflict::Circle => CIRCLE.to_owned(),
            Conflict::Taken { earlier_line, name } if name == self.chunker.columns.table => {
                format!("has the key of line {earlier_line}, but other values")
            }
            Conflict::Taken { earlier_line, name } => {
                format!("has the same key in the unique index {name} as line {earlier_line}")
            }
        };
        Err(format!("line {line}: the row {why}"))
    }

    /// A row that refers to a later one of its own table is left out at first, so the input is read
    /// until none is left.
    async fn write(&self, mut input: &File, rows: u64, counts: &mut Counts) -> Result<(), String> {
        let progress = progress("{wide_bar} {human_pos} of {human_len} rows, {eta} left", Some(rows));
        let mut is_first_pass = true;
        loop {
            let source = input.rewind().and_then(|()| input.try_clone());
            let mut sent = self.send_all(Box::new(source.map_err(|error| error.to_string())?), Pass::Write);
            let done_before = counts.all();
            let mut first_deferred = None;
            while let Some(next) = sent.next().await {
                let (chunk, first_result) = next?;
                for (part, mut imported) in self.settle(chunk, first_result, Pass::Write).await? {
                    if !is_first_pass {
                        imported.equal = 0;
                    }
                    counts.add(&imported);
                    let deferred = imported.deferred.first();
                    first_deferred = first_deferred.or(deferred.map(|(row, _)| part.lines[*row as usize]));
                }
                progress.set_position(counts.all());
            }
            let Some(line) = first_deferred else { return Ok(()) };
            if counts.all() == done_before {
                return Err(format!(
                    "line {line}: the row refers to one that was deleted during the import"
                ));
            }
            is_first_pass = false;
        }
    }

    /// Sends several batches at a time, and yields their results in the order of the input.
    fn send_all(
        &self,
        source: Box<dyn Read + Send>,
        pass: Pass,
    ) -> impl Stream<Item = Result<(Chunk, Result<Imported, Setback>), String>> + Unpin {
        let send = move |chunk: Result<Chunk, String>| async move {
            let chunk = chunk?;
            let result = self.send(&chunk, pass).await;
            Ok((chunk, result))
        };
        Box::pin(self.chunker.chunks(source).map(send).buffered(BATCHES))
    }

    async fn send(&self, chunk: &Chunk, pass: Pass) -> Result<Imported, Setback> {
        let call = PutRows {
            table: self.chunker.columns.table.clone(),
            request: Request::Import(Batch {
                may_replace: self.may_replace,
                is_check: pass == Pass::Check,
                ..chunk.batch.clone()
            }),
        };
        let reply = match pass {
            Pass::Check => try_out(self.database, &call).await?,
            Pass::Write => self.submit(&call).await?,
        };
        match reply {
            Reply::Imported(imported) => Ok(imported),
            other => Err(Setback::Failed(format!("unexpected answer: {other:?}"))),
        }
    }

    async fn submit(&self, call: &PutRows) -> Result<Reply, Setback> {
        let id = self.database.next_id();
        let mut attempts = 1;
        loop {
            match self.database.submit_as(id, call).await {
                Ok(committed) => return Ok(committed.output),
                Err(SubmitError::Aborted { abort, .. }) => return Err(Setback::Aborted(abort)),
                Err(SubmitError::Unknown { .. } | SubmitError::Refused(Refusal::Overloaded { .. }))
                    if attempts < ATTEMPTS_MAX =>
                {
                    attempts += 1;
                    sleep(RETRY_PAUSE).await;
                }
                // The advice to resubmit under the id is of no use to the user.
                Err(SubmitError::Unknown { why, .. }) => return Err(Setback::Failed(why.to_string())),
                Err(error) => return Err(Setback::Failed(error.to_string())),
            }
        }
    }

    /// Takes the result of a batch. One that has aborted without naming a row is halved until it
    /// stays within the limits of a transaction, or the row is found.
    async fn settle(
        &self,
        mut chunk: Chunk,
        mut result: Result<Imported, Setback>,
        pass: Pass,
    ) -> Result<Vec<(Chunk, Imported)>, String> {
        let mut settled = Vec::new();
        let mut later = Vec::new();
        loop {
            match result {
                Ok(imported) => {
                    settled.push((chunk, imported));
                    let Some(next) = later.pop() else { return Ok(settled) };
                    chunk = next;
                }
                Err(Setback::Aborted(abort)) => match abort.reason::<Rejected>() {
                    Some(rejected) => return Err(self.in_words(&chunk, &rejected)),
                    None if chunk.lines.len() > 1 => later.push(chunk.split_off()),
                    None => return Err(format!("line {}: {abort}", chunk.lines[0])),
                },
                Err(Setback::Failed(why)) => return Err(format!("at line {}: {why}", chunk.lines[0])),
            }
            result = self.send(&chunk, pass).await;
        }
    }

    fn in_words(&self, chunk: &Chunk, rejected: &Rejected) -> String {
        let Rejected { row, field, cause, why } = rejected;
        let line = chunk.lines[*row as usize];
        let column = field.as_deref().map(|field| self.chunker.columns.column_of(field));
        let column = column.map(|column| format!(", column {column}")).unwrap_or_default();
        let remedy = match cause {
            Cause::Differs => "; pass --replace to replace it",
            _ => "",
        };
        format!("line {line}{column}: {why}{remedy}")
    }
}

async fn try_out(database: &Plimsoll, call: &PutRows) -> Result<Reply, Setback> {
    let mut attempts = 1;
    loop {
        match database.dry_run(call).await {
            Ok(run) => return run.outcome.map_err(Setback::Aborted),
            Err(DryRunError::NotRun(ReadError::Deadline(_) | ReadError::Refused(Refusal::Overloaded { .. })))
                if attempts < ATTEMPTS_MAX =>
            {
                attempts += 1;
                sleep(RETRY_PAUSE).await;
            }
            Err(error) => return Err(Setback::Failed(error.to_string())),
        }
    }
}

fn note_keys(chunk: &Chunk, imported: &Imported, claims: &mut Claims) -> io::Result<()> {
    for (position, key) in &imported.claims {
        let mut hasher = Xxh3Default::new();
        chunk.batch.rows[*position as usize].hash(&mut hasher);
        claims.add_claim(key, hasher.finish(), chunk.lines[*position as usize])?;
    }
    for (position, key) in &imported.deferred {
        claims.add_need(key, chunk.lines[*position as usize])?;
    }
    Ok(())
}

/// It is drawn only if standard error is a terminal, and goes when it is dropped.
fn progress(template: &str, rows: Option<u64>) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the template is a constant that parses");
    ProgressBar::with_draw_target(rows, ProgressDrawTarget::stderr())
        .with_style(style)
        .with_finish(ProgressFinish::AndClear)
}
