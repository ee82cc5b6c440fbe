//! What the catalog knows of a table from level 4 on.
//!
//! Clients of 0.2.0 refuse a [`TableState`] with more fields, so this is stored as its first
//! sample. Those of 0.3.0 refuse a [`Schema`] with more, so the [`Lineage`] is the second.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use serde::ser::SerializeStruct;
use serde::{Deserialize, Serialize, Serializer};

use super::catalog::{MigrationState, TABLES, TableState, indexes_of, state_of};
use super::index_rules::IndexRules;
use super::name_in;
use super::row_key::RowKey;
use super::row_kinds::RowKinds;
use crate::codec;
use crate::key::{Key, Value};
use crate::thunk::Evaluation;

const MARKER: &[u8] = b"\xffschema\xff";
const LINEAGE_MARKER: &[u8] = b"\xfflineage\xff";

/// What a definition says of its types.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Types {
    /// The outline of the rows' type, and the table's version.
    pub(super) outline: (u64, u32),
    /// The version of each earlier type.
    pub(super) conversions: Vec<u32>,
    pub(super) key_fields: Vec<String>,
    /// The type and the fields of the keys of each index.
    pub(super) index_keys: BTreeMap<String, (Vec<u8>, Vec<String>)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Schema {
    /// The version of the thunk that maintains the table.
    pub(super) definition: u32,
    pub(super) types: Types,
    /// The outlines since the last rename or conversion, the oldest first. The table can return to
    /// each.
    pub(super) history: Vec<(u64, u32)>,
    /// Samples of the types that were rolled back, as long as rows may still have them.
    pub(super) abandoned: Vec<Value>,
    /// Whether the present outline is a new one that has not passed its check yet.
    pub(super) is_on_trial: bool,
    /// Whether the check has found rows to rewrite, and whether that ends the history.
    pub(super) is_outdated: bool,
    pub(super) is_one_way: bool,
    /// Whether rows were rewritten in that way since the conversions last changed.
    pub(super) has_converted: bool,
    /// Whether the rows are known to be right, so that the build only fills indexes that began
    /// empty, or only empties dropped ones.
    pub(super) is_filling: bool,
    /// Whether the build is in its last pass.
    pub(super) is_rewriting: bool,
    /// The build of the program that has checked all rows last, if their type is opaque.
    pub(super) checked_by: u64,
    /// Unfinished migrations that the present definition lacks.
    pub(super) suspended: Vec<MigrationState>,
}

impl Schema {
    pub(super) fn of(state: &TableState) -> Option<Self> {
        codec::decode_value(&Value::new(state.samples.first()?.as_bytes().strip_prefix(MARKER)?)).ok()
    }

    pub(super) fn end_history(&mut self) {
        (self.history, self.has_converted) = (vec![self.types.outline], true);
    }

    pub(super) fn is_rolled_back(&self) -> bool {
        self.history.last() != Some(&self.types.outline)
    }
}

/// What the catalog knows from level 5 on. It is stored only if it says anything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct Lineage {
    /// The outline of each earlier type; `None` without any, or if level 4 has declared them.
    pub(super) conversions: Option<Vec<u64>>,
    /// Whether the present type had written rows before a conversion into it was added. Until the
    /// build ends, a row that it may have written must not be changed by the conversion.
    pub(super) has_present_type: bool,
    /// The indexes that were ready once, and have been dropped or are built again.
    pub(super) lapsed_indexes: BTreeSet<String>,
    /// The indexes that were [dropped](super::dropping) without a pass over the rows, which may
    /// still list their entries. A name stays until an index of that name is ready again.
    pub(super) dropped_indexes: BTreeSet<String>,
    /// `None` unless a derived row has declared the table at level 7 or later.
    pub(super) row_key: Option<RowKey>,
    /// The tables and indexes that the unfinished migrations have taken, this table among them.
    pub(super) taken: BTreeSet<String>,
    /// The build of the program whose rule was last compared with the entries of all rows.
    pub(super) rule_checked_by: Option<u64>,
    /// The enums in the keys of the table and its indexes, by which tools read a variant's name.
    pub(super) variants: Variants,
    /// Whether names in the table's key have changed, and no build has found the rows' keys intact.
    pub(super) has_unchecked_keys: bool,
    /// Empty unless a build or a migration is under way.
    pub(super) rehearsed: RowKinds,
    /// Empty unless a record of level 7 or later has declared the table.
    pub(super) rules: IndexRules,
    pub(super) unsaved: Unsaved,
}

