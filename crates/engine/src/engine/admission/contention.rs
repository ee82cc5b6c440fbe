//! Which keys are hot, and which group runs the calls that write them.
//!
//! This is only advice, since a record names its runner. Fronts come to the same choice without a
//! message as long as they see similar calls. See `docs/internals/groups.md#chains`. Tests:
//! `sim/tests/chains.rs`.

use std::collections::BTreeMap;
use std::time::Duration;

use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

use crate::engine::context::Context;
use plimsoll_core::groups::{GroupSet, Layout};
use plimsoll_core::id::GroupId;
use plimsoll_core::key::Key;
use plimsoll_core::time::Monotonic;
use plimsoll_core::transaction::Footprint;

/// Calls count for the present window and the one before. A window lasts at least so long, and at
/// least so many ticks, because contributions leave with the ticks.
const WINDOW: Duration = Duration::from_millis(100);
const WINDOW_TICKS: u32 = 32;

/// There is contention if all fronts together would count so many calls for one key.
const CONTENDED_FROM: u32 = 80;

/// Clients that wait for a chain never offer that many. So a key also counts if one in so many of a
/// front's calls writes it, and those are too many for chance.
const SHARE: u32 = 16;
const BEYOND_CHANCE: u32 = 6;

/// Contention lasts for so many windows, during which a key is hot from so many calls on.
const CONTENDED_WINDOWS: u64 = 5;
const HOT_FROM: u32 = 2;

/// How many keys are counted at once.
const COUNTERS: usize = 1 << 13;

#[derive(Debug, Default)]
pub(super) struct Contention {
    /// By the hash of a key or partition; empty before the first call across groups.
    counters: Vec<Counter>,
    /// The calls across groups.
    calls: Counter,
    window: u64,
    contended_below: u64,
    /// The same for each group that has had a key which is contended by itself.
    groups_contended_below: BTreeMap<GroupId, u64>,
    /// The groups that hot calls have connected, in this window and in the one before.
    connected: [Vec<GroupSet>; 2],
}

/// The calls that have written a key, in `window` and in the one before.
#[derive(Clone, Copy, Debug, Default)]
struct Counter {
    tag: u32,
    window: u32,
    across: [u16; 2],
    within: [u16; 2],
}

impl Counter {
    fn turn_to(&mut self, window: u64) -> &mut Self {
        let passed = (window as u32).wrapping_sub(std::mem::replace(&mut self.window, window as u32));
        for counts in [&mut self.across, &mut self.within].into_iter().filter(|_| passed > 0) {
            *counts = [0, if passed == 1 { counts[0] } else { 0 }];
        }
        self
    }

    fn count(&mut self, is_across: bool) {
        let counts = if is_across { &mut self.across } else { &mut self.within };
        counts[0] = counts[0].saturating_add(1);
    }

    fn across(&self) -> u32 {
        self.across.into_iter().map(u32::from).sum()
    }

    /// A key whose calls mostly stay in its group is best served there.
    fn is_hot(&self) -> bool {
        self.across() >= HOT_FROM && 3 * self.across() >= self.within.into_iter().map(u32::from).sum()
    }
}

impl Contention {
    /// Counts a call that touches these keys. Returns the group that should run it, if it is hot.
    pub(super) fn runner(&mut self, cx: &Context, touched: &Footprint) -> Option<GroupId> {
        let layout = cx.host.layout();
        if !layout.is_spread() || !touched.ranges.is_empty() {
            return None;
        }
        self.turn(cx);
        let groups = self.count(layout, touched)?;
        let now = cx.root.last_step();
        let connected = self.connect(groups);
        self.choose(connected, |group| cx.host.can_run_more(group, &cx.root, now))
    }

    /// The lowest of these groups that has a contended key, or else the lowest of all.
    ///
    /// Among many cold keys, some are counted twice by chance, and at each front at other times. If
    /// their groups could become the runner, the fronts would disagree most of the time, and every
    /// change of runner between two links costs an exchange.
    fn choose(&self, connected: GroupSet, can_run: impl Fn(GroupId) -> bool) -> Option<GroupId> {
        let is_contended = |group: &GroupId| self.groups_contended_below.get(group) > Some(&self.window);
        let mut by_preference = connected.iter().filter(is_contended).chain(connected.iter());
        by_preference.find(|group| can_run(*group))
    }

