//! When a frame may go to a peer: once in each round or tick under load, and seldom while no
//! request waits.
//!
//! Time is cut into slots of one tick. Urgent are a record, and an acknowledgement or a promise
//! that a request at the peer waits for. They go at once if the slot has a frame left, and
//! otherwise at the beginning of the next slot. If many records share a slot, it has one frame. If
//! there is hardly a record to share one, it has a few.
//!
//! A *round* is what was awaited at one moment. If it becomes final within a tick, the slot begins
//! afresh, so the network and the disks set the pace of a few clients, and the tick does not. See
//! `docs/internals/protocol.md#cadence`.
//!
//! What a request at another node waits for is news for the peer, which evaluates the same records.
//! News goes when the next slot has ended, except among three members that are near each other
//! (`node/thrift.rs`). Promises and rows also travel when there is no news: in
//! every quiet tick from an active node, and in every idle tick from an idle one. After a minute
//! without traffic, they do so once a second.
//!
//! Between active and idle, a node is calm for some seconds. Clients often pause, and the first
//! transaction after a pause waits for a promise of the farthest coordinator. That takes one
//! one-way delay if the coordinator makes the promise in any case, and two if a node must ask for
//! it.

use std::time::Duration;

use super::config::Profile;
use super::node_map::NodeMap;
use plimsoll_core::id::NodeId;
use plimsoll_core::time::{Hlc, Monotonic};

/// A node is calm for this many times `active_for` after it was active: 10 s.
const CALM_TIMES: u32 = 10;

/// A node uses the idle tick for this many times `active_for` before it sleeps: a minute.
const AWAKE_TIMES: u32 = 60;

/// The same, until a node tolerates that others sleep. It is less, because no two nodes have heard
/// of the last traffic at the same time.
const STRICT_TIMES: u32 = 40;

/// How often a sleeping node sends.
const SLEEPING_TICK: Duration = Duration::from_secs(1);

/// The frames of a slot in which there is at most one record. They carry the record and its
/// acknowledgement, for this transaction and the next one. With more records there are fewer
/// frames, down to one.
const FRAMES_MAX: u64 = 4;

/// From so many records in a slot or round on, a node is busy.
const BUSY_RECORDS: u64 = 8;

/// Larger rounds wait for the tick, since frames and syncs in between would take the processor time
/// that their records need.
pub(crate) const ROUND_RECORDS_MAX: u64 = 24;

/// The same with groups, where every node awaits everything, so that a round costs far more frames.
pub(crate) const GROUPS_ROUND_RECORDS_MAX: u64 = 3;

/// How many frames an idle group joins within `suspect_after`. Its watermark lags by up to three.
const IDLE_RIDES: u32 = 10;

/// A slot that never comes.
const NO_NEWS: u64 = u64::MAX;

/// The peers of one group, and when the group next has something for each.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Schedule {
    peers: NodeMap<PeerPace>,
    /// How many slots an idle group lets the process's frames go by, unless it has something
    /// urgent.
    rest: u64,
}

/// The cadence of a process's frames, which follows the traffic in all its groups.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Pacing {
    load: Load,
    round: Option<Round>,
    active_since: Monotonic,
    active_until: Monotonic,
    calm_until: Monotonic,
    /// Whether an active node may wait for the quiet tick, if it has no news.
    is_quiet: bool,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Round {
    /// The highest bound that a request at any node waited for when it began.
    upto: Hlc,
    slot: u64,
}

#[derive(Clone, Copy, Debug, Hash)]
struct PeerPace {
    /// The number of the last slot in which the peer got a frame.
    used: u64,
    /// How many frames it got in that slot.
    frames: u64,
    urgent: bool,
    /// The slot in which its news is due; [`NO_NEWS`] if there is none.
    news_at: u64,
    /// The same for records that it needs only if another peer is slow.
    hedge_at: u64,
}

impl PeerPace {
    /// A peer that never got a frame. One is due at once.
    const FIRST: Self = Self {
        used: 0,
        frames: 0,
        urgent: true,
        news_at: NO_NEWS,
        hedge_at: NO_NEWS,
    };

