//! What a record sees: the keys of this group below its timestamp, and what other groups gave.

use std::convert::Infallible;

use super::super::schedule::{Schedule, merged};
use crate::groups::{Contribution, Given, GroupMap, Values};
use crate::id::GroupId;
use crate::key::{Direction, Key, KeyRange, Value};
use crate::limits::{CONTRIBUTION_BYTES_MAX, ENTRY_BYTES};
use crate::query::Scan;
use crate::store::{Portion, Versions};
use crate::thunk::marks::{copies, copy_of, original_of};
use crate::thunk::{Level, Order, Reservations, View};
use crate::time::Timestamp;
use crate::transaction::{Footprint, Versioned};

/// Whether a group shows this key. No record declares the rows of its contribution, so no reader
/// would wait for them.
pub(crate) fn is_readable(key: &Key) -> bool {
    !key.is_system()
        || Reservations::is_under(key)
        || Order::is_under(key)
        || Level::is_under(key)
        || original_of(key).is_some()
}

/// The keys of one group below a timestamp, with the writes that are not applied yet.
pub(super) struct Own<'a, V> {
    pub(super) group: GroupId,
    pub(super) map: &'a GroupMap,
    pub(super) versions: &'a V,
    pub(super) schedule: &'a Schedule,
    pub(super) at: Timestamp,
}

impl<V: Versions> View for Own<'_, V> {
    fn get(&self, key: &Key) -> Option<Versioned> {
        if !is_readable(key) {
            return None;
        }
        match self.schedule.written(key, self.at) {
            Some((timestamp, value)) => value.map(|value| Versioned { timestamp, value }),
            None => self.versions.get(key, self.at),
        }
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        let range = range.of_users();
        let stored = |rest: &KeyRange| Ok::<_, Infallible>(self.versions.portion(rest, self.at, portion, direction));
        let written = self.schedule.written_within(&range, self.at);
        let Ok(found) = merged(&written, (&range, portion, direction), stored);
        found
    }
}

impl<V: Versions> Own<'_, V> {
    /// The group's copies of the catalog. All earlier writers of these must be applied.
    pub(super) fn copies(&self) -> Vec<(Key, Versioned)> {
        self.versions
            .scan(&copies(self.group), self.at, usize::MAX, Direction::Forward)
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
pub(super) struct Whole<'a, V> {
    pub(super) own: Own<'a, V>,
    pub(super) footprint: &'a Footprint,
    /// Whether the record is open in this group, and so sees all of its keys too.
    pub(super) is_open: bool,
    pub(super) received: &'a [(GroupId, Given)],
    /// This group's contribution, if it has made one. Then its versions are not read again.
    pub(super) given: Option<&'a Contribution>,
}

impl<V> Whole<'_, V> {
    /// The contributions of all groups.
    pub(super) fn contributions(&self) -> impl Iterator<Item = &Contribution> {
        let received = self.received.iter().filter_map(|(_, given)| match given {
            Given::Present(contribution) => Some(&**contribution),
            Given::Absent | Given::Forgotten => None,
        });
        received.chain(self.given)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Values> {
        self.contributions().filter_map(|contribution| match contribution {
            Contribution::Values(values) => Some(values),
            Contribution::TooLarge | Contribution::Repeated | Contribution::Target(_) => None,
        })
    }
}

impl<V: Versions> View for Whole<'_, V> {
    fn has_groups(&self) -> bool {
        true
    }

    fn is_in(&self, group: GroupId, key: &Key) -> bool {
        self.own.map.is_in(group, key)
    }

    fn is_all_in(&self, group: GroupId, range: &KeyRange) -> bool {
        self.own.map.is_all_in(group, range)
    }

    fn catalog(&self, key: &Key) -> Option<Value> {
        self.own.get(&copy_of(self.own.group, key)).map(|found| found.value)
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
        if !self.is_open && !self.footprint.may_scan(range) {
            return Vec::new();
        }
        let range = range.of_users();
        let mut found = match self.given {
            Some(_) => Vec::new(),
            None => self.own.scan(&range, portion, direction),
        };
        found.extend(self.values().flat_map(|values| values.scan(&range, portion, direction)));
        portion.of_unordered(found, direction)
    }
}
