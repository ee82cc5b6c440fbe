//! Migrations: steps that run once over all rows of a table.
//!
//! Unless it is online, a migration is one long transaction with locks on tables. It takes its own
//! table at the declaration, and any other when a step first touches it. The program's calls wait
//! for those, and one migration runs at a time. Tests: `tests/table/waiting.rs`, and under faults
//! `sim/tests/tables.rs`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use super::catalog::{self, MigrationState, TABLES, TableState};
use super::definition::{Definition, ForRow};
use super::index_rules::within;
use super::maintenance::{next_of, rest_of};
use super::range_of;
use super::row_kinds::RowKinds;
use super::schema::{Entry, Lineage, Unsaved};
use crate::codec::{self, decode_value};
use crate::key::{Key, Value};
use crate::limits::{ACCESS_COST, ENTRY_COST};
use crate::record::Rules;
use crate::thunk::{Direction, Evaluation, Portion};
use crate::transaction::Abort;

const STORED_AT_ONCE: Portion = Portion {
    entries: 64,
    bytes: 256 << 10,
};

/// Reading and writing a row that was just scanned takes far less time than its cost says. So that
/// much for each row does not count towards the end of a batch, which has at most so many rows.
const OWN_ROW_COST: u64 = 2 * ACCESS_COST as u64;
const BATCH_ROWS_MAX: u64 = 1_024;

/// What every call of a program needs to know of a table with migrations.
struct Progress {
    known: Vec<String>,
    taken: BTreeSet<String>,
}

/// Adds the tables for which calls wait because of these `migrations` of `table`.
pub(crate) fn add_taken(
    evaluation: &Evaluation<'_>,
    table: &'static str,
    migrations: &[&str],
    awaited: &mut BTreeSet<String>,
) {
    let Some(progress) = progress_of(evaluation, table) else {
        return;
    };
    awaited.extend(progress.taken.iter().cloned());
    // A restore has brought an older catalog, and the nodes are about to declare the table. A
    // record without a build may be one that an earlier program has logged.
    let is_known = |name: &&str| progress.known.iter().any(|known| known == name);
    if evaluation.is_marked && !migrations.iter().all(is_known) {
        awaited.insert(table.to_owned());
    }
}

