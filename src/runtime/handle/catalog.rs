//! Whole tables: entering them into the catalog, waiting for their builds, and removing them.

use std::sync::PoisonError;
use std::time::Duration;

use plimsoll_core::table::checking::{Expected, ReferenceTo};
use plimsoll_core::table::own::{Findings, OwnTable, has_failed};
use plimsoll_core::thunk::administer::Administer;
use tokio::time::sleep;

use super::Compiled;
use super::database::{Plimsoll, committed};
use super::error::{ReadError, SubmitError};
use plimsoll_core::key::KeyRange;
use plimsoll_core::schedule::FAILURES;
use plimsoll_core::table::catalog::{self, TABLES, TableState};
use plimsoll_core::table::{Definition, range_of};
use plimsoll_core::thunk::{DeleteRanges, Refuse, Restoring, Thunk};
use plimsoll_core::transaction::Abort;
use plimsoll_protocol::node::Standing;
use plimsoll_protocol::{ReadMode, Refusal, Scan};

/// How often the catalog is read while a build is awaited.
const LOOK_AGAIN: Duration = Duration::from_millis(20);
const LOOKS_PER_DECLARATION: u64 = 25;

/// The first transaction that clears a table takes so many rows, and later ones more short ones.
const REMOVED_AT_ONCE: usize = 8;
const SHORT_ROWS_REMOVED_AT_ONCE: usize = 128;
/// A row's bytes include the entries that it lists, each of which costs far more to delete.
const REMOVED_BYTES: usize = 32 << 10;

/// Why something could not be done with a whole table.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum TableError {
    /// The catalog has no table of this name. Nothing happened.
    #[error("table {0} is not in the catalog; register it with the builder of the database")]
    NotRegistered(String),
    /// A build or a migration has failed, or the table's definition was refused. A build is
    /// repeated once its rows are corrected, and a migration when the database is next opened.
    #[error("table {table} is not ready: {}; correct that, and open the database again", problems.join("; "))]
    Failed {
        /// The table.
        table: String,
        /// What went wrong, with the rows.
        problems: Vec<String>,
    },
    /// The catalog or the table could not be read. Nothing happened.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The transaction failed. The error says whether it may have had an effect.
    #[error(transparent)]
    Submit(#[from] SubmitError),
}

/// What is left to do in order to clear a table.
struct Clearing {
    /// The ranges that belong to the table alone.
    ranges: Vec<KeyRange>,
    /// Whether its rows are gone already, with their entries.
    is_cleared: bool,
}

impl Plimsoll {
    /// Waits until the indexes of a registered table are built and its migrations have run, under
    /// the definition that this handle has, and returns the table's state. It has no deadline.
    ///
    /// # Errors
    ///
    /// The build or a migration has failed, the table is not registered, or the catalog cannot be
    /// read.
    pub async fn table_ready(&self, table: &str) -> Result<TableState, TableError> {
        self.awaiting_table(table).await
    }

