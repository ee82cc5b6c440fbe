//! The two checks of a reference: a row needs its parent, and a parent stays while it has children.
//!
//! Both are ordinary reads, so they are declared or claimed like any other. They need only the
//! catalog, so tools and built-in thunks make them too. Tests: `tests/table/references.rs`.

use serde::{Deserialize, Serialize};

use super::catalog::{self, Maintained};
use super::index_rules::{IndexRules, Reference};
use super::{KeyType, range_of};
use crate::codec::{self, Annexed};
use crate::key::{Key, KeyRange, Value};
use crate::thunk::{Direction, Evaluation};
use crate::transaction::Abort;

/// A row would refer to one that does not exist, because its parent is missing or is being deleted.
/// The transaction is refused with this reason, see `SubmitError::reason`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("a row of table {child} needs the row {key} of table {parent}")]
#[non_exhaustive]
pub struct BrokenReference {
    /// The table that has the reference.
    pub child: String,
    /// The table to which it refers.
    pub parent: String,
    /// The key of the parent's row.
    pub key: Key,
}

/// A reference to a table, as the catalog has it now.
pub(crate) struct Referrer {
    pub(crate) child: String,
    reference: Reference,
    is_ready: bool,
}

/// Fails unless the rows exist to which `row` of the table `child` refers by this entry.
pub(super) fn check_parent(
    evaluation: &mut Evaluation<'_>,
    references: &[Reference],
    child: &str,
    row: &Key,
    entry: &[u8],
) -> Result<(), Abort> {
    for reference in references {
        let Some(parent) = reference.parent_of(row, entry).filter(|parent| parent != row) else {
            continue;
        };
        let why = match evaluation.get(&parent)? {
            None => "which does not exist",
            Some(found) if codec::expiry_of(&found).is_some() => "which expires",
            Some(_) => continue,
        };
        let text = format!(
            "{} refers to {}, {why}",
            show(evaluation, child, row),
            show(evaluation, &reference.parent, &parent)
        );
        return Err(refusal(child, reference, parent, text));
    }
    Ok(())
}

/// Fails if another row refers to `row` of the table `parent`, or if the call must wait because a
/// reference is not built.
///
/// With groups, each scan of keys that were not fetched yet restarts the transaction. So one that
/// deletes many rows in order `looks_ahead` to the next child of any row, which fetches all the
/// empty ranges before that at once.
pub(super) fn check_childless(
    evaluation: &mut Evaluation<'_>,
    rules: &IndexRules,
    parent: &str,
    row: &Key,
    looks_ahead: bool,
) -> Result<(), Abort> {
    for referrer in referrers(evaluation, rules, parent) {
        let Referrer { child, reference, .. } = &referrer;
        if !referrer.is_ready {
            return Err(Abort::awaiting(&reference.index));
        }
        // One of the entries may be the row's own.
        let limit = if child == parent { 2 } else { 1 };
        let children = reference.children_of(row);
        let scanned = match range_of(&reference.index).end() {
            Some(end) if looks_ahead => KeyRange::new(children.start().clone(), end.clone()),
            _ => children.clone(),
        };
        let mut found = evaluation.scan(&scanned, limit, Direction::Forward)?;
        found.retain(|(entry, _)| children.contains(entry));
        let owner = |(_, entry): &(Key, Value)| Annexed::of(entry.as_bytes())?.links().next();
        let Some(other) = found.iter().map(owner).find(|owner| owner.as_ref() != Some(row)) else {
            continue;
        };
        let text = format!(
            "{} cannot be deleted, because {} refers to it",
            show(evaluation, parent, row),
            other.map_or_else(|| format!("a row of {child}"), |other| show(evaluation, child, &other))
        );
        return Err(refusal(child, reference, row.clone(), text));
    }
    Ok(())
}

/// The references to the table `parent`, which has these rules.
pub(crate) fn referrers(evaluation: &Evaluation<'_>, rules: &IndexRules, parent: &str) -> Vec<Referrer> {
    let mut all = Vec::new();
    for child in &rules.children {
        let maintained = catalog::stored_indexes(evaluation, child).unwrap_or_default();
        let references = maintained.rules().references.iter();
        all.extend(references.filter(|one| one.parent == parent).map(|one| Referrer {
            child: child.clone(),
            reference: one.clone(),
            is_ready: maintained.is_ready(&one.index),
        }));
    }
    all
}

/// Tells the tables to which `child` has referred or is to refer. `before` is what the catalog had
/// of the child.
pub(super) fn tell_parents(
    evaluation: &mut Evaluation<'_>,
    child: &str,
    before: &Maintained,
    references: &[Reference],
) -> Result<(), Abort> {
    for Reference { parent, .. } in before.rules().references.iter().chain(references) {
        let stored = catalog::stored_indexes(evaluation, parent).unwrap_or_default();
        let refers = references.iter().any(|one| one.parent == *parent);
        if refers == stored.rules().children.iter().any(|known| known == child) {
            continue;
        }
        let mut rules = stored.rules().clone();
        rules.children.retain(|known| known != child);
        if refers {
            rules.children.push(child.to_owned());
        }
        catalog::store_indexes(evaluation, parent, &stored, &rules)?;
    }
    Ok(())
}

fn show(evaluation: &Evaluation<'_>, table: &str, row: &Key) -> String {
    match catalog::state_of(evaluation, table) {
        Some(state) => KeyType(&state.key_description).show(row),
        None => row.to_string(),
    }
}

fn refusal(child: &str, reference: &Reference, key: Key, in_words: String) -> Abort {
    let mut abort = Abort::because(&BrokenReference {
        child: child.to_owned(),
        parent: reference.parent.clone(),
        key,
    });
    if let Abort::Declined { text, .. } | Abort::Refused(text) = &mut abort {
        *text = in_words;
    }
    abort
}
