//! Compares two values field by field.

use std::collections::BTreeMap;

use crate::codec::Datum;

/// A part in which two values differ.
pub(super) struct FieldChange<'a> {
    /// The names and positions that lead to it, each after a dot. It is empty for the whole value.
    pub(super) path: String,
    /// `None` for a field that only the other value has.
    pub(super) before: Option<&'a Datum>,
    pub(super) after: Option<&'a Datum>,
}

pub(super) fn field_changes<'a>(before: &'a Datum, after: &'a Datum) -> Vec<FieldChange<'a>> {
    let mut changes = Vec::new();
    compare(String::new(), Some(before), Some(after), &mut changes);
    changes
}

fn compare<'a>(path: String, before: Option<&'a Datum>, after: Option<&'a Datum>, changes: &mut Vec<FieldChange<'a>>) {
    match (before, after) {
        (Some(Datum::Map(old)), Some(Datum::Map(new))) => {
            let mut added = BTreeMap::from_iter(new.iter().map(|(name, value)| (name_of(name), value)));
            for (name, value) in old {
                let name = name_of(name);
                compare(format!("{path}.{name}"), Some(value), added.remove(&name), changes);
            }
            for (name, value) in added {
                compare(format!("{path}.{name}"), None, Some(value), changes);
            }
        }
        (Some(Datum::List(old)), Some(Datum::List(new))) if old.len() == new.len() => {
            for (index, (old, new)) in old.iter().zip(new).enumerate() {
                compare(format!("{path}.{index}"), Some(old), Some(new), changes);
            }
        }
        (Some(Datum::Float(old)), Some(Datum::Float(new))) if old.is_nan() && new.is_nan() => {}
        _ if before == after => {}
        _ => changes.push(FieldChange { path, before, after }),
    }
}

fn name_of(key: &Datum) -> String {
    match key {
        Datum::Text(name) => name.clone(),
        other => other.to_string(),
    }
}
