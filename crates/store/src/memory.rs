//! The store in memory: chains of versions by key, and a log that can lose its tail. Tests: here
//! and in `tests/store/`.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::ops::{Bound, RangeBounds};

use ahash::RandomState;
use indexmap::IndexMap;
use indexmap::map::Entry;

use super::chain::Chain;
use super::gaps::{Gaps, Sought};
use super::{History, Log, Portion, VersionVisitor, Versions, second_of};
use plimsoll_core::key::Direction;
use plimsoll_core::key::{Key, KeyRange, Value};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::Versioned;

/// Versions in memory: for each key its versions, ascending.
///
/// *Cost*: a key is found by its hash. Only a scan and a new key need a search in a tree.
/// Collecting looks only at keys that were overwritten or deleted.
#[derive(Clone, Debug, Default)]
pub struct MemoryVersions {
    chains: IndexMap<Key, Chain, RandomState>,
    /// The place of each key in `chains`.
    order: BTreeMap<Key, usize>,
    /// The keys with a version that covered an older one or was a deletion, by the second of the
    /// version's timestamp. When the bound passes this second, there is something to collect in
    /// their chains. A key may stand in one second more than once.
    covering: BTreeMap<u64, Vec<Key>>,
    gaps: Gaps,
    evaluated: Hlc,
    oldest: Hlc,
}

impl MemoryVersions {
    /// The newest value of every key that has one, ascending. It serves to compare replicas.
    pub fn newest(&self) -> impl Iterator<Item = (Key, Timestamp, &Value)> {
        self.chains_within(..).filter_map(|(key, chain)| {
            let (timestamp, value) = chain.newest();
            Some((key.clone(), *timestamp, value.as_ref()?))
        })
    }

    /// How many versions are kept.
    pub fn versions_kept(&self) -> usize {
        self.chains.values().map(Chain::len).sum()
    }

    /// The chains of these keys, ascending.
    fn chains_within(&self, keys: impl RangeBounds<Key>) -> impl DoubleEndedIterator<Item = (&Key, &Chain)> {
        self.order.range(keys).map(|(key, place)| (key, &self.chains[*place]))
    }

    /// Drops the versions in the chain of `key` that are covered at the oldest snapshot. If only a
    /// deletion is left that no snapshot needs, it drops the chain.
    fn collect_key(&mut self, key: &Key) {
        let Some(chain) = self.chains.get_mut(key) else {
            return;
        };
        chain.prune(self.oldest);
        if chain.is_gone(self.oldest) {
            let place = self.order.remove(key).expect("every chain has a place");
            self.chains.swap_remove_index(place);
            if let Some((moved, _)) = self.chains.get_index(place) {
                self.order.insert(moved.clone(), place);
            }
        }
    }
}

impl History for MemoryVersions {
    type Checked<T> = T;

    fn checked<T>(&self, found: T) -> T {
        found
    }

    fn evaluated(&self) -> Hlc {
        self.evaluated
    }

    fn oldest(&self) -> Hlc {
        self.oldest
    }

    fn history(&self, oldest: Hlc, after: Option<(&Key, Timestamp)>, visit: &mut VersionVisitor<'_>) {
        let start = after.map_or(Bound::Unbounded, |(key, _)| Bound::Included(key));
        for (key, chain) in self.chains_within((start, Bound::Unbounded)) {
            let is_passed = |at: Timestamp| after.is_some_and(|(after, passed)| key == after && at <= passed);
            for (at, value) in chain.history(oldest).filter(|(at, _)| !is_passed(*at)) {
                if visit(key, *at, value.as_ref()).is_break() {
                    return;
                }
            }
        }
    }
}

impl Versions for MemoryVersions {
    fn get(&self, key: &Key, at: Timestamp) -> Option<Versioned> {
        self.chains.get(key)?.visible(at)
    }

    fn portion(
        &self,
        range: &KeyRange,
        at: Timestamp,
        portion: Portion,
        direction: Direction,
    ) -> Vec<(Key, Versioned)> {
        self.portion_skipping(range, at, portion, direction, None)
    }

    fn portion_skipping(
        &self,
        range: &KeyRange,
        at: Timestamp,
        portion: Portion,
        direction: Direction,
        expired_at: Option<Hlc>,
    ) -> Vec<(Key, Versioned)> {
        let sought = Sought {
            range,
            at,
            portion,
            direction,
            expired_at,
        };
        let Ok(found) = self.gaps.scan(sought, |range| {
            let end = range.end().map_or(Bound::Unbounded, Bound::Excluded);
            let mut chains = self.chains_within((Bound::Included(range.start().clone()), end.cloned()));
            let chains = std::iter::from_fn(move || match direction {
                Direction::Forward => chains.next(),
                Direction::Backward => chains.next_back(),
            });
            Ok::<_, Infallible>(chains.map(move |(key, chain)| Ok((key.clone(), chain.visible(at)))))
        });
        found
    }

