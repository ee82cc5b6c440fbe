//! An operator who deploys a second build and rolls it back, again and again while the load lasts.

use std::collections::VecDeque;
use std::sync::Arc;

use plimsoll::id::GroupId;
use plimsoll::protocol::node::Standing;
use plimsoll::thunk::Registry;
use plimsoll_core::internal::builds::{self, Rollout};
use plimsoll_workload::random::Stream;

use super::faults::{Fault, Trigger};
use super::{Phase, World};
use crate::port::Clients;

const FIRST_US: u64 = 2_000_000;
/// How long each build serves alone. The first time, the second one has its migrations to run.
const HOLD_US: u64 = 500_000;
const FIRST_HOLD_US: u64 = 2_000_000;
/// After this long the operator goes on although a node is not ready, or brings a build back.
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
}

/// A release of the program.
pub(crate) enum Release {
    /// One executable for all nodes.
    Shared(Arc<Registry>),
    /// Each node has compiled its own. With groups, the operator stays with such a release.
    PerNode(Vec<Arc<Registry>>),
}

impl Release {
    fn build_for(&self, node: usize) -> &Arc<Registry> {
        match self {
            Self::Shared(build) => build,
            Self::PerNode(builds) => &builds[node],
        }
    }
}

/// When a node of the active build is lost, and for how long if it returns.
#[derive(Clone, Copy)]
struct Loss {
    at_us: u64,
    down_us: Option<u64>,
}

pub(super) struct Operator {
    releases: [Release; 2],
    random: Stream,
    /// Whether the set-up is done, which is written for the first build.
    is_set_up: Box<dyn Fn() -> bool>,
    /// How many deploys have begun, and the nodes that the last one has yet to restart.
    deploys: usize,
    left: VecDeque<usize>,
    manner: Manner,
    next_us: u64,
    blocked_since_us: Option<u64>,
    loss: Option<Loss>,
}

impl<C: Clients> World<C> {
    /// The nodes must have begun with the first of these releases.
    pub(crate) fn deploy_in_turns(
        &mut self,
        releases: [Release; 2],
        cuts_power: bool,
        mut random: Stream,
        is_set_up: Box<dyn Fn() -> bool>,
    ) {
        self.keeps_journals = (!cuts_power || random.below(3) > 0).then_some(true);
        self.operator = Some(Operator {
            releases,
            random,
            is_set_up,
            deploys: 0,
            left: VecDeque::new(),
            manner: Manner::Clean,
            next_us: FIRST_US,
            blocked_since_us: None,
            loss: None,
        });
    }

    /// Has a node of the active build lost during the first deploys.
    pub(crate) fn lose_an_evaluator(&mut self, mut random: Stream) {
        let operator = self.operator.as_mut().expect("there are deploys");
        operator.loss = Some(Loss {
            at_us: FIRST_US + HOLD_US + random.below(3_000_000),
            down_us: random.chance(0.5).then(|| 500_000 + random.below(4_000_000)),
        });
    }

