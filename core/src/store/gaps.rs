//! Scans that skip long stretches of deleted keys.
//!
//! A deletion stays in the store while a snapshot may need what it hides. At the head of a queue,
//! every scan would walk over all deletions of the last minute to reach its first entry. A scan
//! therefore notes a long stretch as a *gap*, and later scans seek past it. Gaps live in memory and
//! change no result. Tests: here and in `tests/store/versions.rs`.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::{Portion, hurry};
use crate::key::{Direction, Key, KeyRange};
use crate::time::Timestamp;
use crate::transaction::Versioned;

/// A scan looks for a gap at every so many deletions in a row, so most scans take no lock.
const LOOK_EVERY: usize = 4;

/// A seek costs about as much as walking over this many deletions.
const SEEK_COST: usize = 8;

/// The cost of passing a stretch, in deletions, from which it is noted.
const NOTED_COST: usize = 32;

/// How many gaps are kept. Beyond that the older half is forgotten.
const GAPS_MAX: usize = 1024;

/// A key of the store, and the value that a snapshot sees of it, if any.
pub(super) type Slot = (Key, Option<Versioned>);

/// The known gaps of one store.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// Disjoint, by their first keys.
    known: Mutex<BTreeMap<Key, Gap>>,
    /// No version lies above this. Only a scan that sees all versions can tell that keys are gone.
    highest: Option<Timestamp>,
}

#[derive(Clone, Debug)]
struct Gap {
    /// The first key behind the gap.
    end: Key,
    /// No snapshot from this one on sees a value in the gap.
    since: Timestamp,
}

/// The deleted keys that a scan has passed since its last entry. `end` may be the highest of them,
/// which saves computing the key behind it.
struct Stretch {
    start: Key,
    end: Key,
    deletions: usize,
    seeks: usize,
}

impl Gaps {
    /// No gaps yet, for a store without versions above `highest`.
    pub(super) fn above(highest: Option<Timestamp>) -> Self {
        let known = Mutex::default();
        Self { known, highest }
    }

    /// Must be told of every version that is written. A value splits the gap that it lies in.
    #[inline]
    pub(super) fn written(&mut self, key: &Key, at: Timestamp, is_deletion: bool) {
        self.highest = self.highest.max(Some(at));
        let known = self.known.get_mut().unwrap_or_else(PoisonError::into_inner);
        if !is_deletion && !known.is_empty() && around(known, key).is_some() {
            cut(known, key, &key.next());
        }
    }

    /// The first portion of `range` at the snapshot `at`. `seek` gives the slots of a range that is
    /// not empty, in the scan's direction.
    pub(super) fn scan<I: Iterator<Item = Result<Slot, E>>, E>(
        &self,
        (range, at, portion, direction): (&KeyRange, Timestamp, Portion, Direction),
        seek: impl Fn(&KeyRange) -> Result<I, E>,
    ) -> Result<Vec<(Key, Versioned)>, E> {
        self.scan_in_stretches((range, at, portion, direction), seek, |_, _, _| Ok(0))
    }

