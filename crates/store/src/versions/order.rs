//! The order of the keys of a layer. It is made when a scan needs it.
//!
//! Reads and writes of single keys need no order, and to maintain one would be a large part of the
//! cost of a write. So the first scan sorts all keys at once. If a new key comes after that, the
//! order is maintained from then on, because further scans are likely. The next layer begins in the
//! same way: with a maintained order if there were scans, and without one otherwise.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use ahash::RandomState;
use indexmap::IndexMap;

use plimsoll_core::key::Key;

/// The keys of a layer in the order in which they came. Each has the head of its chain of
/// versions: the place of the newest one in the arena.
pub(super) type Chains = IndexMap<Key, usize, RandomState>;

/// Chains by their keys, ascending.
pub(super) type Ordered<'a> = Box<dyn DoubleEndedIterator<Item = (&'a Key, &'a usize)> + 'a>;

/// The places of a layer's chains, in the order of their keys.
#[derive(Debug)]
pub(super) enum Order {
    /// Made by the first scan, of the keys that exist then.
    Made(OnceLock<Vec<usize>>),
    /// Updated with every new key.
    Kept {
        places: BTreeMap<Key, usize>,
        is_asked: AtomicBool,
    },
}

/// Numbers whose order is that of the keys, unless they are equal.
#[inline]
fn head_of(key: &Key) -> (u64, u64, u64) {
    let (mut head, bytes) = ([[0; 8]; 3], key.as_bytes());
    let length = bytes.len().min(size_of_val(&head));
    head.as_flattened_mut()[..length].copy_from_slice(&bytes[..length]);
    head.map(u64::from_be_bytes).into()
}

impl Default for Order {
    fn default() -> Self {
        Self::Made(OnceLock::new())
    }
}

impl Order {
    /// The order for the next layer.
    pub(super) fn next(&self) -> Self {
        match self {
            Self::Kept { is_asked, .. } if is_asked.load(Ordering::Relaxed) => Self::Kept {
                places: BTreeMap::new(),
                is_asked: AtomicBool::new(false),
            },
            _ => Self::default(),
        }
    }

    /// Notes that a chain was added to `chains`, as the last one.
    pub(super) fn add_last(&mut self, chains: &Chains) {
        let named = |place: usize| {
            let (key, _) = chains.get_index(place).expect("it is the place of a chain");
            (key.clone(), place)
        };
        let last = chains.len() - 1;
        match self {
            Self::Made(made) => {
                if let Some(before) = made.take() {
                    *self = Self::Kept {
                        places: before.into_iter().chain([last]).map(named).collect(),
                        is_asked: AtomicBool::new(true),
                    };
                }
            }
            Self::Kept { places, .. } => {
                let (key, place) = named(last);
                places.insert(key, place);
            }
        }
    }

