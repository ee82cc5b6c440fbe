//! Compares a definition with the catalog, and plans the work that a change needs.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::audit::{Audited, Problem, REMEDY};
use super::catalog::{self, INDEXES, IndexState, TableState};
use super::conversions::ConversionChange;
use super::definition::Definition;
use super::entries::Index;
use super::schema::{Entry, Evidence, Lineage, Schema};
use super::writing::owner_of;
use super::{KeyType, RowError, range_of};
use crate::codec::{self, Annexed};
use crate::key::{Key, Value};
use crate::record::Rules;
use crate::thunk::{Direction, Evaluation, catch};
use crate::transaction::Abort;

/// So many rows at each end of a table are tried out, so that most mistakes are refused at once.
const ROWS_TRIED: usize = 4;
/// Each of them is read so often, which shows even a random `bool`.
pub(super) const READINGS: usize = 32;
/// Larger rows are left to the build, because all transactions wait for a declaration.
const TRIED_BYTES_MAX: usize = 16 << 10;

/// What the rows at both ends of a table are like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TriedRows {
    None,
    /// All are stored with the names of their fields.
    Named,
    SomeByPosition,
}

/// The arguments with which a program declares a table.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Declare {
    /// Tells builds of the program apart.
    pub build: u64,
    /// If that build has checked all rows itself: whether they are to be rewritten.
    pub checked: Option<bool>,
    /// `None` unless the table has a handwritten rule.
    pub rule: Option<RuleCheck>,
}

/// What a program knows of its table's handwritten rule.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RuleCheck {
    /// Tells programs apart that may have different rules.
    pub program: u64,
    /// If it has compared the rule with all rows: the indexes whose entries differ.
    pub stale: Option<BTreeSet<String>>,
}

impl RuleCheck {
    /// Notes whose rule the entries are known to follow. Returns the indexes to build again, if
    /// any.
    fn enter_into(&self, lineage: &mut Lineage) -> Option<&BTreeSet<String>> {
        if lineage.rule_checked_by == Some(self.program) {
            // Another node has been first with its check.
            return None;
        }
        // A program that is not checked may write other entries, and then give way to one that was.
        lineage.rule_checked_by = self.stale.is_some().then_some(self.program);
        self.stale.as_ref().filter(|stale| !stale.is_empty())
    }
}

impl Declare {
    /// Records before level 7 have no more than its first two fields, or none.
    pub(super) fn of(arguments: &Value) -> Self {
        let without_rule = |(build, checked)| Self {
            build,
            checked,
            rule: None,
        };
        let mut decoded: Self = codec::decode_value(arguments)
            .or_else(|_| codec::decode_value(arguments).map(without_rule))
            .unwrap_or_default();
        decoded.rule.take_if(|_| !codec::follows(Rules::Level7));
        decoded
    }
}

#[doc(hidden)]
impl Definition {
    /// Whether the catalog has this very definition.
    pub(crate) fn is_entered_as(&self, state: &TableState) -> bool {
        match Schema::of(state) {
            Some(schema) => schema.definition == self.thunk().version,
            None => state.definition == self.former_thunk().version,
        }
    }

    /// The same, by the rules of level 4.
    pub fn is_adopted_in(&self, state: &TableState) -> bool {
        Schema::of(state).is_some() && self.is_unchanged_in(state)
    }

    /// Whether only the stored rows can show that their type is still that of this `state`.
    pub fn may_differ_unseen(&self, state: &TableState) -> bool {
        let is_checked = |schema: Schema| self.notated_outline.is_some() && schema.checked_by == self.build_of(0);
        self.is_opaque && !Schema::of(state).is_some_and(is_checked)
    }

    /// Tells apart the builds of a program, as far as they may differ in an opaque type of the
    /// rows. If the whole outline is known, all builds with that outline count as one.
    pub fn build_of(&self, program: u64) -> u64 {
        if self.is_opaque {
            xxh3_64_with_seed(
                self.rows.type_name().as_bytes(),
                self.notated_outline.unwrap_or(program),
            )
        } else {
            0
        }
    }

    /// The build for a declaration that names the `given` one. A switch names none.
    fn declaring_build(&self, given: u64) -> u64 {
        match given == 0 && self.notated_outline.is_some() && codec::follows(Rules::Level7) {
            true => self.build_of(0),
            false => given,
        }
    }

