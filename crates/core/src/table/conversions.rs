//! Compares the conversions of a definition with those in the catalog, so that each row is
//! converted exactly once. Tests: `tests/table/conversions.rs`, `tests/advice/tables.rs`.

use super::catalog::TableState;
use super::definition::Definition;
use super::schema::{Lineage, Schema};
use crate::codec::{self, Annexed, has_same_parts};
use crate::key::Value;

/// How the conversions differ. An exchange does both.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConversionChange {
    pub(super) adds: bool,
    pub(super) removes: bool,
}

#[doc(hidden)]
impl Definition {
    /// Whether the catalog has this very definition, as far as it knows with the same earlier
    /// types.
    pub fn is_unchanged_in(&self, state: &TableState) -> bool {
        let lineage = Lineage::of(state).unwrap_or_default();
        let has_same_key = !self.renames_key(&lineage) && self.lacks_variants(&lineage).next().is_none();
        let has_same_conversions = lineage.conversions.is_none_or(|listed| listed == self.earlier_outlines);
        self.is_entered_as(state) && (!codec::is_revised() || has_same_conversions) && has_same_key
    }

    /// Compares the conversions with those of the schema `before`, and enters them into the
    /// lineage.
    pub(super) fn change_conversions(
        &self,
        (state, before, lineage): (&TableState, &Schema, &mut Lineage),
        is_known: bool,
    ) -> Result<ConversionChange, String> {
        let (own, earlier, listed) = (self.types.outline, &self.earlier_outlines, lineage.conversions.take());
        // Level 4 can only count them.
        let mut change = ConversionChange {
            adds: earlier.len() > before.types.conversions.len(),
            removes: earlier.len() < before.types.conversions.len(),
        };
        if !codec::is_revised() {
            return Ok(change);
        }
        lineage.conversions = (!earlier.is_empty()).then(|| earlier.clone());
        // Level 3 knows a definition by its samples, so without any it misses even a new version.
        if is_known && (own.1 == 1 || !before.history.is_empty()) {
            return Ok(change);
        }
        let is_same_type = before.types.outline == own;
        let was_stored = |outline: &u64| before.history.iter().any(|(stored, _)| stored == outline);
        // The earlier types that rows may still have.
        let mut needed = Vec::from_iter(
            state
                .samples
                .iter()
                .filter_map(|sample| self.rows.erased().converts(sample)),
        );
        needed.extend(
            earlier
                .iter()
                .filter(|outline| was_stored(outline) && **outline != own.0),
        );
        match listed {
            Some(listed) => {
                change.adds |= needed.iter().any(|outline| !listed.contains(outline));
                change.removes |= listed.iter().any(|outline| !earlier.contains(outline));
            }
            None => change.adds |= !is_same_type && needed.iter().any(was_stored),
        }
        let is_under_way = before.is_one_way && !before.types.conversions.is_empty();
        // Until rows are rewritten, the table can return to the earlier type instead.
        let is_committed =
            before.is_on_trial && is_same_type || before.is_rewriting && (is_same_type || before.has_converted);
        if change.removes && is_under_way && is_committed && needed.is_empty() {
            return Err(self.refusal("its conversion has not finished; keep that until `table_ready` has returned"));
        }
        lineage.has_present_type &= is_same_type;
        if change.adds || own.1 != before.types.outline.1 {
            let is_sampled = |own| state.samples.iter().any(|sample| has_same_parts(sample, own));
            let has_written = match before.history.is_empty() {
                true => state.is_described && self.former_samples.iter().all(is_sampled),
                false => was_stored(&own.0),
            };
            lineage.has_present_type = has_written
                && !earlier.is_empty()
                && !earlier.contains(&own.0)
                && (is_under_way || !earlier.iter().any(was_stored));
            self.check_earlier_versions(&state.samples, lineage.has_present_type)?;
        }
        Ok(change)
    }

    /// A conversion with a version applies to all rows of that, also to those of the present type.
    fn check_earlier_versions(&self, samples: &[Value], has_present_type: bool) -> Result<(), String> {
        let version = |sample: &Value| {
            Annexed::of(sample.as_bytes())
                .and_then(|row| row.version())
                .unwrap_or(1)
        };
        samples
            .iter()
            .filter(|sample| version(sample) != self.types.outline.1)
            .try_for_each(|sample| self.rows.erased().check_converted_once(sample, has_present_type))
            .map_err(|problem| self.refusal(&format!("a row {}", problem.text)))
    }

    /// A rollback leaves rows of the later type behind. If they pass for rows of this one, a new
    /// conversion would miss them.
    pub(super) fn check_abandoned(&self, samples: &[Value]) -> Result<(), String> {
        let passes = |sample| {
            self.rows
                .erased()
                .audit_sample(sample)
                .is_ok_and(|audited| !audited.is_one_way && audited.lack.is_none())
        };
        match samples.iter().any(passes) {
            true => Err(self.refusal(&format!(
                "rows of a program that was rolled back look like it, and would not be converted; {}",
                self.rows.erased().ask_for_version()
            ))),
            false => Ok(()),
        }
    }
}
