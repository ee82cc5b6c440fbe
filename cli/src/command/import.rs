//! `import`: writes the keys and values in lines of JSON.

mod indexed;

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::thread;

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::key::{Key, Value};
use plimsoll_core::groups::{GroupId, GroupMap};
use plimsoll_core::thunk::administer::Administer;
use plimsoll_core::thunk::protected::is_protected;
use plimsoll_engine::engine::restores::IMPORTING;

use plimsoll::Refusal;
use plimsoll::internal::text::{Lines, content};
use plimsoll::runtime::ReadError;
use plimsoll_core::thunk::{Put, Restoring};
use serde_json::json;
use tokio::sync::mpsc::{Receiver, channel};
use tokio::task::JoinSet;

use self::indexed::IndexedTables;
use super::export::Row;
use super::{Answer, Failure};
use crate::ask::Ask;
use crate::ask::access::Access;
use crate::ask::input::Input;

const ABOUT: &str = "\
The input has the format of `plimsoll export`. Up to 100 lines are written per transaction, and
several transactions run concurrently, so a key that appears twice may get either value. At a bad
line the import stops, after writing all rows above it. If the import is interrupted, run it again;
existing values are overwritten. A table with indexes must be empty, or have these very rows. The
catalog and the jobs of an export are written last, and only if every line is good. No job runs
while those or an indexed table are written.";

/// How much one transaction writes.
const ROWS_MAX: usize = 100;
const BYTES_MAX: usize = 256 << 10;

/// How many transactions run at a time.
const TRANSACTIONS: usize = 16;

/// Write keys and values from JSON Lines.
#[derive(Args)]
#[command(after_help = ABOUT)]
pub(crate) struct ImportArguments {
    /// The file to read; `-` is standard input.
    #[arg(value_name = "FILE", default_value = "-")]
    file: PathBuf,
    /// Accept a part of an export: one that lacks its first or its last line.
    #[arg(long)]
    partial: bool,
    #[command(flatten)]
    access: Access,
}

/// The rows of one transaction.
type Batch = Vec<(Key, Value)>;

impl Ask for ImportArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        let Input { name, source } = Input::open(&self.file)?;
        let mut marker = Marker::read(database).await.map_err(Failure::Failed)?;
        let indexed = IndexedTables::read(database, marker.is_set).await;
        let indexed = indexed.map_err(|error| Failure::Failed(error.to_string()))?;
        let map = Arc::new(OnceLock::new());
        let mut batches = batches(source, Arc::clone(&map), self.partial);
        let (mut under_way, mut written, mut failed) = (JoinSet::new(), 0, 0);
        let (mut is_reading, mut problem, mut protected) = (true, None, Vec::new());
        // After a problem the transactions under way are still awaited, so that the count is right.
        while is_reading || !under_way.is_empty() {
            // The handle knows the groups from its first answer on.
            if let Some(layout) = database.layout() {
                map.get_or_init(|| layout.map().clone());
            }
            tokio::select! {
                batch = batches.recv(), if is_reading && under_way.len() < TRANSACTIONS => match batch {
                    Some(Ok(mut entries)) => {
                        let own: Batch = entries.extract_if(.., |(key, _)| is_protected(key)).collect();
                        protected.extend((!own.is_empty()).then_some(own));
                        let count = entries.len();
                        let of_tables = entries.extract_if(.., |(key, _)| indexed.has(key)).collect();
                        match marker.prepare(database, &indexed, of_tables).await {
                            Ok(of_tables) => {
                                let database = database.clone();
                                under_way.spawn(async move { (count, write(&database, entries, of_tables).await.err()) });
                            }
                            Err(why) => (is_reading, problem) = (false, Some(why)),
                        }
                    }
                    Some(Err(why)) => (is_reading, problem) = (false, Some(format!("{name}: {why}"))),
                    None => is_reading = false,
                },
                Some(done) = under_way.join_next() => match done.map_err(|error| Failure::Failed(error.to_string()))? {
                    (rows, None) => written += rows,
                    (rows, Some(error)) => {
                        if failed == 0 {
                            problem = Some(problem.map_or_else(|| error.to_string(), |why| format!("{why}; {error}")));
                        }
                        (is_reading, failed) = (false, failed + rows);
                    }
                },
            }
        }
        if problem.is_none() {
            problem = marker.finish(database, protected, &mut written).await.err();
        }
        if let Some(why) = problem.as_mut().filter(|_| marker.is_set) {
            why.push_str("; jobs may stay paused until an import succeeds");
        }
        match (problem, failed) {
            (None, _) => Ok(Answer::new(
                format!("{written} rows written\n"),
                json!({ "rows": written }),
            )),
            (Some(why), 0) => Err(Failure::Failed(format!("{why}; {written} rows are written"))),
            (Some(why), _) => Err(Failure::Failed(format!(
                "{why}; {written} rows are written, and {failed} more were submitted but not confirmed"
            ))),
        }
    }
}

