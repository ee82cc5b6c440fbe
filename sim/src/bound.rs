//! What the delays alone make of a node's commit latency: no tick, disk, processor or clock error. See
//! `docs/internals/protocol.md#committing-a-transaction`.
//!
//! The *limit* is the round trip to the nearest majority. The *bound* also has the wait for every
//! other coordinator's promise, which their leads mostly hide.

use plimsoll::id::GroupId;
use plimsoll_core::quorum::majority;

use crate::topology::Topology;

/// The bound at a front, in milliseconds, of a transaction over all groups.
pub(crate) fn commit_ms(topology: &Topology, node: usize) -> f64 {
    topology
        .groups()
        .map(|group| group_ms(topology, group, node))
        .fold(0.0, f64::max)
}

/// The round trip from a front to the nearest majority of each group. No commit over all groups can
/// be sooner.
pub(crate) fn limit_ms(topology: &Topology, node: usize) -> f64 {
    let of_group = |group| group_limit_ms(topology, group, node);
    topology.groups().map(of_group).fold(0.0, f64::max)
}

/// The round trip from a front to the nearest majority of one group.
pub(crate) fn group_limit_ms(topology: &Topology, group: GroupId, node: usize) -> f64 {
    let members = topology.nodes_of(group);
    seen_ms(topology, (&members, majority(members.len())), node, node)
}

/// How long until a front knows that its record is final in a group, when all fronts coordinate.
/// A transaction waits for this in its participants and in the root group.
///
/// It is the later of two moments. The first is when a majority, the node included, has
/// acknowledged the node's own record. The second is when the node has seen every other coordinator
/// past the record's timestamp at a majority: the promise of that coordinator, made at the same
/// moment, goes to each member, and the member's row to the node.
pub(crate) fn group_ms(topology: &Topology, group: GroupId, node: usize) -> f64 {
    let (members, fronts) = (topology.nodes_of(group), topology.nodes_of(GroupId::ROOT));
    let quorum = majority(members.len());
    let seen = fronts
        .iter()
        .map(|coordinator| seen_ms(topology, (&members, quorum), *coordinator, node));
    seen.fold(0.0, f64::max)
}

/// How long until `node` sees that a quorum of the members that are alive holds what `coordinator`
/// has just made.
///
/// For the node's own stream this is the round trip to the nearest majority.
pub(crate) fn seen_ms(topology: &Topology, (alive, quorum): (&[usize], usize), coordinator: usize, node: usize) -> f64 {
    let over = |member: &usize| topology.one_way_ms(coordinator, *member) + topology.one_way_ms(*member, node);
    let mut seen: Vec<f64> = alive.iter().map(over).collect();
    seen.sort_unstable_by(f64::total_cmp);
    seen[quorum - 1]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One node in each region; the upper triangle of the round trips, by rows.
    fn topology(count: usize, upper: &[f64]) -> Topology {
        let mut rtt_ms = vec![0.0; count * count];
        let mut given = upper.iter();
        for row in 0..count {
            for column in row + 1..count {
                let rtt = *given.next().unwrap();
                rtt_ms[row * count + column] = rtt;
                rtt_ms[column * count + row] = rtt;
            }
        }
        let names = (0..count).map(|region| region.to_string()).collect();
        Topology::new(names, (0..count).collect(), rtt_ms)
    }

    fn all(topology: &Topology) -> Vec<f64> {
        (0..topology.node_count())
            .map(|node| commit_ms(topology, node))
            .collect()
    }

    /// a-b 60, a-c 150, b-c 150. At a: the own record goes to b and back in 60. The promise of b is
    /// here after 30 with b's row, which makes a majority with this node. The promise of c is here
    /// after 75. At c: the own record takes 150, because no node is nearer.
    #[test]
    fn three_regions_with_one_far_away() {
        assert_eq!(all(&topology(3, &[60.0, 150.0, 150.0])), [75.0, 75.0, 150.0]);
    }

    /// a-b 60, a-c 60, b-c 150. At a: everything is 60 away. At b: the own record goes to a and
    /// back in 60. The promise of c is at a after 30, and a's row is here after 60. The second row
    /// is that of c or of this node, after 75.
    #[test]
    fn three_regions_in_a_row() {
        assert_eq!(all(&topology(3, &[60.0, 60.0, 150.0])), [60.0, 75.0, 75.0]);
    }

    #[test]
    fn all_equally_far_costs_one_round_trip() {
        assert_eq!(all(&topology(3, &[60.0; 3])), [60.0; 3]);
        assert_eq!(all(&topology(5, &[100.0; 10])), [100.0; 5]);
    }

    /// Five nodes on a line, 20 ms of round trip apart. At an end: the own record reaches the
    /// middle and comes back in 40. For the promise of the other end, every member is on the way,
    /// so it also takes 40. At the middle: the own record reaches both neighbours and comes back
    /// in 20. A neighbour's promise is here after 10, acknowledged by these two nodes. A third node
    /// acknowledges it only after 30.
    #[test]
    fn five_on_a_line() {
        let mut upper = Vec::new();
        for row in 0..5_i32 {
            for column in row + 1..5 {
                upper.push(f64::from(20 * (column - row)));
            }
        }
        assert_eq!(all(&topology(5, &upper)), [40.0, 30.0, 30.0, 30.0, 40.0]);
    }

    #[test]
    fn a_node_alone_waits_for_nobody() {
        assert_eq!(all(&topology(1, &[])), [0.0]);
    }
}
