//! Opens what a crash has left on a disk, and checks it against what was reported durable.

use std::collections::BTreeMap;
use std::sync::Arc;

use plimsoll_core::groups::{GroupId, GroupSet};
use plimsoll_engine::engine::{LogWriter, Opening, Reader, Shape, Worker, enable_healing};
use plimsoll_engine::replica::inspection::{Depth, Inspection};
use plimsoll_engine::replica::repair::repair_versions;
use plimsoll_engine::replica::{DiskState, Identity, Repair, Seed};
use plimsoll_protocol::config::Membership;
use plimsoll_protocol::{LogEntry, Recovered};
use plimsoll_store::StoreError;
use plimsoll_store::disk;
use plimsoll_store::patient::patient;

use plimsoll::time::Hlc;

use super::super::afterlife::copy_versions;
use super::super::journal::Results;
use super::super::section::{Section, Sections};
use super::{Bounds, POLICY, RUN_BYTES, SEGMENTS, STATE, Storage, Stores};

/// The name of a repair in the counts of faults.
const VERSIONS_DROPPED: &str = "disk-versions-dropped";

/// The name of a start after damage in the flushed part of the log.
const LOG_PASSED: &str = "disk-flushed-log-passed";

/// What was found on a disk.
pub(in crate::world) struct Found {
    pub(in crate::world) stores: Stores,
    pub(in crate::world) recovered: Recovered,
    /// Entries that are durable although the log had not reported that.
    pub(in crate::world) unsaid: Vec<LogEntry>,
    /// The bound of a snapshot that is installed although that was not reported.
    pub(in crate::world) installed: Bounds,
    /// Up to where versions stand for the records of a log that was damaged, so that peers get a
    /// snapshot instead (I-14).
    pub(in crate::world) covered: Bounds,
    /// Whether the versions were damaged and must be evaluated again.
    pub(in crate::world) are_versions_lost: bool,
    /// Whether the log has taken a flipped bit in its last sync for a torn write. The disk is then
    /// as good as an older copy of itself.
    pub(in crate::world) is_older: bool,
}

/// Why a node does not start with its disk.
pub(in crate::world) enum Trouble {
    /// An error that may pass: no space, or an error of the disk.
    Passing,
    /// Bits of its disk are damaged, so the node may not go on as the same member.
    Damaged,
    /// An error that must never happen.
    Broken(String),
}

impl Storage {
    /// Opens what is on the disk, as a real node does. Checks that everything is there that was
    /// reported durable. The journal takes over the `inherited` results.
    pub(in crate::world) fn open(&mut self, inherited: Results) -> Result<Found, Trouble> {
        if self.are_versions_lost {
            tracing::debug!("a start has failed after the versions were lost; trying again");
        }
        let disk = patient(self.disk.clone(), self.pauses.clone());
        self.open_identity(&*disk)?;
        let (opening, mut states) = self.open_states(&disk)?;
        let opened = opening.log((&disk, self.id), (SEGMENTS, RUN_BYTES), &mut |_, _| {});
        let (mut log, mut recovered) = opened.map_err(|error| self.judge(error))?;
        if std::mem::take(&mut self.is_seeded) {
            Seed::sow(&*disk, &mut log, &mut recovered).map_err(|error| self.judge(error))?;
        }
        for (group, state) in &states {
            state
                .check_reach(log.needs_versions(*group))
                .map_err(|error| Trouble::Broken(error.to_string()))?;
        }
        if opening.passes_damage() {
            if !self.is_rotten {
                return Err(Trouble::Broken(
                    "the log is damaged, though no bit was flipped".to_owned(),
                ));
            }
            *self.happened.entry(LOG_PASSED).or_default() += 1;
            let checked = self.logged.pass_damage(log.log(), &self.flushed, &recovered);
            checked.map_err(Trouble::Broken)?;
        }
        let is_older = self.logged.forget_last_sync(log.log());
        let unsaid = self.logged.compare(log.log(), self.pruning).map_err(Trouble::Broken)?;
        self.logged.add(unsaid.clone(), log.log());
        let mut installed = std::mem::take(&mut self.installing);
        installed.retain(|group, bound| self.flushed(*group) == *bound);
        // Lost versions stand for everything up to their bound, as a snapshot does.
        installed.extend(opening.lost.keys().map(|group| (*group, self.flushed(*group))));
        self.flushing = None;
        self.pruning = None;
        let notes = self.notes.open(
            (
                states.values().map(DiskState::flushed).min().unwrap_or_default(),
                recovered.ceiling(),
            ),
            inherited,
        );
        notes.complete(&mut recovered);
        let root = states.remove(&GroupId::ROOT).expect("it was opened first");
        let mut worker = enable_healing(Worker::noting(self.node, root, POLICY, notes), &log);
        if let Some(layout) = self.layout.clone() {
            let grouped = worker.with_groups(&layout, states);
            let moving = grouped.and_then(|worker| worker.moving(Box::new(Sections(disk, STATE))));
            worker = moving.map_err(|error| self.judge(error))?;
        }
        if let Some(budget) = self.budget {
            self.disk.tell_space();
            worker = worker.within(budget);
        }
        let damaged = self.flushed.iter().filter(|_| self.happened.contains_key(LOG_PASSED));
        let covered = damaged.map(|(group, flushed)| (*group, recovered.of(*group).highest_covered().min(*flushed)));
        Ok(Found {
            covered: covered.collect(),
            installed,
            are_versions_lost: std::mem::take(&mut self.are_versions_lost),
            is_older,
            stores: Stores {
                log: LogWriter::new(log),
                reader: Reader::beside(&worker),
                worker,
            },
            recovered,
            unsaid,
        })
    }