    #[inline(never)]
    fn awaiting_table<'a>(&'a self, table: &'a str) -> Compiled<'a, Result<TableState, TableError>> {
        Box::pin(async move {
            let registry = self.registry();
            let table = registry.index_owner(table).unwrap_or(table);
            let own = registry.tables().find(|own| own.name() == table);
            let mut looks = 0;
            let mut may_check = self.shared.build.get().is_some();
            let (mut may_retry, mut may_check_rule) = (may_check, may_check);
            loop {
                let snapshot = self.snapshot(ReadMode::Strict).await?;
                let failed = |problems| TableError::Failed {
                    table: table.to_owned(),
                    problems,
                };
                match (snapshot.row(TABLES, table).await?, own) {
                    (None, None) => return Err(TableError::NotRegistered(table.to_owned())),
                    (Some(state), own) if own.is_none_or(|own| self.own(own).is_unchanged_in(&state)) => {
                        let failure = snapshot.row(FAILURES, catalog::job_of(table)).await?;
                        if let Some(failure) = failure.filter(|failure| !failure.will_retry) {
                            return Err(failed(vec![failure.error]));
                        } else if has_failed(&state) {
                            if let Some(own) = own
                                && std::mem::take(&mut may_retry)
                                && self.is_corrected(own, &state).await?
                                && self.declare(own, Findings::default()).await == Ok(Ok(()))
                            {
                                continue;
                            }
                            // The catalog lacks the causes, because builds may word them
                            // differently.
                            let found = match own {
                                Some(own) => self.check_rows(own, &state, ReadMode::Strict).await?.err(),
                                None => None,
                            };
                            return Err(failed(found.unwrap_or(state.problems)));
                        } else if let Some(own) = own.filter(|own| self.own(own).needs_rule_check(&state))
                            && state.is_settled()
                            && std::mem::take(&mut may_check_rule)
                        {
                            let stale = self.stale_indexes(own).await?;
                            let is_edited = !stale.is_empty();
                            // Like any other change of a definition, an edit waits for the switch.
                            may_check_rule = !self.note_rule_check(own, stale).await && is_edited;
                            if !may_check_rule {
                                continue;
                            }
                        } else if state.is_settled() {
                            // A restore may have brought rows that lack a field.
                            if let Some(Err(why)) = own.map(|own| own.check_defaults(&state)) {
                                return Err(failed(vec![why]));
                            }
                            let is_unchecked = |own: &&Definition| may_check && self.own(own).needs_check(&state);
                            let Some(own) = own.filter(is_unchecked) else {
                                return Ok(state);
                            };
                            // Members of a cluster may differ in an opaque type, so only this
                            // process looks.
                            let is_outdated = self.check_rows(own, &state, ReadMode::Strict).await?.map_err(failed)?;
                            may_check = false;
                            let rewrites = is_outdated && self.shared.network.is_none();
                            let found = Findings {
                                is_outdated: Some(rewrites),
                                ..Findings::default()
                            };
                            match self.declare(own, found).await {
                                Err(error) if rewrites => return Err(error.into()),
                                // Without that note the next call only checks again.
                                _ => {}
                            }
                        }
                    }
                    (stored, Some(own)) => {
                        own.applied_to(stored).map_err(|why| failed(vec![why]))?;
                        looks += 1;
                        // The catalog stays as it is while the cluster refuses the build of this
                        // node.
                        if !self.shared.own.is_empty()
                            && let Some(why) =
                                self.replicas()
                                    .await
                                    .into_iter()
                                    .find_map(|status| match status.standing {
                                        Standing::Switching { refusal } => refusal,
                                        _ => None,
                                    })
                        {
                            return Err(failed(vec![why]));
                        }
                        // Only a declaration shows whether the stored rows stand in its way.
                        if may_check
                            && looks % LOOKS_PER_DECLARATION == 0
                            && self.get(Restoring::UNFINISHED).await?.is_none()
                            && let Ok(Err(why)) = self.declare(own, Findings::default()).await
                        {
                            return Err(failed(vec![why]));
                        }
                    }
                    (Some(_), None) => {}
                }
                sleep(LOOK_AGAIN).await;
            }
        })
    }

    /// Removes all rows of a registered table with their index entries, in one transaction of any
    /// size. They go in several transactions if another table refers to it or keeps entries in one
    /// of its indexes, or if the handle's scope hides that. A row that has children is refused.
    ///
    /// # Errors
    ///
    /// See [`TableError`].
    pub async fn clear_table(&self, table: &str) -> Result<(), TableError> {
        let Clearing { ranges, is_cleared } = self.begin_clearing(table, true).await?;
        if !is_cleared {
            self.submit(&DeleteRanges { ranges }).await?;
        }
        Ok(())
    }

    /// Like [`clear_table`](Plimsoll::clear_table), and removes the table from the catalog too, so
    /// that its name is free for other types. Stop registering it first.
    ///
    /// # Errors
    ///
    /// See [`TableError`].
    pub async fn drop_table(&self, table: &str) -> Result<(), TableError> {
        let mut ranges = self.begin_clearing(table, false).await?.ranges;
        self.shared
            .dropped
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(table.to_owned());
        ranges.extend(catalog::keys_of(table).map(|key| KeyRange::new(key.clone(), key.next())));
        Ok(self.submit(&DeleteRanges { ranges }).await.map(drop)?)
    }

