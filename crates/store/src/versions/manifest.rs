//! The manifest: a small database with the state of the versions and the runs in which they are.
//!
//! | table | key | value |
//! |---|---|---|
//! | `meta` | `format` | 4 bytes, big-endian |
//! | | `state` | [`State`], encoded |
//! | | `versions`, `outcomes` | the [entries](RunEntry) of the runs, newest first, encoded; up to format 3, [those of their files](FileEntry) |
//! | | `erasures` | the [deleted ranges](Erasure), ascending by time, encoded; absent without any |

use std::io;
use std::sync::Arc;

use redb::{Builder, CompactionMode, Database, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};

use super::super::StoreError;
use super::super::disk::{Disk, VerifiedBackend};
use super::super::runs::{FileEntry, RunEntry};
use super::erasure::Erasure;
use super::fault::Place;
use super::state::State;
use plimsoll_core::codec;
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::time::Hlc;

/// The format of the manifest and of the runs. A later format is refused, and the first one is
/// [upgraded](super::upgrade). Runs of format 2 stay as they are until they are merged.
pub(super) const FORMAT: u32 = 4;

/// The last format in which every run is one plain file.
const PLAIN_FORMAT: u32 = 3;

pub(super) const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");

const FORMAT_ROW: &str = "format";
const STATE_ROW: &str = "state";
const VERSIONS_ROW: &str = "versions";
const OUTCOMES_ROW: &str = "outcomes";
const ERASURES_ROW: &str = "erasures";

/// How many bytes of the manifest the database may keep in memory: all of it.
const CACHE_BYTES: usize = 1 << 20;

/// The content of the manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Contents {
    pub(super) state: State,
    /// The runs of versions, newest first.
    pub(super) versions: Vec<RunEntry>,
    /// The runs of outcomes, newest first.
    pub(super) outcomes: Vec<RunEntry>,
    pub(super) erasures: Vec<Erasure>,
}

/// What was found in a database.
pub(super) enum Found {
    Nothing,
    /// Tables of format 1, which hold the rows themselves.
    Tables,
    Contents(Contents),
}

/// A [`FileEntry`] of format 2, which does not say how new the rows are.
#[derive(Decode)]
struct EntryBefore {
    number: u64,
    data_bytes: u64,
    index_bytes: u64,
    index_sum: u64,
    rows: u64,
    garbage: u64,
    garbage_until: Hlc,
}

fn entries_before(entries: Vec<EntryBefore>) -> Vec<RunEntry> {
    let entry = |before: EntryBefore| FileEntry {
        number: before.number,
        data_bytes: before.data_bytes,
        index_bytes: before.index_bytes,
        index_sum: before.index_sum,
        rows: before.rows,
        garbage: before.garbage,
        garbage_until: before.garbage_until,
        newest: None,
    };
    entries.into_iter().map(entry).map(RunEntry::from).collect()
}

/// The database of one file.
#[derive(Debug)]
pub(super) struct Manifest {
    disk: Arc<dyn Disk>,
    name: String,
    file: String,
    /// None if the database could not be opened again.
    database: Option<Database>,
}

impl Manifest {
    /// Opens the manifest in the file `name` of `disk`, and returns its content.
    pub(super) fn open(disk: Arc<dyn Disk>, name: &str) -> Result<(Self, Found), StoreError> {
        let mut manifest = Self {
            file: format!("{}/{name}", disk.path()),
            disk,
            name: name.to_owned(),
            database: None,
        };
        let found = manifest.open_again()?;
        Ok((manifest, found))
    }

