//! `import`: writes the keys and values in lines of JSON.

mod batches;
mod comparison;
mod history;
mod indexed;
pub(super) mod rows;

use std::path::PathBuf;

use clap::Args;
use plimsoll::key::{Key, Value};
use plimsoll::runtime::ReadError;
use plimsoll::{Plimsoll, Refusal};
use plimsoll_core::key::history::row_in;
use plimsoll_core::thunk::administer::{Administer, SortedBatch};
use plimsoll_core::thunk::protected::is_protected;
use plimsoll_core::thunk::{Put, Restoring};
use plimsoll_engine::engine::restores::IMPORTING;
use serde_json::json;
use tokio::task::JoinSet;

use self::batches::{Batch, Batches};
use self::comparison::{Comparison, Spool};
use self::history::Histories;
use self::indexed::{IndexedTables, Tally};
use self::rows::RowsArguments;
use super::{Answer, Failure, say};
use crate::ask::Ask;
use crate::ask::access::Access;
use crate::ask::contents::{count_keys, everything};
use crate::ask::input::Input;

const ABOUT: &str = "\
The input has the format of `plimsoll export`. Up to 1,000 lines are written per transaction, and
several transactions run concurrently, so a key that appears twice may get either value. At a bad
line the import stops, after writing all rows above it. If the import is interrupted, run it again.

Unless the database is empty, an export is first compared with it, and needs --overwrite if they
conflict. Lines without the marks of an export are written like `plimsoll put`.

A table with indexes must be empty, or have these very rows. The catalog and the jobs of an export
are written last, and only if every line is good. No job runs while those or an indexed table are
written.

With --table, the input has typed rows, as CSV with a header or as JSON Lines. All of it is checked
before anything is written, for which a pipe is kept in TMPDIR. A row that is stored already is
skipped, so an interrupted import can be run again.";

/// How many transactions run at a time.
const TRANSACTIONS: usize = 16;

/// Write keys and values from JSON Lines, or the rows of a table also from CSV.
#[derive(Args)]
#[command(after_help = ABOUT)]
pub(crate) struct ImportArguments {
    /// The file to read; `-` is standard input.
    #[arg(value_name = "FILE", default_value = "-")]
    file: PathBuf,
    /// Accept a part of an export: one that lacks its first or its last line, or is empty.
    #[arg(long)]
    partial: bool,
    /// Write an export although the database has other values for its keys, or has other keys while
    /// the export has a catalog or jobs. Jobs and actions that have run since then run again.
    #[arg(long)]
    overwrite: bool,
    /// Only check the input, and count its rows and the values that they would replace.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    rows: RowsArguments,
    #[command(flatten)]
    access: Access,
}

impl Ask for ImportArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        if let Some(table) = &self.rows.table {
            return self.rows.import(database, table, &self.file, self.dry_run).await;
        }
        let input = Input::open(&self.file)?;
        let marker = Marker::read(database).await.map_err(Failure::Failed)?;
        let indexed = IndexedTables::read(database, marker.is_set).await;
        let indexed = indexed.map_err(|error| Failure::Failed(error.to_string()))?;
        let mut batches = self.batches(database, input).await;
        let is_export = batches.is_export();
        if self.dry_run {
            let Comparison { rows, differing, .. } = self.compare(database, &indexed, &mut batches, None).await?;
            return Ok(Answer::new(
                format!("{rows} rows would be written, {differing} of them over other values\n"),
                json!({ "writable": rows, "differing": differing }),
            ));
        }
        if is_export && may_have_data(database).await? {
            let input = self.compare_and_reopen(database, &indexed, batches).await?;
            batches = self.batches(database, input).await;
        }
        self.write_all(database, marker, &indexed, batches, is_export).await
    }
}

impl ImportArguments {
    async fn batches(&self, database: &Plimsoll, input: Input) -> Batches {
        // The handle knows the groups, since it has had an answer.
        let map = database.layout().map(|layout| layout.map().clone());
        Batches::begin(input, map, self.partial).await
    }

    /// Reads the whole input, and fails if it may not be written.
    async fn compare(
        &self,
        database: &Plimsoll,
        indexed: &IndexedTables,
        batches: &mut Batches,
        copy: Option<&mut Spool>,
    ) -> Result<Comparison, Failure> {
        let refused = |why| Failure::Failed(format!("{why}; nothing was written"));
        let is_guarded = batches.is_export() && !self.overwrite;
        let comparison = Comparison::of(database, indexed, batches, copy)
            .await
            .map_err(refused)?;
        if is_guarded {
            comparison.check_unchanged(database).await.map_err(refused)?;
        }
        Ok(comparison)
    }

