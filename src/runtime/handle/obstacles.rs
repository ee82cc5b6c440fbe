//! Finds the rows that keep a table from getting ready, by reads alone: before a deploy, and after
//! its build has failed.

use std::collections::{BTreeMap, BTreeSet};

use super::database::Plimsoll;
use super::error::ReadError;
use plimsoll_core::codec::value::annex::annex_at;
use plimsoll_core::key::{Direction, Key, KeyRange, Value};
use plimsoll_core::table::catalog::{TABLES, TableState};
use plimsoll_core::table::checking::Expected;
use plimsoll_core::table::own::Findings;
use plimsoll_core::table::writing::owner_of;
use plimsoll_core::table::{Definition, dropped_indexes_in, name_in, range_of};
use plimsoll_protocol::{Query, ReadMode, Scan};

const ROWS_AT_ONCE: usize = 500;
const PROBLEMS_NAMED: usize = 3;
const DUPLICATES_NAMED: usize = 10;
const ORPHANS_NAMED: usize = 10;

/// A search through a table whose build has failed. It stays at a row until that is corrected, so
/// to look again costs a few reads.
pub(crate) struct Search {
    rest: KeyRange,
    rows_at_once: usize,
}

/// Where one step has left a [`Search`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// At a row over which the build would fail again.
    Blocked,
    Unfinished,
    /// At the end of the table.
    Clear,
}

impl Search {
    pub(crate) fn new(table: &Definition) -> Self {
        Self {
            rest: range_of(table.name()),
            rows_at_once: ROWS_AT_ONCE,
        }
    }

    pub(crate) async fn step(
        &mut self,
        database: &Plimsoll,
        mode: ReadMode,
        (table, state): (&Definition, &TableState),
    ) -> Result<Progress, ReadError> {
        let scan = Scan::forward(self.rest.clone(), self.rows_at_once);
        let page = database.read(mode, Query::scan(scan)).await?;
        let rows = page.answer.ranges.into_iter().flatten();
        let rows = Vec::from_iter(rows.map(|(key, row)| (key, row.value)));
        let (check, mut progress) = (database.own(table).row_check(state), Progress::Clear);
        let duplicate = database.first_duplicate(mode, (table, state), &rows).await?;
        let orphans = database.orphans_among(ReadMode::At(page.at), table, &rows).await?;
        for (key, row) in &rows {
            let is_orphan = orphans.first().is_some_and(|(orphan, _)| orphan == key);
            if check(key, row).is_err() || duplicate == Some(key) || is_orphan {
                self.rows_at_once = 1;
                return Ok(Progress::Blocked);
            }
            (self.rest, progress) = (self.rest.beyond(key, Direction::Forward), Progress::Unfinished);
        }
        self.rows_at_once = ROWS_AT_ONCE;
        Ok(progress)
    }
}

fn links(key: &Key, value: &Value) -> Vec<Key> {
    annex_at(key, value).map_or(Vec::new(), |annexed| annexed.links().collect())
}

impl Plimsoll {
    /// Whether no row is left over which the failed build of a table would fail again.
    pub(super) async fn is_corrected(&self, table: &Definition, state: &TableState) -> Result<bool, ReadError> {
        let mut search = Search::new(table);
        loop {
            match search.step(self, ReadMode::Strict, (table, state)).await? {
                Progress::Unfinished => {}
                end => return Ok(end == Progress::Clear),
            }
        }
    }

