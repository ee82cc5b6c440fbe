//! Keeps the catalog in line with a node's tables, and wakes the jobs that wait for a new build.
//!
//! A node declares each table at its start, and again whenever the catalog differs, as after a
//! restore or an import. Its handle does the reads and submissions.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::executor::Answer;
use plimsoll_core::query::{Query, ReadMode, Scan};
use plimsoll_core::schedule::FAILURES;
use plimsoll_core::table::Definition;
use plimsoll_core::table::catalog::{TABLES, TableState};
use plimsoll_core::thunk::administer::Administer;
use plimsoll_core::thunk::build::Active;
use plimsoll_core::thunk::{Level, RESERVED_PREFIX, Registry, Restoring};

/// The pauses between two looks at the catalog, with and without tables.
const LOOK_AGAIN: Duration = Duration::from_millis(200);
const IDLE_AGAIN: Duration = Duration::from_secs(1);
/// Any further jobs wait for the end of their backoff.
const WOKEN_MAX: usize = 256;
/// The level from which the catalog has the rules of indexes.
const INDEX_RULES: Level = Level::new(7);

/// What a node has to do next. If that fails, it just asks for the next chore.
#[derive(Debug)]
pub enum Chore<'a> {
    /// Read this, and pass the rows to [`Upkeep::on_rows`].
    Read(ReadMode, Query),
    /// Declare the table, and pass the result to [`Upkeep::on_declared`].
    Declare(&'a Definition),
    /// Submit this, and call [`Upkeep::on_woken`] when it has ended.
    Wake(Administer),
    /// Wait so long.
    Rest(Duration),
}

/// The decisions of one process about its tables and failed jobs.
#[derive(Debug)]
pub struct Upkeep {
    registry: Arc<Registry>,
    /// By the order of the registry's tables.
    declared: Vec<Declared>,
    /// The tables that this round has yet to declare, with what the catalog has of them.
    due: VecDeque<(usize, Option<Box<TableState>>)>,
    stage: Stage,
    /// Whether the last read of the marker has found a restore under way.
    is_restoring: bool,
    /// How many switches there were when this round began, and when the jobs were last woken.
    switches: u32,
    woken_after: Option<u32>,
    /// The level of the cluster, once the node has told it.
    level: Option<Level>,
}

/// How the last declaration of a table has ended.
#[derive(Clone, Debug)]
enum Declared {
    Never,
    Entered,
    RefusedOver(Option<Box<TableState>>),
}

/// The last chore, or what its result has led to.
#[derive(Debug)]
enum Stage {
    Rest,
    Catalog,
    Marker,
    MayDeclare,
    Declaration,
    Failures,
    MayWake(Administer),
    Wake,
}

impl Upkeep {
    /// The upkeep of a process that has just started.
    pub fn new(registry: Arc<Registry>) -> Self {
        Self {
            declared: vec![Declared::Never; registry.tables().count()],
            registry,
            due: VecDeque::new(),
            stage: Stage::Rest,
            is_restoring: false,
            switches: 0,
            woken_after: None,
            level: None,
        }
    }

