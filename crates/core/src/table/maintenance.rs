//! The transactions that keep a registered table in order: they enter it into the catalog, build
//! and drop its indexes, and run its migrations.
//!
//! A build has three passes. The first checks each row and writes its entries, the second removes
//! the entries that no row lists, and only if no row had a problem does the third rewrite values.
//! At level 3, and for rows without an annex, the first pass rewrites them. A type that has only
//! [gained options](super::added_fields) needs no build.
//!
//! Where nothing has changed but that indexes are added, one pass adds their entries and checks
//! nothing. Where indexes are only [dropped](super::dropping), the second pass alone is left. New
//! totals get [another pass](super::summing) after the second.
//!
//! Each transaction does one batch, saves its cursor and schedules the next. Writes maintain an
//! index from the transaction that enters it on, so a pass need see each row only once. Tests:
//! `tests/table/catalog.rs`, `tests/table/model.rs`, and under faults `sim/tests/tables.rs`.

use std::sync::Arc;
use std::time::Duration;

use super::catalog::{self, INDEXES, IndexState, TABLES, TableState};
use super::declaration::Declare;
use super::definition::Definition;
use super::entries::IndexEntries;
use super::filling::{Filler, has_parent};
use super::row_kinds::RowKinds;
use super::schema::{Entry, Schema};
use super::writing::{link, owner_of};
use super::{BrokenReference, KeyType, Taken, name_in, range_of, references};
use crate::codec::{self, Annexed, decode_value, is_same_row};
use crate::key::{Key, KeyRange, Value};
use crate::record::Rules;
use crate::thunk::job::BACKDATED;
use crate::thunk::{Direction, Evaluation, Gathered, Maintenance, Portion};
use crate::transaction::{Abort, ThunkId};

/// A batch ends once it has cost so much, which is some hundred short rows.
const BATCH_COST: u64 = 1 << 20;
/// The same for a switch, which declares all tables in one transaction. An empty one gets ready.
const SWITCH_COST: u64 = 32 << 10;

/// Rows are read so many at a time, since each may have a megabyte.
const ROWS_AT_ONCE: usize = 4;

/// Filling indexes is several times cheaper for its cost. Without groups it reads so much at once.
const FILLING_TIMES: u64 = 6;
const FILLED_AT_ONCE: Portion = Portion {
    entries: 32,
    bytes: 64 << 10,
};
/// The same where no row is decoded or written.
const FILLED_FROM_BYTES_AT_ONCE: Portion = Portion {
    entries: 128,
    bytes: 256 << 10,
};

/// The time between two batches at level 3. From level 4 on the driver alone paces them.
const PAUSE: Duration = Duration::from_millis(10);

/// The pause of a migration before it looks again whether another one has ended.
const QUEUED_FOR: Duration = Duration::from_millis(100);

/// A followed backup reads about 300,000 changes a second, and may lag by 30 s. So beyond so many
/// entries, each range deletion and each batch that fills indexes is followed by such a pause.
const UNPACED_ENTRIES: u64 = 5_000_000;
const RANGE_DELETION_PAUSE: Duration = Duration::from_millis(200);
const FILLING_PAUSE: Duration = Duration::from_millis(25);

/// How many problems are named.
const PROBLEMS_MAX: usize = 10;

impl Maintenance for Definition {
    fn table(&self) -> &'static str {
        self.name
    }

    fn indexes(&self) -> Vec<&'static str> {
        self.declared.iter().map(|index| index.name).collect()
    }

    fn ranges(&self) -> Vec<KeyRange> {
        self.indexes().into_iter().chain([self.name]).map(range_of).collect()
    }

    fn is_in_catalog(&self, evaluation: &Evaluation<'_>) -> bool {
        catalog::is_registered(evaluation, self.name)
    }

    fn thunks(&self) -> [ThunkId; 2] {
        [self.former_thunk(), self.thunk()]
    }

    /// A program submits it with a [`Declare`] or without arguments,
    /// and the next batch has `true`.
    fn evaluate(&self, arguments: &Value, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        self.maintain(arguments, evaluation, BATCH_COST)
    }

    fn switch(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        match TABLES.get(evaluation, self.name)? {
            Some(state) if self.is_adopted_in(&state) => {
                self.check_defaults(&state).map_err(Abort::Refused)?;
                self.check_unseen_change(evaluation, &state, 0)?;
                let mut entry = Entry::unpack(state);
                if self.forget_other_check(&mut entry, 0) {
                    TABLES.put(evaluation, self.name, &entry.pack())?;
                }
                Ok(())
            }
            _ => self.maintain(&Value::default(), evaluation, SWITCH_COST),
        }
    }
}