    /// A peer that has just got a frame, which is one of `frames` in slot `used`.
    fn sent(used: u64, frames: u64) -> Self {
        Self {
            used,
            frames,
            urgent: false,
            news_at: NO_NEWS,
            hedge_at: NO_NEWS,
        }
    }

    /// The first slot in which a frame is due that is not urgent.
    fn next_slot(&self, idle_slots: u64) -> u64 {
        self.news_at.min(self.hedge_at).min(self.used + 1 + idle_slots)
    }
}

/// How many records recent slots have carried. The count loses a quarter with each slot, and with
/// each round that renews one. So under a steady load, it is four times what one of them carries.
#[derive(Clone, Copy, Debug, Default, Hash)]
struct Load {
    slot: u64,
    records: u64,
}

impl Load {
    fn at(&self, slot: u64) -> u64 {
        let passed = slot.saturating_sub(self.slot);
        let mut records = self.records;
        for _ in 0..passed {
            if records == 0 {
                break;
            }
            records -= records.div_ceil(4);
        }
        records
    }

    fn note(&mut self, slot: u64, records: u64) {
        *self = Self {
            slot,
            records: self.at(slot) + records,
        };
    }

    /// How many frames each peer may get in `slot`.
    fn frames(&self, slot: u64) -> u64 {
        (4 * FRAMES_MAX / self.at(slot).max(1)).clamp(1, FRAMES_MAX)
    }
}

impl Pacing {
    /// The cadence of a process that has had no traffic until `now`.
    pub(crate) fn new(now: Monotonic) -> Self {
        Self {
            load: Load::default(),
            round: None,
            active_since: now,
            active_until: now,
            calm_until: now,
            is_quiet: true,
        }
    }

    /// Sets whether an active node may wait for the quiet tick. If not, it sends in every tick.
    pub(crate) fn set_quiet(&mut self, is_quiet: bool) {
        self.is_quiet = is_quiet;
    }

    /// Notes that there is traffic, or that a request waits. The node ticks fast for a while.
    pub(crate) fn stay_active(&mut self, now: Monotonic, profile: &Profile) {
        if now >= self.active_until {
            self.active_since = now;
        }
        self.active_until = now.plus(profile.active_for);
        self.calm_until = self.active_until.plus(profile.active_for * CALM_TIMES);
    }

    /// Notes that records are on their way, of this node or another one. With more records, more of
    /// them share a frame.
    pub(crate) fn on_records(&mut self, records: usize, now: Monotonic, profile: &Profile) {
        self.load.note(slot_at(now, profile), records as u64);
        self.stay_active(now, profile);
    }

    /// Notes that everything up to `watermark` is final, and that requests wait for `wanted`.
    /// Returns whether a quick round of fewer than `records_max` has ended, which
    /// [renews](Schedule::renew) the slot.
    pub(crate) fn on_final(
        &mut self,
        watermark: Hlc,
        wanted: Hlc,
        records_max: u64,
        now: Monotonic,
        profile: &Profile,
    ) -> bool {
        let is_unchanged = self.round.map_or(wanted <= watermark, |round| watermark < round.upto);
        if is_unchanged {
            return false;
        }
        let slot = slot_at(now, profile);
        let next = (wanted > watermark).then_some(Round { upto: wanted, slot });
        // A round may have waited for a slot of its own, so the one after its first counts too.
        let is_quick = std::mem::replace(&mut self.round, next).is_some_and(|round| slot <= round.slot + 1);
        let records = self.load.at(slot);
        let renews = is_quick && records < 4 * records_max;
        if renews {
            let records = records - records.div_ceil(4);
            self.load = Load { slot, records };
        }
        renews
    }

    /// Whether so many records share a frame that its own cost no longer matters.
    pub(crate) fn is_busy(&self, now: Monotonic, profile: &Profile) -> bool {
        self.load.at(slot_at(now, profile)) >= 4 * BUSY_RECORDS
    }

