//! Makes a handle's own reads of tables and its built-in thunks wait for the program's migrations.
//!
//! Replicas cannot tell these from a tool's, which must be able to correct a failed migration. So
//! the handle reads the catalog itself, until it has seen all its migrations done. Tests:
//! `tests/table/waiting.rs`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_core::key::Value;
use plimsoll_core::table::catalog::TABLES;
use plimsoll_core::table::name_in;
use plimsoll_core::thunk::RESERVED_PREFIX;
use plimsoll_core::thunk::job::OWN_PREFIX;
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::ThunkId;
use plimsoll_protocol::{Query, ReadMode, Refusal};
use tokio::time::{Instant, sleep};

use super::Compiled;
use super::database::Plimsoll;
use super::error::{ReadError, SubmitError, Unavailable};
use super::migrated_at::migrating;

const LOOK_AGAIN: Duration = Duration::from_millis(50);

impl Plimsoll {
    /// A handle whose reads of tables and built-in thunks do not wait for
    /// [migrations](plimsoll_core::table::Table::migrating), like those of the command line. Use it
    /// to see and correct the row at which a migration has failed. Rows before that one are
    /// migrated, and the others are not.
    #[must_use]
    pub fn bypassing_migrations(&self) -> Self {
        Self {
            bypasses_migrations: true,
            ..self.clone()
        }
    }

    /// Whether what was read of a table at this snapshot needs [`Self::await_migrations`].
    #[inline]
    pub(super) fn may_be_migrating(&self, at: Hlc) -> bool {
        at < self.shared.migrated_at.get()
    }

    /// For a read of `table` that has got the snapshot `at`. If a migration had taken the table
    /// then, this waits for its end, and returns that the read must be repeated.
    #[inline(never)]
    pub(super) fn await_migrations<'a>(
        &'a self,
        mode: ReadMode,
        table: &'a str,
        at: Hlc,
    ) -> Compiled<'a, Result<bool, ReadError>> {
        Box::pin(async move {
            if self.bypasses_migrations
                || table.starts_with(OWN_PREFIX)
                || !self.read_migrations(ReadMode::At(at)).await?.contains(table)
            {
                return Ok(false);
            }
            self.until_free(mode, &BTreeSet::from([table])).await?;
            Ok(true)
        })
    }

    /// Waits until no migration has a table in which a built-in thunk names a key. The program's
    /// own thunks wait where they are evaluated.
    #[cold]
    pub(super) fn await_migrations_for<'a>(
        &'a self,
        thunk: &'a ThunkId,
        arguments: &'a Value,
    ) -> Compiled<'a, Result<(), SubmitError>> {
        Box::pin(async move {
            if self.bypasses_migrations || !thunk.name.starts_with(RESERVED_PREFIX) {
                return Ok(());
            }
            // A call without a footprint is refused when it is admitted.
            let footprint = self.registry().footprint(thunk, arguments).unwrap_or_default();
            let keys = footprint.reads.iter().chain(&footprint.writes);
            let mut tables = BTreeSet::from_iter(keys.filter_map(|key| name_in(key.as_bytes())));
            tables.retain(|table| !table.starts_with(OWN_PREFIX));
            if tables.is_empty() {
                return Ok(());
            }
            match self.until_free(ReadMode::Strict, &tables).await {
                Ok(()) => Ok(()),
                Err(ReadError::Refused(refusal)) => Err(SubmitError::Refused(refusal)),
                Err(ReadError::Unavailable(why)) => Err(why.into()),
                Err(error) => {
                    let node = self.shared.replicas().first().ok_or(Unavailable::Stopped)?.node;
                    let reason = format!("it is not known whether the migrations have ended: {error}");
                    Err(SubmitError::Refused(Refusal::Unreachable { node, reason }))
                }
            }
        })
    }

    async fn until_free(&self, mode: ReadMode, tables: &BTreeSet<&str>) -> Result<(), ReadError> {
        let began = Instant::now();
        loop {
            let mut awaited = self.read_migrations(mode).await?.into_iter();
            let Some(index) = awaited.find(|table| tables.contains(table.as_str())) else {
                return Ok(());
            };
            // A given snapshot never changes.
            if began.elapsed() >= self.deadline() || matches!(mode, ReadMode::At(_)) {
                return Err(ReadError::Refused(Refusal::IndexBuilding { index }));
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Returns the tables and indexes for which calls wait, and notes whether all migrations are
    /// done.
    pub(crate) async fn read_migrations(&self, mode: ReadMode) -> Result<BTreeSet<String>, ReadError> {
        let (registry, mut awaited) = (self.registry(), BTreeSet::new());
        let tables = Vec::from_iter(migrating(&registry));
        if tables.is_empty() {
            return Ok(awaited);
        }
        let query = Query::keys(Vec::from_iter(tables.iter().map(|table| TABLES.key(table.name()))));
        // The scope of this handle need not cover the catalog.
        let unlimited = Self::new(Arc::clone(&self.shared));
        let migrated_at = &self.shared.migrated_at;
        let rows = match unlimited.read(mode, query).await {
            // That of its certificate hides the migrations for good.
            Err(ReadError::Refused(Refusal::OutOfScope { .. })) => {
                migrated_at.lower_to(Hlc::ZERO);
                return Ok(awaited);
            }
            rows => rows?,
        };
        let mut are_done = true;
        for (table, stored) in tables.into_iter().zip(rows.answer.keys) {
            let Some(stored) = stored else {
                are_done = false;
                continue;
            };
            let state = TABLES.decode_value(&TABLES.key(table.name()), &stored.value)?;
            are_done &= state.migrations.iter().all(|migration| migration.is_done);
            awaited.extend(self.own(table).awaited_tables(&state));
            // A step need not have written an entry yet, but will for other rows.
            if awaited.contains(table.name()) {
                awaited.extend(state.indexes.into_iter().map(|index| index.name));
            }
        }
        if are_done && awaited.is_empty() {
            migrated_at.lower_to(rows.at);
        } else {
            migrated_at.forget(&registry);
        }
        Ok(awaited)
    }
}
