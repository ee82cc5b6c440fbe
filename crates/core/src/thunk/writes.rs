//! The writes of one evaluation, and scans that see them on top of the stored entries.
//!
//! What a scan costs decides whether a transaction is too costly, so each way of scanning here is
//! part of the record format: see [`Rules`].

mod by_table;
mod entries;
mod sorted;

use std::collections::{BTreeMap, VecDeque};

use self::entries::Entries;
use super::cost::Metered;
use crate::key::{Direction, Key, KeyRange, Value, WriteSet};
use crate::limits::ENTRY_COST;
use crate::record::Rules;
use crate::transaction::Abort;

/// How many gaps are remembered. Every write looks at all of them.
const GAPS_MAX: usize = 64;

/// What a transaction has written so far; `None` deletes the key.
#[derive(Default)]
pub(super) struct Writes {
    entries: Entries,
    /// Ranges in which scans have found nothing but the transaction's own deletions. Later scans
    /// skip them, so that taking n entries from the head of a queue costs n and not n².
    gaps: VecDeque<KeyRange>,
}

impl Writes {
    #[inline]
    pub(super) fn get(&self, key: &Key) -> Option<&Option<Value>> {
        self.entries.get(key)
    }

    /// Notes a write that will not be undone.
    #[inline(always)]
    pub(super) fn put(&mut self, key: Key, value: Option<Value>) {
        if self.gaps.is_empty() {
            self.entries.put(key, value);
        } else {
            self.insert(key, value);
        }
    }

    /// Notes a write, and returns the one that it replaces.
    pub(super) fn insert(&mut self, key: Key, value: Option<Value>) -> Option<Option<Value>> {
        while value.is_some()
            && !self.gaps.is_empty()
            && let Some(place) = self.gaps.iter().position(|gap| gap.contains(&key))
            && let Some(gap) = self.gaps.remove(place)
        {
            self.add_gap(gap.beyond(&key, Direction::Backward));
            self.add_gap(gap.beyond(&key, Direction::Forward));
        }
        self.entries.insert(key, value)
    }

    /// Notes many writes, whose keys must not descend. Of several for one key, the last one counts.
    pub(super) fn insert_all(&mut self, mut writes: Vec<(Key, Option<Value>)>) {
        let Some((last, _)) = writes.last().filter(|_| self.gaps.is_empty()) else {
            return writes
                .into_iter()
                .for_each(|(key, value)| drop(self.insert(key, value)));
        };
        // As a rule no earlier write lies among the new ones, and then nothing is left to sort.
        let mut before = Vec::from_iter(self.take_entries());
        let behind = before.split_off(before.partition_point(|(key, _)| key <= last));
        writes.splice(..0, before);
        writes.extend(behind);
        self.entries = Entries::from(WriteSet::from(writes));
    }

    /// Undoes a write. `before` is what [`insert`](Writes::insert) returned for it.
    pub(super) fn undo(&mut self, key: Key, before: Option<Option<Value>>) {
        self.gaps.retain(|gap| !gap.contains(&key));
        match before {
            Some(write) => drop(self.entries.insert(key, write)),
            None => self.entries.remove(&key),
        }
    }

    #[inline]
    pub(super) fn take_entries(&mut self) -> WriteSet {
        self.entries.take()
    }

    /// The written keys of `range`, and whether each has a value.
    pub(super) fn keys_within(&mut self, range: &KeyRange) -> BTreeMap<Key, bool> {
        if range.is_empty() || !self.entries.prepare_scan(range) {
            return BTreeMap::new();
        }
        let written = self.entries.within(range);
        written.map(|(key, value)| (key.clone(), value.is_some())).collect()
    }

    /// The first `limit` entries of `range` in this direction. It fails if that costs too much.
    pub(super) fn scan(
        &mut self,
        view: &mut Metered<'_>,
        rules: Rules,
        (range, limit, direction): (&KeyRange, usize, Direction),
    ) -> Result<Vec<(Key, Value)>, Abort> {
        if range.is_empty() {
            Ok(Vec::new())
        } else if !self.entries.prepare_scan(range) {
            stored(view, range, limit, direction)
        } else if rules == Rules::Bare {
            self.scan_all_writes(view, range, limit, direction)
        } else {
            self.scan_lazily(view, range, limit, direction)
        }
    }