    /// Notes that a node has come that expects frames as often as an awake node sends them.
    pub(crate) fn stay_awake(&mut self, now: Monotonic) {
        self.active_until = self.active_until.max(now);
    }

    /// Whether there was no traffic for so long that other nodes may sleep.
    pub(crate) fn may_others_sleep(&self, now: Monotonic, profile: &Profile) -> bool {
        now >= self.active_until.plus(profile.active_for * STRICT_TIMES)
    }

    /// How far the watermark may lag only because there is no traffic: a promise, and then the rows
    /// that acknowledge it, each wait for a tick.
    pub(crate) fn idle_lag(&self, now: Monotonic, profile: &Profile) -> Duration {
        match (now < self.active_until, self.may_others_sleep(now, profile)) {
            (true, _) => Duration::ZERO,
            (false, false) => 2 * profile.idle_tick,
            (false, true) => 2 * profile.idle_tick.max(SLEEPING_TICK),
        }
    }

    /// How often a node sends while it is neither active nor calm.
    fn idle_tick(&self, now: Monotonic, profile: &Profile) -> Duration {
        match now < self.active_until.plus(profile.active_for * AWAKE_TIMES) {
            true => profile.idle_tick,
            false => profile.idle_tick.max(SLEEPING_TICK),
        }
    }

    /// Since when the whole cluster has been active. None if some nodes may be idle already,
    /// because they hear of the last traffic at different times.
    pub(crate) fn active_since(&self, now: Monotonic, profile: &Profile) -> Option<Monotonic> {
        (now.plus(profile.active_for / 2) < self.active_until).then_some(self.active_since)
    }

    /// How much later than planned a step comes, if the last one was at `last`.
    pub(crate) fn late(&self, last: Monotonic, now: Monotonic, profile: &Profile) -> Duration {
        let planned = match last < self.active_until {
            true => profile.active_pause(),
            false => self.idle_tick(last, profile),
        };
        now.since(last).saturating_sub(planned)
    }

    /// How many slots may pass without a frame, if there is no news.
    fn idle_slots(&self, now: Monotonic, profile: &Profile) -> u64 {
        let tick = if now < self.active_until {
            if self.is_quiet {
                profile.active_pause()
            } else {
                profile.active_tick
            }
        } else if now < self.calm_until {
            profile.calm_tick.min(profile.idle_tick)
        } else {
            self.idle_tick(now, profile)
        };
        (tick.as_micros() as u64 / profile.active_tick.as_micros() as u64).max(1)
    }
}

impl Schedule {
    /// The schedule for these peers. The first frame is due at once.
    pub(crate) fn new(peers: impl IntoIterator<Item = NodeId>) -> Self {
        Self {
            peers: peers.into_iter().map(|peer| (peer, PeerPace::FIRST)).collect(),
            rest: 0,
        }
    }

    /// Adds a peer, unless it is there already. Its first frame is due at once.
    pub(crate) fn add(&mut self, peer: NodeId) {
        self.peers.add(peer, PeerPace::FIRST);
    }

    /// Removes a peer.
    pub(crate) fn remove(&mut self, peer: NodeId) {
        self.peers.remove(&peer);
    }

    /// Makes a frame to every peer due at once, because slots have another length from now on.
    pub(crate) fn restart(&mut self) {
        self.peers.values_mut().for_each(|pace| *pace = PeerPace::FIRST);
    }

    /// Gives every peer the frames of the present slot again.
    pub(crate) fn renew(&mut self) {
        self.peers.values_mut().for_each(|pace| pace.frames = 0);
    }

    /// Whether frames go to `peer`.
    pub(crate) fn contains(&self, peer: NodeId) -> bool {
        self.peers.contains_key(&peer)
    }

    /// Whether there are no peers to send to.
    pub(crate) fn is_alone(&self) -> bool {
        self.peers.is_empty()
    }

    /// Notes that there is something that should reach `peer` soon.
    pub(crate) fn hurry(&mut self, peer: NodeId) {
        if let Some(pace) = self.peers.get_mut(&peer) {
            pace.urgent = true;
        }
    }

