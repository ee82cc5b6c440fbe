//! Writes the markers of [feeds](plimsoll_core::feed).
//!
//! They are derived from the applied writes, so neither raw writes nor expiry nor a build without
//! the feed can bypass them, and they add nothing to the cost of a transaction.

use xxhash_rust::xxh3::xxh3_128;

use plimsoll_core::codec::{expiry_of, is_same_row};
use plimsoll_core::feed::keys::{Kind, marker};
use plimsoll_core::feed::{Tracker, TrackerOrder, decoded, encoded};
use plimsoll_core::key::{Direction, Key, KeyRange, Value, WriteSet};
use plimsoll_core::limits::{FEED_ABSENCE_MAX, FEED_DELETIONS_MAX};
use plimsoll_core::table::range_of;
use plimsoll_core::thunk::Order;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_store::Versions;

/// A replica has this key from its first feed on, which spares all others a scan when they open.
pub(crate) const HAS_FEEDS: &[u8] = b"\xff\xfffeeds";

/// The writes of one record.
#[derive(Clone, Copy)]
pub(super) struct Written<'a> {
    pub(super) at: Timestamp,
    pub(super) writes: &'a WriteSet,
    /// Whether it may be an index build, which writes rows without changing them.
    pub(super) is_maintenance: bool,
}

impl Written<'_> {
    fn within(&self, rows: &KeyRange) -> impl Iterator<Item = (&Key, &Option<Value>)> {
        self.writes.within(rows)
    }

    fn changed(&self, rows: &KeyRange, versions: &impl Versions) -> impl Iterator<Item = &Key> {
        let is_stored = |key: &Key, value: &Value| {
            let stored = versions.get(key, self.at);
            stored.is_some_and(|old| is_same_row(&old.value, value) && expiry_of(&old.value) == expiry_of(value))
        };
        self.within(rows)
            .filter(move |(key, value)| !self.is_maintenance || value.as_ref().is_none_or(|new| !is_stored(key, new)))
            .map(|(key, _)| key)
    }

    fn of_system(&self) -> impl Iterator<Item = (&Key, &Value)> {
        let all = self.writes.iter().rev().take_while(|(key, _)| key.is_system());
        all.filter_map(|(key, value)| Some((key, value.as_ref()?)))
    }

    fn deletes_range_in(&self, rows: &KeyRange) -> bool {
        self.of_system().any(|(key, value)| match Order::of(key, value) {
            Some(Order::Delete(ranges)) => ranges.iter().any(|range| !range.within(rows).is_empty()),
            _ => false,
        })
    }
}

/// A feed that has not lapsed.
struct Tracked {
    tracker: Tracker,
    rows: KeyRange,
    /// The prefix of its markers.
    markers: Key,
    lapses_after: Hlc,
}

/// A new tracker, and the markers that go with the old one.
struct Change(Tracker, Option<KeyRange>);

impl Tracked {
    fn of(tracker: Tracker) -> Option<Self> {
        (!tracker.has_lapsed).then(|| Self {
            rows: range_of(&tracker.name.table),
            markers: tracker.name.key(Kind::Marker, tracker.group),
            lapses_after: tracker.state.renewed.plus(FEED_ABSENCE_MAX),
            tracker,
        })
    }

    /// Its markers up to the progress of `next`, or all of them.
    fn markers_before(&self, next: Option<&Tracker>) -> KeyRange {
        let bound = |tracker: &Tracker| tracker.state.progress.bound_in(tracker.group, &self.markers);
        let end = next.map_or_else(|| marker(&self.markers, u64::MAX, 0), bound);
        KeyRange::new(bound(&self.tracker), end)
    }

