//! Repeats the failed build of a table once its rows are corrected.
//!
//! Until then it only reads snapshots, so the table stays failed for `status` and the alerts, and
//! an idle cluster sleeps.

use std::sync::Weak;
use std::time::Duration;

use futures_util::future::join_all;
use plimsoll_core::table::own::{Findings, has_failed};
use tokio::task::yield_now;
use tokio::time::sleep;

use crate::runtime::handle::database::Plimsoll;
use crate::runtime::handle::obstacles::{Progress, Search};
use crate::runtime::handle::shared::Shared;
use plimsoll_core::table::Definition;
use plimsoll_core::table::catalog::TABLES;
use plimsoll_core::thunk::Restoring;
use plimsoll_protocol::ReadMode;

const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// A build may fail for a reason that no read shows, so the pauses between attempts grow to this.
const BACKOFF_MAX: Duration = Duration::from_secs(600);

/// Runs until the database stops, or in an embedded one until all tables are built.
pub(super) async fn retry(shared: Weak<Shared>) {
    if let Some(registry) = shared.upgrade().map(|shared| shared.code.current()) {
        let tables = join_all(registry.tables().map(|table| retry_one(&shared, table)));
        tables.await;
    }
}

async fn retry_one(shared: &Weak<Shared>, table: &Definition) -> Option<()> {
    let (mut search, mut pause, mut backoff) = (Search::new(table), Some(LOOK_AGAIN), LOOK_AGAIN);
    loop {
        match pause.replace(LOOK_AGAIN) {
            Some(pause) => sleep(pause).await,
            None => yield_now().await,
        }
        let database = Plimsoll::new(shared.upgrade().filter(|shared| !shared.have_all_stopped())?);
        let Ok(Some(state)) = database.row(ReadMode::Snapshot, TABLES, table.name()).await else {
            continue;
        };
        if !has_failed(&state) || !database.own(table).is_unchanged_in(&state) {
            if state.building.is_none() {
                database.shared.network.as_ref()?;
                backoff = LOOK_AGAIN;
            }
            search = Search::new(table);
            continue;
        }
        match search.step(&database, ReadMode::Snapshot, (table, &state)).await {
            Ok(Progress::Unfinished) => pause = None,
            // A node whose build is not active is refused.
            Ok(Progress::Clear)
                if database.get(Restoring::UNFINISHED).await == Ok(None)
                    && database.declare(table, Findings::default()).await.is_ok() =>
            {
                tracing::info!(table = table.name(), "the failed build of a table is repeated");
                (search, pause, backoff) = (Search::new(table), Some(backoff), BACKOFF_MAX.min(2 * backoff));
            }
            _ => {}
        }
    }
}
