//! The order of the keys of a layer. It is made when a scan needs it.
//!
//! Reads and writes of single keys need no order, and to maintain one would be a large part of the
//! cost of a write. So the first scan sorts all keys at once. If a new key comes after that, the
//! order is maintained from then on, because further scans are likely. The next layer begins in the
//! same way: with a maintained order if there were scans, and without one otherwise.
//!
//! The keys of large write sets come in order, and are kept apart as [stretches](super::stretches).

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use super::chains::Chains;
use super::stretches::{Stretches, places_between, sorted};
use crate::runs::{compare_keys, count_while};
use plimsoll_core::key::{Key, Value};

/// Fewer keys are not worth a stretch.
const STRETCH_KEYS_MIN: usize = 48;

/// The estimated size of a key in an order that is kept, whose nodes are about half full.
const KEPT_KEY_BYTES: u64 = 64;

/// Places in the ascending order of their keys.
pub(super) type Ordered<'a> = Box<dyn DoubleEndedIterator<Item = usize> + 'a>;

/// The places of a layer's chains, in the order of their keys.
#[derive(Debug, Default)]
pub(super) struct Order {
    singles: Singles,
    stretches: Stretches,
}

/// The order of the keys that belong to no stretch.
#[derive(Debug)]
enum Singles {
    /// Made by the first scan, of the keys that exist then.
    Made(OnceLock<Vec<usize>>),
    /// Updated with every new key.
    Kept {
        places: BTreeMap<Key, usize>,
        /// About how much memory these take.
        bytes: u64,
        is_asked: AtomicBool,
    },
}

impl Default for Singles {
    fn default() -> Self {
        Self::Made(OnceLock::new())
    }
}

impl Order {
    /// The order for the next layer.
    pub(super) fn next(&self) -> Self {
        let singles = match &self.singles {
            Singles::Kept { is_asked, .. } if is_asked.load(Ordering::Relaxed) => Singles::Kept {
                places: BTreeMap::new(),
                bytes: 0,
                is_asked: AtomicBool::new(false),
            },
            _ => Singles::default(),
        };
        let stretches = Stretches::default();
        Self { singles, stretches }
    }

    /// Notes that the chains from the place `first` on were added. Their keys must ascend.
    #[inline]
    pub(super) fn add(&mut self, chains: &Chains, mut first: usize) {
        while first + STRETCH_KEYS_MIN <= chains.len() {
            first = self.add_next(chains, first);
        }
        (first..chains.len()).for_each(|place| self.singles.add(chains, place));
    }

    /// Adds the key at `first`, together with the rest of its table if that is worth a stretch.
    /// Returns the next place. A stretch over several tables would overlap most scans.
    fn add_next(&mut self, chains: &Chains, first: usize) -> usize {
        let key = chains.key(first);
        let table = &key[..key.iter().position(|byte| *byte == 0).map_or(0, |end| end + 1)];
        let is_of_table = |place: usize| chains.key(place).starts_with(table);
        if !is_of_table(first + STRETCH_KEYS_MIN - 1) {
            self.singles.add(chains, first);
            return first + 1;
        }
        let end = first + count_while(chains.len() - first, |nth| is_of_table(first + nth));
        if !self.stretches.adopt(chains, first..end) {
            (first..end).for_each(|place| self.singles.add(chains, place));
        }
        end
    }

    /// The places of the keys from `start` up to `end`, which must not lie below it. `chains` are
    /// all chains of the layer.
    pub(super) fn between<'a>(&'a self, chains: &'a Chains, start: &Key, end: Option<&Key>) -> Ordered<'a> {
        let singles = self.singles_between(chains, start, end);
        if self.stretches.keys() == 0 {
            return singles;
        }
        Box::new(Merged {
            chains,
            singles: Ends::of(singles),
            stretches: Ends::of(self.stretches.between(chains, start, end)),
        })
    }

    /// The same for all keys at once, which compares none in a cluster that no single key lies in.
    pub(super) fn all(&self, chains: &Chains) -> Vec<usize> {
        let is_below = |one: usize, other: usize| compare_keys(chains.key(one), chains.key(other)).is_lt();
        let mut singles = self.singles_between(chains, &Key::default(), None).peekable();
        let mut all = Vec::with_capacity(chains.len());
        for mut rest in self.stretches.all(chains) {
            let last = *rest.last().expect("a cluster has keys");
            while let Some(single) = singles.next_if(|single| is_below(*single, last)) {
                let below = rest.iter().take_while(|place| is_below(**place, single)).count();
                all.extend_from_slice(&rest[..below]);
                all.push(single);
                rest = &rest[below..];
            }
            all.extend_from_slice(rest);
        }
        all.extend(singles);
        all
    }

