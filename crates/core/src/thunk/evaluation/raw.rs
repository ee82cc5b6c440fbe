//! Keeps raw writes from the keys that only a table may write. Tests: `tests/table/raw_writes.rs`.
//!
//! A row and its index entries must change together, which only the table's own code ensures. The
//! catalog decides, and never a node's registry, so all replicas agree whatever their programs.
//! Records below level 7 are kept only from tables with rules, which no log of theirs has met.

use std::rc::Rc;

use super::Evaluation;
use crate::key::{Key, KeyRange};
use crate::record::Rules;
use crate::table::catalog::{self, INDEXES, Maintained};
use crate::table::references::referrers;
use crate::table::{name_in, range_of};
use crate::transaction::Abort;

/// Who writes a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Writer {
    /// A table, or code that removes a row together with the entries that it lists.
    Table,
    /// A thunk that has the bytes, which may be those of a table's row.
    Raw,
    /// `put_as`, whose encoding lacks a table's version.
    Encoding,
}

impl Evaluation<'_> {
    /// Fails if the catalog has a table that this write would bypass.
    pub(super) fn check_raw_write(&mut self, writer: Writer, key: &Key) -> Result<(), Abort> {
        if self.is_privileged {
            return Ok(());
        }
        let Some(name) = name_in(key.as_bytes()) else {
            return Ok(());
        };
        if let Some((allowed, other)) = &self.raw_allowed
            && *allowed == writer
            && name_in(other.as_bytes()) == Some(name)
        {
            return Ok(());
        }
        if let Some(why) = self.why_not_raw(writer, name) {
            let text = format!("thunk {} writes the key {key}, {why}", self.thunk);
            return Err(self.fail(Abort::Malformed(text)));
        }
        self.raw_allowed = Some((writer, key.clone()));
        Ok(())
    }

    fn why_not_raw(&self, writer: Writer, name: &str) -> Option<String> {
        if catalog::stored_indexes(self, name).is_some_and(|maintained| self.is_bound_by(&maintained)) {
            return Some(format!(
                "which would bypass the indexes of table {name}; use that table's `put` or `delete` in a thunk"
            ));
        }
        if !catalog::is_registered(self, name) {
            let mut indexed = self.indexed_tables().filter(|(_, indexes)| self.is_bound_by(indexes));
            let (table, _) = indexed.find(|(_, indexes)| indexes.iter().any(|index| index.name == name))?;
            return Some(format!(
                "which belongs to the index {name}; write the rows of table {table} instead"
            ));
        }
        if writer == Writer::Encoding && self.rules >= Rules::Level7 {
            return Some(format!(
                "which belongs to table {name}, with `put_as`; use that table's `put`, which stores the row's version"
            ));
        }
        None
    }

    fn is_bound_by(&self, maintained: &Maintained) -> bool {
        self.rules >= Rules::Level7 || maintained.has_rules()
    }

    /// Fails unless `ranges` have all or nothing of each indexed table together with its indexes.
    /// A table that leaves the catalog with them is exempt, since it may share an index. A parent
    /// goes only together with its children, since no group can see whether there are any.
    pub(in crate::thunk) fn check_range_deletion(&mut self, ranges: &[KeyRange]) -> Result<(), Abort> {
        let is_touched = |part: &KeyRange| ranges.iter().any(|range| !range.within(part).is_empty());
        let is_covered = |part: &KeyRange| ranges.iter().any(|range| range.covers(part));
        let drops = |table: &str| ranges.iter().any(|range| range.contains(&INDEXES.key(table)));
        for (table, indexes) in self.indexed_tables() {
            if !self.is_bound_by(&indexes) {
                continue;
            }
            let is_dropped = drops(&table);
            let stays = |child: &str| !drops(child) && (is_dropped || !is_covered(&range_of(child)));
            if (is_dropped || is_touched(&range_of(&table)))
                && let Some(referrer) = referrers(self, indexes.rules(), &table)
                    .iter()
                    .find(|one| stays(&one.child))
            {
                let text = format!(
                    "table {} refers to table {table}, so no range of that can be deleted; use `delete_later` or \
                     `clear_table`, which check each row, and remove the reference before you drop the table",
                    referrer.child
                );
                return Err(self.fail(Abort::Malformed(text)));
            }
            let names = indexes.iter().map(|index| &index.name).chain([&table]);
            let parts = Vec::from_iter(names.map(|name| range_of(name)));
            if !is_dropped && parts.iter().any(is_touched) && !parts.iter().all(is_covered) {
                let text = format!(
                    "the range has a part of table {table} or of its indexes, which would no longer agree; use \
                     `delete_later` for some rows, and `clear_table` or `plimsoll delete --table {table} --all` for all"
                );
                return Err(self.fail(Abort::Malformed(text)));
            }
        }
        Ok(())
    }

    /// Each table that has indexes in the catalog, with those.
    pub(crate) fn indexed_tables(&self) -> impl Iterator<Item = (String, Rc<Maintained>)> + use<> {
        let rows = self.view.view.scan_catalog(&INDEXES.all()).into_iter();
        rows.filter_map(|(key, row)| Some((INDEXES.decode_key(&key).ok()?, catalog::decode_indexes(&row.value)?)))
    }
}
