//! Gives new indexes the entries of a row from its bytes alone, without decoding or writing it.

use super::definition::Definition;
use super::index_rules::{FieldRule, IndexRules, Reference};
use super::references::check_parent;
use super::writing::owner_of;
use crate::codec::{Annexed, append_empty_row};
use crate::key::{Key, Value};
use crate::thunk::{Evaluation, Gathered};
use crate::transaction::Abort;

/// The new indexes of a table whose rows are known to be right.
pub(super) struct Filler {
    table: &'static str,
    indexes: Vec<Filled>,
    references: Vec<Reference>,
    /// The value of the entry that is being written.
    entry: Vec<u8>,
}

struct Filled {
    rule: FieldRule,
    key_type: fn(&mut Vec<u8>),
    /// Whether the present row has an entry, and its key if so.
    has_entry: bool,
    key: Vec<u8>,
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
                has_entry: false,
                key: Vec::new(),
            });
        }
        Some(Self {
            table: table.name,
            indexes,
            references: rules.references.clone(),
            entry: Vec::new(),
        })
    }

    /// Returns `false` if the row needs the table's code or has a problem. Then it gets no entry,
    /// and the evaluation sees those of the earlier rows.
    pub(super) fn fill(
        &mut self,
        evaluation: &mut Evaluation<'_>,
        gathered: &mut Gathered,
        (row, value): (&Key, &Value),
    ) -> Result<bool, Abort> {
        if let Some(annex) = Annexed::of(value.as_bytes()).filter(|annex| !annex.lists_all())
            && self.find_keys(evaluation, gathered, row, &annex)?
        {
            for index in self.indexes.iter().filter(|index| index.has_entry) {
                self.entry.clear();
                append_empty_row(&mut self.entry, index.key_type, annex.expiry, Some(row.as_bytes()));
                evaluation.gather(gathered, &index.key, Some(&self.entry))?;
            }
            return Ok(true);
        }
        evaluation.write_gathered(gathered)?;
        Ok(false)
    }

    /// Works out the key of the row in each index, and returns whether it may have them all.
    #[inline]
    fn find_keys(
        &mut self,
        evaluation: &mut Evaluation<'_>,
        gathered: &mut Gathered,
        row: &Key,
        annex: &Annexed<'_>,
    ) -> Result<bool, Abort> {
        for index in &mut self.indexes {
            index.key.clear();
            let Some(has_entry) = index.rule.append_key(row, annex.fields(), &mut index.key) else {
                return Ok(false);
            };
            index.has_entry = has_entry;
            if !has_entry {
                continue;
            }
            if index.rule.is_unique
                && let Some(entry) = evaluation.get_before_gathering(gathered, &Key::new(&index.key))?
                && owner_of(&entry).as_ref() != Some(row)
            {
                return Ok(false);
            }
            if !has_parent(evaluation, &self.references, self.table, row, &index.key)? {
                return Ok(false);
            }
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