    fn singles_between<'a>(&'a self, chains: &'a Chains, start: &Key, end: Option<&Key>) -> Ordered<'a> {
        match &self.singles {
            Singles::Made(made) => {
                let all = made.get_or_init(|| sorted(chains, &self.stretches.other_places(chains), 0));
                Box::new(places_between(chains, all, start, end).iter().copied())
            }
            Singles::Kept { places, is_asked, .. } => {
                is_asked.store(true, Ordering::Relaxed);
                let places = places.range((Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded)));
                Box::new(places.map(|(_, place)| *place))
            }
        }
    }

    /// About how much memory an order takes that is maintained.
    #[inline]
    pub(super) fn kept_bytes(&self) -> u64 {
        match &self.singles {
            Singles::Made(_) => 0,
            Singles::Kept { bytes, .. } => *bytes,
        }
    }

    /// How many keys the next scan may have to sort.
    #[inline]
    pub(super) fn unsorted_keys(&self, chains: &Chains) -> usize {
        let singles = match &self.singles {
            Singles::Made(made) if made.get().is_none() => chains.len() - self.stretches.keys(),
            _ => 0,
        };
        singles + self.stretches.unmerged_keys()
    }
}

impl Singles {
    fn add(&mut self, chains: &Chains, place: usize) {
        let bytes_of = |key: &Key| KEPT_KEY_BYTES + apart(key.len());
        match self {
            Self::Made(made) => {
                if let Some(before) = made.take() {
                    let all = before.into_iter().chain([place]);
                    let places = BTreeMap::from_iter(all.map(|place| (Key::new(chains.key(place)), place)));
                    *self = Self::Kept {
                        bytes: places.keys().map(bytes_of).sum(),
                        places,
                        is_asked: AtomicBool::new(true),
                    };
                }
            }
            Self::Kept { places, bytes, .. } => {
                let key = Key::new(chains.key(place));
                *bytes += bytes_of(&key);
                places.insert(key, place);
            }
        }
    }
}

/// How many bytes a key of this length takes beyond the estimate for a short one.
#[inline]
pub(super) fn apart(bytes: usize) -> u64 {
    if bytes > Value::SHORT_BYTES { bytes as u64 } else { 0 }
}

/// Two sequences of places whose keys ascend, as one.
struct Merged<'a, I> {
    chains: &'a Chains,
    singles: Ends<Ordered<'a>>,
    stretches: Ends<I>,
}

/// Places of which the first and the last can be looked at before they are taken.
struct Ends<I> {
    first: Option<usize>,
    middle: I,
    last: Option<usize>,
}

impl<I: DoubleEndedIterator<Item = usize>> Ends<I> {
    fn of(middle: I) -> Self {
        let (first, last) = (None, None);
        Self { first, middle, last }
    }

    #[inline]
    fn peek_first(&mut self) -> Option<usize> {
        if self.first.is_none() {
            self.first = self.middle.next().or_else(|| self.last.take());
        }
        self.first
    }

    #[inline]
    fn peek_last(&mut self) -> Option<usize> {
        if self.last.is_none() {
            self.last = self.middle.next_back().or_else(|| self.first.take());
        }
        self.last
    }
}

impl<I> Merged<'_, I> {
    #[inline]
    fn is_below(&self, one: usize, other: usize) -> bool {
        compare_keys(self.chains.key(one), self.chains.key(other)).is_lt()
    }
}

impl<I: DoubleEndedIterator<Item = usize>> Iterator for Merged<'_, I> {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        match (self.singles.peek_first(), self.stretches.peek_first()) {
            (Some(single), other) if other.is_none_or(|other| self.is_below(single, other)) => {
                self.singles.first.take()
            }
            _ => self.stretches.first.take(),
        }
    }
}