    /// Forgets that another build has checked the rows, because this one may write what that would
    /// misread, and a later program may have that outline again. Returns whether one had.
    pub(super) fn forget_other_check(&self, entry: &mut Entry, build: u64) -> bool {
        if self.is_opaque
            && codec::follows(Rules::Level7)
            && let Some(schema) = &mut entry.schema
            && schema.checked_by != self.declaring_build(build)
        {
            return std::mem::take(&mut schema.checked_by) != 0;
        }
        false
    }

    /// Whether that build may have changed the type unseen since the rows were checked.
    pub fn needs_check(&self, state: &TableState, program: u64) -> bool {
        self.is_opaque && Schema::of(state).is_some_and(|schema| schema.checked_by != self.build_of(program))
    }

    /// The state of the table under this definition, with the work that is then to do. `stored` is
    /// what the catalog has. The error says why the change is unsafe.
    pub fn applied_to(&self, stored: Option<TableState>) -> Result<TableState, String> {
        Ok(self.plan(stored, &Declare::default())?.pack())
    }

    /// Whether no earlier type of the table can read its rows once this definition has been
    /// applied.
    pub fn is_one_way(&self, stored: &TableState) -> bool {
        let schema = self
            .plan(Some(stored.clone()), &Declare::default())
            .ok()
            .and_then(|entry| entry.schema);
        schema.is_some_and(|schema| schema.is_one_way)
    }

    /// Like [`applied_to`](Self::applied_to), and compares the definition with the stored keys too.
    pub(super) fn declare(
        &self,
        evaluation: &mut Evaluation<'_>,
        stored: Option<TableState>,
        by: &Declare,
    ) -> Result<Entry, Abort> {
        let mut entry = self.plan(stored.clone(), by).map_err(Abort::Refused)?;
        self.forget_other_check(&mut entry, by.build);
        if let Some(stored) = stored.as_ref().filter(|stored| self.is_unchanged_in(stored))
            && !entry.lineage.has_present_type
        {
            if by.checked.is_none() {
                self.check_unseen_change(evaluation, stored, by.build)?;
            }
            return Ok(entry);
        }
        let tried = self.try_rows(evaluation, &entry)?;
        if let Some(stored) = &stored
            && tried == TriedRows::Named
            && by.checked != Some(true)
        {
            self.adopt_added_fields(stored, &mut entry);
        }
        let is_empty = tried == TriedRows::None;
        if is_empty && let Some(rule) = &by.rule {
            entry.lineage.rule_checked_by = Some(rule.program);
        }
        if let Some(schema) = &mut entry.schema {
            let state = &mut entry.state;
            schema.is_filling = !is_empty
                && by.checked != Some(true)
                && !entry.lineage.has_unchecked_keys
                && stored
                    .as_ref()
                    .is_some_and(|stored| self.only_adds_indexes(stored, state));
            for index in &state.to_clean {
                // Rows may still list the entries of a dropped index, and filling would skip those.
                schema.is_filling &= !entry.lineage.dropped_indexes.contains(index);
                schema.is_filling =
                    schema.is_filling && evaluation.scan(&range_of(index), 1, Direction::Forward)?.is_empty();
            }
            if schema.is_filling {
                state.to_clean.clear();
            } else if !is_empty
                && by.checked != Some(true)
                && !entry.lineage.has_unchecked_keys
                && let Some(stored) = &stored
                && self.only_drops_indexes(evaluation, stored, state)
            {
                entry.lineage.dropped_indexes.extend(state.to_clean.iter().cloned());
                schema.is_filling = true;
                state.is_cleaning = true;
            }
            self.check_names(evaluation, stored, is_empty)?;
        }
        Ok(entry)
    }

    /// Refuses the type unless it reads the rows at both ends of the table.
    fn try_rows(&self, evaluation: &mut Evaluation<'_>, entry: &Entry) -> Result<TriedRows, Abort> {
        let mut tried = TriedRows::None;
        for direction in [Direction::Forward, Direction::Backward] {
            for (row, value) in evaluation.scan(&range_of(self.name), ROWS_TRIED, direction)? {
                if Annexed::of(value.as_bytes()).is_none() {
                    tried = TriedRows::SomeByPosition;
                } else if tried == TriedRows::None {
                    tried = TriedRows::Named;
                }
                let checked = match &entry.schema {
                    Some(_) if value.as_bytes().len() > TRIED_BYTES_MAX => Ok(()),
                    Some(_) => self.check_row((&row, &value), entry.evidence(), READINGS).map(drop),
                    None => self.rows.check(&row, &value).map_err(|error| error.to_string()),
                };
                checked.map_err(Abort::Refused)?;
            }
        }
        Ok(tried)
    }

