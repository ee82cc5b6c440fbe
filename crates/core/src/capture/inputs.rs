//! The part of a snapshot that a capture knows, the view that fills it, and the view that shows it.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::ops::Bound;

use crate::encoding::{Decode, Encode};
use crate::groups::GroupMap;
use crate::id::GroupId;
use crate::key::{Direction, Key, KeyRange, Value};
use crate::limits::{CAPTURE_BYTES_MAX, VALUE_BYTES_MAX};
use crate::thunk::{Portion, View};
use crate::transaction::{Footprint, Versioned};

/// How much of a range is fetched at once for a thunk that has missed it. It is more than most
/// thunks ask for, because each miss costs another run.
const FETCHED: Portion = Portion {
    entries: 512,
    bytes: VALUE_BYTES_MAX,
};

/// A read that a capture cannot answer.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Read {
    Key(Key),
    Range(KeyRange, Direction),
    CatalogKey(Key),
    CatalogRange(KeyRange),
}

/// What one group has for a [`Read`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Found {
    Rows(Vec<(Key, Versioned)>),
    CatalogValue(Option<Value>),
}

impl Read {
    /// The first key that it asks for.
    pub(super) fn start(&self) -> &Key {
        match self {
            Self::Key(key) | Self::CatalogKey(key) => key,
            Self::Range(range, _) | Self::CatalogRange(range) => range.start(),
        }
    }

    /// Makes the read.
    pub fn of(&self, view: &dyn View) -> Found {
        match self {
            Self::Key(key) => Found::Rows(Vec::from_iter(view.get(key).map(|found| (key.clone(), found)))),
            Self::Range(range, direction) => Found::Rows(view.scan(range, FETCHED, *direction)),
            Self::CatalogKey(key) => Found::CatalogValue(view.catalog(key)),
            Self::CatalogRange(range) => Found::Rows(view.scan_catalog(range)),
        }
    }
}

/// Rows of which it is known whether they exist.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct KnownRows {
    /// `None` for a key that is known to be absent.
    values: BTreeMap<Key, Option<Versioned>>,
    /// The end of each range of which all rows are here, by its start. No two of them touch.
    ranges: BTreeMap<Key, Option<Key>>,
}

fn range_of(start: &Key, end: &Option<Key>) -> KeyRange {
    match end {
        Some(end) => KeyRange::new(start.clone(), end.clone()),
        None => KeyRange::from(start.clone()),
    }
}

