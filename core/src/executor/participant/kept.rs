//! The contributions that a group has given, as rows among its versions.
//!
//! As rows they are flushed, digested and sent in snapshots like all data. So any replica can give
//! a contribution again, after a restart too, and the receiver need not log it (I-29).

use std::sync::Arc;

use crate::codec;
use crate::groups::{Contribution, Forget, Given};
use crate::key::{Direction, Key, KeyRange, SYSTEM_PREFIX, Value};
use crate::limits::VALUE_BYTES_MAX;
use crate::store::{Portion, Versions};
use crate::time::{Hlc, Timestamp};

const NEWEST: Timestamp = Timestamp::last_at(Hlc::MAX);

/// The key of one piece of the contribution to the record at `at`. Keys ascend as timestamps do.
fn key(at: Timestamp, piece: u8) -> Key {
    let (hlc, node) = (at.hlc.bits().to_be_bytes(), at.node.number().to_be_bytes());
    Key::new([&SYSTEM_PREFIX[..], b"g", &hlc, &node, &[piece]].concat())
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
    let range = KeyRange::new(horizon(versions).next(), key(Timestamp::last_at(upto), 0));
    if range.is_empty() {
        return Vec::new();
    }
    let portion = Portion {
        entries: Forget::AT_ONCE,
        bytes: 64 * VALUE_BYTES_MAX,
    };
    // No row above the horizon has changed since its record. So an old snapshot shows the same
    // rows, and the store need not sort its latest writes for the scan.
    let at = Timestamp::last_at(upto.max(versions.oldest()));
    let rows = versions.portion(&range, at, portion, Direction::Forward);
    let horizon = rows
        .last()
        .map(|(last, _)| (Forget::key(), Some(Value::new(last.as_bytes()))));
    let deleted = rows.into_iter().map(|(key, _)| (key, None));
    horizon.into_iter().chain(deleted).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::MemoryVersions;
    use crate::time::at;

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
