//! An operator who deploys other builds and rolls them back, again and again while the load lasts.

mod bad_build;
mod loss;
mod recall;
mod release;

pub(crate) use release::Release;

use std::collections::VecDeque;
use std::sync::Arc;

use plimsoll::thunk::Registry;
use plimsoll_engine::engine::Rollout;
use plimsoll_protocol::node::Standing;
use plimsoll_workload::random::Stream;

use super::faults::{Fault, Trigger};
use super::host::is_ready;
use super::{Phase, World};
use crate::port::Clients;
use bad_build::BadBuild;
use loss::Loss;
use recall::Wait;
use release::zone_of;

const FIRST_US: u64 = 2_000_000;
/// How long each build serves alone. The first time, the second one has its migrations to run.
const HOLD_US: u64 = 500_000;
const FIRST_HOLD_US: u64 = 2_000_000;
/// After this long the operator brings a build back, or goes on without a node that does not answer.
/// Unless the run is strict, it then also goes on although a node is not ready.
const PATIENCE_US: u64 = 3_000_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Manner {
    /// Each node is shut down, or killed, when all are ready.
    Clean,
    Killing,
    /// Each is killed soon after the one before.
    Hasty,
    Together,
    /// All at once, and the first to return goes back while the others may be voiding its records.
    Regretted,
    /// The next deploy begins before this one has reached all nodes.
    Overtaken,
    /// From the last node to the first, and never while one is unready, in a rollback too.
    StatefulSet,
}

impl Manner {
    const ORDERLY: [Self; 5] = [Self::Clean, Self::Killing, Self::Hasty, Self::Together, Self::Regretted];
    const FREE: [Self; 2] = [Self::Overtaken, Self::StatefulSet];
}

pub(super) struct Operator {
    releases: Vec<Release>,
    /// The release that is being deployed, and the one before it.
    target: usize,
    previous: usize,
    is_free: bool,
    deploys_max: usize,
    random: Stream,
    /// Whether the set-up is done, which is written for the first build.
    is_set_up: Box<dyn Fn() -> bool>,
    /// How many deploys have begun, and the nodes that the last one has yet to restart.
    deploys: usize,
    left: VecDeque<usize>,
    manner: Manner,
    next_us: u64,
    wait: Option<Wait>,
    loss: Option<Loss>,
    bad_build: Option<BadBuild>,
}

impl<C: Clients> World<C> {
    /// The nodes begin with the first of these releases.
    pub(crate) fn deploy_in_turns(
        &mut self,
        releases: Vec<Release>,
        cuts_power: bool,
        mut random: Stream,
        is_set_up: Box<dyn Fn() -> bool>,
    ) {
        self.keeps_journals = (!cuts_power || random.below(3) > 0).then_some(true);
        for node in (0..self.outside.topology.node_count()).filter(|_| releases[0].is_separate()) {
            self.hosts[node].begin_with(Arc::clone(releases[0].build_for(node)));
        }
        self.operator = Some(Operator {
            releases,
            target: 0,
            previous: 0,
            is_free: false,
            deploys_max: usize::MAX,
            random,
            is_set_up,
            deploys: 0,
            left: VecDeque::new(),
            manner: Manner::Clean,
            next_us: FIRST_US,
            wait: None,
            loss: None,
            bad_build: None,
        });
    }

    /// See [`KitConfig::deploys_freely`](crate::scenario::kit::KitConfig::deploys_freely).
    pub(crate) fn deploy_freely(&mut self) {
        self.operator.as_mut().expect("there are deploys").is_free = true;
    }

    /// Keeps the first release for the whole run.
    pub(crate) fn deploy_nothing(&mut self) {
        self.operator.as_mut().expect("there are deploys").deploys_max = 0;
    }

    /// Leaves it at one deploy, which begins in the first half of the load if the cluster is ready.
    pub(super) fn deploy_only_once(&mut self) {
        let operator = self.operator.as_mut().expect("there are deploys");
        operator.deploys_max = 1;
        operator.next_us = operator.random.below(self.load_us / 2 + 1);
    }

    pub(super) fn has_deploy_begun(&self) -> bool {
        self.operator.as_ref().is_some_and(|operator| operator.deploys > 0)
    }

    /// Whether the operator is about to restart a node whatever the cluster does.
    pub(super) fn has_hasty_deploy(&self) -> bool {
        let operator = self.operator.as_ref();
        operator.is_some_and(|operator| operator.manner == Manner::Regretted || operator.loss.is_some())
    }

    pub(super) fn operate(&mut self, time_us: u64) {
        let Some(mut operator) = self.operator.take() else {
            return;
        };
        let standings = self.look_at_members(time_us);
        self.step_loss(time_us, &mut operator);
        if operator.manner == Manner::Regretted
            && operator.left.is_empty()
            && let Some((node, _)) = standings.first()
        {
            operator.manner = Manner::Together;
            let trigger = Trigger::AtSync(1 + operator.random.below(24) as u32);
            let build = operator.releases[operator.previous].build_for(*node);
            self.restart_with(time_us, *node, build, (trigger, 1_000));
        } else if !self.step_recall(time_us, &mut operator, &standings)
            && !self.step_bad_build(time_us, &mut operator)
            && self.may_deploy(time_us, &operator)
            && self.has_waited_for_readiness(time_us, &operator, &standings)
        {
            self.deploy_next(time_us, &mut operator);
        }
        self.operator = Some(operator);
    }