/// A table's row of the catalog is large, so a thread remembers the last one that it has decoded.
fn progress_of(evaluation: &Evaluation<'_>, table: &'static str) -> Option<Rc<Progress>> {
    type Decoded = (&'static str, Key, Option<(Value, Rc<Progress>)>);
    thread_local! {
        static DECODED: RefCell<Vec<Decoded>> = const { RefCell::new(Vec::new()) };
    }
    DECODED.with_borrow_mut(|decoded| {
        let place = decoded.iter().position(|(name, ..)| *name == table).unwrap_or_else(|| {
            decoded.push((table, TABLES.key(table), None));
            decoded.len() - 1
        });
        let (_, key, last) = &mut decoded[place];
        let stored = evaluation.catalog(key)?;
        let is_same = |known: &Value| std::ptr::eq(known.as_bytes(), stored.as_bytes()) || *known == stored;
        if let Some((_, progress)) = last.as_ref().filter(|(known, _)| is_same(known)) {
            return Some(Rc::clone(progress));
        }
        let Entry { state, lineage, .. } = Entry::unpack(decode_value(&stored).ok()?);
        let progress = Rc::new(Progress {
            known: state.migrations.into_iter().map(|migration| migration.name).collect(),
            taken: lineage.taken,
        });
        *last = Some((stored, Rc::clone(&progress)));
        Some(progress)
    })
}

/// The migration that has changed some rows and not all.
fn under_way(state: &TableState) -> Option<&MigrationState> {
    let mut all = state.migrations.iter();
    all.find(|migration| !migration.is_done && migration.rows > 0)
}

impl Definition {
    /// The names of the migrations for which calls wait.
    #[doc(hidden)]
    pub fn awaited_migrations(&self) -> Vec<&'static str> {
        let awaited = self.migrations.iter().filter(|_| !self.is_online);
        awaited.map(|(name, _)| *name).collect()
    }

    fn takes_tables(&self) -> bool {
        !self.is_online && codec::follows(Rules::Level7)
    }

    fn step_of(&self, migration: &MigrationState) -> &ForRow {
        let found = self.migrations.iter().find(|(name, _)| migration.name == *name);
        let (_, step) = found.expect("the catalog has no other unfinished migrations under this definition");
        step
    }

    /// An unfinished migration that the definition lacks is suspended, and goes on when it returns.
    /// That is refused once it has changed rows under its locks.
    pub(super) fn plan_migrations(
        &self,
        state: &mut TableState,
        suspended: &mut Vec<MigrationState>,
        taken: &mut BTreeSet<String>,
    ) -> Result<(), String> {
        let is_dropped =
            |known: &MigrationState| !known.is_done && self.migrations.iter().all(|(name, _)| known.name != *name);
        if let Some(begun) = under_way(state).filter(|begun| is_dropped(begun) && !taken.is_empty()) {
            return Err(format!(
                "migration {} has passed {} rows of table {} and not the others; keep it in the program until it has \
                 ended, and correct its step if that fails",
                begun.name, begun.rows, self.name
            ));
        }
        suspended.extend(state.migrations.extract_if(.., |known| is_dropped(known)));
        for (name, _) in &self.migrations {
            if state.migrations.iter().all(|known| known.name != *name) {
                let resumed = suspended.extract_if(.., |known| known.name == *name).next();
                state.migrations.push(resumed.unwrap_or(MigrationState {
                    name: (*name).to_owned(),
                    rows: 0,
                    is_done: false,
                    next: None,
                }));
            }
        }
        if under_way(state).is_none() {
            taken.clear();
        }
        if self.takes_tables() && state.migrations.iter().any(|migration| !migration.is_done) {
            taken.insert(self.name.to_owned());
        }
        Ok(())
    }

    /// Tries the steps of the migrations that have not begun on the table's first row, without any
    /// effect. So the tables that they fill are taken before a call can find them empty, and a step
    /// that is not deterministic for that row keeps the program from being deployed.
    pub(super) fn rehearse_migration(&self, evaluation: &mut Evaluation<'_>, entry: &mut Entry) -> Result<(), Abort> {
        let Entry { state, lineage, .. } = entry;
        if !codec::follows(Rules::Level7) {
            return Ok(());
        }
        let has_not_begun = |migration: &&MigrationState| !migration.is_done && migration.rows == 0;
        for migration in state.migrations.iter().filter(has_not_begun) {
            let Some((row, value)) = evaluation.scan(&range_of(self.name), 1, Direction::Forward)?.pop() else {
                break;
            };
            let step = (migration.name.as_str(), self.step_of(migration));
            let mut touched = BTreeSet::new();
            // A step that fails does so again in its first batch, which reports that.
            evaluation.with_privilege(false, |evaluation| {
                evaluation.taking(&mut touched, |evaluation| {
                    self.rehearse_step(evaluation, step, (&row, &value))
                })
            })?;
            if self.takes_tables() {
                lineage.taken.extend(touched);
            }
        }
        Ok(())
    }

    /// Whether this table's next migration must not begin, because that of another table has.
    pub(super) fn awaits_other_migration(&self, evaluation: &Evaluation<'_>, entry: &Entry) -> bool {
        let Some(manifest) = evaluation.manifest else {
            return false;
        };
        let is_next = entry.state.migrations.iter().any(|migration| !migration.is_done);
        if !is_next || !self.takes_tables() || under_way(&entry.state).is_some() {
            return false;
        }
        let mut others = manifest.migrating.iter().filter(|(table, _)| *table != self.name);
        others.any(|(table, _)| catalog::state_of(evaluation, table).is_some_and(|state| under_way(&state).is_some()))
    }

    /// Takes the first unfinished migration a few rows further.
    pub(super) fn migrate(&self, evaluation: &mut Evaluation<'_>, entry: &mut Entry) -> Result<(), Abort> {
        self.migrate_by(evaluation, entry, &mut |evaluation, stepper| {
            for (row, _) in next_of(evaluation, self.name, &mut stepper.migration.next)? {
                // The step may have changed this row when it had the one before.
                if let Some(value) = evaluation.get(&row)? {
                    stepper.step(evaluation, &row, &value)?;
                }
            }
            Ok(())
        })
    }

    /// The same until the cost reaches `until`, for a batch that has not written the table yet. It
    /// reads many stored rows at once, so it stops when a step has written ahead of its own row.
    pub(super) fn migrate_stored(
        &self,
        evaluation: &mut Evaluation<'_>,
        entry: &mut Entry,
        until: &mut u64,
    ) -> Result<(), Abort> {
        assert!(entry.is_rehearsed(), "only then are the writes of a step known");
        self.migrate_by(evaluation, entry, &mut |evaluation, stepper| {
            let rows_max = stepper.migration.rows + BATCH_ROWS_MAX;
            loop {
                let rest = rest_of(self.name, &mut stepper.migration.next);
                // A row counts when its turn comes, or a large one would end the batches before it.
                let found = evaluation.free_of_charge(|evaluation| evaluation.portion(&rest, STORED_AT_ONCE))?;
                for one @ (row, stored) in &found {
                    stepper.step(evaluation, row, &stored.value)?;
                    evaluation.raise_cost_limit(OWN_ROW_COST);
                    *until = (*until + OWN_ROW_COST).saturating_sub((ENTRY_COST + Portion::bytes_of(one)) as u64);
                    if stepper.migration.rows == rows_max {
                        *until = 0;
                    }
                    if stepper.has_written_ahead || evaluation.cost() >= *until {
                        stepper.migration.next = Some(row.next());
                        return Ok(());
                    }
                }
                let Some((last, _)) = found.last().filter(|_| STORED_AT_ONCE.is_filled_by(&found)) else {
                    return Ok(());
                };
                stepper.migration.next = Some(last.next());
            }
        })
    }

    /// `pass` takes the step over some rows, and clears the migration's position at the end.
    fn migrate_by(&self, evaluation: &mut Evaluation<'_>, entry: &mut Entry, pass: Pass<'_>) -> Result<(), Abort> {
        let is_rehearsed = entry.is_rehearsed();
        let Entry { state, lineage, .. } = entry;
        let Some(migration) = state.migrations.iter_mut().find(|migration| !migration.is_done) else {
            return Ok(());
        };
        if migration.next.is_none() && !lineage.unsaved.samples.is_empty() {
            lineage.unsaved.saved_by = Some(migration.name.clone());
        }
        let mut stepper = Stepper {
            table: self,
            step: self.step_of(migration),
            migration,
            lineage,
            is_rehearsed,
            has_written_ahead: false,
        };
        let mut touched = BTreeSet::new();
        evaluation.with_privilege(false, |evaluation| {
            evaluation.taking(&mut touched, |evaluation| pass(evaluation, &mut stepper))
        })?;
        migration.is_done = migration.next.is_none();
        if migration.is_done {
            lineage.rehearsed = RowKinds::default();
            if lineage.unsaved.saved_by.as_ref() == Some(&migration.name) {
                lineage.unsaved = Unsaved::default();
            }
        }
        if state.migrations.iter().all(|migration| migration.is_done) {
            lineage.taken.clear();
        } else if self.takes_tables() {
            lineage.taken.extend(touched);
            lineage.taken.insert(self.name.to_owned());
        }
        Ok(())
    }
}

