//! The cluster's time: the median of the members' wall clocks. The machine's monotonic clock
//! carries it on.
//!
//! Every hello says what its sender's wall clock shows. It also answers the last hello that the
//! sender received, so the round trip bounds the age of a reading. A node takes the median of all
//! members' clocks, its own included. It believes the median if a majority of the members lies
//! within [`clock_offset_max`](super::config::Profile::clock_offset_max) of it. So a minority of
//! wrong clocks changes the time of no node. A node whose own clock is wrong follows the others.
//! See `docs/internals/protocol.md#time`.
//!
//! The monotonic clock carries the time on between two comparisons, and while no majority agrees.
//! If the median jumps, a node follows the jump only after it has lasted for a while. So clocks
//! that are set wrong, and soon set right again, have no effect. A node whose clock has jumped far,
//! or back, does not even show it for a long time: see `held`.
//!
//! The alternative is to intersect intervals (Marzullo) and clamp each node's clock into the
//! intersection. That leaves the nodes' clocks as far apart as the tolerance, and every commit
//! waits for the slowest one. The median is one value for all nodes, to within half a round trip.
//!
//! Safety does not depend on this time. The hybrid clock and the persisted bound alone make
//! timestamps go up, whatever the time is. Tests: here, and `tests/clocks.rs`.

mod held;

use std::collections::BTreeMap;
use std::time::Duration;

use self::held::{HeldTime, Offset};
use super::config::{Membership, Start};
use plimsoll_core::id::NodeId;
use plimsoll_core::limits::{CEILING_AHEAD_MAX, CLOCK_HELD_MAX, CLOCK_STEP_AFTER};
use plimsoll_core::quorum::majority;
use plimsoll_core::time::{Hlc, Monotonic, Now, WallTime};

/// How often the clocks are compared.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// How much a monotonic clock may gain or lose against another one, in millionths. So a reading
/// grows less exact with its age.
const DRIFT_PER_MILLION: u64 = 200;

/// The cluster's time, as one node knows it.
#[derive(Clone, Debug, Hash)]
pub(crate) struct ClusterTime {
    own: NodeId,
    start: Start,
    /// The wall clocks of the other nodes, from their answers to this run.
    readings: BTreeMap<NodeId, Reading>,
    agreed: Option<Agreed>,
    /// Another time that the clocks have shown since then, and since when. The node does not follow
    /// it yet.
    doubted: Option<(Offset, Monotonic)>,
    held: Option<HeldTime>,
    /// The latest time that was known at a comparison. Timestamps may have reached it.
    latest: WallTime,
    look_at: Monotonic,
}

/// How far another node's wall clock is from this machine's monotonic clock.
#[derive(Clone, Copy, Debug, Hash)]
struct Reading {
    offset: Offset,
    /// The largest possible error of `offset`, in microseconds.
    radius: u64,
    at: Monotonic,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Agreed {
    offset: Offset,
    /// When a majority last lay near it.
    at: Monotonic,
}

impl Reading {
    fn radius_at(&self, now: Monotonic) -> u64 {
        self.radius + now.since(self.at).as_micros() as u64 * DRIFT_PER_MILLION / 1_000_000
    }
}

impl ClusterTime {
    pub(crate) fn new(own: NodeId, start: Start) -> Self {
        Self {
            own,
            start,
            readings: BTreeMap::new(),
            agreed: None,
            doubted: None,
            held: None,
            latest: WallTime(0),
            look_at: Monotonic(0),
        }
    }

    /// Whether the time is known. Before that, the node may promise nothing, and may persist no
    /// clock bound.
    pub(crate) fn is_known(&self, now: Monotonic) -> bool {
        let is_fresh = |agreed: Agreed| now.since(agreed.at) < CLOCK_HELD_MAX;
        self.start == Start::AtOnce || self.agreed.is_some_and(is_fresh)
    }

