//! Whole tables: entering them into the catalog, waiting for their builds, checking and removing
//! them.

use std::sync::PoisonError;
use std::time::Duration;

use plimsoll_core::table::checking::{Expected, ReferenceTo};
use plimsoll_core::table::own::{Findings, OwnTable, has_failed};
use plimsoll_core::table::writing::owner_of;
use plimsoll_core::thunk::administer::Administer;
use tokio::time::sleep;

use super::Compiled;
use super::database::{Plimsoll, committed};
use super::error::{ReadError, SubmitError};
use plimsoll_core::codec::Annexed;
use plimsoll_core::key::{Direction, Key, KeyRange, Value};
use plimsoll_core::schedule::FAILURES;
use plimsoll_core::table::catalog::{self, TABLES, TableState};
use plimsoll_core::table::{Definition, KeyType, dropped_indexes_in, name_in, range_of};
use plimsoll_core::thunk::{DeleteRanges, Refuse, Restoring, Thunk};
use plimsoll_core::transaction::Abort;
use plimsoll_protocol::node::Standing;
use plimsoll_protocol::{Query, ReadMode, Refusal, Scan};

/// How often the catalog is read while a build is awaited.
const LOOK_AGAIN: Duration = Duration::from_millis(20);
const LOOKS_PER_DECLARATION: u64 = 25;

/// How many rows or entries a check reads from one snapshot, and how many faults it names.
const CHECKED_AT_ONCE: usize = 500;
const FAULTS_NAMED: usize = 20;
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

/// What a comparison of a table's indexes with its rows has found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct IndexCheck {
    /// How many rows were checked.
    pub rows: u64,
    /// How many index entries were checked.
    pub entries: u64,
    /// How many entries are missing or belong to no row, totals are wrong, and parents are missing.
    pub faults: u64,
    /// The first of them, in words.
    pub examples: Vec<String>,
}

/// What is left to do in order to clear a table.
struct Clearing {
    /// The ranges that belong to the table alone.
    ranges: Vec<KeyRange>,
    /// Whether its rows are gone already, with their entries.
    is_cleared: bool,
}

