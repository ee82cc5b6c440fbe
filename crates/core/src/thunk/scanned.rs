//! The stored entries that the last scans of an evaluation have found.
//!
//! A write looks at the row that it replaces, and in a loop over a range that is the row which the
//! scan has just returned. An evaluation reads one snapshot, so the view would find the same again.

use std::cell::Cell;

use crate::key::{Direction, Key};
use crate::transaction::Versioned;

/// The results of two scans, so that a loop keeps its rows while it scans another range for each.
#[derive(Default)]
pub(super) struct Scanned {
    scans: [Scan; 2],
    /// The one that was made or used last.
    latest: Cell<bool>,
}

#[derive(Default)]
struct Scan {
    entries: Vec<(Key, Versioned)>,
    is_backward: bool,
    /// The position behind the entry that was used last.
    next: Cell<usize>,
}

impl Scanned {
    /// Keeps the result of a scan in place of the one that was used less recently.
    pub(super) fn keep(&mut self, entries: Vec<(Key, Versioned)>, direction: Direction) {
        if entries.is_empty() {
            return;
        }
        let replaced = !self.latest.get();
        self.scans[usize::from(replaced)] = Scan {
            entries,
            is_backward: direction == Direction::Backward,
            next: Cell::new(0),
        };
        self.latest.set(replaced);
    }

    /// The stored value of `key`, if one of the scans has it. Any other key may exist too.
    #[inline]
    pub(super) fn get(&self, key: &Key) -> Option<&Versioned> {
        // Most evaluations never scan, and the first scan is kept in this place.
        if self.scans[1].entries.is_empty() {
            return None;
        }
        self.search(key)
    }

    fn search(&self, key: &Key) -> Option<&Versioned> {
        let latest = self.latest.get();
        if let Some(found) = self.scans[usize::from(latest)].get(key) {
            return Some(found);
        }
        let found = self.scans[usize::from(!latest)].get(key)?;
        self.latest.set(!latest);
        Some(found)
    }
}

impl Scan {
    #[inline]
    fn get(&self, key: &Key) -> Option<&Versioned> {
        let mut position = self.next.get();
        if self.entries.get(position).is_none_or(|(next, _)| next != key) {
            position = self.position_of(key)?;
        }
        self.next.set(position + 1);
        Some(&self.entries[position].1)
    }

    fn position_of(&self, key: &Key) -> Option<usize> {
        let order = |(other, _): &(Key, Versioned)| match self.is_backward {
            false => other.cmp(key),
            true => key.cmp(other),
        };
        // Nearly all other keys lie in other tables.
        if order(self.entries.first()?).is_gt() || order(self.entries.last()?).is_lt() {
            return None;
        }
        self.entries.binary_search_by(order).ok()
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::key::Value;
    use crate::time::at;

    fn entry(number: u8) -> (Key, Versioned) {
        let found = Versioned {
            timestamp: at(number.into()),
            value: Value::new([number]),
        };
        (Key::new([number]), found)
    }

    proptest! {
        #[test]
        fn it_has_exactly_the_entries_of_the_last_two_scans(
            scans in vec((btree_set(0..30_u8, 1..12), any::<bool>()), 0..4),
            asked in vec(0..30_u8, 0..40),
        ) {
            let mut scanned = Scanned::default();
            for (numbers, is_backward) in &scans {
                let entries = numbers.iter().copied().map(entry);
                match is_backward {
                    true => scanned.keep(entries.rev().collect(), Direction::Backward),
                    false => scanned.keep(entries.collect(), Direction::Forward),
                }
            }
            for number in asked {
                let (key, found) = entry(number);
                let is_kept = scans.iter().rev().take(2).any(|(numbers, _)| numbers.contains(&number));
                prop_assert_eq!(scanned.get(&key), is_kept.then_some(&found));
            }
        }
    }

    #[test]
    fn a_loop_keeps_its_rows_while_it_scans_another_range_for_each() {
        let mut scanned = Scanned::default();
        scanned.keep((0..5).map(entry).collect(), Direction::Forward);
        for number in 0..5 {
            scanned.keep(vec![entry(100 + number)], Direction::Forward);
            assert!(scanned.get(&entry(number).0).is_some());
        }
    }
}