    /// The chains between two keys. `chains` are all chains of the layer. The first bound must not
    /// be above the second.
    pub(super) fn between<'a>(&'a self, chains: &'a Chains, (start, end): (Bound<&Key>, Bound<&Key>)) -> Ordered<'a> {
        match self {
            Self::Made(made) => {
                let at = |place: usize| chains.get_index(place).expect("it is the place of a chain");
                let sorted = made.get_or_init(|| {
                    // With the first bytes of the keys at hand, the sort reads memory in sequence.
                    // It is a stable one because that merges the ascending keys of large
                    // transactions as they are.
                    let mut places = Vec::from_iter(chains.keys().map(head_of).zip(0..));
                    places.sort_by_key(|(head, _)| *head);
                    let alike = places.chunk_by_mut(|(one, _), (other, _)| one == other);
                    for alike in alike.filter(|alike| alike.len() > 1) {
                        alike.sort_by_key(|(_, place)| at(*place).0);
                    }
                    places.iter().map(|(_, place)| *place).collect()
                });
                let first = match start {
                    Bound::Unbounded => 0,
                    Bound::Included(start) => sorted.partition_point(|place| at(*place).0 < start),
                    Bound::Excluded(start) => sorted.partition_point(|place| at(*place).0 <= start),
                };
                let behind = match end {
                    Bound::Unbounded => sorted.len(),
                    Bound::Included(end) => sorted.partition_point(|place| at(*place).0 <= end),
                    Bound::Excluded(end) => sorted.partition_point(|place| at(*place).0 < end),
                };
                Box::new(sorted[first..behind].iter().map(move |place| at(*place)))
            }
            Self::Kept { places, is_asked } => {
                is_asked.store(true, Ordering::Relaxed);
                let places = places.range((start, end));
                Box::new(places.map(|(key, place)| (key, &chains[*place])))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn add(chains: &mut Chains, order: &mut Order, key: Key) {
        if chains.insert(key, 0).is_none() {
            order.add_last(chains);
        }
    }

    fn is_kept(order: &Order) -> bool {
        matches!(order, Order::Kept { .. })
    }

    #[derive(Clone, Debug)]
    enum Step {
        Add(Key),
        Ask(Bound<Key>, Bound<Key>),
    }

    fn key() -> impl Strategy<Value = Key> {
        proptest::collection::vec(0..3_u8, 0..4).prop_map(Key::new)
    }

    fn bound() -> impl Strategy<Value = Bound<Key>> {
        prop_oneof![
            Just(Bound::Unbounded),
            key().prop_map(Bound::Included),
            key().prop_map(Bound::Excluded),
        ]
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            4 => key().prop_map(Step::Add),
            1 => (bound(), bound()).prop_map(|(start, end)| Step::Ask(start, end)),
        ]
    }

    proptest! {
        #[test]
        fn keys_are_in_the_order_of_a_tree_whenever_somebody_asks(
            begins_kept in any::<bool>(),
            steps in proptest::collection::vec(step(), 0..60),
        ) {
            let (mut chains, mut order, mut tree) = (Chains::default(), Order::default(), BTreeMap::new());
            if begins_kept {
                order = Order::Kept { places: BTreeMap::new(), is_asked: AtomicBool::new(false) };
            }
            for step in steps {
                match step {
                    Step::Add(key) => {
                        tree.insert(key.clone(), ());
                        add(&mut chains, &mut order, key);
                    }
                    Step::Ask(start, end) => {
                        let bounds = (start.as_ref(), end.as_ref());
                        // A tree panics if the bounds cross. No caller uses such bounds.
                        let (low, high) = match (&start, &end) {
                            (Bound::Unbounded, _) | (_, Bound::Unbounded) => (0, 1),
                            (Bound::Included(low) | Bound::Excluded(low), Bound::Included(high) | Bound::Excluded(high)) => {
                                (usize::from(low >= high), 1)
                            }
                        };
                        if low < high {
                            let expected: Vec<&Key> = tree.range::<Key, _>(bounds).map(|(key, ())| key).collect();
                            let found: Vec<&Key> = order.between(&chains, bounds).map(|(key, _)| key).collect();
                            prop_assert_eq!(&found, &expected);
                            let backward: Vec<&Key> = order.between(&chains, bounds).rev().map(|(key, _)| key).collect();
                            prop_assert!(backward.iter().eq(expected.iter().rev()));
                        }
                    }
                }
            }
        }
    }

    #[test]
    fn an_order_is_kept_from_the_first_new_key_after_somebody_asked_until_nobody_does_any_more() {
        let all = (Bound::Unbounded, Bound::Unbounded);
        let (mut chains, mut order) = (Chains::default(), Order::default());
        add(&mut chains, &mut order, "a".into());
        assert_eq!(order.between(&chains, all).count(), 1);
        assert!(!is_kept(&order) && !is_kept(&order.next()), "nothing has come since");
        add(&mut chains, &mut order, "b".into());
        assert!(is_kept(&order) && is_kept(&order.next()));

        let (mut chains, mut order) = (Chains::default(), order.next());
        add(&mut chains, &mut order, "c".into());
        assert!(!is_kept(&order.next()), "nobody has asked");
        assert_eq!(order.between(&chains, all).count(), 1);
        assert!(is_kept(&order.next()));
    }
}
