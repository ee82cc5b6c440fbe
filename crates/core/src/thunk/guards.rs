//! Guards: they check, at the timestamp of a transaction, that nothing has changed of what its
//! earlier stages saw.
//!
//! All stages see one snapshot, so a guard need not name versions: a value that existed at the
//! snapshot and has not been written since is the same value. A key is unchanged if its version is
//! not above the snapshot, or if it was absent and still is. A range is unchanged if no version in
//! it is above the snapshot and it has as many entries as before. Then they are the same entries.
//! See `docs/internals/protocol.md#staged-transactions`. Tests: here, and `tests/staged/`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::Direction;
use super::cost::Metered;
use crate::encoding::{Decode, Encode};
use crate::key::{Key, KeyRange};
use crate::limits::STALE_KEYS_NAMED_MAX;
use crate::time::{Hlc, Timestamp};
use crate::transaction::{Abort, Footprint, Versioned};

/// What the stages saw at one snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Encode, Decode, Serialize, Deserialize)]
pub struct Guards {
    at: Hlc,
    /// The keys, ascending, each with whether it had a value.
    keys: Vec<(Key, bool)>,
    /// The ranges, each with the number of its entries.
    ranges: Vec<(KeyRange, u64)>,
}

/// Collects what the stages see while they are still reading.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    keys: BTreeMap<Key, bool>,
    ranges: BTreeMap<KeyRange, u64>,
}

impl Seen {
    /// Notes that a stage has seen `key`.
    pub fn add_key(&mut self, key: Key, is_present: bool) {
        self.keys.insert(key, is_present);
    }

    /// Notes that a stage has asked for the first `limit` entries of `range` in this direction, and
    /// has seen `entries`. If it got `limit` entries, it has not seen what lies after the last of
    /// them.
    pub fn add_range(&mut self, range: KeyRange, limit: usize, direction: Direction, entries: &[(Key, Versioned)]) {
        let range = match entries.last() {
            _ if entries.len() < limit => range,
            None => return,
            Some((last, _)) => match direction {
                Direction::Forward => KeyRange::new(range.start().clone(), last.next()),
                Direction::Backward => match range.end() {
                    Some(end) => KeyRange::new(last.clone(), end.clone()),
                    None => KeyRange::from(last.clone()),
                },
            },
        };
        self.ranges.insert(range, entries.len() as u64);
    }

    /// Makes guards of all that was seen at the snapshot `at`.
    pub fn into_guards(self, at: Hlc) -> Guards {
        Guards {
            at,
            keys: self.keys.into_iter().collect(),
            ranges: self.ranges.into_iter().collect(),
        }
    }
}

impl Guards {
    /// The snapshot that the stages saw.
    pub fn at(&self) -> Hlc {
        self.at
    }