    fn change_by(&self, written: Written<'_>) -> Option<Change> {
        let deleted = written.within(&self.rows).filter(|(_, value)| value.is_none()).count();
        let deletions = self.tracker.deletions + deleted as u64;
        let has_lapsed = written.at.hlc > self.lapses_after
            || deletions > FEED_DELETIONS_MAX
            || written.deletes_range_in(&self.rows);
        (has_lapsed || deleted > 0).then(|| {
            let tracker = Tracker {
                deletions,
                has_lapsed,
                ..self.tracker.clone()
            };
            Change(tracker, has_lapsed.then(|| self.markers_before(None)))
        })
    }
}

/// The feeds for which a replica writes markers.
#[derive(Default)]
pub(super) struct Feeds(Vec<Tracked>);

impl Feeds {
    pub(super) fn stored_in(versions: &impl Versions, at: Timestamp) -> Self {
        if versions.get(&HAS_FEEDS.into(), at).is_none() {
            return Self::default();
        }
        let stored = versions.scan(&Kind::Tracker.range(), at, usize::MAX, Direction::Forward);
        Self(
            stored
                .iter()
                .filter_map(|(_, found)| Tracked::of(decoded(&found.value)?))
                .collect(),
        )
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes in a record, before its own writes are stored.
    #[inline(never)]
    pub(super) fn apply(&mut self, versions: &mut impl Versions, written: Written<'_>) {
        let at = written.at;
        for Change(tracker, dropped) in self.changes_by(versions, written) {
            if let Some(markers) = dropped.filter(|markers| !markers.is_empty()) {
                versions.delete_range(&markers, at);
            }
            if self.is_empty() {
                versions.put(HAS_FEEDS.into(), at, Some(Value::default()));
            }
            versions.put(
                tracker.name.key(Kind::Tracker, tracker.group),
                at,
                Some(encoded(&tracker)),
            );
            self.0.retain(|known| known.tracker.name != tracker.name);
            self.0.extend(Tracked::of(tracker));
        }
        for Tracked {
            tracker, rows, markers, ..
        } in &self.0
        {
            let round = tracker.state.progress.open_round();
            for row in Vec::from_iter(written.changed(rows, versions).map(|row| Value::new(row.as_bytes()))) {
                versions.put(marker(markers, round, xxh3_128(row.as_bytes())), at, Some(row));
            }
        }
    }

    /// Reads the rows that [`Feeds::apply`] will read, and returns the ranges that it will delete.
    #[inline(never)]
    pub(super) fn rehearse(&self, versions: &impl Versions, written: Written<'_>) -> Vec<KeyRange> {
        for feed in self.0.iter().filter(|_| written.is_maintenance) {
            written.changed(&feed.rows, versions).for_each(drop);
        }
        let dropped = self
            .changes_by(versions, written)
            .into_iter()
            .filter_map(|change| change.1);
        dropped.filter(|markers| !markers.is_empty()).collect()
    }

    /// At most one for each feed.
    fn changes_by(&self, versions: &impl Versions, written: Written<'_>) -> Vec<Change> {
        let Some((_, order)) = written.of_system().find(|(key, _)| Kind::of(key) == Some(Kind::Order)) else {
            return self.0.iter().filter_map(|feed| feed.change_by(written)).collect();
        };
        let known = |next: &Tracker| self.0.iter().find(|known| known.tracker.name == next.name);
        Vec::from_iter(decoded(order).and_then(|order| {
            let (begins, next) = match order {
                TrackerOrder::Begin(next) => (true, next),
                TrackerOrder::Renew(next) => (false, next),
                TrackerOrder::Follow(next) => {
                    // That of a feed which has lapsed is only in the versions.
                    let stored = versions.get(&next.name.key(Kind::Tracker, next.group), written.at);
                    match stored.and_then(|stored| decoded::<Tracker>(&stored.value)) {
                        Some(last) if last.state.renewed >= next.state.renewed => return None,
                        last => (
                            last.is_none_or(|last| last.state.generation != next.state.generation),
                            next,
                        ),
                    }
                }
            };
            let dropped = match begins {
                true => known(&next).map(|old| old.markers_before(None)),
                false => Some(known(&next)?.markers_before(Some(&next))),
            };
            Some(Change(next, dropped))
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use plimsoll_core::feed::{FeedName, FeedState, Progress};
    use plimsoll_store::MemoryVersions;

    #[test]
    fn a_further_group_keeps_its_markers_whenever_and_however_often_a_state_is_passed_on() {
        let (mut versions, mut now) = (MemoryVersions::default(), Hlc::ZERO);
        let mut markers_after = |key: Key, value| {
            now = now.next();
            let (at, writes) = (Timestamp::last_at(now), &[(key, Some(value))].into());
            let is_maintenance = false;
            Feeds::stored_in(&versions, at).apply(
                &mut versions,
                Written {
                    at,
                    writes,
                    is_maintenance,
                },
            );
            versions
                .scan(&Kind::Marker.range(), at, usize::MAX, Direction::Forward)
                .len()
        };
        let name = FeedName {
            table: "t".into(),
            feed: "f".into(),
        };
        let order = |generation, round, renewed_ms| {
            let state = FeedState {
                generation,
                groups: 2,
                acknowledged: None,
                progress: Progress::start_of(round),
                renewed: Hlc::from_unix_millis(Hlc::ZERO.unix_millis() + renewed_ms),
            };
            encoded(&TrackerOrder::Follow(Tracker {
                name: name.clone(),
                group: 2,
                state,
                deletions: 0,
                has_lapsed: false,
            }))
        };
        let (key, row) = (|| name.key(Kind::Order, 2), || Key::from("t\0a"));
        markers_after(key(), order(7, 0, 1));
        assert_eq!(markers_after(row(), "first".into()), 1);
        assert_eq!(markers_after(key(), order(7, 0, 1)), 1, "repeated");
        assert_eq!(markers_after(key(), order(7, 1, 2)), 1, "its round is closed");
        assert_eq!(markers_after(key(), order(7, 0, 1)), 1, "late");
        assert_eq!(markers_after(row(), "second".into()), 2, "the next round is still open");
        assert_eq!(markers_after(key(), order(8, 0, 3)), 0, "another generation");
    }

    #[test]
    fn an_abandoned_feed_drops_its_markers_and_writes_no_more_even_after_a_restart_or_a_renewal() {
        let second = Duration::from_secs(1);
        for (absence, deletions) in [(FEED_ABSENCE_MAX, 0), (second, FEED_DELETIONS_MAX - 1)] {
            let (mut versions, mut now) = (MemoryVersions::default(), Hlc::ZERO);
            let mut markers_after = |pause, key: &Key, value| {
                now = now.plus(pause);
                let (at, writes) = (Timestamp::last_at(now), &[(key.clone(), value)].into());
                Feeds::stored_in(&versions, at).apply(
                    &mut versions,
                    Written {
                        at,
                        writes,
                        is_maintenance: false,
                    },
                );
                versions
                    .scan(&Kind::Marker.range(), at, usize::MAX, Direction::Forward)
                    .len()
            };
            let name = FeedName {
                table: "t".into(),
                feed: "f".into(),
            };
            let (order, row) = (name.key(Kind::Order, 1), Key::from("t\0a"));
            let state = FeedState {
                generation: 7,
                groups: 1,
                acknowledged: None,
                progress: Progress::start_of(0),
                renewed: Hlc::ZERO,
            };
            let tracker = Tracker {
                name,
                group: 1,
                state,
                deletions,
                has_lapsed: false,
            };
            markers_after(second, &order, Some(encoded(&TrackerOrder::Begin(tracker.clone()))));
            assert_eq!(markers_after(second, &row, None), 1);
            assert_eq!(markers_after(second, &row, Some("again".into())), 1);
            assert_eq!(markers_after(second, &"tt\0a".into(), None), 1);
            assert_eq!(markers_after(absence, &row, None), 0);
            markers_after(second, &order, Some(encoded(&TrackerOrder::Renew(tracker))));
            assert_eq!(markers_after(second, &row, Some("late".into())), 0);
        }
    }
}
