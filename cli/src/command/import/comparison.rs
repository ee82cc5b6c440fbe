//! Compares the input of an import with the database, before anything is written.
//!
//! An import that was interrupted has left only rows of its input. So a value that differs, or a
//! key that a whole export lacks, shows that the database has a life of its own.

use std::fs::File;
use std::io::{self, BufWriter, Seek, Write};

use plimsoll::Plimsoll;
use plimsoll::key::Key;
use plimsoll_core::thunk::protected::is_protected;

use super::batches::{Batch, Batches};
use super::indexed::IndexedTables;
use crate::ask::contents::{count_keys, everything};
use crate::command::export::Row;

/// How the input relates to the database.
#[derive(Default)]
pub(super) struct Comparison {
    /// All rows of the input.
    pub(super) rows: usize,
    /// How many of the users' keys among them have another value in the database.
    pub(super) differing: u64,
    first_differing: Option<Key>,
    /// How many of them the database has, with any value.
    existing: u64,
    /// Whether the input has a catalog or jobs, as the export of a whole database does.
    has_protected: bool,
}

impl Comparison {
    /// Reads the whole input, and keeps its rows in `copy` if there is one.
    pub(super) async fn of(
        database: &Plimsoll,
        indexed: &IndexedTables,
        batches: &mut Batches,
        mut copy: Option<&mut Spool>,
    ) -> Result<Self, String> {
        let mut comparison = Self::default();
        while let Some(batch) = batches.next().await {
            let batch = batch?;
            if let Some(copy) = &mut copy {
                copy.add(&batch).map_err(unspooled)?;
            }
            comparison.add(database, indexed, batch).await?;
        }
        Ok(comparison)
    }

    async fn add(&mut self, database: &Plimsoll, indexed: &IndexedTables, mut batch: Batch) -> Result<(), String> {
        let count = batch.len();
        self.rows += count;
        // A new database has a catalog and jobs of its own as soon as its program runs.
        batch.retain(|(key, _)| !is_protected(key));
        self.has_protected |= batch.len() < count;
        let found = indexed.read_and_check(database, &batch).await?;
        for ((key, value), stored) in batch.into_iter().zip(found) {
            let Some(stored) = stored else { continue };
            self.existing += 1;
            if stored != value {
                self.differing += 1;
                self.first_differing.get_or_insert(key);
            }
        }
        Ok(())
    }

    /// Fails if an export would undo what has happened in the database.
    pub(super) async fn check_unchanged(&self, database: &Plimsoll) -> Result<(), String> {
        const REMEDY: &str = "check --node or PLIMSOLL_NODES, and import into an empty database, or pass --overwrite";
        if let Some(key) = &self.first_differing {
            return Err(format!(
                "{} keys of the export exist with other values, such as {key}; {REMEDY}",
                self.differing
            ));
        }
        if !self.has_protected {
            return Ok(());
        }
        let count = count_keys(database, &everything(), self.existing + 1).await;
        if count.map_err(|error| error.to_string())? > self.existing {
            return Err(format!(
                "the export would replace the catalog and reload the jobs of a database that has other keys; {REMEDY}"
            ));
        }
        Ok(())
    }
}

/// A temporary copy of an input that can be read only once, such as a pipe.
pub(super) struct Spool(BufWriter<File>);

impl Spool {
    pub(super) fn new() -> Result<Self, String> {
        Ok(Self(BufWriter::new(tempfile::tempfile().map_err(unspooled)?)))
    }

    fn add(&mut self, batch: &Batch) -> io::Result<()> {
        for (key, value) in batch.iter().cloned() {
            let row = Row {
                key,
                value,
                first: false,
                last: false,
            };
            serde_json::to_writer(&mut self.0, &row)?;
            self.0.write_all(b"\n")?;
        }
        Ok(())
    }

    /// The copy, from its start.
    pub(super) fn rewound(self) -> Result<File, String> {
        let mut file = self.0.into_inner().map_err(|error| unspooled(error.into_error()))?;
        file.rewind().map_err(unspooled)?;
        Ok(file)
    }
}

fn unspooled(error: io::Error) -> String {
    format!("cannot keep a copy of the input in TMPDIR: {error}; save the export to a file, and import that")
}
