//! What a process knows of the other processes: when it last heard each, and how long their pauses
//! are. A process has this once, however many groups it has.

use std::time::Duration;

use super::everybody;
use super::loss::Loss;
use super::pauses::Pauses;
use crate::config::{Membership, Profile};
use crate::node_map::NodeMap;
use plimsoll_core::id::NodeId;
use plimsoll_core::time::Monotonic;

/// No two regions are further apart than this while their links are healthy.
const TERRESTRIAL_ROUND_TRIP_MAX: Duration = Duration::from_millis(500);

/// A node that has not repeated for this long that it cannot evaluate has recovered. It exceeds the
/// time between the steps of an idle node.
const FAULT_REPORT_LASTS: Duration = Duration::from_secs(3);

/// The part of a [`Detector`](super::Detector) that depends on no group and no stream.
#[derive(Clone, Debug)]
pub(crate) struct Liveness {
    /// This node is among them.
    pub(super) nodes: NodeMap<Heard>,
    /// Since when every node should send in each quiet tick; none while the cluster is idle.
    pub(super) active_since: Option<Monotonic>,
    /// When a silence of all other nodes was last forgiven.
    pub(super) forgiven_at: Monotonic,
    /// The sum of the times that did not count as silence of other nodes.
    pub(super) forgiven: Duration,
    /// Whether any frame has had an echo. Replicas that share a process send none.
    has_echoes: bool,
    /// Whether a majority must suspect a coordinator before it is removed.
    pub(crate) has_pre_vote: bool,
    /// Whether this process numbers its frames, which also shows that it takes part in pre-votes.
    pub(crate) numbers_frames: bool,
    /// Whether the log of this process is out of space.
    pub(crate) is_log_full: bool,
    /// Whether the crash before this start may have been the second within a short time. It holds
    /// until the root group's epoch ends.
    pub(super) has_crashed_again: bool,
}

/// What is known of one node.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Heard {
    /// When a message last came from the node itself.
    pub(super) at: Monotonic,
    /// The same, but no common silence is forgiven.
    pub(super) last_message: Monotonic,
    /// When it last showed that it receives this node's frames, and soon enough to coordinate.
    pub(super) echoed_at: Monotonic,
    /// Whether its last echo took too long. No excuse for its silence makes up for that.
    pub(super) is_echo_late: bool,
    loss: Loss,
    /// When a numbered frame last came from it.
    numbered_at: Monotonic,
    /// Since when it has been heard without a pause.
    pub(super) steady_since: Monotonic,
    /// How long its messages are on their way.
    pub(super) one_way: Duration,
    /// Whether the machine says that nothing listens any more at the node's address.
    pub(super) is_gone: bool,
    /// The number of its latest incarnation, and when that was seen to replace an earlier one.
    pub(super) run: Option<u64>,
    pub(super) restarted_at: Option<Monotonic>,
    /// When a group that owns keys has last removed it from its coordinators.
    pub(super) dropped_at: Option<Monotonic>,
    /// When it has last said that its log is out of space.
    log_full_at: Option<Monotonic>,
    /// When it has last said that it cannot evaluate, unless it has taken that back.
    pub(super) fault_reported_at: Option<Monotonic>,
    pub(super) pauses: Pauses,
    /// Until when it may still be exchanging first greetings, each of which takes a round trip, and
    /// whether that is a guess because its distance is not known yet.
    pub(super) greets_until: Monotonic,
    is_unmeasured: bool,
}

impl Liveness {
    /// The state in which every node of the epoch has just been heard.
    pub(crate) fn of(own: NodeId, membership: &Membership, now: Monotonic) -> Self {
        Self::new(everybody(own, membership), now)
    }