    /// The keys that the stages read one by one, ascending.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.keys.iter().map(|(key, _)| key)
    }

    /// The ranges that the stages scanned, ascending.
    pub fn ranges(&self) -> impl Iterator<Item = &KeyRange> {
        self.ranges.iter().map(|(range, _)| range)
    }

    /// Whether the stages saw nothing.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.ranges.is_empty()
    }

    /// Adds the guarded keys and ranges to `footprint`, because the check reads them again.
    pub(crate) fn added_to(&self, footprint: Footprint) -> Footprint {
        let footprint = footprint.read_all(self.keys().cloned());
        self.ranges().cloned().fold(footprint, Footprint::scan)
    }

    /// Checks that everything in `view`, the state just below `now`, is as the stages saw it. It
    /// returns [`Abort::Stale`] if not, and [`Abort::TooCostly`] if the check itself costs too
    /// much. If the snapshot is not below `now`, no stage can have seen it, and the guards are
    /// malformed.
    pub(super) fn check(&self, view: &mut Metered<'_>, now: Timestamp) -> Result<(), Abort> {
        if self.at >= now.hlc {
            let at = self.at;
            return Err(Abort::Malformed(format!(
                "guards of a snapshot at {at}, which is not before the transaction at {now}: take the `at` of a read"
            )));
        }
        let mut stale = Vec::new();
        for (key, was_present) in &self.keys {
            let found = view.get(key)?;
            if !self.is_unchanged(found.as_ref()) || found.is_some() != *was_present {
                stale.push(key.clone());
            }
            if stale.len() == STALE_KEYS_NAMED_MAX {
                break;
            }
        }
        for (range, count) in &self.ranges {
            if stale.len() == STALE_KEYS_NAMED_MAX {
                break;
            }
            stale.extend(self.changes(range, *count, view)?);
            stale.truncate(STALE_KEYS_NAMED_MAX);
        }
        if stale.is_empty() {
            return Ok(());
        }
        Err(Abort::Stale {
            at: self.at,
            keys: stale,
        })
    }

    fn is_unchanged(&self, found: Option<&Versioned>) -> bool {
        found.is_none_or(|versioned| versioned.timestamp.hlc <= self.at)
    }

    /// The keys in `range` that were written since the snapshot. If it only finds that there are
    /// fewer entries, it returns the start of the range.
    fn changes(&self, range: &KeyRange, count: u64, view: &mut Metered<'_>) -> Result<Vec<Key>, Abort> {
        // One entry more than before is enough: then at least one of them is new.
        let limit = usize::try_from(count).unwrap_or(usize::MAX).saturating_add(1);
        let entries = view.scan(&range.of_users(), limit, Direction::Forward)?;
        let is_as_many = entries.len() as u64 == count;
        let written = entries.into_iter().filter(|(_, found)| !self.is_unchanged(Some(found)));
        let mut changes: Vec<Key> = written.map(|(key, _)| key).take(STALE_KEYS_NAMED_MAX).collect();
        if changes.is_empty() && !is_as_many {
            changes.push(range.start().clone());
        }
        Ok(changes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::{Portion, View};
    use super::*;
    use crate::id::NodeId;
    use crate::key::Value;
    use crate::limits::EVALUATION_COST_MAX;

    /// All versions of a few keys, each with whether it is a value.
    #[derive(Clone, Debug, Default)]
    struct History(BTreeMap<(u8, u64), bool>);

    struct At<'a>(&'a History, u64);

    fn key(name: u8) -> Key {
        Key::new(vec![name])
    }

    impl View for At<'_> {
        fn get(&self, key: &Key) -> Option<Versioned> {
            let [name] = key.as_bytes() else { return None };
            let (&(_, at), is_present) = self.0.0.range((*name, 0)..=(*name, self.1)).next_back()?;
            let timestamp = Timestamp {
                hlc: Hlc::from_bits(at),
                node: NodeId::new(1),
            };
            is_present.then(|| Versioned {
                timestamp,
                value: Value::default(),
            })
        }

        fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
            let found = (0..8).map(key).filter(|key| range.contains(key));
            let mut found: Vec<_> = found.filter_map(|key| Some((key.clone(), self.get(&key)?))).collect();
            if direction == Direction::Backward {
                found.reverse();
            }
            portion.of(found.into_iter())
        }
    }

    fn writes(times: std::ops::Range<u64>) -> impl Strategy<Value = BTreeMap<(u8, u64), bool>> {
        proptest::collection::btree_map((0..8_u8, times), any::<bool>(), 0..12)
    }

    fn direction() -> impl Strategy<Value = Direction> {
        prop_oneof![Just(Direction::Forward), Just(Direction::Backward)]
    }

    proptest! {
        #[test]
        fn guards_hold_exactly_as_long_as_no_read_could_tell_a_write_since(
            before in writes(1..10),
            since in writes(11..20),
            keys in proptest::collection::vec(0..8_u8, 0..3),
            ranges in proptest::collection::vec((0..8_u8, 0..9_u8, 0..5_usize, direction()), 0..3),
        ) {
            let mut history = History(before);
            let (at, now) = (10, 30);
            let mut seen = Seen::default();
            let mut reads = Vec::new();
            for name in keys {
                let found = At(&history, at).get(&key(name));
                seen.add_key(key(name), found.is_some());
                reads.push((KeyRange::new(key(name), key(name + 1)), 1, Direction::Forward));
            }
            for (start, end, limit, direction) in ranges {
                let range = KeyRange::new(key(start), key(end));
                let entries = At(&history, at).scan(&range, Portion::of_entries(limit), direction);
                seen.add_range(range.clone(), limit, direction, &entries);
                reads.push((range, limit, direction));
            }
            let view = |history: &History, upto| -> Vec<_> {
                reads.iter().map(|(range, limit, direction)| At(history, upto).scan(range, Portion::of_entries(*limit), *direction)).collect()
            };
            let found = view(&history, at);
            history.0.extend(since);
            let is_same = found == view(&history, now);
            let now = Timestamp { hlc: Hlc::from_bits(now), node: NodeId::new(1) };
            let checked = seen.into_guards(Hlc::from_bits(at)).check(&mut Metered::new(&At(&history, 30), 0), now);
            // A key that was deleted and written again with the same value has a new version, with
            // another timestamp.
            prop_assert_eq!(checked.is_ok(), is_same, "{:?}", checked);
            if let Err(Abort::Stale { keys, .. }) = checked {
                prop_assert!(!keys.is_empty() && keys.len() <= STALE_KEYS_NAMED_MAX);
            }
        }
    }

    #[test]
    fn what_is_guarded_is_paid_for() {
        let guards = |seen: Seen| seen.into_guards(Hlc::from_bits(5));
        let (mut one_key, mut one_range) = (Seen::default(), Seen::default());
        one_key.add_key(key(1), false);
        one_range.add_range(KeyRange::from(key(1)), 10, Direction::Forward, &[]);
        let now = Timestamp {
            hlc: Hlc::from_bits(6),
            node: NodeId::new(1),
        };
        for seen in [one_key, one_range] {
            let checked = |cost| guards(seen.clone()).check(&mut Metered::new(&At(&History::default(), 5), cost), now);
            assert_eq!(checked(0), Ok(()));
            assert!(matches!(checked(EVALUATION_COST_MAX), Err(Abort::TooCostly { .. })));
        }
    }

    #[test]
    fn a_snapshot_that_nobody_can_have_seen_is_refused() {
        let guards = Seen::default().into_guards(Hlc::from_bits(5));
        let now = Timestamp {
            hlc: Hlc::from_bits(5),
            node: NodeId::new(1),
        };
        assert!(matches!(
            guards.check(&mut Metered::new(&At(&History::default(), 5), 0), now),
            Err(Abort::Malformed(_))
        ));
    }
}