    /// The clocks of this step, with the cluster's time in place of the machine's wall clock. While
    /// the time is not known, the clocks stay as they are.
    pub(crate) fn corrected(&self, raw: Now) -> Now {
        match self.agreed {
            Some(Agreed { offset, .. }) if self.start == Start::Asking => Now {
                wall: WallTime(raw.monotonic.0.saturating_add_signed(offset)),
                monotonic: raw.monotonic,
            },
            _ => raw,
        }
    }

    /// The time that this node tells the others: that of its wall clock, unless it doubts that.
    pub(crate) fn vouched(&self, raw: Now) -> WallTime {
        let held = self.held.and_then(|held| held.offset());
        held.map_or(raw.wall, |held| WallTime(raw.monotonic.0.saturating_add_signed(held)))
    }

    /// The latest time that this run has known, even if the time has gone back since.
    pub(crate) fn latest(&self) -> WallTime {
        self.latest
    }

    /// Forgets the time and all answers.
    pub(crate) fn forget(&mut self) {
        *self = Self::new(self.own, self.start);
    }

    /// Goes on from the start of an epoch that lies far ahead of the clocks, because they were set
    /// back while all members were down. Otherwise the time of timestamps would stand still, and
    /// nothing would expire.
    pub(crate) fn reach(&mut self, start: Hlc, offset_max: Duration, now: Monotonic) {
        let offset = offset(WallTime(start.unix_millis().saturating_mul(1000)), now);
        let ahead_max = (CEILING_AHEAD_MAX + offset_max).as_micros() as Offset;
        if self
            .agreed
            .is_some_and(|agreed| offset.saturating_sub(agreed.offset) > ahead_max)
        {
            self.agreed = Some(Agreed { offset, at: now });
            (self.held, self.doubted) = (Some(HeldTime::new(offset, now)), None);
        }
    }

    /// Notes the ids, by their times, that were refused because they lie in the future.
    pub(crate) fn on_early_ids(&mut self, made_ms: impl Iterator<Item = u64>, now: Monotonic) {
        if let Some(held) = &mut self.held {
            made_ms.for_each(|made_ms| held.on_early_id(offset(WallTime(made_ms * 1000), now), now));
        }
    }

    /// Notes an answer of `node`. Its wall clock showed `wall` at a moment after `sent` and before
    /// now. `held` is how long the node kept the question before it answered.
    pub(crate) fn on_answer(&mut self, node: NodeId, wall: WallTime, sent: Monotonic, held: Duration, now: Monotonic) {
        let round_trip = now.since(sent).saturating_sub(held).as_micros() as u64;
        let reading = Reading {
            offset: offset(wall, now) + (round_trip / 2) as i64,
            radius: round_trip / 2,
            at: now,
        };
        let is_better = self.readings.get(&node).is_none_or(|known| {
            // If this reading and the last one cannot both be true, a clock was set.
            let apart = known.offset.abs_diff(reading.offset);
            reading.radius <= known.radius_at(now) || apart > known.radius_at(now) + reading.radius
        });
        if is_better {
            self.readings.insert(node, reading);
        }
        if self.agreed.is_none() {
            self.look_at = now;
        }
    }

    /// How long a message from `node` is on its way; none if it has not answered yet.
    pub(crate) fn one_way(&self, node: NodeId) -> Option<Duration> {
        self.readings
            .get(&node)
            .map(|reading| Duration::from_micros(reading.radius))
    }

