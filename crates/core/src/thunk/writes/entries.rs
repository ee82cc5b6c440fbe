//! The map that holds an evaluation's writes. It changes its form with the way in which the thunk
//! uses it, and no result or cost depends on the form.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Bound;

use ahash::RandomState;
use indexmap::IndexMap;

use crate::key::{Key, KeyRange, Value, WriteSet};

/// A sorted list is given up for a change that would move more writes than this.
const MOVED_MAX: usize = 32;

#[derive(Default)]
pub(super) struct Entries {
    form: Form,
    /// Whether hashed writes had to be sorted before the end, which must not happen again.
    needs_order: bool,
}

enum Form {
    /// While the writes are few, or their keys roughly ascend.
    Sorted(WriteSet),
    /// To find keys by their hash and sort them once costs less than a tree.
    Hashed(Box<Hashed>),
    /// For a thunk that goes on writing in any order after it has scanned its own writes.
    Tree(BTreeMap<Key, Option<Value>>),
}

struct Hashed {
    writes: IndexMap<Key, Option<Value>, RandomState>,
    /// The range of the last scan, and how many of the first writes are known to lie outside it.
    unwritten: Option<(KeyRange, usize)>,
}

impl Default for Form {
    #[inline]
    fn default() -> Self {
        Self::Sorted(WriteSet::new())
    }
}

impl Entries {
    #[inline]
    pub(super) fn get(&self, key: &Key) -> Option<&Option<Value>> {
        match &self.form {
            Form::Sorted(sorted) => sorted.get(key),
            Form::Hashed(hashed) => hashed.writes.get(key),
            Form::Tree(tree) => tree.get(key),
        }
    }

    /// Returns the write that it replaces.
    #[inline]
    pub(super) fn insert(&mut self, key: Key, value: Option<Value>) -> Option<Option<Value>> {
        match &mut self.form {
            Form::Sorted(sorted) => match sorted.position_of(&key) {
                Err(position) if position + MOVED_MAX < sorted.len() => self.insert_out_of_order(key, value),
                position => sorted.insert_at(position, key, value),
            },
            Form::Hashed(hashed) => hashed.writes.insert(key, value),
            Form::Tree(tree) => tree.insert(key, value),
        }
    }

    #[cold]
    #[inline(never)]
    fn insert_out_of_order(&mut self, key: Key, value: Option<Value>) -> Option<Option<Value>> {
        let sorted = self.take();
        self.form = match self.needs_order {
            true => Form::Tree(sorted.into()),
            false => Form::Hashed(Box::new(Hashed {
                writes: IndexMap::from_iter(sorted),
                unwritten: None,
            })),
        };
        self.insert(key, value)
    }

    pub(super) fn remove(&mut self, key: &Key) {
        self.put_in_order();
        if let Form::Sorted(sorted) = &self.form
            && sorted
                .position_of(key)
                .is_ok_and(|position| position + MOVED_MAX < sorted.len())
        {
            self.form = Form::Tree(self.take().into());
        }
        match &mut self.form {
            Form::Sorted(sorted) => sorted.remove(key),
            Form::Hashed(_) => unreachable!("they were just put in order"),
            Form::Tree(tree) => tree.remove(key),
        };
    }

    /// Takes all writes out.
    #[inline]
    pub(super) fn take(&mut self) -> WriteSet {
        match mem::take(&mut self.form) {
            Form::Sorted(sorted) => sorted,
            Form::Hashed(hashed) => WriteSet::from_iter(hashed.writes),
            Form::Tree(tree) => WriteSet::from_iter(tree),
        }
    }

    /// Whether a write lies in `range`, which must not be empty. If so, [`within`](Self::within)
    /// may be called until the next change.
    #[inline]
    pub(super) fn prepare_scan(&mut self, range: &KeyRange) -> bool {
        if let Form::Hashed(hashed) = &mut self.form
            && hashed.is_known_to_lack(range)
        {
            return false;
        }
        self.put_in_order();
        self.within(range).next().is_some()
    }

    /// The writes in `range`, which must not be empty.
    pub(super) fn within(&self, range: &KeyRange) -> impl DoubleEndedIterator<Item = (&Key, &Option<Value>)> + use<'_> {
        let end = range.end().map_or(Bound::Unbounded, Bound::Excluded);
        let (sorted, tree) = match &self.form {
            Form::Sorted(sorted) => (Some(sorted.within(range)), None),
            Form::Hashed(_) => unreachable!("a scan is prepared first"),
            Form::Tree(tree) => (None, Some(tree.range((Bound::Included(range.start()), end)))),
        };
        sorted.into_iter().flatten().chain(tree.into_iter().flatten())
    }

    #[inline]
    fn put_in_order(&mut self) {
        if let Form::Hashed(_) = self.form {
            self.form = Form::Sorted(self.take());
            self.needs_order = true;
        }
    }
}

impl Hashed {
    /// Whether no write lies in `range`, if looking at each write once in all can tell. A pass over
    /// a table scans ever smaller ranges ahead of its writes, and so never needs their order.
    fn is_known_to_lack(&mut self, range: &KeyRange) -> bool {
        let examined = match self.unwritten.take() {
            None => 0,
            Some((unwritten, examined)) if unwritten.covers(range) => examined,
            Some(_) => return false,
        };
        if self.writes[examined..].keys().any(|key| range.contains(key)) {
            return false;
        }
        self.unwritten = Some((range.clone(), self.writes.len()));
        true
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Debug)]
    enum Step {
        /// Writes so many keys from the first one on, at this distance.
        Write(u8, u8, u8),
        Remove(u8),
        Scan(u8, u8),
    }

    fn key(number: u8) -> Key {
        Key::new([number])
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            4 => (0..100_u8, 1..50_u8, 1..4_u8).prop_map(|(first, count, gap)| Step::Write(first, count, gap)),
            1 => any::<u8>().prop_map(Step::Remove),
            3 => (100..250_u8, 250..=255_u8).prop_map(|(start, end)| Step::Scan(start, end)),
        ]
    }

    proptest! {
        #[test]
        fn every_form_answers_like_a_tree(steps in vec(step(), 0..20)) {
            let (mut entries, mut tree) = (Entries::default(), BTreeMap::new());
            for (step, time) in steps.into_iter().zip(0_u8..) {
                match step {
                    Step::Write(first, count, gap) => for key in (0..count).map(|nth| key(first + nth * gap)) {
                        let value = Some(Value::new([time]));
                        prop_assert_eq!(entries.get(&key), tree.get(&key));
                        prop_assert_eq!(entries.insert(key.clone(), value.clone()), tree.insert(key, value));
                    },
                    Step::Remove(number) => {
                        entries.remove(&key(number));
                        tree.remove(&key(number));
                    }
                    Step::Scan(start, end) => {
                        let range = KeyRange::new(key(start), key(end));
                        let expected = Vec::from_iter(tree.range(key(start)..key(end)));
                        prop_assert_eq!(entries.prepare_scan(&range), !expected.is_empty());
                        prop_assert!(expected.is_empty() || entries.within(&range).eq(expected));
                    }
                }
            }
            prop_assert!(entries.take().into_iter().eq(tree));
        }
    }

    #[test]
    fn a_pass_that_scans_ahead_of_its_writes_never_sorts_them() {
        let mut entries = Entries::default();
        for row in 0..=255_u8 {
            assert!(!entries.prepare_scan(&KeyRange::new(Key::new([1, row]), key(2))));
            entries.insert(Key::new([1, row]), None);
            entries.insert(Key::new([2, row.wrapping_mul(77)]), None);
        }
        assert!(matches!(entries.form, Form::Hashed(_)));
    }
}
