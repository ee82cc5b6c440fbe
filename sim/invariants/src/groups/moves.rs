//! I-39, and the account of a node whose replica of a group begins or ends.

use super::super::seen::{Holding, Run};
use super::super::{Invariant, Watcher};
use plimsoll_core::id::NodeId;
use plimsoll_core::time::Hlc;
use plimsoll_protocol::node::Node;

impl Watcher {
    /// Notes that the node of this group has started again with nothing but its decrees.
    pub(super) fn on_begun_anew(&mut self, node: &Node) {
        let place = self.place_of(node.id());
        let at = self.epoch_place(node.membership().epoch).unwrap_or_default();
        if !node.logs_records() {
            self.check_leaving(node.id(), at);
        }
        let seen = &mut self.nodes[place];
        seen.first_kept = 0;
        seen.run = Run {
            epoch: at,
            watermark: node.watermark(),
            dropped_for_room: node.counters().bytes_dropped_for_room,
            ..Run::default()
        };
        for part in &mut seen.parts[..=at] {
            (part.is_resumed, part.has_acknowledged) = (true, false);
        }
        for holding in seen.parts.iter_mut().flat_map(|part| &mut part.holdings) {
            // The disk has the records until the log says that they do not count.
            let (durable, said_ever) = (holding.durable, holding.said_ever);
            *holding = Holding {
                durable,
                said_ever,
                ..Holding::default()
            };
        }
    }

    /// Invariant I-39: a majority of later members has flushed past the last epoch, up to the one
    /// at `at`, in which `node` was a member.
    fn check_leaving(&mut self, node: NodeId, at: usize) {
        let Some(last) = self.epochs[..at]
            .iter()
            .rposition(|epoch| epoch.membership.is_member(node))
        else {
            return;
        };
        let end = self.epochs[last + 1].start;
        if !self.has_majority_flushed(last + 1, end) {
            self.found.add(Invariant::Leaving, node, || {
                format!("deletes its replica, and no majority of the later members has flushed up to {end}")
            });
        }
    }

    /// Whether a majority of the members of some epoch, from the one at `from` on, has had versions
    /// up to `bound` on disk.
    pub(super) fn has_majority_flushed(&self, from: usize, bound: Hlc) -> bool {
        self.epochs[from..].iter().any(|epoch| {
            let members = epoch.members.iter().map(|place| &self.nodes[*place]);
            let flushed = members.filter(|seen| seen.flushed.max(seen.lost) >= bound || seen.is_copied);
            flushed.count() >= epoch.majority()
        })
    }

    /// Notes that the log of `node` says that its replica of this group is gone.
    pub(super) fn on_deleted(&mut self, node: NodeId) {
        let place = self.place_of(node);
        let seen = &mut self.nodes[place];
        (seen.lost, seen.flushed, seen.covered) = (seen.lost.max(seen.flushed), Hlc::ZERO, Hlc::ZERO);
        for (epoch, part) in self.epochs.iter().zip(&mut seen.parts) {
            part.is_deleted |= epoch.membership.is_member(node) && part.holdings.iter().any(|one| one.durable > 0);
            part.holdings.iter_mut().for_each(|holding| holding.durable = 0);
        }
    }
}