    /// The state in which these nodes have just been heard.
    pub(super) fn new(nodes: impl IntoIterator<Item = NodeId>, now: Monotonic) -> Self {
        let mut liveness = Self {
            nodes: NodeMap::from_iter([]),
            active_since: None,
            forgiven_at: now,
            forgiven: Duration::ZERO,
            has_echoes: false,
            has_pre_vote: false,
            numbers_frames: false,
            is_log_full: false,
            has_crashed_again: false,
        };
        nodes.into_iter().for_each(|node| liveness.add(node, now));
        liveness
    }

    /// Adds a node that has just been heard, unless it is known.
    pub(super) fn add(&mut self, node: NodeId, now: Monotonic) {
        let heard = Heard {
            at: now,
            last_message: now,
            echoed_at: now,
            numbered_at: now,
            steady_since: now,
            ..Heard::default()
        };
        self.nodes.add(node, heard);
    }

    /// Forgets all signs of life, but not what the nodes have said of themselves.
    pub(super) fn begin(&mut self, now: Monotonic) {
        let fresh = Self::new(self.nodes.keys(), now).nodes;
        let before = std::mem::replace(&mut self.nodes, fresh);
        for (node, heard) in self.nodes.iter_mut() {
            heard.fault_reported_at = before.get(node).and_then(|known| known.fault_reported_at);
        }
    }

    /// The number of the latest incarnation of `node` that has greeted this one.
    pub(crate) fn run_of(&self, node: NodeId) -> Option<u64> {
        self.nodes.get(&node)?.run
    }

    /// The state for the next epoch, in which these nodes are listened to.
    pub(super) fn succeed(&self, nodes: impl IntoIterator<Item = NodeId>, now: Monotonic) -> Self {
        let mut next = Self {
            forgiven: self.forgiven,
            has_echoes: self.has_echoes,
            has_pre_vote: self.has_pre_vote,
            numbers_frames: self.numbers_frames,
            is_log_full: self.is_log_full,
            ..Self::new(nodes, now)
        };
        for (node, heard) in next.nodes.iter_mut() {
            if let Some(known) = self.nodes.get(node) {
                *heard = Heard {
                    is_gone: false,
                    dropped_at: None,
                    ..*known
                };
            }
        }
        next
    }

    /// Gives the nodes that have not answered this run the time that the most distant one would
    /// need.
    pub(crate) fn await_greetings(&mut self, is_unmet: impl Fn(NodeId) -> bool, now: Monotonic, profile: &Profile) {
        for (_, heard) in self.nodes.iter_mut().filter(|(node, _)| is_unmet(**node)) {
            (heard.greets_until, heard.is_unmeasured) = (now.plus(profile.suspect_after / 4), true);
        }
    }

    /// Notes that a node has echoed a frame of this run. It had `held` that frame for so long, and
    /// the rest of the time is the round trip.
    #[inline]
    pub(crate) fn on_echo(&mut self, node: NodeId, trip: Duration, held: Duration, now: Monotonic, profile: &Profile) {
        let Some(heard) = self.nodes.get_mut(&node) else {
            return;
        };
        self.has_echoes = true;
        if heard.is_unmeasured {
            (heard.greets_until, heard.is_unmeasured) = (now.plus(2 * trip), false);
        }
        // An epoch commits nothing until each of its coordinators has learnt of it and answered.
        heard.is_echo_late = trip >= TERRESTRIAL_ROUND_TRIP_MAX.max(profile.suspect_after / 2);
        if !heard.is_echo_late {
            // A node that receives nothing repeats its last echo, with a longer time each time.
            heard.echoed_at = heard.echoed_at.max(now.minus(held));
        }
    }

    /// The number for a frame to `node` that leaves now, if it gets one.
    #[inline]
    pub(crate) fn serial_for(&mut self, node: NodeId, now: Monotonic) -> Option<u8> {
        if !self.numbers_frames {
            return None;
        }
        self.nodes.get_mut(&node)?.loss.number(now)
    }

