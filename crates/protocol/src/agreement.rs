//! Whether this replica computes the same results as the other replicas.
//!
//! Every replica folds outcomes and writes into a digest at fixed boundaries, and gossips the last
//! one. If a replica's digest differs from that of a majority, there are three possible causes: its
//! state is damaged, it has another version of a thunk's code, or a thunk is not deterministic.
//! Such a replica must stop before it answers anything. See
//! `docs/internals/protocol.md#divergence`.
//!
//! If replicas differ and neither side is a majority, no replica can tell which side is right. Both
//! sides then wait until one of them is a majority.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Divergence;
use plimsoll_core::id::NodeId;
use plimsoll_core::lattice::Digest;
use plimsoll_core::quorum::majority;
use plimsoll_core::time::{Hlc, Monotonic};

/// How many boundaries are remembered. Replicas lie fewer boundaries apart, unless one has been
/// away.
const BOUNDARIES_KEPT: usize = 64;

/// The digests that were received, and this replica's own.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Agreement {
    own: NodeId,
    members: usize,
    digests: BTreeMap<Hlc, BTreeMap<NodeId, u64>>,
    /// The boundaries at which the own digest rests on copied results, and so has no vote.
    copied: BTreeSet<Hlc>,
    dispute: Option<Dispute>,
}

/// Replicas differ, and no majority for either side is known here.
#[derive(Clone, Debug, Hash)]
struct Dispute {
    since: Monotonic,
    /// The last boundary at which they differed. `with` holds the nodes whose values there are not
    /// this replica's, ascending.
    boundary: Hlc,
    with: Vec<NodeId>,
    /// The last boundary at which a majority agreed, and the first one at which they differed.
    arose: (Hlc, Hlc),
}

impl Agreement {
    /// The state of `own`, in a cluster with this many members, before any digest is known.
    pub(crate) fn new(own: NodeId, members: usize) -> Self {
        Self {
            own,
            members,
            digests: BTreeMap::new(),
            copied: BTreeSet::new(),
            dispute: None,
        }
    }

    /// Notes that `node` has this digest.
    ///
    /// Returns the divergence if a majority now agrees on a value that is not this replica's.
    pub(crate) fn on_digest(&mut self, node: NodeId, digest: Digest, now: Monotonic) -> Option<Divergence> {
        if digest == Digest::default() {
            return None;
        }
        let at_boundary = self.digests.entry(digest.boundary).or_default();
        if at_boundary.insert(node, digest.value) == Some(digest.value) {
            return None;
        }
        self.note_dispute(digest.boundary, now);
        let at_boundary = &self.digests[&digest.boundary];
        let divergence = Self::divergence(self.own, self.members, digest.boundary, at_boundary);
        let divergence = divergence.map(|divergence| Divergence {
            agreed: self.agreed_below(digest.boundary),
            ..divergence
        });
        while self.digests.len() > BOUNDARIES_KEPT {
            self.digests.pop_first();
        }
        divergence
    }

    /// The same for the own digest of a follower. It differs from that of the node whose results it
    /// copies only if one of the two had diverged before.
    pub(crate) fn on_copied(&mut self, digest: Digest, now: Monotonic) -> Option<Divergence> {
        self.copied.insert(digest.boundary);
        if self.copied.len() > BOUNDARIES_KEPT {
            self.copied.pop_first();
        }
        self.on_digest(self.own, digest, now)
    }

    /// The members whose state differs from this replica's while no majority shows which state is
    /// right; ascending.
    ///
    /// Members that are a little behind may still decide it. So the list stays empty until the
    /// dispute has lasted for `patience`.
    pub(crate) fn disputed_with(&self, now: Monotonic, patience: Duration) -> &[NodeId] {
        match &self.dispute {
            Some(dispute) if now.since(dispute.since) >= patience => &dispute.with,
            _ => &[],
        }
    }

    /// The boundaries between which the present dispute arose.
    pub(crate) fn dispute_arose(&self) -> Option<(Hlc, Hlc)> {
        self.dispute.as_ref().map(|dispute| dispute.arose)
    }

    fn note_dispute(&mut self, boundary: Hlc, now: Monotonic) {
        let values = &self.digests[&boundary];
        let is_newest = self.dispute.as_ref().is_none_or(|dispute| dispute.boundary <= boundary);
        let Some(own) = values.get(&self.own).filter(|_| is_newest) else {
            return;
        };
        let (same, others): (Vec<_>, Vec<_>) = values.iter().partition(|(_, value)| *value == own);
        let is_copied = self.copied.contains(&boundary);
        let votes = same.len() - usize::from(is_copied);
        // A follower may never hear a majority, since only the nodes of one build have a vote.
        if votes >= majority(self.members) || is_copied && votes > 0 && others.is_empty() {
            self.dispute = None;
        } else if !others.is_empty() {
            self.dispute = Some(Dispute {
                since: self.dispute.as_ref().map_or(now, |dispute| dispute.since),
                boundary,
                with: others.into_iter().map(|(node, _)| *node).collect(),
                arose: self
                    .dispute
                    .as_ref()
                    .map_or_else(|| (self.agreed_below(boundary), boundary), |dispute| dispute.arose),
            });
        }
    }