    pub(super) fn place(&self, table: &'static str, action: &'static str) -> Place<'_> {
        Place {
            file: &self.file,
            table,
            action,
        }
    }

    pub(super) fn database(&self) -> Result<&Database, StoreError> {
        self.database.as_ref().ok_or_else(|| StoreError::Medium {
            file: self.file.clone(),
            action: "use the database",
            source: Arc::new(io::Error::other(
                "the disk was full, and the database could not be reopened",
            )),
        })
    }

    /// Replaces the content of the manifest in one commit. If there is no space, the database is
    /// opened again with its old content. After [`StoreError::Full`] nothing was changed, and the
    /// caller may try again.
    pub(super) fn write(&mut self, contents: &Contents) -> Result<(), StoreError> {
        match self.transact(contents, |_| Ok(())) {
            // After an error the database does not respond any more.
            Err(StoreError::Full { file }) => match self.open_again()? {
                // The error may have come after the commit was already durable.
                Found::Contents(found) if found == *contents => Ok(()),
                _ => Err(StoreError::Full { file }),
            },
            result => result,
        }
    }

    /// Does the same, with further writes in the same commit.
    pub(super) fn transact(
        &self,
        contents: &Contents,
        write: impl FnOnce(&WriteTransaction) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let place = self.place("meta", "write");
        let transaction = self.database()?.begin_write();
        let mut transaction = transaction.map_err(|error| place.transaction(error))?;
        // The commit has two phases, so that a commit which a crash has interrupted never counts as
        // a whole one. It also contains the allocator's state, so that opening does not read the
        // whole file.
        transaction.set_quick_repair(true);
        write(&transaction)?;
        let mut table = transaction.open_table(META).map_err(|error| place.table(error))?;
        let rows = [
            (FORMAT_ROW, FORMAT.to_be_bytes().to_vec()),
            (STATE_ROW, encoded(&contents.state)),
            (VERSIONS_ROW, encoded(&contents.versions)),
            (OUTCOMES_ROW, encoded(&contents.outcomes)),
        ];
        for (name, bytes) in rows {
            table
                .insert(name, bytes.as_slice())
                .map_err(|error| place.storage(&name, error))?;
        }
        let erasures = match contents.erasures.is_empty() {
            true => table.remove(ERASURES_ROW),
            false => table.insert(ERASURES_ROW, encoded(&contents.erasures).as_slice()),
        };
        erasures
            .map(drop)
            .map_err(|error| place.storage(&ERASURES_ROW, error))?;
        drop(table);
        transaction.commit().map_err(|error| place.commit(error))
    }

    /// Durably removes the files of a manifest that is not open.
    pub(super) fn remove(disk: &dyn Disk, name: &str) -> Result<(), StoreError> {
        let failed = |action| move |error| StoreError::of_medium(disk, name, action, error);
        for found in disk.names().map_err(failed("list"))? {
            if found == name || found == format!("{name}.sums") {
                disk.remove(&found).map_err(failed("remove"))?;
            }
        }
        disk.sync().map_err(failed("sync the directory of"))
    }

    /// Replaces the database by an empty one.
    pub(super) fn renew(&mut self) -> Result<(), StoreError> {
        self.database = None;
        Self::remove(&*self.disk, &self.name)?;
        self.open_again().map(drop)
    }

    fn open_again(&mut self) -> Result<Found, StoreError> {
        // The database must be closed first, because it is locked while it is open.
        self.database = None;
        let place = self.place("all", "open the database");
        let backend = VerifiedBackend::open(&*self.disk, &self.name)?;
        let database = Builder::new()
            .set_cache_size(CACHE_BYTES)
            .create_with_backend(backend)
            .map_err(|error| place.database(error))?;
        let found = self.read(&database)?;
        self.database = Some(database);
        Ok(found)
    }

    fn read(&self, database: &Database) -> Result<Found, StoreError> {
        let place = self.place("meta", "read");
        let transaction = database.begin_read().map_err(|error| place.transaction(error))?;
        let meta = match transaction.open_table(META) {
            Ok(meta) => meta,
            Err(redb::TableError::TableDoesNotExist(_)) => {
                let mut tables = transaction
                    .list_tables()
                    .map_err(|error| place.storage(&"any", error))?;
                return match tables.next() {
                    None => Ok(Found::Nothing),
                    Some(_) => Err(place.damaged(&FORMAT_ROW, "there are tables, but this one is missing")),
                };
            }
            Err(error) => return Err(place.table(error)),
        };
        let row = |name: &'static str| {
            let row = meta.get(name).map_err(|error| place.storage(&name, error))?;
            let row = row.ok_or_else(|| place.damaged(&name, "it is missing"))?;
            Ok::<_, StoreError>(row.value().to_vec())
        };
        let format = <[u8; 4]>::try_from(row(FORMAT_ROW)?);
        let format = format.map_err(|_| place.damaged(&FORMAT_ROW, "it is not four bytes long"))?;
        let runs = |name| {
            let (bytes, format) = (row(name)?, u32::from_be_bytes(format));
            match format {
                2 => decoded(&bytes, place, name).map(entries_before),
                PLAIN_FORMAT => decoded::<Vec<FileEntry>>(&bytes, place, name)
                    .map(|all| all.into_iter().map(RunEntry::from).collect()),
                _ => decoded(&bytes, place, name),
            }
        };
        match u32::from_be_bytes(format) {
            2..=FORMAT => {}
            1 => return Ok(Found::Tables),
            found if found > FORMAT => {
                return Err(StoreError::Future {
                    file: self.file.clone(),
                    found,
                    known: FORMAT,
                });
            }
            found => return Err(place.damaged(&FORMAT_ROW, format!("unknown format {found}"))),
        }
        let erasures = meta
            .get(ERASURES_ROW)
            .map_err(|error| place.storage(&ERASURES_ROW, error))?;
        let erasures = erasures.map(|row| decoded(row.value(), place, ERASURES_ROW));
        Ok(Found::Contents(Contents {
            erasures: erasures.transpose()?.unwrap_or_default(),
            state: decoded(&row(STATE_ROW)?, place, STATE_ROW)?,
            versions: runs(VERSIONS_ROW)?,
            outcomes: runs(OUTCOMES_ROW)?,
        }))
    }

    /// The state of versions that are in tables of format 1.
    pub(super) fn state_of_tables(&self) -> Result<State, StoreError> {
        let place = self.place("meta", "read");
        let transaction = self
            .database()?
            .begin_read()
            .map_err(|error| place.transaction(error))?;
        let meta = transaction.open_table(META).map_err(|error| place.table(error))?;
        let row = meta.get(STATE_ROW).map_err(|error| place.storage(&STATE_ROW, error))?;
        let row = row.ok_or_else(|| place.damaged(&STATE_ROW, "it is missing"))?;
        decoded(row.value(), place, STATE_ROW)
    }

    /// Frees the space that the database does not use.
    pub(super) fn compact(&mut self) -> Result<(), StoreError> {
        let place = Place {
            file: &self.file,
            table: "all",
            action: "compact the database",
        };
        match &mut self.database {
            Some(database) => database
                .compact(CompactionMode::Balanced)
                .map(drop)
                .map_err(|error| place.compaction(error)),
            None => Ok(()),
        }
    }
}

fn encoded(value: &impl Encode) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::encode_plain(value, &mut bytes);
    bytes
}

fn decoded<T: Decode<()>>(bytes: &[u8], place: Place<'_>, name: &'static str) -> Result<T, StoreError> {
    codec::decode_plain(bytes).map_err(|error| place.damaged(&name, error.to_string()))
}