    /// Notes that a numbered frame of `node` has arrived.
    pub(crate) fn on_serial(&mut self, node: NodeId, number: u8, now: Monotonic) {
        if let Some(heard) = self.nodes.get_mut(&node) {
            heard.loss.on_number(number);
            heard.numbered_at = now;
        }
    }

    /// Uses the pre-vote unless a node is heard that numbers no frames. That one runs release 0.5.0
    /// and reports no suspects, so a majority might never agree.
    pub(crate) fn offer_pre_vote(&mut self, own: NodeId, now: Monotonic, profile: &Profile) {
        self.numbers_frames = true;
        self.has_pre_vote = true;
        for (_, heard) in self.nodes.iter_mut().filter(|(node, _)| **node != own) {
            let is_heard = now.since(heard.last_message) < profile.suspect_after;
            if is_heard && heard.last_message.since(heard.numbered_at) > profile.suspect_after {
                self.has_pre_vote = false;
                // It may have been rolled back, and no number would correct an earlier estimate.
                heard.loss.forget();
            }
        }
    }

    /// Whether the links between this node and another one are healthy: it has echoed a frame in
    /// time, within `suspect_after`, and most of its own frames arrive.
    #[inline]
    pub(crate) fn is_responsive(&self, node: NodeId, now: Monotonic, profile: &Profile) -> bool {
        let is_healthy = |heard: &Heard| now.since(heard.echoed_at) < profile.suspect_after && !heard.loss.is_heavy();
        !self.has_echoes || self.nodes.get(&node).is_some_and(is_healthy)
    }

    /// Whether a node has said recently that it cannot evaluate. It repeats that while it is true.
    pub(crate) fn has_reported_fault(&self, node: NodeId, now: Monotonic) -> bool {
        let reported_at = self.nodes.get(&node).and_then(|heard| heard.fault_reported_at);
        reported_at.is_some_and(|at| now.since(at) < FAULT_REPORT_LASTS)
    }

    /// Notes that another node says that its log is out of space.
    pub(crate) fn on_log_full(&mut self, node: NodeId, now: Monotonic) {
        if let Some(heard) = self.nodes.get_mut(&node) {
            heard.log_full_at = Some(now);
        }
    }

    /// Whether another node has said so recently. It repeats that for as long as it is true.
    pub(super) fn has_full_log(&self, node: NodeId, now: Monotonic, profile: &Profile) -> bool {
        let said_at = self.nodes.get(&node).and_then(|heard| heard.log_full_at);
        said_at.is_some_and(|at| now.since(at) < profile.suspect_after / 2)
    }

    /// Does not count a time as silence of other nodes.
    pub(super) fn forgive(&mut self, silence: Duration, now: Monotonic) {
        self.forgiven += silence;
        for heard in self.nodes.values_mut() {
            heard.at = heard.at.plus(silence).min(now);
            heard.echoed_at = heard.echoed_at.plus(silence).min(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::node;

    #[test]
    fn the_pre_vote_rests_while_a_node_is_heard_that_numbers_no_frames() {
        let profile = Profile::lan();
        let mut liveness = Liveness::new([1, 2, 3].map(node), Monotonic(0));
        // In each step node 2 is heard with a number, and node 3 perhaps, with or without one.
        for (second, is_heard, is_numbered) in [(2, true, false), (4, false, false), (6, true, true), (8, true, false)]
        {
            let now = Monotonic(second * 1_000_000);
            for (peer, is_heard, is_numbered) in [(node(2), true, true), (node(3), is_heard, is_numbered)] {
                if is_heard {
                    liveness.nodes.get_mut(&peer).unwrap().last_message = now;
                }
                if is_numbered {
                    liveness.on_serial(peer, second as u8, now);
                }
            }
            liveness.offer_pre_vote(node(1), now, &profile);
            assert_eq!(liveness.has_pre_vote, is_numbered || !is_heard, "at {second} s");
            assert!(liveness.serial_for(node(3), now).is_some());
        }
    }
}
