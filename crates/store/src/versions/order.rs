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

use super::stretches::{Chain, Chains, Stretches, chain_at, places_between, sorted};
use plimsoll_core::key::Key;

/// Fewer keys are not worth a stretch.
const STRETCH_KEYS_MIN: usize = 48;

/// Chains by their keys, ascending.
pub(super) type Ordered<'a> = Box<dyn DoubleEndedIterator<Item = Chain<'a>> + 'a>;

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
        let key = chain_at(chains, first).0.as_bytes();
        let table = &key[..key.iter().position(|byte| *byte == 0).map_or(0, |end| end + 1)];
        let is_of_table = |key: &Key| key.as_bytes().starts_with(table);
        if !is_of_table(chain_at(chains, first + STRETCH_KEYS_MIN - 1).0) {
            self.singles.add(chains, first);
            return first + 1;
        }
        let end = first + chains[first..].partition_point(|key, _| is_of_table(key));
        if !self.stretches.adopt(chains, first..end) {
            (first..end).for_each(|place| self.singles.add(chains, place));
        }
        end
    }

    /// The chains from `start` up to `end`, which must not lie below it. `chains` are all chains of
    /// the layer.
    pub(super) fn between<'a>(&'a self, chains: &'a Chains, start: &Key, end: Option<&Key>) -> Ordered<'a> {
        let singles: Ordered<'a> = match &self.singles {
            Singles::Made(made) => {
                let all = made.get_or_init(|| sorted(chains, &self.stretches.other_places(chains)));
                let places = places_between(chains, all, start, end);
                Box::new(places.iter().map(|place| chain_at(chains, *place)))
            }
            Singles::Kept { places, is_asked } => {
                is_asked.store(true, Ordering::Relaxed);
                let places = places.range((Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded)));
                Box::new(places.map(|(key, place)| (key, &chains[*place])))
            }
        };
        if self.stretches.keys() == 0 {
            return singles;
        }
        Box::new(Merged {
            singles: Ends::of(singles),
            stretches: Ends::of(self.stretches.between(chains, start, end)),
        })
    }

    /// How many keys are in an order that is maintained.
    #[inline]
    pub(super) fn kept_keys(&self) -> usize {
        match &self.singles {
            Singles::Made(_) => 0,
            Singles::Kept { places, .. } => places.len(),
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
        let named = |place: usize| (chain_at(chains, place).0.clone(), place);
        match self {
            Self::Made(made) => {
                if let Some(before) = made.take() {
                    *self = Self::Kept {
                        places: before.into_iter().chain([place]).map(named).collect(),
                        is_asked: AtomicBool::new(true),
                    };
                }
            }
            Self::Kept { places, .. } => {
                let (key, place) = named(place);
                places.insert(key, place);
            }
        }
    }
}

/// Two ascending sequences of chains without a common key, as one.
struct Merged<'a, I> {
    singles: Ends<'a, Ordered<'a>>,
    stretches: Ends<'a, I>,
}

/// Chains of which the first and the last can be looked at before they are taken.
struct Ends<'a, I> {
    first: Option<Chain<'a>>,
    middle: I,
    last: Option<Chain<'a>>,
}

impl<'a, I: DoubleEndedIterator<Item = Chain<'a>>> Ends<'a, I> {
    fn of(middle: I) -> Self {
        let (first, last) = (None, None);
        Self { first, middle, last }
    }

    #[inline]
    fn first_key(&mut self) -> Option<&'a Key> {
        if self.first.is_none() {
            self.first = self.middle.next().or_else(|| self.last.take());
        }
        Some(self.first?.0)
    }

    #[inline]
    fn last_key(&mut self) -> Option<&'a Key> {
        if self.last.is_none() {
            self.last = self.middle.next_back().or_else(|| self.first.take());
        }
        Some(self.last?.0)
    }
}

impl<'a, I: DoubleEndedIterator<Item = Chain<'a>>> Iterator for Merged<'a, I> {
    type Item = Chain<'a>;

    fn next(&mut self) -> Option<Chain<'a>> {
        match (self.singles.first_key(), self.stretches.first_key()) {
            (Some(single), other) if other.is_none_or(|other| single < other) => self.singles.first.take(),
            _ => self.stretches.first.take(),
        }
    }
}

impl<'a, I: DoubleEndedIterator<Item = Chain<'a>>> DoubleEndedIterator for Merged<'a, I> {
    fn next_back(&mut self) -> Option<Chain<'a>> {
        match (self.singles.last_key(), self.stretches.last_key()) {
            (Some(single), other) if other.is_none_or(|other| single > other) => self.singles.last.take(),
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
        chains.extend(BTreeSet::from_iter(keys).into_iter().map(|key| (key, 0)));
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
                order.singles = Singles::Kept { places: BTreeMap::new(), is_asked: AtomicBool::new(false) };
            }
            for step in steps.into_iter().chain([Step::Ask(Key::default(), None)]) {
                match step {
                    Step::Add(keys) => {
                        tree.extend(keys.iter().cloned());
                        add(&mut chains, &mut order, keys);
                    }
                    Step::Ask(start, end) => {
                        let end = end.as_ref().map(|end| end.max(&start));
                        let expected = Vec::from_iter(tree.range(&start..).filter(|key| end.is_none_or(|end| *key < end)));
                        let found = || order.between(&chains, &start, end).map(|(key, _)| key);
                        prop_assert_eq!(&Vec::from_iter(found()), &expected);
                        prop_assert!(found().rev().eq(expected.iter().rev().copied()));
                        let mut from_both_ends = found();
                        prop_assert_eq!(from_both_ends.next_back(), expected.last().copied());
                        prop_assert!(from_both_ends.eq(expected.iter().copied().rev().skip(1).rev()));
                    }
                }
            }
            prop_assert_eq!(order.unsorted_keys(&chains), 0);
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
        assert_eq!((order.kept_keys(), order.unsorted_keys(&chains)), (0, 500));
        assert_eq!(order.between(&chains, &row(1, 10), Some(&row(1, 20))).count(), 10);
        add(&mut chains, &mut order, (499..600).map(|number| row(0, number)));
        assert_eq!(order.kept_keys(), 0, "no scan has reached the rows");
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
