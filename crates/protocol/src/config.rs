//! What a node is told when it starts: its identity, the other nodes, and its time constants.

use std::time::Duration;

use super::placement::Placement;
use plimsoll_core::id::{ClusterId, Epoch, GenesisId, NodeId, StorageId};
use plimsoll_core::limits::{COORDINATORS_MAX, MEMBERS_MAX, RECORDS_KEPT_BYTES};

/// The nodes that store data and the nodes that issue timestamps in one epoch. The two sets are
/// independent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Membership {
    /// The epoch.
    pub epoch: Epoch,
    /// The nodes that store data and count in quorums, ascending.
    pub members: Vec<NodeId>,
    /// The nodes that may issue timestamps, ascending.
    pub coordinators: Vec<NodeId>,
    /// Which nodes operators want as coordinators.
    pub placement: Placement,
}

/// Why a membership is not possible.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// A set is empty or too large.
    #[error("an epoch needs 1 to {limit} {what}, but has {count}")]
    Count {
        /// `members` or `coordinators`.
        what: &'static str,
        /// How many were given.
        count: usize,
        /// How many are possible.
        limit: usize,
    },
    /// A node is named twice.
    #[error("{node} is listed twice among the {what}")]
    Twice {
        /// `members` or `coordinators`.
        what: &'static str,
        /// The node.
        node: NodeId,
    },
}

impl Membership {
    /// The membership of `epoch`. The nodes may come in any order.
    ///
    /// # Errors
    ///
    /// A set is empty, is too large, or names a node twice.
    pub fn new(
        epoch: Epoch,
        members: impl IntoIterator<Item = NodeId>,
        coordinators: impl IntoIterator<Item = NodeId>,
    ) -> Result<Self, MembershipError> {
        Ok(Self {
            epoch,
            members: sorted("members", members, MEMBERS_MAX)?,
            coordinators: sorted("coordinators", coordinators, COORDINATORS_MAX)?,
            placement: Placement::default(),
        })
    }

    /// Whether `node` stores data.
    pub fn is_member(&self, node: NodeId) -> bool {
        self.members.binary_search(&node).is_ok()
    }

    /// Whether `node` may issue timestamps.
    pub fn is_coordinator(&self, node: NodeId) -> bool {
        self.coordinators.binary_search(&node).is_ok()
    }

    /// All nodes that store data or issue timestamps, without `node`, ascending.
    pub(crate) fn peers_of(&self, node: NodeId) -> Vec<NodeId> {
        let mut peers: Vec<NodeId> = self.members.iter().chain(&self.coordinators).copied().collect();
        peers.sort_unstable();
        peers.dedup();
        peers.retain(|peer| *peer != node);
        peers
    }
}

fn sorted(
    what: &'static str,
    nodes: impl IntoIterator<Item = NodeId>,
    limit: usize,
) -> Result<Vec<NodeId>, MembershipError> {
    let mut nodes: Vec<NodeId> = nodes.into_iter().collect();
    nodes.sort_unstable();
    if nodes.is_empty() || nodes.len() > limit {
        return Err(MembershipError::Count {
            what,
            count: nodes.len(),
            limit,
        });
    }
    match nodes.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(MembershipError::Twice { what, node: pair[0] }),
        None => Ok(nodes),
    }
}

/// A node's identity and its time constants.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// This node.
    pub id: NodeId,
    /// Its cluster.
    pub cluster: ClusterId,
    /// Identifies the founding of its cluster.
    pub genesis: GenesisId,
    /// The storage on which it runs.
    pub storage: StorageId,
    /// What it does before it takes part.
    pub start: Start,
    /// Its time constants.
    pub profile: Profile,
    /// Seeds the back-off of proposers, and distinguishes this run from all others. In production
    /// it is random. In simulation it comes from the seed of the simulated run.
    pub seed: u64,
}

/// What a node that starts does before it takes part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Start {
    /// The node asks a majority of the members what time it is, and whether they still accept it.
    /// Every node of a real cluster starts like this.
    Asking,
    /// The node believes its own clock and the identity of every other node. This is for tests of
    /// what comes after the start.
    AtOnce,
}