impl Definition {
    fn maintain(&self, arguments: &Value, evaluation: &mut Evaluation<'_>, cost: u64) -> Result<(), Abort> {
        let stored = TABLES.get(evaluation, self.name)?;
        let has_schema = stored.as_ref().and_then(Schema::of).is_some();
        let is_batch = decode_value::<bool>(arguments).is_ok();
        let mut entry = match stored.clone() {
            // The thunk of level 3 leaves a table alone once it has passed to the other one.
            _ if has_schema && !codec::is_exact() => return Ok(()),
            Some(state) if is_batch && has_schema == codec::is_exact() && self.is_entered_as(&state) => {
                Entry::unpack(state)
            }
            _ if is_batch => return Ok(()),
            stored => self.declare(evaluation, stored, &Declare::of(arguments))?,
        };
        if !is_batch && entry.schema.is_some() {
            evaluation.declare_history(self.name, self.history_s)?;
        }
        if !is_batch {
            // The program may have other steps and rules now.
            entry.lineage.rehearsed = RowKinds::default();
        }
        self.save_indexes(evaluation, &entry)?;
        let has_built = entry.state.building.is_some();
        let is_filling = is_batch && entry.is_filling() && !evaluation.has_groups();
        let mut until = evaluation.cost() + if is_filling { FILLING_TIMES * cost } else { cost };
        let has_deleted_range = is_batch && self.delete_dropped_range(evaluation, &mut entry)?;
        if has_deleted_range {
            // The transaction does not see that deletion, and must not write into its range.
            until = 0;
        } else if !is_batch && entry.is_filling() && entry.state.is_cleaning {
            // The job deletes entries far more cheaply, so only a small index is emptied at once.
            until = evaluation.cost() + SWITCH_COST;
        }
        // A program that declares several tables may yet be refused one, so no value changes at
        // once.
        let is_rewriting = |entry: &Entry| entry.schema.as_ref().is_some_and(|schema| schema.is_rewriting);
        let mut gathered = evaluation.gathering();
        while entry.state.building.is_some() && evaluation.cost() < until && (is_batch || !is_rewriting(&entry)) {
            advance(evaluation, (&mut entry, &mut until), &mut |evaluation, entry| {
                self.build(evaluation, &mut gathered, entry)
            })?;
        }
        evaluation.write_gathered(&mut gathered)?;
        self.save_indexes(evaluation, &entry)?;
        // A step that fails must not keep the database from opening, unless it has no row to fail
        // on.
        let may_migrate = is_batch || evaluation.scan(&range_of(self.name), 1, Direction::Forward)?.is_empty();
        let is_held = entry.schema.as_ref().is_some_and(|schema| schema.is_on_trial) && entry.state.building.is_none();
        let is_queued = is_batch && self.awaits_other_migration(evaluation, &entry);
        // With groups, a batch must find its keys in a dry run.
        let may_read_all = entry.is_rehearsed() && !evaluation.has_groups() && !evaluation.has_discovered();
        if is_batch && may_read_all && !has_built && !is_held && !is_queued {
            self.migrate_stored(evaluation, &mut entry, &mut until)?;
        }
        while may_migrate
            && !is_held
            && !is_queued
            && entry.state.building.is_none()
            && !entry.state.is_settled()
            && evaluation.cost() < until
        {
            advance(evaluation, (&mut entry, &mut until), &mut |evaluation, entry| {
                self.migrate(evaluation, entry)
            })?;
        }
        if !is_batch {
            self.rehearse_migration(evaluation, &mut entry)?;
        }
        let (job, now) = (catalog::job_of(self.name), evaluation.now().hlc);
        let next = if is_queued && entry.state.building.is_none() {
            now.plus(QUEUED_FOR)
        } else if has_deleted_range && entry.state.building > Some(UNPACED_ENTRIES) {
            now.plus(RANGE_DELETION_PAUSE)
        } else if is_filling && !entry.lineage.rules.fields.is_empty() && entry.state.building > Some(UNPACED_ENTRIES) {
            now.plus(FILLING_PAUSE)
        } else if entry.schema.is_some() {
            evaluation.next_batch().map_or(now.minus(BACKDATED), |next| next.due)
        } else {
            now.plus(PAUSE)
        };
        let (state, thunk) = (
            entry.pack(),
            if entry.schema.is_some() {
                self.thunk()
            } else {
                self.former_thunk()
            },
        );
        match is_held || state.is_settled() {
            true => drop(evaluation.cancel(job)?),
            false => evaluation.schedule_as(job, next, (thunk, &true))?,
        }
        match stored.as_ref() == Some(&state) {
            true => Ok(()),
            false => TABLES.put(evaluation, self.name, &state),
        }
    }

