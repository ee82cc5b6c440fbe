//! The planned records that may still write, by what they claim (P-6).
//!
//! A record that reads what it writes has waited for the writers before it, so it takes their
//! place.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, LazyLock};

use plimsoll_core::groups::{Claim, Layout, Mode, Region};
use plimsoll_core::id::GroupId;
use plimsoll_core::key::{Key, KeyRange, history};
use plimsoll_core::time::Timestamp;
use plimsoll_core::transaction::Footprint;

type Records = BTreeSet<Timestamp>;

#[derive(Debug, Default)]
pub(crate) struct Writers {
    /// The group of the replica; `None` if it has all keys.
    pub(super) seat: Option<(GroupId, Arc<Layout>)>,
    /// Whether these are the writers of the other groups' keys.
    pub(super) is_foreign: bool,
    keys: BTreeMap<Key, Timestamp>,
    /// The writers of single keys once more, by the partitions of those keys.
    inside: BTreeMap<u64, Records>,
    partitions: BTreeMap<u64, Records>,
    prefixes: BTreeMap<KeyRange, Records>,
}

impl Writers {
    /// No writers yet of the keys of `group`.
    pub(crate) fn in_group(group: GroupId, layout: &Arc<Layout>) -> Self {
        Self {
            seat: Some((group, Arc::clone(layout))),
            ..Self::default()
        }
    }

    /// The records for which a later one with this footprint and these claims has to wait.
    pub(crate) fn awaited_by(&self, footprint: &Footprint, claims: &[Claim], is_open: bool) -> Records {
        self.overlapping(footprint, &self.claims(claims, is_open))
    }

    #[inline]
    fn overlapping(&self, footprint: &Footprint, claims: &[(Region, Mode)]) -> Records {
        let mut awaited = Records::new();
        for key in footprint
            .reads
            .iter()
            .chain(&footprint.writes)
            .filter(|key| self.owns(key))
        {
            awaited.extend(self.of_key(key));
        }
        awaited.extend(footprint.ranges.iter().flat_map(|range| self.of_range(range)));
        for (region, _) in claims.iter().filter(|(_, mode)| *mode != Mode::Blind) {
            match region {
                Region::Partition(hash) => awaited.extend(self.of_partition(*hash)),
                Region::Prefix(prefix) => awaited.extend(self.of_range(&KeyRange::prefix(prefix.clone()))),
            }
        }
        awaited
    }

    /// Adds a record, and returns those for which it has to wait.
    pub(crate) fn add(&mut self, at: Timestamp, footprint: &Footprint, claims: &[Claim], is_open: bool) -> Records {
        let claims = self.claims(claims, is_open);
        let awaited = self.overlapping(footprint, &claims);
        for (region, mode) in claims.into_iter().filter(|(_, mode)| *mode != Mode::Reads) {
            let writers = match region {
                Region::Partition(hash) => self.partitions.entry(hash).or_default(),
                Region::Prefix(prefix) => self.prefixes.entry(KeyRange::prefix(prefix)).or_default(),
            };
            if mode == Mode::Both {
                writers.clear();
            }
            writers.insert(at);
        }
        if is_open {
            self.keys.retain(|key, _| key.is_system());
        }
        for key in &footprint.writes {
            if self.owns(key) {
                let before = self.keys.insert(key.clone(), at);
                if let Some(hash) = self.partition_of(key) {
                    let inside = self.inside.entry(hash).or_default();
                    before.inspect(|before| _ = inside.remove(before));
                    inside.insert(at);
                }
            }
        }
        awaited
    }

    /// Removes a record whose writes are known.
    pub(crate) fn remove(&mut self, at: Timestamp, footprint: &Footprint, claims: &[Claim], is_open: bool) {
        for key in &footprint.writes {
            if self.keys.get(key) == Some(&at) {
                self.keys.remove(key);
            }
            self.partition_of(key).inspect(|hash| leave(&mut self.inside, hash, at));
        }
        for (region, _) in self.claims(claims, is_open) {
            match region {
                Region::Partition(hash) => leave(&mut self.partitions, &hash, at),
                Region::Prefix(prefix) => leave(&mut self.prefixes, &KeyRange::prefix(prefix), at),
            }
        }
    }

