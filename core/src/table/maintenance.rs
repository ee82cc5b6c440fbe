//! The transactions that keep a registered table in order: they enter it into the catalog, build
//! and drop its indexes, and run its migrations.
//!
//! Each does one batch, saves its place in the catalog and schedules the next. Writes maintain an
//! index from the transaction that enters it on, so a build need pass each row only once. Tests:
//! `tests/table/catalog.rs`, `tests/table/model.rs`, and under faults `sim/tests/tables.rs`.

use std::time::Duration;

use super::catalog::{self, INDEXES, TABLES, TableState};
use super::definition::Definition;
use super::writing::owner_of;
use super::{KeyType, Taken, name_in, range_of};
use crate::codec::{Annexed, decode_value};
use crate::key::{Key, KeyRange, Value};
use crate::thunk::{Direction, Evaluation, Maintenance};
use crate::transaction::{Abort, ThunkId};

/// A batch ends once it has cost so much, which is some hundred short rows.
const BATCH_COST: u64 = 1 << 20;

/// Rows are read so many at a time, since each may have a megabyte.
const ROWS_AT_ONCE: usize = 4;

/// Other transactions have the database to themselves for this long between two batches.
const PAUSE: Duration = Duration::from_millis(10);

/// How many rows are tried out before a definition is accepted, and how many problems are named.
const ROWS_CHECKED: usize = 8;
const PROBLEMS_MAX: usize = 10;

impl Maintenance for Definition {
    fn table(&self) -> &'static str {
        self.name
    }

    fn thunk(&self) -> ThunkId {
        self.thunk()
    }

    fn guards(&self, key: &Key) -> bool {
        !self.declared.is_empty() && name_in(key.as_bytes()) == Some(self.name)
    }

    /// A program submits it without arguments, and the next batch has `true`.
    fn evaluate(&self, arguments: &Value, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        let (stored, thunk) = (TABLES.get(evaluation, self.name)?, self.thunk());
        let is_batch = decode_value::<bool>(arguments).is_ok();
        let mut state = match stored.clone() {
            Some(state) if is_batch && self.is_entered_as(&state) => state,
            _ if is_batch => return Ok(()),
            stored => self.declare(evaluation, stored)?,
        };
        self.save_indexes(evaluation, &state)?;
        let mut until = evaluation.cost() + BATCH_COST;
        while state.building.is_some() && evaluation.cost() < until {
            self.advance(Self::build, evaluation, (&mut state, &mut until))?;
        }
        self.save_indexes(evaluation, &state)?;
        // A step that fails must not keep the database from opening, unless it has no row to fail
        // on.
        let may_migrate = is_batch || evaluation.scan(&range_of(self.name), 1, Direction::Forward)?.is_empty();
        while may_migrate && !state.is_settled() && evaluation.cost() < until {
            self.advance(Self::migrate, evaluation, (&mut state, &mut until))?;
        }
        let (job, next) = (catalog::job_of(self.name), evaluation.now().hlc.plus(PAUSE));
        match state.is_settled() {
            true => drop(evaluation.cancel(job)?),
            false => evaluation.schedule_as(job, next, (thunk, &true))?,
        }
        match stored.as_ref() == Some(&state) {
            true => Ok(()),
            false => TABLES.put(evaluation, self.name, &state),
        }
    }
}