    /// The same, and returns the input from its start.
    async fn compare_and_reopen(
        &self,
        database: &Plimsoll,
        indexed: &IndexedTables,
        mut batches: Batches,
    ) -> Result<Input, Failure> {
        // `/dev/stdin` may name a file too, but on some systems it is reopened at its end.
        let can_reopen = self.file.as_os_str() != "-" && self.file.is_file() && !self.file.starts_with("/dev");
        let mut copy = match can_reopen {
            true => None,
            false => Some(Spool::new().map_err(Failure::Failed)?),
        };
        let comparison = self.compare(database, indexed, &mut batches, copy.as_mut()).await?;
        if comparison.differing > 0 {
            say(format_args!("replacing {} values", comparison.differing));
        }
        let Some(copy) = copy else {
            return Input::open(&self.file);
        };
        Ok(Input {
            name: "the copy of the input".to_owned(),
            source: Box::new(copy.rewound().map_err(Failure::Failed)?),
        })
    }

    async fn write_all(
        &self,
        database: &Plimsoll,
        mut marker: Marker,
        indexed: &IndexedTables,
        mut batches: Batches,
        is_export: bool,
    ) -> Result<Answer, Failure> {
        let histories = Histories::read(database, is_export).await;
        let histories = histories.map_err(|error| Failure::Failed(error.to_string()))?;
        let takes_sorted = database.has_reached(Administer::SORTED_FROM).await;
        // The entries of histories are too many to keep until the end.
        let comes_last = |key: &Key| is_protected(key) && row_in(key).is_none();
        let mut tally = Tally::default();
        let (mut under_way, mut written, mut failed) = (JoinSet::new(), 0, 0);
        let (mut is_reading, mut problem, mut protected) = (true, None, Vec::new());
        // After a problem the transactions under way are still awaited, so that the count is right.
        while is_reading || !under_way.is_empty() {
            tokio::select! {
                batch = batches.next(), if is_reading && under_way.len() < TRANSACTIONS => match batch {
                    Some(Ok(mut entries)) => {
                        let own: Batch = entries.extract_if(.., |(key, _)| comes_last(key)).collect();
                        protected.extend((!own.is_empty()).then_some(own));
                        tally.add(&entries);
                        let count = entries.len();
                        let of_tables = entries.extract_if(.., |(key, _)| indexed.has(key)).collect();
                        match marker.prepare(database, indexed, of_tables).await {
                            Ok(of_tables) => {
                                let (database, histories) = (database.clone(), histories.clone());
                                under_way.spawn(async move {
                                    let written = write(&database, &histories, entries, of_tables, takes_sorted);
                                    (count, written.await.err())
                                });
                            }
                            Err(why) => (is_reading, problem) = (false, Some(why)),
                        }
                    }
                    Some(Err(why)) => (is_reading, problem) = (false, Some(why)),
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
            // An export of an earlier release has no marks, and its rows may not list their index
            // entries. It is whole if it has its catalog, which comes last.
            let is_old_and_whole = !is_export && !self.partial && !protected.is_empty();
            let finishing = async {
                marker.load_protected(database, protected, &mut written).await?;
                if !is_old_and_whole {
                    tally.check_indexes(database, self.partial).await?;
                }
                marker.remove(database).await
            };
            problem = finishing.await.err();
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

/// Whether the database has a key of a user, or this client cannot tell.
async fn may_have_data(database: &Plimsoll) -> Result<bool, Failure> {
    match count_keys(database, &everything(), 1).await {
        Ok(count) => Ok(count > 0),
        Err(ReadError::Refused(Refusal::OutOfScope { .. })) => Ok(true),
        Err(error) => Err(Failure::Failed(error.to_string())),
    }
}

/// Writes one batch. Only privileged code may write the keys of indexed tables.
async fn write(
    database: &Plimsoll,
    histories: &Histories,
    entries: Batch,
    of_tables: Batch,
    takes_sorted: bool,
) -> Result<(), String> {
    let entries = histories.load(database, entries).await?;
    let of_tables = histories.load(database, of_tables).await?;
    if !entries.is_empty() {
        let put = database.submit(&Put { entries }).await;
        put.map_err(|error| error.to_string())?;
    }
    if of_tables.is_empty() {
        return Ok(());
    }
    if !takes_sorted {
        return load(database, of_tables).await;
    }
    let loaded = database
        .submit(&Administer::LoadSorted(SortedBatch::of(&of_tables)))
        .await;
    loaded.map(drop).map_err(|error| error.to_string())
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

    /// Writes the catalog and the schedule, which must not see a part of the rows.
    async fn load_protected(
        &mut self,
        database: &Plimsoll,
        batches: Vec<Batch>,
        written: &mut usize,
    ) -> Result<(), String> {
        for entries in batches {
            self.set(database).await?;
            let count = entries.len();
            let entries = Histories::default().load(database, entries).await?;
            load(database, entries).await?;
            *written += count;
        }
        Ok(())
    }

    async fn remove(&self, database: &Plimsoll) -> Result<(), String> {
        if self.is_set {
            let removal = Administer::Load(vec![(Restoring::UNFINISHED.into(), None)]);
            database.submit(&removal).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}
