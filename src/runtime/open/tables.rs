//! Enters the registered tables into the catalog: at once in an embedded database, and in the
//! background on a node.

use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use plimsoll_core::thunk::administer::Administer;
use plimsoll_engine::client::tables::{Chore, Upkeep, failed_jobs, waking};
use tokio::time::{sleep, timeout};

use super::failed_builds;
use crate::runtime::handle::database::Plimsoll;
use crate::runtime::handle::key_types;
use crate::runtime::handle::shared::Shared;
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::machine;
use plimsoll_core::table::catalog::TABLES;
use plimsoll_protocol::ReadMode;

/// How long a node that opens waits to read its own copy of the catalog.
const READ_WITHIN: Duration = Duration::from_secs(1);

/// Compares all tables with the catalog in this snapshot, and changes nothing. What cannot be read
/// now is compared when the table is entered.
async fn compare(database: &Plimsoll, mode: ReadMode) -> Result<(), OpenError> {
    database.registry().tables().for_each(key_types::remember);
    database.shared.build.get_or_init(machine::build);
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

/// For a database whose replicas are all in this process. Only a restore changes its catalog later,
/// and that declares the tables itself.
pub(super) async fn enter_now(database: &Plimsoll) -> Result<(), OpenError> {
    // The program before must be able to go on if one table is refused, so none is entered before.
    compare(database, ReadMode::Strict).await?;
    for table in database.registry().tables() {
        match database.declare(table, None).await {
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
    if let Some(query) = failed_jobs(&database.registry())
        && let Ok(failures) = database.read(ReadMode::Snapshot, query).await
        && let Some(jobs) = waking(&failures.answer)
    {
        wake(database, &jobs).await;
    }
    tokio::spawn(failed_builds::retry(Arc::downgrade(&database.shared)));
    Ok(())
}

/// For a node, which must open without a majority too.
pub(super) async fn compare_locally(database: &Plimsoll) -> Result<(), OpenError> {
    timeout(READ_WITHIN, compare(database, ReadMode::Snapshot))
        .await
        .unwrap_or(Ok(()))
}

/// Does the chores of a node's [`Upkeep`] until the node stops.
pub(super) async fn keep_up(shared: Weak<Shared>) {
    let Some(mut upkeep) = shared.upgrade().map(|shared| Upkeep::new(shared.code.current())) else {
        return;
    };
    while let Some(database) = shared
        .upgrade()
        .filter(|shared| !shared.have_all_stopped())
        .map(Plimsoll::new)
    {
        let (active, dropped) = (database.shared.code.rollout().active.clone(), &database.shared.dropped);
        let is_dropped = |table: &str| dropped.lock().unwrap_or_else(PoisonError::into_inner).contains(table);
        match upkeep.next(active.as_deref(), is_dropped) {
            Chore::Read(mode, query) => {
                if let Ok(rows) = database.read(mode, query).await {
                    upkeep.on_rows(&rows.answer);
                }
            }
            Chore::Declare(definition) => match (definition.name(), database.declare(definition, None).await) {
                (_, Ok(Ok(()))) => upkeep.on_declared(true),
                (table, Ok(Err(why))) => {
                    tracing::error!(table, why, "the catalog refuses this program's definition of a table");
                    upkeep.on_declared(false);
                }
                (table, Err(error)) => tracing::debug!(table, %error, "cannot enter a table into the catalog yet"),
            },
            Chore::Wake(jobs) => {
                if timeout(READ_WITHIN, wake(&database, &jobs)).await.is_ok() {
                    upkeep.on_woken();
                }
            }
            Chore::Rest(pause) => {
                drop(database);
                sleep(pause).await;
            }
        }
    }
}

async fn wake(database: &Plimsoll, jobs: &Administer) {
    if let Err(error) = database.submit(jobs).await {
        tracing::debug!(%error, "failed jobs wait for the end of their backoff");
    }
}
