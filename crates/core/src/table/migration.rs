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
use super::maintenance::next_of;
use super::range_of;
use super::row_kinds::RowKinds;
use super::schema::Entry;
use crate::codec::{self, decode_value};
use crate::key::{Key, Value};
use crate::record::Rules;
use crate::thunk::{Direction, Evaluation};
use crate::transaction::Abort;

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
        let is_rehearsed = entry.is_rehearsed();
        let Entry { state, lineage, .. } = entry;
        let Some(migration) = state.migrations.iter_mut().find(|migration| !migration.is_done) else {
            return Ok(());
        };
        let (step, mut touched) = (self.step_of(migration), BTreeSet::new());
        for (row, _) in next_of(evaluation, self.name, &mut migration.next)? {
            // The step may have changed this row when it had the one before.
            if let Some(value) = evaluation.get(&row)? {
                evaluation.with_privilege(false, |evaluation| {
                    evaluation.taking(&mut touched, |evaluation| {
                        if !is_rehearsed {
                            return step(evaluation, &row, &value);
                        }
                        let step = (migration.name.as_str(), step);
                        self.run_step(evaluation, step, (&row, &value), &mut lineage.rehearsed)
                    })
                })?;
                migration.rows += 1;
            }
        }
        migration.is_done = migration.next.is_none();
        if migration.is_done {
            lineage.rehearsed = RowKinds::default();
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