impl Definition {
    /// Takes one step. With groups, the batch ends at a row that needs other keys than in the dry
    /// run, so a table that is written all the time is built too.
    fn advance(
        &self,
        step: fn(&Self, &mut Evaluation<'_>, &mut TableState) -> Result<(), Abort>,
        evaluation: &mut Evaluation<'_>,
        (state, until): (&mut TableState, &mut u64),
    ) -> Result<(), Abort> {
        if !evaluation.has_discovered() {
            return step(self, evaluation, state);
        }
        let before = state.clone();
        if !evaluation.unless_missed(|evaluation| step(self, evaluation, state))? {
            (*state, *until) = (before, 0);
        }
        Ok(())
    }

    /// Compares the definition with the catalog, and with the rows at both ends of the table.
    fn declare(&self, evaluation: &mut Evaluation<'_>, stored: Option<TableState>) -> Result<TableState, Abort> {
        let is_known = stored.as_ref().is_some_and(|stored| self.is_entered_as(stored));
        let state = self.applied_to(stored).map_err(Abort::Refused)?;
        for direction in [Direction::Forward, Direction::Backward]
            .into_iter()
            .filter(|_| !is_known)
        {
            for (row, value) in evaluation.scan(&range_of(self.name), ROWS_CHECKED / 2, direction)? {
                self.check_row(&row, &value).map_err(Abort::Refused)?;
            }
        }
        Ok(state)
    }

    fn save_indexes(&self, evaluation: &mut Evaluation<'_>, state: &TableState) -> Result<(), Abort> {
        if catalog::indexes_of(evaluation, self.name).unwrap_or_default() == state.indexes
            && catalog::is_registered(evaluation, self.name)
        {
            return Ok(());
        }
        TABLES.put(evaluation, self.name, state)?;
        evaluation.unindexed.take();
        match state.indexes.is_empty() {
            true => INDEXES.delete(evaluation, self.name),
            false => INDEXES.put(evaluation, self.name, &state.indexes),
        }
    }

    /// Takes a build a few rows or entries further: first it writes all rows again, and then it
    /// removes the entries that no row lists.
    fn build(&self, evaluation: &mut Evaluation<'_>, state: &mut TableState) -> Result<(), Abort> {
        let table = match state.to_clean.last() {
            _ if !state.is_cleaning => self.name,
            Some(index) => index,
            None => {
                self.end_build(state);
                return Ok(());
            }
        };
        let found = next_of(evaluation, table, &mut state.next)?;
        for (key, value) in &found {
            if state.is_cleaning {
                self.clean(evaluation, key, value, state)?;
            } else if let Err(abort) = self.rows.refresh(evaluation, key, value) {
                self.note_problem(evaluation, key, abort, state)?;
            }
        }
        state.building = state.building.map(|passed| passed + found.len() as u64);
        if state.next.is_none() && std::mem::replace(&mut state.is_cleaning, true) {
            state.to_clean.pop();
        }
        Ok(())
    }

    fn clean(
        &self,
        evaluation: &mut Evaluation<'_>,
        key: &Key,
        entry: &Value,
        state: &TableState,
    ) -> Result<(), Abort> {
        let is_kept = |index: &str| state.indexes.iter().any(|kept| kept.name == index);
        let is_needed = match owner_of(entry) {
            // Another table keeps entries in the same index.
            Some(owner) if name_in(owner.as_bytes()) != Some(self.name) => true,
            _ if !name_in(key.as_bytes()).is_some_and(is_kept) => false,
            Some(owner) => evaluation.get(&owner)?.is_some_and(|row| {
                Annexed::of(row.as_bytes()).is_none_or(|row| row.links().any(|listed| listed == *key))
            }),
            // It may belong to a row that the build could not write.
            None => !state.problems.is_empty(),
        };
        if is_needed { Ok(()) } else { evaluation.delete(key) }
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
            None if matches!(abort, Abort::Malformed(_)) => {
                format!("{} is not of the table's types", key_type.show(row))
            }
            None => return Err(abort),
        };
        if state.problems.len() < PROBLEMS_MAX {
            state.problems.push(problem);
        }
        Ok(())
    }

    /// A row with a problem has got none of its entries, so no new index is complete then.
    fn end_build(&self, state: &mut TableState) {
        state.building = None;
        if state.problems.is_empty() {
            state.indexes.iter_mut().for_each(|index| index.is_ready = true);
            (state.is_described, state.samples) = (true, self.samples.clone());
        }
    }

    /// Takes the first unfinished migration a few rows further.
    fn migrate(&self, evaluation: &mut Evaluation<'_>, state: &mut TableState) -> Result<(), Abort> {
        let Some(migration) = state.migrations.iter_mut().find(|migration| !migration.is_done) else {
            return Ok(());
        };
        let step = self.migrations.iter().find(|(name, _)| migration.name == *name);
        let (_, step) = step.expect("the catalog has no other unfinished migrations under this definition");
        for (row, _) in next_of(evaluation, self.name, &mut migration.next)? {
            // The step may have changed this row when it had the one before.
            if let Some(value) = evaluation.get(&row)? {
                step(evaluation, &row, &value)?;
                migration.rows += 1;
            }
        }
        migration.is_done = migration.next.is_none();
        Ok(())
    }
}

/// The next rows of a table from `next` on. It moves `next` behind them, or clears it at the end.
fn next_of(evaluation: &mut Evaluation<'_>, table: &str, next: &mut Option<Key>) -> Result<Vec<(Key, Value)>, Abort> {
    let all = range_of(table);
    let rest = next
        .take()
        .zip(all.end())
        .map(|(next, end)| KeyRange::new(next, end.clone()));
    let found = evaluation.scan(&rest.unwrap_or(all), ROWS_AT_ONCE, Direction::Forward)?;
    *next = found.get(ROWS_AT_ONCE - 1).map(|(last, _)| last.next());
    Ok(found)
}
