//! The content of a database at one moment, as invariants see it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound;

use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll::transaction::Versioned;
use plimsoll_core::codec;
use plimsoll_core::codec::value::annex::is_expired_row;
use plimsoll_core::groups::{GroupId, GroupMap};
use plimsoll_core::thunk::{Direction, Portion, View};
use serde::de::DeserializeOwned;

/// Every key with its value.
pub(super) type Entries = BTreeMap<Key, Versioned>;

/// The whole database at one moment: a snapshot that a client has read, the content of a replica,
/// or the result of replaying the transactions up to some place.
#[derive(Clone, Copy, Debug)]
pub struct State<'a> {
    entries: &'a Entries,
    at: Hlc,
}

impl<'a> State<'a> {
    pub(super) fn new(entries: &'a Entries, at: Hlc) -> Self {
        Self { entries, at }
    }

    /// The state contains everything at or below this timestamp, and nothing above.
    pub fn at(&self) -> Hlc {
        self.at
    }

    /// Returns the value at `key`, or `None` if there is none or it has expired.
    pub fn get(&self, key: &Key) -> Option<&'a Value> {
        self.entries
            .get(key)
            .map(|versioned| &versioned.value)
            .filter(|value| !is_expired_row(key, value, self.at))
    }

    /// Returns the value at `key` that a thunk wrote with
    /// [`put_as`](plimsoll::thunk::Evaluation::put_as), or `None` if there is none.
    ///
    /// # Errors
    ///
    /// The value is not a `T`. An invariant can fail with this message.
    pub fn get_as<T: DeserializeOwned>(&self, key: &Key) -> Result<Option<T>, String> {
        let value = self.get(key);
        value.map(|value| decoded(key, value)).transpose()
    }

    /// The entries in a range, ascending.
    pub fn range(&self, range: &KeyRange) -> impl Iterator<Item = (&'a Key, &'a Value)> + use<'a> {
        let at = self.at;
        within(self.entries, range)
            .map(|(key, versioned)| (key, &versioned.value))
            .filter(move |(key, value)| !is_expired_row(key, value, at))
    }

    /// Returns the entries whose keys begin with `prefix`, ascending, as thunks wrote them with
    /// [`put_as`](plimsoll::thunk::Evaluation::put_as).
    ///
    /// # Errors
    ///
    /// One of the values is not a `T`.
    pub fn all_as<T: DeserializeOwned>(&self, prefix: &str) -> Result<Vec<(&'a Key, T)>, String> {
        let entries = self.range(&KeyRange::prefix(Key::from(prefix)));
        entries.map(|(key, value)| Ok((key, decoded(key, value)?))).collect()
    }

    /// How many keys there are.
    pub fn len(&self) -> usize {
        self.range(&KeyRange::from(Key::default())).count()
    }

    /// Whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

fn decoded<T: DeserializeOwned>(key: &Key, value: &Value) -> Result<T, String> {
    codec::decode_value(value).map_err(|error| {
        format!(
            "the value at {key} is not a valid {}: {error}",
            std::any::type_name::<T>()
        )
    })
}

fn within<'a>(
    entries: &'a Entries,
    range: &KeyRange,
) -> impl DoubleEndedIterator<Item = (&'a Key, &'a Versioned)> + use<'a> {
    let end = match range.end() {
        // An empty range must not end before its start.
        Some(end) => Bound::Excluded(end.max(range.start()).clone()),
        None => Bound::Unbounded,
    };
    entries.range((Bound::Included(range.start().clone()), end))
}

/// What thunks read during the replay: the users' entries, and those that the library keeps beside
/// them, which no scan shows.
#[derive(Default)]
pub(super) struct Replayed {
    pub(super) entries: Entries,
    of_system: Entries,
}

impl Replayed {
    /// A database that begins with these keys.
    pub(super) fn of(keys: &[(Key, Versioned)]) -> Self {
        let (of_system, entries) = keys.iter().cloned().partition(|(key, _)| key.is_system());
        Self { entries, of_system }
    }

    /// Enters what a transaction wrote at `timestamp`.
    pub(super) fn write(&mut self, timestamp: Timestamp, writes: BTreeMap<Key, Option<Value>>) {
        for (key, value) in writes {
            let entries = match key.is_system() {
                true => &mut self.of_system,
                false => &mut self.entries,
            };
            match value {
                Some(value) => entries.insert(key, Versioned { timestamp, value }),
                None => entries.remove(&key),
            };
        }
    }
}

impl View for Replayed {
    fn get(&self, key: &Key) -> Option<Versioned> {
        self.entries.get(key).or_else(|| self.of_system.get(key)).cloned()
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        let entries = within(&self.entries, range);
        let owned = |(key, versioned): (&Key, &Versioned)| (key.clone(), versioned.clone());
        match direction {
            Direction::Forward => portion.of(entries.map(owned)),
            Direction::Backward => portion.of(entries.rev().map(owned)),
        }
    }
}

/// Keys that were read, each with what was found there.
pub(super) type Reads = BTreeMap<Key, Option<Value>>;

/// A view that notes what a thunk reads.
pub(super) struct Watched<'a> {
    pub(super) view: &'a Replayed,
    pub(super) reads: &'a RefCell<Reads>,
    pub(super) map: Option<&'a GroupMap>,
}

impl View for Watched<'_> {
    fn has_groups(&self) -> bool {
        self.map.is_some()
    }

    fn owner(&self, key: &Key) -> Option<GroupId> {
        self.map.map(|map| map.owner(key))
    }

    fn is_in(&self, group: GroupId, key: &Key) -> bool {
        self.map.is_none_or(|map| map.is_in(group, key))
    }

    fn is_all_in(&self, group: GroupId, range: &KeyRange) -> bool {
        self.map.is_none_or(|map| map.is_all_in(group, range))
    }

    fn get(&self, key: &Key) -> Option<Versioned> {
        let found = self.view.get(key);
        let value = found.as_ref().map(|found| found.value.clone());
        self.reads.borrow_mut().insert(key.clone(), value);
        found
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        let entries = self.view.scan(range, portion, direction);
        let read = entries
            .iter()
            .map(|(key, found)| (key.clone(), Some(found.value.clone())));
        self.reads.borrow_mut().extend(read);
        entries
    }
}
