//! What a driver reports of its process. It is as healthy as its worst replica (P-4).

use std::sync::PoisonError;
use std::time::Duration;

use super::super::call::Caller;
use super::super::queues::Queues;
use super::super::status::{GroupLoad, GroupStatus, ReplicaStatus};
use super::Driver;
use crate::id::GroupId;
use crate::protocol::host::Host;
use crate::protocol::node::{Counters, Node, Standing};
use crate::store::TableSizes;
use crate::time::{Now, Timestamp};

impl<C: Caller> Driver<C> {
    pub(crate) fn status(&self, now: Now) -> ReplicaStatus {
        let (node, registry, gate, meters) = (&self.node, &self.code.registry, &self.callers.gate, &self.meters);
        let (is_full, long) = (self.limits.room.is_full(), self.limits.watchdog.long(now.monotonic));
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
            lacking: lacking.filter(|(_, nodes)| !nodes.is_empty()).collect(),
            divergence: node.quarantine().cloned(),
            standing: standing_of(node, node, (is_full, long), now),
            now: node.time(now),
            resting: node.resting(now.monotonic),
            refused: node.refused_peers().collect(),
            one_way_us: node
                .distances()
                .map(|(peer, one_way)| (peer, one_way.as_micros() as u64))
                .collect(),
            clock_ahead_ms: node.clock_ahead_ms(now),
            clocks_ahead_ms: node.clocks_ahead_ms().collect(),
            coordinators_reached: node.coordinators_reached().collect(),
            certificate_ends_unix_s: None,
            counters: *node.counters(),
            records_bytes_kept: node.records_bytes_kept() as u64,
            refusals: gate.refusals(),
            queues: Queues::of(&self.host, node, gate.transactions(), gate.answer_bytes()),
            transactions: meters.transactions,
            stages: meters.traces.stages(),
            slowest: meters.traces.slowest(now.monotonic),
            strict_reads: *self.callers.publisher.strict_reads(),
            syncs: meters.syncs,
            flushes: meters.flushes,
            tables: TableSizes::default(),
            groups: Vec::new(),
        };
        let sizes = meters.table_sizes.lock().unwrap_or_else(PoisonError::into_inner);
        sizes.values().for_each(|of_group| status.tables.join(of_group));
        status.add_groups(&self.host, node, long, now);
        let by_build = match status.standing {
            Standing::Serving | Standing::Behind { .. } => self
                .blocked_by_build(now.monotonic)
                .or_else(|| self.switching(now.monotonic)),
            Standing::Learning => self.blocked_by_build(now.monotonic),
            _ => None,
        };
        if let Some(standing) = by_build {
            status.standing = standing;
        }
        if let (Standing::Serving, Some(by)) = (&status.standing, self.behind_by(now)) {
            let ms = by.as_millis() as u64;
            status.standing = Standing::Behind { ms };
        }
        status
    }

    pub(super) fn loads(&self) -> Vec<GroupLoad> {
        let layout = self.host.layout();
        let sizes = self.meters.table_sizes.lock().unwrap_or_else(PoisonError::into_inner);
        let load = |(group, node): (GroupId, &Node)| {
            let (issued, issued_across) = self.host.issued_in(group);
            let pairs = self.host.differing().filter(|pair| pair.contains(&group));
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
        self.host.nodes().map(load).collect()
    }
}

impl ReplicaStatus {
    /// Adds the groups of a host to the status of its root group. What stops one of them counts for
    /// the replica.
    pub(super) fn add_groups(&mut self, host: &Host, root: &Node, long: Option<(Timestamp, Duration)>, now: Now) {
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
                thunk: transaction.submitted_thunk(),
                seconds: lasts.as_secs(),
            })
        }
        standing => standing,
    }
}
