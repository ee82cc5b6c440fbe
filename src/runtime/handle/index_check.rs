//! Compares the indexes, totals and references of a table with its rows, while both may change.

use super::catalog::TableError;
use super::database::Plimsoll;
use super::error::ReadError;
use plimsoll_core::codec::Annexed;
use plimsoll_core::key::{Direction, Key, KeyRange, Value};
use plimsoll_core::table::catalog::{TABLES, TableState};
use plimsoll_core::table::checking::Expected;
use plimsoll_core::table::writing::owner_of;
use plimsoll_core::table::{KeyType, dropped_indexes_in, name_in, range_of};
use plimsoll_core::time::Hlc;
use plimsoll_protocol::{Query, ReadMode, Scan};

/// How many rows or entries a check reads from one snapshot, and how many faults it names.
const CHECKED_AT_ONCE: usize = 500;
const FAULTS_NAMED: usize = 20;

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

/// Some rows or entries of a table, with its state in the same snapshot. Only that state says which
/// entries these rows have, because a deploy may change the rules and rewrite the rows at any time.
pub(super) struct Page {
    at: Hlc,
    pub(super) state: TableState,
    pub(super) found: Vec<(Key, Value)>,
}

/// What a check reads in order.
#[derive(Clone, Copy)]
enum Side<'a> {
    Rows,
    /// The entries of this index.
    Entries(&'a str),
}

impl Side<'_> {
    /// The keys of the other side that must exist for this value.
    fn links_of(self, expected: &Expected, key: &Key, value: &Value) -> Vec<Key> {
        match self {
            Self::Rows => expected.needed_entries(key, value),
            Self::Entries(_) => Vec::from_iter(owner_of(value)),
        }
    }

    /// Whether the value at `link`, on the other side, belongs to `key`.
    fn leads_back(self, expected: &Expected, link: &Key, linked: &Value, key: &Key) -> bool {
        match self {
            Self::Rows => owner_of(linked).as_ref() == Some(key),
            Self::Entries(_) => expected.entries_of(link, linked).contains(key),
        }
    }
}

/// The indexes whose entries must match the rows.
fn checked_indexes<'a>(state: &'a TableState, expected: &Expected) -> Vec<&'a str> {
    // Until an index that was added again is ready, rows list entries of the dropped one.
    let dropped = dropped_indexes_in(state);
    let all = state.indexes.iter().map(|index| index.name.as_str());
    Vec::from_iter(all.filter(|index| !dropped.contains(*index) && !expected.is_total(index)))
}

impl Plimsoll {
    /// Checks that each row of a registered table has the index entries that it was written with,
    /// that each entry belongs to a row, that the totals equal the sums of the rows, and that no
    /// row lacks its parent. It needs none of the table's code, and runs beside writes and deploys.
    ///
    /// Totals are compared in one snapshot, and held in memory.
    ///
    /// # Errors
    ///
    /// See [`TableError`].
    pub async fn check_indexes(&self, table: &str) -> Result<IndexCheck, TableError> {
        let state = self.table_state(table).await?;
        let (expected, mut check) = (Expected::of(&state), IndexCheck::default());
        check.rows = self.check_side(table, Side::Rows, &mut check).await?;
        for index in checked_indexes(&state, &expected) {
            check.entries += self.check_side(table, Side::Entries(index), &mut check).await?;
        }
        if !expected.totals().is_empty() {
            self.check_totals(table, &mut check).await?;
        }
        Ok(check)
    }

    /// Takes the next page off `rest`, which is a range of the table or of one of its indexes.
    /// There is none at the end of the range, or once the table has left the catalog.
    pub(super) async fn next_page(&self, table: &str, rest: &mut KeyRange) -> Result<Option<Page>, ReadError> {
        let catalog = TABLES.key(table);
        let query = Query {
            keys: vec![catalog.clone()],
            ranges: vec![Scan::forward(rest.clone(), CHECKED_AT_ONCE)],
        };
        let mut read = self.read(ReadMode::Strict, query).await?;
        let found = read.answer.ranges.pop().unwrap_or_default();
        let (Some(state), Some((last, _))) = (read.answer.keys.pop().flatten(), found.last()) else {
            return Ok(None);
        };
        *rest = rest.beyond(last, Direction::Forward);
        Ok(Some(Page {
            at: read.at,
            state: TABLES.decode_value(&catalog, &state.value)?,
            found: Vec::from_iter(found.into_iter().map(|(key, found)| (key, found.value))),
        }))
    }

    /// Checks that each value of one side is named by those to which it links on the other, and
    /// that the parents of rows exist. Returns how many values there are.
    async fn check_side(&self, table: &str, side: Side<'_>, check: &mut IndexCheck) -> Result<u64, ReadError> {
        let mut rest = match side {
            Side::Rows => range_of(table),
            Side::Entries(index) => range_of(index),
        };
        let mut count = 0;
        while let Some(Page { at, state, found }) = self.next_page(table, &mut rest).await? {
            let expected = Expected::of(&state);
            let indexes = checked_indexes(&state, &expected);
            let to = match side {
                Side::Rows => indexes,
                Side::Entries(index) if indexes.contains(&index) => vec![table],
                Side::Entries(_) => break,
            };
            count += found.len() as u64;
            let mut links = Vec::new();
            let mut parents = Vec::new();
            for (key, value) in &found {
                match Annexed::of(value.as_bytes()) {
                    Some(annexed) => {
                        let is_checked = |link: &Key| name_in(link.as_bytes()).is_some_and(|name| to.contains(&name));
                        let all = side.links_of(&expected, key, value).into_iter();
                        links.extend(all.filter(is_checked).map(|link| (key, annexed.key_type, link)));
                        if let Side::Rows = side {
                            let all = expected.parents_of(key, value).into_iter();
                            parents.extend(all.map(|parent| (key, annexed.key_type, parent)));
                        }
                    }
                    None if to.is_empty() => {}
                    None => check.note(|| format!("{key} was written raw, or by an earlier release")),
                }
            }
            let query = Query::keys(links.iter().chain(&parents).map(|(.., link)| link.clone()));
            let mut linked = self.read(ReadMode::At(at), query).await?.answer.keys.into_iter();
            for ((key, key_type, link), linked) in links.into_iter().zip(&mut linked) {
                let what = match linked {
                    Some(linked) if side.leads_back(&expected, &link, &linked.value, key) => continue,
                    _ if matches!(side, Side::Entries(_)) && expected.may_be_outdated(key) => continue,
                    Some(_) => "does not belong to it",
                    None => "is missing",
                };
                check.note(|| format!("{} names {link}, which {what}", KeyType(key_type).show(key)));
            }
            for ((key, key_type, parent), _) in parents.into_iter().zip(linked).filter(|(_, found)| found.is_none()) {
                check.note(|| format!("{} refers to {parent}, which is missing", KeyType(key_type).show(key)));
            }
        }
        Ok(count)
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
}

impl IndexCheck {
    fn note(&mut self, fault: impl FnOnce() -> String) {
        self.faults += 1;
        self.examples.extend((self.examples.len() < FAULTS_NAMED).then(fault));
    }
}
