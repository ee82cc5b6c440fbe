//! An operator who deploys other builds and rolls them back, again and again while the load lasts.

mod release;

pub(crate) use release::Release;

use std::collections::VecDeque;
use std::sync::Arc;

use plimsoll::id::GroupId;
use plimsoll::protocol::node::Standing;
use plimsoll::thunk::Registry;
use plimsoll::time::Timestamp;
use plimsoll_core::internal::builds::{self, Rollout};
use plimsoll_workload::random::Stream;

use super::faults::{Fault, Trigger};
use super::host::Host;
use super::{Phase, World};
use crate::port::Clients;
use release::zone_of;

const FIRST_US: u64 = 2_000_000;
/// How long each build serves alone. The first time, the second one has its migrations to run.
const HOLD_US: u64 = 500_000;
const FIRST_HOLD_US: u64 = 2_000_000;
/// After this long the operator goes on although a node is not ready, or brings a build back.
const PATIENCE_US: u64 = 3_000_000;
/// A node takes the results of so long a time with it when it is lost.
const WITHHELD_US: u64 = 400_000;
/// A StatefulSet that has waited this long for running nodes would wait for ever.
const STUCK_US: u64 = 10_000_000;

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

/// When a node of the active build is lost, and for how long if it returns.
#[derive(Clone, Copy)]
struct Loss {
    at_us: u64,
    down_us: Option<u64>,
    /// How much later it may be, if that finds the build on one node.
    waits_us: u64,
}

pub(super) struct Operator {
    releases: Vec<Release>,
    /// The release that is being deployed, and the one before it.
    target: usize,
    previous: usize,
    is_free: bool,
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

    /// See [`KitFeatures::deploys_freely`](crate::internal::KitFeatures::deploys_freely).
    pub(crate) fn deploy_freely(&mut self) {
        self.operator.as_mut().expect("there are deploys").is_free = true;
    }