impl KnownRows {
    /// `None` if the key is not known, and `Some(None)` if it is absent.
    pub(super) fn get(&self, key: &Key) -> Option<Option<&Versioned>> {
        match self.values.get(key) {
            Some(found) => Some(found.as_ref()),
            None => self.range_around(key).map(|_| None),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Key, &Value)> {
        let values = self.values.iter();
        values.filter_map(|(key, found)| Some((key, &found.as_ref()?.value)))
    }

    pub(super) fn within(&self, range: &KeyRange) -> impl DoubleEndedIterator<Item = (Key, Versioned)> {
        let start = range.start();
        let end = range
            .end()
            .map_or(Bound::Unbounded, |end| Bound::Excluded(end.max(start)));
        let values = self.values.range::<Key, _>((Bound::Included(start), end));
        values.filter_map(|(key, found)| Some((key.clone(), found.clone()?)))
    }

    pub(super) fn add_key(&mut self, key: Key, found: Option<Versioned>) {
        self.values.insert(key, found);
    }

    /// Adds all rows of a range.
    pub(super) fn add_range(&mut self, range: &KeyRange, rows: Vec<(Key, Versioned)>) {
        self.values
            .extend(rows.into_iter().map(|(key, found)| (key, Some(found))));
        if range.is_empty() {
            return;
        }
        let mut start = range.start().clone();
        let mut end = range.end().cloned();
        if let Some((first, until)) = self.ranges.range::<Key, _>(..=&start).next_back()
            && until.as_ref().is_none_or(|until| *until >= start)
        {
            start = first.clone();
        }
        while let Some((next, until)) = self.ranges.range::<Key, _>(&start..).next()
            && end.as_ref().is_none_or(|end| next <= end)
        {
            end = end.zip(until.clone()).map(|(one, other)| one.max(other));
            let next = next.clone();
            self.ranges.remove(&next);
        }
        self.ranges.insert(start, end);
    }

    fn range_around(&self, key: &Key) -> Option<KeyRange> {
        let (start, end) = self.ranges.range::<Key, _>(..=key).next_back()?;
        Some(range_of(start, end)).filter(|range| range.contains(key))
    }

    /// The first portion of a range. The error is the part that would have to be known too.
    fn scan(
        &self,
        range: &KeyRange,
        portion: Portion,
        direction: Direction,
    ) -> Result<Vec<(Key, Versioned)>, KeyRange> {
        if range.is_empty() || portion.entries == 0 {
            return Ok(Vec::new());
        }
        let first = match direction {
            Direction::Forward => self.range_around(range.start()),
            Direction::Backward => {
                let below = (Bound::Unbounded, range.end().map_or(Bound::Unbounded, Bound::Excluded));
                let last = self.ranges.range::<Key, _>(below).next_back();
                let last = last.map(|(start, end)| range_of(start, end));
                last.filter(|last| last.within(range).end() == range.end())
            }
        };
        let known = first.ok_or_else(|| range.clone())?.within(range);
        let found = match direction {
            Direction::Forward => portion.of(self.within(&known)),
            Direction::Backward => portion.of(self.within(&known).rev()),
        };
        if known.covers(range) || portion.is_filled_by(&found) {
            return Ok(found);
        }
        Err(match (direction, known.end()) {
            (Direction::Forward, Some(end)) => KeyRange::from(end.clone()).within(range),
            _ => KeyRange::new(range.start().clone(), known.start().clone()),
        })
    }
}

/// The part of `range` that a scan has seen all of.
fn passed(range: &KeyRange, portion: Portion, direction: Direction, found: &[(Key, Versioned)]) -> KeyRange {
    match found.last() {
        Some((last, _)) if portion.is_filled_by(found) => range.through(last, direction),
        _ => range.clone(),
    }
}

/// What is known of the state below one record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct Inputs {
    pub(super) rows: KnownRows,
    /// With groups the catalog is read from copies, and a single row comes without its timestamp.
    pub(super) catalog: KnownRows,
    pub(super) catalog_values: BTreeMap<Key, Option<Value>>,
}

impl Inputs {
    /// `None` if the key is not known, and `Some(None)` if it is absent.
    pub(super) fn catalog_value(&self, key: &Key) -> Option<Option<&Value>> {
        match self.catalog_values.get(key) {
            Some(found) => Some(found.as_ref()),
            None => Some(self.catalog.get(key)?.map(|found| &found.value)),
        }
    }

    /// Adds what all groups of a read have found.
    pub(super) fn add(&mut self, read: Read, parts: Vec<Found>) {
        let mut rows = Vec::new();
        let mut catalog_value = None;
        for part in parts {
            match part {
                Found::Rows(found) => rows.extend(found),
                Found::CatalogValue(found) => catalog_value = found,
            }
        }
        match read {
            Read::Key(key) => self.rows.add_key(key, rows.pop().map(|(_, found)| found)),
            Read::Range(range, direction) => {
                let rows = FETCHED.of_unordered(rows, direction);
                self.rows.add_range(&passed(&range, FETCHED, direction, &rows), rows);
            }
            Read::CatalogKey(key) => _ = self.catalog_values.insert(key, catalog_value),
            Read::CatalogRange(range) => self.catalog.add_range(&range, rows),
        }
    }
}

/// Notes what a thunk reads of another view.
///
/// It lets no scan skip expired rows, because which of them a store skips may differ from one scan
/// to the next, and a replay must get the same pages.
pub(super) struct Recorder<'a> {
    view: &'a dyn View,
    pub(super) inputs: RefCell<Inputs>,
    pub(super) read: RefCell<Footprint>,
    bytes: Cell<usize>,
}