    pub(crate) fn of_key(&self, key: &Key) -> impl Iterator<Item = &Timestamp> {
        // The writers of a row also write the entries of its history, and do not declare those.
        let key = history::row_in(key).map_or(Cow::Borrowed(key), |row| Cow::Owned(Key::new(row)));
        let of_key = self.keys.get(&*key);
        let of_partition = self.partition_of(&key).and_then(|hash| self.partitions.get(&hash));
        // Keys of the system are always named, and no claim covers them.
        let of_prefixes = self.of_prefixes(move |claimed| !key.is_system() && claimed.contains(&key));
        of_key
            .into_iter()
            .chain(of_partition.into_iter().flatten())
            .chain(of_prefixes)
    }

    pub(crate) fn of_range(&self, range: &KeyRange) -> impl Iterator<Item = &Timestamp> {
        // The writer of any row may add an entry to a history.
        static ROWS: LazyLock<KeyRange> = LazyLock::new(|| KeyRange::from(Key::default()));
        let range = if history::overlaps(range) { &*ROWS } else { range };
        let hashes = match self
            .seat
            .as_ref()
            .and_then(|(_, layout)| layout.map().partition_around(range))
        {
            Some(hash) => Some(hash..=hash),
            None => self.has_partitions(range).then_some(0..=u64::MAX),
        };
        let of_partitions = hashes
            .into_iter()
            .flat_map(|hashes| self.partitions.range(hashes))
            .flat_map(|(_, all)| all);
        let of_prefixes = self.of_prefixes(|claimed| !claimed.within(range).is_empty());
        within(&self.keys, range)
            .map(|(_, writer)| writer)
            .chain(of_partitions)
            .chain(of_prefixes)
    }

    fn of_partition(&self, hash: u64) -> impl Iterator<Item = &Timestamp> {
        let own = [self.partitions.get(&hash), self.inside.get(&hash)];
        own.into_iter()
            .flatten()
            .flatten()
            .chain(self.of_prefixes(|claimed| self.has_partitions(claimed)))
    }

    fn of_prefixes(&self, overlaps: impl Fn(&KeyRange) -> bool) -> impl Iterator<Item = &Timestamp> {
        self.prefixes
            .iter()
            .filter(move |(claimed, _)| overlaps(claimed))
            .flat_map(|(_, all)| all)
    }

    fn claims(&self, claims: &[Claim], is_open: bool) -> Vec<(Region, Mode)> {
        let own = self
            .seat
            .iter()
            .flat_map(|(group, _)| claims.iter().filter(|claim| (claim.group == *group) != self.is_foreign));
        own.map(|claim| (claim.region.clone(), claim.mode))
            .chain(is_open.then(|| (Region::Prefix(Key::default()), Mode::Both)))
            .collect()
    }

    pub(super) fn owns(&self, key: &Key) -> bool {
        let is_own = |(group, layout): &(GroupId, Arc<Layout>)| layout.map().owner(key) == *group;
        (key.is_system() || self.seat.as_ref().is_none_or(is_own)) != self.is_foreign
    }

    fn partition_of(&self, key: &Key) -> Option<u64> {
        self.seat.as_ref()?.1.map().partition_of(key)
    }

    fn has_partitions(&self, range: &KeyRange) -> bool {
        self.seat
            .as_ref()
            .is_some_and(|(_, layout)| layout.map().has_partitions(range))
    }
}

fn leave<K: Ord>(all: &mut BTreeMap<K, Records>, claimed: &K, at: Timestamp) {
    if all
        .get_mut(claimed)
        .is_some_and(|writers| writers.remove(&at) && writers.is_empty())
    {
        all.remove(claimed);
    }
}

/// The entries of a map in a range.
pub(super) fn within<'a, T>(map: &'a BTreeMap<Key, T>, range: &KeyRange) -> impl Iterator<Item = (&'a Key, &'a T)> {
    let end = range.end().map_or(Bound::Unbounded, |end| Bound::Excluded(end.clone()));
    let bounds = (!range.is_empty()).then(|| (Bound::Included(range.start().clone()), end));
    bounds.into_iter().flat_map(|bounds| map.range(bounds))
}
