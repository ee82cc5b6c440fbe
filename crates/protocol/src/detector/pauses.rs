//! The recent pauses of nodes, and which silences say nothing of a single node.

use std::time::Duration;

use super::{Detector, Liveness, noticed_above};
use crate::config::Profile;
use plimsoll_core::id::NodeId;
use plimsoll_core::time::{Hlc, Monotonic};

/// The longest recent pauses of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Pauses {
    longest: Duration,
    /// The longest pause before `since`.
    longest_before: Duration,
    since: Monotonic,
}

impl Pauses {
    /// A pause is remembered for at least this long, and for twice as long at most.
    const KEPT_FOR: Duration = Duration::from_secs(30);

    pub(super) fn note(&mut self, pause: Duration, now: Monotonic) {
        let (before, age) = (self.longest(now), now.since(self.since));
        if age >= Self::KEPT_FOR {
            self.longest_before = before;
            (self.longest, self.since) = (Duration::ZERO, now);
        }
        self.longest = self.longest.max(pause);
    }

    /// The longest pause that is remembered.
    pub(super) fn longest(&self, now: Monotonic) -> Duration {
        match now.since(self.since) {
            age if age < Self::KEPT_FOR => self.longest.max(self.longest_before),
            age if age < Self::KEPT_FOR * 2 => self.longest,
            _ => Duration::ZERO,
        }
    }
}

impl Detector {
    /// Notes that this node did not run for a time.
    pub(super) fn on_slept(&mut self, lasted: Duration) {
        self.slept = Some(lasted);
        for signs in self.signs.values_mut() {
            signs.slept_from = signs.position;
        }
    }

    /// Notes a promise of another node. If it was made in the middle of this node's last pause, the
    /// other node ran meanwhile. Then processes are paused here now and then, and any node may be
    /// next.
    ///
    /// Without such a promise, the whole machine stood still. That says nothing of a single node.
    pub(super) fn learn_from_sleep(&mut self, liveness: &mut Liveness, node: NodeId, promise: Hlc, now: Monotonic) {
        let (Some(lasted), Some(signs)) = (self.slept, self.signs.get(&node)) else {
            return;
        };
        if node == self.own {
            // Others acknowledge this node's own promises late.
            return;
        }
        let middle = signs.slept_from.plus(lasted / 4)..signs.slept_from.plus(lasted * 3 / 4);
        if middle.contains(&promise) {
            self.slept = None;
            if let Some(own) = liveness.nodes.get_mut(&self.own) {
                own.pauses.note(lasted, now);
            }
        }
    }

    /// Notes that another node is heard. If none was heard for a while, the reason lies with this
    /// node, its machine or its network, and that time is not the silence of any other node.
    ///
    /// This happens once in [`suspect_after`](Profile::suspect_after) at most. Otherwise a node
    /// that is heard seldom would keep a dead one among the coordinators.
    pub(super) fn end_common_silence(&mut self, liveness: &mut Liveness, now: Monotonic, profile: &Profile) {
        let others = liveness.nodes.keys().filter(|node| *node != self.own);
        let last_heard = others.map(|node| self.heard(liveness, node).at).max().unwrap_or(now);
        let silence = now.since(liveness.active_since.unwrap_or(now).max(last_heard));
        if silence > noticed_above(profile) && now.since(liveness.forgiven_at) >= profile.suspect_after {
            liveness.forgiven_at = now;
            self.forgive(liveness, silence, now);
        }
    }
}
