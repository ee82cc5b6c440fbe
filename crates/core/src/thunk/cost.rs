//! The cost of an evaluation, and its bound.
//!
//! Every replica evaluates every transaction, one after the other. So a transaction that takes long
//! delays all others on every replica. The cost is the number of bytes that are touched, not a
//! time, so it is the same on every replica. Tests: `tests/thunks/cost.rs`.

use super::scanned::Scanned;
use super::view::{Portion, View};
use crate::codec::takes_shortcuts;
use crate::key::{Direction, Key, KeyRange, Value, WriteSet};
use crate::limits::{ACCESS_COST, ENTRY_COST, EVALUATION_COST_MAX};
use crate::transaction::{Abort, Outcome, Versioned};

/// How much of a range is read before its cost is counted. The entry that fills the page may exceed
/// these bytes by the greatest length of an entry.
const PAGE: Portion = Portion {
    entries: 256,
    bytes: 256 << 10,
};

/// What an evaluation did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effects {
    /// The transaction's outcome.
    pub outcome: Outcome,
    /// What the transaction wrote; `None` deletes the key. Empty if it aborted.
    pub writes: WriteSet,
    /// The bytes that the transaction touched, as [`EVALUATION_COST_MAX`] counts them.
    pub cost: u64,
}

impl Effects {
    pub(super) fn abort(&self) -> Option<&Abort> {
        match &self.outcome {
            Outcome::Committed(_) => None,
            Outcome::Aborted(abort) => Some(abort),
        }
    }

    /// The effects of a record that its build does not run.
    pub fn void() -> Self {
        Self::aborted(
            Abort::Void {
                index: None,
                unclaimed: None,
            },
            0,
        )
    }

    /// The effects of a transaction that aborted after it touched `cost` bytes.
    pub fn aborted(abort: Abort, cost: u64) -> Self {
        Self {
            outcome: Outcome::Aborted(abort.within_bounds()),
            writes: WriteSet::new(),
            cost,
        }
    }
}

/// A snapshot that counts the bytes that are read from it.
pub(super) struct Metered<'a> {
    pub(super) view: &'a dyn View,
    cost: u64,
    pub(super) limit: u64,
    /// Whether the results of scans are kept, to answer later reads of their keys.
    pub(super) keeps_scans: bool,
    scanned: Scanned,
}

impl<'a> Metered<'a> {
    /// A snapshot over `view`, where `cost` bytes were touched before.
    pub(super) fn new(view: &'a dyn View, cost: u64) -> Self {
        Self {
            view,
            cost,
            limit: EVALUATION_COST_MAX,
            keeps_scans: false,
            scanned: Scanned::default(),
        }
    }

    /// The bytes touched so far.
    pub(super) fn cost(&self) -> u64 {
        self.cost
    }

    /// Takes back what was counted since the cost was `before`.
    pub(super) fn refund(&mut self, before: u64) {
        self.cost = before;
    }

    /// Counts `bytes` more touched bytes. If there are now too many, it returns
    /// [`Abort::TooCostly`], and so does every later call.
    #[inline]
    pub(super) fn charge(&mut self, bytes: usize) -> Result<(), Abort> {
        self.cost = self.cost.saturating_add(bytes as u64);
        match self.cost > self.limit {
            true => Err(Abort::TooCostly { limit: self.limit }),
            false => Ok(()),
        }
    }

    /// Reads a key like [`View::get`]. It fails like [`charge`](Metered::charge).
    #[inline]
    pub(super) fn get(&mut self, key: &Key) -> Result<Option<Versioned>, Abort> {
        // This is counted before the read, so that nothing more is read once the bound is reached.
        self.charge(ACCESS_COST)?;
        let found = self.peek(key);
        self.check_wanted()?;
        let bytes = found.as_ref().map_or(0, |found| found.value.as_bytes().len());
        self.charge(bytes)?;
        Ok(found)
    }

    /// The same at no cost.
    #[inline]
    pub(super) fn peek(&self, key: &Key) -> Option<Versioned> {
        match self.scanned.get(key) {
            Some(found) => Some(found.clone()),
            None => self.view.get(key),
        }
    }

    /// Pays for a [`get`](Metered::get) that would find this again.
    #[inline]
    pub(super) fn pay_again(&mut self, found: Option<&Value>) -> Result<(), Abort> {
        self.charge(ACCESS_COST)?;
        self.check_wanted()?;
        self.charge(found.map_or(0, Value::len))
    }

