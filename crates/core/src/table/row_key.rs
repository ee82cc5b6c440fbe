//! The names in a table's keys: which fields of a derived row make its key, and which variants its
//! enums have.
//!
//! The type of a key says neither, so another field of the same type would find the stored rows
//! under the wrong keys, and a renamed variant would not find them. Where the names cannot tell a
//! harmless edit from those, each row is checked. Tests: `tests/table/keys.rs` and
//! `tests/schemas/edits.rs`.

use serde::{Deserialize, Serialize};

use super::audit::Problem;
use super::begin;
use super::definition::Definition;
use super::schema::Lineage;
use crate::key::{Key, Value};
use crate::thunk::catch;

impl Definition {
    /// Whether only the rows can show that this definition finds them under their stored keys.
    pub(super) fn renames_key(&self, stored: &Lineage) -> bool {
        let keys = stored.row_key.as_ref().zip(self.row_key.as_ref());
        keys.is_some_and(|(stored, own)| stored.fields != own.fields)
            || self.lacks_variants(stored).any(|name| name == self.name)
    }

    /// The table and its indexes, as far as their keys could hold a variant that is gone.
    pub(super) fn lacks_variants<'a>(&self, stored: &'a Lineage) -> impl Iterator<Item = &'a String> {
        let is_kept = move |name: &String, (component, variants): &(usize, Vec<String>)| {
            let mut enums = self.variants.get(name).into_iter().flatten();
            enums.any(|(own, kept)| own == component && variants.iter().all(|variant| kept.contains(variant)))
        };
        let all = stored.variants.iter();
        all.filter(move |(name, enums)| !enums.iter().all(|one| is_kept(name, one)))
            .map(|(name, _)| name)
    }

    /// Fails for a derived row whose fields give another key than the one that it is stored under.
    pub(super) fn check_own_key(&self, row: &Key, value: &Value) -> Result<(), Problem> {
        let mut own = Vec::new();
        begin(self.name, &mut own);
        let has_own = catch(|| self.rows.encode_own_key(row, value, &mut own)).unwrap_or(false);
        if !has_own || own == row.as_bytes() {
            return Ok(());
        }
        Err(Problem::new(format!(
            "would have the key {}; keep the fields of the key in their order, or copy the rows into a new table",
            self.key_type().show(&Key::new(own))
        )))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RowKey {
    /// In the order of the key.
    pub(super) fields: Vec<String>,
    /// All fields of the row, which tell a renamed field from a replaced one.
    of_row: Vec<String>,
}

impl RowKey {
    /// `None` for a table that is not derived.
    pub(super) fn of(fields: &[&str], of_row: &[&str]) -> Option<Self> {
        if fields.is_empty() {
            return None;
        }
        let owned = |names: &[&str]| Vec::from_iter(names.iter().map(ToString::to_string));
        Some(Self {
            fields: owned(fields),
            of_row: owned(of_row),
        })
    }

    /// Fails unless this is the `stored` key, apart from renamed fields.
    pub(super) fn check_follows(&self, stored: &Self, table: &str) -> Result<(), String> {
        let is_replaced = |(before, now): (&String, &String)| {
            before != now && (self.of_row.contains(before) || stored.of_row.contains(now))
        };
        if !stored.fields.iter().zip(&self.fields).any(is_replaced) {
            return Ok(());
        }
        Err(format!(
            "table {table} has the key ({}), not ({}); add an index for the other order, or copy the rows into a new \
             table",
            stored.fields.join(", "),
            self.fields.join(", ")
        ))
    }
}
