//! Runs a captured call with the code of this program, and compares the result with the captured
//! one.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::captured::Capture;
use super::changes::field_changes;
use super::error::CaptureError;
use super::inputs::{Read, Replaying};
use super::shown::{RowTypes, ShownRun, call_value, one_line, transition, with_differences, write_line, write_lines};
use crate::codec::{Datum, call, decode_value, expiry_of};
use crate::key::{Key, Value};
use crate::record::{Keys, Terms};
use crate::table::catalog::{IndexState, TABLES, TableState};
use crate::table::name_in;
use crate::thunk::{RESERVED_PREFIX, Registry, Thunk};
use crate::transaction::{Abort, Outcome, Transaction};

/// What a captured call does with the code of this program. `Display` shows its outcome, its
/// changes and the differences.
#[derive(Clone, Debug)]
pub struct Replay {
    outcome: Outcome,
    writes: BTreeMap<Key, Option<Value>>,
    shown: ShownRun,
    differences: Vec<String>,
}

/// Why a replay has no result.
#[derive(Debug)]
pub enum Unfinished {
    /// The thunk has made this read, which the capture cannot answer.
    Missed(Read),
    OtherProgram(String),
}

impl Replay {
    /// The output of the thunk `T`, or why it aborted. An output of another type is
    /// [`Abort::Malformed`].
    ///
    /// # Errors
    ///
    /// The thunk has aborted.
    pub fn output<T: Thunk>(&self) -> Result<T::Output, Abort> {
        match &self.outcome {
            Outcome::Committed(output) => {
                call::decode_output(output).map_err(|error| Abort::Malformed(format!("output: {error}")))
            }
            Outcome::Aborted(abort) => Err(abort.clone()),
        }
    }

    /// How the call ends.
    pub fn outcome(&self) -> &Outcome {
        &self.outcome
    }

    /// What the call writes; `None` deletes the key. Empty if it aborts.
    pub fn writes(&self) -> &BTreeMap<Key, Option<Value>> {
        &self.writes
    }

    /// How the outcome and the writes differ from the captured ones, in words. They are compared as
    /// this program reads them, so a new field with its default is no difference.
    pub fn differences(&self) -> &[String] {
        &self.differences
    }

    /// What `Display` shows, for JSON.
    #[doc(hidden)]
    pub fn shown(&self) -> Datum {
        with_differences(self.shown.fields(), &self.differences)
    }
}

impl fmt::Display for Replay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_line(f, "outcome", &self.shown.ending())?;
        self.shown.write_changes(f)?;
        write_lines(f, self.differences.iter().map(|text| ("differs", text.clone())))
    }
}

impl Capture {
    /// Runs the call on this thread with the code in `registry`, on the rows, the time and the
    /// random numbers that it had. No database takes part.
    ///
    /// # Errors
    ///
    /// The registry lacks the thunk, or its code reads something that the captured run did not.
    pub fn replay(&self, registry: &Registry) -> Result<Replay, CaptureError> {
        self.try_replay(registry).map_err(|unfinished| match unfinished {
            Unfinished::OtherProgram(why) => CaptureError::OtherProgram(one_line(&why)),
            Unfinished::Missed(read) => {
                let name = RowTypes::of(&self.inputs, self.writes.iter()).name(read.start());
                CaptureError::NotCaptured(one_line(&match read {
                    Read::Key(_) | Read::CatalogKey(_) => format!("the key {name}"),
                    Read::Range(..) | Read::CatalogRange(_) => format!("a range that begins at {name}"),
                }))
            }
        })
    }

    /// The same for a caller that can [add](Self::add) what the thunk has missed.
    #[doc(hidden)]
    pub fn try_replay(&self, registry: &Registry) -> Result<Replay, Unfinished> {
        let mut registry = Cow::Borrowed(registry);
        if self.program.is_sealed && registry.manifest().is_none() {
            registry.to_mut().seal();
        }
        let transaction = self.transaction_for(&registry).map_err(Unfinished::OtherProgram)?;
        let view = Replaying {
            inputs: &self.inputs,
            map: self.map(),
            missed: OnceCell::new(),
        };
        let effects = registry.evaluate_tentatively(&transaction, self.timestamp, &view);
        let effects = effects.map_err(|_| Unfinished::OtherProgram(self.lacking_thunk()))?;
        if let Some(read) = view.missed.into_inner() {
            return Err(Unfinished::Missed(read));
        }

        let writes = BTreeMap::from(effects.writes);
        let types = RowTypes::of(&self.inputs, self.writes.iter().chain(&writes));
        let output_by_name = match &effects.outcome {
            Outcome::Committed(output) => registry.output_by_name(self.thunk(), output),
            Outcome::Aborted(_) => None,
        };
        let mut replay = Replay {
            shown: ShownRun::of(self, &types, &effects.outcome, output_by_name.as_ref(), &writes),
            outcome: effects.outcome,
            writes,
            differences: Vec::new(),
        };
        let mut differences = self.differences_of_outcome(&registry, &types, &replay);
        if let (Outcome::Committed(_), Outcome::Committed(_)) = (&self.outcome, &replay.outcome) {
            differences.extend(self.differences_of_writes(&registry, &types, &replay.writes));
        }
        replay.differences = differences.iter().map(|text| one_line(text)).collect();
        Ok(replay)
    }

    fn lacking_thunk(&self) -> String {
        format!("this one has no thunk {}", self.thunk())
    }

