//! What the engine reports of its process, which is as healthy as its worst replica (P-4).

use std::sync::PoisonError;
use std::time::Duration;

use super::admission::health::HealthMonitor;
use super::admission::resources::Resources;
use super::context::Context;
use super::evaluation::watchdog::Watchdog;
use super::log::durability::Durability;
use super::quota::gate::Gate;
use super::reads::publication::Publication;
use super::rollout::Deploys;
use super::state::shared::GroupSizes;
use super::status::health::Health;
use super::status::latencies::Latencies;
use super::status::queues::Queues;
use super::status::replica::{GroupLoad, GroupStatus, ReplicaStatus};
use super::status::traces::Traces;
use plimsoll_core::id::GroupId;
use plimsoll_core::maps::IntoMap;
use plimsoll_core::time::{Now, Timestamp};
use plimsoll_protocol::host::Host;
use plimsoll_protocol::node::{Counters, Node, Standing};
use plimsoll_store::TableSizes;

/// A member counts as unheard after this much more silence than makes it suspect.
const UNHEARD_AFTER: Duration = Duration::from_secs(2);

/// What is only measured, and decides nothing.
#[derive(Debug, Default)]
pub(crate) struct Meters {
    pub(crate) transactions: Latencies,
    pub(crate) traces: Traces,
    pub(crate) syncs: Latencies,
    pub(crate) flushes: Latencies,
    pub(crate) table_sizes: GroupSizes,
}

/// A read-only view of the parts that have something to report.
pub(crate) struct Inspection<'a, C> {
    pub(crate) cx: &'a Context,
    pub(crate) gate: &'a Gate,
    pub(crate) meters: &'a Meters,
    pub(crate) log: &'a Durability,
    pub(crate) resources: &'a Resources<C>,
    pub(crate) health: &'a HealthMonitor,
    pub(crate) watchdog: &'a Watchdog,
    pub(crate) publication: &'a Publication,
    pub(crate) deploys: &'a Deploys<C>,
}

impl<C> Inspection<'_, C> {
    pub(crate) fn status(&self, now: Now) -> ReplicaStatus {
        let Self { cx, gate, meters, .. } = self;
        let (node, registry) = (&cx.root, &cx.registry);
        let (is_full, long) = (self.resources.is_full(), self.watchdog.long(now.monotonic));
        let membership = node.membership();
        let lacking = registry
            .ids()
            .map(|thunk| (thunk.clone(), node.lacking(thunk, now.monotonic)));
        let mut status = ReplicaStatus {
            node: node.id(),
            genesis: node.genesis(),
            epoch: membership.epoch,
            members: membership.members.clone(),
            coordinators: membership.coordinators.clone(),
            placement: membership.placement.clone(),
            watermark: node.watermark(),
            evaluated: node.evaluated(),
            blocked: node.blocked_by().cloned(),
            thunks: registry.ids().cloned().collect(),
            lacking: lacking.filter(|(_, nodes)| !nodes.is_empty()).into_map(),
            divergence: node.quarantine().cloned(),
            standing: standing_of(node, node, (is_full, long), now),
            now: node.time(now),
            resting: node.resting(now.monotonic),
            refused: node.refused_peers().into_map(),
            one_way_us: node
                .distances()
                .map(|(peer, one_way)| (peer, one_way.as_micros() as u64))
                .into_map(),
            clock_ahead_ms: node.clock_ahead_ms(now),
            clocks_ahead_ms: node.clocks_ahead_ms().into_map(),
            coordinators_reached: node.coordinators_reached().into_map(),
            certificate_ends_unix_s: None,
            counters: *node.counters(),
            records_bytes_kept: node.records_bytes_kept() as u64,
            refusals: gate.refusals(),
            queues: Queues::of(&cx.host, node, gate.transactions(), gate.answer_bytes()),
            transactions: meters.transactions,
            stages: meters.traces.stages(),
            slowest: meters.traces.slowest(now.monotonic),
            strict_reads: self.publication.strict_reads(),
            syncs: meters.syncs,
            flushes: meters.flushes,
            tables: TableSizes::default(),
            groups: Vec::new(),
        };
        let sizes = meters.table_sizes.lock().unwrap_or_else(PoisonError::into_inner);
        sizes.values().for_each(|of_group| status.tables.join(of_group));
        status.add_groups(&cx.host, node, long, now);
        if self.deploys.stuck.lets_deploy_go_on()
            && matches!(status.standing, Standing::Serving | Standing::Behind { .. })
        {
            status.standing = Standing::Serving;
            return status;
        }
        if let Some(standing) = self.deploys.standing(cx, &status.standing, now.monotonic) {
            status.standing = standing;
        }
        if let (Standing::Serving, Some(by)) = (&status.standing, self.health.behind_by(cx, self.log, now)) {
            let ms = by.as_millis() as u64;
            status.standing = Standing::Behind { ms };
        }
        status
    }

    pub(crate) fn health(&self, now: Now) -> Health {
        let (node, measured) = (&self.cx.root, self.resources.measured());
        Health {
            disk_free_bytes: measured.space.map(|space| space.free()),
            disk_reserve_bytes: measured.space.map_or(0, |space| space.reserve()),
            is_disk_low: measured.is_disk_low() || self.resources.is_full(),
            memory_budget_bytes: self.resources.budget().bytes() as u64,
            sync_wait_ms: self.health.sync_wait(self.log, now).as_millis() as u64,
            unheard: node.unheard(UNHEARD_AFTER, now.monotonic),
            clocks_apart_ms: node.clocks_apart_ms(now).into_map(),
            idle_lag_ms: HealthMonitor::idle_lag(self.cx, now).as_millis() as u64,
        }
    }

    pub(crate) fn loads(&self) -> Vec<GroupLoad> {
        let layout = self.cx.host.layout();
        let sizes = self.meters.table_sizes.lock().unwrap_or_else(PoisonError::into_inner);
        let load = |(group, node): (GroupId, &Node)| {
            let (issued, issued_across) = self.cx.host.issued_in(group);
            let pairs = self.cx.host.differing().filter(|pair| pair.contains(&group));
            GroupLoad {
                group,
                epoch: node.membership().epoch,
                members: layout.members(group).to_vec(),
                learners: layout.learners(group).collect(),
                issued,
                issued_across,
                stored_bytes: sizes.get(&group).map(TableSizes::total),
                differs_from: pairs.flatten().filter(|other| *other != group).collect(),
            }
        };
        self.cx.host.nodes().map(load).collect()
    }
}

