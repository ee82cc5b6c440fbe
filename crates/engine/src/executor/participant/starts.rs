//! Start values, with which a runner need not wait for its own writes to come back from a partner.
//!
//! The partner says what it has of a record's keys while earlier records of the same runner are
//! pending (H-1). The runner puts its own writes on top (H-2), as far as it remembers them (H-3).
//! See `docs/internals/groups.md#chains`. Tests: `sim/tests/chains.rs`.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_core::groups::{Contribution, GroupBug, Note, Values};
use plimsoll_core::key::{Key, Value};
use plimsoll_core::limits::{CONTRIBUTION_BYTES_MAX, ENTRY_BYTES};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::Versioned;

/// What the chained records that this replica has run have written in other groups.
#[derive(Debug, Default)]
pub(super) struct ForeignWrites {
    by_key: BTreeMap<(Key, Timestamp), Option<Value>>,
    by_time: BTreeSet<(Timestamp, Key)>,
    bytes: usize,
    /// No write above this is forgotten; `None` before the replica's first record.
    known_above: Option<Timestamp>,
}

fn weight(key: &Key, value: Option<&Value>) -> usize {
    3 * ENTRY_BYTES + key.as_bytes().len() + value.map_or(0, |value| value.as_bytes().len())
}

impl ForeignWrites {
    /// Notes a record of the replica. Whatever was written before the first one is unknown.
    pub(super) fn begin_by(&mut self, at: Timestamp) {
        self.known_above.get_or_insert(Timestamp::last_at(at.hlc.prev()));
    }

    /// Adds the writes of a record, and forgets the oldest ones beyond `bytes_max`.
    pub(super) fn add(&mut self, at: Timestamp, writes: &[(Key, Option<Value>)], bytes_max: usize) {
        // If a write is remembered, so are all later ones.
        if Some(at) <= self.known_above {
            return;
        }
        for (key, value) in writes {
            self.bytes += weight(key, value.as_ref());
            self.by_key.insert((key.clone(), at), value.clone());
            self.by_time.insert((at, key.clone()));
        }
        while self.bytes > bytes_max
            && let Some((at, key)) = self.by_time.pop_first()
        {
            let entry = (key, at);
            self.bytes -= weight(&entry.0, self.by_key.remove(&entry).flatten().as_ref());
            self.known_above = Some(at);
        }
    }

    /// The contribution that the giver of `start` will make to the record at `at`; `None` if this
    /// replica cannot tell. All earlier records that may write its keys must have their results.
    pub(super) fn complete(&self, at: Timestamp, start: &Contribution, bug: Option<GroupBug>) -> Option<Contribution> {
        let (Contribution::Values(values), Some(Note::Starts(unsettled))) = (start, start.note()) else {
            return None;
        };
        let mut entries = values.entries().to_vec();
        for (key, since) in unsettled {
            let (from, below) = match bug {
                Some(GroupBug::SinceIgnored) => (Timestamp::last_at(Hlc::ZERO), at),
                Some(GroupBug::LaterWrite) => (*since, Timestamp::last_at(Hlc::MAX)),
                _ => (*since, at),
            };
            let mut own = self.by_key.range((key.clone(), from.min(below))..(key.clone(), below));
            if let Some((&(_, timestamp), value)) = own.next_back() {
                entries.retain(|(other, _)| other != key);
                entries.extend(value.clone().map(|value| (key.clone(), Versioned { timestamp, value })));
            } else if self.known_above.is_none_or(|known| *since <= known) && bug != Some(GroupBug::WritesForgotten) {
                return None;
            }
        }
        let values = Values::new(entries);
        (values.weight() <= CONTRIBUTION_BYTES_MAX).then_some(Contribution::Values(values))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at;

    fn row(count: u64, bytes: usize) -> (Key, Versioned) {
        let (timestamp, value) = (at(count), Value::new(vec![7; bytes]));
        (Key::new("hot"), Versioned { timestamp, value })
    }

    /// The rows for the record at `count`, from the version at 1 and the writes from `since` on.
    fn completed(writes: &ForeignWrites, since: u64, count: u64) -> Option<Vec<(Key, Versioned)>> {
        let note = Note::Starts(vec![(Key::new("hot"), at(since))]);
        match writes.complete(
            at(count),
            &Contribution::noted(Values::new(vec![row(1, 1)]), note),
            None,
        )? {
            Contribution::Values(values) => Some(values.entries().to_vec()),
            other => panic!("{other:?}"),
        }
    }

    fn write(writes: &mut ForeignWrites, count: u64, bytes: Option<usize>, bytes_max: usize) {
        let value = bytes.map(|bytes| row(count, bytes).1.value);
        writes.add(at(count), &[(Key::new("hot"), value)], bytes_max);
    }

    #[test]
    fn only_the_last_write_between_the_start_and_the_record_counts() {
        let mut writes = ForeignWrites::default();
        writes.begin_by(at(2));
        for (count, bytes) in [(30, None), (10, Some(2)), (20, Some(3))] {
            write(&mut writes, count, bytes, usize::MAX);
        }
        assert_eq!(completed(&writes, 10, 25), Some(vec![row(20, 3)]));
        assert_eq!(completed(&writes, 21, 25), Some(vec![row(1, 1)]));
        assert_eq!(completed(&writes, 10, 35), Some(vec![]), "it is deleted");
        assert_eq!(completed(&writes, 1, 5), None, "that is before the first record");
    }

    #[test]
    fn what_is_forgotten_or_too_large_is_left_to_the_partner() {
        let mut writes = ForeignWrites::default();
        writes.begin_by(at(2));
        for count in [20, 30, 10] {
            write(&mut writes, count, Some(1_000), 2_000);
        }
        assert_eq!(completed(&writes, 5, 25), None, "the write at 10 is not the last");
        assert_eq!(completed(&writes, 5, 35), Some(vec![row(30, 1_000)]));
        write(&mut writes, 40, Some(CONTRIBUTION_BYTES_MAX), usize::MAX);
        assert_eq!(completed(&writes, 5, 45), None);
    }
}
