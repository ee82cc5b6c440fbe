//! Upgrades versions of format 1, whose rows were in tables of the database itself.

use std::sync::Arc;

use redb::{ReadableDatabase, ReadableTable, ReadableTableMetadata, TableDefinition, TypeName};

use super::super::StoreError;
use super::super::disk::Disk;
use super::super::runs::{BlockCache, FileWriter, RunFile, order_of_names, split_timestamp};
use super::manifest::{Contents, Manifest};
use super::state::outcome_key;
use plimsoll_core::id::TransactionId;
use plimsoll_core::transaction::Content;

const VERSIONS: TableDefinition<'_, VersionKey, &[u8]> = TableDefinition::new("versions");
const OUTCOMES: TableDefinition<'_, &[u8; 16], &[u8]> = TableDefinition::new("outcomes");

/// The name of a row, in the same form as in runs.
#[derive(Debug)]
struct VersionKey;

impl redb::Value for VersionKey {
    type SelfType<'a> = &'a [u8];
    type AsBytes<'a> = &'a [u8];

    fn fixed_width() -> Option<usize> {
        None
    }

    fn from_bytes<'a>(bytes: &'a [u8]) -> &'a [u8]
    where
        Self: 'a,
    {
        bytes
    }

    fn as_bytes<'a, 'b: 'a>(value: &'a Self::SelfType<'b>) -> &'a [u8]
    where
        Self: 'b,
    {
        value
    }

    fn type_name() -> TypeName {
        TypeName::new("plimsoll::VersionKey")
    }
}

impl redb::Key for VersionKey {
    fn compare(left: &[u8], right: &[u8]) -> std::cmp::Ordering {
        order_of_names(left, right)
    }
}

/// Writes the rows of the tables into two runs. One commit then removes the tables and names the
/// runs.
///
/// *Cost*: reads and writes everything, about a second for each million rows. A crash in between
/// leaves the tables unchanged.
pub(super) fn from_tables(
    manifest: &Manifest,
    disk: &dyn Disk,
    name: &str,
    cache: &Arc<BlockCache>,
) -> Result<Contents, StoreError> {
    let place = manifest.place("versions", "read");
    let transaction = manifest.database()?.begin_read();
    let transaction = transaction.map_err(|error| place.transaction(error))?;
    let table = transaction.open_table(VERSIONS).map_err(|error| place.table(error))?;
    let rows = table.len().map_err(|error| place.storage(&"any", error))?;
    tracing::info!(
        folder = disk.path(),
        rows,
        "upgrading the stored versions to the current format"
    );
    let mut versions = FileWriter::create(disk, name, 0, rows)?;
    for row in table.iter().map_err(|error| place.storage(&"any", error))? {
        let (name, content) = row.map_err(|error| place.storage(&"any", error))?;
        let value = match content.value() {
            [0] => None,
            [1, value @ ..] => Some(value),
            _ => return Err(place.damaged(&"any", "a row holds neither a value nor a deletion")),
        };
        versions.add_named(name.value(), value)?;
    }

    let place = manifest.place("outcomes", "read");
    let table = transaction.open_table(OUTCOMES).map_err(|error| place.table(error))?;
    let rows = table.len().map_err(|error| place.storage(&"any", error))?;
    let mut outcomes = FileWriter::create(disk, name, 1, rows)?;
    for row in table.iter().map_err(|error| place.storage(&"any", error))? {
        let (id, content) = row.map_err(|error| place.storage(&"any", error))?;
        let id = TransactionId::from_u128(u128::from_be_bytes(*id.value()));
        let (effective, value) = split_timestamp(content.value())
            .ok_or_else(|| place.damaged(&id, "the row is too short for a timestamp"))?;
        // Format 1 did not say what was submitted under an id.
        let value = [&Content::UNKNOWN.bits().to_be_bytes(), value].concat();
        outcomes.add(&outcome_key(id), effective, Some(&value))?;
    }

    let entry = |file: Option<RunFile>| file.map(|file| (*file.entry()).into()).into_iter().collect();
    let contents = Contents {
        state: manifest.state_of_tables()?,
        versions: entry(versions.finish(cache)?),
        outcomes: entry(outcomes.finish(cache)?),
        erasures: Vec::new(),
    };
    disk.sync()
        .map_err(|error| StoreError::of_medium(disk, name, "sync the directory of", error))?;
    manifest.transact(&contents, |transaction| {
        for removed in [transaction.delete_table(VERSIONS), transaction.delete_table(OUTCOMES)] {
            removed.map_err(|error| place.table(error))?;
        }
        Ok(())
    })?;
    Ok(contents)
}
