//! How much of the log is kept for peers, beyond the records in memory.
//!
//! A member that is away gets the log while that is smaller than half of a snapshot. A node that is
//! catching up leases the log for as long as it makes progress. A short disk ends both.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::healing::Healing;
use crate::engine::admission::resources::Resources;
use crate::engine::context::Context;
use plimsoll_core::handoff::SnapshotRequest;
use plimsoll_core::id::{Epoch, GroupId, NodeId};
use plimsoll_core::time::{Hlc, Monotonic};
use plimsoll_protocol::LogEntry;
use plimsoll_protocol::message::Fetch;

/// A lease ends after this long without progress.
const LEASE: Duration = Duration::from_secs(30);

/// Without a lease, the log keeps at most so many times the profile's `records_kept_bytes`.
const KEPT_TIMES: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Retention {
    /// The bound above which each peer needs the log. Rows forget it with every epoch.
    needs: BTreeMap<(GroupId, NodeId), Hlc>,
    /// The peers that are catching up.
    leases: BTreeMap<(GroupId, NodeId), Lease>,
    /// The floors that have not been applied, each with the bytes that were logged before it.
    withheld: VecDeque<(Hlc, usize)>,
    applied: Hlc,
}

/// A peer's claim on the log. Only a request that differs from the one before renews it.
#[derive(Debug, Default)]
struct Lease {
    until: Monotonic,
    /// The piece of a snapshot that was last asked for.
    cursor: Option<Vec<u8>>,
    /// The position that was last asked for, by coordinator.
    positions: BTreeMap<NodeId, (Epoch, Hlc)>,
}

impl Retention {
    /// The bound above which a peer may need what is no longer in memory.
    pub(crate) fn floor(&self) -> Hlc {
        if self.withheld.is_empty() {
            Hlc::MAX
        } else {
            self.applied
        }
    }

    pub(crate) fn on_snapshot_asked(&mut self, peer: (GroupId, NodeId), request: &SnapshotRequest, now: Monotonic) {
        self.needs.insert(peer, request.bound.unwrap_or(request.above));
        let lease = self.leases.entry(peer).or_default();
        if lease.cursor.as_ref() != Some(&request.cursor) {
            lease.cursor = Some(request.cursor.clone());
            lease.until = now.plus(LEASE);
        }
    }

    pub(super) fn on_records_asked(&mut self, peer: (GroupId, NodeId), fetch: &Fetch, now: Monotonic) {
        let lease = self.leases.entry(peer).or_default();
        let position = (fetch.epoch, fetch.after);
        let before = lease.positions.insert(fetch.coordinator, position);
        if before != Some(position) {
            lease.cursor = None;
            lease.until = now.plus(LEASE);
        }
    }

    /// Whether a peer is to get the records after `after` from the log, instead of a snapshot.
    pub(super) fn may_replay<C>(
        &self,
        cx: &Context,
        resources: &Resources<C>,
        peer: (GroupId, NodeId),
        after: Hlc,
        now: Monotonic,
    ) -> bool {
        if self.leases.get(&peer).is_some_and(|lease| now < lease.until) {
            return true;
        }
        let bytes = cx.damage().archive().map(|log| log.bytes_above(peer.0, after));
        bytes.is_some_and(|bytes| bytes <= replayed_bytes_max(cx, resources))
    }

    /// The entries that say how far back the log is complete after the prune that was last planned.
    pub(super) fn restate(&self, cx: &Context) -> Vec<LogEntry> {
        let Some(log) = cx.damage().archive() else {
            return Vec::new();
        };
        let mut entries = Vec::new();
        for (group, node) in cx.nodes().filter(|(_, node)| node.logs_records()) {
            // The archive knows the holes of earlier runs, but not those of the prunes and
            // snapshots that are still on their way to the log's thread.
            let above = log.complete_above(group).max(self.applied).max(node.last_snapshot());
            entries.push(LogEntry::Retained { above }.of(group));
        }
        entries
    }

    /// Lowers the floor of a prune to what peers need. So many bytes were logged since the last.
    pub(super) fn lower_floor<C>(
        &mut self,
        cx: &Context,
        resources: &Resources<C>,
        healing: &Healing,
        (floor, bytes): (Hlc, usize),
        now: Monotonic,
    ) -> Hlc {
        let may_retain = cx.damage().archive().is_some_and(|log| !log.is_damaged())
            && !resources.measured().is_disk_low()
            && !resources.is_full();
        let bytes_max = replayed_bytes_max(cx, resources);
        self.withheld.push_back((floor, bytes));
        let mut lowest = floor;
        for (group, node) in cx.nodes().filter(|(_, node)| may_retain && node.logs_records()) {
            let leases = self
                .leases
                .iter()
                .filter(|((of, _), lease)| *of == group && now < lease.until);
            let leased = Vec::from_iter(leases.map(|((_, peer), _)| *peer));
            // A damaged replica may be unable to send a snapshot, and a lagging peer may have the
            // only sound copy of its rows. That peer needs the log in order to catch up.
            let is_damaged = healing.damage_of(group).is_some();
            for peer in node.holders().iter().chain(&leased) {
                let need = self.needs.entry((group, *peer)).or_default();
                *need = (*need).max(node.row_of(*peer).map_or(Hlc::ZERO, |row| row.flushed));
                let missed = self.withheld.iter().filter(|(floor, _)| floor > need);
                let missed_bytes: usize = missed.map(|(_, bytes)| bytes).sum();
                if leased.contains(peer) || *need >= self.applied && (missed_bytes <= bytes_max || is_damaged) {
                    lowest = lowest.min(*need);
                }
            }
        }
        self.applied = lowest.max(self.applied);
        self.withheld.retain(|(floor, _)| *floor > self.applied);
        lowest
    }
}

/// Beyond so many bytes of records, a snapshot is quicker.
fn replayed_bytes_max<C>(cx: &Context, resources: &Resources<C>) -> usize {
    let stored = resources.measured().stored_bytes.unwrap_or_default() as usize;
    (stored / 2).min(cx.root.profile().records_kept_bytes.saturating_mul(KEPT_TIMES))
}