    fn save_indexes(&self, evaluation: &mut Evaluation<'_>, entry: &Entry) -> Result<(), Abort> {
        let state = &entry.state;
        let stored = catalog::indexes_of(evaluation, self.name).unwrap_or_default();
        let mut rules = entry.lineage.rules.clone();
        let referrers = references::referrers(evaluation, stored.rules(), self.name);
        rules.children = referrers.into_iter().map(|referrer| referrer.child).collect();
        rules.children.dedup();
        if stored[..] != state.indexes || *stored.rules() != rules || !catalog::is_registered(evaluation, self.name) {
            TABLES.put(evaluation, self.name, &entry.pack())?;
            evaluation.unindexed.take();
            if stored.has_rules() || !rules.is_empty() {
                catalog::store_indexes(evaluation, self.name, &state.indexes, &rules)?;
            } else if state.indexes.is_empty() {
                INDEXES.delete(evaluation, self.name)?;
            } else {
                INDEXES.put(evaluation, self.name, &state.indexes)?;
            }
        }
        references::tell_parents(evaluation, self.name, &stored, &rules.references)
    }

    /// Takes a build a few rows or entries further. Only a [`Filler`] leaves writes `gathered`.
    fn build(&self, evaluation: &mut Evaluation<'_>, gathered: &mut Gathered, entry: &mut Entry) -> Result<(), Abort> {
        let table = match entry.state.to_clean.last() {
            _ if !entry.state.is_cleaning => self.name,
            Some(index) => index,
            None => {
                if self.add_up(evaluation, entry)? {
                    self.end_pass(entry);
                }
                return Ok(());
            }
        };
        // A node that starts adds the cleaned indexes again, and the position is then in another
        // one. Going on from there would pass the keys of all tables between the two.
        if codec::follows(Rules::Level7) || !entry.lineage.rules.is_empty() {
            entry.state.next.take_if(|next| !range_of(table).contains(next));
        }
        let rules = &entry.lineage.rules;
        let is_new = |name: &&str| {
            entry
                .state
                .indexes
                .iter()
                .any(|index| index.name == *name && !index.is_ready && !rules.is_total(name))
        };
        let filled: Option<Arc<[_]>> = entry
            .is_filling()
            .then(|| self.declared.iter().map(|index| index.name).filter(is_new).collect());
        let mut filler = None;
        if let Some(new) = filled.as_ref().filter(|_| !entry.state.is_cleaning) {
            if new.is_empty() && !entry.new_totals().is_empty() {
                entry.state.is_cleaning = true;
                return Ok(());
            }
            filler = Filler::of(self, rules, new);
        }
        let found = match filled {
            Some(_) if !evaluation.has_groups() => many_of(evaluation, table, &mut entry.state.next, filler.is_some())?,
            _ => next_of(evaluation, table, &mut entry.state.next)?,
        };
        let is_rehearsed = self.has_handwritten_rule && entry.is_rehearsed() && !entry.state.is_cleaning;
        for (key, value) in &found {
            if entry.state.is_cleaning {
                self.clean(evaluation, key, value, entry)?;
            } else if let Some(filler) = &mut filler
                && filler.fill(evaluation, gathered, (key, value))?
            {
                // The row stays as it is.
            } else if let Some(indexes) = &filled
                && let Some(entries) = self.rows.add_entries((key, value), IndexEntries::only_in(indexes))
                && self.has_parents(evaluation, key, &entries)?
                && link(evaluation, (key, value), entries)?
            {
                // The row needs no other check.
            } else if let Err(abort) = self.pass(evaluation, (key, value), entry) {
                self.note_problem(evaluation, key, abort, &mut entry.state)?;
            }
            if is_rehearsed {
                self.rehearse_rule(evaluation, (key, value), &mut entry.lineage.rehearsed)?;
            }
        }
        let state = &mut entry.state;
        state.building = state.building.map(|passed| passed + found.len() as u64);
        if state.next.is_none() {
            // The next pass may read the entries.
            evaluation.write_gathered(gathered)?;
        }
        if state.next.is_none() && std::mem::replace(&mut state.is_cleaning, true) {
            state.to_clean.pop();
        }
        Ok(())
    }

