//! Adopts a type that has only gained `Option` fields, without a pass over the rows.
//!
//! The stored rows lack those fields and read them as `None`. They must go on doing so, as if a
//! pass had stored that `None`. So the catalog keeps [samples](Unsaved) of them, and refuses a
//! later type that reads a sample differently with and without it.
//!
//! Tests: `tests/table/added_fields.rs`.

use super::catalog::TableState;
use super::declaration::READINGS;
use super::definition::Definition;
use super::schema::{Entry, Lineage, Schema, Unsaved};
use crate::codec::{self, Numbers, is_same_row};
use crate::key::{Key, Value};
use crate::record::Rules;
use crate::thunk::{Evaluation, catch};

/// Every batch of a job writes the table's row of the catalog. Once the samples would have more
/// bytes than this, a pass rewrites the rows, after which none is needed.
const UNSAVED_BYTES_MAX: usize = 32 << 10;

#[doc(hidden)]
impl Definition {
    /// For a definition that looks unchanged, as it does after an edit of a field's default: fails
    /// if it would misread the rows that lack the field.
    pub fn check_defaults(&self, state: &TableState) -> Result<(), String> {
        self.check_unsaved(&Lineage::of(state).unwrap_or_default().unsaved)
    }
}

impl Definition {
    /// Ends the build that `planned` has begun, if the type has only gained options since `stored`.
    pub(super) fn adopt_added_fields(&self, stored: &TableState, planned: &mut Entry) {
        let before = Entry::unpack(stored.clone());
        let Some((earlier, schema)) = before.schema.as_ref().zip(planned.schema.as_mut()) else {
            return;
        };
        // After a rollback, rows may have a field of the new name with another type.
        let has_one_type = before.state.is_described
            && before.state.building.is_none()
            && before.state.problems.is_empty()
            && !earlier.is_on_trial
            && !earlier.is_rolled_back()
            && earlier.abandoned.is_empty();
        let keeps_keys_and_indexes = planned.state.key_description == before.state.key_description
            && self.types.key_fields == earlier.types.key_fields
            && !planned.lineage.has_unchecked_keys
            && planned.state.to_clean.is_empty();
        let is_plain_change = schema.is_on_trial
            && !schema.is_one_way
            && !self.is_opaque
            && self.types.conversions.is_empty()
            && earlier.types.conversions.is_empty();
        if !codec::follows(Rules::Level7) || !has_one_type || !keeps_keys_and_indexes || !is_plain_change {
            return;
        }
        let Some(unsaved) = self.unsaved_since(&before, earlier) else {
            return;
        };
        schema.is_on_trial = false;
        planned.lineage.unsaved = unsaved;
        planned.state.samples = self.samples().to_vec();
        planned.state.building = None;
    }

    /// What the catalog must know of the stored rows; `None` unless this type is the `earlier` one
    /// with further fields, all of which it reads from those rows as `None`.
    fn unsaved_since(&self, before: &Entry, earlier: &Schema) -> Option<Unsaved> {
        let table = self.rows.erased();
        let known = codec::field_names(&before.state.samples);
        let added = Vec::from_iter(codec::field_names(self.samples()).difference(&known).cloned());
        // A type that reads the samples may still differ where they do not show it, as by a
        // narrower number. The outline without the new fields rules that out.
        let (values, outline) = catch(|| (self.sample)(Numbers::SAFE, &added)).ok()?;
        if added.is_empty() || outline.is_opaque || (outline.hash, self.types.outline.1) != earlier.types.outline {
            return None;
        }
        let encode = || values.iter().map(|value| table.encode_row(&**value).ok()).collect();
        let with_nones: Vec<Value> = catch(encode).ok().flatten()?;

        let as_saved = |sample: &Value| {
            let audited = table.audit(sample, READINGS).ok()?;
            let is_plain = !audited.is_one_way && audited.lack.is_none();
            is_plain.then(|| (sample.clone(), audited.rewritten))
        };
        let mut samples: Vec<_> = before.state.samples.iter().map(as_saved).collect::<Option<_>>()?;
        // A default may give another value than `None`, and a large type lacks some samples.
        let reads_nones = samples.iter().all(|(_, saved)| with_nones.contains(saved));
        let has_all = with_nones
            .iter()
            .all(|one| samples.iter().any(|(_, saved)| saved == one));
        if !reads_nones || !has_all {
            return None;
        }
        let older = &before.lineage.unsaved;
        for (sample, _) in &older.samples {
            samples.push(as_saved(sample)?);
        }
        let bytes: usize = samples.iter().map(|(stored, saved)| stored.len() + saved.len()).sum();
        if bytes > UNSAVED_BYTES_MAX {
            return None;
        }
        Some(Unsaved {
            fields: older.fields.iter().cloned().chain(added).collect(),
            samples,
            saved_by: None,
        })
    }

