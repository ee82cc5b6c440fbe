//! One scan of a table or of its index, for any reader: it says what to read next, and takes what
//! was found.

use std::collections::VecDeque;

use super::catalog::{self, INDEXES};
use super::cursor::{Cursor, InvalidCursor, Page};
use super::writing::owner_of;
use super::{RowError, name_in, range_of};
use crate::key::{Key, KeyRange, Value};
use crate::query::{Query, Scan};
use crate::transaction::Versioned;

/// So many entries of an index are read at once.
const ENTRIES_AT_ONCE: usize = 512;

/// About so many bytes of rows are asked for by their keys. Before any was seen, they count as
/// [`ROW_BYTES_GUESSED`] each.
const ROWS_BYTES: usize = 1 << 20;
const ROW_BYTES_GUESSED: usize = 32 << 10;

pub(super) const UNLINKED: &str =
    "a raw write or a client of an earlier release has added an entry; raise the index's version";

/// A scan that is under way. All its reads must be of one snapshot.
#[derive(Clone, Debug)]
pub struct Walk<'a> {
    table: &'a str,
    is_by_index: bool,
    /// What is left of it.
    scan: Scan,
    is_exhausted: bool,
    /// How many rows a page has. One more is read, which shows whether any follows.
    page: Option<usize>,
    after: Option<&'a Cursor>,
    /// That of the index, once anything was read.
    version: Option<u32>,
    /// The entries whose rows are still to be read, with the keys of those.
    entries: VecDeque<(Key, Key)>,
    largest_row: Option<usize>,
    /// Whether the replica is asked for the rows together with their entries.
    pub follows: bool,
}

/// A row that a walk has found.
#[derive(Debug)]
pub struct Found {
    /// Its entry in the index, unless that was [omitted](omit_entries).
    entry: Option<Key>,
    /// Its key.
    pub key: Key,
    /// Its value.
    pub stored: Versioned,
}

