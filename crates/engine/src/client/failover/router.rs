//! What the calls of one handle share: the order of the replicas, which of them are said to be
//! silent, and how long answers take.

use std::collections::BTreeMap;
use std::time::Duration;

use smallvec::SmallVec;

use plimsoll_core::id::NodeId;
use plimsoll_core::time::Monotonic;

/// How often to try the nearest replica while another one is asked first.
const PROBE_EVERY: Duration = Duration::from_secs(5);

/// The least time that a call waits for an answer before it also asks another replica. A shorter
/// time would react to noise.
const PATIENCE_MIN: Duration = Duration::from_millis(50);

/// The same wait before any answer was measured.
const PATIENCE_FIRST: Duration = Duration::from_millis(100);

/// How many times the usual answer time a call waits before it also asks another replica.
const TIMES_USUAL: u32 = 3;

/// Extra wait for each byte of a question. Large questions take longer, and each replica that gets
/// one sends it to all others.
const PATIENCE_PER_BYTE: Duration = Duration::from_micros(2);

/// How many calls may be under way at a second replica. Beyond that, no call asks another replica:
/// under overload all answers take long.
pub(super) const HEDGES_MAX: usize = 64;

/// Calls that go to one node share frames and packets. So a node gets this many before an equally
/// near one gets any.
pub(super) const ROUND: usize = 512;

/// A node counts as equally near if its round trip is at most this much longer.
const NEAR: Duration = Duration::from_millis(1);

/// A node is preferred to those before it in the handle's list if its round trip is shorter by this
/// much. Less could be noise.
pub(crate) const CLEARLY_NEARER: Duration = Duration::from_millis(5);

/// Places in the order in which they are asked.
pub(super) type Order = SmallVec<usize, 5>;

/// Where the replicas of a handle are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// All are in this process. They take turns at being first, and a delay is no reason to ask
    /// another one.
    InProcess,
    /// The first is asked first unless another is clearly nearer, and one that answers stays first.
    Network,
}

/// Which answers take about equally long.
#[derive(Clone, Copy, Debug)]
pub(super) enum Pace {
    /// The replica waits for others.
    Quorum,
    /// The replica answers alone.
    Local,
}

/// Chooses the replicas for the calls of one handle. A replica is named by its *place*: the number
/// of those that were added before it.
#[derive(Clone, Debug)]
pub struct Router {
    reach: Reach,
    routes: Vec<Route>,
    /// All places, from near to far.
    by_distance: Order,
    /// The place to ask first.
    first: usize,
    /// When to try the nearest place again, if another one is asked first.
    probe_at: Monotonic,
    /// The silent nodes by witness. A witness that names none is not in the map.
    words: BTreeMap<NodeId, Vec<NodeId>>,
    /// The smoothed time of an answer, by [`Pace`].
    usual: [Option<Duration>; 2],
    pub(super) hedges: usize,
}

#[derive(Clone, Debug)]
struct Route {
    node: NodeId,
    /// How many calls wait for it.
    calls: usize,
    /// The shortest round trip, while there is a connection. The present one grows with the load.
    round_trip: Option<Duration>,
    /// The last one that was known, by which a node keeps its rank while it is away.
    distance: Option<Duration>,
    /// Until when other nodes with the same data are preferred, because a call has passed it over.
    avoided_until: Monotonic,
}

impl Router {
    /// A router for these replicas, of which there must be at least one.
    pub fn new(reach: Reach, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        let mut router = Self {
            reach,
            routes: Vec::new(),
            by_distance: Order::new(),
            first: 0,
            probe_at: Monotonic(0),
            words: BTreeMap::new(),
            usual: [None; 2],
            hedges: 0,
        };
        nodes.into_iter().for_each(|node| router.add(node));
        assert!(!router.routes.is_empty(), "a handle has a replica");
        router
    }

    /// Adds a replica at the next place.
    pub fn add(&mut self, node: NodeId) {
        let (calls, round_trip) = (0, None);
        self.by_distance.push(self.routes.len());
        self.routes.push(Route {
            node,
            calls,
            round_trip,
            distance: None,
            avoided_until: Monotonic(0),
        });
    }