    /// The shape of the cluster, which began with these members unless it has groups.
    pub(in crate::world) fn shape(&self, first: &Membership) -> Shape {
        self.layout
            .clone()
            .map_or_else(|| Shape::Whole(first.clone()), Shape::Groups)
    }

    fn open_identity(&self, disk: &dyn disk::Disk) -> Result<(), Trouble> {
        let expected = Identity {
            cluster: self.cluster,
            node: self.node,
            storage: self.id,
        };
        match Identity::load(disk).map_err(|error| self.judge(error))? {
            None => expected.create(disk).map_err(|error| self.judge(error)),
            Some(found) if found == expected => Ok(()),
            Some(found) => Err(Trouble::Broken(format!("{found:?} has come of {expected:?}"))),
        }
    }

    /// The groups that the node holds. Where they can move, its log says which.
    fn held(&self, log: Option<&Inspection>) -> GroupSet {
        let nothing = Recovered::default();
        let recovered = log.map_or(&nothing, |log| &log.recovered);
        self.layout
            .as_ref()
            .map(|layout| recovered.held(layout, self.node))
            .unwrap_or_default()
    }

    fn inspect(&self, disk: &Arc<dyn disk::Disk>) -> Result<(Opening, GroupSet), StoreError> {
        let (log, mut opening) = (Inspection::of(disk)?, Opening::default());
        let held = self.held(log.as_ref());
        for (log, group) in log.iter().cycle().zip(held.iter().chain([GroupId::ROOT])) {
            opening.inspect(log, group, &Section::of(disk, group))?;
        }
        Ok((opening, held))
    }

    /// Flips a bit of the log, if it lies before the last flush. Returns whether it has.
    pub(in crate::world) fn flip_if_flushed(&mut self, file: String, offset: u64) -> bool {
        let trial = self.disk.fork().crash(disk::Crash::LoseAll);
        let is_flushed = trial.flip(&file, offset, 0)
            && Inspection::of(&(Arc::new(trial) as _)).is_ok_and(|log| log.is_some_and(|log| log.log_damage.is_some()));
        if is_flushed {
            self.flip(file, offset);
        }
        is_flushed
    }

    /// Whether every byte in use would be found after a power cut.
    pub(in crate::world) fn is_sound(&self) -> bool {
        let disk: Arc<dyn disk::Disk> = Arc::new(self.disk.fork().crash(disk::Crash::LoseAll));
        let Ok(Some(log)) = Inspection::of(&disk) else {
            return false;
        };
        let mut groups = self.held(Some(&log)).iter().chain([GroupId::ROOT]);
        log.log_damage.is_none()
            && groups.all(|group| log.check(group, &Section::of(&disk, group), Depth::Blocks).is_ok())
    }