/// The rows that were not saved since their type has [gained fields](super::added_fields).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Unsaved {
    /// The fields that they may lack, for errors.
    pub(super) fields: BTreeSet<String>,
    /// Samples of the types that wrote them, each as it is stored and as a save would store it.
    pub(super) samples: Vec<(Value, Value)>,
    /// The migration under way, as long as it has left no such row behind.
    pub(super) saved_by: Option<String>,
}

/// The hash of the outline of a table's row type.
pub fn outline_in(state: &TableState) -> Option<u64> {
    Some(Schema::of(state)?.types.outline.0)
}

/// Whether a table's rows are known to hold their own keys.
pub fn is_derived_in(state: &TableState) -> bool {
    Lineage::of(state).is_some_and(|lineage| lineage.row_key.is_some())
}

/// The enums in the keys of a table and its indexes.
pub fn variants_in(state: &TableState) -> Variants {
    Lineage::of(state).unwrap_or_default().variants
}

/// For each table or index, the names of the variants by the number of their component.
pub type Variants = BTreeMap<String, Vec<(usize, Vec<String>)>>;

/// Records of earlier levels must write the bytes that they did, and a row names even the fields
/// that `skip_serializing_if` leaves out.
impl Serialize for Lineage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let is_of_level_7 = self.row_key.is_some()
            || !self.taken.is_empty()
            || self.has_unchecked_keys
            || self.rule_checked_by.is_some()
            || !self.variants.is_empty()
            || self.rehearsed != RowKinds::default();
        // The codec ignores the number of fields.
        let mut fields = serializer.serialize_struct("Lineage", 3)?;
        fields.serialize_field("conversions", &self.conversions)?;
        fields.serialize_field("has_present_type", &self.has_present_type)?;
        fields.serialize_field("lapsed_indexes", &self.lapsed_indexes)?;
        if !self.dropped_indexes.is_empty() {
            fields.serialize_field("dropped_indexes", &self.dropped_indexes)?;
        }
        if is_of_level_7 {
            fields.serialize_field("row_key", &self.row_key)?;
            fields.serialize_field("taken", &self.taken)?;
            fields.serialize_field("rule_checked_by", &self.rule_checked_by)?;
            fields.serialize_field("variants", &self.variants)?;
            fields.serialize_field("has_unchecked_keys", &self.has_unchecked_keys)?;
            fields.serialize_field("rehearsed", &self.rehearsed)?;
        }
        if !self.rules.is_empty() {
            fields.serialize_field("rules", &self.rules)?;
        }
        if self.unsaved != Unsaved::default() {
            fields.serialize_field("unsaved", &self.unsaved)?;
        }
        fields.end()
    }
}

impl Lineage {
    pub(super) fn of(state: &TableState) -> Option<Self> {
        let bytes = state.samples.get(1)?.as_bytes().strip_prefix(LINEAGE_MARKER)?;
        // Fields of later releases are skipped.
        Some(codec::decode_row(&Value::new(bytes), codec::Unknown::Survey).ok()?.0)
    }
}

/// Whether a write that needs this unique index waits, because a build has yet to give it the
/// entries of some rows. It always waits for an index that was ready before.
pub(super) fn is_being_filled(
    evaluation: &Evaluation<'_>,
    table: &'static str,
    index: &str,
    awaits_first_build: bool,
) -> bool {
    if indexes_of(evaluation, table).is_none_or(|all| all.iter().all(|one| one.is_ready || one.name != index)) {
        return false;
    }
    let Some(state) = state_of(evaluation, table).filter(|state| state.building.is_some() && !state.is_cleaning) else {
        return false;
    };
    awaits_first_build || Lineage::of(&state).is_some_and(|lineage| lineage.lapsed_indexes.contains(index))
}

