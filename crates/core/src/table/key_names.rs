//! Compares the names in a table's keys with the stored ones: the fields of a derived row's key,
//! and the variants of its enums.
//!
//! The type of a key says neither, so another field of the same type would find the stored rows
//! under the wrong keys, and a renamed variant would not find them. Where the names cannot tell a
//! harmless edit from those, each row is checked. Tests: `tests/schemas/edits.rs`.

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