    /// Opens the versions. If they are damaged and the log is complete, they are dropped and
    /// evaluated again from the log. Otherwise the node fetches them from its peers.
    fn open_states(&mut self, disk: &Arc<dyn disk::Disk>) -> Result<(Opening, BTreeMap<GroupId, DiskState>), Trouble> {
        let (mut opening, held) = self.inspect(disk).map_err(|error| self.judge(error))?;
        let is_kept = |group: &GroupId, _: &mut Hlc| *group == GroupId::ROOT || held.contains(*group);
        self.flushed.retain(is_kept);
        self.installing.retain(is_kept);
        if let Some(why) = opening.lost.values().next() {
            // Versions also make way for a snapshot on a disk that tells its space.
            if !self.is_rotten && self.budget.is_none() {
                return Err(Trouble::Broken(why.to_string()));
            }
            let dropped = self.repair(disk, held).map_err(|error| self.judge(error))?;
            let is_dropped = !dropped.is_empty();
            if is_dropped {
                self.flushed.retain(|group, _| !dropped.contains(group));
                (opening, _) = self.inspect(disk).map_err(|error| self.judge(error))?;
            }
            self.are_versions_lost = true;
            *self
                .happened
                .entry(if is_dropped {
                    VERSIONS_DROPPED
                } else {
                    "disk-versions-lost"
                })
                .or_default() += 1;
        }
        let mut states = BTreeMap::new();
        for group in std::iter::once(GroupId::ROOT).chain(held.iter()) {
            let state = opening
                .state((group, Section::of(disk, group)), &self.registry, self.options)
                .map_err(|error| self.judge(error))?;
            self.flushed
                .extend(opening.lost.contains_key(&group).then_some((group, state.flushed())));
            self.check_flushed(group, state.flushed())?;
            states.insert(group, state);
        }
        Ok((opening, states))
    }

    /// Does what `plimsoll repair` does, and returns the groups whose versions it has set aside.
    fn repair(&self, disk: &Arc<dyn disk::Disk>, held: GroupSet) -> Result<Vec<GroupId>, StoreError> {
        let Some(inspection) = Inspection::of(disk)? else {
            return Ok(Vec::new());
        };
        let groups = held.iter().chain([GroupId::ROOT]);
        let disks = groups.map(|group| (group, Section::of(disk, group))).collect();
        // Simulated nodes keep no account of the programs that have run.
        let (repair, dropped) = repair_versions(&inspection, &disks, self.layout.as_deref(), true)?;
        assert_eq!(matches!(repair, Repair::Dropped(_)), !dropped.is_empty());
        Ok(dropped)
    }

    /// Replaces the disk by one with the versions of a rebuild. Returns the groups that it holds.
    pub(in crate::world) fn seed(&mut self, versions: &Arc<dyn disk::Disk>, bound: Hlc) -> Vec<GroupId> {
        self.replace(self.id);
        let disk: Arc<dyn disk::Disk> = Arc::new(self.disk.clone());
        let groups = Vec::from_iter(self.held(None).iter().chain([GroupId::ROOT]));
        for group in &groups {
            copy_versions(&*Section::of(versions, *group), &*Section::of(&disk, *group));
            self.flushed.insert(*group, bound);
        }
        Seed(self.flushed.clone()).save(&*disk).expect("the disk is new");
        self.is_seeded = true;
        groups
    }

    /// Checks that the versions of a group were found at a bound that was durable.
    fn check_flushed(&mut self, group: GroupId, bound: Hlc) -> Result<(), Trouble> {
        let flushing = self.flushing.filter(|(of, _)| *of == group).map(|(_, bound)| bound);
        let (flushed, under_way) = (self.flushed(group), [flushing, self.installing.get(&group).copied()]);
        if bound != flushed && !under_way.contains(&Some(bound)) {
            return Err(Trouble::Broken(format!(
                "the versions of {group} stand at {bound}, where {flushed} or one of {under_way:?} was durable"
            )));
        }
        self.flushed.insert(group, bound);
        Ok(())
    }

    /// Only a fault of the disk excuses an error.
    fn judge(&self, error: StoreError) -> Trouble {
        match error {
            StoreError::Damaged { .. } if self.is_rotten => Trouble::Damaged,
            StoreError::Damaged { .. } => Trouble::Broken(error.to_string()),
            _ if self.is_faulty => Trouble::Passing,
            _ => Trouble::Broken(error.to_string()),
        }
    }
}