type Pass<'a> = &'a mut dyn FnMut(&mut Evaluation<'_>, &mut Stepper<'_>) -> Result<(), Abort>;

/// Runs the step of one migration for row after row.
struct Stepper<'a> {
    table: &'a Definition,
    step: &'a ForRow,
    migration: &'a mut MigrationState,
    lineage: &'a mut Lineage,
    is_rehearsed: bool,
    /// Whether a rehearsed step has written a key of the table behind that of its row.
    has_written_ahead: bool,
}

impl Stepper<'_> {
    fn step(&mut self, evaluation: &mut Evaluation<'_>, row: &Key, value: &Value) -> Result<(), Abort> {
        if self.is_rehearsed {
            self.rehearsed_step(evaluation, row, value)?;
        } else {
            (self.step)(evaluation, row, value)?;
        }
        self.migration.rows += 1;
        let unsaved = &mut self.lineage.unsaved;
        if unsaved.saved_by.is_some() && !self.table.is_saved(evaluation, row) {
            unsaved.saved_by = None;
        }
        Ok(())
    }

    /// Repeats the step for the first row of each kind, see [`rehearsal`](super::rehearsal).
    fn rehearsed_step(&mut self, evaluation: &mut Evaluation<'_>, row: &Key, value: &Value) -> Result<(), Abort> {
        let (table, step) = (self.table, self.step);
        let is_ahead = |key: &Key| key > row && within(table.name, key.as_bytes()).is_some();
        let is_kept = evaluation.tentatively(
            |evaluation| step(evaluation, row, value),
            |evaluation, writes| {
                self.has_written_ahead |= evaluation.last_written(writes).any(is_ahead);
                !self.lineage.rehearsed.insert(value, evaluation.own_write(row), writes)
            },
        )?;
        if is_kept {
            return Ok(());
        }
        // An error is rehearsed too, because other replicas may not have got it.
        table.rehearse_step(evaluation, (&self.migration.name, step), (row, value))?;
        step(evaluation, row, value)
    }
}