    fn put(&mut self, mut key: Key, at: Timestamp, mut value: Option<Value>) {
        // Either may lie in a buffer with the rest of its write set.
        key.detach();
        value.iter_mut().for_each(Value::detach);
        self.gaps.written(&key, at, value.is_none());
        let second = second_of(at.hlc);
        let is_noted = match self.chains.entry(key.clone()) {
            Entry::Vacant(place) => {
                let is_deletion = value.is_none();
                self.order.insert(key.clone(), place.index());
                place.insert(Chain::new((at, value)));
                !is_deletion
            }
            Entry::Occupied(mut chain) => {
                let chain = chain.get_mut();
                let (last, written) = chain.newest();
                assert!(
                    *last < at,
                    "{key} has a version at {last}, so none can be written at {at}"
                );
                // The last version has already noted the key if it was a deletion or covered an
                // older one.
                let is_noted = second_of(last.hlc) == second && (chain.len() > 1 || written.is_none());
                chain.push((at, value), self.oldest);
                is_noted
            }
        };
        if !is_noted {
            self.covering.entry(second).or_default().push(key);
        }
    }

    fn set_evaluated(&mut self, evaluated: Hlc) {
        assert!(
            evaluated >= self.evaluated,
            "the evaluated bound goes back from {} to {evaluated}",
            self.evaluated
        );
        self.evaluated = evaluated;
    }

    fn collect(&mut self, oldest: Hlc) {
        if oldest <= self.oldest {
            return;
        }
        self.oldest = oldest;
        let later = self.covering.split_off(&second_of(oldest));
        for key in std::mem::replace(&mut self.covering, later).into_values().flatten() {
            self.collect_key(&key);
        }
        // The second of the bound is not over, so its keys are checked again later.
        if let Some(keys) = self.covering.remove(&second_of(oldest)) {
            for key in &keys {
                self.collect_key(key);
            }
            self.covering.insert(second_of(oldest), keys);
        }
    }
}

/// A log in memory: a simulated crash keeps the durable part.
#[derive(Clone, Debug)]
pub struct MemoryLog<E> {
    entries: VecDeque<E>,
    /// The number of the first entry that is kept.
    first: u64,
    durable: u64,
}

impl<E> MemoryLog<E> {
    /// The log after a crash, which has lost the entries that were not durable.
    #[must_use]
    pub fn crashed(mut self) -> Self {
        self.entries.truncate((self.durable - self.first) as usize);
        self
    }
}

impl<E> Default for MemoryLog<E> {
    fn default() -> Self {
        Self {
            entries: VecDeque::new(),
            first: 0,
            durable: 0,
        }
    }
}

impl<E: Clone> Log for MemoryLog<E> {
    type Entry = E;
    type Error = Infallible;

    fn append(&mut self, entry: E) -> Result<u64, Infallible> {
        self.entries.push_back(entry);
        Ok(self.first + self.entries.len() as u64)
    }

    fn sync(&mut self) -> Result<u64, Infallible> {
        self.durable = self.first + self.entries.len() as u64;
        Ok(self.durable)
    }

    fn first(&self) -> u64 {
        self.first
    }

    fn durable(&self) -> u64 {
        self.durable
    }

    fn read(&self, from: u64, limit: usize) -> Result<Vec<E>, Infallible> {
        let skipped = from.max(self.first) - self.first;
        let kept = (self.durable - self.first).saturating_sub(skipped);
        let entries = self.entries.iter().skip(skipped as usize).take(kept as usize);
        Ok(entries.take(limit).cloned().collect())
    }

    fn drop_below(&mut self, first: u64) -> Result<(), Infallible> {
        assert!(
            first <= self.durable,
            "entries up to {first} are to be dropped, but only {} are durable",
            self.durable
        );
        if first > self.first {
            self.entries.drain(..(first - self.first) as usize);
            self.first = first;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_core::id::NodeId;

    fn at_second(second: u64, count: u64) -> Timestamp {
        Timestamp {
            hlc: Hlc::from_bits((second << 32) + count),
            node: NodeId::new(1),
        }
    }

    #[test]
    fn a_hot_key_is_noted_once_a_second_and_a_key_written_once_not_at_all() {
        let mut versions = MemoryVersions::default();
        versions.put("cold".into(), at_second(1, 0), Some("x".into()));
        for second in 1..=3 {
            for count in 1..=100 {
                versions.put("hot".into(), at_second(second, count), Some("x".into()));
            }
        }
        let noted: Vec<usize> = versions.covering.values().map(Vec::len).collect();
        assert_eq!(noted, [1, 1, 1]);
        versions.collect(at_second(3, 50).hlc);
        assert_eq!(versions.versions_kept(), 1 + 51);
        versions.collect(at_second(4, 0).hlc);
        assert_eq!((versions.versions_kept(), versions.covering.len()), (2, 0));
    }

    #[test]
    fn nothing_is_left_of_a_key_that_was_deleted_also_in_the_second_of_the_bound() {
        for bound in [at_second(2, 9), at_second(3, 0)] {
            let mut versions = MemoryVersions::default();
            versions.put("gone".into(), at_second(1, 0), Some("x".into()));
            versions.put("gone".into(), at_second(2, 0), None);
            versions.put("never".into(), at_second(2, 0), None);
            versions.collect(bound.hlc);
            assert_eq!(versions.versions_kept(), 0, "collected at {bound}");
        }
    }
}