/// The time constants of a node, and the limits of what it keeps for others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    /// The length of a tick. Under load, each peer gets one frame in each tick.
    pub active_tick: Duration,
    /// How often an active node sends to a peer while it has nothing that a request waits for. It
    /// counts as one tick at least, and as a sixtieth of `suspect_after` at most.
    pub quiet_tick: Duration,
    /// How often an idle node sends its row and promise to each peer. After 60 times `active_for`
    /// without traffic, it sends once a second.
    pub idle_tick: Duration,
    /// How often a node sends in the first seconds after it was active. This bounds how long the
    /// first transaction after a pause waits for the next promise of a distant node.
    pub calm_tick: Duration,
    /// How long a node counts as active after it last saw a record or a waiting request.
    pub active_for: Duration,
    /// The node refuses an append that lies further ahead of its time than this.
    pub clock_offset_max: Duration,
    /// How far ahead of need the node persists its clock bound, the ceiling.
    pub ceiling_ahead: Duration,
    /// The shortest time after which records without an acknowledgement are sent again. The
    /// measured delay adds to it.
    pub retransmit_min: Duration,
    /// The longest time between two retransmissions.
    pub retransmit_max: Duration,
    /// How long a node waits before it asks for the missing part of a stream. Messages that
    /// overtook each other fill such a hole by themselves.
    pub gap_grace: Duration,
    /// How long others may hold more of a stream before this node fetches it from one of them. The
    /// measured delay adds to it.
    pub fetch_after: Duration,
    /// The longest silence of a coordinator. After it, other nodes propose an epoch without that
    /// coordinator.
    pub suspect_after: Duration,
    /// For how long a node relays a stream after a fetch. The node that asked renews this time.
    pub relay_for: Duration,
    /// How many bytes of records are kept for members that are behind. Beyond that, the node drops
    /// the oldest records that it has flushed itself. A member that needs them is sent a snapshot.
    pub records_kept_bytes: usize,
    /// How many of the node's own transactions may wait for their evaluation. Beyond that, the node
    /// refuses a submit as overloaded. A node commits at most this many within one latency. More of
    /// them would only wait longer, and would leave the processor's caches.
    pub submissions_max: usize,
}

/// Time constants that contradict each other.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid timing settings: {0}")]
pub struct InvalidProfile(String);

/// The least number of ticks after which a silent node is suspected.
const SUSPECT_TICKS: u32 = 40;

impl Profile {
    /// The tick, made this long as far as the timeouts allow.
    pub(crate) fn tick_of_at_least(&self, tick: Duration) -> Duration {
        let tick = tick.min(self.suspect_after / SUSPECT_TICKS).min(self.idle_tick);
        tick.max(self.active_tick)
    }

    /// How long to wait before the next attempt, after `failed` attempts in a row: `first`, doubled
    /// each time, up to `retransmit_max`.
    #[doc(hidden)]
    pub fn wait_after(&self, first: Duration, failed: u32) -> Duration {
        // More doublings could overflow, and would exceed the bound anyway.
        const DOUBLINGS_MAX: u32 = 6;
        (first * (1 << failed.min(DOUBLINGS_MAX))).min(self.retransmit_max.max(first))
    }

    /// The longest lead of any kind. Beyond half of `clock_offset_max`, others could take a promise
    /// for that of a wrong clock. It must also stay well below the durable ceiling.
    pub(crate) fn lead_max(&self) -> Duration {
        (self.clock_offset_max / 2).min(self.ceiling_ahead / 4)
    }

    /// The longest time between two frames of an active node. It stays far below the silence after
    /// which other nodes suspect this one.
    pub(crate) fn active_pause(&self) -> Duration {
        self.quiet_tick.min(self.suspect_after / 60).max(self.active_tick)
    }

    /// The profile while there is no traffic and other nodes may sleep. A silent node then delays
    /// no transaction, so it may stay silent for a few of its slow ticks more.
    pub(crate) fn while_others_sleep(&self) -> Self {
        const TICKS: Duration = Duration::from_secs(3);
        Self {
            suspect_after: self.suspect_after + TICKS,
            ..self.clone()
        }
    }