    /// The same, where `take_stretch` may move further entries straight into the result, up to the
    /// end of a portion or the next deletion. It returns their bytes.
    pub(super) fn scan_in_stretches<I: Iterator<Item = Result<Slot, E>>, E>(
        &self,
        (range, at, portion, direction): (&KeyRange, Timestamp, Portion, Direction),
        seek: impl Fn(&KeyRange) -> Result<I, E>,
        take_stretch: impl Fn(&mut I, Portion, &mut Vec<(Key, Versioned)>) -> Result<usize, E>,
    ) -> Result<Vec<(Key, Versioned)>, E> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        if portion.entries == 0 || range.is_empty() {
            return Ok(entries);
        }
        let (mut slots, mut passed) = (seek(range)?, None::<Stretch>);
        while entries.len() < portion.entries && (bytes < portion.bytes || entries.is_empty()) {
            let (key, seen) = match slots.next() {
                Some(Ok(slot)) => slot,
                Some(Err(error)) => return Err(self.interrupt((range, at, direction), entries, passed, error)),
                None => break,
            };
            if let Some(versioned) = seen {
                self.note(passed.take(), at);
                let entry = (key, versioned);
                bytes += Portion::bytes_of(&entry);
                entries.push(entry);
                let rest = Portion {
                    entries: portion.entries - entries.len(),
                    bytes: portion.bytes.saturating_sub(bytes),
                };
                bytes += take_stretch(&mut slots, rest, &mut entries)?;
                continue;
            }
            let stretch = passed.get_or_insert_with(|| Stretch::at(&key));
            stretch.deletions += 1;
            let gap = stretch
                .deletions
                .is_multiple_of(LOOK_EVERY)
                .then(|| self.find(&key, at));
            let Some((start, end)) = gap.flatten() else {
                stretch.include(key.clone(), key);
                continue;
            };
            stretch.seeks += 1;
            stretch.include(start.clone(), end.clone());
            let rest = match (direction, range.end()) {
                (Direction::Forward, Some(last)) => KeyRange::new(end, last.clone()),
                (Direction::Forward, None) => KeyRange::from(end),
                (Direction::Backward, _) => KeyRange::new(range.start().clone(), start),
            };
            if rest.is_empty() {
                break;
            }
            slots = seek(&rest)?;
        }
        self.note(passed, at);
        Ok(entries)
    }

    /// Ends a scan with an error, and lets the next attempt go on where it stands.
    #[cold]
    fn interrupt<E>(
        &self,
        (range, at, direction): (&KeyRange, Timestamp, Direction),
        entries: Vec<(Key, Versioned)>,
        passed: Option<Stretch>,
        error: E,
    ) -> E {
        let rest = match (&passed, direction) {
            (Some(stretch), Direction::Forward) => range.within(&KeyRange::from(stretch.end.clone())),
            (Some(stretch), Direction::Backward) => KeyRange::new(range.start().clone(), stretch.start.clone()),
            (None, _) => entries
                .last()
                .map_or_else(|| range.clone(), |(last, _)| range.beyond(last, direction)),
        };
        self.note(passed, at);
        hurry::note_progress(entries, rest);
        error
    }

    /// The bounds of the gap around `key` that holds at the snapshot `at`.
    fn find(&self, key: &Key, at: Timestamp) -> Option<(Key, Key)> {
        let known = self.known();
        let (start, gap) = around(&known, key).filter(|(_, gap)| gap.since <= at)?;
        Some((start.clone(), gap.end.clone()))
    }

    #[inline]
    fn note(&self, passed: Option<Stretch>, at: Timestamp) {
        if let Some(stretch) = passed
            && stretch.deletions + SEEK_COST * stretch.seeks >= NOTED_COST
            && let Some(since) = self.highest.filter(|highest| *highest <= at)
        {
            let (mut known, end) = (self.known(), stretch.end);
            cut(&mut known, &stretch.start, &end);
            known.insert(stretch.start, Gap { end, since });
        }
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<Key, Gap>> {
        // Every gap is true by itself, so a change that a panic interrupted does no harm.
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clone for Gaps {
    fn clone(&self) -> Self {
        Self::above(self.highest)
    }
}

impl Stretch {
    fn at(key: &Key) -> Self {
        Self {
            start: key.clone(),
            end: key.clone(),
            deletions: 0,
            seeks: 0,
        }
    }

    fn include(&mut self, start: Key, end: Key) {
        if start < self.start {
            self.start = start;
        }
        if end > self.end {
            self.end = end;
        }
    }
}

fn around<'a>(known: &'a BTreeMap<Key, Gap>, key: &Key) -> Option<(&'a Key, &'a Gap)> {
    known.range(..=key).next_back().filter(|(_, gap)| *key < gap.end)
}

/// Takes the keys from `start` up to `end` out of all gaps, and leaves room for one more gap.
fn cut(known: &mut BTreeMap<Key, Gap>, start: &Key, end: &Key) {
    while let Some((first, _)) = known.range(..end).next_back().filter(|(_, gap)| gap.end > *start)
        && let Some((first, gap)) = known.remove_entry(&first.clone())
    {
        if first < *start {
            let (end, since) = (start.clone(), gap.since);
            known.insert(first, Gap { end, since });
        }
        if gap.end > *end {
            known.insert(end.clone(), gap);
        }
    }
    if known.len() >= GAPS_MAX {
        let mut times: Vec<Timestamp> = known.values().map(|gap| gap.since).collect();
        let (_, median, _) = times.select_nth_unstable(GAPS_MAX / 2);
        known.retain(|_, gap| gap.since > *median);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::convert::Infallible;

    use super::*;
    use crate::key::Value;
    use crate::time::at;

    /// The newest version of each key, and a count of the slots that scans have walked over.
    #[derive(Default)]
    struct Counting {
        gaps: Gaps,
        newest: BTreeMap<Key, Option<Versioned>>,
        writes: u64,
        walked: Cell<usize>,
    }

    fn key(queue: u16, number: u16) -> Key {
        Key::new([queue.to_be_bytes(), number.to_be_bytes()].concat())
    }

    impl Counting {
        fn write(&mut self, key: Key, is_deletion: bool) {
            self.writes += 1;
            let (timestamp, value) = (at(self.writes), Value::default());
            self.gaps.written(&key, timestamp, is_deletion);
            let seen = (!is_deletion).then_some(Versioned { timestamp, value });
            self.newest.insert(key, seen);
        }

        fn pop(&mut self, direction: Direction) -> Option<Key> {
            let seek = |range: &KeyRange| {
                let end = range.end().expect("a bounded range");
                let mut slots = self.newest.range(range.start().clone()..end.clone());
                let slots = std::iter::from_fn(move || match direction {
                    Direction::Forward => slots.next(),
                    Direction::Backward => slots.next_back(),
                });
                let slots = slots.inspect(|_| self.walked.set(self.walked.get() + 1));
                Ok::<_, Infallible>(slots.map(|(key, seen)| Ok((key.clone(), seen.clone()))))
            };
            let all = KeyRange::new(key(0, 0), key(u16::MAX, 0));
            let scan = (&all, at(self.writes), Portion::of_entries(1), direction);
            let Ok(mut found) = self.gaps.scan(scan, seek);
            let (key, _) = found.pop()?;
            self.write(key.clone(), true);
            Some(key)
        }
    }

    #[test]
    fn a_pop_walks_over_few_deletions_however_many_came_before() {
        for direction in [Direction::Forward, Direction::Backward] {
            let place = |number| match direction {
                Direction::Forward => number,
                Direction::Backward => 9_999 - number,
            };
            let mut store = Counting::default();
            // Urgent items come in front of the deletions of the others.
            for number in 0..5_000 {
                let (urgent, usual) = (key(place(0), place(number)), key(place(1), place(number)));
                store.write(usual.clone(), false);
                store.write(urgent.clone(), false);
                let popped = [(); 3].map(|()| store.pop(direction));
                assert_eq!(popped, [Some(urgent), Some(usual), None]);
            }
            assert!(store.walked.get() < 15_000 * NOTED_COST, "{:?}", store.walked);
        }
    }

    #[test]
    fn values_inside_a_gap_are_found_and_leave_a_bounded_number_of_gaps() {
        let mut store = Counting::default();
        (0..10_000).for_each(|number| store.write(key(0, number), true));
        assert_eq!(store.pop(Direction::Forward), None);
        let written = || (0..10_000).step_by(3).map(|number| key(0, number));
        for key in written() {
            store.write(key, false);
            assert!(store.gaps.known().len() <= GAPS_MAX);
        }
        assert!(std::iter::from_fn(|| store.pop(Direction::Forward)).eq(written()));
    }
}