impl ReplicaStatus {
    /// Adds the groups of a host to the status of its root group. What stops one of them counts for
    /// the replica.
    fn add_groups(&mut self, host: &Host, root: &Node, long: Option<(Timestamp, Duration)>, now: Now) {
        for (group, node) in host.nodes() {
            let standing = standing_of(node, root, (false, long), now);
            let comes_first = match (&self.standing, &standing) {
                // A later record may wait for this one at another replica.
                (Standing::Blocked(known), Standing::Blocked(stop)) => stop.at < known.at,
                (Standing::Behind { .. }, Standing::Blocked(_) | Standing::Evaluating { .. }) => true,
                (known, _) => *known == Standing::Serving,
            };
            if comes_first && node.is_member() {
                self.standing = standing;
            }
            self.blocked = self.blocked.take().or(node.blocked_by().cloned());
            self.divergence = self.divergence.take().or(node.quarantine().cloned());
            // The root group counts these once for the process.
            self.counters += Counters {
                submitted: 0,
                frames: 0,
                epoch_changes: 0,
                ..*node.counters()
            };
            self.records_bytes_kept += node.records_bytes_kept() as u64;
            let membership = node.membership();
            self.groups.push(GroupStatus {
                group,
                epoch: membership.epoch,
                members: membership.members.clone(),
                coordinators: membership.coordinators.clone(),
                watermark: node.watermark(),
                evaluated: node.evaluated(),
                records: node.counters().evaluated,
                is_available: host.is_available(group, root, now.monotonic),
            });
        }
    }
}

/// How `node` stands, in the process whose root group has `root`.
fn standing_of(node: &Node, root: &Node, (is_full, long): (bool, Option<(Timestamp, Duration)>), now: Now) -> Standing {
    match node.standing_beside(root, now.monotonic) {
        // Without room a run of the node cannot begin, even if all peers answer.
        Standing::Serving | Standing::Starting { .. } if is_full => Standing::Full,
        standing @ (Standing::Serving | Standing::Behind { .. }) => {
            let long = long.and_then(|(record, lasts)| Some((node.transaction_at(record)?, record, lasts)));
            long.map_or(standing, |(transaction, at, lasts)| Standing::Evaluating {
                at,
                id: transaction.id,
                thunk: transaction.call.thunk.clone(),
                seconds: lasts.as_secs(),
            })
        }
        standing => standing,
    }
}
