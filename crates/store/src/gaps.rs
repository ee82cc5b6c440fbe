//! Scans that skip long stretches of deleted keys and expired rows.
//!
//! A deletion stays in the store while a snapshot may need what it hides. At the head of a queue,
//! every scan would walk over all deletions of the last minute to reach its first entry. A scan
//! therefore notes a long stretch as a *gap*, and later scans seek past it. Gaps live in memory and
//! change no result.
//!
//! Rows that have expired and are not collected yet are in the way like deletions, but only for a
//! scan that hides them, and only from their expiry on. Their gaps are kept apart, because scans of
//! the two kinds would otherwise keep cutting up each other's.
//!
//! Tests: here, in `versions/tests.rs` and in `tests/store/versions.rs`.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::{Portion, hurry};
use plimsoll_core::codec::{expiry_of, is_expired_row};
use plimsoll_core::key::{Direction, Key, KeyRange};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::Versioned;

/// A scan looks for a gap at every so many deletions in a row, so most scans take no lock.
const LOOK_EVERY: usize = 4;

/// A seek costs about as much as walking over this many deletions.
const SEEK_COST: usize = 8;

/// The cost of passing a stretch, in deletions, from which it is noted.
const NOTED_COST: usize = 32;

/// How many gaps of each kind are kept. Beyond that the older half is forgotten.
const GAPS_MAX: usize = 1024;

/// A key of the store, and the value that a snapshot sees of it, if any.
pub(super) type Slot = (Key, Option<Versioned>);

/// What a scan asks for: the first portion of `range` at the snapshot `at`.
#[derive(Clone, Copy)]
pub(super) struct Sought<'a> {
    pub(super) range: &'a KeyRange,
    pub(super) at: Timestamp,
    pub(super) portion: Portion,
    pub(super) direction: Direction,
    /// Rows that have expired at this time may be left out.
    pub(super) expired_at: Option<Hlc>,
}

/// The known gaps of one store.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    known: Mutex<Known>,
    /// No version lies above this. Only a scan that sees all versions can tell that keys are gone.
    highest: Option<Timestamp>,
}

/// The gaps of each kind are disjoint, and listed by their first keys.
#[derive(Debug, Default)]
struct Known {
    /// Gaps of deletions alone.
    deleted: BTreeMap<Key, Gap>,
    /// Gaps that also have expired rows.
    expired: BTreeMap<Key, Gap>,
}

#[derive(Clone, Debug)]
struct Gap {
    /// The first key behind the gap.
    end: Key,
    /// The latest expiry of the rows in the gap, if it has any.
    expiry: Option<Hlc>,
    /// No snapshot from this one on sees a value in the gap, other than those rows.
    since: Timestamp,
}

