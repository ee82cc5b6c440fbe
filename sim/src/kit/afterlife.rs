//! The afterlife of a run: its database is rebuilt, perhaps with other groups, or restored to an
//! earlier moment. The same clients, workers and feed go on with the new one, under the same checks.

use std::cell::RefCell;
use std::rc::Rc;

use plimsoll::groups::GroupMap;
use plimsoll::key::{Key, Value};
use plimsoll::time::Timestamp;
use plimsoll_core::key::history;
use plimsoll_core::thunk::administer::{Administer, SortedBatch};
use plimsoll_core::thunk::protected::is_protected;
use plimsoll_core::thunk::{Registry, Restoring};
use plimsoll_engine::engine::restores::IMPORTING;
use plimsoll_workload::random::Seed;

use super::replay::{Outcomes, Replay};
use super::scripts::Drawn;
use super::seed::SeedRun;
use super::seen::Sight;
use super::state::Entries;
use super::{Kit, drawn};
use crate::clock::START_UNIX_MS;
use crate::scenario::{GroupsConfig, Problem, Scenario};
use crate::world::afterlife::Rebuilt;
use crate::world::consumer::Sink;

/// So many rows go into one transaction, as in a real restore.
const ROWS_AT_ONCE: usize = 500;

/// What a run leaves behind.
#[derive(Default)]
pub(super) struct Remains {
    pub(super) sink: Rc<RefCell<Sink>>,
    /// The last rebuild that has lost nothing.
    pub(super) rebuilt: Option<Rebuilt>,
    /// Snapshots of the whole database from times at which it had the tables of the first program.
    pub(super) backups: Vec<Entries>,
}

/// What an afterlife begins with.
pub(super) struct Origin {
    /// How much later than the first run it begins.
    pub(super) later_us: u64,
    pub(super) sink: Rc<RefCell<Sink>>,
    pub(super) data: Data,
}

pub(super) enum Data {
    Rebuilt(Rebuilt),
    Backup(Entries),
}

impl Origin {
    pub(super) fn rebuilt(&self) -> Option<&Rebuilt> {
        match &self.data {
            Data::Rebuilt(rebuilt) => Some(rebuilt),
            Data::Backup(_) => None,
        }
    }
}

/// What was seen of the whole database while it had the tables of the first program, into which it
/// is restored.
pub(super) fn backups(replay: &Replay<'_>, outcomes: &Outcomes) -> Vec<Entries> {
    let tables = |registry: &Registry| Vec::from_iter(registry.tables().map(|table| table.thunk()));
    let first = tables(&replay.registries[0]);
    let is_alike = |build| {
        let mut registries = replay.registries.iter();
        registries.any(|registry| registry.build() == Some(build) && tables(registry) == first)
    };
    let fits = |sight: &&Sight| {
        let switch = outcomes.switches.iter().rfind(|(switched, _)| *switched <= sight.at);
        replay.seen.prepared <= Some(Timestamp::last_at(sight.at)) && switch.is_some_and(|(_, build)| is_alike(*build))
    };
    // Those of the end have nothing under way.
    let (end, sights) = (outcomes.order.last().map(|(at, _)| at.hlc), &replay.seen.sights);
    let earlier = sights.iter().filter(|sight| Some(sight.at) < end);
    Vec::from_iter(earlier.filter(fits).map(|sight| sight.entries.clone()))
}

/// The transactions that load a backup. Jobs and actions wait until the last of them.
pub(super) fn restore(backup: &Entries, scenario: &Scenario) -> Vec<Drawn> {
    let marker = |value: Option<Value>| vec![(Key::from(Restoring::UNFINISHED), value)];
    // The backup has the history of its rows, to which loading them must add nothing.
    let has_history = backup.keys().any(history::contains);
    let (with_history, others): (Vec<_>, Vec<_>) = backup
        .iter()
        .map(|(key, row)| (key.clone(), row.value.clone()))
        .partition(|(key, _)| history::contains(key) || has_history && !is_protected(key));
    let takes_sorted = !scenario.features.upgrade && scenario.world.first_level.is_none();
    let (sorted, others): (Vec<_>, Vec<_>) = others
        .into_iter()
        .partition(|(key, _)| takes_sorted && !is_protected(key));
    let others = Vec::from_iter(others.into_iter().map(|(key, value)| (key, Some(value))));
    let mut steps = vec![Administer::Load(marker(Some(IMPORTING.into())))];
    let chunks = with_history.chunks(ROWS_AT_ONCE);
    steps.extend(chunks.map(|rows| Administer::LoadHistory(rows.to_vec())));
    let batches = sorted.chunks(ROWS_AT_ONCE).map(SortedBatch::of);
    steps.extend(batches.map(Administer::LoadSorted));
    steps.extend(others.chunks(ROWS_AT_ONCE).map(|rows| Administer::Load(rows.to_vec())));
    steps.push(Administer::Load(marker(None)));
    Vec::from_iter(steps.iter().map(drawn))
}

