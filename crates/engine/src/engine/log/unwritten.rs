//! The log entries of several steps, on their way into one write.
//!
//! Each submitted transaction is a step of the core, with an entry for its record and one for the
//! step's mark. Each entry has a frame and a checksum in the log. So records that follow each other
//! in a stream become one entry here, and only the last mark is kept. A restart finds the same in
//! the log either way. If a crash tears the write, the node has acknowledged nothing of it.

use plimsoll_core::limits::APPEND_BYTES_MAX;
use plimsoll_protocol::{LogEntry, SyncMark};

/// Entries that are not handed to the log yet.
#[derive(Debug, Default)]
pub(crate) struct Unwritten {
    entries: Vec<LogEntry>,
    /// About how many bytes of records the last entry has.
    last_bytes: usize,
    /// The mark of the last [`LogEntry::Written`].
    written: Option<SyncMark>,
}

impl Unwritten {
    /// Adds the next entry. Returns about how many bytes of records it has.
    pub(crate) fn add(&mut self, mut entry: LogEntry) -> usize {
        if let LogEntry::Written(mark) = entry {
            self.written = Some(mark);
            return 0;
        }
        let (_, bytes) = entry.bulk();
        self.last_bytes += bytes;
        let last = self.entries.last_mut().filter(|_| self.last_bytes <= APPEND_BYTES_MAX);
        if !last.is_some_and(|last| move_records(&mut entry, last)) {
            self.entries.push(entry);
            self.last_bytes = bytes;
        }
        bytes
    }

    /// Removes and returns all entries.
    pub(crate) fn take(&mut self) -> Vec<LogEntry> {
        self.entries.extend(self.written.take().map(LogEntry::Written));
        std::mem::take(&mut self.entries)
    }
}

/// Moves the records of `next` behind those of `last`, if both are of one stream. Returns whether
/// they are.
fn move_records(next: &mut LogEntry, last: &mut LogEntry) -> bool {
    match (next, last) {
        (LogEntry::Of(group, next), LogEntry::Of(of_last, last)) => group == of_last && move_records(next, last),
        (
            LogEntry::Records {
                epoch,
                coordinator,
                records,
            },
            LogEntry::Records {
                epoch: last_epoch,
                coordinator: last_coordinator,
                records: before,
            },
        ) if (*epoch, *coordinator) == (*last_epoch, *last_coordinator) => {
            before.append(records);
            true
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::*;
    use crate::client::resolve;
    use plimsoll_core::id::{Epoch, GroupId, NodeId, TransactionId};
    use plimsoll_core::key::Value;
    use plimsoll_core::time::Hlc;
    use plimsoll_core::transaction::Record;
    use plimsoll_protocol::Recovered;

    fn records(place: usize, coordinator: u32, bytes: usize) -> LogEntry {
        let id = TransactionId::from_u128(place as u128);
        let (hlc, mut transaction) = (Hlc::from_bits(place as u64), resolve(id, id));
        transaction.call.arguments = Value::new(vec![0; bytes]);
        LogEntry::Records {
            epoch: Epoch::FIRST,
            coordinator: NodeId::new(coordinator),
            records: vec![Arc::new(Record { hlc, transaction })],
        }
    }

    fn joined(entries: impl IntoIterator<Item = LogEntry>) -> Vec<LogEntry> {
        let mut unwritten = Unwritten::default();
        for entry in entries {
            unwritten.add(entry);
        }
        let joined = unwritten.take();
        assert_eq!(unwritten.take(), []);
        joined
    }

    #[test]
    fn records_of_one_stream_share_an_entry_up_to_a_size_and_the_last_mark_follows_them() {
        let step = |place| {
            [
                records(place, 1, APPEND_BYTES_MAX / 4),
                LogEntry::Written(SyncMark(place as u64)),
            ]
        };
        let entries = joined((1..=7).flat_map(step));
        assert!(entries.iter().map(|entry| entry.records().len()).eq([3, 3, 1, 0]));
        assert_eq!(entries.last(), Some(&LogEntry::Written(SyncMark(7))));
    }

    proptest! {
        #[test]
        fn a_restart_finds_the_same_as_in_the_single_entries(kinds in proptest::collection::vec((0..5_u32, 1..3_u32), 0..40)) {
            let entry = |(place, (kind, node)): (usize, (u32, u32))| match kind {
                0 => LogEntry::Written(SyncMark(place as u64)),
                1 => LogEntry::Ceiling(Hlc::from_bits(place as u64)),
                2 => records(place, node, 0),
                group => LogEntry::Of(GroupId::new(group), Box::new(records(place, node, 0))),
            };
            let entries: Vec<_> = kinds.into_iter().enumerate().map(entry).collect();
            prop_assert_eq!(Recovered::from_entries(joined(entries.clone())), Recovered::from_entries(entries));
        }
    }
}
