//! Flips bits on many disks at once, and again whenever all have healed, while the load lasts.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll::id::GroupId;
use plimsoll_store::versions::healing::BlockExtent;
use plimsoll_workload::random::Stream;

use super::host::Host;
use super::{Phase, World};
use crate::port::Clients;
use crate::scenario::Damage;

const FIRST_US: u64 = 1_500_000;

/// Reads and merges have up to this long to meet the damage before a scrub does.
const UNSCRUBBED_US: u64 = 1_200_000;

/// How many blocks of each replica are drawn in a round.
const DRAWS: usize = 4;

/// Where the frames of a log's segment begin.
const FRAMES_AT: u64 = 1_024;

pub(super) struct Rot {
    damage: Damage,
    random: Stream,
    next_us: u64,
    /// The machines that have not healed.
    pub(super) damaged: BTreeSet<usize>,
    /// The machines that have the only whole replica of some group.
    spared: BTreeSet<usize>,
}

/// Whether every block in `hit` has a replica without damage among its keys.
fn leaves_a_copy(hit: &BTreeMap<usize, Vec<BlockExtent>>) -> bool {
    let overlap = |one: &BlockExtent, other: &BlockExtent| {
        one.are_outcomes == other.are_outcomes
            && one.keys.start() <= other.keys.end()
            && other.keys.start() <= one.keys.end()
    };
    hit.values()
        .flatten()
        .all(|one| hit.values().any(|all| !all.iter().any(|other| overlap(one, other))))
}

impl Rot {
    /// The machines that may be unable to heal for as long as these are `impaired`.
    pub(super) fn stranded_by(&self, impaired: &BTreeSet<usize>) -> Vec<usize> {
        let lacks_copy = !self.spared.is_disjoint(impaired);
        self.damaged.iter().copied().filter(|_| lacks_copy).collect()
    }

    fn draw<T: Clone>(&mut self, all: &[T]) -> Option<T> {
        all.get(self.random.below(all.len().max(1) as u64) as usize).cloned()
    }

    /// The machines, files and offsets to damage in one group. The last replica has flushed furthest.
    fn strike(&mut self, mut replicas: Vec<(usize, Vec<BlockExtent>)>) -> Vec<(usize, String, Option<u64>)> {
        let mut hit = BTreeMap::from_iter(replicas.iter().map(|(machine, _)| (*machine, Vec::new())));
        if self.damage == Damage::AllButOne {
            self.spared.extend(replicas.pop().map(|(machine, _)| machine));
        }
        let mut places = Vec::new();
        for (machine, blocks) in replicas.iter().cycle().take(DRAWS * replicas.len()) {
            let are_outcomes = self.random.chance(0.3);
            let Some(block) = self.draw(&Vec::from_iter(
                blocks.iter().filter(|block| block.are_outcomes == are_outcomes),
            )) else {
                continue;
            };
            let ((file, offset), mut more) = (block.place.clone(), hit.clone());
            more.entry(*machine).or_default().push(block.clone());
            match self.random.below(12) {
                // The last byte of a run belongs to its index.
                0 => places.push((*machine, file, None)),
                1 => places.push((*machine, format!("{}.sums", &file[.."versions-a".len()]), Some(3))),
                _ if leaves_a_copy(&more) => {
                    hit = more;
                    places.push((*machine, file, Some(offset + self.random.below(16))));
                }
                _ => {}
            }
        }
        places
    }
}

impl<C: Clients> World<C> {
    pub(super) fn let_rot(&mut self, damage: Damage, mut random: Stream) {
        for host in &mut self.hosts {
            host.cache_nothing(random.chance(0.5));
        }
        self.rot = Some(Rot {
            damage,
            random,
            next_us: FIRST_US,
            damaged: BTreeSet::new(),
            spared: BTreeSet::new(),
        });
    }

    pub(super) fn spread_rot(&mut self, time_us: u64) {
        let members = Vec::from_iter(self.rot.iter().flat_map(|_| self.members()).map(Host::place));
        let Some(rot) = self.rot.as_mut().filter(|rot| time_us >= rot.next_us) else {
            return;
        };
        rot.damaged.retain(|machine| !self.hosts[*machine].scrub_unless_sound());
        if !rot.damaged.is_empty()
            || self.phase != Phase::Load
            || !members.iter().all(|machine| self.hosts[*machine].is_running())
        {
            return;
        }
        rot.spared.clear();
        let mut groups = BTreeMap::<GroupId, Vec<_>>::new();
        for (machine, host) in members.iter().map(|machine| (*machine, &self.hosts[*machine])) {
            for (group, blocks) in host
                .blocks()
                .into_iter()
                .filter(|(group, _)| host.bounds().any(|(held, _)| held == *group))
            {
                groups.entry(group).or_default().push((machine, blocks));
            }
        }
        for (group, mut replicas) in groups {
            replicas.sort_by_cached_key(|(machine, _)| self.hosts[*machine].storage().flushed(group));
            // A replica that has yet to evaluate the rows has no copy of them.
            let flushed = self.hosts[replicas[replicas.len() - 1].0].storage().flushed(group);
            if replicas
                .iter()
                .flat_map(|(machine, _)| self.hosts[*machine].bounds())
                .any(|(of, bound)| of == group && bound < flushed)
            {
                continue;
            }
            for (machine, file, offset) in rot.strike(replicas) {
                let file = if group == GroupId::ROOT {
                    file
                } else {
                    format!("{group}.{file}")
                };
                let storage = self.hosts[machine].storage();
                let last = storage
                    .files()
                    .iter()
                    .find(|(name, _)| *name == file)
                    .map_or(0, |(_, bytes)| bytes - 1);
                storage.flip(file, offset.unwrap_or(last));
                rot.damaged.insert(machine);
            }
        }
        for (machine, host) in self
            .hosts
            .iter_mut()
            .enumerate()
            .filter(|(machine, _)| members.contains(machine))
        {
            let segments = Vec::from_iter(
                host.storage()
                    .files()
                    .into_iter()
                    .filter(|(name, _)| name.starts_with("log-0")),
            );
            if rot.damage == Damage::Everywhere
                && rot.random.chance(0.2)
                && let Some((file, _)) = rot.draw(&segments)
            {
                host.storage().flip(file, FRAMES_AT + rot.random.below(12));
                rot.damaged.insert(machine);
            } else if rot.damage == Damage::AllButOne
                && rot.random.chance(0.3)
                && let Some((file, _)) = rot.draw(&segments)
                && host
                    .storage()
                    .flip_if_flushed(file, FRAMES_AT + rot.random.below(4 << 10))
            {
                host.end_and_restart(time_us, &mut self.outside);
                rot.damaged.insert(machine);
            }
        }
        rot.next_us = time_us + rot.random.below(UNSCRUBBED_US);
    }
}
