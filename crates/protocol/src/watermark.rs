//! The watermark of one epoch, as one node computes it from the rows that it has received.
//!
//! The acknowledgements are gossiped: every node gets every row, and sees for itself when a
//! majority forms. For each coordinator there is a position up to which a majority durably holds
//! its stream. The watermark is the minimum of these positions. Below it, the set of transactions
//! is final. See `docs/internals/protocol.md#committing-a-transaction`.
//!
//! Departure: the paper gossips a minimum per server and data centre, computed by coordinators.
//! With positions, every node sees a quorum form one message delay earlier.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use super::config::Membership;
use plimsoll_core::id::NodeId;
use plimsoll_core::lattice::{Matrix, Row};
use plimsoll_core::time::{Hlc, WallTime};

/// The matrix of rows, and the watermark that follows from it.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Watermark {
    membership: Membership,
    matrix: Matrix,
    /// The furthest position in each coordinator's stream that another node has reported, in the
    /// order of the coordinators.
    told: Vec<Hlc>,
    watermark: Hlc,
    waited_for: WaitedFor,
}

/// Where the last computation has stopped. No effect depends on it, so it does not distinguish two
/// states.
#[derive(Clone, Copy, Debug, Default)]
struct WaitedFor {
    /// The coordinator whose missing promise last kept the watermark from rising.
    coordinator: Option<NodeId>,
    /// So many of the first streams are stable above the watermark. Rows only grow, so these need
    /// no look until the watermark has risen.
    passed: usize,
}

impl Hash for WaitedFor {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Watermark {
    /// The state before any row was received. The epoch's timestamps lie above `start`.
    pub(crate) fn new(membership: Membership, start: Hlc) -> Self {
        Self {
            told: vec![Hlc::ZERO; membership.coordinators.len()],
            membership,
            matrix: Matrix::default(),
            watermark: start,
            waited_for: WaitedFor::default(),
        }
    }

    /// Raises the watermark after a restart or a snapshot: everything up to `evaluated` is known to
    /// be final.
    pub(crate) fn resume(&mut self, evaluated: Hlc) {
        self.watermark = self.watermark.max(evaluated);
        self.waited_for.passed = 0;
    }

    /// The highest bound below which the set of transactions is final, as far as this node knows.
    pub(crate) fn watermark(&self) -> Hlc {
        self.watermark
    }

    /// The coordinator for which the watermark last waited.
    pub(crate) fn waited_for(&self) -> Option<NodeId> {
        self.waited_for.coordinator
    }

    /// The rows received so far.
    pub(crate) fn matrix(&self) -> &Matrix {
        &self.matrix
    }

    /// This node's own row, so that the caller can raise it. Call [`Watermark::advance`]
    /// afterwards.
    pub(crate) fn own_row(&mut self, node: NodeId) -> &mut Row {
        self.matrix.row_mut(node, self.membership.epoch)
    }

    /// Joins a row that was received. It must be of this epoch. Call [`Watermark::advance`]
    /// afterwards.
    pub(crate) fn join(&mut self, row: Row) {
        assert_eq!(
            row.epoch, self.membership.epoch,
            "I-3: a row of another epoch proves nothing here"
        );

        let coordinators = &self.membership.coordinators;
        for (coordinator, position) in &row.positions {
            if let Ok(place) = coordinator.find_in(coordinators, |node| *node) {
                self.told[place] = self.told[place].max(*position);
            }
        }
        self.matrix.merge_row(row);
    }

    /// What a majority of the members durably holds of the stream of `coordinator`.
    pub(crate) fn stable(&self, coordinator: NodeId) -> Hlc {
        self.matrix
            .stable(self.membership.epoch, &self.membership.members, coordinator)
    }

    /// See [`Matrix::is_stable_above`].
    pub(crate) fn is_stable_above(&self, bound: Hlc, coordinator: NodeId) -> bool {
        let Membership { epoch, members, .. } = &self.membership;
        self.matrix.is_stable_above(bound, *epoch, members, coordinator)
    }

    /// Computes the watermark again. Returns whether it went up.
    pub(crate) fn advance(&mut self) -> bool {
        let coordinators = &self.membership.coordinators;
        let mut unpassed = coordinators.iter().copied().enumerate().skip(self.waited_for.passed);
        if let Some((passed, behind)) = unpassed.find(|(_, node)| !self.is_stable_above(self.watermark, *node)) {
            let coordinator = Some(behind);
            self.waited_for = WaitedFor { coordinator, passed };
            return false;
        }
        // The stream that came last is likely the lowest.
        let last = coordinators[self.waited_for.passed];
        let mut reached = self.stable(last);
        for &coordinator in coordinators {
            if coordinator != last && !self.is_stable_above(reached.prev(), coordinator) {
                reached = self.stable(coordinator);
            }
        }
        // If every coordinator has resigned, nothing more will come, and a bound would say nothing.
        if reached == Hlc::MAX {
            return false;
        }
        assert!(
            reached > self.watermark,
            "I-12: {reached} is stable after {}",
            self.watermark
        );
        (self.watermark, self.waited_for.passed) = (reached, 0);
        true
    }

