//! Shortcuts for the two most common writes of a table whose indexes the catalog declares: a new
//! row, and one whose entries stay.
//!
//! Each makes the same reads and writes as [`Writer::write`], in the same order and at the same
//! cost. Tests: `tests/table/declared.rs`.

use std::sync::Arc;

use smallvec::SmallVec;

use super::catalog;
use super::entries::{IndexEntries, Kind};
use super::writing::{Stored, Writer};
use crate::codec::{self, Annexed, NewRow, append_empty_row};
use crate::key::{Key, Value};
use crate::thunk::Evaluation;
use crate::transaction::Abort;

/// A larger row gets an allocation of its own, so that no entry keeps it in memory.
const SHARED_BYTES_MAX: usize = 1 << 10;

impl Writer<'_> {
    /// Replaces the row `before` by `after`, which has these `entries`.
    #[inline(always)]
    pub(super) fn put(
        &self,
        evaluation: &mut Evaluation<'_>,
        row: Key,
        before: Option<&Stored<'_>>,
        after: NewRow<'_>,
        entries: &mut IndexEntries,
    ) -> Result<(), Abort> {
        if !self.is_plain(evaluation, &row, before, &after, entries) {
            return self.write(evaluation, &row, before, Some(after), entries);
        }
        if !evaluation.recent.get_mut().has_no_deletions {
            for (key, _) in entries.iter() {
                evaluation.await_deletion(key)?;
            }
        }
        match before {
            Some(_) => evaluation.row_writes().put(row, after.into_value()),
            None => self.insert(evaluation, row, after, entries),
        }
    }

    /// Whether the row is to list no entry, and the old one, if any, had exactly the same ones.
    #[inline(always)]
    fn is_plain(
        &self,
        evaluation: &Evaluation<'_>,
        row: &Key,
        before: Option<&Stored<'_>>,
        after: &NewRow<'_>,
        entries: &IndexEntries,
    ) -> bool {
        let Some(fields) = after.drafted_fields().filter(|_| codec::takes_shortcuts()) else {
            return false;
        };
        let Some(maintained) = catalog::indexes_of(evaluation, self.table) else {
            return false;
        };
        let keeps_entries = |annex: &Annexed<'_>| {
            annex.expiry.is_none()
                && !annex.lists_all()
                && !annex.has_links()
                && self.own.is_some_and(|rule| !rule.converts())
                && (maintained.yields_alike(fields, annex.fields())
                    || maintained.plainly_yields(row, annex.fields(), entries))
        };
        maintained.are_plain_for(self.declared)
            && evaluation.shared_indexes.is_none()
            && entries.fault.is_none()
            && entries.end().is_none()
            && entries.values().all(|entry| entry.key_type_if_plain().is_some())
            && before.is_none_or(|before| before.annex.as_ref().is_some_and(keeps_entries))
            && maintained.plainly_yields(row, fields, entries)
    }

    /// Writes a new row and its entries, which all lie in one allocation.
    #[inline(always)]
    fn insert(
        &self,
        evaluation: &mut Evaluation<'_>,
        row: Key,
        after: NewRow<'_>,
        entries: &mut IndexEntries,
    ) -> Result<(), Abort> {
        // Where the key of each entry begins, where its value does, and where that ends.
        let mut bounds = SmallVec::<[usize; 3], 6>::new();
        let (value, shared) = after.with_bytes(|bytes| {
            let apart = (bytes.len() > SHARED_BYTES_MAX).then(|| Value::new(&*bytes));
            if apart.is_some() {
                bytes.clear();
            }
            let row_end = bytes.len();
            for (key, entry) in entries.iter() {
                let key_type = entry.key_type_if_plain().expect("all entries are plain");
                let key_start = bytes.len();
                bytes.extend_from_slice(key);
                let value_start = bytes.len();
                append_empty_row(bytes, key_type, None, Some(row.as_bytes()));
                bounds.push([key_start, value_start, bytes.len()]);
            }
            let shared = Arc::<[u8]>::from(&bytes[..]);
            (apart.unwrap_or_else(|| Value::within(&shared, 0..row_end)), shared)
        });

        let cost = evaluation.cost();
        let mut is_claimed = false;
        for (entry, &[start, end, _]) in entries.values().zip(bounds.iter()) {
            if entry.kind == Kind::Unique
                && evaluation
                    .get_before_write(&Key::within(&shared, start..end))?
                    .is_some()
            {
                is_claimed = true;
                break;
            }
        }
        if is_claimed {
            // The general code decides whether that entry is in the way, and pays for the reads.
            evaluation.refund_since(cost);
            return self.write(evaluation, &row, None, Some(value.into()), entries);
        }

        let mut writes = evaluation.row_writes();
        writes.put(row, value)?;
        for &[key_start, value_start, end] in bounds.iter() {
            let key = Key::within(&shared, key_start..value_start);
            writes.put(key, Value::within(&shared, value_start..end))?;
        }
        Ok(())
    }
}