    pub(super) fn operate(&mut self, time_us: u64) {
        let Some(mut operator) = self.operator.take() else {
            return;
        };
        let seen = Vec::from_iter(self.members().map(|host| (host.place(), host.inspect(time_us))));
        let answers = || seen.iter().filter_map(|(node, answer)| Some((*node, answer.as_ref()?)));
        if let Some(last) = answers()
            .filter_map(|(_, (_, rollout))| Some(rollout.active.as_ref()?.switches))
            .max()
        {
            let switches = self.outside.faults.entry("switch").or_default();
            *switches = u64::from(last).max(*switches);
        }
        let is_active = |rollout: &Rollout| {
            rollout
                .active
                .as_ref()
                .is_some_and(|one| Some(one.build) == rollout.own)
        };
        if let Some((node, _)) = answers().rfind(|(_, (_, rollout))| is_active(rollout))
            && let Some(Loss { down_us, .. }) = operator.loss.take_if(|loss| loss.at_us <= time_us)
        {
            *self.outside.faults.entry("evaluator-lost").or_default() += 1;
            let (trigger, restart_after_us) = (Trigger::Now, down_us);
            self.on_fault(
                time_us,
                Fault::Crash {
                    node,
                    trigger,
                    restart_after_us,
                },
            );
        }
        let blocked = answers().filter_map(|(node, (standing, _))| match standing {
            Standing::Blocked(stop) => Some((stop.at, node, builds::awaited(stop)?)),
            _ => None,
        });
        let blocked = blocked.min();
        operator.blocked_since_us = blocked.map(|_| operator.blocked_since_us.unwrap_or(time_us));
        let is_ready = answers()
            .filter(|(_, (standing, _))| matches!(standing, Standing::Serving | Standing::Learning))
            .count()
            == seen.len().max(1);
        if operator.manner == Manner::Regretted
            && operator.left.is_empty()
            && let Some((node, _)) = answers().next()
        {
            operator.manner = Manner::Together;
            let trigger = Trigger::AtSync(1 + operator.random.below(24) as u32);
            self.restart_with(
                time_us,
                node,
                operator.releases[1 - operator.deploys % 2].build_for(node),
                (trigger, 1_000),
            );
        } else if let Some((_, first, build)) = blocked
            // A machine can be given only its own build of a release that each one compiles.
            && let Some((node, awaited)) = ([first].into_iter().chain(0..self.outside.topology.node_count()))
                .flat_map(|node| operator.releases.iter().map(move |release| (node, release.build_for(node))))
                .find(|(_, registry)| builds::build_of(registry) == Some(build))
        {
            // Each new epoch may have voided a record.
            let epoch_us = self
                .outside
                .epochs
                .last()
                .map_or(0, |(began_us, _)| time_us.min(*began_us));
            if operator
                .blocked_since_us
                .take_if(|since_us| time_us - epoch_us.max(*since_us) >= PATIENCE_US)
                .is_some()
            {
                self.restart_with(time_us, node, awaited, (Trigger::Now, 50_000));
                // Voiding needs every holder in the root group, as in all real clusters.
                let root = self.outside.topology.nodes_of(GroupId::ROOT);
                let can_void = seen.iter().all(|(node, _)| root.contains(node));
                let name = if can_void {
                    "build-recalled"
                } else {
                    "build-recalled-for-layout"
                };
                *self.outside.faults.entry(name).or_default() += 1;
                operator.next_us = time_us + PATIENCE_US;
            }
        } else if (self.phase == Phase::Load || !operator.left.is_empty() && !self.clients.is_idle())
            && time_us >= operator.next_us
            && (operator.is_set_up)()
            && !(operator.left.is_empty() && self.outside.topology.layout().is_some() && matches!(operator.releases[operator.deploys % 2], Release::PerNode(_)))
            // Among mixed builds of which none is active, every replica would run its own code.
            && (self.outside.faults.contains_key("switch") || !builds::has_program(operator.releases[0].build_for(0)))
        {
            let is_hasty = operator.manner == Manner::Hasty && !operator.left.is_empty();
            if is_ready || is_hasty || time_us >= operator.next_us + PATIENCE_US {
                self.deploy_next(time_us, &mut operator);
            }
        }
        self.operator = Some(operator);
    }

    fn deploy_next(&mut self, time_us: u64, operator: &mut Operator) {
        if operator.left.is_empty() {
            let topology = &self.outside.topology;
            let zone = |node: &usize| {
                topology
                    .groups()
                    .filter_map(|group| topology.nodes_of(group).iter().position(|member| member == node))
                    .min()
            };
            let mut nodes = Vec::from_iter(0..topology.node_count());
            nodes.sort_by_key(zone);
            operator.manner = [
                Manner::Clean,
                Manner::Killing,
                Manner::Hasty,
                Manner::Together,
                Manner::Regretted,
            ][operator.random.below(5) as usize];
            let hold_us = if operator.deploys == 1 { FIRST_HOLD_US } else { HOLD_US };
            (operator.left, operator.deploys, operator.next_us) =
                (nodes.into(), operator.deploys + 1, time_us + hold_us);
            return;
        }
        let trigger = if operator.manner == Manner::Clean {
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
                operator.releases[operator.deploys % 2].build_for(node),
                (trigger, down_us),
            );
            operator.next_us = operator.next_us.max(time_us + down_us);
        }
    }

    /// A node that is down gets the build when it comes back.
    fn restart_with(&mut self, time_us: u64, node: usize, build: &Arc<Registry>, (trigger, down_us): (Trigger, u64)) {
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