    /// Compares the clocks if a comparison is due. Returns whether the time has become known.
    pub(crate) fn look(&mut self, raw: Now, membership: &Membership, offset_max: Duration, is_fastest: bool) -> bool {
        let now = raw.monotonic;
        if self.start == Start::AtOnce || now < self.look_at {
            return false;
        }
        self.look_at = now.plus(LOOK_EVERY);
        self.readings
            .retain(|_, reading| now.since(reading.at) < CLOCK_HELD_MAX);
        let known = self.agreed.filter(|_| self.is_known(now) && !is_fastest);
        let own = offset(raw.wall, now);
        self.held = known.and_then(|agreed| HeldTime::after(self.held, (own, agreed.offset), offset_max, now));
        if known.is_some() {
            self.latest = self.latest.max(self.corrected(raw).wall);
        }
        let Some(offset) = self.median(raw, membership, offset_max, is_fastest) else {
            return false;
        };
        let was_known = self.is_known(now);
        let step_max = offset_max.as_micros() as u64;
        match self.agreed.filter(|_| was_known) {
            Some(agreed) if agreed.offset.abs_diff(offset) > step_max && !is_fastest => {
                let (doubted, since) = match self.doubted {
                    Some((doubted, since)) if doubted.abs_diff(offset) <= step_max => (doubted, since),
                    _ => (offset, now),
                };
                self.doubted = Some((doubted, since));
                let at = now;
                if now.since(since) >= CLOCK_STEP_AFTER {
                    self.agreed = Some(Agreed { offset, at });
                    self.doubted = None;
                } else {
                    self.agreed = Some(Agreed { at, ..agreed });
                }
            }
            _ => {
                self.agreed = Some(Agreed { offset, at: now });
                self.doubted = None;
            }
        }
        !was_known
    }

    /// The clock value nearest to the middle of the members' clocks that has a majority of them
    /// around it.
    fn median(&self, raw: Now, membership: &Membership, offset_max: Duration, is_fastest: bool) -> Option<Offset> {
        let of_member = |member: &NodeId| match self.readings.get(member) {
            _ if *member == self.own => Some(offset(self.vouched(raw), raw.monotonic)),
            reading => reading.map(|reading| reading.offset),
        };
        let mut offsets: Vec<Offset> = membership.members.iter().filter_map(of_member).collect();
        offsets.sort_unstable();
        if is_fastest {
            let is_majority = offsets.len() >= majority(membership.members.len());
            return offsets.last().copied().filter(|_| is_majority);
        }
        let near = |one: &Offset, other: &Offset| u128::from(one.abs_diff(*other)) <= offset_max.as_micros();
        let middle = offsets.len().checked_sub(1)? / 2;
        let mut places: Vec<usize> = (0..offsets.len()).collect();
        places.sort_by_key(|place| place.abs_diff(middle));
        let found = places.into_iter().map(|place| offsets[place]);
        let mut believed = found.filter(|candidate| {
            let around = offsets.iter().filter(|offset| near(offset, candidate)).count();
            around >= majority(membership.members.len())
        });
        believed.next()
    }

    /// By how many milliseconds this machine's wall clock is ahead of the cluster's time. A
    /// negative value means that it is behind. None while the time is not known.
    pub(crate) fn own_ahead_ms(&self, raw: Now) -> Option<i64> {
        let own = offset(raw.wall, raw.monotonic);
        self.agreed.map(|agreed| own.saturating_sub(agreed.offset) / 1000)
    }

    /// The same for the wall clock of another node. None if the node has not answered yet.
    pub(crate) fn ahead_ms(&self, node: NodeId) -> Option<i64> {
        let (reading, agreed) = (self.readings.get(&node)?, self.agreed?);
        Some(reading.offset.saturating_sub(agreed.offset) / 1000)
    }

    /// By how many milliseconds the clocks of the nodes that have answered are ahead of this
    /// machine's, if that is more than `offset_max`.
    pub(crate) fn apart_ms(&self, raw: Now, offset_max: Duration) -> impl Iterator<Item = (NodeId, i64)> {
        let own = offset(raw.wall, raw.monotonic);
        let apart = self.readings.iter();
        let apart = apart.map(move |(node, reading)| (*node, reading.offset.saturating_sub(own) / 1000));
        apart.filter(move |(_, ms)| u128::from(ms.unsigned_abs()) > offset_max.as_millis())
    }

    /// Whether `node` has answered this run. For this node itself it is always true.
    pub(crate) fn has_answered(&self, node: NodeId) -> bool {
        node == self.own || self.readings.contains_key(&node)
    }