    /// Scans a range like [`View::scan`]. It fails like [`charge`](Metered::charge); then at most
    /// one page is in memory whose cost was not counted.
    pub(super) fn scan(
        &mut self,
        range: &KeyRange,
        limit: usize,
        direction: Direction,
    ) -> Result<Vec<(Key, Versioned)>, Abort> {
        self.charge(ACCESS_COST)?;
        let (mut found, mut rest) = (Vec::new(), range.clone());
        while found.len() < limit {
            let entries = PAGE.entries.min(limit - found.len());
            let portion = Portion { entries, ..PAGE };
            let mut page = self.view.scan(&rest, portion, direction);
            self.check_wanted()?;
            let mut bytes = 0;
            for entry in &page {
                let entry_bytes = Portion::bytes_of(entry);
                self.charge(ENTRY_COST + entry_bytes)?;
                bytes += entry_bytes;
            }
            let is_last = page.len() < portion.entries && bytes < portion.bytes;
            if let Some((last, _)) = page.last().filter(|_| !is_last) {
                rest = rest.beyond(last, direction);
            }
            if found.is_empty() {
                found = page;
            } else {
                found.append(&mut page);
            }
            if is_last {
                break;
            }
        }
        Ok(found)
    }

    /// The same without the timestamps.
    pub(super) fn scan_values(
        &mut self,
        range: &KeyRange,
        limit: usize,
        direction: Direction,
    ) -> Result<Vec<(Key, Value)>, Abort> {
        let found = self.scan(range, limit, direction)?;
        if !self.may_keep_scan() {
            return Ok(found.into_iter().map(|(key, found)| (key, found.value)).collect());
        }
        let values = Vec::from_iter(found.iter().map(|(key, found)| (key.clone(), found.value.clone())));
        self.scanned.keep(found, direction);
        Ok(values)
    }

    /// The first portion of a range, for the cost of its bytes.
    pub(super) fn portion(&mut self, range: &KeyRange, portion: Portion) -> Result<Vec<(Key, Versioned)>, Abort> {
        let found = self.view.scan(range, portion, Direction::Forward);
        self.charge(ACCESS_COST + found.iter().map(Portion::bytes_of).sum::<usize>())?;
        if self.may_keep_scan() && !self.view.is_abandoned() {
            self.scanned.keep(found.clone(), Direction::Forward);
        }
        Ok(found)
    }

    /// With groups, a read of one key can differ from a scan: it needs other claims, and fetches
    /// further rows ahead. So there every read goes to the view.
    fn may_keep_scan(&self) -> bool {
        self.keeps_scans && takes_shortcuts() && !self.view.has_groups()
    }

    fn check_wanted(&self) -> Result<(), Abort> {
        match self.view.is_abandoned() {
            true => Err(Abort::Refused("the speculative evaluation was abandoned".to_owned())),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::codec::without_shortcuts;
    use crate::time::at;

    /// The keys 0 to 9, and how many single keys were read.
    #[derive(Default)]
    struct Digits {
        has_groups: bool,
        gets: Cell<usize>,
    }

    fn digits() -> impl Iterator<Item = (Key, Versioned)> {
        (0..10_u8).map(|digit| {
            let found = Versioned {
                timestamp: at(digit.into()),
                value: Value::new(vec![digit; digit.into()]),
            };
            (Key::new([digit]), found)
        })
    }

    impl View for Digits {
        fn get(&self, key: &Key) -> Option<Versioned> {
            self.gets.update(|gets| gets + 1);
            digits().find(|(other, _)| other == key).map(|(_, found)| found)
        }

        fn scan(&self, range: &KeyRange, portion: Portion, _: Direction) -> Vec<(Key, Versioned)> {
            portion.of(digits().filter(|(key, _)| range.contains(key)))
        }

        fn has_groups(&self) -> bool {
            self.has_groups
        }
    }

    #[test]
    fn a_read_of_a_scanned_key_finds_and_costs_the_same_without_asking_the_view() {
        let read = |has_groups| {
            let view = Digits {
                has_groups,
                ..Digits::default()
            };
            let mut metered = Metered::new(&view, 0);
            metered.keeps_scans = true;
            let range = KeyRange::from(Key::new([3]));
            metered.scan_values(&range, 4, Direction::Forward).unwrap();
            let found = Vec::from_iter((0..12).map(|digit| metered.get(&Key::new([digit])).unwrap()));
            ((found, metered.cost()), view.gets.get())
        };
        let (results, gets) = read(false);
        assert_eq!(gets, 12 - 4);
        assert_eq!(read(true), (results.clone(), 12));
        let _general = without_shortcuts();
        assert_eq!(read(false), (results, 12));
    }
}