    /// Whether a call that stays in this partition is hot. If not, this counts it.
    pub(super) fn is_hot_partition(&mut self, cx: &Context, hash: u64) -> bool {
        if self.window >= self.contended_below {
            return false;
        }
        self.turn(cx);
        self.counter(hash, false).is_some_and(|counter| {
            let is_hot = counter.is_hot();
            counter.within[0] = counter.within[0].saturating_add((!is_hot).into());
            is_hot
        })
    }

    fn turn(&mut self, cx: &Context) {
        self.turn_to(
            cx.root.last_step(),
            WINDOW.max(cx.root.profile().active_tick * WINDOW_TICKS),
        );
    }

    fn turn_to(&mut self, now: Monotonic, lasts: Duration) {
        let window = now.0 / lasts.as_micros() as u64;
        if window != self.window {
            let last = std::mem::take(&mut self.connected[0]);
            self.connected[1] = if window == self.window + 1 { last } else { Vec::new() };
            // The tick follows the number of fronts, so the numbers of windows may go back.
            for below in self
                .groups_contended_below
                .values_mut()
                .chain([&mut self.contended_below])
            {
                *below = (*below).min(window + CONTENDED_WINDOWS);
            }
            self.window = window;
        }
    }

    /// If the call writes a hot key, returns the groups of all hot keys that it touches. Other keys
    /// pass nothing on to the next call, so their groups are no reason to move it.
    fn count(&mut self, layout: &Layout, touched: &Footprint) -> Option<GroupSet> {
        let map = layout.map();
        let rows = touched.named().filter(|key| !key.is_system() && !map.is_shared(key));
        // One key lies in one group.
        if self.window >= self.contended_below && rows.clone().nth(1).is_none() {
            return None;
        }
        let is_across = rows.clone().map(|key| map.owner(key)).collect::<GroupSet>().len() > 1;
        if !is_across && self.window >= self.contended_below || touched.writes.iter().any(|key| !map.is_row(key)) {
            return None;
        }
        // The records of a partition wait for each other, whichever rows they write.
        let hash_of = |key: &Key| map.partition_of(key).unwrap_or_else(|| xxh3_64(key.as_bytes()));
        let mut written = SmallVec::<(u64, &Key), 8>::from_iter(touched.writes.iter().map(|key| (hash_of(key), key)));
        written.sort_unstable_by_key(|(hash, _)| *hash);
        written.dedup_by_key(|(hash, _)| *hash);
        self.calls.turn_to(self.window).count(is_across);
        let (fronts, calls, mut is_hot) = (layout.fronts().len() as u32, self.calls.across(), false);
        for (hash, key) in written {
            let Some(counter) = self.counter(hash, is_across) else {
                continue;
            };
            counter.count(is_across);
            let count = counter.across();
            is_hot |= counter.is_hot();
            if count * fronts >= CONTENDED_FROM && count > HOT_FROM || count >= BEYOND_CHANCE && count * SHARE >= calls
            {
                self.contended_below = self.window + CONTENDED_WINDOWS;
                self.groups_contended_below.insert(map.owner(key), self.contended_below);
            }
        }
        if !is_hot || self.window >= self.contended_below {
            return None;
        }
        let hot = rows.filter(|key| {
            self.counter(hash_of(key), false)
                .is_some_and(|counter| counter.is_hot())
        });
        Some(hot.map(|key| map.owner(key)).collect())
    }

    /// The counter of a key. If it `may_take` one, it displaces a key that is not hot.
    fn counter(&mut self, hash: u64, may_take: bool) -> Option<&mut Counter> {
        self.counters.resize(COUNTERS, Counter::default());
        let (counter, tag) = (self.counters[hash as usize % COUNTERS].turn_to(self.window), hash >> 32);
        if may_take && counter.tag != tag as u32 && counter.across() < HOT_FROM {
            (counter.tag, counter.across, counter.within) = (tag as u32, [0; 2], [0; 2]);
        }
        Some(counter).filter(|counter| counter.tag == tag as u32)
    }