impl<I: DoubleEndedIterator<Item = usize>> DoubleEndedIterator for Merged<'_, I> {
    fn next_back(&mut self) -> Option<usize> {
        match (self.singles.peek_last(), self.stretches.peek_last()) {
            (Some(single), other) if other.is_none_or(|other| self.is_below(other, single)) => self.singles.last.take(),
            _ => self.stretches.last.take(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn add(chains: &mut Chains, order: &mut Order, keys: impl IntoIterator<Item = Key>) {
        let first = chains.len();
        for key in BTreeSet::from_iter(keys) {
            chains.update(key.as_bytes(), |_| 0);
        }
        order.add(chains, first);
    }

    fn is_kept(order: &Order) -> bool {
        matches!(order.singles, Singles::Kept { .. })
    }

    fn row(table: u8, number: u16) -> Key {
        Key::joined([&[b'a' + table, 0], &number.to_be_bytes()])
    }

    #[derive(Clone, Debug)]
    enum Step {
        Add(Vec<Key>),
        Ask(Key, Option<Key>),
    }

    fn key() -> impl Strategy<Value = Key> {
        prop_oneof![
            4 => (0..2_u8, 0..900_u16).prop_map(|(table, number)| row(table, number)),
            1 => vec(b'a'..b'd', 0..3).prop_map(Key::new),
        ]
    }

    fn step() -> impl Strategy<Value = Step> {
        let rows = (0..2_u8, 0..800_u16, 40..90_u16, 1..4_u16)
            .prop_map(|(table, first, count, gap)| Vec::from_iter((0..count).map(|nth| row(table, first + nth * gap))));
        prop_oneof![
            3 => (vec(rows, 0..3), vec(key(), 0..3)).prop_map(|(rows, keys)| Step::Add([rows.concat(), keys].concat())),
            1 => (key(), proptest::option::of(key())).prop_map(|(start, end)| Step::Ask(start, end)),
        ]
    }

    proptest! {
        #[test]
        fn keys_are_in_the_order_of_a_tree_whenever_somebody_asks(
            begins_kept in any::<bool>(),
            steps in vec(step(), 0..16),
        ) {
            let (mut chains, mut order, mut tree) = (Chains::default(), Order::default(), BTreeSet::new());
            if begins_kept {
                order.singles = Singles::Kept { places: BTreeMap::new(), bytes: 0, is_asked: AtomicBool::new(false) };
            }
            for step in steps.into_iter().chain([Step::Ask(Key::default(), None)]) {
                match step {
                    Step::Add(keys) => {
                        tree.extend(keys.iter().cloned());
                        add(&mut chains, &mut order, keys);
                    }
                    Step::Ask(start, end) => {
                        let end = end.as_ref().map(|end| end.max(&start));
                        let expected = Vec::from_iter(tree.range(&start..).filter(|key| end.is_none_or(|end| *key < end)).map(Key::as_bytes));
                        let found = || order.between(&chains, &start, end).map(|place| chains.key(place));
                        prop_assert_eq!(&Vec::from_iter(found()), &expected);
                        prop_assert!(found().rev().eq(expected.iter().rev().copied()));
                        let mut from_both_ends = found();
                        prop_assert_eq!(from_both_ends.next_back(), expected.last().copied());
                        prop_assert!(from_both_ends.eq(expected.iter().copied().rev().skip(1).rev()));
                    }
                }
            }
            prop_assert_eq!(order.unsorted_keys(&chains), 0);
            prop_assert!(order.between(&chains, &Key::default(), None).eq(order.all(&chains)));
        }
    }

    #[test]
    fn a_pass_that_scans_ahead_of_its_writes_orders_neither_its_rows_nor_its_entries() {
        let (mut chains, mut order) = (Chains::default(), Order::default());
        for batch in 0..5 {
            assert_eq!(
                order.between(&chains, &row(0, batch * 100), Some(&row(0, 500))).count(),
                0
            );
            let written = (0..100).flat_map(|nth| [row(0, batch * 100 + nth), row(1, nth * 5 + batch)]);
            add(&mut chains, &mut order, written);
        }
        assert_eq!((order.kept_bytes(), order.unsorted_keys(&chains)), (0, 500));
        assert_eq!(order.between(&chains, &row(1, 10), Some(&row(1, 20))).count(), 10);
        add(&mut chains, &mut order, (499..600).map(|number| row(0, number)));
        assert_eq!(order.kept_bytes(), 0, "no scan has reached the rows");
    }

    #[test]
    fn an_order_is_kept_from_the_first_new_key_after_somebody_asked_until_nobody_does_any_more() {
        let count = |order: &Order, chains: &Chains| order.between(chains, &Key::default(), None).count();
        let (mut chains, mut order) = (Chains::default(), Order::default());
        add(&mut chains, &mut order, ["a".into()]);
        assert_eq!(count(&order, &chains), 1);
        assert!(!is_kept(&order) && !is_kept(&order.next()), "nothing has come since");
        add(&mut chains, &mut order, ["b".into()]);
        assert!(is_kept(&order) && is_kept(&order.next()));

        let (mut chains, mut order) = (Chains::default(), order.next());
        add(&mut chains, &mut order, ["c".into()]);
        assert!(!is_kept(&order.next()), "nobody has asked");
        assert_eq!(count(&order, &chains), 1);
        assert!(is_kept(&order.next()));
    }
}
