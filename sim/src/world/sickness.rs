//! Faults of a whole minority that last to the end of the run, and that nobody repairs.
//!
//! They strike where it hurts most: the only node of the active build, if there is one in time, or
//! else coordinators. From then on the run waits for nothing from those nodes.

use std::collections::BTreeSet;

use plimsoll_workload::Arrivals;
use plimsoll_workload::random::Stream;

use super::World;
use super::faults::{Fault, Trigger};
use super::host::Host;
use crate::port::Clients;
use crate::scenario::{DiskFault, ExpectConfig, FaultsConfig, Scenario, SlowPart};
use crate::topology::Topology;

/// No sync of a disk that is this much slower ends within a run.
const HUNG: f64 = 1e7;

/// The share of frames that a lossy link loses, and the delay that a slow one adds, at most. The
/// least is half of that.
const LOSS_MAX: f64 = 0.8;
const DELAY_MAX_US: u64 = 1_000_000;

/// For this long the fault waits for a moment at which one node has the active build.
const LURKS_US: u64 = 2_500_000;

/// The load goes on for at least one of these times after the fault. The longer one is for what fills
/// up or times out meanwhile.
const SHORT_US: u64 = 3_000_000;
const LONG_US: u64 = 25_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ailment {
    HungDisk,
    FullDisk,
    CrashLoop,
    /// Its links fail: those to it, those from it, or both.
    Deaf,
    Mute,
    CutOff,
    SlowLinks,
    LossyLinks,
}

impl Ailment {
    /// Those after which the node is still heard are drawn more often.
    const DRAWN: [Self; 13] = [
        Self::HungDisk,
        Self::HungDisk,
        Self::FullDisk,
        Self::FullDisk,
        Self::CrashLoop,
        Self::CrashLoop,
        Self::Deaf,
        Self::Mute,
        Self::CutOff,
        Self::SlowLinks,
        Self::SlowLinks,
        Self::LossyLinks,
        Self::LossyLinks,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::HungDisk => "lasting-hung-disk",
            Self::FullDisk => "lasting-full-disk",
            Self::CrashLoop => "lasting-crash-loop",
            Self::Deaf | Self::Mute | Self::CutOff => "lasting-cut",
            Self::SlowLinks => "lasting-slow-links",
            Self::LossyLinks => "lasting-lossy-links",
        }
    }

    /// Continues a sentence that begins with the node.
    fn in_words(self) -> &'static str {
        match self {
            Self::HungDisk => "has a hung disk",
            Self::FullDisk => "has a full disk",
            Self::CrashLoop => "is in a crash loop",
            Self::Deaf => "hears nobody",
            Self::Mute => "is heard by nobody",
            Self::CutOff => "is cut off",
            Self::SlowLinks => "has slow links",
            Self::LossyLinks => "has lossy links",
        }
    }
}

pub(super) struct Sickness {
    random: Stream,
    /// When it strikes at the earliest, or has struck.
    from_us: u64,
    lasts_us: u64,
    victims: Vec<Victim>,
}

struct Victim {
    node: usize,
    ailment: Ailment,
    since_us: u64,
    next_crash_us: u64,
}

impl Sickness {
    /// The sick nodes, each with the start of its fault and that fault in words.
    pub(super) fn faults(&self, topology: &Topology) -> impl Iterator<Item = (usize, (u64, String))> {
        self.victims.iter().map(|victim| {
            let what = format!("{} {}", topology.id_of(victim.node), victim.ailment.in_words());
            (victim.node, (victim.since_us, what))
        })
    }
}

/// Removes the faults that impair a node for good, or that need all others to be healthy.
pub fn make_room_for_sickness(faults: &mut FaultsConfig) {
    faults.crash.retain(|crash| crash.restart_after_s.is_some());
    faults.cut.retain(|cut| cut.until_s.is_some());
    faults.link.retain(|link| link.until_s.is_some());
    let is_damage = |fault| matches!(fault, DiskFault::Rot | DiskFault::RotLast);
    faults.disk.retain(|disk| !is_damage(disk.fault));
    faults.change.retain(|change| change.joins.or(change.leaves).is_none());
    faults.lose_disk.clear();
    faults.copy_disk.clear();
    faults.poison.clear();
    // The clocks of a majority give the time.
    faults.clock_step.clear();
}

/// Whether a scenario has none of those faults, and expects no particular speed.
pub(crate) fn has_room_for_sickness(scenario: &Scenario) -> bool {
    let mut faults = scenario.faults.clone();
    make_room_for_sickness(&mut faults);
    faults == scenario.faults && !faults.beyond_budget && scenario.expect == ExpectConfig::default()
}