    /// Notes that a hot call connects these groups. Returns all that are connected with them.
    fn connect(&mut self, groups: GroupSet) -> GroupSet {
        let meets = |one: GroupSet, other: GroupSet| one.and(other).len() < one.len() + other.len();
        let present = &mut self.connected[0];
        let mut all = present
            .extract_if(.., |other| meets(groups, *other))
            .fold(groups, GroupSet::and);
        present.push(all);
        let known = || self.connected.iter().flatten().copied();
        while let Some(other) = known().find(|other| meets(all, *other) && all.and(*other) != all) {
            all = all.and(other);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_core::groups::GroupMap;
    use plimsoll_core::id::NodeId;

    fn layout() -> Layout {
        let nodes = Vec::from_iter((1..=6).map(NodeId::new));
        Layout::zoned(GroupMap::new(4, []).unwrap(), &nodes, 3).unwrap()
    }

    /// A call that writes the key with each number among those of its group.
    fn call<const N: usize>(keys: [(u32, usize); N]) -> Footprint {
        let map = layout().map().clone();
        Footprint::new().write_all(keys.map(|(group, number)| {
            let all = (0..).map(|number| Key::new(format!("key-{number}")));
            all.filter(|key| map.owner(key).number() == group).nth(number).unwrap()
        }))
    }

    #[test]
    fn keys_are_hot_only_while_calls_across_groups_contend() {
        let (mut contention, layout) = (Contention::default(), layout());
        let mut is_hot = |ms: u64, call: &Footprint| {
            contention.turn_to(Monotonic(ms * 1_000), WINDOW);
            contention.count(&layout, call).is_some()
        };
        let (within, across) = (call([(1, 0), (1, 1)]), call([(1, 0), (2, 0)]));
        assert!((0..100).all(|_| !is_hot(0, &within)));
        assert!((0..200).all(|number| !is_hot(0, &call([(3, number / 2), (4, number / 2)]))));
        assert_eq!((0..20).position(|_| is_hot(300, &across)), Some(5));
        assert!(!is_hot(300, &call([(1, 2), (2, 2)])), "these keys are cold");
        assert_eq!((0..20).position(|_| !is_hot(300, &within)), Some(18));
        assert!((0..5).all(|_| !is_hot(900, &across)), "the contention is over");
    }

    #[test]
    fn only_the_groups_of_hot_keys_are_connected() {
        let (mut contention, layout) = (Contention::default(), layout());
        let mut groups = |call: &Footprint| {
            let groups = contention.count(&layout, call).unwrap_or_default();
            Vec::from_iter(groups.iter().map(GroupId::number))
        };
        let read = |group, number| call([(group, number)]).writes;
        for fresh in 10..20 {
            groups(&call([(2, 0), (1, fresh)]));
            groups(&call([(3, 0)]).read_all(read(1, 0)));
        }
        assert_eq!(groups(&call([(2, 0), (1, 20)])), [2]);
        assert_eq!(groups(&call([(3, 0)]).read_all(read(1, 0))), [3]);
        assert_eq!(groups(&call([(3, 0)]).read_all(read(2, 0))), [2, 3]);
    }

    #[test]
    fn a_key_that_is_counted_twice_by_chance_does_not_move_the_chain() {
        let (mut contention, layout) = (Contention::default(), layout());
        let mut runner = |call: &Footprint| {
            let groups = contention.count(&layout, call)?;
            let connected = contention.connect(groups);
            contention.choose(connected, |_| true).map(GroupId::number)
        };
        let hot = call([(2, 0), (3, 0)]);
        assert_eq!((0..20).filter_map(|_| runner(&hot)).last(), Some(2));
        for _ in 0..2 {
            assert_eq!(runner(&call([(1, 0), (3, 0)])), Some(2));
        }
        assert_eq!(runner(&hot), Some(2));
        assert_eq!((0..20).filter_map(|_| runner(&call([(1, 0), (3, 0)]))).last(), Some(1));
    }

    #[test]
    fn groups_stay_connected_for_two_windows() {
        let mut contention = Contention::default();
        let mut connect = |ms: u64, groups: &[u32]| {
            contention.turn_to(Monotonic(ms * 1_000), WINDOW);
            let all = contention.connect(groups.iter().copied().map(GroupId::new).collect());
            Vec::from_iter(all.iter().map(GroupId::number))
        };
        assert_eq!([connect(0, &[1, 2]), connect(0, &[3, 4])], [[1, 2], [3, 4]]);
        assert_eq!(connect(100, &[2, 3]), [1, 2, 3, 4]);
        assert_eq!(connect(200, &[3, 4]), [2, 3, 4]);
        assert_eq!(connect(300, &[3, 4]), [3, 4]);
    }
}
