//! Spreads the calls of a busy handle over the nodes that are as near as its first one.
//!
//! Calls that go to one node share frames and packets. So a node gets a whole round of them before
//! the next one gets any, and a handle with few calls asks only one node.

use std::time::Duration;

/// How many calls under way make a round.
const ROUND: usize = 512;

/// A node counts as equally near if its round trip is at most this much longer.
const NEAR: Duration = Duration::from_millis(1);

/// What a handle knows of its connection to a node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// How many calls are under way there.
    pub(crate) calls: usize,
    /// The shortest round trip. The present one grows with the load.
    pub(crate) round_trip: Duration,
}

/// Which of the `others` should get the next call in place of the `first` node, if any.
pub(super) fn relief<T>(first: Load, others: impl Iterator<Item = (T, Load)>) -> Option<T> {
    let rounds = |load: &Load| load.calls / ROUND;
    if rounds(&first) == 0 {
        return None;
    }
    let near = others.filter(|(_, load)| load.round_trip.saturating_sub(first.round_trip) <= NEAR);
    let (node, load) = near.min_by_key(|(_, load)| rounds(load))?;
    (rounds(&load) < rounds(&first)).then_some(node)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Where so many calls go, if none is answered meanwhile.
    fn spread(calls: usize, round_trips_us: [u64; 3]) -> [usize; 3] {
        let mut loads = round_trips_us
            .map(Duration::from_micros)
            .map(|round_trip| Load { calls: 0, round_trip });
        for _ in 0..calls {
            let place = relief(loads[0], loads.into_iter().enumerate().skip(1));
            loads[place.unwrap_or(0)].calls += 1;
        }
        loads.map(|load| load.calls)
    }

    #[test]
    fn calls_go_to_near_nodes_round_by_round_and_to_no_far_one() {
        assert_eq!(spread(ROUND, [300, 100, 100]), [ROUND, 0, 0]);
        assert_eq!(spread(ROUND + 7, [300, 900, 100]), [ROUND, 7, 0]);
        assert_eq!(spread(6 * ROUND, [300, 900, 100]), [2 * ROUND; 3]);
        assert_eq!(spread(6 * ROUND, [300, 40_000, 100]), [3 * ROUND, 0, 3 * ROUND]);
    }
}