    /// The first of these rows that lacks a unique entry because another row holds that. A row may
    /// list an entry of a dropped index without holding it.
    async fn first_duplicate<'r>(
        &self,
        mode: ReadMode,
        (table, state): (&Definition, &TableState),
        rows: &'r [(Key, Value)],
    ) -> Result<Option<&'r Key>, ReadError> {
        let dropped = dropped_indexes_in(state);
        let mut claims = Vec::new();
        for (key, row) in rows {
            let mut held = links(key, row);
            held.retain(|link| name_in(link.as_bytes()).is_none_or(|index| !dropped.contains(index)));
            let claimed = self.own(table).unique_keys(key, row).into_iter();
            claims.extend(claimed.filter(|entry| !held.contains(entry)).map(|entry| (key, entry)));
        }
        let entries = Vec::from_iter(claims.iter().map(|(_, entry)| entry.clone()));
        let entries = self.values_at(mode, entries).await?;
        for ((key, entry), stored) in claims.iter().zip(entries) {
            let Some(owner) = stored.as_ref().and_then(owner_of).filter(|owner| owner != *key) else {
                continue;
            };
            // The owner may be a row of another table that shares the index.
            let of_owner = name_in(owner.as_bytes()).unwrap_or_default();
            let expected = Expected::of(&self.row(mode, TABLES, of_owner).await?.unwrap_or_default());
            let row = self.values_at(mode, vec![owner.clone()]).await?.pop().flatten();
            if row.is_some_and(|row| expected.entries_of(&owner, &row).contains(entry)) {
                return Ok(Some(*key));
            }
        }
        Ok(None)
    }

    /// Those of these rows whose parent is missing, in order and each with the key of that.
    async fn orphans_among(
        &self,
        mode: ReadMode,
        table: &Definition,
        rows: &[(Key, Value)],
    ) -> Result<Vec<(Key, Key)>, ReadError> {
        let mut references = Vec::new();
        for (key, row) in rows {
            references.extend(
                table
                    .parents_of((key, row))
                    .into_iter()
                    .map(|parent| (key.clone(), parent)),
            );
        }
        let parents = Vec::from_iter(references.iter().map(|(_, parent)| parent.clone()));
        let parents = self.values_at(mode, parents).await?;
        let orphans = references.into_iter().zip(parents).filter(|(_, found)| found.is_none());
        Ok(orphans.map(|(reference, _)| reference).collect())
    }

    /// The first rows of a table that would refer to a missing row, in words.
    pub(super) async fn orphans_in(&self, table: &Definition) -> Result<Vec<String>, ReadError> {
        let registry = self.registry();
        let show = |key: &Key| {
            let table = registry
                .tables()
                .find(|table| Some(table.name()) == name_in(key.as_bytes()));
            table.map_or_else(|| key.to_string(), |table| table.key_type().show(key))
        };
        let (mut rest, mut orphans) = (range_of(table.name()), Vec::new());
        while orphans.len() < ORPHANS_NAMED {
            let scan = Scan::forward(rest.clone(), ROWS_AT_ONCE);
            let page = self.read(ReadMode::Strict, Query::scan(scan)).await?;
            let rows = page.answer.ranges.into_iter().flatten();
            let rows = Vec::from_iter(rows.map(|(key, row)| (key, row.value)));
            let Some((last, _)) = rows.last() else { break };
            rest = rest.beyond(last, Direction::Forward);
            for (row, parent) in self.orphans_among(ReadMode::At(page.at), table, &rows).await? {
                let (row, parent) = (show(&row), show(&parent));
                orphans.push(format!(
                    "{row} refers to {parent}, which does not exist; correct that first"
                ));
            }
        }
        orphans.truncate(ORPHANS_NAMED);
        Ok(orphans)
    }

    async fn values_at(&self, mode: ReadMode, keys: Vec<Key>) -> Result<Vec<Option<Value>>, ReadError> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let found = self.read(mode, Query::keys(keys)).await?.answer.keys;
        Ok(found.into_iter().map(|found| Some(found?.value)).collect())
    }

    /// Reads all rows with this program's type. Returns whether any needs an alias or a conversion,
    /// or the first ones that it would misread.
    pub(crate) async fn check_rows(
        &self,
        table: &Definition,
        state: &TableState,
        mode: ReadMode,
    ) -> Result<Result<bool, Vec<String>>, ReadError> {
        let (mut rest, mut is_outdated, mut problems) = (range_of(table.name()), false, Vec::new());
        let check = self.own(table).row_check(state);
        while problems.is_empty() {
            let page = Query::scan(Scan::forward(rest.clone(), ROWS_AT_ONCE));
            let rows = self.read(mode, page).await?.answer.ranges.pop().unwrap_or_default();
            let Some((last, _)) = rows.last() else { break };
            for (key, row) in &rows {
                match check(key, &row.value) {
                    Ok(needs_more) => is_outdated |= needs_more,
                    Err(problem) => problems.push(problem),
                }
            }
            rest = rest.beyond(last, Direction::Forward);
        }
        problems.truncate(PROBLEMS_NAMED);
        Ok(if problems.is_empty() {
            Ok(is_outdated)
        } else {
            Err(problems)
        })
    }

    /// Reads all rows, and returns the indexes whose entries this program's rule would not give.
    pub(crate) async fn stale_indexes(&self, table: &Definition) -> Result<BTreeSet<String>, ReadError> {
        let (mut rest, mut stale) = (range_of(table.name()), BTreeSet::new());
        while let Some(page) = self.next_page(table.name(), &mut rest).await? {
            stale.extend(self.own(table).stale_indexes(&page.state, &page.found));
            if stale.len() >= page.state.indexes.len() {
                break;
            }
        }
        Ok(stale)
    }

    /// Has the indexes built again that [`stale_indexes`](Self::stale_indexes) has found. Returns
    /// whether the catalog has noted this check, which it does only for the active build.
    pub(crate) async fn note_rule_check(&self, table: &Definition, stale: BTreeSet<String>) -> bool {
        if !stale.is_empty() {
            tracing::warn!(table = table.name(), indexes = ?stale, "the rule of these indexes has changed, so they are built again");
        }
        let found = Findings {
            stale: Some(stale),
            ..Findings::default()
        };
        self.declare(table, found).await == Ok(Ok(()))
    }

    /// The first pairs of rows that would have one unique key in these indexes, among all tables of
    /// this program that share them. It holds all those keys in memory.
    pub(super) async fn duplicates_in(&self, indexes: &BTreeSet<String>) -> Result<Vec<String>, ReadError> {
        let (registry, mut holders, mut duplicates) = (self.registry(), BTreeMap::new(), Vec::new());
        for table in Vec::from_iter(registry.tables()) {
            let (own, mut rest) = (self.own(table), range_of(table.name()));
            while duplicates.len() < DUPLICATES_NAMED
                && indexes.iter().any(|index| own.index_key_type(index).is_some())
                && let rows @ [.., (last, _)] = &self.scan(rest.clone(), ROWS_AT_ONCE).await?[..]
            {
                for (key, value) in rows {
                    for entry in own.unique_keys(key, value) {
                        let index = name_in(entry.as_bytes()).filter(|index| indexes.contains(*index));
                        // The other row was read from an earlier snapshot, and may have changed.
                        if let Some(key_type) = index.and_then(|index| own.index_key_type(index))
                            && let Some((other_table, other)) = holders.insert(entry.clone(), (table, key.clone()))
                            && duplicates.len() < DUPLICATES_NAMED
                            && let Some(row) = self.get(other.clone()).await?
                            && self.own(other_table).unique_keys(&other, &row).contains(&entry)
                        {
                            duplicates.push(format!(
                                "{} and {} both have the unique key {}; correct one of them first",
                                table.key_type().show(key),
                                other_table.key_type().show(&other),
                                key_type.show(&entry)
                            ));
                        }
                    }
                }
                rest = rest.beyond(last, Direction::Forward);
            }
        }
        Ok(duplicates)
    }
}
