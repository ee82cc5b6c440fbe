//! Reads the input on a thread of its own, and divides its rows among transactions.

use std::io::{BufReader, Read};
use std::path::Path;
use std::thread;

use clap::ValueEnum;
use futures_util::Stream;
use futures_util::stream::poll_fn;
use plimsoll::internal::text::decoded;
use plimsoll_core::table::put_rows::{Batch, NewRow};
use tokio::sync::mpsc::{Sender, channel};

use super::columns::Columns;
use super::csv::CsvRows;
use super::json::JsonRows;

/// How much of the input one transaction has, unless a single row is larger.
const BYTES_MAX: usize = 128 << 10;

/// The format of typed rows.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    /// A header, and cells between commas, semicolons or tabs.
    Csv,
    /// One JSON object on each line.
    Jsonl,
}

impl Format {
    pub(super) fn of_file(path: &Path) -> Self {
        let extension = path.extension().unwrap_or_default();
        match extension.eq_ignore_ascii_case("csv") || extension.eq_ignore_ascii_case("tsv") {
            true => Self::Csv,
            false => Self::Jsonl,
        }
    }
}

/// The rows of one transaction.
#[derive(Clone)]
pub(super) struct Chunk {
    pub(super) batch: Batch,
    /// Where each row begins.
    pub(super) lines: Vec<u64>,
}

impl Chunk {
    /// Removes and returns the second half of the rows.
    pub(super) fn split_off(&mut self) -> Self {
        let half = self.lines.len() / 2;
        let rows = self.batch.rows.split_off(half);
        Self {
            batch: Batch {
                rows,
                ..self.batch.clone()
            },
            lines: self.lines.split_off(half),
        }
    }
}

/// How an input is read.
#[derive(Clone)]
pub(super) struct Chunker {
    pub(super) format: Format,
    pub(super) columns: Columns,
    pub(super) rows_max: usize,
}

impl Chunker {
    /// The rows of `source` up to its first problem. Only one chunk waits in memory.
    #[allow(clippy::disallowed_methods, reason = "a command may have threads")]
    pub(super) fn chunks(&self, source: Box<dyn Read + Send>) -> impl Stream<Item = Result<Chunk, String>> + use<> {
        let (sender, mut receiver) = channel(1);
        let chunker = self.clone();
        thread::spawn(move || {
            // A panic would otherwise look like the end of the input.
            let read = plimsoll_core::thunk::catch(|| chunker.read(source, &sender));
            if let Err(why) = read.flatten() {
                drop(sender.blocking_send(Err(why)));
            }
        });
        poll_fn(move |context| receiver.poll_recv(context))
    }

    fn read(&self, source: Box<dyn Read + Send>, sender: &Sender<Result<Chunk, String>>) -> Result<(), String> {
        match self.format {
            Format::Csv => {
                let mut rows = CsvRows::begin(BufReader::new(decoded(source)), &self.columns)?;
                self.divide(rows.empty_batch(), || rows.next(), sender)
            }
            Format::Jsonl => {
                let mut rows = JsonRows::new(source, &self.columns);
                self.divide(Batch::default(), || rows.next(), sender)
            }
        }
    }

    fn divide(
        &self,
        batch: Batch,
        mut next_row: impl FnMut() -> Result<Option<(u64, usize, NewRow)>, String>,
        sender: &Sender<Result<Chunk, String>>,
    ) -> Result<(), String> {
        let lines = Vec::new();
        let empty = Chunk { batch, lines };
        let mut chunk = empty.clone();
        let mut bytes = 0;
        loop {
            let next = next_row();
            let fits = matches!(&next, Ok(Some((_, size, _))) if bytes + size <= BYTES_MAX);
            // The rows above a problem go first, because they may have an earlier one.
            if !chunk.lines.is_empty() && (!fits || chunk.lines.len() >= self.rows_max) {
                let full = std::mem::replace(&mut chunk, empty.clone());
                bytes = 0;
                if sender.blocking_send(Ok(full)).is_err() {
                    return Ok(());
                }
            }
            let Some((line, size, row)) = next? else {
                return Ok(());
            };
            bytes += size;
            chunk.lines.push(line);
            chunk.batch.rows.push(row);
        }
    }
}