    /// Tries some rows of a table whose definition looks unchanged, if its type is opaque and
    /// another `build` has checked them last.
    pub(super) fn check_unseen_change(
        &self,
        evaluation: &mut Evaluation<'_>,
        state: &TableState,
        build: u64,
    ) -> Result<(), Abort> {
        if !self.is_opaque || !codec::follows(Rules::Level7) || !state.problems.is_empty() {
            return Ok(());
        }
        let entry = Entry::unpack(state.clone());
        if build == 0 || entry.schema.as_ref().is_some_and(|schema| schema.checked_by != build) {
            self.try_rows(evaluation, &entry)?;
        }
        Ok(())
    }

    /// Whether the rows have passed a build with these very types, and keep all their indexes.
    pub(super) fn only_adds_indexes(&self, stored: &TableState, planned: &TableState) -> bool {
        let has_same_types = |before: Schema| {
            before.types.outline == self.types.outline
                && before.types.conversions == self.types.conversions
                && !before.is_on_trial
        };
        !self.is_opaque
            && Schema::of(stored).is_some_and(has_same_types)
            && Lineage::of(stored)
                .and_then(|before| before.conversions)
                .is_none_or(|before| before == self.earlier_outlines)
            && stored.is_described
            && stored.building.is_none()
            && stored.problems.is_empty()
            && stored
                .indexes
                .iter()
                .all(|index| index.is_ready && planned.indexes.contains(index))
    }

    pub(super) fn audit(
        &self,
        (row, value): (&Key, &Value),
        evidence: Evidence,
        times: usize,
    ) -> Result<Audited, Problem> {
        self.rows
            .check_key(row, value)
            .map_err(|error| Problem::unreadable(&error))?;
        self.rows
            .erased()
            .check_converted_once(value, evidence.has_present_type)?;
        if evidence.has_unchecked_keys {
            self.check_own_key(row, value)?;
        }
        match self.rows.erased().audit(value, times)? {
            Audited { lack: Some(lack), .. } if evidence.is_on_trial => Err(Problem::new(lack)),
            audited => Ok(audited),
        }
    }

    /// What a build under this state of the catalog knows of the rows.
    pub fn evidence(state: &TableState) -> Evidence {
        Entry::unpack(state.clone()).evidence()
    }

    /// Returns whether a stored row needs an alias or a conversion, or all that is wrong with it.
    pub(crate) fn check_row(&self, row: (&Key, &Value), evidence: Evidence, times: usize) -> Result<bool, String> {
        match self.audit(row, evidence, times) {
            Ok(audited) => Ok(audited.is_one_way),
            Err(Problem { text, cause, .. }) => Err(format!(
                "{} {text}{}",
                self.key_type().show(row.0),
                cause.map_or(String::new(), |cause| format!(": {cause}"))
            )),
        }
    }

    /// A name is that of a table or of an index, because building an index removes what is no
    /// entry.
    fn check_names(
        &self,
        evaluation: &mut Evaluation<'_>,
        stored: Option<TableState>,
        is_empty: bool,
    ) -> Result<(), Abort> {
        let table = self.name;
        if stored.is_none()
            && let Some((other, _)) = INDEXES
                .scan(evaluation, &INDEXES.all(), usize::MAX, Direction::Forward)?
                .iter()
                .find(|(_, indexes)| indexes.iter().any(|index| index.name == table))
        {
            return Err(Abort::Refused(format!(
                "{table} is an index of table {other}; give the table another name, or drop that index first"
            )));
        }
        let stored = stored.unwrap_or_default();
        // The entries of 0.1.0 do not name their rows.
        let is_foreign = |value: &Value| {
            owner_of(value).is_none() && (stored.is_described || is_empty || Annexed::of(value.as_bytes()).is_some())
        };
        let owned = stored.ranges(table);
        for Index { name, .. } in self
            .declared
            .iter()
            .filter(|index| !owned.contains(&range_of(index.name)))
        {
            let first = evaluation.scan(&range_of(name), ROWS_TRIED, Direction::Forward)?;
            if catalog::is_registered(evaluation, name) || first.iter().any(|(_, value)| is_foreign(value)) {
                let loss = if codec::is_revised() {
                    ", which deletes its rows"
                } else {
                    ""
                };
                return Err(Abort::Refused(format!(
                    "the index {name} of table {table} has the name of another table; rename the index, or drop that table first{loss}"
                )));
            }
        }
        Ok(())
    }