    /// Returns the standing of each member that answers, and counts the switches.
    fn look_at_members(&mut self, time_us: u64) -> Vec<(usize, Standing)> {
        let seen = self.members().filter_map(|host| Some((host, host.inspect(time_us)?)));
        let (mut standings, mut switches) = (Vec::new(), None);
        for (host, (standing, Rollout { own, active, .. })) in seen {
            switches = switches.max(active.as_ref().map(|active| u64::from(active.switches)));
            if time_us.is_multiple_of(1_000_000) {
                let active = active.map(|active| active.build);
                tracing::info!(time_us, node = %host.id(), ?standing, ?own, ?active, "status");
            }
            standings.push((host.place(), standing));
        }
        if let Some(switches) = switches {
            let counted = self.outside.faults.entry("switch").or_default();
            *counted = switches.max(*counted);
        }
        standings
    }

    fn may_deploy(&self, time_us: u64, operator: &Operator) -> bool {
        let is_under_way = !operator.left.is_empty() || operator.manner == Manner::Overtaken;
        (self.phase == Phase::Load || is_under_way && !self.clients.is_idle())
            && (is_under_way || operator.deploys < operator.deploys_max)
            && time_us >= operator.next_us
            && (operator.is_set_up)()
            && self.outside.withholding.is_none()
            && !self.is_about_to_diverge()
            // Otherwise one outage of all nodes could follow the other, or hide a stall.
            && (!self.stalls.is_strict || is_under_way || self.stalls.has_commit_since(operator.next_us))
            // Among mixed builds of which none is active, every replica would run its own code.
            && (self.outside.faults.contains_key("switch") || !operator.releases[0].build_for(0).has_program())
    }

    fn has_waited_for_readiness(&self, time_us: u64, operator: &Operator, standings: &[(usize, Standing)]) -> bool {
        let are_ready = standings.iter().all(|(_, standing)| is_ready(standing));
        let (do_all_answer, is_overdue) = (
            standings.len() == self.members().count().max(1),
            time_us >= operator.next_us + PATIENCE_US,
        );
        let mut sick = self.hosts.iter().filter(|host| self.is_sick(host.place()));
        match operator.manner {
            Manner::Hasty if !operator.left.is_empty() => true,
            Manner::StatefulSet if sick.any(|host| !host.is_ready(time_us)) => false,
            _ if self.stalls.is_strict => are_ready && (do_all_answer || is_overdue),
            _ => are_ready && do_all_answer || is_overdue,
        }
    }

    fn nodes_by_zone(&self) -> Vec<usize> {
        let mut nodes = Vec::from_iter(0..self.outside.topology.node_count());
        nodes.sort_by_key(|node| zone_of(*node, &self.outside.topology));
        nodes
    }

    fn begin_deploy(&mut self, time_us: u64, operator: &mut Operator) {
        let (topology, random) = (&self.outside.topology, &mut operator.random);
        let mut nodes = self.nodes_by_zone();
        operator.manner = Manner::ORDERLY[random.below(5) as usize];
        let mut target = (operator.target + 1) % operator.releases.len();
        if operator.is_free {
            if random.chance(0.5) {
                operator.manner = Manner::FREE[random.below(2) as usize];
            }
            if operator.deploys > 0 && random.chance(0.3) {
                target = operator.previous;
            }
            // With groups, a deploy must go zone by zone.
            let turns = Vec::from_iter(nodes.iter().map(|_| random.bits()));
            match operator.manner {
                Manner::StatefulSet => nodes.reverse(),
                _ => nodes.sort_by_key(|node| (zone_of(*node, topology).map(|zone| turns[zone]), turns[*node])),
            }
            if operator.manner == Manner::Overtaken {
                nodes.truncate(1 + random.below(nodes.len().max(2) as u64 - 1) as usize);
            }
        }
        let hold_us = if operator.deploys == 1 && !operator.is_free {
            FIRST_HOLD_US
        } else {
            HOLD_US
        };
        (operator.previous, operator.target) = (operator.target, target);
        (operator.left, operator.deploys, operator.next_us) = (nodes.into(), operator.deploys + 1, time_us + hold_us);
    }

    fn deploy_next(&mut self, time_us: u64, operator: &mut Operator) {
        if operator.left.is_empty() {
            return self.begin_deploy(time_us, operator);
        }
        let trigger = if matches!(operator.manner, Manner::Clean | Manner::Overtaken | Manner::StatefulSet) {
            Trigger::Resigned
        } else {
            Trigger::Now
        };
        let count = if matches!(operator.manner, Manner::Together | Manner::Regretted) {
            operator.left.len()
        } else {
            1
        };
        for node in operator.left.drain(..count) {
            let down_us = 20_000 + operator.random.below(if count > 1 { 900_000 } else { 200_000 });
            self.restart_with(
                time_us,
                node,
                operator.releases[operator.target].build_for(node),
                (trigger, down_us),
            );
            operator.next_us = operator.next_us.max(time_us + down_us);
        }
    }

    /// A node that is down gets the build when it comes back. Nobody touches a sick one.
    fn restart_with(&mut self, time_us: u64, node: usize, build: &Arc<Registry>, (trigger, down_us): (Trigger, u64)) {
        if self.is_sick(node) {
            return;
        }
        tracing::info!(time_us, node = %self.hosts[node].id(), build = ?build.build(), "deploying");
        self.hosts[node].install(Arc::clone(build));
        if self.hosts[node].is_counted_on() {
            self.on_fault(
                time_us,
                Fault::Crash {
                    node,
                    trigger,
                    restart_after_us: Some(down_us),
                },
            );
        }
    }
}