    /// The last boundary below `boundary` at which a majority has this replica's value.
    fn agreed_below(&self, boundary: Hlc) -> Hlc {
        let agreed = self.digests.range(..boundary).rev().find(|(_, values)| {
            values
                .get(&self.own)
                .is_some_and(|own| values.values().filter(|value| *value == own).count() >= majority(self.members))
        });
        agreed.map_or(Hlc::ZERO, |(boundary, _)| *boundary)
    }

    fn divergence(own: NodeId, members: usize, boundary: Hlc, values: &BTreeMap<NodeId, u64>) -> Option<Divergence> {
        let own_value = *values.get(&own)?;
        let others = values.values().filter(|value| **value != own_value);
        let value = others
            .copied()
            .find(|value| values.values().filter(|other| *other == value).count() >= majority(members))?;
        Some(Divergence {
            own: Digest {
                boundary,
                value: own_value,
            },
            majority: Digest { boundary, value },
            peers: values
                .iter()
                .filter(|(_, other)| **other == value)
                .map(|(node, _)| *node)
                .collect(),
            agreed: Hlc::ZERO,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{hlc, node};
    use super::*;

    const NOW: Monotonic = Monotonic(0);

    fn digest(boundary: u64, value: u64) -> Digest {
        Digest {
            boundary: hlc(boundary),
            value,
        }
    }

    #[test]
    fn only_a_majority_that_agrees_on_another_value_is_a_divergence() {
        let mut agreement = Agreement::new(node(1), 5);
        for (peer, value) in [(2, 7), (3, 8), (4, 7)] {
            assert_eq!(agreement.on_digest(node(peer), digest(10, value), NOW), None);
        }
        assert_eq!(
            agreement.on_digest(node(1), digest(10, 9), NOW),
            None,
            "two of five are no majority"
        );
        let divergence = agreement
            .on_digest(node(5), digest(10, 7), NOW)
            .expect("three of five agree against this one");
        assert_eq!(divergence.peers, [node(2), node(4), node(5)]);
        assert_eq!((divergence.own, divergence.majority), (digest(10, 9), digest(10, 7)));
        assert_eq!(divergence.agreed, Hlc::ZERO);
    }

    #[test]
    fn a_divergence_tells_where_all_was_well_for_the_last_time() {
        let mut agreement = Agreement::new(node(1), 3);
        for (peer, boundary, value) in [
            (1, 10, 7),
            (2, 10, 7),
            (1, 20, 8),
            (2, 20, 8),
            (1, 30, 9),
            (1, 40, 5),
            (2, 40, 6),
        ] {
            assert_eq!(agreement.on_digest(node(peer), digest(boundary, value), NOW), None);
        }
        let divergence = agreement.on_digest(node(3), digest(40, 6), NOW).expect("two of three");
        assert_eq!(divergence.agreed, hlc(20), "nobody has said anything about 30");
    }

    #[test]
    fn agreement_and_repetition_are_silent() {
        let mut agreement = Agreement::new(node(1), 3);
        for _ in 0..2 {
            for peer in 1..=3 {
                assert_eq!(agreement.on_digest(node(peer), digest(10, 7), NOW), None);
            }
        }
    }

    #[test]
    fn two_that_differ_without_a_majority_are_in_dispute_until_a_third_decides() {
        let patience = Duration::from_millis(1);
        for (third, is_right) in [(7, true), (8, false)] {
            let mut agreement = Agreement::new(node(1), 3);
            let disputed = |agreement: &Agreement, now| agreement.disputed_with(Monotonic(now), patience).to_vec();
            for (at_us, boundary) in [(0, 10), (900, 20)] {
                for (peer, value) in [(1, 7), (2, 8)] {
                    let found = agreement.on_digest(node(peer), digest(boundary, value), Monotonic(at_us));
                    assert_eq!(found, None);
                }
            }
            assert_eq!(disputed(&agreement, 999), [], "the third may only be a little behind");
            assert_eq!(disputed(&agreement, 1_000), [node(2)]);
            agreement.on_digest(node(3), digest(10, third), NOW);
            assert_eq!(disputed(&agreement, 1_000), [node(2)], "later boundaries count");
            let divergence = agreement.on_digest(node(3), digest(20, third), NOW);
            assert_eq!(divergence.is_none(), is_right);
            assert_eq!(disputed(&agreement, 1_000).is_empty(), is_right);
        }
    }
}
