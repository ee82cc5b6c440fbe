//! Keeps the catalog in line with the registered tables, and wakes the jobs that wait for a new
//! build.

use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use plimsoll_core::internal::Administer;
use plimsoll_core::internal::builds::Rollout;
use tokio::time::{sleep, timeout};

use super::failed_builds;
use crate::protocol::{ReadMode, Scan};
use crate::runtime::handle::database::Plimsoll;
use crate::runtime::handle::key_types;
use crate::runtime::handle::shared::Shared;
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::machine;
use crate::schedule::FAILURES;
use crate::table::Definition;
use crate::table::catalog::{TABLES, TableState};
use crate::thunk::{RESERVED_PREFIX, Restoring};

/// How long a node that opens waits to read its own copy of the catalog.
const READ_WITHIN: Duration = Duration::from_secs(1);

/// The pause between two looks at the catalog.
const ENTER_AGAIN: Duration = Duration::from_millis(200);
/// Any further jobs wait for the end of their backoff.
const WOKEN_MAX: usize = 256;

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
        match database.declare(table, None, true).await {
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
    wake_jobs(database).await;
    tokio::spawn(failed_builds::retry(Arc::downgrade(&database.shared)));
    Ok(())
}

/// For a node, which must open without a majority too.
pub(super) async fn compare_locally(database: &Plimsoll) -> Result<(), OpenError> {
    timeout(READ_WITHIN, compare(database, ReadMode::Snapshot))
        .await
        .unwrap_or(Ok(()))
}

/// Declares each table of a node at its start, and again whenever the catalog differs, as after a
/// restore or an import. Before the first switch, that needs the same definition on every member.
pub(super) async fn reconcile(shared: Weak<Shared>) {
    let Some(registry) = shared.upgrade().map(|shared| shared.code.current()) else {
        return;
    };
    let mut tables: Vec<_> = registry.tables().map(|table| (table, Declared::Never)).collect();
    let mut woken_after = None;
    while let Some(database) = shared.upgrade().map(Plimsoll::new) {
        if database.shared.have_all_stopped() {
            return;
        }
        let Rollout { own, active, .. } = database.shared.code.rollout().clone();
        // The catalog has the definitions of the active build.
        if active.as_ref().is_none_or(|active| Some(active.build) == own) {
            for (table, declared) in &mut tables {
                reconcile_one(&database, table, declared).await;
            }
            let switches = Some(active.map_or(0, |active| active.switches));
            if woken_after != switches && timeout(READ_WITHIN, wake_jobs(&database)).await == Ok(true) {
                woken_after = switches;
            }
        }
        drop(database);
        sleep(if tables.is_empty() { READ_WITHIN } else { ENTER_AGAIN }).await;
    }
}

/// How the last declaration of a table has ended. Each start makes one, which repeats a failed
/// build.
enum Declared {
    Never,
    Entered,
    RefusedOver(Option<Box<TableState>>),
}

async fn reconcile_one(database: &Plimsoll, table: &Definition, declared: &mut Declared) -> Option<()> {
    let name = table.name();
    let stored = database.row(ReadMode::Snapshot, TABLES, name).await.ok()?.map(Box::new);
    let is_done = match declared {
        Declared::Never => false,
        Declared::Entered => stored
            .as_ref()
            .is_some_and(|state| database.own(table).is_adopted_in(state)),
        Declared::RefusedOver(before) => *before == stored,
    };
    let is_dropped = database
        .shared
        .dropped
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .contains(name);
    if is_done || is_dropped || database.get(Restoring::UNFINISHED).await.ok()?.is_some() {
        return None;
    }
    match database.declare(table, None, matches!(declared, Declared::Never)).await {
        Ok(Ok(())) => *declared = Declared::Entered,
        Ok(Err(why)) => {
            tracing::error!(
                table = name,
                why,
                "the catalog refuses this program's definition of a table"
            );
            *declared = Declared::RefusedOver(stored);
        }
        Err(error) => tracing::debug!(table = name, %error, "cannot enter a table into the catalog yet"),
    }
    Some(())
}

/// Ends the backoff of the jobs that have failed, since this build may be the one that can run
/// them. Returns whether it could read them.
async fn wake_jobs(database: &Plimsoll) -> bool {
    if database
        .registry()
        .ids()
        .all(|thunk| thunk.name.starts_with(RESERVED_PREFIX))
    {
        return true;
    }
    let Ok(failures) = database
        .rows(ReadMode::Snapshot, FAILURES, Scan::forward(FAILURES.all(), WOKEN_MAX))
        .await
    else {
        return false;
    };
    let waiting: Vec<_> = failures
        .iter()
        .filter(|(_, failure)| failure.will_retry)
        .map(|(id, _)| *id)
        .collect();
    if !waiting.is_empty()
        && let Err(error) = database.submit(&Administer::Wake(waiting)).await
    {
        tracing::debug!(%error, "failed jobs wait for the end of their backoff");
    }
    true
}
