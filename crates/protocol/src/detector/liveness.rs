//! What a process knows of the other processes: when it last heard each, and how long their pauses
//! are. A process has this once, however many groups it has.

use std::time::Duration;

use super::everybody;
use super::pauses::Pauses;
use crate::config::{Membership, Profile};
use crate::node_map::NodeMap;
use plimsoll_core::id::NodeId;
use plimsoll_core::time::Monotonic;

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
}

/// What is known of one node.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Heard {
    /// When a message last came from the node itself.
    pub(super) at: Monotonic,
    /// The same, but no common silence is forgiven.
    pub(super) last_message: Monotonic,
    /// Since when it has been heard without a pause.
    pub(super) steady_since: Monotonic,
    /// How long its messages are on their way.
    pub(super) one_way: Duration,
    /// Whether the machine says that nothing listens any more at the node's address.
    pub(super) is_gone: bool,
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
        };
        nodes.into_iter().for_each(|node| liveness.add(node, now));
        liveness
    }

    /// Adds a node that has just been heard, unless it is known.
    pub(super) fn add(&mut self, node: NodeId, now: Monotonic) {
        let heard = Heard {
            at: now,
            last_message: now,
            steady_since: now,
            ..Heard::default()
        };
        self.nodes.add(node, heard);
    }

    /// The state for the next epoch, in which these nodes are listened to.
    pub(super) fn succeed(&self, nodes: impl IntoIterator<Item = NodeId>, now: Monotonic) -> Self {
        let mut next = Self {
            forgiven: self.forgiven,
            ..Self::new(nodes, now)
        };
        for (node, heard) in next.nodes.iter_mut() {
            if let Some(known) = self.nodes.get(node) {
                *heard = Heard {
                    is_gone: false,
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

    /// Notes that a node has answered this run within a round trip of this length.
    #[inline]
    pub(crate) fn on_answered(&mut self, node: NodeId, trip: Duration, now: Monotonic) {
        if let Some(heard) = self.nodes.get_mut(&node).filter(|heard| heard.is_unmeasured) {
            (heard.greets_until, heard.is_unmeasured) = (now.plus(2 * trip), false);
        }
    }

    /// Does not count a time as silence of other nodes.
    pub(super) fn forgive(&mut self, silence: Duration, now: Monotonic) {
        self.forgiven += silence;
        for heard in self.nodes.values_mut() {
            heard.at = heard.at.plus(silence).min(now);
        }
    }
}
