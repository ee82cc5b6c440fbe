//! The keys whose changes the live queries of a client need, and how a replica learns them.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use crate::executor::{Changes, ChangesQuery, Place};
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::groups::{GroupMap, GroupSet};
use plimsoll_core::key::{Key, KeyRange};
use plimsoll_core::limits::CHANGES_MAX;

/// What the interest of one client may take at a replica.
pub(super) const INTEREST_BYTES_MAX: usize = 2 << 20;

/// Disjoint ranges of keys of users. It may have more keys than were added, and never has fewer.
#[derive(Clone, Debug, Default)]
pub(super) struct Ranges {
    /// The end of each by its start.
    ends: BTreeMap<Key, Key>,
    bytes: usize,
    /// The groups that own them, once that was asked.
    owners: OnceLock<GroupSet>,
}

fn bytes_of(start: &Key, end: &Key) -> usize {
    2 * size_of::<Key>() + start.as_bytes().len() + end.as_bytes().len()
}

impl Ranges {
    /// Adds a range. Beyond `bytes_max`, neighbours are joined across their gap.
    pub(super) fn add(&mut self, range: &KeyRange, bytes_max: usize) {
        self.owners.take();
        let range = range.of_users();
        let Some(mut end) = range.end().filter(|_| !range.is_empty()).cloned() else {
            return;
        };
        let before = self
            .ends
            .range(..=range.start())
            .next_back()
            .filter(|(_, end)| *end >= range.start());
        let start = before.map_or(range.start(), |(start, _)| start).clone();
        for (from, to) in self.ends.extract_if(start.clone()..=end.clone(), |_, _| true) {
            self.bytes -= bytes_of(&from, &to);
            end = end.max(to);
        }
        self.bytes += bytes_of(&start, &end);
        self.ends.insert(start, end);
        self.shrink(bytes_max);
    }

    /// Joins neighbours until the ranges take at most `bytes_max`, or only one is left.
    pub(super) fn shrink(&mut self, bytes_max: usize) {
        while self.exceeds(bytes_max) {
            self.halve();
        }
    }

    /// Whether [`shrink`](Self::shrink) would join any.
    pub(super) fn exceeds(&self, bytes_max: usize) -> bool {
        self.bytes > bytes_max && self.ends.len() > 1
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Closes the narrower half of the gaps, so that those between tables stay.
    fn halve(&mut self) {
        self.owners.take();
        let all = Vec::from_iter(std::mem::take(&mut self.ends));
        let mut firsts = Vec::from_iter(1..all.len());
        firsts.sort_by_key(|next| (common_prefix(&all[next - 1].1, &all[*next].0).len(), next % 2));
        firsts.truncate(firsts.len() / 2);
        firsts.extend([0, all.len()]);
        firsts.sort_unstable();
        self.ends = firsts
            .windows(2)
            .map(|pair| (all[pair[0]].0.clone(), all[pair[1] - 1].1.clone()))
            .collect();
        self.bytes = self.ends.iter().map(|(start, end)| bytes_of(start, end)).sum();
    }

    pub(super) fn contains(&self, key: &Key) -> bool {
        self.ends.range(..=key).next_back().is_some_and(|(_, end)| key < end)
    }

    pub(super) fn covers(&self, range: &KeyRange) -> bool {
        self.ends
            .range(..=range.start())
            .next_back()
            .is_some_and(|(_, end)| range.end().is_some_and(|own| own <= end))
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = KeyRange> {
        self.ends
            .iter()
            .map(|(start, end)| KeyRange::new(start.clone(), end.clone()))
    }

    /// For each range, what all its keys begin with.
    pub(super) fn prefixes(&self) -> impl Iterator<Item = Key> {
        self.ends.iter().map(
            |(start, end)| match KeyRange::prefix(start.clone()).end() == Some(end) {
                true => start.clone(),
                false => Key::new(common_prefix(start, end)),
            },
        )
    }

    fn hull(&self) -> KeyRange {
        let (start, end) = (self.ends.keys().next(), self.ends.values().next_back());
        KeyRange::new(start.cloned().unwrap_or_default(), end.cloned().unwrap_or_default())
    }
}

fn common_prefix<'a>(one: &'a Key, other: &Key) -> &'a [u8] {
    let pairs = one.as_bytes().iter().zip(other.as_bytes());
    &one.as_bytes()[..pairs.take_while(|(one, other)| one == other).count()]
}

/// A client's question which of its keys were written.
#[derive(Clone, Debug, Encode, Decode)]
pub struct Poll {
    /// Counts the client's polls.
    pub(super) number: u64,
    /// Whether the ranges are added to those of the poll before, or replace them.
    pub(super) extends: bool,
    pub(super) ranges: Vec<KeyRange>,
    pub(super) after: Place,
    /// Whether the answer waits for a change. Only such a poll is given up for the next one, so
    /// there is progress however often the interest grows.
    pub waits: bool,
}

/// What a replica remembers of a client's polls.
#[derive(Debug, Default)]
pub struct Interest {
    number: Option<u64>,
    ranges: Arc<RwLock<Ranges>>,
}

/// Picks the changes for one poll, see [`Caller::sift`](crate::engine::Caller::sift).
#[derive(Clone, Debug)]
pub struct Sieve {
    ranges: Arc<RwLock<Ranges>>,
    waits: bool,
}

impl Interest {
    /// The watch that answers a poll; `None` if that extends one which has not come.
    pub fn take(&mut self, poll: Poll) -> Option<(ChangesQuery, Sieve)> {
        if !poll.extends {
            self.ranges = Arc::default();
        } else if self.number? != poll.number.wrapping_sub(1) {
            return None;
        }
        self.number = Some(poll.number);
        let mut ranges = self.ranges.write().unwrap_or_else(PoisonError::into_inner);
        poll.ranges
            .iter()
            .for_each(|range| ranges.add(range, INTEREST_BYTES_MAX));
        let query = ChangesQuery {
            range: ranges.hull(),
            after: poll.after,
            limit: CHANGES_MAX,
        };
        Some((
            query,
            Sieve {
                ranges: Arc::clone(&self.ranges),
                waits: poll.waits,
            },
        ))
    }
}

impl Sieve {
    /// The groups that own keys of interest. Those between them may lie in any group.
    pub fn owners(&self, map: &GroupMap) -> GroupSet {
        let ranges = self.ranges.read().unwrap_or_else(PoisonError::into_inner);
        *ranges.owners.get_or_init(|| {
            let (mut owners, mut rest) = (GroupSet::default(), ranges.iter());
            while let Some(range) = rest.next().filter(|_| owners != map.all()) {
                owners = owners.and(map.owners(&range));
            }
            owners
        })
    }

    /// Keeps the changes of interest, without their values. Returns whether to answer now.
    pub fn sift(&self, found: &mut Changes) -> bool {
        let ranges = self.ranges.read().unwrap_or_else(PoisonError::into_inner);
        found.changes.retain(|change| ranges.contains(&change.key));
        found.changes.iter_mut().for_each(|change| change.value = None);
        !self.waits || !found.changes.is_empty()
    }
}