    /// Notes that there is something that should reach every peer soon.
    pub(crate) fn hurry_all(&mut self) {
        self.hurry_where(|_| true);
    }

    /// Notes that there is something that should reach some peers soon.
    pub(crate) fn hurry_where(&mut self, is_urgent: impl Fn(NodeId) -> bool) {
        for (peer, pace) in self.peers.iter_mut() {
            pace.urgent = pace.urgent || is_urgent(*peer);
        }
    }

    /// Notes that some peers should get a frame as soon as a slot has passed without one.
    pub(crate) fn tick_where(&mut self, is_due: impl Fn(NodeId) -> bool) {
        for (_, pace) in self.peers.iter_mut().filter(|(peer, _)| is_due(**peer)) {
            pace.news_at = pace.news_at.min(pace.used + 2);
        }
    }

    /// Notes that there is something that every peer should get, and for which none of them waits.
    /// An urgent frame in this slot or the next one takes it along.
    pub(crate) fn on_news(&mut self, now: Monotonic, profile: &Profile) {
        let due_at = slot_at(now, profile) + 2;
        for pace in self.peers.values_mut() {
            pace.news_at = pace.news_at.min(due_at);
        }
    }

    /// Notes that `peer` gets a frame when `ticks` more slots have begun, unless that is cancelled.
    pub(crate) fn hedge(&mut self, peer: NodeId, ticks: u32, now: Monotonic, profile: &Profile) {
        if let Some(pace) = self.peers.get_mut(&peer) {
            pace.hedge_at = pace.hedge_at.min(slot_at(now, profile) + u64::from(ticks));
        }
    }

    /// Whether a [hedge](Schedule::hedge) is waiting.
    pub(crate) fn is_hedging(&self) -> bool {
        self.peers.values().any(|pace| pace.hedge_at != NO_NEWS)
    }

    /// Cancels every [hedge](Schedule::hedge).
    pub(crate) fn cancel_hedges(&mut self) {
        self.peers.values_mut().for_each(|pace| pace.hedge_at = NO_NEWS);
    }

    /// Fills `due` with the peers that get a frame now, ascending, and counts these frames as sent.
    pub(crate) fn take_due(&mut self, pacing: &Pacing, now: Monotonic, profile: &Profile, due: &mut Vec<NodeId>) {
        due.clear();
        let slot = slot_at(now, profile);
        let idle_slots = pacing.idle_slots(now, profile);
        let frames_max = pacing.load.frames(slot);
        for (peer, pace) in self.peers.iter_mut() {
            let frames = if pace.used == slot { pace.frames } else { 0 };
            if pace.urgent && frames < frames_max {
                *pace = PeerPace::sent(slot, frames + 1);
                due.push(*peer);
            } else if pace.next_slot(idle_slots) <= slot {
                // This frame counts for a slot that has passed. So the frames of the current slot
                // are left for urgent messages.
                *pace = PeerPace::sent(slot - 1, 1);
                due.push(*peer);
            }
        }
    }

    /// Notes that the frames which were just taken for these peers also say what has come since.
    pub(crate) fn on_told(&mut self, due: &[NodeId]) {
        for peer in due {
            let pace = self.peers.get_mut(peer).expect("only peers get frames");
            *pace = PeerPace::sent(pace.used, pace.frames);
        }
    }

