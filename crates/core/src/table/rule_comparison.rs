//! Compares the entries that a table's code gives a row with those that the catalog's rules yield.
//!
//! Each write asks, so this builds no key, and finds the fields by their positions in the first row
//! that it has met. It may say no although they agree, which only leads to the general code.

use super::entries::{IndexEntries, Kind};
use super::index_rules::{FieldRule, append_component, without_name};
use super::key::strip_plain_string;
use crate::codec::{FieldPath, Fields, Scalar, is_same_name};
use crate::key::{Key, with_buffer};

#[derive(Debug)]
pub(super) struct RuleComparison {
    /// In the order of their entries, and with the path to each of their fields that has one.
    rules: Vec<(FieldRule, Vec<Option<FieldPath>>)>,
    /// The paths serve the rows whose descriptions begin with this.
    described: Vec<u8>,
    /// The path to the last field that a rule has, if all of them have paths.
    last: Option<FieldPath>,
}

impl RuleComparison {
    pub(super) fn new(rules: &[FieldRule], first_row: Fields<'_>) -> Self {
        let with_paths = |rule: &FieldRule| {
            let paths = rule.fields.iter().map(|field| first_row.path_to(field.name.as_bytes()));
            (rule.clone(), Vec::from_iter(paths))
        };
        let mut rules = Vec::from_iter(rules.iter().map(with_paths));
        rules.sort_by(|(one, _), (other, _)| one.index.cmp(&other.index));
        let paths = || rules.iter().flat_map(|(_, paths)| paths);
        let last = paths().flatten().max_by_key(|path| path.described_bytes);
        let described = first_row.description()[..last.map_or(0, |last| last.described_bytes)].to_vec();
        let last = last.filter(|_| paths().all(Option::is_some)).cloned();
        Self { rules, described, last }
    }

    /// Whether two rows with one key plainly have the same values in all fields of the rules.
    #[inline(never)]
    pub(super) fn yields_alike(&self, one: Fields<'_>, other: Fields<'_>) -> bool {
        let last = self.last.as_ref();
        last.is_some_and(|last| one.begins_like(other, last)) && one.description().starts_with(&self.described)
    }

    /// Whether the rules yield exactly these entries from these fields, shares aside.
    #[inline(never)]
    pub(super) fn agrees(&self, row: &Key, fields: Fields<'_>, entries: &IndexEntries) -> bool {
        let has_paths = fields.description().starts_with(&self.described);
        let mut entries = entries.iter().filter(|(_, entry)| entry.kind != Kind::Share);
        let mut next = entries.next();
        for (rule, paths) in &self.rules {
            match next {
                Some((key, entry)) if entry.is_in(&rule.index) => {
                    let paths = if has_paths { &paths[..] } else { &[] };
                    let end = if rule.is_unique { &[] } else { without_name(row) };
                    let rest = match (&rule.fields[..], paths) {
                        ([field], [Some(path)]) if field.letter == b's' && !field.is_optional => {
                            strip_text(rule, path, &fields, key)
                        }
                        _ => strip_fields(rule, paths, &fields, key),
                    };
                    if !rest.is_some_and(|rest| is_same_name(rest, end)) {
                        return false;
                    }
                    next = entries.next();
                }
                _ if yields_entry(rule, row, fields) => return false,
                _ => {}
            }
        }
        next.is_none()
    }
}

#[inline(never)]
fn yields_entry(rule: &FieldRule, row: &Key, fields: Fields<'_>) -> bool {
    with_buffer(|key| rule.append_key(row, fields, key)) == Some(true)
}

/// What follows the rule's fields in a key of its index, if that has the values of this row.
#[inline(never)]
fn strip_fields<'k>(
    rule: &FieldRule,
    paths: &[Option<FieldPath>],
    fields: &Fields<'_>,
    key: &'k [u8],
) -> Option<&'k [u8]> {
    let mut rest = key.get(rule.index.len() + 1..)?;
    for (position, field) in rule.fields.iter().enumerate() {
        let value = match paths.get(position) {
            Some(Some(path)) => fields.at(path)?,
            _ => fields.get(field.name.as_bytes())?,
        };
        if matches!(value, Scalar::None) {
            let has_entry = field.is_optional && !rule.is_sparse;
            rest = rest.strip_prefix(&[0]).filter(|_| has_entry)?;
            continue;
        }
        if field.is_optional {
            rest = rest.strip_prefix(&[1])?;
        }
        rest = match (field.letter, value) {
            (b's', Scalar::Text(bytes)) => strip_plain_string(bytes, rest)?,
            _ => strip_component(field.letter, value, rest)?,
        };
    }
    Some(rest)
}

/// The same for a rule whose only field is a text.
#[inline(never)]
fn strip_text<'k>(rule: &FieldRule, path: &FieldPath, fields: &Fields<'_>, key: &'k [u8]) -> Option<&'k [u8]> {
    strip_plain_string(fields.text_at(path)?, key.get(rule.index.len() + 1..)?)
}

#[inline(never)]
fn strip_component<'k>(letter: u8, value: Scalar<'_>, key: &'k [u8]) -> Option<&'k [u8]> {
    with_buffer(|encoded| {
        append_component(letter, value, encoded)?;
        let (start, behind) = key.split_at_checked(encoded.len())?;
        is_same_name(start, encoded).then_some(behind)
    })
}