/// Writes one batch. Only privileged code may write the keys of indexed tables.
async fn write(database: &Plimsoll, entries: Batch, of_tables: Batch) -> Result<(), String> {
    if !entries.is_empty() {
        let put = database.submit(&Put { entries }).await;
        put.map_err(|error| error.to_string())?;
    }
    if !of_tables.is_empty() {
        load(database, of_tables).await?;
    }
    Ok(())
}

async fn load(database: &Plimsoll, entries: Batch) -> Result<(), String> {
    let entries = entries.into_iter().map(|(key, value)| (key, Some(value))).collect();
    let loaded = database.submit(&Administer::Load(entries)).await;
    loaded.map(drop).map_err(|error| error.to_string())
}

/// The key that says that an import is unfinished. No job runs while it is set, because a job must
/// not see a part of an index, and one job may cancel another.
struct Marker {
    is_set: bool,
}

impl Marker {
    async fn read(database: &Plimsoll) -> Result<Self, String> {
        match database.get(Restoring::UNFINISHED).await {
            Ok(Some(found)) if found != Value::from(IMPORTING) => {
                Err("a restore is under way; finish it first".to_owned())
            }
            Ok(found) => Ok(Self {
                is_set: found.is_some(),
            }),
            // Such a client cannot set it either.
            Err(ReadError::Refused(Refusal::OutOfScope { .. })) => Ok(Self { is_set: false }),
            Err(error) => Err(error.to_string()),
        }
    }

    async fn set(&mut self, database: &Plimsoll) -> Result<(), String> {
        if self.is_set {
            return Ok(());
        }
        // A restore may have begun since the import did.
        Self::read(database).await?;
        self.is_set = true;
        load(database, vec![(Restoring::UNFINISHED.into(), IMPORTING.into())]).await
    }

    /// Returns those keys of indexed tables that are to be written, and sets the marker for them.
    async fn prepare(&mut self, database: &Plimsoll, indexed: &IndexedTables, rows: Batch) -> Result<Batch, String> {
        let missing = indexed.missing(database, rows).await?;
        if !missing.is_empty() {
            self.set(database).await?;
        }
        Ok(missing)
    }

    /// Writes the catalog and the schedule, which must not see a part of the rows, and removes the
    /// marker.
    async fn finish(&mut self, database: &Plimsoll, batches: Vec<Batch>, written: &mut usize) -> Result<(), String> {
        for entries in batches {
            self.set(database).await?;
            let count = entries.len();
            load(database, entries).await?;
            *written += count;
        }
        if self.is_set {
            let removal = Administer::Load(vec![(Restoring::UNFINISHED.into(), None)]);
            database.submit(&removal).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

/// The rows of the input, up to its first problem. They come from a thread of their own, because
/// waiting for input must not keep the calls from their answers. Once `map` is set, each batch has
/// the rows of one group, since every group that owns one of them would log them all.
#[allow(clippy::disallowed_methods, reason = "a command may have threads")]
fn batches(
    source: impl Read + Send + 'static,
    map: Arc<OnceLock<GroupMap>>,
    may_be_partial: bool,
) -> Receiver<Result<Batch, String>> {
    let (batches, coming) = channel(1);
    thread::spawn(move || {
        let mut open = BTreeMap::<GroupId, (Batch, usize)>::new();
        let mut problem = None;
        // Several exports may have been joined, or their lines sorted.
        let mut unended = 0_i64;
        for (number, line) in (1..).zip(Lines::new(source)) {
            match row(number, line) {
                Ok(None) => {}
                Ok(Some(Row {
                    key,
                    value,
                    first,
                    last,
                })) => {
                    unended += i64::from(first) - i64::from(last);
                    let owner = map.get().map_or(GroupId::FIRST, |map| map.owner(&key));
                    let (batch, bytes) = open.entry(owner).or_default();
                    *bytes += key.as_bytes().len() + value.as_bytes().len();
                    batch.push((key, value));
                    if batch.len() >= ROWS_MAX || *bytes >= BYTES_MAX {
                        batches.blocking_send(Ok(open.remove(&owner)?.0)).ok()?;
                    }
                }
                Err(why) => {
                    problem = Some(why);
                    break;
                }
            }
        }
        for (batch, _) in open.into_values() {
            batches.blocking_send(Ok(batch)).ok()?;
        }
        if problem.is_none() && unended != 0 && !may_be_partial {
            let end = if unended > 0 { "last" } else { "first" };
            problem = Some(format!(
                "the {end} line of the export is missing, so it is incomplete; export it again, or pass --partial"
            ));
        }
        batches.blocking_send(Err(problem?)).ok()
    });
    coming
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
