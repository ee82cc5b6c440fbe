//! Which nodes are silent now. Clients are told, and ask other nodes first. A wrong guess costs
//! them little, so a node counts as silent long before a coordinator would be removed.

use std::time::Duration;

use super::{Detector, Heard, Liveness};
use crate::config::Profile;
use plimsoll_core::id::NodeId;
use plimsoll_core::time::Monotonic;

impl Heard {
    /// From when on a silence of the node counts, if the cluster has been active since then.
    ///
    /// The node heard of the activity after one one-way delay. Its answer takes another one.
    pub(super) fn expected_from(&self, active_since: Monotonic) -> Monotonic {
        self.at.max(active_since.plus(self.one_way * 2)).max(self.greets_until)
    }

    /// Whether the node has given no sign of life for too long. `active_since` says since when the
    /// cluster has been active. `patience` is how long a pause may be.
    pub(super) fn is_silent(
        &self,
        (active_since, patience): (Option<Monotonic>, Duration),
        now: Monotonic,
        profile: &Profile,
    ) -> bool {
        let is_late = |since: Monotonic| now.since(self.expected_from(since)) > patience;
        now.since(self.at) > profile.suspect_after / 2 || active_since.is_some_and(is_late)
    }
}

impl Liveness {
    /// Whether `node` itself has sent nothing for a quarter of `suspect_after`. What others say of
    /// it does not count, and a time in which nobody was heard is no excuse.
    pub(crate) fn misses(&self, node: NodeId, now: Monotonic, profile: &Profile) -> bool {
        let heard = self.nodes.get(&node);
        heard.is_some_and(|heard| now.since(heard.last_message) >= profile.suspect_after / 4)
    }
}

impl Detector {
    /// The nodes that are silent now, ascending.
    pub(crate) fn silent(&self, liveness: &Liveness, now: Monotonic, profile: &Profile) -> Vec<NodeId> {
        let pauses = (liveness.active_since, self.patience(liveness, now, profile));
        let is_silent = |heard: Heard| heard.is_gone || heard.is_silent(pauses, now, profile);
        let others = self.signs.keys().filter(|node| *node != self.own);
        others.filter(|node| is_silent(self.heard(liveness, *node))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Watcher;
    use super::*;
    use crate::config::Membership;
    use crate::testing::node;
    use plimsoll_core::id::Epoch;

    fn at(ms: u64) -> Monotonic {
        Monotonic(ms * 1000)
    }

    #[test]
    fn a_node_is_silent_after_a_tenth_of_the_time_while_the_cluster_is_active_and_after_half_of_it_otherwise() {
        let profile = Profile::lan();
        let all = || [1, 2, 3].map(node);
        let membership = Membership::new(Epoch::FIRST, all(), all()).unwrap();
        for (active_since, after_ms) in [(None, 250), (Some(at(0)), 50)] {
            let mut detector = Watcher::new(node(1), &membership, at(0));
            let mut first = None;
            for ms in 0..600 {
                detector.on_step(Duration::ZERO, active_since, at(ms), &profile);
                detector.on_heard(node(2), at(ms), &profile);
                match &*detector.silent(at(ms), &profile) {
                    [] => assert_eq!(first, None, "it does not speak again"),
                    silent => {
                        assert_eq!(silent, [node(3)]);
                        first.get_or_insert(ms);
                    }
                }
            }
            assert_eq!(first, Some(after_ms + 1));
            detector.on_heard(node(3), at(600), &profile);
            assert_eq!(detector.silent(at(600), &profile), []);
            detector.on_gone(node(2));
            assert_eq!(detector.silent(at(600), &profile), [node(2)]);
        }
    }
}