impl<C: Clients> World<C> {
    /// Gives as many nodes a fault that lasts as leave a majority in every group.
    pub(super) fn let_sicken(&mut self, arrivals: &Arrivals, mut random: Stream) {
        let from_us = match arrivals {
            // Most of the load is left for judging its latency.
            Arrivals::Open { .. } => self.load_us / 10 + random.below(self.load_us / 10),
            Arrivals::Closed { .. } => self.load_us / 5 + random.below(self.load_us / 2),
        };
        self.sickness = Some(Sickness {
            from_us,
            lasts_us: if random.chance(0.1) { LONG_US } else { SHORT_US },
            victims: Vec::new(),
            random,
        });
    }

    pub(super) fn is_sick(&self, node: usize) -> bool {
        let mut victims = self.sickness.iter().flat_map(|own| &own.victims);
        victims.any(|victim| victim.node == node)
    }

    /// Whether the load has to go on for the fault's sake.
    pub(super) fn is_sickness_young(&self, time_us: u64) -> bool {
        let sickness = self.sickness.as_ref();
        sickness.is_some_and(|own| time_us < own.from_us + own.lasts_us)
    }

    /// Whether a planned fault would end the lasting one.
    pub(super) fn would_cure(&self, fault: &Fault) -> bool {
        match fault {
            Fault::Room { node } | Fault::Slow { node, .. } => self.is_sick(*node),
            _ => false,
        }
    }

    /// Called at every sample.
    pub(super) fn step_sickness(&mut self, time_us: u64) {
        let Some(mut own) = self.sickness.take_if(|own| own.from_us <= time_us) else {
            return;
        };
        // One node in each sample, because the others may be down at the moment.
        if let Some(node) = self.choose_sick(time_us, &mut own) {
            let ailment = Ailment::DRAWN[own.random.below(Ailment::DRAWN.len() as u64) as usize];
            tracing::info!(time_us, node = %self.hosts[node].id(), ?ailment, "a fault begins to last");
            self.afflict(node, ailment, time_us, &mut own.random);
            self.count(ailment.name());
            own.from_us = time_us;
            own.victims.push(Victim {
                node,
                ailment,
                since_us: time_us,
                next_crash_us: time_us,
            });
        }
        for victim in &mut own.victims {
            if victim.ailment == Ailment::CrashLoop && victim.next_crash_us <= time_us {
                let down_us = 20_000 + own.random.below(1_000_000);
                victim.next_crash_us = time_us + down_us + own.random.below(1_500_000);
                let crash = Fault::Crash {
                    node: victim.node,
                    trigger: Trigger::Now,
                    restart_after_us: Some(down_us),
                };
                self.on_fault(time_us, crash);
            }
        }
        self.sickness = Some(own);
    }

    fn choose_sick(&self, time_us: u64, own: &mut Sickness) -> Option<usize> {
        let sick = BTreeSet::from_iter(own.victims.iter().map(|victim| victim.node));
        let can_spare =
            |node: usize| !sick.contains(&node) && self.stalls.can_spare(&(&sick | &BTreeSet::from([node])));
        let candidates = self.members().filter(|host| can_spare(host.place()));
        let mut candidates = Vec::from_iter(candidates.filter(|host| host.is_up(time_us)));
        candidates.sort_by_cached_key(|_| own.random.bits());
        let evaluators = Vec::from_iter(candidates.iter().filter(|host| host.has_active_build(time_us)));
        let is_minority = 2 * evaluators.len() < candidates.len();
        if let Some(evaluator) = evaluators.first().filter(|_| is_minority) {
            return Some(evaluator.place());
        }
        let coordinates = |host: &&&Host| host.membership().is_some_and(|all| all.is_coordinator(host.id()));
        let chosen = candidates.iter().find(coordinates).or(candidates.first())?;
        let has_waited = self.operator.is_none() || !sick.is_empty() || own.from_us + LURKS_US <= time_us;
        has_waited.then_some(chosen.place())
    }

    fn afflict(&mut self, node: usize, ailment: Ailment, time_us: u64, random: &mut Stream) {
        let others = (0..self.outside.topology.node_count()).filter(|other| *other != node);
        match ailment {
            Ailment::HungDisk => self.hosts[node].slow(SlowPart::Disk, HUNG, &mut self.outside),
            Ailment::FullDisk => self.hosts[node].befall(DiskFault::Full),
            Ailment::CrashLoop => {}
            Ailment::SlowLinks | Ailment::LossyLinks => {
                let severity = 0.5 + random.unit() / 2.0;
                let (loss, delay_us) = match ailment {
                    Ailment::SlowLinks => (0.0, (severity * DELAY_MAX_US as f64) as u64),
                    _ => (severity * LOSS_MAX, 0),
                };
                for other in others {
                    self.outside.network.degrade(other, node, time_us, loss, delay_us);
                    self.outside.network.degrade(node, other, time_us, loss, delay_us);
                }
            }
            Ailment::Deaf | Ailment::Mute | Ailment::CutOff => {
                for other in others {
                    if ailment != Ailment::Mute {
                        self.outside.network.sever(other, node);
                    }
                    if ailment != Ailment::Deaf {
                        self.outside.network.sever(node, other);
                    }
                }
            }
        }
    }
}
