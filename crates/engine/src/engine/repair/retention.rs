//! How much of the log is kept for peers, beyond the records in memory.
//!
//! A member that is away gets the log while that is smaller than half of a snapshot. A node that is
//! catching up leases the log for as long as it makes progress. A short disk ends both.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::engine::admission::resources::Resources;
use crate::engine::context::Context;
use plimsoll_core::handoff::SnapshotRequest;
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::time::{Hlc, Monotonic};

/// A lease ends after this long without progress.
const LEASE: Duration = Duration::from_secs(30);

/// Without a lease, the log keeps at most so many times the profile's `records_kept_bytes`.
const KEPT_TIMES: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Retention {
    /// The bound above which each peer needs the log. Rows forget it with every epoch.
    needs: BTreeMap<(GroupId, NodeId), Hlc>,
    /// The last request of each peer that is catching up, and when its lease ends.
    leases: BTreeMap<(GroupId, NodeId), (Vec<u8>, Monotonic)>,
    /// The floors that have not been applied, each with the bytes that were logged before it.
    withheld: VecDeque<(Hlc, usize)>,
    applied: Hlc,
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
        self.on_asked(peer, &request.cursor, now);
    }

    /// Renews a lease, unless the peer asks for the same again.
    fn on_asked(&mut self, peer: (GroupId, NodeId), cursor: &[u8], now: Monotonic) {
        if self.leases.get(&peer).is_none_or(|(last, _)| last != cursor) {
            self.leases.insert(peer, (cursor.to_vec(), now.plus(LEASE)));
        }
    }

    /// Whether a peer is to get the records after `after` from the log. If so, it holds a lease.
    pub(super) fn lease<C>(
        &mut self,
        cx: &Context,
        resources: &Resources<C>,
        peer: (GroupId, NodeId),
        after: Hlc,
        now: Monotonic,
    ) -> bool {
        let bytes = || cx.damage().archive().map(|log| log.bytes_above(peer.0, after));
        let is_granted = self.leases.get(&peer).is_some_and(|(_, until)| now < *until)
            || bytes().is_some_and(|bytes| bytes <= replayed_bytes_max(cx, resources));
        if is_granted {
            self.on_asked(peer, &after.bits().to_be_bytes(), now);
        }
        is_granted
    }

    /// Lowers the floor of a prune to what peers need. So many bytes were logged since the last.
    pub(super) fn lower_floor<C>(
        &mut self,
        cx: &Context,
        resources: &Resources<C>,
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
                .filter(|((of, _), (_, until))| *of == group && now < *until);
            let leased = Vec::from_iter(leases.map(|((_, peer), _)| *peer));
            for peer in node.holders().iter().chain(&leased) {
                let need = self.needs.entry((group, *peer)).or_default();
                *need = (*need).max(node.row_of(*peer).map_or(Hlc::ZERO, |row| row.flushed));
                let missed = self.withheld.iter().filter(|(floor, _)| floor > need);
                let missed_bytes: usize = missed.map(|(_, bytes)| bytes).sum();
                if leased.contains(peer) || *need >= self.applied && missed_bytes <= bytes_max {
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