    /// Pays for every own write in the range, however small the limit.
    fn scan_all_writes(
        &self,
        view: &mut Metered<'_>,
        range: &KeyRange,
        limit: usize,
        direction: Direction,
    ) -> Result<Vec<(Key, Value)>, Abort> {
        let own: Vec<_> = self.entries.within(range).collect();
        view.charge(ENTRY_COST * own.len())?;
        // Each own write can hide at most one stored entry.
        let stored = stored(view, range, limit.saturating_add(own.len()), direction)?;
        let mut entries: BTreeMap<_, _> = stored.into_iter().map(|(key, value)| (key, Some(value))).collect();
        entries.extend(own.into_iter().map(|(key, value)| (key.clone(), value.clone())));
        let present = entries.into_iter().filter_map(|(key, value)| Some((key, value?)));
        Ok(match direction {
            Direction::Forward => present.take(limit).collect(),
            Direction::Backward => present.rev().take(limit).collect(),
        })
    }

    /// Merges own writes and stored entries, and pays for those that it comes to.
    fn scan_lazily(
        &mut self,
        view: &mut Metered<'_>,
        range: &KeyRange,
        limit: usize,
        direction: Direction,
    ) -> Result<Vec<(Key, Value)>, Abort> {
        let (mut found, mut rest) = (Vec::new(), range.clone());
        let (mut page, mut is_last_page) = (VecDeque::new(), false);
        let (mut deleted, mut begins_with_deletion) = (0_usize, false);
        while found.len() < limit {
            rest = self.beyond_gaps(rest, direction);
            while page.pop_front_if(|(key, _)| !rest.contains(key)).is_some() {}
            if rest.is_empty() {
                break;
            }
            if page.is_empty() && !is_last_page {
                // Pages grow with the deletions that were passed, so that there are few of them.
                let wanted = (limit - found.len()).saturating_add(deleted);
                page = stored(view, &rest, wanted, direction)?.into();
                is_last_page = page.len() < wanted;
            }
            let own = match direction {
                Direction::Forward => self.entries.within(&rest).next(),
                Direction::Backward => self.entries.within(&rest).next_back(),
            };
            let is_first =
                |own: &Key, stored: &Key| own == stored || (own < stored) == (direction == Direction::Forward);
            let (key, value) = match own.filter(|(own, _)| page.front().is_none_or(|(key, _)| is_first(own, key))) {
                Some((key, value)) => {
                    view.charge(ENTRY_COST)?;
                    (key.clone(), value.clone())
                }
                None => match page.pop_front() {
                    Some((key, value)) => (key, Some(value)),
                    None => break,
                },
            };
            rest = rest.beyond(&key, direction);
            match value {
                Some(value) => found.push((key, value)),
                None => {
                    deleted += 1;
                    begins_with_deletion |= found.is_empty();
                }
            }
        }
        if begins_with_deletion {
            let before = |(first, _): &(Key, Value)| range.beyond(first, reversed(direction));
            self.add_gap(found.first().map_or_else(|| range.clone(), before));
        }
        Ok(found)
    }

    /// The range without the gaps at its beginning.
    fn beyond_gaps(&self, mut range: KeyRange, direction: Direction) -> KeyRange {
        while !range.is_empty()
            && let Some(rest) = self.gaps.iter().find_map(|gap| without_head(&range, gap, direction))
        {
            range = rest;
        }
        range
    }

    fn add_gap(&mut self, gap: KeyRange) {
        if gap.is_empty() {
            return;
        }
        self.gaps.retain(|other| !gap.covers(other));
        if self.gaps.len() == GAPS_MAX {
            self.gaps.pop_front();
        }
        self.gaps.push_back(gap);
    }
}

fn stored(
    view: &mut Metered<'_>,
    range: &KeyRange,
    limit: usize,
    direction: Direction,
) -> Result<Vec<(Key, Value)>, Abort> {
    view.scan_values(&range.of_users(), limit, direction)
}

/// What is left of `range` behind `gap`, or `None` if a scan of it does not begin in the gap.
fn without_head(range: &KeyRange, gap: &KeyRange, direction: Direction) -> Option<KeyRange> {
    let start = range.start();
    match direction {
        Direction::Forward => gap.contains(start).then(|| match (gap.end().cloned(), range.end()) {
            (None, _) => KeyRange::new(start.clone(), start.clone()),
            (Some(behind), None) => KeyRange::from(behind),
            (Some(behind), Some(end)) => KeyRange::new(behind, end.clone()),
        }),
        Direction::Backward => {
            let ends_within = match range.end() {
                Some(end) => gap.start() < end && gap.end().is_none_or(|gap_end| end <= gap_end),
                None => gap.end().is_none(),
            };
            ends_within.then(|| KeyRange::new(start.clone(), gap.start().clone()))
        }
    }
}

fn reversed(direction: Direction) -> Direction {
    match direction {
        Direction::Forward => Direction::Backward,
        Direction::Backward => Direction::Forward,
    }
}
