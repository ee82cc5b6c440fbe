//! Finds coordinators that have no majority near them, and what that costs. Operators who choose
//! the coordinators need this.
//!
//! Each node measures how long messages of the others take. From the measurements of all nodes
//! follows the least time that a commit takes at each coordinator, as `docs/internals/protocol.md`
//! derives it. A commit waits until a majority has its record, and until the coordinator has seen
//! that every other coordinator has passed it. Their standing leads mostly hide the latter.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::replica::ReplicaStatus;
use plimsoll_core::id::NodeId;
use plimsoll_core::quorum::reached_by_majority;

/// A coordinator is reported if the round trip to its nearest majority is longer than that of the
/// best placed member by this much. Two machines of one data centre are never half as far apart.
/// The shortest round trip counts, so a busy node does not seem far away.
const FARTHER_MIN: Duration = Duration::from_millis(50);

/// A coordinator whose nearest majority is far away.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Distant {
    /// The coordinator.
    pub node: NodeId,
    /// The round trip to its nearest majority. No commit at this coordinator takes less.
    pub round_trip: Duration,
    /// The best placed member, and the round trip to its nearest majority.
    pub best: (NodeId, Duration),
    /// The other coordinator whose commits wait longest for this one, and how much longer they take
    /// because of it; `None` if no commit waits.
    pub delays: Option<(NodeId, Duration)>,
}

impl fmt::Display for Distant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (best, least) = self.best;
        write!(
            f,
            "its nearest majority is a {} ms round trip away, which is the lowest possible commit latency there \
             ({best}: {} ms)",
            self.round_trip.as_millis(),
            least.as_millis(),
        )?;
        match self.delays {
            Some((node, longer)) => write!(
                f,
                "; while it has clients, commits at {node} take {} ms longer than they would without it",
                longer.as_millis()
            ),
            None => Ok(()),
        }
    }
}

impl Distant {
    /// The coordinators of the newest epoch that are far from every majority, ascending. `statuses`
    /// are the reports of the nodes. A coordinator is not reported if too little is known of it.
    pub fn among(statuses: &[ReplicaStatus]) -> Vec<Self> {
        let newest = statuses.iter().max_by_key(|status| status.epoch);
        newest.map_or_else(Vec::new, |newest| {
            let distances = Distances::new(&newest.members, statuses);
            distances.far(&newest.coordinators)
        })
    }
}

/// Longer than any real distance.
const UNKNOWN: Duration = Duration::from_secs(3_600);

/// The distances between the members.
struct Distances<'a> {
    members: &'a [NodeId],
    /// How long a message takes between two nodes, the lower id first.
    one_way: BTreeMap<[NodeId; 2], Duration>,
}

impl<'a> Distances<'a> {
    /// The distances that the nodes together have measured.
    fn new(members: &'a [NodeId], statuses: &[ReplicaStatus]) -> Self {
        let mut one_way = BTreeMap::new();
        for status in statuses {
            for (peer, us) in &status.one_way_us {
                let measured = Duration::from_micros(*us);
                let known = one_way.entry(pair(status.node, *peer)).or_insert(measured);
                *known = measured.min(*known);
            }
        }
        Self { members, one_way }
    }

    fn one_way(&self, one: NodeId, other: NodeId) -> Duration {
        match one == other {
            true => Duration::ZERO,
            false => self.one_way.get(&pair(one, other)).copied().unwrap_or(UNKNOWN),
        }
    }

    /// How long it takes until `node` sees that a majority has a new record of `coordinator`. If
    /// both are the same node, this is the round trip to its nearest majority.
    fn seen(&self, coordinator: NodeId, node: NodeId) -> Duration {
        let ways = self.members.iter().map(|member| {
            let way = self.one_way(coordinator, *member) + self.one_way(*member, node);
            Reverse(way)
        });
        reached_by_majority(&mut ways.collect::<Vec<_>>()).0
    }

    /// The least time that a commit takes at a node, with these coordinators.
    fn commit(&self, node: NodeId, coordinators: &[NodeId]) -> Duration {
        let lead = |node| match self.seen(node, node) {
            trip if trip < UNKNOWN => trip / 2,
            _ => Duration::ZERO,
        };
        let seen = coordinators
            .iter()
            .map(|other| (self.seen(*other, node) + lead(node)).saturating_sub(lead(*other)));
        seen.max().unwrap_or_default()
    }

    fn far(&self, coordinators: &[NodeId]) -> Vec<Distant> {
        let commit = |node: &NodeId| self.commit(*node, coordinators);
        let round_trip = |node: &NodeId| self.seen(*node, *node);
        let best = self.members.iter().map(|node| (*node, round_trip(node)));
        let Some(best) = best.min_by_key(|(_, least)| *least) else {
            return Vec::new();
        };
        let is_far = |node: &&NodeId| (best.1 + FARTHER_MIN..UNKNOWN).contains(&round_trip(node));
        let far = coordinators.iter().filter(is_far).map(|node| {
            let others: Vec<NodeId> = coordinators.iter().copied().filter(|other| other != node).collect();
            let longer = |other: &NodeId| (*other, commit(other).saturating_sub(self.commit(*other, &others)));
            let delays = others
                .iter()
                .filter(|other| commit(other) < UNKNOWN)
                .map(longer)
                .max_by_key(|(_, longer)| *longer);
            Distant {
                node: *node,
                round_trip: round_trip(node),
                best,
                delays: delays.filter(|(_, longer)| *longer >= Duration::from_millis(1)),
            }
        });
        far.collect()
    }
}

fn pair(one: NodeId, other: NodeId) -> [NodeId; 2] {
    [one.min(other), one.max(other)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes<const N: usize>(numbers: [u32; N]) -> [NodeId; N] {
        numbers.map(NodeId::new)
    }

    /// The reports of far coordinators among three members. The round trips are those between the
    /// first two, between the first and the third, and between the last two.
    fn told(round_trips_ms: [u64; 3], coordinators: &[NodeId]) -> Vec<String> {
        let [a, b, c] = nodes([1, 2, 3]);
        let half = |ms: u64| Duration::from_micros(ms * 500);
        let distances = Distances {
            members: &[a, b, c],
            one_way: [[a, b], [a, c], [b, c]]
                .into_iter()
                .zip(round_trips_ms.map(half))
                .collect(),
        };
        let far = distances.far(coordinators);
        far.iter()
            .map(|distant| format!("{}: {distant}", distant.node))
            .collect()
    }

    #[test]
    fn a_coordinator_far_from_all_others_is_named_with_what_it_costs() {
        let [a, b, c] = nodes([1, 2, 3]);
        let far = "n3: its nearest majority is a 150 ms round trip away, which is the lowest possible commit latency there (n1: 60 ms)";
        assert_eq!(
            told([60, 150, 150], &[a, b, c]),
            [far],
            "its lead hides it from the others"
        );
        assert_eq!(told([60, 150, 150], &[a, b]), [""; 0], "it is a member only");
        assert_eq!(told([60, 150, 150], &[c]), [far]);
        let delayed = &told([60, 150, 250], &[a, b, c])[0];
        let delays = "; while it has clients, commits at n2 take 20 ms longer than they would without it";
        assert_eq!(*delayed, format!("{far}{delays}"));
    }

    #[test]
    fn nobody_is_named_in_a_data_centre_nor_where_a_distance_is_not_known() {
        let all = nodes([1, 2, 3]);
        assert_eq!(told([1, 50, 50], &all), [""; 0]);
        let distances = Distances::new(&all, &[]);
        assert_eq!(distances.far(&all), []);
    }
}