    /// Finds the ranges of a table. If it shares an index, or stays in the catalog and other tables
    /// refer to it, this removes its rows one by one.
    async fn begin_clearing(&self, table: &str, stays: bool) -> Result<Clearing, TableError> {
        let all = match self
            .rows(ReadMode::Strict, TABLES, Scan::forward(TABLES.all(), usize::MAX))
            .await
        {
            // The scope of a client may hold only the catalog's rows of its own tables. Any index
            // may then be shared.
            Err(ReadError::Refused(Refusal::OutOfScope { .. })) => None,
            all => Some(all?),
        };
        let other_tables = || all.iter().flatten().filter(|(name, _)| name != table);
        let others: Vec<_> = other_tables().flat_map(|(name, state)| state.ranges(name)).collect();
        let references = Vec::from_iter(other_tables().flat_map(|(_, state)| Expected::of(state).references_to(table)));
        let (shared, own): (Vec<_>, Vec<_>) = self
            .table_state(table)
            .await?
            .ranges(table)
            .into_iter()
            .partition(|range| others.contains(range) || all.is_none() && *range != range_of(table));
        // The range deletion refuses to drop a parent, and no row must be gone by then.
        let is_cleared = match references.is_empty() {
            true => !shared.is_empty(),
            false => stays,
        };
        if is_cleared {
            self.remove_rows(table, &references).await?;
        }
        Ok(Clearing {
            ranges: own,
            is_cleared,
        })
    }

    /// Removes all rows in several transactions. One that has children goes first, so that its
    /// refusal leaves the table whole.
    async fn remove_rows(&self, table: &str, references: &[ReferenceTo]) -> Result<(), TableError> {
        for reference in references {
            if let Some((entry, value)) = self.scan(reference.entries(), 1).await?.pop() {
                let parent = Vec::from_iter(reference.parent_of(&entry, &value));
                self.submit(&Administer::DeleteRows(parent)).await?;
            }
        }
        let mut at_once = REMOVED_AT_ONCE;
        while let rows @ [_, ..] = &self.scan(range_of(table), at_once).await?[..] {
            let mut bytes = 0;
            let fitting = rows.iter().take_while(|(_, value)| {
                let fits = bytes < REMOVED_BYTES;
                bytes += value.as_bytes().len();
                fits
            });
            let keys = Vec::from_iter(fitting.map(|(key, _)| key.clone()));
            at_once = (2 * keys.len()).min(SHORT_ROWS_REMOVED_AT_ONCE);
            self.submit(&Administer::DeleteRows(keys)).await?;
        }
        Ok(())
    }

    pub(crate) fn own<'a>(&self, table: &'a Definition) -> OwnTable<'a> {
        let build = self.shared.build.get().copied().unwrap_or_default();
        let program = self.registry().build().map_or(build, |named| named.bits());
        OwnTable { table, build, program }
    }

    pub(super) async fn table_state(&self, table: &str) -> Result<TableState, TableError> {
        let state = self.row(ReadMode::Strict, TABLES, table).await?;
        state.ok_or_else(|| TableError::NotRegistered(table.to_owned()))
    }

    /// Enters a table into the catalog. The inner error says why its definition is refused.
    pub(crate) async fn declare(&self, table: &Definition, found: Findings) -> Result<Result<(), String>, SubmitError> {
        let (thunk, arguments) = self.own(table).declaration(found);
        // After a restore this begins the table's migrations again.
        self.shared.migrated_at.forget(&self.registry());
        let settlement = self.submit_encoded(self.next_id(), thunk, arguments).await?;
        // Its output is empty, like that of this thunk.
        match committed::<<Refuse as Thunk>::Output>(&settlement) {
            Err(SubmitError::Aborted {
                abort: Abort::Refused(why),
                ..
            }) => Ok(Err(why)),
            ended => ended.map(|_| Ok(())),
        }
    }
}