    /// The peers for which something is urgent.
    pub(crate) fn urgent(&self) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(|(_, pace)| pace.urgent).map(|(peer, _)| *peer)
    }

    /// Sets whether the group is idle. It then says just enough that no coordinator is suspected.
    pub(crate) fn set_idle(&mut self, is_idle: bool, profile: &Profile) {
        self.rest = u64::from(is_idle)
            * ((profile.suspect_after / IDLE_RIDES).as_micros() / profile.active_tick.as_micros()) as u64;
    }

    pub(crate) fn is_resting(&self) -> bool {
        self.rest > 0
    }

    /// Whether this group has something for a frame that the root group sends to
    /// `peer`.
    pub(crate) fn rides_to(&self, peer: NodeId, now: Monotonic, profile: &Profile) -> bool {
        self.peers
            .get(&peer)
            .is_some_and(|pace| pace.urgent || pace.used + self.rest < slot_at(now, profile))
    }

    /// As [`Schedule::take_due`], if the root group sends frames to `peers` now.
    pub(crate) fn take_riders(&mut self, peers: &[NodeId], now: Monotonic, profile: &Profile, due: &mut Vec<NodeId>) {
        due.clear();
        due.extend(peers.iter().filter(|peer| self.rides_to(**peer, now, profile)));
        let sent = PeerPace::sent(slot_at(now, profile), 1);
        for peer in due {
            *self.peers.get_mut(peer).expect("only peers get frames") = sent;
        }
    }

    /// When [`Schedule::take_due`] will next find a peer.
    pub(crate) fn wake_at(&self, pacing: &Pacing, now: Monotonic, profile: &Profile) -> Monotonic {
        let idle_slots = pacing.idle_slots(now, profile);
        let next = self
            .peers
            .values()
            .map(|pace| match pace.urgent {
                true => pace.used + u64::from(pace.frames > 0),
                false => pace.next_slot(idle_slots),
            })
            .min();
        next.map_or(Monotonic::NEVER, |slot| {
            Monotonic(slot.saturating_sub(1) * profile.active_tick.as_micros() as u64).max(now)
        })
    }
}

/// The number of the slot at `now`. Slots are counted from 1, so a peer that never got a frame has
/// used slot 0.
fn slot_at(now: Monotonic, profile: &Profile) -> u64 {
    now.0 / profile.active_tick.as_micros() as u64 + 1
}

#[cfg(test)]
mod tests {
    use super::super::testing::node;
    use super::*;

    /// Runs the cadence as a node would: it asks at each wake, and when something urgent happens.
    /// Returns the times of the frames in µs.
    fn frames(until_us: u64, urgent_at_us: &[u64], active: bool) -> Vec<u64> {
        let profile = Profile {
            active_tick: Duration::from_millis(5),
            ..Profile::wan()
        };
        let (mut pacing, mut schedule) = (Pacing::new(Monotonic(0)), Schedule::new([node(2)]));
        let mut due = Vec::new();
        let mut sent = Vec::new();
        let mut urgent = urgent_at_us.iter().peekable();
        let mut now = Monotonic(0);
        while now.0 < until_us {
            if active {
                pacing.stay_active(now, &profile);
                schedule.on_news(now, &profile);
            }
            if urgent.next_if(|at| **at <= now.0).is_some() {
                schedule.hurry_all();
            }
            schedule.take_due(&pacing, now, &profile, &mut due);
            sent.extend(due.iter().map(|_| now.0));
            let wake = schedule.wake_at(&pacing, now, &profile);
            assert!(wake > now, "no wake in the past: {wake:?} at {now:?}");
            now = Monotonic(urgent.peek().map_or(wake.0, |at| wake.0.min(**at)));
        }
        sent
    }

    #[test]
    fn an_active_node_sends_one_frame_per_tick_and_an_idle_one_per_idle_tick() {
        assert_eq!(frames(30_000, &[], true), [0, 10_000, 15_000, 20_000, 25_000]);
        assert_eq!(frames(310_000, &[], false).len(), 4);
    }

    #[test]
    fn a_node_that_was_active_of_late_sends_more_often_than_one_that_was_not() {
        let profile = Profile::wan();
        let (mut pacing, mut schedule) = (Pacing::new(Monotonic(0)), Schedule::new([node(2)]));
        let (mut due, mut sent, mut now) = (Vec::new(), Vec::new(), Monotonic(0));
        pacing.stay_active(now, &profile);
        schedule.on_news(now, &profile);
        while now < Monotonic(13_000_000) {
            schedule.take_due(&pacing, now, &profile, &mut due);
            sent.extend(due.iter().map(|_| now.0 / 1_000));
            now = schedule.wake_at(&pacing, now, &profile);
        }
        let within = |from: u64, until: u64| sent.iter().filter(|at| (from..until).contains(at)).count();
        // Active for a second, calm for ten, idle.
        let frames = [within(0, 1_000), within(2_000, 3_000), within(12_000, 13_000)];
        assert_eq!(frames, [499, 100, 10]);
    }

