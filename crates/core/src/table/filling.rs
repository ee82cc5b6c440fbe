//! Gives new indexes the entries of a row from its bytes alone, without decoding or writing it.

use smallvec::SmallVec;

use super::definition::Definition;
use super::index_rules::{FieldRule, IndexRules, Reference};
use super::references::check_parent;
use super::writing::owner_of;
use crate::codec::{Annexed, empty_row};
use crate::key::{Key, Value};
use crate::thunk::Evaluation;
use crate::transaction::Abort;

/// The new indexes of a table whose rows are known to be right.
pub(super) struct Filler {
    table: &'static str,
    indexes: Vec<Filled>,
    references: Vec<Reference>,
    key: Vec<u8>,
}

struct Filled {
    rule: FieldRule,
    key_type: fn(&mut Vec<u8>),
}

impl Filler {
    /// Returns `None` if one of the `new` indexes needs the table's code.
    pub(super) fn of(table: &Definition, rules: &IndexRules, new: &[&str]) -> Option<Self> {
        if new.is_empty() || !table.has_checked_rules() {
            return None;
        }
        let mut indexes = Vec::new();
        for index in table.declared.iter().filter(|index| new.contains(&index.name)) {
            let rule = rules.field_rule(index.name)?;
            if table.rules.field_rule(index.name) != Some(rule) {
                return None;
            }
            indexes.push(Filled {
                rule: rule.clone(),
                key_type: index.key_type,
            });
        }
        Some(Self {
            table: table.name,
            indexes,
            references: rules.references.clone(),
            key: Vec::new(),
        })
    }

    /// Returns `false`, without a write, if the row needs the table's code or has a problem.
    pub(super) fn fill(&mut self, evaluation: &mut Evaluation<'_>, row: &Key, value: &Value) -> Result<bool, Abort> {
        let Some(annex) = Annexed::of(value.as_bytes()).filter(|annex| !annex.lists_all()) else {
            return Ok(false);
        };
        let mut writes = SmallVec::<(Key, Value), 2>::new();
        for Filled { rule, key_type } in &self.indexes {
            self.key.clear();
            match rule.append_key(row, annex.fields(), &mut self.key) {
                Some(true) => {}
                Some(false) => continue,
                None => return Ok(false),
            }
            let key = Key::new(&self.key);
            let is_foreign = |entry: Value| owner_of(&entry).as_ref() != Some(row);
            if rule.is_unique && evaluation.get(&key)?.is_some_and(is_foreign) {
                return Ok(false);
            }
            if !has_parent(evaluation, &self.references, self.table, row, &self.key)? {
                return Ok(false);
            }
            writes.push((key, empty_row(*key_type, annex.expiry, Some(row.as_bytes()))));
        }
        for (key, entry) in writes {
            evaluation.put_in_table(&key, entry)?;
        }
        Ok(true)
    }
}

/// Whether the row exists to which an entry refers, if it refers to any.
#[inline]
pub(super) fn has_parent(
    evaluation: &mut Evaluation<'_>,
    references: &[Reference],
    child: &str,
    row: &Key,
    entry: &[u8],
) -> Result<bool, Abort> {
    if references.is_empty() {
        return Ok(true);
    }
    match check_parent(evaluation, references, child, row, entry) {
        Err(Abort::Declined { .. } | Abort::Refused(_)) => Ok(false),
        checked => checked.map(|()| true),
    }
}