    /// When to compare the clocks next. [`Monotonic::NEVER`] once a time is known: the comparison
    /// then happens in steps that come anyway.
    pub(crate) fn wake_at(&self) -> Monotonic {
        match self.start {
            Start::Asking if self.agreed.is_none() => self.look_at,
            _ => Monotonic::NEVER,
        }
    }
}

fn offset(wall: WallTime, now: Monotonic) -> Offset {
    (wall.0 as i64).wrapping_sub(now.0 as i64)
}

#[cfg(test)]
mod tests {
    use super::super::testing::node;
    use super::*;
    use plimsoll_core::id::Epoch;

    const MAX: Duration = Duration::from_millis(500);
    const SECOND: u64 = 1_000_000;
    const YEAR: i64 = 365 * 86_400_000;

    /// A cluster as its first node sees it. Each clock is wrong by the given number of
    /// milliseconds, and a round trip takes 2 ms.
    struct Bench {
        time: ClusterTime,
        membership: Membership,
        clocks: Vec<i64>,
        now_us: u64,
    }

    impl Bench {
        fn new(clocks: &[i64]) -> Self {
            let nodes = || (1..=clocks.len() as u32).map(node);
            Self {
                time: ClusterTime::new(node(1), Start::Asking),
                membership: Membership::new(Epoch::FIRST, nodes(), nodes()).unwrap(),
                clocks: clocks.to_vec(),
                now_us: SECOND,
            }
        }

        fn true_us(&self) -> u64 {
            1_800_000_000 * SECOND + self.now_us
        }

        fn wall(&self, place: usize) -> WallTime {
            WallTime(self.true_us().saturating_add_signed(self.clocks[place] * 1000))
        }

        fn raw(&self) -> Now {
            Now {
                wall: self.wall(0),
                monotonic: Monotonic(self.now_us),
            }
        }

        /// Lets this much time pass. All nodes in `heard` answer every 50 ms.
        fn pass(&mut self, us: u64, heard: &[usize]) {
            let end_us = self.now_us + us;
            while self.now_us < end_us {
                self.now_us += 50_000;
                for place in heard {
                    let sent = Monotonic(self.now_us - 2_000);
                    let wall = WallTime(self.wall(*place).0 - 1_000);
                    let now = Monotonic(self.now_us);
                    self.time
                        .on_answer(node(*place as u32 + 1), wall, sent, Duration::ZERO, now);
                }
                self.time.look(self.raw(), &self.membership, MAX, false);
            }
        }

        /// The error of the time that the node uses, in milliseconds; none if it knows no time.
        fn off_ms(&self) -> Option<i64> {
            let now = self.time.corrected(self.raw());
            let off_us = now.wall.0 as i64 - self.true_us() as i64;
            self.time
                .is_known(now.monotonic)
                .then_some((off_us as f64 / 1000.0).round() as i64)
        }
    }

    #[test]
    fn a_minority_of_wrong_clocks_moves_nobody_whatever_they_show_and_whosever_they_are() {
        for off in [-YEAR, -3_600_000, -1_000, -200, 200, 1_000, 3_600_000, YEAR] {
            for clocks in [[off, 0, 0], [0, off, 0]] {
                let mut bench = Bench::new(&clocks);
                bench.pass(SECOND, &[1, 2]);
                assert_eq!(bench.off_ms(), Some(0), "{clocks:?}");
            }
            let mut bench = Bench::new(&[off, 0, off, 0, 0]);
            bench.pass(SECOND, &[1, 2, 3, 4]);
            assert_eq!(bench.off_ms(), Some(0), "{off} of five");
        }
        let mut bench = Bench::new(&[490, 0, -490]);
        bench.pass(SECOND, &[1, 2]);
        assert_eq!(bench.off_ms(), Some(0), "all are within the limit");
    }

    #[test]
    fn the_clocks_of_others_are_compared_with_the_time_of_all() {
        let mut bench = Bench::new(&[0, 100, 0, -7_000, 0]);
        bench.pass(SECOND, &[1, 2, 3]);
        let ahead_ms = [2, 3, 4, 5].map(|number| bench.time.ahead_ms(node(number)));
        assert_eq!(ahead_ms, [Some(100), Some(0), Some(-7_000), None]);
    }