/// Why a walk cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum Stuck {
    /// The index, and why it cannot be read.
    #[error("index {0} cannot be read: {1}")]
    Index(String, &'static str),
    /// The cursor is not one of this scan.
    #[error(transparent)]
    Cursor(#[from] InvalidCursor),
}

impl Stuck {
    /// The error for the reader of a typed table.
    pub fn of(self, table: &'static str) -> RowError {
        match self {
            Self::Index(index, why) => RowError::Index { table, index, why },
            Self::Cursor(error) => error.into(),
        }
    }
}

/// The table whose rows a query wants together with their entries.
///
/// A walk asks for them with an empty scan of that table. So the rows count as read wherever
/// scopes, groups and pending writes are concerned, and a replica that returns few or none does no
/// harm.
pub fn followed_into(query: &Query) -> Option<&KeyRange> {
    match (&query.keys[..], &query.ranges[..]) {
        ([catalog], [_, Scan { range, limit: 0, .. }]) if name_in(catalog.as_bytes()) == Some(INDEXES.name()) => {
            Some(range)
        }
        _ => None,
    }
}

/// Takes the entries that [`Walk::fill`] does not need out of the answer to a walk's first query,
/// if all their rows are there. The scan continues after the last entry, and a page, which reads
/// one row more than it has, can end no earlier than at the entry before that.
pub fn omit_entries(ranges: &mut [Vec<(Key, Versioned)>]) {
    if let [entries, rows] = ranges
        && entries.len() == rows.len()
    {
        entries.drain(..rows.len().saturating_sub(2));
    }
}

impl<'a> Walk<'a> {
    /// A scan of the table itself, or of one of its indexes.
    pub fn new(table: &'a str, scan: Scan, is_by_index: bool) -> Self {
        Self {
            table,
            is_by_index,
            scan,
            is_exhausted: false,
            page: None,
            after: None,
            version: None,
            entries: VecDeque::new(),
            largest_row: None,
            follows: false,
        }
    }

    /// One page of either, which has at least one row unless it is the last.
    ///
    /// # Errors
    ///
    /// The cursor is not one of this scan.
    pub fn paged(table: &'a str, mut scan: Scan, after: Option<&'a Cursor>) -> Result<Self, RowError> {
        let (is_by_index, rows) = (name_in(scan.range.start().as_bytes()) != Some(table), scan.limit.max(1));
        after.map_or(Ok(()), |after| after.resume(&mut scan))?;
        scan.limit = rows.saturating_add(1);
        Ok(Self {
            page: Some(rows),
            after,
            ..Self::new(table, scan, is_by_index)
        })
    }

    /// Whether there is nothing more to read.
    pub fn is_done(&self) -> bool {
        self.entries.is_empty() && (self.is_exhausted || self.scan.limit == 0 && self.version.is_some())
    }

    /// What to read next; `None` at the end.
    pub fn query(&self) -> Option<Query> {
        if !self.entries.is_empty() {
            let count = ROWS_BYTES.div_ceil(self.largest_row.unwrap_or(ROW_BYTES_GUESSED).max(1));
            return Some(Query::keys(self.entries.iter().take(count).map(|(_, row)| row.clone())));
        } else if self.is_done() {
            return None;
        }
        let rows = (self.is_by_index && self.follows).then(|| Scan::forward(range_of(self.table), 0));
        Some(Query {
            keys: Vec::from_iter(self.is_by_index.then(|| INDEXES.key(self.table))),
            ranges: [Scan {
                limit: self.step(),
                ..self.scan.clone()
            }]
            .into_iter()
            .chain(rows)
            .collect(),
        })
    }

    fn step(&self) -> usize {
        if self.is_by_index {
            self.scan.limit.min(ENTRIES_AT_ONCE)
        } else {
            self.scan.limit
        }
    }

    /// Takes the keys and ranges that answer the last query, and returns the rows among them.
    ///
    /// # Errors
    ///
    /// See [`Stuck`].
    pub fn take(
        &mut self,
        keys: Vec<Option<Versioned>>,
        ranges: Vec<Vec<(Key, Versioned)>>,
    ) -> Result<Vec<Found>, Stuck> {
        if !self.entries.is_empty() {
            let mut rows = Vec::with_capacity(keys.len());
            self.take_rows(keys.into_iter(), &mut rows);
            return Ok(rows);
        }
        let mut ranges = ranges.into_iter();
        let (found, mut version) = (ranges.next().unwrap_or_default(), 0);
        let followed = ranges.next().unwrap_or_default();
        let count = found.len().max(followed.len());
        // A replica follows the entries in their order, and stops at the first that it cannot.
        let has_all_rows = followed.len() == count;
        if self.is_by_index {
            let index = name_in(self.scan.range.start().as_bytes()).unwrap_or_default();
            let stuck = |why| Stuck::Index(index.to_owned(), why);
            let indexes = keys
                .iter()
                .flatten()
                .find_map(|stored| catalog::decode_indexes(&stored.value));
            version = catalog::ready_version(indexes.as_ref().map(|all| &all[..]), index).map_err(stuck)?;
            if !has_all_rows {
                self.entries.reserve(found.len());
                for (entry, stored) in &found {
                    self.entries
                        .push_back((entry.clone(), owner_of(&stored.value).ok_or_else(|| stuck(UNLINKED))?));
                }
            }
        }
        self.after.map_or(Ok(()), |after| after.check_version(version))?;
        (self.version, self.is_exhausted) = (
            Some(version),
            count < self.step() || self.scan.range.sole_key().is_some(),
        );
        self.scan.limit = self.scan.limit.saturating_sub(count);
        if let Some((last, _)) = found.last().filter(|_| !self.is_exhausted) {
            self.scan.range = self.scan.range.beyond(last, self.scan.direction);
        }
        let without_entry = |(key, stored)| Found {
            entry: None,
            key,
            stored,
        };
        if !self.is_by_index {
            return Ok(found.into_iter().map(without_entry).collect());
        }
        let mut rows = Vec::with_capacity(count);
        if !has_all_rows {
            self.take_rows(followed.into_iter().map(|(_, row)| Some(row)), &mut rows);
            return Ok(rows);
        }
        let largest_row = followed.iter().map(|(_, row)| row.value.len()).max();
        self.largest_row = self.largest_row.max(largest_row);
        let mut followed = followed.into_iter();
        rows.extend(followed.by_ref().take(count - found.len()).map(without_entry));
        rows.extend(followed.zip(found).map(|((key, stored), (entry, _))| Found {
            entry: Some(entry),
            key,
            stored,
        }));
        Ok(rows)
    }

    fn take_rows(&mut self, rows: impl Iterator<Item = Option<Versioned>>, found: &mut Vec<Found>) {
        for row in rows {
            let Some(((entry, key), stored)) = self.entries.pop_front().zip(row) else {
                self.scan.limit += 1;
                continue;
            };
            self.largest_row = self.largest_row.max(Some(stored.value.as_bytes().len()));
            found.push(Found {
                entry: Some(entry),
                key,
                stored,
            });
        }
    }

    /// The position behind a row.
    pub fn behind(&self, row: &Found) -> Cursor {
        Cursor {
            last: row.entry.as_ref().unwrap_or(&row.key).clone(),
            direction: self.scan.direction,
            version: self.version.unwrap_or(0),
        }
    }

    /// Adds rows to a page. For each that `decode` leaves out as expired, the walk reads another.
    ///
    /// # Errors
    ///
    /// Those of `decode`.
    pub fn fill<K, V>(
        &mut self,
        page: &mut Filling<K, V>,
        found: &[Found],
        mut decode: impl FnMut(&Key, &Value) -> Result<Option<(K, V)>, RowError>,
    ) -> Result<(), RowError> {
        let Filling { page, last } = page;
        page.rows.reserve(found.len());
        for found in found {
            match decode(&found.key, &found.stored.value)? {
                None => self.scan.limit += 1,
                Some(_) if last.is_some() => page.next.clone_from(last),
                Some(row) => {
                    page.rows.push(row);
                    *last = (Some(page.rows.len()) == self.page).then(|| self.behind(found));
                }
            }
        }
        Ok(())
    }
}

/// A page that is being read.
#[derive(Debug)]
pub struct Filling<K, V> {
    /// What it has so far.
    pub page: Page<K, V>,
    /// Its end, once it is full.
    last: Option<Cursor>,
}

impl<K, V> Default for Filling<K, V> {
    fn default() -> Self {
        Self {
            page: Page {
                rows: Vec::new(),
                next: None,
            },
            last: None,
        }
    }
}