    /// How far each coordinator is behind the middle one, in what a majority holds of its stream.
    /// Their standing leads do not count. Those that have resigned or are parked are left out.
    pub(crate) fn behind(&self, wall: WallTime, lead_of: impl Fn(NodeId) -> Duration) -> Vec<(NodeId, Duration)> {
        let time = Hlc::from_unix_millis(wall.unix_millis());
        let coordinators = self.membership.coordinators.iter();
        let mut stable: Vec<(u64, NodeId)> = coordinators
            .map(|coordinator| (self.stable(*coordinator).minus(lead_of(*coordinator)), *coordinator))
            .filter(|(position, _)| *position <= time)
            .map(|(position, coordinator)| (position.unix_millis(), coordinator))
            .collect();
        stable.sort_unstable();
        let Some((middle, _)) = stable.get(stable.len().saturating_sub(1) / 2).copied() else {
            return Vec::new();
        };
        let behind = |position| Duration::from_millis(middle.saturating_sub(position));
        stable
            .into_iter()
            .map(|(position, node)| (node, behind(position)))
            .collect()
    }

    /// Up to where every member has flushed its versions. No node needs a record at or below it any
    /// more.
    pub(crate) fn flushed_by_all(&self) -> Hlc {
        let flushed = |member: &NodeId| self.matrix.row(*member).map_or(Hlc::ZERO, |row| row.flushed);
        self.membership.members.iter().map(flushed).min().unwrap_or_default()
    }

    /// The furthest position in the stream of `coordinator` that another node has reported.
    pub(crate) fn furthest(&self, coordinator: NodeId) -> Hlc {
        let place = coordinator.find_in(&self.membership.coordinators, |node| *node);
        place.map_or(Hlc::ZERO, |place| self.told[place])
    }

    /// The nodes that hold the stream of `coordinator` further than `held`. The node that holds
    /// most is first.
    pub(crate) fn holders(&self, coordinator: NodeId, held: Hlc) -> Vec<NodeId> {
        let rows = self.matrix.rows().filter(|row| row.epoch == self.membership.epoch);
        let mut holders: Vec<(Hlc, NodeId)> = rows.map(|row| (row.position(coordinator), row.node)).collect();
        holders.retain(|(position, _)| *position > held);
        holders.sort_unstable_by_key(|(position, node)| (std::cmp::Reverse(*position), *node));
        holders.into_iter().map(|(_, node)| node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{hlc, node};
    use super::*;
    use plimsoll_core::id::Epoch;

    fn row(owner: u32, positions: &[(u32, u64)]) -> Row {
        let mut row = Row::new(node(owner), Epoch::FIRST);
        for (coordinator, position) in positions {
            row.raise_position(node(*coordinator), hlc(*position));
        }
        row
    }

    fn three() -> Watermark {
        let nodes = [node(1), node(2), node(3)];
        Watermark::new(Membership::new(Epoch::FIRST, nodes, nodes).unwrap(), Hlc::ZERO)
    }

    #[test]
    fn a_majority_of_every_stream_makes_the_watermark() {
        let mut watermark = three();
        watermark.join(row(1, &[(1, 9), (2, 7), (3, 5)]));
        assert!(!watermark.advance(), "one node is no majority");
        watermark.join(row(2, &[(1, 8), (2, 8)]));
        assert!(!watermark.advance(), "nobody but n1 holds anything of n3's stream");
        watermark.join(row(3, &[(3, 6)]));
        assert!(watermark.advance());
        assert_eq!(watermark.watermark(), hlc(5));
        assert_eq!(watermark.stable(node(1)), hlc(8));
    }

    #[test]
    fn a_coordinator_that_is_no_member_counts_in_no_quorum() {
        let members = [node(1), node(2), node(3)];
        let membership = Membership::new(Epoch::FIRST, members, [node(4)]).unwrap();
        let mut watermark = Watermark::new(membership, Hlc::ZERO);
        watermark.join(row(4, &[(4, 9)]));
        watermark.join(row(1, &[(4, 9)]));
        assert!(!watermark.advance());
        watermark.join(row(3, &[(4, 3)]));
        assert!(watermark.advance());
        assert_eq!(watermark.watermark(), hlc(3));
    }

    #[test]
    fn who_holds_most_is_asked_first() {
        let mut watermark = three();
        watermark.join(row(2, &[(1, 8)]));
        watermark.join(row(3, &[(1, 9)]));
        assert_eq!(watermark.holders(node(1), hlc(7)), [node(3), node(2)]);
        assert_eq!(watermark.holders(node(1), hlc(8)), [node(3)]);
        assert_eq!(watermark.furthest(node(1)), hlc(9));
    }

    proptest::proptest! {
        #[test]
        fn the_watermark_is_the_lowest_stable_position_after_every_row(
            raised in proptest::collection::vec((0..5_usize, 0..4_usize, 0..40_u64, 0..12_u8), 1..200),
        ) {
            let nodes = [1, 2, 4, 7, 8].map(NodeId::new);
            let epoch = plimsoll_core::id::Epoch::FIRST;
            let membership = Membership::new(epoch, nodes, nodes[..4].to_vec()).expect("they are distinct");
            let (mut watermark, mut expected) = (Watermark::new(membership, Hlc::ZERO), Hlc::ZERO);
            for (step, (member, stream, ahead, chance)) in (0..).zip(raised) {
                let mut row = Row::new(nodes[member], epoch);
                row.raise_position(nodes[stream], Hlc::from_bits(step + ahead));
                watermark.join(row);
                if chance == 0 {
                    expected = Hlc::from_bits(expected.bits() + ahead / 4);
                    watermark.resume(expected);
                }
                let lowest = nodes[..4].iter().map(|node| watermark.stable(*node)).fold(Hlc::MAX, Hlc::min);
                assert_eq!(watermark.advance(), lowest > expected);
                expected = expected.max(lowest);
                assert_eq!(watermark.watermark(), expected);
            }
        }
    }
}
