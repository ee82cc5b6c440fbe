//! The content of log entries, for the costs and for the checks.

use plimsoll::id::{Epoch, GroupId, NodeId};
use plimsoll_core::transaction::Record;
use plimsoll_protocol::LogEntry;

/// The records among log entries, each with its group, its epoch and its coordinator.
pub(super) fn records<'a>(
    entries: impl IntoIterator<Item = &'a LogEntry>,
) -> impl Iterator<Item = ((GroupId, Epoch), NodeId, &'a Record)> {
    let grouped = entries.into_iter().map(|entry| match entry {
        LogEntry::Of(group, entry) => (*group, &**entry),
        entry => (GroupId::ROOT, entry),
    });
    let pieces = grouped.filter_map(|(group, entry)| match entry {
        LogEntry::Records {
            epoch,
            coordinator,
            records,
        } => Some(((group, *epoch), *coordinator, records)),
        _ => None,
    });
    pieces.flat_map(|(part, coordinator, records)| records.iter().map(move |record| (part, coordinator, &**record)))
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
    for record in entries.iter().flat_map(LogEntry::records) {
        records_logged += 1;
        bytes += record.weight();
    }
    (records_logged, bytes)
}