/// The names of the indexes for which a table's rows may list entries that do not exist, because
/// the index was dropped and has not been ready since.
pub fn dropped_indexes_in(state: &TableState) -> BTreeSet<String> {
    Lineage::of(state).unwrap_or_default().dropped_indexes
}

/// Whether a link of `row` leads into a dropped index. Its key may be another table's by now.
#[cold]
pub(super) fn is_dead_link(evaluation: &Evaluation<'_>, row: &Key, link: &Key) -> bool {
    const KEPT: usize = 16;
    thread_local! {
        // Each row of a table may have such a link, and the table's row of the catalog is large.
        static DECODED: RefCell<Vec<(Value, BTreeSet<String>)>> = const { RefCell::new(Vec::new()) };
    }
    let stored = name_in(row.as_bytes()).and_then(|table| evaluation.catalog(&TABLES.key(table)));
    let Some((stored, index)) = stored.zip(name_in(link.as_bytes())) else {
        return false;
    };
    DECODED.with_borrow_mut(|decoded| {
        if let Some((_, dropped)) = decoded.iter().find(|(known, _)| *known == stored) {
            return dropped.contains(index);
        }
        let state: TableState = codec::decode_value(&stored).unwrap_or_default();
        let mut dropped = dropped_indexes_in(&state);
        dropped.retain(|name| state.indexes.iter().all(|added_again| added_again.name != *name));
        let is_dead = dropped.contains(index);
        decoded.truncate(KEPT - 1);
        decoded.insert(0, (stored, dropped));
        is_dead
    })
}

/// What the catalog knows of the rows that are checked.
#[derive(Clone, Copy, Debug, Default)]
pub struct Evidence {
    /// The type is new, and no rollback.
    pub(super) is_on_trial: bool,
    /// See [`Lineage::has_present_type`].
    pub(super) has_present_type: bool,
    /// See [`Lineage::has_unchecked_keys`].
    pub(super) has_unchecked_keys: bool,
}

/// A table's row of the catalog, unpacked.
#[derive(Clone, Debug, Default)]
pub(super) struct Entry {
    pub(super) state: TableState,
    /// `None` below level 4.
    pub(super) schema: Option<Schema>,
    pub(super) lineage: Lineage,
}

impl Entry {
    pub(super) fn is_filling(&self) -> bool {
        self.state.building.is_some() && self.schema.as_ref().is_some_and(|schema| schema.is_filling)
    }

    pub(super) fn evidence(&self) -> Evidence {
        Evidence {
            is_on_trial: self.schema.as_ref().is_some_and(|schema| schema.is_on_trial),
            has_present_type: self.lineage.has_present_type,
            has_unchecked_keys: self.lineage.has_unchecked_keys,
        }
    }

    pub(super) fn unpack(mut state: TableState) -> Self {
        let (schema, lineage) = (Schema::of(&state), Lineage::of(&state));
        state
            .samples
            .drain(..usize::from(schema.is_some()) + usize::from(lineage.is_some()));
        let lineage = lineage.unwrap_or_default();
        Self { state, schema, lineage }
    }

    /// Whether the program's steps and rules are [rehearsed](super::rehearsal).
    pub(super) fn is_rehearsed(&self) -> bool {
        self.schema.is_some() && codec::follows(crate::record::Rules::Level7)
    }

    pub(super) fn pack(&self) -> TableState {
        let mut state = self.state.clone();
        if self.lineage != Lineage::default() {
            let encoded = codec::encode_row(&self.lineage, &[], 1).expect("a lineage is short");
            state
                .samples
                .insert(0, Value::new([LINEAGE_MARKER, encoded.as_bytes()].concat()));
        }
        if let Some(schema) = &self.schema {
            let encoded = codec::encode_row(schema, &[], 1).expect("a schema is short");
            state
                .samples
                .insert(0, Value::new([MARKER, encoded.as_bytes()].concat()));
        }
        state
    }
}