/// The keys that a scan has passed since its last entry. `end` may be the highest of them, which
/// saves computing the key behind it.
struct Stretch {
    start: Key,
    end: Key,
    expiry: Option<Hlc>,
    keys: usize,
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
        if self.begin_writes(at) && !is_deletion {
            self.split(key);
        }
    }

    /// The same once for all versions at `at`. If it returns `true`, there are gaps, and each key
    /// that gets a value must [split](Self::split) them.
    #[inline]
    pub(super) fn begin_writes(&mut self, at: Timestamp) -> bool {
        self.highest = self.highest.max(Some(at));
        let known = self.known.get_mut().unwrap_or_else(PoisonError::into_inner);
        !known.deleted.is_empty() || !known.expired.is_empty()
    }

    pub(super) fn split(&mut self, key: &Key) {
        let known = self.known.get_mut().unwrap_or_else(PoisonError::into_inner);
        for gaps in [&mut known.deleted, &mut known.expired] {
            if !gaps.is_empty() && around(gaps, key).is_some() {
                cut(gaps, key, &key.next());
            }
        }
    }

    /// Carries out a scan. `seek` gives the slots of a range that is not empty, in its direction.
    pub(super) fn scan<I: Iterator<Item = Result<Slot, E>>, E>(
        &self,
        sought: Sought<'_>,
        seek: impl Fn(&KeyRange) -> Result<I, E>,
    ) -> Result<Vec<(Key, Versioned)>, E> {
        self.scan_in_stretches(sought, seek, |_, _, _| Ok(0))
    }

    /// The same, where `take_stretch` may move further entries straight into the result, up to the
    /// end of a portion or the next deletion. It returns their bytes, and need not skip expired
    /// rows.
    pub(super) fn scan_in_stretches<I: Iterator<Item = Result<Slot, E>>, E>(
        &self,
        sought: Sought<'_>,
        seek: impl Fn(&KeyRange) -> Result<I, E>,
        take_stretch: impl Fn(&mut I, Portion, &mut Vec<(Key, Versioned)>) -> Result<usize, E>,
    ) -> Result<Vec<(Key, Versioned)>, E> {
        let Sought {
            range,
            at,
            portion,
            direction,
            expired_at,
        } = sought;
        let (mut entries, mut bytes) = (Vec::new(), 0);
        if portion.entries == 0 || range.is_empty() {
            return Ok(entries);
        }
        let (mut slots, mut passed) = (seek(range)?, None::<Stretch>);
        while entries.len() < portion.entries && (bytes < portion.bytes || entries.is_empty()) {
            let (key, seen) = match slots.next() {
                Some(Ok(slot)) => slot,
                Some(Err(error)) => return Err(self.interrupt(sought, entries, passed, error)),
                None => break,
            };
            let expiry = expired_at.and_then(|now| passed_expiry(&key, seen.as_ref()?, now));
            if let Some(versioned) = seen
                && expiry.is_none()
            {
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
            stretch.keys += 1;
            stretch.expiry = stretch.expiry.max(expiry);
            let gap = stretch
                .keys
                .is_multiple_of(LOOK_EVERY)
                .then(|| self.find(&key, at, expired_at));
            let Some((start, Gap { end, expiry, .. })) = gap.flatten() else {
                stretch.include(key.clone(), key);
                continue;
            };
            stretch.seeks += 1;
            stretch.expiry = stretch.expiry.max(expiry);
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
        Sought {
            range, at, direction, ..
        }: Sought<'_>,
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

    /// A gap around `key`, with its first key, that holds at the snapshot `at` for a scan that
    /// skips what has expired at this time.
    fn find(&self, key: &Key, at: Timestamp, expired_at: Option<Hlc>) -> Option<(Key, Gap)> {
        let known = self.known();
        let holds = |(_, gap): &(&Key, &Gap)| gap.since <= at && gap.expiry <= expired_at;
        let mut around = [&known.expired, &known.deleted]
            .into_iter()
            .filter_map(|gaps| around(gaps, key));
        around.find(holds).map(|(start, gap)| (start.clone(), gap.clone()))
    }

    #[inline]
    fn note(&self, passed: Option<Stretch>, at: Timestamp) {
        if let Some(stretch) = passed
            && stretch.keys + SEEK_COST * stretch.seeks >= NOTED_COST
            && let Some(since) = self.highest.filter(|highest| *highest <= at)
        {
            let Stretch { start, end, expiry, .. } = stretch;
            let mut known = self.known();
            let gaps = match expiry {
                Some(_) => &mut known.expired,
                None => &mut known.deleted,
            };
            cut(gaps, &start, &end);
            gaps.insert(start, Gap { end, expiry, since });
        }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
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
            expiry: None,
            keys: 0,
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

/// The expiry of a row that has expired at `now`.
fn passed_expiry(key: &Key, seen: &Versioned, now: Hlc) -> Option<Hlc> {
    is_expired_row(key, &seen.value, now).then(|| expiry_of(&seen.value))?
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
            let end = start.clone();
            known.insert(first, Gap { end, ..gap });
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
    use crate::testing::at;
    use plimsoll_core::key::Value;

    /// The newest version of each key, and a count of the slots that scans have walked over.
    #[derive(Default)]
    struct Counting {
        gaps: Gaps,
        newest: BTreeMap<Key, Option<Versioned>>,
        writes: u64,
        walked: Cell<usize>,
    }

    fn key(queue: u16, number: u16) -> Key {
        Key::new([&b"t\0"[..], &queue.to_be_bytes(), &number.to_be_bytes()].concat())
    }

    impl Counting {
        fn write(&mut self, key: Key, is_deletion: bool) {
            self.put(key, (!is_deletion).then(Value::default));
        }

        fn put(&mut self, key: Key, value: Option<Value>) {
            self.writes += 1;
            let timestamp = at(self.writes);
            self.gaps.written(&key, timestamp, value.is_none());
            self.newest
                .insert(key, value.map(|value| Versioned { timestamp, value }));
        }

        fn pop(&mut self, direction: Direction) -> Option<Key> {
            self.first(direction, None).inspect(|key| self.write(key.clone(), true))
        }

        fn first(&self, direction: Direction, expired_at: Option<Hlc>) -> Option<Key> {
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
            let scan = Sought {
                range: &all,
                at: at(self.writes),
                portion: Portion::of_entries(1),
                direction,
                expired_at,
            };
            let Ok(mut found) = self.gaps.scan(scan, seek);
            found.pop().map(|(key, _)| key)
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
    fn expired_rows_are_passed_once_while_they_are_collected_and_stay_visible_to_other_scans() {
        let mut store = Counting::default();
        let (early, late) = (Hlc::from_bits(10), Hlc::from_bits(20));
        for number in 0..5_000 {
            let expiry = if number == 4_000 { late } else { early };
            store.put(key(0, number), Some(crate::testing::expiring(&[], expiry)));
        }
        store.write(key(1, 0), false);
        for collected in 0..1_000 {
            assert_eq!(store.first(Direction::Forward, Some(late)), Some(key(1, 0)));
            assert_eq!(store.pop(Direction::Forward), Some(key(0, collected)));
        }
        assert!(store.walked.get() < 5_000 + 2_000 * NOTED_COST, "{:?}", store.walked);
        store.write(key(0, 4_500), false);
        assert_eq!(store.first(Direction::Forward, Some(late)), Some(key(0, 4_500)));
        assert_eq!(store.first(Direction::Forward, Some(early)), Some(key(0, 4_000)));
    }

    #[test]
    fn values_inside_a_gap_are_found_and_leave_a_bounded_number_of_gaps() {
        let mut store = Counting::default();
        (0..10_000).for_each(|number| store.write(key(0, number), true));
        assert_eq!(store.pop(Direction::Forward), None);
        let written = || (0..10_000).step_by(3).map(|number| key(0, number));
        for key in written() {
            store.write(key, false);
            assert!(store.gaps.known().deleted.len() <= GAPS_MAX);
        }
        assert!(std::iter::from_fn(|| store.pop(Direction::Forward)).eq(written()));
    }
}