    /// Fails if this type would read a row differently, depending on whether it was saved since.
    pub(super) fn check_unsaved(&self, unsaved: &Unsaved) -> Result<(), String> {
        if unsaved
            .samples
            .iter()
            .all(|(stored, saved)| self.reads_alike(stored, saved))
        {
            return Ok(());
        }
        let fields = Vec::from_iter(unsaved.fields.iter().map(|field| format!("`{field}`")));
        Err(self.refusal(&format!(
            "it would misread those that were last saved before the type gained {}; first deploy the present type with \
             a migration that saves each row",
            fields.join(", ")
        )))
    }

    fn reads_alike(&self, stored: &Value, saved: &Value) -> bool {
        let expected = self.reading_of(saved);
        // Whether the type must read the saved rows at all is the business of the other checks.
        if expected.is_none() || (0..READINGS).all(|_| self.reading_of(stored) == expected) {
            return true;
        }
        // So is a random default of another field, for which all replicas must give one reason.
        (0..READINGS).any(|_| self.reading_of(saved) != expected)
    }

    /// `None` if the type cannot read the sample.
    fn reading_of(&self, sample: &Value) -> Option<Reading> {
        let table = self.rows.erased();
        let read = || {
            // A conversion need not expect the extreme values of a sample, so none runs.
            if let Some(older) = table.types.earlier_type_of(sample).ok()? {
                return Some(Reading::ConvertedFrom(older.number));
            }
            let (value, _) = table.read(sample).ok()?;
            table.encode_unchecked(&*value).ok().map(Reading::Own)
        };
        catch(read).ok().flatten()
    }

    /// Follows a build that has checked all rows. That has saved them too, except after a rollback,
    /// which ends only the samples of the types that it has returned to or passed.
    pub(super) fn forget_saved(&self, unsaved: &mut Unsaved, is_rolled_back: bool) {
        let table = self.rows.erased();
        let is_present = |sample: &Value| {
            let audited = table.audit_sample(sample);
            audited.is_ok_and(|audited| is_same_row(sample, &audited.rewritten))
        };
        unsaved
            .samples
            .retain(|(stored, _)| is_rolled_back && !is_present(stored));
        if unsaved.samples.is_empty() {
            *unsaved = Unsaved::default();
        }
    }

    /// Whether the step of a migration has left this row as a save would, or has deleted it.
    pub(super) fn is_saved(&self, evaluation: &Evaluation<'_>, row: &Key) -> bool {
        let is_present = |value: Value| {
            let audited = self.rows.erased().audit(&value, 0);
            audited.is_ok_and(|audited| is_same_row(&value, &audited.rewritten))
        };
        evaluation.peek(row).is_none_or(is_present)
    }
}

/// What a type makes of a sample.
#[derive(PartialEq)]
enum Reading {
    /// This value, encoded again.
    Own(Value),
    /// The [number](super::choice::Earlier::number) of an earlier type.
    ConvertedFrom(u8),
}