/// What a check reads in order: the rows of a table, or the entries of one of its indexes.
#[derive(Clone, Copy)]
enum Side<'a> {
    Rows(&'a Expected),
    Entries(&'a Expected),
}

impl Side<'_> {
    /// The keys of the other side that must exist for this value.
    fn links_of(self, key: &Key, value: &Value) -> Vec<Key> {
        match self {
            Self::Rows(expected) => expected.needed_entries(key, value),
            Self::Entries(_) => Vec::from_iter(owner_of(value)),
        }
    }

    /// Whether the value at `link`, on the other side, belongs to `key`.
    fn leads_back(self, link: &Key, linked: &Value, key: &Key) -> bool {
        match self {
            Self::Rows(_) => owner_of(linked).as_ref() == Some(key),
            Self::Entries(expected) => expected.entries_of(link, linked).contains(key),
        }
    }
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
                            let stale = self.stale_indexes(own, &state).await?;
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

    /// Checks that each row of a registered table has the index entries that it was written with,
    /// that each entry belongs to a row, that the totals equal the sums of the rows, and that no
    /// row lacks its parent. It needs none of the table's code, and runs beside writes.
    ///
    /// Totals are compared in one snapshot, and held in memory.
    ///
    /// # Errors
    ///
    /// See [`TableError`].
    pub async fn check_indexes(&self, table: &str) -> Result<IndexCheck, TableError> {
        let (state, mut check) = (self.table_state(table).await?, IndexCheck::default());
        let expected = Expected::of(&state);
        let mut indexes: Vec<&str> = state.indexes.iter().map(|index| index.name.as_str()).collect();
        // Until an index that was added again is ready, rows list entries of the dropped one.
        let dropped = dropped_indexes_in(&state);
        indexes.retain(|index| !dropped.contains(*index) && !expected.is_total(index));
        check.rows = self
            .check_links(table, &indexes, Side::Rows(&expected), &mut check)
            .await?;
        for index in &indexes {
            check.entries += self
                .check_links(index, &[table], Side::Entries(&expected), &mut check)
                .await?;
        }
        if !expected.totals().is_empty() {
            self.check_totals(table, &mut check).await?;
        }
        Ok(check)
    }

    /// Checks that each value of the table `from` is named by those to which it links in the tables
    /// `to`, and that the parents of rows exist. Returns how many values there are.
    async fn check_links(
        &self,
        from: &str,
        to: &[&str],
        side: Side<'_>,
        check: &mut IndexCheck,
    ) -> Result<u64, ReadError> {
        let (mut rest, mut count) = (range_of(from), 0);
        loop {
            let page = self
                .read(
                    ReadMode::Strict,
                    Query::scan(Scan::forward(rest.clone(), CHECKED_AT_ONCE)),
                )
                .await?;
            let found = page.answer.ranges.into_iter().next().unwrap_or_default();
            let Some((last, _)) = found.last() else {
                return Ok(count);
            };
            (rest, count) = (rest.beyond(last, Direction::Forward), count + found.len() as u64);
            let mut links = Vec::new();
            let mut parents = Vec::new();
            for (key, found) in &found {
                match Annexed::of(found.value.as_bytes()) {
                    Some(annexed) => {
                        let is_checked = |link: &Key| name_in(link.as_bytes()).is_some_and(|name| to.contains(&name));
                        let all = side.links_of(key, &found.value).into_iter();
                        links.extend(all.filter(is_checked).map(|link| (key, annexed.key_type, link)));
                        if let Side::Rows(expected) = side {
                            let all = expected.parents_of(key, &found.value).into_iter();
                            parents.extend(all.map(|parent| (key, annexed.key_type, parent)));
                        }
                    }
                    None if to.is_empty() => {}
                    None => check.note(|| format!("{key} was written raw, or by an earlier release")),
                }
            }
            let query = Query::keys(links.iter().chain(&parents).map(|(.., link)| link.clone()));
            let mut linked = self.read(ReadMode::At(page.at), query).await?.answer.keys.into_iter();
            for ((key, key_type, link), linked) in links.into_iter().zip(&mut linked) {
                let what = match linked {
                    Some(linked) if side.leads_back(&link, &linked.value, key) => continue,
                    _ if matches!(side, Side::Entries(expected) if expected.may_be_outdated(key)) => continue,
                    Some(_) => "does not belong to it",
                    None => "is missing",
                };
                check.note(|| format!("{} names {link}, which {what}", KeyType(key_type).show(key)));
            }
            for ((key, key_type, parent), _) in parents.into_iter().zip(linked).filter(|(_, found)| found.is_none()) {
                check.note(|| format!("{} refers to {parent}, which is missing", KeyType(key_type).show(key)));
            }
        }
    }

    async fn check_totals(&self, table: &str, check: &mut IndexCheck) -> Result<(), ReadError> {
        let snapshot = self.snapshot(ReadMode::Strict).await?;
        // A handle on a database elsewhere gets no lease.
        let snapshot = snapshot.leased().await.unwrap_or(snapshot);
        let state = snapshot.row(TABLES, table).await?.unwrap_or_default();
        let mut sums = Expected::of(&state).sums();
        let mut rows = snapshot.scan(Scan::forward(range_of(table), usize::MAX));
        while let Some((_, row)) = rows.next().await? {
            sums.add(&row.value);
        }
        sums.end_rows();
        for range in sums.ranges() {
            let mut entries = snapshot.scan(Scan::forward(range, usize::MAX));
            while let Some((key, stored)) = entries.next().await? {
                check.entries += 1;
                if let Some(fault) = sums.compare(&key, &stored.value) {
                    check.note(|| fault);
                }
            }
        }
        for fault in sums.missing() {
            check.note(|| fault);
        }
        Ok(())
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

    async fn table_state(&self, table: &str) -> Result<TableState, TableError> {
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

impl IndexCheck {
    fn note(&mut self, fault: impl FnOnce() -> String) {
        self.faults += 1;
        self.examples.extend((self.examples.len() < FAULTS_NAMED).then(fault));
    }
}