impl<'a> Recorder<'a> {
    pub(super) fn of(view: &'a dyn View) -> Self {
        Self {
            view,
            inputs: RefCell::default(),
            read: RefCell::default(),
            bytes: Cell::new(0),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes.get() > CAPTURE_BYTES_MAX
    }
}

impl View for Recorder<'_> {
    fn get(&self, key: &Key) -> Option<Versioned> {
        let found = self.view.get(key);
        let rows = &mut self.inputs.borrow_mut().rows;
        if rows.get(key).is_none() {
            let bytes = key.len() + found.as_ref().map_or(0, |found| found.value.len());
            self.bytes.update(|sum| sum + bytes);
            self.read.borrow_mut().reads.push(key.clone());
            rows.add_key(key.clone(), found.clone());
        }
        found
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        let found = self.view.scan(range, portion, direction);
        if portion.entries > 0 {
            let rows = &mut self.inputs.borrow_mut().rows;
            let new = found.iter().filter(|(key, _)| rows.get(key).is_none());
            self.bytes
                .set(self.bytes.get() + new.map(Portion::bytes_of).sum::<usize>());
            let passed = passed(range, portion, direction, &found);
            rows.add_range(&passed, found.clone());
            self.read.borrow_mut().ranges.push(passed);
        }
        found
    }

    fn is_abandoned(&self) -> bool {
        self.is_full() || self.view.is_abandoned()
    }

    fn has_groups(&self) -> bool {
        self.view.has_groups()
    }

    fn owner(&self, key: &Key) -> Option<GroupId> {
        self.view.owner(key)
    }

    fn is_in(&self, group: GroupId, key: &Key) -> bool {
        self.view.is_in(group, key)
    }

    fn is_all_in(&self, group: GroupId, range: &KeyRange) -> bool {
        self.view.is_all_in(group, range)
    }

    fn catalog(&self, key: &Key) -> Option<Value> {
        let found = self.view.catalog(key);
        let values = &mut self.inputs.borrow_mut().catalog_values;
        values.insert(key.clone(), found.clone());
        found
    }

    fn scan_catalog(&self, range: &KeyRange) -> Vec<(Key, Versioned)> {
        let found = self.view.scan_catalog(range);
        self.inputs.borrow_mut().catalog.add_range(range, found.clone());
        found
    }
}

/// Shows a thunk the inputs of a capture. At the first read beyond them it abandons the thunk, and
/// never guesses that a row is absent.
pub(super) struct Replaying<'a> {
    pub(super) inputs: &'a Inputs,
    pub(super) map: Option<GroupMap>,
    pub(super) missed: OnceCell<Read>,
}

impl Replaying<'_> {
    fn miss<T: Default>(&self, read: Read) -> T {
        self.missed.get_or_init(|| read);
        T::default()
    }
}

impl View for Replaying<'_> {
    fn get(&self, key: &Key) -> Option<Versioned> {
        match self.inputs.rows.get(key) {
            Some(found) => found.cloned(),
            None => self.miss(Read::Key(key.clone())),
        }
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        let found = self.inputs.rows.scan(range, portion, direction);
        found.unwrap_or_else(|unknown| self.miss(Read::Range(unknown, direction)))
    }

    fn is_abandoned(&self) -> bool {
        self.missed.get().is_some()
    }

    fn has_groups(&self) -> bool {
        self.map.is_some()
    }

    fn owner(&self, key: &Key) -> Option<GroupId> {
        Some(self.map.as_ref()?.owner(key))
    }

    fn is_in(&self, group: GroupId, key: &Key) -> bool {
        self.map.as_ref().is_none_or(|map| map.is_in(group, key))
    }

    fn is_all_in(&self, group: GroupId, range: &KeyRange) -> bool {
        self.map.as_ref().is_none_or(|map| map.is_all_in(group, range))
    }

    fn catalog(&self, key: &Key) -> Option<Value> {
        match self.inputs.catalog_value(key) {
            Some(found) => found.cloned(),
            None => self.miss(Read::CatalogKey(key.clone())),
        }
    }

    fn scan_catalog(&self, range: &KeyRange) -> Vec<(Key, Versioned)> {
        let all = Portion::of_entries(usize::MAX);
        let found = self.inputs.catalog.scan(range, all, Direction::Forward);
        found.unwrap_or_else(|_| self.miss(Read::CatalogRange(range.clone())))
    }
}