impl Kit {
    /// For half of the seeds, the groups that rebuilds give the database instead of its own, and
    /// their map. `None` among them stands for a database without groups.
    pub(super) fn regrouped(&self, scenario: &Scenario, seed: u64) -> Option<(Option<GroupsConfig>, GroupMap)> {
        let mut random = Seed(seed).stream("kit.regroup");
        if scenario.kit.afterlife.is_none() || random.chance(0.5) {
            return None;
        }
        let count = 1 + random.below(4) as u32;
        let old = scenario.world.groups.clone().unwrap_or_default();
        let mut next = scenario.clone();
        next.faults = Default::default();
        next.world.groups = (count > 1).then(|| GroupsConfig {
            count,
            members: old.members.iter().cycle().take(count as usize).cloned().collect(),
            place: Vec::new(),
            spans: Vec::new(),
            ..old
        });
        // The nodes of the scenario may not suit these groups.
        let map = match self.placed(&next).check().ok()?.layout() {
            Some(layout) => layout.map().clone(),
            None => GroupMap::new(1, []).expect("one group is possible"),
        };
        Some((next.world.groups, map))
    }

    /// Runs the afterlife of `run`, and adds its verdicts to that.
    pub(super) fn live_on(
        &self,
        scenario: &Scenario,
        seed: u64,
        run: &mut SeedRun,
        mut remains: Remains,
    ) -> Result<(), Vec<Problem>> {
        let mut random = Seed(seed).stream("kit.afterlife");
        let count = remains.backups.len() as u64;
        let backup = (count > 0).then(|| remains.backups.swap_remove(random.below(count) as usize));
        let mut scenario = scenario.clone();
        let (kind, data) = match (remains.rebuilt, backup) {
            (Some(rebuilt), backup) if backup.is_none() || random.chance(0.5) => match &rebuilt.regrouped_sink {
                Some(sink) => {
                    remains.sink = Rc::clone(sink);
                    (scenario.world.groups, _) = self.regrouped(&scenario, seed).expect("the rebuild has had its map");
                    ("regrouped", Data::Rebuilt(rebuilt))
                }
                None => ("rebuilt", Data::Rebuilt(rebuilt)),
            },
            (_, Some(backup)) => ("restored", Data::Backup(backup)),
            (_, None) => {
                run.faults.insert("afterlife-left-out".to_owned(), 1);
                return Ok(());
            }
        };
        // A wrong clock may have carried the first cluster's time ahead.
        let stored_ms = match &data {
            Data::Rebuilt(rebuilt) => rebuilt.bound.unix_millis().saturating_sub(START_UNIX_MS),
            Data::Backup(rows) => {
                // Only a history keeps its timestamps through a restore.
                let entries = rows.iter().filter(|(key, _)| history::contains(key));
                let last = entries.map(|(_, entry)| entry.timestamp.hlc.unix_millis()).max();
                last.unwrap_or(0).saturating_sub(START_UNIX_MS)
            }
        };
        let origin = Origin {
            later_us: (stored_ms.max(run.virtual_us / 1_000) + 1_000) * 1_000,
            sink: remains.sink,
            data,
        };
        let (after, _) = self.live(&scenario, random.bits(), None, Some(&origin))?;

        run.faults.insert(format!("afterlife-{kind}"), 1);
        run.committed += after.committed;
        let renamed = after.verdicts.into_iter();
        run.verdicts
            .extend(renamed.map(|(check, verdict)| (format!("{check} of the {kind} database"), verdict)));
        Ok(())
    }
}
