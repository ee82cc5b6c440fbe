//! A fault of one node that lasts to the end of the run, and that nobody repairs.
//!
//! It strikes where it hurts most: the only node of the active build, if there is one in time, or
//! else a coordinator. From then on the run waits for nothing from that node.

use plimsoll_workload::random::Stream;

use super::World;
use super::faults::{Fault, Trigger};
use super::host::Host;
use crate::port::Clients;
use crate::scenario::{DiskFault, ExpectConfig, FaultsConfig, Scenario, SlowPart};

/// No sync of a disk that is this much slower ends within a run.
const HUNG: f64 = 1e7;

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
}

impl Ailment {
    /// Those after which the node is still heard are drawn more often.
    const DRAWN: [Self; 9] = [
        Self::HungDisk,
        Self::HungDisk,
        Self::FullDisk,
        Self::FullDisk,
        Self::CrashLoop,
        Self::CrashLoop,
        Self::Deaf,
        Self::Mute,
        Self::CutOff,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::HungDisk => "lasting-hung-disk",
            Self::FullDisk => "lasting-full-disk",
            Self::CrashLoop => "lasting-crash-loop",
            Self::Deaf | Self::Mute | Self::CutOff => "lasting-cut",
        }
    }
}

pub(super) struct Sickness {
    random: Stream,
    ailment: Ailment,
    /// When it strikes at the earliest, or has struck.
    from_us: u64,
    lasts_us: u64,
    victim: Option<usize>,
    next_crash_us: u64,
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
    /// Gives one node a fault that lasts, if the others are a majority.
    pub(super) fn let_sicken(&mut self, mut random: Stream) {
        self.sickness = Some(Sickness {
            ailment: Ailment::DRAWN[random.below(Ailment::DRAWN.len() as u64) as usize],
            from_us: self.load_us / 5 + random.below(self.load_us / 2),
            lasts_us: if random.chance(0.1) { LONG_US } else { SHORT_US },
            victim: None,
            next_crash_us: 0,
            random,
        });
    }

    pub(super) fn is_sick(&self, node: usize) -> bool {
        self.sickness.as_ref().is_some_and(|own| own.victim == Some(node))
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
        if own.victim.is_none()
            && let Some(victim) = self.choose_sick(time_us, &mut own)
        {
            tracing::info!(time_us, node = %self.hosts[victim].id(), ailment = ?own.ailment, "a fault begins to last");
            self.afflict(victim, own.ailment);
            self.count(own.ailment.name());
            (own.victim, own.from_us) = (Some(victim), time_us);
        }
        if let (Some(node), Ailment::CrashLoop) = (own.victim, own.ailment)
            && own.next_crash_us <= time_us
        {
            let down_us = 20_000 + own.random.below(1_000_000);
            own.next_crash_us = time_us + down_us + own.random.below(1_500_000);
            let crash = Fault::Crash {
                node,
                trigger: Trigger::Now,
                restart_after_us: Some(down_us),
            };
            self.on_fault(time_us, crash);
        }
        self.sickness = Some(own);
    }

    fn choose_sick(&self, time_us: u64, own: &mut Sickness) -> Option<usize> {
        let candidates = self.members().filter(|host| self.stalls.can_spare(host.place()));
        let mut candidates = Vec::from_iter(candidates.filter(|host| host.is_up(time_us)));
        candidates.sort_by_cached_key(|_| own.random.bits());
        let evaluators = Vec::from_iter(candidates.iter().filter(|host| host.has_active_build(time_us)));
        let is_minority = 2 * evaluators.len() < candidates.len();
        if let Some(evaluator) = evaluators.first().filter(|_| is_minority) {
            return Some(evaluator.place());
        }
        let coordinates = |host: &&&Host| host.membership().is_some_and(|all| all.is_coordinator(host.id()));
        let chosen = candidates.iter().find(coordinates).or(candidates.first())?;
        (self.operator.is_none() || own.from_us + LURKS_US <= time_us).then_some(chosen.place())
    }

    fn afflict(&mut self, node: usize, ailment: Ailment) {
        match ailment {
            Ailment::HungDisk => self.hosts[node].slow(SlowPart::Disk, HUNG, &mut self.outside),
            Ailment::FullDisk => self.hosts[node].befall(DiskFault::Full),
            Ailment::CrashLoop => {}
            Ailment::Deaf | Ailment::Mute | Ailment::CutOff => {
                for other in (0..self.outside.topology.node_count()).filter(|other| *other != node) {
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