    /// Checks that a node can keep these time constants.
    ///
    /// # Errors
    ///
    /// A rule is broken. The error names the rule and the value.
    pub fn validate(&self) -> Result<(), InvalidProfile> {
        /// With a shorter tick, a node would do nothing but send.
        const TICK_MIN: Duration = Duration::from_micros(100);
        /// A longer time makes no sense as a time constant.
        const HOUR: Duration = Duration::from_secs(3_600);
        /// While requests wait for a coordinator, it may be silent for a tenth of `suspect_after`.
        /// That must be at least four ticks.
        const IDLE_TICKS: u32 = 3;
        let (tick, idle, suspect) = (self.active_tick, self.idle_tick, self.suspect_after);
        let rules = [
            (
                tick >= TICK_MIN,
                format!("the tick is {tick:?}, but must be at least {TICK_MIN:?}"),
            ),
            (
                idle >= tick,
                format!("the idle tick ({idle:?}) must not be shorter than the tick ({tick:?})"),
            ),
            (
                suspect >= tick.saturating_mul(SUSPECT_TICKS),
                format!(
                    "the failure detection timeout is {suspect:?}, but must be at least {SUSPECT_TICKS} ticks of \
                     {tick:?}"
                ),
            ),
            (
                suspect >= idle.saturating_mul(IDLE_TICKS),
                format!(
                    "the failure detection timeout is {suspect:?}, but must be at least {IDLE_TICKS} idle ticks of \
                     {idle:?}"
                ),
            ),
            (
                self.clock_offset_max >= Duration::from_millis(1),
                format!(
                    "the maximum clock offset is {:?}, but must be at least 1ms",
                    self.clock_offset_max
                ),
            ),
            (
                suspect.max(self.clock_offset_max) <= HOUR,
                "the failure detection timeout and the maximum clock offset must not exceed one hour".to_owned(),
            ),
        ];
        match rules.into_iter().find(|(is_kept, _)| !is_kept) {
            Some((_, rule)) => Err(InvalidProfile(rule)),
            None => Ok(()),
        }
    }

    /// For nodes within a data centre.
    pub fn lan() -> Self {
        Self {
            active_tick: Duration::from_millis(1),
            idle_tick: Duration::from_millis(100),
            // Within a data centre, a node can ask for the next promise quickly.
            quiet_tick: Duration::from_millis(8),
            calm_tick: Duration::from_millis(100),
            active_for: Duration::from_secs(1),
            clock_offset_max: Duration::from_millis(500),
            ceiling_ahead: Duration::from_secs(2),
            retransmit_min: Duration::from_millis(20),
            retransmit_max: Duration::from_secs(1),
            gap_grace: Duration::from_millis(2),
            fetch_after: Duration::from_millis(50),
            suspect_after: Duration::from_millis(500),
            relay_for: Duration::from_secs(1),
            records_kept_bytes: RECORDS_KEPT_BYTES,
            submissions_max: 4_096,
        }
    }

    /// For nodes in several regions.
    pub fn wan() -> Self {
        Self {
            active_tick: Duration::from_millis(2),
            // A promise that is made unasked, in every tick, saves a way over the distance.
            quiet_tick: Duration::ZERO,
            calm_tick: Duration::from_millis(10),
            retransmit_min: Duration::from_millis(50),
            retransmit_max: Duration::from_secs(2),
            gap_grace: Duration::from_millis(10),
            fetch_after: Duration::from_millis(250),
            suspect_after: Duration::from_secs(2),
            relay_for: Duration::from_secs(2),
            submissions_max: 16_384,
            ..Self::lan()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_constants_that_contradict_each_other_are_refused_with_the_rule() {
        let ms = Duration::from_millis;
        let changed = |change: fn(&mut Profile, Duration), to| {
            let mut profile = Profile::lan();
            change(&mut profile, to);
            profile.validate()
        };
        assert_eq!((Profile::lan().validate(), Profile::wan().validate()), (Ok(()), Ok(())));
        for (change, to, rule) in [
            (
                (|profile, to| profile.active_tick = to) as fn(&mut Profile, Duration),
                ms(0),
                "at least 100µs",
            ),
            (
                |profile, to| profile.active_tick = to,
                ms(101),
                "must not be shorter than",
            ),
            (|profile, to| profile.active_tick = to, ms(13), "40 ticks of 13ms"),
            (|profile, to| profile.idle_tick = to, ms(170), "3 idle ticks"),
            (|profile, to| profile.suspect_after = to, ms(20), "timeout is 20ms"),
            (|profile, to| profile.suspect_after = to, ms(3_600_001), "one hour"),
            (
                |profile, to| profile.clock_offset_max = to,
                ms(0),
                "must be at least 1ms",
            ),
        ] {
            let told = changed(change, to).expect_err(rule).to_string();
            assert!(told.contains(rule), "{told}");
        }
    }
}
