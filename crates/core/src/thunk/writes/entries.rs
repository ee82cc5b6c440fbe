//! The map that holds an evaluation's writes. It changes its form with the way in which the thunk
//! uses it, and no result or cost depends on the form.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Bound;

use super::by_table::ByTable;
use super::sorted::Sorted;
use crate::key::{Key, KeyRange, Value, WriteSet};

#[derive(Default)]
pub(super) struct Entries {
    form: Form,
    /// Whether unordered writes had to be sorted before the end, which must not happen again.
    needs_order: bool,
}

enum Form {
    /// While the writes are few, or their keys roughly ascend.
    Sorted(Sorted),
    /// To sort the writes once costs less than a tree.
    ByTable(Box<ByTable>),
    /// For a thunk that goes on writing in any order after it has scanned its own writes.
    Tree(BTreeMap<Key, Option<Value>>),
}

impl Default for Form {
    #[inline]
    fn default() -> Self {
        Self::Sorted(Sorted::default())
    }
}

impl From<WriteSet> for Entries {
    fn from(sorted: WriteSet) -> Self {
        let form = Form::Sorted(sorted.into());
        Self {
            form,
            ..Self::default()
        }
    }
}

impl Entries {
    #[inline]
    pub(super) fn get(&self, key: &Key) -> Option<&Option<Value>> {
        match &self.form {
            Form::Sorted(sorted) => sorted.get(key),
            Form::ByTable(by_table) => by_table.get(key),
            Form::Tree(tree) => tree.get(key),
        }
    }

    /// Returns the write that it replaces.
    #[inline(never)]
    pub(super) fn insert(&mut self, key: Key, value: Option<Value>) -> Option<Option<Value>> {
        match &mut self.form {
            Form::Sorted(sorted) => match sorted.position_for(&key) {
                Some(position) => sorted.insert_at(position, key, value),
                None => self.insert_out_of_order(key, value),
            },
            Form::ByTable(by_table) => by_table.insert(key, value),
            Form::Tree(tree) => tree.insert(key, value),
        }
    }

    /// The same for a caller that does not ask what it replaces.
    #[inline(always)]
    pub(super) fn put(&mut self, key: Key, value: Option<Value>) {
        match &mut self.form {
            Form::ByTable(by_table) => by_table.put(key, value),
            _ => drop(self.insert(key, value)),
        }
    }

    #[cold]
    #[inline(never)]
    fn insert_out_of_order(&mut self, key: Key, value: Option<Value>) -> Option<Option<Value>> {
        let sorted = self.take();
        self.form = match self.needs_order {
            true => Form::Tree(sorted.into()),
            false => Form::ByTable(Box::new(sorted.into())),
        };
        // The key is new, or it would not have had to be moved in.
        self.put(key, value);
        None
    }

    pub(super) fn remove(&mut self, key: &Key) {
        self.put_in_order();
        if let Form::Sorted(sorted) = &self.form
            && let Ok(position) = sorted.writes.position_of(key)
            && sorted.is_far_from_end(position)
        {
            self.form = Form::Tree(self.take().into());
        }
        match &mut self.form {
            Form::Sorted(sorted) => sorted.writes.remove(key),
            Form::ByTable(_) => unreachable!("they were just put in order"),
            Form::Tree(tree) => tree.remove(key),
        };
    }

    /// Takes all writes out.
    #[inline]
    pub(super) fn take(&mut self) -> WriteSet {
        match mem::take(&mut self.form) {
            Form::Sorted(sorted) => sorted.writes,
            Form::ByTable(by_table) => by_table.into_sorted(),
            Form::Tree(tree) => WriteSet::from_iter(tree),
        }
    }

    /// Whether a write lies in `range`, which must not be empty. If so, [`within`](Self::within)
    /// may be called until the next change.
    #[inline]
    pub(super) fn prepare_scan(&mut self, range: &KeyRange) -> bool {
        if let Form::ByTable(by_table) = &mut self.form
            && by_table.is_known_to_lack(range)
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
            Form::Sorted(sorted) => (Some(sorted.writes.within(range)), None),
            Form::ByTable(_) => unreachable!("a scan is prepared first"),
            Form::Tree(tree) => (None, Some(tree.range((Bound::Included(range.start()), end)))),
        };
        sorted.into_iter().flatten().chain(tree.into_iter().flatten())
    }

    #[inline]
    fn put_in_order(&mut self) {
        if let Form::ByTable(_) = self.form {
            self.form = Form::Sorted(self.take().into());
            self.needs_order = true;
        }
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
        /// The same without a read, and without asking what is replaced.
        Put(u8, u8, u8),
        Remove(u8),
        Scan(u8, u8),
    }

    /// Keys ascend with their numbers. Most lie in tables of `size` keys, and some between those.
    fn key_in(size: u8, number: u8) -> Key {
        let name = format!("t{:03}", number / size);
        match number % size {
            0 => Key::new(name),
            1 => Key::joined([name.as_bytes(), &[0]]),
            last if last == size - 1 => Key::joined([name.as_bytes(), &[1]]),
            _ => Key::joined([name.as_bytes(), &[0, number]]),
        }
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            4 => (0..100_u8, 1..50_u8, 1..4_u8).prop_map(|(first, count, gap)| Step::Write(first, count, gap)),
            6 => (0..100_u8, 1..50_u8, 1..4_u8).prop_map(|(first, count, gap)| Step::Put(first, count, gap)),
            1 => any::<u8>().prop_map(Step::Remove),
            3 => (100..250_u8, 250..=255_u8).prop_map(|(start, end)| Step::Scan(start, end)),
        ]
    }

    proptest! {
        #[test]
        fn every_form_answers_like_a_tree(steps in vec(step(), 0..20), size in 4..=255_u8) {
            let key = |number| key_in(size, number);
            let (mut entries, mut tree) = (Entries::default(), BTreeMap::new());
            for (step, time) in steps.into_iter().zip(0_u8..) {
                match step {
                    Step::Write(first, count, gap) => for key in (0..count).map(|nth| key(first + nth * gap)) {
                        let value = Some(Value::new([time]));
                        prop_assert_eq!(entries.get(&key), tree.get(&key));
                        prop_assert_eq!(entries.insert(key.clone(), value.clone()), tree.insert(key, value));
                    },
                    Step::Put(first, count, gap) => for key in (0..count).map(|nth| key(first + nth * gap)) {
                        entries.put(key.clone(), Some(Value::new([time])));
                        tree.insert(key, Some(Value::new([time])));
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
            assert!(!entries.prepare_scan(&KeyRange::new(Key::new([1, row]), Key::new([2]))));
            entries.insert(Key::new([1, row]), None);
            entries.insert(Key::new([2, row.wrapping_mul(77)]), None);
        }
        assert!(matches!(entries.form, Form::ByTable(_)));
    }
}
