//! Finds the edits that a table's definition does not show, by reading its rows: those of a type
//! that sampling cannot see through, of the names in a key, of a handwritten rule, and of the
//! arguments of waiting jobs. Tests: `tests/schemas/edits.rs`.

use std::sync::Weak;
use std::time::Duration;

use plimsoll_core::table::Definition;
use plimsoll_core::table::catalog::TABLES;
use plimsoll_core::table::own::Findings;
use plimsoll_engine::engine::RowCheck;
use plimsoll_protocol::{Query, ReadMode};
use tokio::time::{sleep, timeout};

use crate::runtime::handle::database::Plimsoll;
use crate::runtime::handle::error::ReadError;
use crate::runtime::handle::shared::Shared;
use crate::runtime::mail::inbox::Event;
use crate::runtime::setup::failure::OpenError;

const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// The pause after a check has refused rows, which may be corrected.
const CHECK_AGAIN: Duration = Duration::from_secs(5);
/// A long schedule must not hold up every start. A job that is missed fails when it is due.
const JOBS_READ_FOR: Duration = Duration::from_secs(1);

fn running(shared: &Weak<Shared>) -> Option<Plimsoll> {
    let shared = shared.upgrade().filter(|shared| !shared.have_all_stopped())?;
    Some(Plimsoll::new(shared))
}

/// Why this program could not run some waiting job or action, if one is found in time.
pub(super) async fn unreadable_work(database: &Plimsoll, mode: ReadMode) -> Option<String> {
    if !database.registry().has_program() {
        return None;
    }
    timeout(JOBS_READ_FOR, database.unreadable_work(mode))
        .await
        .ok()?
        .ok()?
}

/// For an embedded database that opens: fails if this executable would misread a row of a table
/// that looks unchanged, or would look for one under another key.
pub(super) async fn check_type(database: &Plimsoll, table: &Definition) -> Result<Findings, OpenError> {
    let (own, mut found) = (database.own(table), Findings::default());
    let refused = |problems: Vec<String>| OpenError::Table {
        table: table.name(),
        why: problems.join("; "),
    };
    let Ok(Some(state)) = database.row(ReadMode::Strict, TABLES, table.name()).await else {
        return Ok(found);
    };
    if own.renames_key(&state)
        && state.problems.is_empty()
        && let Ok(after) = table.applied_to(Some(state.clone()))
        && let Ok(checked) = database.check_rows(table, &after, ReadMode::Strict).await
    {
        checked.map_err(refused)?;
    }
    if own.is_unchanged_in(&state)
        && own.needs_check(&state)
        && state.is_settled()
        && state.problems.is_empty()
        && let Ok(checked) = database.check_rows(table, &state, ReadMode::Strict).await
    {
        found.is_outdated = Some(checked.map_err(refused)?);
    }
    Ok(found)
}

/// For a node: reads the waiting jobs, and the rows of its opaque types and renamed keys, whenever
/// another build has become active. Its engine submits no switch before it has the result.
pub(super) async fn check_types(shared: Weak<Shared>) -> Option<()> {
    let mut passed = None;
    loop {
        let database = running(&shared)?;
        let (registry, mut pause) = (database.registry(), LOOK_AGAIN);
        if !registry.has_program() {
            return None;
        }
        let active = database.shared.code.rollout().active.clone();
        if let Some(active) = active.filter(|active| Some(active.build) != registry.build())
            && passed != Some(active.switches)
        {
            // Where the rows cannot be read now, it may take this build to get the cluster going.
            // The switch itself still tries some of them.
            let mut refusal = misread_rows(&database).await.unwrap_or_default();
            if refusal.is_none() {
                refusal = unreadable_work(&database, ReadMode::Snapshot).await;
            }
            match refusal {
                Some(_) => pause = CHECK_AGAIN,
                None => passed = Some(active.switches),
            }
            let switches = active.switches;
            let checked = Event::RowsChecked(RowCheck { switches, refusal });
            database.shared.own.first()?.inbox.send(checked).await.ok()?;
        }
        drop(database);
        sleep(pause).await;
    }
}

/// The first rows that an opaque type or a renamed key of this program would misread, in words.
async fn misread_rows(database: &Plimsoll) -> Result<Option<String>, ReadError> {
    let registry = database.registry();
    let keys = Vec::from_iter(registry.tables().map(|table| TABLES.key(table.name())));
    if keys.is_empty() {
        return Ok(None);
    }
    let catalog = database.read(ReadMode::Snapshot, Query::keys(keys)).await?;
    for (table, row) in registry.tables().zip(catalog.answer.keys) {
        let key = TABLES.key(table.name());
        let stored = row.map(|row| TABLES.decode_value(&key, &row.value)).transpose()?;
        // A table with problems needs a deploy to correct it, and the switch refuses an unsafe one.
        if let Some(stored) = stored.filter(|stored| stored.problems.is_empty())
            && (table.may_differ_unseen(&stored) || database.own(table).renames_key(&stored))
            && let Ok(after) = table.applied_to(Some(stored))
            && let Err(problems) = database.check_rows(table, &after, ReadMode::Snapshot).await?
        {
            return Ok(Some(problems.join("; ")));
        }
    }
    Ok(None)
}

/// Compares each handwritten rule with the entries of all rows, once this program is the active
/// one.
pub(super) async fn check_rules(shared: Weak<Shared>) -> Option<()> {
    let registry = running(&shared)?.registry();
    for table in registry.tables() {
        loop {
            let database = running(&shared)?;
            let own = database.own(table);
            if !own.has_handwritten_rule() {
                break;
            }
            if database.shared.code.active() == registry.build()
                && let Ok(Some(state)) = database.row(ReadMode::Snapshot, TABLES, table.name()).await
                && own.is_unchanged_in(&state)
                && state.is_settled()
            {
                if !own.needs_rule_check(&state) {
                    break;
                }
                if let Ok(stale) = database.stale_indexes(table).await
                    && database.note_rule_check(table, stale).await
                {
                    break;
                }
            }
            drop(database);
            sleep(LOOK_AGAIN).await;
        }
    }
    Some(())
}
