//! A release in which every call crashes its node, and its rollback. That goes from the last node to
//! the first, and waits until each is ready.

use std::rc::Rc;

use super::{Manner, Operator};
use crate::port::Clients;
use crate::world::host::Host;
use crate::world::poison_call::PoisonCall;
use crate::world::{Phase, World};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BadBuild {
    /// The first release that has reached all nodes will turn out bad.
    Awaited,
    /// The operator will notice at this moment.
    Crashing {
        until_us: u64,
    },
    RollingBack,
}

impl<C: Clients> World<C> {
    /// Makes a deployed release a bad one. After its rollback nothing more is deployed.
    pub(crate) fn deploy_a_bad_build(&mut self) -> Rc<PoisonCall> {
        self.operator.as_mut().expect("there are deploys").bad_build = Some(BadBuild::Awaited);
        // After a power cut only an operator can give up the call during which it has happened.
        self.keeps_journals = Some(true);
        Rc::clone(self.outside.poison_call.get_or_insert_default())
    }

    pub(in crate::world) fn is_rolling_back(&self) -> bool {
        self.members().any(|host| self.has_bad_build(host))
    }

    /// Returns whether a bad build has taken the place of the usual deploys.
    pub(super) fn step_bad_build(&mut self, time_us: u64, operator: &mut Operator) -> bool {
        match operator.bad_build {
            None => return false,
            Some(BadBuild::Awaited) if !self.has_finished_deploy(time_us, operator) => return false,
            Some(BadBuild::Awaited) => {
                let (poison, release) = (&self.outside.poison_call, &operator.releases[operator.target]);
                let builds = (0..self.outside.topology.node_count()).flat_map(|node| release.build_for(node).build());
                poison
                    .as_ref()
                    .expect("it was made")
                    .bad_builds
                    .replace(builds.collect());
                tracing::info!(time_us, "the release turns out bad");
                self.count("bad-build");
                let until_us = time_us + 300_000 + operator.random.below(3_000_000);
                operator.bad_build = Some(BadBuild::Crashing { until_us });
            }
            Some(BadBuild::Crashing { until_us }) if until_us <= time_us => {
                operator.left = self.nodes_by_zone().into_iter().rev().collect();
                // A node that crashes again and again cannot be shut down in order.
                (operator.manner, operator.target) = (Manner::Killing, operator.previous);
                operator.bad_build = Some(BadBuild::RollingBack);
            }
            Some(BadBuild::Crashing { .. }) => {}
            Some(BadBuild::RollingBack) => {
                let are_ready = self
                    .members()
                    .all(|host| self.has_bad_build(host) || host.is_ready(time_us));
                if are_ready && operator.next_us <= time_us && !operator.left.is_empty() {
                    self.deploy_next(time_us, operator);
                }
            }
        }
        true
    }

    /// Whether all members are ready with a release that has replaced another one.
    fn has_finished_deploy(&self, time_us: u64, operator: &Operator) -> bool {
        let release = &operator.releases[operator.target];
        let has_it =
            |host: &Host| host.installed_build() == release.build_for(host.place()).build() && !host.has_new_code();
        self.phase == Phase::Load
            && operator.target != operator.previous
            && self.members().all(|host| has_it(host) && host.is_ready(time_us))
            && self.members().any(|host| host.has_active_build(time_us))
    }
}
