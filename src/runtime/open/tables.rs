//! Enters the registered tables into the catalog as a database opens.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::failure::OpenError;
use crate::protocol::ReadMode;
use crate::runtime::handle::database::Plimsoll;
use crate::runtime::handle::key_types;
use crate::runtime::handle::shared::Shared;
use crate::table::catalog::TABLES;

/// How long a node that opens waits to read its own copy of the catalog.
const READ_WITHIN: Duration = Duration::from_secs(1);

/// The pause before a node tries again to enter a table.
const ENTER_AGAIN: Duration = Duration::from_millis(200);

/// Compares all tables with the catalog in this snapshot, and changes nothing. What cannot be read
/// now is compared when the table is entered.
async fn compare(database: &Plimsoll, mode: ReadMode) -> Result<(), OpenError> {
    database.registry().tables().for_each(key_types::remember);
    for table in database.registry().tables() {
        if let Ok(stored) = database.row(mode, TABLES, table.name()).await {
            let refused = |why| OpenError::Table {
                table: table.name(),
                why,
            };
            table.applied_to(stored).map_err(refused)?;
        }
    }
    Ok(())
}

/// For a database whose replicas are all in this process.
pub(super) async fn enter_now(database: &Plimsoll) -> Result<(), OpenError> {
    // The program before must be able to go on if one table is refused, so none is entered before.
    compare(database, ReadMode::Strict).await?;
    for table in database.registry().tables() {
        match database.declare(table).await {
            Ok(entered) => entered.map_err(|why| OpenError::Table {
                table: table.name(),
                why,
            })?,
            // It must open on a full disk too, or nobody could delete rows.
            Err(error) => {
                tracing::error!(table = table.name(), %error, "cannot enter a table into the catalog; open the database again")
            }
        }
    }
    Ok(())
}

/// For a node, which must open without a majority too.
pub(super) async fn compare_locally(database: &Plimsoll) -> Result<(), OpenError> {
    timeout(READ_WITHIN, compare(database, ReadMode::Snapshot))
        .await
        .unwrap_or(Ok(()))
}

/// Enters each table once every member has the same definition of it.
pub(super) async fn enter_when_deployed(shared: Weak<Shared>) {
    let Some(registry) = shared.upgrade().map(|shared| shared.code.current()) else {
        return;
    };
    let mut waiting: Vec<_> = registry.tables().collect();
    while !waiting.is_empty() {
        for table in std::mem::take(&mut waiting) {
            let Some(shared): Option<Arc<Shared>> = shared.upgrade() else {
                return;
            };
            match Plimsoll::new(shared).declare(table).await {
                Ok(Ok(())) => {}
                Ok(Err(why)) => tracing::error!(
                    table = table.name(),
                    why,
                    "the catalog refuses this program's definition of a table"
                ),
                Err(error) => {
                    tracing::debug!(table = table.name(), %error, "cannot enter a table into the catalog yet");
                    waiting.push(table);
                }
            }
        }
        sleep(ENTER_AGAIN).await;
    }
}