    /// The next chore. `active` is the last switch that the node knows, and `is_dropped` tells the
    /// tables that its own program has dropped.
    pub fn next(&mut self, active: Option<&Active>, is_dropped: impl Fn(&str) -> bool) -> Chore<'_> {
        // The catalog has the definitions of the active build.
        let is_active = active.is_none_or(|active| Some(active.build) == self.registry.build());
        let registry = &*self.registry;
        match std::mem::replace(&mut self.stage, Stage::Rest) {
            _ if !is_active => return self.rest(),
            Stage::Rest => {
                self.switches = active.map_or(0, |active| active.switches);
                self.due.clear();
                if !self.declared.is_empty() {
                    self.stage = Stage::Catalog;
                    let keys = registry.tables().map(|table| TABLES.key(table.name()));
                    return Chore::Read(ReadMode::Snapshot, Query::keys(keys));
                }
            }
            Stage::Catalog => {}
            Stage::Marker | Stage::Declaration => drop(self.due.pop_front()),
            Stage::MayDeclare => {
                self.stage = Stage::Declaration;
                return Chore::Declare(table(registry, self.due[0].0));
            }
            Stage::MayWake(wake) => {
                self.stage = Stage::Wake;
                return Chore::Wake(wake);
            }
            Stage::Failures | Stage::Wake => return self.rest(),
        }
        let is_gone = |(index, _): &mut (usize, _)| is_dropped(table(registry, *index).name());
        while self.due.pop_front_if(is_gone).is_some() {}
        if !self.due.is_empty() {
            // A restore brings a catalog of its own.
            self.stage = Stage::Marker;
            // A strict read counts as another client at the gate, and would limit the restore to a
            // share of the worker. So its end is awaited in snapshots.
            let mode = if self.is_restoring {
                ReadMode::Snapshot
            } else {
                ReadMode::Strict
            };
            return Chore::Read(mode, Query::keys([Restoring::UNFINISHED.into()]));
        }
        match failed_jobs(registry).filter(|_| self.woken_after != Some(self.switches)) {
            Some(query) => {
                self.stage = Stage::Failures;
                Chore::Read(ReadMode::Snapshot, query)
            }
            None => self.rest(),
        }
    }

    fn rest(&self) -> Chore<'static> {
        Chore::Rest(if self.declared.is_empty() {
            IDLE_AGAIN
        } else {
            LOOK_AGAIN
        })
    }

    /// Takes what the last read has found.
    ///
    /// # Panics
    ///
    /// Panics if the last chore was no read.
    pub fn on_rows(&mut self, found: &Answer) {
        match self.stage {
            Stage::Catalog => {
                for (index, (table, row)) in self.registry.tables().zip(&found.keys).enumerate() {
                    let key = TABLES.key(table.name());
                    let Ok(stored) = row
                        .as_ref()
                        .map(|row| TABLES.decode_value(&key, &row.value))
                        .transpose()
                    else {
                        continue;
                    };
                    let stored = stored.map(Box::new);
                    let is_done = match &self.declared[index] {
                        Declared::Never => false,
                        Declared::Entered => stored.as_ref().is_some_and(|state| table.is_adopted_in(state)),
                        Declared::RefusedOver(before) => *before == stored,
                    };
                    self.due.extend((!is_done).then_some((index, stored)));
                }
            }
            Stage::Marker => {
                // A snapshot may predate the marker, so only a strict read allows a declaration.
                let was_strict = !self.is_restoring;
                self.is_restoring = found.keys[0].is_some();
                if was_strict && !self.is_restoring {
                    self.stage = Stage::MayDeclare;
                }
            }
            Stage::Failures => match waking(found) {
                Some(wake) => self.stage = Stage::MayWake(wake),
                None => self.on_woken(),
            },
            _ => panic!("{:?} reads nothing", self.stage),
        }
    }

    /// Takes the end of the last declaration: whether the catalog has accepted the definition.
    pub fn on_declared(&mut self, is_entered: bool) {
        let (index, stored) = self.due[0].clone();
        self.declared[index] = if is_entered {
            Declared::Entered
        } else {
            Declared::RefusedOver(stored)
        };
    }

    /// Whether the node is to tell the cluster's level before the next chore.
    pub fn awaits_level(&self) -> bool {
        matches!(self.stage, Stage::Rest)
            && self.level.is_none_or(|level| level < INDEX_RULES)
            && self.registry.tables().any(Definition::has_index_rules)
    }

    /// Takes that level. An upgrade switches to the new build before it raises the level, so the
    /// tables must then be declared again for the catalog to get their rules.
    pub fn on_level(&mut self, level: Level) {
        let was_below = self.level.replace(level).is_none_or(|before| before < INDEX_RULES);
        if was_below && level >= INDEX_RULES {
            self.declared.fill(Declared::Never);
        }
    }

    /// Notes that the failed jobs need nothing more until the next switch.
    pub fn on_woken(&mut self) {
        self.woken_after = Some(self.switches);
    }
}

fn table(registry: &Registry, index: usize) -> &Definition {
    registry.tables().nth(index).expect("a registry keeps its tables")
}

/// The read of the jobs that have failed; `None` if the program has no thunks that could run them.
pub fn failed_jobs(registry: &Registry) -> Option<Query> {
    let has_thunks = registry.ids().any(|thunk| !thunk.name.starts_with(RESERVED_PREFIX));
    has_thunks.then(|| Query {
        keys: Vec::new(),
        ranges: vec![Scan::forward(FAILURES.all(), WOKEN_MAX)],
    })
}

/// The call that ends the backoff of the jobs that [`failed_jobs`] has found, since this build may
/// be the one that can run them.
pub fn waking(found: &Answer) -> Option<Administer> {
    let rows = found.ranges.iter().flatten();
    let failures = rows.filter_map(|(key, row)| FAILURES.decode_row(key, &row.value).ok());
    let waiting = Vec::from_iter(failures.filter_map(|(id, failure)| failure.will_retry.then_some(id)));
    (!waiting.is_empty()).then_some(Administer::Wake(waiting))
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_core::key::Value;
    use plimsoll_core::table::Table;
    use plimsoll_core::time::{Hlc, Timestamp};
    use plimsoll_core::transaction::Versioned;

    /// Runs one round over an empty catalog. Returns the mode in which the marker was read, and
    /// whether the table was declared.
    fn round(upkeep: &mut Upkeep, has_marker: bool) -> (Option<ReadMode>, bool) {
        let (mut marker_mode, mut has_declared) = (None, false);
        loop {
            match upkeep.next(None, |_| false) {
                Chore::Read(mode, query) => {
                    let is_marker = query == Query::keys([Restoring::UNFINISHED.into()]);
                    marker_mode = marker_mode.or(is_marker.then_some(mode));
                    let row = (is_marker && has_marker).then(|| Versioned {
                        timestamp: Timestamp::last_at(Hlc::ZERO),
                        value: Value::new(""),
                    });
                    upkeep.on_rows(&Answer {
                        keys: vec![row],
                        ranges: Vec::new(),
                    });
                }
                Chore::Declare(_) => has_declared = true,
                Chore::Wake(_) => unreachable!("no job has failed"),
                Chore::Rest(_) => return (marker_mode, has_declared),
            }
        }
    }

    #[test]
    fn the_end_of_a_restore_is_awaited_in_snapshots_and_confirmed_strictly() {
        let mut registry = Registry::with_builtins();
        registry.table(Table::<u64, u64>::new("numbers")).unwrap();
        let mut upkeep = Upkeep::new(Arc::new(registry));
        assert_eq!(round(&mut upkeep, true), (Some(ReadMode::Strict), false));
        assert_eq!(round(&mut upkeep, true), (Some(ReadMode::Snapshot), false));
        assert_eq!(round(&mut upkeep, false), (Some(ReadMode::Snapshot), false));
        assert_eq!(round(&mut upkeep, false), (Some(ReadMode::Strict), true));
    }
}
