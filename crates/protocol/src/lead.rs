//! A coordinator's *standing lead*: its timestamps and promises lie ahead of the cluster's time by
//! half the round trip to its nearest majority.
//!
//! Every commit waits for a promise of every coordinator. With the lead, that of a distant one
//! arrives just when the others need it. Its own commits lose nothing, because they wait for their
//! majority anyway, and so a timestamp still lies before its answer. Safety does not depend on
//! clocks, and so not on leads. See `docs/internals/protocol.md#leads`.

use std::collections::BTreeMap;
use std::time::Duration;

use super::config::Profile;
use plimsoll_core::id::NodeId;
use plimsoll_core::quorum::majority;
use plimsoll_core::time::Monotonic;

const LOOK_EVERY: Duration = Duration::from_millis(100);

/// A round trip is remembered for at least this long, and for twice as long at most.
const KEPT_FOR: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Lead {
    /// A coordinator without a lead would hold the others back by theirs, so all must be able to.
    pub(super) is_allowed: bool,
    trips: BTreeMap<NodeId, Trips>,
    standing: Duration,
    look_at: Monotonic,
}

/// The shortest recent round trips to a node. Any other would grow with the queues, and then make
/// them longer.
#[derive(Clone, Copy, Debug, Hash)]
struct Trips {
    shortest: Duration,
    /// The shortest one before `since`.
    shortest_before: Duration,
    since: Monotonic,
}

impl Lead {
    /// In whole milliseconds, so it is zero within a data centre.
    pub(crate) fn standing(&self) -> Duration {
        self.standing
    }

    pub(super) fn on_round_trip(&mut self, node: NodeId, trip: Duration, now: Monotonic) {
        let begun = |shortest_before| Trips {
            shortest: trip,
            shortest_before,
            since: now,
        };
        let trips = self.trips.entry(node).or_insert(begun(trip));
        match now.since(trips.since) < KEPT_FOR {
            true => trips.shortest = trips.shortest.min(trip),
            false => *trips = begun(trips.shortest),
        }
    }

    pub(super) fn is_due(&self, now: Monotonic) -> bool {
        self.is_allowed && self.look_at <= now
    }

    /// Follows the round trips to those `members` that are alive. Without a majority the lead
    /// stays.
    pub(super) fn look(
        &mut self,
        (own, members): (NodeId, &[NodeId]),
        is_alive: &dyn Fn(NodeId) -> bool,
        now: Monotonic,
        profile: &Profile,
    ) {
        self.look_at = now.plus(LOOK_EVERY);
        self.trips.retain(|node, _| members.contains(node));
        let trip_to = |member: &NodeId| match self.trips.get(member) {
            _ if *member == own => Some(Duration::ZERO),
            trips => trips
                .filter(|_| is_alive(*member))
                .map(|trips| trips.shortest.min(trips.shortest_before)),
        };
        let trips = || members.iter().filter_map(trip_to);
        let reaches_majority =
            |trip: &Duration| trips().filter(|other| other <= trip).count() >= majority(members.len());
        if let Some(trip) = trips().filter(reaches_majority).min() {
            self.standing = Duration::from_millis(trip.as_millis() as u64 / 2).min(profile.lead_max());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::node;
    use super::*;

    /// The first node's lead in milliseconds, once it has measured these round trips to the further
    /// ones at this second. The node `dead` is not alive.
    fn after(lead: &mut Lead, second: u64, trips_us: &[u64], dead: u32) -> u128 {
        let now = Monotonic(second * 1_000_000);
        for (number, trip_us) in (2..).zip(trips_us) {
            lead.on_round_trip(node(number), Duration::from_micros(*trip_us), now);
        }
        let members = Vec::from_iter((1..=1 + trips_us.len() as u32).map(node));
        lead.look(
            (node(1), &members),
            &|member| member != node(dead),
            now,
            &Profile::wan(),
        );
        lead.standing().as_millis()
    }

    #[test]
    fn it_is_half_the_round_trip_to_the_nearest_live_majority_within_its_bounds() {
        for (trips_us, dead, expected) in [
            (&[70_000, 151_000][..], 0, 35),
            (&[70_000, 151_000], 2, 75),
            (&[200_000, 10_000, 60_000, 90_000], 0, 30),
            (&[1_900, 1_900], 0, 0),
            (&[900_000, 900_000], 0, 250),
            (&[], 0, 0),
        ] {
            assert_eq!(after(&mut Lead::default(), 1, trips_us, dead), expected, "{trips_us:?}");
        }
    }

    #[test]
    fn it_follows_a_shorter_route_at_once_and_a_longer_one_within_seconds() {
        let mut lead = Lead::default();
        assert_eq!(after(&mut lead, 1, &[70_000, 300_000], 0), 35);
        let slower = [2, 3, 4, 5].map(|second| after(&mut lead, second, &[120_000, 300_000], 0));
        assert_eq!(slower, [35, 35, 35, 60]);
        assert_eq!(after(&mut lead, 6, &[20_000, 300_000], 0), 10);
    }
}
