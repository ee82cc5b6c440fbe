//! Which fields of a derived row make its key.
//!
//! The bytes of a key do not say that, so another field of the same type would find the stored rows
//! under the wrong keys. Tests: `tests/table/keys.rs`.

use serde::{Deserialize, Serialize};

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
