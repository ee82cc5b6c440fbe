//! Brings a build back for which the cluster waits. In a strict run the operator does that only where
//! the guarantees say that it must.

use std::sync::Arc;

use plimsoll::id::GroupId;
use plimsoll::thunk::Registry;
use plimsoll::time::Timestamp;
use plimsoll_core::thunk::build::Build;
use plimsoll_protocol::node::Standing;

use super::{Operator, PATIENCE_US};
use crate::port::Clients;
use crate::world::World;
use crate::world::faults::Trigger;
use crate::world::host::Host;

/// Since when a node has been waiting for a build, and whether it has to.
#[derive(Clone, Copy)]
pub(super) struct Wait {
    since_us: u64,
    is_excused: bool,
}

impl<C: Clients> World<C> {
    pub(in crate::world) fn must_await_build(&self) -> bool {
        let wait = self.operator.as_ref().and_then(|operator| operator.wait);
        wait.is_some_and(|wait| wait.is_excused)
    }

    /// Returns whether some node waits for a build. `standings` are those of the members that answer.
    pub(super) fn step_recall(
        &mut self,
        time_us: u64,
        operator: &mut Operator,
        standings: &[(usize, Standing)],
    ) -> bool {
        let blocked = standings.iter().filter_map(|(node, standing)| match standing {
            Standing::Blocked(stop) => Some((stop.at, *node, stop.awaited_build?)),
            _ => None,
        });
        let Some((record, first, build)) = blocked.min() else {
            operator.wait = None;
            return false;
        };
        let is_excused = self.may_have_been_answered(time_us, first, record);
        let since_us = operator.wait.map_or(time_us, |wait| wait.since_us);
        operator.wait = Some(Wait { since_us, is_excused });
        if !self.stalls.is_strict {
            self.stalls.forgive();
        }
        // Each new epoch may have voided a record.
        let epoch_us = self.outside.epochs.last().map_or(0, |(began_us, _)| *began_us);
        if (is_excused || !self.stalls.is_strict)
            && time_us >= epoch_us.min(time_us).max(since_us) + PATIENCE_US
            && let Some((node, awaited)) = self.place_for(build, first, operator)
        {
            self.restart_with(time_us, node, &awaited, (Trigger::Now, 50_000));
            // Voiding needs every holder in the root group, as in all real clusters.
            let root = self.outside.topology.nodes_of(GroupId::ROOT);
            let can_void = self.members().all(|host| root.contains(&host.place()));
            self.count(match can_void {
                true => "build-recalled",
                false => "build-recalled-for-layout",
            });
            (operator.wait, operator.next_us) = (None, time_us + PATIENCE_US);
        }
        true
    }

    /// The machine that has compiled a build, unless that is given up, and otherwise the `blocked` one.
    fn place_for(&self, build: Build, blocked: usize, operator: &Operator) -> Option<(usize, Arc<Registry>)> {
        let nodes = [blocked].into_iter().chain(0..self.outside.topology.node_count());
        let (node, registry) = nodes
            .flat_map(|node| operator.releases.iter().map(move |one| (node, one.build_for(node))))
            .find(|(_, registry)| registry.build() == Some(build))?;
        let is_given_up = self.is_given_up(&self.hosts[node]);
        Some((if is_given_up { blocked } else { node }, Arc::clone(registry)))
    }

    /// Whether a node that the record trusts is away, or may have lost its result.
    fn may_have_been_answered(&self, time_us: u64, blocked: usize, at: Timestamp) -> bool {
        let (members, silent) = (
            Vec::from_iter(self.members().map(Host::place)),
            self.hosts[blocked].silent(time_us),
        );
        let Some(record) = self.hosts[blocked].record_at(at) else {
            return false;
        };
        self.hosts[..self.outside.topology.node_count()].iter().any(|host| {
            let is_away = !host.is_up(time_us) || !members.contains(&host.place()) || silent.contains(&host.id());
            record.header.trust.includes(host.id()) && (is_away || host.is_in_doubt(at))
        })
    }
}
