//! What the tables have worked out during one evaluation.

use std::rc::Rc;

use super::RowError;
use super::catalog::Maintained;
use super::entries::IndexEntries;
use crate::key::{Key, Value};

/// Results that a later step would work out again. Each is exactly what that step would get.
#[derive(Default)]
pub(crate) struct Recent {
    /// The last table that was found to have indexes, until the transaction changes the catalog.
    pub(super) indexes: Option<(&'static str, Rc<Maintained>)>,
    /// Whether no `delete_later` is under way, until the transaction begins one.
    pub(crate) has_no_deletions: bool,
    /// The entries of the last row that was read, which a write of that row needs.
    pub(super) entries: Option<(Source, IndexEntries)>,
}

/// All that the entries of a stored row depend on, in a table without earlier types.
pub(super) struct Source {
    pub(super) rule: RuleId,
    pub(super) row: Key,
    pub(super) stored: Value,
}

#[derive(PartialEq)]
pub(super) struct RuleId {
    /// The addresses of the code that decodes the row and its key, of that which describes the key,
    /// and of the two rules. One function may have several, which only costs a second decoding.
    pub(super) code: [usize; 4],
    pub(super) version: u32,
}

/// Gives the entries of a stored row.
pub(super) trait Rule {
    fn entries_of(&self, row: &Key, stored: &Value) -> Result<IndexEntries, RowError>;

    /// Whether it may read a row as an earlier type, and so give other entries than its bytes do.
    fn converts(&self) -> bool {
        true
    }

    /// `None` if it cannot be told, so that recent entries are never used.
    fn id(&self) -> Option<RuleId> {
        None
    }
}

impl Recent {
    /// The entries of a stored row by `rule`; none if that cannot read the row.
    pub(super) fn entries_of(&mut self, rule: &dyn Rule, row: &Key, stored: &Value) -> IndexEntries {
        let is_source = |source: &Source| {
            source.row == *row && source.stored == *stored && rule.id().is_some_and(|id| id == source.rule)
        };
        match self.entries.take() {
            Some((source, entries)) if is_source(&source) => entries,
            _ => rule.entries_of(row, stored).unwrap_or_default(),
        }
    }

    /// Must follow every change of the catalog.
    pub(crate) fn forget_indexes(&mut self) {
        self.indexes = None;
        self.has_no_deletions = false;
    }
}