    #[test]
    fn nobody_begins_by_a_time_that_no_majority_shows() {
        let mut bench = Bench::new(&[0, 3_000, 0]);
        bench.pass(SECOND, &[]);
        assert_eq!(bench.off_ms(), None, "its own clock alone is no majority");
        bench.pass(SECOND, &[1]);
        assert_eq!(bench.off_ms(), None, "two of three that do not agree");
        bench.pass(SECOND, &[1, 2]);
        assert_eq!(bench.off_ms(), Some(0));
        let mut alone = Bench::new(&[-7]);
        alone.pass(SECOND, &[]);
        assert_eq!(alone.off_ms(), Some(-7), "a cluster of one trusts its own clock");
    }

    #[test]
    fn clocks_that_are_all_set_for_a_moment_change_nothing_and_for_good_are_followed() {
        let mut bench = Bench::new(&[0, 0, 0]);
        bench.pass(SECOND, &[1, 2]);
        bench.clocks = vec![120_000; 3];
        bench.pass(2 * SECOND, &[1, 2]);
        assert_eq!(bench.off_ms(), Some(0));
        bench.clocks = vec![0; 3];
        bench.pass(10 * SECOND, &[1, 2]);
        assert_eq!(bench.off_ms(), Some(0));
        bench.clocks = vec![120_000; 3];
        bench.pass(10 * SECOND, &[1, 2]);
        assert_eq!(bench.off_ms(), Some(120_000));
    }

    #[test]
    fn a_far_step_is_believed_after_an_hour_and_one_back_never_stops_the_time() {
        const HOUR: u64 = 3_600 * SECOND;
        for (step_ms, after_ms) in [
            (YEAR, YEAR..=YEAR),
            (-YEAR, -10_000..=-9_000),
            (-600_000, -10_000..=-9_000),
        ] {
            let mut bench = Bench::new(&[0]);
            bench.pass(SECOND, &[]);
            bench.clocks = vec![step_ms];
            bench.pass(HOUR - SECOND, &[]);
            assert_eq!(bench.off_ms(), Some(0), "{step_ms}");
            bench.pass(100 * SECOND, &[]);
            assert!(
                after_ms.contains(&bench.off_ms().unwrap()),
                "{step_ms}: {:?}",
                bench.off_ms()
            );
        }
        let mut bench = Bench::new(&[0]);
        bench.pass(SECOND, &[]);
        bench.clocks = vec![-20_000];
        bench.pass(201 * SECOND, &[]);
        assert_eq!(bench.off_ms(), Some(-20_000), "a small step is approached at once");
    }

    #[test]
    fn a_far_step_is_believed_sooner_if_the_ids_of_clients_keep_agreeing_with_it() {
        for (ids_ms, followed_ms) in [(YEAR, YEAR), (YEAR / 2, 0)] {
            let mut bench = Bench::new(&[0]);
            bench.pass(SECOND, &[]);
            bench.clocks = vec![YEAR];
            for second in 0..40 {
                bench.pass(SECOND, &[]);
                assert!(second > 30 || bench.off_ms() == Some(0), "after {second} s");
                let made_ms = (bench.true_us() / 1000).saturating_add_signed(ids_ms);
                bench.time.on_early_ids([made_ms].into_iter(), Monotonic(bench.now_us));
            }
            assert_eq!(bench.off_ms(), Some(followed_ms));
        }
    }

    #[test]
    fn who_hears_nobody_any_more_goes_on_by_its_monotonic_clock() {
        let mut bench = Bench::new(&[-1_000, 0, 0]);
        bench.pass(SECOND, &[1, 2]);
        bench.pass(60 * SECOND, &[]);
        assert_eq!(bench.off_ms(), Some(0));
        assert_eq!(bench.time.own_ahead_ms(bench.raw()), Some(-1_000));
    }
}