    fn plan(&self, stored: Option<TableState>, by: &Declare) -> Result<Entry, String> {
        let (table, own, is_new) = (self.name, self.key_type(), stored.is_none());
        let is_known = stored.as_ref().is_some_and(|stored| self.is_unchanged_in(stored));
        let Entry {
            mut state,
            schema: before,
            mut lineage,
        } = stored.map(Entry::unpack).unwrap_or_default();
        if !is_new && !own.may_be(KeyType(&state.key_description)) {
            let (stored, own) = (state.key_type, own.to_string());
            return Err(RowError::KeyType { table, stored, own }.to_string());
        }
        let renames_key = codec::follows(Rules::Level7) && self.renames_key(&lineage);
        lineage.has_unchecked_keys |= renames_key;
        if let Some(own) = &self.row_key {
            if let Some(stored) = &lineage.row_key {
                own.check_follows(stored, table)?;
            }
            if codec::follows(Rules::Level7) {
                lineage.row_key = Some(own.clone());
            }
        }
        let mut schema = codec::is_exact().then(|| before.clone().unwrap_or_default());
        let is_exchanged = codec::is_revised()
            && lineage
                .conversions
                .as_ref()
                .is_some_and(|before| *before != self.earlier_outlines);
        let mut converts = false;
        let is_changed = match &mut schema {
            Some(schema) => {
                let change = self.change_conversions((&state, schema, &mut lineage), is_known)?;
                let is_converting = state.building.is_some() || !state.problems.is_empty();
                converts =
                    change.adds || change.removes && is_converting || schema.types.outline.1 != self.types.outline.1;
                self.change_types(&state, schema, change, is_known)?
            }
            None => self.differs_from(&state.samples)?,
        };
        if is_changed && !is_new && !state.is_described {
            return Err(format!(
                "table {table} has rows of an earlier release that are still read by position; run the program with the \
                 earlier type until the table is built without problems"
            ));
        }
        self.check_unsaved(&lineage.unsaved)?;
        if is_changed {
            // The rows that a migration has saved so far have the type before.
            lineage.unsaved.saved_by = None;
        }
        let stale = by.rule.as_ref().and_then(|rule| rule.enter_into(&mut lineage));
        let mut stale = stale.cloned().unwrap_or_default();
        if codec::follows(Rules::Level7) {
            // Entries hold the names that their variants had, whatever alias the rows are read by.
            stale.extend(self.lacks_variants(&lineage).cloned());
            lineage.variants.clone_from(&self.variants);
        }
        self.add_changed_rules(&lineage.rules, converts, &mut stale)?;
        let lapsed = self.plan_indexes(&mut state, before.as_ref(), &stale);
        if schema.is_some() && codec::is_revised() {
            lineage.lapsed_indexes.extend(lapsed);
        }
        let is_upgraded = before.is_none() && schema.is_some();
        let goes_on = is_known && !is_upgraded && state.building.is_some() && stale.is_empty();
        lineage.rules = self.plan_rules(&mut state, &lineage.rules, goes_on);
        let has_other_types =
            before.is_some_and(|before| before.types != self.types) || is_exchanged || by.checked == Some(true);
        let is_unfinished = !state.is_described || !state.to_clean.is_empty() || !state.problems.is_empty();
        let begins = !goes_on && (is_changed || is_upgraded || has_other_types || renames_key || is_unfinished);
        if begins {
            (state.building, state.next, state.is_cleaning) = (Some(0), None, false);
            state.problems.clear();
        }
        if let Some(schema) = &mut schema {
            schema.is_rewriting &= !begins;
            schema.is_filling &= !begins;
            if begins || by.checked.is_some() {
                schema.checked_by = self.declaring_build(by.build);
            }
        }
        let new_samples: Vec<_> = self
            .samples()
            .iter()
            .filter(|sample| !state.samples.contains(sample))
            .cloned()
            .collect();
        state.samples.extend(new_samples);
        self.plan_migrations(
            &mut state,
            schema.as_mut().map_or(&mut Vec::new(), |schema| &mut schema.suspended),
            &mut lineage.taken,
        )?;
        (state.key_type, state.key_description) = (own.to_string(), self.key_type.clone());
        state.definition = self.former_thunk().version;
        Ok(Entry { state, schema, lineage })
    }

    pub(super) fn samples(&self) -> &[Value] {
        if codec::is_exact() {
            &self.samples
        } else {
            &self.former_samples
        }
    }

    pub(super) fn refusal(&self, why: &str) -> String {
        format!("the rows of table {} cannot be read as its new type: {why}", self.name)
    }