    /// The record as a node of this program would have made it of the same call.
    fn transaction_for(&self, registry: &Registry) -> Result<Transaction, String> {
        let mut transaction = self.transaction.clone();
        let thunk = self.thunk();
        if thunk.name.starts_with(RESERVED_PREFIX) {
            return Ok(transaction);
        }
        let Some(signature) = registry.signature(thunk) else {
            return Err(self.lacking_thunk());
        };
        let call = &mut transaction.call;
        // The run of a job must have the job's own arguments, which are stored by name.
        let is_readable = signature.is_some() && signature == self.program.signature || call.run().is_some();
        if !is_readable && let Some(named) = &self.program.arguments_by_name {
            call.arguments = registry.by_position(thunk, named).unwrap_or_else(|| named.clone());
        }
        let declared = match registry.footprint(thunk, &call.arguments) {
            Ok(declared) => declared,
            // The captured program could not read them either, and the call has aborted for that.
            Err(_) if self.program.arguments_by_name.is_none() => return Ok(transaction),
            Err(error) => return Err(error.to_string()),
        };
        let Some(terms) = call.terms().filter(|terms| terms.keys == Keys::Declared) else {
            return Ok(transaction);
        };
        if registry.finds_keys(thunk) && !self.program.finds_keys {
            let open = Terms {
                keys: Keys::Open,
                ..terms.clone()
            };
            *call = call.with_terms(open);
        } else if !terms.yields() {
            transaction.footprint = declared;
        }
        Ok(transaction)
    }

    fn differences_of_outcome(&self, registry: &Registry, types: &RowTypes, replay: &Replay) -> Vec<String> {
        let first = self.first_run(types);
        let (Outcome::Committed(output), Ok(before), Ok(after)) = (&self.outcome, &first.result, &replay.shown.result)
        else {
            let is_same = match (&first.result, &replay.shown.result) {
                (Err(before @ Abort::Panicked { .. }), Err(after)) => before == after,
                (Err(before), Err(after)) => before.without_wording() == after.without_wording(),
                _ => false,
            };
            if is_same {
                return Vec::new();
            }
            return vec![format!("{} -> {}", first.ending(), replay.shown.ending())];
        };
        let named = self.program.output_by_name.as_ref().unwrap_or(output);
        let as_read_now = registry.output_by_name(self.thunk(), named);
        let as_read_now = as_read_now.map(|named| call_value(Some(&named), output));
        let mut changes = field_changes(as_read_now.as_ref().unwrap_or(before), after);
        if as_read_now.is_some() {
            // This program skips a field that it no longer returns, but its callers may miss it.
            let is_new = |path: &String| changes.iter().all(|change| change.path != *path);
            let mut removed = field_changes(before, after);
            removed.retain(|change| change.after.is_none() && is_new(&change.path));
            changes.extend(removed);
        }
        let changes = changes.iter();
        Vec::from_iter(changes.map(|change| format!("output{} {}", change.path, transition(change))))
    }

    fn differences_of_writes(
        &self,
        registry: &Registry,
        types: &RowTypes,
        writes: &BTreeMap<Key, Option<Value>>,
    ) -> Vec<String> {
        let keys = BTreeSet::from_iter(self.writes.keys().chain(writes.keys()));
        let mut keys = Vec::from_iter(keys.into_iter().filter(|key| self.writes.get(key) != writes.get(key)));
        // An entry of a history only repeats a change of its row.
        keys.retain(|key| crate::key::history::row_in(key).is_none());
        // The first difference stands for the call, and a row says more than its index entries.
        keys.sort_by_key(|key| types.is_derived(key));
        let mut differences = Vec::new();
        for key in keys {
            let name = types.name(key);
            let table = name_in(key.as_bytes());
            let definition = registry.tables().find(|definition| Some(definition.name()) == table);
            let as_read_now = |value: &Value| {
                let present = definition.and_then(|definition| definition.in_present_type(value));
                types.value(key, present.as_ref().unwrap_or(value))
            };
            let (Some(Some(before)), Some(Some(after))) = (self.writes.get(key), writes.get(key)) else {
                let shown = |write: Option<&Option<Value>>| match write {
                    None => "not written".to_owned(),
                    Some(None) => "deleted".to_owned(),
                    Some(Some(value)) => types.value(key, value).to_string(),
                };
                differences.push(format!(
                    "{name}: {} -> {}",
                    shown(self.writes.get(key)),
                    shown(writes.get(key))
                ));
                continue;
            };
            for change in field_changes(&as_read_now(before), &as_read_now(after)) {
                let (path, transition) = (&change.path, transition(&change));
                differences.push(match types.typed_key(key).filter(|_| !path.is_empty()) {
                    Some((table, key)) => format!("{table}{path} {transition} at key {key}"),
                    None => format!("{name}{path}: {transition}"),
                });
            }
            if expiry_of(before) != expiry_of(after) {
                let shown = |value: &Value| expiry_of(value).map_or("never".to_owned(), |end| end.to_string());
                differences.push(format!("{name} expires {} -> {}", shown(before), shown(after)));
            }
        }
        differences
    }

    /// The indexes that a deploy of this program would build or drop. The catalog of the call's
    /// time does not fit the program's code in those.
    pub(super) fn changing_indexes(&self, registry: &Registry) -> BTreeSet<String> {
        let mut changing = BTreeSet::new();
        for table in registry.tables() {
            let Some(stored) = self.inputs.catalog_value(&TABLES.key(table.name())) else {
                continue;
            };
            let stored = stored.and_then(|stored| decode_value::<TableState>(stored).ok());
            let before = stored.as_ref().map_or(Vec::new(), |state| state.indexes.clone());
            let after = table.applied_to(stored).map_or(Vec::new(), |state| state.indexes);
            let is_kept = |index: &&IndexState| before.contains(index) && after.contains(index);
            let indexes = before.iter().chain(&after).filter(|index| !is_kept(index));
            changing.extend(indexes.map(|index| index.name.clone()));
        }
        changing
    }
}
