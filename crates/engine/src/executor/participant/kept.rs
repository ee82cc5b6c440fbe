//! The contributions that a group has given, as rows among its versions.
//!
//! As rows they are flushed, digested and sent in snapshots like all data. So any replica can give
//! a contribution again, after a restart too, and the receiver need not log it (I-29).

use std::sync::Arc;

use plimsoll_core::codec;
use plimsoll_core::groups::{Contribution, Forget, Given};
use plimsoll_core::key::{Direction, Key, KeyRange, TRANSIENT_PREFIX, Value};
use plimsoll_core::limits::VALUE_BYTES_MAX;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_store::{Portion, Versions};

const NEWEST: Timestamp = Timestamp::last_at(Hlc::MAX);

/// The key of one piece of the contribution to the record at `at`. Keys ascend as timestamps do.
fn key(at: Timestamp, piece: u8) -> Key {
    let (hlc, node) = (at.hlc.bits().to_be_bytes(), at.node.number().to_be_bytes());
    Key::new([TRANSIENT_PREFIX, &hlc, &node, &[piece]].concat())
}

/// The rows that keep a contribution. It may be larger than one value.
pub(super) fn rows(at: Timestamp, contribution: &Contribution) -> Vec<(Key, Option<Value>)> {
    let mut bytes = Vec::with_capacity(contribution.weight());
    codec::encode_plain(contribution, &mut bytes);
    let pieces = (0..).zip(bytes.chunks(VALUE_BYTES_MAX));
    pieces
        .map(|(piece, bytes)| (key(at, piece), Some(Value::new(bytes))))
        .collect()
}

/// The key at or below which all rows are deleted.
fn horizon(versions: &impl Versions) -> Key {
    let noted = versions.get(&Forget::key(), NEWEST);
    noted.map_or_else(|| key(Timestamp::last_at(Hlc::ZERO), 0), |noted| Key::new(noted.value))
}

/// What the group has given for the record at `at`. If it has such a record, that must be applied.
pub(super) fn given(versions: &impl Versions, at: Timestamp) -> Given {
    if key(at, 0) <= horizon(versions) {
        return Given::Forgotten;
    }
    let mut bytes = Vec::new();
    for piece in (0..).map_while(|piece| versions.get(&key(at, piece), NEWEST)) {
        bytes.extend(piece.value.as_bytes());
    }
    if bytes.is_empty() {
        return Given::Absent;
    }
    // A piece is missing only if the store has failed, and then no answer leaves the replica.
    codec::decode_verified(&bytes).map_or(Given::Forgotten, |found| Given::Present(Arc::new(found)))
}

/// The writes of a [`Forget`]. All records below it must be applied.
pub(super) fn forget(versions: &impl Versions, Forget(upto): Forget) -> Vec<(Key, Option<Value>)> {
    let mut range = KeyRange::new(horizon(versions).next(), key(Timestamp::last_at(upto), 0));
    // No row above the horizon has changed since its record. So an old snapshot shows the same
    // rows, and the store need not sort its latest writes for the scan.
    let at = Timestamp::last_at(upto.max(versions.oldest()));
    // These two bounds decide the result. The rows are read in smaller portions, for their keys.
    let (mut keys, mut bytes) = (Vec::new(), 64 * VALUE_BYTES_MAX);
    while keys.len() < Forget::AT_ONCE && bytes > 0 && !range.is_empty() {
        let portion = Portion {
            entries: Forget::AT_ONCE - keys.len(),
            bytes: bytes.min(VALUE_BYTES_MAX),
        };
        let rows = versions.portion(&range, at, portion, Direction::Forward);
        let Some((last, _)) = rows.last() else { break };
        range = range.beyond(last, Direction::Forward);
        bytes = bytes.saturating_sub(rows.iter().map(Portion::bytes_of).sum());
        keys.extend(rows.into_iter().map(|(key, _)| key));
    }
    let horizon = keys
        .last()
        .map(|last| (Forget::key(), Some(Value::new(last.as_bytes()))));
    let deleted = keys.into_iter().map(|key| (key, None));
    horizon.into_iter().chain(deleted).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at;
    use plimsoll_store::MemoryVersions;

    #[test]
    fn large_rows_are_deleted_up_to_the_one_that_fills_64_mib() {
        let (mut versions, large) = (MemoryVersions::default(), Value::new(vec![7; 700_000]));
        (1..200).for_each(|count| versions.put(key(at(count), 0), at(count), Some(large.clone())));
        assert_eq!(forget(&versions, Forget(at(200).hlc)).len(), 1 + 96);
    }

    #[test]
    fn the_same_rows_are_deleted_however_far_a_replica_has_collected() {
        let deleted = [0, 12].map(|oldest| {
            let mut versions = MemoryVersions::default();
            let write = |versions: &mut MemoryVersions, count, rows: Vec<_>| {
                for (key, value) in rows {
                    versions.put(key, at(count), value);
                }
                versions.set_evaluated(at(count).hlc);
            };
            for count in 1..10 {
                write(&mut versions, count, rows(at(count), &Contribution::Repeated));
            }
            let first = forget(&versions, Forget(at(3).hlc));
            write(&mut versions, 12, first);
            versions.collect(at(oldest).hlc);
            let second = forget(&versions, Forget(at(6).hlc));
            write(&mut versions, 13, second.clone());
            for count in 1..10 {
                assert_eq!(given(&versions, at(count)) == Given::Forgotten, count <= 6, "{count}");
            }
            assert_eq!(forget(&versions, Forget(at(6).hlc)), []);
            second
        });
        assert_eq!(deleted[0], deleted[1]);
        assert_eq!(deleted[0].len(), 4, "three rows and the horizon");
    }
}
