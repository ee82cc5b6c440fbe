//! How much of the disk each table takes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use plimsoll_core::encoding::{Decode, Encode};

/// How many tables are told apart in one file. The rest counts as rows of no table.
const TABLES_MAX: usize = 1_024;

/// About how many bytes each table has on the disk of a replica.
///
/// The sizes come from the indexes of the files, so no row is read for them. Each block of about
/// 4 KiB counts for the table of its first row. So a table that is smaller than a block may be
/// missing. Old versions count until they are removed, and what is not flushed yet does not count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct TableSizes(BTreeMap<String, u64>);

impl TableSizes {
    /// Counts bytes for a table, or for none.
    pub(super) fn add(&mut self, table: Option<&str>, bytes: u64) {
        let is_known = |table: &&str| self.0.len() < TABLES_MAX || self.0.contains_key(*table);
        let table = table.filter(is_known).unwrap_or_default();
        match self.0.get_mut(table) {
            Some(size) => *size += bytes,
            None => {
                self.0.insert(table.to_owned(), bytes);
            }
        }
    }

    /// The largest of them, as many as `count`, with their bytes. The largest is first. Rows that
    /// are of no table have no name.
    pub fn largest<'a>(&'a self, count: usize) -> Vec<(Option<&'a str>, u64)> {
        let mut sizes: Vec<_> = self.0.iter().collect();
        sizes.sort_by_key(|(_, bytes)| Reverse(**bytes));
        let named = |table: &'a String| Some(table.as_str()).filter(|table| !table.is_empty());
        let largest = sizes.into_iter().take(count);
        largest.map(|(table, bytes)| (named(table), *bytes)).collect()
    }
}

#[doc(hidden)]
impl TableSizes {
    /// Adds the sizes of another file.
    pub fn join(&mut self, other: &Self) {
        for (table, bytes) in &other.0 {
            self.add(Some(table), *bytes);
        }
    }

    /// Counts the rows of every other name as rows of no table.
    pub fn keep_names(&mut self, is_kept: impl Fn(&str) -> bool) {
        for (table, bytes) in std::mem::take(&mut self.0) {
            self.add(Some(table.as_str()).filter(|table| is_kept(table)), bytes);
        }
    }

    /// The bytes of all tables.
    pub fn total(&self) -> u64 {
        self.0.values().sum()
    }
}
