//! What a record sees: the keys of this group below its timestamp, and what other groups gave.

use std::convert::Infallible;

use super::super::schedule::{Schedule, merged};
use plimsoll_core::feed::keys::Kind;
use plimsoll_core::groups::keys::{copies, copy_of, original_bytes, original_of};
use plimsoll_core::groups::{Contribution, Given, GroupMap, Values};
use plimsoll_core::id::GroupId;
use plimsoll_core::key::{Direction, Key, KeyRange, Value};
use plimsoll_core::limits::{CONTRIBUTION_BYTES_MAX, ENTRY_BYTES};
use plimsoll_core::query::Scan;
use plimsoll_core::thunk::{Level, Order, Reservations, View};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Ended, Footprint, Versioned};
use plimsoll_store::{Portion, Versions};

/// Whether a group shows this key. No record declares the rows of its contribution, so no reader
/// would wait for them.
pub(crate) fn is_readable(key: &Key) -> bool {
    !key.is_system()
        || Reservations::is_under(key)
        || Order::is_under(key)
        || Level::is_under(key)
        || original_bytes(key).is_some()
        || Kind::of(key) == Some(Kind::States)
}

/// The versions below a timestamp, with the writes that are not applied yet.
pub(super) struct Overlaid<'a, V>(pub(super) &'a V, pub(super) &'a Schedule, pub(super) Timestamp);

impl<V: Versions> View for Overlaid<'_, V> {
    fn get(&self, key: &Key) -> Option<Versioned> {
        let Self(versions, schedule, at) = *self;
        match schedule.written(key, at) {
            Some((timestamp, value)) => value.map(|value| Versioned { timestamp, value }),
            None => versions.get(key, at),
        }
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        self.scan_skipping(range, portion, direction, None)
    }

    fn scan_skipping(
        &self,
        range: &KeyRange,
        portion: Portion,
        direction: Direction,
        expired_at: Option<Hlc>,
    ) -> Vec<(Key, Versioned)> {
        let Self(versions, schedule, at) = *self;
        let stored =
            |rest: &KeyRange| Ok::<_, Infallible>(versions.portion_skipping(rest, at, portion, direction, expired_at));
        let Ok(found) = merged(&schedule.written_within(range, at), (range, portion, direction), stored);
        found
    }
}

/// The keys of one group below a timestamp.
pub(super) struct Own<'a> {
    pub(super) group: GroupId,
    pub(super) map: &'a GroupMap,
    pub(super) state: &'a dyn View,
}

impl Own<'_> {
    pub(super) fn get(&self, key: &Key) -> Option<Versioned> {
        is_readable(key).then(|| self.state.get(key))?
    }

    pub(super) fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        self.state.scan(&range.of_users(), portion, direction)
    }

    /// The group's copies of the catalog.
    pub(super) fn copies(&self) -> Vec<(Key, Versioned)> {
        let all = Portion::of_entries(usize::MAX);
        self.state.scan(&copies(self.group), all, Direction::Forward)
    }

    /// What the group has of these keys and ranges; none if that is more than it may give.
    pub(super) fn values<'k>(
        &self,
        keys: impl Iterator<Item = &'k Key>,
        scans: impl Iterator<Item = Scan>,
    ) -> Option<Values> {
        let (entries, bytes) = (CONTRIBUTION_BYTES_MAX / ENTRY_BYTES + 1, CONTRIBUTION_BYTES_MAX);
        let owned = keys.filter(|key| self.map.owner(key) == self.group);
        let of_keys = owned.filter_map(|key| Some((key.clone(), self.get(key)?)));
        let of_ranges = scans.flat_map(|scan| {
            let entries = scan.limit.min(entries);
            self.scan(&scan.range, Portion { entries, bytes }, scan.direction)
        });
        let mut room = CONTRIBUTION_BYTES_MAX;
        let fitting = of_keys.chain(of_ranges).map(|entry| {
            room = room.checked_sub(Values::weight_of(&entry))?;
            Some(entry)
        });
        fitting.collect::<Option<_>>().map(Values::new)
    }
}