    /// Notes the shortest round trip to a node; `None` if there is no connection.
    pub fn set_round_trip(&mut self, node: NodeId, round_trip: Option<Duration>) {
        let routes = self.routes.iter_mut().filter(|route| route.node == node);
        routes.for_each(|route| (route.round_trip, route.distance) = (round_trip, round_trip.or(route.distance)));
        if self.reach == Reach::Network {
            self.rank();
        }
    }

    /// Puts the clearly nearer nodes first. The others keep their order, also those at an unknown
    /// distance.
    fn rank(&mut self) {
        let (nearest, mut left) = (self.nearest(), Order::from_iter(0..self.routes.len()));
        self.by_distance.clear();
        while !left.is_empty() {
            let least = left.iter().filter_map(|place| self.routes[*place].distance).min();
            let is_near = |place: &usize| {
                let distances = self.routes[*place].distance.zip(least);
                distances.is_none_or(|(own, least)| own < least + CLEARLY_NEARER)
            };
            let next = left.iter().position(is_near).expect("the nearest is near");
            self.by_distance.push(left.remove(next));
        }
        if nearest != self.nearest() {
            self.first = self.nearest();
        }
    }

    fn nearest(&self) -> usize {
        self.by_distance[0]
    }

    /// How many places are nearer.
    fn rank_of(&self, place: usize) -> usize {
        let rank = self.by_distance.iter().position(|other| *other == place);
        rank.unwrap_or(place % self.routes.len())
    }

    /// Notes which nodes `witness` says are silent, in place of what it said before. For a witness
    /// that does not answer, `silent` names only the witness itself. Returns whether that is news,
    /// so that waiting races must be asked what is [next](super::Race::next).
    ///
    /// Silent nodes are asked last. None is left out, because a suspicion may be wrong or old.
    pub fn on_word(&mut self, witness: NodeId, silent: &[NodeId]) -> bool {
        let was_suspect = self.is_suspect(self.nearest());
        let before = match silent {
            [] => self.words.remove(&witness),
            _ => self.words.insert(witness, silent.to_vec()),
        };
        if was_suspect && !self.is_suspect(self.nearest()) {
            self.first = self.nearest();
        }
        before.unwrap_or_default() != silent
    }

    /// Whether any witness says that the replica at `place` is silent.
    pub fn is_suspect(&self, place: usize) -> bool {
        self.words
            .values()
            .any(|silent| silent.contains(&self.routes[place].node))
    }

    /// Returns the place to ask first for the next call.
    pub fn turn(&mut self, now: Monotonic) -> usize {
        let first = self.first;
        match self.reach {
            Reach::InProcess => self.first = (first + 1) % self.routes.len(),
            // The nearest replica may be back.
            Reach::Network if first != self.nearest() && self.probe_at <= now => {
                self.probe_at = now.plus(PROBE_EVERY);
                return self.nearest();
            }
            Reach::Network => {}
        }
        first
    }

    /// All places from `turn` on to the farthest, and round again. Those of silent nodes come last.
    pub fn order_from(&self, turn: usize) -> Vec<usize> {
        self.rotated(turn).into_vec()
    }

    fn rotated(&self, turn: usize) -> Order {
        let (count, mut order) = (self.routes.len(), Order::new());
        let first = self.rank_of(turn);
        (first..first + count).for_each(|rank| order.push(self.by_distance[rank % count]));
        if !self.words.is_empty() {
            order.sort_by_key(|place| self.is_suspect(*place));
        }
        order
    }

    /// The places in the order in which the next call asks them.
    pub fn order(&mut self, now: Monotonic) -> Vec<usize> {
        self.order_for(&[], now).into_vec()
    }

    fn relieved(&mut self, now: Monotonic) -> Order {
        let turn = self.turn(now);
        let mut order = self.rotated(turn);
        if let Some(relief) = self.relief(turn) {
            order.sort_by_key(|place| *place != relief);
        }
        order
    }

