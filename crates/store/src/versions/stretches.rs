//! The order of the keys that large write sets have added to a layer.
//!
//! A write set is sorted, so its new keys in one table are a *stretch*: consecutive places among
//! the chains, whose keys ascend. Stretches that overlap form a *cluster*, and are merged when a
//! scan or the flush first reaches it. So a pass over a table pays nothing for the order of the
//! rows behind its cursor, or of the index entries that it writes.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::chains::Chains;
use crate::runs::compare_keys;
use plimsoll_core::key::{Key, ascending};

#[derive(Debug, Default)]
pub(super) struct Stretches {
    /// By their first keys. No two of them overlap.
    clusters: BTreeMap<Key, Cluster>,
    /// The places of all stretches, ascending.
    places: Vec<Range<usize>>,
    keys: usize,
    unmerged_keys: AtomicUsize,
}

#[derive(Debug)]
struct Cluster {
    last: Key,
    stretches: Vec<Range<usize>>,
    keys: usize,
    /// The places in the order of their keys, once a scan has come here.
    sorted: OnceLock<Vec<usize>>,
}

impl Stretches {
    /// Takes the chains at these places, which must lie behind all that it has, and whose keys must
    /// ascend. Returns `false` if they overlap a cluster that was scanned, because further scans
    /// are likely, and each would have to merge it again.
    pub(super) fn adopt(&mut self, chains: &Chains, stretch: Range<usize>) -> bool {
        let own_first = Key::new(chains.key(stretch.start));
        let last = Key::new(chains.key(stretch.end - 1));
        let mut first = &own_first;
        let mut overlapped = Vec::new();
        for (start, cluster) in self.clusters_between(first, Bound::Included(&last)) {
            if cluster.sorted.get().is_some() {
                return false;
            }
            overlapped.push(start.clone());
        }
        self.places.push(stretch.clone());
        self.keys += stretch.len();
        let mut joined = Cluster {
            last,
            keys: stretch.len(),
            stretches: vec![stretch],
            sorted: OnceLock::new(),
        };
        for start in &overlapped {
            let other = self.clusters.remove(start).expect("it was just found");
            *self.unmerged_keys.get_mut() -= other.keys_to_merge();
            first = first.min(start);
            joined.join(other);
        }
        *self.unmerged_keys.get_mut() += joined.keys_to_merge();
        self.clusters.insert(first.clone(), joined);
        true
    }

    /// The number of keys in all stretches.
    #[inline]
    pub(super) fn keys(&self) -> usize {
        self.keys
    }

    /// How many keys a scan may have to merge.
    #[inline]
    pub(super) fn unmerged_keys(&self) -> usize {
        self.unmerged_keys.load(Ordering::Relaxed)
    }

    /// The places among `chains` that belong to no stretch.
    pub(super) fn other_places(&self, chains: &Chains) -> Vec<usize> {
        let starts = [0].into_iter().chain(self.places.iter().map(|stretch| stretch.end));
        let ends = self.places.iter().map(|stretch| stretch.start).chain([chains.len()]);
        let mut others = Vec::with_capacity(chains.len() - self.keys);
        starts.zip(ends).for_each(|(start, end)| others.extend(start..end));
        others
    }

    /// The places of the keys from `start` up to `end`, which must not lie below it.
    pub(super) fn between<'a>(
        &'a self,
        chains: &'a Chains,
        start: &Key,
        end: Option<&Key>,
    ) -> impl DoubleEndedIterator<Item = usize> + use<'a> {
        let clusters = self.clusters_between(start, end.map_or(Bound::Unbounded, Bound::Excluded));
        let (start, end) = (start.clone(), end.cloned());
        let places = clusters.flat_map(move |(first, cluster)| {
            places_between(chains, self.sorted(chains, first, cluster), &start, end.as_ref())
        });
        places.copied()
    }

    /// The places of each cluster, all in the order of their keys.
    pub(super) fn all<'a>(&'a self, chains: &'a Chains) -> impl Iterator<Item = &'a [usize]> {
        let clusters = self.clusters.iter();
        clusters.map(move |(first, cluster)| self.sorted(chains, first, cluster))
    }

    fn clusters_between(
        &self,
        start: &Key,
        end: Bound<&Key>,
    ) -> impl DoubleEndedIterator<Item = (&Key, &Cluster)> + use<'_> {
        let around = self.clusters.range(..start).next_back();
        let around = around.filter(|(_, cluster)| cluster.last >= *start);
        let first = around.map_or(start, |(first, _)| first);
        self.clusters.range((Bound::Included(first), end))
    }

    fn sorted<'a>(&self, chains: &Chains, first: &Key, cluster: &'a Cluster) -> &'a [usize] {
        cluster.sorted.get_or_init(|| {
            let mut places = Vec::with_capacity(cluster.keys);
            for stretch in &cluster.stretches {
                places.extend(stretch.clone());
            }
            if cluster.stretches.len() > 1 {
                let ends = first.as_bytes().iter().zip(cluster.last.as_bytes());
                let common = ends.take_while(|(first, last)| first == last).count();
                places = sorted(chains, &places, common);
            }
            self.unmerged_keys.fetch_sub(cluster.keys_to_merge(), Ordering::Relaxed);
            places
        })
    }
}

impl Cluster {
    fn join(&mut self, mut other: Self) {
        if self.stretches.len() < other.stretches.len() {
            std::mem::swap(&mut self.stretches, &mut other.stretches);
        }
        self.stretches.append(&mut other.stretches);
        self.keys += other.keys;
        if self.last < other.last {
            self.last = other.last;
        }
    }

    fn keys_to_merge(&self) -> usize {
        if self.stretches.len() > 1 { self.keys } else { 0 }
    }
}

/// These places in the order of their keys, whose first `common` bytes are the same.
pub(super) fn sorted(chains: &Chains, places: &[usize], common: usize) -> Vec<usize> {
    let keys = Vec::from_iter(places.iter().map(|place| &chains.key(*place)[common..]));
    let mut sorted = Vec::with_capacity(places.len());
    sorted.extend(ascending(&keys).map(|position| places[position]));
    sorted
}

/// Those of the `sorted` places whose keys lie from `start` up to `end`.
pub(super) fn places_between<'a>(chains: &Chains, sorted: &'a [usize], start: &Key, end: Option<&Key>) -> &'a [usize] {
    let count_below =
        |key: &Key| sorted.partition_point(|place| compare_keys(chains.key(*place), key.as_bytes()).is_lt());
    &sorted[count_below(start)..end.map_or(sorted.len(), count_below)]
}