    fn has_parents(&self, evaluation: &mut Evaluation<'_>, row: &Key, entries: &IndexEntries) -> Result<bool, Abort> {
        for (entry, _) in entries.iter() {
            if !has_parent(evaluation, &self.rules.references, self.name, row, entry)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Checks a row and writes its entries, or rewrites it in the last pass.
    fn pass(
        &self,
        evaluation: &mut Evaluation<'_>,
        row @ (key, value): (&Key, &Value),
        entry: &mut Entry,
    ) -> Result<(), Abort> {
        let (evidence, Entry { state, schema, .. }) = (entry.evidence(), entry);
        let Some(schema) = schema else {
            return self.rows.repair(evaluation, row, None);
        };
        let audited = match self.audit(row, evidence, 1) {
            Ok(audited) => audited,
            Err(problem) => {
                note(state, format!("{} {}", self.key_type().show(key), problem.text));
                return Ok(());
            }
        };
        let is_described = Annexed::of(value.as_bytes()).is_some();
        let is_outdated = !is_same_row(value, &audited.rewritten) && (audited.is_one_way || !schema.is_rolled_back());
        schema.is_outdated |= is_outdated && is_described;
        schema.is_one_way |= audited.is_one_way;
        if schema.is_rewriting && schema.is_one_way {
            schema.end_history();
        }
        let rewrites = is_outdated && schema.is_rewriting || !is_described;
        self.rows.repair(
            evaluation,
            row,
            Some(if rewrites { audited.rewritten } else { value.clone() }),
        )
    }

    fn clean(
        &self,
        evaluation: &mut Evaluation<'_>,
        key: &Key,
        entry: &Value,
        Entry { state, lineage, .. }: &Entry,
    ) -> Result<(), Abort> {
        let is_kept = |index: &str| state.indexes.iter().any(|kept| kept.name == index);
        let is_needed = match owner_of(entry) {
            // Another table keeps entries in the same index.
            Some(owner) if name_in(owner.as_bytes()) != Some(self.name) => true,
            // A table has taken the name of a dropped index.
            None if codec::is_revised()
                && name_in(key.as_bytes())
                    .is_some_and(|name| !is_kept(name) && catalog::is_registered(evaluation, name)) =>
            {
                true
            }
            _ if !name_in(key.as_bytes()).is_some_and(is_kept) => false,
            Some(owner) => evaluation.get(&owner)?.is_some_and(|row| {
                Annexed::of(row.as_bytes()).is_none_or(|row| lineage.rules.entries_of(&owner, &row).contains(key))
            }),
            // It may belong to a row that the build could not write.
            None => !state.problems.is_empty(),
        };
        if is_needed {
            Ok(())
        } else {
            evaluation.delete_in_table(key)
        }
    }

    /// The text is stored, so it has no words of a decoder, which may differ among builds.
    fn note_problem(
        &self,
        evaluation: &mut Evaluation<'_>,
        row: &Key,
        abort: Abort,
        state: &mut TableState,
    ) -> Result<(), Abort> {
        let key_type = KeyType(&state.key_description);
        let problem = match abort.reason::<Taken>() {
            Some(Taken { key, .. }) => {
                let entry = evaluation.get(&key)?.unwrap_or_default();
                let other = owner_of(&entry).map_or("another row".to_owned(), |owner| key_type.show(&owner));
                let key = Annexed::of(entry.as_bytes())
                    .map_or_else(|| key.to_string(), |entry| KeyType(entry.key_type).show(&key));
                format!("{} and {other} both have the unique key {key}", key_type.show(row))
            }
            None if abort.reason::<BrokenReference>().is_some() => abort.to_string(),
            None if matches!(abort, Abort::Malformed(_)) => {
                format!("{} is not of the table's types", key_type.show(row))
            }
            None => return Err(abort),
        };
        note(state, problem);
        Ok(())
    }

    /// A row with a problem has got none of its entries, so no new index is complete then.
    fn end_pass(&self, Entry { state, schema, lineage }: &mut Entry) {
        let passed = state.building.take();
        let has_checked_rows = schema.as_ref().is_some_and(|schema| !schema.is_filling);
        lineage.rehearsed = RowKinds::default();
        schema.iter_mut().for_each(|schema| schema.is_filling = false);
        if !state.problems.is_empty() {
            return;
        }
        state.indexes.iter_mut().for_each(|index| index.is_ready = true);
        for IndexState { name, .. } in &state.indexes {
            lineage.lapsed_indexes.remove(name);
            lineage.dropped_indexes.remove(name);
        }
        lineage.has_present_type = false;
        lineage.has_unchecked_keys = false;
        state.is_described = true;
        if let Some(schema) = schema {
            schema.is_on_trial = false;
            schema.is_rewriting = std::mem::take(&mut schema.is_outdated) && !schema.is_rewriting;
            if schema.is_rewriting {
                (state.building, state.is_cleaning) = (passed, false);
                return;
            }
            if has_checked_rows {
                self.forget_saved(&mut lineage.unsaved, schema.is_rolled_back());
            }
            if std::mem::take(&mut schema.is_one_way) {
                schema.end_history();
            }
            if !schema.is_rolled_back() {
                schema.abandoned.clear();
            }
        }
        state.samples = self.samples().to_vec();
    }
}

type Step<'a> = &'a mut dyn FnMut(&mut Evaluation<'_>, &mut Entry) -> Result<(), Abort>;

/// Takes one step. With groups, the batch ends at a row that needs other keys than in the dry run,
/// so a table that is written all the time is built too.
fn advance(
    evaluation: &mut Evaluation<'_>,
    (state, until): (&mut Entry, &mut u64),
    step: Step<'_>,
) -> Result<(), Abort> {
    if !evaluation.has_discovered() {
        return step(evaluation, state);
    }
    let before = state.clone();
    if !evaluation.unless_missed(|evaluation| step(evaluation, state))? {
        (*state, *until) = (before, 0);
    }
    Ok(())
}

pub(super) fn note(state: &mut TableState, problem: String) {
    if state.problems.len() < PROBLEMS_MAX {
        state.problems.push(problem);
    }
}

/// The next rows of a table from `next` on. It moves `next` behind them, or clears it at the end.
pub(super) fn next_of(
    evaluation: &mut Evaluation<'_>,
    table: &str,
    next: &mut Option<Key>,
) -> Result<Vec<(Key, Value)>, Abort> {
    let found = evaluation.scan(&rest_of(table, next), ROWS_AT_ONCE, Direction::Forward)?;
    *next = found.get(ROWS_AT_ONCE - 1).map(|(last, _)| last.next());
    Ok(found)
}

/// The same in larger steps.
fn many_of(
    evaluation: &mut Evaluation<'_>,
    table: &str,
    next: &mut Option<Key>,
    needs_only_bytes: bool,
) -> Result<Vec<(Key, Value)>, Abort> {
    let rest = rest_of(table, next);
    let (found, portion) = if needs_only_bytes {
        let portion = FILLED_FROM_BYTES_AT_ONCE;
        (evaluation.portion_once(&rest, portion)?, portion)
    } else {
        (evaluation.portion(&rest, FILLED_AT_ONCE)?, FILLED_AT_ONCE)
    };
    *next = found
        .last()
        .filter(|_| portion.is_filled_by(&found))
        .map(|(last, _)| last.next());
    Ok(found.into_iter().map(|(key, found)| (key, found.value)).collect())
}

pub(super) fn rest_of(table: &str, next: &mut Option<Key>) -> KeyRange {
    let all = range_of(table);
    next.take()
        .zip(all.end())
        .map(|(next, end)| KeyRange::new(next, end.clone()))
        .unwrap_or(all)
}