    #[test]
    fn something_urgent_goes_at_once_and_takes_the_slot_of_its_tick() {
        assert_eq!(
            frames(40_000, &[12_000], true),
            [0, 10_000, 12_000, 20_000, 25_000, 30_000, 35_000]
        );
    }

    #[test]
    fn the_more_records_there_are_the_more_share_a_frame() {
        let frames_a_tick = |records: usize| {
            let profile = Profile::lan();
            let (mut pacing, mut schedule, mut due) = (Pacing::new(Monotonic(0)), Schedule::new([node(2)]), Vec::new());
            let (mut sent, tick_us) = (0, profile.active_tick.as_micros() as u64);
            for now in (0..100 * tick_us).step_by(100).map(Monotonic) {
                if now.0.is_multiple_of(tick_us) {
                    pacing.on_records(records, now, &profile);
                    schedule.on_news(now, &profile);
                }
                schedule.hurry_all();
                schedule.take_due(&pacing, now, &profile, &mut due);
                sent += due.len();
            }
            sent / 100
        };
        assert_eq!([0, 1, 2, 4, 100].map(frames_a_tick), [4, 4, 3, 1, 1]);
    }

    /// How many rounds of so many records begin in 100 ticks, if each is final after `round_us`.
    fn rounds(records: usize, round_us: u64) -> u64 {
        let profile = Profile::lan();
        let (mut pacing, mut schedule, mut due) = (Pacing::new(Monotonic(0)), Schedule::new([node(2)]), Vec::new());
        let (mut now, mut rounds) = (Monotonic(0), 0);
        while now < Monotonic(0).plus(100 * profile.active_tick) {
            let (before, bound) = (Hlc::from_bits(rounds), Hlc::from_bits(rounds + 1));
            pacing.on_records(records, now, &profile);
            assert!(!pacing.on_final(before, bound, ROUND_RECORDS_MAX, now, &profile));
            schedule.hurry_all();
            now = schedule.wake_at(&pacing, now, &profile);
            schedule.take_due(&pacing, now, &profile, &mut due);
            assert_eq!(due, [node(2)]);
            now = now.plus(Duration::from_micros(round_us));
            if pacing.on_final(bound, bound, ROUND_RECORDS_MAX, now, &profile) {
                schedule.renew();
            }
            rounds += 1;
        }
        rounds
    }

    #[test]
    fn a_small_round_follows_the_last_one_at_once_and_a_large_one_waits_for_the_tick() {
        assert_eq!([1, 4, 16].map(|records| rounds(records, 100)), [1_000; 3]);
        assert!((100..=105).contains(&rounds(64, 100)));
    }

    #[test]
    fn after_a_minute_without_traffic_a_node_sends_once_a_second() {
        let profile = Profile::lan();
        let (pacing, mut schedule, mut due) = (Pacing::new(Monotonic(0)), Schedule::new([node(2)]), Vec::new());
        let (mut sent, mut now) = (Vec::new(), Monotonic(0));
        while now < Monotonic(80_000_000) {
            schedule.take_due(&pacing, now, &profile, &mut due);
            sent.extend(due.iter().map(|_| now.0 / 1_000_000));
            now = schedule.wake_at(&pacing, now, &profile);
        }
        let within = |second: u64| sent.iter().filter(|at| **at == second).count();
        assert_eq!([20, 50, 65, 75].map(within), [10, 10, 1, 1]);
        let may_sleep = |second: u64| pacing.may_others_sleep(Monotonic(second * 1_000_000), &profile);
        assert_eq!(
            [39, 41].map(may_sleep),
            [false, true],
            "sooner than this one sleeps itself"
        );
    }
}
