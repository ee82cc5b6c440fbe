//! The content of log entries, for the costs and for the checks.

use plimsoll::id::{Epoch, NodeId, TransactionId};
use plimsoll::protocol::LogEntry;
use plimsoll::transaction::Record;

/// The transactions whose records are to be logged, each with its epoch.
pub(super) fn ids<'a>(entries: impl IntoIterator<Item = &'a LogEntry>) -> impl Iterator<Item = (Epoch, TransactionId)> {
    records(entries).map(|(epoch, _, record)| (epoch, record.transaction.id))
}

/// The records among log entries, each with its epoch and its coordinator.
pub(super) fn records<'a>(
    entries: impl IntoIterator<Item = &'a LogEntry>,
) -> impl Iterator<Item = (Epoch, NodeId, &'a Record)> {
    let pieces = entries.into_iter().filter_map(|entry| match entry {
        LogEntry::Records {
            epoch,
            coordinator,
            records,
        } => Some((*epoch, *coordinator, records)),
        LogEntry::Ceiling(_)
        | LogEntry::Vote { .. }
        | LogEntry::Decree(_)
        | LogEntry::Held { .. }
        | LogEntry::Covered { .. }
        | LogEntry::Run(_)
        | LogEntry::Written(_)
        | LogEntry::Met(_)
        | LogEntry::Promised { .. }
        | LogEntry::Of(..) => None,
    });
    pieces.flat_map(|(epoch, coordinator, records)| records.iter().map(move |record| (epoch, coordinator, &**record)))
}

/// Whether the entries contain a vote on the end of an epoch, or a decision.
pub(super) fn has_vote(entries: &[LogEntry]) -> bool {
    let is_vote = |entry: &LogEntry| matches!(entry, LogEntry::Vote { .. } | LogEntry::Decree(_));
    entries.iter().any(is_vote)
}

/// How many records there are to log, and their approximate size in bytes.
pub(super) fn weigh(entries: &[LogEntry]) -> (u64, usize) {
    const ENTRY_BYTES: usize = 16;
    let mut records_logged = 0;
    let mut bytes = entries.len() * ENTRY_BYTES;
    for entry in entries {
        if let LogEntry::Records { records, .. } = entry {
            records_logged += records.len() as u64;
            bytes += records.iter().map(|record| record.weight()).sum::<usize>();
        }
    }
    (records_logged, bytes)
}