/// The footprint of a record in all its groups. Nothing else is visible, so every group that runs
/// the thunk shows it the same.
pub(crate) struct Whole<'a> {
    pub(super) own: Own<'a>,
    pub(super) footprint: &'a Footprint,
    /// Whether the record is open in this group, and so sees all of its keys too.
    pub(super) is_open: bool,
    pub(super) received: &'a [(GroupId, Given)],
    /// This group's contribution, if it has made one. Then its versions are not read again.
    pub(super) given: Option<&'a Contribution>,
}

impl Whole<'_> {
    /// The contributions of all groups.
    pub(super) fn contributions(&self) -> impl Iterator<Item = &Contribution> {
        let received = self.received.iter().filter_map(|(_, given)| given.contribution());
        received.chain(self.given)
    }

    pub(super) fn targets(&self) -> impl Iterator<Item = Ended> {
        self.contributions().filter_map(|contribution| match contribution {
            Contribution::Target(ended) => ended.clone(),
            Contribution::Values(_) | Contribution::TooLarge | Contribution::Repeated => None,
        })
    }

    fn values(&self) -> impl Iterator<Item = &Values> {
        self.contributions().filter_map(|contribution| match contribution {
            Contribution::Values(values) => Some(values),
            Contribution::TooLarge | Contribution::Repeated | Contribution::Target(_) => None,
        })
    }
}

impl View for Whole<'_> {
    fn announce(&self, keys: &[Key]) {
        self.own.state.announce(keys);
    }

    fn is_abandoned(&self) -> bool {
        self.own.state.is_abandoned()
    }

    fn has_groups(&self) -> bool {
        true
    }

    fn owner(&self, key: &Key) -> Option<GroupId> {
        Some(self.own.map.owner(key))
    }

    fn is_in(&self, group: GroupId, key: &Key) -> bool {
        self.own.map.is_in(group, key)
    }

    fn is_all_in(&self, group: GroupId, range: &KeyRange) -> bool {
        self.own.map.is_all_in(group, range)
    }

    fn scan_catalog(&self, range: &KeyRange) -> Vec<(Key, Versioned)> {
        let group = self.own.group;
        let end = range.end().expect("the tables of the catalog end");
        let copies = KeyRange::new(copy_of(group, range.start()), copy_of(group, end));
        let found = self
            .own
            .state
            .scan(&copies, Portion::of_entries(usize::MAX), Direction::Forward);
        Vec::from_iter(
            found
                .into_iter()
                .filter_map(|(copy, row)| Some((original_of(&copy)?, row))),
        )
    }

    fn catalog(&self, key: &Key) -> Option<Value> {
        let kept = if Level::is_under(key) {
            key
        } else {
            &copy_of(self.own.group, key)
        };
        self.own.get(kept).map(|found| found.value)
    }

    fn get(&self, key: &Key) -> Option<Versioned> {
        if self.is_open && self.own.map.owner(key) == self.own.group {
            self.own.get(key)
        } else if !self.footprint.may_read(key) {
            None
        } else if self.given.is_none() && (self.received.is_empty() || self.own.map.owner(key) == self.own.group) {
            self.own.get(key)
        } else {
            self.values().find_map(|values| values.get(key))
        }
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        self.scan_skipping(range, portion, direction, None)
    }

    fn scan_skipping(
        &self,
        range: &KeyRange,
        portion: Portion,
        direction: Direction,
        expired_at: Option<Hlc>,
    ) -> Vec<(Key, Versioned)> {
        if !self.is_open && !self.footprint.may_scan(range) {
            return Vec::new();
        }
        let range = range.of_users();
        let mut found = match self.given {
            Some(_) => Vec::new(),
            None => self.own.state.scan_skipping(&range, portion, direction, expired_at),
        };
        found.extend(self.values().flat_map(|values| values.scan(&range, portion, direction)));
        portion.of_unordered(found, direction)
    }
}