    /// Whether the type has changed, by the rule of level 3.
    fn differs_from(&self, samples: &[Value]) -> Result<bool, String> {
        let _inexact = codec::inexactly();
        samples.iter().try_fold(false, |is_changed, sample| {
            let is_same = catch(|| self.rows.erased().reads(sample)).unwrap_or(Ok(false));
            Ok(!is_same.map_err(|error| self.refusal(&format!("{error}; {REMEDY}")))? || is_changed)
        })
    }

    /// Enters the types into the schema. Returns whether that of the rows has changed.
    fn change_types(
        &self,
        state: &TableState,
        schema: &mut Schema,
        change: ConversionChange,
        is_known: bool,
    ) -> Result<bool, String> {
        let (before, own) = (std::mem::replace(&mut schema.types, self.types.clone()), &self.types);
        // Fields may be renamed, but none may take the position of another.
        if before
            .key_fields
            .iter()
            .zip(&own.key_fields)
            .any(|(stored, now)| stored != now && before.key_fields.contains(now))
            && before.key_fields.len() == own.key_fields.len()
        {
            let [stored, own] = [&before, own].map(|types| format!("{{{}}}", types.key_fields.join(", ")));
            return Err(RowError::KeyType {
                table: self.name,
                stored,
                own,
            }
            .to_string());
        }
        let is_changed = match schema.history.is_empty() {
            true => !is_known && self.differs_from(&state.samples)?,
            false => before.outline != own.outline,
        };
        let had_it = schema.history.contains(&own.outline);
        if change.adds {
            self.check_abandoned(&schema.abandoned)?;
        }
        // Rows that a conversion has left behind are right if that conversion returns.
        let is_unconverted = match codec::is_revised() {
            true => !(change.removes && schema.is_one_way),
            false => own.conversions == before.conversions,
        };
        if had_it && is_changed && is_unconverted {
            schema.abandoned.retain(|sample| !state.samples.contains(sample));
            schema.abandoned.extend(state.samples.iter().cloned());
        }
        if before.outline != own.outline {
            if schema.is_on_trial && !state.problems.is_empty() {
                schema.history.pop();
            }
            schema.history.extend((!had_it).then_some(own.outline));
            schema.is_on_trial = !had_it && !is_known;
            schema.is_one_way = schema.is_on_trial && change.adds;
        } else if before.conversions != own.conversions {
            // An opaque type may have the outline of the one from which its rows were converted.
            schema.is_on_trial |= schema.has_converted && change.removes;
            schema.is_one_way = false;
        }
        schema.has_converted &= before.conversions == own.conversions;
        schema.definition = self.thunk().version;
        // A rollback need not read all that the later type could have written, but only the real
        // rows.
        for sample in state.samples.iter().filter(|_| !(is_known || had_it && is_changed)) {
            match self.rows.erased().audit_sample(sample) {
                Ok(Audited { lack: Some(lack), .. }) if !had_it => return Err(self.refusal(&format!("a row {lack}"))),
                Ok(audited) => schema.is_one_way |= audited.is_one_way && !had_it,
                Err(Problem {
                    cause: Some(cause),
                    is_unreadable: true,
                    ..
                }) => return Err(self.refusal(&cause)),
                // A conversion need not expect the extreme values of a sample.
                Err(_) => {}
            }
        }
        Ok(is_changed)
    }

    /// An index is its name, its version and the type of its keys. Any other is built anew, and so
    /// are the `stale` ones. Returns those that cease to be ready.
    fn plan_indexes(&self, state: &mut TableState, before: Option<&Schema>, stale: &BTreeSet<String>) -> Vec<String> {
        let wanted = || self.declared.iter();
        let has_same_keys = |name: &str| {
            before.is_none_or(|before| before.types.index_keys.get(name) == self.types.index_keys.get(name))
                && !stale.contains(name)
        };
        let (kept, gone): (Vec<_>, Vec<_>) = state
            .indexes
            .drain(..)
            .partition(|known| has_same_keys(&known.name) && wanted().any(|index| known.is(index)));
        let lapsed = gone
            .iter()
            .filter(|index| index.is_ready)
            .map(|index| index.name.clone())
            .collect();
        let index_state = |index: &Index| IndexState {
            name: index.name.to_owned(),
            version: index.version,
            is_ready: kept.iter().any(|known| known.is(index) && known.is_ready),
        };
        state.indexes = wanted().map(index_state).collect();
        let unready = state
            .indexes
            .iter()
            .filter(|index| !index.is_ready)
            .map(|index| index.name.clone());
        state
            .to_clean
            .extend(gone.into_iter().map(|index| index.name).chain(unready));
        state.to_clean.sort_unstable();
        state.to_clean.dedup();
        lapsed
    }
}
