//! Reads the input of an import, and divides its rows among transactions.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use plimsoll::internal::text::{Lines, content};
use plimsoll::key::{Key, Value};
use plimsoll_core::groups::{GroupId, GroupMap};
use tokio::sync::mpsc::{Receiver, Sender, channel};

use crate::ask::input::Input;
use crate::command::export::Row;

/// How much one transaction writes. With groups it has fewer rows, since each group has a batch.
const ROWS_MAX: usize = 1_000;
const ROWS_OF_GROUP_MAX: usize = 100;
const BYTES_MAX: usize = 256 << 10;

/// The rows of one transaction.
pub(super) type Batch = Vec<(Key, Value)>;

/// The rows of the input, up to its first problem. They come from a thread of their own, because
/// waiting for input must not keep the calls from their answers.
pub(super) struct Batches {
    name: String,
    first: Option<Result<Batch, String>>,
    coming: Receiver<Result<Batch, String>>,
    is_marked: Arc<AtomicBool>,
}

impl Batches {
    /// Waits for the first batch. With a `map`, each batch has the rows of one group, since every
    /// group that owns one of them would log them all.
    #[allow(clippy::disallowed_methods, reason = "a command may have threads")]
    pub(super) async fn begin(input: Input, map: Option<GroupMap>, may_be_partial: bool) -> Self {
        let Input { name, source } = input;
        let (batches, mut coming) = channel(1);
        let is_marked = Arc::new(AtomicBool::new(false));
        let reader = Reader {
            batches,
            map,
            may_be_partial,
            is_marked: Arc::clone(&is_marked),
        };
        thread::spawn(move || reader.run(source));
        let first = coming.recv().await;
        Self {
            name,
            first,
            coming,
            is_marked,
        }
    }

    /// Whether the input begins with the first line of an export.
    pub(super) fn is_export(&self) -> bool {
        self.is_marked.load(Ordering::Relaxed)
    }

    /// The next batch. None is lost if the call is cancelled.
    pub(super) async fn next(&mut self) -> Option<Result<Batch, String>> {
        let next = match self.first.take() {
            Some(first) => first,
            None => self.coming.recv().await?,
        };
        Some(next.map_err(|why| format!("{}: {why}", self.name)))
    }
}

struct Reader {
    batches: Sender<Result<Batch, String>>,
    map: Option<GroupMap>,
    may_be_partial: bool,
    is_marked: Arc<AtomicBool>,
}

impl Reader {
    fn run(self, source: impl Read) -> Option<()> {
        let mut open = BTreeMap::<GroupId, (Batch, usize)>::new();
        let rows_max = if self.map.is_some() {
            ROWS_OF_GROUP_MAX
        } else {
            ROWS_MAX
        };
        let mut problem = None;
        let mut is_empty = true;
        // Several exports may have been joined, or their lines sorted.
        let mut unended = 0_i64;
        for (number, line) in (1..).zip(Lines::new(source)) {
            let row = match row(number, line) {
                Ok(Some(row)) => row,
                Ok(None) => continue,
                Err(why) => {
                    problem = Some(why);
                    break;
                }
            };
            if is_empty {
                self.is_marked.store(row.first, Ordering::Relaxed);
            }
            is_empty = false;
            unended += i64::from(row.first) - i64::from(row.last);
            let owner = self.map.as_ref().map_or(GroupId::FIRST, |map| map.owner(&row.key));
            let (batch, bytes) = open.entry(owner).or_default();
            *bytes += row.key.as_bytes().len() + row.value.as_bytes().len();
            batch.push((row.key, row.value));
            if batch.len() >= rows_max || *bytes >= BYTES_MAX {
                self.batches.blocking_send(Ok(open.remove(&owner)?.0)).ok()?;
            }
        }
        for (batch, _) in open.into_values() {
            self.batches.blocking_send(Ok(batch)).ok()?;
        }
        if problem.is_none() && !self.may_be_partial {
            problem = incompleteness(is_empty, unended);
        }
        self.batches.blocking_send(Err(problem?)).ok()
    }
}

/// Why the input is not a whole export, if so. `unended` counts first lines less last lines.
fn incompleteness(is_empty: bool, unended: i64) -> Option<String> {
    if is_empty {
        let why =
            "it has no rows, as after an export that has failed; export again, or pass --partial if it may be empty";
        return Some(why.to_owned());
    }
    if unended == 0 {
        return None;
    }
    let end = if unended > 0 { "last" } else { "first" };
    Some(format!(
        "the {end} line of the export is missing, so it is incomplete; export it again, or pass --partial"
    ))
}

/// The row on a line; `None` for a blank line or a comment.
fn row(number: u64, line: io::Result<String>) -> Result<Option<Row>, String> {
    const FORM: &str = r#"each line must be one JSON object, such as {"key": "a", "value": "1"}"#;
    let line = line.map_err(|error| error.to_string())?;
    let Some(line) = content(&line) else { return Ok(None) };
    serde_json::from_str(line).map(Some).map_err(|error| {
        // The parser has seen only this line, and so calls it line 1.
        let why = error.to_string().replace(" at line 1 column ", " at column ");
        format!("line {number}: {why}; {FORM}")
    })
}
