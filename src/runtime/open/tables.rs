//! Enters the registered tables into the catalog: at once in an embedded database, and in the
//! background on a node.

use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use plimsoll_core::thunk::administer::Administer;
use plimsoll_engine::client::tables::{Chore, Upkeep, failed_jobs, waking};
use tokio::time::{Instant, sleep, timeout};

use super::{failed_builds, unseen_edits};
use crate::runtime::handle::database::Plimsoll;
use crate::runtime::handle::key_types;
use crate::runtime::handle::shared::Shared;
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::machine;
use plimsoll_core::id::NodeId;
use plimsoll_core::schedule::FAILURES;
use plimsoll_core::table::catalog::{TABLES, job_of};
use plimsoll_core::table::own::Findings;
use plimsoll_protocol::ReadMode;

/// How long a node that opens waits to read its own copy of the catalog.
const READ_WITHIN: Duration = Duration::from_secs(1);

/// How often a database that opens looks at its migrations, and how long it waits for progress.
const LOOK_AGAIN: Duration = Duration::from_millis(10);
const STALLED_AFTER: Duration = Duration::from_secs(3);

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
    if let Some(why) = unseen_edits::unreadable_work(database, ReadMode::Strict).await {
        return Err(OpenError::Jobs(why));
    }
    let registry = database.registry();
    let mut findings = Vec::new();
    for table in registry.tables() {
        findings.push(unseen_edits::check_type(database, table).await?);
    }
    for (table, found) in registry.tables().zip(findings) {
        match database.declare(table, found).await {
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
    tokio::spawn(unseen_edits::check_rules(Arc::downgrade(&database.shared)));
    await_migrations(database).await;
    Ok(())
}

/// Returns when the migrations for which calls would wait have ended, or get no further because one
/// has failed or the disk is full.
async fn await_migrations(database: &Plimsoll) {
    let registry = database.registry();
    let tables = Vec::from_iter(registry.tables().filter(|table| !table.awaited_migrations().is_empty()));
    let (mut last, mut changed_at) = (Vec::new(), Instant::now());
    while !tables.is_empty() && changed_at.elapsed() < STALLED_AFTER {
        let mut pending = Vec::new();
        for table in &tables {
            let failure = database.row(ReadMode::Strict, FAILURES, job_of(table.name())).await;
            if failure.is_ok_and(|failure| failure.is_some_and(|failure| !failure.will_retry)) {
                return;
            }
            if let Ok(Some(state)) = database.row(ReadMode::Strict, TABLES, table.name()).await
                && state.migrations.iter().any(|migration| !migration.is_done)
            {
                pending.push(state);
            }
        }
        if pending.is_empty() {
            return;
        }
        if pending != last {
            (last, changed_at) = (pending, Instant::now());
        }
        sleep(LOOK_AGAIN).await;
    }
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
        if upkeep.awaits_level()
            && let Ok(code) = timeout(READ_WITHIN, database.code_of(own_nodes(&database))).await
            && let Some(level) = code.values().map(|code| code.level).max()
        {
            upkeep.on_level(level);
        }
        let (active, dropped) = (database.shared.code.rollout().active.clone(), &database.shared.dropped);
        let is_dropped = |table: &str| dropped.lock().unwrap_or_else(PoisonError::into_inner).contains(table);
        match upkeep.next(active.as_deref(), is_dropped) {
            Chore::Read(mode, query) => {
                if let Ok(rows) = database.read(mode, query).await {
                    upkeep.on_rows(&rows.answer);
                }
            }
            Chore::Declare(definition) => match (
                definition.name(),
                database.declare(definition, Findings::default()).await,
            ) {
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
                // A restore may have brought a catalog in which the migrations have yet to run.
                drop(timeout(READ_WITHIN, database.read_migrations(ReadMode::Snapshot)).await);
                drop(database);
                sleep(pause).await;
            }
        }
    }
}

fn own_nodes(database: &Plimsoll) -> Vec<NodeId> {
    database.shared.own.iter().map(|replica| replica.node).collect()
}

async fn wake(database: &Plimsoll, jobs: &Administer) {
    if let Err(error) = database.submit(jobs).await {
        tracing::debug!(%error, "failed jobs wait for the end of their backoff");
    }
}