    /// Has a node of the active build lost during the first deploys.
    pub(crate) fn lose_an_evaluator(&mut self, mut random: Stream) {
        let operator = self.operator.as_mut().expect("there are deploys");
        operator.loss = Some(Loss {
            at_us: FIRST_US + HOLD_US + random.below(3_000_000),
            down_us: random.chance(0.5).then(|| 500_000 + random.below(4_000_000)),
            waits_us: random.below(2) * 3_000_000,
        });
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
        let seen = Vec::from_iter(self.members().map(|host| (host.place(), host.inspect(time_us))));
        if time_us.is_multiple_of(1_000_000) {
            for (node, (standing, Rollout { own, active, .. })) in
                seen.iter().filter_map(|(node, one)| Some((node, one.as_ref()?)))
            {
                let active = active.as_ref().map(|active| active.build);
                tracing::info!(time_us, node = %self.hosts[*node].id(), ?standing, ?own, ?active, "status");
            }
        }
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
        if let Some(loss) = operator
            .loss
            .as_mut()
            .filter(|loss| loss.at_us <= time_us && self.outside.withholding.is_none())
        {
            // Half of the losses wait for the worst moment, at which no other node has the build.
            let active = Vec::from_iter(
                answers()
                    .filter(|(_, (_, rollout))| is_active(rollout))
                    .map(|(node, _)| node),
            );
            let is_alone = active.len() == 1 && answers().count() == seen.len();
            if let Some(node) = active
                .last()
                .filter(|_| is_alone || loss.at_us + loss.waits_us <= time_us)
            {
                (self.outside.withholding, loss.at_us) = (Some(*node), time_us + WITHHELD_US);
            }
        }
        if let Some(node) = self.outside.withholding
            && let Some(Loss { down_us, .. }) = operator.loss.take_if(|loss| loss.at_us <= time_us)
        {
            self.outside.withholding = None;
            *self.outside.faults.entry("evaluator-lost").or_default() += 1;
            let lost = down_us.is_none().then(|| self.hosts[node].id());
            self.outside.poison_call.iter().for_each(|call| call.lost.set(lost));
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
        // The poison call is chosen once it is known which node it must not trust.
        if let Some(call) = self.outside.poison_call.as_ref().filter(|_| operator.loss.is_some()) {
            call.from_us.update(|from_us| from_us.max(time_us + HOLD_US));
        }
        // As the manual advises, a build is brought back on a sound node if there is one.
        let is_damaged = |node| self.rot.as_ref().is_some_and(|rot| rot.has_hit_all_of(node));
        let blocked = answers().filter_map(|(node, (standing, _))| match standing {
            Standing::Blocked(stop) => Some((stop.at, is_damaged(node), node, builds::awaited(stop)?)),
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
                operator.releases[operator.previous].build_for(node),
                (trigger, 1_000),
            );
        } else if let Some((record, _, first, build)) = blocked
            // A machine can be given only its own build of a release that each one compiles.
            && let Some((node, awaited)) = ([first].into_iter().chain(0..self.outside.topology.node_count()))
                .flat_map(|node| operator.releases.iter().map(move |release| (node, release.build_for(node))))
                .find(|(_, registry)| builds::build_of(registry) == Some(build))
        {
            let may_wait = self.may_wait_for_build(time_us, first, record);
            if may_wait {
                self.stalls.excuse();
            }
            // Each new epoch may have voided a record.
            let epoch_us = self
                .outside
                .epochs
                .last()
                .map_or(0, |(began_us, _)| time_us.min(*began_us));
            if (may_wait || !operator.is_free)
                && operator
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
        } else if (self.phase == Phase::Load || (!operator.left.is_empty() || operator.manner == Manner::Overtaken) && !self.clients.is_idle())
            && time_us >= operator.next_us
            && (operator.is_set_up)()
            && self.outside.withholding.is_none()
            && !self.is_about_to_diverge()
            // Otherwise one outage of all nodes could follow the other, or hide a stall.
            && (!operator.is_free || !operator.left.is_empty() || operator.manner == Manner::Overtaken || self.stalls.has_commit_since(operator.next_us))
            // Among mixed builds of which none is active, every replica would run its own code.
            && (self.outside.faults.contains_key("switch") || !builds::has_program(operator.releases[0].build_for(0)))
        {
            let is_hasty = operator.manner == Manner::Hasty && !operator.left.is_empty();
            // A StatefulSet would wait for a dead node too, until somebody steps in.
            let is_strict = operator.manner == Manner::StatefulSet && answers().count() == seen.len();
            let is_overdue = time_us >= operator.next_us + if is_strict { STUCK_US } else { PATIENCE_US };
            if is_strict && is_overdue && !is_ready {
                self.count("rollout-stuck");
            }
            if is_ready || is_hasty || is_overdue {
                self.deploy_next(time_us, &mut operator);
            }
        }
        self.operator = Some(operator);
    }

    /// Whether the manual excuses that `node` waits for the build of a record: a node that it
    /// trusts is away or has lost power, or some group's members cannot all be asked.
    fn may_wait_for_build(&self, time_us: u64, node: usize, record: Timestamp) -> bool {
        let (topology, members) = (&self.outside.topology, Vec::from_iter(self.members().map(Host::place)));
        let Some(record) = self.hosts[node].record_at(record) else {
            return false;
        };
        let may_have_answered = |host: &Host| {
            let is_away = !host.is_up(time_us)
                || !members.contains(&host.place())
                || self.hosts[node].silent(time_us).contains(&host.id());
            builds::trusts(record, host.id()) && (is_away || host.has_lost_power())
        };
        let is_fixed = topology.layout().is_some_and(|layout| layout.seating().is_none());
        self.hosts[..topology.node_count()].iter().any(may_have_answered)
            || is_fixed && topology.nodes_of(GroupId::ROOT).len() < members.len()
    }

    fn begin_deploy(&mut self, time_us: u64, operator: &mut Operator) {
        let (topology, random) = (&self.outside.topology, &mut operator.random);
        let mut nodes = Vec::from_iter(0..topology.node_count());
        nodes.sort_by_key(|node| zone_of(*node, topology));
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

    /// A node that is down gets the build when it comes back.
    fn restart_with(&mut self, time_us: u64, node: usize, build: &Arc<Registry>, (trigger, down_us): (Trigger, u64)) {
        tracing::info!(time_us, node = %self.hosts[node].id(), build = ?builds::build_of(build), "deploying");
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