    /// The order for a transaction whose home group has these members. Those that are about as near
    /// come first, because any other node must fetch rows and get the outcome from them. So a
    /// member that was slow is avoided only in favour of another one.
    pub(super) fn order_for(&mut self, members: &[NodeId], now: Monotonic) -> Order {
        let mut order = self.relieved(now);
        if members.is_empty() {
            return order;
        }
        let farthest = self.routes[order[0]].round_trip.map(|trip| trip + NEAR);
        let is_fit = |place: &usize| {
            let route = &self.routes[*place];
            members.contains(&route.node)
                && route.round_trip.is_some()
                && route.round_trip <= farthest
                && !self.is_suspect(*place)
        };
        order.sort_by_key(|place| match &self.routes[*place] {
            route if is_fit(place) => (false, now < route.avoided_until, route.calls / ROUND),
            _ => (true, false, 0),
        });
        order
    }

    /// The place that should get the next call instead of the one whose turn it is, if that is
    /// busy.
    fn relief(&self, turn: usize) -> Option<usize> {
        let rounds = |place: &usize| self.routes[*place].calls / ROUND;
        // Those before the turn were passed over.
        let later = self.by_distance[self.rank_of(turn)..].iter().copied();
        let mut heard = later.filter(|place| !self.is_suspect(*place));
        let first = heard.next().filter(|first| rounds(first) > 0)?;
        let farthest = self.routes[first].round_trip? + NEAR;
        let near = heard.filter(|place| self.routes[*place].round_trip.is_some_and(|trip| trip <= farthest));
        near.min_by_key(rounds).filter(|place| rounds(place) < rounds(&first))
    }

    pub(super) fn count(&self) -> usize {
        self.routes.len()
    }

    /// Whether a call that takes long goes to another replica as well.
    pub(super) fn hedges(&self) -> bool {
        self.reach == Reach::Network && self.routes.len() > 1
    }

    /// How long to wait for the answer to a question of `bytes` bytes before that happens.
    pub(super) fn patience(&self, pace: Pace, bytes: usize) -> Duration {
        let usual = self.usual[pace as usize];
        usual.map_or(PATIENCE_FIRST, |usual| PATIENCE_MIN.max(usual * TIMES_USUAL)) + PATIENCE_PER_BYTE * bytes as u32
    }

    pub(super) fn on_asked(&mut self, place: usize) {
        self.routes[place].calls += 1;
    }

    /// Notes that a call no longer waits for the replica at `place`.
    pub(super) fn on_left(&mut self, place: usize) {
        self.routes[place].calls -= 1;
    }

    /// Notes a result, which makes all suspicions of its replica out of date.
    pub(super) fn on_result(&mut self, place: usize, pace: Option<Pace>, took: Duration) {
        let node = self.routes[place].node;
        if !self.words.is_empty() {
            self.words.retain(|_, silent| {
                silent.retain(|other| *other != node);
                !silent.is_empty()
            });
        }
        if self.reach == Reach::Network && place == self.nearest() {
            self.first = place;
        }
        if let Some(usual) = pace.map(|pace| &mut self.usual[pace as usize]) {
            *usual = Some(usual.map_or(took, |usual| (7 * usual + took) / 8));
        }
    }

    /// Notes that the replica at `place` cannot be asked: the next call asks another one first.
    pub(super) fn pass_over(&mut self, place: usize, now: Monotonic) {
        self.routes[place].avoided_until = now.plus(PROBE_EVERY);
        // Only the first call that passes it over moves the turn.
        if self.reach == Reach::Network && self.first == place {
            self.first = self.by_distance[(self.rank_of(place) + 1) % self.routes.len()];
            self.probe_at = now.plus(PROBE_EVERY);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_stay_in_their_group_after_all_its_members_were_slow() {
        let (nodes, now) = ([1, 2, 3, 4, 5, 6].map(NodeId::new), Monotonic(0));
        let mut router = Router::new(Reach::Network, nodes);
        nodes.iter().for_each(|node| router.set_round_trip(*node, Some(NEAR)));
        router.pass_over(3, now);
        assert_eq!(router.order_for(&nodes[3..], now)[..], [4, 5, 3, 0, 1, 2]);
        (4..6).for_each(|place| router.pass_over(place, now));
        assert_eq!(router.order_for(&nodes[3..], now)[..], [3, 4, 5, 0, 1, 2]);
    }
}
